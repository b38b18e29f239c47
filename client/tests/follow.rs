//! The two common uses of a watch: following the primary, and spreading requests over peers.

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

use crate::fake;

use fake::{
    Cluster, Watched,
    script::{changes, part, progress},
};
use std::time::Duration;
use tenure_client::{BalanceOptions, Client, Error, Options, Primacy, Refusal};
use tenure_core::records::{
    Assignment, Health, Instance, InstanceRole, Lifecycle, Policy, Report, Service, ServiceKind,
};
use tenure_core::values::{Endpoint, Epoch, Incarnation, Member, NodeId, Revision, ServiceName};
use tenure_proto::v1;
use tokio_stream::StreamExt;

/// Options with timeouts far longer than any test needs.
fn options() -> Options {
    Options::default()
        .with_attempt(Duration::from_secs(30))
        .with_connect(Duration::from_secs(10))
        .with_watch_silence(Duration::from_secs(30))
        .with_watch_twice(false)
}

fn redis() -> ServiceName {
    ServiceName::new("redis").unwrap()
}

fn service(kind: ServiceKind) -> v1::Record {
    let service = Service {
        name: redis(),
        policy: Policy::default_for(kind),
        created: Revision(1),
        modified: Revision(1),
    };
    v1::Record {
        kind: Some(v1::record::Kind::Service((&service).into())),
    }
}

fn assigned(node: u64, epoch: u64) -> v1::Record {
    let member = Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    };
    let held = Assignment {
        primary: Some(member),
        epoch: Epoch(epoch),
        ..Assignment::vacant(redis(), Revision(1))
    };
    v1::Record {
        kind: Some(v1::record::Kind::Assignment((&held).into())),
    }
}

/// An instance that reports itself as primary in an epoch, or has no role yet.
fn instance(node: u64, primary_by: Option<u64>) -> v1::Record {
    let role = primary_by.map(|epoch| (InstanceRole::Primary, Epoch(epoch)));
    let instance = Instance {
        service: redis(),
        node: NodeId(node),
        endpoint: Endpoint::new(&format!("10.0.0.{node}:6379")).unwrap(),
        preference: 100,
        report: Report {
            role,
            ..Report::default()
        },
        reported_in: Incarnation(1),
        created: Revision(1),
        modified: Revision(1),
    };
    v1::Record {
        kind: Some(v1::record::Kind::Instance((&instance).into())),
    }
}

#[tokio::test]
async fn a_primary_is_followed_across_servers_and_counts_when_it_confirms() {
    let cluster = Cluster::start(2).await;
    cluster.lock().watches.extend([
        vec![
            part(
                3,
                vec![
                    service(ServiceKind::Primary),
                    assigned(1, 1),
                    instance(1, Some(1)),
                ],
                true,
                true,
            ),
            Watched::End,
        ],
        vec![
            progress(4, 0),
            changes(5, vec![instance(2, None)]),
            changes(6, vec![assigned(2, 2)]),
            Watched::End,
        ],
        vec![changes(7, vec![instance(2, Some(2))]), Watched::Hang],
    ]);
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    let mut follow = client.follow("redis").await.unwrap();
    let message = async {
        loop {
            match follow.primacy() {
                Primacy::Nobody => panic!("there always is one"),
                Primacy::Serves(now) if now.epoch == Epoch(2) => break now,
                Primacy::Serves(now) => {
                    assert_eq!(now.endpoint.as_str(), "10.0.0.1:6379");
                    assert_eq!(follow.current(), Some(now));
                }
                Primacy::Moved(now) => {
                    assert_eq!(now.endpoint.as_str(), "10.0.0.2:6379");
                    assert_eq!(follow.current(), None, "it has not confirmed");
                    assert_eq!(follow.assigned(), Some(now));
                }
            }
            follow.changed().await.unwrap();
        }
    };
    let now = tokio::time::timeout(Duration::from_secs(30), message)
        .await
        .expect("the watcher reports the change");
    assert_eq!(now.endpoint.as_str(), "10.0.0.2:6379");
    assert_eq!(now.member.node, NodeId(2));
    assert_eq!(follow.serving().await, Ok(now.clone()));
    assert_eq!(follow.current(), Some(now));
}

