//! Decides whether a change of primary begins: after a failure, for a drain, or at an operator's
//! request.

use super::assessment;
use super::candidates::{self, Initiator};
use super::change::{Change, OpenRequest, Promotion};
use super::choice::choose_automatically;
use super::failed::Failed;
use super::failover::Failover;
use super::observed::Observed;
use super::restarted::Restarted;
use super::switchover::Switchover;
use super::{Stage, View, flapping, restraint};
use crate::controller::{OperatorRequest, effects::Effects};
use crate::decision::{Blocker, Evidence, Notice, ProofGap};
use crate::planner::failover::choose;
use crate::status::count;
use crate::{
    Cause, Completeness, Considered, FenceProof, InstanceStatus, Lifecycle, LossPolicy, Member,
    Millis, Moment, NodeId, NodeRef, Phase, Position, Unmanaged,
};

/// For this long after a cancelled switchover, the leader replaces a stuck primary by a failover.
const SWITCHOVER_TRIED: Millis = Millis(5_000);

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
    // A new epoch records a restart. It does not help a stuck primary, which would get one after
    // the other.
    if cause == Cause::Exited
        && let Some(stage) = after_restart(view, observed, primary, &failed, is_blocked, effects)?
    {
        return Ok(stage);
    }
    let only = restraint::limit_after(view, observed, cause)?;
    // A failover that cannot succeed would detach every replica on each retry. It would also fence
    // a stuck primary that still holds its role, and cut its clients off. So the leader first does
    // a dry run on the latest reports.
    let dry_run = || {
        let mut input = candidates::from_heartbeats(view, observed);
        input.only = only;
        choose_automatically(view, input)
    };
    let still_holds = cause == Cause::Stuck && failed.fence.is_none();
    if is_blocked || still_holds {
        dry_run()?;
    }
    // A stuck primary may still cooperate, and then a switchover loses no write.
    let tried = is_blocked && aborted_at.is_some_and(|at| view.now.since(at) < SWITCHOVER_TRIED);
    if still_holds
        && !tried
        && only.is_none()
        && let Ok(switchover) = Switchover::begin(view, None, cause, None, effects)
    {
        return Ok(Stage::Switchover(switchover));
    }
    // A stuck primary may only be slow, and a stale replica would overwrite its data. So it gets
    // the agent's grace. The wait comes before the fence, because each fence would interrupt the
    // primary and begin the grace anew.
    if cause == Cause::Stuck
        && !tried
        && view.now.since(failed.base) < view.ctx.automation().agent_grace
        && let Ok(expected) = dry_run()
        && !expected.completeness.is_lossless()
        && !candidates::is_current(view, expected.to)
    {
        return Err(candidates::primary_may_have_more(
            view,
            primary.node,
            expected.to,
        ));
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
        lossless: view.is_storm(),
        ..Failover::new(change, failed.evidence, view.now)
    }))
}

/// Lets a restarted primary go on in a new epoch, if it may. A replica that is proven complete
/// comes first, because the others can follow it without a copy.
fn after_restart(
    view: &View<'_>,
    observed: &Observed,
    primary: Member,
    failed: &Failed,
    is_blocked: bool,
    effects: &mut Effects,
) -> Result<Option<Stage>, Blocker> {
    let kept = Restarted::of(view).filter(|restarted| restarted.has_kept_all(view));
    let Some(restarted) = kept.or_else(|| assessment::may_go_on(view, observed)) else {
        return Ok(None);
    };
    let other = restraint::check_after(view, observed, failed.cause)
        .and_then(|()| choose_automatically(view, candidates::from_heartbeats(view, observed)));
    let is_detour = |to| kept.is_some() && super::replicas::opt_out(view, to).is_some();
    if !is_blocked
        && other.is_ok_and(|choice| choice.completeness.is_lossless() && !is_detour(choice.to))
    {
        return Ok(None);
    }
    restraint::log_is_current(view)?;
    let (completeness, old_primary) = match kept {
        Some(_) => (Completeness::Kept, &restarted.status.before_restart),
        None => match allowed_loss(view, observed, primary.node, restarted.status, failed) {
            Err(Blocker::NotProven { .. }) if view.others().next().is_some() => return Ok(None),
            loss => (loss?, observed.primary_position(view)),
        },
    };
    let claim = Claim {
        completeness,
        evidence: failed.evidence.clone(),
        old_primary: old_primary.clone(),
    };
    let change = Change::new(Cause::Exited, primary, failed.base, None);
    Ok(Some(restarted.go_on(view, change, claim, effects)))
}

/// Promise 4: what the receipt must say that a restarted primary has lost. Fails if it must not go
/// on with that loss.
fn allowed_loss(
    view: &View<'_>,
    observed: &Observed,
    primary: NodeId,
    status: &InstanceStatus,
    failed: &Failed,
) -> Result<Completeness, Blocker> {
    if view.policy.stateless {
        return Ok(Completeness::Stateless);
    }
    let lacks = assessment::lacks_after_restart(view, observed, status);
    if !view.policy.loss.allows(lacks) {
        return Err(Blocker::NotProven {
            service: view.name.clone(),
            gap: ProofGap::Restarted {
                best: view.ctx.name_of(primary),
            },
            loss: view.policy.loss,
            storm: false,
        });
    }
    candidates::none_awaited(view, primary, None, failed.base)?;
    Ok(
        lacks.map_or(Completeness::Unknown, |lacks| Completeness::Bounded {
            lacks,
        }),
    )
}

