//! A real Prometheus scrapes a deployment. `cargo xtask verify alerts` runs these tests; the full
//! tier leaves them out.
#![allow(clippy::print_stdout, reason = "a long run prints its progress")]

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use testkit::cluster::Options;
use testkit::failover::network::Host;
use testkit::process::Process;
use testkit::store::Store as _;
use testkit::tools;

use super::files::{RULES, alerts, queries};
use super::receiver::Receiver;
use super::scrape::{Deployment, Monitored as _, WAIT, deployment, get, tenure};

/// The time between two operator actions during normal operation.
const ACT_EVERY: Duration = Duration::from_secs(20);
/// Every alert that has fired at any time.
const EVER_FIRED: &str = r#"count_over_time(ALERTS{alertstate="firing"}[1w])"#;

struct Trial {
    prometheus: Process,
    address: SocketAddr,
    chat: Receiver,
    /// The alerts whose faults have happened.
    expected: BTreeSet<String>,
    deployment: Deployment,
}

impl Trial {
    async fn start(rules: &str) -> Trial {
        let chat = Receiver::start(None).await;
        let mut deployment = deployment(
            Options::default().production_timing(),
            &chat.hook("chat", "*"),
        )
        .await;
        deployment.whole().await;
        let job =
            |name, targets| json!({ "job_name": name, "static_configs": [{ "targets": targets }] });
        let agents: Vec<String> = (0..3).map(|node| deployment.agent(node)).collect();
        let config = json!({
            "global": { "scrape_interval": "1s" },
            "rule_files": ["alerts.yml"],
            "scrape_configs": [job("tenure", deployment.cluster.endpoints()), job("tenure-agent", agents)],
        });
        let (dir, address) = (
            deployment.cluster.dir(),
            Host::LOOPBACK.free_address().expect("a port"),
        );
        fs::write(dir.join("alerts.yml"), rules).expect("written");
        fs::write(dir.join("prometheus.yml"), config.to_string()).expect("written");
        let arguments = [
            &*format!("--config.file={}/prometheus.yml", dir.display()),
            &*format!("--storage.tsdb.path={}/prometheus", dir.display()),
            &*format!("--web.listen-address={address}"),
        ];
        let mut prometheus = tools::process("prometheus", &arguments, dir.join("prometheus.log"));
        prometheus.start().expect("Prometheus starts");
        let expected = BTreeSet::new();
        let trial = Trial {
            prometheus,
            address,
            chat,
            expected,
            deployment,
        };
        trial.finds("sum(up) == 6").await;
        trial
    }

    async fn query(&self, query: &str) -> Result<Vec<Value>, String> {
        let escaped: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = get(self.address, &format!("/api/v1/query?query={escaped}")).await?;
        let answer: Value = serde_json::from_str(&answer).expect("JSON");
        Ok(answer["data"]["result"]
            .as_array()
            .expect("a vector")
            .clone())
    }

    async fn finds(&self, query: &str) -> Value {
        let first = async || self.query(query).await?.pop().ok_or("no series".to_owned());
        WAIT.every_ms(500)
            .until(query, first)
            .await
            .expect("a series")
    }

    async fn run(&self, line: &str) {
        tenure(&self.deployment.cluster, line).await;
    }

