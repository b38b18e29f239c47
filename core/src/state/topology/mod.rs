//! Topology: a wanted set of nodes, services and instances, and the commands that create it.
//!
//! The plan only adds and changes, unless the caller asks for removal. It may name the first
//! primary of a service, but never moves a primary. Moving one is a decision about data, not about
//! layout.

mod steps;
mod surplus;

pub use steps::{Obstacle, PlanBlocker, PlanStep};

use crate::records::{NodeRecord, NodeRef, PinKind, Policy, Service, ServiceKind, Subject};
use crate::state::{Command, State};
use crate::values::{Attributes, Endpoint, Epoch, NodeName, Note, ServiceName, Zone};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A wanted node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TopologyNode {
    /// The node's failure domain.
    pub zone: Option<Zone>,
    /// The node's labels, for people and for placement.
    pub labels: Attributes,
    /// The node's relative share of load and copies.
    pub weight: u32,
}

impl Default for TopologyNode {
    fn default() -> Self {
        Self {
            zone: None,
            labels: Attributes::default(),
            weight: 100,
        }
    }
}

/// A wanted instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopologyInstance {
    /// The address of the instance.
    pub endpoint: Endpoint,
    /// Preference as primary. Higher comes first, and 0 means never.
    pub preference: u32,
}

/// A wanted service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopologyService {
    /// The service's kind and policy.
    pub policy: Policy,
    /// The service's instances, by node.
    pub instances: BTreeMap<NodeName, TopologyInstance>,
    /// The node of the first primary. Without effect once the service has a primary.
    pub first_primary: Option<NodeName>,
}

/// The wanted layout of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Topology {
    /// Nodes by name.
    pub nodes: BTreeMap<NodeName, TopologyNode>,
    /// Services by name.
    pub services: BTreeMap<ServiceName, TopologyService>,
}

/// One command of a plan, and its purpose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyStep {
    /// What the command does.
    pub what: PlanStep,
    /// The command. It is rejected if the records that the plan read have changed since.
    pub command: Command,
}

/// The commands that lead from the state to the topology.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use]
pub struct TopologyPlan {
    /// The commands, in order.
    pub steps: Vec<TopologyStep>,
    /// What stays different, and why.
    pub blockers: Vec<PlanBlocker>,
}

impl TopologyPlan {
    fn step(&mut self, what: PlanStep, command: Command) {
        self.steps.push(TopologyStep { what, command });
    }

    fn blocker(&mut self, subject: Subject, why: Obstacle) {
        self.blockers.push(PlanBlocker::Unchanged { subject, why });
    }
}

/// Plans the commands that lead to `topology`. With `remove`, the plan also removes what the
/// topology does not name.
pub fn plan(state: &State, topology: &Topology, remove: bool) -> TopologyPlan {
    let mut plan = TopologyPlan::default();
    for (name, wanted) in &topology.nodes {
        plan_node(&mut plan, state, name, wanted);
    }
    for (name, wanted) in &topology.services {
        plan_service(&mut plan, state, topology, name, wanted);
    }
    surplus::plan(&mut plan, state, topology, remove);
    plan
}

fn plan_node(plan: &mut TopologyPlan, state: &State, name: &NodeName, wanted: &TopologyNode) {
    let TopologyNode {
        zone,
        labels,
        weight,
    } = wanted.clone();
    let Some(now) = present(state, name) else {
        let command = Command::AddNode {
            name: name.clone(),
            zone,
            labels,
            weight,
        };
        plan.step(PlanStep::AddNode { node: name.clone() }, command);
        return;
    };
    if (&now.zone, &now.labels, now.weight) != (&zone, &labels, weight) {
        let node = NodeRef::Id(now.id);
        let expected = now.modified;
        let command = Command::UpdateNode {
            node,
            expected,
            zone,
            labels,
            weight,
        };
        plan.step(PlanStep::ChangeNode { node: name.clone() }, command);
    }
}

fn plan_service(
    plan: &mut TopologyPlan,
    state: &State,
    topology: &Topology,
    name: &ServiceName,
    wanted: &TopologyService,
) {
    match state.services().get(name) {
        None => {
            let command = Command::AddService {
                name: name.clone(),
                policy: wanted.policy,
            };
            let (service, kind) = (name.clone(), wanted.policy.kind());
            plan.step(PlanStep::AddService { service, kind }, command);
        }
        Some(now) => plan_policy(plan, now, wanted.policy),
    }
    for (node, instance) in &wanted.instances {
        if present(state, node).is_none() && !topology.nodes.contains_key(node) {
            plan.blocker(Subject::instance(name, node), Obstacle::NoSuchNode);
        } else {
            plan_instance(plan, state, name, node, instance);
        }
    }
    plan_first_primary(plan, state, topology, name, wanted);
}

