//! A MariaDB replica loses its connection while its acknowledgements matter.

use tenure_core::failover::decision::Blocker;
use tenure_core::records::Scope;
use tenure_core::state::Command;
use tenure_core::values::{Millis, Note};
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;

use super::deployment::Deployment;
use super::deployment::Load;
use super::replicas::alter_replica;
use super::setup::shown;

/// Longer than any test.
const NO_END: Millis = Millis(600_000);

impl Deployment {
    /// Starts a deployment whose leader drops no replica, and waits for a silent agent.
    pub async fn patient() -> Deployment {
        let deployment = Deployment::with_production_timing().await;
        deployment
            .decide_by(|automation| {
                (automation.replica_grace, automation.agent_grace) = (NO_END, NO_END)
            })
            .await;
        deployment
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

    /// Keeps a replica away from the primary. The primary's agent would undo this, so it must not
    /// run.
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

/// Both replicas receive commits while they do not acknowledge. Their agents then attach them
/// again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn commits_whose_acknowledgements_were_lost_do_not_stop_the_primary() {
    let mut deployment = Deployment::patient().await;
    let before = deployment.primary().await;
    let load = deployment.load().await;
    load.acknowledged(100).await;
    for replica in [2, 3] {
        deployment.drop_agent(replica);
        let deaf = [
            "STOP SLAVE IO_THREAD",
            "SET GLOBAL rpl_semi_sync_slave_enabled = 0",
            "START SLAVE",
        ];
        deployment.tell(replica, &deaf).await;
    }
    let commits = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
                   WHERE STATE LIKE 'Commit%' OR STATE LIKE '%semi-sync ACK%'";
    deployment.shows(1, commits, "3").await;
    deployment
        .until("the replicas have the waiting commits", async || {
            let have =
                deployment.has_received_all(2, 1).await && deployment.has_received_all(3, 1).await;
            have.then_some(())
        })
        .await;

    for replica in [2, 3] {
        deployment.start_agent(replica).await;
    }
    load.acknowledged(100).await;
    assert_eq!(
        deployment.primary().await,
        before,
        "the primary keeps its role"
    );
    deployment.finish(load).await;
}

/// Node 2 is the only replica that has the latest commits. It cannot apply them, and has lost its
/// connection.
async fn with_unapplied_commits() -> (Deployment, Load) {
    let mut deployment = Deployment::patient().await;
    deployment.drop_agent(1);
    deployment.lock_out(3, 1).await;
    alter_replica(&deployment, 2, "RENAME TABLE app.writes TO app.hidden").await;
    let mut load = Load::at(deployment.address(1));
    load.acknowledged(50).await;
    load.rest().await;
    deployment.lock_out(2, 1).await;
    let starts = deployment.starts(2).await;
    deployment
        .until("the agent has tried three times", async || {
            (deployment.starts(2).await >= starts + 3).then_some(())
        })
        .await;
    let received = deployment.replica_status(2, "Gtid_IO_Pos").await;
    let logged = shown(&deployment, 1, "VARIABLES LIKE 'gtid_binlog_pos'").await;
    assert_eq!(received, logged, "the relay log is kept");
    (deployment, load)
}

/// The primary has died as well, and the failover is blocked.
async fn with_the_only_copy_in_a_relay_log() -> (Deployment, Load) {
    let (mut deployment, load) = with_unapplied_commits().await;
    let received = deployment.replica_status(2, "Gtid_IO_Pos").await;
    deployment.kill(1);
    deployment.start_agent(1).await;
    deployment
        .blocked(|blocker| matches!(blocker, Blocker::NotProven { .. }))
        .await;
    deployment.names(2, "the agent keeps its relay log").await;
    assert_eq!(deployment.replica_status(2, "Gtid_IO_Pos").await, received);
    (deployment, load)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_operators_start_slave_discards_no_acknowledged_commit() {
    let (mut deployment, load) = with_the_only_copy_in_a_relay_log().await;
    deployment.tell(2, &["STOP SLAVE", "START SLAVE"]).await;
    alter_replica(&deployment, 2, "RENAME TABLE app.hidden TO app.writes").await;
    deployment.shows(2, "SELECT @@read_only", "0").await;
    deployment.start_store(1);
    deployment.whole().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_relay_log_is_kept_by_the_agent_and_proves_nothing_once_an_operator_discards_it() {
    let (mut deployment, load) = with_the_only_copy_in_a_relay_log().await;
    deployment.tell(2, &["STOP SLAVE; RESET SLAVE ALL"]).await;
    alter_replica(&deployment, 2, "RENAME TABLE app.hidden TO app.writes").await;
    deployment.blocked_by_restart_of(2).await;

    deployment.start_store(1);
    deployment.whole().await;
    deployment.finish(load).await;
}

/// During a pause no survey stops the receiver, so the agent must do that by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_relay_log_is_protected_while_the_receiver_looks_for_a_dead_primary() {
    let (mut deployment, load) = with_unapplied_commits().await;
    let received = deployment.replica_status(2, "Gtid_IO_Pos").await;
    let scope = Scope::Cluster;
    let pause = Command::SetPause {
        scope: scope.clone(),
        expected: None,
        until: None,
        reason: Note::default(),
    };
    let paused = deployment.client.admin().execute(pause).await;
    let expected = paused.expect("paused").revision;
    deployment.kill(1);
    deployment.names(2, "the agent keeps its relay log").await;
    deployment.tell(2, &["STOP SLAVE", "START SLAVE"]).await;
    assert_eq!(deployment.replica_status(2, "Gtid_IO_Pos").await, received);

    alter_replica(&deployment, 2, "RENAME TABLE app.hidden TO app.writes").await;
    deployment.start_agent(1).await;
    deployment
        .execute(Command::RemovePause { scope, expected })
        .await;
    deployment.shows(2, "SELECT @@read_only", "0").await;
    deployment.start_store(1);
    deployment.whole().await;
    deployment.finish(load).await;
}
