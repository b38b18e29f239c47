//! Lets a check happen at most once in an interval.

use tenure_core::values::{Millis, Moment};

/// When a check happened last.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Timer(Option<Moment>);

impl Timer {
    /// Whether the check is due. If so, the interval begins anew. The first call is always due.
    pub(super) fn is_due(&mut self, interval: Millis, now: Moment) -> bool {
        let is_due = self.0.is_none_or(|at| now.since(at) >= interval);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}
