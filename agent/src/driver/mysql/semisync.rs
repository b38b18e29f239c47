//! Whether a primary's commits wait for its replicas.

use super::dialect::SEMI_TIMEOUT;

/// How a primary's commits wait for replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct SemiSync {
    pub(super) enabled: bool,
    /// Whether commits wait now.
    pub(super) waits: bool,
    /// How many attached replicas acknowledge.
    pub(super) clients: u64,
    pub(super) timeout: u64,
    pub(super) alone: bool,
    pub(super) point: String,
    pub(super) count: u64,
}

impl SemiSync {
    /// Why a commit could succeed with fewer than `acks` replicas. None if it cannot.
    pub(super) fn gap(&self, acks: u32) -> Option<String> {
        if acks == 0 {
            return None;
        }
        let why = if !self.enabled {
            "it is switched off".to_owned()
        } else if self.timeout < SEMI_TIMEOUT {
            format!("it falls back to asynchronous after {} ms", self.timeout)
        } else if !self.alone {
            "it does not wait when too few replicas are attached".to_owned()
        } else if self.point != "AFTER_SYNC" {
            format!("it waits at {}, after others can see the write", self.point)
        } else if self.count < u64::from(acks) {
            format!("it waits for {} of {acks} replicas", self.count)
        } else if !self.waits {
            // The agent reads this status after the settings. An operator may have switched the wait off in between.
            "it is switched off, or has fallen back to asynchronous".to_owned()
        } else {
            return None;
        };
        Some(format!("semi-synchronous replication is not safe: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_could_fall_back_is_reported() {
        let weak = SemiSync {
            enabled: true,
            waits: true,
            clients: 2,
            timeout: 10_000,
            alone: true,
            point: "AFTER_SYNC".to_owned(),
            count: 1,
        };
        let gap = weak.gap(1).unwrap();
        let expected = "falls back to asynchronous after 10000 ms";
        assert!(gap.ends_with(expected), "{gap}");
        assert_eq!(weak.gap(0), None);
        let firm = SemiSync {
            timeout: SEMI_TIMEOUT,
            ..weak
        };
        assert_eq!(firm.gap(1), None);
        assert!(firm.gap(2).unwrap().contains("1 of 2"));
    }
}
