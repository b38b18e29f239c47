//! All SQL that the agent ever sends to MariaDB or MySQL, in one module that a DBA can audit.
//!
//! A connection accepts only a [`Query`] or a [`Change`], and only this module can construct them.
//! `sql/compare.rs` has the reads that compare data. This file has three sections:
//!
//! 1. **Reads** change nothing beyond the agent's own session.
//! 2. **Writes** change the server, its data or the sessions of others.
//! 3. **Statements for an administrator** are printed by `tenure adopt` and `tenure check`, and
//!    never sent.
//!
//! Only a step of a plan and the fence can send a write, because the connection demands their
//! `WriteAccess`. There are three exceptions, and no others:
//!
//! * The audit of a MariaDB sends [`open_proxy_account`].
//! * The probe's own task sends [`test_write`] to a primary, under an account that a fence stops.
//! * A new connection for steps first sends [`kill`] for the agent's own previous one, so that no
//!   abandoned statement takes effect later. If that connection waits for replicas on behalf of
//!   clients, those must be ended before it.
//!
//! Each entry names the privileges that it needs. Where two are separated by a slash, the first is
//! MariaDB's and the second is MySQL's. An entry that names none needs none. Besides these
//! statements, `mariadb-backup` sends its own under the agent's account.

pub(crate) mod compare;

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;

use tenure_agent::driver::InspectionFinding;
use tenure_agent::driver::PortSet;
use tenure_agent::driver::health::MARK;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::settings::{Secret, Tls};
use tenure_core::values::{Endpoint, Epoch};

use crate::facts::accounts::{AccountChange, PROBE, PROXY, READER, REPLICA_PREFIX};
use crate::facts::dialect::{Dialect, at_least};
use crate::facts::events::{Event, EventName};
use crate::facts::gtid::Gtids;
use crate::facts::semisync::{Former, Plugins, SEMI_TIMEOUT};
use crate::facts::status::{NO_ACCOUNT, Replication, Status};
use crate::facts::{PrimaryRole, Setup, variables};
use crate::settings::Login;

/// Statements that change nothing beyond the agent's own session.
pub(crate) struct Query(String);

/// Statements that change the server, its data or the sessions of others.
pub(crate) struct Change(String);

impl Query {
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

impl Change {
    /// The statements. They may contain a password, so they must not go into a message.
    pub(crate) fn text(&self) -> &str {
        &self.0
    }

    #[cfg(test)]
    pub(crate) fn for_test(text: &str) -> Self {
        change(text)
    }
}

fn query(text: impl Into<String>) -> Query {
    Query(text.into())
}

fn change(text: impl Into<String>) -> Change {
    Change(text.into())
}

/// Several changes in one round trip. The server stops at the first that fails.
fn in_order(changes: impl IntoIterator<Item = Change>) -> Change {
    let texts: Vec<String> = changes.into_iter().map(|change| change.0).collect();
    change(texts.join("; "))
}

/// Several queries in one round trip. The server runs them in order.
pub(crate) fn together(queries: &[&Query]) -> Query {
    let texts = Vec::from_iter(queries.iter().map(|query| query.text()));
    query(texts.join("; "))
}

/// A text as an SQL expression. It does not depend on what the SQL mode does with backslashes.
fn quoted(text: &str) -> String {
    let hex: String = text.bytes().map(|byte| format!("{byte:02X}")).collect();
    if text.contains(['\'', '\\', '\0']) {
        return format!("CONVERT(X'{hex}' USING utf8mb4)");
    }
    format!("'{text}'")
}

/// A text as a plain literal. Statements about accounts, TLS files and cloning accept no
/// expression.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn identifier(text: &str) -> String {
    format!("`{}`", text.replace('`', "``"))
}

fn id_list(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    ids.join(",")
}

/// The connection for steps holds this named lock.
const STEPS_LOCK: &str = "tenure-steps";
/// The connection of a pause holds this named lock. So each reading shows a pause, also one that
/// was abandoned.
const PAUSE_LOCK: &str = "tenure-pause";

// =================================================================================================
// 1. READS
// =================================================================================================

// ----- The agent's own session -----

/// The first statements on each connection. They keep the server from closing it while it is idle.
/// They also limit how long a statement waits for a lock. The other settings would change what the
/// agent's statements mean, if the session took them from the server. Only MariaDB reads the
/// comment.
pub(crate) fn greeting() -> Query {
    query(
        "SET SESSION wait_timeout = 31536000, lock_wait_timeout = 5, autocommit = 1, \
         completion_type = 0, sql_safe_updates = 0, sql_big_selects = 1, \
         sql_select_limit = 18446744073709551615, sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION' \
         /*M! , sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION,NO_AUTO_CREATE_USER', \
         max_statement_time = 0 */; \
         SHOW GLOBAL STATUS LIKE 'Uptime'; \
         SELECT @@version AS version, @@version_comment AS comment, @@pid_file AS pid_file",
    )
}

/// Shows that a server answers.
pub(crate) fn ping() -> Query {
    query("SELECT 1")
}

/// Keeps a connection waiting, so that its end shows at once that the server may have exited.
pub(crate) fn sleep(seconds: u64) -> Query {
    query(format!("DO SLEEP({seconds})"))
}

/// Takes the named lock of the connection for steps, or else shows which connection holds it.
pub(crate) fn claim_steps_lock() -> Query {
    query(format!(
        "SELECT GET_LOCK('{STEPS_LOCK}', 0) AS got, IS_USED_LOCK('{STEPS_LOCK}') AS holder"
    ))
}

/// Takes a named lock, which tells other agents that this one manages the instance.
pub(crate) fn mark_as_managed() -> Query {
    query(format!(
        "SELECT IF(IS_FREE_LOCK('{MARK}'), GET_LOCK('{MARK}', 0), 1) AS marked"
    ))
}

/// Whether some agent holds the lock of [`mark_as_managed`].
pub(crate) fn is_marked() -> Query {
    query(format!("SELECT IS_FREE_LOCK('{MARK}') = 0 AS taken"))
}

/// The expiry date of the server's certificate on this connection.
pub(crate) fn certificate_expiry() -> Query {
    query("SHOW STATUS LIKE 'Ssl_server_not_after'")
}

/// The number of whole days until `date`, which is an answer to [`certificate_expiry`].
pub(crate) fn days_until(date: &str) -> Query {
    let date = literal(date);
    query(format!(
        "SELECT TIMESTAMPDIFF(DAY, UTC_TIMESTAMP(), STR_TO_DATE({date}, '%b %e %T %Y GMT')) AS days"
    ))
}

// ----- Replication -----

/// How many statements [`status`] has. [`status_without_epochs`] lacks the last one.
pub(crate) const STATUS_ANSWERS: usize = 4;

/// [`status_without_epochs`], and then the changes of primary that the data record, the latest
/// first.
///
/// Also needs `SELECT` on `tenure.*`.
pub(crate) fn status(dialect: Dialect) -> Query {
    let status = status_without_epochs(dialect).0;
    query(format!(
        "{status}; SELECT epoch, began, gtids FROM tenure.epochs ORDER BY epoch DESC LIMIT 200"
    ))
}

/// The queries of each reading: replication threads, variables, and the state of the
/// semi-synchronous wait.
///
/// Needs `REPLICA MONITOR` / `REPLICATION CLIENT`.
pub(crate) fn status_without_epochs(dialect: Dialect) -> Query {
    let checked: String = variables::names(dialect)
        .map(|name| format!(", @@{name} AS {name}"))
        .collect();
    let common = format!(
        "@@read_only AS read_only, @@server_id AS server_id, @@datadir AS datadir, @@version AS version, \
         IS_USED_LOCK('{PAUSE_LOCK}') AS pause{checked}"
    );
    query(match dialect {
        Dialect::MariaDb => {
            let semi = [
                "master_enabled",
                "master_timeout",
                "master_wait_no_slave",
                "master_wait_point",
                "slave_enabled",
            ];
            let semi = semi
                .map(|name| format!("@@rpl_semi_sync_{name} AS rpl_semi_sync_{name}"))
                .join(", ");
            // A transaction reaches the log first. In the other order, it could seem to be
            // unlogged.
            format!(
                "SHOW ALL SLAVES STATUS; \
                 SELECT @@gtid_slave_pos AS follows_from, \
                 @@gtid_binlog_pos AS done, @@gtid_binlog_state AS written, @@server_id AS author, \
                 1 AS sealed, 1 AS rpl_semi_sync_master_wait_for_slave_count, {semi}, {common}; \
                 SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM information_schema.GLOBAL_STATUS \
                 WHERE VARIABLE_NAME IN ('RPL_SEMI_SYNC_MASTER_STATUS', 'RPL_SEMI_SYNC_MASTER_CLIENTS')"
            )
        }
        // A commit moves from `gtid_owned` to `gtid_executed`. In the other order, both could miss
        // it. The semi-synchronous variables exist only with their plug-ins, so no statement may
        // name one as `@@`.
        Dialect::MySql => format!(
            "SHOW REPLICA STATUS; \
             SELECT @@global.gtid_owned AS owned, @@gtid_executed AS done, @@server_uuid AS author, \
             @@super_read_only AS sealed, @@offline_mode AS offline, {common}; \
             SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.global_variables \
             WHERE VARIABLE_NAME LIKE 'rpl_semi_sync_%' UNION ALL \
             SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME IN \
             ('Rpl_semi_sync_source_status', 'Rpl_semi_sync_source_clients', 'Rpl_semi_sync_master_status', \
             'Rpl_semi_sync_master_clients')"
        ),
    })
}

/// The latest test write that the instance has applied.
///
/// Needs `SELECT` on `tenure.*`.
pub(crate) fn read_test_write() -> Query {
    query("SELECT epoch, written FROM tenure.progress WHERE id = 1")
}

