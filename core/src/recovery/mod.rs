//! How a cluster recovers from a lost log, and how one log is chosen among several. The rules R1 to
//! R7 are those of `docs/concepts/protocol.md`.
//!
//! A backup can be older than the last failover. Tenure therefore takes the intended configuration
//! from the backup, but learns the current facts from the nodes. `tenure recover` makes one server
//! the only voter and begins a new era (`core/src/values/era.rs`). Only an operator ever begins one
//! (R1).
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
//!   follows (R4, `core/src/failover/controller/service/roll_call.rs`).
//! - An operator's [`Assurances`] let a recovery go on without the nodes that are gone. If such a
//!   node turns up all the same, the log leaves it alone until an operator decides (R5).
//! - An agent that knows more than a log stops that log's promotions (R6,
//!   `core/src/failover/controller/cluster/witnesses.rs`).
//! - Every server counts the agents in a [`Census`], and stops only if it is no part of a living
//!   cluster (R7, [`AgentCounts::supersession`]).
//!
//! [`Assurances`]: crate::records::Assurances
//! [`Signature`]: crate::records::Signature

mod allegiance;
mod census;

pub use allegiance::{Allegiance, Ballot, HighWaterMark};
pub(crate) use census::LED_FOR;
pub use census::{AgentCounts, Census, LeaderKey, STALL_MAX, Supersession};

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
