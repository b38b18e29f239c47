//! Verification: nodes read their copies and report the checksums, a bounded number at a time.

use super::CopiesState;
use super::orders::Orders;
use crate::copies::{
    Accepted, Catalog, CopiesRefusal, CopyState, ITEMS_PER_REQUEST_MAX, Item, ItemName, OrderKind,
};
use crate::failover::controller::Context;
use crate::failover::controller::effects::OrderKey;
use crate::values::NodeId;
use std::collections::{BTreeSet, VecDeque};

/// Most copies that one node reads at a time.
const READS_PER_NODE: usize = 16;
/// Most items looked at in one step.
const LOOK: usize = 512;
/// Most differing copies that the result names.
const NAMED_MAX: usize = 100;

/// The verification that runs, or the last one.
#[derive(Debug, Clone)]
pub(super) struct Verification {
    /// The items that are left to verify. None means all items.
    named: Option<VecDeque<ItemName>>,
    after: Option<ItemName>,
    pub(super) running: bool,
    /// Whether the leader has ordered a read of every copy.
    ordered: bool,
    pub(super) copies: u64,
    pub(super) compared: u64,
    pub(super) differ: u64,
    pub(super) unread: u64,
    pub(super) differing: Vec<(ItemName, NodeId, String)>,
}

impl Verification {
    pub(super) fn unread(&mut self) {
        self.unread = self.unread.saturating_add(1);
    }

    /// Handles the log's answer to a checksum that a node reported.
    pub(super) fn compared(
        &mut self,
        node: NodeId,
        item: &ItemName,
        answer: Result<Accepted, CopiesRefusal>,
    ) {
        match answer {
            Ok(_) => self.compared = self.compared.saturating_add(1),
            Err(why @ CopiesRefusal::ChecksumDiffers { .. }) => {
                self.compared = self.compared.saturating_add(1);
                self.differ = self.differ.saturating_add(1);
                if self.differing.len() < NAMED_MAX {
                    self.differing.push((item.clone(), node, why.to_string()));
                }
            }
            // The item was overwritten or removed in the meantime.
            Err(_) => self.unread(),
        }
    }
}

impl CopiesState {
    /// Starts a verification in place of the last one. Returns about how many copies there are to
    /// read.
    pub(in crate::failover::controller) fn begin_verification(
        &mut self,
        catalog: &Catalog,
        items: Vec<ItemName>,
    ) -> u64 {
        let fresh = |item: &Item| {
            let copies = item.copies.iter();
            let fresh = copies.filter(|(_, state)| is_fresh(*state));
            u64::try_from(fresh.count()).unwrap_or(u64::MAX)
        };
        let copies = if items.is_empty() {
            catalog
                .storage_nodes()
                .map(|storage_node| storage_node.fresh().0)
                .sum()
        } else {
            let known = items
                .iter()
                .filter_map(|name| catalog.item(catalog.find(name)?));
            known.map(|item| fresh(&item)).sum()
        };
        // Reads that are under way would be counted too.
        self.end_verification();
        self.verification = Some(Verification {
            named: (!items.is_empty()).then(|| items.into()),
            after: None,
            running: true,
            ordered: false,
            copies,
            compared: 0,
            differ: 0,
            unread: 0,
            differing: Vec::new(),
        });
        self.due = crate::values::Moment(0);
        copies
    }

    pub(in crate::failover::controller) fn end_verification(&mut self) {
        if let Some(verification) = &mut self.verification {
            verification.running = false;
        }
        let reads = self
            .orders
            .iter()
            .filter(|(_, key, _)| key.kind == OrderKind::Verify);
        let reads: Vec<(NodeId, OrderKey)> =
            reads.map(|(node, key, _)| (node, key.clone())).collect();
        for (node, key) in reads {
            drop(self.orders.remove(node, &key));
            self.news.insert(node);
        }
    }

    pub(super) fn is_verifying(&self) -> bool {
        self.verification
            .as_ref()
            .is_some_and(|verification| verification.running)
    }

    /// Orders nodes to read the next copies.
    pub(super) fn verify_on(&mut self, ctx: Context<'_>, catalog: &Catalog) {
        let Some(verification) = self
            .verification
            .as_mut()
            .filter(|verification| verification.running)
        else {
            return;
        };
        let mut left = LOOK;
        while left > 0 && !verification.ordered {
            let Some(item) = verification.next(catalog) else {
                verification.ordered = true;
                break;
            };
            left = left.saturating_sub(1);
            if !verification.read(ctx, catalog, &item, &mut self.orders, &mut self.news) {
                break;
            }
            verification.pass(item.name);
        }
        let mut kinds = self.orders.iter().map(|(_, key, _)| key.kind);
        let reading = kinds.any(|kind| kind == OrderKind::Verify);
        verification.running = !verification.ordered || reading;
    }
}

impl Verification {
    /// Orders nodes to read all fresh copies of an item. Returns false if one of these nodes is at
    /// its limit of reads.
    fn read(
        &mut self,
        ctx: Context<'_>,
        catalog: &Catalog,
        item: &Item,
        orders: &mut Orders,
        news: &mut BTreeSet<NodeId>,
    ) -> bool {
        let lost = |node| {
            catalog
                .storage_node(node)
                .is_none_or(|storage_node| storage_node.is_lost())
        };
        let fresh = item.copies.iter().filter(|(_, state)| is_fresh(*state));
        let nodes: Vec<NodeId> = fresh.map(|(node, _)| *node).collect();
        let busy = |node: &NodeId| orders.count(*node, OrderKind::Verify) >= READS_PER_NODE;
        if nodes.iter().any(|node| !lost(*node) && busy(node)) {
            return false;
        }
        let Some(id) = catalog.find(&item.name) else {
            return true;
        };
        for node in nodes {
            if lost(node) || item.checksum.is_none() {
                self.unread();
                continue;
            }
            let name = item.name.clone();
            if orders.verify(ctx.now, node, id, name, item.version) {
                news.insert(node);
            }
        }
        true
    }

    /// The next item. Named items that do not exist are skipped.
    fn next(&mut self, catalog: &Catalog) -> Option<Item> {
        let Some(named) = &mut self.named else {
            return catalog.list(self.after.as_ref(), 1).pop();
        };
        loop {
            let name = named.front()?;
            if let Some(item) = catalog.find(name).and_then(|id| catalog.item(id)) {
                return Some(item);
            }
            named.pop_front();
        }
    }

    fn pass(&mut self, name: ItemName) {
        match &mut self.named {
            Some(named) => drop(named.pop_front()),
            None => self.after = Some(name),
        }
    }
}

fn is_fresh(state: CopyState) -> bool {
    matches!(state, CopyState::InSync | CopyState::Leaving)
}

const _: () = assert!(LOOK <= ITEMS_PER_REQUEST_MAX);
