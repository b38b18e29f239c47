//! Derives the usable peers from the records of one service and of the nodes.

use crate::watch::Records;
use tenure_core::records::{Lifecycle, PinKind};
use tenure_core::state::{Key, Record};
use tenure_core::values::{Endpoint, NodeId, Zone};

/// One usable peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) endpoint: Endpoint,
    pub(super) zone: Option<Zone>,
    pub(super) load: u32,
    pub(super) weight: u32,
}

/// The peers that serve on active nodes. A report from an earlier incarnation of the node does not
/// count.
pub(super) fn usable(records: &Records) -> Vec<Peer> {
    let all = records.values();
    all.filter_map(|record| peer(records, record)).collect()
}

fn peer(records: &Records, record: &Record) -> Option<Peer> {
    let Record::Instance(instance) = record else {
        return None;
    };
    let Record::Node(node) = records.get(&Key::Node(instance.node))? else {
        return None;
    };
    let pin = records.get(&Key::Pin(node.id));
    let is_pinned_down = matches!(pin, Some(Record::Pin(pin)) if pin.kind == PinKind::Down);
    let serves = instance.report.health.serves()
        && instance.reported_in == node.incarnation
        && node.lifecycle == Lifecycle::Active
        && node.weight > 0
        && !is_pinned_down;

    serves.then(|| Peer {
        node: node.id,
        endpoint: instance.endpoint.clone(),
        zone: node.zone.clone(),
        load: instance.report.facts.load.unwrap_or(0),
        weight: node.weight,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tenure_core::records::{Health, Instance, NodeRecord, Pin, Report};
    use tenure_core::values::{Attributes, Incarnation, NodeName, Note, Revision, ServiceName};

    fn node(id: u64, change: impl FnOnce(&mut NodeRecord)) -> Record {
        let mut node = NodeRecord {
            id: NodeId(id),
            name: NodeName::new(&format!("web-{id}")).unwrap(),
            zone: None,
            labels: Attributes::default(),
            weight: 100,
            incarnation: Incarnation(2),
            lifecycle: Lifecycle::Active,
            reason: Note::default(),
            created: Revision(1),
            modified: Revision(1),
            replaced: None,
        };
        change(&mut node);
        Record::Node(Arc::new(node))
    }

    fn instance(id: u64, change: impl FnOnce(&mut Instance)) -> Record {
        let mut instance = Instance {
            service: ServiceName::new("web-server").unwrap(),
            node: NodeId(id),
            endpoint: Endpoint::new(&format!("10.0.0.{id}:80")).unwrap(),
            preference: 100,
            report: Report {
                health: Health::Healthy,
                facts: tenure_core::records::InstanceFacts {
                    load: Some(30),
                    ..Default::default()
                },
                ..Report::default()
            },
            reported_in: Incarnation(2),
            created: Revision(1),
            modified: Revision(1),
        };
        change(&mut instance);
        Record::Instance(Arc::new(instance))
    }

    fn pin(id: u64, kind: PinKind) -> Record {
        Record::Pin(Arc::new(Pin {
            node: NodeId(id),
            kind,
            until: None,
            reason: Note::default(),
            modified: Revision(1),
        }))
    }

    #[test]
    fn only_serving_instances_on_active_nodes_are_peers() {
        let mut records = vec![
            node(1, |_| {}),
            instance(1, |_| {}),
            instance(2, |_| {}),
            pin(3, PinKind::Down),
            pin(4, PinKind::Up),
        ];
        for id in 3..=4 {
            records.extend([node(id, |_| {}), instance(id, |_| {})]);
        }
        for (id, health) in [
            (5, Health::Unknown),
            (6, Health::Starting),
            (7, Health::Degraded),
            (8, Health::Failing),
        ] {
            records.push(node(id, |_| {}));
            records.push(instance(id, |instance| instance.report.health = health));
        }
        for (id, lifecycle) in [
            (9, Lifecycle::Joining),
            (10, Lifecycle::Draining),
            (11, Lifecycle::Maintenance),
        ] {
            records.push(node(id, |node| node.lifecycle = lifecycle));
            records.push(instance(id, |_| {}));
        }
        records.extend([node(12, |node| node.weight = 0), instance(12, |_| {})]);
        let earlier_life = |instance: &mut Instance| instance.reported_in = Incarnation(1);
        records.extend([node(13, |_| {}), instance(13, earlier_life)]);
        let peers = usable(
            &records
                .into_iter()
                .map(|record| (record.key(), record))
                .collect(),
        );
        let nodes: Vec<u64> = peers.iter().map(|peer| peer.node.0).collect();
        assert_eq!(nodes, [1, 4, 7]);
        assert_eq!(peers[0].load, 30);
    }
}
