//! Servers: the processes of Tenure, as the replicated state remembers them.

use crate::values::{Endpoint, Revision, ServerId};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Whether a server may take part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum ServerStatus {
    /// May be a learner or voter.
    #[n(0)] Admitted,
    /// Was removed. Its id is never used again. Otherwise a replayed old configuration could count
    /// the votes of a server that has forgotten its earlier votes.
    #[n(1)] Retired,
}

impl fmt::Display for ServerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Admitted => "admitted",
            Self::Retired => "retired",
        })
    }
}

/// The record of a server. Raft itself knows which servers vote, so the record does not repeat it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct ServerRecord {
    /// The server's id, never reused.
    #[n(0)] pub id: ServerId,
    /// Where other servers reach it.
    #[n(1)] pub raft: Endpoint,
    /// Where clients reach it.
    #[n(2)] pub api: Endpoint,
    /// The random id of its data directory. None before the directory was first seen. A server with
    /// another directory has forgotten its votes, so it is refused. Clients get 0 in place of the
    /// id.
    #[serde(skip)]
    #[cbor(with = "crate::values::stored::optional_directory_id")]
    #[n(3)] pub directory_id: Option<u128>,
    /// Whether the server may take part in consensus.
    #[n(4)] pub status: ServerStatus,
    /// The revision that last changed this record.
    #[n(5)] pub modified: Revision,
}
