//! Errors of the files.

use std::io;
use std::path::{Path, PathBuf};

use super::{Sum, VERSIONS_MAX};

/// Why a file was not read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// This node does not have the version.
    #[error("this node does not have version {version} of {item:?}")]
    Absent {
        /// The name of the requested item.
        item: String,
        /// The version that is missing.
        version: u64,
    },
    /// This node has other data under the version: two writers chose the same one.
    #[error("version {version} of {item:?} exists with other data: write a later version")]
    Taken {
        /// The name of the item that was written.
        item: String,
        /// The version that both writers chose.
        version: u64,
    },
    /// The file differs from what was written. It was set aside, so this node has lost the version.
    #[error(
        "version {version} of {item:?} is damaged: its checksum is {found}, expected {expected}"
    )]
    Damaged {
        /// The name of the damaged item.
        item: String,
        /// The version whose file is damaged.
        version: u64,
        /// The checksum that was read.
        found: Sum,
        /// The checksum that was written.
        expected: Sum,
    },
    /// Too many versions of one item wait for a report.
    #[error("this node has {count} versions of {item:?}, at most {VERSIONS_MAX} are allowed")]
    TooMany {
        /// The name of the item that was written.
        item: String,
        /// How many versions of the item this node stores.
        count: usize,
    },
    /// The disk failed. A retry is safe.
    #[error("cannot {what} {path}: {source}", path = path.display())]
    Disk {
        /// The operation, as a verb.
        what: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The operating system's answer.
        source: io::Error,
    },
}

impl FileError {
    pub(super) fn disk(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Disk { what, path, source }
    }
}
