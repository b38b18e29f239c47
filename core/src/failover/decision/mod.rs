//! The leader's decisions and their reasons, as data. [`wording`](crate::health::wording) makes the
//! sentences. In JSON, every length of time is in milliseconds.
#![allow(missing_docs, reason = "the comment of a variant explains its values")]

mod blocker;
mod explanation;
mod problem;
mod replica;

pub use blocker::{Blocker, BlockerKind, Excluded, Missing, ProofGap, Unusable};
pub use explanation::{Activity, Fact, Pledge, SwitchoverStep};
pub use problem::NodeProblem;
pub use replica::{Lag, Replica, ReplicaState};

use crate::copies::ItemName;
use crate::records::Cause;
use crate::records::Evidence;
use crate::values::{NodeName, ServiceName};

/// An event for the leader's log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[rustfmt::skip]
pub enum Notice {
    /// A primary has failed, and a failover begins.
    Failed { service: ServiceName, cause: Cause, evidence: Evidence },
    /// The leader has decided not to act.
    Blocked { service: ServiceName, blocker: Blocker },
    /// A node reports a copy that the leader did not order.
    UnorderedCopy { node: NodeName, item: ItemName, version: u64 },
    /// A node reports that an order has failed. `error` quotes the node.
    OrderFailed { node: NodeName, item: ItemName, version: u64, error: String },
}