    /// Waits until these alerts fire. Fails if an alert has fired before its fault.
    async fn fires(&mut self, alerts: &[&str]) {
        let began = Instant::now();
        for alert in alerts {
            let query = format!(r#"ALERTS{{alertstate="firing",alertname="Tenure{alert}"}}"#);
            let labels = &self.finds(&query).await["metric"];
            println!("after {:.0?}: {labels}", began.elapsed());
            self.expected.insert(format!("Tenure{alert}"));
        }
        for fired in self.query(EVER_FIRED).await.expect("an answer") {
            let name = fired["metric"]["alertname"].as_str().expect("a name");
            assert!(self.expected.contains(name), "without its fault: {fired}");
        }
    }

    async fn ends(&self, alerts: &str) {
        self.finds(&format!(
            r#"absent(ALERTS{{alertname=~"Tenure({alerts})"}})"#
        ))
        .await;
    }

    /// Delays each sync of a follower's log by 100 ms, until the returned process is dropped.
    async fn slow_disk(&mut self) -> Process {
        let cluster = &mut self.deployment.cluster;
        let follower = (cluster.wait_for_leader().await.expect("a leader") + 1) % 3;
        let pid = cluster.servers()[follower].pid().expect("it runs");
        let is_writer =
            |thread: &Path| fs::read(thread.join("comm")).is_ok_and(|name| name == b"tenure-log\n");
        let mut threads = fs::read_dir(format!("/proc/{pid}/task"))
            .expect("threads")
            .flatten();
        let writer = threads
            .find(|thread| is_writer(&thread.path()))
            .expect("a writer")
            .file_name();
        let arguments = [
            "-e",
            "inject=fdatasync:delay_exit=100000",
            "-p",
            writer.to_str().expect("a number"),
        ];
        let mut strace = tools::process("strace", &arguments, cluster.dir().join("strace.log"));
        strace.start().expect("strace starts");
        for number in 0..20 {
            self.run(&format!("node add spare-{number}")).await;
        }
        strace
    }

    async fn break_the_service(&mut self) {
        let [first, ..] = self.deployment.whole().await;
        self.deployment.store(first).kill().expect("killed");
        // After one more loss, no replica would be left to confirm a write.
        self.fires(&["PrimaryMoved", "Warning", "FailoverWouldFail"])
            .await;
        self.deployment.store(first).start().expect("started");
        self.run("service review redis-server").await;
        self.ends("PrimaryMoved|FailoverWouldFail").await;

        let [primary, ..] = self.deployment.whole().await;
        self.run("service set redis-server mode=asynchronous").await;
        for node in (0..3).filter(|node| *node != primary) {
            self.deployment.store(node).kill().expect("killed");
        }
        self.fires(&["FailoverWouldFail"]).await;
        self.deployment.store(primary).kill().expect("killed");
        self.fires(&["Critical"]).await;
        for query in queries() {
            // What follows this operator makes a panel show 0 while there is nothing to show.
            let query = query.split(" or on () ").next().expect("a query");
            self.finds(&format!("last_over_time(({query})[10m:1s])"))
                .await;
        }
        self.deployment
            .store((primary + 1) % 3)
            .start()
            .expect("started");
        self.fires(&["WritesMaybeLost"]).await;
        self.ends("Critical").await;
    }

    /// Runs one routine action. Every 18th action restarts a server, so at most three restarts
    /// happen in 15 minutes.
    async fn act(&mut self, number: usize) {
        let node = format!("db-{}", number / 9 % 3 + 1);
        match number % 9 {
            1 => self.run(&format!("node maintenance {node}")).await,
            2 => self.run(&format!("node activate {node}")).await,
            4 => self.run("pause redis-server --reason work --for 90s").await,
            6 => {
                let [_, replica, _] = self.deployment.whole().await;
                self.deployment.store(replica).kill().expect("killed");
                self.deployment.store(replica).start().expect("started");
            }
            7 if number % 18 == 7 => {
                let cluster = &mut self.deployment.cluster;
                let leader = cluster.wait_for_leader().await.expect("a leader");
                cluster.terminate(leader).expect("signalled");
                cluster.wait_for_end(leader).await.expect("it ends");
                cluster.launch(leader).expect("started");
            }
            _ => self.run("switchover redis-server").await,
        }
    }

    async fn stop(mut self) {
        let rules = get(self.address, "/api/v1/rules").await.expect("the rules");
        assert_eq!(rules.matches(r#""health":"ok""#).count(), alerts().count());
        self.prometheus.kill().expect("it ran until now");
        self.deployment.stop_with_clean_logs().await;
    }
}

/// Every `for` is 10 s here, and the rules run each second. All expressions are unchanged.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "cargo xtask verify alerts runs it"]
async fn each_alert_fires_on_its_fault() {
    let hurried = RULES.lines().map(|line| match line.split_once(" for: ") {
        Some((indent, _)) => format!("{indent} for: 10s\n"),
        None => line.replace("interval: 5s", "interval: 1s") + "\n",
    });
    let mut trial = Trial::start(&hurried.collect::<String>()).await;
    trial.fires(&[]).await;
    let slow = trial.slow_disk().await;
    trial.fires(&["SlowDisk"]).await;
    drop(slow);

    let mut storage_nodes = trial.deployment.storage_nodes().await;
    trial.chat.answer(500);
    trial.run("pause blobs --reason forgotten").await;
    storage_nodes.truncate(1);
    trial
        .fires(&["WorkUnfinished", "HookStuck", "Warning", "CopiesInDanger"])
        .await;
    trial.chat.answer(200);
    for line in [
        "resume blobs",
        "node maintenance store-2",
        "node maintenance store-3",
    ] {
        trial.run(line).await;
    }
    trial.break_the_service().await;
    trial.ends("HookStuck").await;

    let log = trial.deployment.cluster.servers()[0].data().join("log");
    fs::rename(&log, log.with_extension("away")).expect("moved");
    trial.fires(&["Critical"]).await;
    fs::rename(log.with_extension("away"), &log).expect("moved back");

    for _ in 0..4 {
        trial.run("raft transfer").await;
    }
    trial.fires(&["LeaderFlaps"]).await;
    let leader = trial
        .deployment
        .cluster
        .wait_for_leader()
        .await
        .expect("a leader");
    for (next, alert) in [(1, "OneMoreServerEndsQuorum"), (2, "NoLeader")] {
        trial
            .deployment
            .cluster
            .kill((leader + next) % 3)
            .expect("killed");
        trial.fires(&[alert]).await;
    }
    // No fault here fills a disk, patches a machine or changes its cause. promtool tests those.
    trial
        .expected
        .extend(["TenureDiskLow", "TenurePatchStuck", "TenureServiceDown"].map(str::to_owned));
    assert_eq!(
        trial.expected,
        alerts().map(str::to_owned).collect::<BTreeSet<_>>()
    );
    trial.stop().await;
}

/// The rules are unchanged, and the servers have their default timing.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "cargo xtask verify alerts runs it"]
async fn no_alert_fires_in_normal_operation() {
    let seconds = testkit::seeded::number("TENURE_ALERTS_QUIET_S").unwrap_or(60);
    let mut trial = Trial::start(RULES).await;
    let (_storage_nodes, began) = (trial.deployment.storage_nodes().await, Instant::now());
    for number in (0..).take_while(|_| began.elapsed().as_secs() < seconds) {
        trial.act(number).await;
        tokio::time::sleep(ACT_EVERY).await;
        trial.finds("tenure_service_failover_ready").await;
        trial.fires(&[]).await;
        let epoch = &trial.finds("max(tenure_service_epoch)").await["value"][1];
        println!("silent for {:.0?}; epoch {epoch}", began.elapsed());
    }
    trial.stop().await;
}
