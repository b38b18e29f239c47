//! A replica needs binary logs that its primary has purged.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Instant;

use mysql_async::Row;
use tenure_client::ReseedOptions;
use tenure_core::records::NodeRef;
use testkit::failover::moment::Moment;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{Deployment, Plan, name, rounds_of_copies, service};

/// The text before an estimate.
const ABOUT: &str = " of about ";
/// The size of the file that every server begins with, and which is copied with the rest.
const FIRST_FILE: u64 = 12 << 20;

/// The number of bytes that follows `before` in a message, such as "1.5 MiB".
fn size_after(said: &str, before: &str) -> f64 {
    let (_, rest) = said.split_once(before).expect(said);
    let (number, rest) = rest.split_once(' ').expect(said);
    let units = ["B", "KiB", "MiB", "GiB"];
    let power = units.iter().position(|unit| rest.starts_with(unit));
    number.parse::<f64>().expect(said) * f64::from(1 << (10 * power.expect(said)))
}

impl Deployment {
    /// Purges the primary's binary logs, even if a replica still needs them.
    pub async fn purge(&self, primary: u64) {
        let address = self.address(primary);
        let flush = ["FLUSH BINARY LOGS"];
        link::tell(address, OPERATOR, &flush)
            .await
            .expect("flushed");
        let logs = || async {
            let logs = link::ask::<Row>(address, OPERATOR, "SHOW BINARY LOGS").await;
            let logs = logs.expect("answers").into_iter();
            let names = logs.filter_map(|log| log.get::<String, _>(0));
            names.collect::<Vec<String>>()
        };
        let latest = logs().await.pop().expect("it has a log");
        let purge = format!("PURGE BINARY LOGS TO '{latest}'");
        self.until("no replica needs it any more", || async {
            let message = link::tell(address, OPERATOR, &[&purge]).await;
            message.expect("purged");
            (logs().await.len() == 1).then_some(())
        })
        .await;
    }

    /// The inode of a server's data directory.
    pub fn data_of(&self, node: u64) -> u64 {
        let data = self.stores[&node].files.data();
        // The directory is missing while it is being replaced.
        std::fs::metadata(data).map_or(0, |found| found.ino())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_that_needs_purged_logs_is_resynced_automatically() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    for _ in 0..rounds_of_copies() {
        let (primary, epoch) = deployment.primary().await;
        let late = primary % 3 + 1;
        let data = deployment.data_of(late);
        let before = Moment::now();
        deployment.kill(late);
        deployment.left_out(late).await;
        load.acknowledged(300).await;
        deployment.purge(primary).await;
        load.acknowledged(100).await;
        deployment.start_store(late);
        let said = deployment
            .until("the copy is reported", || async {
                let said = deployment.remark(late).await;
                (said.contains("copying all data from") && said.contains(ABOUT)).then_some(said)
            })
            .await;
        println!("{said}");
        assert!(size_after(&said, ABOUT) > FIRST_FILE as f64, "{said}");
        deployment.whole().await;
        assert_ne!(deployment.data_of(late), data, "its data is a copy");
        assert_eq!(deployment.primary().await, (primary, epoch));
        assert_eq!(load.unknown_since(before), 0, "no commit fails");
    }
    deployment.finish(load).await;
}

/// A slow machine only lowers the bytes at each moment, so it cannot fail this. MySQL's plug-in
/// keeps its own limit, and only on average.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_copy_keeps_its_rate_limit_and_shows_its_progress() {
    let (dialect, mib) = (Dialect::MariaDb, 1);
    let agent = format!("copy_mib_per_second = {mib}");
    let mut deployment = Deployment::of(Plan {
        agent,
        ..Plan::on(dialect)
    })
    .await;
    deployment.kill(3);
    deployment
        .tell(1, &["CREATE TABLE app.late (id INT PRIMARY KEY)"])
        .await;
    deployment.purge(1).await;
    let began = Instant::now();
    deployment.start_store(3);
    let limit = f64::from(mib << 20);
    let is_well_under_way = || async {
        let said = deployment.remark(3).await;
        let figures = &said[said.find("is copying all data from")?..];
        let done = size_after(figures, "(");
        // The first chunk comes before the first pause.
        assert!(
            done <= limit * (began.elapsed().as_secs_f64() + 1.0),
            "{said}"
        );
        (done >= 6.0 * limit && figures.contains(" left)")).then(|| figures.to_owned())
    };
    let said = deployment
        .until("a part has arrived", is_well_under_way)
        .await;
    println!("{said}");
    assert!(size_after(&said, ABOUT) > FIRST_FILE as f64, "{said}");
    assert!(size_after(&said, "; ") <= 1.25 * limit, "{said}");
    deployment.whole().await;
    deployment.stop().await;
}

