//! The agent's connections: one for observations, one for steps, and one to another instance. So a
//! fence never waits for a query of an observation.
//!
//! A frozen instance may still have an unanswered statement in its socket, or one that waits for a
//! lock. It could run this statement after a later one. So the connection for steps holds a named
//! lock. A new one first ends the holder of that lock, and waits until it is gone. That covers the
//! statements of an earlier agent too.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::time::{Instant, sleep, timeout};

use super::process::is_same;
use super::{Connection, Connector, Request, commit_group, query_warm, send, send_warm};
use crate::facts::dialect::Dialect;
use crate::facts::row::{ResultSets, rows};
use crate::facts::status::Status;
use crate::settings::Settings;
use crate::sql::{self, Change, Query};

const LOOK_EVERY: Duration = Duration::from_millis(2);
/// How long the agent waits for another instance when it checks whether that one is alive.
const SEES_WITHIN: Duration = Duration::from_millis(150);
/// The error of a missing right. A connection keeps the rights that its account had at login, so
/// the agent then connects again.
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

/// The connection for steps.
struct Acting {
    conn: Connection,
    has_lock: bool,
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
    acting: Option<Acting>,
    /// Whether a lost connection for steps is replaced.
    may_claim: bool,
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
            may_claim: true,
            other: None,
        }
    }

    /// Makes every step fail once the present connection for steps has ended. At another agent's
    /// instance, that agent may have ended it and changed the role.
    pub(crate) fn never_claim_again(&mut self) {
        self.may_claim = false;
    }

    /// Says goodbye on the connections that only read.
    pub(crate) async fn log_out(self) {
        for conn in self
            .watching
            .into_iter()
            .chain(self.other.map(|other| other.1))
        {
            conn.close().await;
        }
    }

    /// The process that answers observations, if it runs on this machine.
    pub(crate) fn local_process(&self) -> Option<LocalProcess> {
        Some(self.watching.as_ref()?.process.as_ref()?.local.clone())
    }

    /// Turns a problem with the agent's own instance into the error of a step.
    pub(crate) fn about(&self, what: &str, error: ConnectionError) -> StoreError {
        error.about(&self.connector.endpoint, what)
    }

    /// Reads. Connects again if the connection turns out to be closed.
    pub(crate) async fn query(
        &mut self,
        on: On<'_>,
        query: &Query,
    ) -> Result<ResultSets, ConnectionError> {
        match on {
            On::Watching => {
                query_warm(&mut self.watching, &self.connector, query, self.within).await
            }
            On::Acting => self.send_with_retry(Request::Query(query)).await,
            On::Other(other) => self.send_to(other, Request::Query(query)).await,
        }
    }

    /// Reads on the connection for steps. `what` names the purpose in errors.
    pub(crate) async fn read(
        &mut self,
        what: &str,
        query: &Query,
    ) -> Result<ResultSets, StoreError> {
        let answered = self.query(On::Acting, query).await;
        answered.map_err(|error| self.about(what, error))
    }

    /// Sends a query once on the connection for steps, with a timeout of its own.
    pub(crate) async fn query_once(
        &mut self,
        query: &Query,
        within: Duration,
    ) -> Result<ResultSets, ConnectionError> {
        self.send_once(Request::Query(query), within).await
    }

    /// Makes a change that is safe to repeat. Connects again if the connection turns out to be
    /// closed.
    pub(crate) async fn execute(
        &mut self,
        change: &Change,
        _: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        self.send_with_retry(Request::Change(change))
            .await
            .map(drop)
    }

    /// Like [`Self::execute`], on the connection for observations. The server may have no room for
    /// another one.
    pub(crate) async fn execute_watching(
        &mut self,
        change: &Change,
        _: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let request = Request::Change(change);
        send_warm(&mut self.watching, &self.connector, request, self.within)
            .await
            .map(drop)
    }

    /// Like [`Self::execute`], at another instance.
    pub(crate) async fn execute_at(
        &mut self,
        other: &Endpoint,
        change: &Change,
        _: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        self.send_to(other, Request::Change(change)).await.map(drop)
    }

    /// Sends a change once, to the process that was observed last. Dropping the future abandons it.
    pub(crate) async fn execute_once(
        &mut self,
        change: &Change,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        self.send_once(Request::Change(change), within)
            .await
            .map(drop)
    }

    /// Like [`Self::execute_once`], but also for a restarted process.
    pub(crate) async fn execute_on_any(
        &mut self,
        change: &Change,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        self.send_to_any(Request::Change(change), within)
            .await
            .map(drop)
    }

    /// Reads an instance. Takes one round trip, or two if the agent's tables are missing.
    pub(crate) async fn status(
        &mut self,
        on: On<'_>,
        dialect: Dialect,
    ) -> Result<Result<Status, StoreError>, ConnectionError> {
        Ok(self.status_after(on, dialect, &[]).await?.1)
    }

    /// Like [`Self::status`], with these queries before it in the same round trip. Returns their
    /// answers too.
    pub(crate) async fn status_after(
        &mut self,
        on: On<'_>,
        dialect: Dialect,
        before: &[&Query],
    ) -> Result<(ResultSets, Result<Status, StoreError>), ConnectionError> {
        let with = |status: Query| sql::together(&[before, &[&status]].concat());
        let (mut answers, of_status) = match self.query(on, &with(sql::status(dialect))).await {
            Err(ConnectionError::Server { code, .. }) if NO_TABLE.contains(&code) => {
                let query = with(sql::status_without_epochs(dialect));
                (self.query(on, &query).await?, sql::STATUS_ANSWERS - 1)
            }
            answered => (answered?, sql::STATUS_ANSWERS),
        };
        let status = answers.split_off(answers.len().saturating_sub(of_status));
        Ok((answers, Status::read(dialect, &status)))
    }

    /// Reads the agent's own instance on the connection for steps.
    pub(crate) async fn own_status(&mut self, dialect: Dialect) -> Result<Status, StoreError> {
        let own = self.status(On::Acting, dialect).await;
        own.map_err(|error| self.about("the query for the replication status", error))?
    }

    /// The dialect of the instance. Opens the connection for steps if there is none.
    pub(crate) async fn dialect(&mut self) -> Result<Dialect, ConnectionError> {
        let acting = self.take_acting().await?;
        Ok(self.acting.insert(acting).conn.dialect)
    }

    /// Connects in advance, so that the next step is faster.
    pub(crate) async fn warm_up(&mut self) {
        if self.acting.is_none() {
            let _next_time = self.query_once(&sql::ping(), self.within).await;
        }
    }

    async fn take_acting(&mut self) -> Result<Acting, ConnectionError> {
        match self.acting.take() {
            Some(acting) => Ok(acting),
            None if !self.may_claim => Err(ConnectionError::claim_lost()),
            None => Ok(Acting {
                conn: self.connector.open().await?,
                has_lock: false,
            }),
        }
    }

    async fn send_to(
        &mut self,
        other: &Endpoint,
        request: Request<'_>,
    ) -> Result<ResultSets, ConnectionError> {
        let warm = self.other.take().filter(|(endpoint, _)| endpoint == other);
        let mut warm = warm.map(|(_, conn)| conn);
        let answered = send_warm(&mut warm, &self.connector.to(other), request, self.within).await;
        self.other = warm.map(|conn| (other.clone(), conn));
        answered
    }

    async fn send_with_retry(
        &mut self,
        request: Request<'_>,
    ) -> Result<ResultSets, ConnectionError> {
        let was_warm = self.acting.is_some();
        match self.send_once(request, self.within).await {
            Err(ConnectionError::Unreachable(_)) if was_warm => {
                self.send_once(request, self.within).await
            }
            answered => answered,
        }
    }

    async fn send_once(
        &mut self,
        request: Request<'_>,
        within: Duration,
    ) -> Result<ResultSets, ConnectionError> {
        let acting = self.take_acting().await?;
        if self
            .process
            .as_deref()
            .is_some_and(|seen| !is_same(seen, &acting.conn.run))
        {
            let message = "the instance was restarted since the agent last checked it".to_owned();
            return Err(ConnectionError::Server { code: 0, message });
        }
        self.acting = Some(acting);
        self.send_to_any(request, within).await
    }

    async fn send_to_any(
        &mut self,
        request: Request<'_>,
        within: Duration,
    ) -> Result<ResultSets, ConnectionError> {
        let mut acting = self.take_acting().await?;
        let until = Instant::now() + within;
        if !acting.has_lock {
            claim(&mut acting.conn, until).await?;
            acting.has_lock = true;
        }
        let left = until.saturating_duration_since(Instant::now());
        let answered = send(&mut acting.conn.conn, request, left).await;
        if answered.is_ok()
            || matches!(answered, Err(ConnectionError::Server { code, .. }) if code != DENIED)
        {
            self.acting = Some(acting);
        }
        answered
    }

    /// Whether another instance answers. A frozen process still accepts connections, so only an
    /// answer counts. An error is an answer too.
    pub(crate) async fn answers(&mut self, other: &Endpoint) -> bool {
        let answered = timeout(SEES_WITHIN, self.query(On::Other(other), &sql::ping())).await;
        answered.is_ok_and(|answer| answer.as_ref().err().is_none_or(ConnectionError::is_answer))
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
        self.other.as_ref().map(|other| other.1.pid_file.as_str())
    }
}

/// Takes the lock of the connection for steps, and ends its holder if there is one.
async fn claim(conn: &mut Connection, until: Instant) -> Result<(), ConnectionError> {
    loop {
        let answers = conn
            .query(
                &sql::claim_steps_lock(),
                until.saturating_duration_since(Instant::now()),
            )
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
pub(super) async fn end_connections(
    conn: &mut Connection,
    ids: &[u64],
    until: Instant,
) -> Result<(), ConnectionError> {
    let left = || until.saturating_duration_since(Instant::now());
    // One of these connections may wait for replicas on behalf of clients. These clients must be
    // ended first.
    let clients = conn.query(&sql::commits_behind(ids), left()).await?;
    for id in commit_group::waiting_last(&clients).iter().chain(ids) {
        match send(&mut conn.conn, Request::Change(&sql::kill(*id)), left()).await {
            Ok(_)
            | Err(ConnectionError::Server {
                code: NO_THREAD, ..
            }) => {}
            Err(error) => return Err(error),
        }
    }
    loop {
        let answers = conn.query(&sql::count_connections(ids), left()).await?;
        let count = answers
            .first()
            .and_then(|rows| rows.first()?.number("count"));
        if count == Some(0) {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}
