//! Outages that end without an operator, or with one order.

use std::fs::DirEntry;

use mysql_async::Row;
use tenure_core::store::StoreRequest;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use testkit::wait::Wait;

use super::deployment::{ALL, Deployment, Plan, eventually};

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

pub async fn a_restart_of_all_servers_needs_no_operator(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan {
        dialect,
        ..Plan::with("sync-binlog = 0")
    })
    .await;
    deployment.shows(1, "SELECT @@sync_binlog", "1").await;
    let mut load = deployment.busy().await;
    load.rest().await;
    let (_, epoch) = deployment.primary().await;
    for node in [3, 2, 1] {
        deployment.kill(node);
    }
    for node in ALL {
        deployment.start_store(node);
    }
    deployment.serves_after(epoch).await;
    deployment.whole().await;
    deployment.finish(load).await;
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
    driver.set_maintenance(tenure_core::store::Maintenance::Off);
    deployment
        .act(&mut driver, &StoreRequest::Rebuild(epoch))
        .await;
    deployment
        .act(&mut driver, &deployment.following(primary, epoch))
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
