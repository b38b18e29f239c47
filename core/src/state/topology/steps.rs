//! What a plan does to make the cluster match the topology, and what it cannot do.
#![allow(missing_docs, reason = "the comment of a variant explains its values")]

use crate::records::{Lifecycle, NodeRef, ServiceKind, Subject};
use crate::values::{NodeName, Note, ServiceName, Unknown};
use serde::{Deserialize, Serialize};

/// What one step of a plan does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum PlanStep {
    /// A step that only a newer server knows.
    Unknown(Unknown),
    /// Adds a node.
    AddNode { node: NodeName },
    /// Changes the zone, the labels or the weight of a node.
    ChangeNode { node: NodeName },
    /// Removes a node.
    RemoveNode { node: NodeName },
    /// Adds a service.
    AddService { service: ServiceName, kind: ServiceKind },
    /// Changes the policy of a service.
    ChangePolicy { service: ServiceName },
    /// Removes a service.
    RemoveService { service: ServiceName },
    /// Adds an instance.
    AddInstance { service: ServiceName, node: NodeName },
    /// Changes the endpoint or the preference of an instance.
    ChangeInstance { service: ServiceName, node: NodeName },
    /// Removes an instance.
    RemoveInstance { service: ServiceName, node: NodeRef },
    /// Names the first primary of a service.
    FirstPrimary { service: ServiceName, node: NodeName },
}

impl From<Unknown> for PlanStep {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

/// A difference between cluster and topology that remains after the plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum PlanBlocker {
    /// A reason that only a newer server knows.
    Unknown(Unknown),
    /// The plan does not add, change or remove this node, service or instance.
    Unchanged { subject: Subject, why: Obstacle },
    /// The plan does not make this node the first primary.
    FirstPrimary { service: ServiceName, node: NodeName, why: Obstacle },
}

impl From<Unknown> for PlanBlocker {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

/// What prevents a step of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Obstacle {
    /// The node is neither in the cluster nor in the topology.
    NoSuchNode,
    /// The node takes no new instance or primary.
    NodeUnavailable { lifecycle: Lifecycle },
    /// The kind of a service cannot change.
    KindFixed { from: ServiceKind, to: ServiceKind },
    /// This kind of service has no primary.
    KindWithoutPrimary { kind: ServiceKind },
    /// The topology gives the node no instance of the service.
    NoInstance,
    /// The preference of the instance is 0.
    NeverPrimary,
    /// An earlier service of this name had a primary, so the data may be on another node.
    HadPrimary,
    /// An operator has pinned the node down.
    PinnedDown { reason: Note },
    /// The topology does not name the subject, but the operator asked for no removal.
    RemovalNotAsked,
    /// The instance is the primary.
    IsPrimary,
    /// An agent runs the instance, or the primary of the service.
    AgentRuns,
    /// The instance holds copies.
    HasCopies { copies: u64 },
    /// The service has items, or copies of removed items.
    HasItems { items: u64 },
    /// The node is not drained.
    NodeActive,
    /// A service of the topology has an instance on the node.
    NamedByService,
    /// The node has the primary of a service.
    PrimaryOf { service: ServiceName },
    /// The node holds copies of a service.
    StorageNodeOf { service: ServiceName },
}
