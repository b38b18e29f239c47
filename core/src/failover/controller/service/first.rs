//! The first primary of a service. There is nobody to fence, but the instances may have data, or a
//! replication that somebody has set up by hand.

use crate::failover::Presence;
use crate::failover::controller::effects::Effects;
use crate::failover::controller::service::change::{Change, OpenRequest, Promotion};
use crate::failover::controller::service::failover::Failover;
use crate::failover::controller::service::observed::Observed;
use crate::failover::controller::service::{Stage, View, candidates, restraint};
use crate::failover::decision::Blocker;
use crate::failover::planner::failover::choose;
use crate::failover::planner::first::{Holding, check_first};
use crate::records::{Cause, Completeness, Evidence, FenceProof, Unmanaged};
use crate::values::count;
use crate::values::{NodeId, Position};

/// The node that becomes the first primary of a stateless service. With no data at stake, no
/// operator has to name it.
pub(crate) fn of_stateless(view: &View<'_>, observed: &Observed) -> Result<NodeId, Blocker> {
    restraint::check(view)?;
    Ok(choose(&candidates::from_heartbeats(view, observed))?.to)
}

/// Promotes the first primary of a service. There is no old primary to fence.
pub(super) fn promote(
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
    // Under load a replica also lacks data, and that refusal would suggest accepting a loss.
    let unmanaged = view.facts(to).and_then(|facts| facts.unmanaged);
    if unmanaged.is_some_and(|found| found.follows) && !accept_loss {
        let node = view.ctx.name_of(to);
        return Err(Blocker::FirstFollows { node });
    }
    let checked = check_other_data(view, to);
    let mut evidence = vec![Evidence::NoPrimaryYet];
    match checked {
        Err(_) if accept_loss => evidence.push(Evidence::Reseeded),
        Ok(()) | Err(_) => checked?,
    }
    check_adoption(view, to)?;
    check_recorded_epochs(view, to, accept_loss)?;
    let promotion = Promotion {
        to: known.member,
        in_sync: [to].into(),
        syncing: [].into(),
        fence: FenceProof::Nobody,
        completeness: Completeness::First,
        evidence,
        considered: Vec::new(),
        old_primary: Position::Unknown,
    };
    let mut change = Change::new(Cause::First, known.member, view.now, request);
    change.propose(view, promotion, effects);
    Ok(Stage::Failover(Failover::new(change, Vec::new(), view.now)))
}

/// Holds the first promotion while another instance has, or may have, data that `to` lacks.
fn check_other_data(view: &View<'_>, to: NodeId) -> Result<(), Blocker> {
    let holding = |node: NodeId| match view.status(node) {
        Some(status) if status.presence == Presence::Running => Holding::of(&status.report),
        _ if view.has_reported(node) => Holding::Unknown,
        Some(_) | None => Holding::Unreported,
    };
    let (name, first) = (view.ctx.name_of(to), holding(to));
    let mut others = view
        .nodes()
        .filter(|node| *node != to && !view.policy.stateless);
    others.try_for_each(|node| {
        check_first((&name, &first), (&view.ctx.name_of(node), &holding(node)))
    })
}

/// Holds the first promotion while it would disturb the replication that somebody has set up by
/// hand.
fn check_adoption(view: &View<'_>, to: NodeId) -> Result<(), Blocker> {
    let Some(Unmanaged { attached, .. }) = view.facts(to).and_then(|facts| facts.unmanaged) else {
        return Ok(());
    };
    let node = view.ctx.name_of(to);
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
