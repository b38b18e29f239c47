//! Has storage nodes read their copies in the background: all of them by schedule, and sooner those
//! that are suspect. A node's copies are suspect after its restart, after its absence, and after
//! the discovery of any bad copy on it.
//!
//! A new leader forgets the doubts. It takes its place in the schedule from the wall clock, so
//! elections do not keep the last items from being read.

use super::orders::Orders;
use crate::copies::{Catalog, CopyState, ItemId, ItemName, OrderKind};
use crate::failover::controller::Context;
use crate::failover::controller::times::IDLE_PLAN_EVERY;
use crate::values::{Incarnation, Millis, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Most copies that one node reads at a time. Its disk also serves clients and repair.
const READS_PER_NODE: usize = 2;
/// Most items that one step looks at, for the schedule and for each storage node suspect.
const LOOK: usize = 64;
/// Most single copies suspect. Beyond that, reports of storage nodes must be repeated.
const SUSPECTS_MAX: usize = 1_024;

#[derive(Debug, Clone, Default)]
pub(super) struct Scrub {
    /// The slot that the schedule reads next, and when the one before was due.
    schedule: Option<(u32, Moment)>,
    /// Storage nodes whose copies are all suspect, each with the slot to read next.
    storage_nodes: BTreeMap<NodeId, u32>,
    /// Single copies suspect.
    pub(super) copies: BTreeSet<(NodeId, ItemId)>,
    /// A storage node in another incarnation may have started from a snapshot of its disk.
    incarnations: BTreeMap<NodeId, Incarnation>,
}

impl Scrub {
    pub(super) fn suspect_copy(&mut self, catalog: &Catalog, node: NodeId, item: &ItemName) {
        if self.copies.len() < SUSPECTS_MAX {
            self.copies.extend(catalog.find(item).map(|id| (node, id)));
        }
    }

    /// One bad copy casts doubt on the others of its disk.
    pub(super) fn suspect_storage_node(&mut self, node: NodeId) {
        self.storage_nodes.entry(node).or_default();
    }

    /// Anything may have happened to the disk of a storage node that was away, also to the copies
    /// that were just read.
    pub(super) fn restart(&mut self, node: NodeId) {
        self.storage_nodes.insert(node, 0);
    }

    /// Gives the next orders, and adds their nodes to `news`.
    pub(super) fn step(
        &mut self,
        ctx: Context<'_>,
        catalog: &Catalog,
        orders: &mut Orders,
        news: &mut BTreeSet<NodeId>,
    ) {
        self.note_restarts(ctx, catalog);
        let mut reads = Reads {
            now: ctx.now,
            catalog,
            orders,
            news,
        };
        self.copies.retain(|(node, id)| !reads.order(*node, *id));
        self.storage_nodes.retain(|node, next| {
            for _ in 0..LOOK {
                match catalog.next_on(*node, *next) {
                    None => return false,
                    Some(id) if reads.order(*node, id) => *next = id.0.saturating_add(1),
                    Some(_) => break,
                }
            }
            true
        });
        self.follow_schedule(ctx, &mut reads);
    }

    fn note_restarts(&mut self, ctx: Context<'_>, catalog: &Catalog) {
        let nodes = catalog
            .storage_nodes()
            .filter_map(|storage_node| ctx.state.nodes().get(&storage_node.node()));
        let now = nodes.map(|node| (node.id, node.incarnation)).collect();
        for (node, before) in std::mem::replace(&mut self.incarnations, now) {
            if self.incarnations.get(&node) != Some(&before) {
                self.restart(node);
            }
        }
    }

    fn follow_schedule(&mut self, ctx: Context<'_>, reads: &mut Reads<'_>) {
        let (every, slots) = (
            reads.catalog.policy().verify_every_ms.0,
            reads.catalog.slots(),
        );
        let Some(pace) = every.checked_div(slots.into()).filter(|_| every > 0) else {
            return;
        };
        let pace = pace.max(1);
        let ago = |millis: u64| Moment(ctx.now.0.saturating_sub(millis.saturating_mul(1_000)));
        let (next, last) = self.schedule.get_or_insert_with(|| {
            let turns = ctx
                .wall
                .0
                .checked_div(pace)
                .and_then(|turns| turns.checked_rem(slots.into()));
            let next = turns
                .and_then(|turns| u32::try_from(turns).ok())
                .unwrap_or_default();
            (next, ago(ctx.wall.0.checked_rem(pace).unwrap_or_default()))
        });
        for _ in 0..LOOK {
            if ctx.now < last.after(Millis(pace)) {
                return;
            }
            let id = ItemId(*next);
            let copies = reads
                .catalog
                .item(id)
                .map(|item| item.copies)
                .unwrap_or_default();
            if copies.iter().any(|(node, _)| reads.is_busy(*node)) {
                return;
            }
            for (node, _) in copies {
                reads.order(node, id);
            }
            *next = next
                .saturating_add(1)
                .checked_rem(slots)
                .unwrap_or_default();
            // Without the bound, the storage nodes would make up for a long pause at full speed.
            *last = last.after(Millis(pace)).max(ago(IDLE_PLAN_EVERY.0));
        }
    }
}

struct Reads<'a> {
    now: Moment,
    catalog: &'a Catalog,
    orders: &'a mut Orders,
    news: &'a mut BTreeSet<NodeId>,
}

impl Reads<'_> {
    fn is_busy(&self, node: NodeId) -> bool {
        self.orders.count(node, OrderKind::Verify) >= READS_PER_NODE
    }

    /// Orders the node to read its copy, if that counts as fresh. Returns false if the node is
    /// busy.
    fn order(&mut self, node: NodeId, id: ItemId) -> bool {
        if self.is_busy(node) {
            return false;
        }
        let catalog = self.catalog;
        if let Some(name) = catalog.name(id)
            && let Some(CopyState::InSync | CopyState::Leaving) =
                catalog.copy_state(id, &name, node)
            && catalog
                .storage_node(node)
                .is_some_and(|storage_node| !storage_node.is_lost())
            && self
                .orders
                .verify(self.now, node, id, name, catalog.version(id))
        {
            self.news.insert(node);
        }
        true
    }
}
