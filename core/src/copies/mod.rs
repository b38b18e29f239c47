//! The copies of the items of one service: where they are, how fresh they are, and where they
//! should be. Plans say which copies to make, to move and to drop.
//!
//! [`Catalog`] is the agreed state. Its methods that take `&mut self` are the transitions; each
//! succeeds or returns a [`CopiesRefusal`]. [`placement`] computes where the copies of an item
//! belong. [`repair`] and [`rebalance`](rebalance::rebalance) compare the two and return what to
//! do. Neither changes anything.
//!
//! The catalog notes once for each node whether it is lost or draining. So the loss of a node
//! writes no item.
//!
//! # A write of an item
//!
//! The data pass only between writers, readers and storage nodes, so the servers never see them.
//!
//! 1. The writer calls `Locate` to find the item's storage nodes.
//! 2. The writer sends the new version to all of them, and they keep the old version next to it.
//! 3. The writer calls `Report` with the checksum, and with the storage nodes and disks that have
//!    the new version.
//!
//! The report is one log entry, and is rejected if the item has changed since `Locate`. From that
//! entry on, only the copies that the report names are up to date, which the code calls *fresh*,
//! and readers are sent to no other copy. A version that was never reported never becomes the
//! item's version.
//!
//! The versions of a new item begin at the catalog's *floor*, which lies above the version of every
//! removed item. A late request for a removed item therefore cannot match a new item of the same
//! name.
//!
//! # Invariants
//!
//! [`check`] tests the rules C1 to C5, and [`check_step`] tests the others:
//!
//! | number | what must hold | promise |
//! |---|---|---|
//! | C1 | the copies of an item are on distinct nodes, all of them known | 9 |
//! | C2 | an item has at most 32 copies, and 1 to 16 are wanted | |
//! | C3 | names are distinct, ordered and complete | |
//! | C4 | the counters equal a full count: per node, per service, and by danger | |
//! | C5 | an item that has no data has no fresh copy | 3 |
//! | C6 | the version of a name never falls, also not when the name is used again | 6 |
//! | C7 | no decision leaves an item with fewer fresh copies than before and than wanted | 9 |
//!
//! C7 has two exceptions. Reports may reduce the fresh copies: of writes that missed a copy, of
//! copies that differ, and of lost nodes. So may the removal of a node or an item, if the operator
//! accepted the loss.

mod attempts;
mod catalog;
mod check;
mod command;
mod counts;
mod item;
mod names;
mod orders;
pub mod placement;
mod planned;
mod query;
pub mod rebalance;
mod records;
mod refusal;
pub mod repair;
mod row;
mod salvage;
mod slots;
mod storage_nodes;
mod tidy;
mod writes;

pub use attempts::Attempts;
pub use catalog::{Catalog, Summary, TooFew};
pub use check::{check, check_step};
pub use command::{CopiesCommand, OneCopy, Placing, RebalanceStep, Removing};
pub use counts::Danger;
pub use item::{
    CHECKSUM_BYTES_MAX, COPIES_MAX, Checksum, CopyState, ITEM_NAME_BYTES_MAX,
    ITEMS_PER_REQUEST_MAX, ItemId, ItemName, Stage, WANTED_MAX,
};
pub use orders::{
    CopyOrder, OrderKind, OrderProgress, OrderReport, Source, StorageNodeStatus, StoredCopy,
};
pub use query::{Item, Located, Reader};
pub use records::{Floor, ItemRecord, Rebalance, StorageNodeRecord};
pub use refusal::{CopiesRefusal, Counted, NameFault, Obstacles};
pub(crate) use row::STORAGE_NODES_MAX;
pub use storage_nodes::StorageNodeState;
pub use writes::{Accepted, Checked, Reported};

/// Whether a storage node's disk is at least 85 % full. Both sizes are in bytes.
#[must_use]
pub fn is_disk_low(free: u64, total: u64) -> bool {
    total > 0 && u128::from(free).saturating_mul(100) <= u128::from(total).saturating_mul(15)
}
