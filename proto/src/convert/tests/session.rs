//! Heartbeats, grants and pledges: round trips of every kind.

use super::{
    sample::{endpoint, member, note, reports, service},
    there_and_back,
};
use crate::v1;
use tenure_core::copies::{
    Checksum, CopyOrder, ItemName, OrderKind, OrderProgress, OrderReport, Source,
    StorageNodeStatus, StoredCopy,
};
use tenure_core::failover::{
    DesiredRole, Directive, Grant, Heartbeat, InstanceStatus, PledgeRequest, Pledger, Presence,
    PrimaryState, Surveyed,
};
use tenure_core::records::{ControlLoss, Rejoin, Report, Returned};
use tenure_core::values::{
    Endpoint, Epoch, Incarnation, Millis, NodeId, Position, ServerId, ServiceName,
};

fn named(at: usize) -> ServiceName {
    ServiceName::new(&format!("s{at}")).unwrap()
}

fn position() -> Position {
    Position::descended(
        tenure_core::values::HistoryId::new("8d3c").expect("a short name"),
        1 << 40,
        [tenure_core::values::Ancestor {
            history: tenure_core::values::HistoryId::of_epoch(Epoch(3)),
            until: 7,
        }],
    )
}

pub(super) fn quiet() -> InstanceStatus {
    InstanceStatus {
        membership_record: None,
        service: service(),
        report: Report::default(),
        presence: Presence::Unknown,
        primary_state: PrimaryState::Idle(Epoch(0)),
        permits: vec![],
        has_uncovered_pledges: false,
        linked: false,
        data: None,
        stalled: Millis(0),
        writes: tenure_core::failover::Writes::Unknown,
        sees_primary: None,
        reaches: None,
        operator_order: None,
        surveyed: None,
        returned: None,
        storage_node: None,
    }
}

fn item(name: &str) -> ItemName {
    ItemName::new(name).unwrap()
}

pub(super) fn storage_node() -> StorageNodeStatus {
    let stored = StoredCopy {
        version: 7,
        checksum: Checksum::new(&[1, 2, 3]).ok(),
        size: 9,
    };
    let bare = StoredCopy {
        checksum: None,
        ..stored
    };
    let come_to = [
        OrderProgress::Waiting,
        OrderProgress::Moved(5),
        OrderProgress::Stored(stored),
        OrderProgress::Stored(bare),
        OrderProgress::Missing,
        OrderProgress::Failed("the disk is full".to_owned()),
    ];
    let kinds = [OrderKind::Fetch, OrderKind::Drop, OrderKind::Verify];
    let report = |(at, progress)| OrderReport {
        kind: kinds[at % 3],
        item: item(&format!("item {at}")),
        version: 7,
        progress,
    };
    StorageNodeStatus {
        directory: 1 << 63,
        free: Some(0),
        total: Some(1 << 50),
        load: 1_500,
        orders: come_to.into_iter().enumerate().map(report).collect(),
    }
}

pub(super) fn orders() -> Vec<CopyOrder> {
    let order = |kind, from| CopyOrder {
        kind,
        item: item("repo/1"),
        version: 8,
        checksum: Checksum::new(&[7; 32]).ok(),
        size: 1 << 40,
        from,
    };
    let source = Source {
        node: NodeId(4),
        endpoint: endpoint(),
    };
    vec![
        order(OrderKind::Fetch, Some(source)),
        CopyOrder {
            checksum: None,
            ..order(OrderKind::Drop, None)
        },
        order(OrderKind::Verify, None),
    ]
}

pub(super) fn telling() -> InstanceStatus {
    InstanceStatus {
        membership_record: None,
        service: service(),
        report: reports().remove(1),
        presence: Presence::Running,
        primary_state: PrimaryState::Primary(Epoch(4)),
        permits: vec![NodeId(9), NodeId(8)],
        has_uncovered_pledges: true,
        linked: true,
        data: Some(tenure_core::values::DataId(7)),
        stalled: Millis(3),
        writes: tenure_core::failover::Writes::Failing,
        sees_primary: Some(false),
        reaches: None,
        operator_order: None,
        surveyed: Some(Surveyed {
            survey_id: 5,
            position: position(),
            pledged: Millis(6),
        }),
        returned: Some(Returned {
            epoch: Epoch(7),
            rejoin: Rejoin::Diverged,
            tail: note("tail.resp"),
        }),
        storage_node: Some(storage_node()),
    }
}

fn statuses() -> Vec<InstanceStatus> {
    let mut all = vec![quiet(), telling()];
    for presence in [Presence::Running, Presence::Exited, Presence::Unknown] {
        all.push(InstanceStatus {
            presence,
            ..telling()
        });
    }
    for primary_state in [
        PrimaryState::Idle,
        PrimaryState::Primary,
        PrimaryState::Quiesced,
    ] {
        for epoch in [Epoch(0), Epoch(9)] {
            all.push(InstanceStatus {
                primary_state: primary_state(epoch),
                ..telling()
            });
        }
    }
    let rejoins = [
        Rejoin::Identical,
        Rejoin::Behind,
        Rejoin::Ahead,
        Rejoin::Diverged,
    ];
    for rejoin in rejoins {
        all.push(InstanceStatus {
            surveyed: Some(Surveyed {
                survey_id: 0,
                position: Position::Unknown,
                pledged: Millis(0),
            }),
            returned: Some(Returned {
                epoch: Epoch(0),
                rejoin,
                tail: note(""),
            }),
            sees_primary: Some(true),
            ..quiet()
        });
    }
    all
}

