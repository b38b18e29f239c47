//! Tests advice by following it. Each test provokes findings on real Redis, runs the commands that
//! they print, and sees them go away with no write lost. `tests/databases/breakages.rs` does the
//! same for the statements that findings print.

use std::time::Duration;

use tenure_client::Consistency;
use tenure_core::health::RunbookCode;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::{NODES, processes::Deployment};
use testkit::failover::network::Host;
use testkit::failover::{writer::Protocol as _, writers::Writers};
use testkit::redis::{self, Redis, writer::Set};
use testkit::store::Store as _;
use testkit::wait::Wait;

const WAIT: Wait = Wait::seconds(60).every_ms(100);

struct Operator {
    writers: Writers,
    deployment: Deployment<Redis>,
}

impl Operator {
    async fn start() -> Self {
        let cluster = Cluster::start(Options::servers(1).production_timing())
            .await
            .expect("a cluster");
        let (hosts, program) = ([Host::LOOPBACK; NODES], redis::PROGRAM.as_ref());
        let stores = Redis::start_on(
            cluster.launcher(),
            program,
            &hosts,
            Redis::SERVICE,
            "appendonly yes",
        )
        .await;
        let deployment =
            Deployment::start(cluster, &hosts, vec![stores.expect("stores")], WAIT).await;
        let mut deployment = deployment.expect("a deployment");
        deployment.replicating().await.expect("replicas");
        let follower = deployment.follow().await.expect("a watch");
        let writers = Writers::start(
            Set::replicated(100),
            follower,
            ["w".to_owned()],
            Duration::from_millis(50),
        );
        writers.acknowledged(5, WAIT.bound).await.expect("writes");
        Self {
            writers,
            deployment,
        }
    }

    /// Runs `tenure` with these arguments. Returns what it has printed, as an error unless it
    /// succeeds.
    fn run(&self, line: &str) -> Result<String, String> {
        let cluster = &self.deployment.cluster;
        let mut command = cluster.command(cluster.admin().credentials().as_ref());
        let output = command.args(line.split(' ')).output().expect("it runs");
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("{line}: {printed}"))
        }
    }

    async fn message(&self, code: RunbookCode) -> Option<String> {
        let status = self
            .deployment
            .client
            .admin()
            .status(Consistency::Linearizable)
            .await;
        let mut findings = status.expect("a status").findings.into_iter();
        findings
            .find(|finding| finding.what.runbook() == code)
            .map(|finding| finding.to_string())
    }

    /// Waits for a finding, and returns the commands that it prints.
    async fn advice(&self, code: RunbookCode) -> Vec<String> {
        let commands = async || {
            let message = self.message(code).await?;
            let quoted = message.split('`').skip(1).step_by(2);
            let all = Vec::from_iter(
                quoted
                    .filter_map(|span| span.strip_prefix("tenure "))
                    .map(str::to_owned),
            );
            (!all.is_empty()).then_some(all)
        };
        WAIT.eventually(code.as_str(), commands).await
    }

    async fn follow(&self, code: RunbookCode) {
        for line in self.advice(code).await {
            self.run(&line).expect("the advice works");
        }
        self.sees_end_of(code).await;
    }

    async fn sees_end_of(&self, code: RunbookCode) {
        let is_gone = WAIT.until("the end of the finding", async || {
            self.message(code).await.map_or(Ok(()), Err)
        });
        is_gone.await.expect("the advice helps");
    }

    async fn has_lost_nothing(mut self) {
        self.writers
            .acknowledged(5, WAIT.bound)
            .await
            .expect("writes");
        let primary = self.deployment.replicating().await.expect("replicas");
        let address = self.deployment.store(primary).address();
        for (name, trace) in self.writers.stop().await {
            let missing = Set::missing(address, &name, &trace.numbers()).await;
            assert_eq!(missing.expect("an answer").len(), 0);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn on_redis_the_advice_undoes_what_an_operator_has_left_behind() {
    let operator = Operator::start().await;
    let table = [
        (
            "pause --cluster --reason work",
            RunbookCode::AutomationPaused,
        ),
        (
            "pause redis-server --reason work",
            RunbookCode::AutomationPaused,
        ),
        (
            "pause --node db-2 --reason work",
            RunbookCode::AutomationPaused,
        ),
        ("node pin db-1 up --reason work", RunbookCode::PrimaryPinned),
        (
            "node maintenance db-3 --reason work",
            RunbookCode::NodeOutOfService,
        ),
        ("node drain db-1", RunbookCode::NodeOutOfService),
        ("invite node --uses 3", RunbookCode::JoinTokenOpen),
    ];
    for (line, code) in table {
        operator.run(line).expect("done");
        operator.follow(code).await;
    }
    operator.has_lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn on_redis_the_advice_leads_through_failures() {
    let mut operator = Operator::start().await;
    operator.deployment.store(0).kill().expect("killed");
    operator.follow(RunbookCode::FailoverUnreviewed).await;
    operator.deployment.store(0).start().expect("started");
    let primary = operator.deployment.replicating().await.expect("replicas");

    // Otherwise the restart of all would need no operator.
    let service = operator.deployment.service();
    operator
        .run(&format!("service set {service} best_survivor=false"))
        .expect("done");
    for node in 0..NODES {
        operator.deployment.store(node).freeze().expect("frozen");
    }
    for node in 0..NODES {
        let store = operator.deployment.store(node);
        store
            .kill()
            .and_then(|()| store.start())
            .expect("restarted");
    }
    let advice = operator.advice(RunbookCode::CopiesRestarted).await;
    let reseed = advice[0].replace("NODE", &format!("db-{}", primary + 1));
    let preview = operator.run(&reseed).unwrap_or_else(|printed| printed);
    assert!(preview.contains("--accept-loss"), "{preview}");
    operator
        .run(&format!("{reseed} --accept-loss"))
        .expect("done");
    operator.sees_end_of(RunbookCode::CopiesRestarted).await;
    operator.has_lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn on_redis_the_advice_brings_back_a_node_that_was_away() {
    let mut operator = Operator::start().await;
    operator.run("cluster set away_max=10s").expect("done");
    let node = &mut operator.deployment.nodes[2];
    node.agent.kill().expect("killed");
    node.stores[0].kill().expect("killed");
    let is_pinned = async || {
        let message = operator.message(RunbookCode::NodeAway).await?;
        message.contains("gets no roles").then_some(())
    };
    WAIT.eventually("the end of away_max", is_pinned).await;
    let node = &mut operator.deployment.nodes[2];
    node.stores[0].start().expect("started");
    node.agent.start().expect("started");
    operator.sees_end_of(RunbookCode::NodeSilent).await;
    operator.deployment.replicating().await.expect("replicas");
    operator.follow(RunbookCode::NodeAway).await;
    operator.has_lost_nothing().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn on_redis_the_advice_finishes_a_rotation_of_the_ca() {
    let operator = Operator::start().await;
    operator.run("access ca rotate").expect("done");
    let advice = operator.advice(RunbookCode::CaRotationUnfinished).await;
    // The command is refused until the agents have renewed their certificates, which they do by
    // themselves.
    let finished = WAIT.until("new certificates", async || {
        operator
            .run(&advice[0])
            .inspect_err(|why| assert!(why.contains("only the old"), "{why}"))
    });
    finished.await.expect("the advice works");
    operator
        .sees_end_of(RunbookCode::CaRotationUnfinished)
        .await;
    operator.has_lost_nothing().await;
}
