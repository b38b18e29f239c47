//! Makes an instance refuse every write, whatever its state, and proves it.
//!
//! To become read-only, an instance waits for running commits and blocks new ones. A running commit may wait
//! forever for a replica, and another session may hold a lock. So the agent ends the connections of writers,
//! and later those of all clients. A client that loses its connection during a commit has not been told that
//! the commit succeeded. The order of the connections matters: see [`super::commit_group`].
//!
//! MySQL keeps a commit waiting for replicas after the client's connection has ended. The agent ends that
//! wait by switching it off. First it disconnects all clients, because a connected client would be told that
//! its commit succeeded.

use std::time::Duration;

use std::collections::BTreeSet;

use tokio::time::{Instant, sleep};

use super::DriverError;
use super::commit_group::{outside_groups, waiting_last};
use super::connection::{Answers, Connection, StoreError, rows};
use super::connections::{Connections, On};
use super::dialect::Dialect;
use super::status::Status;

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A statement that normally takes a millisecond counts as blocked after this time.
pub(crate) const HELD_UP_AFTER: Duration = Duration::from_millis(100);
/// Timeout of each statement that helps to end connections.
const ENDED_WITHIN: Duration = Duration::from_millis(500);
/// How long a statement may take while the agent ends those who block it. A replica of a frozen primary needs as long to
/// stop receiving: MariaDB 11 and later first try for a second to end their connection at the primary.
const UNBLOCKED_WITHIN: Duration = Duration::from_millis(1_500);
/// How long a killed receiver thread may take to end.
const RECEIVER_GONE_WITHIN: Duration = Duration::from_millis(200);
/// MySQL refuses at once to stop replication while a backup holds its lock.
pub(crate) const BACKUP_LOCK: u16 = 3857;
/// While an applier runs a statement, its command is `Query`.
const APPLIERS: &str = "SELECT ID AS id FROM information_schema.PROCESSLIST \
    WHERE USER = 'system user' AND COMMAND IN ('Slave_SQL', 'Slave_worker', 'Query')";

/// Which connections to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whose {
    /// The connections that run a statement or have an open transaction.
    Writers,
    /// The connections of all clients: an idle one may hold a lock.
    Clients,
    /// The connections of all accounts except the agents'.
    Applications,
}

/// Selects the ids of the connections to end. It leaves out replicas, and agents that run a statement.
/// [`Whose::Clients`] includes idle connections under the agent's account. Anybody may have opened those, and
/// an agent reconnects.
fn listing(whose: Whose, agent: &str) -> String {
    let which = match whose {
        Whose::Writers => format!(
            "AND USER <> '{agent}' AND (COMMAND <> 'Sleep' OR ID IN \
             (SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX))"
        ),
        Whose::Applications => format!("AND USER <> '{agent}'"),
        Whose::Clients => format!("AND (USER <> '{agent}' OR COMMAND = 'Sleep')"),
    };
    format!(
        "SELECT ID AS id, STATE AS state FROM information_schema.PROCESSLIST \
         WHERE COMMAND NOT LIKE 'Binlog Dump%' \
         AND COMMAND NOT IN ('Daemon', 'Slave_IO', 'Slave_SQL', 'Slave_worker') \
         AND USER NOT IN ('system user', 'event_scheduler', 'unauthenticated user') \
         AND ID <> CONNECTION_ID() {which}"
    )
}

