//! Commands on assignments: which instance is primary, and which instances hold every acknowledged
//! write.
//!
//! `SetPrimary` and `SetInSync` rest on no proof, so both are rejected for a service that agents
//! manage. The one exception is that `SetPrimary` may name the service's first primary.

use super::{ApplyResult, at_most, instance::instance, known_service, present_node, unchanged};
use crate::records::{
    Assignment, Instance, NodeRecord, NodeRef, Permission, PinKind, Policy, ServiceKind, Subject,
};
use crate::state::change::Change;
use crate::state::{Command, Created, Detail, Record, Reject, RejectCode};
use crate::values::limits::IN_SYNC_MAX;
use crate::values::{Epoch, NodeId, Note, Revision, ServiceName};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::SetPrimary {
            service,
            to,
            succeeds,
            accept_loss,
            reason,
        } => set_primary(change, service, to, *succeeds, *accept_loss, reason),
        Command::SetInSync {
            service,
            epoch,
            expected,
            in_sync,
        } => set_in_sync(change, service, *epoch, *expected, in_sync),
        other => unreachable!("{other:?} is not a command on assignments"),
    }
}

/// Promise 1: two changes may be decided on the same epoch. The comparison with `succeeds` rejects
/// the second one.
///
/// Promise 3: an instance outside the in-sync set may lack acknowledged writes. It becomes primary
/// only if the caller accepts the loss explicitly.
fn set_primary(
    change: &mut Change<'_>,
    name: &ServiceName,
    to: &NodeRef,
    succeeds: Epoch,
    accept_loss: bool,
    reason: &Note,
) -> ApplyResult {
    let now = succeeded(change, name, succeeds)?;
    let node = present_node(change.state, to)?;
    let candidate = instance(change, name, node.id)?;
    may_get_a_role(change, &node)?;
    may_be_primary(&node, &candidate)?;
    if now.primary == Some(node.member()) {
        return Err(Reject::new(
            RejectCode::AlreadyPrimary,
            Subject::instance(name, &node.name),
        ));
    }
    let first = now.primary.is_none();
    if !first {
        beside_agents(change, name, Detail::ManualPrimary)?;
    }
    let complete = first || now.in_sync.contains(&node.id);
    if !complete {
        allow_loss(change, name, &node, accept_loss)?;
    }
    let epoch = super::counters::next_epoch(change, &now)?;
    let next = Assignment {
        primary: Some(node.member()),
        epoch,
        loss: if complete { now.loss } else { now.loss.next() },
        in_sync: if complete && !first {
            now.in_sync.clone()
        } else {
            [node.id].into()
        },
        syncing: if complete && !first {
            let others = now.syncing.iter().filter(|other| **other != node.id);
            others.copied().collect()
        } else {
            BTreeSet::new()
        },
        reason: reason.clone(),
        modified: change.revision,
        service: name.clone(),
        recovering: None,
        lease_limit: now.lease_limit,
        // The leader records both once an agent has looked at the store.
        identities: BTreeMap::new(),
        acks: 0,
        bounds: crate::records::DataBounds::default(),
    };
    change.put(Record::Assignment(Arc::new(next)));
    Ok(Some(Created::Epoch(epoch)))
}

/// Rejects a manual change of a service that agents manage, because the change has no fence proof.
/// Promises 1 and 3: the old primary would keep its lease, and the members would acknowledge its
/// writes. That would last until their agents receive new directives.
fn beside_agents(change: &Change<'_>, name: &ServiceName, what: Detail) -> Result<(), Reject> {
    if change.state.is_kept_by_agents(name) {
        return Err(Reject::new(RejectCode::KeptByAgents, name).detail(what));
    }
    Ok(())
}

pub(super) fn may_get_a_role(change: &Change<'_>, node: &NodeRecord) -> Result<(), Reject> {
    if !node.lifecycle.accepts_placement() {
        return Err(Reject::new(RejectCode::NodeNotPlaceable, &node.name)
            .detail(Detail::Lifecycle(node.lifecycle)));
    }
    is_not_pinned_down(change, node)
}

