//! The conditions that block an automatic failover although the evidence is complete.
//!
//! A pause and a pin each block a failover, and so does a leader's lack of a quorum. Failovers that
//! follow each other closely come at ever longer intervals, and so do the starts of a program that
//! keeps crashing. After many nodes of one zone have been lost, the leader makes only those
//! failovers that provably lose nothing.

use super::choice::choose_automatically;
use super::flapping::anti_flap;
use super::observed::Observed;
use super::{View, candidates};
use crate::failover::controller::cluster::AgentEvidence;
use crate::failover::decision::Blocker;
use crate::records::{PinKind, Scope, Subject};
use crate::values::NodeId;

/// Whether an automatic failover may begin now.
pub(crate) fn check(view: &View<'_>) -> Result<(), Blocker> {
    if !view.may_grant() {
        return Err(Blocker::NoQuorum);
    }
    log_is_current(view)?;
    let scopes = [Scope::Cluster, Scope::Service(view.name.clone())];
    for scope in scopes
        .into_iter()
        .chain(view.primary_node().map(Scope::Node))
    {
        if let Some(reason) = view.ctx.paused(&scope).cloned() {
            let scope = Subject::of_scope(view.ctx.state, &scope);
            return Err(Blocker::Paused { scope, reason });
        }
    }
    if let Some(primary) = view.primary_node()
        && let Some(reason) = view.ctx.pinned(primary, PinKind::Up).cloned()
    {
        let node = view.ctx.name_of(primary);
        return Err(Blocker::PinnedUp { node, reason });
    }
    anti_flap(view)
}

/// Promise 1: the primary of a leaving service may have no agent any more, and take writes without
/// a lease or a replica.
pub(super) fn not_leaving(view: &View<'_>) -> Result<(), Blocker> {
    if !view.ctx.state.is_leaving(view.name) {
        return Ok(());
    }
    Err(Blocker::Paused {
        scope: Subject::of_scope(view.ctx.state, &Scope::Service(view.name.clone())),
        reason: crate::values::Note::truncated(crate::records::LEAVING),
    })
}

/// As [`check`], for a primary that has failed. Returns the only node that may take over, if there
/// is such a limit.
///
/// A pause, a pin and `anti_flap` keep the role where it is. So a primary that has restarted goes
/// on, if it has a ground of its own.
pub(crate) fn limit_after(view: &View<'_>, observed: &Observed) -> Result<Option<NodeId>, Blocker> {
    match check(view) {
        Err(
            held @ (Blocker::Paused { .. } | Blocker::PinnedUp { .. } | Blocker::AntiFlap { .. }),
        ) => {
            let mut input = candidates::from_heartbeats(view, observed);
            input.only = view.restarted_primary();
            let goes_on = input
                .only
                .and_then(|_| choose_automatically(view, input).ok());
            goes_on.map(|decision| Some(decision.to)).ok_or(held)
        }
        checked => checked.map(|()| None),
    }
}

/// Promises 1 and 11: an agent that has heard more than the log holds proves that the servers were
/// set back. A promotion would then give an epoch out twice, and the instances with the latest data
/// would overwrite them.
pub(crate) fn log_is_current(view: &View<'_>) -> Result<(), Blocker> {
    unless_deposed(view, later_epoch(view).and_then(|()| no_witness(view)))
}

/// The agents of a deposed leader know more than its log too. That shows a log which was set back
/// only while a quorum confirms this leader.
fn unless_deposed(view: &View<'_>, checked: Result<(), Blocker>) -> Result<(), Blocker> {
    match checked {
        Err(Blocker::LaterEpoch { .. } | Blocker::SetBack { .. })
            if !view.cluster.lease.has_quorum(view.ctx) =>
        {
            Err(Blocker::NotLeading)
        }
        checked => checked,
    }
}

/// As [`log_is_current`], for an operator who chooses the data and accepts any loss. The next epoch
/// must still be new.
pub(super) fn may_overrule(view: &View<'_>) -> Result<(), Blocker> {
    let next = view.ctx.state.epoch_after(view.assignment);
    let checked = match later_epoch(view) {
        Err(Blocker::LaterEpoch { heard, .. }) if heard < next => no_witness(view),
        checked => checked.and_then(|()| no_witness(view)),
    };
    unless_deposed(view, checked)
}

/// R6: fails if the agent of an instance proves that it has heard of more than this leader's log,
/// or if most of them say so.
pub(super) fn no_witness(view: &View<'_>) -> Result<(), Blocker> {
    // A restore on a node that this log has dropped must not cost a living service its failover.
    let is_dropped = |node| {
        let assignment = view.assignment;
        assignment.primary.is_some() && !view.policy.stateless && !assignment.is_member(node)
    };
    let mut unproven = 0_usize;
    for id in view.nodes() {
        let Some(evidence) = view.cluster.witnesses.of(id) else {
            continue;
        };
        let node = view.ctx.name_of(id);
        match evidence {
            AgentEvidence::OtherLeader | AgentEvidence::OtherLineage(_) if !is_dropped(id) => {
                return Err(Blocker::Superseded { node });
            }
            AgentEvidence::OtherLeader
            | AgentEvidence::OtherLineage(_)
            | AgentEvidence::Returned => {}
            AgentEvidence::SetBack(_) => return Err(Blocker::SetBack { node }),
            AgentEvidence::Unproven(_) => unproven = unproven.saturating_add(1),
        }
        if unproven > view.nodes().count() / 2 {
            return Err(Blocker::ClaimUnproven { node });
        }
    }
    Ok(())
}

/// Fails if an agent has seen a later epoch than the assignment's.
///
/// A claim without a signature must not stop a failover. It does stop a first primary, because the
/// agent may remember an earlier cluster with the same data.
pub(super) fn later_epoch(view: &View<'_>) -> Result<(), Blocker> {
    let own = view.assignment.epoch;
    let seen = view.members().filter_map(|known| {
        let (node, status) = (known.member.node, known.status(view.name)?);
        let epoch = match view.assignment.primary {
            Some(_) => view.signed_record(status)?.epoch,
            None => status.primary_state.epoch(),
        };
        view.ctx.state.believes(node).then_some((epoch, node))
    });
    match seen.max().filter(|(heard, _)| *heard > own) {
        None => Ok(()),
        Some((heard, node)) => {
            let node = view.ctx.name_of(node);
            Err(Blocker::LaterEpoch { node, heard, own })
        }
    }
}
