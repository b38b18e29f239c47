//! What an instance reports in one observation.

use tenure_agent::driver::former_primary::FormerState;
use tenure_agent::driver::net::{endpoint_of, host_and_port};
use tenure_client::store::StoreError;
use tenure_core::values::{Endpoint, Epoch};

use super::dialect::Dialect;
use super::gtid::Gtids;
use super::lineage::{DataSet, Lineage};
use super::row::{ResultSets, Row, rows};
use super::semisync::SemiSync;

/// How an instance follows a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The account with which the replica logs in at its primary.
    pub(crate) user: String,
    /// The state of the receiver thread: `Yes`, `No` or `Connecting`.
    pub(crate) receiving: String,
    pub(crate) applies: bool,
    /// Why the receiver has stopped, or cannot connect.
    pub(crate) receive_error: String,
    pub(crate) apply_error: String,
    /// By how many seconds the applied data is behind the primary.
    pub(crate) behind_s: Option<u64>,
    /// The transactions that the replica has received, applied or not.
    pub(crate) received: Gtids,
    pub(crate) by_gtid: bool,
    /// Whether the replica uses TLS, and verifies the primary's certificate.
    pub(crate) verifies: bool,
    /// What kind of error [`Self::receive_error`] is.
    pub(crate) failure: LinkFailure,
    /// A filter by which the replica leaves transactions out.
    pub(crate) filter: Option<String>,
    /// Whether the replica uses TLS.
    pub(crate) is_encrypted: bool,
    /// Whether MySQL's link has a CA or a certificate.
    pub(crate) has_certificates: bool,
    /// How many seconds it waits before it applies a transaction.
    pub(crate) delay_s: u64,
    /// The file and the offset in the relay log at which the applier goes on.
    pub(crate) resumes_at: Option<(String, u64)>,
}

/// The account of a replica whose relay log the agent protects. It exists nowhere, so the replica
/// cannot receive.
pub(crate) const NO_ACCOUNT: &str = "tenure-detached";

/// Why a replica's receiver has stopped, or cannot connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkFailure {
    /// The password is wrong, or the account does not exist.
    Denied,
    /// The account is locked, as the primary's agent does to a replica that is not a member.
    Locked,
    /// The primary has accepted the login, but does not send the binary logs.
    NoLogs,
    /// Any other error, or none.
    Other,
}

