//! Why a request about copies was refused, with the values that disagree.

use super::ItemName;
use crate::{NodeId, wording::Unknown};
use serde::{Deserialize, Serialize};

/// Items that block a drain or a removal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Obstacles {
    /// How many there are.
    pub count: u64,
    /// The first of them by name, at most as many as were asked for.
    pub first: Vec<ItemName>,
}

/// Why a request was refused. Nothing was changed. Unless a variant says otherwise, a retry fails until
/// the state changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
pub enum Refusal {
    /// A reason that only a newer server knows.
    Unknown(Unknown),
    /// The name of an item breaks a rule.
    BadName(NameFault),
    /// The item does not exist: place it first.
    NoSuchItem(ItemName),
    /// The node is not a holder of copies for this service.
    NoSuchNode(NodeId),
    /// The node is known already.
    NodeKnown(NodeId),
    /// The node is lost or drains: it takes no new copies.
    NodeTakesNone(NodeId),
    /// The node was never given a copy of the item: locate the item again.
    NotACopy {
        /// The item.
        item: ItemName,
        /// The node that was named as its holder.
        node: NodeId,
    },
    /// The node has a copy of the item already.
    AlreadyACopy {
        /// The item.
        item: ItemName,
        /// The node.
        node: NodeId,
    },
    /// The item is at another version than the caller expected. Read it again before you retry.
    Changed {
        /// The item.
        item: ItemName,
        /// The version that the caller expected.
        expected: u64,
        /// The version that it is at.
        actual: u64,
    },
    /// The named version was overwritten, or it is the version before any data.
    OldVersion {
        /// The item.
        item: ItemName,
        /// The named version.
        given: u64,
        /// The version that it is at.
        actual: u64,
    },
    /// The checksum is not the one of the first report of this version. So the data are not the same.
    ChecksumDiffers {
        /// The item.
        item: ItemName,
        /// The version.
        version: u64,
    },
    /// The checksum has the wrong length.
    ChecksumLength {
        /// Bytes given.
        given: usize,
        /// Bytes of this item's checksums, or the most allowed.
        expected: usize,
    },
    /// No checksum was ever reported, so there is nothing to compare with.
    NothingToCompare(ItemName),
    /// The write reached fewer copies than it must: write to more nodes, or retry.
    TooFewCopies {
        /// The item.
        item: ItemName,
        /// Copies on nodes that are not lost, reached by the write.
        have: usize,
        /// The minimum of the policy.
        need: usize,
    },
    /// The request has or needs more of something than allowed.
    TooMany {
        /// The things that are too many.
        what: Counted,
        /// How many were given or would be.
        given: usize,
        /// How many are allowed.
        max: usize,
    },
    /// A number of wanted copies that is not from 1 to 16.
    BadWanted(u8),
    /// The copy is needed: without it the item would have fewer fresh copies than are wanted.
    CopyNeeded {
        /// The item.
        item: ItemName,
        /// Where the copy is.
        node: NodeId,
    },
    /// The node cannot drain or be removed: these items would be left with too few fresh copies.
    WouldLeaveTooFew {
        /// The node.
        node: NodeId,
        /// The items that block it.
        obstacles: Obstacles,
    },
}

impl From<Unknown> for Refusal {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl std::error::Error for Refusal {}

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
    /// Holders of one service.
    Holders,
}
