//! Taking a running cluster over from Patroni, by the steps of `docs/guides/patroni.md`, and
//! answering the health checks that were written for it.

use std::net::SocketAddr;

use tenure_agent::Launch;
use tenure_agent::driver::Inspection;
use testkit::failover::moment::Moment;
use testkit::failover::network::Host;
use testkit::postgres::config::{SERVICE, as_owner, owners_command};
use testkit::process::Process;
use testkit::store::Store as _;
use testkit::{http, tools};

use super::deployment::{ALL, Deployment, Load, Plan, WAIT};
use super::sessions::output_of;
use crate::stores::deployment::Kind as _;

fn free() -> SocketAddr {
    Host::LOOPBACK.free_address().expect("a port")
}

/// An etcd, and a Patroni for each server of a deployment.
struct Patroni {
    nodes: Vec<Process>,
    apis: [SocketAddr; 3],
    _etcd: Process,
}

fn start_etcd(deployment: &Deployment, listen: SocketAddr) -> Process {
    let (directory, peers) = (deployment.directory.path(), free());
    let arguments = [
        &format!("--data-dir={}/etcd", directory.display()),
        &format!("--listen-client-urls=http://{listen}"),
        &format!("--advertise-client-urls=http://{listen}"),
        &format!("--listen-peer-urls=http://{peers}"),
        &format!("--initial-advertise-peer-urls=http://{peers}"),
        &*format!("--initial-cluster=default=http://{peers}"),
    ];
    let mut etcd = tools::process("etcd", &arguments, directory.join("etcd.log"));
    etcd.start().expect("started");
    etcd
}

/// JSON is YAML too.
fn settings(deployment: &Deployment, node: u64, api: SocketAddr, etcd: SocketAddr) -> String {
    let (store, login) = (
        &deployment.stores[&node],
        serde_json::json!({"username": "postgres"}),
    );
    let settings = serde_json::json!({
        "scope": "old", "name": format!("old{node}"),
        "restapi": {"listen": api, "connect_address": api},
        "etcd3": {"hosts": [etcd]},
        "bootstrap": {"dcs": {
            "loop_wait": 1, "synchronous_mode": "quorum", "synchronous_mode_strict": true,
        }},
        "postgresql": {
            "listen": store.address, "connect_address": store.address,
            "data_dir": store.files.data(), "bin_dir": deployment.program(""),
            "pgpass": store.files.directory.join("pgpass"),
            "authentication": {"superuser": login, "replication": login},
        },
    });
    settings.to_string()
}

impl Patroni {
    /// Starts the servers anew under Patroni, with node 1 as the primary.
    async fn manage(deployment: &Deployment) -> Self {
        let (etcd, apis) = (free(), ALL.map(|_| free()));
        let mut patroni = Self {
            _etcd: start_etcd(deployment, etcd),
            nodes: Vec::new(),
            apis,
        };
        deployment.tell(1, &["SELECT pg_promote()"]).await;
        deployment.stores[&1].admit_writers().await;
        for (node, api) in ALL.into_iter().zip(apis) {
            let mut stop = owners_command(&deployment.program("pg_ctl"));
            stop.args(["stop", "--pgdata"]).arg(deployment.data(node));
            output_of(stop).await;
            let file = deployment.stores[&node].files.directory.join("patroni.yml");
            std::fs::write(&file, settings(deployment, node, api, etcd)).expect("written");
            // The script's first line may name a Python that only root can run.
            let script = tools::find("patroni").expect("it is installed");
            let mut words = as_owner("/usr/bin/python3".as_ref());
            words.extend([&script, &file].map(|path| path.display().to_string()));
            let words = Vec::from_iter(words.iter().map(String::as_str));
            let mut process = tools::process("env", &words, file.with_extension("log"));
            process.start().expect("started");
            patroni.nodes.push(process);
            if node == 1 {
                patroni.answers(0, "/primary", "running").await;
            }
        }
        for standby in [1, 2] {
            patroni.answers(standby, "/quorum", "streaming").await;
        }
        patroni
    }

    /// Waits until a path has the status 200, and a page with these words.
    async fn answers(&self, index: usize, path: &str, words: &str) {
        let fits = async || match http::get(self.apis[index], path).await {
            Ok(page) if page.status() == 200 && page.body().contains(words) => Ok(()),
            other => Err(format!("{other:?}\n{}", self.nodes[index].log_tail())),
        };
        let answered = WAIT.until(path, fits).await;
        answered.unwrap_or_else(|late| panic!("{late}"));
    }

    /// A Patroni that is not paused would take its server down with it.
    async fn pause_and_stop(&mut self, deployment: &Deployment) {
        let mut pause = tools::command("patronictl");
        let file = deployment.stores[&1].files.directory.join("patroni.yml");
        pause.arg("-c").arg(file).args(["pause", "--wait"]);
        output_of(pause).await;
        for index in 0..self.nodes.len() {
            self.answers(index, "/patroni", "\"pause\": true").await;
        }
        for node in &mut self.nodes {
            node.terminate().expect("signalled");
        }
        for node in &mut self.nodes {
            let has_exited = async || node.check().err().map(drop);
            WAIT.eventually("the exit of Patroni", has_exited).await;
        }
    }
}

