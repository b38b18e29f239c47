//! The leader's work on the copies of items. It plans repairs and moves, and orders nodes to carry
//! them out. It also records the results, and finds out which storage nodes are lost.
//!
//! Each step is bounded, so that a million items do not delay a failover. A plan looks at a limited
//! number of items and decides on few. The next plan continues where the last one stopped. While a
//! primary is being replaced, planning pauses for a moment.
//!
//! Each grant repeats all orders of its node. Nodes report the results, and the leader proposes
//! many results in one log entry.
//!
//! The log records only these results: that a copy was assigned, is up to date, or was deleted.
//! When a copy is replaced, the new copy is up to date before the old one is removed. A copy is
//! first marked as dropped, so that no more readers are sent to it, and the catalog forgets it when
//! its node reports the deletion. That mark is final: the copy is deleted even if all other copies
//! are lost before its node gets the order.
//!
//! A fetch that is running continues through later writes, and the node catches up afterwards. If a
//! fetch fails, the next one uses another source.

mod deferred;
mod orders;
mod progress;
mod results;
mod scrub;
mod verify;

pub use progress::{CopiesProgress, RebalanceProgress, RepairProgress, VerifyProgress};

use super::Context;
use super::cluster::{Cluster, MemberState};
use super::effects::{CopiesProposal, Effects, Proposal};
use crate::copies::rebalance::rebalance;
use crate::copies::repair::{self, Cursor, Limits, NodeCondition, RepairPlan};
use crate::copies::{
    Attempts, Catalog, CopiesCommand, CopyOrder, ITEMS_PER_REQUEST_MAX, ItemId, OneCopy, OrderKind,
    Rebalance, RebalanceStep, StorageNodeState,
};
use crate::failover::Presence;
use crate::failover::controller::times::{IDLE_PLAN_EVERY, PLAN_EVERY};
use crate::records::{CopiesPolicy, Health, Lifecycle, Scope};
use crate::state::{Command, Outcome};
use crate::values::{Moment, NodeId, ServiceName};
use deferred::Deferred;
use orders::Orders;
use progress::Tally;
use std::collections::{BTreeMap, BTreeSet};
use verify::Verification;

/// Most items that one plan looks at.
const LOOK: u32 = 2_048;
/// Most transfers at a time in the whole cluster.
const TRANSFERS_MAX: u32 = 1_024;
/// The maximum number of copies that one plan assigns or orders nodes to fetch. A larger plan would
/// delay a failover, whose promotion queues behind the plan's log entries.
const PER_PLAN: u32 = 256;
/// Most unfinished moves of a rebalance.
const MOVES_MAX: u64 = 512;
/// Most decisions in one log entry.
const PER_ENTRY: usize = 1_024;
/// Most orders to delete copies that one node has at a time.
const DELETES_PER_NODE: usize = 128;
/// A node with this many fetches gets no order to search for lost data.
const SALVAGES_PER_NODE: usize = 64;

/// The state machines of all services that store copies.
#[derive(Debug, Clone, Default)]
pub(crate) struct Copies {
    services: BTreeMap<ServiceName, CopiesState>,
    deferred: Deferred,
}

/// The leader's in-memory state for the copies of one service. A new leader begins with an empty
/// one and sends the orders again. Nodes that already work on an order continue.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopiesState {
    attempts: Attempts,
    orders: Orders,
    cursor: Cursor,
    /// Since when this leader has known that a node is lost.
    lost_at: BTreeMap<NodeId, Moment>,
    /// Storage nodes for which the leader has proposed a change that has no outcome yet.
    turning: BTreeSet<NodeId>,
    /// How many proposals of plans have no outcome yet.
    outstanding: u32,
    due: Moment,
    results: results::Results,
    /// Nodes whose orders have changed, and that need a new grant.
    news: BTreeSet<NodeId>,
    plan: RepairPlan,
    tally: Tally,
    moves: Moves,
    verification: Option<Verification>,
    scrub: scrub::Scrub,
}

/// The progress of a rebalance.
#[derive(Debug, Clone, Default)]
struct Moves {
    from: Option<ItemId>,
    looked: u64,
    found: u64,
    bytes: u64,
    /// Whether this round over all items found something to move.
    found_any: bool,
}

