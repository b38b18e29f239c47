//! The connection for actions, and what happens to statements that were abandoned.
//!
//! A frozen instance may still have an unanswered statement in its socket, or one that waits for a lock. It
//! could run this statement after a later one. So the agent ends the old connection before it sends anything
//! on a new one. It also waits until the old connection is gone.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::commit_group;
use super::connection::{Answers, Connection, Connector, StoreError};

/// The limit of abandoned connections to remember. It is generous: the next answered statement ends them all.
const ABANDONED_MAX: usize = 32;
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The error of a missing right. A connection keeps the rights that its account had at login, so the agent
/// then connects again.
const DENIED: u16 = 1227;
/// The error of an unknown connection.
const NO_THREAD: u16 = 1094;

#[derive(Debug, Default)]
pub(super) struct ActionConnection {
    conn: Option<Connection>,
    /// The connections on which a statement may still run, each with the server process that it belongs to.
    abandoned: Vec<(String, u32)>,
}

impl ActionConnection {
    /// Connects in advance, so that the next action is faster.
    pub(super) async fn warm_up(&mut self, connector: &Connector) {
        if self.conn.is_none() {
            self.conn = connector.open().await.ok();
        }
    }

    /// Returns the open connection, or connects if there is none.
    pub(super) async fn open(&mut self, connector: &Connector) -> Result<&Connection, StoreError> {
        let conn = match self.conn.take() {
            Some(conn) => conn,
            None => connector.open().await?,
        };
        Ok(self.conn.insert(conn))
    }

    /// Identifies the server process that answered last.
    pub(super) fn run(&self) -> Option<String> {
        self.conn.as_ref().map(|conn| conn.run.clone())
    }

    /// Sends statements on the warm connection. Connects again if there is none, or if it turns out to be
    /// closed. The statements may run twice, so they must be safe to repeat. Dropping the future abandons
    /// them.
    pub(super) async fn ask(
        &mut self,
        connector: &Connector,
        text: &str,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        if let Some(conn) = self.conn.take() {
            match self.ask_on(conn, text, within).await {
                Err(StoreError::Refused | StoreError::Unreachable(_) | StoreError::Denied(_)) => {}
                done => return done,
            }
        }
        let conn = connector.open().await?;
        self.ask_on(conn, text, within).await
    }

    /// Sends statements only on the connection that answered last. So the same process answers.
    pub(super) async fn ask_same_process(
        &mut self,
        text: &str,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        match self.conn.take() {
            Some(conn) => self.ask_on(conn, text, within).await,
            None => Err(StoreError::Unreachable(
                "the connection was closed in the meantime".to_owned(),
            )),
        }
    }

    async fn ask_on(
        &mut self,
        mut conn: Connection,
        text: &str,
        within: Duration,
    ) -> Result<Answers, StoreError> {
        let until = Instant::now() + within;
        self.end_abandoned(&mut conn, until).await?;
        if self.abandoned.len() == ABANDONED_MAX {
            self.abandoned.remove(0);
        }
        self.abandoned.push((conn.run.clone(), conn.id()));
        let left = until.saturating_duration_since(Instant::now());
        let answered = conn.ask(text, left).await;
        if matches!(answered, Ok(_) | Err(StoreError::Server { .. })) {
            self.abandoned.clear();
            let is_denied = matches!(answered, Err(StoreError::Server { code: DENIED, .. }));
            self.conn = Some(conn).filter(|_| !is_denied);
        }
        answered
    }

    /// Ends the abandoned connections, and waits until they are gone.
    async fn end_abandoned(
        &mut self,
        conn: &mut Connection,
        until: Instant,
    ) -> Result<(), StoreError> {
        self.abandoned.retain(|(run, _)| *run == conn.run);
        let ids: Vec<u64> = self.abandoned.iter().map(|(_, id)| (*id).into()).collect();
        if !ids.is_empty() {
            end_connections(conn, &ids, until).await?;
            self.abandoned.clear();
        }
        Ok(())
    }
}

/// Ends the connections `ids`, and waits until they are gone.
pub(super) async fn end_connections(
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
            Err(trouble) => return Err(trouble),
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