/// At its limit, the copy would outlast the test's timeout.
pub async fn a_copy_loses_its_rate_limit_once_commits_wait_for_it(dialect: Dialect) {
    let agent = "copy_mib_per_second = 1".to_owned();
    let mut deployment = Deployment::of(Plan {
        agent,
        ..Plan::on(dialect)
    })
    .await;
    deployment.kill(3);
    let table = "CREATE TABLE app.late (id INT PRIMARY KEY AUTO_INCREMENT, text LONGTEXT)";
    let row = "INSERT INTO app.late (text) VALUES (REPEAT('x', 8000000))";
    deployment.tell(1, &[table]).await;
    deployment.tell(1, &[row; 40]).await;
    deployment.purge(1).await;
    deployment.start_store(3);
    let is_copying = || async {
        let said = deployment.remark(3).await;
        said.contains("is copying all data from").then_some(())
    };
    deployment.until("the copy", is_copying).await;
    deployment.kill(2);
    deployment
        .shows(3, "SELECT COUNT(*) FROM app.late", "40")
        .await;
    deployment.stop().await;
}

/// MySQL counts such logs as purged, so its replica is copied without an operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_whose_logs_were_deleted_by_hand_says_so_and_can_be_reseeded() {
    let mut deployment = Deployment::with_production_timing().await;
    // An empty replica would be copied anyway.
    let early = "CREATE TABLE app.early (id INT PRIMARY KEY)";
    deployment.tell(1, &[early]).await;
    deployment
        .shows(3, "SELECT COUNT(*) FROM app.early", "0")
        .await;
    deployment.kill(3);
    let late = [
        "CREATE TABLE app.late (id INT PRIMARY KEY)",
        "FLUSH BINARY LOGS",
        "FLUSH BINARY LOGS",
    ];
    deployment.tell(1, &late).await;
    let primary = deployment.address(1);
    let logs = link::ask::<Row>(primary, OPERATOR, "SHOW BINARY LOGS").await;
    let base = link::ask::<String>(primary, OPERATOR, "SELECT @@log_bin_basename").await;
    let base = PathBuf::from(base.expect("answers").remove(0));
    for log in logs.expect("answers").iter().rev().skip(1) {
        let file: String = log.get(0).expect("a name");
        std::fs::remove_file(base.with_file_name(file)).expect("removed");
    }
    deployment.start_store(3);
    deployment.names(3, "service reseed").await;

    deployment.left_out(3).await;
    // The replica meets the lock only if it tries again before its own agent stops the link.
    let is_locked_out = || async {
        let status = link::ask::<Row>(deployment.address(3), OPERATOR, "SHOW REPLICA STATUS");
        let status = status.await.ok()?.pop()?;
        let error: String = status.get("Last_IO_Error")?;
        let receiver: String = status.get("Slave_IO_Running")?;
        let said = deployment.remark(3).await;
        let has_ended = error.contains("locked") || receiver == "No";
        (has_ended && said.contains("service reseed")).then_some(said)
    };
    let said = deployment.until("the cause outlasts the lock", is_locked_out);
    println!("{}", said.await);

    let only = ReseedOptions::default().with_only(Some(NodeRef::Name(name(3))));
    let (ops, from) = (deployment.client.ops(), NodeRef::Name(name(1)));
    let ordered = ops.reseed(service().as_str(), &from, only).await;
    ordered.expect("ordered");
    deployment
        .shows(3, "SELECT COUNT(*) FROM app.late", "0")
        .await;
    deployment.whole().await;
    deployment.stop().await;
}