/// The server's clock in milliseconds, and these global variables, as far as it has them.
pub(crate) fn profile(variables: &[&str]) -> Query {
    let names = variables.join("', '");
    query(format!(
        "SET SESSION time_zone = '+00:00'; SELECT ROUND(UNIX_TIMESTAMP(NOW(3)) * 1000) AS now; \
         SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{names}')"
    ))
}

/// The accounts that can log in from other machines, except those for replication and the agent's.
/// Each row has one thing that an account needs: its login, with a checksum of its password unless
/// that is salted, its rights to one schema, table, column or routine, or a role. The checksum of a
/// salted password has a column of its own.
///
/// Needs `SELECT` on `mysql.*`.
pub(crate) fn open_accounts(dialect: Dialect, agent: &str) -> Query {
    let unlocked = match dialect {
        Dialect::MariaDb => {
            "(User, Host) IN (SELECT User, Host FROM mysql.global_priv WHERE NOT JSON_VALUE(Priv, '$.account_locked') <=> 1)"
        }
        Dialect::MySql => "account_locked = 'N'",
    };
    let remote = format!(
        "User NOT LIKE 'tenure-%' AND User NOT IN ('', {}) AND Host NOT IN ('', 'localhost', '127.0.0.1', '::1', @@hostname)",
        literal(agent)
    );
    let rights = "Select_priv, Insert_priv, Update_priv, Delete_priv, Execute_priv, Create_priv, Drop_priv, \
         Alter_priv, Index_priv, Lock_tables_priv, Create_tmp_table_priv, Trigger_priv";
    let roles = match dialect {
        Dialect::MariaDb => "(SELECT User, Host, Role FROM mysql.roles_mapping) AS roles",
        Dialect::MySql => {
            "(SELECT TO_USER AS User, TO_HOST AS Host, FROM_USER AS Role FROM mysql.role_edges) AS roles"
        }
    };
    let granted = [
        (&*format!("Db, {rights}"), "mysql.db"),
        ("Db, Table_name, CRC32(Table_priv)", "mysql.tables_priv"),
        ("Db, Table_name, Column_name, CRC32(Column_priv)", "mysql.columns_priv"),
        ("Db, CRC32(Routine_name), CRC32(Proc_priv)", "mysql.procs_priv"),
        ("Role", roles),
    ]
    .map(|(what, from)| {
        format!("SELECT CONCAT(User, '@', Host) AS account, CONCAT_WS(' ', {what}) AS has FROM {from} WHERE {remote}")
    });
    query(format!(
        "SELECT CONCAT(User, '@', Host) AS account, CONCAT_WS(' ', {rights}, \
         IF(plugin = 'mysql_native_password', CRC32(authentication_string), 0)) AS has, \
         IF(plugin = 'mysql_native_password', '', CRC32(authentication_string)) AS salted \
         FROM mysql.user WHERE {remote} AND {unlocked} AND password_expired = 'N' AND Repl_slave_priv = 'N'; \
         {}",
        granted.join("; ")
    ))
}

/// The GTID sets of a MySQL primary. They show transactions that it has never logged.
pub(crate) fn executed_and_purged() -> Query {
    query("SELECT @@GLOBAL.gtid_executed AS executed, @@GLOBAL.gtid_purged AS purged")
}

/// The replicas that have registered at this server.
///
/// Needs `REPLICATION MASTER ADMIN` / `REPLICATION SLAVE`.
pub(crate) fn registered_replicas(dialect: Dialect) -> Query {
    query(match dialect {
        Dialect::MariaDb => "SHOW SLAVE HOSTS",
        Dialect::MySql => "SHOW REPLICAS",
    })
}

/// The period of the heartbeat that a replica has asked its primary for.
///
/// In MySQL, needs `SELECT` on `mysql.*`.
pub(crate) fn heartbeat_period(dialect: Dialect) -> Query {
    query(match dialect {
        Dialect::MariaDb => "SHOW GLOBAL STATUS LIKE 'Slave_heartbeat_period'",
        Dialect::MySql => "SELECT Heartbeat AS value FROM mysql.slave_master_info",
    })
}

/// Why a worker of MySQL's applier has stopped. The replica's status says only that one has failed.
///
/// Needs `SELECT` on this table.
pub(crate) fn worker_error() -> Query {
    query(
        "SELECT LAST_ERROR_MESSAGE AS error FROM performance_schema.replication_applier_status_by_worker \
         WHERE LAST_ERROR_NUMBER <> 0 ORDER BY LAST_ERROR_TIMESTAMP LIMIT 1",
    )
}

/// Waits until the instance has applied these transactions, or until the time is over.
pub(crate) fn await_applied(dialect: Dialect, gtids: &Gtids, within: Duration) -> Query {
    let function = match dialect {
        Dialect::MariaDb => "MASTER_GTID_WAIT",
        Dialect::MySql => "WAIT_FOR_EXECUTED_GTID_SET",
    };
    let seconds = within.as_secs_f64();
    query(format!("SELECT {function}('{gtids}', {seconds:.3})"))
}

/// Shows which schemas the binary log leaves out. It needs a lock that commits hold while they wait
/// for replicas.
///
/// Needs `BINLOG MONITOR` / `REPLICATION CLIENT`.
pub(crate) fn binary_log_status(own: &Status) -> Query {
    if own.dialect == Dialect::MySql && at_least(own.values.text("version"), (8, 2)) {
        query("SHOW BINARY LOG STATUS")
    } else {
        query("SHOW MASTER STATUS")
    }
}

/// Fails with error 1381 once MariaDB has turned its binary log off, which `log_bin` does not show.
/// Unlike [`binary_log_status`], it does not wait for commits.
///
/// Needs `BINLOG MONITOR`.
pub(crate) fn try_binary_log() -> Query {
    query("SELECT BINLOG_GTID_POS('no such file', 4)")
}

/// The transactions before MariaDB's oldest binary log.
///
/// Needs `BINLOG MONITOR`.
pub(crate) fn purged_transactions() -> Query {
    query("SELECT BINLOG_GTID_POS('', 4) AS purged")
}

/// The names and the place of the binary logs, from which the agent saves errant transactions.
///
/// Needs `BINLOG MONITOR` / `REPLICATION CLIENT`.
pub(crate) fn binary_logs() -> Query {
    query("SHOW BINARY LOGS; SELECT @@log_bin_basename AS base")
}

// ----- Connections. Each query of the process list needs `PROCESS`. -----

/// Which connections a fence ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Whose {
    /// The connections that run a statement or have an open transaction.
    Writers,
    /// The connections of all clients: an idle one may hold a lock.
    Clients,
    /// The connections of all accounts except the agents'.
    Applications,
}

/// Selects the ids of the connections to end. It leaves out replicas, and agents that run a
/// statement. [`Whose::Clients`] includes idle connections under the agent's account. Anybody may
/// have opened those, and an agent reconnects.
pub(crate) fn connections(whose: Whose, agent: &str) -> Query {
    let which = match whose {
        Whose::Writers => format!(
            "AND USER <> '{agent}' AND (COMMAND <> 'Sleep' OR ID IN \
             (SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX))"
        ),
        Whose::Applications => format!("AND USER <> '{agent}'"),
        Whose::Clients => format!("AND (USER <> '{agent}' OR COMMAND = 'Sleep')"),
    };
    query(format!(
        "SELECT ID AS id, STATE AS state FROM information_schema.PROCESSLIST \
         WHERE COMMAND NOT LIKE 'Binlog Dump%' \
         AND COMMAND NOT IN ('Daemon', 'Slave_IO', 'Slave_SQL', 'Slave_worker') \
         AND USER NOT IN ('system user', 'event_scheduler', 'unauthenticated user') \
         AND ID <> CONNECTION_ID() {which}"
    ))
}

/// The connections that the end of a fence removes: the remaining writers, and those of replicas.
pub(crate) fn writers_and_replicas(agent: &str) -> Query {
    let writers = connections(Whose::Writers, agent).0;
    query(format!(
        "{writers}; SELECT ID AS id FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'"
    ))
}

/// The appliers and all clients, when one of them blocks a step. While an applier runs a statement,
/// its command is `Query`.
pub(crate) fn appliers_and_clients(agent: &str) -> Query {
    let clients = connections(Whose::Clients, agent).0;
    query(format!(
        "SELECT ID AS id FROM information_schema.PROCESSLIST \
         WHERE USER = 'system user' AND COMMAND IN ('Slave_SQL', 'Slave_worker', 'Query'); {clients}"
    ))
}

/// The sessions of applications, and then InnoDB's report, which names those in a transaction.
/// `INNODB_TRX` would not do, because it is not renewed while somebody keeps reading it.
pub(crate) fn sessions(agent: &str) -> Query {
    let agent = literal(agent);
    query(format!(
        "SELECT ID AS id, USER AS user, HOST AS host, COMMAND AS command, STATE AS state, LEFT(INFO, 4000) AS statement \
         FROM information_schema.PROCESSLIST WHERE COMMAND NOT LIKE 'Binlog Dump%' AND COMMAND <> 'Daemon' \
         AND USER NOT IN ({agent}, 'system user', 'event_scheduler', 'unauthenticated user') \
         AND USER NOT LIKE 'tenure-%' ORDER BY TIME DESC; SHOW ENGINE INNODB STATUS"
    ))
}

/// Whether the lock of a pause waits for another session.
pub(crate) fn is_pause_held_up() -> Query {
    query(format!(
        "SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = IS_USED_LOCK('{PAUSE_LOCK}') AND STATE LIKE 'Waiting for%'"
    ))
}

/// The sessions of MySQL that are in a transaction. InnoDB's report leaves out those that have only
/// read.
///
/// Needs [`COMPARES`].
pub(crate) fn transactions() -> Query {
    query(
        "SELECT PROCESSLIST_ID AS id, EVENT_ID AS began FROM performance_schema.events_transactions_current \
         JOIN performance_schema.threads USING (THREAD_ID) WHERE STATE = 'ACTIVE'",
    )
}

