//! Handles an instance with transactions that no other instance has. The agent saves them, and then copies
//! all data from the primary. Transactions that change only the agent's own tables are removed without a
//! copy.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_core::{Endpoint, Epoch, Rejoin};

use super::super::store::{OnDiverged, RejoinResult};
use super::comparison::Comparison;
use super::dialect::Dialect;
use super::errant::ErrantTransactions;
use super::follow::PrimaryStatus;
use super::gtid::{BinlogState, Gtids};
use super::lineage::DataSet;
use super::tail::{Tail, TailSpec};
use super::{AssignedRole, DriverError, Mysql};

/// The files in which copy tools record the position of a copy.
const COPY_SAYS: [&str; 2] = ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"];
/// How long one call waits until the transactions are saved.
const SAVE_PATIENCE: Duration = Duration::from_millis(500);

impl Mysql {
    /// Saves the transactions that only this instance has, and removes them from its data.
    pub(super) async fn resynchronised(
        &mut self,
        dialect: Dialect,
        epoch: Epoch,
        primary: &Endpoint,
        theirs: &PrimaryStatus,
        holding: DataSet,
        found: Option<Comparison>,
    ) -> Result<RejoinResult, DriverError> {
        let errant = errant(found.as_ref(), &holding);
        let saves = self.settings.on_diverged == OnDiverged::SaveAndResync;
        let (fork, rejoin) = match &found {
            Some(found) => (found.fork.clone(), found.rejoin),
            None => (Gtids::none(dialect), Rejoin::Diverged),
        };
        let strays = found.as_ref().and_then(|found| found.strays.clone());
        let tail = self.tail(dialect, epoch, &fork, strays, saves).await?;
        if tail.changes == 0 && !tail.has_gap && found.is_some() {
            self.rewound(dialect, &holding, &fork).await?;
            let rejoin = match theirs.holding.gtids.count() > fork.count() {
                true => Rejoin::Behind,
                false => Rejoin::Identical,
            };
            return Ok((
                rejoin,
                "it has no extra writes, except writes of the agent".to_owned(),
            ));
        }
        if !saves && tail.has_gap {
            return Err(DriverError::Held(format!(
                "{} lacks transactions of {primary}, because it has logged transactions by itself ({errant}), \
                 and on_diverged is \"hold\": copy all data from the primary",
                self.connector.endpoint
            )));
        }
        if !saves {
            return Err(DriverError::Held(format!(
                "{} has {} transactions that {primary} lacks ({errant}), and on_diverged is \"hold\": save \
                 what you need and copy all data from the primary, or set on_diverged = \
                 \"save-and-resync\"",
                self.connector.endpoint, tail.transactions
            )));
        }
        let said = saved(&tail, &errant);
        // The agent reports this when the instance follows again, with its new data.
        self.verdict.note((rejoin, said.clone()), true);
        self.save_role();
        self.resynced(dialect, primary, &said).await?;
        Ok((rejoin, said))
    }

    /// Copies all data because the primary has purged what the instance lacks. The instance has no
    /// transactions of its own.
    pub(super) async fn copied_since_purged(
        &mut self,
        dialect: Dialect,
        primary: &Endpoint,
    ) -> Result<(), DriverError> {
        let why = "the primary has purged binary logs that this instance needs";
        if self.settings.on_diverged == OnDiverged::Hold {
            return Err(DriverError::Held(format!(
                "{why}, and on_diverged is \"hold\": copy all data from {primary}"
            )));
        }
        self.resynced(dialect, primary, why).await
    }

