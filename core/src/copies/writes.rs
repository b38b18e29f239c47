//! Reports of writers and nodes about items, and decisions on single copies. Each is accepted or
//! refused.

use super::catalog::check_copies;
use super::item::ITEMS_PER_REQUEST_MAX;
use super::placement::{Chooser, key_of};
use super::row::{Cell, Row};
use super::{Catalog, Checksum, CopiesRefusal, CopyState, Counted, ItemId, ItemName, Stage};
use crate::values::NodeId;
use minicbor::{Decode, Encode};
use std::collections::BTreeSet;

/// A report on a write: which nodes it reached, or which nodes caught up with it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Reported {
    /// The item that was written.
    #[n(0)] pub item: ItemName,
    /// The version that the write replaced. Ignored if `version` is the current one.
    #[n(1)] pub replaces: u64,
    /// The version that the storage nodes have. If it is higher than the current one, the report is
    /// of a new write. If it is the current one, the storage nodes caught up.
    #[n(2)] pub version: u64,
    /// The checksum of that version's data. A write must have one: it tells a repeated report from
    /// that of a second writer.
    #[n(3)] pub checksum: Option<Checksum>,
    /// Bytes of that version's data. 0 if unknown.
    #[n(4)] pub size: u64,
    /// The nodes that have stored this version completely and durably.
    #[n(5)] pub storage_nodes: Vec<NodeId>,
    /// For each of `storage_nodes`, the id of its data directory when the write began. A node that
    /// has another directory by now does not count. With 0 or without an entry, the node counts
    /// whatever its directory.
    #[cbor(default, skip_if = "Vec::is_empty")]
    #[n(6)] pub directories: Vec<u64>,
}

/// The result of an accepted report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Accepted {
    /// Fresh copies on nodes that are not lost.
    pub usable: u8,
    /// How many copies the item lacks: the wanted number minus the fresh copies that count.
    pub missing: u8,
}

/// What a node found when it read its copy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Checked {
    /// The item whose copy was read.
    #[n(0)] pub item: ItemName,
    /// The node that read its copy.
    #[n(1)] pub node: NodeId,
    /// The version that was read.
    #[n(2)] pub version: u64,
    /// The checksum of what was read; None when there was nothing.
    #[n(3)] pub found: Option<Checksum>,
}

impl Catalog {
    /// Creates an item without data, with copies assigned to `nodes`. An item with data stays as it
    /// is, so a retry is safe. One without data gets some of `nodes` in place of those that are
    /// lost or drain.
    ///
    /// # Errors
    /// [`CopiesRefusal::BadWanted`]; [`CopiesRefusal::TooMany`] nodes;
    /// [`CopiesRefusal::TooFewCopies`] if `nodes` are fewer than a write must reach;
    /// [`CopiesRefusal::NoSuchNode`]; [`CopiesRefusal::NodeTakesNone`];
    /// [`CopiesRefusal::AlreadyACopy`] if a node is named twice.
    pub fn place(
        &mut self,
        item: &ItemName,
        wanted: u8,
        nodes: &[NodeId],
    ) -> Result<ItemId, CopiesRefusal> {
        if let Some(known) = self.find(item) {
            self.fill_up(known.0, nodes);
            return Ok(known);
        }
        let follows = wanted == 0;
        let wanted = self.wanted(wanted)?;
        if nodes.len() > usize::from(wanted) {
            let (given, max) = (nodes.len(), wanted.into());
            let what = Counted::Nodes;
            return Err(CopiesRefusal::TooMany { what, given, max });
        }
        self.check_minimum(item, wanted, nodes.len())?;
        let mut numbers = Vec::with_capacity(nodes.len());
        for node in nodes {
            let number = self.taker(*node)?;
            if numbers.contains(&number) {
                let (item, node) = (item.clone(), *node);
                return Err(CopiesRefusal::AlreadyACopy { item, node });
            }
            numbers.push(number);
        }
        let floor = self.floor;
        let begin = |row: &mut Row| {
            (row.version, row.size) = (floor, 0);
            row.set_checksum(None);
            (row.wanted, row.follows, row.stage) = (wanted, follows, Stage::Vacant);
            for number in numbers {
                row.set(number, CopyState::Syncing);
            }
        };
        // A removed item of this name may still exist while its copies are being deleted. Then the
        // new item reuses its slot.
        if let Some(slot) = self.names.find(&self.slab, item.as_str().as_bytes()) {
            self.change(slot, begin);
            return Ok(ItemId(slot));
        }
        let mut row = Row::new(item.as_str(), wanted);
        begin(&mut row);
        Ok(self.insert(row))
    }

