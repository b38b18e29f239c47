//! The storage nodes of one service. Each has a short number, so that a copy needs only two bytes.

use super::row::{Cell, STORAGE_NODES_MAX};
use super::slots::SlotSet;
use super::{CopiesRefusal, CopyState, Counted};
use crate::values::{NodeId, Zone};
use std::collections::BTreeMap;

/// A node as a storage node.
#[derive(Debug, Clone)]
pub struct StorageNodeState {
    pub(super) node: NodeId,
    pub(super) zone: Option<Zone>,
    pub(super) weight: u32,
    pub(super) lost: bool,
    pub(super) draining: bool,
    pub(super) items: SlotSet,
    pub(super) fresh: u64,
    pub(super) fresh_bytes: u64,
    pub(super) directory: u64,
}

impl StorageNodeState {
    /// The id of the storage node's node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The failure domain of the node. Nodes without one count as one domain.
    #[must_use]
    pub fn zone(&self) -> Option<&Zone> {
        self.zone.as_ref()
    }

    /// Its share relative to the other nodes. A node of weight 0 gets no copies.
    #[must_use]
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// Whether the node is lost. Its copies are neither read nor counted until it returns.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.lost
    }

    /// Whether the node drains. Its copies are read but not counted.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.draining
    }

    /// The id of its data, as the node last reported it. 0 before the first report.
    #[must_use]
    pub fn directory(&self) -> u64 {
        self.directory
    }

    /// Whether the node's fresh copies count towards the wanted number.
    #[must_use]
    pub fn counts(&self) -> bool {
        !self.lost && !self.draining
    }

    /// Whether the node may get new copies.
    #[must_use]
    pub fn takes_copies(&self) -> bool {
        self.counts() && self.weight > 0
    }

    /// The number of items with a copy on the node, in any state.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.items.len()
    }

    /// The number of items with a fresh copy on the node, and their bytes.
    #[must_use]
    pub fn fresh(&self) -> (u64, u64) {
        (self.fresh, self.fresh_bytes)
    }

    /// The state of a copy on the node, as clients see it.
    pub(super) fn shown(&self, cell: Cell) -> CopyState {
        if cell.is_fresh() && self.draining {
            CopyState::Leaving
        } else {
            cell.state()
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct StorageNodes {
    by_number: Vec<Option<StorageNodeState>>,
    by_node: BTreeMap<NodeId, u16>,
}

impl StorageNodes {
    pub(super) fn number(&self, node: NodeId) -> Result<u16, CopiesRefusal> {
        let number = self.by_node.get(&node).copied();
        number.ok_or(CopiesRefusal::NoSuchNode(node))
    }

    pub(super) fn get(&self, number: u16) -> Option<&StorageNodeState> {
        self.by_number.get(usize::from(number))?.as_ref()
    }

    pub(super) fn get_mut(&mut self, number: u16) -> Option<&mut StorageNodeState> {
        self.by_number.get_mut(usize::from(number))?.as_mut()
    }

    pub(super) fn stand(&mut self, number: u16, (lost, draining): (bool, bool)) {
        if let Some(storage_node) = self.get_mut(number) {
            (storage_node.lost, storage_node.draining) = (lost, draining);
        }
    }

    /// All stores with their numbers, in the order of their nodes' ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u16, &StorageNodeState)> {
        let numbers = self.by_node.values();
        numbers.filter_map(|number| Some((*number, self.get(*number)?)))
    }

    pub(super) fn add(
        &mut self,
        node: NodeId,
        zone: Option<Zone>,
        weight: u32,
    ) -> Result<(), CopiesRefusal> {
        if self.by_node.contains_key(&node) {
            return Err(CopiesRefusal::NodeKnown(node));
        }
        let vacant = self.by_number.iter().position(Option::is_none);
        let at = vacant.unwrap_or(self.by_number.len());
        let number = u16::try_from(at).unwrap_or(u16::MAX);
        if at >= STORAGE_NODES_MAX {
            return Err(CopiesRefusal::TooMany {
                what: Counted::StorageNodes,
                given: at.saturating_add(1),
                max: STORAGE_NODES_MAX,
            });
        }
        if at == self.by_number.len() {
            self.by_number.push(None);
        }
        self.by_number[at] = Some(StorageNodeState {
            node,
            zone,
            weight,
            lost: false,
            draining: false,
            items: SlotSet::default(),
            fresh: 0,
            fresh_bytes: 0,
            directory: 0,
        });
        self.by_node.insert(node, number);
        Ok(())
    }

    /// Forgets a store that has no copy left.
    pub(super) fn remove(&mut self, node: NodeId) {
        if let Some(number) = self.by_node.remove(&node)
            && let Some(place) = self.by_number.get_mut(usize::from(number))
        {
            *place = None;
        }
    }
}
