//! A plain client on the local proxy of a node without instances.

use std::net::SocketAddr;
use std::time::Duration;

use tenure_core::Note;
use testkit::failover::follower::Follower;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::redis::link;
use testkit::redis::writer::Set;
use testkit::site::config::proxy;

use super::site::{Site, eventually, service};

const BOUND: Duration = Duration::from_secs(30);
/// The node of the application.
const APP: u64 = 4;

impl Site {
    /// Starts a proxy to the primary at `address`, and one to a replica at a Unix socket.
    async fn start_proxies(&mut self, address: SocketAddr) {
        let socket = self.folder.path().join("replica.sock");
        let tables = proxy(address, service().as_str(), "primary")
            + &proxy(socket.display(), service().as_str(), "replica");
        let config = self.agent_config(APP).parse(&tables);
        self.launch_agent(APP, config).await;
    }

    /// Waits until the Unix socket leads to an instance with this role.
    async fn socket_leads_to(&self, role: &str) {
        let url = format!("unix://{}/replica.sock", self.folder.path().display());
        let client = redis::Client::open(url).expect("a path");
        eventually(role, async || {
            let mut connection = client.get_multiplexed_async_connection().await.ok()?;
            let info: String = redis::cmd("INFO").query_async(&mut connection).await.ok()?;
            info.contains(role).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_plain_client_sees_no_refusal_and_loses_nothing() {
    let mut site = Site::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    site.start_proxies(address).await;
    let (wait_ms, timeout, pace) = (None, BOUND, Duration::from_millis(1));
    let protocol = Set { wait_ms, timeout };
    let mut writers = Writers::start(protocol, Follower::fixed(address), ["plain"], pace).resting();
    writers.acknowledged(100, BOUND).await.expect("writes");
    for fault in ["switched", "killed", "stopped"] {
        let (old, epoch) = site.primary().await;
        site.whole().await;
        match fault {
            "killed" => site.kill(old),
            "stopped" => site.freeze(old),
            _ => {
                let admin = site.client.admin();
                admin
                    .switchover(&service(), None, Note::default())
                    .await
                    .expect("moved");
            }
        }
        site.serves_after(epoch).await;
        writers.acknowledged(100, BOUND).await.expect(fault);
        site.start_store(old);
    }
    let (name, trace) = writers.stop().await.remove(0);
    assert_eq!(trace.refused, []);
    let lost = Set::missing(address, &name, &trace.numbers()).await;
    assert_eq!(lost.expect("read back"), [].into());
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_proxy_serves_without_servers_and_reads_outlive_the_replicas() {
    let mut site = Site::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    site.start_proxies(address).await;
    site.socket_leads_to("role:slave").await;
    let mut open = eventually("a connection", async || link::patient(address).await.ok()).await;
    site.servers.stop_all().await;
    // Redis answers after two leases.
    let waited = redis::cmd("BLPOP")
        .arg("nothing")
        .arg(2)
        .exec_async(&mut open)
        .await;
    waited.expect("the connection stays");

    site.stop_agent(APP).await;
    site.start_proxies(address).await;
    let write = async || link::ask::<String>(address, &["SET", "a", "1"]).await.ok();
    eventually("a write by the saved route", write).await;
    site.socket_leads_to("role:slave").await;

    site.servers.start_all().await;
    site.kill(2);
    site.kill(3);
    site.socket_leads_to("role:master").await;
    site.stop().await;
}