    /// Saves the transactions beyond the fork, or only counts them.
    async fn tail(
        &mut self,
        dialect: Dialect,
        epoch: Epoch,
        fork: &Gtids,
        strays: Option<ErrantTransactions>,
        saves: bool,
    ) -> Result<Tail, DriverError> {
        let logs = self.logs().await?;
        let beyond = fork.to_string().replace([':', ','], "_");
        let beyond = match beyond.len() {
            0 => "the-beginning".to_owned(),
            1..=100 => beyond,
            _ => beyond.chars().take(100).collect(),
        };
        let name = format!("{}.epoch-{epoch}.beyond-{beyond}.binlog", self.service);
        let wanted = TailSpec {
            dialect,
            logs,
            fork: fork.clone(),
            strays,
            to: saves.then(|| self.settings.save_dir.join(name)),
        };
        let saving = self.saving.tail(wanted, SAVE_PATIENCE, |wanted, bytes| {
            tokio::task::spawn_blocking(move || super::tail::read(&wanted, &bytes))
        });
        saving.await
    }

    /// The paths of the binary logs. Only an agent on the same machine can read them.
    async fn logs(&mut self) -> Result<Vec<PathBuf>, DriverError> {
        let text = "SHOW BINARY LOGS; SELECT @@log_bin_basename AS base";
        let answers = self.send("listing its binary logs", text).await?;
        let base = answers.get(1).and_then(|rows| rows.first());
        let base = PathBuf::from(base.map_or("", |row| row.text("base")));
        let folder = base.parent().unwrap_or(Path::new("/"));
        let rows = answers.first().map(Vec::as_slice).unwrap_or_default();
        let names = rows.iter().map(|row| row.text("log_name"));
        Ok(names.map(|name| folder.join(name)).collect())
    }

    /// Removes the agent's own transactions beyond the fork from the log. The primary's transactions
    /// overwrite what they changed.
    async fn rewound(
        &mut self,
        dialect: Dialect,
        holding: &DataSet,
        fork: &Gtids,
    ) -> Result<(), DriverError> {
        let forget = dialect.forget_log(&self.version);
        let stop = dialect.forget_primary();
        let kept = fork.count();
        let text = match dialect {
            Dialect::MariaDb => {
                let state = BinlogState::read(&holding.written)
                    .unwrap_or_default()
                    .up_to(fork);
                format!(
                    "{stop}; SET SESSION sql_log_bin = 0; \
                     DELETE FROM tenure.epochs WHERE began >= {kept}; \
                     SET SESSION sql_log_bin = 1; {forget}; \
                     SET GLOBAL gtid_binlog_state = '{state}'; SET GLOBAL gtid_slave_pos = '{fork}'"
                )
            }
            Dialect::MySql => format!(
                "{stop}; SET GLOBAL super_read_only = 0; SET SESSION sql_log_bin = 0; \
                 DELETE FROM tenure.epochs WHERE began >= {kept}; SET SESSION sql_log_bin = 1; \
                 {forget}; SET GLOBAL gtid_purged = '{fork}'; SET GLOBAL super_read_only = 1"
            ),
        };
        // If this is interrupted after the log is deleted, the position is lost. The next attempt reads it
        // from this file.
        let mark = self.rewinding();
        tenure_proto::durable::write(&mark, format!("- - {fork}\n").as_bytes())
            .map_err(|error| DriverError::file("cannot write", &mark, error))?;
        let what = "removing the agent's own transactions";
        let within = self.settings.apply_within.max(self.settings.answer_within);
        let asked = self.acting.ask(&self.connector, &text, within).await;
        asked.map_err(|trouble| trouble.about(&self.connector.endpoint, what))?;
        self.rewound_for_good();
        Ok(())
    }

    /// The file that holds the fork while the log is being cut there.
    fn rewinding(&self) -> PathBuf {
        self.settings
            .save_dir
            .join(format!("{}.forgets-beyond", self.service))
    }

    fn rewound_for_good(&self) {
        // The file may be gone already.
        let _ = std::fs::remove_file(self.rewinding());
    }

