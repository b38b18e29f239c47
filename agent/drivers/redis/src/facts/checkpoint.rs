//! Proves that a restarted Redis has loaded every write of its previous process (promise 12).
//!
//! The agent's latest reading is no such proof, because more writes may have come after it. One of
//! two things must be known as well. Either no write could arrive any more, and Redis has loaded
//! exactly what the reading shows. Or every later write has reached the disk, and Redis has loaded
//! at least what the reading shows, which rules out a restored backup.
//!
//! An exit status says nothing about an append-only file: on a full disk Redis exits with 0 without
//! its last writes. `tests/disks.rs` checks on a real Redis what these proofs assume.

use serde::{Deserialize, Serialize};
use tenure_core::TestWrite;

use super::history::reach;
use super::info::AppendOnlyFile;
use super::status::Status;

/// The journal gets a new checkpoint this often, by the number of the test write. With an old
/// checkpoint, a restored backup would pass as complete.
const JOURNAL_EVERY_MS: u64 = 2_000;

/// What a reading says about the data of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// Redis's id of the process, and the core's number for its data.
    pub(crate) run_id: String,
    pub(crate) run: u64,
    pub(crate) history: String,
    pub(crate) offset: u64,
    pub(crate) test_write: Option<TestWrite>,
    files: Files,
    /// The history of the snapshot that the process has loaded, for as long as that is the snapshot
    /// on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history_on_disk: Option<String>,
    /// Whether no write can arrive any more, because the instance is detached or is shutting down.
    pub(crate) is_final: bool,
    /// Whether every later write is on disk, by `appendfsync always` or by a snapshot at the exit.
    pub(crate) is_durable: bool,
}

/// What Redis loads when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Files {
    /// A snapshot that somebody has asked for, if there is one. Redis saves none when it exits.
    Nothing,
    /// The least offset that a snapshot has if Redis took it after the reading. An earlier snapshot
    /// proves nothing, because `SHUTDOWN NOSAVE` exits with status 0 too.
    Snapshot {
        later_from: u64,
    },
    AppendOnly(AppendOnlyFile),
}

impl Files {
    fn of(own: &Status) -> Self {
        match own.persistence.append_only {
            Some(file) => Self::AppendOnly(file),
            None if own.get("save").is_empty() => Self::Nothing,
            None => Self::Snapshot {
                later_from: own
                    .replication
                    .track
                    .offset
                    .saturating_add(own.persistence.may_be_saved.into()),
            },
        }
    }
}

impl Checkpoint {
    /// The checkpoint of a reading that has asked for the test write. `before` is the previous one
    /// of the same process.
    pub(crate) fn of(own: &Status, run: u64, before: Option<&Self>) -> Self {
        let (files, upstream) = (Files::of(own), own.replication.upstream.as_ref());
        // After a full resync the file has the old data, until a rewrite has replaced it. Any other
        // rewrite does no harm.
        let is_file_current = match files {
            _ if upstream.is_some_and(|upstream| upstream.syncing) => false,
            Files::AppendOnly(file) if file.is_settled && (own.is_linked() || !own.follows()) => {
                true
            }
            Files::AppendOnly(_) => before.is_some_and(|before| before.is_durable),
            Files::Nothing | Files::Snapshot { .. } => false,
        };
        Self {
            run_id: own.process.run.clone(),
            run,
            history: own.replication.track.history.clone(),
            offset: own.replication.track.offset,
            test_write: own.test_write,
            files,
            history_on_disk: history_on_disk(own, before),
            is_final: match upstream {
                Some(upstream) => upstream.is_nowhere(),
                None => own.process.is_shutting_down,
            },
            is_durable: is_file_current && syncs_each_write(own),
        }
    }

    pub(crate) fn is_append_only(&self) -> bool {
        matches!(self.files, Files::AppendOnly(_))
    }

    /// Notes that the process has exited with status 0. Redis refuses to do that if it cannot save
    /// its snapshot.
    pub(crate) fn note_clean_exit(&mut self) {
        self.is_durable |= matches!(self.files, Files::Snapshot { .. });
    }

    /// Whether the journal, which has this checkpoint, can do without a later one. Otherwise each
    /// write would cost a sync.
    pub(crate) fn stands_for(&self, later: &Self) -> bool {
        let outline = |checkpoint: &Self| {
            (
                checkpoint.run,
                checkpoint.is_durable,
                checkpoint
                    .test_write
                    .map(|write| (write.epoch, write.number / JOURNAL_EVERY_MS)),
            )
        };
        !self.is_final && !later.is_final && outline(self) == outline(later)
    }

    /// Whether a later process has exactly the data of this checkpoint, to which nothing could be
    /// added.
    pub(crate) fn is_exactly(&self, own: &Status) -> bool {
        let is_same = match self.files {
            Files::AppendOnly(file) => {
                let loaded = own.persistence.append_only;
                loaded.is_some_and(|loaded| file.has_size_of(loaded))
                    && self.test_write.is_some()
                    && self.test_write == own.test_write
            }
            Files::Nothing | Files::Snapshot { .. } => {
                reach(&own.replication.track, &self.history) == Some(self.offset)
            }
        };
        self.is_final && is_same
    }

