//! Outages that end without an operator, or with one order.

use std::fs::DirEntry;
use std::time::Instant;

use mysql_async::Row;
use tenure_core::failover::store::{ReplicaKind, StoreRequest};
use tenure_core::records::{Completeness, Mode};
use testkit::failover::moment::Moment;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use testkit::store::Store as _;
use testkit::wait::Wait;

use super::deployment::{ALL, Deployment, Load, Plan, WAIT, eventually};
use super::sessions::{Session, allow_stalls};
use crate::stores::deployment::Kind as _;

fn relay_bytes(deployment: &Deployment, node: u64) -> u64 {
    let files = std::fs::read_dir(deployment.stores[&node].files.data()).expect("a directory");
    files
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().contains("relay"))
        .filter_map(|entry| Some(entry.metadata().ok()?.len()))
        .sum()
}

/// Left alone, MySQL's applier waits for 60 s before it gives such a transaction up.
pub async fn half_a_transaction_does_not_hold_up_a_promotion(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    deployment
        .tell(
            1,
            &["CREATE TABLE app.big (id INT PRIMARY KEY, v MEDIUMTEXT)"],
        )
        .await;
    let address = deployment.address(1);
    let writer = tokio::spawn(async move {
        let rows = Vec::from_iter((0..300).map(|id| format!("({id}, REPEAT('x', 100000))")));
        let insert = format!("INSERT INTO app.big VALUES {}", rows.join(","));
        link::tell(
            address,
            OPERATOR,
            &["SET SESSION binlog_format = ROW", &insert],
        )
        .await
    });
    let has_begun = async || (relay_bytes(&deployment, 2) > 1_000_000).then_some(());
    eventually("the transaction begins to arrive", has_begun).await;
    deployment.kill(1);
    let is_open = async || {
        for node in [2, 3] {
            let closed = link::ask::<u64>(deployment.address(node), OPERATOR, "SELECT @@read_only");
            if closed.await.is_ok_and(|rows| rows == [0]) {
                return Some(node);
            }
        }
        None
    };
    let new = Wait::seconds(30)
        .eventually("a replica is promoted", is_open)
        .await;
    deployment
        .shows(new, "SELECT COUNT(*) % 300 FROM app.big", "0")
        .await;
    writer.abort();
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_memory_table_at_a_restarted_replica_causes_no_copy() {
    let mut deployment = Deployment::start().await;
    let count = "SELECT COUNT(*) FROM app.m";
    deployment
        .tell(1, &["CREATE TABLE app.m (id INT) ENGINE = MEMORY"])
        .await;
    deployment.shows(3, count, "0").await;
    let data = deployment.data_of(3);
    deployment.restart_store(3);
    deployment.shows(3, count, "0").await;
    deployment.tell(1, &["INSERT INTO app.m VALUES (1)"]).await;
    deployment.shows(3, "SELECT MAX(id) FROM app.m", "1").await;
    deployment.whole().await;
    assert_eq!(deployment.data_of(3), data);
    deployment.stop().await;
}

impl Deployment {
    /// Starts all agents and servers after an outage. Returns the ground of the next primary.
    async fn recovers(&mut self) -> Completeness {
        let before = self.assignment().await;
        self.restart_agents(&ALL).await;
        for node in ALL {
            self.start_store(node);
        }
        for node in ALL {
            self.store(node)
                .wait_until_up(WAIT)
                .await
                .expect("it answers");
        }
        let returned = Instant::now();
        let is_chosen =
            async || Some(self.assignment().await.epoch).filter(|now| *now > before.epoch);
        let epoch = self.until("the choice of a primary", is_chosen).await;
        println!(
            "chosen {:.2?} after the last server's return",
            returned.elapsed()
        );
        let account = self.receipt(epoch).await.account;
        let old = before.primary.expect("it had a primary").node;
        let mut replicas = account.considered.iter().filter(|row| row.node != old);
        assert!(
            replicas.all(|row| row.restarted || row.position.offset().is_none()),
            "a restarted replica has kept its identity: {account:?}"
        );
        self.whole().await;
        account.completeness
    }

    /// Kills all agents and servers under load. Returns the ground of the next primary.
    async fn survives_a_kill_of_all(mut self) -> Completeness {
        let load = self.busy().await;
        ALL.into_iter().for_each(|node| self.drop_agent(node));
        ALL.into_iter().for_each(|node| self.kill(node));
        let ground = self.recovers().await;
        load.acknowledged(200).await;
        self.finish(load).await;
        ground
    }

    /// Waits until the log counts on this many acknowledgements.
    pub async fn counts_on(&self, acks: u32) {
        let is_in_force = async || (self.assignment().await.acks == acks).then_some(());
        self.until(&format!("{acks} acknowledgements in force"), is_in_force)
            .await;
    }

    fn lose_machine(&mut self, node: u64) {
        self.drop_agent(node);
        self.kill(node);
    }

    /// Starts a machine of the pair, and waits until it protects the other.
    async fn rejoin_pair(&mut self, node: u64, load: &Load) {
        self.start_store(node);
        self.start_agent(node).await;
        self.in_sync(&[1, 2]).await;
        self.counts_on(1).await;
        self.guarded().await;
        load.acknowledged(100).await;
    }
}

/// The agent has corrected `sync_binlog`, so the configuration file does not count.
pub async fn after_a_kill_of_all_a_primary_that_syncs_each_commit_goes_on(dialect: Dialect) {
    let plan = Plan {
        dialect,
        ..Plan::with("sync-binlog = 0")
    };
    let deployment = Deployment::of(plan.production_timing()).await;
    deployment.shows(1, "SELECT @@sync_binlog", "1").await;
    assert_eq!(
        deployment.survives_a_kill_of_all().await,
        Completeness::Kept
    );
}

/// A kill loses nothing here, but a power cut would have, and the agent cannot tell them apart.
pub async fn after_a_kill_of_all_the_best_survivor_replaces_a_primary_that_does_not_sync(
    dialect: Dialect,
) {
    let plan = Plan {
        dialect,
        ..Plan::with("innodb-flush-log-at-trx-commit = 2")
    };
    let deployment = Deployment::of(plan.production_timing()).await;
    let best = Completeness::BestSurvivor {
        has_all_that_survived: true,
    };
    assert_eq!(deployment.survives_a_kill_of_all().await, best);
}

pub async fn after_an_orderly_restart_of_all_the_primary_goes_on(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let mut before = deployment.busy().await;
    before.rest().await;
    ALL.into_iter().for_each(|node| deployment.drop_agent(node));
    for store in deployment.stores.values() {
        store.terminate().expect("told to stop");
    }
    for store in deployment.stores.values() {
        eventually("the server's exit", async || store.check().err()).await;
    }
    assert_eq!(deployment.recovers().await, Completeness::Kept);
    let after = deployment.busy().await;
    deployment.nothing_lost(before).await;
    deployment.finish(after).await;
}

/// The deployment's server is the witness.
pub async fn a_synchronous_pair_survives_the_loss_of_either_machine(dialect: Dialect) {
    let mut deployment = Deployment::unattended(Plan::on(dialect).production_timing()).await;
    deployment.stores.remove(&3);
    deployment
        .policy(|policy| (policy.mode, policy.replicas) = (Mode::SYNCHRONOUS, 1))
        .await;
    deployment.restart_agents(&[1, 2]).await;
    deployment.choose_first().await;
    deployment.counts_on(1).await;
    deployment.stores[&1].admit_writers().await;
    let load = deployment.busy().await;

    let (began, before) = (Moment::now(), deployment.primary().await);
    deployment.lose_machine(2);
    deployment.counts_on(0).await;
    load.acknowledged(200).await;
    deployment.rejoin_pair(2, &load).await;
    assert_eq!(deployment.primary().await, before);
    assert_eq!(load.refused_since(began), 0, "the primary stayed open");

    deployment.lose_machine(1);
    let (successor, epoch) = deployment.serves_after(before.1).await;
    let ground = deployment.receipt(epoch).await.account.completeness;
    assert!(successor == 2 && ground.is_lossless(), "{ground:?}");
    load.acknowledged(200).await;
    deployment.rejoin_pair(1, &load).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_successor_that_cannot_apply_its_relay_log_gives_way_to_the_next() {
    let mut deployment = Deployment::of(Plan::with("slave-parallel-threads = 0")).await;
    deployment
        .tell(1, &["CREATE TABLE app.t (id INT PRIMARY KEY)"])
        .await;
    allow_stalls(&mut deployment).await;
    let mut locks = Vec::new();
    for replica in [2, 3] {
        locks.push(Session::stall_applier(deployment.address(replica)).await);
    }
    let writes = [
        "INSERT INTO app.writes (writer, number) VALUES ('stalls', 1)",
        "INSERT INTO app.t VALUES (2)",
    ];
    deployment.tell(1, &writes).await;
    // Otherwise one replica could be ahead by a test write, and be the only one with a proof.
    let pause = Session::open(deployment.address(1), OPERATOR).await;
    pause.tell("FLUSH TABLES WITH READ LOCK").await;
    for replica in [2, 3] {
        let has_all = async || deployment.has_received_all(replica, 1).await.then_some(());
        deployment.until("the replica has all", has_all).await;
    }
    deployment.kill(1);
    let is_chosen = async || {
        let assignment = deployment.assignment().await;
        let chosen = assignment.primary?.node.0;
        (chosen != 1).then_some((chosen, assignment.epoch))
    };
    let (first, epoch) = deployment.until("a first choice", is_chosen).await;
    // The agent may disconnect this session too.
    let drift = [
        "SET SESSION sql_log_bin = 0",
        "INSERT IGNORE INTO app.t VALUES (2)",
    ];
    let insert = async || {
        link::tell(deployment.address(first), OPERATOR, &drift)
            .await
            .ok()
    };
    eventually("the row is in the way", insert).await;
    drop(locks);
    let (second, epoch) = deployment.serves_after(epoch).await;
    let ground = deployment.receipt(epoch).await.account.completeness;
    assert!(second != first && ground.is_lossless(), "{ground:?}");
    deployment
        .shows(second, "SELECT COUNT(*) FROM app.t", "1")
        .await;
    deployment.stop().await;
}

pub async fn a_replica_that_looks_healthy_is_rebuilt_on_an_order(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let (primary, epoch) = deployment.primary().await;
    let unlogged = [
        "SET SESSION sql_log_bin = 0",
        "CREATE TABLE app.unlogged (id INT PRIMARY KEY)",
    ];
    deployment.tell(primary, &unlogged).await;
    deployment.drop_agent(3);
    let start = deployment.stores[&3].files.wanted();
    let settings = format!(
        "on_diverged = 'block'\nstart = ['touch', '{}']",
        start.display()
    );
    let mut driver = deployment.bare_driver(3, &settings);
    driver.set_maintenance(tenure_core::failover::store::Maintenance::Off);
    deployment
        .act(&mut driver, &StoreRequest::Rebuild(epoch))
        .await;
    deployment
        .act(
            &mut driver,
            &deployment.following_as(ReplicaKind::Reader, primary, epoch),
        )
        .await;
    deployment
        .shows(3, "SELECT COUNT(*) FROM app.unlogged", "0")
        .await;
    drop(driver);
    deployment.stop().await;
}

/// A server whose records name a relay log that it cannot open refuses to replicate. That happens
/// after a change of the host name, and after a crash of MySQL just after its promotion, which has
/// deleted the files but not yet the records.
pub async fn a_replica_that_cannot_open_its_relay_log_gets_a_new_one(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let load = deployment.busy().await;
    let data = deployment.data_of(2);
    deployment.kill(2);
    let files = std::fs::read_dir(deployment.stores[&2].files.data()).expect("a directory");
    let is_relay_log =
        |entry: &DirEntry| entry.file_name().to_string_lossy().contains("relay-bin.0");
    for file in files.flatten().filter(is_relay_log) {
        std::fs::remove_file(file.path()).expect("removed");
    }
    load.acknowledged(50).await;
    deployment.start_store(2);
    deployment.whole().await;
    assert_eq!(deployment.data_of(2), data, "it needed no copy");

    // A reset of the replication would also end a delay.
    let (delay, applies) = match dialect {
        Dialect::MariaDb => ("CHANGE MASTER TO MASTER_DELAY = 1", "Slave_SQL_Running"),
        Dialect::MySql => (
            "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 1",
            "Replica_SQL_Running",
        ),
    };
    deployment.stop_agent(3).await;
    let statements = ["STOP REPLICA", delay, "FLUSH LOCAL ENGINE LOGS"];
    deployment.tell(3, &statements).await;
    deployment.kill(3);
    let config = deployment.stores[&3].files.config();
    let text = std::fs::read_to_string(&config).expect("a file");
    let renamed = text.replacen("[mysqld]", "[mysqld]\nrelay-log = renamed", 1);
    std::fs::write(config, renamed).expect("written");
    deployment.start_store(3);
    deployment.start_agent(3).await;
    let delay_once_applying = async || {
        let status = link::ask::<Row>(deployment.address(3), OPERATOR, "SHOW REPLICA STATUS");
        let status = status.await.ok()?.pop()?;
        (status.get::<String, _>(applies)? == "Yes").then(|| status.get::<u64, _>("SQL_Delay"))
    };
    let delay = deployment.until("db-3 applies", delay_once_applying).await;
    assert_eq!(delay, Some(1));
    deployment.finish(load).await;
}
