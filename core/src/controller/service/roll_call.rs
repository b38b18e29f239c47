//! The roll call: how a leader learns a service's assignment from the nodes, after the log has lost
//! decisions.
//!
//! 1. The leader directs no instance. A healthy primary goes on by pledges.
//! 2. Each agent that has heard of this era ignores all earlier leaders, and reports the latest
//!    membership record that it has received, with that leader's signature.
//! 3. The latest of all membership records names the members. Every change of primary or of members
//!    needs some of them. So once all have answered, no earlier leader can change anything, and
//!    none has made a change that all of them missed.
//! 4. One entry adopts that membership record. If its primary does not serve, an ordinary failover
//!    follows.
//!
//! If no agent can prove its record with a signature, as with a new CA, the roll call needs answers
//! from all, and most of their records must agree.

use super::{RETRY_AFTER, View};
use crate::controller::OperatorRequest;
use crate::controller::effects::{Effects, Proposal};
use crate::recovery::RecoveryStage;
use crate::{
    Command, Epoch, Era, InstanceStatus, MembershipRecord, Moment, NodeId, decision::Blocker,
    limits::CONSIDERED_MAX,
};
use std::collections::BTreeSet;

/// A roll call that is under way.
#[derive(Debug, Clone, Default)]
pub(super) struct RollCall {
    proposed_at: Option<Moment>,
    /// Set once an operator has said that the nodes which do not answer are off.
    pub vouched: Option<Vouched>,
}

/// A `failover --fenced` that waits for the end of the roll call.
#[derive(Debug, Clone)]
pub(super) struct Vouched {
    /// The number under which the operator expects the answer.
    pub ask: u64,
    pub request: OperatorRequest,
}

/// What the roll call does about a node that has not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Absent {
    /// The node may be the primary, so there is no result without it.
    Await,
    /// An operator has said that the node is off.
    AssumeOff,
}

impl RollCall {
    /// Proposes the result, if there is one.
    pub fn advance(&mut self, view: &View<'_>, effects: &mut Effects) {
        let is_due = self
            .proposed_at
            .is_none_or(|at| view.now.since(at) >= RETRY_AFTER);
        let state = view.ctx.state;
        if is_due && self.vouched.is_some() && state.recovery().stage == RecoveryStage::AwaitsAgents
        {
            self.proposed_at = Some(view.now);
            let (era, after) = (state.era(), None);
            effects.propose(Proposal::Recovery, Command::ConfirmRecovery { era, after });
        }
        if !view.may_grant() || !is_due {
            return;
        }
        let absent = match self.vouched {
            Some(_) => Absent::AssumeOff,
            None => Absent::Await,
        };
        let Ok(membership_record) = result(view, absent) else {
            return;
        };
        self.proposed_at = Some(view.now);
        let adopt = Command::Adopt {
            service: view.name.clone(),
            expected: view.assignment.modified,
            membership_record,
        };
        effects.propose(Proposal::Recovery, adopt);
    }
}

