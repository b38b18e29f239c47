//! The state as records. Watchers receive them, checkpoints write them, and snapshots contain them.

use crate::access::AccessRecord;
use crate::copies::{Floor, ItemRecord, Rebalance, StorageNodeRecord};
use crate::records::{
    Assignment, Automation, Delivery, HistoryEntry, Instance, NodeRecord, Pause, Pin, Receipt,
    ServerRecord, Service, Settings,
};
use crate::state::ClientRecord;
use crate::state::key::Key;
use std::sync::Arc;

/// One record of the state. Shared, so that a reader keeps what it saw without copying it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The cluster's settings.
    Settings(Arc<Settings>),
    /// A server.
    Server(Arc<ServerRecord>),
    /// A node.
    Node(Arc<NodeRecord>),
    /// A service.
    Service(Arc<Service>),
    /// The assignment of a service with a primary.
    Assignment(Arc<Assignment>),
    /// An instance.
    Instance(Arc<Instance>),
    /// A pin.
    Pin(Arc<Pin>),
    /// An entry of the history.
    History(Arc<HistoryEntry>),
    /// A client's registration.
    Client(Arc<ClientRecord>),
    /// The automation settings.
    Automation(Arc<Automation>),
    /// A pause.
    Pause(Arc<Pause>),
    /// The receipt of a change of primary.
    Receipt(Arc<Receipt>),
    /// What the state knows about a storage node, in addition to its node's record.
    StorageNode(Arc<StorageNodeRecord>),
    /// A running or paused rebalance.
    Rebalance(Arc<Rebalance>),
    /// An item.
    Item(Arc<ItemRecord>),
    /// An identity, a join token, or the CAs.
    Access(AccessRecord),
    /// A hook's cursor in the history.
    Delivery(Arc<Delivery>),
    /// The version from which new items count.
    Floor(Arc<Floor>),
}

impl Record {
    /// The key of the record.
    #[must_use]
    pub fn key(&self) -> Key {
        match self {
            Self::Settings(_) => Key::Settings,
            Self::Server(server) => Key::Server(server.id),
            Self::Node(node) => Key::Node(node.id),
            Self::Service(service) => Key::Service(service.name.clone()),
            Self::Assignment(assignment) => Key::Assignment(assignment.service.clone()),
            Self::Instance(instance) => Key::Instance(instance.service.clone(), instance.node),
            Self::Pin(pin) => Key::Pin(pin.node),
            Self::History(entry) => Key::History(entry.revision),
            Self::Delivery(delivery) => Key::Delivery(delivery.hook.clone()),
            Self::Client(client) => Key::Client(client.id),
            Self::Automation(_) => Key::Automation,
            Self::Pause(pause) => Key::Pause(pause.scope.clone()),
            Self::Receipt(receipt) => Key::Receipt(receipt.service.clone(), receipt.epoch),
            Self::StorageNode(storage_node) => {
                Key::StorageNode(storage_node.service.clone(), storage_node.node)
            }
            Self::Floor(floor) => Key::Floor(floor.service.clone()),
            Self::Rebalance(rebalance) => Key::Rebalance(rebalance.service.clone()),
            Self::Item(item) => Key::Item(item.service.clone(), item.item.name.clone()),
            Self::Access(record) => Key::Access(record.key()),
        }
    }
}
