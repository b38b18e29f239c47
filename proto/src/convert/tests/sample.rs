//! Sample values: one of each type, and more where the variants differ.

use super::automation;
use std::{collections::BTreeMap, sync::Arc};
use tenure_core::records::{
    AgentFacts, Assignment, BarrierKind, CopiesPolicy, DataIdentity, Health, HistoryEntry,
    HistoryEvent, Instance, InstanceFacts, InstanceRole, LeaseLimit, Lifecycle, MemoryLimit, Mode,
    NodeRecord, NodeRef, Pin, PinKind, Policy, PrimaryPolicy, Report, ServerRecord, ServerStatus,
    Service, ServiceKind, Settings, Subject, TestWrite, Unfit, Unmanaged,
};
use tenure_core::state::{Command, Record};
use tenure_core::values::{
    Attributes, ClientId, DataId, Endpoint, Epoch, HistoryId, Incarnation, Loss, Member, Millis,
    NodeId, NodeName, Note, Position, Revision, ServerId, ServiceName, Timestamp, Zone,
};

pub(super) fn note(text: &str) -> Note {
    Note::new(text).unwrap()
}

pub(super) fn service() -> ServiceName {
    ServiceName::new("redis-server").unwrap()
}

pub(super) fn endpoint() -> Endpoint {
    Endpoint::new("[::1]:6379").unwrap()
}

pub(super) fn name() -> NodeName {
    NodeName::new("db-1").unwrap()
}

pub(super) fn labels() -> Attributes {
    let pairs = BTreeMap::from([
        ("rack".to_owned(), "r 1".to_owned()),
        ("k".to_owned(), String::new()),
    ]);
    Attributes::new(pairs).unwrap()
}

pub(super) fn member() -> Member {
    Member {
        node: NodeId(7),
        incarnation: Incarnation(3),
    }
}

pub(super) fn policies() -> Vec<Policy> {
    let modes = [
        Mode::STRICT,
        Mode::Synchronous { acks: 2 },
        Mode::Asynchronous { max_loss: Some(0) },
        Mode::Asynchronous { max_loss: Some(9) },
        Mode::ASYNCHRONOUS,
    ];
    let with = |mode| {
        Policy::Primary(PrimaryPolicy {
            mode,
            replicas: 2,
            best_survivor: mode != Mode::ASYNCHRONOUS,
            switchover_ms: Millis(6_000),
            discard: "slots".parse().ok(),
            anti_flap_ms: Millis(500),
            outage_ms: Millis(350),
            lease_ms: Millis(4_000),
            stuck_after_ms: Millis(9_000),
            max_lag_ms: Millis(7_000),
            stop_timeout_ms: Millis(8_000),
            ..PrimaryPolicy::default()
        })
    };
    let spread = CopiesPolicy {
        spread_zones: false,
        ..CopiesPolicy::default()
    };
    let mut all: Vec<Policy> = modes.map(with).into();
    all.extend([
        Policy::default_for(ServiceKind::Peers),
        Policy::Copies(spread),
    ]);
    all
}

pub(super) fn reports() -> Vec<Report> {
    let healths = [
        Health::Unknown,
        Health::Starting,
        Health::Healthy,
        Health::Degraded,
        Health::Failing,
    ];
    let roles = [
        Some((InstanceRole::Primary, Epoch(4))),
        Some((InstanceRole::Replica, Epoch(0))),
        Some((InstanceRole::Peer, Epoch(0))),
        None,
    ];
    let mut all = vec![Report::default()];
    for health in healths {
        for role in roles {
            all.push(Report {
                health,
                role,
                position: Position::descended(
                    tenure_core::values::HistoryId::new("a").expect("a short name"),
                    u64::MAX,
                    [tenure_core::values::Ancestor {
                        history: tenure_core::values::HistoryId::of_epoch(Epoch(3)),
                        until: 7,
                    }],
                ),
                note: note("müde"),
                attributes: labels(),
                facts: instance_facts(),
            });
        }
    }
    all
}

pub(super) fn nodes() -> Vec<NodeRecord> {
    let with = |lifecycle| NodeRecord {
        id: NodeId(7),
        name: name(),
        zone: (lifecycle != Lifecycle::Joining).then(|| Zone::new("z1").unwrap()),
        labels: labels(),
        weight: 100,
        incarnation: Incarnation(3),
        lifecycle,
        reason: note("why"),
        created: Revision(1),
        modified: Revision(2),
        replaced: None,
        proxies: None,
    };
    Lifecycle::ALL.map(with).into()
}

