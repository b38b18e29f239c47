//! The initial configuration of a world.

use super::{MakeDriver, ONE_STEP, World, nodes::Node};
use crate::store::{Flavor, Store};
use tenure_core::records::{Automation, Mode, NodeRef, Policy, PrimaryPolicy, Settings};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{
    Attributes, Endpoint, Epoch, Incarnation, Millis, NodeId, NodeName, Note, Revision,
    ServiceName, Zone,
};

/// The name of the default service.
pub fn service() -> ServiceName {
    ServiceName::new("redis-server").expect("a valid value")
}

pub fn policy(mode: Mode) -> PrimaryPolicy {
    PrimaryPolicy {
        mode,
        replicas: 2,
        anti_flap_ms: Millis(0),
        ..PrimaryPolicy::default()
    }
}

/// Nodes with an instance, and its preference.
type Placed = Vec<(u64, u32)>;

/// The initial configuration of a world.
pub struct Setup {
    pub seed: u64,
    /// The zone of each node, from node 1 on.
    pub zones: Vec<&'static str>,
    /// Each service, and its nodes with their preferences; the first is its first primary.
    pub services: Vec<(ServiceName, Policy, Placed)>,
    pub automation: Automation,
    /// The real store that the stores imitate, and how long a copy of all its data takes.
    pub flavor: Flavor,
    pub copy_time: Millis,
    /// The driver of the services with data.
    pub driver: MakeDriver,
    /// Whether the first node of each service is its primary to begin with.
    pub assigned: bool,
}

impl Setup {
    /// Three nodes in three zones, and one service on all of them.
    pub fn new(seed: u64, mode: Mode) -> Self {
        Self::of(seed, 3, policy(mode))
    }

    /// `nodes` nodes, and one service on all of them.
    pub fn of(seed: u64, nodes: u64, policy: PrimaryPolicy) -> Self {
        let zone = |node| ["a", "b", "c"][usize::try_from(node % 3).expect("in range")];
        let on_all = (1..=nodes).map(|node| (node, 100)).collect();
        Self {
            seed,
            zones: (1..=nodes).map(zone).collect(),
            services: vec![(service(), Policy::Primary(policy), on_all)],
            automation: Automation::default(),
            flavor: Flavor::Plain,
            copy_time: Millis(0),
            driver: ONE_STEP,
            assigned: true,
        }
    }

    /// Without primaries to begin with.
    pub fn unassigned(self) -> Self {
        Self {
            assigned: false,
            ..self
        }
    }

    /// Adds a service.
    pub fn with(mut self, name: &str, policy: Policy, nodes: &[u64]) -> Self {
        let name = ServiceName::new(name).expect("a valid value");
        let nodes = nodes.iter().map(|node| (*node, 100)).collect();
        self.services.push((name, policy, nodes));
        self
    }
}

impl World {
    pub(super) fn set_up(&mut self, setup: &Setup) {
        self.must(Command::RaiseFeatureLevel {
            from: 1,
            to: Settings::FEATURE_LEVEL_SUPPORTED,
        });
        self.must(Command::SetAutomation {
            expected: Revision(0),
            automation: setup.automation,
        });
        for (node, zone) in (1..).zip(&setup.zones) {
            self.must(Command::AddNode {
                name: NodeName::new(&format!("n{node}")).expect("a valid value"),
                zone: Some(Zone::new(zone).expect("a valid value")),
                labels: Attributes::default(),
                weight: 100,
            });
            self.must(Command::JoinNode {
                node: NodeRef::Id(NodeId(node)),
                last: Incarnation(0),
            });
            self.nodes.push(Node::new(setup.services.len()));
        }
        for (index, (name, policy, nodes)) in setup.services.iter().enumerate() {
            self.services.push(name.clone());
            self.must(Command::AddService {
                name: name.clone(),
                policy: *policy,
            });
            self.place(setup, index);
            let has_data = matches!(policy, Policy::Primary(primary) if !primary.stateless);
            let make = if has_data { setup.driver } else { ONE_STEP };
            let driver = make(self, index);
            self.drivers.push(Some(driver));
            if setup.assigned && has_data {
                self.assign(name, nodes[0].0);
            }
            if matches!(policy, Policy::Copies(_)) {
                self.items.set_up(index, self.nodes.len());
            }
        }
    }

    fn place(&mut self, setup: &Setup, index: usize) {
        let (name, policy, nodes) = &setup.services[index];
        let is_primary = matches!(policy, Policy::Primary(_));
        for (node, preference) in nodes {
            self.must(Command::AddInstance {
                service: name.clone(),
                node: NodeRef::Id(NodeId(*node)),
                endpoint: Endpoint::new(&format!("n{node}:{}", index + 1)).expect("a valid value"),
                preference: *preference,
            });
            let is_stateless = matches!(policy, Policy::Primary(primary) if primary.stateless);
            let mut store = match (is_primary, is_stateless) {
                (true, false) => Store::replica(setup.flavor),
                (true, true) => Store::replica(Flavor::Plain),
                (false, _) => Store::peer(),
            };
            (store.is_stateless, store.copy_time) = (is_stateless, setup.copy_time);
            // A new Redis is a primary without data, which its agent has fenced.
            store.writable = store.flavor == Flavor::Redis;
            store.fenced = store.writable;
            self.node_mut(*node).stores[index] = Some(store);
        }
    }

    fn assign(&mut self, name: &ServiceName, node: u64) {
        self.must(Command::SetPrimary {
            service: name.clone(),
            to: NodeRef::Id(NodeId(node)),
            succeeds: Epoch(0),
            accept_loss: false,
            reason: Note::default(),
        });
    }

    /// Commits an operator's command, which must succeed.
    pub fn must(&mut self, command: Command) {
        let outcome = self.commit(command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
}
