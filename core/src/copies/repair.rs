//! Plans the repair of items: which nodes get copies, which node fetches from which, and which
//! copies to drop. A plan is a pure function of the catalog, the leader's knowledge of the nodes,
//! and the time.

use super::attempts::{Attempts, Search};
use super::counts::Danger;
use super::placement::{self, Chooser};
use super::row::{Cell, Row};
use super::{Catalog, CopyState, ItemId};
use crate::values::{Moment, NodeId};
use std::collections::BTreeMap;

pub use super::planned::{Assign, Limits, NodeCondition, RepairPlan, Transfer, Waiting};

/// Makes the plan: first the most endangered items, then the copies to drop.
#[must_use]
pub fn plan(
    catalog: &Catalog,
    views: &BTreeMap<NodeId, NodeCondition>,
    limits: &Limits,
    attempts: &Attempts,
    now: Moment,
) -> RepairPlan {
    plan_on(
        catalog,
        views,
        limits,
        attempts,
        now,
        &mut Cursor::default(),
    )
}

/// Like [`plan`], for a catalog that is too large for one plan. If every plan began with the same
/// items, those that wait would keep all others from being checked. So half of the plan checks the
/// most endangered items. The other half continues where the last plan stopped.
#[must_use]
pub fn plan_on(
    catalog: &Catalog,
    views: &BTreeMap<NodeId, NodeCondition>,
    limits: &Limits,
    attempts: &Attempts,
    now: Moment,
    cursor: &mut Cursor,
) -> RepairPlan {
    let mut planner = Planner::new(catalog, views, limits, attempts, now);
    let summary = catalog.summary();
    planner.plan.items = summary.under_replicated;
    planner.plan.bytes = summary.missing_bytes;
    planner.plan.seconds = summary.missing_bytes.checked_div(limits.bytes_per_second);
    let classes = catalog.counts.endangered.iter();
    let hopeless = classes.filter(|(danger, _)| danger.usable == 0);
    let hopeless: u64 = hopeless.map(|(_, class)| class.items.len()).sum();
    let mut looked = 0;
    let half = limits.look.div_ceil(2);
    let reached = planner.restore_from(None, half, &mut looked);
    cursor.endangered = reached.and_then(|reached| {
        let from = cursor.endangered.map_or(reached, |at| at.max(reached));
        planner.restore_from(Some(from), limits.look, &mut looked)
    });
    if cursor.salvage.is_due(hopeless, now) {
        let next = planner.salvage_from(cursor.salvage.next);
        cursor.salvage.reached(next, now, limits);
    }
    planner.plan.waiting.no_source = hopeless;
    let seen = hopeless.saturating_add(looked.into());
    planner.plan.waiting.later = summary.under_replicated.saturating_sub(seen);
    let look = limits.look.saturating_sub(looked);
    let mut left = look;
    let spare = catalog.counts.spare.iter_from(cursor.spare);
    cursor.spare = 0;
    for slot in spare {
        if left == 0 {
            cursor.spare = slot;
            break;
        }
        left = left.saturating_sub(1);
        planner.tidy(ItemId(slot));
    }
    planner.plan
}

/// Where the next of several plans continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Cursor {
    endangered: Option<(Danger, u32)>,
    salvage: Search,
    spare: u32,
}

pub(super) struct Planner<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) views: &'a BTreeMap<NodeId, NodeCondition>,
    limits: &'a Limits,
    attempts: &'a Attempts,
    now: Moment,
    pub(super) chooser: Chooser,
    sending: BTreeMap<NodeId, u32>,
    receiving: BTreeMap<NodeId, u32>,
    left: u32,
    /// How many nodes may receive one more transfer.
    open: usize,
    pub(super) plan: RepairPlan,
}

/// Whether the plan still tries to give a node its copy.
#[derive(PartialEq, Eq)]
pub(super) enum Step {
    UnderWay,
    GivenUp,
}