/// MariaDB's receiver threads, which the agent kills so that they stop at once.
pub(crate) fn receiver_threads() -> Query {
    query("SELECT ID AS id FROM information_schema.PROCESSLIST WHERE COMMAND = 'Slave_IO'")
}

/// The connections that read the binary log. A replica that logged in before its account was locked
/// may ask for the binary log a moment later, so it counts too.
pub(crate) fn attached_replicas() -> Query {
    query(format!(
        "SELECT ID AS id, USER AS user, HOST AS host FROM information_schema.PROCESSLIST \
         WHERE COMMAND LIKE 'Binlog Dump%' OR USER LIKE '{REPLICA_PREFIX}%'"
    ))
}

/// The connections that commit, but only if one of `ids` waits for replicas. They must be ended
/// before that one.
pub(crate) fn commits_behind(ids: &[u64]) -> Query {
    let ids = id_list(ids);
    query(format!(
        "SELECT ID AS id, STATE AS state FROM information_schema.PROCESSLIST \
         WHERE STATE LIKE 'Commit%' AND EXISTS (SELECT 1 FROM information_schema.PROCESSLIST \
         WHERE ID IN ({ids}) AND STATE LIKE '%semi-sync ACK%')"
    ))
}

/// How many of these connections still exist.
pub(crate) fn count_connections(ids: &[u64]) -> Query {
    let ids = id_list(ids);
    query(format!(
        "SELECT COUNT(*) AS count FROM information_schema.PROCESSLIST WHERE ID IN ({ids})"
    ))
}

/// What the test write on this connection waits for. A commit that waits for replicas also blocks
/// the commits behind it. So this looks for such a commit, not only at the probe's.
pub(crate) fn wait_of(connection: u32) -> Query {
    query(format!(
        "SELECT STATE AS state, STATE LIKE '%semi-sync ACK%' AS waits FROM information_schema.PROCESSLIST \
         WHERE ID = {connection} OR STATE LIKE '%semi-sync ACK%' ORDER BY waits DESC LIMIT 1"
    ))
}

/// Counts the commits that wait for a replica, and the copies that wait for a commit.
pub(crate) fn waiting_commits_and_copies() -> Query {
    query(
        "SELECT SUM(STATE LIKE '%semi-sync ACK%') AS commits, \
         SUM(COMMAND = 'clone' AND STATE = 'starting' \
         OR INFO LIKE 'BACKUP STAGE%' AND STATE LIKE 'Waiting for%') AS copies \
         FROM information_schema.PROCESSLIST",
    )
}

/// The connections over which MySQL sends a clone.
pub(crate) fn clone_connections() -> Query {
    query("SELECT ID AS id FROM information_schema.PROCESSLIST WHERE COMMAND = 'clone'")
}

/// How many bytes the server has received since its start, those of a clone included.
pub(crate) fn bytes_received() -> Query {
    query("SHOW GLOBAL STATUS LIKE 'Bytes_received'")
}

/// The number of open connections, and their limit.
pub(crate) fn connection_use() -> Query {
    query("SHOW GLOBAL STATUS LIKE 'Threads_connected'; SELECT @@max_connections AS most")
}

// ----- The commits that MariaDB confirms without a replica -----

/// The counts of the commits whose wait has ended without an acknowledgement, and then of those
/// with one.
pub(crate) fn commit_counts() -> Query {
    query("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_%_tx'")
}

/// Fails with error 1381 once the server has turned its binary log off. The parser checks that, so
/// the function need not run. Every other way to see it needs a right to read the log.
pub(crate) fn require_binlog() -> Query {
    query("DO IF(0, BINLOG_GTID_POS(NULL, NULL), 0)")
}

/// When the process has started, whether it takes writes that wait for a replica, and which port it
/// sees of this connection.
pub(crate) fn commit_mode() -> Query {
    query(
        "SELECT CAST(UNIX_TIMESTAMP() - VARIABLE_VALUE AS SIGNED) AS started, @@GLOBAL.read_only AS read_only, \
         @@GLOBAL.rpl_semi_sync_master_enabled AS waits, (SELECT SUBSTRING_INDEX(HOST, ':', -1) \
         FROM information_schema.PROCESSLIST WHERE ID = CONNECTION_ID()) AS port \
         FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'UPTIME'",
    )
}

/// Takes a named lock for each bit of the set, and last one that says that the set is whole. Other
/// sessions can see nothing else that an account without privileges may change.
pub(crate) fn show_ports(ports: PortSet) -> Query {
    let lock =
        |ending: &str| format!("GET_LOCK(CONCAT('{PROXY}:', CONNECTION_ID(), '{ending}'), 0)");
    let bits = (0..PortSet::BITS).filter(|bit| ports.may_contain(*bit));
    let locks = Vec::from_iter(bits.map(|bit| lock(&format!(":{bit}"))).chain([lock("")]));
    query(format!("DO RELEASE_ALL_LOCKS(), {}", locks.join(", ")))
}

/// The sessions that may write, and for which no durable proxy [shows a port](show_ports). One at
/// the server's own loopback address counts as an operator's, unless a proxy connects from there.
///
/// Needs `PROCESS`, and `SELECT` on `mysql.*`.
pub(crate) fn clients_past_proxies(agent: &str) -> Query {
    let (agent, machine) = (
        literal(agent),
        "REGEXP_REPLACE(HOST, ':[0-9]+$', '') AS machine",
    );
    let writes = "'Y' IN (Insert_priv, Update_priv, Delete_priv, Execute_priv)";
    let (lock, bits) = (
        format!("IS_USED_LOCK(CONCAT('{PROXY}:', proxy.ID"),
        PortSet::BITS,
    );
    query(format!(
        "SELECT session.ID AS id, CONCAT(USER, '@', machine) AS client, COUNT(proxy.ID) > 0 AS has_proxy \
         FROM (SELECT ID, USER, {machine}, SUBSTRING_INDEX(HOST, ':', -1) AS port FROM information_schema.PROCESSLIST \
         WHERE USER NOT LIKE 'tenure-%' AND USER <> {agent} AND COMMAND NOT LIKE 'Binlog%' AND HOST REGEXP ':[0-9]+$' \
         AND BINARY USER IN (SELECT BINARY User FROM mysql.user WHERE {writes} \
         UNION SELECT BINARY User FROM mysql.db WHERE {writes} UNION SELECT BINARY User FROM mysql.roles_mapping \
         UNION SELECT BINARY User FROM mysql.procs_priv \
         UNION SELECT BINARY User FROM mysql.tables_priv WHERE CONCAT(Table_priv, Column_priv) REGEXP 'Insert|Update|Delete')) session \
         LEFT JOIN (SELECT DISTINCT ID, {machine} FROM information_schema.PROCESSLIST WHERE USER = '{PROXY}') proxy USING (machine) \
         GROUP BY session.ID, USER, machine, port \
         HAVING IF(has_proxy, NOT MAX({lock})) IS NULL OR {lock}, ':', CAST(port AS UNSIGNED) % {bits})) IS NOT NULL), \
         machine NOT IN ('localhost', '127.0.0.1', '::1'))"
    ))
}

// ----- Accounts -----

/// The accounts without a password that admit the machine at `node`, but not every machine.
///
/// Needs `SELECT` on `mysql.*`.
pub(crate) fn passwordless_accounts(dialect: Dialect, node: &str) -> Query {
    let node = quoted(node);
    let open = match dialect {
        Dialect::MariaDb => {
            "mysql.global_priv WHERE IFNULL(JSON_VALUE(Priv, '$.authentication_string'), '') = '' \
             AND IFNULL(JSON_VALUE(Priv, '$.plugin'), '') IN ('', 'mysql_native_password', 'mysql_old_password') \
             AND NOT JSON_VALUE(Priv, '$.account_locked') <=> 1 AND NOT IFNULL(JSON_VALUE(Priv, '$.ssl_type'), 0) > 1"
        }
        Dialect::MySql => {
            "mysql.user WHERE authentication_string = '' AND plugin LIKE '%\\_password' AND account_locked = 'N' \
             AND ssl_type IN ('', 'ANY')"
        }
    };
    query(format!(
        "SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) AS account FROM {open} AND Host NOT IN ('', '%', 'localhost') \
         AND (BINARY {node} LIKE BINARY Host OR BINARY Host = BINARY LOWER(@@hostname) \
         OR INET_ATON({node}) & INET_ATON(SUBSTRING_INDEX(Host, '/', -1)) = INET_ATON(SUBSTRING_INDEX(Host, '/', 1)) \
         AND Host LIKE '%/%.%') LIMIT 1"
    ))
}

/// The accounts of the agent, the probe, the proxies and the replicas, and the probe's rights.
///
/// Needs `SELECT` on `mysql.*`.
pub(crate) fn accounts(dialect: Dialect, agent: &str) -> Query {
    let agent = literal(agent);
    let of = format!(
        "WHERE User = {agent} OR User IN ('{PROBE}', '{PROXY}') OR User LIKE '{REPLICA_PREFIX}%'"
    );
    let accounts = match dialect {
        Dialect::MariaDb => format!(
            "SELECT User AS user, Host AS host, JSON_VALUE(Priv, '$.account_locked') = 1 AS locked, \
             JSON_VALUE(Priv, '$.password_lifetime') = 0 AS lasting, \
             JSON_VALUE(Priv, '$.password_last_changed') = 0 AS expired, \
             JSON_VALUE(Priv, '$.plugin') = 'mysql_native_password' AS native, \
             IF(User = {agent}, '', JSON_VALUE(Priv, '$.authentication_string')) AS hash, \
             JSON_VALUE(Priv, '$.ssl_type') > 0 AS tls, \
             (JSON_VALUE(Priv, '$.access') & 524288) > 0 AS replicates FROM mysql.global_priv {of}"
        ),
        Dialect::MySql => format!(
            "SELECT User AS user, Host AS host, account_locked = 'Y' AS locked, \
             password_lifetime = 0 AS lasting, password_expired = 'Y' AS expired, \
             ssl_type <> '' AS tls, Repl_slave_priv = 'Y' AS replicates FROM mysql.user {of}"
        ),
    };
    query(format!(
        "{accounts}; SELECT COUNT(*) AS count FROM mysql.db WHERE Db = 'tenure' AND User = '{PROBE}' \
         AND Host = '%' AND Select_priv = 'Y' AND Insert_priv = 'Y' AND Update_priv = 'Y'"
    ))
}