/// Whether the service needs a roll call. One that an operator has added again may have a primary
/// from a lost era.
pub(super) fn is_due(view: &View<'_>) -> bool {
    let is_lost = || {
        let floor = Epoch(view.ctx.state.era().floor());
        let mut heard = view.nodes().filter_map(|node| view.status(node));
        heard.any(|status| {
            (view.assignment.epoch.next()..floor).contains(&status.primary_state.epoch())
        })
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
pub(super) fn result(view: &View<'_>, absent: Absent) -> Result<MembershipRecord, Blocker> {
    // A log that awaits its agents will outbid the witnesses by itself.
    if !view.ctx.state.awaits_agents() {
        super::restraint::no_witness(view)?;
    }
    let signed = Vec::from_iter(statuses(view).filter_map(|status| view.signed_record(status)));
    let unsigned = signed
        .is_empty()
        .then(|| unsigned_record(view, absent))
        .flatten();
    let restored = view.assignment.recovering.as_deref();
    let latest = latest_of(signed.iter().copied().chain(unsigned).chain(restored));
    let latest = latest.cloned().unwrap_or_default();
    // An agent may have heard of an epoch without a record that proves its primary. Only an
    // operator can overrule it.
    let is_ahead = |node: &NodeId| {
        view.status(*node)
            .is_some_and(|status| status.primary_state.epoch() > latest.epoch)
    };
    let ahead = view.nodes().find(is_ahead);
    let is_overruled = absent == Absent::AssumeOff && !signed.is_empty();
    let knows_latest_primary =
        latest.epoch >= view.assignment.epoch && (ahead.is_none() || is_overruled);
    match absent {
        Absent::Await => {
            let missing = missing(view, &latest);
            if let Some(node) = ahead.filter(|_| missing.is_empty() && !signed.is_empty()) {
                let node = view.ctx.name_of(node);
                return Err(Blocker::ClaimUnproven { node });
            }
            let has_instances = view.nodes().next().is_some();
            if missing.is_empty() && has_instances && knows_latest_primary {
                return Ok(latest);
            }
            Err(Blocker::RollCall {
                service: view.name.clone(),
                missing: view.names(missing.into_iter().take(CONSIDERED_MAX)),
            })
        }
        Absent::AssumeOff => {
            let is_placed = latest
                .primary
                .is_some_and(|primary| view.instance(primary.node).is_some());
            if is_placed && knows_latest_primary {
                // Only the primary itself may have heard that it went on alone. The restored mode
                // does not rule that out, because it may have changed since the backup.
                let own = latest
                    .primary
                    .and_then(|primary| answer(view, primary.node));
                let acks = own.map_or(0, |_| latest.acks);
                return Ok(MembershipRecord { acks, ..latest });
            }
            // A node that does not answer may know any epoch of the earlier eras.
            Ok(MembershipRecord {
                epoch: Epoch(view.ctx.state.era().floor()),
                ..MembershipRecord::default()
            })
        }
    }
}

fn latest_of<'a>(
    records: impl Iterator<Item = &'a MembershipRecord>,
) -> Option<&'a MembershipRecord> {
    records.max_by_key(|record| (record.epoch, record.modified))
}

/// The latest record if no agent can prove one, as after a restore without the CA's key. One node's
/// word is not enough then: all must have answered, and most of those with a record must have the
/// same one.
fn unsigned_record<'a>(view: &'a View<'_>, absent: Absent) -> Option<&'a MembershipRecord> {
    let all = Vec::from_iter(statuses(view).filter_map(|status| status.membership_record.as_ref()));
    let latest = latest_of(all.iter().copied())?;
    let is_agreed = all.iter().filter(|record| **record == latest).count() > all.len() / 2;
    let has_all_answers =
        absent == Absent::AssumeOff || view.nodes().all(|node| answer(view, node).is_some());
    (is_agreed && has_all_answers).then_some(latest)
}

fn statuses<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a InstanceStatus> {
    let believed = view
        .members()
        .filter(|known| view.ctx.state.believes(known.member.node));
    believed.filter_map(|known| known.status(view.name))
}

/// Why the service has no known primary yet.
pub(super) fn blocker(view: &View<'_>) -> Blocker {
    let being_recorded = || Blocker::RollCall {
        service: view.name.clone(),
        missing: Vec::new(),
    };
    result(view, Absent::Await)
        .err()
        .unwrap_or_else(being_recorded)
}

/// A primary that still serves proves that it has no successor. Otherwise any instance may have
/// taken over.
fn missing(view: &View<'_>, latest: &MembershipRecord) -> BTreeSet<NodeId> {
    let primary = latest
        .primary
        .filter(|primary| view.ctx.member(primary.node) == Some(*primary));
    let status = primary.and_then(|primary| answer(view, primary.node));
    let serves =
        status.is_some_and(|status| status.primary_state.writes_in() == Some(latest.epoch));
    let needed = latest.members().chain(view.nodes().filter(|_| !serves));
    // A log that awaits its agents has not asked for their promises yet, so it blames only the
    // silent ones.
    let is_missing = |node: &NodeId| match view.ctx.state.awaits_agents() {
        true => view.heard(*node).is_none(),
        false => answer(view, *node).is_none(),
    };
    needed.filter(is_missing).collect()
}
