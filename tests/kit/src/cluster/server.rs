//! One server of a cluster under test: its directory, its process, its log.

use std::path::{Path, PathBuf};

use tenure_core::values::ServerId;
use tenure_proto::net::Security;

use super::Calls;
use super::config::Listed;
use crate::process::Process;

/// The state into which the test has put a server process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doing {
    /// The process runs.
    Running,
    /// SIGSTOP has stopped the process.
    Frozen,
    /// There is no process.
    Down,
}

/// Messages that openraft logs as errors for calls during its shutdown. They are harmless.
const WHILE_STOPPING: [&str; 6] = [
    "raft stopped",
    "rx recv error: channel closed",
    "failed to receive from RaftCore: None",
    "to-Raft tx send error",
    "to RaftCore; when:(",
    "sm::Worker may have shutdown",
];

/// A server under test, with its files and its process.
#[derive(Debug)]
pub struct Server {
    /// The server's id and addresses.
    pub listed: Listed,
    pub(super) process: Process,
    pub(super) is_frozen: bool,
    pub(super) calls: Calls,
    data: PathBuf,
}

impl Server {
    /// A server whose process has not started yet.
    pub(super) fn new(
        listed: Listed,
        process: Process,
        data: PathBuf,
        security: &Security,
    ) -> Self {
        Self {
            calls: Calls::new(ServerId(listed.id), &listed.api, security),
            listed,
            process,
            is_frozen: false,
            data,
        }
    }

    /// Whether the server's process runs, is frozen or is down.
    #[must_use]
    pub fn doing(&self) -> Doing {
        match self.process.is_started() {
            false => Doing::Down,
            true if self.is_frozen => Doing::Frozen,
            true => Doing::Running,
        }
    }

    /// The server's process.
    #[must_use]
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// The server's data directory.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The server's whole log, across restarts.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// The last lines of the server's log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        self.process.log_tail()
    }

    /// The server's process id. None while the server is down.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.pid()
    }

    /// The error lines of the server's log, except those that contain one of `expected`.
    pub(super) fn error(&self, expected: &[String]) -> Vec<String> {
        let log = self.log();
        let is_error = |line: &&str| line.contains("ERROR") || line.contains("panicked at");
        let is_expected = |line: &&str| {
            WHILE_STOPPING.iter().any(|text| line.contains(text))
                || expected.iter().any(|text| line.contains(text.as_str()))
        };
        let lines = log
            .lines()
            .filter(is_error)
            .filter(|line| !is_expected(line));
        lines
            .map(|line| format!("server {}: {line}", self.listed.id))
            .collect()
    }
}
