//! The items of one service, and the state of each copy. Counters answer the queries, so none needs
//! a search.

use super::counts::{Counts, Danger, Tally};
use super::item::COPIES_MAX;
use super::names::Names;
use super::row::{Cell, Row, Slab};
use super::storage_nodes::{StorageNodeState, StorageNodes};
use super::{CopiesRefusal, CopyState, Counted, ItemId, ItemName, Obstacles};
use crate::records::CopiesPolicy;
use crate::values::{NodeId, Zone};
use std::collections::{BTreeMap, BTreeSet};

/// The items of one service of the kind `copies`, and their copies.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub(super) policy: CopiesPolicy,
    pub(super) slab: Slab,
    pub(super) names: Names,
    pub(super) storage_nodes: StorageNodes,
    pub(super) counts: Counts,
    /// The version of a new item. A late request about a removed item must not fit a new one of the
    /// same name.
    pub floor: u64,
}

/// The totals of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Summary {
    /// The number of items.
    pub items: u64,
    /// The number of items that have no data yet.
    pub unwritten: u64,
    /// Bytes of all written items, each counted once.
    pub bytes: u64,
    /// The number of written items for each count of fresh copies. Copies on lost nodes do not
    /// count.
    #[serde(rename = "by_fresh_copies")]
    pub by_usable: BTreeMap<u8, u64>,
    /// The number of items that have fewer fresh copies than wanted. Copies on lost or draining
    /// nodes do not count.
    pub under_replicated: u64,
    /// The total size of the missing copies, in bytes.
    pub missing_bytes: u64,
    /// Items with a copy that could be dropped.
    pub spare: u64,
}

/// The copies of an item before a change.
struct PreviousCopies {
    cells: [Cell; COPIES_MAX],
    count: usize,
    size: u64,
}

impl PreviousCopies {
    fn of(row: &Row) -> Self {
        let mut cells = [Cell::new(0, CopyState::InSync); COPIES_MAX];
        let stored = row.cells();
        cells.split_at_mut(stored.len()).0.copy_from_slice(stored);
        Self {
            cells,
            count: stored.len(),
            size: row.size,
        }
    }

    fn cells(&self) -> &[Cell] {
        self.cells.split_at(self.count).0
    }

    fn has(&self, storage_node: u16) -> bool {
        self.cells()
            .iter()
            .any(|cell| cell.storage_node() == storage_node)
    }
}

/// What to do when items would be left with too few fresh copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TooFew {
    /// Refuse, and name some of the items.
    Refuse {
        /// How many items to name at most.
        name: usize,
    },
    /// Continue: the caller accepted the loss explicitly.
    AcceptLoss,
}

