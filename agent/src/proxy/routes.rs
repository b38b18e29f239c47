//! Computes a proxy's routes from a service's records.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenure_core::failover::vouching::Trust;
use tenure_core::records::{
    Assignment, Automation, BarrierKind, Instance, InstanceRole, NodeRecord, Policy, Scope,
};
use tenure_core::state::{Key, Record, Routing, RoutingRecords as _, Usage};
use tenure_core::values::{Endpoint, Epoch, Era, NodeName, ServiceName};

use super::claim::{Claim, Witness};
use crate::driver::LentLogin;

/// Where a proxy's connections go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Routes {
    /// The targets of new connections, nearest group first. The targets of a group take turns.
    pub(super) groups: Vec<Vec<Endpoint>>,
    /// Open connections to these instances stay. The proxy resets all others.
    pub(super) kept: BTreeSet<Endpoint>,
    /// The instances to which a failover could lead a proxy to the primary.
    pub(super) standbys: Vec<Endpoint>,
    /// The primary's epoch, for a proxy to the primary.
    pub(super) epoch: Option<Epoch>,
    /// The primary may still refuse writes, so new connections wait.
    pub(super) is_early: bool,
    /// None if answers pass at once.
    pub(super) durability: Option<Durability>,
    /// Whether the proxy has no targets because it does not know which barrier their answers need.
    pub(super) lacks_barrier: bool,
    /// Whether the service is leaving Tenure, or has left. These routes then outlast its records.
    pub(super) is_final: bool,
    /// The data that each address must have. Empty for a service without data.
    pub(super) claims: BTreeMap<Endpoint, Claim>,
}

/// What an answer of the primary waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Durability {
    /// The driver that makes the barriers.
    pub(super) driver: String,
    /// The replicas that count. No failover can promote any other.
    pub(super) instances: Vec<Endpoint>,
    /// Set if the log demands no barrier, but the primary's agent does, and has lent this login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lent: Option<LentLogin>,
}

impl Routes {
    /// Routes to these targets alone.
    pub(super) fn to(groups: Vec<Vec<Endpoint>>) -> Self {
        Self {
            kept: groups.iter().flatten().cloned().collect(),
            groups,
            ..Self::default()
        }
    }

    /// Released replicas confirm no barrier, and applications must not lose their address with the
    /// service.
    pub(super) fn after_leaving(&self) -> Self {
        Self {
            is_final: true,
            ..Self::to(self.groups.clone())
        }
    }

    /// Whether an open connection must end. So must one that was opened before the proxy knew of a
    /// barrier that the log demands.
    pub(super) fn drops(&self, target: &Endpoint, is_durable: bool) -> bool {
        !self.kept.contains(target)
            || (self.durability.is_some() && self.borrowed().is_none() && !is_durable)
            || matches!(self.trust(target), Trust::Denied(_))
    }

    /// The barriers that the proxy sends only because an agent has asked for them.
    pub(super) fn borrowed(&self) -> Option<&Durability> {
        let durability = self.durability.as_ref();
        durability.filter(|durability| durability.lent.is_some())
    }

    /// What is known of the instance at an address.
    pub(super) fn trust(&self, target: &Endpoint) -> Trust {
        let claim = self.claims.get(target);
        claim.map_or(Trust::Served, |claim| claim.trust)
    }

    /// These routes, with what the proxy has found out under the earlier ones.
    pub(super) fn succeeding(mut self, earlier: &Self) -> Self {
        for (target, claim) in &mut self.claims {
            if let Some(earlier) = earlier.claims.get(target) {
                claim.succeed(earlier);
            }
        }
        if self.durability.is_none() && !self.is_final {
            self.durability = earlier.borrowed().cloned();
        }
        self
    }

    /// Notes that the log no longer calls any instance healthy.
    pub(super) fn forget_reports(&mut self) {
        for claim in self.claims.values_mut() {
            claim.revoked_within = None;
        }
    }

    /// The targets in the order in which the connection with this number tries them.
    pub(super) fn targets(&self, number: usize) -> impl Iterator<Item = &Endpoint> {
        let groups = self.groups.iter().filter(|_| !self.is_early);
        groups.flat_map(move |group| {
            let (later, first) = group.split_at(number % group.len().max(1));
            first.iter().chain(later)
        })
    }
}

/// The records of one service and of the nodes.
pub(super) struct View<'a> {
    pub(super) records: &'a BTreeMap<Key, Record>,
    pub(super) service: &'a ServiceName,
}

