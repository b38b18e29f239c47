//! The orders of each node, as its grants carry them, and their progress.

use crate::copies::repair::{Assign, Transfer};
use crate::copies::{CopyOrder, ItemId, ItemName, OrderKind, OrderReport, Source};
use crate::failover::controller::effects::OrderKey;
use crate::failover::controller::times::{DELETE_AGAIN_AFTER, ORDER_STUCK_AFTER};
use crate::values::limits::ORDERS_PER_GRANT_MAX;
use crate::values::{Endpoint, Moment, NodeId};
use std::collections::BTreeMap;

/// The state of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The node's grants carry the order, and the leader waits for the result.
    Open,
    /// The leader has proposed the result.
    Confirming,
    /// The order failed. Grants omit it until this moment.
    Resting(Moment),
}

/// An order and its progress.
#[derive(Debug, Clone)]
pub(super) struct Ordered {
    pub(super) order: CopyOrder,
    pub(super) id: ItemId,
    pub(super) stage: Stage,
    /// None until the node has begun.
    pub(super) moved: Option<u64>,
    /// When the order was given, or last made progress.
    pub(super) moved_at: Moment,
}

/// The orders of all nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct Orders(BTreeMap<NodeId, BTreeMap<OrderKey, Ordered>>);

impl Orders {
    /// The orders for a node's next grant.
    pub(super) fn for_node(&self, node: NodeId) -> Vec<CopyOrder> {
        let of_node = self.0.get(&node).into_iter().flat_map(BTreeMap::values);
        let reported = of_node.filter(|ordered| !matches!(ordered.stage, Stage::Resting(_)));
        let reported = reported.map(|ordered| ordered.order.clone());
        reported.take(ORDERS_PER_GRANT_MAX).collect()
    }

    /// The order that a node's report answers.
    pub(super) fn answered(
        &self,
        node: NodeId,
        report: &OrderReport,
    ) -> Option<(OrderKey, Ordered)> {
        [report.kind, OrderKind::Fetch]
            .into_iter()
            .find_map(|kind| {
                let item = report.item.clone();
                let key = OrderKey { kind, item };
                let ordered = self.0.get(&node)?.get(&key)?;
                let is_same =
                    (ordered.order.kind, ordered.order.version) == (report.kind, report.version);
                is_same.then(|| (key, ordered.clone()))
            })
    }

    pub(super) fn get_mut(&mut self, node: NodeId, key: &OrderKey) -> Option<&mut Ordered> {
        self.0.get_mut(&node)?.get_mut(key)
    }

