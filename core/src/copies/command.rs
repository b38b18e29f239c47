//! Commands on the copies of one service. A batch gets an answer for each item, in order. A refused
//! item does not stop the others.
//!
//! Every command is conditional, so a retry is safe. None carries a request id.

use super::{Checked, ItemName, Reported};
use crate::values::{Member, NodeId};
use minicbor::{Decode, Encode};

/// An item to create.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Placing {
    /// The name of the new item.
    #[n(0)] pub item: ItemName,
    /// How many copies are wanted, 1 to 16. With 0 the number follows the policy, also when the
    /// policy changes.
    #[n(1)] pub wanted: u8,
    /// The nodes for the copies.
    #[n(2)] pub nodes: Vec<NodeId>,
}

/// One copy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct OneCopy {
    /// The item that the copy belongs to.
    #[n(0)] pub item: ItemName,
    /// The node that holds the copy.
    #[n(1)] pub node: NodeId,
}

/// An item to remove.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Removing {
    /// The name of the item to remove.
    #[n(0)] pub item: ItemName,
    /// The version that the item must be at.
    #[n(1)] pub version: u64,
}

/// A step of a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum RebalanceStep {
    /// Start a rebalance. A running or paused one stays as it is.
    #[n(0)] Start,
    /// Pause the rebalance: no more copies are moved.
    #[n(1)] Pause,
    /// Resume the paused rebalance.
    #[n(2)] Resume,
    /// End the rebalance: an operator cancelled it, or every copy is where it belongs.
    #[n(3)] Stop,
}

/// A command on copies. A batch has at most 4,096 items.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub enum CopiesCommand {
    /// [`Catalog::place`](super::Catalog::place) for each item.
    #[n(0)] Place(#[n(0)] Vec<Placing>),
    /// [`Catalog::report`](super::Catalog::report).
    #[n(1)] Report(#[n(0)] Vec<Reported>),
    /// [`Catalog::verify`](super::Catalog::verify). A copy with the same checksum is accepted, any
    /// other is refused.
    #[n(2)] Verify(#[n(0)] Vec<Checked>),
    /// [`Catalog::assign`](super::Catalog::assign) for each copy.
    #[n(3)] Assign(#[n(0)] Vec<OneCopy>),
    /// [`Catalog::drop_copy`](super::Catalog::drop_copy) for each copy.
    #[n(4)] Drop(#[n(0)] Vec<OneCopy>),
    /// [`Catalog::dropped`](super::Catalog::dropped) for each copy.
    #[n(5)] Dropped(#[n(0)] Vec<OneCopy>),
    /// [`Catalog::remove_item`](super::Catalog::remove_item) for each item.
    #[n(6)] Remove(#[n(0)] Vec<Removing>),
    /// Forget all copies on a node, so that its instance can be removed.
    #[n(7)] Empty {
        /// The node whose copies are forgotten.
        #[n(0)] node: NodeId,
        /// Whether items may be left with too few fresh copies, or with none.
        #[n(1)] accept_loss: bool,
    },
    /// Mark a node as lost. Its copies are neither read nor counted.
    #[n(8)] Lose {
        /// The lost node, in the incarnation that the leader judged to be lost.
        #[n(0)] member: Member,
    },
    /// Mark a lost node as back.
    #[n(9)] Regain {
        /// The node, in the incarnation that was heard.
        #[n(0)] member: Member,
    },
    /// A node reports the id of its data: [`Catalog::renew`](super::Catalog::renew).
    #[n(10)] Renew {
        /// The node, in the incarnation that reported the id.
        #[n(0)] member: Member,
        /// The id of the node's data; not 0.
        #[n(1)] directory: u64,
    },
    /// Start, pause, resume or end a rebalance.
    #[n(11)] Rebalance(#[n(0)] RebalanceStep),
    /// [`Catalog::accept`](super::Catalog::accept) for each item.
    #[n(12)] Accept(#[n(0)] Vec<Reported>),
}

impl CopiesCommand {
    /// Whether the command changes items. Such a command cannot be rolled back, so a
    /// [`Command::Batch`](crate::state::Command::Batch) cannot contain it.
    #[must_use]
    pub fn changes_items(&self) -> bool {
        match self {
            Self::Place(_)
            | Self::Report(_)
            | Self::Verify(_)
            | Self::Assign(_)
            | Self::Drop(_)
            | Self::Dropped(_)
            | Self::Remove(_)
            | Self::Accept(_)
            | Self::Empty { .. }
            | Self::Renew { .. } => true,
            Self::Lose { .. } | Self::Regain { .. } | Self::Rebalance(_) => false,
        }
    }

    /// How many items the command names. 0 if it is not a batch of items.
    #[must_use]
    pub fn items(&self) -> usize {
        match self {
            Self::Place(items) => items.len(),
            Self::Report(items) | Self::Accept(items) => items.len(),
            Self::Verify(items) => items.len(),
            Self::Assign(items) | Self::Drop(items) | Self::Dropped(items) => items.len(),
            Self::Remove(items) => items.len(),
            Self::Empty { .. }
            | Self::Lose { .. }
            | Self::Regain { .. }
            | Self::Renew { .. }
            | Self::Rebalance(_) => 0,
        }
    }
}
