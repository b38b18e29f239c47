//! Sessions: one with each server, kept up whatever the servers do; and pledges between agents.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

use crate::fake;

use fake::{Cluster, Watched, id, refusing, session::granting, until};
use std::{collections::BTreeSet, time::Duration};
use tenure_client::{Client, Options, Sessions, pledge};
use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::{
    Grant, Heartbeat, InstanceStatus, PledgeRequest, Presence, PrimaryState,
};
use tenure_core::records::{ControlLoss, Health, Report};
use tenure_core::values::{
    Endpoint, Epoch, Incarnation, Member, Millis, NodeId, Note, ServerId, ServiceName,
};
use tenure_proto::v1::{self, watch_response::Kind};
use tonic::Status;

const SESSION: u64 = 77;
const BOUND: Duration = Duration::from_secs(30);

fn member() -> Member {
    Member {
        node: NodeId(3),
        incarnation: Incarnation(2),
    }
}

/// Options with timeouts far longer than any test needs.
fn options() -> Options {
    Options::default()
        .with_attempt(BOUND)
        .with_connect(Duration::from_secs(10))
        .with_watch_silence(BOUND)
}

async fn sessions(cluster: &Cluster) -> Sessions {
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    Sessions::start(&client, member(), SESSION, "c")
}

fn beat(sequence: u64) -> Heartbeat {
    let status = InstanceStatus {
        membership_record: None,
        service: ServiceName::new("redis").unwrap(),
        report: Report {
            health: Health::Healthy,
            note: Note::new(&"x".repeat(500)).unwrap(),
            ..Report::default()
        },
        presence: Presence::Running,
        primary_state: PrimaryState::Idle(Epoch(0)),
        permits: vec![],
        has_uncovered_pledges: false,
        linked: false,
        data: Some(tenure_core::values::DataId(7)),
        stalled: Millis(0),
        writes: tenure_core::failover::Writes::Unknown,
        sees_primary: None,
        reaches: None,
        operator_order: None,
        surveyed: None,
        returned: None,
        storage_node: None,
    };
    Heartbeat {
        high_water_mark: Default::default(),
        contact: Default::default(),
        session: SESSION,
        sequence,
        heard: (0, 0),
        agent: None,
        leaving: false,
        statuses: vec![status],
        self_tests: Default::default(),
    }
}

fn grant(server: ServerId, number: u64) -> Grant {
    Grant {
        server,
        high_water_mark: tenure_core::recovery::HighWaterMark {
            term: 1,
            grant: number,
            ..Default::default()
        },
        number,
        member: member(),
        session: SESSION,
        answers: 1,
        lease: Millis(1_000),
        heartbeat: Millis(100),
        drift_permille: 10,
        control_loss: ControlLoss::Pledge,
        pledge_max: Millis(0),
        lifecycle: tenure_core::records::Lifecycle::Active,
        directives: vec![],
    }
}

fn says(cluster: &Cluster, at: usize, message: Result<v1::ServerMessage, Status>) {
    cluster.lock().sayings[&at].send(message).unwrap();
}

async fn next(sessions: &mut Sessions) -> Grant {
    let grant = tokio::time::timeout(BOUND, sessions.next()).await;
    grant.expect("a grant comes").unwrap()
}

/// The servers that a heartbeat has reached.
fn heard(inner: &fake::Inner, sequence: u64) -> BTreeSet<usize> {
    let beats = inner.beats.iter();
    let matching = beats.filter(|(_, beat)| beat.sequence == sequence);
    matching.map(|(at, _)| *at).collect()
}

#[tokio::test]
async fn every_server_hears_every_heartbeat_and_may_grant() {
    let cluster = Cluster::start(3).await;
    let mut sessions = sessions(&cluster).await;
    let all: BTreeSet<usize> = [0, 1, 2].into();
    until(&cluster, "three sessions", |inner| inner.sayings.len() == 3).await;
    for sequence in 1..=3 {
        sessions.heartbeat(beat(sequence));
        let everybody = |inner: &fake::Inner| heard(inner, sequence) == all;
        until(&cluster, "every server got the heartbeat", everybody).await;
    }
    for (_, hello) in &cluster.lock().hellos {
        assert_eq!((hello.cluster.as_str(), hello.session), ("c", SESSION));
        assert_eq!(hello.member, Some(member().into()));
        assert!(!hello.version.is_empty());
    }
    for at in [2, 0, 1] {
        let granted = grant(id(at), 5);
        says(&cluster, at, Ok(granting(&granted)));
        assert_eq!(next(&mut sessions).await, granted);
    }
    let attended: Vec<_> = sessions.session_states().now();
    assert_eq!(attended.len(), 3);
    assert!(attended.iter().all(|one| one.error.is_none()));
    drop(sessions);
    until(&cluster, "all sessions closed", |inner| {
        inner.sayings.values().all(|saying| saying.is_closed())
    })
    .await;
}

