//! Errors of the image.

use std::path::PathBuf;

use thiserror::Error;

use crate::error::DiskError;
use crate::types::LogId;

/// Why the image was not opened, written or read. A retry on the same server does not help. After a
/// failed checkpoint the image still has the one before it.
#[derive(Debug, Clone, Error)]
pub enum ImageError {
    /// The operating system returned an error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The embedded database returned an error.
    #[error("cannot {what} the state image {}: {why}", path.display())]
    Database {
        /// What was tried, as a verb.
        what: &'static str,
        /// The image's directory.
        path: PathBuf,
        /// The database's answer.
        why: String,
    },
    /// Bytes in the image differ from what was written there.
    #[error("the state image {} is damaged ({subject}: {what})", path.display())]
    Damaged {
        /// The image's directory.
        path: PathBuf,
        /// Which row or part.
        subject: String,
        /// What was found there, and what was expected.
        what: String,
    },
    /// The image was written in another data directory.
    #[error(
        "the state image {} belongs to another data directory (id {found:032x} instead of {expected:032x}). \
         Put this server's own image directory back", path.display()
    )]
    Foreign {
        /// The image's directory.
        path: PathBuf,
        /// The id of the data directory that the image names.
        found: u128,
        /// The id of this data directory.
        expected: u128,
    },
    /// Entries are missing between the image and the log.
    #[error(
        "the state image {} is at {}, but the Raft log starts after {purged}, so the entries in between are \
         missing. The log is unchanged. Remove this server from the cluster and add it again with an empty \
         directory and a new server id", path.display(), at(applied)
    )]
    BehindLog {
        /// The image's directory.
        path: PathBuf,
        /// The last entry that the image includes.
        applied: Option<LogId>,
        /// The last entry that is no longer in the log.
        purged: LogId,
    },
    /// The image is damaged, and the log does not have every entry to rebuild it.
    #[error(
        "{damage}. It cannot be rebuilt here, because the log starts after {purged} and lacks the earlier \
         entries. The log is unchanged. Remove this server from the cluster and add it again with an empty \
         directory and a new server id"
    )]
    CannotRebuild {
        /// What is wrong with the image.
        damage: Box<ImageError>,
        /// The last entry that is no longer in the log.
        purged: LogId,
    },
    /// An earlier write failed. Whether its bytes are on the disk is unknown.
    #[error("the state image was closed after an earlier failure ({0}). Restart this server")]
    Poisoned(String),
    /// A newer snapshot replaced this one before it was read. Ask for the current one.
    #[error("the snapshot at checkpoint {asked} was replaced by that of checkpoint {current}")]
    Superseded {
        /// The checkpoint asked for.
        asked: u64,
        /// The current checkpoint.
        current: u64,
    },
}

impl ImageError {
    /// Whether the image's content cannot be trusted. A rebuild from the log would repair it.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::Database { .. } => true,
            Self::Disk(_)
            | Self::Foreign { .. }
            | Self::BehindLog { .. }
            | Self::CannotRebuild { .. }
            | Self::Poisoned(_)
            | Self::Superseded { .. } => false,
        }
    }
}

impl From<ImageError> for std::io::Error {
    fn from(error: ImageError) -> Self {
        std::io::Error::other(error)
    }
}

fn at(applied: &Option<LogId>) -> String {
    match applied {
        Some(id) => format!("entry {id}"),
        None => "the beginning".to_owned(),
    }
}
