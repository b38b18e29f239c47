//! How a cluster recovers from a lost log, and how one log is chosen among several. The rules R1 to
//! R7 are those of `docs/concepts/protocol.md`.
//!
//! A backup can be older than the last failover. Tenure therefore takes the intended configuration
//! from the backup, but learns the current facts from the nodes. `tenure recover` makes one server
//! the only voter and begins a new era (`core/src/era.rs`). Only an operator ever begins one (R1).
//!
//! Each restore draws a random *lineage* for its log, while the old servers or other restores may
//! still run. No clock orders them. The agents do, as the acceptors in the first phase of Paxos
//! (Lamport, 1998):
//!
//! - An agent changes to another lineage only in a later era, and only while it hears no leader
//!   (R2, [`Allegiance::admits`]). It keeps that promise across reboots, together with the latest
//!   membership record of each service. Leaders sign both with a [`Signature`].
//! - A restored leader asks for these promises, and takes over once it has most of them, unless an
//!   agent still hears another leader (R3, [`AgentCounts::may_ask`]). The roll call of each service
//!   follows (R4, `core/src/controller/service/roll_call.rs`).
//! - An operator's [`Assurances`] let a recovery go on without the nodes that are gone. If such a
//!   node turns up all the same, the log leaves it alone until an operator decides (R5).
//! - An agent that knows more than a log stops that log's promotions (R6,
//!   `core/src/controller/cluster/witnesses.rs`).
//! - Every server counts the agents in a [`Census`], and stops only if it is no part of a living
//!   cluster (R7, [`AgentCounts::supersession`]).

mod census;
pub(crate) mod memory;
mod needs;
mod signature;

pub(crate) use census::LED_FOR;
pub use census::STALL_MAX;
pub use census::{AgentCounts, Census, LeaderKey, Supersession};
pub use memory::Allegiance;
pub use needs::RecoveryNeeds;
pub use signature::Signature;

use crate::NodeName;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How many eras a cluster may advance at once. Without this limit, one false claim could use up
/// all eras, and no restore would be possible afterwards.
pub const ERAS_AHEAD_MAX: u64 = 500;

/// How many nodes each set of the [`Assurances`] may have, so that the settings fit into one row.
pub const ASSURED_MAX: usize = 256;

/// The random number that tells one restore's log from another's. It is 0 for a cluster that was
/// never restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Lineage(#[n(0)] pub u64);

/// What the state records about the latest recovery.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Recovery {
    /// The lineage of this log.
    #[n(0)] pub lineage: Lineage,
    /// What the recovery is waiting for.
    #[n(1)] pub stage: RecoveryStage,
    /// What an operator has said, and Tenure cannot check.
    #[n(2)] pub assurances: Assurances,
}

/// An operator's word, where a recovery has no proof. It goes by names, because the log may have
/// lost the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct Assurances {
    /// The nodes whose machines are off. Neither the takeover nor a roll call waits for them.
    #[n(0)] pub gone: BTreeSet<NodeName>,
    /// The nodes whose membership records count without a signature, as after the loss of the CA.
    #[n(1)] pub trusted: BTreeSet<NodeName>,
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
}

/// Who knows the primaries at the beginning of an era.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum PrimariesKnownTo {
    /// The log has lost decisions, so each service needs a roll call.
    #[n(0)] Agents,
    /// The log has run all along, and only moves past the era of a restore that is given up.
    #[n(1)] Log,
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