/// Whether a primary has this replica's account.
///
/// Needs `SELECT` on `mysql.*`.
pub(crate) fn has_account(dialect: Dialect, user: &str) -> Query {
    let table = match dialect {
        // MariaDB's `mysql.user` is a view of this table, and takes several times as long.
        Dialect::MariaDb => "global_priv",
        Dialect::MySql => "user",
    };
    query(format!("SELECT 1 FROM mysql.{table} WHERE User = '{user}'"))
}

/// The server's version, and the agent's own account with its privileges.
pub(crate) fn own_grants() -> Query {
    query(
        "SELECT @@version AS version, CURRENT_USER() AS account /*!80000 , @@super_read_only AS sealed */; SHOW GRANTS",
    )
}

/// The accounts that can write past a fence, except the `root` that an installation makes for its
/// own host.
///
/// Needs `SELECT` on `mysql.*`.
pub(crate) fn privileged_accounts(dialect: Dialect) -> Query {
    query(match dialect {
        // Only this table has the roles too. The bits are those of SUPER and READ_ONLY ADMIN.
        Dialect::MariaDb => {
            "SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) FROM mysql.global_priv \
             WHERE CAST(JSON_VALUE(Priv, '$.access') AS UNSIGNED) & (1 << 15 | 1 << 33) \
             AND NOT (User = 'root' AND Host = LOWER(@@hostname))"
        }
        Dialect::MySql => {
            "SELECT DISTINCT GRANTEE FROM information_schema.USER_PRIVILEGES \
             WHERE PRIVILEGE_TYPE IN ('SUPER', 'CONNECTION_ADMIN')"
        }
    })
}

// ----- Schemas, tables and files -----

/// The schemas that not every server has. A server without any has no data to lose.
///
/// Needs `SHOW DATABASES`.
pub(crate) fn schemas() -> Query {
    query(
        "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA \
         WHERE SCHEMA_NAME NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')",
    )
}

/// [`schemas`], and whether there is any table of an application. Unlike [`tables`], it opens none.
///
/// Needs `PROCESS`.
pub(crate) fn contents(dialect: Dialect) -> Query {
    let (schemas, of_innodb) = (schemas().0, innodb_tables(dialect));
    query(format!(
        "{schemas}; SELECT 1 FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'tenure') LIMIT 1; \
         SELECT 1 FROM {of_innodb} AND NAME NOT LIKE 'tenure/%' LIMIT 1"
    ))
}

/// InnoDB's own list of tables, with a condition that leaves out those of the server.
fn innodb_tables(dialect: Dialect) -> String {
    let list = match dialect {
        // `INNODB_SYS_TABLES` also lists tables whose files a copy has left out.
        Dialect::MariaDb => "INNODB_SYS_TABLESPACES",
        Dialect::MySql => "INNODB_TABLES",
    };
    format!(
        "information_schema.{list} WHERE NAME NOT REGEXP '^(mysql|sys)/|/(fts|FTS)_|#sql' AND NAME LIKE '%/%'"
    )
}

/// Counts the columns of the agent's tables that still have their names.
pub(crate) fn own_columns() -> Query {
    query(
        "SELECT SUM(TABLE_NAME = 'progress' AND COLUMN_NAME IN ('id', 'epoch', 'written')) \
         AS progress, SUM(TABLE_NAME = 'epochs' AND COLUMN_NAME IN ('epoch', 'began', 'gtids', 'at')) AS epochs \
         FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'tenure'",
    )
}

/// The names and engines of all tables, to check that a replica or a copy of all data has them.
///
/// The server shows InnoDB's tables with `PROCESS` alone, and the names of partitions go on after a
/// `#`. The third query says whether the account sees all other tables too, which needs
/// one of [`COMPARES`]. The last gives the GTIDs.
pub(crate) fn tables(dialect: Dialect) -> Query {
    let of_innodb = innodb_tables(dialect);
    let logged = match dialect {
        Dialect::MariaDb => "gtid_binlog_pos",
        Dialect::MySql => "gtid_executed",
    };
    query(format!(
        "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name, ENGINE AS engine \
         FROM information_schema.TABLES WHERE TABLE_TYPE NOT LIKE '%VIEW' \
         AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema'); \
         SELECT SUBSTRING_INDEX(REPLACE(NAME, '/', '.'), '#', 1) AS name FROM {of_innodb}; \
         SELECT 1 FROM information_schema.USER_PRIVILEGES WHERE PRIVILEGE_TYPE IN ('REFERENCES', 'SELECT') \
         AND REPLACE(GRANTEE, '''', '') = CURRENT_USER(); \
         SELECT @@global.{logged} AS done"
    ))
}

/// About how many bytes a copy has, and how many it takes on disk. It adds up the sizes of files:
/// the agent may lack the right to see those of tables.
///
/// Needs `PROCESS`.
pub(crate) fn data_size(dialect: Dialect) -> Query {
    let table = match dialect {
        Dialect::MariaDb => "INNODB_SYS_TABLESPACES",
        Dialect::MySql => "INNODB_TABLESPACES",
    };
    query(format!(
        "SELECT CAST(SUM(FILE_SIZE) AS UNSIGNED) AS bytes, CAST(SUM(ALLOCATED_SIZE) AS UNSIGNED) AS allocated \
         FROM information_schema.{table} WHERE NAME <> 'innodb_temporary'"
    ))
}

/// Where MariaDB has files that belong to its data. `mariadb-backup` puts InnoDB's into the data
/// directory.
pub(crate) fn file_places() -> Query {
    query(
        "SELECT @@socket AS socket, @@datadir AS datadir, @@log_bin_basename AS logs, @@log_bin_index AS log_index, \
         @@innodb_log_group_home_dir AS innodb_log_group_home_dir, @@innodb_data_home_dir AS innodb_data_home_dir, \
         @@innodb_undo_directory AS innodb_undo_directory, @@ssl_key AS ssl_key",
    )
}

/// Whether MySQL has loaded its clone plug-in.
pub(crate) fn has_clone_plugin() -> Query {
    query("SELECT 1 FROM information_schema.PLUGINS WHERE PLUGIN_NAME = 'clone'")
}

// ----- Scheduled events. These need `SELECT` on `mysql.*` / `EVENT`. -----

/// Whether the scheduler runs, all events, and whether `tenure.events` exists.
pub(crate) fn events(dialect: Dialect) -> Query {
    let events = match dialect {
        Dialect::MariaDb => "SELECT db, name, definer, status FROM mysql.event ORDER BY db, name",
        Dialect::MySql => {
            "SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name, DEFINER AS definer, STATUS AS status \
             FROM information_schema.EVENTS ORDER BY EVENT_SCHEMA, EVENT_NAME"
        }
    };
    query(format!(
        "SELECT @@event_scheduler AS scheduler; {events}; \
         SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'tenure' AND TABLE_NAME = 'events'"
    ))
}

/// The events that were on at the primary.
pub(crate) fn listed_events() -> Query {
    query("SELECT db, name FROM tenure.events")
}

/// Whether any event is in use, so that the agent needs the privileges for events.
pub(crate) fn has_events(dialect: Dialect) -> Query {
    let table = match dialect {
        Dialect::MariaDb => "mysql.event",
        Dialect::MySql => "information_schema.EVENTS",
    };
    query(format!(
        "SELECT 1 FROM {table} WHERE status != 'DISABLED' LIMIT 1"
    ))
}

// =================================================================================================
// 2. WRITES
//
// In MySQL, each `SET GLOBAL` needs `SYSTEM_VARIABLES_ADMIN`. The entries do not repeat that.
// =================================================================================================

// ----- Around other writes -----

const UNLOGGED: &str = "SET SESSION sql_log_bin = 0";
const LOGGED: &str = "SET SESSION sql_log_bin = 1";

/// Keeps a change out of the binary log, because it belongs to this server alone.
///
/// Needs `BINLOG ADMIN` / `SYSTEM_VARIABLES_ADMIN`.
pub(crate) fn unlogged(inner: Change) -> Change {
    in_order([change(UNLOGGED), inner, change(LOGGED)])
}

/// Like [`unlogged`], in a fenced MySQL. While it is super-read-only, it refuses even statements
/// outside the binary log. The caller must send [`read_only`] afterwards, also after an error.
pub(crate) fn unlogged_despite_fence(inner: Change) -> Change {
    in_order([allow_administrators(), unlogged(inner)])
}

/// What must follow a change that the server has refused in the middle. None if nothing must.
///
/// The statements that end a transaction and turn the log on again did not run. Without this, later
/// statements on the same connection would be refused, or would reach no replica.
pub(crate) fn clean_up_after(refused: &Change) -> Option<Change> {
    let mut undo = Vec::new();
    if refused.0.contains("BEGIN;") {
        undo.push(change("ROLLBACK"));
    }
    if refused.0.contains(UNLOGGED) {
        undo.push(change(LOGGED));
    }
    (!undo.is_empty()).then(|| in_order(undo))
}

// ----- The fence -----

/// Makes the instance read-only. In MySQL this stops administrators too.
///
/// In MariaDB, needs `READ_ONLY ADMIN`.
pub(crate) fn read_only(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "SET GLOBAL read_only = 1",
        Dialect::MySql => "SET GLOBAL super_read_only = 1",
    })
}

