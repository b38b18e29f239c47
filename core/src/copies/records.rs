//! The stored records of a service's copies. Each item has a record. A storage node has one only
//! for facts that its node's record lacks.

use super::Item;
use crate::values::{NodeId, Revision, ServiceName};
use minicbor::{Decode, Encode};

/// An item of a service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct ItemRecord {
    /// The service that the item belongs to.
    #[n(0)] pub service: ServiceName,
    /// The item, as it is stored.
    #[n(1)] pub item: Item,
}

/// What the state knows about a node as a storage node, in addition to the node's own record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct StorageNodeRecord {
    /// The service whose copies the node holds.
    #[n(0)] pub service: ServiceName,
    /// The node that holds the copies.
    #[n(1)] pub node: NodeId,
    /// Whether the node is lost. Its copies are then neither read nor counted.
    #[n(2)] pub lost: bool,
    /// The id of its data, as the node last reported it. 0 before the first report.
    #[n(3)] pub directory: u64,
}

/// A running or paused rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Rebalance {
    /// The service whose copies are rebalanced.
    #[n(0)] pub service: ServiceName,
    /// Whether the rebalance is paused.
    #[n(1)] pub paused: bool,
    /// The index of the log entry that last started, paused or resumed the rebalance.
    #[n(2)] pub since: Revision,
}

/// The version from which the new items of a service count.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Floor {
    /// The service whose items it applies to.
    #[n(0)] pub service: ServiceName,
    /// Above the last version of every removed item.
    #[n(1)] pub version: u64,
}