fn plan_policy(plan: &mut TopologyPlan, now: &Service, policy: Policy) {
    if policy.kind() != now.kind() {
        let (from, to) = (now.kind(), policy.kind());
        plan.blocker(Subject::from(&now.name), Obstacle::KindFixed { from, to });
    } else if policy != now.policy {
        let command = Command::UpdateService {
            name: now.name.clone(),
            expected: now.modified,
            policy,
        };
        let service = now.name.clone();
        plan.step(PlanStep::ChangePolicy { service }, command);
    }
}

fn plan_instance(
    plan: &mut TopologyPlan,
    state: &State,
    service: &ServiceName,
    node: &NodeName,
    wanted: &TopologyInstance,
) {
    let TopologyInstance {
        endpoint,
        preference,
    } = wanted.clone();
    let (service, known) = (service.clone(), present(state, node));
    let Some(now) = known.and_then(|node| state.instance(&service, node.id)) else {
        if let Some(held) = known.filter(|node| !node.lifecycle.accepts_placement()) {
            let lifecycle = held.lifecycle;
            plan.blocker(
                Subject::instance(&service, node),
                Obstacle::NodeUnavailable { lifecycle },
            );
            return;
        }
        let what = PlanStep::AddInstance {
            service: service.clone(),
            node: node.clone(),
        };
        let node = NodeRef::Name(node.clone());
        plan.step(
            what,
            Command::AddInstance {
                service,
                node,
                endpoint,
                preference,
            },
        );
        return;
    };
    if (&now.endpoint, now.preference) != (&endpoint, preference) {
        let what = PlanStep::ChangeInstance {
            service: service.clone(),
            node: node.clone(),
        };
        let (node, expected) = (NodeRef::Id(now.node), now.modified);
        let command = Command::UpdateInstance {
            service,
            node,
            expected,
            endpoint,
            preference,
        };
        plan.step(what, command);
    }
}

fn plan_first_primary(
    plan: &mut TopologyPlan,
    state: &State,
    topology: &Topology,
    name: &ServiceName,
    wanted: &TopologyService,
) {
    let Some(first) = &wanted.first_primary else {
        return;
    };
    let known = state.assignment(name);
    if known.is_some_and(|now| now.primary.is_some()) {
        return;
    }
    // The primary may have moved since the file was written. Its replicas would copy an outdated
    // instance.
    let had_one = known
        .filter(|now| now.epoch > Epoch(0) || now.recovering.is_some())
        .map(|_| Obstacle::HadPrimary);
    if let Some(why) = stands_against(state, topology, name, wanted, first).or(had_one) {
        let (service, node) = (name.clone(), first.clone());
        plan.blockers
            .push(PlanBlocker::FirstPrimary { service, node, why });
        return;
    }
    let command = Command::SetPrimary {
        service: name.clone(),
        to: NodeRef::Name(first.clone()),
        succeeds: Epoch(0),
        accept_loss: false,
        reason: Note::default(),
    };
    let (service, node) = (name.clone(), first.clone());
    plan.step(PlanStep::FirstPrimary { service, node }, command);
}

/// Why `apply` would reject `first` as the first primary. The plan then says so and does not try.
fn stands_against(
    state: &State,
    topology: &Topology,
    name: &ServiceName,
    wanted: &TopologyService,
    first: &NodeName,
) -> Option<Obstacle> {
    let now = state.services().get(name).map(|service| service.kind());
    let kinds = [Some(wanted.policy.kind()), now];
    if let Some(kind) = kinds
        .into_iter()
        .flatten()
        .find(|k| *k != ServiceKind::Primary)
    {
        return Some(Obstacle::KindWithoutPrimary { kind });
    }
    let Some(instance) = wanted.instances.get(first) else {
        return Some(Obstacle::NoInstance);
    };
    if instance.preference == 0 {
        return Some(Obstacle::NeverPrimary);
    }
    let Some(node) = present(state, first) else {
        let known = topology.nodes.contains_key(first);
        return (!known).then_some(Obstacle::NoSuchNode);
    };
    if !node.lifecycle.accepts_placement() {
        return Some(Obstacle::NodeUnavailable {
            lifecycle: node.lifecycle,
        });
    }
    let pin = state.pins().get(&node.id)?;
    (pin.kind == PinKind::Down).then(|| Obstacle::PinnedDown {
        reason: pin.reason.clone(),
    })
}

fn present<'a>(state: &'a State, name: &NodeName) -> Option<&'a NodeRecord> {
    state
        .find_node(&NodeRef::Name(name.clone()))
        .map(AsRef::as_ref)
}
