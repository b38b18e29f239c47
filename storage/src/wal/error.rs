//! Errors of the running log.

use std::io;

use thiserror::Error;

use crate::error::{Damage, DiskError};

/// Why an operation on the running log failed.
///
/// After [`LogError::Disk`] every later operation fails with the same error until the server
/// restarts. Whether the failed operation became durable is unknown. The other errors change
/// nothing.
#[derive(Debug, Clone, Error)]
pub enum LogError {
    /// The operating system returned an error; see [`DiskError::is_full`].
    #[error("the Raft log accepts no more writes after a disk error: {0}")]
    Disk(#[source] DiskError),
    /// The operating system could not read an entry back.
    #[error("an entry of the Raft log cannot be read: {0}")]
    Read(#[source] DiskError),
    /// An entry read back is not what was written.
    #[error(transparent)]
    Damaged(Damage),
    /// The entries to append do not follow the last one.
    #[error("entry {found} cannot be appended, because the next one must be {expected}")]
    Gap {
        /// The index of the next entry.
        expected: u64,
        /// The index that was given.
        found: u64,
    },
    /// An entry is larger than the log accepts.
    #[error(
        "entry {index} has {length} bytes, but the log accepts at most {max}; send smaller commands"
    )]
    TooLong {
        /// The entry's index.
        index: u64,
        /// The length of the entry's record, in bytes.
        length: usize,
        /// The maximum length of a record, in bytes.
        max: usize,
    },
    /// The writer has ended, because the log was closed or its thread failed.
    #[error("the log is closed")]
    Closed,
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> io::Error {
        let kind = match &error {
            LogError::Disk(disk) | LogError::Read(disk) => disk.source.kind(),
            LogError::Damaged(_) => io::ErrorKind::InvalidData,
            LogError::Gap { .. } | LogError::TooLong { .. } => io::ErrorKind::InvalidInput,
            LogError::Closed => io::ErrorKind::BrokenPipe,
        };
        io::Error::new(kind, error)
    }
}
