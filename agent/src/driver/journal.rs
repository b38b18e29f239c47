//! The file `SERVICE.journal`, in which a driver keeps what the store cannot tell it.
//!
//! It has two parts. The store owns its notes, and only the reconciler can change the record of
//! destructive acts.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tenure_client::store::{IntentLog, StoreError};
use tenure_core::failover::store::Intents;

use super::state_file::StateFile;
use super::{DriverFuture, InstanceAt};

/// What a store keeps in its journal.
pub trait Notes:
    Serialize + DeserializeOwned + Default + Clone + PartialEq + Send + Sync + 'static
{
}

impl<N: Serialize + DeserializeOwned + Default + Clone + PartialEq + Send + Sync + 'static> Notes
    for N
{
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Entries<N> {
    notes: N,
    #[serde(flatten)]
    intents: Intents,
}

#[derive(Debug)]
struct Shared<N> {
    entries: Entries<N>,
    file: StateFile<Entries<N>>,
}

impl<N: Notes> Shared<N> {
    fn save(&mut self) {
        self.file.keep(self.entries.clone());
    }
}

/// The store's part of the journal.
#[derive(Debug)]
pub struct Journal<N> {
    notes: N,
    shared: Arc<Mutex<Shared<N>>>,
}

/// The reconciler's part of the journal, for
/// [`Reconciler::with_log`](tenure_client::store::Reconciler::with_log).
#[derive(Debug)]
pub struct JournalIntents<N>(Arc<Mutex<Shared<N>>>);

impl<N: Notes> Journal<N> {
    /// Reads the journal of an instance. A missing file is that of a new instance. A file that
    /// cannot be read counts as [lost](Intents::is_lost).
    #[must_use]
    pub fn open(instance: &InstanceAt) -> (Self, JournalIntents<N>) {
        let file = StateFile::new(&instance.directory, &instance.service, "journal");
        let mut entries: Entries<N> = file.latest().cloned().unwrap_or_default();
        if file.was_unreadable() {
            entries.intents = Intents::lost();
        }
        let notes = entries.notes.clone();
        let shared = Arc::new(Mutex::new(Shared { entries, file }));
        let intents = JournalIntents(shared.clone());
        (Self { notes, shared }, intents)
    }

    /// The store's notes.
    pub fn notes(&self) -> &N {
        &self.notes
    }

    /// Changes the notes. They reach the disk in the background. Must be called within a tokio
    /// runtime.
    pub fn note(&mut self, change: impl FnOnce(&mut N)) {
        change(&mut self.notes);
        let mut shared = self.shared.lock();
        if shared.entries.notes != self.notes {
            shared.entries.notes = self.notes.clone();
            shared.save();
        }
    }

    /// Waits until the notes are on disk.
    ///
    /// # Errors
    /// [`StoreError::Local`]. A retry is safe.
    pub fn flush(&mut self) -> impl Future<Output = Result<(), StoreError>> + Send + use<N> {
        self.shared.lock().file.flush()
    }
}

impl<N: Notes> IntentLog for JournalIntents<N> {
    fn load(&self) -> Intents {
        self.0.lock().entries.intents.clone()
    }

    fn save(&mut self, intents: Intents) {
        let mut shared = self.0.lock();
        shared.entries.intents = intents;
        shared.save();
    }

    fn flush(&mut self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(self.0.lock().file.flush())
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::failover::store::{Intent, Maintenance, Planned, StepKind};
    use tenure_core::values::{Endpoint, ServiceName, Timestamp};

    use super::*;

    fn open(directory: &tempfile::TempDir) -> (Journal<u32>, JournalIntents<u32>) {
        Journal::open(&InstanceAt {
            service: ServiceName::new("s").unwrap(),
            endpoint: Endpoint::new("a:1").unwrap(),
            directory: directory.path().to_owned(),
        })
    }

    #[tokio::test]
    async fn the_notes_and_an_open_act_outlive_the_agent() {
        let directory = tempfile::tempdir().unwrap();
        let (mut journal, mut log) = open(&directory);
        let mut intents = log.load();
        assert_eq!(intents, Intents::default());
        let reset = Intent {
            what: "a reset".to_owned(),
            why: "it is 0".to_owned(),
            detail: "all".to_owned(),
        };
        let planned = Planned::new(StepKind::Destructive(reset.clone()), 0);
        planned
            .admit(Maintenance::Off, &mut intents, Timestamp(7))
            .unwrap();
        journal.note(|noted| *noted = 5);
        log.save(intents.clone());
        log.flush().await.unwrap();

        let (journal, log) = open(&directory);
        assert_eq!(*journal.notes(), 5);
        assert_eq!(log.load(), intents);
        assert_eq!(log.load().open(), Some(&reset));
    }

    #[tokio::test]
    async fn an_unreadable_journal_stays_lost_after_it_was_replaced() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("s.journal"), "{ half a jour").unwrap();
        let (mut journal, log) = open(&directory);
        assert!(log.load().is_lost());

        // A readable journal replaces the damaged one. That must not count as good news.
        journal.note(|noted| *noted = 5);
        journal.flush().await.unwrap();
        let (journal, log) = open(&directory);
        assert_eq!(*journal.notes(), 5);
        assert!(log.load().is_lost());
    }
}
