//! One value of every failover type. Each field has a distinct value.

use std::sync::Arc;

use tenure_core::records::{Evidence, PassedOver, *};
use tenure_core::state::*;
use tenure_core::values::*;

use super::samples::{note, service};

fn name() -> ServiceName {
    service("redis-server")
}

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(2),
    }
}

fn automation(modified: Revision) -> Automation {
    Automation {
        fast_heartbeat: Millis(101),
        fast_lease: Millis(1_002),
        slow_heartbeat: Millis(1_003),
        slow_lease: Millis(10_004),
        drift_permille: 5,
        control_loss: ControlLoss::Fence,
        agent_grace: Millis(10_006),
        replica_grace: Millis(5_007),
        stuck_after: Millis(2_008),
        survey: Millis(209),
        switchover: Millis(1_010),
        storm_window: Millis(10_011),
        storm_budget: 12,
        away_max: Millis(3_600_013),
        earlier_lease: Millis(0),
        modified,
    }
}

fn members() -> Membership {
    let foreign = DataIdentity {
        data: DataId(11),
        foreign: Some(HistoryId::of_epoch(Epoch(3))),
    };
    Membership {
        in_sync: [NodeId(300), NodeId(2)].into(),
        syncing: [NodeId(1)].into(),
        identities: [(NodeId(300), DataId(1 << 50).into()), (NodeId(1), foreign)].into(),
        acks: 1,
        bounds: Default::default(),
    }
}

fn scopes() -> [Scope; 3] {
    [
        Scope::Cluster,
        Scope::Service(name()),
        Scope::Node(NodeId(300)),
    ]
}

/// Sample accounts. Together they contain every cause, proof, kind of completeness and phase.
fn accounts() -> Vec<Account> {
    let proofs = [
        FenceProof::Nobody,
        FenceProof::Confirmed,
        FenceProof::Exited,
        FenceProof::LeaseOver {
            silent: Millis(1_040),
        },
        FenceProof::Operator,
    ];
    let known = [
        Completeness::First,
        Completeness::Equal,
        Completeness::Proven {
            heard: [NodeId(300), NodeId(2)].into(),
        },
        Completeness::Bounded { lacks: 1 << 20 },
        Completeness::Unknown,
        Completeness::Kept,
        Completeness::Stateless,
        Completeness::BestSurvivor {
            has_all_that_survived: true,
        },
    ];
    let considered = |node, position, passed_over| Considered {
        node: NodeId(node),
        position,
        passed_over,
        restarted: node == 2,
    };
    let position = Position::descended(
        tenure_core::values::HistoryId::new("8d3c").expect("a short name"),
        1 << 40,
        [tenure_core::values::Ancestor {
            history: tenure_core::values::HistoryId::of_epoch(Epoch(3)),
            until: 7,
        }],
    );
    let account = |(at, cause): (usize, Cause)| Account {
        cause,
        fence: proofs[at % proofs.len()],
        completeness: known[at % known.len()].clone(),
        evidence: [Evidence::OperatorAsked, Evidence::NoPrimaryYet][..at % 3].to_vec(),
        considered: [
            considered(300, position.clone(), None),
            considered(
                2,
                tenure_core::values::Position::Unknown,
                Some(PassedOver::Silent),
            ),
        ][..at % 3]
            .to_vec(),
        timeline: Phase::ALL
            .into_iter()
            .zip((0..).map(Millis))
            .take(at)
            .collect(),
        old_primary: [Position::Unknown, Position::Empty, position.clone()][at % 3].clone(),
    };
    Cause::ALL.into_iter().enumerate().map(account).collect()
}

/// Commands, by their kinds' names.
pub fn commands() -> Vec<(&'static str, Command)> {
    let mut all = commands_on_automation();
    let names = [
        "Promote first",
        "Promote exited",
        "Promote node lost",
        "Promote agent lost",
        "Promote stuck",
        "Promote one_way_partition",
        "Promote switchover",
        "Promote drain",
        "Promote operator",
        "Promote cut off",
    ];
    let promote = |account| Command::Promote {
        service: name(),
        to: member(300),
        succeeds: Epoch(6),
        expected: Revision(20),
        members: members(),
        account,
        reason: note("node db-2 was lost"),
    };
    all.extend(names.into_iter().zip(accounts().into_iter().map(promote)));
    all.extend(commands_on_receipts());
    all.extend(commands_of_level_2());
    all
}

