//! Handles nodes' reports on their orders. A fetched copy counts only if the leader ordered it. Its
//! version and checksum must be exactly those of the order.

use super::orders::{Ordered, Stage};
use super::{CopiesState, PER_ENTRY};
use crate::copies::{
    Accepted, Catalog, Checked, CopiesCommand, CopiesRefusal, CopyState, OneCopy, OrderKind,
    OrderProgress, OrderReport, Reported, StorageNodeStatus, StoredCopy,
};
use crate::failover::controller::Context;
use crate::failover::controller::effects::{CopiesProposal, Effects, OrderKey};
use crate::failover::controller::times::LOG_ORDERS_EVERY;
use crate::failover::decision::Notice;
use crate::values::NodeId;

/// Results that the leader will propose, at most as many as fit into one log entry.
#[derive(Debug, Clone, Default)]
pub(super) struct Results {
    reported: Vec<Reported>,
    reports_of: Vec<(NodeId, OrderKey)>,
    dropped: Vec<OneCopy>,
    drops_of: Vec<(NodeId, OrderKey)>,
    checked: Vec<Checked>,
    checks_of: Vec<(NodeId, OrderKey)>,
}

impl Results {
    /// Removes all results, and returns them as commands to propose.
    pub(super) fn flush(&mut self) -> Vec<(CopiesProposal, CopiesCommand)> {
        let mut all = Vec::new();
        let take =
            |keys: &mut Vec<(NodeId, OrderKey)>| CopiesProposal::Results(std::mem::take(keys));
        if !self.reported.is_empty() {
            let items = std::mem::take(&mut self.reported);
            all.push((take(&mut self.reports_of), CopiesCommand::Report(items)));
        }
        if !self.dropped.is_empty() {
            let items = std::mem::take(&mut self.dropped);
            all.push((take(&mut self.drops_of), CopiesCommand::Dropped(items)));
        }
        if !self.checked.is_empty() {
            let items = std::mem::take(&mut self.checked);
            all.push((take(&mut self.checks_of), CopiesCommand::Verify(items)));
        }
        all
    }

    /// Whether the log entry has room for more. A node repeats each result that does not fit.
    fn has_room(&self) -> bool {
        let most = self.reported.len().max(self.dropped.len());
        most.max(self.checked.len()) < PER_ENTRY
    }
}

impl CopiesState {
    /// Handles a node's reports on its orders.
    pub(super) fn hear(
        &mut self,
        ctx: Context<'_>,
        catalog: &Catalog,
        node: NodeId,
        status: &StorageNodeStatus,
        effects: &mut Effects,
    ) {
        let mut has_moved = false;
        for report in &status.orders {
            let Some((key, ordered)) = self.orders.answered(node, report) else {
                if (report.kind, &report.progress) == (OrderKind::Verify, &OrderProgress::Missing) {
                    self.scrub.suspect_copy(catalog, node, &report.item);
                }
                self.claim(ctx, node, report, effects);
                continue;
            };
            if ordered.stage != Stage::Open || !self.results.has_room() {
                continue;
            }
            match &report.progress {
                OrderProgress::Waiting => {}
                OrderProgress::Moved(moved) => {
                    if let Some(open) = self.orders.get_mut(node, &key)
                        && open.moved != Some(*moved)
                    {
                        (open.moved, open.moved_at, has_moved) = (Some(*moved), ctx.now, true);
                    }
                }
                // The item was written during the fetch. The next plan lets the node catch up.
                OrderProgress::Stored(_) | OrderProgress::Missing | OrderProgress::Failed(_)
                    if key.kind == OrderKind::Fetch
                        && catalog.version(ordered.id) != ordered.order.version =>
                {
                    self.fetched(ctx, node, &key, false);
                    self.news.insert(node);
                    self.due = crate::values::Moment(0);
                }
                OrderProgress::Stored(stored) => {
                    self.stored(ctx, catalog, node, key, &ordered, stored)
                }
                OrderProgress::Missing => self.missing(ctx, node, key, &ordered),
                OrderProgress::Failed(why) => self.failed(ctx, node, key, &ordered, why, effects),
            }
        }
        if has_moved {
            self.orders.queue_moved(node, ctx.now);
        }
    }

    /// Logs a node's report on an order that the node does not have. The report is late, or the
    /// node has made it up.
    fn claim(&mut self, ctx: Context<'_>, node: NodeId, of: &OrderReport, effects: &mut Effects) {
        let says_done = matches!(of.progress, OrderProgress::Stored(_));
        let noted = self.tally.claimed_at;
        if says_done && noted.is_none_or(|at| ctx.now.since(at) >= LOG_ORDERS_EVERY) {
            self.tally.claimed_at = Some(ctx.now);
            let (item, version) = (of.item.clone(), of.version);
            effects.log(Notice::UnorderedCopy {
                node: ctx.name_of(node),
                item,
                version,
            });
        }
    }