/// Lets administrators write to a read-only MySQL. It neither installs plug-ins nor clones while it
/// is super-read-only.
pub(crate) fn allow_administrators() -> Change {
    change("SET GLOBAL super_read_only = 0")
}

/// Ends a connection.
///
/// Needs `CONNECTION ADMIN` / `CONNECTION_ADMIN`. For an administrator's connection, MySQL also
/// needs `SYSTEM_USER`.
pub(crate) fn kill(id: u64) -> Change {
    change(format!("KILL CONNECTION {id}"))
}

/// Disconnects all clients of MySQL and keeps them out, except accounts with `CONNECTION_ADMIN`.
///
/// Needs `CONNECTION_ADMIN`.
pub(crate) fn keep_clients_out() -> Change {
    change("SET GLOBAL offline_mode = 1")
}

/// Lets the clients of MySQL in again after [`keep_clients_out`].
///
/// Needs `CONNECTION_ADMIN`.
pub(crate) fn let_clients_in() -> Change {
    change("SET GLOBAL offline_mode = 0")
}

/// Ends the wait of MySQL's commits for replicas. Only one of the two plug-ins exists, so one of
/// these fails. No client may be connected, because it would be told that its commit succeeded.
pub(crate) fn end_waits() -> [Change; 2] {
    ["source", "master"].map(|word| change(format!("SET GLOBAL rpl_semi_sync_{word}_enabled = 0")))
}

// ----- The pause of writes -----

/// Names the connection of a pause. The server ends an idle connection itself, in case that it does
/// not hear of the agent's end.
pub(crate) fn prepare_pause(lasting: Duration) -> Change {
    let seconds = lasting.as_secs() + 1;
    change(format!(
        "SET SESSION wait_timeout = {seconds}; DO GET_LOCK('{PAUSE_LOCK}', 0)"
    ))
}

/// Closes those of MariaDB's own tables that are usually open. [`pause`] would otherwise sync two
/// files for each while clients wait. Fails at once if somebody is using one.
///
/// Needs `RELOAD`.
pub(crate) fn close_system_tables() -> Change {
    change(
        "SET STATEMENT lock_wait_timeout = 0 FOR FLUSH LOCAL TABLES mysql.global_priv, mysql.db, \
         mysql.tables_priv, mysql.columns_priv, mysql.procs_priv, mysql.proxies_priv, mysql.roles_mapping, \
         mysql.servers, mysql.event",
    )
}

/// Makes all writes wait, until this connection releases the lock or ends.
///
/// Needs `RELOAD`.
pub(crate) fn pause() -> Change {
    change("FLUSH TABLES WITH READ LOCK")
}

/// Ends a pause.
pub(crate) fn end_pause() -> Change {
    change(format!("UNLOCK TABLES; DO RELEASE_LOCK('{PAUSE_LOCK}')"))
}

/// Makes the instance read-only while the pause's lock is held, so that no write comes in between.
/// Then ends the pause.
pub(crate) fn end_pause_read_only(dialect: Dialect) -> Change {
    in_order([read_only(dialect), end_pause()])
}

// ----- Promotion -----

/// Stops replication if the instance is read-only and has any, and then does
/// [`promote_without_stop`].
pub(crate) fn promote(own: &Status, role: PrimaryRole) -> Change {
    let must_stop = own.read_only && own.replica().is_some();
    let stop = must_stop.then(|| stop_replication(own.dialect));
    in_order(stop.into_iter().chain([promote_without_stop(own, role)]))
}

/// Writes the epoch into the data, and opens a read-only instance.
///
/// In this order no client's write is acknowledged by fewer replicas than asked for. The agent's
/// own write comes before the wait, because no replica can acknowledge it yet.
pub(crate) fn promote_without_stop(own: &Status, role: PrimaryRole) -> Change {
    let mut all = Vec::new();
    if own.read_only {
        all.push(allow_only_the_agent(own.dialect));
        all.push(wait_for_replicas(own.dialect, own.semi.plugins, 0));
    }
    if !own.lineage.has(role.epoch.0) {
        all.push(write_epoch(role.epoch, &own.replication.done));
    }
    if own.read_only {
        all.push(wait_for_replicas(own.dialect, own.semi.plugins, role.acks));
        all.push(allow_writes(own.dialect));
    }
    in_order(all)
}

/// Refuses the writes of clients, but lets the agent write.
///
/// Needs `READ_ONLY ADMIN` / `CONNECTION_ADMIN`.
fn allow_only_the_agent(dialect: Dialect) -> Change {
    change(match dialect {
        // The agent's account has READ ONLY ADMIN.
        Dialect::MariaDb => "SET GLOBAL read_only = 1",
        Dialect::MySql => "SET GLOBAL read_only = 1; SET GLOBAL super_read_only = 0",
    })
}

/// Lets the instance take writes. An agent that ended during a fence may have left MySQL offline,
/// so this ends that too.
///
/// Needs `READ_ONLY ADMIN` / `CONNECTION_ADMIN`.
fn allow_writes(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "SET GLOBAL read_only = 0",
        Dialect::MySql => {
            "SET GLOBAL super_read_only = 0; SET GLOBAL read_only = 0; SET GLOBAL offline_mode = 0"
        }
    })
}

// ----- Semi-synchronous replication -----
// MariaDB needs `REPLICATION MASTER ADMIN` and `REPLICATION SLAVE ADMIN`.

fn set_as_source(plugins: Plugins, assignment: impl fmt::Display) -> Change {
    let source = plugins.of_source().source();
    change(format!("SET GLOBAL rpl_semi_sync_{source}_{assignment}"))
}

fn set_acknowledging(plugins: Plugins, is_on: bool) -> Change {
    let replica = plugins.of_replica().replica();
    let value = u8::from(is_on);
    change(format!(
        "SET GLOBAL rpl_semi_sync_{replica}_enabled = {value}"
    ))
}

/// Makes each commit wait until `acks` replicas have it. With 0 no commit waits. The timeout is the
/// longest possible (49 days), because after the timeout commits would succeed without a replica.
pub(crate) fn wait_for_replicas(dialect: Dialect, plugins: Plugins, acks: u32) -> Change {
    let mut all = vec![set_acknowledging(plugins, false)];
    if acks > 0 {
        let replica = plugins.of_source().replica();
        all.push(set_as_source(plugins, format!("timeout = {SEMI_TIMEOUT}")));
        all.push(set_as_source(plugins, format!("wait_no_{replica} = 1")));
        all.push(set_as_source(plugins, "wait_point = AFTER_SYNC"));
        if dialect == Dialect::MySql {
            all.push(set_ack_count(plugins, acks.into()));
        }
    }
    let enabled = u8::from(acks > 0);
    all.push(set_as_source(plugins, format!("enabled = {enabled}")));
    in_order(all)
}

/// Sets how many replicas MySQL waits for.
pub(crate) fn set_ack_count(plugins: Plugins, count: u64) -> Change {
    let replica = plugins.of_source().replica();
    set_as_source(plugins, format!("wait_for_{replica}_count = {count}"))
}

/// Makes a replica acknowledge what it has written to its relay log. The agent sets this only while
/// the server runs. A server that recovers from a crash with this set discards transactions that no
/// replica had acknowledged. It does not save them (MDEV-21117).
///
/// When MariaDB stops receiving, it first tries to end its connection at the primary. A frozen
/// primary delays that until the timeout: 5 s by default, and 1 s at least.
fn acknowledge(dialect: Dialect, plugins: Plugins, is_on: bool) -> Change {
    let also = match dialect {
        Dialect::MariaDb => change("SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = 1"),
        Dialect::MySql => let_clients_in(),
    };
    in_order([
        set_as_source(plugins, "enabled = 0"),
        also,
        set_acknowledging(plugins, is_on),
    ])
}

/// Restores the operator's settings when Tenure gives the instance back. The wait point stays,
/// because a commit that is between the two points would wait at neither or at both.
pub(crate) fn restore_semi_sync(dialect: Dialect, plugins: Plugins, former: Former) -> Change {
    let replica = plugins.of_source().replica();
    let waits_alone = u8::from(former.waits_alone);
    let mut all = vec![
        set_as_source(plugins, format!("timeout = {}", former.timeout)),
        set_as_source(plugins, format!("wait_no_{replica} = {waits_alone}")),
        set_acknowledging(plugins, former.acknowledges),
    ];
    if dialect == Dialect::MySql {
        all.push(set_ack_count(plugins, former.count));
    }
    // A commit must never begin to wait by a mixture of Tenure's settings and the operator's.
    match former.enabled {
        true => all.push(set_as_source(plugins, "enabled = 1")),
        false => all.insert(0, set_as_source(plugins, "enabled = 0")),
    }
    in_order(all)
}

// ----- Replication -----
// These need `REPLICATION SLAVE ADMIN` / `REPLICATION_SLAVE_ADMIN`, and each `RESET` needs
// `RELOAD`.

/// Names the primary, makes a member acknowledge, and starts replication under the replica's own
/// account. `secret` is the one from which the agent derives passwords. If MariaDB's applier runs,
/// it must have nothing left to apply.
pub(crate) fn attach(
    own: &Status,
    primary: &Endpoint,
    user: &str,
    secret: &Secret,
    tls: Option<&Tls>,
) -> Change {
    let mut all = Vec::new();
    let mut naming = name_primary(own, primary, user, secret, tls);
    if own.must_stop_to_attach() {
        all.push(stop_replication(own.dialect));
        // The change and the start would each replace the relay log, with five syncs. A position
        // keeps the change from doing so. That is safe only in releases whose start is known to
        // discard the log, because the applier would otherwise repeat it.
        if !at_least(own.values.text("version"), (12, 0)) {
            naming.0.push_str(", RELAY_LOG_POS = 4");
        }
    }
    all.push(naming);
    all.push(acknowledge(own.dialect, own.semi.plugins, user != READER));
    all.push(start_replication(own.dialect));
    in_order(all)
}