pub(super) fn beat() -> Heartbeat {
    let statuses = statuses().into_iter().enumerate();
    Heartbeat {
        high_water_mark: Default::default(),
        contact: Default::default(),
        session: u64::MAX,
        sequence: 2,
        heard: (3, 4),
        agent: Some(endpoint()),
        leaving: true,
        statuses: statuses
            .map(|(at, status)| InstanceStatus {
                service: named(at),
                ..status
            })
            .collect(),
        self_tests: self_tests(),
    }
}

fn wishes() -> Vec<DesiredRole> {
    let pledger = |agent: Option<Endpoint>| Pledger {
        incarnation: Incarnation(3),
        instance: endpoint(),
        agent,
    };
    vec![
        DesiredRole::Primary {
            acks: tenure_core::failover::store::Acks::WaitFor(1),
            members: [
                (NodeId(8), pledger(None)),
                (NodeId(9), pledger(Some(endpoint()))),
            ]
            .into(),
            detached: [NodeId(9)].into(),
        },
        DesiredRole::Primary {
            acks: tenure_core::failover::store::Acks::WaitFor(0),
            members: [].into(),
            detached: [].into(),
        },
        DesiredRole::Replica {
            primary: NodeId(7),
            endpoint: endpoint(),
            kind: tenure_core::failover::store::ReplicaKind::Member,
        },
        DesiredRole::Standby,
        DesiredRole::Peer,
    ]
}

pub(super) fn grant(control_loss: ControlLoss) -> Grant {
    let wishes = wishes().into_iter().enumerate();
    let directive = |(at, wanted)| Directive {
        lease: (at % 2 == 0).then_some(Millis(300)),
        successor: None,
        operator_order: None,
        membership_record: None,
        service: named(at),
        epoch: Epoch(4),
        leaseholder: (at == 2).then(member),
        wanted,
        quiesce: (at == 0).then_some(Millis(0)),
        survey: (at == 1).then_some(0),
        probe: at == 2,
        orders: orders(),
        lags: false,
    };
    Grant {
        server: ServerId(1),
        high_water_mark: tenure_core::recovery::HighWaterMark {
            term: 2,
            grant: 3,
            lineage: tenure_core::records::Lineage(9),
            signature: tenure_core::records::Signature([7; 16]),
            ..Default::default()
        },
        number: 3,
        member: member(),
        session: 4,
        answers: 5,
        lease: Millis(6),
        heartbeat: Millis(7),
        drift_permille: 8,
        control_loss,
        pledge_max: Millis(1_500),
        lifecycle: tenure_core::records::Lifecycle::Active,
        directives: wishes.map(directive).collect(),
    }
}

pub(super) fn pledge() -> PledgeRequest {
    PledgeRequest {
        service: service(),
        of: NodeId(6),
        leaseholder: member(),
        epoch: Epoch(4),
        lasting: Millis(1_000),
    }
}

#[test]
fn session_messages_round_trip() {
    for status in statuses() {
        assert_eq!(
            there_and_back::<v1::InstanceStatus, _>(&status).as_ref(),
            Ok(&status),
            "{status:?}"
        );
    }
    let silent = Heartbeat {
        heard: (0, 0),
        agent: None,
        leaving: false,
        statuses: vec![],
        ..beat()
    };
    for beat in [beat(), silent] {
        assert_eq!(
            there_and_back::<v1::Heartbeat, _>(&beat).as_ref(),
            Ok(&beat)
        );
    }
    for loss in [ControlLoss::Pledge, ControlLoss::Fence] {
        let grant = grant(loss);
        assert_eq!(there_and_back::<v1::Grant, _>(&grant).as_ref(), Ok(&grant));
    }
    let pledge = pledge();
    assert_eq!(there_and_back::<v1::PledgeRequest, _>(&pledge), Ok(pledge));
}

fn self_tests() -> tenure_core::failover::SelfTests {
    use tenure_core::failover::{Fault, FaultKind, ProxyStatus};
    use tenure_core::records::InstanceRole;
    use tenure_core::values::{Endpoint, Note, ServiceName};
    let (service, other) = (ServiceName::new("cache").unwrap(), NodeId(2));
    let (address, why) = (
        Endpoint::new("10.0.0.1:7400").unwrap(),
        Note::truncated("refused"),
    );
    let kinds = [
        FaultKind::Agent,
        FaultKind::Server(address.clone()),
        FaultKind::Pledges(other),
        FaultKind::Instance(service.clone()),
        FaultKind::Fence(service.clone()),
        FaultKind::Unreachable {
            service: service.clone(),
            other,
        },
        FaultKind::Mismatch {
            service: service.clone(),
            other,
        },
    ];
    tenure_core::failover::SelfTests {
        faults: kinds
            .map(|kind| Fault {
                kind,
                why: why.clone(),
            })
            .into(),
        proxies: vec![ProxyStatus {
            is_cut_off: true,
            version: Some(Note::truncated("0.3.0")),
            is_outdated: true,
            service,
            role: InstanceRole::Replica,
            listen: Note::truncated("/run/cache.sock"),
            confirmed: Some(Millis(7)),
            error: Some(why),
            unreachable: vec![address],
        }],
    }
}
