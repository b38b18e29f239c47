//! The acknowledgements in force rise and fall while a primary serves through a durable proxy.

use std::time::Duration;

use tenure_agent::Proxies;
use tenure_core::records::Mode;
use testkit::deployment::config::proxy;
use testkit::failover::follower::Follower;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::redis::writer::Set;

use super::deployment::{Deployment, Plan, ask, eventually, service};

const BOUND: Duration = Duration::from_secs(30);
/// The node of the application.
const APP: u64 = 4;

impl Deployment {
    async fn has_acks(&self, acks: u32) {
        let is_so = async || (self.assignment().await.acks == acks).then_some(());
        self.until(&format!("{acks} acks in force"), is_so).await;
    }

    /// Two machines with a server and a store each, and a witness with only a server.
    async fn pair() -> Self {
        let plan = Plan {
            more_servers: 2,
            ..Plan::default().production_timing()
        };
        let mut deployment = Self::unattended(plan).await;
        deployment.kill(3);
        deployment
            .policy(|policy| (policy.mode, policy.replicas) = (Mode::SYNCHRONOUS, 1))
            .await;
        deployment.restart_agents(&[1, 2]).await;
        deployment.choose_first().await;
        deployment
    }

    /// Replaces the agent and the proxies of the application's node by proxies that reach no
    /// server. They run until the result is dropped.
    async fn cut_off_proxies(&mut self, table: &str) -> Proxies {
        self.stop_agent(APP).await;
        self.stop_proxies(APP).await;
        let mut file = self.agent_config(APP);
        let nowhere = Host::LOOPBACK.free_address().expect("a port");
        file.servers = vec![nowhere.to_string()];
        let config = file.parse(table);
        // The key would name the servers too.
        std::fs::remove_file(config.proxy_dir().join("credentials.pem")).expect("a key");
        let start = async || Proxies::start(config.clone()).ok();
        eventually("the start of the proxy", start).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_pair_with_a_witness_survives_the_loss_of_either_machine() {
    let mut deployment = Deployment::pair().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    let table = proxy(address, service().as_str(), "primary");
    deployment.launch_agent(APP, &table).await;
    let protocol = Set {
        wait_ms: None,
        timeout: BOUND,
    };
    let pace = Duration::from_millis(1);
    let mut writers = Writers::start(protocol, Follower::fixed(address), ["plain"], pace).resting();
    for loses_primary in [false, true] {
        deployment.has_acks(1).await;
        deployment.in_sync(&[1, 2]).await;
        writers.acknowledged(100, BOUND).await.expect("writes");
        let (primary, epoch) = deployment.primary().await;
        let lost = if loses_primary { primary } else { 3 - primary };
        let server = usize::try_from(lost - 1).expect("an index");
        deployment.drop_agent(lost);
        deployment.kill(lost);
        deployment.servers.stop(server).await;
        if loses_primary {
            let (_, next) = deployment.serves_after(epoch).await;
            let receipt = deployment.receipt(next).await;
            assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        }
        deployment.has_acks(0).await;
        let alone = writers.acknowledged(100, BOUND).await;
        alone.expect("writes without a replica");
        deployment.servers.start(server).await;
        deployment.start_store(lost);
        deployment.start_agent(lost).await;
    }
    deployment.has_acks(1).await;
    writers.acknowledged(100, BOUND).await.expect("writes");
    let (name, trace) = writers.stop().await.remove(0);
    for node in [1, 2] {
        let lost = Set::missing(deployment.address(node), &name, &trace.numbers()).await;
        assert_eq!(lost.expect("read back"), [].into(), "node {node}");
    }
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_proxy_without_servers_obeys_the_primary() {
    let mut deployment = Deployment::start().await;
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    deployment.has_acks(0).await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    let write = async || ask(address.port(), &["SET", "a", "1"]).await.ok();
    let table = proxy(address, service().as_str(), "primary");
    deployment.launch_agent(APP, &table).await;
    let primary = deployment.address(1).to_string();
    let has_route = |path: &std::path::Path| {
        let is_final = path.extension().is_some_and(|end| end == "json");
        is_final && std::fs::read_to_string(path).is_ok_and(|text| text.contains(&primary))
    };
    let is_saved = async || deployment.agent_files(APP, has_route).pop();
    eventually("the saved routes", is_saved).await;
    let _cut_off = deployment.cut_off_proxies(&table).await;
    eventually("a write by the saved route", write).await;

    deployment.policy(|policy| policy.mode = Mode::STRICT).await;
    deployment.has_acks(1).await;
    deployment.freeze(2);
    deployment.freeze(3);
    let early = tokio::time::timeout(Duration::from_secs(2), write()).await;
    assert_eq!(early.ok().flatten(), None, "no replica has the write");
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    eventually("a write without replicas", write).await;
    deployment.thaw(2);
    deployment.thaw(3);
    deployment.stop().await;
}
