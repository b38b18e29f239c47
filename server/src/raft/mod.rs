//! Raft over the network. Each server keeps one long-lived bidirectional stream to every other
//! server.
//!
//! | module | what it does |
//! |---|---|
//! | `wire` | converts messages between the wire and openraft's types |
//! | `peers` | knows the other servers, and checks them when they connect |
//! | `dial` | connects to a server |
//! | `connection` | the client side of a stream, which all calls share |
//! | `link`, `links` | keep a connection to each server, and reconnect |
//! | `network` | openraft's network traits on top of links |
//! | `service` | the server side of a stream |
//! | `snapshot` | sends snapshots in chunks, beside the stream |
//! | `rollback`, `positions` | keep a server from running on an old data directory |
//! | `relay` | carries heartbeats from followers to the leader, and grants back |
//! | `keys` | hands the keys of CAs to other servers |
//! | `leadership` | the current leader, as plain values |
//! | `read_index` | confirms that this server leads, for linearizable reads |

mod backoff;
mod connection;
mod dial;
mod ends;
mod error;
#[cfg(test)]
mod garbage;
mod holds;
mod keys;
mod leaderless;
mod leadership;
mod link;
mod links;
mod network;
mod peers;
mod positions;
mod read_index;
mod refusal;
mod relay;
mod rollback;
mod service;
mod snapshot;
mod succession;
pub(crate) mod wire;

use tenure_storage::StateMachine;
use tenure_storage::types::TypeConfig;

pub(crate) use error::LinkError;
pub(crate) use leadership::{Leadership, publish};
pub(crate) use links::Links;
pub(crate) use network::Network;
pub(crate) use peers::{Hello, Peers};
pub(crate) use positions::run as positions;
pub(crate) use read_index::{Unconfirmed, confirm, fatal};
pub(crate) use relay::run as relay;
pub(crate) use rollback::RollbackGuard;
pub(crate) use service::Service;

/// The Raft core with our state machine.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Largest message that a server accepts from another one, in bytes. Appends are split well below
/// it.
const MESSAGE_MAX: usize = 64 << 20;

/// Appends are split into messages of about this many bytes. So a heartbeat never waits behind a
/// long one.
const APPEND_BYTES: usize = 1 << 20;

/// Appends of one replication stream that may wait for an answer.
const APPEND_WINDOW: usize = 64;