/// As [`attach`], for a stopped replica that Tenure gives back. It acknowledges as it did before
/// Tenure. That must be set before the start: once a running receiver of MySQL is told not to
/// acknowledge, its next connection ends it for good.
pub(crate) fn attach_released(
    own: &Status,
    primary: &Endpoint,
    user: &str,
    secret: &Secret,
    tls: Option<&Tls>,
    former: Former,
) -> Change {
    let mut all = vec![name_primary(own, primary, user, secret, tls)];
    // MySQL would give up after ten attempts, and no agent would start it again. MariaDB tries for
    // more than a day.
    if own.dialect == Dialect::MySql {
        all.push(change(
            "CHANGE REPLICATION SOURCE TO SOURCE_RETRY_COUNT = 864000",
        ));
    }
    all.push(acknowledge(
        own.dialect,
        own.semi.plugins,
        former.acknowledges,
    ));
    all.push(start_replication(own.dialect));
    in_order(all)
}

fn name_primary(
    own: &Status,
    primary: &Endpoint,
    user: &str,
    secret: &Secret,
    tls: Option<&Tls>,
) -> Change {
    let (host, port) = host_and_port(primary);
    let host = quoted(&host);
    let password = literal(&secret.of_account(user).text());
    let secure = tls.map_or_else(String::new, |tls| replication_tls(tls, own.dialect));
    change(match own.dialect {
        // MariaDB keeps the position from which it follows apart from its log.
        Dialect::MariaDb => format!(
            "SET GLOBAL gtid_strict_mode = 1, slave_net_timeout = 5; {}\
             CHANGE MASTER TO MASTER_HOST = {host}, MASTER_PORT = {port}, MASTER_USER = '{user}', \
             MASTER_PASSWORD = {password}, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, \
             MASTER_HEARTBEAT_PERIOD = 1{secure}",
            follow_from(&own.replication)
        ),
        Dialect::MySql => {
            // MySQL refuses `SOURCE_AUTO_POSITION` while the applier runs.
            let by_gtid = if own.replica().is_some_and(|replica| replica.applies) {
                ""
            } else {
                ", SOURCE_AUTO_POSITION = 1"
            };
            format!(
                "SET GLOBAL replica_net_timeout = 5; \
                 CHANGE REPLICATION SOURCE TO SOURCE_HOST = {host}, SOURCE_PORT = {port}, SOURCE_USER = '{user}', \
                 SOURCE_PASSWORD = {password}, SOURCE_CONNECT_RETRY = 1, SOURCE_HEARTBEAT_PERIOD = 1, \
                 GET_SOURCE_PUBLIC_KEY = 1{secure}{by_gtid}"
            )
        }
    })
}

/// Replaces the relay log of a stopped replica, and the records that point into it. Run [`attach`]
/// next. The reset also ends a delay, so this sets it again.
pub(crate) fn renew_relay_log(dialect: Dialect, delay_s: u64) -> Change {
    change(match dialect {
        Dialect::MariaDb => format!("RESET SLAVE; CHANGE MASTER TO MASTER_DELAY = {delay_s}"),
        Dialect::MySql => {
            format!("RESET REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {delay_s}")
        }
    })
}

/// Sets MariaDB's `gtid_slave_pos`, unless it is right. That rewrites a table, which delays a
/// failover by about 10 ms.
///
/// The position never moves back and loses no domain, or the replica would apply transactions
/// twice.
fn follow_from(own: &Replication) -> String {
    let applied = own.applied();
    if own.follows_from == applied {
        return String::new();
    }
    format!("SET GLOBAL gtid_slave_pos = '{applied}'; ")
}

/// More options for the statement that names a replica's primary.
fn replication_tls(tls: &Tls, dialect: Dialect) -> String {
    let ssl = match dialect {
        Dialect::MariaDb => "MASTER_SSL",
        Dialect::MySql => "SOURCE_SSL",
    };
    let files = tls.settings.files();
    let files: String = files
        .map(|(kind, path)| format!(", {ssl}_{kind} = {}", literal(&path)))
        .collect();
    format!(", {ssl} = 1, {ssl}_VERIFY_SERVER_CERT = 1{files}")
}

/// Stops receiving, so that the replica acknowledges nothing more.
pub(crate) fn stop_receiver(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "STOP SLAVE IO_THREAD",
        Dialect::MySql => "STOP REPLICA IO_THREAD",
    })
}

/// Stops both threads.
pub(crate) fn stop_replication(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "STOP SLAVE",
        Dialect::MySql => "STOP REPLICA",
    })
}

/// Stops applying the relay log. The replica goes on receiving.
pub(crate) fn stop_applier(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "STOP SLAVE SQL_THREAD",
        Dialect::MySql => "STOP REPLICA SQL_THREAD",
    })
}

/// Starts both threads. If both were stopped, MariaDB discards its relay log.
pub(crate) fn start_replication(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "START SLAVE",
        Dialect::MySql => "START REPLICA",
    })
}

/// Starts to apply the relay log. If both threads were stopped, MariaDB discards that log instead.
pub(crate) fn start_applier(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "START SLAVE SQL_THREAD",
        Dialect::MySql => "START REPLICA SQL_THREAD",
    })
}

/// Makes a stopped MariaDB keep its relay log when somebody starts it, which it does only without
/// GTIDs. The account keeps it from receiving by file and position. [`attach`] undoes both.
pub(crate) fn keep_relay_log(file: &str, offset: u64) -> Change {
    let file = literal(file);
    change(format!(
        "CHANGE MASTER TO MASTER_USE_GTID = no, MASTER_USER = '{NO_ACCOUNT}', RELAY_LOG_FILE = {file}, \
         RELAY_LOG_POS = {offset}"
    ))
}

/// Makes the instance forget its primary. This deletes its relay log.
pub(crate) fn forget_primary(dialect: Dialect) -> Change {
    change(match dialect {
        Dialect::MariaDb => "STOP SLAVE; RESET SLAVE ALL",
        Dialect::MySql => "STOP REPLICA; RESET REPLICA ALL",
    })
}

/// **Destructive.** Removes a named replication channel from a replica.
pub(crate) fn remove_channel(dialect: Dialect, name: &str) -> Change {
    let name = quoted(name);
    change(match dialect {
        Dialect::MariaDb => format!("STOP SLAVE {name}; RESET SLAVE {name} ALL"),
        Dialect::MySql => {
            format!("STOP REPLICA FOR CHANNEL {name}; RESET REPLICA ALL FOR CHANNEL {name}")
        }
    })
}

fn delete_binary_logs(own: &Status) -> Change {
    if own.dialect == Dialect::MySql && at_least(own.values.text("version"), (8, 4)) {
        change("RESET BINARY LOGS AND GTIDS")
    } else {
        change("RESET MASTER")
    }
}

/// **Destructive.** Deletes the binary logs and the relay logs, and sets the GTIDs. `state` is
/// MariaDB's `gtid_binlog_state`.
///
/// MariaDB also needs `REPLICATION MASTER ADMIN`.
pub(crate) fn reset_gtids(own: &Status, state: &str, gtids: &Gtids) -> Change {
    let mut all = vec![forget_primary(own.dialect), delete_binary_logs(own)];
    match own.dialect {
        // The position comes first, so that an interruption leaves an empty log, which the agent
        // notices.
        Dialect::MariaDb => all.push(change(format!(
            "SET GLOBAL gtid_slave_pos = '{}'; SET GLOBAL gtid_binlog_state = '{state}'",
            position_after_reset(&own.replication, gtids)
        ))),
        Dialect::MySql if gtids.is_empty() => {}
        Dialect::MySql => all.extend([
            allow_administrators(),
            change(format!("SET GLOBAL gtid_purged = '{gtids}'")),
            read_only(Dialect::MySql),
        ]),
    }
    in_order(all)
}

/// Keeps the domains that only MariaDB's `gtid_slave_pos` has, unless the server has no data.
fn position_after_reset(own: &Replication, gtids: &Gtids) -> Gtids {
    if gtids.is_empty() {
        return gtids.clone();
    }
    gtids.with(&own.follows_from.outside_domains_of(&own.done.with(gtids)))
}

/// Commits these GTIDs at a MySQL primary without any change, because a replica has logged them and
/// they changed no data. After an error a connection keeps its `GTID_NEXT`, so it must not be used
/// again.
///
/// Needs `SYSTEM_VARIABLES_ADMIN`.
pub(crate) fn commit_empty(gtids: &[String]) -> Change {
    let commit = |gtid| change(format!("SET GTID_NEXT = '{gtid}'; BEGIN; COMMIT"));
    in_order(gtids.iter().map(commit))
}

// ----- The agent's own tables. These need all privileges on `tenure.*`. -----

/// The first words of the statement in [`list_events`] that creates the first list.
pub(crate) const CREATES_EVENTS: &str = "CREATE TABLE IF NOT EXISTS tenure.events (";

/// The first words of statements on the agent's own tables. A server with `binlog_format = MIXED`,
/// which is MariaDB's default, logs them as text. The agent recognises them there, because they are
/// no reason to copy all data.
pub(crate) const OWN_STATEMENTS: [&str; 8] = [
    CREATES_EVENTS,
    "CREATE TABLE tenure.events_next (",
    "INSERT INTO tenure.events_next (",
    "RENAME TABLE tenure.events ",
    // The server itself rewrites `DROP TABLE` like this.
    "DROP TABLE IF EXISTS `tenure`.`events_",
    "DROP TABLE `tenure`.`events_",
    "INSERT INTO tenure.progress (",
    "INSERT INTO tenure.epochs (",
];

