//! Reads the state of a stopped server, and gives a data directory a new state.
//!
//! A restore builds the new content in a subdirectory, and commits it with one rename. Before that
//! rename the old content is untouched. After it, whoever opens the directory next moves the new
//! content into place, by steps that can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;

use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use tenure_core::state::State;
use tenure_core::values::LogIndex;

use crate::directory;
use crate::directory::replacement::{COMMITTED, finish_locked, move_if_present};
use crate::format::decode_applicable;
use crate::image::{Changes, Image};
use crate::types::{Membership, ServerAddr, StoredMembership, Vote, log_id};
use crate::{
    Backup, DataDirectory, DirectoryOwner, ImageProbe, Label, LogOptions, LogStore, Storage,
    StorageOptions,
};

/// Entries that are in memory at once.
const ENTRIES_AT_ONCE: u64 = 1_000;
/// The subdirectory for the new content, until the commit renames it to [`COMMITTED`].
const BUILDING: &str = "restoring";

impl Backup {
    /// Reads the state in the data directory of a stopped server, or in a copy of one. Blocks the
    /// thread.
    ///
    /// Only entries that the server knew as committed count. A later leader may have overruled the
    /// others.
    ///
    /// # Errors
    /// The directory is in use, damaged, or no data directory.
    pub async fn of_directory(path: &Path) -> io::Result<Self> {
        finish_restore(path)?;
        let directory = DataDirectory::open_any(path).map_err(io::Error::other)?;
        let mut store =
            Storage::open(&directory, StorageOptions::default()).map_err(io::Error::other)?;
        let mut state = store.reader.read(State::clone);
        let committed = store
            .log
            .read_committed()
            .await?
            .map_or(0, |committed| committed.index);
        for first in (state.applied().0 + 1..=committed).step_by(ENTRIES_AT_ONCE as usize) {
            let range = first..=committed.min(first + ENTRIES_AT_ONCE - 1);
            for entry in store.log.reader().try_get_log_entries(range).await? {
                let index = LogIndex(entry.log_id.index);
                match entry.payload {
                    EntryPayload::Normal(command) => drop(state.apply(
                        index,
                        &decode_applicable(&command.0).map_err(io::Error::other)?,
                    )),
                    EntryPayload::Blank | EntryPayload::Membership(_) => state.skip(index),
                }
            }
        }
        let DirectoryOwner { cluster, server } = directory.identity().clone();
        let label = Label {
            cluster,
            server,
            ..Label::default()
        };
        Ok(Self {
            label,
            state,
            digest: None,
        })
    }
}

/// Makes the data directory at `path` that of a cluster's only server, with this state. Blocks the
/// thread.
///
/// The earlier content moves to [`restore_keeps_in`](crate::restore_keeps_in). `add_keys` gets the
/// path of the new data directory while that is being built. The server keeps its earlier keys
/// unless `add_keys` writes others there.
///
/// # Errors
/// The directory is in use, or the disk fails. A retry is safe, also after a crash at any point.
pub async fn restore(
    path: &Path,
    (identity, address): (DirectoryOwner, ServerAddr),
    state: &State,
    add_keys: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    directory::create_directories(path).map_err(io::Error::other)?;
    let _lock = directory::lock_directory(path).map_err(io::Error::other)?;
    finish_locked(path).map_err(io::Error::other)?;
    let new = path.join(BUILDING);
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    fill(
        &DataDirectory::open(&new, identity).map_err(io::Error::other)?,
        address,
        state,
    )
    .await?;
    add_keys(&new)?;
    directory::sync_directory(&new).map_err(io::Error::other)?;
    move_if_present(&new, &path.join(COMMITTED)).map_err(io::Error::other)?;
    finish_locked(path).map_err(io::Error::other)
}

/// Finishes a restore of the data directory at `path` that was interrupted after its commit. Does
/// nothing otherwise.
///
/// # Errors
/// The directory is in use, or the disk fails. A retry is safe.
pub fn finish_restore(path: &Path) -> io::Result<()> {
    if !path.join(COMMITTED).exists() {
        return Ok(());
    }
    let _lock = directory::lock_directory(path).map_err(io::Error::other)?;
    finish_locked(path).map_err(io::Error::other)
}

async fn fill(directory: &DataDirectory, address: ServerAddr, state: &State) -> io::Result<()> {
    let (server, term) = (directory.identity().server, state.era().floor());
    let last = log_id(term, state.applied().0);
    let alone = Membership::new(
        vec![BTreeSet::from([server])],
        BTreeMap::from([(server, address)]),
    );
    let changes = Changes {
        applied: Some(last),
        revision: state.revision(),
        membership: StoredMembership::new(Some(last), alone.map_err(io::Error::other)?),
        rows: state
            .records()
            .map(|record| (record.key(), Some(record)))
            .collect(),
    };
    let image = Image::open(
        &directory.image_dir(),
        directory.directory_id(),
        &ImageProbe::None,
    );
    image
        .and_then(|image| image.checkpoint(|| changes))
        .map_err(io::Error::other)?;
    let mut log = LogStore::open_with(
        directory,
        LogOptions {
            on_thread: false,
            ..LogOptions::default()
        },
    )
    .map_err(io::Error::other)?;
    log.purge(last).await?;
    log.save_vote(&Vote::new(term, server)).await
}
