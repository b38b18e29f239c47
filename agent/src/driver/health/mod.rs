//! Finds out whether an instance serves, and whether it could take over.

mod connection_limit;
mod probe;
mod readiness;

pub use connection_limit::{ConnectionLimit, LimitAction};
pub use probe::{
    CONFIRMED_WITHIN, Probe, ProbeOutcome, ProbeStatus, ProbeTimes, ProbeWriter, Wait,
};
pub use readiness::{MARK, Readiness};

/// Lets a check happen at most once in an interval.
#[derive(Debug, Default, Clone, Copy)]
pub struct Every(Option<tokio::time::Instant>);

impl Every {
    /// Whether it is due. If so, the interval begins anew. The first call is always due.
    pub fn is_due(&mut self, interval: std::time::Duration) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            self.0 = Some(tokio::time::Instant::now());
        }
        is_due
    }
}
