//! The stored records of a service's copies. Each item has one. A holder has one if the state knows more about it
//! than its node's record says.

use super::Item;
use crate::{NodeId, Revision, ServiceName};
use minicbor::{Decode, Encode};

/// An item of a service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct ItemRecord {
    /// The service.
    #[n(0)] pub service: ServiceName,
    /// The item, as it is stored.
    #[n(1)] pub item: Item,
}

/// What the state knows about a node as a holder of copies, in addition to the node's own record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct StoreRecord {
    /// The service.
    #[n(0)] pub service: ServiceName,
    /// The node.
    #[n(1)] pub node: NodeId,
    /// Whether the node is lost. Its copies are then neither read nor counted.
    #[n(2)] pub lost: bool,
    /// The id of its data, as the node last reported it. 0 before the first report.
    #[n(3)] pub folder: u64,
}

/// A running or paused rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Rebalance {
    /// The service.
    #[n(0)] pub service: ServiceName,
    /// Whether it is paused.
    #[n(1)] pub paused: bool,
    /// When it was last started, paused or resumed: the index of that entry.
    #[n(2)] pub since: Revision,
}