    /// Sets the position of a server that has data but an empty log. A file has the position, after a copy and after
    /// an interrupted [`Self::rewound`].
    pub(super) async fn begun_after_copy(
        &mut self,
        dialect: Dialect,
        holding: DataSet,
    ) -> Result<DataSet, DriverError> {
        let is_copy = holding.gtids.is_empty() && holding.lineage.epoch().is_some();
        let fork = is_copy.then(|| stands_in(dialect, &self.rewinding()));
        let fork = fork.flatten();
        // MySQL's clone sets the position by itself.
        if !is_copy || (dialect == Dialect::MySql && fork.is_none()) {
            self.rewound_for_good();
            return Ok(holding);
        }
        let folder = PathBuf::from(&self.last.datadir);
        let Some(gtids) = fork.or_else(|| copied_up_to(&folder)) else {
            return Err(DriverError::Held(format!(
                "{} has data but an empty binary log, so its position is not known: set gtid_binlog_state \
                 to the position of the copy (`RESET MASTER; SET GLOBAL gtid_binlog_state = '...'`)",
                self.connector.endpoint
            )));
        };
        let stop = dialect.forget_primary();
        let text = match dialect {
            Dialect::MariaDb => format!(
                "{stop}; RESET MASTER; SET GLOBAL gtid_binlog_state = '{gtids}'; \
                 SET GLOBAL gtid_slave_pos = '{gtids}'"
            ),
            Dialect::MySql => format!(
                "{stop}; SET GLOBAL super_read_only = 0; SET GLOBAL gtid_purged = '{gtids}'; \
                 SET GLOBAL super_read_only = 1"
            ),
        };
        self.send("setting the position of the copy", &text).await?;
        self.rewound_for_good();
        // The files are valid only right after the copy. If the log is deleted later, they would give an outdated
        // position.
        for name in COPY_SAYS {
            let _ = std::fs::remove_file(folder.join(name));
        }
        Ok(DataSet {
            written: gtids.to_string(),
            gtids,
            ..holding
        })
    }

    /// Marks the instance as a new store, and drops the notes about the old store. The instance is now a replica, and
    /// may lack transactions that it has acknowledged.
    pub(super) fn is_another_store(&mut self) {
        self.rewound_for_good();
        self.take_next_number();
        self.remember(AssignedRole::Replica);
    }
}

/// The position that the copy tool recorded.
fn copied_up_to(folder: &Path) -> Option<Gtids> {
    COPY_SAYS
        .iter()
        .find_map(|name| stands_in(Dialect::MariaDb, &folder.join(name)))
}

/// Reads GTIDs from the third word of a file.
fn stands_in(dialect: Dialect, path: &Path) -> Option<Gtids> {
    let text = std::fs::read_to_string(path).ok()?;
    let gtids = Gtids::read(dialect, text.split_whitespace().nth(2)?)?;
    (!gtids.is_empty()).then_some(gtids)
}

/// What the agent did with the transactions that only this instance had.
fn saved(tail: &Tail, errant: &str) -> String {
    match &tail.path {
        Some(path) => format!(
            "{} transactions ({errant}, {} bytes) saved to {}",
            tail.transactions,
            tail.bytes,
            path.display()
        ),
        None if tail.has_gap => format!(
            "it lacked transactions of the primary, because it had logged transactions by itself ({errant}); \
             they changed no data"
        ),
        None => {
            format!("nothing saved: its binary logs no longer have its own transactions ({errant})")
        }
    }
}

/// Describes the transactions that only this instance has.
fn errant(found: Option<&Comparison>, holding: &DataSet) -> String {
    match found {
        Some(found) if found.fork.is_empty() => format!("up to {}", found.own),
        Some(found) => format!("up to {}, beyond {}", found.own, found.fork),
        None => format!(
            "up to {}, nothing in common with the primary",
            holding.gtids
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_of_a_copy_is_read_from_its_files() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(copied_up_to(folder.path()), None);
        let path = folder.path().join("xtrabackup_binlog_info");
        std::fs::write(&path, "binlog.000003\t4711\t0-2-99\n").unwrap();
        assert_eq!(copied_up_to(folder.path()).unwrap().to_string(), "0-2-99");
        std::fs::write(&path, "binlog.000003\t4711\t\n").unwrap();
        assert_eq!(copied_up_to(folder.path()), None);
    }
}
