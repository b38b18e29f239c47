//! Lets the applications' transactions end before the pause of a switchover, and ends the readers
//! that hold that pause up.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use tenure_agent::driver::clients::{OpenSession, SessionList, SessionState};
use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Millis;
use tokio::time::sleep;

use crate::connection::{Connections, Connector, On};
use crate::facts::dialect::Dialect;
use crate::facts::row::{ResultSets, Row, rows};
use crate::{Mysql, sql};

/// How long the pause may wait before the agent looks who holds it up, and looks again.
const READERS_GET: Duration = Duration::from_millis(50);
const READS: [&str; 9] = [
    "SELECT", "WITH", "TABLE", "SHOW", "CHECKSUM", "CHECK", "EXPLAIN", "HANDLER", "DO",
];
/// The words in the state of a statement that waits behind the pause.
const BEHIND_PAUSE: [&str; 4] = [
    "backup lock",
    "global read lock",
    "commit lock",
    "table flush",
];
/// The states of a statement that reads a file from its client.
const LOADING: [&str; 3] = ["Reading from net", "Reading file", "Receiving from client"];

/// A transaction in InnoDB's report.
struct Transaction {
    number: String,
    waits_for_row: bool,
}

/// The active transactions by their sessions.
fn transactions(answers: &ResultSets) -> BTreeMap<u64, Transaction> {
    let report = rows(answers, 1)
        .first()
        .map_or("", |row| row.text("status"));
    let active = report
        .split("\n---TRANSACTION ")
        .skip(1)
        .filter_map(|entry| {
            let (number, rest) = entry.split_once(", ")?;
            let (head, rest) = rest.strip_prefix("ACTIVE")?.split_once(" thread id ")?;
            let transaction = Transaction {
                number: number.to_owned(),
                waits_for_row: head.contains("LOCK WAIT"),
            };
            Some((rest.split(',').next()?.parse().ok()?, transaction))
        });
    active.collect()
}

/// None while the session sleeps.
fn running(session: &Row) -> Option<SessionState> {
    match session.text("command") {
        "Sleep" => None,
        _ if LOADING.contains(&session.text("state")) => Some(SessionState::Waiting),
        _ => Some(SessionState::running(session.text("statement"))),
    }
}

/// `began` has something for each session in a transaction that tells it from the next.
fn open_sessions(sessions: &[Row], began: &BTreeMap<u64, String>) -> Vec<OpenSession> {
    let open = |session: &Row| {
        let id = session.number("id")?;
        let (host, port) = session
            .text("host")
            .rsplit_once(':')
            .unwrap_or((session.text("host"), ""));
        Some(OpenSession {
            id,
            state: running(session).or(began.contains_key(&id).then_some(SessionState::Waiting))?,
            transaction: began.get(&id).cloned().unwrap_or_default(),
            port: port.parse().ok(),
            client: format!("{}@{host}", session.text("user")),
        })
    };
    sessions.iter().filter_map(open).collect()
}

fn only_reads(session: &Row) -> bool {
    let (statement, state) = (session.text("statement"), session.text("state"));
    let Some(SessionState::Running(verb)) = running(session) else {
        return false;
    };
    // `SET STATEMENT` runs any other statement.
    let sets_variable = verb == "SET" && !statement.to_uppercase().contains("STATEMENT");
    let commits = state.contains("ommit") || state.contains("semi-sync");
    (READS.contains(&verb.as_str()) || sets_variable) && !commits
}

/// The sessions to end so that the pause gets its lock. Nobody is ended while a write is at work,
/// because the switchover may then be cancelled anyway.
fn in_the_way(answers: &ResultSets) -> Vec<u64> {
    let transactions = transactions(answers);
    let (mut blocking, mut sleeping) = (Vec::new(), Vec::new());
    for session in rows(answers, 0) {
        let id = session.number("id").unwrap_or_default();
        // The row's holder is late, and the proxy keeps its `COMMIT` back.
        let waits_for_row = transactions.get(&id).is_some_and(|one| one.waits_for_row);
        match running(session) {
            None => sleeping.push(id),
            Some(_)
                if BEHIND_PAUSE
                    .iter()
                    .any(|lock| session.text("state").contains(lock)) => {}
            Some(_) if waits_for_row || only_reads(session) => blocking.push(id),
            Some(_) => return Vec::new(),
        }
    }
    // Nothing shows which sleeping session has run `LOCK TABLES`, as a dump does.
    if blocking.is_empty() {
        sleeping
    } else {
        blocking
    }
}

