//! GTID sets that differ, and work of others that is in the way. Nothing is lost, and nothing is copied on a guess.

use tenure_core::{Lifecycle, NodeId, NodeRef, Note};
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::sessions::Session;
use super::setup::shown;
use super::site::{ALL, Plan, Site, rounds};

impl Site {
    async fn set_lifecycle(&self, node: u64, to: Lifecycle) {
        let (admin, node) = (self.client.admin(), NodeId(node));
        let nodes = testkit::site::operator::resolve(&self.client, &super::site::service())
            .await
            .expect("the service")
            .nodes;
        let modified = nodes
            .iter()
            .find(|it| it.id == node)
            .expect("the node")
            .modified;
        let done = admin.set_lifecycle(NodeRef::Id(node), modified, to, Note::default());
        done.await.expect("the step is allowed");
    }

    /// Whether an agent has begun to delete anything, since the set-up of the empty servers.
    fn has_destroyed(&self, node: u64) -> bool {
        let journals = self.agent_files(node, |path| {
            path.extension().is_some_and(|it| it == "journal")
        });
        journals.iter().any(|path| {
            std::fs::read_to_string(path)
                .expect("a journal")
                .contains("replacing")
        })
    }
}

pub async fn a_primary_whose_gtids_are_reset_is_replaced_and_copied(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let mut load = site.busy().await;
    load.rest().await;
    let (primary, epoch) = site.primary().await;
    site.provoke(primary, site.reset_master().await).await;
    site.serves_after(epoch).await;
    let after = site.busy().await;
    site.whole().await;
    assert_eq!(
        ALL.map(|node| site.has_destroyed(node)),
        ALL.map(|node| node == primary)
    );
    site.nothing_lost(load).await;
    site.finish(after).await;
}

/// The links break between the arrival of a commit and its acknowledgement.
pub async fn broken_links_cause_no_copy(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let (load, before) = (site.busy().await, site.primary().await);
    for _ in 0..rounds(2) {
        site.freeze(2);
        site.freeze(3);
        let waits = "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE STATE LIKE '%semi-sync ACK%'";
        site.shows(1, waits, "1").await;
        site.end_dumps(1).await;
        site.thaw(2);
        site.thaw(3);
        load.acknowledged(20).await;
        let dumps =
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        site.shows(1, dumps, "2").await;
    }
    assert_eq!(
        (
            ALL.map(|node| site.has_destroyed(node)),
            site.primary().await
        ),
        ([false; 3], before)
    );
    site.finish(load).await;
}

pub async fn a_failover_waits_for_no_backup_and_no_long_statement(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let (load, (primary, epoch)) = (site.busy().await, site.primary().await);
    let slow = "INSERT INTO app.writes (writer, number) VALUES ('slow', SLEEP(IF(@@global.server_id = 3, 600, 0)))";
    site.tell(primary, &["SET SESSION binlog_format = STATEMENT", slow])
        .await;
    site.shows(
        3,
        "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'INSERT%slow%'",
        "1",
    )
    .await;
    let backup = Session::open(site.address(2), OPERATOR).await;
    let lock = match dialect {
        Dialect::MariaDb => "BACKUP STAGE START",
        Dialect::MySql => "LOCK INSTANCE FOR BACKUP",
    };
    backup.tell(lock).await;
    // Node 3 may have received a commit more than node 2. Then it would have to apply its statement first.
    let mut load = load;
    load.rest().await;
    let probe = Session::open(site.address(primary), OPERATOR).await;
    probe.tell("BEGIN").await;
    probe
        .tell("SELECT id FROM tenure.progress FOR UPDATE")
        .await;
    let written = link::ask::<String>(
        site.address(primary),
        OPERATOR,
        "SELECT written FROM tenure.progress WHERE id = 1",
    )
    .await;
    site.shows(
        2,
        "SELECT written FROM tenure.progress WHERE id = 1",
        &written.expect("it answers")[0],
    )
    .await;
    site.kill(primary);
    site.serves_after(epoch).await;
    let after = site.load().await;
    after.acknowledged(20).await;
    site.nothing_lost(load).await;
    site.nothing_lost(after).await;
    site.stop().await;
}

