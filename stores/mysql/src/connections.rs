//! The agent's connections: one for observations, one for steps, and one to another instance. So a fence never waits
//! for a query of an observation.
//!
//! A frozen instance may still have an unanswered statement in its socket, or one that waits for a lock. It
//! could run this statement after a later one. So the connection for steps holds a named lock. A new one first ends
//! the holder of that lock, and waits until it is gone. That covers the statements of an earlier agent too.

use std::time::Duration;

use tenure_agent::driver::DriverError;
use tenure_core::Endpoint;
use tokio::time::{Instant, sleep, timeout};

use super::commit_group;
use super::connection::{
    Answers, Connection, Connector, Statement, StoreError, ask, rows, unlogged,
};
use super::dialect::Dialect;
use super::lineage;
use super::process::is_same;
use super::settings::Settings;
use super::status::Status;

const CLAIM: &str =
    "SELECT GET_LOCK('tenure-steps', 0) AS got, IS_USED_LOCK('tenure-steps') AS holder";
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// How long the agent waits for another instance when it checks whether that one is alive.
const SEES_WITHIN: Duration = Duration::from_millis(150);
/// The error of a missing right. A connection keeps the rights that its account had at login, so the agent
/// then connects again.
const DENIED: u16 = 1227;
/// The error of an unknown connection.
const NO_THREAD: u16 = 1094;
/// The errors of an unknown schema, table and column.
pub(crate) const NO_TABLE: [u16; 3] = [1049, 1146, 1054];

/// On which connection to read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum On<'a> {
    Watching,
    Acting,
    Other(&'a Endpoint),
}

pub(crate) struct Connections {
    pub(crate) connector: Connector,
    /// How long one round trip may take.
    pub(crate) within: Duration,
    /// The user of all agents.
    pub(crate) agent: String,
    /// Steps go only to this server process, which the agent has observed last.
    pub(crate) process: Option<String>,
    /// When the agent last disconnected clients.
    pub(crate) cut_off: Option<Instant>,
    pub(crate) watching: Option<Connection>,
    /// With whether it holds the lock.
    acting: Option<(Connection, bool)>,
    other: Option<(Endpoint, Connection)>,
}

impl Connections {
    pub(crate) fn new(settings: &Settings, process: Option<String>) -> Self {
        Self {
            connector: Connector::new(settings),
            within: settings.answer_within,
            agent: settings.login.username.clone(),
            process,
            cut_off: None,
            watching: None,
            acting: None,
            other: None,
        }
    }

    /// Says goodbye on the connections that only read.
    pub(crate) async fn log_out(self) {
        for conn in self.watching.into_iter().chain(self.other.map(|it| it.1)) {
            conn.close().await;
        }
    }

    /// Turns trouble with the agent's own instance into the error of an action.
    pub(crate) fn about(&self, what: &str, error: StoreError) -> DriverError {
        error.about(&self.connector.endpoint, what)
    }

    /// Sends statements that are safe to repeat. Connects again if the connection turns out to be closed.
    pub(crate) async fn ask(&mut self, on: On<'_>, text: &str) -> Result<Answers, StoreError> {
        match on {
            On::Watching => ask(&mut self.watching, &self.connector, text, self.within).await,
            On::Acting => {
                let was_warm = self.acting.is_some();
                match self.act(text, self.within).await {
                    Err(StoreError::Unreachable(_)) if was_warm => {
                        self.act(text, self.within).await
                    }
                    answered => answered,
                }
            }
            On::Other(other) => {
                let mut warm = self.other.take().filter(|it| it.0 == *other).map(|it| it.1);
                let answered = ask(&mut warm, &self.connector.to(other), text, self.within).await;
                self.other = warm.map(|conn| (other.clone(), conn));
                answered
            }
        }
    }

    /// Sends statements on the connection for steps. `what` names their purpose in errors.
    pub(crate) async fn send(&mut self, what: &str, text: &str) -> Result<Answers, DriverError> {
        let answered = self.ask(On::Acting, text).await;
        answered.map_err(|error| self.about(what, error))
    }

    /// Runs statements outside the binary log. While MySQL is super-read-only, it refuses even those.
    pub(crate) async fn send_unlogged(
        &mut self,
        own: &Status,
        statements: &[Statement],
    ) -> Result<(), DriverError> {
        let is_sealed = own.dialect == Dialect::MySql && own.read_only;
        let unseal = if is_sealed {
            "SET GLOBAL super_read_only = 0; "
        } else {
            ""
        };
        let mut done = Ok(());
        for Statement { what, text } in statements {
            done = self
                .send(what, &format!("{unseal}{}", unlogged(text)))
                .await
                .map(drop);
            if done.is_err() {
                break;
            }
        }
        if is_sealed {
            self.send("the switch to read-only", own.dialect.close())
                .await?;
        }
        done
    }

