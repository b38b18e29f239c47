//! Says where items are, in the forms that clients see and that are stored. Restores stored items.

use super::catalog::{check_copies, name_of};
use super::item::ITEMS_PER_REQUEST_MAX;
use super::row::{Cell, Row};
use super::writes::check_request;
use super::{
    Catalog, Checksum, CopiesRefusal, CopyState, Counted, ItemId, ItemName, Stage,
    StorageNodeState, placement,
};
use crate::values::{NodeId, Zone};
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;

/// An item as it is stored, or as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Item {
    /// The item's name, unique in its service.
    #[n(0)] pub name: ItemName,
    /// The version that the next write replaces.
    #[n(1)] pub version: u64,
    /// The checksum of that version. None before the first write.
    #[n(2)] pub checksum: Option<Checksum>,
    /// The size of that version in bytes. 0 if the service does not report sizes.
    #[n(3)] pub size: u64,
    /// How many up-to-date copies are wanted. 0 in the stored form, if the policy decides.
    #[n(4)] pub wanted: u8,
    /// Whether the policy decides how many copies are wanted.
    #[n(5)] pub follows: bool,
    /// The stage of the item.
    #[n(6)] pub stage: Stage,
    /// The state of the item's copy on each node.
    #[n(7)] pub copies: Vec<(NodeId, CopyState)>,
}

impl Item {
    /// Whether the item has the form that [`Catalog::stored`] returns.
    #[must_use]
    pub fn has_stored_form(&self) -> bool {
        self.follows == (self.wanted == 0)
            && self.copies.is_sorted_by(|a, b| a.0 < b.0)
            && self
                .copies
                .iter()
                .all(|(_, state)| *state != CopyState::Leaving)
    }
}

/// The reader that asks where items are.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The zone of the reader, if known.
    pub zone: Option<&'a Zone>,
    /// The load of the nodes, in thousandths of their capacity. A missing node counts as 0.
    pub loads: &'a BTreeMap<NodeId, u32>,
}

/// Where an item is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    /// The version that the next write replaces.
    pub version: u64,
    /// The checksum of that version. None before the first write.
    pub checksum: Option<Checksum>,
    /// The item's size in bytes, if the service reports sizes.
    pub size: u64,
    /// Nodes to read the item from, the best first. Nodes in the reader's zone come first, then
    /// nodes that do not drain, then less busy ones. Among equal nodes the order differs from item
    /// to item, which spreads the readers.
    pub fresh: Vec<NodeId>,
    /// Nodes that the next write should reach.
    pub writable: Vec<NodeId>,
}

impl Catalog {
    /// An item as clients see it.
    #[must_use]
    pub fn item(&self, id: ItemId) -> Option<Item> {
        self.describe(id.0, StorageNodeState::shown)
    }

    /// An item as it is stored, even if it was removed. The status of the nodes is not part of it.
    #[must_use]
    pub fn stored(&self, name: &ItemName) -> Option<Item> {
        let slot = self.names.find(&self.slab, name.as_str().as_bytes());
        self.as_stored(slot?)
    }

    /// All items as they are stored, in the order of their names.
    pub fn all_stored(&self) -> impl Iterator<Item = Item> {
        let slots = self.names.after(&self.slab, None);
        slots.filter_map(|slot| self.as_stored(slot))
    }

    fn as_stored(&self, slot: u32) -> Option<Item> {
        let item = self.describe(slot, |_, cell| cell.state())?;
        let wanted = if item.follows { 0 } else { item.wanted };
        Some(Item { wanted, ..item })
    }

    /// The name of an item.
    #[must_use]
    pub fn name(&self, id: ItemId) -> Option<ItemName> {
        name_of(self.slab.get(id.0)?)
    }

    /// The version of an item, also of a removed one. 0 if the item is not known.
    #[must_use]
    pub fn version(&self, id: ItemId) -> u64 {
        self.slab.get(id.0).map_or(0, |row| row.version)
    }

    /// Whether a node has a copy of the item that still needs data.
    #[must_use]
    pub fn is_unfinished(&self, id: ItemId, node: NodeId) -> bool {
        let (row, number) = (self.slab.get(id.0), self.storage_nodes.number(node).ok());
        let cell = row.zip(number).and_then(|(row, number)| row.cell(number));
        cell.is_some_and(|cell| !cell.is_fresh() && !cell.is_dropping())
    }

    /// The state of a node's copy of an item. None if there is no such copy, or if the item now has
    /// another name.
    #[must_use]
    pub fn copy_state(&self, id: ItemId, name: &ItemName, node: NodeId) -> Option<CopyState> {
        let row = self.slab.get(id.0)?;
        let number = self.storage_nodes.number(node).ok()?;
        let cell = row.cell(number)?;
        let storage_node = self.storage_nodes.get(number)?;
        (row.name() == name.as_str().as_bytes()).then(|| storage_node.shown(cell))
    }

    fn describe(
        &self,
        slot: u32,
        state: impl Fn(&StorageNodeState, Cell) -> CopyState,
    ) -> Option<Item> {
        let row = self.slab.get(slot)?;
        let shown = |cell: &Cell| {
            let storage_node = self.storage_nodes.get(cell.storage_node())?;
            Some((storage_node.node, state(storage_node, *cell)))
        };
        let mut copies: Vec<_> = row.cells().iter().filter_map(shown).collect();
        copies.sort_unstable();
        Some(Item {
            name: name_of(row)?,
            version: row.version,
            checksum: row.checksum(),
            size: row.size,
            wanted: row.wanted,
            follows: row.follows,
            stage: row.stage,
            copies,
        })
    }

