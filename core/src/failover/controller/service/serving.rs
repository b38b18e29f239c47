//! Whether a primary takes writes now. Only a recent test write proves that; the assignment proves
//! nothing (promise 10).

use super::View;
use crate::failover::{InstanceStatus, Presence, PrimaryState, Writes};
use crate::records::Health;
use crate::values::{NodeId, Note};

/// What the heartbeats say about the writes of the assigned primary, and the agent's note.
pub(crate) fn writes(view: &View<'_>, primary: NodeId) -> (Writes, Note) {
    // A service's longer lease delays its failover, but makes no old test write recent.
    let is_stale = view
        .primary()
        .is_some_and(|known| known.silent(view.ctx.now) >= view.ctx.primary_lease());
    let Some(status) = view.status(primary).filter(|_| !is_stale) else {
        return (unheard(view, primary), Note::default());
    };
    (reported(view, status), status.report.note.clone())
}

fn reported(view: &View<'_>, status: &InstanceStatus) -> Writes {
    match status.primary_state {
        _ if status.report.health == Health::Failing => Writes::Failing,
        // The first primary may have taken writes all along.
        PrimaryState::Idle(_)
            if super::observed::is_adopting(view) && !view.has_primary_lost_data() =>
        {
            Writes::Unknown
        }
        PrimaryState::Idle(_) | PrimaryState::Quiesced(_) => Writes::Failing,
        PrimaryState::Primary(epoch) if epoch == view.assignment.epoch => status.writes,
        PrimaryState::Primary(_) => Writes::Unknown,
    }
}

/// Without its agent, only the replicas can show that a primary fails.
fn unheard(view: &View<'_>, primary: NodeId) -> Writes {
    let may_confirm = |node: &NodeId| {
        // An agent that gets no grants reports no link, even while its replica goes on receiving
        // writes.
        let may_miss_link = !view.hears_grants(*node) && advances(view, *node);
        may_miss_link || view.status(*node).is_none_or(may_be_linked)
    };
    let lacks_replicas = view.others().filter(may_confirm).count() < acks_needed(view);
    // The witnesses may be cut off from a primary whose writes the silent replicas confirm.
    let members = view.assignment.acknowledgers();
    let is_unobserved = |status: &InstanceStatus| status.presence == Presence::Unknown;
    let silent = members.filter(|node| view.status(*node).is_none_or(is_unobserved));
    let may_go_on = (1..=silent.count()).contains(&acks_needed(view));
    let is_gone = view.is_primary_missed() && !may_go_on;
    // The agent may have repaired the store after its last report. Then the replicas receive writes
    // again.
    let is_reported = view.ctx.state.unheard_health(view.name, primary) == Health::Failing
        && !view.others().any(|node| advances(view, node));
    match is_gone || is_reported || (lacks_replicas && view.primary().is_some()) {
        true => Writes::Failing,
        false => Writes::Unknown,
    }
}

/// Whether the position of an instance has changed within a lease.
fn advances(view: &View<'_>, node: NodeId) -> bool {
    let moved_at = view.heard(node).and_then(|known| known.moved_at(view.name));
    moved_at.is_some_and(|at| view.now.since(at) < view.ctx.primary_lease())
}

/// Whether a replica may be receiving writes, even if it reports no link.
fn may_be_linked(status: &InstanceStatus) -> bool {
    match status.presence {
        _ if status.linked => true,
        // Its agent cannot observe it.
        Presence::Unknown => true,
        // A replica that fails to apply writes may still receive and acknowledge them.
        Presence::Running => status.report.health == Health::Failing,
        Presence::Exited => false,
    }
}

/// How many replicas must have a write before the primary may confirm it.
pub(crate) fn acks_needed(view: &View<'_>) -> usize {
    usize::try_from(view.assignment.acks).unwrap_or(usize::MAX)
}
