//! The agent's connections: one for observations, one for steps, and one to the primary. So a slow
//! observation never delays a fence.
//!
//! A frozen instance may hold an unanswered command in its socket, and obey it after newer ones
//! when it wakes. So the connection for steps has a name. A new one first tells Redis to close all
//! others of that name, together with the commands that they still hold. That covers the commands
//! of an earlier agent too.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::time::timeout;

use super::answer::{Replies, another_run, name};
use super::{Connection, Connector};
use crate::commands::{self, Change, Query, STEPS_NAME, Words};
use crate::facts::info::Process;
use crate::facts::members::clients;

/// How long a primary may take to answer another instance's agent.
const SEES_WITHIN: Duration = Duration::from_millis(150);

pub(crate) struct Connections {
    pub(crate) connector: Connector,
    /// How long one round trip may take.
    pub(crate) within: Duration,
    watching: Option<Connection>,
    acting: Option<Claimed>,
    to_primary: Option<(Endpoint, Connection)>,
}

/// The connection for steps.
pub(crate) struct Claimed {
    pub(crate) connection: Connection,
    /// The run id of the process behind it.
    run: String,
}

impl Connections {
    pub(crate) fn new(connector: Connector, within: Duration) -> Self {
        Self {
            connector,
            within,
            watching: None,
            acting: None,
            to_primary: None,
        }
    }

    /// Reads on the connection for observations.
    pub(crate) async fn query(&mut self, query: &Query) -> Result<Replies, ConnectionError> {
        self.query_within(query, self.within).await
    }

    pub(crate) async fn query_within(
        &mut self,
        query: &Query,
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        self.connector
            .send(&mut self.watching, query.commands(), within)
            .await
    }

    /// Reads on the connection for observations, if that is open. Unlike any other call, this one
    /// leaves the connection open if it is cancelled. The library then discards the answer.
    pub(crate) async fn peek(&mut self, query: &Query) -> Option<Replies> {
        self.watching.as_mut()?.query(query, self.within).await.ok()
    }

    /// Reads on the connection for steps, so that no abandoned step can take effect after the
    /// reading.
    pub(crate) async fn query_after_steps(&mut self, query: &Query) -> Result<Replies, StoreError> {
        self.send(None, query.commands()).await
    }

    /// Reads another instance. The connection stays open for the next call.
    pub(crate) async fn query_primary(
        &mut self,
        primary: &Endpoint,
        query: &Query,
    ) -> Result<Replies, StoreError> {
        self.send_to_primary(primary, query.commands()).await
    }

    /// Sends a change on the connection for steps, to whichever process answers.
    pub(crate) async fn execute(
        &mut self,
        change: &Change,
        _: &WriteAccess,
    ) -> Result<Replies, StoreError> {
        self.send(None, change.commands()).await
    }

    /// Sends a change to the process with this run id, and never to a restarted one.
    pub(crate) async fn execute_in_run(
        &mut self,
        run: &str,
        change: &Change,
        _: &WriteAccess,
    ) -> Result<Replies, StoreError> {
        self.send(Some(run), change.commands()).await
    }

