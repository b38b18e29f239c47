//! Items, their locations, and the nodes that hold their copies.

use super::ItemRefusal;
use crate::Header;
use std::collections::BTreeMap;
use tenure_core::copies::{Checksum, CopyState, ItemName};
use tenure_core::values::{Endpoint, NodeId, NodeName, Zone};

pub use tenure_core::copies::Located;

/// An item to create.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlaceItem {
    /// The item's name.
    pub name: ItemName,
    /// The number of copies, 1 to 16. None follows the policy of the service, also when that
    /// changes.
    pub copies: Option<u8>,
}

impl PlaceItem {
    /// An item whose number of copies follows the policy.
    #[must_use]
    pub fn new(name: ItemName) -> Self {
        Self { name, copies: None }
    }
}

/// The address of a node that holds copies, for readers and writers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageNodeAt {
    /// The node's name. None if this build cannot read it.
    pub name: Option<NodeName>,
    /// The node's failure domain, if it has one.
    pub zone: Option<Zone>,
    /// The address of the node's instance of the service. None if the node has no instance.
    pub endpoint: Option<Endpoint>,
    /// The id of its data directory. 0 if unknown.
    pub directory: u64,
}

/// The locations of items.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Locations {
    /// The revision and the age of the answer.
    pub header: Header,
    /// The location of each item, or the reason why there is none, in the order of the request.
    pub items: Vec<Result<Located, ItemRefusal>>,
    /// The nodes that `items` names.
    pub storage_nodes: BTreeMap<NodeId, StorageNodeAt>,
}

impl Locations {
    /// The ids of these nodes' data directories, for
    /// [`Reported::directories`](super::Reported::directories).
    #[must_use]
    pub fn directories(&self, nodes: &[NodeId]) -> Vec<u64> {
        let directory = |node| {
            self.storage_nodes
                .get(node)
                .map_or(0, |storage_node| storage_node.directory)
        };
        nodes.iter().map(directory).collect()
    }

    /// The address of a node's instance.
    #[must_use]
    pub fn endpoint(&self, node: NodeId) -> Option<&Endpoint> {
        self.storage_nodes.get(&node)?.endpoint.as_ref()
    }
}

/// An item with all of its copies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "callers build it")]
pub struct ItemCopies {
    /// The item's name.
    pub name: ItemName,
    /// The version that the next write replaces.
    pub version: u64,
    /// The checksum of that version, if the item has data.
    pub checksum: Option<Checksum>,
    /// The item's size in bytes, if reported.
    pub size: u64,
    /// The wanted number of fresh copies.
    pub wanted: u32,
    /// The number of fresh copies that count: those on nodes that are neither lost nor draining.
    pub counted: u32,
    /// The item's copies, by node.
    pub copies: Vec<CopyOf>,
}

/// One copy of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "callers build it")]
pub struct CopyOf {
    /// The node with the copy.
    pub node: NodeId,
    /// Whether the copy is fresh.
    pub state: CopyState,
    /// Whether the node is lost. The cluster neither reads nor counts the copy then.
    pub lost: bool,
}

/// Items with all of their copies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Items {
    /// The revision and the age of the answer.
    pub header: Header,
    /// The items.
    pub items: Vec<ItemCopies>,
    /// Whether there are more items.
    pub more: bool,
    /// The nodes that `items` names.
    pub storage_nodes: BTreeMap<NodeId, StorageNodeAt>,
}