impl<'a> Planner<'a> {
    fn new(
        catalog: &'a Catalog,
        views: &'a BTreeMap<NodeId, NodeCondition>,
        limits: &'a Limits,
        attempts: &'a Attempts,
        now: Moment,
    ) -> Self {
        let mut planner = Self {
            catalog,
            views,
            limits,
            attempts,
            now,
            chooser: catalog.chooser(),
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            left: limits.cluster,
            open: catalog
                .storage_nodes()
                .filter(|storage_node| storage_node.counts())
                .count(),
            plan: RepairPlan::default(),
        };
        for ((_, to), attempt) in &attempts.0 {
            if let Some(from) = attempt.from {
                planner.reserve(Some(from), *to);
            }
        }
        planner
    }

    fn reserve(&mut self, from: Option<NodeId>, to: NodeId) {
        let one_more = |counts: &mut BTreeMap<NodeId, u32>, node| {
            let count = counts.entry(node).or_default();
            *count = count.saturating_add(1);
            *count
        };
        if let Some(from) = from {
            one_more(&mut self.sending, from);
        }
        if one_more(&mut self.receiving, to) == self.limits.per_node {
            self.open = self.open.saturating_sub(1);
        }
        self.left = self.left.saturating_sub(1);
    }

    /// Repairs items, the most endangered first, until `looked` reaches `most`. It begins at
    /// `from`. Returns where it stopped; None at the end. Items without a readable copy are
    /// skipped, because nothing can repair them now.
    fn restore_from(
        &mut self,
        from: Option<(Danger, u32)>,
        most: u32,
        looked: &mut u32,
    ) -> Option<(Danger, u32)> {
        let catalog = self.catalog;
        for (danger, class) in &catalog.counts.endangered {
            if danger.usable == 0 || from.is_some_and(|(first, _)| *danger < first) {
                continue;
            }
            let least = from.filter(|(first, _)| first == danger);
            for slot in class.items.iter_from(least.map_or(0, |(_, slot)| slot)) {
                let busy = self.left == 0 || self.open == 0;
                if busy || *looked >= most {
                    return Some((*danger, slot));
                }
                *looked = looked.saturating_add(1);
                self.restore(*danger, ItemId(slot));
            }
        }
        None
    }

    fn may_receive(&self, node: NodeId) -> bool {
        let receiving = self.receiving.get(&node).copied().unwrap_or_default();
        self.left > 0 && receiving < self.limits.per_node
    }

    pub(super) fn has_room(
        views: &BTreeMap<NodeId, NodeCondition>,
        node: NodeId,
        size: u64,
    ) -> bool {
        let free = views.get(&node).and_then(|view| view.free);
        free.is_none_or(|free| free >= size)
    }

    /// Takes the next step in the repair of one item.
    fn restore(&mut self, danger: Danger, item: ItemId) {
        let catalog = self.catalog;
        let Some(row) = catalog.slab.get(item.0) else {
            return;
        };
        let mut missing = usize::from(danger.missing.0);
        let (mut kept, mut unfinished) = (Vec::new(), Vec::new());
        let (mut barred, mut given_up) = (Vec::new(), Vec::new());
        for cell in row.cells() {
            let Some(storage_node) = catalog.storage_nodes.get(cell.storage_node()) else {
                continue;
            };
            if cell.is_dropping() {
                barred.push(storage_node.node);
                continue;
            }
            match (storage_node.counts(), cell.is_fresh()) {
                (true, true) => kept.push(storage_node.node),
                (true, false) => {
                    unfinished.push((cell.state() == CopyState::Syncing, storage_node.node))
                }
                (false, _) => barred.push(storage_node.node),
            }
        }
        unfinished.sort_unstable();
        for (_, node) in unfinished {
            if missing > 0 && self.bring_up(item, row, node, false) == Step::UnderWay {
                missing = missing.saturating_sub(1);
                kept.push(node);
            } else {
                given_up.push(node);
            }
        }
        if danger.usable >= self.limits.urgent_below {
            let returning = self.returning(row).min(missing);
            missing = missing.saturating_sub(returning);
            let waits = u64::from(returning > 0);
            self.plan.waiting.grace = self.plan.waiting.grace.saturating_add(waits);
        }
        barred.extend(&given_up);
        let lacking = self.give(item, row, missing, &kept, &barred);
        for node in given_up.into_iter().take(lacking) {
            self.bring_up(item, row, node, true);
        }
    }

