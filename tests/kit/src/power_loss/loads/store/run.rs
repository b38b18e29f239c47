//! Makes the calls of a plan on a real store.

use std::{io, path::Path};

use futures::{StreamExt, stream};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use tempfile::TempDir;
use tenure_storage::types::Entry;
use tenure_storage::{
    DataDirectory, ImageProbe, SnapshotData, StateMachine, Storage, StorageError, StorageOptions,
};

use super::plan::Call;
use crate::power_loss::loads::log::{plan, run::User, store};

/// Opens the store in `directory`, which is made if it is empty.
///
/// # Errors
/// The errors of the store.
pub fn open(directory: &Path, probe: ImageProbe) -> Result<Storage, StorageError> {
    let directory = DataDirectory::open(directory, store::identity())?;
    Storage::open(
        &directory,
        StorageOptions {
            probe,
            events_max: 1000,
            log: store::options(),
        },
    )
}

/// Applies `entries`.
///
/// # Errors
/// The errors of the state machine.
pub async fn apply(machine: &mut StateMachine, entries: Vec<Entry>) -> io::Result<()> {
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    machine.apply(stream::iter(entries)).await
}

/// Runs `calls` on the store in `directory`, and writes the progress to `marks`.
///
/// # Errors
/// With the first error of the store.
pub async fn run(directory: &Path, marks: &Path, calls: &[Call]) -> io::Result<()> {
    let mut user = User::new(marks)?;
    let mut other = Other::beside(marks)?;
    let mut store = open(directory, ImageProbe::None).map_err(io::Error::other)?;
    let mut unapplied = Vec::new();
    for call in calls {
        match call {
            Call::Log(call) => {
                if let plan::Call::Append(entries) = call {
                    unapplied.extend_from_slice(entries);
                    other.entries.extend_from_slice(entries);
                }
                user.make(&mut store.log, call).await?;
            }
            Call::Apply => apply(&mut store.machine, std::mem::take(&mut unapplied)).await?,
            Call::Checkpoint => {
                user.begin(1)?;
                store
                    .machine
                    .get_snapshot_builder()
                    .await
                    .build_snapshot()
                    .await?;
                user.acknowledge()?;
            }
            Call::Install(entries) => {
                unapplied.clear();
                user.begin(1)?;
                other.send(entries, &mut store).await?;
                user.acknowledge()?;
            }
            Call::Reopen => {
                drop(store);
                store = open(directory, ImageProbe::None).map_err(io::Error::other)?;
                unapplied = unapplied_in(&mut store).await?;
            }
        }
    }
    Ok(())
}

/// The entries in the log that the image does not have.
async fn unapplied_in(store: &mut Storage) -> io::Result<Vec<Entry>> {
    let (applied, _) = store.machine.applied_state().await?;
    let (_, entries) = store::read(&mut store.log).await?;
    Ok(entries
        .into_iter()
        .filter(|entry| Some(entry.log_id) > applied)
        .collect())
}

/// Another server, which is ahead and sends snapshots. Its directory is not watched.
struct Other {
    store: Storage,
    /// The entries that this server has not applied yet.
    entries: Vec<Entry>,
    _directory: TempDir,
}

impl Other {
    /// Creates the server's directory beside `marks`. This process may be killed, so the test that
    /// owns `marks` cleans up.
    fn beside(marks: &Path) -> io::Result<Self> {
        let place = marks
            .parent()
            .ok_or_else(|| io::Error::other(format!("{} lies nowhere", marks.display())))?;
        let directory = tempfile::tempdir_in(place)?;
        let store = open(directory.path(), ImageProbe::None).map_err(io::Error::other)?;
        Ok(Self {
            store,
            entries: Vec::new(),
            _directory: directory,
        })
    }

    /// Applies `entries`, and sends `to` a snapshot that includes them.
    async fn send(&mut self, entries: &[Entry], to: &mut Storage) -> io::Result<()> {
        self.entries.extend_from_slice(entries);
        apply(&mut self.store.machine, std::mem::take(&mut self.entries)).await?;
        let built = self
            .store
            .machine
            .get_snapshot_builder()
            .await
            .build_snapshot()
            .await?;
        let mut chunks = built.snapshot.chunks();
        let mut receiver = to.inbox.begin();
        while let Some(chunk) = chunks.next().await {
            receiver.write(chunk?).await?;
        }
        let received: SnapshotData = receiver.finish().await?;
        to.machine.install_snapshot(&built.meta, received).await
    }
}
