//! Receipts, operators' requests, holds, explanations and forecasts: round trips, and invalid
//! messages.

use super::{
    Wrong, refused,
    sample::{member, name, note, service},
    there_and_back, times,
};
use crate::v1;
use tenure_core::failover::controller::OperatorRequest;
use tenure_core::failover::decision::{Activity, Blocker, BlockerKind, Fact};
use tenure_core::health::{Explanation, Forecast};
use tenure_core::records::{
    Account, Cause, Completeness, Considered, Evidence, FenceProof, NodeRef, PassedOver, Phase,
    Receipt, Rejoin, Returned,
};
use tenure_core::values::{
    Epoch, Incarnation, Member, Millis, NodeId, Position, Timestamp, Unknown,
};

fn receipt() -> Receipt {
    let considered = |position, passed_over| Considered {
        node: NodeId(8),
        position,
        passed_over,
        restarted: false,
    };
    let position = Position::at(
        tenure_core::values::HistoryId::new("8d3c").expect("a short name"),
        9,
    );
    Receipt {
        service: service(),
        epoch: Epoch(4),
        from: Some(member()),
        to: Member {
            node: NodeId(8),
            incarnation: Incarnation(1),
        },
        account: Account {
            cause: Cause::NodeLost,
            fence: FenceProof::LeaseOver { silent: Millis(0) },
            completeness: Completeness::Proven {
                heard: [NodeId(8), NodeId(9)].into(),
            },
            evidence: vec![
                Evidence::WritesPaused { node: name() },
                Evidence::OperatorAsked,
            ],
            considered: vec![
                considered(position, None),
                considered(Position::Unknown, Some(PassedOver::Silent)),
            ],
            timeline: [(Phase::Detected, Millis(0)), (Phase::Committed, Millis(7))].into(),
            old_primary: Position::Unknown,
        },
        stamp: Timestamp(5),
        reviewed: true,
        amended: false,
        returned: Some(Returned {
            epoch: Epoch(4),
            rejoin: Rejoin::Diverged,
            tail: note("tail.resp"),
        }),
        set_aside: None,
    }
}

/// Every variant of each part, and each step of the timeline missing once.
pub(super) fn receipts() -> Vec<Receipt> {
    let with = |change: &dyn Fn(&mut Account)| {
        let mut one = receipt();
        change(&mut one.account);
        one
    };
    let mut all = vec![receipt()];
    all.extend(Cause::ALL.map(|cause| with(&|account| account.cause = cause)));
    let proofs = [
        FenceProof::Nobody,
        FenceProof::Confirmed,
        FenceProof::Exited,
        FenceProof::LeaseOver { silent: Millis(9) },
        FenceProof::Operator,
    ];
    all.extend(proofs.map(|fence| with(&|account| account.fence = fence)));
    let known = [
        Completeness::First,
        Completeness::Equal,
        Completeness::Stateless,
        Completeness::Kept,
        Completeness::Kept,
        Completeness::Proven { heard: [].into() },
        Completeness::Bounded { lacks: 0 },
        Completeness::Unknown,
    ];
    all.extend(known.map(|known| with(&|account| account.completeness = known.clone())));
    for missing in Phase::ALL {
        let steps = Phase::ALL.into_iter().zip((1..).map(Millis));
        let steps: Vec<_> = steps.filter(|(phase, _)| *phase != missing).collect();
        all.push(with(&|account| {
            account.timeline = steps.iter().copied().collect();
        }));
    }
    all.push(Receipt {
        from: None,
        reviewed: false,
        amended: false,
        returned: None,
        ..with(&|account| {
            account.evidence.clear();
            account.considered.clear();
            account.timeline.clear();
        })
    });
    all
}

