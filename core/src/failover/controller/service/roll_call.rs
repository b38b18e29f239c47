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
//! Where that is not enough, it waits for an operator's
//! [`Assurances`](crate::records::Assurances): that a member is gone, or that a record counts
//! without a signature.

use super::{RETRY_AFTER, View};
use crate::failover::InstanceStatus;
use crate::failover::controller::effects::{Effects, Proposal};
use crate::failover::decision::Blocker;
use crate::records::MembershipRecord;
use crate::state::Command;
use crate::values::limits::CONSIDERED_MAX;
use crate::values::{Epoch, Era, Moment, NodeId, NodeName};
use std::collections::BTreeSet;

/// A roll call that is under way.
#[derive(Debug, Clone, Default)]
pub(crate) struct RollCall {
    proposed_at: Option<Moment>,
}

impl RollCall {
    /// Proposes the result, if there is one.
    pub fn advance(&mut self, view: &View<'_>, effects: &mut Effects) {
        let is_due = self
            .proposed_at
            .is_none_or(|at| view.now.since(at) >= RETRY_AFTER);
        if !view.may_grant() || !is_due {
            return;
        }
        let Ok(membership_record) = result(view) else {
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
pub(crate) fn is_due(view: &View<'_>) -> bool {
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

/// R4: the membership record to adopt, or why there is none yet.
fn result(view: &View<'_>) -> Result<MembershipRecord, Blocker> {
    super::restraint::no_witness(view)?;
    let assurances = &view.ctx.state.recovery().assurances;
    let proven = Vec::from_iter(statuses(view).filter_map(|(node, status)| {
        match assurances.trusted.contains(&view.ctx.name_of(node)) {
            true => status.membership_record.as_ref(),
            false => view.signed_record(status),
        }
    }));
    let restored = view.assignment.recovering.as_deref();
    let latest = proven
        .iter()
        .copied()
        .chain(restored)
        .max_by_key(|record| order(record));
    let latest = latest.cloned().unwrap_or_default();
    let missing = missing(view, &latest);
    let names = missing.iter().map(|node| name_in(view, &latest, *node));
    let awaited = names.filter(|name| !assurances.gone.contains(name));
    let awaited = Vec::from_iter(awaited.take(CONSIDERED_MAX));
    let knows_nothing = latest.epoch < view.assignment.epoch && missing.is_empty();
    if !awaited.is_empty() || knows_nothing || view.nodes().next().is_none() {
        return Err(Blocker::RollCall {
            service: view.name.clone(),
            missing: awaited,
        });
    }
    if proven.is_empty() {
        no_later_record(view, &latest)?;
    }
    // An agent may have heard of an epoch without a record that proves its primary.
    let is_ahead = |node: &NodeId| {
        view.ctx.state.believes(*node)
            && view
                .status(*node)
                .is_some_and(|status| status.primary_state.epoch() > latest.epoch)
    };
    if let Some(node) = view.nodes().find(is_ahead) {
        let node = view.ctx.name_of(node);
        return Err(Blocker::ClaimUnproven { node });
    }
    Ok(match missing.is_empty() {
        true => latest,
        false => without_the_gone(view, latest),
    })
}

fn order(record: &MembershipRecord) -> (Epoch, crate::values::Revision) {
    (record.epoch, record.modified)
}

/// A node's name. The log may have lost the node, but the record has its name.
fn name_in(view: &View<'_>, record: &MembershipRecord, node: NodeId) -> NodeName {
    let is_known = view.ctx.state.nodes().contains_key(&node);
    let recorded = record.names.get(&node).filter(|_| !is_known);
    recorded.cloned().unwrap_or_else(|| view.ctx.name_of(node))
}

/// Fails if an agent has a later record than `latest`. No agent can prove its record here, as after
/// a restore without the CA's key, so only an operator can say whether it is true.
fn no_later_record(view: &View<'_>, latest: &MembershipRecord) -> Result<(), Blocker> {
    let records = statuses(view)
        .filter_map(|(node, status)| Some((node, status.membership_record.as_ref()?)));
    let is_primary = |node, record: &MembershipRecord| {
        record.primary.is_some_and(|primary| primary.node == node)
    };
    let later = records
        .filter(|(_, record)| order(record) > order(latest))
        .max_by_key(|(node, record)| (order(record), is_primary(*node, record)));
    let Some((node, record)) = later else {
        return Ok(());
    };
    Err(Blocker::RecordUnproven {
        node: view.ctx.name_of(node),
        primary: record
            .primary
            .map(|primary| name_in(view, record, primary.node)),
    })
}

/// What is certain although some members are gone, and have not answered.
fn without_the_gone(view: &View<'_>, latest: MembershipRecord) -> MembershipRecord {
    let primary = latest.primary.map(|primary| primary.node);
    let placed = primary.filter(|primary| view.instance(*primary).is_some());
    let Some(primary) = placed.filter(|_| latest.epoch >= view.assignment.epoch) else {
        // A node that does not answer may know any epoch of the earlier eras.
        return MembershipRecord {
            epoch: Epoch(view.ctx.state.era().floor()),
            ..MembershipRecord::default()
        };
    };
    // Only the primary itself may have heard that it went on alone. The restored mode does not rule
    // that out, because it may have changed since the backup.
    let acks = answer(view, primary).map_or(0, |_| latest.acks);
    MembershipRecord { acks, ..latest }
}

fn statuses<'a>(view: &'a View<'_>) -> impl Iterator<Item = (NodeId, &'a InstanceStatus)> {
    let believed = view
        .members()
        .filter(|known| view.ctx.state.believes(known.member.node));
    believed.filter_map(|known| Some((known.member.node, known.status(view.name)?)))
}

/// Why the service has no known primary yet.
pub(crate) fn blocker(view: &View<'_>) -> Blocker {
    let being_recorded = || Blocker::RollCall {
        service: view.name.clone(),
        missing: Vec::new(),
    };
    result(view).err().unwrap_or_else(being_recorded)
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
