//! Decides whether a change of primary begins: after a failure, for a drain, or at an operator's
//! request.

use super::candidates::{self, Initiator};
use super::change::{Change, OpenRequest};
use super::choice::choose_after_failure;
use super::failed::Failed;
use super::failover::Failover;
use super::observed::Observed;
use super::switchover::Switchover;
use super::{Stage, View, assessment, first, flapping, left_behind, restraint};
use crate::failover::controller::OperatorRequest;
use crate::failover::controller::effects::Effects;
use crate::failover::controller::times::SWITCHOVER_TRIED;
use crate::failover::decision::{Blocker, Notice, ProofGap};
use crate::failover::planner::failover::choose;
use crate::records::{Cause, Discard, Evidence, NodeRef, Permission};
use crate::values::{Moment, NodeId};

/// Replaces a primary that has failed. `aborted_at` is the time of the latest cancelled switchover.
pub(super) fn on_failure(
    view: &View<'_>,
    observed: &Observed,
    failed: Failed,
    is_blocked: bool,
    aborted_at: Option<Moment>,
    effects: &mut Effects,
) -> Result<Stage, Blocker> {
    let Some(primary) = view.assignment.primary else {
        return Ok(Stage::Steady);
    };
    let cause = failed.cause;
    if cause == Cause::Exited && !matches!(failed.evidence[..], [Evidence::Resigned { .. }]) {
        flapping::crash_loop(view)?;
    }
    let only = restraint::limit_after(view, observed)?;
    // A failover that cannot succeed would detach every replica on each retry. It would also fence
    // a stuck primary that still holds its role, and cut its clients off. So the leader first does
    // a dry run on the latest reports.
    let still_holds = cause == Cause::Stuck && failed.fence.is_none();
    let expected = if is_blocked || cause == Cause::Stuck {
        dry_run(view, observed, only)
    } else {
        Ok(())
    };
    let may_cooperate = still_holds && !assessment::hangs(view);
    // A switchover loses nothing, so it need not wait for instances that may have more.
    let may_switch = may_cooperate && matches!(expected, Err(Blocker::MayHaveMore { .. }));
    if (is_blocked || still_holds) && !may_switch {
        expected.clone()?;
    }
    // A stuck primary that answers may still cooperate, and then a switchover loses no write.
    let tried = is_blocked && aborted_at.is_some_and(|at| view.now.since(at) < SWITCHOVER_TRIED);
    if may_cooperate
        && !tried
        && only.is_none()
        && let Ok(switchover) = Switchover::begin(view, None, cause, None, effects)
    {
        return Ok(Stage::Switchover(switchover));
    }
    // A stuck primary may only be slow, so a stale replica must wait for it. That comes before the
    // fence, because each fence would interrupt the primary and begin the wait anew.
    if cause == Cause::Stuck
        && let Err(blocker @ Blocker::MayHaveMore { .. }) = expected
    {
        return Err(blocker);
    }
    if !is_blocked && let Some(evidence) = failed.evidence.first().cloned() {
        let service = view.name.clone();
        effects.log(Notice::Failed {
            service,
            cause,
            evidence,
        });
    }
    // A grant in flight could let the primary serve again after it reported that it holds nothing.
    // So that report is no fence proof while such a lease may run.
    let same_incarnation = view.ctx.member(primary.node) == Some(primary);
    let may_serve = same_incarnation && view.now < observed.leases.until(primary);
    let change = Change::new(cause, primary, failed.base, None);
    Ok(Stage::Failover(Failover {
        fence: failed.fence.filter(|_| !may_serve),
        only,
        permission: match view.is_storm() && only.is_none() {
            true => Permission::None,
            false => view.policy.mode.permission(),
        },
        ..Failover::new(change, failed.evidence, view.now)
    }))
}

/// Whether a failover would find a successor, if the latest heartbeats answered its survey.
fn dry_run(view: &View<'_>, observed: &Observed, only: Option<NodeId>) -> Result<(), Blocker> {
    let mut input = candidates::from_heartbeats(view, observed);
    input.only = only;
    choose_after_failure(view, observed, input).map(drop)
}

