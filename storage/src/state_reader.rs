//! Reads the state from outside of consensus.

use std::sync::Arc;

use tenure_core::state::{Compacted, EventBatch, Record, State};
use tenure_core::values::{Digest, LogIndex, Revision};
use tokio::sync::watch;

use crate::format::{encode_key, encode_record};
use crate::live::{Progress, Shared};
use crate::types::StoredMembership;

/// A digest of all records. Servers that have applied the same entries have equal digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateDigest {
    /// The last entry applied.
    pub applied: LogIndex,
    /// The state's revision.
    pub revision: Revision,
    /// The digest of the encoded rows, in key order.
    pub digest: Digest,
}

/// Reads the state of this server, which may lag behind the cluster by any time. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StateReader {
    shared: Arc<Shared>,
}

impl StateReader {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Reads the state. No entry is applied meanwhile. So clone what you need, because records are
    /// shared, and work on it afterwards.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.shared.read(|live| read(&live.state))
    }

    /// Like [`read`](Self::read), for the thread of consensus: its other tasks go on while entries
    /// are applied.
    pub fn read_aside<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.shared.read_aside(|live| read(&live.state))
    }

    /// Subscribes to the progress of the state. Several steps may arrive as one.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.shared.progress.subscribe()
    }

    /// Waits until the entry at `index` is applied. This has no time limit: wrap it in a timeout.
    pub async fn wait_applied(&self, index: LogIndex) -> Progress {
        let mut progress = self.progress();
        let reached = progress
            .wait_for(|progress| progress.applied >= index)
            .await
            .map(|progress| *progress);
        reached.expect("this reader holds the sender")
    }

    /// Up to `max` batches of events after a revision, in order. Empty when there is nothing newer.
    ///
    /// # Errors
    /// [`Compacted`] when some of the events are no longer kept: start over with the state.
    pub fn events_after(
        &self,
        revision: Revision,
        max: usize,
    ) -> Result<Vec<EventBatch>, Compacted> {
        self.shared.read(|live| live.ring.after(revision, max))
    }

    /// When this server wrote its last checkpoint, by the wall clock. None before the first.
    #[must_use]
    pub fn checkpointed_at(&self) -> Option<std::time::SystemTime> {
        self.shared.image.written_at()
    }

    /// The last membership applied.
    #[must_use]
    pub fn membership(&self) -> StoredMembership {
        self.shared.read(|live| live.membership.clone())
    }

    /// A digest of all records. Takes about a second per million records, and blocks others for a
    /// small part of that. Call it where blocking a thread is allowed.
    #[must_use]
    pub fn digest(&self) -> StateDigest {
        let (applied, revision, records) = self.read(|state| {
            let records: Vec<Record> = state.records().collect();
            (state.applied(), state.revision(), records)
        });
        let mut digest = Digest::new();
        for record in &records {
            digest.update(&encode_key(&record.key()));
            digest.update(&encode_record(record));
        }
        StateDigest {
            applied,
            revision,
            digest,
        }
    }
}