impl LinkFailure {
    /// Where there are two numbers, the first is MariaDB's and the second is MySQL's.
    fn of(row: &Row) -> Self {
        // If a log's file is missing, MariaDB shows no error. Its receiver only fails before the
        // first event, again and again.
        let state = row.text("slave_io_state");
        let gets_no_event = state.contains("after a failed master event read")
            && row.text("master_log_file").is_empty();
        match row.number("last_io_errno") {
            Some(0) if gets_no_event => Self::NoLogs,
            Some(1045) => Self::Denied,
            Some(4151 | 3118) => Self::Locked,
            Some(1236 | 13114) => Self::NoLogs,
            Some(_) | None => Self::Other,
        }
    }
}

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
            failure: LinkFailure::of(row),
            filter: filter(row),
            is_encrypted: either(row, "master_ssl_allowed", "source_ssl_allowed") == "Yes",
            has_certificates: [
                "source_ssl_ca_file",
                "source_ssl_ca_path",
                "source_ssl_cert",
            ]
            .iter()
            .any(|column| !row.text(column).is_empty()),
            delay_s: row.number("sql_delay").unwrap_or(0),
            resumes_at: row
                .number("relay_log_pos")
                .map(|offset| (row.text("relay_log_file").to_owned(), offset)),
        })
    }

    /// The address of the replica's primary.
    pub(crate) fn primary(&self) -> Option<Endpoint> {
        endpoint_of(&self.host, self.port)
    }

    pub(crate) fn is_at(&self, primary: &Endpoint) -> bool {
        (self.host.clone(), self.port) == host_and_port(primary)
    }

    /// Whether MariaDB's applier has stopped because it cannot record its position.
    pub(crate) fn lacks_position_table(&self) -> bool {
        self.apply_error
            .contains("'mysql.gtid_slave_pos' doesn't exist")
    }

    /// Whether the receiver runs. It may still be connecting.
    pub(crate) fn has_receiver(&self) -> bool {
        self.receiving != "No"
    }

    /// Whether the receiver has failed with an error that has these words.
    pub(crate) fn failed_with(&self, words: &str) -> bool {
        !self.receives() && self.receive_error.contains(words)
    }

    /// Whether the primary has ended the link because another replica has connected under the same
    /// identity. MySQL has no error number of its own for that.
    pub(crate) fn was_displaced(&self) -> bool {
        self.failed_with("same server_uuid/server_id")
    }

    pub(crate) fn receives(&self) -> bool {
        self.receiving == "Yes"
    }

    /// Whether the start of a thread would discard the relay log. MariaDB does that if both threads
    /// are stopped.
    pub(crate) fn discards_at_start(&self, dialect: Dialect) -> bool {
        dialect == Dialect::MariaDb && self.by_gtid && !self.applies && self.receiving == "No"
    }

    /// Whether the relay log has transactions of several of MariaDB's GTID domains.
    pub(crate) fn has_several_domains(&self) -> bool {
        matches!(&self.received, Gtids::Latest(domains) if domains.len() > 1)
    }

    /// Whether the agent has protected the relay log, by `sql::keep_relay_log`.
    pub(crate) fn keeps_relay_log(&self) -> bool {
        !self.by_gtid && self.user == NO_ACCOUNT
    }

    /// Whether a start of the applier could repeat transactions. Several domains commit in any
    /// order, so no single offset in the relay log says what is applied.
    pub(crate) fn may_repeat_at_start(&self) -> bool {
        self.keeps_relay_log() && self.has_several_domains()
    }

    /// Whether the applier has stopped without an error, and would go on exactly where it was.
    pub(crate) fn can_resume(&self, dialect: Dialect) -> bool {
        !self.applies
            && self.apply_error.is_empty()
            && !self.discards_at_start(dialect)
            && !self.may_repeat_at_start()
    }

    /// Whether the replica both receives and applies.
    pub(crate) fn is_linked(&self) -> bool {
        self.receives() && self.applies
    }
}

/// How an instance replicates, and which transactions it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replication {
    /// How it follows on the default channel, which is the agent's.
    pub(crate) replica: Option<Replica>,
    /// One of the channels with a name, if it has any.
    pub(crate) channel: Option<(String, Replica)>,
    /// The transactions that the instance has applied and written to its own log.
    pub(crate) done: Gtids,
    /// MariaDB's `gtid_slave_pos`; empty in MySQL. It is ahead of `done` if the server has run
    /// without `log_slave_updates`.
    pub(crate) follows_from: Gtids,
}

impl Replication {
    /// Reads the first two answers to `sql::status`.
    pub(crate) fn read(dialect: Dialect, answers: &ResultSets) -> Result<Self, StoreError> {
        let channels = rows(answers, 0).iter().filter_map(|row| {
            let name = either(row, "connection_name", "channel_name");
            Some((name.to_owned(), Replica::read(dialect, row)?))
        });
        let (mut default, mut named): (Vec<_>, Vec<_>) =
            channels.partition(|channel| channel.0.is_empty());
        let mut replica = default.pop().map(|channel| channel.1);
        let channel = named.pop();
        let gtids = |column| {
            let text = rows(answers, 1).first().map_or("", |row| row.text(column));
            Gtids::read(dialect, text)
                .ok_or_else(|| unreadable("the query for the GTID position", text))
        };
        let (done, follows_from) = (gtids("done")?, gtids("follows_from")?);
        // MariaDB shows all domains of its position as received. One that no log has any more would
        // seem to be unapplied for ever.
        if let Some(replica) = replica.as_mut().filter(|_| !done.is_empty()) {
            let retired = follows_from.outside_domains_of(&done);
            replica.received = replica.received.without(&retired);
        }
        Ok(Self {
            replica,
            channel,
            done,
            follows_from,
        })
    }

