//! Says when the data keep their identity across a restart of Redis: only at a primary that syncs
//! each write to its append-only file before it replies, and before it passes the write on.
//!
//! A replica never does. After a full resync it acknowledges writes while its file is still being
//! rewritten, and the file has no replication id by which a proof could place its data.
//! `tests/disks.rs` checks both statements on a real Redis.

use serde::{Deserialize, Serialize};
use tenure_core::records::TestWrite;

use super::status::Status;

/// The journal gets a new test write this often, by the number of the write. Each one costs a sync.
const JOURNAL_EVERY_MS: u64 = 2_000;

/// A recent test write of a primary that has every write in its append-only file. An empty disk and
/// a restored backup lack it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SyncedWrite(TestWrite);

impl SyncedWrite {
    /// What the journal should have after this reading of a primary. `noted` is what it has of the
    /// same run.
    pub(crate) fn after(noted: Option<Self>, own: &Status) -> Option<Self> {
        // After a full resync the file has the old data until a rewrite has replaced it. A later
        // rewrite does no harm.
        let is_file_complete = noted.is_some() || !own.persistence.is_rewriting;
        let test_write = own
            .test_write
            .filter(|_| own.syncs_each_write() && is_file_complete && !own.follows())?;
        let period = |write: TestWrite| (write.epoch, write.number / JOURNAL_EVERY_MS);
        let recent = noted.filter(|Self(noted)| period(*noted) == period(test_write));
        recent.or(Some(Self(test_write)))
    }

    /// Whether a later process has loaded this one's file. Without `appendonly` in its
    /// configuration, it has loaded an older snapshot instead.
    pub(crate) fn is_loaded_by(self, own: &Status) -> bool {
        let Self(noted) = self;
        own.persistence.is_appending && own.test_write >= Some(noted) && !own.follows()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::info::{Persistence, Replication};
    use tenure_core::values::Epoch;

    /// A primary that syncs each write, and whose latest test write has this number.
    fn syncing(number: u64) -> Status {
        let replication = "role:master\nmaster_replid:a\nmaster_repl_offset:9";
        let config = [
            ("appendfsync", "always"),
            ("no-appendfsync-on-rewrite", "no"),
        ];
        Status {
            process: Default::default(),
            replication: Replication::read(replication).unwrap(),
            persistence: Persistence {
                is_appending: true,
                ..Persistence::default()
            },
            memory: Default::default(),
            keys: 5,
            rejected: 0,
            dropped_keys: 0,
            is_failing_over: false,
            is_probed: true,
            lacks_probe: false,
            test_write: Some(TestWrite {
                epoch: Epoch(1),
                number,
            }),
            link: String::new(),
            link_silent_s: 0,
            config: config.map(|(name, value)| (name, value.to_owned())).into(),
        }
    }

    fn noted(own: &Status) -> Option<SyncedWrite> {
        SyncedWrite::after(None, own)
    }

    #[test]
    fn a_run_is_noted_only_while_each_write_is_synced() {
        for (name, value) in [
            ("appendfsync", "everysec"),
            ("no-appendfsync-on-rewrite", "yes"),
        ] {
            let mut own = syncing(100);
            let before = noted(&own);
            assert!(before.is_some());
            own.config.insert(name, value.to_owned());
            assert_eq!(SyncedWrite::after(before, &own), None, "{name}");
        }
    }

    #[test]
    fn only_the_first_rewrite_delays_the_note() {
        let (before, mut own) = (noted(&syncing(100)), syncing(100));
        own.persistence.is_rewriting = true;
        assert_eq!(noted(&own), None);
        assert_eq!(SyncedWrite::after(before, &own), before);
    }

    #[test]
    fn an_older_file_or_a_snapshot_does_not_stand_for_the_append_only_file() {
        let (before, mut own) = (noted(&syncing(100)).unwrap(), syncing(100));
        assert!(before.is_loaded_by(&own) && !before.is_loaded_by(&syncing(99)));
        own.persistence.is_appending = false;
        assert!(!before.is_loaded_by(&own));
    }

    #[test]
    fn the_note_follows_the_test_writes_in_steps() {
        let after = |number| SyncedWrite::after(noted(&syncing(100)), &syncing(number)).unwrap();
        assert!(after(200).is_loaded_by(&syncing(100)));
        assert!(!after(100 + JOURNAL_EVERY_MS).is_loaded_by(&syncing(100)));
    }
}