    pub(super) fn remove(&mut self, node: NodeId, key: &OrderKey) -> Option<Ordered> {
        let of_node = self.0.get_mut(&node)?;
        let ordered = of_node.remove(key);
        if of_node.is_empty() {
            self.0.remove(&node);
        }
        ordered
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &OrderKey, &Ordered)> {
        let nodes = self.0.iter();
        nodes.flat_map(|(node, of)| of.iter().map(|(key, ordered)| (*node, key, ordered)))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Ordered> {
        self.0.values_mut().flat_map(BTreeMap::values_mut)
    }

    /// Notes progress of a node. Its orders that wait in a queue behind the running ones are not
    /// stuck.
    pub(super) fn queue_moved(&mut self, node: NodeId, now: Moment) {
        let of_node = self
            .0
            .get_mut(&node)
            .into_iter()
            .flat_map(BTreeMap::values_mut);
        of_node
            .filter(|ordered| ordered.moved.is_none())
            .for_each(|ordered| ordered.moved_at = now);
    }

    /// How many orders of a kind a node has.
    pub(super) fn count(&self, node: NodeId, kind: OrderKind) -> usize {
        let of_node = self.0.get(&node).into_iter().flat_map(BTreeMap::keys);
        of_node.filter(|key| key.kind == kind).count()
    }

    pub(super) fn deletes(&self, node: NodeId) -> usize {
        self.count(node, OrderKind::Drop)
    }

    /// Whether an order of this kind must wait for the end of one that it would undo.
    ///
    /// A node repeats its result for as long as it has an order. If it deleted a copy while the
    /// result of the fetch is still being committed, that old result could later make the catalog
    /// count a copy that is gone.
    pub(super) fn must_wait(&self, node: NodeId, kind: OrderKind, item: &ItemName) -> bool {
        let opposite = match kind {
            OrderKind::Fetch => OrderKind::Drop,
            OrderKind::Drop => OrderKind::Fetch,
            OrderKind::Verify => return false,
        };
        let key = OrderKey {
            kind: opposite,
            item: item.clone(),
        };
        self.0
            .get(&node)
            .is_some_and(|orders| orders.contains_key(&key))
    }

    pub(super) fn fetch(&mut self, now: Moment, name: ItemName, of: &Transfer, from: Endpoint) {
        let order = CopyOrder {
            kind: OrderKind::Fetch,
            item: name,
            version: of.version,
            checksum: of.checksum,
            size: of.bytes,
            from: Some(Source {
                node: of.from,
                endpoint: from,
            }),
        };
        self.give(now, of.to, of.item, OrderKind::Fetch, order);
    }

    /// Orders a node to read a copy that it may have. The leader treats the result as that of a
    /// fetch: the copy becomes fresh if version and checksum match. Returns whether the order is
    /// new.
    pub(super) fn salvage(&mut self, now: Moment, name: ItemName, of: &Transfer) -> bool {
        let order = CopyOrder {
            checksum: of.checksum,
            ..bare(OrderKind::Verify, name, of.version)
        };
        self.give(now, of.to, of.item, OrderKind::Fetch, order)
    }

    /// Orders a node to delete a copy. Returns whether the order is new.
    pub(super) fn delete(
        &mut self,
        now: Moment,
        name: ItemName,
        of: &Assign,
        version: u64,
    ) -> bool {
        let order = bare(OrderKind::Drop, name, version);
        self.give(now, of.to, of.item, order.kind, order)
    }

    pub(super) fn verify(
        &mut self,
        now: Moment,
        node: NodeId,
        id: ItemId,
        name: ItemName,
        version: u64,
    ) -> bool {
        let order = bare(OrderKind::Verify, name, version);
        self.give(now, node, id, order.kind, order)
    }

    /// Files the order under `kind`, which decides what the leader does with the result.
    fn give(
        &mut self,
        now: Moment,
        to: NodeId,
        id: ItemId,
        kind: OrderKind,
        order: CopyOrder,
    ) -> bool {
        if self.must_wait(to, kind, &order.item) {
            return false;
        }
        let item = order.item.clone();
        let of_node = self.0.entry(to).or_default();
        let key = OrderKey { kind, item };
        let known = of_node.get(&key);
        if known.is_some_and(|known| {
            (known.order.kind, known.order.version, known.id) == (order.kind, order.version, id)
        }) {
            return false;
        }
        let ordered = Ordered {
            order,
            id,
            stage: Stage::Open,
            moved: None,
            moved_at: now,
        };
        of_node.insert(key, ordered);
        true
    }
}

fn bare(kind: OrderKind, item: ItemName, version: u64) -> CopyOrder {
    CopyOrder {
        kind,
        item,
        version,
        checksum: None,
        size: 0,
        from: None,
    }
}

impl Ordered {
    /// Whether the order has made no progress for too long.
    pub(super) fn is_stuck(&self, now: Moment) -> bool {
        self.stage == Stage::Open && now.since(self.moved_at) >= ORDER_STUCK_AFTER
    }

    /// Leaves a failed order out of the grants for a while.
    pub(super) fn rest(&mut self, now: Moment) {
        self.stage = Stage::Resting(now.after(DELETE_AGAIN_AFTER));
    }

    /// Opens the order again once its pause is over. Returns whether it did.
    pub(super) fn wake(&mut self, now: Moment) -> bool {
        let over = matches!(self.stage, Stage::Resting(until) if until <= now);
        if over {
            (self.stage, self.moved, self.moved_at) = (Stage::Open, None, now);
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_never_to_fetch_and_to_delete_the_same_item() {
        use OrderKind::{Drop, Fetch};
        for (first, second) in [(Fetch, Drop), (Drop, Fetch)] {
            let mut orders = Orders::default();
            let mut give = |node, kind| {
                let order = bare(kind, ItemName::new("repository").unwrap(), 1);
                orders.give(Moment(0), NodeId(node), ItemId(0), kind, order)
            };
            assert!(give(1, first));
            assert!(!give(1, second), "{second:?} after {first:?}");
            assert!(give(2, second), "another node is not affected");
        }
    }
}
