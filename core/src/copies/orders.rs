//! The orders for storage nodes, and the reports on them. Grants contain the orders, and heartbeats
//! the reports.
//!
//! An order is identified by its kind, item and version. So a new leader continues with the orders
//! of the old one. A grant has all orders of a node. The node cancels an order that is missing in
//! the next grant. Until then its heartbeats report on the order.

use crate::copies::{Checksum, ItemName};
use crate::values::{Endpoint, NodeId};

/// What a storage node does with an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OrderKind {
    /// Fetch the item from another node.
    Fetch,
    /// Delete the copy.
    Drop,
    /// Read the copy and report its checksum.
    Verify,
}

/// The leader's order to a storage node: fetch, delete or verify one copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyOrder {
    /// What to do.
    pub kind: OrderKind,
    /// The item to fetch, delete or verify.
    pub item: ItemName,
    /// Fetch: the version to get. Drop: a copy of a later version is kept. Verify: the version
    /// expected.
    pub version: u64,
    /// The checksum of the fetched data. The storage node discards data with another one. None if
    /// the service reports none.
    pub checksum: Option<Checksum>,
    /// The size of that version in bytes, if known.
    pub size: u64,
    /// The node to fetch from. None for the other kinds.
    pub from: Option<Source>,
}

/// The node that an item is fetched from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The id of the sending node.
    pub node: NodeId,
    /// Where its instance of the service is reached.
    pub endpoint: Endpoint,
}

/// A storage node's report on an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderReport {
    /// The kind of the order. Together with the item and the version, it identifies the order.
    pub kind: OrderKind,
    /// The item of the order.
    pub item: ItemName,
    /// The version of the order.
    pub version: u64,
    /// The progress of the order.
    pub progress: OrderProgress,
}

/// The progress of an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderProgress {
    /// The storage node has not started the order.
    Waiting,
    /// The order is running, and has moved this many bytes so far. Any change of the number counts
    /// as progress.
    Moved(u64),
    /// The order is done. The value describes the copy that the node has stored durably.
    Stored(StoredCopy),
    /// After a drop: the node has no copy any more. After a verification: the node should have a
    /// copy, but has none.
    Missing,
    /// The order failed, for this reason. The node does not retry by itself.
    Failed(String),
}

/// The copy of an item on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredCopy {
    /// The version of the copy's data.
    pub version: u64,
    /// The checksum of the data that the node read from its disk.
    pub checksum: Option<Checksum>,
    /// The size of the copy, in bytes.
    pub size: u64,
}

/// The report of a storage node on itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StorageNodeStatus {
    /// The id of the storage node's data. A new id means that all old data are gone. 0 if unknown.
    pub directory: u64,
    /// Bytes free for copies.
    pub free: Option<u64>,
    /// Bytes for copies in total, free or not.
    pub total: Option<u64>,
    /// The storage node's load, in thousandths of its capacity.
    pub load: u32,
    /// The reports on its orders.
    pub orders: Vec<OrderReport>,
}

impl StorageNodeStatus {
    /// The part of a report whose change triggers a heartbeat at once. It omits the progress of
    /// transfers, the free space and the load.
    pub(crate) fn essence(&self) -> Self {
        let report = |report: &OrderReport| {
            let progress = match &report.progress {
                OrderProgress::Moved(_) => OrderProgress::Moved(0),
                other @ (OrderProgress::Waiting
                | OrderProgress::Stored(_)
                | OrderProgress::Missing
                | OrderProgress::Failed(_)) => other.clone(),
            };
            OrderReport {
                progress,
                ..report.clone()
            }
        };
        Self {
            directory: self.directory,
            orders: self.orders.iter().map(report).collect(),
            ..Self::default()
        }
    }
}