pub(super) fn is_not_pinned_down(change: &Change<'_>, node: &NodeRecord) -> Result<(), Reject> {
    if let Some(pin) = change.state.pins.get(&node.id)
        && pin.kind == PinKind::Down
    {
        return Err(Reject::new(RejectCode::NodePinnedDown, &node.name)
            .detail(Detail::PinReason(pin.reason.clone())));
    }
    Ok(())
}

pub(super) fn may_be_primary(node: &NodeRecord, candidate: &Instance) -> Result<(), Reject> {
    if candidate.preference == 0 {
        let subject = Subject::instance(&candidate.service, &node.name);
        return Err(Reject::new(RejectCode::NeverPrimary, subject));
    }
    Ok(())
}

fn allow_loss(
    change: &Change<'_>,
    name: &ServiceName,
    node: &NodeRecord,
    accept_loss: bool,
) -> Result<(), Reject> {
    let subject = Subject::instance(name, &node.name);
    if !accept_loss {
        return Err(Reject::new(RejectCode::NotInSync, subject));
    }
    match known_service(change.state, name)?.policy {
        Policy::Primary(policy) if policy.mode.permission() == Permission::None => {
            Err(Reject::new(RejectCode::LossForbidden, subject).detail(Detail::Mode(policy.mode)))
        }
        Policy::Primary(_) | Policy::Peers(_) | Policy::Copies(_) => Ok(()),
    }
}

fn set_in_sync(
    change: &mut Change<'_>,
    name: &ServiceName,
    epoch: Epoch,
    expected: Revision,
    in_sync: &BTreeSet<NodeId>,
) -> ApplyResult {
    let now = assignment(change, name)?;
    if now.epoch != epoch {
        return Err(Reject::new(RejectCode::WrongEpoch, name).values(epoch.0, now.epoch.0));
    }
    unchanged(&Subject::Assignment(name.clone()), expected, now.modified)?;
    beside_agents(change, name, Detail::ManualMembers)?;
    at_most(Subject::Members(name.clone()), in_sync.len(), IN_SYNC_MAX)?;
    let bad = |why| Err(Reject::new(RejectCode::BadInSyncSet, name).detail(why));
    match now.primary {
        None => return bad(Detail::NoPrimary),
        Some(primary) if !in_sync.contains(&primary.node) => {
            return bad(Detail::PrimaryLeftOut(NodeRef::Id(primary.node)));
        }
        Some(_) => {}
    }
    let non_member = in_sync
        .iter()
        .find(|node| change.state.instance(name, **node).is_none());
    if let Some(non_member) = non_member {
        return bad(Detail::NoInstance(NodeRef::Id(*non_member)));
    }
    if *in_sync != now.in_sync {
        let mut next = Assignment {
            in_sync: in_sync.clone(),
            syncing: now.syncing.difference(in_sync).copied().collect(),
            modified: change.revision,
            ..(*now).clone()
        };
        next.identities
            .retain(|node, _| in_sync.contains(node) || now.syncing.contains(node));
        change.put(Record::Assignment(Arc::new(next)));
    }
    Ok(None)
}

pub(super) fn assignment(
    change: &Change<'_>,
    name: &ServiceName,
) -> Result<Arc<Assignment>, Reject> {
    let service = known_service(change.state, name)?;
    let none = || Reject::new(RejectCode::NotAPrimaryService, name);
    if service.kind() != ServiceKind::Primary {
        return Err(none());
    }
    change.state.assignment(name).cloned().ok_or_else(none)
}

/// The assignment that a change of primary replaces.
pub(super) fn succeeded(
    change: &Change<'_>,
    name: &ServiceName,
    epoch: Epoch,
) -> Result<Arc<Assignment>, Reject> {
    let now = assignment(change, name)?;
    if now.recovering.is_some() {
        return Err(Reject::new(RejectCode::Recovering, name));
    }
    if now.epoch != epoch {
        return Err(Reject::new(RejectCode::WrongEpoch, name).values(epoch.0, now.epoch.0));
    }
    Ok(now)
}