#[tokio::test]
async fn a_slow_peer_spares_the_followers_until_the_leader_misses_a_heartbeat() {
    let cluster = Cluster::start(3).await;
    let mut sessions = sessions(&cluster).await;
    until(&cluster, "three sessions", |inner| inner.sayings.len() == 3).await;
    for (sequence, servers) in [(1, 3), (2, 1), (3, 3)] {
        let mut beat = beat(sequence);
        beat.statuses[0].report.role = Some((tenure_core::records::InstanceRole::Peer, Epoch(0)));
        sessions.heartbeat(beat);
        until(&cluster, "the heartbeat arrived", |cluster| {
            heard(cluster, sequence).len() >= servers
        })
        .await;
        for at in (0..3).filter(|_| sequence == 1) {
            let heartbeat = Millis(3_000);
            says(
                &cluster,
                at,
                Ok(granting(&Grant {
                    heartbeat,
                    ..grant(id(2), 1)
                })),
            );
            next(&mut sessions).await;
        }
    }
    assert_eq!(heard(&cluster.lock(), 2), [2].into());
}

#[tokio::test]
async fn a_closed_session_is_reopened_and_starts_with_the_latest_heartbeat() {
    let cluster = Cluster::start(2).await;
    let mut sessions = sessions(&cluster).await;
    sessions.heartbeat(beat(1));
    until(&cluster, "both servers got the heartbeat", |inner| {
        heard(inner, 1).len() == 2
    })
    .await;
    says(&cluster, 1, Err(Status::unavailable("it is shutting down")));
    let again = |inner: &fake::Inner| inner.hellos.iter().filter(|(at, _)| *at == 1).count() == 2;
    until(&cluster, "a second hello", again).await;
    let repeated = |inner: &fake::Inner| {
        let beats = inner.beats.iter();
        beats
            .filter(|(at, beat)| *at == 1 && beat.sequence == 1)
            .count()
            == 2
    };
    until(&cluster, "the latest heartbeat again", repeated).await;
    says(&cluster, 1, Ok(granting(&grant(id(1), 9))));
    assert_eq!(next(&mut sessions).await.number, 9);
}

#[tokio::test]
async fn a_refused_session_is_reported_and_retried() {
    let cluster = Cluster::start(1).await;
    let why = "hello.cluster: this server belongs to cluster \"other\"";
    cluster.lock().refused.insert(0, why.to_owned());
    let mut sessions = sessions(&cluster).await;
    until(&cluster, "three hellos", |inner| inner.hellos.len() >= 3).await;
    let attended = sessions.session_states().now();
    let error = attended[0].error.as_deref().unwrap();
    assert!(error.contains(why), "{error}");
    assert_eq!(attended[0].server, None);
    cluster.lock().refused.clear();
    until(&cluster, "a session", |inner| !inner.sayings.is_empty()).await;
    says(&cluster, 0, Ok(granting(&grant(id(0), 1))));
    assert_eq!(next(&mut sessions).await.number, 1);
    assert_eq!(sessions.session_states().now()[0].server, Some(id(0)));
}

#[tokio::test]
async fn a_slow_server_delays_no_other_and_gets_the_latest_heartbeat() {
    let cluster = Cluster::start(1).await;
    let sessions = sessions(&cluster).await;
    until(&cluster, "a session", |inner| !inner.sayings.is_empty()).await;
    cluster.shared.hearing.send_replace(false);
    // Send more heartbeats than the connection's flow-control windows hold.
    let last = 4_000;
    for sequence in 1..=last {
        sessions.heartbeat(beat(sequence));
        tokio::task::yield_now().await;
    }
    cluster.shared.hearing.send_replace(true);
    until(&cluster, "the latest", |inner| {
        !heard(inner, last).is_empty()
    })
    .await;
    let sequences: Vec<u64> = cluster
        .lock()
        .beats
        .iter()
        .map(|(_, beat)| beat.sequence)
        .collect();
    assert!(sequences.is_sorted());
    let count = u64::try_from(sequences.len()).unwrap();
    assert!(
        count < last / 2,
        "{count} of {last} were queued for the slow server"
    );
}

fn servers(revision: u64, named: &[(u64, &str, v1::ServerStatus)]) -> Watched {
    let records = named.iter().map(|(id, api, status)| {
        let server = v1::ServerRecord {
            id: *id,
            raft: (*api).to_owned(),
            api: (*api).to_owned(),
            status: (*status).into(),
            modified: revision,
            ..v1::ServerRecord::default()
        };
        v1::Record {
            kind: Some(v1::record::Kind::Server(server)),
        }
    });
    let part = v1::watch_response::Snapshot {
        records: records.collect(),
        first: true,
        last: true,
        gone: vec![],
    };
    let header = v1::Header {
        revision,
        age_ms: 0,
        server: 1,
    };
    Watched::Send(Box::new(v1::WatchResponse {
        header: Some(header),
        kind: Some(Kind::Snapshot(part)),
    }))
}

