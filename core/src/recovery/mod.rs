//! How a cluster recovers from a lost log, and how one log is chosen among several.
//!
//! A backup can be older than the last failover. Tenure therefore takes the intended configuration
//! from the backup, but learns the current facts from the nodes. `tenure restore` makes one server
//! the only voter and begins a new era (`core/src/era.rs`).
//!
//! Each restore draws a random *lineage* for its log, while the old servers or other restores may
//! still run. No clock orders them. The agents do, as the acceptors in the first phase of Paxos
//! (Lamport, 1998):
//!
//! 1. A restored leader waits until most agents have lost their own leader, so a copy cannot
//!    displace a living cluster.
//! 2. It moves to an era above every era that an agent can prove with a [`Signature`]. Leaders sign
//!    the agent's high-water mark (the furthest grant that it has received) and its membership
//!    records.
//! 3. It asks the agents to follow it. An agent follows at most one lineage in each era, and never
//!    returns to an earlier era. It keeps that promise across reboots, together with the latest
//!    membership record of each service.
//! 4. Once most agents follow, the leader takes over, and begins the roll call of each service
//!    (`core/src/controller/service/roll_call.rs`). Until then it grants no lease.
//!
//! Every server counts the agents in a [`Census`], and stops if they have chosen another lineage
//! (`server/src/api/standing.rs`). Only nodes with an instance count, if there are any, and the
//! command `ConfirmRecovery` leaves the silent ones out.
//!
//! The agents also act as witnesses when nobody has announced a restore. If two agents without a
//! leader prove that the log once went further, the leader begins a new era by itself
//! (`core/src/controller/cluster/witnesses.rs`), and the health warns until an admin confirms it.

mod census;
pub(crate) mod memory;
mod signature;

pub use census::{AgentCounts, Census, LeaderKey, Neighbour, Supersession};
pub use signature::Signature;

use crate::Era;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// How many eras a cluster may advance for one decision of an admin. Without this limit, a thief of
/// the CA's key could use up all eras, and no restore would be possible afterwards.
pub const ERAS_AHEAD_MAX: u64 = 500;

/// The random number that tells one restore's log from another's. It is 0 for a cluster that was
/// never restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Lineage(#[n(0)] pub u64);

/// What the state records about the latest recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Recovery {
    /// The lineage of this log.
    #[n(0)] pub lineage: Lineage,
    /// What the recovery is waiting for.
    #[n(1)] pub stage: RecoveryStage,
    /// The latest era that an admin has begun or confirmed.
    #[n(2)] pub confirmed: Era,
    /// Whether an operator has said that the old servers and the silent agents are gone, so that
    /// this log is no copy.
    #[n(3)] pub others_are_gone: bool,
}

/// What a recovery is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum RecoveryStage {
    /// Nothing.
    #[default]
    #[n(0)] Complete,
    /// The log was restored, and needs a majority of the agents before it takes over.
    #[n(1)] AwaitsAgents,
    /// The leader has begun an era by itself. The cluster works, but an admin must learn that
    /// changes may be lost.
    #[n(2)] Unconfirmed,
}

/// Whether an agent gets grants from any leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LeaderContact {
    /// The agent has only just started.
    #[default]
    Unknown,
    /// A leader answers its heartbeats with leases.
    Present,
    /// No leader has done so for longer than an election takes.
    Lost,
}