    fn stored(
        &mut self,
        ctx: Context<'_>,
        catalog: &Catalog,
        node: NodeId,
        key: OrderKey,
        ordered: &Ordered,
        stored: &StoredCopy,
    ) {
        let order = &ordered.order;
        match key.kind {
            OrderKind::Fetch => {
                let exact = stored.version == order.version
                    && (order.checksum.is_none() || stored.checksum == order.checksum);
                if !exact {
                    return self.fetch_failed(ctx, node, &key);
                }
                self.results.reported.push(Reported {
                    item: key.item.clone(),
                    replaces: order.version,
                    version: order.version,
                    checksum: order.checksum,
                    size: 0,
                    storage_nodes: vec![node],
                    directories: Vec::new(),
                });
                self.results.reports_of.push((node, key.clone()));
                self.confirm(node, &key);
            }
            // A writer has stored a later version here and not reported it yet. The copy to delete
            // is gone.
            OrderKind::Drop if stored.version > order.version => {
                self.missing(ctx, node, key, ordered);
            }
            OrderKind::Drop => self.rest(ctx, node, &key),
            OrderKind::Verify => {
                let stands = catalog.find(&key.item) == Some(ordered.id)
                    && catalog.version(ordered.id) == order.version;
                // A later version alone does not help a reader: its write may never be reported.
                if !stands {
                    return self.unread(node, &key);
                }
                let found = stored.checksum.filter(|_| stored.version == order.version);
                if found.is_none() && stored.version == order.version {
                    return self.unread(node, &key);
                }
                if found.is_some()
                    && found == catalog.item(ordered.id).and_then(|item| item.checksum)
                {
                    // The catalog would not change, so the log needs no entry.
                    return self.compared(ctx, node, &key, Ok(Accepted::default()));
                }
                self.check(node, key, ordered, found);
            }
        }
    }

    fn missing(&mut self, ctx: Context<'_>, node: NodeId, key: OrderKey, ordered: &Ordered) {
        match key.kind {
            OrderKind::Fetch => self.fetch_failed(ctx, node, &key),
            OrderKind::Drop => {
                let item = key.item.clone();
                self.results.dropped.push(OneCopy { item, node });
                self.results.drops_of.push((node, key.clone()));
                self.confirm(node, &key);
            }
            OrderKind::Verify => self.check(node, key, ordered, None),
        }
    }

    fn check(
        &mut self,
        node: NodeId,
        key: OrderKey,
        ordered: &Ordered,
        found: Option<crate::copies::Checksum>,
    ) {
        self.results.checked.push(Checked {
            item: key.item.clone(),
            node,
            version: ordered.order.version,
            found,
        });
        self.results.checks_of.push((node, key.clone()));
        self.confirm(node, &key);
    }

    fn failed(
        &mut self,
        ctx: Context<'_>,
        node: NodeId,
        key: OrderKey,
        ordered: &Ordered,
        why: &str,
        effects: &mut Effects,
    ) {
        if self.tally.may_note(ctx.now, LOG_ORDERS_EVERY) {
            effects.log(Notice::OrderFailed {
                node: ctx.name_of(node),
                item: key.item.clone(),
                version: ordered.order.version,
                error: why.to_owned(),
            });
        }
        match key.kind {
            OrderKind::Fetch => self.fetch_failed(ctx, node, &key),
            OrderKind::Drop => self.rest(ctx, node, &key),
            OrderKind::Verify => self.unread(node, &key),
        }
    }

    fn confirm(&mut self, node: NodeId, key: &OrderKey) {
        if let Some(ordered) = self.orders.get_mut(node, key) {
            ordered.stage = Stage::Confirming;
        }
    }

    fn rest(&mut self, ctx: Context<'_>, node: NodeId, key: &OrderKey) {
        if let Some(ordered) = self.orders.get_mut(node, key) {
            ordered.rest(ctx.now);
            self.news.insert(node);
        }
    }

    /// Removes the order of a failed transfer. A later plan retries the transfer.
    pub(super) fn fetch_failed(&mut self, ctx: Context<'_>, node: NodeId, key: &OrderKey) {
        let Some(ordered) = self.orders.remove(node, key) else {
            return;
        };
        self.news.insert(node);
        // A search for lost data mostly finds nothing. It must not count as a failed transfer.
        if let Some(source) = &ordered.order.from {
            self.scrub.copies.insert((source.node, ordered.id));
            let limits = crate::copies::repair::Limits::default();
            self.attempts.failed(ordered.id, node, ctx.now, &limits);
            self.tally.failed = self.tally.failed.saturating_add(1);
        }
    }

    pub(super) fn unread(&mut self, node: NodeId, key: &OrderKey) {
        if self.orders.remove(node, key).is_some() {
            self.news.insert(node);
            if let Some(verification) = self
                .verification
                .as_mut()
                .filter(|verification| verification.running)
            {
                verification.unread();
            }
        }
    }

