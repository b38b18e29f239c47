//! What a repair plan is made from, and what it contains.

use super::{Checksum, ItemId};
use crate::values::{Millis, Moment, NodeId};

/// What the leader knows about a node, in addition to the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeCondition {
    /// Bytes free for copies, if the node reports them.
    pub free: Option<u64>,
    /// The load of the node, in thousandths of its capacity.
    pub load: u32,
    /// When the node was lost. None if it is not lost.
    pub lost_at: Option<Moment>,
}

/// How much repair work may run at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// How many transfers one node may send at once. It may receive as many.
    pub per_node: u32,
    /// How many transfers the whole cluster may run at once.
    pub cluster: u32,
    /// How many items one plan checks.
    pub look: u32,
    /// How long the leader waits for a lost node before it replaces the copies.
    pub grace: Millis,
    /// The leader repairs items with fewer fresh copies than this at once, without the grace.
    pub urgent_below: u8,
    /// The pause after a first failure. It doubles with each further one.
    pub backoff: Millis,
    /// The longest pause.
    pub backoff_max: Millis,
    /// How many failures in a row make the plan choose another node.
    pub tries: u32,
    /// Bytes per second that the whole cluster moves, for the estimate. 0 if unknown.
    pub bytes_per_second: u64,
}

impl Limits {
    /// The pause after a failure that follows `earlier` failures.
    pub(super) fn pause_after(&self, earlier: u32) -> Millis {
        let factor = 1_u64.checked_shl(earlier).unwrap_or(u64::MAX);
        Millis(self.backoff.0.saturating_mul(factor)).min(self.backoff_max)
    }
}

impl Default for Limits {
    /// Four transfers per node in each direction, and 64 in all. The grace is 10 minutes. Retries
    /// wait from 1 s to 5 minutes.
    fn default() -> Self {
        Self {
            per_node: 4,
            cluster: 64,
            look: 100_000,
            grace: Millis(600_000),
            urgent_below: 2,
            backoff: Millis(1_000),
            backoff_max: Millis(300_000),
            tries: 5,
            bytes_per_second: 0,
        }
    }
}

/// An item and a node: a copy to assign, to drop or to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assign {
    /// The item that the copy belongs to.
    pub item: ItemId,
    /// The node that has or gets the copy.
    pub to: NodeId,
}

/// An order for a node to fetch an item from another node.
///
/// The node keeps the data if they have this version and this checksum, and its own data are not
/// newer. Then it reports the copy. Otherwise it discards the data, and the next plan orders the
/// transfer again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The item to fetch.
    pub item: ItemId,
    /// A node that has a fresh copy.
    pub from: NodeId,
    /// The node that fetches the item.
    pub to: NodeId,
    /// The version to fetch.
    pub version: u64,
    /// The checksum of that version, if known.
    pub checksum: Option<Checksum>,
    /// The item's size in bytes, if the service reports sizes.
    pub bytes: u64,
}

/// How many items that lack copies wait, by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Waiting {
    /// Items whose lost node may still return.
    pub grace: u64,
    /// Items that wait because the limit on transfers is reached.
    pub limits: u64,
    /// Items whose transfer failed and waits for its retry.
    pub backoff: u64,
    /// Items without a fresh copy to read: only lost nodes have one, or no node has one.
    pub no_source: u64,
    /// Items for which no further node can take a copy.
    pub no_room: u64,
    /// Items that this plan did not check.
    pub later: u64,
}

/// What to do now, and what is left.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RepairPlan {
    /// Copies to assign. A later plan orders the transfer, once the assignment is committed.
    pub assign: Vec<Assign>,
    /// Transfers to order.
    pub transfer: Vec<Transfer>,
    /// Copies that may have the data of an item without a fresh copy. Each node reads its own copy.
    pub salvage: Vec<Transfer>,
    /// Copies to drop, with [`Catalog::drop_copy`](super::Catalog::drop_copy).
    pub drop: Vec<Assign>,
    /// Dropped copies that their nodes must delete. [`Catalog::dropped`](super::Catalog::dropped)
    /// comes afterwards.
    pub delete: Vec<Assign>,
    /// The items that wait, by reason.
    pub waiting: Waiting,
    /// Items that lack copies.
    pub items: u64,
    /// The total size of the missing copies, in bytes.
    pub bytes: u64,
    /// The estimated time to make the missing copies, in seconds. None if the transfer rate is
    /// unknown.
    pub seconds: Option<u64>,
}
