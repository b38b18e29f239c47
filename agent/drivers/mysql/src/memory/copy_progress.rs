//! Tells operators how far a copy of all data is.

use std::time::Duration;

use tenure_core::values::grammar::size;
use tenure_core::values::{Endpoint, Millis, Moment};

/// How far a copy is. A clone and an operator's program begin with the last stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyStage {
    /// A backup arrives in a directory beside the data.
    Fetching,
    /// That backup is complete, and no task runs.
    Prepared,
    /// The data are being replaced.
    Replacing,
}

/// A copy whose end the agent has not noted yet.
#[derive(Debug, Clone)]
pub(crate) struct Copying {
    pub(crate) from: Endpoint,
    pub(crate) stage: CopyStage,
    /// The instance's server process when the copy began.
    pub(crate) process: Option<String>,
    pub(crate) since: Moment,
    /// The estimated total size of the copy, in bytes; 0 if not known.
    pub(crate) about: u64,
}

impl Copying {
    /// A sentence for operators: the source of the copy, the bytes so far, and the time left.
    pub(super) fn progress(&self, bytes: u64, now: Moment) -> String {
        let elapsed = Duration::from_millis(now.since(self.since).0);
        let from = &self.from;
        if self.stage == CopyStage::Prepared {
            return format!(
                "a copy from {from} is ready to replace this instance's data. The agent does that next, unless the \
                 node is in maintenance"
            );
        }
        if bytes == 0 {
            // The agent does not see the bytes of an operator's program.
            let spent = whole_seconds(elapsed.as_secs());
            return format!("the agent has been copying all data from {from} for {spent}");
        }
        let figures = figures(bytes, self.about, elapsed);
        format!("the agent is copying all data from {from} ({figures})")
    }
}

fn whole_seconds(seconds: u64) -> Millis {
    Millis(seconds.saturating_mul(1_000))
}

/// The bytes so far and in all, the average rate, and the time left. `about` is 0 if unknown.
fn figures(bytes: u64, about: u64, elapsed: Duration) -> String {
    let per_second = bytes as f64 / elapsed.as_secs_f64().max(1.0);
    let (done, total) = (size(bytes), size(about));
    let rate = format!(
        "{}/s for {}",
        size(per_second as u64),
        whole_seconds(elapsed.as_secs())
    );
    match about.saturating_sub(bytes) {
        0 if about == 0 => format!("{done}; {rate}"),
        // The estimate counts only InnoDB's files, so a copy can outgrow it.
        0 => format!("{done}, past the estimate of about {total}; {rate}"),
        left => {
            let left = whole_seconds((left as f64 / per_second).ceil() as u64);
            format!("{done} of about {total}; {rate}; about {left} left")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_always_given_and_an_estimate_when_there_is_one() {
        for (bytes, about, said) in [
            (10, 40, "10 B of about 40 B; 5 B/s for 2 s; about 6 s left"),
            (50, 0, "50 B; 25 B/s for 2 s"),
            (
                50,
                40,
                "50 B, past the estimate of about 40 B; 25 B/s for 2 s",
            ),
        ] {
            assert_eq!(figures(bytes, about, Duration::from_secs(2)), said);
        }
    }
}