#[test]
fn every_receipt_comes_back_as_it_was() {
    for receipt in receipts() {
        assert_eq!(
            there_and_back::<v1::Receipt, _>(&receipt).as_ref(),
            Ok(&receipt)
        );
    }
    let timeless = v1::Receipt {
        timeline: None,
        ..v1::Receipt::from(&receipt())
    };
    let steps = Receipt::try_from(timeless).unwrap().account.timeline;
    assert!(steps.is_empty(), "{steps:?}");
}

#[test]
fn bad_receipts_are_refused_with_the_field() {
    let table: Vec<Wrong<v1::Receipt>> = vec![
        (|wire| wire.service = "A".to_owned(), "service"),
        (|wire| wire.from = Some(v1::Member::default()), "from.node"),
        (|wire| wire.to = None, "to"),
        (|wire| wire.cause = 0, "cause"),
        (|wire| wire.cause = 12, "cause"),
        (|wire| wire.fence = None, "fence"),
        (
            |wire| wire.fence = Some(v1::FenceProof { kind: None }),
            "fence.kind",
        ),
        (|wire| wire.completeness = None, "completeness"),
        (
            |wire| wire.completeness = Some(v1::Completeness { kind: None }),
            "completeness.kind",
        ),
        (
            |wire| wire.completeness = Some(heard(vec![1, 0])),
            "completeness.proven.nodes[1]",
        ),
        (
            |wire| wire.completeness = Some(heard(vec![1; 1_025])),
            "completeness.proven.nodes",
        ),
        (|wire| wire.evidence[1] = unknown("a\nb"), "evidence[1]"),
        (|wire| wire.evidence = vec![unknown(""); 17], "evidence"),
        (|wire| wire.considered[1].node = 0, "considered[1].node"),
        (
            |wire| wire.considered[0].passed_over = Some(unknown(&"x".repeat(513))),
            "considered[0].passed_over",
        ),
        (
            |wire| wire.considered = times(&wire.considered, 17),
            "considered",
        ),
        (
            |wire| wire.returned.as_mut().unwrap().tail = "\0".to_owned(),
            "returned.tail",
        ),
    ];
    refused(&receipt(), table);
}

fn unknown(sentence: &str) -> v1::Reason {
    v1::Reason {
        sentence: sentence.to_owned(),
        ..v1::Reason::default()
    }
}

/// An unknown hold of every kind, and known ones with and without values.
pub(super) fn holds() -> Vec<Blocker> {
    let newer = |kind: &BlockerKind| Blocker::Unknown {
        kind: *kind,
        reason: Unknown {
            code: "new".into(),
            sentence: "node 3\nis missing".into(),
        },
    };
    let (node, why) = (name(), PassedOver::Behind { by: 7 });
    let blocker = Box::new(Blocker::Unfit { node, why });
    let known = [Blocker::Serving, Blocker::Unguarded { blocker }];
    BlockerKind::ALL.iter().map(newer).chain(known).collect()
}

#[test]
fn an_unknown_hold_keeps_its_kind_and_its_sentence() {
    let (code, why) = (BlockerKind::Pinned.number(), Some(unknown("to the moon")));
    let blocker = Blocker::try_from(v1::Blocker { code, why }).unwrap();
    assert_eq!(blocker.kind(), BlockerKind::Pinned);
    assert_eq!(blocker.to_string(), "to the moon");
}

fn heard(nodes: Vec<u64>) -> v1::Completeness {
    use v1::completeness::{Heard, Kind};
    v1::Completeness {
        kind: Some(Kind::Proven(Heard { nodes })),
    }
}

#[test]
fn holds_explanations_and_forecasts_come_back_as_they_were() {
    let cause = Cause::Stuck;
    for blocker in holds() {
        assert_eq!(
            there_and_back::<v1::Blocker, _>(&blocker).as_ref(),
            Ok(&blocker)
        );
        for decision in [Ok(Activity::Fencing { cause }), Err(blocker.clone())] {
            let explanation = Explanation {
                decision,
                facts: vec![Fact::NeverHeard { node: name() }, Fact::Storm],
            };
            assert_eq!(
                there_and_back::<v1::ExplainResponse, _>(&explanation).as_ref(),
                Ok(&explanation)
            );
        }
        for (decision, outage_ms) in [(Ok(NodeId(8)), Some((0, 0))), (Err(blocker), None)] {
            let forecast = Forecast {
                service: service(),
                decision,
                facts: vec![],
                outage_ms,
            };
            assert_eq!(
                there_and_back::<v1::what_if_response::Forecast, _>(&forecast).as_ref(),
                Ok(&forecast)
            );
        }
    }
}