    /// All that the instance has applied, whether it has logged it or not.
    pub(crate) fn applied(&self) -> Gtids {
        self.done.with(&self.follows_from)
    }

    /// What the instance has applied without logging it, in the domains of a primary's GTIDs.
    pub(crate) fn unlogged(&self, theirs: &Gtids) -> Gtids {
        let unlogged = self.follows_from.without(&self.done);
        unlogged.without(&unlogged.outside_domains_of(theirs))
    }

    /// The transactions that the instance has received but not applied yet. None if there are none.
    pub(crate) fn unapplied(&self) -> Option<Gtids> {
        let replica = self.replica.as_ref()?;
        let behind = !self.done.has_all_of(&replica.received);
        behind.then(|| replica.received.without(&self.done))
    }

    /// How many received transactions are not applied yet.
    pub(crate) fn lag(&self) -> u64 {
        let all = self.all();
        all.count().saturating_sub(self.done.count())
    }

    /// All transactions that the instance has, applied or not.
    pub(crate) fn all(&self) -> Gtids {
        match &self.replica {
            Some(replica) => self.done.with(&replica.received),
            None => self.done.clone(),
        }
    }
}

fn unreadable(what: &str, found: &str) -> StoreError {
    StoreError::Unreadable {
        what: what.to_owned(),
        why: format!("found {found:?}"),
    }
}

/// What two servers have in common, so that they cannot both be in one replication set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SharedIdentity {
    ServerId,
    /// MySQL's `server_uuid`, which a copy of the data directory keeps.
    Uuid,
}

/// What an instance says of itself in one round trip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) dialect: Dialect,
    pub(crate) read_only: bool,
    /// Whether `super_read_only` is on, which stops administrators too. Always true for MariaDB,
    /// which has no such setting.
    pub(crate) sealed: bool,
    /// Whether clients are disconnected and kept out. Only MySQL can do this.
    pub(crate) offline: bool,
    pub(crate) replication: Replication,
    /// At a primary: the commits that are logged, and still wait for a replica. MariaDB counts them
    /// as done.
    pub(crate) waiting: Gtids,
    pub(crate) semi: SemiSync,
    /// Read after the transactions. Otherwise those of a new epoch could count towards the old one.
    pub(crate) lineage: Lineage,
    /// All variables of `sql::status`, by their columns.
    pub(crate) values: Row,
}

impl Status {
    /// What has become of the primary that was replaced in this epoch.
    pub(crate) fn as_former_primary(&self, replaced_in: Epoch) -> FormerState {
        if self.lineage.epoch() >= Some(replaced_in.0) {
            FormerState::MovedOn
        } else if self.read_only {
            FormerState::Fenced
        } else {
            FormerState::Writable
        }
    }

