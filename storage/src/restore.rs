//! Reads the state of a stopped server, and gives a data directory a new state.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;

use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use tenure_core::{LogIndex, State};

use crate::directory::{self, CONTENT};
use crate::format::decode_command;
use crate::image::{Changes, Image};
use crate::types::{Membership, ServerAddr, StoredMembership, Vote, log_id};
use crate::{
    Backup, DataDirectory, DirectoryOwner, ImageProbe, Label, LogOptions, LogStore, Storage,
    StorageOptions,
};

/// Entries that are in memory at once.
const ENTRIES_AT_ONCE: u64 = 1_000;

impl Backup {
    /// Reads the state in the data directory of a stopped server, or in a copy of one. Blocks the thread.
    ///
    /// Only entries that the server knew as committed count. A later leader may have overruled the others.
    ///
    /// # Errors
    /// The directory is in use, damaged, or no data directory.
    pub async fn of_directory(path: &Path) -> io::Result<Self> {
        let directory = DataDirectory::open_any(path).map_err(io::Error::other)?;
        let mut store =
            Storage::open(&directory, StorageOptions::default()).map_err(io::Error::other)?;
        let mut state = store.reader.read(State::clone);
        let committed = store.log.read_committed().await?.map_or(0, |it| it.index);
        for first in (state.applied().0 + 1..=committed).step_by(ENTRIES_AT_ONCE as usize) {
            let range = first..=committed.min(first + ENTRIES_AT_ONCE - 1);
            for entry in store.log.reader().try_get_log_entries(range).await? {
                let index = LogIndex(entry.log_id.index);
                match entry.payload {
                    EntryPayload::Normal(it) => {
                        drop(state.apply(index, &decode_command(&it.0).map_err(io::Error::other)?))
                    }
                    EntryPayload::Blank | EntryPayload::Membership(_) => state.skip(index),
                }
            }
        }
        let DirectoryOwner { cluster, server } = directory.identity().clone();
        let label = Label {
            cluster,
            server,
            current_at: None,
            keys: Vec::new(),
        };
        Ok(Self { label, state })
    }
}

/// Makes the data directory at `path` that of a cluster's only server, with this state. Blocks the thread.
///
/// The earlier content moves into the new directory `aside`, on the same disk. `prepare` runs before any of it moves. After a
/// crash in between, the directory has no identity: no server starts with it, and the call can be repeated.
///
/// # Errors
/// The directory is in use, or the disk fails.
pub async fn restore(
    path: &Path,
    aside: &Path,
    (identity, address): (DirectoryOwner, ServerAddr),
    state: &State,
    prepare: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    directory::create_directories(path).map_err(io::Error::other)?;
    let _lock = directory::lock_directory(path).map_err(io::Error::other)?;
    let new = path.join("restoring");
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    fill(
        &DataDirectory::open(&new, identity).map_err(io::Error::other)?,
        address,
        state,
    )
    .await?;
    prepare()?;
    shift(path, aside, CONTENT)?;
    shift(&new, path, CONTENT.into_iter().rev())?;
    fs::remove_dir(&new)
}

fn shift(from: &Path, to: &Path, names: impl IntoIterator<Item = &'static str>) -> io::Result<()> {
    for name in names.into_iter().filter(|it| from.join(it).exists()) {
        directory::create_directories(to).map_err(io::Error::other)?;
        fs::rename(from.join(name), to.join(name))?;
        [to, from]
            .into_iter()
            .try_for_each(directory::sync_directory)
            .map_err(io::Error::other)?;
    }
    Ok(())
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
        rows: state.records().map(|it| (it.key(), Some(it))).collect(),
    };
    let image = Image::open(
        &directory.image_dir(),
        directory.directory_id(),
        &ImageProbe::None,
    );
    image
        .and_then(|it| it.checkpoint(|| changes))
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
