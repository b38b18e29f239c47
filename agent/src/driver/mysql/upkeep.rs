//! Checks everything that the agent relies on and that people can change by hand. It repairs differences, or
//! names them in a remark.
//!
//! Without this, some changes would show only at the next failover, when it is too late. Examples are a
//! password that expires, a new filter, and an event that still runs at a former primary.

use std::time::Duration;

use tenure_core::Epoch;
use tokio::time::Instant;

use super::accounts::Admitted;
use super::connection::Answers;
use super::dialect::{Dialect, at_least};
use super::filtered::filtered;
use super::gtid::Gtids;
use super::lineage;
use super::scheduled_events::{self, Events};
use super::setup::TABLES;
use super::status::{Replica, Status};
use super::stuck::Stuck;
use super::{DriverError, Mysql};

/// How often the agent reads the tables of accounts and events. It compares variables at each observation.
const READ_EVERY: Duration = Duration::from_secs(1);
/// How long a replica counts as failing if only an operator can help. After that the leader lets it try
/// again.
const HELD_FOR: Duration = Duration::from_secs(60);
/// Counts the columns of the agent's tables that still have their names.
const COLUMNS: &str = "SELECT SUM(TABLE_NAME = 'progress' AND COLUMN_NAME IN ('id', 'epoch', 'written')) \
     AS progress, SUM(TABLE_NAME = 'epochs' AND COLUMN_NAME IN ('epoch', 'began', 'gtids', 'at')) AS epochs \
     FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'tenure'";
/// A replica drops its connection after its primary was silent for this many seconds.
const NET_TIMEOUT: u64 = 5;

/// What the latest check of accounts, settings and events found.
#[derive(Default)]
pub(super) struct Upkeep {
    read_at: Option<Instant>,
    pub(super) promoted_at: Option<Instant>,
    /// Problems that only an operator can solve.
    remarks: Vec<String>,
    /// A remark about a filter on the binary log, if there is one. Every replica would lack the filtered transactions.
    log_filter: Option<String>,
    /// Whether the server process that the agent saw last had crash-safe commits. None if this agent has seen no
    /// process yet.
    pub(super) is_durable: Option<bool>,
    /// The password with which the agent last logged in as the probe.
    pub(super) tried_secret: Option<String>,
    /// The epoch in which this instance last listed its events.
    pub(super) events_of: Option<Epoch>,
    /// Whether the replica was attached with other settings than the agent's.
    pub(super) is_misattached: bool,
}

impl Upkeep {
    /// Whether upkeep should be postponed. Upkeep would delay clients while a new primary waits for its first replica.
    pub(super) fn can_wait(&self, seen: &Status) -> bool {
        seen.semi.clients == 0 && self.promoted_at.is_some_and(|at| at.elapsed() < READ_EVERY)
    }

    pub(super) fn remarks(&self) -> impl Iterator<Item = String> {
        self.remarks.clone().into_iter()
    }
}

/// The queries for what an observation does not read.
fn reading(dialect: Dialect) -> String {
    let events = scheduled_events::reading(dialect);
    match dialect {
        Dialect::MariaDb => {
            format!(
                "{events}; SELECT @@slave_net_timeout AS net_timeout; \
                 SHOW GLOBAL STATUS LIKE 'Slave_heartbeat_period'"
            )
        }
        Dialect::MySql => {
            format!(
                "{events}; SELECT @@replica_net_timeout AS net_timeout; \
                 SELECT Heartbeat AS value FROM mysql.slave_master_info"
            )
        }
    }
}

/// Whether the primary sends the replica a heartbeat each second.
fn hears_each_second(answers: &Answers) -> bool {
    let row = answers.get(3).and_then(|rows| rows.first());
    row.is_none_or(|row| matches!(row.text("value"), "1" | "1.000"))
}

