//! Subjects: what a finding or a reject is about.

use crate::{NodeId, NodeName, NodeRef, Scope, ServerId, ServiceName, State, wording::Unknown};
use serde::{Deserialize, Serialize};

/// What a finding or a reject is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
pub enum Subject {
    /// A subject that only a newer server knows.
    Unknown(Unknown),
    /// The whole cluster.
    Cluster,
    /// The automation, or its settings.
    Automation,
    /// All servers.
    Servers,
    /// A server.
    Server(ServerId),
    /// A node.
    Node(NodeRef),
    /// All services.
    Services,
    /// A service.
    Service(ServiceName),
}

impl Subject {
    /// What a pause covers, with the name of a node.
    #[must_use]
    pub fn of_scope(state: &State, scope: &Scope) -> Self {
        match scope {
            Scope::Cluster => Self::Cluster,
            Scope::Service(name) => name.into(),
            Scope::Node(node) => Self::Node(state.named(*node)),
        }
    }
}

impl State {
    /// The node by its name, because people do not know the ids. By its id if the node is unknown.
    #[must_use]
    pub fn named(&self, node: NodeId) -> NodeRef {
        let known = self.nodes().get(&node);
        known.map_or(NodeRef::Id(node), |it| NodeRef::Name(it.name.clone()))
    }
}

impl From<Unknown> for Subject {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl From<&NodeName> for Subject {
    fn from(name: &NodeName) -> Self {
        Self::Node(NodeRef::Name(name.clone()))
    }
}

impl From<&ServiceName> for Subject {
    fn from(name: &ServiceName) -> Self {
        Self::Service(name.clone())
    }
}
