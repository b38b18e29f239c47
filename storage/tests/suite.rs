//! Openraft's own suite, on the real log and the real state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tenure_storage::types::TypeConfig;
use tenure_storage::{
    DataDirectory, DirectoryOwner, LogStore, StateMachine, Storage, StorageOptions,
};

struct Stores;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, tempfile::TempDir> for Stores {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let temp = tempfile::tempdir().expect("temp");
        let identity = DirectoryOwner {
            cluster: "suite".into(),
            server: 1,
        };
        let directory = DataDirectory::open(temp.path().join("data"), identity).expect("directory");
        let store = Storage::open(&directory, StorageOptions::default()).expect("store");
        Ok((temp, store.log, store.machine))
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