impl Copies {
    /// Returns whether copies may work in this tick. `changing` says that a primary is being
    /// replaced, which goes first.
    pub fn begin_tick(&mut self, ctx: Context<'_>, cluster: &Cluster, changing: bool) -> bool {
        if !cluster.lease.may_grant(ctx) || self.deferred.waits(ctx.now, changing) {
            return false;
        }
        self.services
            .retain(|service, _| ctx.state.catalog(service).is_some());
        true
    }

    /// Handles a member's reports on its orders.
    pub fn on_heartbeat(&mut self, ctx: Context<'_>, known: &MemberState, effects: &mut Effects) {
        for status in &known.beat.statuses {
            if let Some(storage_node) = &status.storage_node
                && let Some(catalog) = ctx.state.catalog(&status.service)
                && let Some(state) = self.get_mut(&status.service)
            {
                state.hear(ctx, catalog, known.member.node, storage_node, effects);
            }
        }
    }

    pub fn get(&self, service: &ServiceName) -> Option<&CopiesState> {
        self.services.get(service)
    }

    pub fn get_mut(&mut self, service: &ServiceName) -> Option<&mut CopiesState> {
        self.services.get_mut(service)
    }

    pub fn entry(&mut self, service: &ServiceName) -> &mut CopiesState {
        self.services.entry(service.clone()).or_default()
    }
}

impl CopiesState {
    /// Does the work that is due. Usually there is none. Returns the nodes whose orders have
    /// changed.
    pub fn step(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        service: &ServiceName,
        catalog: &Catalog,
        effects: &mut Effects,
    ) -> BTreeSet<NodeId> {
        self.update_storage_node_health(ctx, cluster, service, catalog, effects);
        for (purpose, what) in self.results.flush() {
            propose(service, purpose, what, effects);
        }
        if ctx.now >= self.due && self.outstanding == 0 {
            self.make_plan(ctx, cluster, service, catalog, effects);
        }
        self.news.retain(|node| cluster.heard(ctx, *node).is_some());
        std::mem::take(&mut self.news)
    }

    /// The orders that a node's grant carries.
    pub fn orders_for(&self, node: NodeId) -> Vec<CopyOrder> {
        self.orders.for_node(node)
    }

    fn make_plan(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        service: &ServiceName,
        catalog: &Catalog,
        effects: &mut Effects,
    ) {
        let views = self.views(ctx, cluster, service, catalog);
        self.prune(ctx, catalog);
        let scopes = [Scope::Cluster, Scope::Service(service.clone())];
        let is_paused = scopes.iter().any(|scope| ctx.paused(scope).is_some());
        self.tally.paused = is_paused;
        if is_paused {
            self.due = ctx.now.after(IDLE_PLAN_EVERY);
            return self.give_up();
        }
        let limits = limits(catalog, self);
        let plan = repair::plan_on(
            catalog,
            &views,
            &limits,
            &self.attempts,
            ctx.now,
            &mut self.cursor,
        );
        let mut decided = self.take_plan(ctx, service, catalog, &plan);
        if catalog
            .storage_nodes()
            .any(|storage_node| may_have_other_data(cluster, service, storage_node))
        {
            decided.retain(|command| !matches!(command, CopiesCommand::Drop(_)));
        }
        let is_idle = decided.is_empty() && plan.transfer.is_empty();
        if let Some(rebalance) = ctx.state.rebalance(service)
            && !rebalance.paused
            && plan.assign.is_empty()
        {
            decided.extend(self.move_on(catalog, &views, &limits));
        }
        self.verify_on(ctx, catalog);
        if !self.is_verifying() {
            self.scrub
                .step(ctx, catalog, &mut self.orders, &mut self.news);
        }
        self.plan = plan;
        let every = if is_idle && decided.is_empty() && !self.is_verifying() {
            IDLE_PLAN_EVERY
        } else {
            PLAN_EVERY
        };
        self.due = ctx.now.after(every);
        for what in decided {
            self.outstanding = self.outstanding.saturating_add(1);
            propose(service, CopiesProposal::Plan, what, effects);
        }
    }

