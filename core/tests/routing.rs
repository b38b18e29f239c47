//! Which instances take requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use tenure_core::records::{
    Assignment, Health, Instance, InstanceRole, Lifecycle, NodeRecord, Pin, PinKind, Report,
    RuledOut,
};
use tenure_core::state::{Record, Routing, State, Usage};
use tenure_core::values::{
    Attributes, Endpoint, Epoch, Incarnation, NodeId, NodeName, Note, Revision, ServiceName,
};

type Change = fn(&mut NodeRecord, &mut Instance);

fn service() -> ServiceName {
    ServiceName::new("web").expect("valid")
}

/// A healthy instance on an active node for each change. The nodes are numbered from 1.
fn records(changes: &[Change]) -> Vec<Record> {
    let of_one = |(id, change): (u64, &Change)| {
        let mut node = NodeRecord {
            id: NodeId(id),
            name: NodeName::new(&format!("web-{id}")).expect("valid"),
            zone: None,
            labels: Attributes::default(),
            weight: 100,
            incarnation: Incarnation(2),
            lifecycle: Lifecycle::Active,
            reason: Note::default(),
            created: Revision(1),
            modified: Revision(1),
            replaced: None,
            proxies: None,
        };
        let mut instance = Instance {
            service: service(),
            node: node.id,
            endpoint: Endpoint::new(&format!("10.0.0.{id}:80")).expect("valid"),
            preference: 100,
            report: Report {
                health: Health::Healthy,
                ..Report::default()
            },
            reported_in: Incarnation(2),
            created: Revision(1),
            modified: Revision(1),
        };
        change(&mut node, &mut instance);
        [Record::Node(node.into()), Record::Instance(instance.into())]
    };
    (1..).zip(changes).flat_map(of_one).collect()
}

fn state_of(records: impl IntoIterator<Item = Record>) -> State {
    let mut state = State::default();
    records.into_iter().for_each(|record| state.put(record));
    state
}

/// A server, a watcher and the reader of one node must come to the same answer.
fn usages(records: Vec<Record>) -> Vec<Usage> {
    let (state, name) = (state_of(records.clone()), service());
    let watched = BTreeMap::from_iter(records.into_iter().map(|record| (record.key(), record)));
    let routing = Routing::of(&state, &name);
    for (instance, usage) in routing.all() {
        assert_eq!(Routing::of(&watched, &name).usage(instance), usage);
        let around = state_of(state.records_around(instance.node));
        assert_eq!(Routing::of(&around, &name).usage(instance), usage);
    }
    routing.all().map(|(_, usage)| usage).collect()
}

const UNKNOWN: Change = |_, instance| instance.report.health = Health::Unknown;
const FAILING: Change = |_, instance| instance.report.health = Health::Failing;

#[test]
fn only_healthy_peers_on_nodes_in_service_take_requests() {
    let table: [(Change, Usage); 10] = [
        (|_, _| {}, Usage::Drained),
        (|_, _| {}, Usage::Serves),
        (|_, one| one.report.health = Health::Degraded, Usage::Serves),
        (
            |_, one| one.report.health = Health::Starting,
            Usage::NotReady,
        ),
        (FAILING, Usage::Failing),
        (UNKNOWN, Usage::Unknown),
        (|_, one| one.reported_in = Incarnation(1), Usage::Unknown),
        (|node, _| node.weight = 0, Usage::Drained),
        (
            |node, _| node.lifecycle = Lifecycle::Draining,
            Usage::Drained,
        ),
        (
            |node, _| node.lifecycle = Lifecycle::Maintenance,
            Usage::Drained,
        ),
    ];
    let mut all = records(&table.map(|(change, _)| change));
    for (node, kind) in [(1, PinKind::Down), (2, PinKind::Up)] {
        all.push(Record::Pin(Arc::new(Pin {
            node: NodeId(node),
            kind,
            until: None,
            reason: Note::default(),
            modified: Revision(1),
        })));
    }
    assert_eq!(usages(all), table.map(|(_, usage)| usage));
}

#[test]
fn while_no_peer_is_known_to_serve_those_that_may_serve_take_requests() {
    let table: [(Change, Usage); 8] = [
        (UNKNOWN, Usage::LastResort),
        (
            |node, one| (node.incarnation, one.report.health) = (Incarnation(3), Health::Failing),
            Usage::Unknown,
        ),
        (
            |_, one| {
                one.report.health = Health::Unknown;
                one.report.facts.ruled_out = Some(RuledOut::NotServing);
            },
            Usage::Unknown,
        ),
        (
            |node, _| node.incarnation = Incarnation(3),
            Usage::LastResort,
        ),
        (FAILING, Usage::Failing),
        (|_, one| one.reported_in = Incarnation(0), Usage::Unknown),
        (
            |node, one| (node.weight, one.report.health) = (0, Health::Unknown),
            Usage::Unknown,
        ),
        (
            |_, one| (one.report.facts.ended, one.report.health) = (true, Health::Unknown),
            Usage::Unknown,
        ),
    ];
    let all = records(&table.map(|(change, _)| change));
    assert_eq!(usages(all), table.map(|(_, usage)| usage));
}

#[test]
fn a_replica_takes_reads_only_while_it_has_the_primarys_recent_data() {
    let table: [(Change, Usage); 6] = [
        (
            |_, one| one.report.role = Some((InstanceRole::Primary, Epoch(2))),
            Usage::Primary,
        ),
        (
            |_, one| one.report.role = Some((InstanceRole::Replica, Epoch(2))),
            Usage::Serves,
        ),
        (|_, one| one.report.facts.lags = true, Usage::NotReady),
        (
            |_, one| one.report.role = Some((InstanceRole::Primary, Epoch(1))),
            Usage::NotReady,
        ),
        (UNKNOWN, Usage::Unknown),
        (
            |_, one| one.report.role = Some((InstanceRole::Replica, Epoch(2))),
            Usage::NotReady,
        ),
    ];
    let mut all = records(&table.map(|(change, _)| change));
    all.push(Record::Assignment(Arc::new(Assignment {
        primary: Some(state_of(all.clone()).nodes()[&NodeId(1)].member()),
        epoch: Epoch(2),
        in_sync: (1..=5).map(NodeId).collect(),
        ..Assignment::vacant(service(), Revision(1))
    })));
    assert_eq!(usages(all.clone()), table.map(|(_, usage)| usage));
    if let Record::Instance(primary) = &mut all[1] {
        Arc::make_mut(primary).report.health = Health::Failing;
    }
    assert_eq!(usages(all)[0], Usage::Failing);
}
