//! Routine operator actions, chosen by a seed, against real servers under load.
//!
//! After each action, every replica must be in sync again. The primary may move only if the action justifies it.
//! At the end, no commit may be missing.

use std::time::Duration;

use tenure_core::{Epoch, Note};
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use testkit::power_loss::chance::Chance;
use testkit::seeded::Seeded;

use super::load::Load;
use super::site::{ALL, Site, service};

const IN_GATE: u32 = 6;

/// What an operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    /// `FLUSH PRIVILEGES` at a replica, which writes a transaction without data into its binary log.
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
    /// A replica is stopped and started.
    RestartReplica,
    /// The primary's agent is killed and started.
    RestartAgent,
    /// The primary is frozen for less than its lease.
    ShortFreeze,
    /// A complete `tenure switchover`.
    Switchover,
    /// The primary's process is killed and started.
    KillPrimary,
}

const ACTS: [Act; 13] = [
    Act::FlushPrivileges,
    Act::DropAccounts,
    Act::ExpireAccounts,
    Act::ChangeSettings,
    Act::StopReplication,
    Act::OpenReplica,
    Act::DropProgress,
    Act::KillSessions,
    Act::RestartReplica,
    Act::RestartAgent,
    Act::ShortFreeze,
    Act::Switchover,
    Act::KillPrimary,
];

impl Act {
    /// Whether this action may move the primary.
    fn may_move(self) -> bool {
        matches!(self, Self::Switchover | Self::KillPrimary)
    }

    async fn carry_out(self, site: &mut Site, chance: &mut Chance) {
        let (primary, epoch) = site.primary().await;
        let replica = (primary + chance.below(2)) % 3 + 1;
        match self {
            Self::FlushPrivileges => site.tell(replica, &["FLUSH PRIVILEGES"]).await,
            Self::DropAccounts => site.each_account(primary, "DROP USER").await,
            Self::ExpireAccounts => {
                site.each_account(primary, "ALTER USER PASSWORD EXPIRE")
                    .await;
            }
            Self::ChangeSettings => site.change_settings(primary, replica).await,
            Self::StopReplication => site.tell(replica, &["STOP REPLICA"]).await,
            Self::OpenReplica => site.tell(replica, &["SET GLOBAL read_only = 0"]).await,
            Self::DropProgress => {
                site.tell(primary, &["DROP TABLE tenure.progress"]).await;
                let restored = "SELECT COUNT(*) FROM tenure.progress";
                site.shows(primary, restored, "1").await;
            }
            Self::KillSessions => site.kill_sessions(primary).await,
            Self::RestartReplica => {
                site.kill(replica);
                site.start_store(replica);
            }
            Self::RestartAgent => {
                site.drop_agent(primary);
                site.start_agent(primary).await;
            }
            Self::ShortFreeze => {
                site.freeze(primary);
                tokio::time::sleep(Duration::from_millis(300)).await;
                site.thaw(primary);
            }
            Self::Switchover => {
                let admin = site.client.admin();
                let moved = admin.switchover(&service(), None, Note::default()).await;
                assert!(moved.expect("moved").epoch > epoch);
            }
            Self::KillPrimary => {
                site.kill(primary);
                site.start_store(primary);
            }
        }
    }
}

impl Site {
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
    let site = Site::of_store(dialect).await;
    site.each_account(1, "DROP USER").await;
    site.tell(1, &["CREATE TABLE app.later (id INT PRIMARY KEY)"])
        .await;
    for node in ALL {
        site.shows(node, "SELECT COUNT(*) FROM app.later", "0")
            .await;
    }
    site.stop().await;
}

pub async fn ordinary_acts_lose_nothing_and_move_nothing_without_need(dialect: Dialect) {
    let repeat = match dialect {
        Dialect::MariaDb => "cargo xtask operators --only mariadb",
        Dialect::MySql => "cargo xtask operators --only mysql",
    };
    let run = Seeded::from_env("TENURE_OPERATORS", IN_GATE, repeat);
    let mut chance = Chance::new(run.seed);
    let mut site = Site::of_store(dialect).await;
    let load = site.load().await;
    load.acknowledged(200).await;
    for step in 1..=run.steps {
        let act = ACTS[chance.up_to(ACTS.len() - 1)];
        let (before, epoch) = site.primary().await;
        println!("step {step}: {act:?}, primary db-{before}, epoch {epoch}");
        act.carry_out(&mut site, &mut chance).await;
        settled(&mut site, &load, act, epoch).await;
    }
    site.nothing_lost(load).await;
    site.all_alike().await;
    site.stop().await;
}

/// Waits for commits and for all replicas to be in sync. Checks that the primary moved only if the
/// act allows it.
async fn settled(site: &mut Site, load: &Load, act: Act, epoch: Epoch) {
    load.acknowledged(50).await;
    site.whole().await;
    let (_, now) = site.primary().await;
    assert!(
        act.may_move() || now == epoch,
        "{act:?} moved the primary: {:?}",
        site.receipt(now).await
    );
    // A replica may stop at the act only when it comes to apply it. So it must have applied later writes.
    let primary = site.primary_now().await;
    let rows = link::ask(primary, OPERATOR, "SELECT COUNT(*) FROM app.writes").await;
    let rows: u64 = rows.expect("it answers")[0];
    for node in ALL {
        let applied = format!("SELECT COUNT(*) >= {rows} FROM app.writes");
        site.shows(node, &applied, "1").await;
    }
    site.until("every replica applies", || async {
        for node in ALL
            .into_iter()
            .filter(|node| site.address(*node) != primary)
        {
            let rows = link::ask(site.address(node), OPERATOR, "SHOW REPLICA STATUS").await;
            let row: mysql_async::Row = rows.ok()?.pop()?;
            for thread in ["IO", "SQL"] {
                let state =
                    |side| row.get::<String, _>(format!("{side}_{thread}_Running").as_str());
                state("Slave")
                    .or(state("Replica"))
                    .filter(|it| it == "Yes")?;
            }
        }
        Some(())
    })
    .await;
    site.settled().await;
}