/// Whether the primary hangs, and will be replaced before a new lease would end. Such a lease would
/// only delay the failover, because no fence can be confirmed. A primary that cannot be replaced
/// keeps its lease, so that its clients keep their connections if it recovers.
pub(super) fn is_replaced_within_lease(view: &View<'_>, observed: &Observed) -> bool {
    let Some(status) = view.primary_status().filter(|_| assessment::hangs(view)) else {
        return false;
    };
    let lasted = assessment::without_progress(view, observed, status);
    lasted.plus(view.primary_lease()) > view.stuck_after()
        && restraint::check(view).is_ok()
        && dry_run(view, observed, None).is_ok()
}

/// Begins what a service without a failure needs: its first primary, or a drain.
pub(super) fn if_due(
    view: &View<'_>,
    observed: &Observed,
    effects: &mut Effects,
) -> Result<Stage, Blocker> {
    if !view.policy.stateless || view.assignment.primary.is_some() {
        return if_draining(view, effects);
    }
    // A blocker would delay the first instance that comes. `explain` gives the reason all the same.
    let chosen = first::of_stateless(view, observed).ok();
    chosen.map_or(Ok(Stage::Steady), |to| {
        first::promote(view, Some(to), false, None, effects)
    })
}

/// Whether the primary's node is out of service, or is about to stop.
pub(super) fn must_hand_over(view: &View<'_>) -> bool {
    let nodes = view.ctx.state.nodes();
    let node = view.primary_node().and_then(|node| nodes.get(&node));
    let draining = node.is_some_and(|node| node.lifecycle.is_out_of_service());
    draining || view.primary().is_some_and(|known| known.beat.leaving)
}

/// Whether the primary must hand its role over, and an attempt to do so would begin a switchover
/// now.
pub(crate) fn can_hand_over(view: &View<'_>) -> bool {
    must_hand_over(view)
        && restraint::not_leaving(view).is_ok()
        && restraint::log_is_current(view).is_ok()
        && candidates::for_switchover(view, None, Initiator::Operator).is_ok_and(|to| {
            !can_ask(view) || left_behind::check(view, to.node, Discard::default()).is_ok()
        })
}

/// Whether a hand-over can wait for an operator's consent. A shutdown cannot, and a machine with
/// the lock for patching has asked before it took that.
fn can_ask(view: &View<'_>) -> bool {
    let holder = view.ctx.state.patch_lock_holder().map(|holder| holder.id);
    holder != view.primary_node() && view.primary().is_some_and(|known| !known.beat.leaving)
}

/// Moves the primary away from a node that must hand its role over.
fn if_draining(view: &View<'_>, effects: &mut Effects) -> Result<Stage, Blocker> {
    // A blocker would delay the hand-over, during which the service takes no writes.
    if super::replicas::has_interim_primary(view) {
        restraint::log_is_current(view)?;
        let begun = Switchover::begin(view, None, Cause::CaughtUp, None, effects);
        return Ok(begun.map_or(Stage::Steady, Stage::Switchover));
    }
    if must_hand_over(view) {
        restraint::not_leaving(view)?;
        restraint::log_is_current(view)?;
        let switchover = Switchover::begin(view, None, Cause::Drain, None, effects)?;
        return match can_ask(view) {
            true => switchover.losing_only(view, Discard::default()),
            false => Ok(switchover),
        }
        .map(Stage::Switchover);
    }
    Ok(Stage::Steady)
}

