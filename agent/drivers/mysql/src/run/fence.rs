//! Makes an instance refuse every write, whatever its state, and proves it.
//!
//! To become read-only, an instance waits for running commits and blocks new ones. A running commit
//! may wait forever for a replica, and another session may hold a lock. So the agent ends the
//! connections of writers, and later those of all clients. A client that loses its connection
//! during a commit has not been told that the commit succeeded. The order of the connections
//! matters: see [`crate::connection::commit_group`].
//!
//! MySQL keeps a commit waiting for replicas after the client's connection has ended. The agent
//! ends that wait by switching it off. First it disconnects all clients, because a connected client
//! would be told that its commit succeeded.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::{Instant, sleep};

use crate::connection::commit_group::{outside_groups, waiting_last};
use crate::connection::{Connection, Connections, On};
use crate::facts::dialect::Dialect;
use crate::facts::row::rows;
use crate::facts::status::Status;
use crate::sql::{self, Change, Whose};

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A statement that normally takes a millisecond counts as blocked after this time.
pub(crate) const HELD_UP_AFTER: Duration = Duration::from_millis(100);
/// Timeout of each statement that helps to end connections.
const ENDED_WITHIN: Duration = Duration::from_millis(500);
/// How long a statement may take while the agent ends those who block it. A replica of a frozen
/// primary needs as long to stop receiving: MariaDB 11 and later first try for a second to end
/// their connection at the primary.
const UNBLOCKED_WITHIN: Duration = Duration::from_millis(1_500);
/// How long a killed receiver thread may take to end.
const RECEIVER_GONE_WITHIN: Duration = Duration::from_millis(200);
/// MySQL refuses at once to stop replication while a backup holds its lock.
pub(crate) const BACKUP_LOCK: u16 = 3857;

