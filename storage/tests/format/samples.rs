//! One value of every kind. Each field has a distinct value.

use std::sync::Arc;

use tenure_core::records::*;
use tenure_core::state::*;
use tenure_core::values::*;

use super::failover;

pub fn attributes(pairs: &[(&str, &str)]) -> Attributes {
    let owned = pairs.iter().map(|(k, v)| ((*k).into(), (*v).into()));
    Attributes::new(owned.collect()).expect("attributes")
}

pub fn note(text: &str) -> Note {
    Note::new(text).expect("note")
}

pub fn service(text: &str) -> ServiceName {
    ServiceName::new(text).expect("service")
}

fn endpoint(text: &str) -> Endpoint {
    Endpoint::new(text).expect("endpoint")
}

fn by_name() -> NodeRef {
    NodeRef::Name(NodeName::new("db-1").expect("name"))
}

fn by_id() -> NodeRef {
    NodeRef::Id(NodeId(300))
}

fn zone() -> Option<Zone> {
    Some(Zone::new("rack-2").expect("zone"))
}

pub fn report() -> Report {
    Report {
        health: Health::Degraded,
        role: Some((InstanceRole::Replica, Epoch(7))),
        position: Position::descended(
            tenure_core::values::HistoryId::new("8d3c").expect("a short name"),
            1 << 40,
            [tenure_core::values::Ancestor {
                history: tenure_core::values::HistoryId::of_epoch(Epoch(3)),
                until: 7,
            }],
        ),
        note: note("slow disk"),
        attributes: attributes(&[("version", "7.2"), ("a", "")]),
        facts: InstanceFacts {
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
                recorded_epoch: Some(Epoch(77)),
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
            left_behind: None,
            sameness: None,
            ruled_out: None,
            in_the_way: None,
            run: None,
            restart: None,
            stopped_for: None,
        },
    }
}

pub fn policies() -> [Policy; 6] {
    let primary = |mode| {
        Policy::Primary(PrimaryPolicy {
            mode,
            replicas: 2,
            best_survivor: mode != Mode::ASYNCHRONOUS,
            switchover_ms: Millis(6_000),
            discard: None,
            anti_flap_ms: Millis(60_000),
            outage_ms: Millis(350),
            ..PrimaryPolicy::default()
        })
    };
    [
        primary(Mode::STRICT),
        primary(Mode::Synchronous { acks: 2 }),
        primary(Mode::Asynchronous { max_loss: Some(0) }),
        primary(Mode::ASYNCHRONOUS),
        Policy::Peers(PeersPolicy { healthy_min: 3 }),
        Policy::Copies(CopiesPolicy::default()),
    ]
}

/// Commands, by their kinds' names.
pub fn commands() -> Vec<(&'static str, Command)> {
    let mut all = cluster_commands();
    all.extend(node_commands());
    all.extend(service_commands());
    all.extend(role_commands());
    all.extend(recovery_commands());
    for (name, policy) in [
        "strict",
        "synchronous",
        "bounded",
        "asynchronous",
        "peers",
        "copies",
    ]
    .into_iter()
    .zip(policies())
    {
        let command = Command::AddService {
            name: service("redis-server"),
            policy,
        };
        all.push((name, command));
    }
    let inner = vec![Command::OpenClient, all[2].1.clone(), all[7].1.clone()];
    all.push(("Batch", Command::Batch(inner)));
    all.extend(failover::commands());
    all.extend(super::copies::commands());
    all.extend(super::access::commands());
    all
}

fn shared_tables() -> SharedTables {
    let table = SharedTable {
        source: ServerId(2),
        text: Some("dns.listen = '[::1]:53'".to_owned()),
        is_restored: true,
    };
    [("dns".to_owned(), table)].into()
}

