//! The checks over HTTP, with a state that each test sets.

use std::collections::BTreeMap;

use tenure_core::failover::Presence;
use tenure_core::failover::agent::{Agent, AgentInput, PersistentService, PersistentState, Start};
use tenure_core::failover::store::{Observation, Observed};
use tenure_core::records::Health;
use tenure_core::values::{Attributes, Epoch, Incarnation, Moment, NodeId, Note, ServiceName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const BOUND: Duration = Duration::from_secs(30);

fn name(text: &str) -> ServiceName {
    ServiceName::new(text).unwrap()
}

fn seen(role: Observed, health: Health, note: &str) -> Observation {
    Observation {
        presence: Presence::Running,
        run: 1,
        health,
        role,
        note: Note::new(note).unwrap(),
        attributes: Attributes::new(BTreeMap::from([("version".to_owned(), "7".to_owned())]))
            .unwrap(),
        ..Observation::nothing()
    }
}

fn follows(linked: bool) -> Observation {
    seen(Observed::Following { linked }, Health::Healthy, "")
}

/// An agent's state machine that is primary of `a` and `b` in epoch 4, and the observations of
/// these services.
fn shared(observations: &[(&str, Observation)], at: Moment) -> Arc<SharedState> {
    let held = PersistentService {
        epoch: Epoch(4),
        writes_in: Some(Epoch(4)),
        wrote_in: Some(Epoch(4)),
        run: 1,
        leased_until: clock::now().after(Millis(60_000)),
        ..PersistentService::default()
    };
    let services: Vec<ServiceName> = ["a", "b", "c", "d", "e", "f"].map(name).into();
    let kept = PersistentState {
        services: [(name("a"), held), (name("b"), held)].into(),
        ..PersistentState::default()
    };
    let start = Start {
        member: member(),
        session: 1,
        agent: None,
        services: services.clone(),
        kept: Some(kept),
        before_boot: Default::default(),
        heartbeat: Millis(100),
        lease: Millis(1_000),
    };
    let shared = SharedState::new(Agent::new(start, at), services.into_iter());
    for (service, seen) in observations {
        let mut reporter = shared.lock().machine.reporter(&name(service)).unwrap();
        reporter.observed(seen.clone());
        let input = AgentInput::Reported {
            service: name(service),
            report: reporter.report().clone(),
            conclusion: None,
        };
        shared.lock().handle(at, vec![input], &mut Vec::new());
    }
    Arc::new(shared)
}

fn member() -> Member {
    Member {
        node: NodeId(3),
        incarnation: Incarnation(2),
    }
}

fn context(shared: Option<Arc<SharedState>>) -> Arc<CheckContext> {
    let joined = OnceLock::new();
    if let Some(shared) = shared {
        let (_, pace) = watch::channel(Millis(10_000));
        let known = Joined {
            member: member(),
            shared,
            probes: BTreeMap::new(),
            session_states: SessionStates::default(),
            problems: watch::channel(Vec::new()).1,
            pace,
        };
        assert!(joined.set(known).is_ok());
    }
    Arc::new(CheckContext {
        cluster: "prod-1".to_owned(),
        node: "db-1".to_owned(),
        labels: Attributes::new(
            [("use", "two words"), ("fast", "true")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
        )
        .unwrap(),
        anonymous_may_see: Vec::new(),
        default_service: None,
        proxies: tokio::sync::watch::channel(Vec::new()).1,
        joined,
    })
}

fn with_default(service: &str, shared: Option<Arc<SharedState>>) -> Arc<CheckContext> {
    Arc::new(CheckContext {
        default_service: Some(name(service)),
        ..Arc::into_inner(context(shared)).unwrap()
    })
}

fn replica_with(attributes: &[(&str, &str)]) -> Observation {
    let pairs = attributes
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    Observation {
        attributes: Attributes::new(pairs.collect()).unwrap(),
        ..follows(true)
    }
}

/// The status and the body of an answer.
async fn ask(at: SocketAddr, request: &str) -> (u16, String) {
    let asked = async {
        let mut stream = TcpStream::connect(at).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let answer = timeout(BOUND, asked)
        .await
        .expect("the check gets an answer");
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split_whitespace().nth(1).unwrap().parse().unwrap();
    (status, body.trim_end().to_owned())
}

async fn get(at: SocketAddr, path: &str) -> (u16, String) {
    ask(at, &format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")).await
}

async fn serving(context: Arc<CheckContext>) -> (SocketAddr, tokio::task::JoinHandle<()>) {
    let (listener, at) = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    (at, tokio::spawn(serve(listener, Protocol::Http, context)))
}

#[tokio::test]
async fn a_check_says_yes_or_why_not() {
    let observations = [
        ("a", seen(Observed::Writable, Health::Healthy, "")),
        ("b", follows(true)),
        ("c", follows(false)),
        ("d", seen(Observed::Peer, Health::Degraded, "slow")),
        ("e", seen(Observed::Peer, Health::Failing, "status 500")),
    ];
    let (at, serving) = serving(context(Some(shared(&observations, clock::now())))).await;
    let table = [
        ("/primary/a", 200, "a: primary in epoch 4"),
        ("/replica/a", 503, "a: is not a replica"),
        ("/peer/a", 503, "a: is not a peer"),
        ("/primary/b", 503, "b: becoming primary in epoch 4"),
        ("/replica/b", 200, "b: replica, connected to the primary"),
        ("/primary/c", 503, "c: is not primary"),
        (
            "/replica/c",
            503,
            "c: the replication link to the primary is down",
        ),
        ("/peer/d", 200, "d: healthy peer"),
        ("/peer/e", 503, "e: is failing (status 500)"),
        ("/peer/f", 503, "f: has not been checked yet"),
        ("/primary/g", 404, "this node has no service \"g\""),
        ("/primary/", 404, "this node has no service \"\""),
        ("/", 404, "this path names no service"),
        ("/master/a", 404, "unknown path; use /primary/SERVICE"),
        ("/secondary/a", 404, "unknown path; use /primary/SERVICE"),
    ];
    for (path, status, line) in table {
        let answer = get(at, path).await;
        assert_eq!(answer.0, status, "{path}: {answer:?}");
        assert!(answer.1.starts_with(line), "{path}: {answer:?}");
    }
    let head = ask(at, "HEAD /primary/a HTTP/1.0\r\n\r\n").await;
    assert_eq!(head, (200, String::new()));
    let post = ask(at, "POST /primary/a HTTP/1.0\r\n\r\n").await;
    assert_eq!(post.0, 405);
    serving.abort();
}

#[tokio::test]
async fn the_paths_of_patroni_answer_for_the_default_service() {
    const PATHS: &str = "/ /primary /master /leader /read-write /replica /sync /synchronous /quorum /async \
        /asynchronous /read-only /readiness /health /liveness";
    let writable = seen(Observed::Writable, Health::Healthy, "");
    let table = [
        (
            "a",
            writable.clone(),
            "/ /primary /master /leader /read-write /read-only /readiness /health /liveness",
        ),
        // It has no lease.
        ("c", writable, "/health /liveness"),
        (
            "c",
            replica_with(&[("synchronous", "true")]),
            "/replica /sync /synchronous /quorum /read-only /readiness /health /liveness",
        ),
        (
            "c",
            replica_with(&[("synchronous", "false")]),
            "/replica /async /asynchronous /read-only /readiness /health /liveness",
        ),
        (
            "c",
            follows(true),
            "/replica /read-only /readiness /health /liveness",
        ),
        ("c", follows(false), "/health /liveness"),
        (
            "a",
            seen(Observed::Writable, Health::Failing, ""),
            "/liveness",
        ),
    ];
    for (service, observation, passing) in table {
        let observed = [(service, observation)];
        for method in ["GET", "HEAD", "OPTIONS"] {
            for path in PATHS.split(' ') {
                let context = with_default(service, Some(shared(&observed, clock::now())));
                let request = Request::builder()
                    .method(method)
                    .uri(path)
                    .body(())
                    .unwrap();
                let answer = respond(&context, "10.0.0.9".parse().unwrap(), &request).await;
                let passes = passing.split(' ').any(|passing| passing == path);
                assert_eq!(
                    answer.status(),
                    if passes { 200 } else { 503 },
                    "{method} {path}: {observed:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_replica_passes_a_limit_only_with_a_known_lag_within_it() {
    let observations = [
        ("a", seen(Observed::Writable, Health::Healthy, "")),
        (
            "c",
            replica_with(&[("lag_bytes", "16777216"), ("synchronous", "false")]),
        ),
        ("d", follows(true)),
    ];
    for (service, target, status) in [
        ("c", "/replica?lag=16MB", 200),
        ("c", "/replica?lag=16384kB", 200),
        ("c", "/replica?lag=1GB", 200),
        ("c", "/replica?lag=16383kB", 503),
        ("c", "/replica?other=1&lag=16777215", 503),
        ("c", "/async?lag=15MB", 503),
        ("c", "/read-only?lag=15MB", 503),
        ("a", "/read-only?lag=15MB", 200),
        ("a", "/replica/c?lag=15MB", 503),
        ("d", "/replica?lag=1TB", 503),
        ("c", "/replica?lag=16mb", 400),
        ("c", "/replica?lag=", 400),
    ] {
        let context = with_default(service, Some(shared(&observations, clock::now())));
        let request = Request::get(target).body(()).unwrap();
        let answer = respond(&context, "127.0.0.1".parse().unwrap(), &request).await;
        assert_eq!(answer.status(), status, "{service} {target}: {answer:?}");
    }
}

#[tokio::test]
async fn a_primary_that_refuses_its_agents_credentials_is_sent_traffic() {
    let why = Note::new("it refuses the agent's login").unwrap();
    let unseen =
        |role| Observation::unseen(1, role, tenure_core::values::Position::Unknown, why.clone());
    let observations = [
        ("a", unseen(Observed::Writable)),
        // After an agent restart. The saved state says that the instance is primary.
        ("b", unseen(Observed::Nothing)),
        ("c", unseen(Observed::Nothing)),
        ("d", unseen(Observed::Following { linked: true })),
    ];
    let (at, serving) = serving(context(Some(shared(&observations, clock::now())))).await;
    for (path, status) in [
        ("/primary/a", 200),
        ("/primary/b", 200),
        ("/primary/c", 503),
        ("/replica/d", 503),
    ] {
        let answer = get(at, path).await;
        assert_eq!(answer.0, status, "{path}: {answer:?}");
    }
    serving.abort();
}

#[tokio::test]
async fn a_stale_observation_does_not_count() {
    let long_ago = Moment(clock::now().0 - 30_501_000);
    let writable = seen(Observed::Writable, Health::Healthy, "");
    let (at, serving) = serving(context(Some(shared(&[("a", writable)], long_ago)))).await;
    let (status, line) = get(at, "/primary/a").await;
    assert_eq!(status, 503);
    assert!(line.starts_with("a: was last checked "), "{line}");
    serving.abort();
}

#[tokio::test]
async fn the_status_shows_the_agents_view() {
    let writable = seen(Observed::Writable, Health::Healthy, "");
    let (at, serving) = serving(context(Some(shared(&[("a", writable)], clock::now())))).await;
    let (status, body) = get(at, "/status").await;
    assert_eq!(status, 200);
    let message: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!(message["node"], "db-1");
    assert_eq!(message["member"]["incarnation"], 2);
    assert_eq!(message["services"]["a"]["primary_by"], 4);
    assert_eq!(message["services"]["a"]["role"], "primary");
    assert_eq!(message["services"]["a"]["attributes"]["version"], "7");
    assert_eq!(
        message["services"]["f"]["seen_ms_ago"],
        serde_json::Value::Null
    );
    serving.abort();
}

#[tokio::test]
async fn all_checks_fail_before_the_agent_has_joined() {
    let (at, serving) = serving(context(None)).await;
    let (status, line) = get(at, "/primary/a").await;
    assert_eq!((status, line.contains("not joined")), (503, true));
    let (status, body) = get(at, "/status").await;
    assert_eq!((status, body.contains("not joined")), (200, true));
    serving.abort();
}

#[tokio::test]
async fn silent_connections_do_not_block_checks() {
    let writable = seen(Observed::Writable, Health::Healthy, "");
    let (at, serving) = serving(context(Some(shared(&[("a", writable)], clock::now())))).await;
    let mut silent = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        silent.push(TcpStream::connect(at).await.unwrap());
    }
    let (status, _) = get(at, "/primary/a").await;
    assert!(
        status == 200 || status == 503,
        "{status}: the new connection must replace the oldest"
    );
    drop(silent);
    serving.abort();
}

#[tokio::test]
async fn another_machine_sees_no_details_unless_that_is_set() {
    let mut context = Arc::into_inner(context(None)).unwrap();
    for (caller, pages, sees) in [
        ("127.0.0.1", vec![], true),
        ("::ffff:127.0.0.1", vec![], true),
        ("10.0.0.9", vec![Page::Metrics], false),
        ("10.0.0.9", vec![Page::Status], true),
    ] {
        let scrapes = pages != [Page::Status];
        context.anonymous_may_see = pages;
        let request = Request::get("/metrics").body(()).unwrap();
        let answer = respond(&context, caller.parse().unwrap(), &request).await;
        assert_eq!(answer.status(), if scrapes { 200 } else { 403 });
        for (path, status) in [("/status", 200), ("/primary/a", 503)] {
            let request = Request::get(path).body(()).unwrap();
            let answer = respond(&context, caller.parse().unwrap(), &request).await;
            assert_eq!(answer.status(), status);
            assert_eq!(
                format!("{answer:?}").contains("not joined"),
                sees,
                "{caller}: {answer:?}"
            );
        }
    }
}

#[tokio::test]
async fn the_agent_check_answers_one_line() {
    let writable = seen(Observed::Writable, Health::Healthy, "");
    let context = with_default("a", Some(shared(&[("a", writable)], clock::now())));
    let (listener, at) = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    tokio::spawn(serve(listener, Protocol::Line, context));
    for (line, expected) in [
        ("primary a\r\n", "ready up\n"),
        ("replica a\n", "maint\n"),
        ("ping\n", "pong\n"),
        ("\n", "maint #send"),
        ("primary g\n", "maint #send"),
        ("\0".repeat(256).as_str(), "maint #send"),
    ] {
        let mut stream = TcpStream::connect(at).await.unwrap();
        stream.write_all(line.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(expected), "{line:?}: {answer}");
    }
}

#[tokio::test]
async fn a_drain_and_a_maintenance_reach_http_and_haproxy() {
    use tenure_core::failover::Grant;
    use tenure_core::records::{ControlLoss, Lifecycle};
    use tenure_core::values::ServerId;
    let observations = [
        ("b", follows(true)),
        ("d", seen(Observed::Peer, Health::Healthy, "")),
    ];
    let table = [
        (Lifecycle::Draining, 503, "drain\n"),
        (Lifecycle::Maintenance, 503, "drain\n"),
        (Lifecycle::Active, 200, "ready up\n"),
    ];
    for (lifecycle, status, word) in table {
        let shared = shared(&observations, clock::now());
        let grant = Grant {
            server: ServerId(1),
            high_water_mark: tenure_core::recovery::HighWaterMark {
                term: 1,
                ..Default::default()
            },
            number: 1,
            member: member(),
            session: 1,
            answers: 1,
            lease: Millis(0),
            heartbeat: Millis(100),
            drift_permille: 0,
            control_loss: ControlLoss::Pledge,
            pledge_max: Millis(0),
            lifecycle,
            directives: Vec::new(),
        };
        shared.lock().handle(
            clock::now(),
            vec![AgentInput::Granted(grant)],
            &mut Vec::new(),
        );
        let context = with_default("b", Some(shared));
        assert_eq!(
            ["/replica/b", "/peer/d", "/read-only", "/health"]
                .map(|path| context.check(path, "").status),
            [status, status, status, 200]
        );
        let (listener, at) = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let serving = tokio::spawn(serve(listener, Protocol::Line, context));
        let (mut stream, mut answer) = (TcpStream::connect(at).await.unwrap(), String::new());
        stream.write_all(b"peer d\n").await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, word);
        serving.abort();
    }
}

#[tokio::test]
async fn tags_and_the_remaining_paths_answer_as_patronis_do() {
    let observations = [
        ("a", seen(Observed::Writable, Health::Healthy, "")),
        ("c", replica_with(&[("synchronous", "true")])),
    ];
    let state = shared(&observations, clock::now());
    let (primary, _first) = serving(with_default("a", Some(state.clone()))).await;
    let (standby, _second) = serving(with_default("c", Some(state))).await;
    for (path, statuses) in [
        ("/read-only-quorum", (200, 200)),
        ("/read-only-sync", (200, 503)),
        ("/patroni", (200, 200)),
        ("/standby-leader", (503, 503)),
        ("/replica?tag_use=two%20words&tag_fast=True", (503, 200)),
        ("/replica?tag_use=reports", (503, 503)),
        ("/read-only?tag_missing=1", (503, 503)),
        ("/primary?tag_missing=1", (200, 503)),
    ] {
        let answers = (get(primary, path).await.0, get(standby, path).await.0);
        assert_eq!(answers, statuses, "{path}");
    }
}
