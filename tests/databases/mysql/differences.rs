//! GTID sets that differ, and work of others that is in the way. Nothing is lost, and nothing is
//! copied on a guess.

use tenure_core::records::{Lifecycle, NodeRef};
use tenure_core::values::{NodeId, Note};
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, Plan, rounds};
use super::sessions::Session;
use super::setup::shown;

impl Deployment {
    pub async fn set_lifecycle(&self, node: u64, to: Lifecycle) {
        let (admin, node) = (self.client.admin(), NodeId(node));
        let nodes =
            testkit::deployment::operator::resolve(&self.client, &super::deployment::service())
                .await
                .expect("the service")
                .nodes;
        let modified = nodes
            .iter()
            .find(|record| record.id == node)
            .expect("the node")
            .modified;
        let done = admin.set_lifecycle(NodeRef::Id(node), modified, to, Note::default());
        done.await.expect("the step is allowed");
    }

    /// Whether an agent has begun to delete anything, since the set-up of the empty servers.
    fn has_destroyed(&self, node: u64) -> bool {
        let journals = self.agent_files(node, |path| {
            path.extension()
                .is_some_and(|extension| extension == "journal")
        });
        journals.iter().any(|path| {
            std::fs::read_to_string(path)
                .expect("a journal")
                .contains("\"replacing ")
        })
    }
}

pub async fn a_primary_whose_gtids_are_reset_is_replaced_and_copied(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let mut load = deployment.busy().await;
    load.rest().await;
    let (primary, epoch) = deployment.primary().await;
    deployment
        .provoke(primary, deployment.reset_master().await)
        .await;
    deployment.serves_after(epoch).await;
    let after = deployment.busy().await;
    deployment.whole().await;
    assert_eq!(
        ALL.map(|node| deployment.has_destroyed(node)),
        ALL.map(|node| node == primary)
    );
    deployment.nothing_lost(load).await;
    deployment.finish(after).await;
}

/// The links break between the arrival of a commit and its acknowledgement.
pub async fn broken_links_cause_no_copy(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    let (load, before) = (deployment.busy().await, deployment.primary().await);
    for _ in 0..rounds(2) {
        deployment.freeze(2);
        deployment.freeze(3);
        let waits = "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE STATE LIKE '%semi-sync ACK%'";
        deployment.shows(1, waits, "1").await;
        deployment.end_dumps(1).await;
        deployment.thaw(2);
        deployment.thaw(3);
        load.acknowledged(20).await;
        let dumps =
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        deployment.shows(1, dumps, "2").await;
    }
    assert_eq!(
        (
            ALL.map(|node| deployment.has_destroyed(node)),
            deployment.primary().await
        ),
        ([false; 3], before)
    );
    deployment.finish(load).await;
}

pub async fn a_failover_waits_for_no_backup_and_no_long_statement(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let (load, (primary, epoch)) = (deployment.busy().await, deployment.primary().await);
    let slow = "INSERT INTO app.writes (writer, number) VALUES ('slow', SLEEP(IF(@@global.server_id = 3, 600, 0)))";
    deployment
        .tell(primary, &["SET SESSION binlog_format = STATEMENT", slow])
        .await;
    deployment
        .shows(
            3,
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'INSERT%slow%'",
            "1",
        )
        .await;
    let backup = Session::open(deployment.address(2), OPERATOR).await;
    let lock = match dialect {
        Dialect::MariaDb => "BACKUP STAGE START",
        Dialect::MySql => "LOCK INSTANCE FOR BACKUP",
    };
    backup.tell(lock).await;
    // Node 3 may have received a commit more than node 2. Then it would have to apply its statement
    // first.
    let mut load = load;
    load.rest().await;
    let probe = Session::open(deployment.address(primary), OPERATOR).await;
    probe.tell("BEGIN").await;
    probe
        .tell("SELECT id FROM tenure.progress FOR UPDATE")
        .await;
    let written = link::ask::<String>(
        deployment.address(primary),
        OPERATOR,
        "SELECT written FROM tenure.progress WHERE id = 1",
    )
    .await;
    deployment
        .shows(
            2,
            "SELECT written FROM tenure.progress WHERE id = 1",
            &written.expect("it answers")[0],
        )
        .await;
    deployment.kill(primary);
    let receipt = deployment.receipt(epoch.next()).await;
    assert_eq!(receipt.to.node.0, 2, "{receipt:?}");
    deployment.serves_after(epoch).await;
    let after = deployment.load().await;
    after.acknowledged(20).await;
    deployment.nothing_lost(load).await;
    deployment.nothing_lost(after).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn in_maintenance_a_stopped_replica_stays_stopped() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    deployment.set_lifecycle(3, Lifecycle::Maintenance).await;
    deployment.outlast_leases(&load, 1).await;
    deployment
        .tell(3, &["STOP REPLICA", "SET GLOBAL sync_binlog = 0"])
        .await;
    deployment.outlast_leases(&load, 2).await;
    deployment.restart_agents(&[3]).await;
    deployment.outlast_leases(&load, 2).await;
    assert_eq!(
        shown(&deployment, 3, "VARIABLES LIKE 'sync_binlog'").await,
        "0"
    );
    deployment.names(3, "is down").await;
    // The fence stays.
    deployment.provoke(3, "SET GLOBAL read_only = 0").await;
    deployment.shows(3, "SELECT @@read_only", "1").await;
    deployment.set_lifecycle(3, Lifecycle::Active).await;
    deployment.whole().await;
    deployment.finish(load).await;
}