    /// Reads an instance. Takes one round trip, or two if the agent's tables are missing.
    pub(crate) async fn status(
        &mut self,
        on: On<'_>,
        dialect: Dialect,
    ) -> Result<Result<Status, DriverError>, StoreError> {
        let look = dialect.look();
        let answers = match self.ask(on, &format!("{look}; {}", lineage::READ)).await {
            Err(StoreError::Server { code, .. }) if NO_TABLE.contains(&code) => {
                self.ask(on, &look).await?
            }
            answered => answered?,
        };
        Ok(Status::read(dialect, &answers))
    }

    /// The dialect of the instance. Opens the connection for steps if there is none.
    pub(crate) async fn dialect(&mut self) -> Result<Dialect, StoreError> {
        let acting = match self.acting.take() {
            Some(acting) => acting,
            None => (self.connector.open().await?, false),
        };
        Ok(self.acting.insert(acting).0.dialect)
    }

    /// Connects in advance, so that the next step is faster.
    pub(crate) async fn warm_up(&mut self) {
        if self.acting.is_none() {
            let _next_time = self.act("DO 0", self.within).await;
        }
    }

    /// Sends statements once, to the process that was observed last. Dropping the future abandons them.
    pub(crate) async fn act(
        &mut self,
        text: &str,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        self.dialect().await?;
        let there = self.acting.as_ref().map(|it| it.0.run.as_str());
        if self
            .process
            .as_deref()
            .zip(there)
            .is_some_and(|(seen, there)| !is_same(seen, there))
        {
            self.acting = None;
            let message = "the instance was restarted since the agent last checked it".to_owned();
            return Err(StoreError::Server { code: 0, message });
        }
        self.act_on_any(text, within).await
    }

    /// Like [`Self::act`], but also for a restarted process.
    pub(crate) async fn act_on_any(
        &mut self,
        text: &str,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        let (mut conn, has_lock) = match self.acting.take() {
            Some(acting) => acting,
            None => (self.connector.open().await?, false),
        };
        let until = Instant::now() + within;
        if !has_lock {
            claim(&mut conn, until).await?;
        }
        let answered = conn
            .ask(text, until.saturating_duration_since(Instant::now()))
            .await;
        if answered.is_ok()
            || matches!(answered, Err(StoreError::Server { code, .. }) if code != DENIED)
        {
            self.acting = Some((conn, true));
        }
        answered
    }

    /// Whether another instance answers. A frozen process still accepts connections, so only an answer counts. An
    /// error is an answer too.
    pub(crate) async fn answers(&mut self, other: &Endpoint) -> bool {
        let answered = timeout(SEES_WITHIN, self.ask(On::Other(other), "SELECT 1")).await;
        answered.is_ok_and(|it| it.as_ref().err().is_none_or(StoreError::is_answer))
    }

    /// Reads another instance. None if it does not answer soon. A failover waits as long.
    pub(crate) async fn glance(&mut self, other: &Endpoint, dialect: Dialect) -> Option<Status> {
        timeout(SEES_WITHIN, self.status(On::Other(other), dialect))
            .await
            .ok()?
            .ok()?
            .ok()
    }

    /// The file with the process id of the instance that was asked last.
    pub(crate) fn other_pid_file(&self) -> Option<&str> {
        self.other.as_ref().map(|it| it.1.pid_file.as_str())
    }
}

/// Takes the lock of the connection for steps, and ends its holder if there is one.
async fn claim(conn: &mut Connection, until: Instant) -> Result<(), StoreError> {
    loop {
        let answers = conn
            .ask(CLAIM, until.saturating_duration_since(Instant::now()))
            .await?;
        let row = rows(&answers, 0).first().cloned().unwrap_or_default();
        if row.is_on("got") {
            return Ok(());
        }
        if let Some(holder) = row.number("holder") {
            end_connections(conn, &[holder], until).await?;
        }
    }
}

/// Ends the connections `ids`, and waits until they are gone.
pub(crate) async fn end_connections(
    conn: &mut Connection,
    ids: &[u64],
    until: Instant,
) -> Result<(), StoreError> {
    let left = || until.saturating_duration_since(Instant::now());
    let list: Vec<String> = ids.iter().map(u64::to_string).collect();
    let list = list.join(",");
    // One of these connections may wait for replicas on behalf of clients. These clients must be ended first.
    let clients = conn.ask(&commit_group::behind(&list), left()).await?;
    for id in commit_group::waiting_last(&clients).iter().chain(ids) {
        match conn.ask(&format!("KILL CONNECTION {id}"), left()).await {
            Ok(_)
            | Err(StoreError::Server {
                code: NO_THREAD, ..
            }) => {}
            Err(error) => return Err(error),
        }
    }
    let there = format!(
        "SELECT COUNT(*) AS count FROM information_schema.PROCESSLIST WHERE ID IN ({list})"
    );
    loop {
        let answers = conn.ask(&there, left()).await?;
        let count = answers
            .first()
            .and_then(|rows| rows.first()?.number("count"));
        if count == Some(0) {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}
