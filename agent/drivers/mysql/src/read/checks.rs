//! Checks now what only a failover would show otherwise: filters, certificates, logins and free
//! connections.

use std::time::Duration;

use tenure_agent::driver::health::Every;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::settings::TlsCheck;
use tenure_client::store::StoreError;
use tenure_core::{Epoch, TestWrite};
use tokio::time::{Instant, timeout};

use crate::connection::{Connections, On};
use crate::facts::dialect::Dialect;
use crate::facts::events::{EventName, Events};
use crate::facts::row::{Answers, rows};
use crate::facts::status::Status;
use crate::sql;

/// How long the agent reuses its list of replica connections, while the same replicas are
/// registered.
const LISTED_FOR: Duration = Duration::from_secs(1);
const READ_BACK_EVERY: Duration = Duration::from_millis(400);

/// What the agent has found out about one server process.
#[derive(Default)]
pub(crate) struct Checks {
    /// Whether this agent has observed it before.
    pub(crate) is_observed: bool,
    /// Whether it started with `rpl_semi_sync_slave_enabled`, which can discard transactions.
    pub(crate) started_as_semi_sync_replica: bool,
    /// Whether its accounts and plug-ins were once seen in order.
    pub(crate) is_set_up: bool,
    /// A remark about a filter on its binary log, if there is one. None before the agent has
    /// looked.
    pub(crate) log_filter: Option<Option<String>>,
    pub(crate) has_wrong_heartbeat: bool,
    /// The password with which the agent last logged in as the probe.
    pub(crate) tried_secret: Option<String>,
    pub(crate) promoted_at: Option<Instant>,
    pub(crate) listed_events_in: Option<Epoch>,
    /// Why the instance could not take the role that it was given, and when.
    pub(crate) failed: Option<(StoreError, Instant)>,
    /// When accounts, tables and events are read, and what only an operator can do about them.
    pub(crate) catalog: Every,
    pub(crate) remarks: Vec<String>,
    /// The replicas that were registered when the agent last found no non-member, and when that
    /// was.
    pub(crate) registered: Option<((u64, Answers), Instant)>,
    pub(crate) tls: TlsCheck,
    /// The latest test write that the instance has applied, and when it is read again.
    pub(crate) test_write: Option<TestWrite>,
    reading_back: Every,
}

impl Checks {
    /// Reads the test write back while the instance writes or replicates. In a failover it would
    /// mislead, because the relay log may have much more.
    pub(crate) async fn read_test_write(&mut self, connections: &mut Connections, own: &Status) {
        if own.read_only && !own.replica().is_some_and(|replica| replica.is_linked()) {
            self.test_write = None;
        } else if self.reading_back.is_due(READ_BACK_EVERY) {
            let answers = connections
                .query(On::Watching, &sql::read_test_write())
                .await;
            self.test_write = answers.ok().and_then(|answers| {
                let row = rows(&answers, 0).first()?;
                Some(TestWrite {
                    epoch: Epoch(row.number("epoch")?),
                    number: row.number("written")?,
                })
            });
        }
    }

    /// Reads which transactions the binary log leaves out. Only a restart of the server changes
    /// that.
    ///
    /// The statement needs a lock that commits hold while they wait for replicas.
    pub(crate) async fn read_log_filter(&mut self, connections: &mut Connections, own: &Status) {
        if self.log_filter.is_some()
            || (!own.read_only && own.semi.enabled && own.semi.clients == 0)
        {
            return;
        }
        let remark = |filter| {
            format!(
                "a filter leaves transactions out of the binary log ({filter}). Remove this setting from the \
                 instance's configuration, and restart the instance"
            )
        };
        self.log_filter = connections
            .query(On::Watching, &sql::binary_log_status(own))
            .await
            .ok()
            .map(|answers| log_filter(&answers).map(remark));
    }

    /// Whether the agent must list the connections to find non-members.
    ///
    /// MariaDB 10.11 can crash when somebody lists the connections while one of them ends. So the
    /// agent lists them only when the registered replicas have changed, and once a second.
    pub(crate) async fn may_have_non_members(
        &mut self,
        connections: &mut Connections,
        own: &Status,
    ) -> bool {
        if own.dialect == Dialect::MySql {
            return true;
        }
        let now = (
            own.semi.clients,
            connections
                .query(On::Watching, &sql::registered_replicas(own.dialect))
                .await
                .unwrap_or_default(),
        );
        let is_known = self
            .registered
            .as_ref()
            .is_some_and(|(then, at)| *then == now && at.elapsed() < LISTED_FOR);
        if !is_known {
            self.registered = Some((now, Instant::now()));
        }
        !is_known
    }
}