/// Creates the agent's tables. They are replicated like any others.
pub(crate) fn create_tables() -> Change {
    change(
        "CREATE DATABASE IF NOT EXISTS tenure; \
         CREATE TABLE IF NOT EXISTS tenure.epochs (epoch BIGINT UNSIGNED PRIMARY KEY, \
         began BIGINT UNSIGNED NOT NULL, gtids TEXT NOT NULL, \
         at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4; \
         CREATE TABLE IF NOT EXISTS tenure.progress (id TINYINT PRIMARY KEY, \
         epoch BIGINT UNSIGNED NOT NULL, written BIGINT UNSIGNED NOT NULL) ENGINE=InnoDB",
    )
}

/// Replaces those of the agent's tables that somebody has dropped or changed, and writes the epoch
/// again.
pub(crate) fn recreate_tables(broken: &[&str], epoch: Epoch, gtids: &Gtids) -> Change {
    let drop = |table| change(format!("DROP TABLE IF EXISTS tenure.{table}"));
    let drops = broken.iter().map(drop);
    in_order(drops.chain([create_tables(), write_epoch(epoch, gtids)]))
}

/// The first write of a new primary. A repeated promotion leaves the row of its epoch as it is.
///
/// Old rows stay. If this write deleted them and then reached no replica, the instance would lack
/// rows that its successor has, and could only rejoin by a full copy.
pub(crate) fn write_epoch(epoch: Epoch, gtids: &Gtids) -> Change {
    let began = gtids.count();
    change(format!(
        "BEGIN; INSERT INTO tenure.epochs (epoch, began, gtids) VALUES ({epoch}, {began}, '{gtids}') \
         ON DUPLICATE KEY UPDATE epoch = epoch; \
         INSERT INTO tenure.progress (id, epoch, written) VALUES (1, {epoch}, 0) \
         ON DUPLICATE KEY UPDATE epoch = {epoch}, written = written + 1; COMMIT"
    ))
}

/// Deletes the row of an epoch that ended before it reached a replica.
pub(crate) fn delete_epoch(epoch: u64) -> Change {
    change(format!("DELETE FROM tenure.epochs WHERE epoch = {epoch}"))
}

/// The test write, which the probe sends under its own account.
pub(crate) fn test_write(epoch: Epoch) -> Change {
    write_progress(1, epoch)
}

/// A commit whose acknowledgement covers all earlier commits. It has another row than the test
/// write, which may be locked.
pub(crate) fn commit_once_more(epoch: Epoch) -> Change {
    write_progress(2, epoch)
}

fn write_progress(row: u8, epoch: Epoch) -> Change {
    change(format!(
        "INSERT INTO tenure.progress (id, epoch, written) VALUES ({row}, {epoch}, 1) \
         ON DUPLICATE KEY UPDATE epoch = {epoch}, written = written + 1"
    ))
}

/// Records which scheduled events are on. This replaces the whole table. Changing single rows would
/// stop a replica that has other rows.
pub(crate) fn list_events(on: &BTreeSet<EventName>) -> Change {
    let columns = "(db VARCHAR(64) NOT NULL, name VARCHAR(64) NOT NULL, PRIMARY KEY (db, name)) \
         ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";
    let insert = |event: &EventName| {
        format!(
            "INSERT INTO tenure.events_next (db, name) VALUES ({}, {}); ",
            quoted(&event.db),
            quoted(&event.name)
        )
    };
    let inserts: String = on.iter().map(insert).collect();
    change(format!(
        "DROP TABLE IF EXISTS tenure.events_next, tenure.events_before; \
         CREATE TABLE IF NOT EXISTS tenure.events {columns}; CREATE TABLE tenure.events_next {columns}; {inserts}\
         RENAME TABLE tenure.events TO tenure.events_before, tenure.events_next TO tenure.events; \
         DROP TABLE tenure.events_before"
    ))
}

// ----- Scheduled events. These need `EVENT`, and the privilege of `rights_for_events`. -----

/// Turns an event on at a new primary.
pub(crate) fn enable_event(event: &Event) -> Change {
    alter_event(event, "ENABLE")
}

/// Turns an event off at a replica, where it would write rows that no other instance has.
pub(crate) fn disable_event(event: &Event) -> Change {
    alter_event(event, "DISABLE ON SLAVE")
}

/// Keeps the definer. Otherwise the event would run under the agent's account.
fn alter_event(event: &Event, how: &str) -> Change {
    let definer = &event.definer;
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
    change(format!(
        "ALTER DEFINER = {}@{} EVENT {}.{} {how}",
        identifier(user),
        identifier(host),
        identifier(&event.name.db),
        identifier(&event.name.name)
    ))
}

// ----- Accounts, plug-ins and variables -----

/// Repairs an account that the agent relies on, or installs a plug-in. `secret` is the one from
/// which the agent derives passwords.
///
/// Accounts need `CREATE USER`, and the granted privileges `WITH GRANT OPTION`. Plug-ins need
/// `INSERT` on `mysql.plugin`.
pub(crate) fn set_up(setup: &Setup, secret: &Secret, tls: Option<&Tls>) -> Change {
    match setup {
        Setup::InstallSemiSyncPlugin(word) => change(format!(
            "INSTALL PLUGIN rpl_semi_sync_{word} SONAME 'semisync_{word}.so'"
        )),
        Setup::InstallClonePlugin => install_clone_plugin(),
        Setup::Account { user, change } => change_account(user, change, secret, tls),
    }
}

/// Creates a replica's account if it is missing.
pub(crate) fn create_replica_account(user: &str, secret: &Secret, tls: Option<&Tls>) -> Change {
    let changes = [
        AccountChange::Create { is_locked: false },
        AccountChange::Grant,
    ];
    in_order(changes.map(|how| change_account(user, &how, secret, tls)))
}

/// Makes sure that a replica's account exists and is unlocked, on this server alone. Needs
/// `CREATE USER`.
pub(crate) fn open_replica_account(user: &str, secret: &Secret, tls: Option<&Tls>) -> Change {
    unlogged(in_order([
        create_replica_account(user, secret, tls),
        change_account(user, &AccountChange::Unlock, secret, tls),
    ]))
}

/// Makes the account of the proxies, or repairs it, on this server alone. Needs `CREATE USER`.
pub(crate) fn open_proxy_account(secret: &Secret, tls: Option<&Tls>) -> Change {
    let changes = [
        AccountChange::Create { is_locked: false },
        AccountChange::SetPassword,
        AccountChange::SetTls,
        AccountChange::Unlock,
    ];
    unlogged(in_order(
        changes.map(|how| change_account(PROXY, &how, secret, tls)),
    ))
}

/// Makes the account with which released replicas go on, also if an earlier release has left it.
/// Needs `CREATE USER`.
pub(crate) fn create_plain_account(user: &str, secret: &Secret, tls: Option<&Tls>) -> Change {
    in_order([
        create_replica_account(user, secret, tls),
        change_account(user, &AccountChange::SetPassword, secret, tls),
    ])
}

/// Drops and locks the agent's accounts at a release, each given by its user and host. Needs
/// `CREATE USER`.
pub(crate) fn retire_accounts(dropped: &[(&str, &str)], locked: &[(&str, &str)]) -> Change {
    let listed = |accounts: &[(&str, &str)]| {
        let named = |(user, host): &(&str, &str)| format!("{}@{}", literal(user), literal(host));
        Vec::from_iter(accounts.iter().map(named)).join(", ")
    };
    // The session may lose its rights with its account, so it cannot turn its log on again.
    let mut all = vec![change(UNLOGGED)];
    if !dropped.is_empty() {
        all.push(change(format!("DROP USER IF EXISTS {}", listed(dropped))));
    }
    if !locked.is_empty() {
        all.push(change(format!(
            "ALTER USER {} ACCOUNT LOCK",
            listed(locked)
        )));
    }
    in_order(all)
}

/// Removes the agent's schema at a release. Needs `DROP` on that schema.
pub(crate) fn drop_schema() -> Change {
    change("DROP DATABASE IF EXISTS tenure")
}

fn change_account(user: &str, how: &AccountChange, secret: &Secret, tls: Option<&Tls>) -> Change {
    let password = literal(&secret.of_account(user).text());
    let at_host = |host: &str| format!("{}@{}", literal(user), literal(host));
    let account = at_host("%");
    let require = if tls.is_some() {
        "REQUIRE SSL"
    } else {
        "REQUIRE NONE"
    };
    change(match how {
        AccountChange::Create { is_locked } => {
            let lock = if *is_locked { " ACCOUNT LOCK" } else { "" };
            format!(
                "CREATE USER IF NOT EXISTS {account} IDENTIFIED BY {password} {require} PASSWORD EXPIRE NEVER{lock}"
            )
        }
        AccountChange::Grant if user == PROBE => {
            format!("GRANT SELECT, INSERT, UPDATE ON tenure.* TO {account}")
        }
        AccountChange::Grant => format!("GRANT REPLICATION SLAVE ON *.* TO {account}"),
        AccountChange::DropDuplicate { host } => format!("DROP USER {}", at_host(host)),
        AccountChange::SetPassword => format!("ALTER USER {account} IDENTIFIED BY {password}"),
        AccountChange::EndExpiry { host } => {
            format!("ALTER USER {} PASSWORD EXPIRE NEVER", at_host(host))
        }
        AccountChange::SetTls => format!("ALTER USER {account} {require}"),
        AccountChange::Unlock => format!("ALTER USER {account} ACCOUNT UNLOCK"),
        AccountChange::Lock => format!("ALTER USER {account} ACCOUNT LOCK"),
    })
}

/// Corrects one of the variables in [`variables`]: `sync_binlog`, `gtid_strict_mode`, or the
/// timeout of a replica's link.
///
/// MariaDB needs `BINLOG ADMIN` or `REPLICATION SLAVE ADMIN`.
pub(crate) fn set_variable(name: &str, value: &str) -> Change {
    change(format!("SET GLOBAL {name} = {value}"))
}

