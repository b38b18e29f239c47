//! Subjects: what a finding, a reject or an entry of the history is about.

use crate::records::{NodeRef, Scope};
use crate::values::{ClientId, Epoch, NodeName, ServerId, ServiceName, Unknown, UserName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What a finding, a reject or an entry of the history is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
#[rustfmt::skip]
pub enum Subject {
    /// A subject that only a newer server knows.
    #[n(0)] Unknown(#[n(0)] Unknown),
    /// The whole cluster.
    #[n(1)] Cluster,
    /// The cluster's settings.
    #[n(2)] Settings,
    /// The cluster's feature level.
    #[n(3)] FeatureLevel,
    /// The automation, or its settings.
    #[n(4)] Automation,
    /// All servers.
    #[n(5)] Servers,
    /// A server.
    #[n(6)] Server(#[n(0)] ServerId),
    /// A client's registration.
    #[n(7)] Client(#[n(0)] ClientId),
    /// All nodes.
    #[n(8)] Nodes,
    /// A node.
    #[n(9)] Node(#[n(0)] NodeRef),
    /// The pin of a node.
    #[n(10)] Pin(#[n(0)] NodeRef),
    /// All services.
    #[n(11)] Services,
    /// A service.
    #[n(12)] Service(#[n(0)] ServiceName),
    /// The policy of a service.
    #[n(13)] Policy(#[n(0)] ServiceName),
    /// All assignments. They outlive their services.
    #[n(14)] Assignments,
    /// The assignment of a service.
    #[n(15)] Assignment(#[n(0)] ServiceName),
    /// The primary of a service.
    #[n(16)] Primary(#[n(0)] ServiceName),
    /// The instances of a service that are in sync or syncing.
    #[n(17)] Members(#[n(0)] ServiceName),
    /// The nodes that hold copies for a service.
    #[n(18)] StorageNodes(#[n(0)] ServiceName),
    /// The rebalance of a service.
    #[n(19)] Rebalance(#[n(0)] ServiceName),
    /// The receipt of a change of primary.
    #[n(20)] Receipt { #[n(0)] service: ServiceName, #[n(1)] epoch: Epoch },
    /// All instances.
    #[n(21)] Instances,
    /// An instance.
    #[n(22)] Instance { #[n(0)] service: ServiceName, #[n(1)] node: NodeRef },
    /// All pauses.
    #[n(23)] Pauses,
    /// A pause.
    #[n(24)] Pause(#[n(0)] Scope),
    /// The command itself.
    #[n(25)] Command,
    /// The batch of commands or of items.
    #[n(26)] Batch,
    /// The evidence in a promotion.
    #[n(27)] Evidence,
    /// The candidates that a promotion names.
    #[n(28)] Candidates,
    /// A person or a program.
    #[n(29)] User(#[n(0)] UserName),
    /// A join token.
    #[n(30)] Invite,
    /// The cluster's certificate authority.
    #[n(31)] Ca,
    /// A caller whose name is not proven.
    #[n(32)] Caller,
    /// The pause of a node.
    #[n(33)] NodePause(#[n(0)] NodeRef),
}

impl Subject {
    /// The instance of a service on a node.
    pub fn instance(service: &ServiceName, node: impl Into<NodeRef>) -> Self {
        let (service, node) = (service.clone(), node.into());
        Self::Instance { service, node }
    }
}

impl From<Unknown> for Subject {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl From<&NodeName> for Subject {
    fn from(name: &NodeName) -> Self {
        Self::Node(name.into())
    }
}

impl From<&ServiceName> for Subject {
    fn from(name: &ServiceName) -> Self {
        Self::Service(name.clone())
    }
}
