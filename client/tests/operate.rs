//! Operators' requests to the leader: moving primaries, `explain`, `what-if`, receipts and
//! automation.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

use crate::fake;

use fake::Cluster;
use std::time::Duration;
use tenure_client::{Client, Consistency, Error, FailoverOptions, Options, Refusal};
use tenure_core::failover::decision::{Blocker, BlockerKind, Fact};
use tenure_core::records::{
    Account, Automation, Cause, Completeness, Evidence, FenceProof, NodeRef, Receipt, Timeline,
};
use tenure_core::state::RejectCode;
use tenure_core::values::{
    Epoch, Incarnation, Member, Millis, NodeId, NodeName, Note, Revision, ServiceName, Timestamp,
    grammar,
};
use tenure_proto::{
    refusal::{because, status},
    v1::{self, refusal::Reason},
};
use tonic::{Code, Status};

fn options() -> Options {
    Options::default()
        .with_deadline(Duration::from_secs(60))
        .with_attempt(Duration::from_secs(30))
        .with_connect(Duration::from_secs(10))
        .with_actor("ann".to_owned())
}

async fn connect(cluster: &Cluster) -> Client {
    Client::connect([cluster.api(1)], options()).await.unwrap()
}

fn redis() -> ServiceName {
    ServiceName::new("redis").unwrap()
}

fn note(text: &str) -> Note {
    Note::new(text).unwrap()
}

fn receipt(service: &str, epoch: u64) -> Receipt {
    let member = |node| Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    };
    Receipt {
        service: ServiceName::new(service).unwrap(),
        epoch: Epoch(epoch),
        from: Some(member(1)),
        to: member(2),
        account: Account {
            cause: Cause::Switchover,
            fence: FenceProof::Confirmed,
            completeness: Completeness::Equal,
            evidence: vec![Evidence::OperatorAsked],
            considered: vec![],
            timeline: Timeline::default(),
            old_primary: tenure_core::values::Position::Unknown,
        },
        stamp: Timestamp(5),
        reviewed: false,
        amended: false,
        returned: None,
        set_aside: None,
    }
}

fn blocked(code: u32, why: &str) -> Status {
    let blocker = Some(v1::Blocker {
        code,
        why: Some(v1::Reason {
            sentence: why.to_owned(),
            ..v1::Reason::default()
        }),
    });
    let refusal = v1::Refusal {
        blocker,
        ..because(Reason::Blocked, why)
    };
    status(Code::FailedPrecondition, refusal)
}

#[tokio::test]
async fn moving_a_primary_returns_its_receipt() {
    let cluster = Cluster::start(3).await;
    let moved = v1::MovedResponse {
        node: 2,
        epoch: 7,
        receipt: Some((&receipt("redis", 7)).into()),
    };
    let unconfirmed = v1::MovedResponse {
        receipt: None,
        ..moved.clone()
    };
    cluster.lock().moves.extend([Ok(moved), Ok(unconfirmed)]);
    let admin = connect(&cluster).await.admin();
    let to = NodeRef::Name(NodeName::new("db-2").unwrap());
    let moved = admin.switchover(&redis(), Some(to), note("patches")).await;
    let moved = moved.unwrap();
    assert_eq!((moved.node, moved.epoch), (NodeId(2), Epoch(7)));
    assert_eq!(moved.receipt, Some(receipt("redis", 7)));
    let forced = FailoverOptions::default()
        .with_accept_loss(true)
        .with_fenced(true);
    let moved = admin.failover(&redis(), forced).await.unwrap();
    assert_eq!(moved.receipt, None);
    let asked = cluster.lock().asked_to_move.clone();
    assert_eq!(asked, ["redis by ann", "redis loss true fenced true"]);
}

#[tokio::test]
async fn a_hold_comes_with_its_code_and_its_sentence() {
    let cluster = Cluster::start(1).await;
    let pinned = BlockerKind::Pinned.number();
    cluster.lock().moves.extend([
        Err(blocked(pinned, "node db-1 is pinned up until 18:00")),
        Err(blocked(4_711, "the moon is full")),
        Err(Status::unavailable("the connection broke")),
    ]);
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    let admin = client.admin();
    let redis = redis();
    let move_it = || admin.switchover(&redis, None, Note::default());
    let error = move_it().await.unwrap_err();
    let blocker = error.blocked().unwrap();
    assert_eq!(blocker.code, Some(BlockerKind::Pinned));
    assert_eq!(
        blocker.blocker.map(Blocker::kind),
        Some(BlockerKind::Pinned)
    );
    assert_eq!(blocker.why, "node db-1 is pinned up until 18:00");
    assert!(!error.is_retryable() && !error.may_have_happened());
    let newer = move_it().await.unwrap_err();
    let blocker = newer.blocked().unwrap();
    assert_eq!((blocker.code, blocker.number), (None, 4_711));
    assert_eq!(blocker.why, "the moon is full");
    let unknown = move_it().await.unwrap_err();
    assert!(
        unknown.may_have_happened() && unknown.blocked().is_none(),
        "a move is not retried: {unknown:?}"
    );
    assert_eq!(cluster.lock().asked_to_move.len(), 3);
}

