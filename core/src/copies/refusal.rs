//! Why a request about copies was refused, with the values that disagree.

use super::ItemName;
use crate::values::{NodeId, Unknown};
use serde::{Deserialize, Serialize};

/// Items that block a drain or a removal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Obstacles {
    /// The number of blocking items.
    pub count: u64,
    /// The first blocking items in name order, at most as many as the caller asked for.
    pub first: Vec<ItemName>,
}

/// Why a request was refused. Nothing was changed. Unless a variant says otherwise, a retry fails
/// until the state changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
pub enum CopiesRefusal {
    /// A reason that only a newer server knows.
    Unknown(Unknown),
    /// The name of an item breaks a rule.
    BadName(NameFault),
    /// The item does not exist: place it first.
    NoSuchItem(ItemName),
    /// The node is not a storage node for this service.
    NoSuchNode(NodeId),
    /// The node is known already.
    NodeKnown(NodeId),
    /// The node is lost or drains: it takes no new copies.
    NodeTakesNone(NodeId),
    /// The node was never given a copy of the item: locate the item again.
    NotACopy {
        /// The item that the request named.
        item: ItemName,
        /// The node that the request named as a storage node of the item.
        node: NodeId,
    },
    /// The node has a copy of the item already.
    AlreadyACopy {
        /// The item that the request named.
        item: ItemName,
        /// The node that already has a copy.
        node: NodeId,
    },
    /// The item is at another version than the caller expected. Read it again before you retry.
    Changed {
        /// The item that has changed.
        item: ItemName,
        /// The version that the caller expected.
        expected: u64,
        /// The item's current version.
        actual: u64,
    },
    /// The request names an overwritten version, or the version before the first write.
    OldVersion {
        /// The item that the request named.
        item: ItemName,
        /// The version that the request named.
        given: u64,
        /// The item's current version.
        actual: u64,
    },
    /// The checksum is not the one of the first report of this version. So the data are not the
    /// same.
    ChecksumDiffers {
        /// The item whose checksum differs.
        item: ItemName,
        /// The version whose checksum differs.
        version: u64,
    },
    /// The checksum has the wrong length.
    ChecksumLength {
        /// The length of the given checksum, in bytes.
        given: usize,
        /// The length of this item's checksums, or else the maximum length, in bytes.
        expected: usize,
    },
    /// No checksum was ever reported, so there is nothing to compare with.
    NothingToCompare(ItemName),
    /// The write reached fewer copies than it must: write to more nodes, or retry.
    TooFewCopies {
        /// The item that was written.
        item: ItemName,
        /// How many copies the write reached, without those on lost nodes.
        have: usize,
        /// How many copies the policy requires.
        need: usize,
    },
    /// The request has or needs more of something than allowed.
    TooMany {
        /// What the limit counts.
        what: Counted,
        /// The number that the request has, or would lead to.
        given: usize,
        /// How many are allowed.
        max: usize,
    },
    /// A number of wanted copies that is not from 1 to 16.
    BadWanted(u8),
    /// The copy is needed: without it the item would have fewer fresh copies than are wanted.
    CopyNeeded {
        /// The item that needs the copy.
        item: ItemName,
        /// Where the copy is.
        node: NodeId,
    },
    /// The node cannot drain or be removed: these items would be left with too few fresh copies.
    WouldLeaveTooFew {
        /// The node to drain or remove.
        node: NodeId,
        /// The items that block the drain or the removal.
        obstacles: Obstacles,
    },
}

impl From<Unknown> for CopiesRefusal {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl std::error::Error for CopiesRefusal {}

/// The rule that the name of an item breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NameFault {
    /// The name is empty.
    Empty,
    /// The name has this many bytes.
    TooLong(usize),
    /// The name has a control character at this byte.
    Control(usize),
}

/// The things that a limit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Counted {
    /// Items in one request.
    Items,
    /// Reports in one request.
    Reports,
    /// Checksums to compare in one request.
    Checksums,
    /// Copies of one item.
    Copies,
    /// Nodes on which one item is placed.
    Nodes,
    /// Storage nodes of one service.
    StorageNodes,
}