    /// Repair leaves items without data alone. So this is the only way to their missing copies.
    fn fill_up(&mut self, slot: u32, nodes: &[NodeId]) {
        let takers = Vec::from_iter(nodes.iter().flat_map(|node| self.taker(*node)));
        for number in takers {
            let Some(row) = self.slab.get(slot).filter(|row| !row.is_written()) else {
                return;
            };
            let counts = |cell: &&Cell| {
                !cell.is_dropping()
                    && self
                        .storage_nodes
                        .get(cell.storage_node())
                        .is_some_and(super::StorageNodeState::counts)
            };
            let have = row.cells().iter().filter(counts).count();
            if have < row.wanted.into() && row.cells().len() < super::COPIES_MAX {
                self.change(slot, |row| row.set(number, CopyState::Syncing));
            }
        }
    }

    /// Removes an item that is at `version`. The catalog forgets the item once its nodes have
    /// deleted their copies. Later items begin above its version, so a repeated request removes
    /// none of them.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchItem`]; [`CopiesRefusal::Changed`] if the item is at another version.
    pub fn remove_item(&mut self, item: &ItemName, version: u64) -> Result<(), CopiesRefusal> {
        let (slot, row) = self.row(item)?;
        if row.version != version {
            let (expected, actual, item) = (version, row.version, item.clone());
            return Err(CopiesRefusal::Changed {
                item,
                expected,
                actual,
            });
        }
        self.floor = self.floor.max(version.saturating_add(1));
        self.change(slot, |row| {
            row.stage = Stage::Removed;
            let stored: Vec<u16> = row.cells().iter().map(|cell| cell.storage_node()).collect();
            for number in stored {
                row.set(number, CopyState::Dropping);
            }
        });
        self.forget_if_gone(slot);
        Ok(())
    }

    /// Forgets a removed item that has no copy left.
    pub(super) fn forget_if_gone(&mut self, slot: u32) {
        let row = self.slab.get(slot);
        if row.is_some_and(|row| row.is_removed() && row.cells().is_empty()) {
            self.delete(slot);
        }
    }

    /// Handles a batch of reports. A refused report does not stop the others. A retry is safe: it
    /// counts as a report of nodes that caught up.
    ///
    /// # Errors
    /// [`CopiesRefusal::TooMany`] if the batch has more than 4,096 reports. Then none was handled.
    /// For each report: [`CopiesRefusal::NoSuchItem`], [`CopiesRefusal::OldVersion`],
    /// [`CopiesRefusal::Changed`], [`CopiesRefusal::ChecksumLength`],
    /// [`CopiesRefusal::ChecksumDiffers`], [`CopiesRefusal::TooMany`] storage nodes,
    /// [`CopiesRefusal::NoSuchNode`], [`CopiesRefusal::NotACopy`], [`CopiesRefusal::TooFewCopies`].
    pub fn report(
        &mut self,
        batch: &[Reported],
    ) -> Result<Vec<Result<Accepted, CopiesRefusal>>, CopiesRefusal> {
        check_request(Counted::Reports, batch.len())?;
        Ok(batch.iter().map(|one| self.report_one(one)).collect())
    }

    fn report_one(&mut self, report: &Reported) -> Result<Accepted, CopiesRefusal> {
        let (slot, row) = self.row(&report.item)?;
        let is_write = self.check_report(report, row)?;
        let mut storage_nodes = Vec::with_capacity(report.storage_nodes.len());
        let mut usable = 0_usize;
        for (at, node) in report.storage_nodes.iter().enumerate() {
            let number = self.storage_node_number(&report.item, row, *node)?;
            let now = self
                .storage_nodes
                .get(number)
                .map(super::StorageNodeState::directory);
            let is_replaced = report
                .directories
                .get(at)
                .is_some_and(|directory| *directory != 0 && Some(*directory) != now);
            if !is_replaced && !storage_nodes.contains(&number) {
                storage_nodes.push(number);
                let lost = self
                    .storage_nodes
                    .get(number)
                    .is_none_or(|storage_node| storage_node.lost);
                usable = usable.saturating_add((!lost).into());
            }
        }
        if is_write {
            self.check_minimum(&report.item, row.wanted, usable)?;
        }
        self.change(slot, |row| {
            if is_write {
                overwrite(row, report);
            }
            for number in storage_nodes {
                row.set(number, CopyState::InSync);
            }
        });
        let row = self.slab.get(slot);
        let tally = row.map(|row| self.tally(row)).unwrap_or_default();
        Ok(Accepted {
            usable: tally.usable,
            missing: tally.missing,
        })
    }