    pub fn on_outcome(
        &mut self,
        ctx: Context<'_>,
        purpose: CopiesProposal,
        outcome: Option<Outcome>,
    ) {
        match purpose {
            CopiesProposal::Plan => {
                self.outstanding = self.outstanding.saturating_sub(1);
                self.due = Moment(0);
            }
            CopiesProposal::StorageNodes(nodes) => {
                for node in nodes {
                    self.turning.remove(&node);
                }
                self.due = Moment(0);
            }
            CopiesProposal::Results(keys) => {
                let answers = match outcome {
                    Some(Outcome::Answered { answers, .. }) => Some(answers),
                    Some(Outcome::Done(_) | Outcome::Rejected(_)) | None => None,
                };
                self.decided(ctx, keys, answers);
            }
        }
    }

    /// Turns a plan into orders for nodes, and returns the commands to propose.
    fn take_plan(
        &mut self,
        ctx: Context<'_>,
        service: &ServiceName,
        catalog: &Catalog,
        plan: &RepairPlan,
    ) -> Vec<CopiesCommand> {
        for transfer in &plan.transfer {
            let source = ctx.state.instance(service, transfer.from);
            let Some(source) = source.map(|source| source.endpoint.clone()) else {
                continue;
            };
            if let Some(name) = catalog.name(transfer.item)
                && !self.orders.must_wait(transfer.to, OrderKind::Fetch, &name)
            {
                self.attempts.started(transfer);
                self.orders.fetch(ctx.now, name, transfer, source);
                self.news.insert(transfer.to);
            }
        }
        for copy in &plan.salvage {
            if self.orders.count(copy.to, OrderKind::Fetch) < SALVAGES_PER_NODE
                && let Some(name) = catalog.name(copy.item)
                && self.orders.salvage(ctx.now, name, copy)
            {
                self.news.insert(copy.to);
            }
        }
        for gone in &plan.delete {
            let of_node = self.orders.deletes(gone.to);
            if let Some(name) = catalog
                .name(gone.item)
                .filter(|_| of_node < DELETES_PER_NODE)
            {
                let version = catalog.version(gone.item);
                if self.orders.delete(ctx.now, name, gone, version) {
                    self.news.insert(gone.to);
                }
            }
        }
        let copies = |of: &[repair::Assign]| -> Vec<OneCopy> {
            let copy = |one: &repair::Assign| {
                let item = catalog.name(one.item)?;
                Some(OneCopy { item, node: one.to })
            };
            of.iter().filter_map(copy).collect()
        };
        let assign = copies(&plan.assign);
        let assign = assign.chunks(PER_ENTRY).map(<[OneCopy]>::to_vec);
        let drop = copies(&plan.drop);
        let drop = drop.chunks(PER_ENTRY).map(<[OneCopy]>::to_vec);
        let assign = assign.map(CopiesCommand::Assign);
        assign.chain(drop.map(CopiesCommand::Drop)).collect()
    }

    /// Finds the next moves of a rebalance. Ends the rebalance after a round that found nothing to
    /// move.
    fn move_on(
        &mut self,
        catalog: &Catalog,
        views: &BTreeMap<NodeId, repair::NodeCondition>,
        limits: &Limits,
    ) -> Vec<CopiesCommand> {
        let summary = catalog.summary();
        let room = MOVES_MAX.saturating_sub(summary.spare);
        let most = usize::try_from(room.min(limits.cluster.into())).unwrap_or_default();
        if most == 0 {
            return Vec::new();
        }
        let moves = rebalance(catalog, views, self.moves.from, LOOK, most);
        self.moves.from = moves.next;
        self.moves.looked = self.moves.looked.saturating_add(moves.looked);
        let found = u64::try_from(moves.assign.len()).unwrap_or(u64::MAX);
        self.moves.found = self.moves.found.saturating_add(found);
        self.moves.bytes = self.moves.bytes.saturating_add(moves.bytes);
        self.moves.found_any |= found > 0;
        if moves.next.is_none() {
            self.moves.looked = 0;
            let settled = !self.moves.found_any && summary.spare == 0;
            self.moves.found_any = summary.spare > 0;
            if settled && summary.under_replicated == 0 {
                self.moves = Moves::default();
                return vec![CopiesCommand::Rebalance(RebalanceStep::Stop)];
            }
        }
        let copy = |one: &repair::Assign| {
            let item = catalog.name(one.item)?;
            Some(OneCopy { item, node: one.to })
        };
        let all: Vec<OneCopy> = moves.assign.iter().filter_map(copy).collect();
        let parts = all.chunks(PER_ENTRY).map(<[OneCopy]>::to_vec);
        parts.map(CopiesCommand::Assign).collect()
    }

