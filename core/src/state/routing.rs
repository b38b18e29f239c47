//! The one answer to "who takes the requests of this service?".
//!
//! The status, DNS, HTTP, watches, Envoy, Consul's and Sentinel's ports, the proxies and the client
//! library all ask [`Routing`]. It reads only records, so each of them can answer without a leader.

use crate::records::{
    AckControl, Assignment, Health, Instance, InstanceRole, Lifecycle, NodeRecord, Pin, PinKind,
    Policy, Service,
};
use crate::state::{Key, Record, State};
use crate::values::{NodeId, ServiceName};
use std::collections::BTreeMap;

/// What clients may do with an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// It is the primary, and has confirmed its role.
    Primary,
    /// It takes requests as a peer or a storage node, or reads as a replica.
    Serves,
    /// It is a peer or a storage node that served until its agent fell silent, and no other is
    /// known to serve. Perhaps only the agents have failed, so it takes requests.
    LastResort,
    /// It works, but its node is out of service, is pinned down or has the weight 0.
    Drained,
    /// It is starting, stopping, catching up or standing by.
    NotReady,
    /// It reports that it does not work. That holds for a primary too.
    Failing,
    /// No agent reports it.
    Unknown,
}

impl Usage {
    /// Whether clients are sent to the instance.
    #[must_use]
    pub fn takes_requests(self) -> bool {
        matches!(self, Self::Primary | Self::Serves | Self::LastResort)
    }
}

/// The records from which routes are derived. A watcher has only some of them, without a [`State`].
pub trait RoutingRecords {
    /// The service of this name.
    fn service(&self, name: &ServiceName) -> Option<&Service>;
    /// The assignment of a service with a primary.
    fn assignment_of(&self, name: &ServiceName) -> Option<&Assignment>;
    /// The instances of a service, in the order of their nodes.
    fn instances_of<'a>(&'a self, name: &'a ServiceName) -> impl Iterator<Item = &'a Instance>;
    /// The node with this id.
    fn node(&self, id: NodeId) -> Option<&NodeRecord>;
    /// The pin of a node.
    fn pin(&self, id: NodeId) -> Option<&Pin>;

    /// Whether a node may get new requests, roles and copies.
    fn takes_load(&self, id: NodeId) -> bool {
        let is_down = self.pin(id).is_some_and(|pin| pin.kind == PinKind::Down);
        let is_active = |node: &NodeRecord| node.lifecycle == Lifecycle::Active && node.weight > 0;
        self.node(id).is_some_and(is_active) && !is_down
    }

    /// The health of an instance. A report from an earlier incarnation of its node does not count.
    fn health_of(&self, instance: &Instance) -> Health {
        match self.node(instance.node) {
            Some(node) if node.incarnation == instance.reported_in => instance.report.health,
            Some(_) | None => Health::Unknown,
        }
    }
}

impl RoutingRecords for State {
    fn service(&self, name: &ServiceName) -> Option<&Service> {
        self.services().get(name).map(AsRef::as_ref)
    }

    fn assignment_of(&self, name: &ServiceName) -> Option<&Assignment> {
        self.assignment(name).map(AsRef::as_ref)
    }

    fn instances_of<'a>(&'a self, name: &'a ServiceName) -> impl Iterator<Item = &'a Instance> {
        self.instances(name).map(AsRef::as_ref)
    }

    fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes().get(&id).map(AsRef::as_ref)
    }

    fn pin(&self, id: NodeId) -> Option<&Pin> {
        self.pins().get(&id).map(AsRef::as_ref)
    }
}

impl RoutingRecords for BTreeMap<Key, Record> {
    fn service(&self, name: &ServiceName) -> Option<&Service> {
        let Record::Service(service) = self.get(&Key::Service(name.clone()))? else {
            return None;
        };
        Some(service)
    }

    fn assignment_of(&self, name: &ServiceName) -> Option<&Assignment> {
        let Record::Assignment(assignment) = self.get(&Key::Assignment(name.clone()))? else {
            return None;
        };
        Some(assignment)
    }

    fn instances_of<'a>(&'a self, name: &'a ServiceName) -> impl Iterator<Item = &'a Instance> {
        let [first, last] = [0, u64::MAX].map(|id| Key::Instance(name.clone(), NodeId(id)));
        self.range(first..=last).filter_map(|(_, record)| {
            let Record::Instance(instance) = record else {
                return None;
            };
            Some(&**instance)
        })
    }

    fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        let Record::Node(node) = self.get(&Key::Node(id))? else {
            return None;
        };
        Some(node)
    }

    fn pin(&self, id: NodeId) -> Option<&Pin> {
        let Record::Pin(pin) = self.get(&Key::Pin(id))? else {
            return None;
        };
        Some(pin)
    }
}

/// Which instances of one service take requests.
pub struct Routing<'a, R> {
    records: &'a R,
    service: &'a ServiceName,
    assignment: Option<&'a Assignment>,
    /// Whether any peer or storage node is known to serve.
    has_healthy: bool,
}