    /// Whether a later process has loaded every write of the process of this checkpoint.
    pub(crate) fn is_loaded_by(&self, own: &Status) -> bool {
        let track = &own.replication.track;
        let is_as_late = self.test_write.is_some() && own.test_write >= self.test_write;
        // A promotion changes the history but not the offset. Until its first write, only the
        // history shows a new snapshot.
        let least = |later_from: u64| match &self.history_on_disk {
            Some(old) if reach(track, old).is_none() => self.offset,
            Some(_) | None => later_from,
        };
        let has_as_much = match (self.files, reach(track, &self.history)) {
            // Without `appendonly` in its configuration file, Redis has loaded an older snapshot.
            (Files::AppendOnly(_), _) => is_as_late && own.persistence.append_only.is_some(),
            (Files::Snapshot { later_from }, Some(loaded)) => loaded >= least(later_from),
            // The instance was promoted or attached in its last moment. A snapshot names only the
            // latest history.
            (Files::Snapshot { later_from }, None) => {
                is_as_late && track.offset >= least(later_from).max(2)
            }
            (Files::Nothing, _) => false,
        };
        self.is_exactly(own) || (self.is_durable && has_as_much)
    }
}

fn history_on_disk(own: &Status, before: Option<&Checkpoint>) -> Option<String> {
    // A full resync replaces the snapshot too.
    if own.persistence.saves != Some(0) || own.follows() {
        return None;
    }
    let replication = &own.replication;
    let is_as_loaded = replication.upstream.is_some()
        && replication.backlog_from.is_none()
        && replication.track.before.is_none();
    match before {
        Some(before) => before.history_on_disk.clone(),
        None => is_as_loaded.then(|| replication.track.history.clone()),
    }
}

fn syncs_each_write(own: &Status) -> bool {
    own.get("appendfsync") == "always" && own.get("no-appendfsync-on-rewrite") == "no"
}

/// The present process has loaded all data of an earlier one, and has not been attached or promoted
/// since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loaded {
    pub(crate) from: Checkpoint,
    /// The replication id that the data had after the start.
    pub(crate) history: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::info::{HistoryPosition, Replication};
    use tenure_core::Epoch;

    /// A primary that saves snapshots. The offset is also the number of its latest test write.
    fn with_snapshots(offset: u64) -> Status {
        Status {
            process: Default::default(),
            replication: Replication {
                upstream: None,
                track: HistoryPosition {
                    history: "a".to_owned(),
                    offset,
                    before: None,
                },
                attached: Vec::new(),
                backlog_from: Some(1),
                is_at_start: false,
            },
            persistence: Default::default(),
            memory: Default::default(),
            keys: 5,
            rejected: 0,
            is_failing_over: false,
            is_probed: true,
            test_write: Some(TestWrite {
                epoch: Epoch(1),
                number: offset,
            }),
            link: String::new(),
            link_silent_s: 0,
            config: [("save", "60 1".to_owned())].into(),
        }
    }

    fn with_append_only_file(offset: u64, appendfsync: &str) -> Status {
        let mut own = with_snapshots(offset);
        own.persistence.append_only = Some(AppendOnlyFile {
            bytes: offset,
            base_bytes: 1,
            is_settled: true,
        });
        own.config.insert("appendfsync", appendfsync.to_owned());
        own.config
            .insert("no-appendfsync-on-rewrite", "no".to_owned());
        own
    }

    fn crashed(own: &Status) -> Checkpoint {
        Checkpoint::of(own, 1, None)
    }

    fn exited(own: &Status) -> Checkpoint {
        let mut checkpoint = crashed(own);
        checkpoint.note_clean_exit();
        checkpoint
    }

    #[test]
    fn a_snapshot_counts_only_after_a_clean_exit() {
        let before = with_snapshots(100);
        assert!(exited(&before).is_loaded_by(&with_snapshots(100)));
        assert!(!exited(&before).is_loaded_by(&with_snapshots(99)));
        assert!(!crashed(&before).is_loaded_by(&with_snapshots(120)));
    }

    #[test]
    fn a_snapshot_from_before_the_reading_does_not_prove_a_save_at_the_exit() {
        let mut before = with_snapshots(100);
        before.persistence.may_be_saved = true;
        assert!(!exited(&before).is_loaded_by(&with_snapshots(100)));
        assert!(exited(&before).is_loaded_by(&with_snapshots(101)));
    }

    #[test]
    fn a_clean_exit_without_save_points_proves_nothing() {
        let mut before = with_snapshots(100);
        before.config.clear();
        assert!(!exited(&before).is_loaded_by(&with_snapshots(120)));
    }

    #[test]
    fn a_final_position_needs_no_exit_status() {
        let mut before = with_snapshots(100);
        before.process.is_shutting_down = true;
        assert!(crashed(&before).is_loaded_by(&with_snapshots(100)));
        assert!(!crashed(&before).is_loaded_by(&with_snapshots(99)));
    }

    #[test]
    fn an_append_only_file_counts_after_a_crash_only_if_each_write_was_synced() {
        let after = with_append_only_file(120, "always");
        let mut before = with_append_only_file(100, "always");
        assert!(crashed(&before).is_loaded_by(&after));
        assert!(!crashed(&with_append_only_file(100, "everysec")).is_loaded_by(&after));
        before
            .config
            .insert("no-appendfsync-on-rewrite", "yes".to_owned());
        assert!(!crashed(&before).is_loaded_by(&after));
    }

    #[test]
    fn an_older_file_or_a_snapshot_does_not_stand_for_the_append_only_file() {
        let before = crashed(&with_append_only_file(100, "always"));
        assert!(!before.is_loaded_by(&with_append_only_file(99, "always")));
        assert!(!before.is_loaded_by(&with_snapshots(100)));
    }

    #[test]
    fn the_journal_gets_a_new_checkpoint_as_the_test_writes_go_on() {
        let at = |number| crashed(&with_append_only_file(number, "always"));
        assert!(at(100).stands_for(&at(200)));
        assert!(!at(100).stands_for(&at(100 + JOURNAL_EVERY_MS)));
    }
}