    /// Proposes the changes of all storage nodes. All losses and returns go into one log entry.
    fn update_storage_node_health(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        service: &ServiceName,
        catalog: &Catalog,
        effects: &mut Effects,
    ) {
        let (mut nodes, mut batch) = (Vec::new(), Vec::new());
        for storage_node in catalog.storage_nodes() {
            let node = storage_node.node();
            if !storage_node.is_lost() && self.lost_at.remove(&node).is_some() {
                self.scrub.restart(node);
            }
            let change = change_of(ctx, cluster, service, storage_node);
            if let Some(what) = change
                && self.turning.insert(node)
            {
                if matches!(what, CopiesCommand::Renew { .. }) {
                    propose(
                        service,
                        CopiesProposal::StorageNodes(vec![node]),
                        what,
                        effects,
                    );
                } else {
                    let service = service.clone();
                    batch.push(Command::Copies { service, what });
                    nodes.push(node);
                }
            }
        }
        if !batch.is_empty() {
            let purpose = Proposal::Copies(service.clone(), CopiesProposal::StorageNodes(nodes));
            effects.propose(purpose, Command::Batch(batch));
        }
    }

    /// What a plan must know about the nodes besides the catalog.
    fn views(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        service: &ServiceName,
        catalog: &Catalog,
    ) -> BTreeMap<NodeId, NodeCondition> {
        let mut views = BTreeMap::new();
        for storage_node in catalog.storage_nodes() {
            let node = storage_node.node();
            let known = cluster.members.get(node);
            let reported = known.and_then(|known| known.status(service)?.storage_node.as_ref());
            let lost_at = storage_node.is_lost().then(|| {
                let since = *self.lost_at.entry(node).or_insert(ctx.now);
                let record = ctx.state.nodes().get(&node);
                // A node in maintenance will come back, so its copies need no replacement. Its
                // repair grace never expires.
                match record.map(|record| record.lifecycle) {
                    Some(Lifecycle::Maintenance) => ctx.now,
                    Some(
                        Lifecycle::Joining
                        | Lifecycle::Active
                        | Lifecycle::Draining
                        | Lifecycle::Patching
                        | Lifecycle::Returning
                        | Lifecycle::Removed,
                    )
                    | None => since,
                }
            });
            let view = NodeCondition {
                free: reported.and_then(|reported| reported.free),
                load: reported.map_or(0, |reported| reported.load),
                lost_at,
            };
            views.insert(node, view);
        }
        views
    }

    pub(in crate::failover::controller) fn orders_of(&self, kind: OrderKind) -> usize {
        let orders = self.orders.iter();
        orders.filter(|(_, key, _)| key.kind == kind).count()
    }

    pub(in crate::failover::controller) fn progress(
        &self,
        now: Moment,
        catalog: &Catalog,
        rebalance: Option<&Rebalance>,
    ) -> CopiesProgress {
        let summary = catalog.summary();
        let rate = self.tally.rate_at(now);
        let running = u64::try_from(self.attempts.running()).unwrap_or(u64::MAX);
        let repair = RepairProgress {
            items: summary.under_replicated,
            bytes: summary.missing_bytes,
            running,
            done: self.tally.done,
            done_bytes: self.tally.done_bytes,
            bytes_per_second: rate,
            seconds: summary.missing_bytes.checked_div(rate),
            failed: self.tally.failed,
            waiting: self.plan.waiting,
            paused: self.tally.paused,
        };
        let of_rebalance = |rebalance: &Rebalance| RebalanceProgress {
            paused: rebalance.paused,
            looked: self.moves.looked.min(summary.items),
            total: summary.items,
            moves: self.moves.found,
            bytes: self.moves.bytes,
        };
        let verify = self
            .verification
            .as_ref()
            .map(|verification| VerifyProgress {
                running: verification.running,
                copies: verification.copies,
                compared: verification.compared,
                differ: verification.differ,
                unread: verification.unread,
                differing: verification.differing.clone(),
            });
        CopiesProgress {
            repair,
            rebalance: rebalance.map(of_rebalance),
            verify,
        }
    }
}

