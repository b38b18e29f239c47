//! Plans for what a topology does not name: removes it, or says why it stays.

use super::TopologyPlan;
use crate::records::{Instance, InstanceRole, Lifecycle, NodeRecord, NodeRef, Service, Subject};
use crate::state::topology::Topology;
use crate::state::topology::{Obstacle, PlanStep};
use crate::state::{Command, State};
use crate::values::{NodeId, NodeName, Note, ServiceName};
use std::collections::BTreeSet;

pub(super) fn plan(plan: &mut TopologyPlan, state: &State, topology: &Topology, remove: bool) {
    for service in state.services().values() {
        let wanted = topology.services.get(&service.name);
        for instance in state.instances(&service.name) {
            let name = state.nodes().get(&instance.node).map(|node| &node.name);
            let keep = wanted
                .zip(name)
                .is_some_and(|(w, name)| w.instances.contains_key(name));
            let is_primary = is_primary(state, &service.name, instance.node);
            let goes_with_service = remove && is_primary && wanted.is_none();
            if !keep && !goes_with_service {
                let stays = stays(state, instance, is_primary);
                surplus_instance(state, plan, instance, stays, remove);
            }
        }
        if wanted.is_none() {
            let serves = is_run_by_agents(state, &service.name).then_some(Obstacle::AgentRuns);
            let stays = holds_items(state, service).or(serves);
            surplus_service(plan, service, stays, remove);
        }
    }
    let services = topology.services.values();
    let named: BTreeSet<&NodeName> = services.flat_map(|s| s.instances.keys()).collect();
    let present = state.nodes().values().filter(|node| node.is_present());
    for node in present.filter(|node| !topology.nodes.contains_key(&node.name)) {
        let held = |service: &&ServiceName| {
            let stays =
                topology.services.contains_key(*service) || is_run_by_agents(state, service);
            stays && is_primary(state, service, node.id)
        };
        let stays = if named.contains(&node.name) {
            Some(Obstacle::NamedByService)
        } else {
            let service = state.services_on(node.id).find(held);
            let primary = service.map(|name| Obstacle::PrimaryOf {
                service: name.clone(),
            });
            let blockers = |name: &&ServiceName| copies_on(state, name, node.id) > 0;
            let storage_node = || state.services_on(node.id).find(blockers);
            let mut instances = state
                .services_on(node.id)
                .filter_map(|name| state.instance(name, node.id));
            let serves = instances.any(|instance| serves_beside_others(instance));
            primary
                .or_else(|| {
                    storage_node()
                        .cloned()
                        .map(|service| Obstacle::StorageNodeOf { service })
                })
                .or(serves.then_some(Obstacle::AgentRuns))
        };
        surplus_node(plan, node, stays, remove);
    }
}

fn is_primary(state: &State, service: &ServiceName, node: NodeId) -> bool {
    let primary = state.assignment(service).and_then(|now| now.primary);
    primary.is_some_and(|primary| primary.node == node)
}

fn is_run_by_agents(state: &State, service: &ServiceName) -> bool {
    state.has_confirmed_primary(service)
        || state
            .instances(service)
            .any(|instance| serves_beside_others(instance))
}

/// Whether an instance is a replica, or a peer that takes requests.
fn serves_beside_others(instance: &Instance) -> bool {
    match instance.report.role {
        Some((InstanceRole::Replica, _)) => true,
        Some((InstanceRole::Peer, _)) => instance.report.health.serves(),
        Some((InstanceRole::Primary, _)) | None => false,
    }
}

/// Copies of a service that a node has, in any state.
fn copies_on(state: &State, service: &ServiceName, node: NodeId) -> u64 {
    let storage_node = state
        .catalog(service)
        .and_then(|catalog| catalog.storage_node(node));
    storage_node.map_or(0, crate::copies::StorageNodeState::items)
}

/// Why an instance is not removed although the topology does not name it.
fn stays(state: &State, instance: &Instance, is_primary: bool) -> Option<Obstacle> {
    let copies = copies_on(state, &instance.service, instance.node);
    if is_primary {
        Some(Obstacle::IsPrimary)
    } else if copies > 0 {
        Some(Obstacle::HasCopies { copies })
    } else {
        // A wrong file must not take the replicas from a primary that serves, or the peers from
        // their clients.
        serves_beside_others(instance).then_some(Obstacle::AgentRuns)
    }
}

/// Why a service is not removed although the topology does not name it.
fn holds_items(state: &State, service: &Service) -> Option<Obstacle> {
    let catalog = state.catalog(&service.name)?;
    let held = state
        .instances(&service.name)
        .any(|instance| copies_on(state, &service.name, instance.node) > 0);
    let items = catalog.count();
    (items > 0 || held).then_some(Obstacle::HasItems { items })
}

fn surplus_instance(
    state: &State,
    plan: &mut TopologyPlan,
    instance: &Instance,
    stays: Option<Obstacle>,
    remove: bool,
) {
    let Instance {
        service,
        node,
        modified,
        ..
    } = instance;
    let subject = Subject::instance(service, state.named(*node));
    if !remove {
        plan.blocker(subject, Obstacle::RemovalNotAsked);
    } else if let Some(why) = stays {
        plan.blocker(subject, why);
    } else {
        let what = PlanStep::RemoveInstance {
            service: service.clone(),
            node: state.named(*node),
        };
        let (service, node) = (service.clone(), NodeRef::Id(*node));
        let command = Command::RemoveInstance {
            service,
            node,
            expected: *modified,
        };
        plan.step(what, command);
    }
}

fn surplus_service(
    plan: &mut TopologyPlan,
    service: &Service,
    stays: Option<Obstacle>,
    remove: bool,
) {
    let Service { name, modified, .. } = service;
    if let Some(why) = stays.filter(|_| remove) {
        plan.blocker(Subject::from(name), why);
    } else if remove {
        let command = Command::RemoveService {
            name: name.clone(),
            expected: *modified,
        };
        let service = name.clone();
        plan.step(PlanStep::RemoveService { service }, command);
    } else {
        plan.blocker(Subject::from(name), Obstacle::RemovalNotAsked);
    }
}

fn surplus_node(plan: &mut TopologyPlan, node: &NodeRecord, stays: Option<Obstacle>, remove: bool) {
    let NodeRecord {
        name,
        id,
        modified,
        lifecycle,
        ..
    } = node;
    if !remove {
        plan.blocker(Subject::from(name), Obstacle::RemovalNotAsked);
    } else if *lifecycle == Lifecycle::Active {
        plan.blocker(Subject::from(name), Obstacle::NodeActive);
    } else if let Some(why) = stays {
        plan.blocker(Subject::from(name), why);
    } else {
        let command = Command::RemoveNode {
            node: NodeRef::Id(*id),
            expected: *modified,
            reason: Note::default(),
        };
        plan.step(PlanStep::RemoveNode { node: name.clone() }, command);
    }
}