pub(super) fn on_request(
    view: &View<'_>,
    observed: &Observed,
    ask: u64,
    request: OperatorRequest,
    effects: &mut Effects,
) -> Result<Stage, Blocker> {
    match matches!(request, OperatorRequest::Reseed { .. }) {
        true => restraint::may_overrule(view)?,
        false => restraint::log_is_current(view)?,
    }
    if !matches!(
        request,
        OperatorRequest::Failover { fenced: true, .. }
            | OperatorRequest::Reseed { fenced: true, .. }
    ) {
        restraint::not_leaving(view)?;
    }
    match request {
        OperatorRequest::Switchover {
            to,
            discard,
            reason,
            ..
        } => {
            let (to, request) = (resolve(view, to)?, Some(OpenRequest { ask, reason }));
            let switchover = Switchover::begin(view, to, Cause::Switchover, request, effects)?;
            switchover.losing_only(view, discard).map(Stage::Switchover)
        }
        OperatorRequest::Failover {
            to,
            accept_loss,
            fenced,
            reason,
            ..
        } => {
            let order = Order {
                to: resolve(view, to)?,
                loss: if accept_loss {
                    Accepted::ByPolicy
                } else {
                    Accepted::Nothing
                },
                vouched: fenced,
                request: OpenRequest { ask, reason },
            };
            fail_over(view, observed, order, effects)
        }
        OperatorRequest::Reseed {
            from,
            fenced,
            reason,
            ..
        } => {
            let order = Order {
                to: Some(find(view, from)?),
                loss: Accepted::Anything,
                vouched: fenced,
                request: OpenRequest { ask, reason },
            };
            fail_over(view, observed, order, effects)
        }
        OperatorRequest::Rebuild { .. }
        | OperatorRequest::Restart { .. }
        | OperatorRequest::Verify { .. } => {
            unreachable!("an order to one instance changes no primary")
        }
    }
}

/// An operator's order to replace the primary.
struct Order {
    to: Option<NodeId>,
    loss: Accepted,
    /// Whether the operator vouches that the old primary takes no more writes.
    vouched: bool,
    request: OpenRequest,
}

/// Which loss of acknowledged writes an operator accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Accepted {
    Nothing,
    ByPolicy,
    Anything,
}

fn fail_over(
    view: &View<'_>,
    observed: &Observed,
    order: Order,
    effects: &mut Effects,
) -> Result<Stage, Blocker> {
    let Order {
        to,
        loss,
        vouched,
        request,
    } = order;
    let Some(primary) = view.assignment.primary else {
        return first::promote(view, to, loss != Accepted::Nothing, Some(request), effects);
    };
    let alive_at = view.primary().and_then(|known| known.alive_at(view.name));
    let change = Change::new(
        Cause::Operator,
        primary,
        alive_at.unwrap_or(view.now),
        Some(request),
    );
    let (evidence, permission) = match loss {
        Accepted::Nothing => (Evidence::OperatorAsked, Permission::None),
        Accepted::ByPolicy => (Evidence::OperatorAsked, view.policy.mode.permission()),
        Accepted::Anything => (Evidence::Reseeded, Permission::Any),
    };
    check_candidate(view, observed, to)?;
    // No survey could prove anything, so the leader would fence the primary in vain.
    let is_unprotected = view.assignment.acks == 0 && !view.policy.stateless;
    if is_unprotected && permission == Permission::None && view.restarted_primary().is_none() {
        return Err(Blocker::NotProven {
            service: view.name.clone(),
            gap: ProofGap::NoWriteAcks,
            mode: view.policy.mode,
            storm: false,
        });
    }
    Ok(Stage::Failover(Failover {
        only: to,
        permission,
        vouched,
        ..Failover::new(change, vec![evidence], view.now)
    }))
}

/// Refuses a failover without a candidate. Otherwise the leader would fence the old primary, and
/// nothing could replace it.
fn check_candidate(
    view: &View<'_>,
    observed: &Observed,
    to: Option<NodeId>,
) -> Result<(), Blocker> {
    if let Some(node) = to.filter(|_| to == view.primary_node() && to != view.restarted_primary()) {
        let node = view.ctx.name_of(node);
        return Err(Blocker::AlreadyPrimary { node });
    }
    if let Some(node) = to.filter(|node| view.instance(*node).is_none()) {
        let (service, node) = (view.name.clone(), view.ctx.state.named(node));
        return Err(Blocker::NoInstance { service, node });
    }
    let mut input = candidates::input(view, observed, None, Initiator::Operator);
    input.only = to;
    match choose(&input) {
        Ok(_) | Err(Blocker::NotProven { .. }) => Ok(()),
        Err(blocker) => Err(blocker),
    }
}

fn resolve(view: &View<'_>, node: Option<NodeRef>) -> Result<Option<NodeId>, Blocker> {
    node.map(|node| find(view, node)).transpose()
}

pub(super) fn find(view: &View<'_>, node: NodeRef) -> Result<NodeId, Blocker> {
    match view.ctx.state.find_node(&node) {
        Some(found) => Ok(found.id),
        None => Err(Blocker::NoSuchNode { node }),
    }
}
