//! Commands on instances.

use super::{ApplyResult, known_service, node, present_node, unchanged, within_limit};
use crate::copies::STORAGE_NODES_MAX;
use crate::records::{
    Assignment, DataBound, Instance, NodeRecord, NodeRef, Report, ServiceKind, Subject,
};
use crate::state::change::Change;
use crate::state::{Command, Detail, Key, Record, Reject, RejectCode, State};
use crate::values::limits::INSTANCES_MAX;
use crate::values::{Endpoint, Incarnation, Member, NodeId, Revision, ServiceName};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::AddInstance {
            service,
            node,
            endpoint,
            preference,
        } => add(change, service, node, endpoint, *preference),
        Command::UpdateInstance {
            service,
            node,
            expected,
            endpoint,
            preference,
        } => update(change, service, node, *expected, endpoint, *preference),
        Command::RemoveInstance {
            service,
            node,
            expected,
        } => remove(change, service, node, *expected),
        Command::ReportInstance {
            service,
            member,
            expected,
            report,
        } => take_report(change, service, *member, *expected, report),
        other => unreachable!("{other:?} is not a command on instances"),
    }
}

fn add(
    change: &mut Change<'_>,
    name: &ServiceName,
    wanted: &NodeRef,
    endpoint: &Endpoint,
    preference: u32,
) -> ApplyResult {
    known_service(change.state, name)?;
    let node = present_node(change.state, wanted)?;
    if !node.lifecycle.accepts_placement() {
        return Err(Reject::new(RejectCode::NodeNotPlaceable, &node.name)
            .detail(Detail::Lifecycle(node.lifecycle)));
    }
    if change.state.instance(name, node.id).is_some() {
        return Err(Reject::new(
            RejectCode::AlreadyExists,
            Subject::instance(name, &node.name),
        ));
    }
    check_endpoint(change.state, name, &node, endpoint)?;
    within_limit(
        Subject::Instances,
        change.state.instance_count(),
        INSTANCES_MAX,
    )?;
    if let Some(catalog) = change.state.catalog(name) {
        let subject = Subject::StorageNodes(name.clone());
        within_limit(subject, catalog.storage_nodes().count(), STORAGE_NODES_MAX)?;
    }
    let instance = Instance {
        service: name.clone(),
        node: node.id,
        endpoint: endpoint.clone(),
        preference,
        report: Report::default(),
        reported_in: Incarnation(0),
        created: change.revision,
        modified: change.revision,
    };
    change.put(Record::Instance(Arc::new(instance)));
    Ok(None)
}

fn update(
    change: &mut Change<'_>,
    name: &ServiceName,
    wanted: &NodeRef,
    expected: Revision,
    endpoint: &Endpoint,
    preference: u32,
) -> ApplyResult {
    let node = present_node(change.state, wanted)?;
    let now = instance(change, name, node.id)?;
    unchanged(&Subject::instance(name, &node.name), expected, now.modified)?;
    if *endpoint != now.endpoint {
        check_endpoint(change.state, name, &node, endpoint)?;
    }
    let next = Instance {
        endpoint: endpoint.clone(),
        preference,
        ..(*now).clone()
    };
    put_if_other(change, &now, next);
    Ok(None)
}

/// Promise 11: an agent acts on the store at its endpoint. Two agents at one store would fence it,
/// or make it follow itself. Two storage nodes at one endpoint would count one copy twice. Peers
/// and stateless instances may share one.
fn check_endpoint(
    state: &State,
    name: &ServiceName,
    node: &NodeRecord,
    endpoint: &Endpoint,
) -> Result<(), Reject> {
    let kind = |service: &ServiceName| state.services().get(service).map(|service| service.kind());
    let has_data = |service: &ServiceName| {
        let policy = state.services().get(service).map(|service| service.policy);
        matches!(policy, Some(crate::records::Policy::Primary(primary)) if !primary.stateless)
    };
    let clashes = |(service, _): &&(ServiceName, NodeId)| match kind(name) {
        Some(ServiceKind::Primary) => has_data(name) && has_data(service),
        Some(ServiceKind::Copies) => service == name,
        Some(ServiceKind::Peers) | None => false,
    };
    let there = state
        .derived
        .endpoints
        .get(endpoint)
        .filter(|_| kind(name) != Some(ServiceKind::Peers));
    match there.into_iter().flatten().find(clashes) {
        None => Ok(()),
        Some((service, owner)) => {
            let (endpoint, owner) = (
                endpoint.clone(),
                Subject::instance(service, state.named(*owner)),
            );
            let reject = Reject::new(
                RejectCode::EndpointInUse,
                Subject::instance(name, &node.name),
            );
            Err(reject.detail(Detail::EndpointOf { endpoint, owner }))
        }
    }
}

