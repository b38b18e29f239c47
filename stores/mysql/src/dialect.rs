//! How MariaDB and MySQL name the same things.

use super::pause::PAUSE_LOCK;

/// Whether an instance is MariaDB or MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// GTIDs are `domain-server-sequence`.
    MariaDb,
    /// GTIDs are `uuid:interval`.
    MySql,
}

impl Dialect {
    /// Recognises the dialect by the version that an instance reports.
    pub(crate) fn of(version: &str, comment: &str) -> Self {
        let said = format!("{version} {comment}").to_lowercase();
        if said.contains("mariadb") {
            Self::MariaDb
        } else {
            Self::MySql
        }
    }

    /// The queries of a reading: replication threads, variables, and the state of the semi-synchronous wait.
    pub(crate) fn look(self) -> String {
        let checked = super::manual::columns(self);
        let common = format!(
            "@@read_only AS read_only, @@server_id AS server_id, @@datadir AS datadir, @@version AS version, \
             IS_USED_LOCK('{PAUSE_LOCK}') AS pause{checked}"
        );
        match self {
            Self::MariaDb => {
                let semi = [
                    "master_enabled",
                    "master_timeout",
                    "master_wait_no_slave",
                    "master_wait_point",
                    "slave_enabled",
                ];
                let semi = semi
                    .map(|it| format!("@@rpl_semi_sync_{it} AS rpl_semi_sync_{it}"))
                    .join(", ");
                format!(
                    "SHOW ALL SLAVES STATUS; \
                     SELECT @@gtid_binlog_pos AS done, @@gtid_binlog_state AS written, @@server_id AS author, \
                     1 AS sealed, 1 AS rpl_semi_sync_master_wait_for_slave_count, {semi}, {common}; \
                     SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM information_schema.GLOBAL_STATUS \
                     WHERE VARIABLE_NAME IN ('RPL_SEMI_SYNC_MASTER_STATUS', 'RPL_SEMI_SYNC_MASTER_CLIENTS')"
                )
            }
            // A commit moves from `gtid_owned` to `gtid_executed`. In the other order, both could miss it. The
            // semi-synchronous variables exist only with their plug-ins, so no statement may name one as `@@`.
            Self::MySql => format!(
                "SHOW REPLICA STATUS; \
                 SELECT @@global.gtid_owned AS owned, @@gtid_executed AS done, @@server_uuid AS author, \
                 @@super_read_only AS sealed, @@offline_mode AS offline, {common}; \
                 SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.global_variables \
                 WHERE VARIABLE_NAME LIKE 'rpl_semi_sync_%' UNION ALL \
                 SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME IN \
                 ('Rpl_semi_sync_source_status', 'Rpl_semi_sync_source_clients', 'Rpl_semi_sync_master_status', \
                 'Rpl_semi_sync_master_clients')"
            ),
        }
    }

