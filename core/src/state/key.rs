//! The keys that name the records of the state.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::AccessKey;
use crate::copies::ItemName;
use crate::records::Scope;
use crate::values::{ClientId, Epoch, HookName, NodeId, Revision, ServerId, ServiceName};

/// Names one record of the state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Key {
    /// The cluster's settings.
    Settings,
    /// A server.
    Server(ServerId),
    /// A node.
    Node(NodeId),
    /// A service.
    Service(ServiceName),
    /// The assignment of a service with a primary.
    Assignment(ServiceName),
    /// An instance.
    Instance(ServiceName, NodeId),
    /// A pin.
    Pin(NodeId),
    /// An entry of the history.
    History(Revision),
    /// A client's registration.
    Client(ClientId),
    /// The automation settings.
    Automation,
    /// A pause.
    Pause(Scope),
    /// The receipt of a change of primary.
    Receipt(ServiceName, Epoch),
    /// What the state knows about a storage node, in addition to its node's record.
    StorageNode(ServiceName, NodeId),
    /// A running or paused rebalance.
    Rebalance(ServiceName),
    /// An item.
    Item(ServiceName, ItemName),
    /// An identity, a join token, or the CAs.
    Access(AccessKey),
    /// A hook's cursor in the history.
    Delivery(HookName),
    /// The version from which new items count.
    Floor(ServiceName),
}

impl Key {
    /// Whether changes of the record raise the revision, and become events. Watchers get all events
    /// but those about access.
    #[must_use]
    pub fn is_visible(&self) -> bool {
        !matches!(
            self,
            Self::History(_)
                | Self::Client(_)
                | Self::Receipt(..)
                | Self::Delivery(_)
                | Self::StorageNode(..)
                | Self::Rebalance(_)
                | Self::Floor(_)
                | Self::Item(..)
        )
    }

    /// The service that the record belongs to, if it belongs to one.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        match self {
            Self::Service(name)
            | Self::Assignment(name)
            | Self::Instance(name, _)
            | Self::Receipt(name, _)
            | Self::StorageNode(name, _)
            | Self::Rebalance(name)
            | Self::Floor(name)
            | Self::Item(name, _)
            | Self::Pause(Scope::Service(name)) => Some(name),
            Self::Automation
            | Self::Pause(Scope::Cluster | Scope::Node(_))
            | Self::Settings
            | Self::Delivery(_)
            | Self::Server(_)
            | Self::Node(_)
            | Self::Pin(_)
            | Self::History(_)
            | Self::Access(_)
            | Self::Client(_) => None,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings => write!(f, "settings"),
            Self::Server(id) => write!(f, "server {id}"),
            Self::Node(id) => write!(f, "node {id}"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::Assignment(name) => write!(f, "assignment of {name}"),
            Self::Instance(service, node) => write!(f, "instance of {service} on node {node}"),
            Self::Pin(node) => write!(f, "pin of node {node}"),
            Self::History(revision) => write!(f, "history at {revision}"),
            Self::Delivery(hook) => write!(f, "delivery of hook {hook}"),
            Self::Client(id) => write!(f, "client {id}"),
            Self::Automation => write!(f, "automation"),
            Self::Pause(scope) => write!(f, "pause of {scope}"),
            Self::Receipt(service, epoch) => write!(f, "receipt of {service} at epoch {epoch:#}"),
            Self::StorageNode(service, node) => write!(f, "copies of {service} on node {node}"),
            Self::Floor(service) => write!(f, "floor of {service}"),
            Self::Rebalance(service) => write!(f, "rebalance of {service}"),
            Self::Item(service, item) => write!(f, "item {item} of {service}"),
            Self::Access(key) => key.fmt(f),
        }
    }
}
