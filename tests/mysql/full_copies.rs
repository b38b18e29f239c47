//! Data that MySQL's replication or its clone plug-in would leave out, although the GTIDs say that a replica is complete.

use testkit::mariadb::dialect::Dialect;

use super::site::Site;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn a_table_that_a_clone_would_leave_empty_blocks_the_copy() {
    let mut site = Site::of_store(Dialect::MySql).await;
    site.kill(3);
    let table = [
        "CREATE TABLE app.old (id INT) ENGINE = MyISAM",
        "INSERT INTO app.old VALUES (1), (2)",
    ];
    site.tell(1, &table).await;
    site.purge(1).await;
    site.start_store(3);
    site.names(3, "app.old (MyISAM)").await;
    site.switchover_refused(3).await;

    site.tell(1, &["ALTER TABLE app.old ENGINE = InnoDB"]).await;
    site.shows(3, "SELECT COUNT(*) FROM app.old", "2").await;
    site.whole().await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn replicas_that_lack_a_dump_cannot_take_over_and_are_copied_only_after_it() {
    let site = Site::of_store(Dialect::MySql).await;
    let first_half = [
        "SET SESSION sql_log_bin = 0",
        "SET GLOBAL gtid_purged = '+aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-70'",
        "CREATE TABLE app.imported (id INT PRIMARY KEY)",
        "INSERT INTO app.imported VALUES (1)",
    ];
    site.tell(1, &first_half).await;
    for replica in [2, 3] {
        site.names(replica, "in no binary log").await;
    }
    site.switchover_refused(2).await;

    // After a broken link, the replica learns that it needs a copy. One that began now would lack the second half.
    site.tell(2, &["STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"])
        .await;
    site.names(2, "once the import has ended").await;
    site.tell(
        1,
        &[
            "SET SESSION sql_log_bin = 0",
            "INSERT INTO app.imported VALUES (2)",
        ],
    )
    .await;
    for replica in [2, 3] {
        site.tell(replica, &["STOP REPLICA"]).await;
        site.shows(replica, "SELECT COUNT(*) FROM app.imported", "2")
            .await;
    }
    site.whole().await;
    site.stop().await;
}