pub async fn in_maintenance_a_stopped_replica_stays_stopped(dialect: Dialect) {
    let mut site = Site::of(Plan::on(dialect).production_timing()).await;
    let load = site.busy().await;
    site.set_lifecycle(3, Lifecycle::Maintenance).await;
    site.outlast_leases(&load, 1).await;
    site.tell(3, &["STOP REPLICA", "SET GLOBAL sync_binlog = 0"])
        .await;
    site.outlast_leases(&load, 2).await;
    site.restart_agents(&[3]).await;
    site.outlast_leases(&load, 2).await;
    assert_eq!(shown(&site, 3, "VARIABLES LIKE 'sync_binlog'").await, "0");
    site.names(3, "is down").await;
    // The fence stays.
    site.provoke(3, "SET GLOBAL read_only = 0").await;
    site.shows(3, "SELECT @@read_only", "1").await;
    site.set_lifecycle(3, Lifecycle::Active).await;
    site.whole().await;
    site.finish(load).await;
}

pub async fn the_servers_defaults_for_sessions_do_not_reach_the_agent(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let mode = match dialect {
        Dialect::MariaDb => "ORACLE,NO_BACKSLASH_ESCAPES,EMPTY_STRING_IS_NULL",
        Dialect::MySql => "ANSI,NO_BACKSLASH_ESCAPES",
    };
    let odd =
        format!("SET GLOBAL completion_type = 'CHAIN', sql_safe_updates = 1, sql_mode = '{mode}'");
    for node in [2, 3] {
        site.tell(node, &[&odd]).await;
    }
    site.restart_agents(&[2, 3]).await;
    site.whole().await;
    site.guarded().await;
    let (primary, epoch) = site.primary().await;
    site.kill(primary);
    site.serves_after(epoch).await;
    let load = site.load().await;
    load.acknowledged(20).await;
    site.nothing_lost(load).await;
    site.stop().await;
}

/// An errant GTID may be the only sign that a row is missing.
pub async fn an_errant_transaction_that_no_log_has_is_never_erased(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let mut load = site.busy().await;
    load.rest().await;
    site.all_alike().await;
    site.drop_agent(3);
    site.tell(
        3,
        &[
            "STOP REPLICA",
            "SET GLOBAL read_only = 0",
            "DELETE FROM app.writes LIMIT 1",
            "SET GLOBAL read_only = 1",
        ],
    )
    .await;
    site.purge(3).await;
    site.start_agent(3).await;
    match dialect {
        // Its copy keeps the old data directory.
        Dialect::MariaDb => site.all_alike().await,
        Dialect::MySql => {
            site.names(3, "its binary logs no longer have them all")
                .await
        }
    }
    assert_eq!(site.has_destroyed(3), dialect == Dialect::MariaDb);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn tagged_and_compressed_transactions_that_change_nothing_cost_no_log() {
    let (dialect, settings) = (Dialect::MySql, "binlog-transaction-compression = ON");
    let mut site = Site::of(super::site::Plan {
        dialect,
        settings,
        ..Default::default()
    })
    .await;
    let load = site.load().await;
    load.acknowledged(20).await;
    if !shown(&site, 1, "VARIABLES LIKE 'version'")
        .await
        .starts_with("8.0")
    {
        let tagged = [
            "SET GTID_NEXT = 'AUTOMATIC:repair'",
            "INSERT INTO app.writes (writer, number) VALUES ('tagged', 1)",
        ];
        site.tell(1, &tagged).await;
        site.shows(3, "SELECT @@gtid_executed LIKE '%repair%'", "1")
            .await;
    }
    site.tell(
        3,
        &["SET GLOBAL super_read_only = 0; UPDATE tenure.progress SET written = 0"],
    )
    .await;
    site.shows(
        1,
        &format!(
            "SELECT @@gtid_executed LIKE '%{}%'",
            shown(&site, 3, "VARIABLES LIKE 'server_uuid'").await
        ),
        "1",
    )
    .await;
    site.whole().await;
    assert!(!site.has_destroyed(3));
    site.survives_a_kill(&load).await;
    site.finish(load).await;
}
