//! What the agent knows of a saved tail: the writes after the fork, which no other instance has.

use std::path::PathBuf;

use super::notes::Fork;

/// The number of commands in a replication stream, by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Counted {
    /// Commands that may change data.
    pub(crate) changes: u64,
    /// Those of them that delete one key, as Redis also does when that expires.
    pub(crate) deletions: u64,
    /// Commands that change no data of clients: pings, probes, barriers, and `SELECT`, `MULTI` and
    /// the like.
    pub(crate) others: u64,
}

/// The result of reading a tail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tail {
    /// The file. None if the tail changes no data, or was only counted.
    pub(crate) path: Option<PathBuf>,
    pub(crate) bytes: u64,
    /// The number of commands. None if Redis sent all its data.
    pub(crate) counted: Option<Counted>,
}

impl Tail {
    /// A tail without any write.
    pub(crate) fn nothing() -> Self {
        Self {
            path: None,
            bytes: 0,
            counted: Some(Counted::default()),
        }
    }
}

/// How a save has ended without an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SaveOutcome {
    Saved(Tail),
    /// Redis has offered all its data, and this many bytes do not fit into the directory. Nothing
    /// was written.
    NoRoom {
        bytes: u64,
    },
}

/// Which data are compared key by key: those of a fork, with those of one process of the primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DataPair {
    pub(crate) fork: Fork,
    pub(crate) primary_run: String,
}

/// The result of that comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DataMatch {
    /// The primary has every key with the same value and expiry, and no other key.
    Same,
    /// They differ, or could not be compared. The primary's own later writes are enough for that.
    NotProven,
}