/// Ends these connections in order. Stops if the server does not answer, because the order must
/// hold.
async fn end_in_order(
    conn: &mut Connection,
    ids: Vec<u64>,
    within: Duration,
    access: &WriteAccess,
) -> Result<(), ConnectionError> {
    for id in ids {
        match conn.execute(&sql::kill(id), within, access).await {
            // An error of the server mostly means that the connection is already gone.
            Ok(()) | Err(ConnectionError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Ends connections repeatedly until the caller drops the future: writers first, and all clients
/// after `time_limit`. Commits may finish until `ends_waits_after`. Then this ends their wait for
/// replicas.
async fn end_again_and_again(
    mut conn: Connection,
    agent: String,
    time_limit: Duration,
    ends_waits_after: Duration,
    access: &WriteAccess,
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
        let Ok(answers) = conn
            .query(&sql::connections(whose, &agent), ENDED_WITHIN)
            .await
        else {
            return std::future::pending().await;
        };
        let ids = match whose {
            Whose::Writers => outside_groups(&answers),
            Whose::Applications | Whose::Clients => waiting_last(&answers),
        };
        let ended = end_in_order(&mut conn, ids, ENDED_WITHIN, access).await;
        if ended.is_ok() && elapsed >= ends_waits_after {
            end_waits(&mut conn, &agent, access).await;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Ends the commits' wait for replicas in MySQL, where `KILL` does not end it.
async fn end_waits(conn: &mut Connection, agent: &str, access: &WriteAccess) {
    if conn.dialect == Dialect::MariaDb {
        return;
    }
    // A client that is still connected would be told that its commit succeeded. So the waits must
    // go on.
    if let Err(error) = conn
        .execute(&sql::keep_clients_out(), ENDED_WITHIN, access)
        .await
    {
        tracing::warn!(%error, "cannot disconnect clients by turning offline_mode on, so their commits keep waiting");
        return;
    }
    // Administrators are still connected, so end their writes as well.
    let Ok(answers) = conn
        .query(&sql::connections(Whose::Writers, agent), ENDED_WITHIN)
        .await
    else {
        return;
    };
    let ended = end_in_order(conn, waiting_last(&answers), ENDED_WITHIN, access).await;
    if ended.is_err() {
        return;
    }
    // Only one of the two plug-ins exists. If both fail, the fence does not complete, and the
    // caller sees that.
    for change in sql::end_waits() {
        let _ = conn.execute(&change, ENDED_WITHIN, access).await;
    }
}

impl Connections {
    /// Opens the connection for steps, and retries for some time. None if no process runs.
    pub(crate) async fn reach(
        &mut self,
        within: Duration,
    ) -> Result<Option<Dialect>, ConnectionError> {
        let until = Instant::now() + within;
        loop {
            match self.dialect().await {
                Ok(dialect) => return Ok(Some(dialect)),
                Err(ConnectionError::Refused) => return Ok(None),
                Err(error) if Instant::now() >= until => return Err(error),
                Err(_) => sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Makes the instance read-only, and ends connections that delay this. An orderly fence first
    /// gives running commits half of `time_limit` to be acknowledged.
    pub(crate) async fn close(
        &mut self,
        dialect: Dialect,
        orderly: bool,
        time_limit: Duration,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        // Ending the waits disconnects replicas too, but an orderly fence must keep them attached.
        let ends_waits_after = if orderly { time_limit } else { HELD_UP_AFTER };
        self.cut_off = Some(Instant::now());
        let agent = self.agent.clone();
        let connector = self.connector.clone();
        let ending = async {
            if orderly {
                sleep(time_limit / 2).await;
            }
            match connector.open().await {
                Ok(conn) => {
                    end_again_and_again(conn, agent, time_limit, ends_waits_after, access).await
                }
                // The connection for steps may still work.
                Err(_) => std::future::pending().await,
            }
        };
        let read_only = sql::read_only(dialect);
        let closing = async {
            match self
                .execute_on_any(&read_only, time_limit * 2, access)
                .await
            {
                // The connection broke during the statement, or was dead before. Try once more.
                Err(ConnectionError::Unreachable(_)) => {
                    self.execute_on_any(&read_only, time_limit * 2, access)
                        .await
                }
                done => done,
            }
        };
        tokio::select! {
            () = ending => {}
            done = closing => done?,
        }
        if dialect == Dialect::MySql {
            self.execute_on_any(&sql::let_clients_in(), time_limit, access)
                .await?;
        }
        Ok(())
    }

    /// Reads the instance after a fence, and checks that it is read-only. Outside a switchover,
    /// this then ends the remaining writers and the connections of replicas.
    pub(crate) async fn prove_fence(
        &mut self,
        dialect: Dialect,
        orderly: bool,
        access: &WriteAccess,
    ) -> Result<Status, StoreError> {
        let own = self.status(On::Acting, dialect).await;
        let own = own.map_err(|error| self.about("the query for read_only", error))??;
        if !own.read_only {
            let what = "the switch to read-only".to_owned();
            let answer = "the instance is still not read-only".to_owned();
            return Err(StoreError::Refused { what, answer });
        }
        if !orderly {
            let answers = self
                .read(
                    "listing connections",
                    &sql::writers_and_replicas(&self.agent),
                )
                .await?;
            self.end(&waiting_last(&answers), access).await?;
        }
        Ok(own)
    }

    /// Sends statements once. If they take longer than `time_limit`, some client probably holds a
    /// lock. Then this ends all clients, and with `ends_appliers` also the statements that MariaDB
    /// applies.
    pub(crate) async fn send_despite_locks(
        &mut self,
        change: &Change,
        time_limit: Duration,
        ends_appliers: bool,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let agent = self.agent.clone();
        let connector = self.connector.clone();
        let ending = async {
            sleep(time_limit).await;
            let Ok(mut conn) = connector.open().await else {
                return std::future::pending().await;
            };
            // A worker that is killed tries its transaction again, until it is killed once more.
            while ends_appliers
                && let Ok(found) = conn
                    .query(&sql::appliers_and_clients(&agent), ENDED_WITHIN)
                    .await
            {
                let _next_time =
                    end_in_order(&mut conn, waiting_last(&found), ENDED_WITHIN, access).await;
                sleep(LOOK_EVERY).await;
            }
            end_again_and_again(conn, agent, Duration::ZERO, Duration::MAX, access).await;
        };
        let within = self.within.max(UNBLOCKED_WITHIN);
        tokio::select! {
            () = ending => Err(ConnectionError::Timeout(within)),
            answered = self.execute_once(change, within, access) => answered,
        }
    }

    /// Ends all clients, because one of them blocks the agent.
    pub(crate) async fn end_clients(
        &mut self,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        self.end_all(Whose::Clients, access).await
    }

    /// Ends the connections of all accounts except the agents'.
    pub(crate) async fn end_applications(
        &mut self,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        self.end_all(Whose::Applications, access).await
    }

    async fn end_all(&mut self, whose: Whose, access: &WriteAccess) -> Result<(), ConnectionError> {
        let answers = self
            .query(On::Acting, &sql::connections(whose, &self.agent))
            .await?;
        self.kill(&waiting_last(&answers), access).await
    }

    /// Ends connections in order. Succeeds for those that are gone already.
    pub(crate) async fn end(
        &mut self,
        ids: &[u64],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let ended = self.kill(ids, access).await;
        ended.map_err(|error| self.about("ending connections", error))
    }

    async fn kill(&mut self, ids: &[u64], access: &WriteAccess) -> Result<(), ConnectionError> {
        for id in ids {
            match self.execute(&sql::kill(*id), access).await {
                Ok(()) | Err(ConnectionError::Server { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Stops receiving. While the primary is silent, MariaDB's receiver thread takes two seconds to
    /// notice the statement. The same happens if the thread is just ending. So the agent first
    /// kills the thread and waits until it is gone.
    pub(crate) async fn stop_receiver(
        &mut self,
        dialect: Dialect,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let until = Instant::now() + RECEIVER_GONE_WITHIN;
        let mut ended = BTreeSet::new();
        while dialect == Dialect::MariaDb && Instant::now() < until {
            let answers = self.query(On::Acting, &sql::receiver_threads()).await?;
            let Some(id) = rows(&answers, 0).iter().find_map(|row| row.number("id")) else {
                break;
            };
            if ended.insert(id) {
                self.kill(&[id], access).await?
            } else {
                sleep(Duration::from_millis(1)).await
            }
        }
        self.execute_once(
            &sql::stop_receiver(dialect),
            self.within.max(UNBLOCKED_WITHIN),
            access,
        )
        .await
    }
}
