//! Finds the copies that are not where they belong.
//!
//! A move first assigns a copy to the right node. When that copy is in sync, the item has one too
//! many. Then [`repair`](super::repair) drops the copy that is placed worst. So a move never
//! reduces the redundancy, and it can stop at any time.

use super::repair::{Assign, NodeCondition, Planner};
use super::{Catalog, ItemId, placement};
use crate::values::NodeId;
use std::collections::BTreeMap;

/// Moves of copies, and where to continue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Moves {
    /// Copies to assign, with [`Catalog::assign`]. A dry run only shows them.
    pub assign: Vec<Assign>,
    /// Copies that would be dropped in exchange.
    pub leave: Vec<Assign>,
    /// Bytes to move.
    pub bytes: u64,
    /// Items checked.
    pub looked: u64,
    /// Where to continue. None if all items were checked.
    pub next: Option<ItemId>,
}

/// Checks up to `look` items and finds up to `most` moves. It begins at `from`, or at the first
/// item if that is None. Items that lack copies or have surplus ones are skipped: they are repaired
/// first.
#[must_use]
pub fn rebalance(
    catalog: &Catalog,
    views: &BTreeMap<NodeId, NodeCondition>,
    from: Option<ItemId>,
    look: u32,
    most: usize,
) -> Moves {
    let mut moves = Moves::default();
    let mut chooser = catalog.chooser();
    let start = from.map_or(0, |item| item.0);
    let end = start.saturating_add(look).min(catalog.slab.end());
    for slot in start..end {
        if moves.assign.len() >= most {
            moves.next = Some(ItemId(slot));
            return moves;
        }
        let Some(row) = catalog.slab.get(slot) else {
            continue;
        };
        moves.looked = moves.looked.saturating_add(1);
        let tally = catalog.tally(row);
        if !tally.written || tally.missing > 0 || tally.spare {
            continue;
        }
        let has = |node: NodeId| {
            let number = catalog.storage_nodes.number(node).ok();
            number.is_some_and(|number| row.cell(number).is_some())
        };
        let may = |node| has(node) || Planner::has_room(views, node, row.size);
        let key = placement::key_of(row.name());
        let ideal = chooser.choose(key, row.wanted.into(), &[], may);
        if ideal.iter().all(|node| has(*node)) {
            continue;
        }
        let fresh = row.cells().iter().filter(|cell| cell.is_fresh());
        let on = fresh.filter_map(|cell| catalog.storage_nodes.get(cell.storage_node()));
        let leave = on
            .map(super::StorageNodeState::node)
            .filter(|to| !ideal.contains(to));
        let item = ItemId(slot);
        moves.leave.extend(leave.map(|to| Assign { item, to }));
        for to in ideal {
            if !has(to) {
                moves.assign.push(Assign { item, to });
                moves.bytes = moves.bytes.saturating_add(row.size);
            }
        }
    }
    moves.next = (end < catalog.slab.end()).then_some(ItemId(end));
    moves
}