#[tokio::test]
async fn the_leader_answers_explain_and_what_if() {
    let cluster = Cluster::start(3).await;
    let header = Some(v1::Header {
        revision: 12,
        age_ms: 0,
        server: 1,
    });
    let no_candidate = Blocker::NoCandidate { excluded: vec![] };
    let forecast = v1::what_if_response::Forecast {
        service: "redis".to_owned(),
        node: 2,
        facts: vec![v1::Reason::of(&Fact::Storm)],
        outage_least_ms: Some(1_020),
        outage_most_ms: Some(1_310),
        ..v1::what_if_response::Forecast::default()
    };
    let hopeless = v1::what_if_response::Forecast {
        service: "mysql".to_owned(),
        blocker: Some((&no_candidate).into()),
        ..v1::what_if_response::Forecast::default()
    };
    {
        let mut inner = cluster.lock();
        inner.explained = v1::ExplainResponse {
            header,
            blocker: Some((&no_candidate).into()),
            ..v1::ExplainResponse::default()
        };
        inner.foreseen = v1::WhatIfResponse {
            header,
            forecasts: vec![forecast, hopeless],
        };
    }
    let admin = connect(&cluster).await.admin();
    let (header, explanation) = admin.explain(&redis()).await.unwrap();
    assert_eq!(header.revision, Revision(12));
    assert_eq!(explanation.decision, Err(no_candidate.clone()));
    assert_eq!(grammar::join(&explanation.facts, "\n"), "asked for redis");
    let (_, forecasts) = admin.what_if_lost(&NodeRef::Id(NodeId(1))).await.unwrap();
    assert_eq!(forecasts[0].decision, Ok(NodeId(2)));
    assert_eq!(forecasts[0].outage_ms, Some((1_020, 1_310)));
    assert_eq!(forecasts[1].decision, Err(no_candidate));
    assert_eq!(forecasts[1].outage_ms, None);
}

#[tokio::test]
async fn receipts_are_listed_for_one_service_or_for_all() {
    let cluster = Cluster::start(1).await;
    let all = [
        receipt("redis", 3),
        receipt("mysql", 2),
        receipt("redis", 2),
    ];
    cluster.lock().receipts = all.iter().map(Into::into).collect();
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    let admin = client.admin();
    let (_, found) = admin.receipts(None, 20).await.unwrap();
    assert_eq!(found, all);
    let (_, found) = admin.receipts(Some(&redis()), 1).await.unwrap();
    assert_eq!(found, [receipt("redis", 3)]);
    cluster.lock().receipts[0].to = None;
    let error = admin.receipts(None, 20).await.unwrap_err();
    let unreadable = matches!(
        &error,
        Error::Refused { reason: Refusal::Unreadable, detail, .. } if detail.contains("receipts")
    );
    assert!(unreadable, "{error:?}");
}

#[tokio::test]
async fn automation_is_configured_and_paused() {
    let cluster = Cluster::start(1).await;
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    let admin = client.admin();
    let linearizable = Consistency::Linearizable;
    let defaults = admin.automation(linearizable).await.unwrap();
    assert_eq!(defaults, Automation::default());
    let wanted = Automation {
        fast_lease: Millis(2_000),
        ..defaults
    };
    admin
        .set_automation(defaults.modified, wanted)
        .await
        .unwrap();
    let set = admin.automation(linearizable).await.unwrap();
    assert_eq!(set.fast_lease, Millis(2_000));
    let late = admin.set_automation(defaults.modified, wanted).await;
    assert!(
        matches!(&late, Err(Error::Rejected(reject)) if reject.code == RejectCode::Changed),
        "{late:?}"
    );
}

/// A storage node that took this refusal for "no effect" would write the file a second time.
#[tokio::test]
async fn a_report_that_is_refused_after_its_answer_was_lost_has_an_unknown_outcome() {
    let cluster = Cluster::start(3).await;
    let copies = connect(&cluster)
        .await
        .copies(&redis())
        .expect("a valid name");
    let report = [tenure_core::copies::Reported {
        item: "file".parse().unwrap(),
        replaces: 1,
        version: 2,
        checksum: None,
        size: 0,
        storage_nodes: vec![NodeId(1)],
        directories: Vec::new(),
    }];
    assert!(copies.report(&report).await.unwrap()[0].is_err());
    cluster.lock().mishaps.push_back(fake::Mishap::LoseAnswer);
    let outcome = copies.report(&report).await;
    assert!(
        matches!(outcome, Err(Error::OutcomeUnknown { .. })),
        "{outcome:?}"
    );
}
