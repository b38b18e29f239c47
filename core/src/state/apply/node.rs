//! Commands on nodes.

use super::{ApplyResult, copies, node, present_node, unchanged, within_limit};
use crate::records::within;
use crate::records::{Assignment, Lifecycle, NodeRecord, NodeRef, ProxyRecord, Scope, Subject};
use crate::state::change::Change;
use crate::state::departure::marks_ephemeral;
use crate::state::{Command, Created, Detail, Key, Record, Reject, RejectCode};
use crate::values::limits::{NODES_MAX, WEIGHT_MAX};
use crate::values::{
    Attributes, Incarnation, Member, NodeId, NodeName, Note, Revision, ServiceName, Zone,
};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::AddNode {
            name,
            zone,
            labels,
            weight,
        } => add(change, name, zone.as_ref(), labels, *weight),
        Command::UpdateNode {
            node,
            expected,
            zone,
            labels,
            weight,
        } => update(change, node, *expected, zone.as_ref(), labels, *weight),
        Command::JoinNode { node, last } => join(change, node, *last),
        Command::SetLifecycle {
            node,
            expected,
            to,
            reason,
            accept_loss,
        } => {
            if *to == Lifecycle::Draining && !accept_loss {
                copies::check_drain(change.state, &*present_node(change.state, node)?)?;
            }
            set_lifecycle(change, node, *expected, *to, reason)
        }
        Command::RemoveNode {
            node,
            expected,
            reason,
        } => remove(change, node, *expected, reason),
        Command::NoteProxies { node, proxies } => note_proxies(change, *node, proxies),
        other => unreachable!("{other:?} is not a command on nodes"),
    }
}

fn note_proxies(change: &mut Change<'_>, node: NodeId, all: &[ProxyRecord]) -> ApplyResult {
    let now = present_node(change.state, &node.into())?;
    let proxies = (!all.is_empty()).then(|| all.to_vec());
    if proxies != now.proxies {
        let next = NodeRecord {
            proxies,
            ..(*now).clone()
        };
        change.put(Record::Node(Arc::new(next)));
    }
    Ok(None)
}

pub(super) fn add(
    change: &mut Change<'_>,
    name: &NodeName,
    zone: Option<&Zone>,
    labels: &Attributes,
    weight: u32,
) -> ApplyResult {
    if let Some(holder) = change.state.derived.node_names.get(name) {
        return Err(Reject::new(RejectCode::AlreadyExists, name).detail(Detail::NameOf(*holder)));
    }
    within_limit(Subject::Nodes, change.state.nodes.len(), NODES_MAX)?;
    check_weight(name, weight)?;
    let id = change.state.next_node();
    let node = NodeRecord {
        id,
        name: name.clone(),
        zone: zone.cloned(),
        labels: labels.clone(),
        weight,
        incarnation: Incarnation(0),
        lifecycle: Lifecycle::Joining,
        reason: Note::default(),
        created: change.revision,
        modified: change.revision,
        replaced: None,
        proxies: None,
    };
    change.put(Record::Node(Arc::new(node)));
    Ok(Some(Created::Node(id)))
}

fn update(
    change: &mut Change<'_>,
    wanted: &NodeRef,
    expected: Revision,
    zone: Option<&Zone>,
    labels: &Attributes,
    weight: u32,
) -> ApplyResult {
    let now = present_node(change.state, wanted)?;
    unchanged(&Subject::Node(now.id.into()), expected, now.modified)?;
    check_weight(&now.name, weight)?;
    // Promise 1: this primary may be living on pledges, which the leader would no longer wait for.
    if marks_ephemeral(labels) && !change.state.is_marked_ephemeral(now.id) {
        holds_no_primary(change, &now)?;
    }
    let next = NodeRecord {
        zone: zone.cloned(),
        labels: labels.clone(),
        weight,
        ..(*now).clone()
    };
    put_if_other(change, &now, next);
    Ok(None)
}

fn join(change: &mut Change<'_>, wanted: &NodeRef, last: Incarnation) -> ApplyResult {
    let now = present_node(change.state, wanted)?;
    if now.incarnation != last {
        return Err(
            Reject::new(RejectCode::WrongIncarnation, &now.name).values(last.0, now.incarnation.0)
        );
    }
    let lifecycle = match now.lifecycle {
        Lifecycle::Joining => Lifecycle::Active,
        // A node joins again after a reboot, which has ended the command that patched it.
        Lifecycle::Patching => Lifecycle::Returning,
        kept @ (Lifecycle::Active
        | Lifecycle::Returning
        | Lifecycle::Draining
        | Lifecycle::Maintenance
        | Lifecycle::Removed) => kept,
    };
    let next = NodeRecord {
        incarnation: super::counters::next_incarnation(change, &now)?,
        lifecycle,
        ..(*now).clone()
    };
    if !now.member().has_joined() {
        hand_primaries_to(change, next.member());
    }
    if next.has_other_machine_than(now.incarnation) {
        super::replacement::on_arrival(change, now.id);
    }
    put_if_other(change, &now, next);
    Ok(None)
}