/// Ends the sessions that hold the pause up without writing, until its future is dropped.
pub(super) async fn end_readers(
    connector: Connector,
    agent: String,
    access: &WriteAccess,
) -> Infallible {
    let ending = async {
        sleep(READERS_GET).await;
        let (within, mut connection) = (connector.within, connector.open().await?);
        // A slow flush is no reason to end anybody.
        let is_held_up = sql::is_pause_held_up();
        loop {
            if !connection
                .query(&is_held_up, within)
                .await?
                .concat()
                .is_empty()
            {
                for id in in_the_way(&connection.query(&sql::sessions(&agent), within).await?) {
                    tracing::info!(
                        session = id,
                        "ending a session that holds the switchover up"
                    );
                    let _may_be_gone = connection.execute(&sql::kill(id), within, access).await;
                }
            }
            sleep(READERS_GET).await;
        }
    };
    let _pause_decides: Result<(), ConnectionError> = ending.await;
    std::future::pending().await
}

impl SessionList for Connections {
    async fn open_sessions(&mut self) -> Result<Vec<OpenSession>, StoreError> {
        let answers = self
            .read("listing the sessions", &sql::sessions(&self.agent))
            .await?;
        let active = transactions(&answers).into_iter();
        let mut began =
            BTreeMap::from_iter(active.map(|(id, transaction)| (id, transaction.number)));
        if self.dialect().await == Ok(Dialect::MySql) {
            // The account may lack the right, and InnoDB's report has all that have written.
            let listed = self
                .query(On::Acting, &sql::transactions())
                .await
                .unwrap_or_default();
            let entry = |row: &Row| Some((row.number("id")?, row.text("began").to_owned()));
            began.extend(rows(&listed, 0).iter().filter_map(entry));
        }
        Ok(open_sessions(rows(&answers, 0), &began))
    }
}

impl Mysql {
    pub(super) async fn hold_clients(&mut self, lasting: Duration) -> Result<(), StoreError> {
        let supervisor = self.shell.supervisor();
        // The transactions of a stuck primary would not end.
        if supervisor.probe().status().stalled > Millis(0) {
            return Ok(());
        }
        supervisor
            .clients
            .hold(lasting, &mut self.connections)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = "LIST OF TRANSACTIONS FOR EACH SESSION:\n---TRANSACTION (0x7f1), not started\n0 lock struct(s)\n\
        ---TRANSACTION 77, ACTIVE 2 sec\n1 lock struct(s), undo log entries 1\nMariaDB thread id 8, OS thread handle 1\n\
        ---TRANSACTION (0x7f2), ACTIVE 1 sec\n0 lock struct(s)\nMariaDB thread id 9, OS thread handle 2\n";

    /// Sessions 7 to 9 sleep, 8 has written and 9 has read. Session 10 runs `statement`, if any.
    fn answers(statement: &str) -> ResultSets {
        let session = |id, command| {
            Row::of(&[
                ("id", id),
                ("host", "10.0.0.5:400"),
                ("command", command),
                ("statement", statement),
            ])
        };
        let mut sessions = Vec::from(["7", "8", "9"].map(|id| session(id, "Sleep")));
        sessions.extend((!statement.is_empty()).then(|| session("10", "Query")));
        vec![sessions, vec![Row::of(&[("status", REPORT)])]]
    }

    #[test]
    fn only_readers_are_ended_and_none_while_a_write_is_in_the_way() {
        assert_eq!(in_the_way(&answers("/* report */ select 1")), [10]);
        assert_eq!(in_the_way(&answers("# why\nSET @n = (SELECT 1)")), [10]);
        assert_eq!(in_the_way(&answers("")), [7, 8, 9]);
        assert_eq!(in_the_way(&answers("ALTER TABLE t")), [0; 0]);
    }
}