/// Ends these connections in order. Stops if the server does not answer, because the order must hold.
async fn end_in_order(
    conn: &mut Connection,
    ids: Vec<u64>,
    within: Duration,
) -> Result<(), StoreError> {
    for id in ids {
        match conn.ask(&format!("KILL CONNECTION {id}"), within).await {
            // An error of the server mostly means that the connection is already gone.
            Ok(_) | Err(StoreError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Ends connections repeatedly until the caller drops the future: writers first, and all clients after
/// `time_limit`. Commits may finish until `ends_waits_after`. Then this ends their wait for replicas.
async fn end_again_and_again(
    mut conn: Connection,
    agent: String,
    time_limit: Duration,
    ends_waits_after: Duration,
) {
    let began = Instant::now();
    loop {
        let elapsed = began.elapsed();
        let whose = if elapsed >= time_limit {
            Whose::Clients
        } else if elapsed >= ends_waits_after {
            // An idle client with an open transaction could still join a group of commits.
            Whose::Applications
        } else {
            Whose::Writers
        };
        let Ok(answers) = conn.ask(&listing(whose, &agent), ENDED_WITHIN).await else {
            return std::future::pending().await;
        };
        let ids = match whose {
            Whose::Writers => outside_groups(&answers),
            Whose::Applications | Whose::Clients => waiting_last(&answers),
        };
        let ended = end_in_order(&mut conn, ids, ENDED_WITHIN).await;
        if ended.is_ok() && elapsed >= ends_waits_after {
            end_waits(&mut conn, &agent).await;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Ends the commits' wait for replicas in MySQL, where `KILL` does not end it.
async fn end_waits(conn: &mut Connection, agent: &str) {
    let Some(cut_off) = conn.dialect.cut_off() else {
        return;
    };
    // A client that is still connected would be told that its commit succeeded. So the waits must go on.
    if let Err(error) = conn.ask(cut_off, ENDED_WITHIN).await {
        tracing::warn!(%error, "cannot disconnect clients with `{cut_off}`, so their commits keep waiting");
        return;
    }
    // Administrators are still connected, so end their writes as well.
    let Ok(answers) = conn
        .ask(&listing(Whose::Writers, agent), ENDED_WITHIN)
        .await
    else {
        return;
    };
    let ended = end_in_order(conn, waiting_last(&answers), ENDED_WITHIN).await;
    if ended.is_err() {
        return;
    }
    // Only one of the two plug-ins exists. If both fail, the fence does not complete, and the caller sees that.
    for word in ["source", "master"] {
        let _ = conn
            .ask(
                &format!("SET GLOBAL rpl_semi_sync_{word}_enabled = 0"),
                ENDED_WITHIN,
            )
            .await;
    }
}

impl Connections {
    /// Opens the connection for steps, and retries for some time. None if no process runs.
    pub(crate) async fn reach(&mut self, within: Duration) -> Result<Option<Dialect>, StoreError> {
        let until = Instant::now() + within;
        loop {
            match self.dialect().await {
                Ok(dialect) => return Ok(Some(dialect)),
                Err(StoreError::Refused) => return Ok(None),
                Err(error) if Instant::now() >= until => return Err(error),
                Err(_) => sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Makes the instance read-only, and ends connections that delay this. An orderly fence first gives
    /// running commits half of `time_limit` to be acknowledged.
    pub(crate) async fn close(
        &mut self,
        dialect: Dialect,
        orderly: bool,
        time_limit: Duration,
    ) -> Result<(), StoreError> {
        // Ending the waits disconnects replicas too, but an orderly fence must keep them attached.
        let ends_waits_after = if orderly { time_limit } else { HELD_UP_AFTER };
        self.cut_off = Some(Instant::now());
        let (agent, connector) = (self.agent.clone(), self.connector.clone());
        let ending = async {
            if orderly {
                sleep(time_limit / 2).await;
            }
            match connector.open().await {
                Ok(conn) => end_again_and_again(conn, agent, time_limit, ends_waits_after).await,
                // The connection for steps may still work.
                Err(_) => std::future::pending().await,
            }
        };
        let closing = async {
            match self.act_on_any(dialect.close(), time_limit * 2).await {
                // The connection broke during the statement, or was dead before. Try once more.
                Err(StoreError::Unreachable(_)) => {
                    self.act_on_any(dialect.close(), time_limit * 2).await
                }
                done => done,
            }
        };
        tokio::select! {
            () = ending => {}
            done = closing => drop(done?),
        }
        if let Some(let_in) = dialect.let_in() {
            self.act_on_any(let_in, time_limit).await?;
        }
        Ok(())
    }

    /// Reads the instance after a fence, and checks that it is read-only. Outside a switchover, this then ends the
    /// remaining writers and the connections of replicas.
    pub(crate) async fn prove_fence(
        &mut self,
        dialect: Dialect,
        orderly: bool,
    ) -> Result<Status, DriverError> {
        let own = self.status(On::Acting, dialect).await;
        let own = own.map_err(|error| self.about("the query for read_only", error))??;
        if !own.read_only {
            let (what, answer) = (
                dialect.close().to_owned(),
                "the instance is still not read-only".to_owned(),
            );
            return Err(DriverError::Refused { what, answer });
        }
        if !orderly {
            let replicas = "SELECT ID AS id FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
            let text = format!("{}; {replicas}", listing(Whose::Writers, &self.agent));
            let answers = self.send("listing connections", &text).await?;
            self.end(&waiting_last(&answers)).await?;
        }
        Ok(own)
    }

    /// Sends statements once. If they take longer than `time_limit`, some client probably holds a lock. Then this ends
    /// all clients, and with `ends_appliers` also the statements that MariaDB applies.
    pub(crate) async fn send_despite_locks(
        &mut self,
        text: &str,
        time_limit: Duration,
        ends_appliers: bool,
    ) -> Result<(), StoreError> {
        let (agent, connector) = (self.agent.clone(), self.connector.clone());
        let ending = async {
            sleep(time_limit).await;
            let Ok(mut conn) = connector.open().await else {
                return std::future::pending().await;
            };
            // A worker that is killed tries its transaction again, until it is killed once more.
            while ends_appliers
                && let Ok(found) = conn
                    .ask(
                        &format!("{APPLIERS}; {}", listing(Whose::Clients, &agent)),
                        ENDED_WITHIN,
                    )
                    .await
            {
                let _next_time = end_in_order(&mut conn, waiting_last(&found), ENDED_WITHIN).await;
                sleep(LOOK_EVERY).await;
            }
            end_again_and_again(conn, agent, Duration::ZERO, Duration::MAX).await;
        };
        let within = self.within.max(UNBLOCKED_WITHIN);
        let answered = tokio::select! {
            () = ending => Err(StoreError::Timeout(within)),
            answered = self.act(text, within) => answered,
        };
        answered.map(drop)
    }

    /// Ends all clients, because one of them blocks the agent.
    pub(crate) async fn end_clients(&mut self) -> Result<(), StoreError> {
        self.end_all(Whose::Clients).await
    }

    /// Ends the connections of all accounts except the agents'.
    pub(crate) async fn end_applications(&mut self) -> Result<(), StoreError> {
        self.end_all(Whose::Applications).await
    }

    async fn end_all(&mut self, whose: Whose) -> Result<(), StoreError> {
        let answers = self.ask(On::Acting, &listing(whose, &self.agent)).await?;
        self.kill(&waiting_last(&answers)).await
    }

    /// Ends connections in order. Succeeds for those that are gone already.
    pub(crate) async fn end(&mut self, ids: &[u64]) -> Result<(), DriverError> {
        let ended = self.kill(ids).await;
        ended.map_err(|error| self.about("ending connections", error))
    }

    async fn kill(&mut self, ids: &[u64]) -> Result<(), StoreError> {
        for id in ids {
            match self.ask(On::Acting, &format!("KILL CONNECTION {id}")).await {
                Ok(_) | Err(StoreError::Server { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Stops receiving. While the primary is silent, MariaDB's receiver thread takes two seconds to notice
    /// the statement. The same happens if the thread is just ending. So the agent first kills the thread and
    /// waits until it is gone.
    pub(crate) async fn stop_receiver(&mut self, dialect: Dialect) -> Result<(), StoreError> {
        const THREADS: &str =
            "SELECT ID AS id FROM information_schema.PROCESSLIST WHERE COMMAND = 'Slave_IO'";
        let (until, mut ended) = (Instant::now() + RECEIVER_GONE_WITHIN, BTreeSet::new());
        while dialect == Dialect::MariaDb && Instant::now() < until {
            let answers: Answers = self.ask(On::Acting, THREADS).await?;
            let Some(id) = rows(&answers, 0).iter().find_map(|row| row.number("id")) else {
                break;
            };
            match ended.insert(id) {
                true => self.kill(&[id]).await?,
                false => sleep(Duration::from_millis(1)).await,
            }
        }
        self.act(dialect.stop_receiving(), self.within.max(UNBLOCKED_WITHIN))
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_spares_the_connections_of_replicas_and_agents() {
        for whose in [Whose::Writers, Whose::Clients, Whose::Applications] {
            let text = listing(whose, "tenure");
            assert!(
                text.contains("NOT LIKE 'Binlog Dump%'") && text.contains("USER <> 'tenure'"),
                "{text}"
            );
        }
        assert!(!listing(Whose::Clients, "tenure").contains("INNODB_TRX"));
    }
}
