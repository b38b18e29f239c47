//! Data that MySQL's replication or its clone plug-in would leave out, although the GTIDs say that
//! a replica is complete.

use testkit::mariadb::dialect::Dialect;

use super::deployment::Deployment;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn a_table_that_a_clone_would_leave_empty_blocks_the_copy() {
    let mut deployment = Deployment::of_store(Dialect::MySql).await;
    deployment.kill(3);
    let table = [
        "CREATE TABLE app.old (id INT) ENGINE = MyISAM",
        "INSERT INTO app.old VALUES (1), (2)",
    ];
    deployment.tell(1, &table).await;
    deployment.purge(1).await;
    deployment.start_store(3);
    deployment.names(3, "app.old (MyISAM)").await;
    deployment.switchover_refused(3).await;

    deployment
        .tell(1, &["ALTER TABLE app.old ENGINE = InnoDB"])
        .await;
    deployment
        .shows(3, "SELECT COUNT(*) FROM app.old", "2")
        .await;
    deployment.whole().await;
    deployment.stop().await;
}

/// The unlogged change stands for the rows that a statement had changed when the server died.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn half_a_statement_of_a_primary_that_has_died_is_found() {
    let mut deployment = Deployment::of_store(Dialect::MariaDb).await;
    let table = [
        "CREATE TABLE app.old (n INT) ENGINE = MyISAM",
        "INSERT INTO app.old VALUES (0), (0)",
        "SET SESSION sql_log_bin = 0",
        "UPDATE app.old SET n = 1 LIMIT 1",
    ];
    deployment.tell(1, &table).await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    deployment.serves_after(epoch).await;
    deployment.start_store(1);
    deployment.named("in the rows of app.old").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn replicas_that_lack_a_dump_cannot_take_over_and_are_copied_only_after_it() {
    let deployment = Deployment::of_store(Dialect::MySql).await;
    let first_half = [
        "SET SESSION sql_log_bin = 0",
        "SET GLOBAL gtid_purged = '+aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-70'",
        "CREATE TABLE app.imported (id INT PRIMARY KEY)",
        "INSERT INTO app.imported VALUES (1)",
    ];
    deployment.tell(1, &first_half).await;
    for replica in [2, 3] {
        deployment.names(replica, "in no binary log").await;
    }
    deployment.switchover_refused(2).await;

    // After a broken link, the replica learns that it needs a copy. One that began now would lack
    // the second half.
    deployment
        .tell(2, &["STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"])
        .await;
    for replica in [2, 3] {
        deployment.names(replica, "Once the import has ended").await;
    }
    deployment.names(2, "fatal error 1236").await;
    deployment
        .tell(
            1,
            &[
                "SET SESSION sql_log_bin = 0",
                "INSERT INTO app.imported VALUES (2)",
            ],
        )
        .await;
    for replica in [2, 3] {
        deployment.tell(replica, &["STOP REPLICA"]).await;
        deployment
            .shows(replica, "SELECT COUNT(*) FROM app.imported", "2")
            .await;
    }
    deployment.whole().await;
    deployment.stop().await;
}
