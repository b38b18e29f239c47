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

use tenure_core::agent::ActionResult;
use tokio::time::{Instant, sleep};

use super::super::store::FenceFailure;
use super::commit_group::{outside_groups, waiting_last};
use super::connection::{Answers, Connection, StoreError};
use super::dialect::Dialect;
use super::status::Replication;
use super::{DriverError, Mysql};

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A statement that normally takes a millisecond counts as blocked after this time.
const HELD_UP_AFTER: Duration = Duration::from_millis(100);
/// Timeout of each statement that helps to end connections.
const ENDED_WITHIN: Duration = Duration::from_millis(500);
/// How long a client's pool may still reconnect to a former primary by a cached address. Java caches an address for 30
/// s.
pub(super) const CACHES_LAST: Duration = Duration::from_secs(35);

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
            Err(trouble) => return Err(trouble),
        }
    }
    Ok(())
}

/// Ends connections repeatedly until the caller drops the future: writers first, and all clients after
/// `patience`. Commits may finish until `ends_waits_after`. Then this ends their wait for replicas.
async fn end_again_and_again(
    mut conn: Connection,
    agent: String,
    patience: Duration,
    ends_waits_after: Duration,
) {
    let began = Instant::now();
    loop {
        let elapsed = began.elapsed();
        let whose = if elapsed >= patience {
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
    let (Some(cut_off), Some(end)) = (conn.dialect.cut_off(), conn.dialect.end_waits()) else {
        return;
    };
    // A client that is still connected would be told that its commit succeeded. So the waits must go on.
    if let Err(trouble) = conn.ask(cut_off, ENDED_WITHIN).await {
        tracing::warn!(%trouble, "cannot disconnect clients, so commits go on waiting: {cut_off}");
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
    // If this fails, the fence does not complete, and the caller sees that.
    let _ = conn.ask(end, ENDED_WITHIN).await;
}

impl Mysql {
    /// Fences the instance, and checks its state afterwards. An orderly fence, during a switchover, keeps the
    /// replicas attached. Any other fence detaches them. No commit waits for their acknowledgement by then.
    pub(super) async fn fence(&mut self, orderly: bool) -> Result<ActionResult, DriverError> {
        self.permits = None;
        let failed = match self.fence_by_statement(orderly).await {
            Ok(own) => {
                // Keep the probe running until here: it shows whether the instance is stuck.
                self.supervisor.probe().turn(None);
                self.supervisor.fence_due = false;
                let lineage = self.lineage().await?;
                return Ok(ActionResult::At(self.position(&own, &lineage)));
            }
            Err(FenceFailure::Gone) => {
                self.supervisor.probe().turn(None);
                return Ok(ActionResult::At(None));
            }
            Err(FenceFailure::Error(error)) => error,
        };
        // An orderly stop may report success for commits that no replica has. A killed process reports
        // nothing, so the agent kills it first. `stop` then keeps a service manager from restarting it.
        let kill_first = true;
        self.supervisor.last_resort(failed, kill_first).await?;
        Ok(ActionResult::At(None))
    }

    async fn fence_by_statement(&mut self, orderly: bool) -> Result<Replication, FenceFailure> {
        let error = |this: &Self, trouble: StoreError| match trouble {
            StoreError::Refused => FenceFailure::Gone,
            trouble @ (StoreError::Unreachable(_)
            | StoreError::Timeout(_)
            | StoreError::Denied(_)
            | StoreError::Server { .. }) => {
                FenceFailure::Error(trouble.about(&this.connector.endpoint, "the fence"))
            }
        };
        let until = Instant::now() + self.settings.fence_within * 2;
        let dialect = loop {
            match self.acting.open(&self.connector).await {
                Ok(conn) => break conn.dialect,
                Err(StoreError::Refused) => return Err(FenceFailure::Gone),
                Err(trouble) if Instant::now() >= until => return Err(error(self, trouble)),
                Err(_) => sleep(LOOK_EVERY).await,
            }
        };
        let under_pause = self.close_under_pause(dialect).await;
        if !under_pause {
            self.close(dialect, orderly)
                .await
                .map_err(|trouble| error(self, trouble))?;
        }
        self.supervisor.quiesced_until = None;
        let own = self.proven(dialect).await.map_err(FenceFailure::Error)?;
        if !orderly {
            self.let_replicas_go().await.map_err(FenceFailure::Error)?;
        }
        Ok(own)
    }

    /// Makes the instance read-only, and ends connections that delay this. An orderly fence first gives
    /// running commits some time to be acknowledged.
    pub(super) async fn close(
        &mut self,
        dialect: Dialect,
        orderly: bool,
    ) -> Result<(), StoreError> {
        let settings = self.settings.clone();
        let patience = settings.fence_within;
        // Ending the waits disconnects replicas too, but an orderly fence must keep them attached.
        let ends_waits_after = if orderly { patience } else { HELD_UP_AFTER };
        self.waits.cuts_off();
        let agent = settings.login.username.clone();
        let connector = self.connector.clone();
        let ending = async {
            if orderly {
                sleep(patience / 2).await;
            }
            match connector.open().await {
                Ok(conn) => end_again_and_again(conn, agent, patience, ends_waits_after).await,
                // The connection for actions may still work.
                Err(_) => std::future::pending().await,
            }
        };
        let closing = async {
            let done = self
                .acting
                .ask(&self.connector, dialect.close(), patience * 2)
                .await;
            if !matches!(done, Err(StoreError::Unreachable(_))) {
                return done;
            }
            // The connection broke during the statement, or was dead before. Try once more.
            self.acting
                .ask(&self.connector, dialect.close(), patience)
                .await
        };
        let closed = tokio::select! {
            () = ending => Ok(()),
            done = closing => done.map(drop),
        };
        if let (Ok(()), Some(let_in)) = (&closed, dialect.let_in()) {
            self.acting.ask(&self.connector, let_in, patience).await?;
        }
        closed
    }

    /// Sends statements to the process that answered last. If they take too long, some client probably holds
    /// a lock. Then this ends all clients.
    pub(super) async fn send_despite_locks(
        &mut self,
        what: &str,
        text: &str,
    ) -> Result<Answers, DriverError> {
        let settings = self.settings.clone();
        let agent = settings.login.username.clone();
        let connector = self.connector.clone();
        let ending = async {
            sleep(HELD_UP_AFTER).await;
            match connector.open().await {
                Ok(conn) => {
                    end_again_and_again(conn, agent, Duration::ZERO, Duration::MAX).await;
                }
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            () = ending => Err(DriverError::timed_out(what, settings.answer_within)),
            done = self.send_to_same_process(what, text) => done,
        }
    }

    /// Ends all clients, because one of them blocks the agent. The blocked statement may still occupy the
    /// connection for actions, so this opens another one.
    pub(super) async fn end_clients(&mut self) -> Result<(), DriverError> {
        let within = self.settings.answer_within;
        let text = listing(Whose::Clients, &self.settings.login.username);
        let about =
            |trouble: StoreError| trouble.about(&self.connector.endpoint, "ending connections");
        let mut conn = self.connector.open().await.map_err(about)?;
        let answers = conn.ask(&text, within).await.map_err(about)?;
        let ended = end_in_order(&mut conn, waiting_last(&answers), within).await;
        ended.map_err(about)
    }

    /// Ends the clients' connections at a former primary, twice for each successor. A pool would otherwise keep its
    /// idle connections, and get error 1290 for ever. The next observation retries a failure.
    pub(super) async fn end_old_clients(&mut self) -> Result<(), DriverError> {
        let now = Instant::now();
        if self
            .successor
            .iter()
            .flat_map(|it| &it.1)
            .all(|due| now < *due)
        {
            return Ok(());
        }
        let text = listing(Whose::Applications, &self.settings.login.username);
        for id in waiting_last(&self.send("listing old connections", &text).await?) {
            self.end_connection(id).await?;
        }
        if let Some((_, times)) = &mut self.successor {
            times.retain(|due| now < *due);
        }
        tracing::info!(service = %self.service, "ended the connections of the former primary's clients");
        Ok(())
    }

    /// Checks that the instance is read-only after the fence, and reads its replication state.
    async fn proven(&mut self, dialect: Dialect) -> Result<Replication, DriverError> {
        if !self.is_closed(dialect).await? {
            return Err(DriverError::Refused {
                what: dialect.close().to_owned(),
                answer: "the instance is not read-only afterwards".to_owned(),
            });
        }
        self.replication(dialect).await
    }

    /// Ends the remaining writers, and the connections of replicas.
    async fn let_replicas_go(&mut self) -> Result<(), DriverError> {
        let agent = self.settings.login.username.clone();
        let writers = listing(Whose::Writers, &agent);
        let replicas = "SELECT ID AS id FROM information_schema.PROCESSLIST \
                        WHERE COMMAND LIKE 'Binlog Dump%'";
        let answers = self
            .send("listing connections", &format!("{writers}; {replicas}"))
            .await?;
        for id in waiting_last(&answers) {
            self.end_connection(id).await?;
        }
        Ok(())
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
