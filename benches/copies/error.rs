//! Errors that end the bench.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_benches::process::ProcessError;

/// An error that ends the bench. The bench stops all its processes first, so a rerun is safe.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Testkit(#[from] testkit::Error),
    #[error("cannot {what} {path}: {source}", path = path.display())]
    Io {
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot connect to {address}: {source}")]
    Connect {
        address: String,
        source: tonic::transport::Error,
    },
    #[error("{what} was refused: {status}")]
    Refused {
        what: &'static str,
        status: Box<tonic::Status>,
    },
    #[error("{what}: an item was refused: {why}")]
    Item { what: &'static str, why: String },
    #[error("the bench's sessions for node {0} have ended")]
    Gone(u64),
    #[error("{what} did not happen within {} s", bound.as_secs())]
    TooLate { what: String, bound: Duration },
    #[error("a task of the bench failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    #[error("the measurement of the core ended with {0}")]
    Child(std::process::ExitStatus),
}

impl BenchError {
    pub fn io(what: &'static str, path: impl AsRef<Path>, source: io::Error) -> Self {
        Self::Io {
            what,
            path: path.as_ref().to_path_buf(),
            source,
        }
    }

    pub fn refused(what: &'static str) -> impl FnOnce(tonic::Status) -> Self {
        move |status| Self::Refused {
            what,
            status: Box::new(status),
        }
    }
}