impl View<'_> {
    /// The routes of a proxy on the node `own`.
    pub(super) fn routes(&self, role: InstanceRole, own: &NodeName) -> Routes {
        let routes = match role {
            InstanceRole::Primary => self.to_primary().unwrap_or_default(),
            InstanceRole::Replica | InstanceRole::Peer => self.to_nearest(role, own),
        };
        let is_needed = |instance: &&Instance| {
            let at = &instance.endpoint;
            routes.kept.contains(at) || routes.standbys.contains(at)
        };
        let claim = |instance: &Instance| Some((instance.endpoint.clone(), self.claim(instance)?));
        let claims = self
            .instances()
            .filter(is_needed)
            .filter_map(claim)
            .collect();
        Routes { claims, ..routes }
    }

    /// None if the log names no data for the service.
    fn claim(&self, instance: &Instance) -> Option<Claim> {
        let assignment = self.assignment()?;
        let primary = assignment.primary?.node;
        assignment.identities.get(&primary)?;
        let witness = |instance: &Instance| {
            let agent = instance.report.facts.agent.as_ref();
            let identity = assignment.identities.get(&instance.node);
            Witness {
                data: identity.map(|identity| identity.data),
                agent: agent.and_then(|agent| Some((instance.node, agent.pledges.clone()?))),
            }
        };
        let replicas = self.instances().filter(|other| {
            instance.node == primary
                && other.node != primary
                && assignment.in_sync.contains(&other.node)
        });
        let reported_in = instance.report.role.map(|(_, epoch)| epoch);
        let serves = instance.report.health.serves() && reported_in == Some(assignment.epoch);
        let automation = match self.records.get(&Key::Automation) {
            Some(Record::Automation(automation)) => **automation,
            _ => Automation::default(),
        };
        let lease = assignment.lease_limit.longest(automation.longest_lease());
        Some(Claim {
            own: witness(instance),
            replicas: replicas.map(witness).collect(),
            reported_in,
            revoked_within: serves.then(|| lease.plus(automation.agent_grace)),
            trust: Trust::Unasked,
        })
    }

    /// Whether the servers have lost track of the primary. It may still serve.
    pub(super) fn is_recovering(&self) -> bool {
        // A service that was added again after a restore is not marked as recovering.
        self.assignment().is_none_or(|assignment| {
            assignment.primary.is_none() && assignment.modified.era() > Era(0)
        })
    }

    pub(super) fn has_primary(&self) -> bool {
        self.assignment()
            .is_some_and(|assignment| assignment.primary.is_some())
    }

    pub(super) fn is_stateless(&self) -> bool {
        let service = self.records.get(&Key::Service(self.service.clone()));
        matches!(service, Some(Record::Service(service))
            if matches!(service.policy, Policy::Primary(policy) if policy.stateless))
    }

    pub(super) fn is_leaving(&self) -> bool {
        let pause = self
            .records
            .get(&Key::Pause(Scope::Service(self.service.clone())));
        matches!(pause, Some(Record::Pause(pause)) if pause.leaving().is_some())
    }

    fn to_primary(&self) -> Option<Routes> {
        let assignment = self.assignment()?;
        let (member, epoch) = (assignment.primary?, assignment.epoch);
        let primary = self
            .instances()
            .find(|instance| instance.node == member.node)?;
        let confirmed = primary.report.role == Some((InstanceRole::Primary, epoch));
        let follows =
            |instance: &&Instance| instance.report.role == Some((InstanceRole::Replica, epoch));
        let replicas = self.instances().filter(follows).count();
        let standbys = self.members().filter(|instance| {
            instance.node != member.node
                && instance.preference > 0
                && !instance.report.facts.never_primary
        });
        Some(Routes {
            standbys: standbys.map(|standby| standby.endpoint.clone()).collect(),
            epoch: Some(epoch),
            is_early: !confirmed || replicas < self.replicas_needed() as usize,
            ..Routes::to(vec![vec![primary.endpoint.clone()]])
        })
    }

    /// The barrier that the primary's answers need.
    pub(super) fn barrier(&self) -> &BarrierKind {
        let primary = self.assignment().and_then(|assignment| assignment.primary);
        let mut barrier = &BarrierKind::Unknown;
        for instance in self.instances() {
            let reported = &instance.report.facts.barrier;
            if matches!(reported, BarrierKind::Driver(_)) {
                return reported;
            }
            if primary.is_some_and(|primary| primary.node == instance.node) {
                barrier = reported;
            }
        }
        barrier
    }

    /// The instances whose answers a failover would need. Only they may confirm a write.
    pub(super) fn members(&self) -> impl Iterator<Item = &Instance> {
        let is_member = |node| {
            self.assignment().is_some_and(|assignment| {
                assignment.in_sync.contains(&node) || assignment.syncing.contains(&node)
            })
        };
        self.instances()
            .filter(move |instance| is_member(instance.node))
    }

    /// How many replicas must follow before the primary takes writes.
    fn replicas_needed(&self) -> u32 {
        self.assignment().map_or(0, |assignment| assignment.acks)
    }

    fn to_nearest(&self, role: InstanceRole, own: &NodeName) -> Routes {
        let primary = self
            .assignment()
            .and_then(|assignment| Some(assignment.primary?.node));
        let mut nodes = self.records.values().filter_map(node_of);
        let zone = nodes
            .find(|node| node.name == *own && node.is_present())
            .and_then(|node| node.zone.as_ref());
        let mut routes = Routes::to(vec![Vec::new(); 4]);
        let mut is_any_healthy = false;
        for (instance, usage) in Routing::of(self.records, self.service).all() {
            let Some(node) = self.records.node(instance.node) else {
                continue;
            };
            let is_primary = primary == Some(node.id);
            let is_healthy = is_primary || usage == Usage::Serves;
            // A peer that stops in order first finishes the requests that it has.
            let is_stopping = role == InstanceRole::Peer && usage == Usage::NotReady;
            if is_healthy || is_stopping || usage == Usage::Drained {
                routes.kept.insert(instance.endpoint.clone());
            }
            is_any_healthy |= is_healthy;
            let group = match usage.takes_requests() {
                // Reads must go on when no replica is left.
                _ if is_primary => 3,
                false => continue,
                true if node.name == *own => 0,
                true if zone.is_some() && node.zone.as_ref() == zone => 1,
                true => 2,
            };
            routes.groups[group].push(instance.endpoint.clone());
        }
        routes.groups.retain(|group| !group.is_empty());
        if !is_any_healthy {
            // A client whose connection was reset would find nothing better.
            let all = self.instances().map(|instance| instance.endpoint.clone());
            routes.kept = all.collect();
        }
        routes
    }

    fn assignment(&self) -> Option<&Assignment> {
        self.records.assignment_of(self.service)
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.records.instances_of(self.service)
    }
}

fn node_of(record: &Record) -> Option<&NodeRecord> {
    let Record::Node(node) = record else {
        return None;
    };
    Some(node)
}
