//! What the files of a Redis are known to have, for the time after its next restart.

use tenure_core::failover::Writes;

use crate::facts::info::Persistence;
use crate::facts::status::Status;

/// What the observations of an instance have shown of its files.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskWatch {
    /// The time of the latest snapshot, when this process was first seen with a test write.
    saved_before_test_write: Option<u64>,
    /// Whether the latest write to the append-only file has failed.
    has_append_failed: bool,
    /// Whether the process has loaded such a file, and has had no role since.
    pub(super) is_cut_short: bool,
}

impl DiskWatch {
    pub(super) fn note_new_process(&mut self) {
        *self = Self {
            is_cut_short: self.is_cut_short || self.has_append_failed,
            ..Self::default()
        };
    }

    /// Notes that a full resync replaces the data.
    pub(super) fn note_other_data(&mut self) {
        self.saved_before_test_write = None;
    }

    /// Takes an observation. Returns whether a restart is known to load a test write.
    pub(super) fn see(&mut self, own: &Status, writes: Writes) -> bool {
        let Persistence {
            is_appending,
            is_rewriting,
            has_append_failed,
            saved_at,
            ..
        } = own.persistence;
        self.has_append_failed = has_append_failed;
        let is_writing = own.takes_writes() && writes == Writes::Confirmed;
        self.is_cut_short &= !is_writing && !own.is_linked();
        if !is_writing && own.test_write.is_none() {
            return false;
        }
        self.saved_before_test_write = self.saved_before_test_write.or(saved_at);
        match is_appending {
            true => !is_rewriting && !has_append_failed,
            false => saved_at > self.saved_before_test_write,
        }
    }
}
