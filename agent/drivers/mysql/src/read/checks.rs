//! Checks now what only a failover would show otherwise: filters, certificates, logins and free
//! connections.

use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::settings::TlsCheck;
use tenure_client::store::StoreError;
use tenure_core::records::TestWrite;
use tenure_core::values::Epoch;
use tokio::time::timeout;

use crate::connection::{Connections, On};
use crate::facts::dialect::Dialect;
use crate::facts::events::{EventName, Events};
use crate::facts::row::{ResultSets, rows};
use crate::facts::status::Status;
use crate::sql;

/// Which logins the agent has tried at one server process.
#[derive(Default)]
pub(crate) struct Logins {
    /// The password with which the agent last logged in as the probe.
    pub(super) tried_secret: Option<String>,
    pub(super) tls: TlsCheck,
}

/// The latest test write that the instance has applied.
pub(super) async fn test_write(connections: &mut Connections) -> Option<TestWrite> {
    let query = sql::read_test_write();
    let answers = connections.query(On::Watching, &query).await.ok()?;
    let row = rows(&answers, 0).first()?;
    Some(TestWrite {
        epoch: Epoch(row.number("epoch")?),
        number: row.number("written")?,
    })
}

/// The setting, if there is one, by which an operator keeps schemas out of the binary log. Only a
/// restart of the server changes that. None if the query fails.
///
/// The statement needs a lock that commits hold while they wait for replicas.
pub(crate) async fn log_filter(
    connections: &mut Connections,
    own: &Status,
) -> Option<Option<String>> {
    let query = sql::binary_log_status(own);
    let answers = connections.query(On::Watching, &query).await.ok()?;
    Some(filter_among(&answers))
}

/// Whether a copy waits for a commit that waits for replicas.
pub(super) async fn blocks_a_copy(connections: &mut Connections) -> bool {
    let answers = connections
        .query(On::Watching, &sql::waiting_commits_and_copies())
        .await
        .unwrap_or_default();
    let has = |column| {
        rows(&answers, 0)
            .iter()
            .any(|row| row.number(column) > Some(0))
    };
    has("commits") && has("copies")
}

/// MySQL's status says only that a worker has failed. This reads the worker's error.
pub(super) async fn error_of_worker(connections: &mut Connections) -> Option<String> {
    let answers = connections.query(On::Watching, &sql::worker_error()).await;
    let answers = answers
        .inspect_err(|error| tracing::warn!("cannot read why replication has stopped: {error}"))
        .ok()?;
    Some(rows(&answers, 0).first()?.text("error").to_owned())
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

fn filter_among(answers: &ResultSets) -> Option<String> {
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
        assert_eq!(filter_among(&answers(&none)), None);
        let some = [("binlog_do_db", ""), ("binlog_ignore_db", "a,b")];
        let reply = filter_among(&answers(&some));
        assert_eq!(reply.as_deref(), Some("binlog_ignore_db = a,b"));
    }
}