    /// Handles the log's answer to proposed results. If the outcome is unknown, the leader proposes
    /// the results again.
    pub(super) fn decided(
        &mut self,
        ctx: Context<'_>,
        keys: Vec<(NodeId, OrderKey)>,
        answers: Option<Vec<Result<Accepted, CopiesRefusal>>>,
    ) {
        let Some(answers) = answers else {
            for (node, key) in keys {
                if let Some(ordered) = self.orders.get_mut(node, &key) {
                    ordered.stage = Stage::Open;
                }
            }
            return;
        };
        for ((node, key), answer) in keys.into_iter().zip(answers) {
            self.news.insert(node);
            match key.kind {
                OrderKind::Fetch => self.fetched(ctx, node, &key, answer.is_ok()),
                OrderKind::Drop => drop(self.orders.remove(node, &key)),
                OrderKind::Verify => self.compared(ctx, node, &key, answer),
            }
        }
        self.due = crate::values::Moment(0);
    }

    fn compared(
        &mut self,
        ctx: Context<'_>,
        node: NodeId,
        key: &OrderKey,
        answer: Result<Accepted, CopiesRefusal>,
    ) {
        if self.orders.remove(node, key).is_none() {
            return;
        }
        self.news.insert(node);
        if matches!(answer, Err(CopiesRefusal::ChecksumDiffers { .. })) {
            self.scrub.suspect_storage_node(node);
        }
        match self
            .verification
            .as_mut()
            .filter(|verification| verification.running)
        {
            Some(verification) => {
                verification.compared(node, &key.item, answer);
                self.due = crate::values::Moment(0);
            }
            None => self.due = self.due.min(ctx.now.after(super::PLAN_EVERY)),
        }
    }

    fn fetched(&mut self, ctx: Context<'_>, node: NodeId, key: &OrderKey, counts: bool) {
        let Some(ordered) = self.orders.remove(node, key) else {
            return;
        };
        self.attempts.ended(ordered.id, node);
        if counts {
            self.tally.copied(ctx.now, ordered.order.size);
        }
    }

    /// Cancels orders that the catalog no longer needs, and orders that make no progress.
    pub(super) fn prune(&mut self, ctx: Context<'_>, catalog: &Catalog) {
        self.attempts
            .retain(|item, node| catalog.is_unfinished(item, node));
        // A search for lost data takes the place of a fetch of the same copy.
        let fetches = self
            .orders
            .iter()
            .filter(|(_, _, ordered)| ordered.order.from.is_some());
        self.attempts.keep_ordered(
            &fetches
                .map(|(node, _, ordered)| (ordered.id, node))
                .collect(),
        );
        let mut ended = Vec::new();
        for (node, key, ordered) in self.orders.iter() {
            let state = catalog.copy_state(ordered.id, &key.item, node);
            let present = catalog.version(ordered.id) == ordered.order.version;
            let source = ordered.order.from.as_ref().map(|from| from.node);
            let lost = |node| {
                catalog
                    .storage_node(node)
                    .is_none_or(|storage_node| storage_node.is_lost())
            };
            let wanted = match key.kind {
                OrderKind::Fetch => {
                    let open = matches!(state, Some(CopyState::Syncing | CopyState::Stale));
                    // A fetch that ended at each write would never end for a large and busy item.
                    open && (present || ordered.moved.is_some()) && !source.is_some_and(lost)
                }
                OrderKind::Drop => state == Some(CopyState::Dropping),
                OrderKind::Verify => {
                    present && matches!(state, Some(CopyState::InSync | CopyState::Leaving))
                }
            };
            if ordered.stage != Stage::Confirming
                && (!wanted || lost(node) || ordered.is_stuck(ctx.now))
            {
                ended.push((node, key.clone(), ordered.is_stuck(ctx.now)));
            }
        }
        for (node, key, stuck) in ended {
            match (key.kind, stuck) {
                (OrderKind::Fetch, true) => self.fetch_failed(ctx, node, &key),
                (OrderKind::Drop, true) => self.rest(ctx, node, &key),
                (OrderKind::Verify, _) => self.unread(node, &key),
                (OrderKind::Fetch | OrderKind::Drop, false) => {
                    if let Some(ordered) = self.orders.remove(node, &key) {
                        self.attempts.ended(ordered.id, node);
                        self.news.insert(node);
                    }
                }
            }
        }
        let woken = self
            .orders
            .iter_mut()
            .filter_map(|ordered| ordered.wake(ctx.now).then_some(()));
        if woken.count() > 0 {
            self.news.extend(
                catalog
                    .storage_nodes()
                    .map(crate::copies::StorageNodeState::node),
            );
        }
    }

    /// Cancels all orders, since an operator has paused automation.
    pub(super) fn give_up(&mut self) {
        let all: Vec<_> = self
            .orders
            .iter()
            .map(|(node, key, _)| (node, key.clone()))
            .collect();
        for (node, key) in all {
            if let Some(ordered) = self.orders.remove(node, &key) {
                self.attempts.ended(ordered.id, node);
                self.news.insert(node);
            }
        }
    }
}