    /// The statement that lists the replicas which have registered here.
    pub(crate) fn replicas(self) -> &'static str {
        match self {
            Self::MariaDb => "SHOW SLAVE HOSTS",
            Self::MySql => "SHOW REPLICAS",
        }
    }

    /// Makes the instance read-only. In MySQL this stops administrators too.
    pub(crate) fn close(self) -> &'static str {
        match self {
            Self::MariaDb => "SET GLOBAL read_only = 1",
            Self::MySql => "SET GLOBAL super_read_only = 1",
        }
    }

    /// Lets the instance take writes. An agent that ended during a fence may have left MySQL offline, so this
    /// ends that too.
    pub(crate) fn open(self) -> &'static str {
        match self {
            Self::MariaDb => "SET GLOBAL read_only = 0",
            Self::MySql => {
                "SET GLOBAL super_read_only = 0; SET GLOBAL read_only = 0; SET GLOBAL offline_mode = 0"
            }
        }
    }

    /// Disconnects all clients and keeps them out, except accounts with `CONNECTION_ADMIN`. Only MySQL has
    /// this.
    pub(crate) fn cut_off(self) -> Option<&'static str> {
        match self {
            Self::MariaDb => None,
            Self::MySql => Some("SET GLOBAL offline_mode = 1"),
        }
    }

    /// Lets clients in again after [`Self::cut_off`].
    pub(crate) fn let_in(self) -> Option<&'static str> {
        match self {
            Self::MariaDb => None,
            Self::MySql => Some("SET GLOBAL offline_mode = 0"),
        }
    }

    /// Refuses the writes of clients, but lets the agent write.
    pub(crate) fn half_open(self) -> &'static str {
        match self {
            // The agent's account has READ ONLY ADMIN.
            Self::MariaDb => "SET GLOBAL read_only = 1",
            Self::MySql => "SET GLOBAL read_only = 1; SET GLOBAL super_read_only = 0",
        }
    }

    pub(crate) fn stop_receiving(self) -> &'static str {
        match self {
            Self::MariaDb => "STOP SLAVE IO_THREAD",
            Self::MySql => "STOP REPLICA IO_THREAD",
        }
    }

    pub(crate) fn stop_replication(self) -> &'static str {
        match self {
            Self::MariaDb => "STOP SLAVE",
            Self::MySql => "STOP REPLICA",
        }
    }

    pub(crate) fn start_replication(self) -> &'static str {
        match self {
            Self::MariaDb => "START SLAVE",
            Self::MySql => "START REPLICA",
        }
    }

    pub(crate) fn start_applying(self) -> &'static str {
        match self {
            Self::MariaDb => "START SLAVE SQL_THREAD",
            Self::MySql => "START REPLICA SQL_THREAD",
        }
    }

    /// Waits until the instance has applied these transactions, or until the time is over.
    pub(crate) fn awaiting(
        self,
        gtids: &super::gtid::Gtids,
        within: std::time::Duration,
    ) -> String {
        let function = match self {
            Self::MariaDb => "MASTER_GTID_WAIT",
            Self::MySql => "WAIT_FOR_EXECUTED_GTID_SET",
        };
        format!("SELECT {function}('{gtids}', {:.3})", within.as_secs_f64())
    }

    /// Makes the instance forget its primary.
    pub(crate) fn forget_primary(self) -> &'static str {
        match self {
            Self::MariaDb => "STOP SLAVE; RESET SLAVE ALL",
            Self::MySql => "STOP REPLICA; RESET REPLICA ALL",
        }
    }

    /// Removes a replication channel. `name` must be quoted.
    pub(crate) fn forget_channel(self, name: &str) -> String {
        match self {
            Self::MariaDb => format!("STOP SLAVE {name}; RESET SLAVE {name} ALL"),
            Self::MySql => {
                format!("STOP REPLICA FOR CHANNEL {name}; RESET REPLICA ALL FOR CHANNEL {name}")
            }
        }
    }

    /// Deletes all binary logs, and resets the GTIDs.
    pub(crate) fn forget_log(self, version: &str) -> &'static str {
        match self {
            Self::MySql if at_least(version, (8, 4)) => "RESET BINARY LOGS AND GTIDS",
            Self::MariaDb | Self::MySql => "RESET MASTER",
        }
    }
}

/// Whether a version is `wanted` or later.
pub(crate) fn at_least(version: &str, wanted: (u32, u32)) -> bool {
    let mut parts = version
        .split(['.', '-'])
        .map_while(|part| part.parse().ok());
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) >= wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mariadb_and_mysql_are_distinguished() {
        let table = [
            (
                "10.11.19-MariaDB-0+deb12u1-log",
                "Debian 12",
                Dialect::MariaDb,
            ),
            (
                "11.4.2",
                "mariadb.org binary distribution (MariaDB)",
                Dialect::MariaDb,
            ),
            ("8.0.36", "MySQL Community Server - GPL", Dialect::MySql),
            (
                "8.0.35-27",
                "Percona Server (GPL), Release 27",
                Dialect::MySql,
            ),
        ];
        for (version, comment, dialect) in table {
            assert_eq!(Dialect::of(version, comment), dialect, "{version}");
        }
        assert!(at_least("8.4.0", (8, 4)) && at_least("9.0.1", (8, 4)));
        assert!(!at_least("8.0.36", (8, 4)) && !at_least("", (8, 4)));
    }
}
