//! Evaluates each replica, and keeps acknowledged writes from being stranded on one that must not
//! take over.
//!
//! An acknowledgement is useless if no failover can get the write from that replica, so the driver
//! says what such a replica can do instead (`AckControl`). In MySQL the replica stops being a
//! member, and follows as a *reader* that acknowledges nothing. Redis cannot do that, so there the
//! replica stays a member. If it alone has the latest writes after a failure, it becomes an
//! *interim primary*, which refuses all writes until another instance has caught up from it. A
//! switchover with the cause `caught_up` then moves the role there.
//!
//! A replica that needs a full copy becomes a reader in the same way, and its driver begins the
//! copy only then. So a repair never takes a replica that writes need, and blocks no failover.

use super::{View, observed::Observed};
use crate::failover::decision::{Replica, ReplicaState};
use crate::records::{AckControl, CopyNeed, OptOut, PassedOver};
use crate::values::{NodeId, Note};

pub(super) fn evaluate(view: &View<'_>, observed: &Observed, node: NodeId) -> Replica {
    let lag = observed.lags.of(view, node);
    let state = match view.status(node) {
        None => ReplicaState::Unknown,
        Some(status) if !status.linked => ReplicaState::Unlinked,
        Some(_) if is_reader(view, node) => ReplicaState::Reader,
        Some(_) if difference(view, node).is_some() => ReplicaState::Differs,
        Some(_) if lag.received >= Some(view.policy.max_lag()) => ReplicaState::Behind,
        // A standby has no data to offer, so it counts only while it could start its program.
        Some(status) if view.policy.stateless && !status.report.health.serves() => {
            ReplicaState::Syncing
        }
        Some(_) if view.assignment.in_sync.contains(&node) => ReplicaState::InSync,
        Some(_) => ReplicaState::Syncing,
    };
    let node = view.ctx.name_of(node);
    Replica { node, state, lag }
}

pub(crate) fn all(view: &View<'_>, observed: &Observed) -> Vec<Replica> {
    view.others()
        .map(|node| evaluate(view, observed, node))
        .collect()
}

/// Whether a replica would acknowledge a write in time, also under the next primary.
pub(crate) fn acknowledges(view: &View<'_>, observed: &Observed, node: NodeId) -> bool {
    let state = evaluate(view, observed, node).state;
    matches!(
        state,
        ReplicaState::InSync | ReplicaState::Syncing | ReplicaState::Differs
    )
}

/// In what a replica is known to differ from its primary. A silent one keeps what the log has.
pub(crate) fn difference<'a>(view: &'a View<'_>, node: NodeId) -> Option<&'a Note> {
    let heard = view.status(node).map(|status| &status.report);
    let report = heard.or_else(|| Some(&view.instance(node)?.report))?;
    report.facts.difference()
}

/// The setting by which an operator keeps an instance from becoming primary.
pub(crate) fn opt_out(view: &View<'_>, node: NodeId) -> Option<PassedOver> {
    match view.facts(node).and_then(|facts| facts.opt_out) {
        Some(OptOut::Delayed(by)) => Some(PassedOver::Delayed { by }),
        _ if view.instance(node)?.preference == 0 => Some(PassedOver::PreferenceZero),
        Some(OptOut::PriorityZero) => Some(PassedOver::PriorityZero),
        None => None,
    }
}

/// Whether a replica should follow without acknowledging, because it must not take over or needs a
/// full copy. It stays a member for as long as writes need it.
pub(crate) fn is_reader(view: &View<'_>, node: NodeId) -> bool {
    ack_control(view, node) == Some(AckControl::PerReplica)
        && (opt_out(view, node).is_some() || copy_need(view, node).is_some())
}

fn copy_need(view: &View<'_>, node: NodeId) -> Option<CopyNeed> {
    view.facts(node)?.needs_copy
}

/// Whether a running replica goes on acknowledging until the primary can do without it.
pub(super) fn waits_for_copy(view: &View<'_>, node: NodeId) -> bool {
    is_reader(view, node)
        && view.is_running(node)
        && copy_need(view, node) == Some(CopyNeed::Soon)
        && opt_out(view, node).is_none()
}

/// The readers that are still members. Those that wait for a copy, and acknowledge writes
/// meanwhile, go one at a time. Otherwise none of them would count as the replica that remains.
/// One that is `detached` keeps its turn, or both would be away until it has reconnected.
pub(super) fn leaving_readers(view: &View<'_>, detached: Option<NodeId>) -> Vec<NodeId> {
    let readers = view
        .assignment
        .acknowledgers()
        .filter(|node| is_reader(view, *node));
    let (waiting, mut leaving): (Vec<NodeId>, Vec<NodeId>) =
        readers.partition(|node| waits_for_copy(view, *node));
    let has_turn = detached.filter(|node| waiting.contains(node));
    leaving.extend(has_turn.or(waiting.first().copied()));
    leaving
}

/// Whether a member may begin its copy before the log has removed it, because no write depends on
/// it. `acks` is the number for which the primary waits.
pub(super) fn copies_as_member(view: &View<'_>, node: NodeId, acks: u32) -> bool {
    is_reader(view, node)
        && copy_need(view, node).is_some_and(|need| need == CopyNeed::ToFollow || acks == 0)
}

/// Whether the primary may go on alone while a replica leaves, because the service has no other
/// instance for which it would be worth waiting.
pub(super) fn has_no_substitute(view: &View<'_>) -> bool {
    view.policy.mode.goes_on_alone()
        && crate::values::count(view.others()) <= view.policy.wanted_acks()
}

pub(crate) fn ack_control(view: &View<'_>, node: NodeId) -> Option<AckControl> {
    view.facts(node)?.ack_control
}

/// Whether the primary only passes its data on. An operator can let it serve by undoing the setting
/// that forbids that.
pub(crate) fn has_interim_primary(view: &View<'_>) -> bool {
    let Some(primary) = view.primary_node().and_then(|node| view.instance(node)) else {
        return false;
    };
    // The facts of an instance that its agent cannot read say nothing.
    let facts = view.primary_status().map(|status| &status.report.facts);
    let is_allowed =
        facts.is_some_and(|facts| facts.ack_control.is_some() && facts.opt_out.is_none());
    let receipt = || view.ctx.state.receipt(view.name, view.assignment.epoch);
    !(is_allowed && primary.preference > 0)
        && receipt().is_some_and(|receipt| receipt.account.is_interim())
}

/// Whether a running instance is all that it is meant to be: the primary, a replica in sync, or a
/// linked reader. Before the first primary, nothing more is meant.
pub(in crate::failover::controller) fn has_its_place(view: &View<'_>, node: NodeId) -> bool {
    let is_member = view.assignment.in_sync.contains(&node)
        && (view.policy.stateless || view.has_logged_data(node));
    match view.primary_node() {
        None => true,
        Some(primary) if primary == node => view.is_confirmed(),
        Some(_) => view.is_linked(node) && (is_member || opt_out(view, node).is_some()),
    }
}