/// The setting by which an operator keeps schemas out of the binary log.
fn log_filter(answers: &Answers) -> Option<String> {
    let row = answers.first()?.first()?;
    let set = ["binlog_do_db", "binlog_ignore_db"].into_iter();
    let mut set = set.filter(|name| !row.text(name).is_empty());
    set.next()
        .map(|name| format!("{name} = {}", row.text(name)))
}

impl Mysql {
    /// Why a read-only instance can neither catch up nor take over. The leader then leaves the instance out. Otherwise
    /// the other instances could not prove that they hold every acknowledged write.
    pub(super) fn hopeless(&self, replica: Option<&Replica>, is_closed: bool) -> Option<String> {
        let held = self.held_since.filter(|at| at.elapsed() < HELD_FOR);
        let waits = self.copy_told().or_else(|| held.and(self.undone.clone()));
        let of_replica = replica.and_then(|replica| {
            let stuck = self.stuck.as_ref().map(Stuck::describe);
            stuck
                .or_else(|| replica.filter.as_deref().map(filtered))
                .or_else(|| self.upkeep.log_filter.clone())
        });
        of_replica.or(waits.filter(|_| is_closed))
    }

    /// Reads which transactions the binary log leaves out. Only a restart of the server changes that.
    ///
    /// The statement needs a lock that commits hold while they wait for replicas. So it must run before the
    /// instance takes writes.
    pub(super) async fn read_log_filter(&mut self, dialect: Dialect) -> Result<(), DriverError> {
        let new = dialect == Dialect::MySql && at_least(&self.version, (8, 2));
        let text = match new {
            true => "SHOW BINARY LOG STATUS",
            false => "SHOW MASTER STATUS",
        };
        let answers = self
            .send("reading the filters of its binary log", text)
            .await?;
        self.upkeep.log_filter = log_filter(&answers).map(|filter| {
            format!(
                "its binary log leaves transactions out ({filter}): remove this setting from its \
                 configuration, and restart it"
            )
        });
        Ok(())
    }

    /// Creates the agent's tables again if somebody has dropped or changed them. Without them the probe
    /// fails, and no position is known.
    async fn keep_tables(&mut self, done: &Gtids) -> Result<(), DriverError> {
        if self.epoch == Epoch(0) || self.supervisor.probe().overdue().is_some() {
            return Ok(());
        }
        let answers = self.send("checking the agent's tables", COLUMNS).await?;
        let row = answers.first().and_then(|rows| rows.first());
        let is_whole =
            |table: &str, columns| row.and_then(|row| row.number(table)) == Some(columns);
        let (progress, epochs) = (is_whole("progress", 3), is_whole("epochs", 4));
        if progress && epochs {
            return Ok(());
        }
        for (table, is_whole) in [("progress", progress), ("epochs", epochs)] {
            if !is_whole {
                let text = format!("DROP TABLE IF EXISTS tenure.{table}");
                self.send("dropping a table that somebody has changed", &text)
                    .await?;
            }
        }
        self.send("creating the agent's tables again", TABLES)
            .await?;
        let text = lineage::written_by(self.epoch, done);
        self.send("writing the epoch again", &text).await?;
        self.has_tables = true;
        Ok(())
    }

    /// Continues with a primary that an earlier agent promoted. This agent does not know the epoch yet, nor
    /// whether the accounts are in order.
    pub(super) async fn take_over(&mut self, dialect: Dialect, epoch: Option<u64>) {
        let Some(epoch) = epoch
            .filter(|_| self.supervisor.managed && !self.prepared && !self.supervisor.fence_due)
        else {
            return;
        };
        let kept = self.keep_accounts(dialect, Admitted::AsBefore).await;
        if kept.is_ok() {
            (self.epoch, self.prepared) = (Epoch(epoch), true);
        }
    }

