//! Nodes that are lost, return, drain or leave. This module says which of their copies count, and which
//! items block a drain or a removal.

use super::counts::Tally;
use super::ledger::name_of;
use super::row::{Cell, Row};
use super::{CopyState, Holder, ItemName, Ledger, Obstacles, Refusal};
use crate::NodeId;
use std::collections::BTreeSet;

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

impl Ledger {
    /// Marks a node as lost. Its copies no longer count and are not read, but the ledger keeps them.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`].
    pub fn lose(&mut self, node: NodeId) -> Result<(), Refusal> {
        self.turn(node, |holder| holder.lost = true)
    }

    /// Marks a lost node as back. Its copies count again, except those that missed a write.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`].
    pub fn regain(&mut self, node: NodeId) -> Result<(), Refusal> {
        self.turn(node, |holder| holder.lost = false)
    }

    /// Marks a node as draining. Its copies no longer count but are still read. So each replacement
    /// exists before the old copy goes.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`]; [`Refusal::WouldLeaveTooFew`] if an item wants more copies than the other
    /// nodes can take.
    pub fn drain(&mut self, node: NodeId, too_few: TooFew) -> Result<(), Refusal> {
        if let TooFew::Refuse { name } = too_few {
            self.refuse(node, self.drain_obstacles(node, name)?)?;
        }
        self.turn(node, |holder| holder.draining = true)
    }

    /// Ends the drain of a node.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`].
    pub fn stop_drain(&mut self, node: NodeId) -> Result<(), Refusal> {
        self.turn(node, |holder| holder.draining = false)
    }

    /// Restores the id of a node's data from its record. This changes no copy.
    pub(crate) fn set_folder(&mut self, node: NodeId, folder: u64) -> Result<(), Refusal> {
        let number = self.holders.number(node)?;
        if let Some(holder) = self.holders.get_mut(number) {
            holder.folder = folder;
        }
        Ok(())
    }

    /// Handles the id that a node reports for its data. A new id means that all its old data are gone.
    /// Then its copies must be made again.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`].
    pub fn renew(&mut self, node: NodeId, folder: u64) -> Result<(), Refusal> {
        let number = self.holders.number(node)?;
        let known = self.holders.get(number).map_or(0, Holder::folder);
        if let Some(holder) = self.holders.get_mut(number) {
            holder.folder = folder;
        }
        if known == 0 || known == folder {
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
        let Ok(number) = self.holders.number(node) else {
            return Vec::new();
        };
        let rows = self.slots_of(number).into_iter();
        rows.filter_map(|slot| name_of(self.slab.get(slot)?))
            .collect()
    }

    /// Whether the ledger has no copy on the node. Then its removal loses nothing.
    #[must_use]
    pub fn is_evacuated(&self, node: NodeId) -> bool {
        self.holder(node)
            .is_none_or(|holder| holder.items.len() == 0)
    }

    /// Removes a node for good, with its copies.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`]; [`Refusal::WouldLeaveTooFew`] if one of its copies is needed: repair
    /// first, or accept the loss.
    pub fn remove_node(&mut self, node: NodeId, too_few: TooFew) -> Result<(), Refusal> {
        if let TooFew::Refuse { name } = too_few {
            self.refuse(node, self.removal_obstacles(node, name)?)?;
        }
        self.empty(node)?;
        self.holders.remove(node);
        Ok(())
    }

    /// Forgets all copies on a node. The caller has checked that none is needed, or accepted the loss.
    pub(crate) fn empty(&mut self, node: NodeId) -> Result<(), Refusal> {
        let number = self.holders.number(node)?;
        for slot in self.slots_of(number) {
            self.change(slot, |row| row.remove(number));
            self.forget_if_gone(slot);
        }
        Ok(())
    }

    /// The items that block a drain: no present node could take their copies. Too few other nodes are
    /// left, or too few zones where there were enough before.
    ///
    /// # Errors
    /// [`Refusal::NoSuchNode`].
    pub fn drain_obstacles(&self, node: NodeId, name: usize) -> Result<Obstacles, Refusal> {
        let takers: Vec<&Holder> = self
            .holders()
            .filter(|holder| holder.takes_copies())
            .collect();
        let zones = |left: &[&Holder]| {
            let zones: BTreeSet<_> = left.iter().map(|holder| holder.zone()).collect();
            zones.len()
        };
        let before = zones(&takers);
        let left: Vec<&Holder> = takers.into_iter().filter(|it| it.node != node).collect();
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
    /// [`Refusal::NoSuchNode`].
    pub fn removal_obstacles(&self, node: NodeId, name: usize) -> Result<Obstacles, Refusal> {
        self.obstacles(node, name, |row, number| self.is_needed(row, number))
    }

    fn obstacles(
        &self,
        node: NodeId,
        name: usize,
        stands_in_the_way: impl Fn(&Row, u16) -> bool,
    ) -> Result<Obstacles, Refusal> {
        let number = self.holders.number(node)?;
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

    fn refuse(&self, node: NodeId, obstacles: Obstacles) -> Result<(), Refusal> {
        if obstacles.count == 0 {
            return Ok(());
        }
        Err(Refusal::WouldLeaveTooFew { node, obstacles })
    }

    fn slots_of(&self, number: u16) -> Vec<u32> {
        let holder = self.holders.get(number);
        holder.map_or_else(Vec::new, |holder| holder.items.iter().collect())
    }

    /// Changes the status of a node, and the counters of every item with a copy there. This writes no
    /// item. It reads each item once, in memory order.
    fn turn(&mut self, node: NodeId, turn: impl Fn(&mut Holder)) -> Result<(), Refusal> {
        let number = self.holders.number(node)?;
        let slots = self.slots_of(number);
        let Some(holder) = self.holders.get_mut(number) else {
            return Ok(());
        };
        let was = (holder.lost, holder.draining);
        turn(holder);
        let is = (holder.lost, holder.draining);
        for slot in slots {
            let Some(row) = self.slab.get(slot) else {
                continue;
            };
            self.holders.stand(number, was);
            let old = Tally::of(row, &self.holders);
            self.holders.stand(number, is);
            let new = Tally::of(row, &self.holders);
            if old != new {
                self.counts.subtract(slot, row.size, old);
                self.counts.add(slot, row.size, new);
            }
        }
        Ok(())
    }
}
