//! Openraft's own suite, on the real log and the real state machine.

use std::io;

use futures::Stream;
use openraft::StorageError;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::SnapshotOf;
use tenure_storage::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use tenure_storage::{
    DataDirectory, DirectoryOwner, LogStore, SnapshotData, StateMachine, Storage, StorageOptions,
};

type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

/// The state machine, with snapshots that hold up no checkpoint.
///
/// One test starts Raft on a machine that has applied more than its image has. openraft then makes
/// a checkpoint while it holds a snapshot, and would wait for itself. A server never gets there,
/// because it loads its machine from the image.
struct Unfrozen(StateMachine);

impl RaftStateMachine<TypeConfig> for Unfrozen {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = <StateMachine as RaftStateMachine<TypeConfig>>::SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.0.applied_state().await
    }

    async fn apply<Entries>(&mut self, entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        self.0.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<()> {
        self.0.install_snapshot(meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let mut current = self.0.get_current_snapshot().await?;
        if let Some(current) = &mut current {
            current.snapshot.unfreeze();
        }
        Ok(current)
    }
}

struct Stores;

impl StoreBuilder<TypeConfig, LogStore, Unfrozen, tempfile::TempDir> for Stores {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, Unfrozen), StorageError<TypeConfig>> {
        let temp = tempfile::tempdir().expect("temp");
        let identity = DirectoryOwner {
            cluster: "suite".into(),
            server: 1,
        };
        let directory = DataDirectory::open(temp.path().join("data"), identity).expect("directory");
        let store = Storage::open(&directory, StorageOptions::default()).expect("store");
        Ok((temp, store.log, Unfrozen(store.machine)))
    }
}

#[test]
fn openraft_suite_passes_on_the_real_store() {
    // The suite sleeps for a second after each purge, for stores that purge in the background.
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("runtime")
        .block_on(Suite::test_all(Stores))
        .expect("suite");
}
