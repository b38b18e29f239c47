//! The list of stored versions, in memory.

use std::collections::BTreeMap;

use super::Sum;

/// One stored version of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredVersion {
    /// The checksum of the data.
    pub sum: Sum,
    /// The size of the data, in bytes.
    pub size: u64,
}

pub(super) type Inventory = BTreeMap<String, StoredItem>;

/// The stored versions of one item.
#[derive(Debug, Default)]
pub(super) struct StoredItem {
    pub(super) versions: BTreeMap<u64, StoredVersion>,
    /// A number that changes with each [`super::Files::keep`], even if the call writes nothing.
    pub(super) mark: u64,
}

/// One item in a page of the inventory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedItem {
    /// The name of the item.
    pub item: String,
    /// The latest stored version.
    pub latest: u64,
    /// Pass this to [`super::Files::remove_unless_kept`]. The mark shows whether the item was stored again since.
    pub mark: u64,
}