impl Catalog {
    /// An empty catalog. Copies wanted and the minimum for a write come from the service's policy.
    #[must_use]
    pub fn new(policy: CopiesPolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    /// The service's policy.
    #[must_use]
    pub fn policy(&self) -> &CopiesPolicy {
        &self.policy
    }

    /// Sets the policy. If the number of copies changes, this updates every item that follows the
    /// policy.
    pub fn set_policy(&mut self, policy: CopiesPolicy) {
        let moved = policy.copies != self.policy.copies;
        self.policy = policy;
        let Some(wanted) = self.wanted(0).ok().filter(|_| moved) else {
            return;
        };
        for slot in 0..self.slab.end() {
            if self.slab.get(slot).is_some_and(|row| row.follows) {
                self.change(slot, |row| row.wanted = wanted);
            }
        }
    }

    /// Adds a node as a storage node.
    ///
    /// # Errors
    /// [`CopiesRefusal::NodeKnown`]; [`CopiesRefusal::TooMany`] if the service has 16,384 storage
    /// nodes.
    pub fn add_node(
        &mut self,
        node: NodeId,
        zone: Option<Zone>,
        weight: u32,
    ) -> Result<(), CopiesRefusal> {
        self.storage_nodes.add(node, zone, weight)
    }

    /// Sets a node's zone and weight. This alone moves no copy.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn set_node(
        &mut self,
        node: NodeId,
        zone: Option<Zone>,
        weight: u32,
    ) -> Result<(), CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        if let Some(storage_node) = self.storage_nodes.get_mut(number) {
            (storage_node.zone, storage_node.weight) = (zone, weight);
        }
        Ok(())
    }

    /// The nodes that hold copies or may hold some, by id.
    pub fn storage_nodes(&self) -> impl Iterator<Item = &StorageNodeState> {
        self.storage_nodes
            .iter()
            .map(|(_, storage_node)| storage_node)
    }

    /// The given node as a storage node.
    #[must_use]
    pub fn storage_node(&self, node: NodeId) -> Option<&StorageNodeState> {
        self.storage_nodes
            .get(self.storage_nodes.number(node).ok()?)
    }

    /// The totals of the service. The cost does not grow with the items.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let mut summary = Summary {
            items: self.count(),
            unwritten: self.counts.unwritten,
            bytes: self.counts.bytes,
            spare: self.counts.spare.len(),
            ..Summary::default()
        };
        for (danger, count) in &self.counts.census {
            let items = summary.by_usable.entry(danger.usable).or_default();
            *items = items.saturating_add(*count);
        }
        for class in self.counts.endangered.values() {
            summary.under_replicated = summary.under_replicated.saturating_add(class.items.len());
            summary.missing_bytes = summary.missing_bytes.saturating_add(class.bytes);
        }
        summary
    }

    /// The number of written items for each degree of danger, the most endangered first. Items that
    /// lack nothing are included.
    pub fn census(&self) -> impl Iterator<Item = (Danger, u64)> {
        self.counts
            .census
            .iter()
            .map(|(danger, count)| (*danger, *count))
    }

    /// Items that lack copies, the most endangered first.
    pub fn under_replicated(&self) -> impl Iterator<Item = (Danger, ItemId)> {
        let classes = self.counts.endangered.iter();
        classes.flat_map(|(danger, class)| class.items.iter().map(|slot| (*danger, ItemId(slot))))
    }

    /// How many items there are, without those that were removed.
    #[must_use]
    pub fn count(&self) -> u64 {
        let known = u64::try_from(self.names.len()).unwrap_or(u64::MAX);
        known.saturating_sub(self.counts.removed)
    }

    /// The item of this name.
    #[must_use]
    pub fn find(&self, name: &ItemName) -> Option<ItemId> {
        self.row(name).ok().map(|(slot, _)| ItemId(slot))
    }

    /// The number of slots. Each item has one, and some are empty.
    pub(crate) fn slots(&self) -> u32 {
        self.slab.end()
    }

    /// The first item with a copy on the node, from the slot `least` on.
    pub(crate) fn next_on(&self, node: NodeId, least: u32) -> Option<ItemId> {
        self.storage_node(node)?
            .items
            .iter_from(least)
            .next()
            .map(ItemId)
    }

    pub(super) fn insert(&mut self, row: Row) -> ItemId {
        let slot = self.slab.insert(row);
        self.names.insert(&self.slab, slot);
        if let Some(row) = self.slab.get(slot) {
            let tally = Tally::of(row, &self.storage_nodes);
            self.counts.add(slot, row.size, tally);
            let stored = PreviousCopies::of(row);
            self.count_copies(slot, None, Some(&stored));
        }
        ItemId(slot)
    }

    pub(super) fn delete(&mut self, slot: u32) {
        if let Some(row) = self.slab.get(slot) {
            let tally = Tally::of(row, &self.storage_nodes);
            self.counts.subtract(slot, row.size, tally);
            let stored = PreviousCopies::of(row);
            self.count_copies(slot, Some(&stored), None);
        }
        self.names.remove(&self.slab, slot);
        self.slab.remove(slot);
    }

    /// Changes an item, and updates the counters.
    pub(super) fn change(&mut self, slot: u32, change: impl FnOnce(&mut Row)) {
        let Some(row) = self.slab.get_mut(slot) else {
            return;
        };
        let (before, old) = (PreviousCopies::of(row), Tally::of(row, &self.storage_nodes));
        change(row);
        let (after, new) = (PreviousCopies::of(row), Tally::of(row, &self.storage_nodes));
        if (old, before.size) != (new, after.size) {
            self.counts.subtract(slot, before.size, old);
            self.counts.add(slot, after.size, new);
        }
        self.count_copies(slot, Some(&before), Some(&after));
    }

    fn count_copies(
        &mut self,
        slot: u32,
        before: Option<&PreviousCopies>,
        after: Option<&PreviousCopies>,
    ) {
        for (stored, other, more) in [(before, after, false), (after, before, true)] {
            let Some(stored) = stored else { continue };
            for cell in stored.cells() {
                let Some(storage_node) = self.storage_nodes.get_mut(cell.storage_node()) else {
                    continue;
                };
                if cell.is_fresh() {
                    storage_node.count_fresh(stored.size, more);
                }
                let stays = other.is_some_and(|other| other.has(cell.storage_node()));
                match (stays, more) {
                    (true, _) => {}
                    (false, true) => storage_node.items.insert(slot),
                    (false, false) => storage_node.items.remove(slot),
                }
            }
        }
    }

    pub(super) fn row(&self, name: &ItemName) -> Result<(u32, &Row), CopiesRefusal> {
        let slot = self.names.find(&self.slab, name.as_str().as_bytes());
        let found = slot.and_then(|slot| Some((slot, self.slab.get(slot)?)));
        let found = found.filter(|(_, row)| !row.is_removed());
        found.ok_or_else(|| CopiesRefusal::NoSuchItem(name.clone()))
    }

    /// The number of copies that are wanted of an item. If `asked` is 0, the policy decides.
    pub(super) fn wanted(&self, asked: u8) -> Result<u8, CopiesRefusal> {
        let wanted = match asked {
            0 => u8::try_from(self.policy.copies).unwrap_or(u8::MAX),
            some => some,
        };
        check_wanted(wanted)?;
        Ok(wanted)
    }

    pub(super) fn tally(&self, row: &Row) -> Tally {
        Tally::of(row, &self.storage_nodes)
    }

    /// Marks a node as lost. Its copies no longer count and are not read, but the catalog keeps
    /// them.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn lose(&mut self, node: NodeId) -> Result<(), CopiesRefusal> {
        self.turn(node, |storage_node| storage_node.lost = true)
    }

    /// Marks a lost node as back. Its copies count again, except those that missed a write.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn regain(&mut self, node: NodeId) -> Result<(), CopiesRefusal> {
        self.turn(node, |storage_node| storage_node.lost = false)
    }

    /// Marks a node as draining. Its copies no longer count but are still read. So each replacement
    /// exists before the old copy goes.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`]; [`CopiesRefusal::WouldLeaveTooFew`] if an item wants more
    /// copies than the other nodes can take.
    pub fn drain(&mut self, node: NodeId, too_few: TooFew) -> Result<(), CopiesRefusal> {
        if let TooFew::Refuse { name } = too_few {
            self.refuse(node, self.drain_obstacles(node, name)?)?;
        }
        self.turn(node, |storage_node| storage_node.draining = true)
    }

    /// Ends the drain of a node.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn stop_drain(&mut self, node: NodeId) -> Result<(), CopiesRefusal> {
        self.turn(node, |storage_node| storage_node.draining = false)
    }

    /// Restores the id of a node's data from its record. This changes no copy.
    pub(crate) fn set_directory(
        &mut self,
        node: NodeId,
        directory: u64,
    ) -> Result<(), CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        if let Some(storage_node) = self.storage_nodes.get_mut(number) {
            storage_node.directory = directory;
        }
        Ok(())
    }

    /// Handles the id that a node reports for its data. A new id means that all its old data are
    /// gone. Then its copies must be made again.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn renew(&mut self, node: NodeId, directory: u64) -> Result<(), CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        let known = self
            .storage_nodes
            .get(number)
            .map_or(0, StorageNodeState::directory);
        if let Some(storage_node) = self.storage_nodes.get_mut(number) {
            storage_node.directory = directory;
        }
        if known == 0 || known == directory {
            return Ok(());
        }
        for slot in self.slots_of(number) {
            let dropping = |row: &Row| row.cell(number).is_some_and(Cell::is_dropping);
            if self.slab.get(slot).is_some_and(dropping) {
                self.change(slot, |row| row.remove(number));
                self.forget_if_gone(slot);
            } else {
                self.change(slot, |row| row.set(number, CopyState::Syncing));
            }
        }
        Ok(())
    }

    /// Names of the items with a copy on the node in any state, including removed items.
    #[must_use]
    pub fn items_on(&self, node: NodeId) -> Vec<ItemName> {
        let Ok(number) = self.storage_nodes.number(node) else {
            return Vec::new();
        };
        let rows = self.slots_of(number).into_iter();
        rows.filter_map(|slot| name_of(self.slab.get(slot)?))
            .collect()
    }

    /// Whether the catalog has no copy on the node. Then its removal loses nothing.
    #[must_use]
    pub fn is_evacuated(&self, node: NodeId) -> bool {
        self.storage_node(node)
            .is_none_or(|storage_node| storage_node.items.len() == 0)
    }

    /// Removes a node for good, with its copies.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`]; [`CopiesRefusal::WouldLeaveTooFew`] if one of its copies is
    /// needed: repair first, or accept the loss.
    pub fn remove_node(&mut self, node: NodeId, too_few: TooFew) -> Result<(), CopiesRefusal> {
        if let TooFew::Refuse { name } = too_few {
            self.refuse(node, self.removal_obstacles(node, name)?)?;
        }
        self.empty(node)?;
        self.storage_nodes.remove(node);
        Ok(())
    }

    /// Forgets all copies on a node. The caller has checked that none is needed, or accepted the
    /// loss.
    pub(crate) fn empty(&mut self, node: NodeId) -> Result<(), CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        for slot in self.slots_of(number) {
            self.change(slot, |row| row.remove(number));
            self.forget_if_gone(slot);
        }
        Ok(())
    }

    /// The items that block a drain: no present node could take their copies. Too few other nodes
    /// are left, or too few zones where there were enough before.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn drain_obstacles(&self, node: NodeId, name: usize) -> Result<Obstacles, CopiesRefusal> {
        let takers: Vec<&StorageNodeState> = self
            .storage_nodes()
            .filter(|storage_node| storage_node.takes_copies())
            .collect();
        let zones = |left: &[&StorageNodeState]| {
            let zones: BTreeSet<_> = left
                .iter()
                .map(|storage_node| storage_node.zone())
                .collect();
            zones.len()
        };
        let before = zones(&takers);
        let left: Vec<&StorageNodeState> = takers
            .into_iter()
            .filter(|taker| taker.node != node)
            .collect();
        let (nodes, after) = (left.len(), zones(&left));
        let spread = self.policy.spread_zones;
        self.obstacles(node, name, |row, number| {
            let wanted = usize::from(row.wanted);
            let has = row.cell(number).is_some_and(|cell| !cell.is_dropping());
            let apart = spread && before >= wanted && after < wanted;
            has && !row.is_removed() && (nodes < wanted || apart)
        })
    }

    /// The items that block a removal: they would have too few fresh copies without the node.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchNode`].
    pub fn removal_obstacles(&self, node: NodeId, name: usize) -> Result<Obstacles, CopiesRefusal> {
        self.obstacles(node, name, |row, number| self.is_needed(row, number))
    }

    fn obstacles(
        &self,
        node: NodeId,
        name: usize,
        stands_in_the_way: impl Fn(&Row, u16) -> bool,
    ) -> Result<Obstacles, CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        let mut count = 0_u64;
        let mut first: BTreeSet<&[u8]> = BTreeSet::new();
        let rows = self.slots_of(number).into_iter();
        for row in rows.filter_map(|slot| self.slab.get(slot)) {
            if !stands_in_the_way(row, number) {
                continue;
            }
            count = count.saturating_add(1);
            first.insert(row.name());
            if first.len() > name {
                first.pop_last();
            }
        }
        let item = |name: &[u8]| -> Option<ItemName> {
            let slot = self.names.find(&self.slab, name)?;
            name_of(self.slab.get(slot)?)
        };
        let first = first.into_iter().filter_map(item).collect();
        Ok(Obstacles { count, first })
    }

    fn refuse(&self, node: NodeId, obstacles: Obstacles) -> Result<(), CopiesRefusal> {
        if obstacles.count == 0 {
            return Ok(());
        }
        Err(CopiesRefusal::WouldLeaveTooFew { node, obstacles })
    }

    fn slots_of(&self, number: u16) -> Vec<u32> {
        let storage_node = self.storage_nodes.get(number);
        storage_node.map_or_else(Vec::new, |storage_node| storage_node.items.iter().collect())
    }

    /// Changes the status of a node, and the counters of every item with a copy there. This writes
    /// no item. It reads each item once, in memory order.
    fn turn(
        &mut self,
        node: NodeId,
        turn: impl Fn(&mut StorageNodeState),
    ) -> Result<(), CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        let slots = self.slots_of(number);
        let Some(storage_node) = self.storage_nodes.get_mut(number) else {
            return Ok(());
        };
        let was = (storage_node.lost, storage_node.draining);
        turn(storage_node);
        let is = (storage_node.lost, storage_node.draining);
        for slot in slots {
            let Some(row) = self.slab.get(slot) else {
                continue;
            };
            self.storage_nodes.stand(number, was);
            let old = Tally::of(row, &self.storage_nodes);
            self.storage_nodes.stand(number, is);
            let new = Tally::of(row, &self.storage_nodes);
            if old != new {
                self.counts.subtract(slot, row.size, old);
                self.counts.add(slot, row.size, new);
            }
        }
        Ok(())
    }
}

pub(super) fn name_of(row: &Row) -> Option<ItemName> {
    let text = std::str::from_utf8(row.name()).ok()?;
    ItemName::new(text).ok()
}

pub(super) fn check_wanted(wanted: u8) -> Result<(), CopiesRefusal> {
    if wanted == 0 || wanted > super::item::WANTED_MAX {
        return Err(CopiesRefusal::BadWanted(wanted));
    }
    Ok(())
}

pub(super) fn check_copies(given: usize) -> Result<(), CopiesRefusal> {
    if given > COPIES_MAX {
        return Err(CopiesRefusal::TooMany {
            what: Counted::Copies,
            given,
            max: COPIES_MAX,
        });
    }
    Ok(())
}