fn propose(
    service: &ServiceName,
    purpose: CopiesProposal,
    what: CopiesCommand,
    effects: &mut Effects,
) {
    let purpose = Proposal::Copies(service.clone(), purpose);
    let service = service.clone();
    effects.propose(purpose, Command::Copies { service, what });
}

fn limits(catalog: &Catalog, state: &CopiesState) -> Limits {
    let policy: &CopiesPolicy = catalog.policy();
    let storage_nodes = u32::try_from(catalog.storage_nodes().count()).unwrap_or(u32::MAX);
    let cluster = policy.transfers_per_node.saturating_mul(storage_nodes);
    let most = state.attempts.under_way().saturating_add(PER_PLAN);
    let urgent = u8::try_from(policy.write_min).unwrap_or(u8::MAX);
    Limits {
        per_node: policy.transfers_per_node,
        cluster: cluster.min(TRANSFERS_MAX).min(most),
        look: LOOK,
        grace: policy.repair_grace_ms,
        urgent_below: urgent.max(2),
        bytes_per_second: state.tally.rate(),
        ..Limits::default()
    }
}

const _: () = assert!(PER_ENTRY <= ITEMS_PER_REQUEST_MAX);

/// Whether a storage node's agent is heard, but does not name the data that the catalog knows. The
/// storage node's disk may have been replaced, so no other copy may be dropped in favour of its
/// copies.
fn may_have_other_data(
    cluster: &Cluster,
    service: &ServiceName,
    storage_node: &StorageNodeState,
) -> bool {
    let known = cluster.members.get(storage_node.node());
    let status = known.and_then(|known| known.status(service));
    let directory = status.map(|status| {
        status
            .storage_node
            .as_ref()
            .map(|reported| reported.directory)
    });
    !storage_node.is_lost()
        && storage_node.directory() != 0
        && directory.is_some_and(|directory| directory != Some(storage_node.directory()))
}

/// The command for a storage node that is lost, is back, or has other data. None if nothing
/// changed.
fn change_of(
    ctx: Context<'_>,
    cluster: &Cluster,
    service: &ServiceName,
    storage_node: &StorageNodeState,
) -> Option<CopiesCommand> {
    let node = ctx.state.nodes().get(&storage_node.node())?;
    let known = cluster.members.get(node.id);
    let status = known.and_then(|known| known.status(service));
    let reported = status.and_then(|status| status.storage_node.as_ref());
    let directory = reported.map_or(0, |reported| reported.directory);
    let member = node.member();
    let silent = is_silent(ctx, cluster, service, node.id);
    if directory != 0 && directory != storage_node.directory() && !silent {
        return Some(CopiesCommand::Renew { member, directory });
    }
    let gone = status.is_some_and(|status| {
        status.presence == Presence::Exited || status.report.health == Health::Failing
    });
    let runs = status.is_some_and(|status| status.presence == Presence::Running);
    match (storage_node.is_lost(), silent || gone) {
        (false, true) => Some(CopiesCommand::Lose { member }),
        (true, false) if runs => Some(CopiesCommand::Regain { member }),
        (true | false, _) => None,
    }
}

/// Whether a storage node has been silent for its lease. Silence counts only while this leader has
/// a quorum and hears a majority of the servers. A node without an agent is left alone.
fn is_silent(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName, node: NodeId) -> bool {
    let known = cluster.members.get(node);
    let instance = ctx.state.instance(service, node);
    // An agent reports a role for a healthy storage node. An operator reports none.
    let by_agent = instance.filter(|instance| {
        instance.report.role.is_some() || instance.report.health != Health::Healthy
    });
    let has_agent = known.is_some() || by_agent.is_some_and(|instance| instance.reported_in.0 > 0);
    has_agent && cluster.lease.may_judge(ctx) && cluster.lease.is_overdue(ctx, node, known)
}