/// Whether MariaDB has turned its binary log off after an error. It then commits without its
/// replicas. MySQL exits instead.
pub(crate) async fn is_log_closed(connections: &mut Connections, own: &Status) -> bool {
    const NO_BINARY_LOGGING: u16 = 1381;
    if own.dialect != Dialect::MariaDb || !own.values.is_on("log_bin") {
        return false;
    }
    let tried = connections
        .query(On::Watching, &sql::try_binary_log())
        .await;
    matches!(
        tried,
        Err(ConnectionError::Server {
            code: NO_BINARY_LOGGING,
            ..
        })
    )
}

/// The setting by which an operator keeps schemas out of the binary log.
fn log_filter(answers: &Answers) -> Option<String> {
    let row = answers.first()?.first()?;
    let set = ["binlog_do_db", "binlog_ignore_db"].into_iter();
    let mut set = set.filter(|name| !row.text(name).is_empty());
    set.next()
        .map(|name| format!("{name} = {}", row.text(name)))
}

/// Whether a replica's primary sends it a heartbeat each second.
pub(crate) async fn hears_each_second(
    connections: &mut Connections,
    dialect: Dialect,
) -> Result<bool, StoreError> {
    let answers = connections
        .read(
            "reading the replication heartbeat period",
            &sql::heartbeat_period(dialect),
        )
        .await?;
    Ok(rows(&answers, 0)
        .first()
        .is_none_or(|row| matches!(row.text("value"), "1" | "1.000")))
}

/// The agent's tables that somebody has dropped or changed.
pub(crate) async fn broken_tables(
    connections: &mut Connections,
) -> Result<Vec<&'static str>, StoreError> {
    let answers = connections
        .read("checking the agent's tables", &sql::own_columns())
        .await?;
    let is_whole = |table, columns| {
        rows(&answers, 0)
            .iter()
            .any(|row| row.number(table) == Some(columns))
    };
    let broken = [("progress", 3), ("epochs", 4)]
        .into_iter()
        .filter(|(table, columns)| !is_whole(table, *columns));
    Ok(broken.map(|table| table.0).collect())
}

/// Reads the scheduled events, and the list of those that were on at the primary.
pub(crate) async fn events(
    connections: &mut Connections,
    dialect: Dialect,
) -> Result<Events, StoreError> {
    let answers = connections
        .read("reading the scheduled events", &sql::events(dialect))
        .await?;
    let mut events = Events::read(&answers);
    if !rows(&answers, 2).is_empty() {
        let answers = connections
            .read("reading tenure.events", &sql::listed_events())
            .await?;
        events.listed = Some(rows(&answers, 0).iter().map(EventName::read).collect());
    }
    Ok(events)
}

/// Marks the instance, or looks for another agent's mark. Tries the agent's login on a new
/// connection.
pub(crate) async fn check_readiness(connections: &mut Connections, supervisor: &mut Supervisor) {
    let is_managed = supervisor.managed;
    let readiness = &mut supervisor.readiness;
    if !readiness.begin() {
        return;
    }
    let query = if is_managed {
        sql::mark_as_managed()
    } else {
        sql::is_marked()
    };
    if let Ok(answers) = connections.query(On::Watching, &query).await {
        readiness.is_taken = answers.iter().flatten().any(|row| row.is_on("taken"));
    }
    match connections.connector.conn().await {
        Ok(conn) => {
            readiness.unfit = None;
            // The server logs a connection that ends without a goodbye.
            let _ = timeout(connections.within, conn.disconnect()).await;
        }
        Err(error) => readiness.not_connected(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::row::Row;

    #[test]
    fn a_filter_of_the_binary_log_is_named() {
        let answers = |pairs: &[(&str, &str)]| vec![vec![Row::of(pairs)]];
        let none = [("binlog_do_db", ""), ("binlog_ignore_db", "")];
        assert_eq!(log_filter(&answers(&none)), None);
        let some = [("binlog_do_db", ""), ("binlog_ignore_db", "a,b")];
        let reply = log_filter(&answers(&some));
        assert_eq!(reply.as_deref(), Some("binlog_ignore_db = a,b"));
    }
}
