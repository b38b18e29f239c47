//! `/metrics` of servers and agents.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::net::TcpStream;

use tenure_core::records::{Policy, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::ServerId;
use tenure_proto::net::Security;
use testkit::cluster::{Calls, Cluster};
use testkit::failover::network::Host;

use testkit::cluster::Options;
use testkit::store::Store as _;
use testkit::tools;

use super::files::{DASHBOARD, PAGE, RULES};
use super::scrape::{
    Deployment, Monitored as _, WAIT, append, deployment, get, piped, servers, shows, tenure, value,
};

/// The metric that a series belongs to.
fn metric(series: &str) -> &str {
    let suffixes = ["_bucket", "_sum", "_count"];
    suffixes
        .iter()
        .find_map(|suffix| series.strip_suffix(suffix))
        .unwrap_or(series)
}

/// Each metric with a sample, and the names of its labels.
fn sampled(scrapes: &str) -> BTreeMap<&str, String> {
    let samples = scrapes
        .lines()
        .filter(|line| !line.starts_with('#') && !line.contains("_bucket"));
    let described = samples.map(|line| {
        let mut parts = line.split(['{', ',', ' ']);
        let name = metric(parts.next().expect("a name"));
        let labels: Vec<&str> = parts
            .filter_map(|part| Some(part.split_once('=')?.0))
            .collect();
        (name, labels.join(", "))
    });
    described.collect()
}

/// The scrapes have exactly the documented metrics and labels. Rules and dashboard name no other
/// metric.
fn compare_with_the_files(scrapes: &[String]) {
    for scrape in scrapes {
        piped(
            tools::command("promtool").args(["check", "metrics"]),
            scrape,
        );
    }
    let all = scrapes.concat();
    let sampled = sampled(&all);
    for (name, labels) in &sampled {
        let row = format!("| `{name}` | {labels} |");
        assert!(PAGE.contains(&row), "docs/reference/metrics.md lacks {row}");
    }
    let files = [
        PAGE,
        RULES,
        DASHBOARD,
        include_str!("../../../docs/guides/hooks.md"),
    ]
    .concat();
    let words = files.split(|character: char| !character.is_alphanumeric() && character != '_');
    let named = words.filter(|word| word.starts_with("tenure_")).map(metric);
    let missing: BTreeSet<&str> = named.filter(|name| !sampled.contains_key(name)).collect();
    assert!(missing.is_empty(), "no scrape has {missing:?}");
}

/// A secure server refuses an anonymous client's scrape, unless its file allows that. Returns a
/// scrape that shows a refusal.
async fn secure_server() -> String {
    let closed = Cluster::start(Options::servers(1)).await.expect("a server");
    let refusal = get(closed.apis()[0], "/metrics").await;
    assert!(refusal.expect_err("a refusal").contains(" 403 "));

    let cluster = servers(Options::servers(1), "").await;
    let api = &cluster.endpoints()[0];
    let anonymous_client = Calls::new(ServerId(1), api, &Security::Plain);
    anonymous_client.raft_status().await.expect_err("a refusal");
    shows(api, &[r#"access_refusals_total{reason="anonymous"} > 0"#]).await
}

/// Restarts an agent with a proxy. Returns its scrape once a client has connected.
async fn waiting_proxy(deployment: &mut Deployment, node: usize) -> String {
    let listen = Host::LOOPBACK.free_address().expect("a port");
    let file = deployment
        .cluster
        .dir()
        .join(format!("agent-{}.toml", node + 1));
    append(
        &file,
        &format!("[[proxies]]\nlisten = '{listen}'\nservice = 'redis-server'"),
    );
    let agent = &mut deployment.nodes[node].agent;
    agent
        .kill()
        .and_then(|()| agent.start())
        .expect("a restart");
    let _client = WAIT
        .eventually("the proxy", async || TcpStream::connect(listen).ok())
        .await;
    let accepted = format!("proxy_accepted_total{{S,listen=\"{listen}\"}} = 1");
    shows(&deployment.agent(node), &[&accepted]).await
}

#[tokio::test]
#[ignore = "needs redis-server, promtool"]
async fn the_forecast_comes_true_both_ways_and_every_named_metric_exists() {
    let hook = "[[hooks]]\nname = 'all'\nevents = ['*']\nprogram = ['true']";
    let mut deployment = deployment(Options::servers(1), hook).await;
    let (server, _storage_nodes) = (
        &deployment.cluster.endpoints()[0],
        deployment.storage_nodes().await,
    );
    tenure(&deployment.cluster, "pause blobs --reason test").await;
    tenure(&deployment.cluster, "raft checkpoint 1").await;
    let [first, ..] = deployment.whole().await;
    let healthy = [
        "service_failover_ready{S} = 1",
        "service_status{S} = 0",
        r#"service_replicas{S,state="in_sync"} = 2"#,
        r#"node_up{node="db-2"} = 1"#,
        r#"items{service="blobs"} = 1"#,
        r#"node_space_bytes{service="blobs",node="store-1",state="used"} = 300000"#,
        r#"requests_total{surface="grpc",method="Admin/Execute",code="ok"} > 0"#,
        "checkpoint_timestamp_seconds > 0",
        "log_sync_duration_seconds_sum > 0",
    ];
    let leased = [
        "agent_lease_remaining_seconds{S} > 0",
        "agent_probe_duration_seconds_count{S} > 0",
    ];
    let mut scrapes = vec![
        shows(server, &healthy).await,
        shows(&deployment.agent(first), &leased).await,
    ];

    deployment.store(first).kill().expect("killed");
    let moved = [
        r#"change_outage_seconds_count{S,cause="exited"} = 1"#,
        "receipts_unreviewed{S} > 0",
    ];
    shows(server, &moved).await;
    deployment.store(first).start().expect("started");
    let [primary, one, other] = deployment.whole().await;
    for node in [one, other] {
        tenure(
            &deployment.cluster,
            &format!("node pin db-{} down --reason test", node + 1),
        )
        .await;
    }
    let unguarded = [
        "service_status{S} = 1",
        "service_failover_ready{S} = 0",
        r#"service_failover_blocked{S,code="no-candidate"} = 1"#,
    ];
    scrapes.push(shows(server, &unguarded).await);
    deployment.store(primary).kill().expect("killed");
    let blocked = [
        "service_status{S} = 2",
        r#"service_blocked{S,code="no-candidate"} = 1"#,
    ];
    scrapes.push(shows(server, &blocked).await);
    scrapes.push(waiting_proxy(&mut deployment, primary).await);
    deployment.stop_with_clean_logs().await;
    scrapes.push(secure_server().await);
    compare_with_the_files(&scrapes);
}

#[tokio::test]
#[ignore = "needs redis-server, promtool"]
async fn an_agent_reports_why_it_fenced_and_when_it_relies_on_pledges() {
    let mut deployment = deployment(Options::servers(1).production_timing(), "").await;
    let [old, ..] = deployment.whole().await;
    tenure(&deployment.cluster, "switchover redis-server").await;
    shows(
        &deployment.agent(old),
        &[r#"agent_fences_total{S,cause="switchover"} > 0"#],
    )
    .await;
    let [primary, replica, _] = deployment.whole().await;
    let (agent, server) = (
        deployment.agent(primary),
        &deployment.cluster.endpoints()[0],
    );
    let connected = |is: u8| format!("agent_server_connected{{server={server:?}}} = {is}");
    shows(&agent, &["agent_pledged{S} = 0", &connected(1)]).await;
    deployment.cluster.kill(0).expect("killed");
    shows(&agent, &["agent_pledged{S} = 1", &connected(0)]).await;
    deployment.nodes[replica].agent.kill().expect("killed");
    let expired = [
        r#"agent_fences_total{S,cause="lease_expired"} > 0"#,
        "agent_lease_remaining_seconds{S} = 0",
    ];
    shows(&agent, &expired).await;
    let warns = |node: usize| {
        let log = deployment.nodes[node].agent.log();
        log.lines()
            .any(|line| line.contains("WARN") && line.contains("the lease has expired"))
    };
    WAIT.eventually("a warning", async || warns(primary).then_some(()))
        .await;
    assert!(!warns(old), "a switchover lets no lease expire");
    deployment.stop_with_clean_logs().await;
}

#[tokio::test]
#[ignore = "needs promtool, dig"]
async fn only_the_leader_forecasts_and_without_a_quorum_it_reports_only_its_own_metrics() {
    let mut cluster = servers(Options::servers(2).production_timing(), "").await;
    let add = |number| Command::AddService {
        name: format!("s{number}").parse().expect("a name"),
        policy: Policy::Primary(PrimaryPolicy::default()),
    };
    let batch = Command::Batch((0..100).map(add).collect());
    cluster.execute(&batch).await.expect("added");
    let (leader, apis) = (
        cluster.wait_for_leader().await.expect("a leader"),
        cluster.endpoints(),
    );
    let forecasts = |page: &str| page.matches("tenure_service_failover_ready{").count();
    let page = shows(
        &apis[leader],
        &[r#"service_failover_ready{service="s0"} = 0"#],
    )
    .await;
    assert_eq!(forecasts(&page), 100);
    let page = shows(&apis[1 - leader], &[r#"service_epoch{service="s0"} = 0"#]).await;
    assert_eq!(forecasts(&page), 0);

    get(&apis[leader], "/v1/made-up").await.ok();
    cluster.kill(1 - leader).expect("killed");
    let page = shows(&apis[leader], &["state_age_seconds > 5", "raft_voters = 2"]).await;
    assert_eq!(value(&page, "raft_has_leader"), Some(0.0));
    assert_eq!(value(&page, "raft_is_leader"), Some(0.0));
    assert!(
        !page.contains("service=") && !page.contains("made-up"),
        "{page}"
    );
    cluster.kill(leader).expect("killed");
    cluster.stop().await.expect("clean logs");
}

#[tokio::test]
#[ignore = "needs promtool, dig"]
async fn each_surface_counts_its_requests_and_watchers() {
    let [sentinel, dns] = [(); 2].map(|()| Host::LOOPBACK.free_address().expect("a port"));
    let ports = format!("[sentinel]\nlisten = '{sentinel}'\n[dns]\nlisten = '{dns}'");
    // The cluster is open, because the test watches over plain HTTP.
    let cluster = servers(Options::servers(1).open(), &ports).await;
    let api = &cluster.endpoints()[0];
    let open = |address: &str, request: &str| {
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.write_all(request.as_bytes()).expect("sent");
        stream
    };
    let streams = [
        open(
            &sentinel.to_string(),
            "*2\r\n$9\r\nsubscribe\r\n$1\r\na\r\n",
        ),
        open(api, "GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n"),
    ];
    let query = ["@127.0.0.1", "-p", &dns.port().to_string(), "example.org"];
    piped(tools::command("dig").args(query), "");
    let counted = [
        r#"requests_total{surface="sentinel",method="subscribe",code="ok"} = 1"#,
        r#"requests_total{surface="http",method="/v1/watch",code="200"} = 1"#,
        r#"requests_total{surface="dns",method="udp",code="Refused"} > 0"#,
    ];
    shows(api, &counted).await;
    let watchers = async |count: u8| {
        for surface in ["sentinel", "http"] {
            shows(
                api,
                &[&format!("watchers{{surface={surface:?}}} = {count}")],
            )
            .await;
        }
    };
    watchers(1).await;
    drop(streams);
    watchers(0).await;
    cluster.stop().await.expect("clean logs");
}
