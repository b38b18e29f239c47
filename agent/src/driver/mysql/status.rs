//! What an instance reports in one observation.

use tenure_core::Endpoint;

use super::super::error::DriverError;
use super::connection::{Answers, Row};
use super::dialect::Dialect;
use super::gtid::Gtids;
use super::semisync::SemiSync;

/// How an instance follows a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Replica {
    pub(super) host: String,
    pub(super) port: u16,
    /// The account with which the replica logs in at its primary.
    pub(super) user: String,
    /// The state of the receiver thread: `Yes`, `No` or `Connecting`.
    pub(super) receiving: String,
    pub(super) applies: bool,
    /// Why the receiver has stopped, or cannot connect.
    pub(super) receive_error: String,
    pub(super) apply_error: String,
    /// By how many seconds the applied data is behind the primary.
    pub(super) behind_s: Option<u64>,
    /// The transactions that the replica has received, applied or not.
    pub(super) received: Gtids,
    pub(super) by_gtid: bool,
    /// Whether the replica uses TLS, and verifies the primary's certificate.
    pub(super) verifies: bool,
    /// Whether the primary refused the replica's user name and password.
    pub(super) is_denied: bool,
    /// A filter by which the replica leaves transactions out.
    pub(super) filter: Option<String>,
}

/// The error of a login with a wrong password, or by an account that does not exist.
const ACCESS_DENIED: u64 = 1045;

/// The filters by which a replica leaves transactions out. Both dialects use these names.
const FILTERS: [&str; 10] = [
    "replicate_do_db",
    "replicate_ignore_db",
    "replicate_do_table",
    "replicate_ignore_table",
    "replicate_wild_do_table",
    "replicate_wild_ignore_table",
    "replicate_rewrite_db",
    "replicate_do_domain_ids",
    "replicate_ignore_domain_ids",
    "replicate_ignore_server_ids",
];

fn filter(row: &Row) -> Option<String> {
    let name = FILTERS.iter().find(|name| !row.text(name).is_empty())?;
    Some(format!("{name} = {}", row.text(name)))
}

/// A column, by its name in either dialect.
fn either<'a>(row: &'a Row, old: &str, new: &str) -> &'a str {
    let text = row.text(new);
    if text.is_empty() { row.text(old) } else { text }
}

impl Replica {
    fn read(dialect: Dialect, row: &Row) -> Option<Self> {
        let host = either(row, "master_host", "source_host").to_owned();
        // MySQL keeps an empty row if the instance was a replica before.
        if host.is_empty() {
            return None;
        }
        let port = either(row, "master_port", "source_port").parse().ok()?;
        let (received, by_gtid) = match dialect {
            Dialect::MariaDb => (row.text("gtid_io_pos"), row.text("using_gtid") != "No"),
            Dialect::MySql => (
                row.text("retrieved_gtid_set"),
                row.text("auto_position") == "1",
            ),
        };
        let behind = either(row, "seconds_behind_master", "seconds_behind_source");
        Some(Self {
            host,
            port,
            user: either(row, "master_user", "source_user").to_owned(),
            receiving: either(row, "slave_io_running", "replica_io_running").to_owned(),
            applies: either(row, "slave_sql_running", "replica_sql_running") == "Yes",
            receive_error: row.text("last_io_error").to_owned(),
            apply_error: row.text("last_sql_error").to_owned(),
            behind_s: behind.parse().ok(),
            received: Gtids::read(dialect, received)?,
            by_gtid,
            verifies: ["ssl_allowed", "ssl_verify_server_cert"]
                .iter()
                .all(|name| {
                    either(row, &format!("master_{name}"), &format!("source_{name}")) == "Yes"
                }),
            is_denied: row.number("last_io_errno") == Some(ACCESS_DENIED),
            filter: filter(row),
        })
    }

    /// The address of the replica's primary.
    pub(super) fn primary(&self) -> Option<Endpoint> {
        let (host, port) = (&self.host, self.port);
        match host.contains(':') {
            true => Endpoint::new(&format!("[{host}]:{port}")).ok(),
            false => Endpoint::new(&format!("{host}:{port}")).ok(),
        }
    }

    pub(super) fn receives(&self) -> bool {
        self.receiving == "Yes"
    }

    /// Whether the start of a thread would discard the relay log. MariaDB does that if both threads are stopped.
    pub(super) fn discards_at_start(&self, dialect: Dialect) -> bool {
        dialect == Dialect::MariaDb && !self.applies && self.receiving == "No"
    }

    /// Whether the replica both receives and applies.
    pub(super) fn is_linked(&self) -> bool {
        self.receives() && self.applies
    }
}

/// How an instance replicates, and which transactions it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Replication {
    pub(super) replica: Option<Replica>,
    /// The transactions that the instance has applied and written to its own log.
    pub(super) done: Gtids,
}

