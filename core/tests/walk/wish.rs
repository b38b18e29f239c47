//! Random topologies.

use crate::fixture::*;
use tenure_core::records::{Policy, ServiceKind};
use tenure_core::state::topology::{Topology, TopologyInstance, TopologyNode, TopologyService};
use tenure_core::values::{Attributes, NodeName, ServiceName};
use tenure_world::Dice;

pub fn topology(dice: &mut Dice) -> Topology {
    let mut wanted = Topology::default();
    for name in ["a", "b", "c", "d", "e", "x"] {
        if dice.percent(60) {
            wanted.nodes.insert(node_name(name), node(dice));
        }
    }
    for name in ["p", "q", "r", "w", "y"] {
        if dice.percent(60) {
            let (name, service) = service_of(dice, name);
            wanted.services.insert(name, service);
        }
    }
    wanted
}

fn node(dice: &mut Dice) -> TopologyNode {
    TopologyNode {
        zone: None,
        labels: Attributes::default(),
        weight: dice.pick([0, 100]).expect("there are two"),
    }
}

fn service_of(dice: &mut Dice, name: &str) -> (ServiceName, TopologyService) {
    let kinds = [
        ServiceKind::Primary,
        ServiceKind::Primary,
        ServiceKind::Peers,
        ServiceKind::Copies,
    ];
    let kind = dice.pick(kinds).expect("not empty");
    let mut wanted = TopologyService {
        policy: Policy::default_for(kind),
        instances: [].into(),
        first_primary: dice.percent(60).then(|| any_node(dice)),
    };
    for _ in 0..dice.below(4) {
        let node = any_node(dice);
        let instance = TopologyInstance {
            endpoint: endpoint_of(name, format!("{node}-{}", dice.below(2))),
            preference: dice.pick([0, 50, 100]).expect("not empty"),
        };
        wanted.instances.insert(node, instance);
    }
    (service(name), wanted)
}

fn any_node(dice: &mut Dice) -> NodeName {
    let name = dice.pick(["a", "b", "c", "d", "e", "x", "z"]);
    node_name(name.expect("not empty"))
}