/// The node that becomes the first primary of a stateless service. With no data at stake, no
/// operator has to name it.
pub(super) fn first_of_stateless(view: &View<'_>, observed: &Observed) -> Result<NodeId, Blocker> {
    restraint::check(view)?;
    Ok(choose(&candidates::from_heartbeats(view, observed))?.to)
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
    let first = first_of_stateless(view, observed).ok();
    first.map_or(Ok(Stage::Steady), |to| {
        first_primary(view, Some(to), false, None, effects)
    })
}

/// Whether the primary's node drains, is in maintenance, or is about to stop.
pub(super) fn must_hand_over(view: &View<'_>) -> bool {
    let nodes = view.ctx.state.nodes();
    let node = view.primary_node().and_then(|node| nodes.get(&node));
    let draining = node
        .is_some_and(|node| matches!(node.lifecycle, Lifecycle::Draining | Lifecycle::Maintenance));
    draining || view.primary().is_some_and(|known| known.beat.leaving)
}

/// Whether the primary must hand its role over, and an attempt to do so would begin a switchover
/// now.
pub(super) fn can_hand_over(view: &View<'_>) -> bool {
    must_hand_over(view)
        && restraint::not_leaving(view).is_ok()
        && restraint::log_is_current(view).is_ok()
        && candidates::for_switchover(view, None, Initiator::Operator).is_ok()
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
        return Switchover::begin(view, None, Cause::Drain, None, effects).map(Stage::Switchover);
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
    restraint::log_is_current(view)?;
    if !matches!(
        request,
        OperatorRequest::Failover { fenced: true, .. }
            | OperatorRequest::Reseed { fenced: true, .. }
    ) {
        restraint::not_leaving(view)?;
    }
    match request {
        OperatorRequest::Switchover { to, reason, .. } => {
            let (to, request) = (resolve(view, to)?, Some(OpenRequest { ask, reason }));
            Switchover::begin(view, to, Cause::Switchover, request, effects).map(Stage::Switchover)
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
        OperatorRequest::Rebuild { .. } => unreachable!("a rebuild changes no primary"),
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
        return first_primary(view, to, loss != Accepted::Nothing, Some(request), effects);
    };
    let alive_at = view.primary().and_then(|known| known.alive_at(view.name));
    let change = Change::new(
        Cause::Operator,
        primary,
        alive_at.unwrap_or(view.now),
        Some(request),
    );
    let (evidence, allows_any_loss) = match loss {
        Accepted::Nothing => (vec![Evidence::OperatorAsked], false),
        Accepted::ByPolicy => (vec![Evidence::OperatorAsked], view.policy.loss.allows(None)),
        Accepted::Anything => (vec![Evidence::Reseeded], true),
    };
    if to == Some(primary.node)
        && allows_any_loss
        && !view.policy.stateless
        && let Some(restarted) = Restarted::of(view)
    {
        let claim = Claim {
            completeness: Completeness::Unknown,
            evidence,
            old_primary: observed.primary_position(view).clone(),
        };
        return Ok(restarted.go_on(view, change, claim, effects));
    }
    check_candidate(view, observed, to)?;
    // No survey could prove anything, so the leader would fence the primary in vain.
    if loss == Accepted::Nothing && view.policy.loss != LossPolicy::Never {
        let (service, loss) = (view.name.clone(), view.policy.loss);
        return Err(Blocker::LossNotAccepted { service, loss });
    }
    Ok(Stage::Failover(Failover {
        only: to,
        lossless: loss == Accepted::Nothing,
        vouched,
        ..Failover::new(change, evidence, view.now)
    }))
}

/// Refuses a failover without a candidate. Otherwise the leader would fence the old primary, and
/// nothing could replace it.
fn check_candidate(
    view: &View<'_>,
    observed: &Observed,
    to: Option<NodeId>,
) -> Result<(), Blocker> {
    if let Some(node) = to.filter(|_| to == view.primary_node()) {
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

/// Promotes the first primary of a service. There is no old primary to fence, and no earlier write
/// that could be missing.
fn first_primary(
    view: &View<'_>,
    to: Option<NodeId>,
    accept_loss: bool,
    request: Option<OpenRequest>,
    effects: &mut Effects,
) -> Result<Stage, Blocker> {
    let service = view.name.clone();
    let to = to.ok_or(Blocker::FirstNotNamed { service })?;
    // An agent sends heartbeats before it has registered its instance. The log would reject the
    // promotion.
    if view.ctx.state.instance(view.name, to).is_none() {
        let (service, node) = (view.name.clone(), view.ctx.state.named(to));
        return Err(Blocker::NoInstance { service, node });
    }
    let Some(known) = view.heard(to).filter(|_| view.is_running(to)) else {
        let node = view.ctx.name_of(to);
        return Err(Blocker::NotRunning { node });
    };
    let report = known.status(view.name).map(|status| &status.report);
    if let Some(report) = report.filter(|report| !report.health.serves()) {
        let (node, health, why) = (view.ctx.name_of(to), report.health, report.note.clone());
        return Err(Blocker::FirstIsUnhealthy { node, health, why });
    }
    // The other instances will copy the first primary. If it is empty, they lose what they have.
    let has_writes = |node: &NodeId| {
        let Some(InstanceStatus { report, .. }) = view.status(*node) else {
            return false;
        };
        match report.facts.unmanaged {
            Some(unmanaged) => unmanaged.has_data,
            None => report.position.offset().is_some_and(|offset| offset > 0),
        }
    };
    let mut all = view
        .ctx
        .state
        .instances(view.name)
        .map(|instance| instance.node);
    if let Some(other) = all
        .find(has_writes)
        .filter(|_| !has_writes(&to) && !accept_loss)
    {
        let (node, other) = (view.ctx.name_of(to), view.ctx.name_of(other));
        return Err(Blocker::FirstIsEmpty { node, other });
    }
    check_adoption(view, to, accept_loss)?;
    check_recorded_epochs(view, to, accept_loss)?;
    let promotion = Promotion {
        to: known.member,
        in_sync: [to].into(),
        syncing: [].into(),
        fence: FenceProof::Nobody,
        completeness: Completeness::First,
        evidence: vec![Evidence::NoPrimaryYet],
        considered: Vec::new(),
        old_primary: Position::Unknown,
    };
    let mut change = Change::new(Cause::First, known.member, view.now, request);
    change.propose(view, promotion, effects);
    Ok(Stage::Failover(Failover::new(change, Vec::new(), view.now)))
}

/// Holds the first promotion while it would disturb the replication that somebody has set up by
/// hand.
fn check_adoption(view: &View<'_>, to: NodeId, accept_loss: bool) -> Result<(), Blocker> {
    let Some(Unmanaged {
        attached, follows, ..
    }) = view.facts(to).and_then(|facts| facts.unmanaged)
    else {
        return Ok(());
    };
    let node = view.ctx.name_of(to);
    if follows && !accept_loss {
        return Err(Blocker::FirstFollows { node });
    }
    // The new primary would cut all links to get rid of a replica that is no member yet, and then
    // refuse writes.
    let serves = |node: &NodeId| {
        *node != to
            && view
                .status(*node)
                .is_some_and(|status| status.report.health.serves())
    };
    let heard = count(
        view.ctx
            .state
            .instances(view.name)
            .map(|instance| instance.node)
            .filter(serves),
    );
    match heard < view.policy.replicas.min(attached) {
        true => Err(Blocker::FirstHasNonMembers {
            node,
            attached,
            heard,
        }),
        false => Ok(()),
    }
}

/// Holds the first promotion while the data record an epoch that this service has yet to reach.
/// Positions name their history by the latest recorded epoch, so instances that diverge later would
/// seem to share one history.
fn check_recorded_epochs(view: &View<'_>, to: NodeId, accept_loss: bool) -> Result<(), Blocker> {
    let first = view.ctx.state.epoch_after(view.assignment);
    for node in std::iter::once(to).chain(view.nodes()) {
        // A replica that has yet to receive the removal of those records would count as diverged,
        // and be copied.
        if let Some(found) = view.facts(node).and_then(|facts| facts.unmanaged)
            && (node == to || !accept_loss)
            && let Some(epoch) = found.recorded_epoch.filter(|epoch| *epoch >= first)
        {
            let node = view.ctx.name_of(node);
            return Err(Blocker::FirstHasEpochs { node, epoch });
        }
    }
    Ok(())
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

/// What the receipt of the new epoch says.
pub(super) struct Claim {
    pub completeness: Completeness,
    pub evidence: Vec<Evidence>,
    pub old_primary: Position,
}

impl<'a> Restarted<'a> {
    /// Proposes the new epoch. The role stays where it is, so no pause, pin or anti-flap window
    /// holds this back.
    pub fn go_on(
        self,
        view: &View<'_>,
        mut change: Change,
        claim: Claim,
        effects: &mut Effects,
    ) -> Stage {
        let node = self.member.node;
        let interim = super::replicas::has_interim_primary(view).then_some(Evidence::Interim);
        let promotion = Promotion {
            to: self.member,
            in_sync: [node].into(),
            syncing: view
                .nodes()
                .filter(|other| *other != node && view.is_running(*other))
                .collect(),
            fence: FenceProof::Exited,
            considered: vec![Considered {
                node,
                position: view.position(&self.status.report.position).clone(),
                passed_over: None,
                restarted: claim.completeness != Completeness::Kept,
            }],
            completeness: claim.completeness,
            evidence: claim.evidence.into_iter().chain(interim).collect(),
            old_primary: claim.old_primary,
        };
        change.mark(Phase::Detected, view.now);
        change.propose(view, promotion, effects);
        Stage::Failover(Failover::new(change, Vec::new(), view.now))
    }
}
