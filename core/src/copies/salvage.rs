//! Looks for the data of items that have no fresh copy to repair from.
//!
//! After a disk is replaced, the catalog gives up every copy of that storage node. But a writer may
//! have reached the new disk before the leader heard of it. And a copy becomes stale if its data
//! are away during one verification. Without this search, an item that has only such copies would
//! stay unreadable.
//!
//! The leader therefore orders the item's storage nodes to verify what they have, and a copy with
//! the item's version and checksum counts as fresh again.

use super::counts::Danger;
use super::planned::Transfer;
use super::repair::Planner;
use super::{CopyState, ItemId};

/// The most items that one plan looks for.
const PER_PLAN: usize = 32;

impl Planner<'_> {
    /// Plans the search for some items, starting at `from`. Returns where the next plan continues.
    pub(super) fn salvage_from(&mut self, from: Option<(Danger, u32)>) -> Option<(Danger, u32)> {
        let classes = self.catalog.counts.endangered.iter();
        let mut items = classes
            .take_while(|(danger, _)| danger.usable == 0)
            .filter(|(danger, _)| from.is_none_or(|(first, _)| first <= **danger))
            .flat_map(|(danger, class)| {
                let least = from.filter(|(first, _)| first == danger);
                let slots = class.items.iter_from(least.map_or(0, |(_, slot)| slot));
                slots.map(|slot| (*danger, slot))
            });
        for (_, slot) in items.by_ref().take(PER_PLAN) {
            self.salvage(ItemId(slot));
        }
        items.next()
    }

    fn salvage(&mut self, item: ItemId) {
        let catalog = self.catalog;
        // A storage node may have other data under this version, from a write that was never
        // reported. Only a checksum tells them apart.
        let row = catalog.slab.get(item.0);
        let Some(row) = row.filter(|row| row.checksum().is_some()) else {
            return;
        };
        let cells = row.cells().iter();
        let unknown =
            cells.filter(|cell| matches!(cell.state(), CopyState::Syncing | CopyState::Stale));
        let storage_nodes =
            unknown.filter_map(|cell| catalog.storage_nodes.get(cell.storage_node()));
        for storage_node in storage_nodes.filter(|storage_node| !storage_node.lost) {
            self.plan.salvage.push(Transfer {
                item,
                from: storage_node.node,
                to: storage_node.node,
                version: row.version,
                checksum: row.checksum(),
                bytes: 0,
            });
        }
    }
}