/// Keeps connections free for replicas and the agent.
///
/// MariaDB needs `CONNECTION ADMIN`.
pub(crate) fn set_max_connections(limit: u64) -> Change {
    change(format!("SET GLOBAL max_connections = {limit}"))
}

// ----- A copy of all data -----

/// Installs MySQL's clone plug-in, which both ends of a copy need.
///
/// Needs `INSERT` on `mysql.plugin`.
pub(crate) fn install_clone_plugin() -> Change {
    change("INSTALL PLUGIN clone SONAME 'mysql_clone.so'")
}

/// Lets a running clone go as fast as it can.
///
/// Needs `SYSTEM_VARIABLES_ADMIN`.
pub(crate) fn unlimit_clone() -> Change {
    change("SET GLOBAL clone_max_data_bandwidth = 0")
}

/// **Destructive.** Replaces all data of MySQL with those of the primary.
///
/// Needs `CLONE_ADMIN` here, and `BACKUP_ADMIN` at the primary.
pub(crate) fn clone_instance(
    primary: &Endpoint,
    login: &Login,
    tls: Option<&Tls>,
    bytes_per_second: Option<NonZeroU64>,
) -> Change {
    let (host, port) = host_and_port(primary);
    let mib = bytes_per_second.map_or(0, |bytes| bytes.get().div_ceil(1 << 20));
    let user = &login.username;
    let password = literal(&login.secret().unwrap_or_default());
    let require = if tls.is_some() { " REQUIRE SSL" } else { "" };
    let files = tls.into_iter().flat_map(|tls| tls.settings.files());
    let files: String = files
        .map(|(kind, path)| format!("SET GLOBAL clone_ssl_{kind} = {}; ", literal(&path)))
        .collect();
    change(format!(
        "{files}SET GLOBAL clone_valid_donor_list = '{host}:{port}'; \
         SET GLOBAL clone_max_data_bandwidth = {mib}; \
         CLONE INSTANCE FROM '{user}'@'{host}':{port} IDENTIFIED BY {password}{require}"
    ))
}

/// Stops a MariaDB replica whose data directory is about to be replaced, unless the operator has
/// set `stop`.
///
/// Needs `SHUTDOWN`.
pub(crate) fn shutdown() -> Change {
    change("SHUTDOWN")
}

// =================================================================================================
// 3. STATEMENTS FOR AN ADMINISTRATOR. The agent prints these, and never sends them.
// =================================================================================================

/// The clause by which an account may pass privileges on.
pub(crate) const PASSES_ON: &str = " WITH GRANT OPTION";

/// Privileges that the agent's account needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Right {
    /// Their names, separated by commas.
    pub(crate) privileges: &'static str,
    pub(crate) scope: &'static str,
    /// [`PASSES_ON`], or nothing.
    pub(crate) option: &'static str,
}

/// The rights of the agent's account, as in `docs/reference/mysql.md`.
pub(crate) fn rights(dialect: Dialect) -> Vec<Right> {
    let right = |privileges, scope, option| Right {
        privileges,
        scope,
        option,
    };
    let mut all = match dialect {
        Dialect::MariaDb => vec![right(
            "RELOAD, PROCESS, SHUTDOWN, SHOW DATABASES, LOCK TABLES, CREATE USER, CONNECTION ADMIN, READ_ONLY ADMIN, \
             BINLOG ADMIN, BINLOG MONITOR, REPLICATION SLAVE, REPLICATION SLAVE ADMIN, REPLICATION MASTER ADMIN, REPLICA MONITOR",
            "*.*",
            PASSES_ON,
        )],
        Dialect::MySql => vec![
            right(
                "RELOAD, PROCESS, SHUTDOWN, SHOW DATABASES, CREATE USER, REPLICATION SLAVE, REPLICATION CLIENT, CONNECTION_ADMIN, \
                 REPLICATION_SLAVE_ADMIN, SYSTEM_VARIABLES_ADMIN, BINLOG_ADMIN, CLONE_ADMIN, BACKUP_ADMIN, SYSTEM_USER, EVENT",
                "*.*",
                PASSES_ON,
            ),
            right(
                "SELECT",
                "performance_schema.replication_applier_status_by_worker",
                "",
            ),
            right("INSERT", "mysql.plugin", ""),
        ],
    };
    all.push(right("SELECT", "mysql.*", ""));
    all.push(right("ALL PRIVILEGES", "tenure.*", PASSES_ON));
    all
}

/// Lets an administrator change a replica of MySQL. The agent undoes it at once, so it must be on
/// the same line as the change.
pub(crate) fn advise_unsealing() -> String {
    format!("{};", allow_administrators().0)
}

/// Without these privileges the agent works, but compares no data, and sees only InnoDB's tables
/// when it verifies a copy. Each shows a kind of definition.
pub(crate) const COMPARES: Right = Right {
    privileges: "SELECT, REFERENCES, SHOW VIEW, TRIGGER",
    scope: "*.*",
    option: "",
};

/// Without these rights, scheduled events would go on at a former primary, and run at no new one.
pub(crate) fn rights_for_events(dialect: Dialect, version: &str) -> Right {
    let privileges = match dialect {
        Dialect::MariaDb => "EVENT, SET USER",
        Dialect::MySql if at_least(version, (8, 2)) => "SET_ANY_DEFINER",
        Dialect::MySql => "SET_USER_ID",
    };
    Right {
        privileges,
        scope: "*.*",
        option: "",
    }
}

/// Keeps the following statements out of the binary log, where they would be errant transactions on
/// a replica.
pub(crate) fn advise_unlogged() -> String {
    format!("{UNLOGGED};")
}

/// Creates the agent's account.
pub(crate) fn advise_account(account: &str) -> String {
    let password = InspectionFinding::PASSWORD;
    format!("CREATE USER {account} IDENTIFIED BY '{password}';")
}

/// Grants the `missing` privileges of a right.
pub(crate) fn advise_grant(missing: &str, right: Right, account: &str) -> String {
    let Right { scope, option, .. } = right;
    format!("GRANT {missing} ON {scope} TO {account}{option};")
}

/// Removes a replication channel. The default one has no name.
pub(crate) fn advise_channel_removal(dialect: Dialect, name: &str) -> String {
    match name {
        "" => forget_primary(dialect).0,
        name => remove_channel(dialect, name).0,
    }
}

/// Takes errant transactions out of a replica's history. Their rows stay.
pub(crate) fn advise_forgetting(own: &Status, errant: &Gtids) -> String {
    let forgetting = match own.dialect {
        Dialect::MariaDb => delete_binary_logs(own).0,
        Dialect::MySql => format!(
            "SET @shared = GTID_SUBTRACT(@@gtid_executed, '{errant}'); {}; SET GLOBAL gtid_purged = @shared",
            delete_binary_logs(own).0
        ),
    };
    let (stop, start) = (
        stop_replication(own.dialect),
        start_replication(own.dialect),
    );
    format!("{}; {forgetting}; {}", stop.0, start.0)
}

/// Makes a replica follow by GTID, and no longer by file and position.
pub(crate) fn advise_gtid_replication(dialect: Dialect) -> Vec<String> {
    let by_gtid = change(match dialect {
        Dialect::MariaDb => "CHANGE MASTER TO MASTER_USE_GTID = slave_pos",
        Dialect::MySql => "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1",
    });
    let all = [
        stop_replication(dialect),
        by_gtid,
        start_replication(dialect),
    ];
    all.map(|change| format!("{};", change.0)).into()
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    #[test]
    fn a_text_cannot_escape_its_literal() {
        assert_eq!(quoted("0-1-3"), "'0-1-3'");
        assert_eq!(quoted("a'b"), "CONVERT(X'612762' USING utf8mb4)");
        assert!(!quoted("x\\' OR 1").contains('\\'));
    }

    #[test]
    fn the_position_of_a_replica_only_moves_forward() {
        let read = |text| Gtids::read(Dialect::MariaDb, text).unwrap();
        let at = |position| Replication {
            replica: None,
            channel: None,
            done: read("0-1-5"),
            follows_from: read(position),
        };
        for right in ["0-1-5", "0-1-6", "0-1-5,1-1-1"] {
            assert_eq!(follow_from(&at(right)), "", "{right}");
        }
        for behind in ["", "0-1-4", "0-2-5"] {
            assert!(follow_from(&at(behind)).contains("'0-1-5'"), "{behind}");
        }
        assert!(follow_from(&at("0-1-4,1-1-1")).contains("'0-1-5,1-1-1'"));
        let rewound = position_after_reset(&at("0-1-5,1-1-1"), &read("0-1-4"));
        assert_eq!(rewound, read("0-1-4,1-1-1"));
    }

    #[test]
    fn a_password_cannot_escape_its_literal() {
        assert_eq!(literal("a'b\\c"), "'a''b\\\\c'");
    }

    #[test]
    fn a_fence_spares_the_connections_of_replicas_and_agents() {
        for whose in [Whose::Writers, Whose::Clients, Whose::Applications] {
            let text = connections(whose, "tenure").0;
            assert!(
                text.contains("NOT LIKE 'Binlog Dump%'") && text.contains("USER <> 'tenure'"),
                "{text}"
            );
        }
        let clients = connections(Whose::Clients, "tenure");
        assert!(!clients.0.contains("INNODB_TRX"));
    }

    fn sources(directory: &Path) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for entry in directory.read_dir().unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                found.extend(sources(&path));
            } else {
                found.push(path);
            }
        }
        found
    }

    /// The connection takes only this file's types. So another statement could reach a server only
    /// past the connection, by the client library's trait for queries.
    #[test]
    fn only_the_connection_can_send_a_text() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut senders = sources(&root);
        senders.retain(|path| {
            let source = std::fs::read_to_string(path).unwrap();
            *path != root.join("sql.rs") && source.contains("prelude")
        });
        assert_eq!(senders, [root.join("connection/mod.rs")]);
    }
}