pub async fn the_servers_defaults_for_sessions_do_not_reach_the_agent(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let mode = match dialect {
        Dialect::MariaDb => "ORACLE,NO_BACKSLASH_ESCAPES,EMPTY_STRING_IS_NULL",
        Dialect::MySql => "ANSI,NO_BACKSLASH_ESCAPES",
    };
    let odd =
        format!("SET GLOBAL completion_type = 'CHAIN', sql_safe_updates = 1, sql_mode = '{mode}'");
    for node in [2, 3] {
        deployment.tell(node, &[&odd]).await;
    }
    deployment.restart_agents(&[2, 3]).await;
    deployment.whole().await;
    deployment.guarded().await;
    let (primary, epoch) = deployment.primary().await;
    deployment.kill(primary);
    deployment.serves_after(epoch).await;
    let load = deployment.load().await;
    load.acknowledged(20).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

/// A row event stops a replica if it inserts a row that is there, or deletes one that is not. So
/// the agent's tables must have the primary's rows after a rejoin, even if the new primary repeats
/// what the old one wrote last.
async fn survives_the_repetition_of(errant: &str, dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let old_epoch = "INSERT INTO tenure.epochs (epoch, began, gtids) VALUES (0, 0, '')";
    deployment.tell(1, &[old_epoch]).await;
    let oldest = "SELECT MIN(epoch) FROM tenure.epochs";
    deployment.shows(3, oldest, "0").await;
    let load = deployment.busy().await;

    deployment.drop_agent(3);
    let as_rows = "SET SESSION binlog_format = ROW";
    let alone = [
        "STOP REPLICA",
        "SET GLOBAL read_only = 0",
        as_rows,
        errant,
        "SET GLOBAL read_only = 1",
    ];
    deployment.tell(3, &alone).await;
    let marker = "INSERT INTO app.writes (writer, number) VALUES ('after', 1)";
    deployment.tell(1, &[as_rows, errant, marker]).await;
    deployment.start_agent(3).await;

    let markers = "SELECT COUNT(*) FROM app.writes WHERE writer = 'after'";
    deployment.shows(3, markers, "1").await;
    deployment.finish(load).await;
}

pub async fn an_errant_deletion_of_the_agents_rows_stops_no_replica(dialect: Dialect) {
    survives_the_repetition_of("DELETE FROM tenure.epochs WHERE epoch < 1", dialect).await;
}

/// The agent inserts this row when it first releases commits whose acknowledgements were lost.
pub async fn an_errant_insertion_of_the_agents_rows_stops_no_replica(dialect: Dialect) {
    let insert = "INSERT INTO tenure.progress (id, epoch, written) VALUES (2, 1, 1)";
    survives_the_repetition_of(insert, dialect).await;
}

/// An errant GTID may be the only sign that a row is missing.
pub async fn an_errant_transaction_that_no_log_has_is_never_erased(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let mut load = deployment.busy().await;
    load.rest().await;
    deployment.all_alike().await;
    deployment.drop_agent(3);
    deployment
        .tell(
            3,
            &[
                "STOP REPLICA",
                "SET GLOBAL read_only = 0",
                "DELETE FROM app.writes LIMIT 1",
                "SET GLOBAL read_only = 1",
            ],
        )
        .await;
    deployment.purge(3).await;
    deployment.start_agent(3).await;
    match dialect {
        // Its copy keeps the old data directory.
        Dialect::MariaDb => deployment.all_alike().await,
        Dialect::MySql => {
            deployment
                .names(3, "its binary logs no longer have them all")
                .await
        }
    }
    assert_eq!(deployment.has_destroyed(3), dialect == Dialect::MariaDb);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn tagged_and_compressed_transactions_that_change_nothing_cost_no_log() {
    let (dialect, settings) = (Dialect::MySql, "binlog-transaction-compression = ON");
    let mut deployment = Deployment::of(super::deployment::Plan {
        dialect,
        settings,
        ..Default::default()
    })
    .await;
    let load = deployment.load().await;
    load.acknowledged(20).await;
    if !shown(&deployment, 1, "VARIABLES LIKE 'version'")
        .await
        .starts_with("8.0")
    {
        let tagged = [
            "SET GTID_NEXT = 'AUTOMATIC:repair'",
            "INSERT INTO app.writes (writer, number) VALUES ('tagged', 1)",
        ];
        deployment.tell(1, &tagged).await;
        deployment
            .shows(3, "SELECT @@gtid_executed LIKE '%repair%'", "1")
            .await;
    }
    deployment
        .tell(
            3,
            &["SET GLOBAL super_read_only = 0; UPDATE tenure.progress SET written = 0"],
        )
        .await;
    deployment
        .shows(
            1,
            &format!(
                "SELECT @@gtid_executed LIKE '%{}%'",
                shown(&deployment, 3, "VARIABLES LIKE 'server_uuid'").await
            ),
            "1",
        )
        .await;
    deployment.whole().await;
    assert!(!deployment.has_destroyed(3));
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

/// As when a machine was cloned. The primary ends the link of whichever twin has connected first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn of_two_replicas_with_one_uuid_one_stays_out_and_names_the_remedy() {
    let mut deployment = Deployment::of(Plan::on(Dialect::MySql).production_timing()).await;
    let file = |node: u64| deployment.stores[&node].files.data().join("auto.cnf");
    let (original, copy) = (file(2), file(3));
    deployment.kill(3);
    std::fs::copy(&original, &copy).expect("copied");
    deployment.start_store(3);
    let refused = deployment.until("one twin is refused", || async {
        for node in [2, 3] {
            if deployment.remark(node).await.contains("delete auto.cnf") {
                return Some(node);
            }
        }
        None
    });
    let refused = refused.await;
    deployment.left_out(refused).await;

    deployment.kill(refused);
    std::fs::remove_file(if refused == 2 { original } else { copy }).expect("removed");
    deployment.start_store(refused);
    deployment.whole().await;
    deployment.stop().await;
}