fn recovery_commands() -> Vec<(&'static str, Command)> {
    let (era, above, expected) = (Era(2), Era(3), Revision(5));
    let member = Member {
        node: NodeId(6),
        incarnation: Incarnation(7),
    };
    let name = NodeName::new("db-1").expect("name");
    let adopt = Command::Adopt {
        service: service("redis-server"),
        expected,
        membership_record: MembershipRecord {
            primary: Some(member),
            epoch: Epoch(9),
            loss: Loss(8),
            in_sync: [NodeId(6)].into(),
            syncing: [NodeId(10)].into(),
            acks: 1,
            identities: [(NodeId(6), DataId(60))].into(),
            modified: Revision(11),
            names: [(NodeId(6), name.clone())].into(),
            signature: Signature::default(),
        },
    };
    let (assurances, back, tables) = (assurances(), [name.clone()].into(), shared_tables());
    vec![
        (
            "BeginEra",
            Command::BeginEra {
                succeeds: era,
                above,
                primaries: PrimariesKnownTo::Log,
            },
        ),
        ("Adopt", adopt),
        ("ReturnNode", Command::ReturnNode { member, name }),
        ("TakeOver", Command::TakeOver { era }),
        (
            "ConfirmRecovery",
            Command::ConfirmRecovery {
                era,
                assurances,
                back,
            },
        ),
        ("ShareTables", Command::ShareTables { expected, tables }),
        (
            "DismissNode",
            Command::DismissNode {
                member: Member {
                    node: NodeId(3),
                    incarnation: Incarnation(4),
                },
            },
        ),
        ("NoteBackup", Command::NoteBackup { at: Timestamp(12) }),
    ]
}

fn assurances() -> Assurances {
    let named = |name: &str| [name.parse().expect("a valid name")].into();
    Assurances {
        gone: named("db-2"),
        trusted: named("db-3"),
    }
}

fn settings(modified: Revision) -> Settings {
    Settings {
        modified,
        recovery: Some(Recovery {
            lineage: Lineage(7),
            stage: RecoveryStage::AwaitsAgents,
            assurances: assurances(),
        }),
        backed_up: Some(Timestamp(12)),
        shared: Some(shared_tables()),
        ..Settings::default()
    }
}

fn cluster_commands() -> Vec<(&'static str, Command)> {
    vec![
        ("OpenClient", Command::OpenClient),
        (
            "CloseClient",
            Command::CloseClient {
                client: ClientId(42),
            },
        ),
        (
            "SetSettings",
            Command::SetSettings {
                expected: Revision(5),
                history_max: 1_000,
                clients_max: 10_000,
            },
        ),
        (
            "RaiseFeatureLevel",
            Command::RaiseFeatureLevel { from: 1, to: 2 },
        ),
        (
            "AdmitServer",
            Command::AdmitServer {
                id: ServerId(4),
                raft: endpoint("[::1]:7101"),
                api: endpoint("s4.example:7100"),
            },
        ),
        (
            "BindServer",
            Command::BindServer {
                id: ServerId(4),
                directory_id: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
            },
        ),
        ("RetireServer", Command::RetireServer { id: ServerId(4) }),
    ]
}

fn node_commands() -> Vec<(&'static str, Command)> {
    vec![
        (
            "AddNode",
            Command::AddNode {
                name: NodeName::new("db-1").expect("name"),
                zone: zone(),
                labels: attributes(&[("disk", "ssd"), ("cpu", "32")]),
                weight: 100,
            },
        ),
        (
            "UpdateNode",
            Command::UpdateNode {
                node: by_id(),
                expected: Revision(9),
                zone: None,
                labels: Attributes::default(),
                weight: 0,
            },
        ),
        (
            "JoinNode",
            Command::JoinNode {
                node: by_name(),
                last: Incarnation(2),
            },
        ),
        (
            "SetLifecycle",
            Command::SetLifecycle {
                node: by_name(),
                expected: Revision(9),
                to: Lifecycle::Draining,
                reason: note("new disks — ürgent"),
                accept_loss: false,
            },
        ),
        (
            "RemoveNode",
            Command::RemoveNode {
                node: by_id(),
                expected: Revision(u64::MAX),
                reason: note(""),
            },
        ),
        (
            "SetPin",
            Command::SetPin {
                node: by_name(),
                expected: Some(Revision(0)),
                kind: PinKind::Down,
                until: Some(Timestamp(1_800_000_000_000)),
                reason: note("bad memory"),
            },
        ),
        (
            "RemovePin",
            Command::RemovePin {
                node: by_name(),
                expected: Revision(12),
            },
        ),
    ]
}