impl Replication {
    /// Reads the answers to [`Dialect::replication`].
    pub(super) fn read(dialect: Dialect, answers: &Answers) -> Result<Self, DriverError> {
        let row = answers.first().and_then(|rows| rows.first());
        let replica = row.and_then(|row| Replica::read(dialect, row));
        let done = answers.get(1).and_then(|rows| rows.first());
        let done = done.map_or("", |row| row.text("done"));
        let done = Gtids::read(dialect, done)
            .ok_or_else(|| unreadable("the query for its position", done))?;
        Ok(Self { replica, done })
    }

    /// The transactions that the instance has received but not applied yet. None if there are none.
    pub(super) fn unapplied(&self) -> Option<Gtids> {
        let replica = self.replica.as_ref()?;
        let behind = !self.done.has_all_of(&replica.received);
        behind.then(|| replica.received.without(&self.done))
    }

    /// How many received transactions are not applied yet.
    pub(super) fn lag(&self) -> u64 {
        let all = self.all();
        all.count().saturating_sub(self.done.count())
    }

    /// All transactions that the instance has, applied or not.
    pub(super) fn all(&self) -> Gtids {
        match &self.replica {
            Some(replica) => self.done.with(&replica.received),
            None => self.done.clone(),
        }
    }
}

pub(super) fn unreadable(what: &str, found: &str) -> DriverError {
    DriverError::Unreadable {
        what: what.to_owned(),
        why: format!("found {found:?}"),
    }
}

/// The result of one observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) read_only: bool,
    /// Whether `super_read_only` is on, which stops administrators too. Always true for MariaDB, which has no such
    /// setting.
    pub(super) sealed: bool,
    /// Whether clients are disconnected and kept out. Only MySQL can do this.
    pub(super) offline: bool,
    pub(super) replication: Replication,
    /// Every GTID that the instance's binary log has ever contained, in the dialect's format.
    pub(super) written: String,
    /// The position from which the instance would start to replicate. MariaDB stores this separately from its log.
    pub(super) follows_from: String,
    pub(super) semi: SemiSync,
    /// Whether the instance acknowledges transactions as a replica.
    pub(super) acknowledges: bool,
    /// One piece of advice for each setting that could lose commits in a crash, or keep replicas from following.
    pub(super) unsafe_settings: Vec<String>,
    /// The server's `server_id`. Each instance of a service needs a different one.
    pub(super) server_id: u64,
    /// For how many seconds the server has run.
    pub(super) uptime_s: u64,
    pub(super) datadir: String,
}

impl Status {
    /// The `server_id` as GTIDs name it.
    pub(super) fn server(&self) -> u32 {
        u32::try_from(self.server_id).unwrap_or(0)
    }

    /// Reads the answers to [`Dialect::look`].
    pub(super) fn read(dialect: Dialect, answers: &Answers) -> Result<Self, DriverError> {
        let replication = Replication::read(dialect, answers)?;
        let row = answers.get(1).and_then(|rows| rows.first());
        let row = row.ok_or_else(|| unreadable("the query for its variables", ""))?;
        let status = |name: &str| {
            let rows = answers.get(2).map(Vec::as_slice).unwrap_or_default();
            let row = rows.iter().find(|row| row.text("name") == name);
            row.map_or("", |row| row.text("value")).to_owned()
        };
        let semi = |last: &str| match dialect {
            Dialect::MariaDb => status(&format!("rpl_semi_sync_master_{last}")),
            Dialect::MySql => status(&format!("rpl_semi_sync_source_{last}")),
        };
        Ok(Self {
            read_only: row.is_on("read_only"),
            sealed: row.is_on("sealed"),
            offline: row.is_on("offline"),
            written: row.text("lineage").to_owned(),
            follows_from: row.text("follows_from").to_owned(),
            semi: SemiSync {
                enabled: row.is_on("semi_enabled"),
                waits: semi("status") == "ON",
                clients: semi("clients").parse().unwrap_or(0),
                timeout: row.number("semi_timeout").unwrap_or(0),
                alone: row.is_on("semi_alone"),
                point: row.text("semi_point").to_owned(),
                count: row.number("semi_count").unwrap_or(0),
            },
            acknowledges: row.is_on("semi_replica"),
            unsafe_settings: unsafe_settings(row),
            server_id: row.number("server_id").unwrap_or(0),
            uptime_s: status("uptime").parse().unwrap_or(0),
            datadir: row.text("datadir").to_owned(),
            replication,
        })
    }

