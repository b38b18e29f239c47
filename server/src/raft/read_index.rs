//! The index that a linearizable read needs.

use openraft::ReadPolicy;
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use tenure_storage::types::TypeConfig;

use super::Raft;

/// Why this server could not confirm a read index.
pub(crate) enum Unconfirmed {
    /// This server does not lead. Holds the leader's id, if known.
    Elsewhere(Option<u64>),
    /// No quorum confirmed that this server leads.
    NoQuorum(String),
    /// Consensus has stopped.
    Fatal(String),
}

/// Confirms with a quorum that this server still leads. Returns the index up to which a reader must
/// have applied the log.
///
/// Uses a round of heartbeats, never the Raft lease: a follower that restarts forgets the lease
/// that it granted.
pub(crate) async fn confirm(raft: &Raft) -> Result<u64, Unconfirmed> {
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(read) => Ok(read.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            let other = forward.leader_id.filter(|id| id != raft.node_id());
            Err(Unconfirmed::Elsewhere(other))
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error))) => {
            Err(Unconfirmed::NoQuorum(error.to_string()))
        }
        Err(RaftError::Fatal(error)) => Err(Unconfirmed::Fatal(fatal(&error))),
    }
}

/// Why the Raft core has ended.
pub(crate) fn fatal(error: &Fatal<TypeConfig>) -> String {
    match error {
        Fatal::StorageError(error) => error.to_string(),
        Fatal::Panicked => "Raft crashed".into(),
        Fatal::Stopped => "Raft was shut down".into(),
    }
}
