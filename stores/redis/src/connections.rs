//! The agent's connections: one for observations, one for steps, and one to the primary. So a slow observation never
//! delays a fence.
//!
//! A frozen instance may hold an unanswered command in its socket, and obey it after newer ones when it wakes. So the
//! connection for steps has a name. A new one first tells Redis to close all others of that name, together with the
//! commands that they still hold. That covers the commands of an earlier agent too.

use std::time::Duration;

use redis::{Pipeline, Value};
use tenure_agent::driver::DriverError;
use tenure_core::Endpoint;
use tokio::time::timeout;

use super::answer::{Answers, another_run, commands, name};
use super::connection::{Connection, Connector, StoreError, ask};
use super::info::Process;
use super::members::clients;

/// The name of the connection for steps.
pub(crate) const STEPS: &str = "tenure-steps";
/// How long a primary may take to answer another instance's agent.
const SEES_WITHIN: Duration = Duration::from_millis(150);

pub(crate) struct Connections {
    pub(crate) connector: Connector,
    /// How long one round trip may take.
    pub(crate) within: Duration,
    watching: Option<Connection>,
    /// With the run id of the process behind it.
    acting: Option<(Connection, String)>,
    to_primary: Option<(Endpoint, Connection)>,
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

    /// Sends commands on the connection for observations.
    pub(crate) async fn ask(&mut self, pipe: &Pipeline) -> Result<Answers, StoreError> {
        self.ask_within(pipe, self.within).await
    }

    pub(crate) async fn ask_within(
        &mut self,
        pipe: &Pipeline,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        let values = ask(&mut self.watching, &self.connector, pipe, within).await?;
        Ok(Answers::new(pipe, values))
    }

    /// Makes the next observation log in again.
    pub(crate) fn log_out(&mut self) {
        self.watching = None;
    }

    /// Connects now, so that the next step does not have to.
    pub(crate) async fn warm_up(&mut self) {
        self.acting.take_if(|(conn, _)| conn.is_closed());
        if self.acting.is_none() {
            self.acting = self.claim(self.within).await.ok();
        }
    }

    /// Sends commands on the connection for steps, to whichever process answers.
    pub(crate) async fn send(&mut self, pipe: &Pipeline) -> Result<Answers, DriverError> {
        let answers = self.act(None, pipe, self.within).await;
        answers.map_err(|error| about(error, &self.connector.endpoint, pipe))?
    }

    /// Sends commands to the process with this run id, and never to a restarted one.
    pub(crate) async fn send_to(
        &mut self,
        run: &str,
        pipe: &Pipeline,
    ) -> Result<Answers, DriverError> {
        let answers = self.act(Some(run), pipe, self.within).await;
        answers.map_err(|error| about(error, &self.connector.endpoint, pipe))?
    }

    /// The commands may be sent twice, so they must be safe to repeat. The inner error is that of another run.
    pub(crate) async fn act(
        &mut self,
        run: Option<&str>,
        pipe: &Pipeline,
        within: Duration,
    ) -> Result<Result<Answers, DriverError>, StoreError> {
        let mut warm = self.acting.take().filter(|(conn, _)| !conn.is_closed());
        loop {
            let was_warm = warm.is_some();
            let (mut conn, there) = match warm.take() {
                Some(warm) => warm,
                None => self.claim(within).await?,
            };
            if let Some(run) = run.filter(|run| *run != there) {
                return Ok(Err(another_run(run, &there)));
            }
            match conn.ask(pipe, within).await {
                Ok(values) => {
                    self.acting = Some((conn, there));
                    return Ok(Ok(Answers::new(pipe, values)));
                }
                Err(StoreError::Unreachable(_)) if was_warm => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens the connection for steps, and closes all earlier ones.
    pub(crate) async fn claim(&self, within: Duration) -> Result<(Connection, String), StoreError> {
        let mut conn = self.connector.open().await?;
        let pipe = commands(&["INFO server", "CLIENT LIST TYPE normal"]);
        let answers = Answers::new(&pipe, conn.ask(&pipe, within).await?);
        // A missing right must not stop a fence. The check of the agent's rights names it.
        let list = answers.text(1).unwrap_or_default();
        let mut pipe = Pipeline::new();
        for earlier in clients(&list).iter().filter(|it| it.name == STEPS) {
            pipe.cmd("CLIENT").arg("KILL").arg("ID").arg(earlier.id);
        }
        pipe.cmd("CLIENT").arg("SETNAME").arg(STEPS);
        if answers.has("BUSY") || Answers::new(&pipe, conn.ask(&pipe, within).await?).has("BUSY") {
            let message =
                "Redis replies BUSY, because a script blocks all other commands".to_owned();
            return Err(StoreError::Server { code: 0, message });
        }
        Ok((
            conn,
            Process::read(&answers.text(0).unwrap_or_default()).run,
        ))
    }

    /// Sends commands to the primary. The connection stays open for the next call.
    pub(crate) async fn ask_primary(
        &mut self,
        primary: &Endpoint,
        pipe: &Pipeline,
    ) -> Result<Answers, DriverError> {
        let values = self.ask_other(primary, pipe, self.within).await;
        let values = values.map_err(|error| error.about(primary, "the agent's request"))?;
        Ok(Answers::new(pipe, values))
    }

    async fn ask_other(
        &mut self,
        other: &Endpoint,
        pipe: &Pipeline,
        within: Duration,
    ) -> Result<Vec<Value>, StoreError> {
        let cached = self
            .to_primary
            .take()
            .filter(|(endpoint, _)| endpoint == other);
        let mut warm = cached.map(|(_, conn)| conn);
        let values = ask(&mut warm, &self.connector.to(other), pipe, within).await;
        self.to_primary = warm.map(|conn| (other.clone(), conn));
        values
    }

    /// Whether another instance answers, and with this run id if one is given.
    pub(crate) async fn answers(&mut self, other: &Endpoint, run: Option<&str>) -> bool {
        let pipe = commands(&["INFO server"]);
        match timeout(SEES_WITHIN, self.ask_other(other, &pipe, SEES_WITHIN)).await {
            Ok(Ok(values)) => {
                let there = Answers::new(&pipe, values).text(0).ok();
                run.zip(there)
                    .is_none_or(|(run, there)| run == Process::read(&there).run)
            }
            Ok(Err(error)) => self.connector.to(other).explained(error).await.is_answer(),
            Err(_) => false,
        }
    }
}

fn about(error: StoreError, endpoint: &Endpoint, pipe: &Pipeline) -> DriverError {
    error.about(
        endpoint,
        &pipe.cmd_iter().next().map(name).unwrap_or_default(),
    )
}