pub(super) fn instances() -> Vec<Instance> {
    let with = |report| Instance {
        service: service(),
        node: NodeId(7),
        endpoint: endpoint(),
        preference: 100,
        report,
        reported_in: Incarnation(3),
        created: Revision(1),
        modified: Revision(2),
    };
    reports().into_iter().map(with).collect()
}

pub(super) fn assignments() -> Vec<Assignment> {
    let vacant = Assignment::vacant(service(), Revision(9));
    let held = Assignment {
        primary: Some(member()),
        epoch: Epoch(4),
        loss: Loss(1),
        in_sync: [NodeId(7), NodeId(8)].into(),
        reason: note("by hand"),
        ..vacant.clone()
    };
    let followed = Assignment {
        syncing: [NodeId(9), NodeId(10)].into(),
        identities: [
            (NodeId(7), DataId(70).into()),
            (
                NodeId(9),
                DataIdentity {
                    data: DataId(90),
                    foreign: Some(HistoryId::of_epoch(Epoch(3))),
                },
            ),
        ]
        .into(),
        acks: 2,
        lease_limit: LeaseLimit::of(Millis(4_000)),
        ..held.clone()
    };
    vec![vacant, held, followed]
}

pub(super) fn servers() -> Vec<ServerRecord> {
    let with = |directory_id, status| ServerRecord {
        id: ServerId(2),
        raft: endpoint(),
        api: endpoint(),
        directory_id,
        status,
        modified: Revision(2),
    };
    vec![
        with(None, ServerStatus::Admitted),
        with(Some(0), ServerStatus::Retired),
    ]
}

pub(super) fn records() -> Vec<Record> {
    let pin = |kind, until| Pin {
        node: NodeId(7),
        kind,
        until,
        reason: note("disk"),
        modified: Revision(2),
    };
    let history = HistoryEntry {
        revision: Revision(3),
        stamp: Timestamp(4),
        actor: note("ops"),
        what: HistoryEvent::Removed(Subject::Node(NodeId(7).into())),
        reason: note("sold"),
        more: 2,
    };
    let mut all = vec![
        Record::Settings(Arc::new(Settings::default())),
        Record::History(Arc::new(history)),
        Record::Pin(Arc::new(pin(PinKind::Up, None))),
        Record::Pin(Arc::new(pin(PinKind::Down, Some(Timestamp(5))))),
    ];
    all.extend(automation::records());
    all.extend(
        servers()
            .into_iter()
            .map(|server| Record::Server(Arc::new(server))),
    );
    all.extend(nodes().into_iter().map(|node| Record::Node(Arc::new(node))));
    all.extend(
        instances()
            .into_iter()
            .map(|instance| Record::Instance(Arc::new(instance))),
    );
    all.extend(
        assignments()
            .into_iter()
            .map(|held| Record::Assignment(Arc::new(held))),
    );
    all.extend(policies().into_iter().map(|policy| {
        Record::Service(Arc::new(Service {
            name: service(),
            policy,
            created: Revision(1),
            modified: Revision(2),
        }))
    }));
    all
}

pub(super) fn commands_of_nodes() -> Vec<Command> {
    let (node, expected, reason) = (NodeRef::Id(NodeId(7)), Revision(5), note("why"));
    let pin = |expected, kind, until| Command::SetPin {
        node: NodeRef::Name(name()),
        expected,
        kind,
        until,
        reason: note("pinned"),
    };
    vec![
        Command::AddNode {
            name: name(),
            zone: None,
            labels: labels(),
            weight: 0,
        },
        Command::UpdateNode {
            node: NodeRef::Name(name()),
            expected,
            zone: Some(Zone::new("z1").unwrap()),
            labels: Attributes::default(),
            weight: 100_000,
        },
        Command::JoinNode {
            node: node.clone(),
            last: Incarnation(2),
        },
        Command::SetLifecycle {
            node: node.clone(),
            expected,
            to: Lifecycle::Draining,
            reason: reason.clone(),
            accept_loss: true,
        },
        Command::RemoveNode {
            node: node.clone(),
            expected,
            reason,
        },
        pin(None, PinKind::Up, None),
        pin(Some(Revision(0)), PinKind::Down, Some(Timestamp(1))),
        Command::RemovePin { node, expected },
    ]
}