    /// Like [`Self::execute`], for the fence, which has its own timeout and acts on the kind of a
    /// failure.
    pub(crate) async fn execute_within(
        &mut self,
        change: &Change,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<Result<Replies, StoreError>, ConnectionError> {
        self.act(None, change.commands(), within).await
    }

    /// Sends a change on the connection for observations, for when that for steps cannot be opened
    /// or belongs to another agent.
    pub(crate) async fn execute_unclaimed(
        &mut self,
        change: &Change,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<Replies, ConnectionError> {
        self.connector
            .send(&mut self.watching, change.commands(), within)
            .await
    }

    /// Sends a change to another instance. The connection stays open for the next call.
    pub(crate) async fn execute_at_primary(
        &mut self,
        primary: &Endpoint,
        change: &Change,
        _: &WriteAccess,
    ) -> Result<Replies, StoreError> {
        self.send_to_primary(primary, change.commands()).await
    }

    /// Makes the next observation log in again.
    pub(crate) fn log_out(&mut self) {
        self.watching = None;
    }

    /// Connects now, so that the next step does not have to.
    pub(crate) async fn warm_up(&mut self) {
        self.acting.take_if(|acting| acting.connection.is_closed());
        if self.acting.is_none() {
            self.acting = self.claim(self.within).await.ok();
        }
    }

    async fn send(&mut self, run: Option<&str>, commands: &[Words]) -> Result<Replies, StoreError> {
        let answers = self.act(run, commands, self.within).await;
        answers.map_err(|error| {
            let first = commands.first().map(name).unwrap_or_default();
            error.about(&self.connector.endpoint, &first)
        })?
    }

    /// The commands may be sent twice, so they must be safe to repeat. The inner error is that of
    /// another run.
    async fn act(
        &mut self,
        run: Option<&str>,
        commands: &[Words],
        within: Duration,
    ) -> Result<Result<Replies, StoreError>, ConnectionError> {
        let mut warm = self
            .acting
            .take()
            .filter(|acting| !acting.connection.is_closed());
        loop {
            let was_warm = warm.is_some();
            let mut claimed = match warm.take() {
                Some(warm) => warm,
                None => self.claim(within).await?,
            };
            if let Some(run) = run.filter(|run| *run != claimed.run) {
                return Ok(Err(another_run(run, &claimed.run)));
            }
            match claimed.connection.send(commands, within).await {
                Ok(answers) => {
                    self.acting = Some(claimed);
                    return Ok(Ok(answers));
                }
                Err(ConnectionError::Unreachable(_)) if was_warm => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens the connection for steps, and closes all earlier ones.
    pub(crate) async fn claim(&self, within: Duration) -> Result<Claimed, ConnectionError> {
        let mut connection = self.connector.open().await?;
        let listing = commands::info("server").and(commands::list_clients());
        let answers = connection.query(&listing, within).await?;
        // A missing right must not stop a fence. The check of the agent's rights names it.
        let list = answers.text(1).unwrap_or_default();
        let mut claim = Query::default();
        for earlier in clients(&list)
            .iter()
            .filter(|client| client.name == STEPS_NAME)
        {
            claim.push(commands::discard_abandoned_steps(earlier.id));
        }
        claim.push(commands::name_connection(STEPS_NAME));
        if answers.has("BUSY") || connection.query(&claim, within).await?.has("BUSY") {
            let message =
                "Redis replies BUSY, because a script blocks all other commands".to_owned();
            return Err(ConnectionError::Server { code: 0, message });
        }
        let run = Process::read(&answers.text(0).unwrap_or_default()).run;
        Ok(Claimed { connection, run })
    }

    async fn send_to_primary(
        &mut self,
        primary: &Endpoint,
        commands: &[Words],
    ) -> Result<Replies, StoreError> {
        let answers = self.send_to_other(primary, commands, self.within).await;
        answers.map_err(|error| error.about(primary, "the agent's request"))
    }

    async fn send_to_other(
        &mut self,
        other: &Endpoint,
        commands: &[Words],
        within: Duration,
    ) -> Result<Replies, ConnectionError> {
        let cached = self
            .to_primary
            .take()
            .filter(|(endpoint, _)| endpoint == other);
        let mut warm = cached.map(|(_, conn)| conn);
        let answers = self
            .connector
            .to(other)
            .send(&mut warm, commands, within)
            .await;
        self.to_primary = warm.map(|conn| (other.clone(), conn));
        answers
    }

    /// Whether another instance answers, and with this run id if one is given.
    pub(crate) async fn answers(&mut self, other: &Endpoint, run: Option<&str>) -> bool {
        let query = commands::info("server");
        match timeout(
            SEES_WITHIN,
            self.send_to_other(other, query.commands(), SEES_WITHIN),
        )
        .await
        {
            Ok(Ok(answers)) => run
                .zip(answers.text(0).ok())
                .is_none_or(|(run, there)| run == Process::read(&there).run),
            Ok(Err(error)) => self.connector.to(other).explained(error).await.is_answer(),
            Err(_) => false,
        }
    }
}