    /// The statements that repair settings which an operator has changed. Each comes with its purpose.
    pub(super) fn repairs(&self, dialect: Dialect) -> Vec<(&'static str, &'static str)> {
        let mut repairs = Vec::new();
        if self.unsafe_settings.iter().any(|it| it == SYNC_BINLOG) {
            repairs.push(("setting sync_binlog", "SET GLOBAL sync_binlog = 1"));
        }
        if dialect == Dialect::MariaDb && self.unsafe_settings.iter().any(|it| it == STRICT) {
            let what = "setting gtid_strict_mode";
            repairs.push((what, "SET GLOBAL gtid_strict_mode = 1"));
        }
        repairs
    }

    /// Whether commits survive a crash of the process and of the machine.
    pub(super) fn is_durable(&self) -> bool {
        self.unsafe_settings.is_empty()
    }
}

const STRICT: &str = "set gtid_strict_mode = 1 (MySQL: gtid_mode = ON)";
const SYNC_BINLOG: &str = "set sync_binlog = 1";

fn unsafe_settings(row: &Row) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut want = |is: bool, what: &str| {
        if !is {
            wrong.push(what.to_owned());
        }
    };
    want(row.is_on("log_bin"), "set log_bin");
    want(
        row.is_on("log_updates"),
        "set log_slave_updates = 1 (MySQL: log_replica_updates)",
    );
    want(row.is_on("strict"), STRICT);
    want(row.text("sync_binlog") == "1", SYNC_BINLOG);
    want(
        row.text("flush_log") == "1",
        "set innodb_flush_log_at_trx_commit = 1",
    );
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(replica: &[(&str, &str)], variables: &[(&str, &str)]) -> Answers {
        let replica = (!replica.is_empty()).then(|| Row::of(replica));
        let status = [
            ("rpl_semi_sync_master_status", "ON"),
            ("rpl_semi_sync_master_clients", "2"),
            ("uptime", "7"),
        ];
        let status = status.map(|(name, value)| Row::of(&[("name", name), ("value", value)]));
        vec![
            replica.into_iter().collect(),
            vec![Row::of(variables)],
            status.to_vec(),
        ]
    }

    const REPLICA: &[(&str, &str)] = &[
        ("slave_io_running", "Yes"),
        ("slave_sql_running", "No"),
        ("master_host", "10.0.0.1"),
        ("master_port", "3306"),
        ("master_user", "repl"),
        ("last_sql_error", "Duplicate entry"),
        ("using_gtid", "Slave_Pos"),
        ("gtid_io_pos", "0-1-9"),
    ];

    const VARIABLES: &[(&str, &str)] = &[
        ("read_only", "1"),
        ("done", "0-1-7"),
        ("log_bin", "1"),
        ("log_updates", "1"),
        ("strict", "1"),
        ("sync_binlog", "0"),
        ("flush_log", "1"),
        ("semi_enabled", "1"),
        ("semi_timeout", "10000"),
        ("semi_alone", "1"),
        ("semi_point", "AFTER_SYNC"),
        ("semi_count", "1"),
    ];

    #[test]
    fn a_replica_is_read_with_what_it_lacks() {
        let seen = Status::read(Dialect::MariaDb, &answers(REPLICA, VARIABLES)).unwrap();
        let replica = seen.replication.replica.clone().unwrap();
        assert!(replica.receives() && !replica.is_linked() && replica.by_gtid);
        assert_eq!(replica.apply_error, "Duplicate entry");
        assert_eq!(
            (seen.replication.lag(), seen.replication.all().count()),
            (2, 9)
        );
        assert_eq!(seen.unsafe_settings, ["set sync_binlog = 1"]);
        assert!(seen.read_only && !seen.is_durable());
        let repairs = seen.repairs(Dialect::MariaDb);
        assert_eq!(repairs[0].1, "SET GLOBAL sync_binlog = 1");
    }

    #[test]
    fn a_filter_and_a_refused_login_are_seen() {
        let read = |more: (&str, &str)| {
            let row = [REPLICA, &[more]].concat();
            Replica::read(Dialect::MariaDb, &Row::of(&row)).unwrap()
        };
        let plain = read(("replicate_do_db", ""));
        assert_eq!((plain.filter, plain.is_denied), (None, false));
        let filtered = read(("replicate_do_db", "app")).filter;
        assert_eq!(filtered.as_deref(), Some("replicate_do_db = app"));
        assert!(read(("last_io_errno", "1045")).is_denied);
    }

    #[test]
    fn the_column_names_of_mysql_are_read_too() {
        let a = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let row = Row::of(&[
            ("replica_io_running", "Connecting"),
            ("replica_sql_running", "Yes"),
            ("source_host", "db"),
            ("source_port", "3306"),
            ("retrieved_gtid_set", &format!("{a}:5-9")),
            ("auto_position", "1"),
            ("seconds_behind_source", "3"),
        ]);
        let replica = Replica::read(Dialect::MySql, &row).unwrap();
        assert!(!replica.is_linked() && replica.by_gtid);
        assert_eq!((replica.behind_s, replica.received.count()), (Some(3), 5));
    }
}