fn bounds() -> DataBounds {
    let bound = DataBound {
        position: Position::at(HistoryId::of_epoch(Epoch(7)), 900),
        test_write: Some(TestWrite {
            epoch: Epoch(7),
            number: 31,
        }),
        is_on_former_machine: true,
    };
    DataBounds([(NodeId(4), bound), (NodeId(5), DataBound::default())].into())
}

fn set_aside() -> Returned {
    Returned {
        epoch: Epoch(7),
        rejoin: Rejoin::NotCompared,
        tail: note("saved in all.rdb"),
    }
}

fn compared() -> Command {
    let mut report = super::samples::report();
    report.facts.sameness = Some(Box::new(tenure_core::records::Sameness {
        differs: Some(note("the rows of app.t")),
        equal_at: Some(tenure_core::values::Timestamp(9)),
        obstacle: Some(note("it lags")),
        awaited: Some(note("the definitions")),
        is_unknown: true,
        verification: Some(tenure_core::records::Verification {
            began: tenure_core::values::Timestamp(8),
            percent: 50,
        }),
    }));
    Command::ReportInstance {
        service: name(),
        member: Member {
            node: NodeId(3),
            incarnation: Incarnation(1),
        },
        expected: None,
        report,
    }
}

fn commands_of_level_2() -> [(&'static str, Command); 4] {
    let bounded = Command::SetMembers {
        service: name(),
        epoch: Epoch(7),
        expected: Revision(20),
        members: Membership {
            bounds: bounds(),
            ..members()
        },
    };
    let noted = Command::NoteSetAside {
        service: name(),
        node: NodeId(2),
        returned: set_aside(),
    };
    [
        ("SetMembers with bounds", bounded),
        ("NoteSetAside", noted),
        (
            "NoteProxies",
            Command::NoteProxies {
                node: NodeId(3),
                proxies: vec![tenure_core::records::ProxyRecord {
                    service: "redis-server".parse().expect("a name"),
                    role: tenure_core::records::InstanceRole::Primary,
                    listen: Note::truncated("10.0.0.3:6380"),
                }],
            },
        ),
        ("ReportInstance with a comparison", compared()),
    ]
}

/// A record with each field that feature level 2 has added.
fn records_of_level_2() -> [Record; 3] {
    let assignment = Assignment {
        bounds: bounds(),
        ..Assignment::vacant(service("bounded"), Revision(8))
    };
    let receipt = Receipt {
        epoch: Epoch(70),
        set_aside: Some([(NodeId(2), set_aside())].into()),
        ..receipts().remove(1)
    };
    let node = NodeRecord {
        id: NodeId(301),
        name: "replaced".parse().expect("a name"),
        zone: None,
        labels: Attributes::default(),
        weight: 1,
        lifecycle: Lifecycle::Active,
        incarnation: Incarnation(5),
        reason: note(""),
        created: Revision(3),
        modified: Revision(8),
        proxies: None,
        replaced: Some(Replacement {
            at: Revision(7),
            last: Incarnation(4),
        }),
    };
    [
        Record::Assignment(Arc::new(assignment)),
        Record::Receipt(Arc::new(receipt)),
        Record::Node(Arc::new(node)),
    ]
}

fn commands_on_automation() -> Vec<(&'static str, Command)> {
    let mut all = vec![
        (
            "SetAutomation",
            Command::SetAutomation {
                expected: Revision(5),
                automation: automation(Revision(0)),
            },
        ),
        (
            "SetAutomation read before",
            Command::SetAutomation {
                expected: Revision(5),
                automation: automation(Revision(5)),
            },
        ),
    ];
    let names = [
        ("SetPause of the cluster", "RemovePause of the cluster"),
        ("SetPause of a service", "RemovePause of a service"),
        ("SetPause of a node", "RemovePause of a node"),
    ];
    for ((set, remove), scope) in names.into_iter().zip(scopes()) {
        let command = Command::SetPause {
            scope: scope.clone(),
            expected: (scope == Scope::Cluster).then_some(Revision(0)),
            until: (scope != Scope::Cluster).then_some(Timestamp(1_800_000_000_000)),
            reason: note("upgrade"),
        };
        all.push((set, command));
        let expected = Revision(20);
        all.push((remove, Command::RemovePause { scope, expected }));
    }
    all
}

fn commands_on_receipts() -> Vec<(&'static str, Command)> {
    let epoch = Epoch(7);
    let complete = |timeline| Command::CompleteReceipt {
        service: name(),
        epoch,
        timeline,
    };
    let (hook, upto) = ("chat".parse().expect("a name"), Revision(700));
    vec![
        (
            "SetMembers",
            Command::SetMembers {
                service: name(),
                epoch,
                expected: Revision(20),
                members: members(),
            },
        ),
        ("OrderToLeave", Command::OrderToLeave { service: name() }),
        (
            "ReleaseInstance",
            Command::ReleaseInstance {
                service: name(),
                node: NodeId(300).into(),
            },
        ),
        (
            "VoidProposals",
            Command::VoidProposals {
                service: name(),
                expected: Revision(20),
            },
        ),
        (
            "CompleteReceipt",
            complete(
                [
                    (Phase::Confirmed, Millis(41)),
                    (Phase::Committed, Millis(0)),
                ]
                .into(),
            ),
        ),
        ("CompleteReceipt with nothing", complete([].into())),
        (
            "NoteReturn",
            Command::NoteReturn {
                service: name(),
                returned: Returned {
                    epoch,
                    rejoin: Rejoin::Diverged,
                    tail: note("saved in tail.resp"),
                },
            },
        ),
        ("NoteDelivered", Command::NoteDelivered { hook, upto }),
        (
            "Acknowledge",
            Command::Review {
                service: name(),
                epoch,
            },
        ),
    ]
}

/// A record of every kind, and an assignment with syncing replicas.
pub fn records() -> Vec<Record> {
    let modified = Revision(8);
    let mut all = vec![
        Record::Assignment(Arc::new(Assignment {
            primary: Some(member(300)),
            epoch: Epoch(7),
            in_sync: [NodeId(300)].into(),
            syncing: [NodeId(2), NodeId(1)].into(),
            identities: members().identities,
            acks: 1,
            lease_limit: LeaseLimit::of(Millis(400)),
            reason: note("node db-2 was lost"),
            ..Assignment::vacant(service("mysql-server"), modified)
        })),
        Record::Automation(Arc::new(automation(modified))),
        Record::Delivery(Arc::new(Delivery {
            hook: "chat".parse().expect("a name"),
            upto: modified,
            dropped: 3,
        })),
    ];
    let kinds = [
        PauseKind::Operator,
        PauseKind::Leaving,
        PauseKind::SuspectCatalog,
    ];
    for (scope, kind) in scopes().into_iter().zip(kinds) {
        all.push(Record::Pause(Arc::new(Pause {
            kind,
            until: (scope != Scope::Cluster).then_some(Timestamp(1_800_000_000_000)),
            scope,
            reason: note("upgrade"),
            modified,
        })));
    }
    let receipts = receipts().into_iter().map(Arc::new);
    all.extend(receipts.map(Record::Receipt));
    all.extend(records_of_level_2());
    all
}

/// A receipt of each account.
pub fn receipts() -> Vec<Receipt> {
    let receipt = |(epoch, account): (u64, Account)| {
        let first = account.cause == Cause::First;
        Receipt {
            service: name(),
            epoch: Epoch(epoch),
            from: (!first).then_some(member(2)),
            to: member(300),
            account,
            stamp: Timestamp(1_790_000_000_123),
            reviewed: epoch % 2 == 0,
            amended: !first,
            returned: (!first).then(|| Returned {
                epoch: Epoch(epoch),
                rejoin: Rejoin::Identical,
                tail: note(""),
            }),
            set_aside: None,
        }
    };
    (1..).zip(accounts()).map(receipt).collect()
}
