//! Errors of consensus, as values from which the API makes its answers.

use std::fmt;

use tenure_core::state::Reject;
use tenure_core::values::ServerId;
use thiserror::Error;

/// A server of the group, and where it is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The server's id.
    pub id: ServerId,
    /// `host:port` for other servers.
    pub raft: String,
    /// `host:port` for clients.
    pub api: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server {} (API at {})", self.id, self.api)
    }
}

fn hint(leader: Option<&Peer>) -> String {
    leader.map_or_else(String::new, |peer| format!("; ask {peer}"))
}

/// Why a command was not committed, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// Another server leads. Nothing was proposed; ask that server.
    #[error("this server is not the leader{}", hint(leader.as_ref()))]
    NotLeader {
        /// The leader, as far as this server knows.
        leader: Option<Peer>,
    },
    /// No server leads, or the leader has lost its quorum. Nothing was proposed; a retry is safe.
    #[error("Tenure's servers have no leader with a quorum at the moment; try again shortly")]
    NoLeader,
    /// The command may have been committed, or may still be. Retry only with a request id, or when
    /// repeating the command is harmless.
    #[error("the change may or may not take effect, because {0}")]
    Unknown(String),
    /// This server is shutting down. Nothing was proposed; ask another server.
    #[error("this server is shutting down; ask another one")]
    ShuttingDown,
    /// Too many proposals are under way. Nothing was proposed; a retry after a pause is safe.
    #[error("too many changes are in progress on this server; try again shortly")]
    Overloaded,
    /// Consensus has stopped on this server for good. Whether the command was committed is unknown.
    #[error("Raft has stopped on this server: {0}")]
    Fatal(String),
}

/// Why there is no index for a linearizable read. A retry is always safe.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// No leader is known, or the leader cannot be reached.
    #[error("no leader is reachable now; try again shortly")]
    NoLeader,
    /// The leader could not confirm in time that it still leads.
    #[error("the leader could not reach a majority of the servers ({0})")]
    NoQuorum(String),
    /// This server is shutting down.
    #[error("this server is shutting down; ask another one")]
    ShuttingDown,
    /// Consensus has stopped on this server for good.
    #[error("Raft has stopped on this server: {0}")]
    Fatal(String),
}

/// Why a change of the group failed or stopped half-way.
///
/// Every step can be repeated: a retry skips what is done.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MembershipError {
    /// A step was not committed, or may not have been. A leader that is to be removed hands over
    /// first, and then names its successor with [`ProposeError::NotLeader`].
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The state does not allow the change. A retry cannot help.
    #[error("{0}")]
    Rejected(Reject),
    /// The request contradicts itself or the present group. A retry cannot help.
    #[error("{0}")]
    Invalid(String),
    /// Another change is in progress; retry when it has finished.
    #[error("another change of the servers' membership is in progress; retry when it has finished")]
    Busy,
    /// A step timed out, but may still complete. A retry continues where this call stopped.
    #[error("{0}")]
    TimedOut(String),
}