    /// The number of copies on lost nodes that may still return within the grace. A stale one then
    /// only has to catch up.
    fn returning(&self, row: &Row) -> usize {
        let waited_for = |cell: &&Cell| {
            let storage_node = self.catalog.storage_nodes.get(cell.storage_node());
            let lost =
                storage_node.filter(|storage_node| storage_node.lost && !storage_node.draining);
            let view = lost.and_then(|storage_node| self.views.get(&storage_node.node));
            let lost_at = view.and_then(|view| view.lost_at);
            !cell.is_dropping() && lost_at.is_some_and(|at| self.now < at.after(self.limits.grace))
        };
        row.cells().iter().filter(waited_for).count()
    }

    /// Assigns the missing copies to nodes. Returns how many copies found no node.
    fn give(
        &mut self,
        item: ItemId,
        row: &Row,
        missing: usize,
        kept: &[NodeId],
        barred: &[NodeId],
    ) -> usize {
        if missing == 0 {
            return 0;
        }
        let views = self.views;
        let may = |node| !barred.contains(&node) && Self::has_room(views, node, row.size);
        let key = placement::key_of(row.name());
        let chosen = self.chooser.choose(key, missing, kept, may);
        let lacking = missing.saturating_sub(chosen.len());
        let waiting = &mut self.plan.waiting;
        waiting.no_room = waiting.no_room.saturating_add((lacking > 0).into());
        for to in chosen {
            if self.may_receive(to) {
                self.reserve(None, to);
                self.plan.assign.push(Assign { item, to });
            } else {
                self.plan.waiting.limits = self.plan.waiting.limits.saturating_add(1);
            }
        }
        lacking
    }

    /// Orders a node to fetch its copy, unless it is fetching already. The plan skips a node that
    /// failed too often, unless `insist` is set because no other node is left.
    pub(super) fn bring_up(&mut self, item: ItemId, row: &Row, to: NodeId, insist: bool) -> Step {
        let attempt = self.attempts.0.get(&(item, to));
        match attempt {
            Some(attempt) if attempt.from.is_some() => return Step::UnderWay,
            Some(attempt) if attempt.failures >= self.limits.tries && !insist => {
                return Step::GivenUp;
            }
            Some(attempt) if self.now < attempt.not_before => {
                self.plan.waiting.backoff = self.plan.waiting.backoff.saturating_add(1);
                return Step::UnderWay;
            }
            Some(_) | None => {}
        }
        let source = self.source(row, attempt.and_then(|attempt| attempt.failed_from));
        let source = source.filter(|_| self.may_receive(to));
        if let Some(from) = source {
            self.reserve(Some(from), to);
            let (version, checksum, bytes) = (row.version, row.checksum(), row.size);
            self.plan.transfer.push(Transfer {
                item,
                from,
                to,
                version,
                checksum,
                bytes,
            });
        } else {
            self.plan.waiting.limits = self.plan.waiting.limits.saturating_add(1);
        }
        Step::UnderWay
    }

    /// The node to fetch from: the one that sends to the fewest nodes, then the least busy one. A
    /// source that has just failed is taken only if it is the only one. Otherwise a bad source that
    /// is always idle would always win.
    fn source(&self, row: &Row, failed: Option<NodeId>) -> Option<NodeId> {
        let fresh = row.cells().iter().filter(|cell| cell.is_fresh());
        let storage_nodes =
            fresh.filter_map(|cell| self.catalog.storage_nodes.get(cell.storage_node()));
        let nodes = storage_nodes
            .filter(|storage_node| !storage_node.lost)
            .map(|storage_node| storage_node.node);
        let has_others = nodes.clone().any(|node| Some(node) != failed);
        let nodes = nodes.filter(|node| !has_others || Some(*node) != failed);
        let load = |node| {
            let sending = self.sending.get(&node).copied().unwrap_or_default();
            let load = self.views.get(&node).map_or(0, |view| view.load);
            (sending, load, node)
        };
        let allowed = |(sending, _, _): &(u32, u32, NodeId)| *sending < self.limits.per_node;
        nodes
            .map(load)
            .filter(allowed)
            .min()
            .map(|(_, _, node)| node)
    }
}