#[test]
fn a_decision_and_a_blocker_exclude_one_another() {
    let blocker = || v1::Blocker::from(&Blocker::NoQuorum);
    let newer = v1::Blocker {
        code: 9_999,
        ..blocker()
    };
    for (decision, blocker, field) in [
        ("", None, "blocker"),
        ("promotes", Some(blocker()), "blocker"),
        ("", Some(newer), "blocker.code"),
    ] {
        let wire = v1::ExplainResponse {
            decision: (!decision.is_empty()).then(|| unknown(decision)),
            blocker: blocker.clone(),
            ..v1::ExplainResponse::default()
        };
        assert_eq!(Explanation::try_from(wire).unwrap_err().field, field);
        let wire = v1::what_if_response::Forecast {
            service: "s".to_owned(),
            node: u64::from(!decision.is_empty()),
            blocker,
            ..v1::what_if_response::Forecast::default()
        };
        assert_eq!(Forecast::try_from(wire).unwrap_err().field, field);
    }
    let long = v1::ExplainResponse {
        decision: Some(unknown("promotes")),
        facts: vec![unknown(""); 10_001],
        ..v1::ExplainResponse::default()
    };
    assert_eq!(Explanation::try_from(long).unwrap_err().field, "facts");
    for (least, most, field) in [
        (Some(2), Some(1), "outage_most_ms"),
        (Some(2), None, "outage_most_ms"),
        (None, Some(1), "outage_least_ms"),
    ] {
        let wire = v1::what_if_response::Forecast {
            service: "s".to_owned(),
            node: 1,
            outage_least_ms: least,
            outage_most_ms: most,
            ..v1::what_if_response::Forecast::default()
        };
        assert_eq!(Forecast::try_from(wire).unwrap_err().field, field);
    }
}

#[test]
fn operator_requests_are_parsed_and_refused_with_the_field() {
    let (to, reason) = (Some(NodeRef::Name(name())), note("why"));
    let switchover = |service: &str, to, reason: &str| {
        OperatorRequest::try_from(v1::SwitchoverRequest {
            service: service.to_owned(),
            discard: String::new(),
            to,
            reason: reason.to_owned(),
            actor: "ops".to_owned(),
        })
    };
    let failover = |service: &str, to, reason: &str| {
        OperatorRequest::try_from(v1::FailoverRequest {
            reseed: false,
            only: None,
            service: service.to_owned(),
            to,
            accept_loss: true,
            fenced: false,
            reason: reason.to_owned(),
            actor: "ops".to_owned(),
        })
    };
    let db_1 = || to.as_ref().map(v1::NodeRef::from);
    assert_eq!(
        switchover("redis-server", db_1(), "why"),
        Ok(OperatorRequest::Switchover {
            service: service(),
            discard: Default::default(),
            to: to.clone(),
            reason: reason.clone(),
        })
    );
    assert_eq!(
        failover("redis-server", None, "why"),
        Ok(OperatorRequest::Failover {
            service: service(),
            to: None,
            accept_loss: true,
            fenced: false,
            reason,
        })
    );
    for (service, to, reason, field) in [
        ("", db_1(), "", "service"),
        ("s", Some(v1::NodeRef::default()), "", "to"),
        ("s", None, "\0", "reason"),
    ] {
        let errors = [
            switchover(service, to.clone(), reason),
            failover(service, to, reason),
        ];
        for refused in errors {
            assert_eq!(refused.unwrap_err().field, field);
        }
    }
}
