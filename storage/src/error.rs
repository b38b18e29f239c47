//! Errors of a server's files, with advice for the operator.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

/// What to do about files that can be neither trusted nor repaired.
const REPLACE_SERVER: &str = "Nothing was changed. Put back an intact copy of the data directory that is no older than \
    this one. If there is none, remove this server from the cluster and add it again with an empty directory and a new \
    server id.";

/// The operating system returned an error for a file operation.
#[derive(Debug, Clone, Error)]
#[error("cannot {what} {}: {source}{}", path.display(), self.advice())]
pub struct DiskError {
    /// The operation, as a verb.
    pub what: &'static str,
    /// The file or directory on which the operation failed.
    pub path: PathBuf,
    /// The operating system's answer.
    #[source]
    pub source: Arc<io::Error>,
}

impl DiskError {
    /// Names the operation and the file that an error belongs to.
    pub fn new(what: &'static str, path: &Path, source: io::Error) -> Self {
        DiskError {
            what,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }

    /// True when the file system has no room left.
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    fn advice(&self) -> &'static str {
        if self.is_full() {
            ". Free some space on this file system and start the server again. No committed change was lost"
        } else {
            ""
        }
    }
}

/// Bytes in one of our files differ from what was written there.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{} is damaged at byte {offset}: {what}. {REPLACE_SERVER}", path.display())]
pub struct Damage {
    /// The damaged file.
    pub path: PathBuf,
    /// The offset in the file, in bytes.
    pub offset: u64,
    /// What was found there, and what was expected.
    pub what: String,
}

impl Damage {
    /// Describes damage at `offset` of `path`.
    pub fn new(path: &Path, offset: u64, what: impl Into<String>) -> Self {
        Damage {
            path: path.to_owned(),
            offset,
            what: what.into(),
        }
    }
}

/// Why a data directory was not opened. Only [`OpenError::Disk`] may leave a change in the
/// directory.
///
/// A retry does not help, except after [`OpenError::InUse`] when the other server has stopped.
#[derive(Debug, Clone, Error)]
pub enum OpenError {
    /// Another process has the directory open.
    #[error(
        "{} is in use by another server. Stop that server, or give this server its own directory",
        path.display()
    )]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory holds files, but no identity of Tenure.
    #[error(
        "{} is neither empty nor a Tenure data directory (it contains {found:?}). Set data_dir to an empty or \
         a new directory",
        path.display()
    )]
    NotOurs {
        /// The directory that is not empty.
        path: PathBuf,
        /// The name of one entry in the directory.
        found: String,
    },
    /// The directory was made for a server of another cluster.
    #[error(
        "{} belongs to cluster {found:?}, but this server is configured for cluster {expected:?}. Correct the \
         cluster's name in the configuration, or set data_dir to another directory",
        path.display()
    )]
    WrongCluster {
        /// The identity file.
        path: PathBuf,
        /// The cluster that the identity file names.
        found: String,
        /// The cluster in this server's configuration.
        expected: String,
    },
    /// The directory was made for another server of the cluster.
    #[error(
        "{} belongs to server {found}, but this server is configured as server {expected}. Correct the server \
         id in the configuration, or set data_dir to another directory. A data directory cannot change its \
         server id",
        path.display()
    )]
    WrongServer {
        /// The identity file.
        path: PathBuf,
        /// The server id that the identity file names.
        found: u64,
        /// The id in this server's configuration.
        expected: u64,
    },
    /// The file does not begin like our files of this kind.
    #[error(
        "{} was not written by Tenure, because its first bytes are {found} instead of {expected}. Check data_dir \
         in the configuration, or put the right file back",
        path.display()
    )]
    Foreign {
        /// The foreign file.
        path: PathBuf,
        /// The file's first bytes.
        found: String,
        /// The bytes with which such a file must begin.
        expected: String,
    },
    /// The file was written by a version of Tenure that this one does not know.
    #[error(
        "{} has format version {found} (at byte {offset}), but this version of Tenure reads only {known}. \
         Start the server with the version of Tenure that wrote it",
        path.display()
    )]
    UnknownVersion {
        /// The file with the unknown version.
        path: PathBuf,
        /// The offset of the version, in bytes.
        offset: u64,
        /// The format version in the file.
        found: u16,
        /// The newest version this program reads.
        known: u16,
    },
    /// The directory is ours, but lacks a part that is never removed.
    #[error("{} is missing, so this server has lost its Raft votes and log entries. {REPLACE_SERVER}", path.display())]
    Missing {
        /// The missing file or directory.
        path: PathBuf,
    },
    /// Other users may read a file, and this server may not change that.
    #[error(
        "other users can read {}, and this server cannot restrict its permissions, because another user owns \
         it. Give the whole data directory to the user that runs the server (`chown -R`)",
        path.display()
    )]
    Exposed {
        /// The file or directory.
        path: PathBuf,
    },
    /// The directory is a copy.
    #[error(
        "{} is a copy of server {server}'s data directory. It may lack Raft votes and log entries from after \
         the copy was made, so the server will not start from it. Start server {server} with its original \
         directory. If you moved the directory here after the server's last stop, run `tenure server --config \
         FILE --accept-directory moved`. Otherwise run `tenure raft remove {server}` and add a server with an \
         empty directory and a new id",
        path.display()
    )]
    Copied {
        /// The data directory.
        path: PathBuf,
        /// The server that the directory belongs to.
        server: u64,
    },
    /// Another server has seen a later log position of this server than the directory contains.
    #[error(
        "{} is an outdated copy of server {server}'s data directory ({why}). Running on it could lose committed \
         changes. Start server {server} with its latest data directory. If that is lost, run `tenure raft remove \
         {server}` and add a server with an empty directory and a new id",
        path.display()
    )]
    Outdated {
        /// The data directory.
        path: PathBuf,
        /// The server that the directory belongs to.
        server: u64,
        /// Which server has seen which log position.
        why: String,
    },
    /// A file is corrupt.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The operating system returned an error.
    #[error(transparent)]
    Disk(#[from] DiskError),
}
