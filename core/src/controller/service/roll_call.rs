//! The roll call: how a leader learns a service's assignment from the nodes, after the log has lost decisions.
//!
//! 1. The leader directs no instance. A healthy primary goes on by pledges.
//! 2. Each agent that has heard of this era ignores all earlier leaders, and reports the latest membership record that it was told.
//! 3. The latest of all membership records names the members. Every change of primary or of members needs some of them. So once all
//!    have answered, no earlier leader can change anything, and none has made a change that all of them missed.
//! 4. One entry adopts that membership record. If its primary does not serve, an ordinary failover follows.

use super::{RETRY_AFTER, View};
use crate::controller::OperatorRequest;
use crate::controller::effects::{Effects, Proposal};
use crate::{
    Command, Epoch, Era, InstanceStatus, MembershipRecord, Moment, NodeId, decision::Blocker,
    limits::CONSIDERED_MAX,
};
use std::collections::BTreeSet;

/// A roll call that is under way.
#[derive(Debug, Clone, Default)]
pub(super) struct RollCall {
    proposed_at: Option<Moment>,
    /// The request of an operator who vouches for the nodes that do not answer, and its number.
    pub vouched: Option<(u64, OperatorRequest)>,
}

impl RollCall {
    /// Proposes the result, if there is one.
    pub fn advance(&mut self, view: &View<'_>, effects: &mut Effects) {
        if view.may_grant()
            && self
                .proposed_at
                .is_none_or(|at| view.now.since(at) >= RETRY_AFTER)
            && let Ok(membership_record) = result(view, self.vouched.is_some())
        {
            self.proposed_at = Some(view.now);
            let (service, expected) = (view.name.clone(), view.assignment.modified);
            effects.propose(
                Proposal::Recovery,
                Command::Adopt {
                    service,
                    expected,
                    membership_record,
                },
            );
        }
    }
}

/// Whether the service needs a roll call. One that an operator has added again may have a primary from a lost era.
pub(super) fn is_due(view: &View<'_>) -> bool {
    let is_lost = || {
        let floor = Epoch(view.ctx.state.era().floor());
        let mut heard = view.nodes().filter_map(|node| view.status(node));
        heard.any(|it| (view.assignment.epoch.next()..floor).contains(&it.primary_state.epoch()))
    };
    view.assignment.recovering.is_some()
        || (view.assignment.primary.is_none() && view.ctx.state.era() > Era(0) && is_lost())
}

/// The status of an instance whose agent has promised to ignore all earlier leaders.
fn answer<'a>(view: &View<'a>, node: NodeId) -> Option<&'a InstanceStatus> {
    let known = view.heard(node).filter(|_| view.instance(node).is_some())?;
    let has_promised =
        known.beat.high_water_mark.ballot() == view.ctx.high_water_mark(view.cluster.term).ballot();
    known.status(view.name).filter(|_| has_promised)
}

/// The membership record to adopt, or the nodes whose answers are missing.
pub(super) fn result(view: &View<'_>, is_vouched: bool) -> Result<MembershipRecord, Blocker> {
    super::restraint::no_witness(view)?;
    let floor = Epoch(view.ctx.state.era().floor());
    let statuses = || view.members().filter_map(|it| it.status(view.name));
    let reported = statuses().filter_map(|it| it.membership_record.as_ref());
    let membership_records = reported.chain(view.assignment.recovering.as_deref());
    let mut latest = membership_records
        .max_by_key(|it| (it.epoch, it.modified))
        .cloned()
        .unwrap_or_default();
    let epochs = statuses().map(|it| it.primary_state.epoch());
    let epoch = epochs.fold(view.assignment.epoch, Ord::max);
    let missing = missing(view, &latest);
    if is_vouched {
        let is_placed = latest
            .primary
            .is_some_and(|it| view.instance(it.node).is_some());
        if !is_placed || latest.epoch < epoch {
            // A node that does not answer may know any epoch of the earlier eras.
            latest = MembershipRecord {
                epoch: floor,
                ..MembershipRecord::default()
            };
        }
    } else if !missing.is_empty() || view.nodes().next().is_none() {
        let missing = view.names(missing.into_iter().take(CONSIDERED_MAX));
        return Err(Blocker::RollCall {
            service: view.name.clone(),
            missing,
        });
    } else if latest.epoch < epoch {
        // Nobody knows the primary of that epoch.
        let (service, missing) = (view.name.clone(), Vec::new());
        return Err(Blocker::RollCall { service, missing });
    }
    Ok(latest)
}

/// Why the service has no known primary yet.
pub(super) fn blocker(view: &View<'_>) -> Blocker {
    let (service, missing) = (view.name.clone(), Vec::new());
    result(view, false)
        .err()
        .unwrap_or(Blocker::RollCall { service, missing })
}

/// A primary that still serves proves that it has no successor. Otherwise any instance may have taken over.
fn missing(view: &View<'_>, latest: &MembershipRecord) -> BTreeSet<NodeId> {
    let primary = latest
        .primary
        .filter(|it| view.ctx.member(it.node) == Some(*it));
    let status = primary.and_then(|it| answer(view, it.node));
    let serves = status.is_some_and(|it| it.primary_state.writes_in() == Some(latest.epoch));
    let needed = latest.members().chain(view.nodes().filter(|_| !serves));
    needed
        .filter(|node| answer(view, *node).is_none())
        .collect()
}