/// Gives a node's first agent the primaries that were assigned before it joined. Otherwise the
/// leader would mistake the join for a reboot. The epoch stays, because no member has held a lease
/// in it.
fn hand_primaries_to(change: &mut Change<'_>, first: Member) {
    let state = &*change.state;
    let placed = state
        .services_on(first.node)
        .filter_map(|service| state.assignment(service));
    let waiting = placed.filter(|assignment| {
        assignment
            .primary
            .is_some_and(|primary| primary.node == first.node)
    });
    for now in waiting.cloned().collect::<Vec<_>>() {
        let next = Assignment {
            primary: Some(first),
            modified: change.revision,
            ..(*now).clone()
        };
        change.put(Record::Assignment(Arc::new(next)));
    }
}

fn set_lifecycle(
    change: &mut Change<'_>,
    wanted: &NodeRef,
    expected: Revision,
    to: Lifecycle,
    reason: &Note,
) -> ApplyResult {
    let now = present_node(change.state, wanted)?;
    unchanged(&Subject::Node(now.id.into()), expected, now.modified)?;
    if !now.lifecycle.may_become(to) {
        return Err(
            Reject::new(RejectCode::TransitionNotAllowed, &now.name).detail(Detail::Transition {
                from: now.lifecycle,
                to,
            }),
        );
    }
    if to == Lifecycle::Patching
        && let Some(holder) = change.state.patch_lock_holder()
        && holder.id != now.id
    {
        let detail = Detail::PatchLockOf(holder.name.clone());
        return Err(Reject::new(RejectCode::TransitionNotAllowed, &now.name).detail(detail));
    }
    if to == Lifecycle::Maintenance {
        holds_no_primary(change, &now)?;
    }
    let next = NodeRecord {
        lifecycle: to,
        reason: reason.clone(),
        ..(*now).clone()
    };
    put_if_other(change, &now, next);
    Ok(None)
}

/// A primary on a node under maintenance would fail unnoticed, because the node's silence raises no
/// alarm. So the node must hand its primaries over first.
pub(super) fn holds_no_primary(change: &Change<'_>, node: &NodeRecord) -> Result<(), Reject> {
    let is_primary = |name: &&ServiceName| {
        let primary = change.state.assignment(name).and_then(|now| now.primary);
        primary.is_some_and(|primary| primary.node == node.id)
    };
    let services = Detail::first(change.state.services_on(node.id).filter(is_primary));
    if services.is_empty() {
        return Ok(());
    }
    Err(Reject::new(RejectCode::NodeHoldsPrimary, &node.name).detail(Detail::PrimaryOf(services)))
}

/// Promise 9: removes only a node that has no instances. There is no exception.
pub(super) fn remove(
    change: &mut Change<'_>,
    wanted: &NodeRef,
    expected: Revision,
    reason: &Note,
) -> ApplyResult {
    let now = node(change.state, wanted)?;
    if !now.is_present() {
        return Ok(None);
    }
    unchanged(&Subject::Node(now.id.into()), expected, now.modified)?;
    let services = Detail::first(change.state.services_on(now.id));
    if !services.is_empty() {
        return Err(Reject::new(RejectCode::NodeHasInstances, &now.name)
            .detail(Detail::InstancesOf(services)));
    }
    change.delete(&Key::Pin(now.id));
    change.delete(&Key::Pause(Scope::Node(now.id)));
    let next = NodeRecord {
        lifecycle: Lifecycle::Removed,
        reason: reason.clone(),
        ..(*now).clone()
    };
    put_if_other(change, &now, next);
    Ok(None)
}

fn check_weight(name: &NodeName, weight: u32) -> Result<(), Reject> {
    let (weight, most) = (weight.into(), WEIGHT_MAX.into());
    within("weight", weight, 0, most).map_err(|why| {
        let reject = Reject::new(RejectCode::Invalid, name).values(most, weight);
        reject.detail(Detail::Setting(why))
    })
}

fn put_if_other(change: &mut Change<'_>, now: &NodeRecord, next: NodeRecord) {
    if next != *now {
        let modified = change.revision;
        change.put(Record::Node(Arc::new(NodeRecord { modified, ..next })));
    }
}
