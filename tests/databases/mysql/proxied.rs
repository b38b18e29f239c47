//! Pools of connections behind the local proxy, and behind HAProxy with the example configuration.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::{OptsBuilder, Pool, PoolOpts};
use testkit::deployment::config::proxy;
use testkit::failover::follower::Follower;
use testkit::failover::moment::Moment;
use testkit::failover::network::Host;
use testkit::failover::trace::Outcome;
use testkit::failover::writer::Protocol;
use testkit::failover::writers::Writers;
use testkit::mariadb::config::{SERVICE, WRITER};
use testkit::mariadb::link;
use testkit::mariadb::writer::Insert;
use testkit::store::Store as _;
use testkit::{Error, tools};

use super::deployment::{ALL, Deployment, Plan, WAIT, eventually};
use super::sessions::Session;

/// Borrows a connection for each write. The pool lives for the whole test, and nothing tells it of
/// a failover.
#[derive(Clone, Copy)]
struct Pooled(&'static Pool);

impl Protocol for Pooled {
    type Connection = ();
    const PAUSES_AFTER_UNKNOWN: bool = true;

    async fn connect(_: SocketAddr) -> Option<()> {
        Some(())
    }

    async fn write(self, (): &mut (), writer: &str, number: u64) -> Outcome {
        match self.0.get_conn().await {
            Ok(mut connection) => Insert.write(&mut connection, writer, number).await,
            Err(_) => Outcome::Unknown,
        }
    }

    async fn missing(
        address: SocketAddr,
        writer: &str,
        numbers: &[u64],
    ) -> Result<BTreeSet<u64>, Error> {
        Insert::missing(address, writer, numbers).await
    }
}

/// Starts two writers that share a pool.
fn pooled(name: &str, address: SocketAddr) -> Writers {
    let options = OptsBuilder::default()
        .ip_or_hostname(address.ip().to_string())
        .tcp_port(address.port())
        .user(Some(WRITER.name))
        .pass(Some(WRITER.password))
        .prefer_socket(false)
        .pool_opts(PoolOpts::default().with_reset_connection(false));
    let pool = Pooled(Box::leak(Box::new(Pool::new(options))));
    let names = [1, 2].map(|number| format!("{name}-{number}"));
    Writers::start(
        pool,
        Follower::fixed(address),
        names,
        Duration::from_millis(5),
    )
}

fn free() -> SocketAddr {
    Host::LOOPBACK.free_address().expect("a port")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd, haproxy"]
async fn pools_follow_the_primary_through_the_local_proxy_and_through_haproxy() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    let (local, primary, replicas) = (free(), free(), free());
    let mut example = include_str!("../../../docs/examples/haproxy.cfg")
        .replace("127.0.0.1:3306\n", &format!("{primary}\n"))
        .replace("127.0.0.1:3307\n", &format!("{replicas}\n"));
    for node in ALL {
        let (check, store) = (free(), deployment.address(node));
        let here = format!("{store} agent-port {0} port {0}", check.port());
        example = example.replace(
            &format!("10.0.0.{node}:3306 agent-port 7422 port 7422"),
            &here,
        );
        let mut tables = deployment.stores[&node].agent_config(SERVICE);
        tables += &format!("[agent_check]\nlisten = \"{check}\"\n");
        tables.extend((node == 1).then(|| proxy(local, SERVICE, "primary")));
        deployment.launch_agent(node, &tables).await;
    }
    deployment.serving().await;
    let file = deployment.directory.path().join("haproxy.cfg");
    std::fs::write(&file, example).expect("written");
    let arguments = ["-n", "100", "-f", &file.to_string_lossy()];
    let mut haproxy = tools::process("haproxy", &arguments, file.with_extension("log"));
    haproxy.start().expect("started");
    let read_only = eventually("a replica behind HAProxy", async || {
        haproxy.check().expect("HAProxy runs");
        link::ask::<u8>(replicas, WRITER, "SELECT @@read_only")
            .await
            .ok()
    });
    assert_eq!(read_only.await, [1]);

    let mut pools = [pooled("local", local), pooled("haproxy", primary)];
    all_write(&pools, "at first", Moment::now()).await;
    let idle = Session::open(deployment.address(1), WRITER).await;
    let reader = Session::open(deployment.address(3), WRITER).await;
    let before = Moment::now();
    let epoch = deployment.switchover(Some(2)).await.expect("moved");
    all_write(&pools, "switched", before).await;
    deployment.whole().await;
    idle.refused("DO 0").await;
    reader.tell("DO 0").await;

    let before = Moment::now();
    deployment.kill(2);
    deployment.serves_after(epoch).await;
    all_write(&pools, "killed", before).await;
    for pool in &mut pools {
        for (name, trace) in pool.stop().await {
            let lost = Pooled::missing(local, &name, &trace.numbers()).await;
            assert_eq!(lost.expect("read back"), [].into(), "{name}");
            assert!(
                name.starts_with("haproxy") || trace.refused.is_empty(),
                "{:?}",
                trace.refused
            );
        }
    }
    deployment.stop().await;
}

/// Waits for writes through each pool, and prints what the writers saw.
async fn all_write(pools: &[Writers], when: &str, since: Moment) {
    for pool in pools {
        pool.acknowledged(50, WAIT.bound).await.expect(when);
        for (name, trace) in pool.seen() {
            let gap = trace.longest_gap_ms(since, Moment::now());
            let (broken, refused) = (trace.unknown_since(since), trace.refusals_since(since));
            println!("{when}, {name}: gap {gap:.0} ms, {broken} broken, refused {refused:?}");
        }
    }
}
