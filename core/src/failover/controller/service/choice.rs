//! Chooses the next primary among the candidates, by the rules that apply at this moment.

use super::{View, candidates, observed::Observed};
use crate::failover::controller::times::CRASH_RECOVERY;
use crate::failover::decision::{Blocker, ProofGap};
use crate::failover::planner::failover::{FailoverDecision, FailoverInput, choose};
use crate::records::{Ground, Health, Permission};
use crate::values::NodeId;
use crate::values::limits::CONSIDERED_MAX;

/// Falls back on an [interim primary](super::replicas) if only that keeps the service from being
/// blocked.
pub(super) fn choose_or_interim(
    view: &View<'_>,
    input: &FailoverInput<'_>,
) -> Result<FailoverDecision, Blocker> {
    let decision = choose(input);
    let Err(Blocker::NotProven {
        gap: ProofGap::AheadButUnfit { .. },
        ..
    }) = &decision
    else {
        return decision;
    };
    if input.only.is_some() {
        return decision;
    }
    choose(&candidates::with_interim(view, input.clone())).or(decision)
}

/// Chooses without an operator. A storm withdraws the mode's permission to lose writes.
pub(crate) fn choose_automatically(
    view: &View<'_>,
    mut input: FailoverInput<'_>,
) -> Result<FailoverDecision, Blocker> {
    if input.only.is_some() {
        return choose_old_primary(input);
    }
    if view.is_storm() {
        input.permission = Permission::None;
    }
    let mut decision = choose_or_interim(view, &input);
    if let Err(Blocker::NotProven { storm, .. }) = &mut decision {
        *storm = view.is_storm() && view.policy.mode.permission() != Permission::None;
    }
    decision
}

/// Chooses while a restraint keeps the role where it is. Unlike an operator's choice, that permits
/// no loss which another instance could avoid.
fn choose_old_primary(input: FailoverInput<'_>) -> Result<FailoverDecision, Blocker> {
    let among_all = choose(&FailoverInput {
        only: None,
        ..input.clone()
    });
    match among_all {
        Ok(decision) if Some(decision.to) == input.only => Ok(decision),
        Ok(_) | Err(_) => choose(&FailoverInput {
            permission: Permission::None,
            ..input
        }),
    }
}

/// As [`choose_automatically`], for a primary that has failed.
///
/// After a power cut, the machines come back one by one, and the first may have the oldest data. So
/// a choice without a proof waits a while for those that may have more. The best survivor of a
/// cache waits for the absent copies that it does not cover. A permission waits for the members in
/// sync, unless one of them has kept its data.
pub(super) fn choose_after_failure(
    view: &View<'_>,
    observed: &Observed,
    input: FailoverInput<'_>,
) -> Result<FailoverDecision, Blocker> {
    let are_back = input.candidates.iter().filter(|other| other.is_back());
    let are_back = Vec::from_iter(are_back.map(|other| other.node));
    let decision = choose_automatically(view, input)?;
    let (best, in_sync) = (decision.to, &view.assignment.in_sync);
    let is_current = |node: &NodeId| in_sync.contains(node) && view.has_logged_data(*node);
    let others = match decision.completeness.ground() {
        Ground::Proof => Vec::new(),
        Ground::BestSurvivor => Vec::from_iter(decision.uncovered.iter().copied()),
        Ground::Permission if is_current(&best) || are_back.iter().any(is_current) => Vec::new(),
        Ground::Permission => Vec::from_iter(in_sync.iter().copied()),
    };
    let started = view
        .heard(best)
        .and_then(|known| known.running_since(view.name));
    let since = started.max(observed.failed_since).unwrap_or(view.now);
    let is_stale = !view.assignment.is_member(best);
    let longest_wait = |node: NodeId| match view.status(node) {
        Some(status) if status.report.health == Health::Starting => CRASH_RECOVERY,
        // MySQL opens its port only after its crash recovery.
        Some(status) if is_stale && !status.has_process() => CRASH_RECOVERY,
        Some(_) | None => view.ctx.automation().agent_grace,
    };
    let is_awaited = |node: &NodeId| {
        *node != best && !are_back.contains(node) && view.now.since(since) < longest_wait(*node)
    };
    let awaited = others.into_iter().filter(is_awaited);
    let awaited = view.names(awaited.take(CONSIDERED_MAX));
    if awaited.is_empty() {
        return Ok(decision);
    }
    Err(Blocker::MayHaveMore {
        service: view.name.clone(),
        best: view.ctx.name_of(best),
        awaited,
    })
}