fn service_commands() -> Vec<(&'static str, Command)> {
    let name = || service("redis-server");
    let (node, expected) = (by_name(), Revision(20));
    vec![
        (
            "UpdateService",
            Command::UpdateService {
                name: name(),
                expected,
                policy: policies()[3],
            },
        ),
        (
            "RemoveService",
            Command::RemoveService {
                name: name(),
                expected,
            },
        ),
        (
            "AddInstance",
            Command::AddInstance {
                service: name(),
                node: node.clone(),
                endpoint: endpoint("10.0.0.7:6379"),
                preference: 100,
            },
        ),
        (
            "UpdateInstance",
            Command::UpdateInstance {
                service: name(),
                node: node.clone(),
                expected,
                endpoint: endpoint("10.0.0.7:6379"),
                preference: 0,
            },
        ),
        (
            "RemoveInstance",
            Command::RemoveInstance {
                service: name(),
                node,
                expected,
            },
        ),
    ]
}

fn role_commands() -> Vec<(&'static str, Command)> {
    let name = || service("redis-server");
    vec![
        (
            "ReportInstance",
            Command::ReportInstance {
                service: name(),
                member: Member {
                    node: NodeId(3),
                    incarnation: Incarnation(1),
                },
                expected: None,
                report: report(),
            },
        ),
        (
            "SetPrimary",
            Command::SetPrimary {
                service: name(),
                to: by_name(),
                succeeds: Epoch(6),
                accept_loss: true,
                reason: note("old one burnt"),
            },
        ),
        (
            "SetInSync",
            Command::SetInSync {
                service: name(),
                epoch: Epoch(7),
                expected: Revision(20),
                in_sync: [NodeId(3), NodeId(1), NodeId(200)].into(),
            },
        ),
    ]
}

pub fn envelope(command: Command) -> Envelope {
    Envelope {
        by: None,
        request: Some(RequestId {
            client: ClientId(42),
            sequence: 7,
            first_incomplete: 5,
        }),
        actor: note("operator alice"),
        stamp: Timestamp(1_790_000_000_123),
        command,
    }
}

/// A record of every kind.
pub fn records() -> Vec<Record> {
    let (created, modified) = (Revision(3), Revision(8));
    let all = vec![
        Record::Settings(Arc::new(settings(modified))),
        Record::Server(Arc::new(ServerRecord {
            id: ServerId(4),
            raft: endpoint("[::1]:7101"),
            api: endpoint("s4.example:7100"),
            directory_id: Some(1 << 100),
            status: ServerStatus::Retired,
            modified,
        })),
        Record::Node(Arc::new(NodeRecord {
            id: NodeId(300),
            name: NodeName::new("db-1").expect("name"),
            zone: zone(),
            labels: attributes(&[("disk", "ssd")]),
            weight: 100,
            incarnation: Incarnation(2),
            lifecycle: Lifecycle::Maintenance,
            reason: note("new disks"),
            created,
            modified,
            replaced: None,
            proxies: None,
        })),
        Record::Service(Arc::new(Service {
            name: service("redis-server"),
            policy: policies()[0],
            created,
            modified,
        })),
        Record::Assignment(Arc::new(Assignment {
            primary: Some(Member {
                node: NodeId(300),
                incarnation: Incarnation(2),
            }),
            epoch: Epoch(7),
            loss: Loss(1),
            in_sync: [NodeId(300), NodeId(2)].into(),
            reason: note("old one burnt"),
            ..Assignment::vacant(service("redis-server"), modified)
        })),
        Record::Instance(Arc::new(Instance {
            service: service("redis-server"),
            node: NodeId(300),
            endpoint: endpoint("10.0.0.7:6379"),
            preference: 100,
            report: report(),
            reported_in: Incarnation(2),
            created,
            modified,
        })),
        Record::Pin(Arc::new(Pin {
            node: NodeId(300),
            kind: PinKind::Up,
            until: None,
            reason: note("fragile"),
            modified,
        })),
        Record::History(Arc::new(history(modified))),
        Record::Client(Arc::new(super::access::client())),
    ];
    [
        all,
        failover::records(),
        super::copies::records(),
        super::access::records(),
    ]
    .concat()
}

fn history(revision: Revision) -> HistoryEntry {
    HistoryEntry {
        revision,
        stamp: Timestamp(1_790_000_000_123),
        actor: note("operator alice"),
        what: HistoryEvent::Removed(Subject::Node(NodeId(7).into())),
        reason: note("sold"),
        more: 2,
    }
}
