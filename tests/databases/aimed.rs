//! Aimed faults on real stores. One replica always lags, and each second fault fires on an event of
//! the recovery from the first. Plain clients write through the proxies. No acknowledged write may
//! be lost, and no receipt may say otherwise. The service must come back by itself unless two
//! stores have crashed, and it must survive an orderly restart of all.
//!
//! `cargo xtask stress aimed` runs more rounds.
#![allow(
    clippy::print_stdout,
    reason = "the runner shows the rounds on a failure"
)]

mod faults;
mod oracle;
mod stores;

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::values::Epoch;
use tenure_dice::Dice;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::{NODES, processes::Deployment};
use testkit::failover::network::Host;
use testkit::failover::relay::{LinkFault, Links};
use testkit::failover::{follower::Follower, writers::Writers};
use testkit::mariadb::{dialect::Dialect, server::Mariadb};
use testkit::postgres::{config::Version, server::Postgres};
use testkit::redis::Redis;
use testkit::seeded::Seeded;
use testkit::shapes;
use testkit::wait::Wait;

use crate::stores::deployment::Plan;
use oracle::Oracle;
use stores::{Relayed, Target};

/// A full copy takes long on a busy machine.
const WAIT: Wait = Wait::seconds(180).every_ms(50);
/// The pause of each writer after an acknowledged write.
const PACE: Duration = Duration::from_millis(25);
/// After this many rounds, and at the end, all stores are restarted in order.
const RESTART_ALL_EVERY: u32 = 8;

/// A deployment under load, and what has happened to it.
struct Run<S> {
    deployment: Deployment<Relayed<S>>,
    links: Links,
    /// One writer at each node's proxy.
    writers: Vec<Writers>,
    dice: Dice,
    oracle: Oracle,
    /// The epoch in which a disk was replaced last.
    emptied_in: Option<Epoch>,
    counts: BTreeMap<String, u64>,
}

impl<S: Target> Run<S> {
    async fn start(plan: Plan, seed: u64) -> Self {
        let options = Options {
            log: shapes::LOG_FILTER,
            ..Options::servers(1).production_timing()
        };
        let cluster = Cluster::start(options).await.expect("a cluster");
        let links = Links::default();
        let stores = Relayed::<S>::start_all(plan, cluster.dir(), &links).await;
        let deployment = Deployment::start(cluster, &[Host::LOOPBACK; NODES], vec![stores], WAIT)
            .await
            .expect("a deployment");
        let service = deployment.service();
        let in_sync = WAIT.until("all instances in sync", async || {
            deployment.in_sync(&service).await
        });
        let (primary, epoch) = in_sync.await.expect("the first primary");
        deployment.nodes[primary].stores[0]
            .store
            .admit_writers()
            .await;
        let writer = |node: usize| {
            let proxy = Follower::fixed(deployment.nodes[node].stores[0].proxy);
            Writers::start(S::THROUGH_PROXY, proxy, [format!("w{node}")], PACE).resting()
        };
        Self {
            writers: (0..NODES).map(writer).collect(),
            deployment,
            links,
            dice: Dice::new(seed),
            oracle: Oracle::after(epoch),
            emptied_in: None,
            counts: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: impl Into<String>, times: u64) {
        *self.counts.entry(what.into()).or_default() += times;
    }

    fn acknowledged(&self) -> u64 {
        self.writers.iter().map(Writers::count).sum()
    }
}

async fn no_acknowledged_write_is_lost<S: Target>(plan: Plan, rounds_by_default: u32) {
    let seeded = Seeded::from_env(
        "TENURE_AIMED",
        rounds_by_default,
        "cargo xtask stress aimed",
    );
    let mut run = Run::<S>::start(plan, seeded.seed).await;
    let mut primary = run.recover().await;
    let mut aimed = 0;
    // Not every first fault leads to the event that the second one waits for.
    for round in 1..=4 * seeded.steps {
        print!("round {round}: ");
        aimed += u32::from(run.two_faults(primary).await);
        primary = run.recover().await;
        if aimed == seeded.steps {
            break;
        }
        if round % RESTART_ALL_EVERY == 0 {
            primary = run.restart_all_in_order().await;
        }
    }
    run.restart_all_in_order().await;
    run.check_all_writes().await;
    run.count("acknowledged writes", run.acknowledged());
    for (what, times) in &run.counts {
        println!("{times:7} {what}");
    }
    assert_eq!(aimed, seeded.steps, "too few second faults met their event");
    let logs: String = run
        .deployment
        .nodes
        .iter()
        .map(|node| node.agent.log())
        .collect();
    shapes::check_log(&logs).unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn on_redis() {
    no_acknowledged_write_is_lost::<Redis>(Plan::default(), 6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn on_mariadb() {
    no_acknowledged_write_is_lost::<Mariadb>(Plan::default(), 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn on_mysql() {
    no_acknowledged_write_is_lost::<Mariadb>(Plan::on(Dialect::MySql), 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn on_postgres() {
    no_acknowledged_write_is_lost::<Postgres>(Plan::default(), 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgresql-18"]
async fn on_postgres_18() {
    no_acknowledged_write_is_lost::<Postgres>(Plan::on_postgres(Version::V18), 3).await;
}

async fn a_dead_link_is_reopened<S: Target>(plan: Plan) {
    let mut run = Run::<S>::start(plan, 1).await;
    let primary = run.recover().await;
    let replica = (primary + 1) % NODES;
    {
        let link = &mut run.links.lock()[replica];
        link.connected_to = None;
        link.next_fault = Some(LinkFault::Silence);
    }
    let began = std::time::Instant::now();
    // By default, both stores would wait for a minute.
    let connected = async || run.links.lock()[replica].connected_to;
    let reopened = Wait::seconds(30).find(connected).await;
    reopened.expect("the replica connects again");
    println!("reopened after {:.1?}", began.elapsed());
    assert_eq!(run.recover().await, primary);
    run.check_all_writes().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_dead_link_of_redis_is_reopened() {
    a_dead_link_is_reopened::<Redis>(Plan::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_dead_link_of_mariadb_is_reopened() {
    a_dead_link_is_reopened::<Mariadb>(Plan::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_dead_link_of_postgres_is_reopened() {
    a_dead_link_is_reopened::<Postgres>(Plan::default()).await;
}