#[tokio::test]
async fn sessions_follow_changes_of_the_server_list() {
    let cluster = Cluster::start(3).await;
    let admitted = v1::ServerStatus::Admitted;
    let apis: Vec<String> = (0..3).map(|at| cluster.api(at)).collect();
    let now = servers(
        9,
        &[
            (1, &apis[0], v1::ServerStatus::Retired),
            (2, &apis[1], admitted),
            (3, &apis[2], admitted),
        ],
    );
    cluster.lock().watches.push_back(vec![now, Watched::Hang]);
    // One initial server is enough, even one that has left the cluster.
    let client = Client::new([cluster.api(0)], options()).unwrap();
    let sessions = Sessions::start(&client, member(), SESSION, "c");
    sessions.heartbeat(beat(1));
    until(&cluster, "the other servers have sessions", |inner| {
        heard(inner, 1).is_superset(&[1, 2].into())
    })
    .await;
    let attended: BTreeSet<String> = sessions
        .session_states()
        .now()
        .into_iter()
        .map(|one| one.api.to_string())
        .collect();
    assert_eq!(attended, [apis[1].clone(), apis[2].clone()].into());
    until(
        &cluster,
        "the session with the first server is closed",
        |inner| {
            let saying = inner.sayings.get(&0);
            saying.is_none_or(|saying| saying.is_closed())
        },
    )
    .await;
}

#[tokio::test]
async fn a_client_starts_while_no_server_answers() {
    let (_held, api) = refusing();
    let client = Client::new([api], options()).unwrap();
    let sessions = Sessions::start(&client, member(), SESSION, "c");
    let message = async {
        while !sessions.session_states().now().iter().any(|one| {
            one.error
                .as_ref()
                .is_some_and(|why| why.contains("refused"))
        }) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(BOUND, message)
        .await
        .expect("the error is reported");
}

fn pledge_request(epoch: u64) -> PledgeRequest {
    PledgeRequest {
        service: ServiceName::new("redis").unwrap(),
        of: NodeId(6),
        leaseholder: member(),
        epoch: Epoch(epoch),
        lasting: Millis(1_000),
    }
}

#[tokio::test]
async fn agents_ask_one_another_for_pledges() {
    let listen = "127.0.0.1:0".parse().unwrap();
    let mut questions = pledge::serve(listen).await.unwrap();
    let there = Endpoint::new(&questions.address().to_string()).unwrap();
    let answering = tokio::spawn(async move {
        for _ in 0..2 {
            let question = questions.next().await.unwrap();
            let pledged = question.request.epoch == Epoch(4);
            question.answer(match pledged {
                true => PledgeAnswer::Given(Some(Incarnation(7))),
                false => PledgeAnswer::Refused,
            });
        }
        // Drop one question without an answer.
        drop(questions.next().await);
        questions
    });
    let asker = pledge::PledgeSender::new();
    let given = PledgeAnswer::Given(Some(Incarnation(7)));
    for (epoch, answer) in [
        (4, given),
        (5, PledgeAnswer::Refused),
        (4, PledgeAnswer::Refused),
    ] {
        assert_eq!(
            asker.ask(&there, &pledge_request(epoch), BOUND).await,
            answer
        );
    }
    let questions = answering.await.unwrap();
    // No agent takes this request, so it times out.
    let short = Duration::from_millis(20);
    assert_eq!(
        asker.ask(&there, &pledge_request(4), short).await,
        PledgeAnswer::Unknown
    );
    drop(questions);
    let (_held, nobody) = refusing();
    let nobody = Endpoint::new(&nobody).unwrap();
    assert_eq!(
        asker.ask(&nobody, &pledge_request(4), BOUND).await,
        PledgeAnswer::Unknown
    );
}

/// A slow answer still counts as a pledge. Meanwhile, later requests use another connection.
#[tokio::test]
async fn a_slow_answer_counts_as_a_pledge() {
    let listen = "127.0.0.1:0".parse().unwrap();
    let mut questions = pledge::serve(listen).await.unwrap();
    let there = Endpoint::new(&questions.address().to_string()).unwrap();
    let answering = tokio::spawn(async move {
        let slow = questions.next().await.unwrap();
        // Answer the later request first.
        questions
            .next()
            .await
            .unwrap()
            .answer(PledgeAnswer::Given(None));
        slow.answer(PledgeAnswer::Given(None));
        questions
    });
    let asker = pledge::PledgeSender::new();
    let within = Duration::from_secs(2);
    let early = pledge_request(4);
    let late = async {
        // Longer than a quarter of `within`.
        tokio::time::sleep(Duration::from_millis(600)).await;
        asker
            .ask(&there, &pledge_request(4), within)
            .await
            .is_given()
    };
    let both = tokio::join!(
        async { asker.ask(&there, &early, within).await.is_given() },
        late
    );
    assert_eq!(both, (true, true));
    drop(answering.await.unwrap());
}