    /// Takes what an operator has found on the disks. Afterwards the item has this version, and
    /// exactly these storage nodes are fresh. The item need not be known, and the storage nodes
    /// need not be assigned. `replaces` is ignored.
    ///
    /// # Errors
    /// [`CopiesRefusal::OldVersion`] if the catalog has, or has removed, a later version.
    /// [`CopiesRefusal::ChecksumDiffers`] if it has other data under this version.
    /// [`CopiesRefusal::ChecksumLength`], [`CopiesRefusal::NoSuchNode`], [`CopiesRefusal::TooMany`]
    /// copies, [`CopiesRefusal::TooFewCopies`] without a storage node.
    pub fn accept(&mut self, found: &Reported) -> Result<(), CopiesRefusal> {
        let (item, given) = (found.item.clone(), found.version);
        let slot = self.names.find(&self.slab, item.as_str().as_bytes());
        let row = slot.and_then(|slot| self.slab.get(slot));
        let written = row.filter(|row| row.is_written());
        let actual = match row {
            Some(row) if !row.is_removed() => row.version,
            Some(_) | None => self.floor,
        };
        let is_known = written.is_some_and(|row| row.version == given);
        if given < actual || given == 0 {
            return Err(CopiesRefusal::OldVersion {
                item,
                given,
                actual,
            });
        }
        if found.checksum.is_none() {
            let (given, expected) = (0, super::CHECKSUM_BYTES_MAX);
            return Err(CopiesRefusal::ChecksumLength { given, expected });
        }
        if is_known && written.is_some_and(|row| row.checksum() != found.checksum) {
            return Err(CopiesRefusal::ChecksumDiffers {
                item,
                version: given,
            });
        }
        let numbers = found
            .storage_nodes
            .iter()
            .map(|node| self.storage_nodes.number(*node));
        let mut numbers = numbers.collect::<Result<BTreeSet<u16>, _>>()?;
        let cell = |number: &u16| row.and_then(|row| row.cell(*number));
        // An order to delete this very version may be under way.
        numbers.retain(|number| !(is_known && cell(number).is_some_and(Cell::is_dropping)));
        let added = numbers
            .iter()
            .filter(|number| cell(number).is_none())
            .count();
        check_copies(added.saturating_add(row.map_or(0, |row| row.cells().len())))?;
        if numbers.is_empty() {
            return Err(CopiesRefusal::TooFewCopies {
                item,
                have: 0,
                need: 1,
            });
        }
        let wanted = self.wanted(0)?;
        let take = |row: &mut Row| {
            overwrite(row, found);
            for number in numbers {
                row.set(number, CopyState::InSync);
            }
        };
        match slot {
            Some(slot) => self.change(slot, take),
            None => {
                let mut row = Row::new(item.as_str(), wanted);
                row.follows = true;
                take(&mut row);
                self.insert(row);
            }
        }
        Ok(())
    }

    /// Checks a report. Returns true for a new write, and false for nodes that caught up.
    fn check_report(&self, report: &Reported, row: &Row) -> Result<bool, CopiesRefusal> {
        check_copies(report.storage_nodes.len().max(report.directories.len()))?;
        let (item, actual) = (report.item.clone(), row.version);
        if report.version < actual || report.version == 0 {
            let given = report.version;
            return Err(CopiesRefusal::OldVersion {
                item,
                given,
                actual,
            });
        }
        let is_write = report.version > actual;
        if !is_write && !row.is_written() {
            let given = report.version;
            return Err(CopiesRefusal::OldVersion {
                item,
                given,
                actual,
            });
        }
        if is_write && report.replaces != actual {
            let expected = report.replaces;
            return Err(CopiesRefusal::Changed {
                item,
                expected,
                actual,
            });
        }
        let given = report
            .checksum
            .as_ref()
            .map_or(0, |sum| sum.as_bytes().len());
        let expected = match row.checksum_length() {
            0 if is_write && given > 0 => given,
            0 if is_write => super::CHECKSUM_BYTES_MAX,
            length => length,
        };
        if given != expected {
            return Err(CopiesRefusal::ChecksumLength { given, expected });
        }
        if !is_write && report.checksum != row.checksum() {
            let version = actual;
            return Err(CopiesRefusal::ChecksumDiffers { item, version });
        }
        Ok(is_write)
    }

