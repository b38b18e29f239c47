//! What an operator finds in the logs of servers and agents.

use serde_json::Value;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::{operator, processes::Deployment};
use testkit::failover::network::Host;
use testkit::process::Process;
use testkit::store::Store;
use testkit::wait::Wait;

const WAIT: Wait = Wait::seconds(60);

/// Waits for a line with all of these texts, in the log of any of the processes.
async fn line_with(processes: &[&Process], texts: &[&str]) -> String {
    let find = async || {
        let logs: String = processes.iter().map(|process| process.log()).collect();
        let is_it = |line: &&str| texts.iter().all(|text| line.contains(text));
        let found = logs.lines().find(is_it).map(str::to_owned);
        found.ok_or(logs)
    };
    let found = WAIT.until(format!("a line with {texts:?}"), find).await;
    found.unwrap_or_else(|why| panic!("{why}"))
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn one_search_finds_a_failover_in_the_logs_of_leader_and_agents() {
    let cluster = Cluster::start(Options::servers(1)).await.unwrap();
    let mut deployment = Deployment::with_redis(cluster, WAIT).await.unwrap();
    let primary = deployment.replicating().await.unwrap();
    deployment.store(primary).kill().unwrap();

    let [old, new] = [1, 2].map(|epoch| format!("service{{service=redis-server epoch={epoch}}}"));
    let server = deployment.cluster.servers()[0].process();
    let agents: Vec<_> = deployment.nodes.iter().map(|node| &node.agent).collect();
    line_with(&agents, &[&old, "process is gone"]).await;
    line_with(&[server], &[&old, "exited"]).await;
    line_with(&[server], &[&new, "proposing"]).await;
    line_with(&[server], &[&new, "committed"]).await;
    line_with(
        &agents,
        &[&new, "promoted redis-server to primary in epoch 2"],
    )
    .await;
    line_with(&agents, &[&new, "made redis-server a replica of"]).await;
    line_with(&[server], &[&new, "the new primary takes writes"]).await;
    let log = server.log();
    let is_noise = |line: &&str| line.contains("INFO") && line.contains("openraft");
    assert_eq!(log.lines().find(is_noise), None);
    assert!(!log.contains("request{"), "{log}");
}

#[tokio::test]
async fn a_server_logs_the_chosen_modules_as_json_and_numbers_its_requests() {
    let mut cluster = Cluster::start(Options::servers(1)).await.unwrap();
    cluster.kill(0).unwrap();
    let filter = "off,tenure_server::api=debug,openraft=info";
    let file = cluster.dir().join("server-1.toml").display().to_string();
    let words = ["server", "--json", "--log", filter, "--config", &file];
    let words = words.map(str::to_owned).into();
    let mut server = cluster
        .launcher()
        .process(&Host::LOOPBACK, "json", cluster.program(), words);
    server.start().unwrap();
    let (service, policy) = ("a".parse().unwrap(), operator::lossless_policy());
    let added = operator::add_service(cluster.client(), &service, policy, WAIT);
    added.await.unwrap();

    let parse = |line: &str| serde_json::from_str::<Value>(line).expect(line);
    let committed = line_with(&[&server], &["\"committed\"", "Admin/Execute"]).await;
    let id = format!("\"id\":{},", parse(&committed)["span"]["id"]);
    let answered = line_with(&[&server], &["\"answered\"", &id]).await;
    assert_eq!(parse(&answered)["code"], "ok");
    line_with(&[&server], &["\"INFO\"", "\"target\":\"openraft"]).await;
    server.kill().unwrap();
    for line in server.log().lines() {
        let target = parse(line)["target"].as_str().unwrap().to_owned();
        let is_chosen = target.starts_with("tenure_server::api") || target.starts_with("openraft");
        assert!(is_chosen, "{line}");
    }
}