impl<'a, R: RoutingRecords> Routing<'a, R> {
    /// The routing of a service. `records` must have its own records, the nodes and the pins.
    pub fn of(records: &'a R, service: &'a ServiceName) -> Self {
        let mut routing = Self {
            records,
            service,
            assignment: records.assignment_of(service),
            has_healthy: true,
        };
        routing.has_healthy = routing.first_serving().is_some();
        routing
    }

    /// Each instance with its usage, in the order of their nodes.
    pub fn all(&self) -> impl Iterator<Item = (&'a Instance, Usage)> {
        let instances = self.records.instances_of(self.service);
        instances.map(|instance| (instance, self.usage(instance)))
    }

    /// The instances that take requests: the primary and its replicas, or the peers.
    pub fn taking_requests(&self) -> impl Iterator<Item = &'a Instance> {
        let taking = self.all().filter(|(_, usage)| usage.takes_requests());
        taking.map(|(instance, _)| instance)
    }

    /// What clients may do with one instance of the service.
    #[must_use]
    pub fn usage(&self, instance: &Instance) -> Usage {
        if self.is_confirmed_primary(instance) {
            return Usage::Primary;
        }
        match self.records.health_of(instance) {
            Health::Failing => Usage::Failing,
            Health::Starting => Usage::NotReady,
            Health::Unknown if self.is_last_resort(instance) => Usage::LastResort,
            Health::Unknown => Usage::Unknown,
            Health::Healthy | Health::Degraded if !self.is_ready(instance) => Usage::NotReady,
            Health::Healthy | Health::Degraded if self.records.takes_load(instance.node) => {
                Usage::Serves
            }
            Health::Healthy | Health::Degraded => Usage::Drained,
        }
    }

    fn first_serving(&self) -> Option<&'a Instance> {
        let serving = self.all().find(|(_, usage)| *usage == Usage::Serves);
        serving.map(|(instance, _)| instance)
    }

    fn is_last_resort(&self, instance: &Instance) -> bool {
        self.assignment.is_none()
            && !self.has_healthy
            && instance.was_serving()
            && self.records.takes_load(instance.node)
    }

    fn is_confirmed_primary(&self, instance: &Instance) -> bool {
        let Some((assignment, primary)) = self.assignment.and_then(|now| Some((now, now.primary?)))
        else {
            return false;
        };
        if primary.node != instance.node {
            return false;
        }
        let mut instances = self.records.instances_of(self.service);
        let has_agents = !assignment.identities.is_empty()
            || instances.any(|one| one.report.facts.from_agent || one.report.role.is_some());
        if !has_agents {
            // An operator's report has no role, so the health alone decides.
            return self.records.health_of(instance).serves();
        }
        instance.reported_in == primary.incarnation
            && instance.report.health != Health::Failing
            && instance.report.role == Some((InstanceRole::Primary, assignment.epoch))
    }

    /// Whether a healthy instance can answer. A replica needs the primary's recent data for that.
    fn is_ready(&self, instance: &Instance) -> bool {
        let Some(assignment) = self.assignment else {
            return true;
        };
        let (report, service) = (&instance.report, self.records.service(self.service));
        // The program of a standby waits for its turn, or does not run at all.
        let is_standby = matches!(service.map(|service| service.policy),
            Some(Policy::Primary(policy)) if policy.stateless);
        let is_primary = assignment
            .primary
            .is_some_and(|primary| primary.node == instance.node)
            || matches!(report.role, Some((InstanceRole::Primary, _)));
        // Such a replica follows the primary although the assignment does not name it.
        let is_reader = report.facts.ack_control == Some(AckControl::PerReplica)
            && (instance.preference == 0 || report.facts.opt_out.is_some())
            && report.role == Some((InstanceRole::Replica, assignment.epoch));
        // Replicas detach during a failover, but reads must go on. So one in sync needs no role.
        let has_data = assignment.in_sync.contains(&instance.node) || is_reader;
        has_data && !report.facts.lags && !is_primary && !is_standby
    }
}

impl Instance {
    /// Whether the instance served when its health was last known, and nothing has ended that.
    #[must_use]
    pub fn was_serving(&self) -> bool {
        let (health, facts) = (self.report.health, &self.report.facts);
        let is_unknown = health == Health::Unknown && facts.ruled_out.is_none();
        self.reported_in.0 > 0 && !facts.ended && (health.serves() || is_unknown)
    }
}

impl State {
    /// The records of one node and of its instances, with as few others as [`Routing`] needs for
    /// them.
    #[must_use]
    pub fn records_around(&self, node: NodeId) -> Vec<Record> {
        let mut keys = std::collections::BTreeSet::from([Key::Node(node), Key::Pin(node)]);
        for name in self.services_on(node) {
            keys.extend([
                Key::Service(name.clone()),
                Key::Assignment(name.clone()),
                Key::Instance(name.clone(), node),
            ]);
            if let Some(other) = Routing::of(self, name).first_serving() {
                keys.extend([
                    Key::Node(other.node),
                    Key::Instance(name.clone(), other.node),
                ]);
            }
        }
        keys.iter().filter_map(|key| self.get(key)).collect()
    }
}