    /// Reads the answers to `sql::status`, or those to `sql::status_without_epochs`.
    pub(crate) fn read(dialect: Dialect, answers: &ResultSets) -> Result<Self, StoreError> {
        let values = rows(answers, 1)
            .first()
            .ok_or_else(|| unreadable("the query for the system variables", ""))?;
        let values = values.with(rows(answers, 2));
        let read_only = values.is_on("read_only");
        // A commit without a GTID shows as text that is none.
        let waiting = Gtids::read(dialect, values.text("owned")).filter(|_| !read_only);
        Ok(Self {
            dialect,
            read_only,
            sealed: values.is_on("sealed"),
            offline: values.is_on("offline"),
            replication: Replication::read(dialect, answers)?,
            waiting: waiting.unwrap_or(Gtids::none(dialect)),
            semi: SemiSync::read(&values),
            lineage: Lineage::read(rows(answers, 3)),
            values,
        })
    }

    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.replication.replica.as_ref()
    }

    /// How it follows on any channel. Before an adoption the channel may have a name.
    pub(crate) fn upstream(&self) -> Option<&Replica> {
        self.replica()
            .or(self.replication.channel.as_ref().map(|channel| &channel.1))
    }

    /// Why an agent without TLS settings must not take over the replication that an operator has
    /// set up.
    pub(crate) fn loses_encryption(&self) -> Option<&'static str> {
        let by_hand = self
            .upstream()
            .filter(|replica| !replica.user.starts_with("tenure-"))?;
        // These versions encrypt each new link by themselves.
        let is_at_least = |version| super::dialect::at_least(self.values.text("version"), version);
        let is_default = match self.dialect {
            Dialect::MariaDb => is_at_least((11, 4)),
            Dialect::MySql => is_at_least((9, 5)) && !by_hand.has_certificates,
        };
        (by_hand.is_encrypted && !is_default).then_some(
            "this replica replicates over TLS, and the agent would lose its settings for that. Run `tenure adopt` \
             with --tls-ca (see docs/guides/adopt.md)",
        )
    }

    /// Whether the applier runs in a server that can name another primary only while it does not.
    pub(crate) fn must_stop_to_attach(&self) -> bool {
        self.dialect == Dialect::MariaDb && self.replica().is_some_and(|replica| replica.applies)
    }

    /// Whether commits may be waiting for replicas while none is attached. They hold a lock that
    /// `sql::binary_log_status` needs.
    pub(crate) fn has_stranded_commits(&self) -> bool {
        !self.read_only && self.semi.enabled && self.semi.clients == 0
    }

    /// Each instance of a service needs a different one.
    pub(crate) fn server_id(&self) -> u32 {
        self.values.text("server_id").parse().unwrap_or(0)
    }

    /// The identity that another server shares with this one. MariaDB has no uuid.
    pub(crate) fn shared_identity(&self, id: Option<u64>, uuid: &str) -> Option<SharedIdentity> {
        if self.dialect == Dialect::MySql && !uuid.is_empty() && uuid == self.values.text("author")
        {
            Some(SharedIdentity::Uuid)
        } else {
            (id == Some(self.server_id().into())).then_some(SharedIdentity::ServerId)
        }
    }

    /// Those of the transactions that this server has written.
    pub(crate) fn own_among(&self, gtids: &Gtids) -> Gtids {
        gtids.written_by(self.values.text("author"))
    }

    /// The connection that holds writes back for the agent, if there is one.
    pub(crate) fn pause(&self) -> Option<u64> {
        self.values.number("pause")
    }

    /// What the instance has logged.
    pub(crate) fn data(&self) -> DataSet {
        DataSet {
            server: self.server_id(),
            author: self.values.text("author").to_owned(),
            lineage: self.lineage.clone(),
            gtids: self.replication.done.with(&self.waiting),
            written: self.values.text("written").to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(replica: &[(&str, &str)], variables: &[(&str, &str)]) -> ResultSets {
        let replica = (!replica.is_empty()).then(|| Row::of(replica));
        vec![replica.into_iter().collect(), vec![Row::of(variables)]]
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

    const VARIABLES: &[(&str, &str)] = &[("read_only", "1"), ("done", "0-1-7")];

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
    }

    #[test]
    fn a_domain_that_only_the_position_has_is_not_unapplied() {
        let replica = [REPLICA, &[("gtid_io_pos", "0-1-7,7-1-10")]].concat();
        for (applied, lag) in [("0-1-7,7-1-10", 0), ("0-1-7", 10)] {
            let variables = [VARIABLES, &[("follows_from", applied)]].concat();
            let seen = Status::read(Dialect::MariaDb, &answers(&replica, &variables)).unwrap();
            assert_eq!(seen.replication.lag(), lag, "{applied}");
        }
    }

    #[test]
    fn a_filter_and_a_refused_login_are_seen() {
        let read = |more: (&str, &str)| {
            let row = [REPLICA, &[more]].concat();
            Replica::read(Dialect::MariaDb, &Row::of(&row)).unwrap()
        };
        let plain = read(("replicate_do_db", ""));
        assert_eq!((plain.filter, plain.failure), (None, LinkFailure::Other));
        let filtered = read(("replicate_do_db", "app")).filter;
        assert_eq!(filtered.as_deref(), Some("replicate_do_db = app"));
        assert_eq!(read(("last_io_errno", "1045")).failure, LinkFailure::Denied);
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