    fn check_minimum(&self, item: &ItemName, wanted: u8, have: usize) -> Result<(), CopiesRefusal> {
        let minimum = usize::try_from(self.policy.write_min).unwrap_or(usize::MAX);
        let need = minimum.min(wanted.into()).max(1);
        if have < need {
            let item = item.clone();
            return Err(CopiesRefusal::TooFewCopies { item, have, need });
        }
        Ok(())
    }

    /// Compares the checksums that nodes read from their copies with the reported ones. A fresh
    /// copy that differs becomes stale. The answer says whether the copy matches.
    ///
    /// # Errors
    /// [`CopiesRefusal::TooMany`] if there are more than 4,096. Then none was compared. For each:
    /// [`CopiesRefusal::NoSuchItem`], [`CopiesRefusal::NoSuchNode`], [`CopiesRefusal::NotACopy`],
    /// [`CopiesRefusal::NothingToCompare`], [`CopiesRefusal::ChecksumLength`],
    /// [`CopiesRefusal::OldVersion`] if the node did not read the current version: read the copy
    /// again.
    pub fn verify(
        &mut self,
        batch: &[Checked],
    ) -> Result<Vec<Result<bool, CopiesRefusal>>, CopiesRefusal> {
        check_request(Counted::Checksums, batch.len())?;
        Ok(batch.iter().map(|one| self.verify_one(one)).collect())
    }

    fn verify_one(&mut self, checked: &Checked) -> Result<bool, CopiesRefusal> {
        let (slot, row) = self.row(&checked.item)?;
        let number = self.storage_node_number(&checked.item, row, checked.node)?;
        let item = checked.item.clone();
        let (given, actual) = (checked.version, row.version);
        if given != actual || !row.is_written() {
            return Err(CopiesRefusal::OldVersion {
                item,
                given,
                actual,
            });
        }
        if let Some(found) = &checked.found {
            if row.checksum_length() == 0 {
                return Err(CopiesRefusal::NothingToCompare(item));
            }
            let (given, expected) = (found.as_bytes().len(), row.checksum_length());
            if given != expected {
                return Err(CopiesRefusal::ChecksumLength { given, expected });
            }
        }
        let same = checked.found.is_some() && checked.found == row.checksum();
        if !same && row.cell(number).is_some_and(Cell::is_fresh) {
            self.change(slot, |row| row.set(number, CopyState::Stale));
        }
        Ok(same)
    }

    /// Assigns a copy of an item to a node, which then has to fetch the data.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchItem`], [`CopiesRefusal::NoSuchNode`],
    /// [`CopiesRefusal::NodeTakesNone`], [`CopiesRefusal::AlreadyACopy`],
    /// [`CopiesRefusal::TooMany`] copies.
    pub fn assign(&mut self, item: &ItemName, node: NodeId) -> Result<(), CopiesRefusal> {
        let (slot, row) = self.row(item)?;
        let number = self.taker(node)?;
        if row.cell(number).is_some() {
            let item = item.clone();
            return Err(CopiesRefusal::AlreadyACopy { item, node });
        }
        check_copies(row.cells().len().saturating_add(1))?;
        self.change(slot, |row| row.set(number, CopyState::Syncing));
        Ok(())
    }

    /// Drops a node's copy of an item. Once this is committed, the node may delete the data.
    /// [`Catalog::dropped`] then notes the deletion.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchItem`], [`CopiesRefusal::NoSuchNode`], [`CopiesRefusal::NotACopy`].
    /// [`CopiesRefusal::CopyNeeded`] for a fresh copy, if fewer fresh ones than wanted would count
    /// without it. [`CopiesRefusal::CopyNeeded`] for any other copy, if the item has no fresh copy
    /// to read from.
    pub fn drop_copy(&mut self, item: &ItemName, node: NodeId) -> Result<(), CopiesRefusal> {
        let (slot, row) = self.row(item)?;
        let number = self.storage_node_number(item, row, node)?;
        if self.is_needed(row, number) {
            let item = item.clone();
            return Err(CopiesRefusal::CopyNeeded { item, node });
        }
        self.change(slot, |row| row.set(number, CopyState::Dropping));
        Ok(())
    }