    /// Repairs what differs from what the agent needs. The next observation retries what fails now.
    pub(super) async fn keep_up(&mut self, dialect: Dialect, seen: &Status) {
        // A pause can run out without a resume, such as when the leader dies during a switchover.
        self.pause.take_if(|pause| pause.is_over());
        let held = self.pause.is_some()
            || self.supervisor.quiesced_until.is_some()
            || self.copying.is_some();
        if !self.supervisor.managed || !self.prepared || held {
            return;
        }
        for (what, text) in seen.repairs(dialect) {
            if let Err(error) = self.send(what, text).await {
                tracing::warn!(%error, "cannot repair a setting");
            }
        }
        let due = self.upkeep.read_at;
        if due.is_some_and(|at| at.elapsed() < READ_EVERY) || self.upkeep.can_wait(seen) {
            return;
        }
        self.upkeep.read_at = Some(Instant::now());
        let mut remarks = Vec::new();
        match self.compared(dialect, seen).await {
            Ok(found) => remarks.extend(found),
            Err(error) => remarks.push(error.to_string()),
        }
        self.upkeep.remarks = remarks;
    }

    async fn compared(
        &mut self,
        dialect: Dialect,
        seen: &Status,
    ) -> Result<Vec<String>, DriverError> {
        let unread = self.settings.replication_password.read_again().err();
        let permits = self.permitted_accounts();
        let admitted = match &permits {
            Some(permitted) => Admitted::Only(permitted),
            None => Admitted::AsBefore,
        };
        self.keep_accounts(dialect, admitted).await?;
        let text = reading(dialect);
        let answers = self.send("reading its settings", &text).await?;
        let timeout = answers
            .get(2)
            .and_then(|rows| rows.first()?.number("net_timeout"));
        if timeout != Some(NET_TIMEOUT) {
            let text = match dialect {
                Dialect::MariaDb => "SET GLOBAL slave_net_timeout = 5",
                Dialect::MySql => "SET GLOBAL replica_net_timeout = 5",
            };
            self.send("setting the timeout of replication", text)
                .await?;
        }
        let mut remarks = Vec::from_iter(unread.map(|why| why.to_string()));
        if !seen.read_only {
            remarks.extend(self.upkeep.log_filter.clone());
            self.keep_tables(&seen.replication.done).await?;
        }
        let is_replica = seen.replication.replica.is_some() && seen.read_only;
        // A replica that does not acknowledge looks healthy until the other replicas are gone. Then every commit hangs.
        if is_replica && !(hears_each_second(&answers) && seen.acknowledges) {
            self.upkeep.is_misattached = true;
        }
        let is_plain = seen.replication.replica.iter().any(|it| !it.verifies);
        self.upkeep.is_misattached |= is_replica && is_plain && self.settings.tls.is_some();
        let events = Events::read(&answers);
        let told = match seen.read_only {
            true => self.events_of_replica(dialect, &events).await?,
            // A commit that waits for replicas would block this observation too.
            false if self.supervisor.probe().overdue().is_some() => None,
            false => self.events_of_primary(&events).await?,
        };
        remarks.extend(told);
        Ok(remarks)
    }
}

#[cfg(test)]
mod tests {
    use super::super::connection::Row;
    use super::*;

    #[test]
    fn a_filter_of_the_binary_log_is_named() {
        let answers = |pairs: &[(&str, &str)]| vec![vec![Row::of(pairs)]];
        let none = [("binlog_do_db", ""), ("binlog_ignore_db", "")];
        assert_eq!(log_filter(&answers(&none)), None);
        let some = [("binlog_do_db", ""), ("binlog_ignore_db", "a,b")];
        let told = log_filter(&answers(&some));
        assert_eq!(told.as_deref(), Some("binlog_ignore_db = a,b"));
    }

    #[test]
    fn a_changed_heartbeat_period_is_seen() {
        let answers = |value| vec![vec![], vec![], vec![], vec![Row::of(&[("value", value)])]];
        assert!(hears_each_second(&answers("1.000")) && hears_each_second(&vec![]));
        assert!(hears_each_second(&answers("1")) && !hears_each_second(&answers("10")));
        assert!(!hears_each_second(&answers("30.000")));
    }
}