pub(super) fn commands_of_services() -> Vec<Command> {
    let (node, expected) = (NodeRef::Id(NodeId(7)), Revision(5));
    let report = |expected, report| Command::ReportInstance {
        service: service(),
        member: member(),
        expected,
        report,
    };
    let mut all = vec![
        Command::RemoveService {
            name: service(),
            expected,
        },
        Command::AddInstance {
            service: service(),
            node: node.clone(),
            endpoint: endpoint(),
            preference: 1,
        },
        Command::UpdateInstance {
            service: service(),
            node: node.clone(),
            expected,
            endpoint: endpoint(),
            preference: 0,
        },
        Command::RemoveInstance {
            service: service(),
            node: node.clone(),
            expected,
        },
        report(None, Report::default()),
        Command::SetPrimary {
            service: service(),
            to: node,
            succeeds: Epoch(3),
            accept_loss: true,
            reason: note("why"),
        },
        Command::SetInSync {
            service: service(),
            epoch: Epoch(4),
            expected,
            in_sync: [NodeId(7), NodeId(9)].into(),
        },
        Command::OrderToLeave { service: service() },
        Command::ReleaseInstance {
            service: service(),
            node: NodeId(7).into(),
        },
    ];
    all.extend(
        reports()
            .into_iter()
            .map(|said| report(Some(Revision(8)), said)),
    );
    for policy in policies() {
        all.push(Command::AddService {
            name: service(),
            policy,
        });
        all.push(Command::UpdateService {
            name: service(),
            expected,
            policy,
        });
    }
    all
}

pub(super) fn commands() -> Vec<Command> {
    let mut all = vec![
        Command::OpenClient,
        Command::CloseClient {
            client: ClientId(4),
        },
        Command::SetSettings {
            expected: Revision(1),
            history_max: 2,
            clients_max: 3,
        },
        Command::RaiseFeatureLevel { from: 1, to: 2 },
        Command::ConfirmRecovery {
            era: tenure_core::values::Era(1),
            assurances: tenure_core::records::Assurances {
                gone: ["db-2".parse().unwrap()].into(),
                trusted: ["db-3".parse().unwrap()].into(),
            },
            back: ["db-4".parse().unwrap()].into(),
        },
        Command::BeginEra {
            succeeds: tenure_core::values::Era(1),
            above: tenure_core::values::Era(2),
            primaries: tenure_core::records::PrimariesKnownTo::Log,
        },
        Command::Batch(vec![]),
    ];
    all.extend(commands_of_nodes());
    all.extend(commands_of_services());
    all.extend(automation::commands());
    all.push(Command::Batch(commands_of_nodes()));
    all
}

fn instance_facts() -> InstanceFacts {
    InstanceFacts {
        sameness: Some(Box::new(tenure_core::records::Sameness {
            equal_at: Some(Timestamp(9)),
            differs: Some(note("the rows of app.t")),
            obstacle: Some(note("it lags")),
            awaited: Some(note("the definitions")),
            is_unknown: true,
            verification: Some(tenure_core::records::Verification {
                began: Timestamp(8),
                percent: 50,
            }),
        })),
        in_the_way: Some(note("session 8")),
        program: Some(tenure_core::records::ProgramLease::Kept),
        is_gateway: true,
        wrote_alone: true,
        version: Some(note("8.4.3")),
        load: Some(40),
        apply_lag: Some(Millis(2_000)),
        never_primary: true,
        opt_out: Some(tenure_core::records::OptOut::Delayed(Millis(60_000))),
        ack_control: Some(tenure_core::records::AckControl::PerReplica),
        lags: true,
        unfit: Some(Unfit::Writes),
        memory: Some(MemoryLimit {
            bytes: 1 << 30,
            is_reached: true,
        }),
        logins: Some(note("9f")),
        test_write: Some(TestWrite {
            epoch: Epoch(7),
            number: 12,
        }),
        unmanaged: Some(Unmanaged {
            waits_for: 2,
            has_data: true,
            attached: 2,
            follows: false,
            recorded_epoch: Some(Epoch(7)),
        }),
        warning: Some(note("no backups")),
        destroyed: Some(note("a full copy")),
        published: Some(Endpoint::new("db:6380").expect("an endpoint")),
        barrier: BarrierKind::Driver(note("redis")),
        needs_agent: true,
        ended: true,
        resigned: true,
        from_agent: true,
        is_volatile: true,
        needs_copy: Some(tenure_core::records::CopyNeed::Soon),
        acks_max: Some(1),
        is_database: true,
        agent: Some(AgentFacts {
            version: note("0.2.0"),
            feature_level: 1,
            pledges: Endpoint::new("db:7403").ok(),
        }),
        is_cut_short: false,
        ruled_out: Some(tenure_core::records::RuledOut::Unlisted),
        left_behind: Some(
            [(
                tenure_core::records::Uncarried::Slots,
                Note::truncated("the slot changes"),
            )]
            .into(),
        ),
        run: Some(17),
        restart: Some(tenure_core::records::RestartNeed::PrimaryFirst),
        stopped_for: None,
    }
}
