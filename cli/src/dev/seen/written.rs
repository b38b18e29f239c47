//! The results of the writer that writes to the servers.

use std::time::Duration;

/// A longer time between two acknowledged writes counts as a gap.
const GAP: Duration = Duration::from_millis(150);

/// How many gaps are kept.
const GAPS_MAX: usize = 16;

/// A time without acknowledged writes, and the result of the check after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// When the last write before the gap was acknowledged.
    pub from: Duration,
    /// When the first write after the gap was acknowledged.
    pub to: Duration,
    /// The number of acknowledged writes, if the check found all of them. None before the check.
    pub found: Option<u64>,
}

/// The results of the writer. Times count from the start of `dev`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Written {
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// When the last write was acknowledged.
    pub last: Option<Duration>,
    /// The latency of the last write.
    pub latency: Duration,
    /// The longest time between two acknowledged writes.
    pub longest: Duration,
    /// The last gaps.
    pub gaps: Vec<Gap>,
    /// Why writes fail; None while they work.
    pub trouble: Option<String>,
    /// Which acknowledged write is missing.
    pub lost: Option<String>,
}

impl Written {
    /// Records an acknowledged write. Returns whether it ended a gap.
    pub fn acknowledge(&mut self, at: Duration, latency: Duration) -> bool {
        let from = self.last.unwrap_or(at);
        let gap = at.saturating_sub(from);
        self.acknowledged += 1;
        self.last = Some(at);
        self.latency = latency;
        self.longest = self.longest.max(gap);
        self.trouble = None;
        if gap < GAP {
            return false;
        }
        if self.gaps.len() == GAPS_MAX {
            self.gaps.remove(0);
        }
        self.gaps.push(Gap {
            from,
            to: at,
            found: None,
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_distinguished_from_ordinary_pauses() {
        let ms = Duration::from_millis;
        let mut written = Written::default();
        assert!(
            !written.acknowledge(ms(5_000), ms(1)),
            "the first one ends no gap"
        );
        assert!(!written.acknowledge(ms(5_060), ms(1)));
        assert!(written.acknowledge(ms(5_400), ms(290)));
        assert_eq!(written.longest, ms(340));
        assert_eq!(
            written.gaps,
            [Gap {
                from: ms(5_060),
                to: ms(5_400),
                found: None
            }]
        );
        assert_eq!((written.acknowledged, written.latency), (3, ms(290)));
    }
}
