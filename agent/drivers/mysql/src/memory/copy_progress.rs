//! Tells operators how far a copy of all data is.

use std::time::Duration;

use tenure_core::{Endpoint, Millis, Moment, wording::size};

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
        let spent = Millis(elapsed.as_secs() * 1_000);
        if bytes == 0 {
            // MySQL copies by itself, so the agent does not see how many bytes.
            return format!("the agent has been copying all data from {from} for {spent}");
        }
        let estimate = estimate(bytes, self.about, elapsed);
        format!(
            "the agent is copying all data from {from} ({} in {spent}{estimate})",
            size(bytes)
        )
    }
}

/// The total size and the time left, as the end of a sentence. Empty if there is no estimate.
fn estimate(bytes: u64, about: u64, elapsed: Duration) -> String {
    if about == 0 || bytes == 0 {
        return String::new();
    }
    let left = about.saturating_sub(bytes);
    // The estimate counts only InnoDB's files, so a copy can outgrow it.
    if left == 0 {
        return format!(
            ", past the estimate of about {}; the time left is unknown",
            size(about)
        );
    }
    let per_byte = elapsed.as_secs_f64() / bytes as f64;
    let seconds = (left as f64 * per_byte).ceil();
    format!(
        ", of about {}; about {} left",
        size(about),
        Millis((seconds as u64).saturating_mul(1_000))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_is_given_when_there_is_one() {
        let elapsed = Duration::from_secs(2);
        assert_eq!(estimate(10, 40, elapsed), ", of about 40 B; about 6 s left");
        assert_eq!(estimate(0, 40, elapsed), "");
        assert_eq!(estimate(50, 0, elapsed), "");
        assert_eq!(
            estimate(50, 40, elapsed),
            ", past the estimate of about 40 B; the time left is unknown"
        );
    }
}