    /// Notes that a node has deleted a dropped copy. The item may have been removed meanwhile.
    ///
    /// # Errors
    /// [`CopiesRefusal::NoSuchItem`], [`CopiesRefusal::NoSuchNode`], [`CopiesRefusal::NotACopy`];
    /// [`CopiesRefusal::CopyNeeded`] if the copy was not dropped, or was assigned to the node again
    /// since.
    pub fn dropped(&mut self, item: &ItemName, node: NodeId) -> Result<(), CopiesRefusal> {
        let slot = self.names.find(&self.slab, item.as_str().as_bytes());
        let number = self.storage_nodes.number(node)?;
        let Some(slot) = slot else {
            return Err(CopiesRefusal::NoSuchItem(item.clone()));
        };
        let cell = self.slab.get(slot).and_then(|row| row.cell(number));
        let (item, node) = (item.clone(), node);
        match cell {
            None => Err(CopiesRefusal::NotACopy { item, node }),
            Some(cell) if !cell.is_dropping() => Err(CopiesRefusal::CopyNeeded { item, node }),
            Some(_) => {
                self.change(slot, |row| row.remove(number));
                self.forget_if_gone(slot);
                Ok(())
            }
        }
    }

    /// Whether an item needs this copy.
    pub(super) fn is_needed(&self, row: &Row, number: u16) -> bool {
        let (Some(cell), Some(storage_node)) = (row.cell(number), self.storage_nodes.get(number))
        else {
            return false;
        };
        let tally = self.tally(row);
        if !row.is_written() || cell.is_dropping() {
            return false;
        }
        if cell.is_fresh() {
            let counted = tally.counted.saturating_sub(storage_node.counts().into());
            counted < row.wanted
        } else {
            tally.usable == 0
        }
    }

    fn taker(&self, node: NodeId) -> Result<u16, CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        let storage_node = self.storage_nodes.get(number);
        if storage_node.is_some_and(super::StorageNodeState::counts) {
            return Ok(number);
        }
        Err(CopiesRefusal::NodeTakesNone(node))
    }

    fn storage_node_number(
        &self,
        item: &ItemName,
        row: &Row,
        node: NodeId,
    ) -> Result<u16, CopiesRefusal> {
        let number = self.storage_nodes.number(node)?;
        if row.cell(number).is_some_and(|cell| !cell.is_dropping()) {
            return Ok(number);
        }
        let item = item.clone();
        Err(CopiesRefusal::NotACopy { item, node })
    }

    /// A chooser with the nodes that may get copies now. Nodes of weight 0 keep their copies and
    /// get no new ones.
    #[must_use]
    pub fn chooser(&self) -> Chooser {
        let storage_nodes = self
            .storage_nodes()
            .filter(|storage_node| storage_node.counts());
        Chooser::new(
            storage_nodes.map(|storage_node| {
                (
                    storage_node.node(),
                    storage_node.zone(),
                    storage_node.weight(),
                )
            }),
            self.policy.spread_zones,
        )
    }

    /// [`Catalog::propose`] for many items. If the wanted number is 0, the policy decides.
    #[must_use]
    pub fn propose_many(
        &self,
        items: &[(ItemName, u8)],
        full: &BTreeSet<NodeId>,
    ) -> Vec<Vec<NodeId>> {
        let mut chooser = self.chooser();
        let may = |node| !full.contains(&node);
        let usual = usize::try_from(self.policy().copies).unwrap_or(usize::MAX);
        let places = |(item, wanted): &(ItemName, u8)| {
            let count = if *wanted == 0 {
                usual
            } else {
                (*wanted).into()
            };
            chooser.choose(key_of(item.as_str().as_bytes()), count, &[], may)
        };
        items.iter().map(places).collect()
    }

    /// Proposes nodes for the copies of a new item, without those that are `full`. Pass the result
    /// to [`Catalog::place`].
    #[must_use]
    pub fn propose(&self, item: &ItemName, wanted: u8, full: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let key = key_of(item.as_str().as_bytes());
        let may = |node| !full.contains(&node);
        self.chooser().choose(key, wanted.into(), &[], may)
    }
}

/// Takes over the new version. Every fresh copy becomes stale at first; the caller then marks those
/// that the write reached. A copy that never had data stays as it is.
fn overwrite(row: &mut Row, report: &Reported) {
    (row.version, row.size) = (report.version, report.size);
    row.stage = Stage::Written;
    row.set_checksum(report.checksum);
    let fresh = row.cells().iter().filter(|cell| cell.is_fresh());
    let fresh: Vec<u16> = fresh.map(|cell| cell.storage_node()).collect();
    for number in fresh {
        row.set(number, CopyState::Stale);
    }
}

pub(super) fn check_request(what: Counted, given: usize) -> Result<(), CopiesRefusal> {
    if given > ITEMS_PER_REQUEST_MAX {
        let max = ITEMS_PER_REQUEST_MAX;
        return Err(CopiesRefusal::TooMany { what, given, max });
    }
    Ok(())
}
