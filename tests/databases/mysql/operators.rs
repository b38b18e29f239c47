//! What operators do to MariaDB and MySQL.

use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use testkit::mariadb::server::Mariadb;

use super::deployment::{ALL, Deployment, Plan};
use crate::stores::operators;

/// What an operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    /// `FLUSH PRIVILEGES` at a replica, which writes a transaction without data into its binary
    /// log.
    FlushPrivileges,
    /// `DROP USER` of every account that Tenure made, at the primary.
    DropAccounts,
    /// `ALTER USER … PASSWORD EXPIRE` of every account that Tenure made, at the primary.
    ExpireAccounts,
    /// Settings that the agent relies on are set to something else.
    ChangeSettings,
    /// `STOP REPLICA` at a replica.
    StopReplication,
    /// `SET GLOBAL read_only = 0` at a replica.
    OpenReplica,
    /// The table in which the agent measures progress is dropped.
    DropProgress,
    /// `KILL` of every connection at the primary.
    KillSessions,
}

impl operators::Act<Mariadb> for Act {
    const ALL: &[Self] = &[
        Self::FlushPrivileges,
        Self::DropAccounts,
        Self::ExpireAccounts,
        Self::ChangeSettings,
        Self::StopReplication,
        Self::OpenReplica,
        Self::DropProgress,
        Self::KillSessions,
    ];

    async fn carry_out(self, deployment: &mut Deployment, primary: u64, replica: u64) {
        match self {
            Self::FlushPrivileges => deployment.tell(replica, &["FLUSH PRIVILEGES"]).await,
            Self::DropAccounts => deployment.each_account(primary, "DROP USER").await,
            Self::ExpireAccounts => {
                deployment
                    .each_account(primary, "ALTER USER PASSWORD EXPIRE")
                    .await;
            }
            Self::ChangeSettings => deployment.change_settings(primary, replica).await,
            Self::StopReplication => deployment.tell(replica, &["STOP REPLICA"]).await,
            Self::OpenReplica => {
                deployment
                    .provoke(replica, "SET GLOBAL read_only = 0")
                    .await
            }
            Self::DropProgress => {
                deployment
                    .tell(primary, &["DROP TABLE tenure.progress"])
                    .await;
                let restored = "SELECT COUNT(*) FROM tenure.progress";
                deployment.shows(primary, restored, "1").await;
            }
            Self::KillSessions => deployment.kill_sessions(primary).await,
        }
    }

    async fn replicates(deployment: &Deployment, primary: u64) {
        // A replica may stop at the act only when it comes to apply it. So it must have applied
        // later writes.
        let primary = deployment.address(primary);
        let rows = link::ask(primary, OPERATOR, "SELECT COUNT(*) FROM app.writes").await;
        let rows: u64 = rows.expect("it answers")[0];
        for node in ALL {
            let applied = format!("SELECT COUNT(*) >= {rows} FROM app.writes");
            deployment.shows(node, &applied, "1").await;
        }
        deployment
            .until("every replica applies", || async {
                for node in ALL
                    .into_iter()
                    .filter(|node| deployment.address(*node) != primary)
                {
                    let rows =
                        link::ask(deployment.address(node), OPERATOR, "SHOW REPLICA STATUS").await;
                    let row: mysql_async::Row = rows.ok()?.pop()?;
                    for thread in ["IO", "SQL"] {
                        let state = |side| {
                            row.get::<String, _>(format!("{side}_{thread}_Running").as_str())
                        };
                        state("Slave")
                            .or(state("Replica"))
                            .filter(|running| running == "Yes")?;
                    }
                }
                Some(())
            })
            .await;
    }
}

impl Deployment {
    /// Runs a statement for every account that Tenure made. The account goes after the statement's
    /// first two words.
    async fn each_account(&self, node: u64, statement: &str) {
        let query = "SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) FROM mysql.user WHERE User LIKE 'tenure-%'";
        let accounts: Vec<String> = link::ask(self.address(node), OPERATOR, query)
            .await
            .expect("accounts");
        assert!(!accounts.is_empty(), "Tenure made accounts");
        let (verb, rest) = statement.split_at(statement.find("USER").expect("a user") + 4);
        for account in accounts {
            self.tell(node, &[&format!("{verb} {account}{rest}")]).await;
        }
    }

    async fn change_settings(&self, primary: u64, replica: u64) {
        let (timeout, side) = match self.plan.dialect {
            Dialect::MariaDb => ("rpl_semi_sync_master_timeout", "slave"),
            Dialect::MySql => ("rpl_semi_sync_source_timeout", "replica"),
        };
        let patient = format!("SET GLOBAL {side}_net_timeout = 3600");
        let weaker = format!("SET GLOBAL {timeout} = 100");
        self.tell(primary, &[&weaker, &patient]).await;
        let silent = format!("SET GLOBAL rpl_semi_sync_{side}_enabled = 0");
        self.tell(replica, &[&silent, &patient]).await;
    }

    async fn kill_sessions(&self, node: u64) {
        let query = "SELECT ID FROM information_schema.PROCESSLIST \
                     WHERE ID <> CONNECTION_ID() AND COMMAND IN ('Sleep', 'Query')";
        let sessions: Vec<u64> = link::ask(self.address(node), OPERATOR, query)
            .await
            .expect("sessions");
        for session in sessions {
            let kill = format!("KILL CONNECTION {session}");
            // `KILL` fails if the session has ended meanwhile.
            let _ended = link::tell(self.address(node), OPERATOR, &[&kill]).await;
        }
    }
}

/// The drop replicates, and the replicas do not have these accounts.
pub async fn dropped_accounts_stop_no_replica(dialect: Dialect) {
    let deployment = Deployment::of_store(dialect).await;
    deployment.each_account(1, "DROP USER").await;
    deployment
        .tell(1, &["CREATE TABLE app.later (id INT PRIMARY KEY)"])
        .await;
    for node in ALL {
        deployment
            .shows(node, "SELECT COUNT(*) FROM app.later", "0")
            .await;
    }
    deployment.stop().await;
}

pub async fn ordinary_acts_lose_nothing_and_move_nothing_without_need(dialect: Dialect) {
    let repeat = match dialect {
        Dialect::MariaDb => "cargo xtask stress operators --only mariadb",
        Dialect::MySql => "cargo xtask stress operators --only mysql",
    };
    operators::run::<_, Act>(
        Deployment::of(Plan::on(dialect).production_timing()).await,
        6,
        repeat,
    )
    .await;
}
