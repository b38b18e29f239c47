//! How MariaDB and MySQL name the same things.

/// Whether an instance is MariaDB or MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// GTIDs are `domain-server-sequence`.
    MariaDb,
    /// GTIDs are `uuid:interval`.
    MySql,
}

impl Dialect {
    /// Recognises the dialect by the version that an instance reports.
    pub(super) fn of(version: &str, comment: &str) -> Self {
        let said = format!("{version} {comment}").to_lowercase();
        if said.contains("mariadb") {
            Self::MariaDb
        } else {
            Self::MySql
        }
    }

    /// The queries of an observation: replication threads, variables, and the state of the semi-synchronous wait.
    pub(super) fn look(self) -> &'static str {
        match self {
            Self::MariaDb => {
                "SHOW SLAVE STATUS; \
                 SELECT @@read_only AS read_only, @@gtid_binlog_pos AS done, \
                 @@gtid_binlog_state AS lineage, @@gtid_slave_pos AS follows_from, @@log_bin AS log_bin, \
                 @@log_slave_updates AS log_updates, @@sync_binlog AS sync_binlog, \
                 @@innodb_flush_log_at_trx_commit AS flush_log, @@gtid_strict_mode AS strict, \
                 @@rpl_semi_sync_master_enabled AS semi_enabled, \
                 @@rpl_semi_sync_master_timeout AS semi_timeout, \
                 @@rpl_semi_sync_master_wait_no_slave AS semi_alone, \
                 @@rpl_semi_sync_master_wait_point AS semi_point, 1 AS semi_count, \
                 @@rpl_semi_sync_slave_enabled AS semi_replica, @@server_id AS server_id, \
                 1 AS sealed, @@datadir AS datadir; \
                 SELECT LOWER(VARIABLE_NAME) AS name, VARIABLE_VALUE AS value \
                 FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME IN \
                 ('RPL_SEMI_SYNC_MASTER_STATUS', 'RPL_SEMI_SYNC_MASTER_CLIENTS', 'UPTIME')"
            }
            // The semi-synchronous variables exist only after their plug-ins are installed. Before that, a
            // statement that names one as `@@` fails. In this table a missing variable is NULL.
            Self::MySql => {
                "SHOW REPLICA STATUS; \
                 SELECT @@read_only AS read_only, @@super_read_only AS sealed, @@offline_mode AS offline, \
                 @@gtid_executed AS done, \
                 @@gtid_executed AS lineage, '' AS follows_from, @@log_bin AS log_bin, \
                 @@log_replica_updates AS log_updates, @@sync_binlog AS sync_binlog, \
                 @@innodb_flush_log_at_trx_commit AS flush_log, @@gtid_mode AS strict, semi.*, \
                 @@server_id AS server_id, @@datadir AS datadir FROM (SELECT \
                 MAX(IF(VARIABLE_NAME = 'rpl_semi_sync_source_enabled', VARIABLE_VALUE, NULL)) AS semi_enabled, \
                 MAX(IF(VARIABLE_NAME = 'rpl_semi_sync_source_timeout', VARIABLE_VALUE, NULL)) AS semi_timeout, \
                 MAX(IF(VARIABLE_NAME = 'rpl_semi_sync_source_wait_no_replica', VARIABLE_VALUE, NULL)) AS semi_alone, \
                 MAX(IF(VARIABLE_NAME = 'rpl_semi_sync_source_wait_point', VARIABLE_VALUE, NULL)) AS semi_point, \
                 MAX(IF(VARIABLE_NAME = 'rpl_semi_sync_source_wait_for_replica_count', VARIABLE_VALUE, NULL)) AS semi_count, \
                 MAX(IF(VARIABLE_NAME = 'rpl_semi_sync_replica_enabled', VARIABLE_VALUE, NULL)) AS semi_replica \
                 FROM performance_schema.global_variables WHERE VARIABLE_NAME LIKE 'rpl_semi_sync_%') AS semi; \
                 SELECT LOWER(VARIABLE_NAME) AS name, VARIABLE_VALUE AS value \
                 FROM performance_schema.global_status WHERE VARIABLE_NAME IN \
                 ('Rpl_semi_sync_source_status', 'Rpl_semi_sync_source_clients', 'Uptime')"
            }
        }
    }

    /// The queries for the replication state alone.
    pub(super) fn replication(self) -> &'static str {
        match self {
            Self::MariaDb => "SHOW SLAVE STATUS; SELECT @@gtid_binlog_pos AS done",
            Self::MySql => "SHOW REPLICA STATUS; SELECT @@gtid_executed AS done",
        }
    }

    /// Makes the instance read-only. In MySQL this stops administrators too.
    pub(super) fn close(self) -> &'static str {
        match self {
            Self::MariaDb => "SET GLOBAL read_only = 1",
            Self::MySql => "SET GLOBAL super_read_only = 1",
        }
    }

    /// Lets the instance take writes. An agent that ended during a fence may have left MySQL offline, so this
    /// ends that too.
    pub(super) fn open(self) -> &'static str {
        match self {
            Self::MariaDb => "SET GLOBAL read_only = 0",
            Self::MySql => {
                "SET GLOBAL super_read_only = 0; SET GLOBAL read_only = 0; SET GLOBAL offline_mode = 0"
            }
        }
    }

    /// Disconnects all clients and keeps them out, except accounts with `CONNECTION_ADMIN`. Only MySQL has
    /// this.
    pub(super) fn cut_off(self) -> Option<&'static str> {
        match self {
            Self::MariaDb => None,
            Self::MySql => Some("SET GLOBAL offline_mode = 1"),
        }
    }

    /// Ends the commits' wait for replicas. In MariaDB `KILL` does this. In MySQL `KILL` only closes the
    /// client's connection, and the commit goes on waiting.
    pub(super) fn end_waits(self) -> Option<&'static str> {
        match self {
            Self::MariaDb => None,
            Self::MySql => Some("SET GLOBAL rpl_semi_sync_source_enabled = 0"),
        }
    }

    /// Lets clients in again after [`Self::cut_off`].
    pub(super) fn let_in(self) -> Option<&'static str> {
        match self {
            Self::MariaDb => None,
            Self::MySql => Some("SET GLOBAL offline_mode = 0"),
        }
    }

    /// Refuses the writes of clients, but lets the agent write.
    pub(super) fn half_open(self) -> &'static str {
        match self {
            // The agent's account has READ ONLY ADMIN.
            Self::MariaDb => "SET GLOBAL read_only = 1",
            Self::MySql => "SET GLOBAL read_only = 1; SET GLOBAL super_read_only = 0",
        }
    }

    /// Asks whether clients' writes are refused, which `read_only` alone does. `super_read_only` would not
    /// tell: it is off if the configuration sets only `read-only`.
    pub(super) fn is_closed(self) -> &'static str {
        match self {
            Self::MariaDb => "SELECT @@read_only AS read_only, @@gtid_binlog_pos AS done",
            Self::MySql => "SELECT @@read_only AS read_only, @@gtid_executed AS done",
        }
    }

    pub(super) fn stop_receiving(self) -> &'static str {
        match self {
            Self::MariaDb => "STOP SLAVE IO_THREAD",
            Self::MySql => "STOP REPLICA IO_THREAD",
        }
    }

    pub(super) fn stop_replication(self) -> &'static str {
        match self {
            Self::MariaDb => "STOP SLAVE",
            Self::MySql => "STOP REPLICA",
        }
    }

    pub(super) fn start_replication(self) -> &'static str {
        match self {
            Self::MariaDb => "START SLAVE",
            Self::MySql => "START REPLICA",
        }
    }

    pub(super) fn start_applying(self) -> &'static str {
        match self {
            Self::MariaDb => "START SLAVE SQL_THREAD",
            Self::MySql => "START REPLICA SQL_THREAD",
        }
    }

    /// Makes the instance forget its primary.
    pub(super) fn forget_primary(self) -> &'static str {
        match self {
            Self::MariaDb => "STOP SLAVE; RESET SLAVE ALL",
            Self::MySql => "STOP REPLICA; RESET REPLICA ALL",
        }
    }

    /// Makes each commit wait until `acks` replicas have it. With 0 no commit waits. The timeout is the
    /// longest possible (49 days), because after the timeout commits would succeed without a replica.
    pub(super) fn semi_sync(self, acks: u32) -> String {
        let on = u32::from(acks > 0);
        match self {
            Self::MariaDb => format!(
                "SET GLOBAL rpl_semi_sync_slave_enabled = 0; \
                 SET GLOBAL rpl_semi_sync_master_timeout = {SEMI_TIMEOUT}; \
                 SET GLOBAL rpl_semi_sync_master_wait_no_slave = 1; \
                 SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC; \
                 SET GLOBAL rpl_semi_sync_master_enabled = {on}"
            ),
            Self::MySql => format!(
                "SET GLOBAL rpl_semi_sync_replica_enabled = 0; \
                 SET GLOBAL rpl_semi_sync_source_timeout = {SEMI_TIMEOUT}; \
                 SET GLOBAL rpl_semi_sync_source_wait_no_replica = 1; \
                 SET GLOBAL rpl_semi_sync_source_wait_point = AFTER_SYNC; \
                 SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = {}; \
                 SET GLOBAL rpl_semi_sync_source_enabled = {on}",
                acks.max(1)
            ),
        }
    }

    /// Makes a replica acknowledge what it has written to its relay log. The agent sets this only while the
    /// server runs. A server that recovers from a crash with this set discards transactions that no replica
    /// had acknowledged. It does not save them (MDEV-21117).
    ///
    /// When MariaDB stops receiving, it first tries to end its connection at the primary. A frozen primary
    /// delays that until the timeout: 5 s by default, and 1 s at least.
    pub(super) fn acknowledge(self) -> &'static str {
        match self {
            Self::MariaDb => {
                "SET GLOBAL rpl_semi_sync_master_enabled = 0; \
                 SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = 1; \
                 SET GLOBAL rpl_semi_sync_slave_enabled = 1"
            }
            Self::MySql => {
                "SET GLOBAL rpl_semi_sync_source_enabled = 0; \
                 SET GLOBAL rpl_semi_sync_replica_enabled = 1; SET GLOBAL offline_mode = 0"
            }
        }
    }

    /// MySQL has the semi-synchronous wait in two plug-ins, and copies data with a third. MariaDB has all of
    /// this built in. Every instance gets the clone plug-in, because both ends of a copy need it.
    pub(super) fn plugins(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::MariaDb => &[],
            Self::MySql => &[
                ("rpl_semi_sync_source", "semisync_source.so"),
                ("rpl_semi_sync_replica", "semisync_replica.so"),
                ("clone", "mysql_clone.so"),
            ],
        }
    }

    /// Deletes all binary logs, and resets the GTIDs.
    pub(super) fn forget_log(self, version: &str) -> &'static str {
        match self {
            Self::MySql if at_least(version, (8, 4)) => "RESET BINARY LOGS AND GTIDS",
            Self::MariaDb | Self::MySql => "RESET MASTER",
        }
    }
}

/// In milliseconds: the longest timeout that both dialects accept.
pub(super) const SEMI_TIMEOUT: u64 = 4_294_967_295;

/// Whether a version is `wanted` or later.
pub(super) fn at_least(version: &str, wanted: (u32, u32)) -> bool {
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

    #[test]
    fn zero_acknowledgements_turn_semi_sync_off() {
        assert!(
            Dialect::MariaDb
                .semi_sync(0)
                .ends_with("master_enabled = 0")
        );
        assert!(
            Dialect::MariaDb
                .semi_sync(1)
                .ends_with("master_enabled = 1")
        );
        assert!(Dialect::MySql.semi_sync(2).contains("replica_count = 2"));
    }
}
