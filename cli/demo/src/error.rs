//! Why the demo ended.

use std::{fmt::Display, io, time::Duration};

/// Why the demo, or one of its processes, ended. Starting it again is safe.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This machine refused a file, a port or a process.
    #[error("cannot {what}: {why}")]
    System {
        /// What the demo tried.
        what: String,
        /// The system's error.
        why: io::Error,
    },
    /// A process ended before the deployment was ready.
    #[error("{name} did not start. Its log ends with:\n{log}")]
    NotStarted {
        /// The process.
        name: String,
        /// The last lines of its log.
        log: String,
    },
    /// The deployment did not reach a state in time.
    #[error("gave up after waiting {} for {what} ({last}). Is this machine very busy?", tenure_core::values::Millis::from(*within))]
    Late {
        /// The state.
        what: &'static str,
        /// How long the demo waited.
        within: Duration,
        /// What the demo saw last.
        last: String,
    },
    /// A program that the demo has run for a moment has failed.
    #[error("`{line}` has failed: {output}")]
    Command {
        /// The program and its first argument.
        line: String,
        /// What it has printed.
        output: String,
    },
    /// A client has seen something that Tenure promises never to happen.
    #[error(
        "{service} has broken its promise: {what}. Only the demo's own data is affected. Please report this as a bug"
    )]
    Broken {
        /// The service.
        service: &'static str,
        /// What the client has seen.
        what: String,
    },
    /// A call to the servers failed.
    #[error(transparent)]
    Cluster(#[from] tenure_client::Error),
    /// A node of the stand-in cannot join, or has ended.
    #[error(transparent)]
    Node(#[from] tenure_client::NodeError),
}

impl Error {
    pub(crate) fn system(what: impl Display) -> impl FnOnce(io::Error) -> Self {
        let what = what.to_string();
        |why| Self::System { what, why }
    }
}
