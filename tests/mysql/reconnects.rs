//! A MariaDB replica loses its connection while its acknowledgements matter.

use tenure_core::Millis;
use tenure_core::controller::Hold;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;

use super::replicas::alter_replica;
use super::setup::shown;
use super::site::Load;
use super::site::Site;

/// Longer than any test.
const NO_END: Millis = Millis(600_000);

impl Site {
    /// Starts a site whose leader drops no replica, and waits for a silent agent.
    pub async fn patient() -> Site {
        let site = Site::with_production_timing().await;
        site.decide_by(|it| (it.replica_grace, it.agent_grace) = (NO_END, NO_END))
            .await;
        site
    }

    /// One column of a server's replica status. None if the server has no primary.
    pub async fn replica_column(&self, node: u64, column: &str) -> Option<String> {
        let rows = link::ask::<mysql_async::Row>(self.address(node), OPERATOR, "SHOW SLAVE STATUS");
        let rows = rows.await.expect("it answers");
        rows.first().and_then(|row| row.get(column))
    }

    /// One column of a replica's status.
    pub async fn replica_status(&self, node: u64, column: &str) -> String {
        let value = self.replica_column(node, column).await;
        value.expect("it is a replica")
    }

    pub async fn has_received_all(&self, replica: u64, primary: u64) -> bool {
        let logged = shown(self, primary, "VARIABLES LIKE 'gtid_binlog_pos'").await;
        self.replica_status(replica, "Gtid_IO_Pos").await == logged
    }

    /// Keeps a replica away from the primary. The primary's agent would undo this, so it must not run.
    async fn lock_out(&self, replica: u64, primary: u64) {
        let user = self.replica_status(replica, "Master_User").await;
        let lock = format!("ALTER USER '{user}'@'%' ACCOUNT LOCK");
        let kill = format!("KILL USER '{user}'@'%'");
        self.tell(primary, &["SET SESSION sql_log_bin = 0", &lock, &kill])
            .await;
    }

    /// How often a replica's threads were started.
    async fn starts(&self, replica: u64) -> u64 {
        let starts = shown(self, replica, "STATUS LIKE 'Com_start_slave'").await;
        starts.parse().expect("a number")
    }
}

/// Both replicas receive commits while they do not acknowledge. Their agents then attach them again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn commits_whose_acknowledgements_were_lost_do_not_stop_the_primary() {
    let mut site = Site::patient().await;
    let before = site.primary().await;
    let load = site.load().await;
    load.acknowledged(100).await;
    for replica in [2, 3] {
        site.drop_agent(replica);
        let deaf = [
            "STOP SLAVE IO_THREAD",
            "SET GLOBAL rpl_semi_sync_slave_enabled = 0",
            "START SLAVE",
        ];
        site.tell(replica, &deaf).await;
    }
    let commits = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
                   WHERE STATE LIKE 'Commit%' OR STATE LIKE '%semi-sync ACK%'";
    site.shows(1, commits, "3").await;
    site.until("the replicas have the waiting commits", async || {
        let have = site.has_received_all(2, 1).await && site.has_received_all(3, 1).await;
        have.then_some(())
    })
    .await;

    for replica in [2, 3] {
        site.start_agent(replica).await;
    }
    load.acknowledged(100).await;
    assert_eq!(site.primary().await, before, "the primary keeps its role");
    site.finish(load).await;
}

/// Only node 2 has the latest commits, and it cannot apply them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_relay_log_is_kept_by_the_agent_and_proves_nothing_once_an_operator_discards_it() {
    let mut site = Site::patient().await;
    site.drop_agent(1);
    site.lock_out(3, 1).await;
    alter_replica(&site, 2, "RENAME TABLE app.writes TO app.hidden").await;
    let mut load = Load::at(site.address(1));
    load.acknowledged(50).await;
    load.rest().await;
    site.lock_out(2, 1).await;
    let starts = site.starts(2).await;
    site.until("the agent has tried three times", async || {
        (site.starts(2).await >= starts + 3).then_some(())
    })
    .await;
    assert!(site.has_received_all(2, 1).await, "the relay log is kept");

    let received = site.replica_status(2, "Gtid_IO_Pos").await;
    site.kill(1);
    site.start_agent(1).await;
    site.held(|hold| matches!(hold, Hold::NotProven { .. }))
        .await;
    // A survey would stop the receiver too, but the leader may hold the failover without one.
    site.tell(2, &["STOP SLAVE IO_THREAD"]).await;
    site.names(2, "may be the only copy").await;
    assert_eq!(site.replica_status(2, "Gtid_IO_Pos").await, received);

    alter_replica(&site, 2, "RENAME TABLE app.hidden TO app.writes").await;
    site.tell(2, &["START SLAVE"]).await;
    site.held(|hold| hold.to_string().contains("db-2 (restarted"))
        .await;

    site.start_store(1);
    site.whole().await;
    site.finish(load).await;
}
