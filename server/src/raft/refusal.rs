//! Why two servers refuse to talk to each other.

use tenure_core::access::Denied;
use thiserror::Error;

/// Why a server is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum PeerRefusal {
    /// The server belongs to another cluster.
    #[error(
        "server {id} belongs to cluster {theirs:?}, but this server belongs to {ours:?}. Correct the address \
         or the cluster's name in one of the configurations"
    )]
    Cluster {
        id: u64,
        theirs: String,
        ours: String,
    },
    /// The caller looked for another server.
    #[error(
        "server {from} looked for server {wanted} here, but this is server {found}. Correct the address of \
         server {wanted}"
    )]
    WrongTarget { from: u64, wanted: u64, found: u64 },
    /// The caller has this server's own id.
    #[error("another server uses this server's own id {0}. Give each server its own id")]
    SameId(u64),
    /// The server's id was removed from the cluster.
    #[error(
        "server {0} was removed from the cluster, and its id is never used again. Stop it. To add the machine \
         again, give it an empty data directory and a new server id"
    )]
    Retired(u64),
    /// The server comes with another data directory than the first time.
    #[error(
        "server {0} has another data directory than before, so it has lost its Raft votes. Put the right directory \
         back. If it is lost, remove server {0} and add it again with a new id"
    )]
    OtherDirectory(u64),
    /// The server does not understand commands that the cluster uses.
    #[error(
        "server {id} supports feature level {theirs}, but the cluster uses level {ours}. Upgrade Tenure on \
         server {id}"
    )]
    TooOld { id: u64, theirs: u32, ours: u32 },
    /// This server runs on an old copy of its data directory.
    #[error(
        "this server runs on an old copy of its data directory ({0}). Remove it with `tenure raft remove`, and add a new server"
    )]
    Outdated(String),
    /// The server has restarted since it last identified itself.
    #[error("server {0} has restarted and must identify itself again")]
    Unvouched(u64),
    /// The caller's certificate is not that of the server that it claims to be.
    #[error("the caller is not accepted as server {0}: {1}")]
    Certificate(u64, Denied),
    /// The caller did not identify itself.
    #[error("the caller did not say which server it is")]
    Nameless,
}
