//! The real store, with segments so small that a short plan fills several.

use std::{io, path::Path, sync::Arc};

use openraft::{
    RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::TypeConfigExt,
};
use tenure_storage::internals::disk::{Disk, RealDisk};
use tenure_storage::types::{Entry, LogId, TypeConfig};
use tenure_storage::{DataDirectory, DirectoryOwner, LogOptions, LogStore, OpenError};
use tokio::runtime::{Builder, Runtime};

use super::contents::{Contents, Held};

/// The state of an opened log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The part that the log promises to keep.
    pub contents: Contents,
    /// The saved commit position. The log may have lost its latest updates.
    pub committed: Option<LogId>,
}

/// An open log.
#[derive(Debug)]
pub struct Store {
    /// The log itself.
    pub log: LogStore,
    /// Keeps the directory locked.
    _directory: DataDirectory,
}

impl Store {
    /// Opens the log in the data directory `directory`, which is made if it is empty.
    ///
    /// # Errors
    /// The errors of the store.
    pub fn open(directory: &Path) -> Result<Self, OpenError> {
        Self::open_on(Arc::new(RealDisk), directory)
    }

    /// [`Store::open`] on a disk that may lie.
    ///
    /// # Errors
    /// The errors of the store.
    pub fn open_on(disk: Arc<dyn Disk>, directory: &Path) -> Result<Self, OpenError> {
        let directory = DataDirectory::open(directory, identity())?;
        let log = LogStore::open_on(
            disk,
            &directory.log_dir(),
            directory.directory_id(),
            options(),
        )?;
        Ok(Self {
            log,
            _directory: directory,
        })
    }
}

/// The identity of the data directory.
#[must_use]
pub fn identity() -> DirectoryOwner {
    DirectoryOwner {
        cluster: "power-loss".to_owned(),
        server: 1,
    }
}

/// Segments so small that a short plan fills several.
#[must_use]
pub fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 40 << 10,
        ahead_bytes: 12 << 10,
        ..LogOptions::default()
    }
}

/// Reads everything in a log.
///
/// # Errors
/// The errors of the store, and one for a log that contradicts itself.
pub async fn read(log: &mut LogStore) -> io::Result<(Found, Vec<Entry>)> {
    let state = log.get_log_state().await?;
    let mut reader = log.get_log_reader().await;
    let entries = reader.try_get_log_entries(..).await?;
    let last = entries
        .last()
        .map(|entry| entry.log_id)
        .or(state.last_purged_log_id);
    let committed = log.read_committed().await?;
    if last != state.last_log_id || committed > last {
        let text = format!(
            "the log says {state:?} and committed {committed:?}, but its last entry is {last:?}"
        );
        return Err(io::Error::other(text));
    }
    let contents = Contents {
        vote: reader.read_vote().await?,
        purged: state.last_purged_log_id,
        entries: entries.iter().map(Held::new).collect(),
    };
    Ok((
        Found {
            contents,
            committed,
        },
        entries,
    ))
}

/// Appends `entries` and waits until they are durable.
///
/// # Errors
/// The errors of the store.
pub async fn append(log: &mut LogStore, entries: Vec<Entry>) -> io::Result<()> {
    let (tell, message) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(tell)).await?;
    message.await.map_err(io::Error::other)?
}

/// The runtime for the store's calls.
///
/// # Panics
/// When the runtime cannot be built.
#[must_use]
pub fn runtime() -> Runtime {
    Builder::new_current_thread()
        .build()
        .expect("a runtime without drivers needs nothing")
}