    /// Items in the order of their names, from the first after `after` on; at most 4,096 of them.
    #[must_use]
    pub fn list(&self, after: Option<&ItemName>, limit: usize) -> Vec<Item> {
        let after = after.map(|name| name.as_str().as_bytes());
        let slots = self.names.after(&self.slab, after);
        let items = slots.filter_map(|slot| self.item(ItemId(slot)));
        let items = items.filter(|item| item.stage != Stage::Removed);
        items.take(limit.min(ITEMS_PER_REQUEST_MAX)).collect()
    }

    /// Forgets an item completely, before another stored state of it is restored.
    pub(crate) fn forget(&mut self, name: &ItemName) {
        if let Some(slot) = self.names.find(&self.slab, name.as_str().as_bytes()) {
            self.delete(slot);
        }
    }

    /// Restores an item from its stored form, such as from a snapshot.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`] if a copy's node was not added first;
    /// [`CopiesRefusal::BadWanted`]; [`CopiesRefusal::TooMany`] copies;
    /// [`CopiesRefusal::AlreadyACopy`] if a node is named twice; [`CopiesRefusal::Changed`] if the
    /// item exists already.
    pub fn restore(&mut self, item: &Item) -> Result<ItemId, CopiesRefusal> {
        let wanted = self.wanted(if item.follows { 0 } else { item.wanted })?;
        check_copies(item.copies.len())?;
        if let Some(known) = self.stored(&item.name) {
            let (item, expected, actual) = (item.name.clone(), 0, known.version);
            return Err(CopiesRefusal::Changed {
                item,
                expected,
                actual,
            });
        }
        let mut row = Row::new(item.name.as_str(), wanted);
        (row.version, row.size) = (item.version, item.size);
        (row.stage, row.follows) = (item.stage, item.follows);
        row.set_checksum(item.checksum);
        for (node, state) in &item.copies {
            let number = self.storage_nodes.number(*node)?;
            if row.cell(number).is_some() {
                let (item, node) = (item.name.clone(), *node);
                return Err(CopiesRefusal::AlreadyACopy { item, node });
            }
            let fresh = matches!(state, CopyState::InSync | CopyState::Leaving);
            row.set(
                number,
                if fresh && item.stage != Stage::Written {
                    CopyState::Syncing
                } else {
                    *state
                },
            );
        }
        Ok(self.insert(row))
    }

    /// Says where items are. Each item gets its own answer.
    ///
    /// # Errors
    /// [`CopiesRefusal::TooMany`] for more than 4,096 items. For each item:
    /// [`CopiesRefusal::NoSuchItem`].
    pub fn locate(
        &self,
        items: &[ItemName],
        reader: Reader<'_>,
    ) -> Result<Vec<Result<Located, CopiesRefusal>>, CopiesRefusal> {
        check_request(Counted::Items, items.len())?;
        Ok(items
            .iter()
            .map(|item| self.locate_item(item, reader))
            .collect())
    }

    /// Says where one item is.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchItem`].
    pub fn locate_item(
        &self,
        item: &ItemName,
        reader: Reader<'_>,
    ) -> Result<Located, CopiesRefusal> {
        let (_, row) = self.row(item)?;
        let key = placement::key_of(row.name());
        let mut fresh = Vec::with_capacity(row.cells().len());
        let mut writable = Vec::with_capacity(row.cells().len());
        for cell in row.cells() {
            let Some(storage_node) = self
                .storage_nodes
                .get(cell.storage_node())
                .filter(|storage_node| !storage_node.lost)
            else {
                continue;
            };
            if cell.is_dropping() {
                continue;
            }
            writable.push(storage_node.node);
            if cell.is_fresh() {
                let elsewhere = reader.zone.is_some() && reader.zone != storage_node.zone.as_ref();
                let load = reader
                    .loads
                    .get(&storage_node.node)
                    .copied()
                    .unwrap_or_default();
                let draw = placement::draw(key, storage_node.node, 1);
                fresh.push((
                    elsewhere,
                    storage_node.draining,
                    load,
                    draw,
                    storage_node.node,
                ));
            }
        }
        fresh.sort_unstable();
        writable.sort_unstable();
        Ok(Located {
            version: row.version,
            checksum: row.checksum(),
            size: row.size,
            fresh: fresh.into_iter().map(|(.., node)| node).collect(),
            writable,
        })
    }
}

/// Two catalogs are equal if their contents are. Where the items are in memory does not matter.
impl PartialEq for Catalog {
    fn eq(&self, other: &Self) -> bool {
        let storage_nodes = |catalog: &Self| -> Vec<_> {
            let stand = |storage_node: &StorageNodeState| {
                let ways = (
                    storage_node.is_lost(),
                    storage_node.is_draining(),
                    storage_node.directory(),
                );
                (
                    storage_node.node(),
                    storage_node.zone().cloned(),
                    storage_node.weight(),
                    ways,
                )
            };
            catalog.storage_nodes().map(stand).collect()
        };
        (self.policy, self.floor) == (other.policy, other.floor)
            && self.names.len() == other.names.len()
            && storage_nodes(self) == storage_nodes(other)
            && self.all_stored().eq(other.all_stored())
    }
}

impl Eq for Catalog {}
