//! The error of the testkit.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use crate::ports::NoFreePorts;
use crate::process::ProcessError;

/// A failure to start or drive servers, agents or stores.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The program under test could not be built or found.
    #[error("{0}")]
    Program(String),
    /// Too few ports are free.
    #[error(transparent)]
    Ports(#[from] NoFreePorts),
    /// A process could not be started or signalled, or exited unexpectedly.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// A file could not be written or read.
    #[error("cannot {what} {path}: {source}", path = path.display())]
    File {
        /// The file operation that failed.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// A wait timed out.
    #[error("timed out after {bound:?} waiting for: {what}; last seen: {last}")]
    TooLate {
        /// The condition that the test waited for.
        what: String,
        /// The time limit.
        bound: Duration,
        /// Why the last check failed.
        last: String,
    },
    /// A step that had to succeed failed.
    #[error("{what} failed: {reason}")]
    Failed {
        /// The step that failed.
        what: String,
        /// The step's error.
        reason: String,
    },
    /// The system under test answered, and did not do what the caller asked.
    #[error("{0}")]
    Refused(String),
    /// Servers applied the same entries and have different states.
    #[error("the servers applied the same entries and differ:\n{0}")]
    Digests(String),
    /// A server logged unexpected errors.
    #[error("unexpected lines in the servers' logs:\n{0}")]
    Logs(String),
}

impl Error {
    /// Makes [`Error::File`], for `map_err`.
    pub fn file(
        what: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { what, path, source }
    }

    /// Makes [`Error::Failed`], for `map_err`.
    pub fn failed<E: Display>(what: impl Into<String>) -> impl FnOnce(E) -> Self {
        move |error| Self::Failed {
            what: what.into(),
            reason: error.to_string(),
        }
    }
}
