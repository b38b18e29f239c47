//! How long the loss of a primary would keep a service from taking writes.

use crate::failover::controller::service::View;
use crate::failover::controller::service::observed::Observed;
use crate::failover::controller::times::RETRY_AFTER;
use crate::failover::decision::Fact;
use crate::health::Problem;
use crate::values::{Millis, NodeId};

/// The part of an outage objective that is reserved for the survey, the commit and the promotion.
const TAKEOVER: Millis = Millis(50);

/// How much longer a new leader would wait for the primary's lease. 0 if the leader cannot be lost
/// with this node.
pub(super) fn wait_of_new_leader(view: &View<'_>, lost: NodeId) -> Millis {
    match view.ctx.leader_loss_with(lost) {
        Millis(0) => Millis(0),
        wait => wait.plus(longer_for_new_leader(view)),
    }
}

/// By how much the lease that a new leader must assume exceeds the present one.
fn longer_for_new_leader(view: &View<'_>) -> Millis {
    let clusters = view.ctx.automation().longest_lease();
    let assumed = view.assignment.lease_limit.longest(clusters);
    assumed.minus(view.intervals().0)
}

/// The outage that the loss of the primary's node would cause.
fn node_outage(view: &View<'_>, observed: &Observed) -> Millis {
    // A longer lease from an earlier grant still runs until it expires.
    let primary = view.assignment.primary;
    let left = primary.map(|primary| observed.leases.until(primary).since(view.now));
    let longer = left.filter(|left| *left > view.primary_lease());
    longer.unwrap_or(view.intervals().0).plus(TAKEOVER)
}

/// What the loss of the leader adds to that, if a server shares the primary's machine.
fn leader_loss(view: &View<'_>) -> Millis {
    let primary = view.primary_node();
    primary.map_or(Millis(0), |node| view.ctx.leader_loss_with(node))
}

/// Recommends a lease if the present one is too long for the outage objective.
pub(super) fn missed_objective(view: &View<'_>) -> Option<Problem> {
    let objective = Some(view.policy.outage_ms).filter(|objective| *objective > Millis(0))?;
    let reserved = TAKEOVER.plus(leader_loss(view));
    let expected = view.intervals().0.plus(reserved);
    // Promise 7: a primary without pledges would stop at each election.
    let election = view.ctx.server.raft_lease.plus(view.ctx.server.raft_lease);
    let lease = Some(objective.minus(reserved)).filter(|lease| *lease > election.max(Millis(100)));
    (expected > objective).then_some(Problem::ObjectiveMissed {
        objective,
        expected,
        lease,
    })
}

pub(super) fn objective_fact(view: &View<'_>, observed: &Observed) -> Fact {
    let (objective, node_lost) = (view.policy.outage_ms, node_outage(view, observed));
    let with_leader = node_lost
        .plus(view.ctx.server.raft_lease)
        .plus(longer_for_new_leader(view));
    let expected = if leader_loss(view) > Millis(0) {
        with_leader
    } else {
        node_lost
    };
    Fact::Objective {
        objective,
        met: expected <= objective,
        node_lost,
        with_leader,
        exited: TAKEOVER,
        // The worst case is a store that still answers, as on a frozen disk. It fails the
        // switchover and confirms no fence, and only then does the leader wait for its lease.
        stuck: view
            .stuck_after()
            .plus(view.switchover_budget())
            .plus(RETRY_AFTER)
            .plus(view.intervals().0)
            .plus(TAKEOVER),
    }
}