pub(super) fn remove(
    change: &mut Change<'_>,
    name: &ServiceName,
    wanted: &NodeRef,
    expected: Revision,
) -> ApplyResult {
    let node = node(change.state, wanted)?;
    let now = instance(change, name, node.id)?;
    unchanged(&Subject::instance(name, &node.name), expected, now.modified)?;
    if let Some(assignment) = change.state.assignment(name).cloned() {
        if assignment
            .primary
            .is_some_and(|primary| primary.node == node.id)
        {
            return Err(Reject::new(
                RejectCode::InstanceIsPrimary,
                Subject::instance(name, &node.name),
            ));
        }
        if assignment.in_sync.contains(&node.id) || assignment.syncing.contains(&node.id) {
            leave_members(change, &assignment, node.id);
        }
        remember_copy(change, &now);
    }
    super::copies::check_removal(change.state, name, &node)?;
    change.delete(&Key::StorageNode(name.clone(), node.id));
    change.delete(&Key::Instance(name.clone(), node.id));
    Ok(None)
}

fn take_report(
    change: &mut Change<'_>,
    name: &ServiceName,
    member: Member,
    expected: Option<Revision>,
    report: &Report,
) -> ApplyResult {
    let node = present_node(change.state, &NodeRef::Id(member.node))?;
    if node.incarnation != member.incarnation {
        return Err(Reject::new(RejectCode::WrongIncarnation, &node.name)
            .values(member.incarnation.0, node.incarnation.0));
    }
    let now = instance(change, name, node.id)?;
    if let Some(expected) = expected {
        unchanged(&Subject::instance(name, &node.name), expected, now.modified)?;
    }
    let next = Instance {
        report: report.clone(),
        reported_in: member.incarnation,
        ..(*now).clone()
    };
    put_if_other(change, &now, next);
    Ok(None)
}

/// Removes an instance from the members. A write that it acknowledged may exist only there and on
/// the primary. So where agents manage the service, only the primary stays in sync. The replicas
/// are in sync again once they have caught up.
fn leave_members(change: &mut Change<'_>, now: &Assignment, node: NodeId) {
    let mut next = if change.state.is_kept_by_agents(&now.service)
        && !change.state.is_without_data(&now.service)
    {
        now.restated()
    } else {
        now.clone()
    };
    next.in_sync.remove(&node);
    next.syncing.remove(&node);
    next.identities.remove(&node);
    next.modified = change.revision;
    change.put(Record::Assignment(Arc::new(next)));
}

/// A removed instance still has its data. Without an entry in the bounds, removing it would let the
/// others go on from older data, and no operator would have accepted that loss.
fn remember_copy(change: &mut Change<'_>, removed: &Instance) {
    let state = &*change.state;
    let Some(now) = state.assignment(&removed.service) else {
        return;
    };
    let may_have_writes = state.has_level(2)
        && now.primary.is_some()
        && removed.report.facts.from_agent
        && !state.is_without_data(&removed.service);
    let bound = now.bounds.0.get(&removed.node);
    // The bound of a former machine says nothing about what the present one has received.
    if may_have_writes && bound.is_none_or(|bound| bound.is_on_former_machine) {
        let mut next = Assignment {
            modified: change.revision,
            ..Assignment::clone(now)
        };
        let unknown = DataBound {
            is_on_former_machine: bound.is_some(),
            ..DataBound::default()
        };
        next.bounds.0.insert(removed.node, unknown);
        change.put(Record::Assignment(Arc::new(next)));
    }
}

pub(super) fn instance(
    change: &Change<'_>,
    name: &ServiceName,
    node: NodeId,
) -> Result<Arc<Instance>, Reject> {
    let missing = || Reject::new(RejectCode::NotFound, Subject::instance(name, node));
    change
        .state
        .instance(name, node)
        .cloned()
        .ok_or_else(missing)
}

fn put_if_other(change: &mut Change<'_>, now: &Instance, next: Instance) {
    if next != *now {
        let modified = change.revision;
        change.put(Record::Instance(Arc::new(Instance { modified, ..next })));
    }
}