#[tokio::test]
async fn following_times_out_without_an_answer() {
    let cluster = Cluster::start(1).await;
    let options = options().with_deadline(Duration::from_millis(150));
    let client = Client::connect([cluster.api(0)], options).await.unwrap();
    let error = client.follow("redis").await.unwrap_err();
    assert!(
        matches!(error, Error::Deadline { .. }) && error.is_retryable(),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_frozen_server_delays_no_update() {
    let cluster = Cluster::start(2).await;
    let all = || {
        vec![
            service(ServiceKind::Primary),
            assigned(1, 1),
            instance(1, Some(1)),
            instance(2, None),
        ]
    };
    cluster.lock().watches.extend([
        vec![part(3, all(), true, true), Watched::Hang],
        vec![
            part(3, all(), true, true),
            changes(6, vec![assigned(2, 2)]),
            changes(7, vec![instance(2, Some(2))]),
            Watched::Hang,
        ],
    ]);
    let options = options().with_watch_twice(true);
    let client = Client::connect([cluster.api(0)], options).await.unwrap();
    let mut follow = client.follow("redis").await.unwrap();
    let message = async {
        while follow.current().is_none_or(|now| now.epoch != Epoch(2)) {
            follow.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), message)
        .await
        .expect("the change arrives long before the silence timeout");
    let watched = cluster.lock().watched.clone();
    assert_eq!(watched.len(), 2);
    assert_ne!(
        watched[0].0, watched[1].0,
        "each watch uses a different server"
    );
}

#[tokio::test]
async fn a_lagging_watch_delivers_no_stale_update() {
    let cluster = Cluster::start(2).await;
    let ahead = vec![
        service(ServiceKind::Primary),
        assigned(2, 2),
        instance(1, None),
        instance(2, Some(2)),
    ];
    let behind = vec![
        service(ServiceKind::Primary),
        assigned(1, 1),
        instance(1, Some(1)),
    ];
    cluster.lock().watches.extend([
        vec![part(9, ahead, true, true), Watched::Hang],
        vec![
            part(3, behind, true, true),
            changes(10, vec![assigned(2, 2), instance(2, None)]),
            Watched::Hang,
        ],
    ]);
    let options = options().with_watch_twice(true);
    let client = Client::connect([cluster.api(0)], options).await.unwrap();
    let mut follow = client.follow("redis").await.unwrap();
    let mut epochs = Vec::new();
    let message = async {
        loop {
            match follow.primacy() {
                Primacy::Moved(now) if now.epoch == Epoch(2) => break,
                Primacy::Serves(now) => epochs.push(now.epoch),
                wrong @ (Primacy::Nobody | Primacy::Moved(_)) => panic!("never so: {wrong:?}"),
            }
            follow.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), message)
        .await
        .expect("the watcher reports the later change");
    assert!(epochs.is_sorted(), "{epochs:?}");
}

fn node(id: u64) -> v1::Record {
    let node = v1::Node {
        id,
        name: format!("web-{id}"),
        weight: 100,
        incarnation: 1,
        lifecycle: v1::Lifecycle::from(Lifecycle::Active).into(),
        ..v1::Node::default()
    };
    v1::Record {
        kind: Some(v1::record::Kind::Node(node)),
    }
}

fn peer(id: u64, health: Health) -> v1::Record {
    let mut record = instance(id, None);
    if let Some(v1::record::Kind::Instance(peer)) = &mut record.kind {
        let report = Report {
            health,
            ..Report::default()
        };
        peer.report = Some((&report).into());
    }
    record
}

#[tokio::test]
async fn requests_are_spread_over_peers_that_serve() {
    let cluster = Cluster::start(2).await;
    let all = vec![
        service(ServiceKind::Peers),
        node(1),
        node(2),
        peer(1, Health::Healthy),
        peer(2, Health::Healthy),
    ];
    cluster.lock().watches.extend([
        vec![part(3, all, true, true), Watched::End],
        vec![changes(5, vec![peer(1, Health::Failing)]), Watched::Hang],
    ]);
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    let options = BalanceOptions::default().with_failures(1);
    let balance = client.balance("redis", options).await.unwrap();
    let failing_is_left = async {
        while balance.endpoints().len() == 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), failing_is_left)
        .await
        .expect("the balancer sees the change");
    let picked = balance.pick().unwrap();
    assert_eq!(picked.node(), NodeId(2));
    assert_eq!(picked.endpoint().as_str(), "10.0.0.2:6379");
    picked.report(false);
    let last_resort = balance.pick().unwrap();
    assert_eq!(
        last_resort.node(),
        NodeId(2),
        "an ejected peer is better than none"
    );
    let wrong = BalanceOptions::default().with_failures(0);
    let refused = client.balance("redis", wrong).await.unwrap_err();
    assert!(matches!(refused, Error::Invalid(_)), "{refused:?}");
}

/// One server, whose first watch sends these messages and then nothing more.
async fn scripted(mut script: Vec<Watched>) -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    script.push(Watched::Hang);
    cluster.lock().watches.push_back(script);
    let client = Client::connect([cluster.api(0)], options()).await.unwrap();
    (cluster, client)
}