impl Deployment {
    /// What `tenure adopt` and `tenure check` find at a node.
    async fn inspect(&self, node: u64) -> Inspection {
        let table = self.stores[&node].agent_config(SERVICE);
        let launch = Launch::new(self.agent_config(node).parse(&table));
        let mut tools = launch.tools().expect("tools");
        let tools = tools.get_mut(&self.service).expect("the service");
        tools.inspect(None).await
    }

    async fn start_times(&self) -> Vec<String> {
        let ask = |node| self.ask(node, "SELECT pg_postmaster_start_time()");
        futures::future::join_all(ALL.map(ask)).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, patroni"]
async fn a_cluster_is_taken_over_from_patroni_without_a_refused_write() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    let mut patroni = Patroni::manage(&deployment).await;
    let (load, began) = (Load::at(deployment.address(1)), Moment::now());
    load.acknowledged(100).await;
    let start_times = deployment.start_times().await;
    assert!(deployment.inspect(1).await.rival.is_some());

    patroni.pause_and_stop(&deployment).await;
    assert_eq!(deployment.inspect(1).await.rival, None);
    deployment.restart_agents(&ALL).await;
    deployment.choose_first().await;
    let is_whole = async || {
        let list = deployment.ask(1, "SHOW synchronous_standby_names").await;
        assert!(list.starts_with("ANY 1 ("), "commits wait for {list:?}");
        (deployment.assignment().await.in_sync.len() == ALL.len()).then_some(())
    };
    deployment.until("all are in sync", is_whole).await;
    deployment.waits_for(1, 1, &[2, 3]).await;
    deployment.settled().await;

    // Nobody moves Patroni's slots on any more.
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'old%'";
    for node in ALL {
        assert_eq!(deployment.ask(node, slots).await, "2");
        for lack in deployment.inspect(node).await.lacks {
            assert!(lack.what.contains("nothing uses the slot old"), "{lack:?}");
            deployment.tell(node, &[&lack.statements.concat()]).await;
        }
        assert_eq!(deployment.ask(node, slots).await, "0");
    }
    load.acknowledged(100).await;
    let errors = (load.refused_since(began), load.unknown_since(began));
    assert_eq!(errors, (0, 0));
    assert_eq!(deployment.start_times().await, start_times);
    deployment.nothing_lost(load).await;

    // The servers that Patroni has started can be fenced, and start again without it.
    let load = deployment.busy().await;
    deployment.switchover_when_possible(Some(2)).await;
    deployment.all_stream_from(2).await;
    deployment.settled().await;
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

const PRIMARY_PATHS: &str = "/ /primary /master /leader /read-write";
const COMMON_PATHS: &str = "/read-only /health /readiness";
const ALL_PATHS: &str = "/ /primary /master /leader /read-write /replica /replica?lag=1MB /sync /quorum /async \
    /read-only /health /readiness /liveness";

impl Deployment {
    /// Waits until a node's agent answers 200 at `/liveness` and these paths, and 503 at all
    /// others.
    async fn passes_only(&mut self, node: u64, paths: &[&str]) {
        let at = self.agent(node).checks().expect("it listens");
        let wanted = paths.join(" ") + " /liveness";
        let fits = async || {
            for path in ALL_PATHS.split(' ') {
                let answer = http::get(at, path).await.expect("an answer");
                let passes = wanted.split(' ').any(|wanted| wanted == path);
                if answer.status() != if passes { 200 } else { 503 } {
                    return Err(format!("{path}: {answer:?}"));
                }
            }
            Ok(())
        };
        let answered = WAIT.until(format!("the checks of {node}"), fits).await;
        answered.unwrap_or_else(|late| panic!("{late}"));
    }

    async fn start_agent_with_checks(&mut self, node: u64) {
        let table = self.stores[&node].agent_config(SERVICE);
        let table = table.replacen("driver =", "default_for_checks = true\ndriver =", 1);
        self.launch_agent(node, &table).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn patronis_health_paths_follow_the_roles() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    deployment.start_agent_with_checks(1).await;
    deployment.choose_first().await;
    let primary = [PRIMARY_PATHS, COMMON_PATHS];
    deployment.passes_only(1, &primary).await;

    deployment.start_agent_with_checks(2).await;
    deployment.start_agent_with_checks(3).await;
    deployment.whole().await;
    let member = ["/replica /replica?lag=1MB /sync /quorum", COMMON_PATHS];
    deployment.passes_only(2, &member).await;
    deployment.passes_only(3, &member).await;
    deployment.prefer(3, 0).await;
    let reader = ["/replica /replica?lag=1MB /async", COMMON_PATHS];
    deployment.passes_only(3, &reader).await;

    deployment.switchover_when_possible(Some(2)).await;
    deployment.passes_only(2, &primary).await;
    deployment.passes_only(1, &member).await;
    deployment.passes_only(3, &reader).await;
    deployment.kill(3);
    deployment.passes_only(3, &[]).await;
    deployment.stop().await;
}
