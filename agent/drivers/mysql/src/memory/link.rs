//! Tells whether a MySQL replica began to lack transactions while it was linked, as in an import.
//!
//! A primary can gain transactions that it never logs. A dump from `mysqldump` sets `gtid_purged`,
//! and loads its rows with `sql_log_bin = 0`. The replicas stay attached and look complete, so only
//! a comparison with the primary's GTID sets, at every observation, shows what they lack.

use crate::facts::gtid::Gtids;

/// Whether the primary has accepted the replica's link.
///
/// A primary refuses a replica that lacks purged transactions. But the receiver counts as running
/// until that refusal arrives, so a link that looks sound may be about to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Link {
    /// The link is older than this agent, or the replica has lacked nothing while it was linked.
    #[default]
    Accepted,
    /// The link is down, or has just been opened.
    Unproven,
}

impl Link {
    pub(super) fn is_accepted(self) -> bool {
        self == Self::Accepted
    }

    /// The state after an observation. `lacks` are the primary's purged transactions that the
    /// replica lacks, if they were read.
    pub(super) fn after(self, is_linked: bool, lacks: Option<&Gtids>) -> Self {
        if !is_linked {
            Self::Unproven
        } else if lacks.is_some_and(Gtids::is_empty) {
            Self::Accepted
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;

    #[test]
    fn a_new_link_is_accepted_only_once_the_replica_has_lacked_nothing() {
        let gtids = |text| Gtids::read(Dialect::MySql, text).unwrap();
        let nothing = gtids("");
        let purged = gtids("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-70");
        let opened = Link::default().after(false, None).after(true, None);
        assert_eq!(opened.after(true, Some(&purged)), Link::Unproven);

        let working = opened.after(true, Some(&nothing));
        assert_eq!(working.after(true, Some(&purged)), Link::Accepted);
        assert_eq!(Link::default().after(true, Some(&purged)), Link::Accepted);
    }
}