#[tokio::test]
async fn a_mistyped_service_is_an_error() {
    let (_cluster, client) = scripted(vec![part(3, vec![], true, true)]).await;
    let error = client.follow("rediss").await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::Refused {
                reason: Refusal::NotFound,
                ..
            }
        ),
        "{error:?}"
    );
    assert!(error.to_string().contains("no service rediss"), "{error}");
    let error = client.follow("Redis").await.unwrap_err();
    assert!(matches!(error, Error::Invalid(_)), "{error:?}");
}

#[tokio::test]
async fn a_service_of_another_kind_is_an_error() {
    let kind = ServiceKind::Primary;
    let (_cluster, client) = scripted(vec![part(3, vec![service(kind)], true, true)]).await;
    client
        .admin()
        .add_service("redis", Policy::default_for(kind))
        .await
        .unwrap();
    let error = client
        .balance("redis", BalanceOptions::default())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            Error::Refused {
                reason: Refusal::WrongKind,
                ..
            }
        ),
        "{error:?}"
    );
    assert!(error.to_string().contains("Client::follow"), "{error}");
}

#[tokio::test]
async fn a_lagging_server_does_not_make_a_new_service_look_missing() {
    let kind = ServiceKind::Primary;
    let added = vec![service(kind), assigned(1, 1), instance(1, Some(1))];
    let (_cluster, client) = scripted(vec![part(1, vec![], true, true), changes(99, added)]).await;
    client
        .admin()
        .add_service("redis", Policy::default_for(kind))
        .await
        .unwrap();
    assert!(client.follow("redis").await.unwrap().current().is_some());
}

#[tokio::test]
async fn the_stream_yields_the_latest_state_and_ends_after_an_error() {
    let unreadable = v1::Record {
        kind: Some(v1::record::Kind::Service(v1::Service::default())),
    };
    let (_cluster, client) = scripted(vec![
        part(3, vec![service(ServiceKind::Primary)], true, true),
        changes(4, vec![assigned(1, 1), instance(1, Some(1))]),
        part(5, vec![unreadable], true, true),
    ])
    .await;
    let all = client.follow("redis").await.unwrap().collect::<Vec<_>>();
    let all = tokio::time::timeout(Duration::from_secs(30), all)
        .await
        .unwrap();
    assert!(
        matches!(all[..], [.., Ok(Primacy::Serves(_)), Err(_)]),
        "{all:?}"
    );
}

const HOUR: Duration = Duration::from_secs(3_600);

/// The snapshot of a server that was cut off an hour ago.
fn old_snapshot(kind: ServiceKind) -> Watched {
    let mut snapshot = part(3, vec![service(kind)], true, true);
    if let Watched::Send(message) = &mut snapshot {
        message.header.as_mut().unwrap().age_ms = HOUR.as_secs() * 1_000;
    }
    snapshot
}

#[tokio::test]
async fn the_age_includes_that_of_the_server_and_grows_in_silence() {
    let (cluster, client) = scripted(vec![old_snapshot(ServiceKind::Peers)]).await;
    let balance = client
        .balance("redis", BalanceOptions::default())
        .await
        .unwrap();
    let first = balance.age();
    assert!((HOUR..2 * HOUR).contains(&first), "{first:?}");
    fake::until(&cluster, "the age grows", |_| balance.age() > first).await;
}

#[tokio::test]
async fn progress_and_changes_both_lower_the_age() {
    for update in [progress(4, 0), changes(4, vec![instance(1, None)])] {
        let (cluster, client) = scripted(vec![old_snapshot(ServiceKind::Primary), update]).await;
        let follow = client.follow("redis").await.unwrap();
        fake::until(&cluster, "the age falls", |_| follow.age() < HOUR).await;
    }
}
