//! The connection on which the agent sends actions.
//!
//! A frozen instance may hold an unanswered command in its socket, and obey it after newer ones when it
//! wakes. So the next connection first tells Redis to close the earlier ones, together with the commands that
//! they still hold.

use std::time::Duration;

use redis::{Pipeline, Value};

use super::connection::{Connection, Connector, StoreError};

/// The limit of abandoned connections to remember. The next answered request clears the list, so it is usually short.
const ABANDONED_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct ActionConnection {
    conn: Option<Connection>,
    /// The local addresses of connections that may still hold an unanswered command.
    abandoned: Vec<String>,
}

impl ActionConnection {
    /// Whether an open connection is ready.
    pub(super) fn is_warm(&self) -> bool {
        self.conn.as_ref().is_some_and(|conn| !conn.is_closed())
    }

    /// Connects now, so that the next action does not have to.
    pub(super) async fn warm_up(&mut self, connector: &Connector) {
        if !self.is_warm() {
            self.conn = connector.open().await.ok();
        }
    }

    /// Sends commands on the open connection. Connects first if there is none, or if it turns out to be
    /// closed.
    ///
    /// The commands may be sent twice, so they must be safe to repeat. If the caller drops the future, the
    /// next request closes this connection.
    pub(super) async fn ask(
        &mut self,
        connector: &Connector,
        pipe: &Pipeline,
        within: Duration,
    ) -> Result<Vec<Value>, StoreError> {
        if let Some(conn) = self.conn.take().filter(|conn| !conn.is_closed()) {
            match self.ask_on(conn, pipe, within).await {
                Err(StoreError::Refused | StoreError::Unreachable(_) | StoreError::Denied(_)) => {}
                done => return done,
            }
        }
        let conn = connector.open().await?;
        self.ask_on(conn, pipe, within).await
    }

    /// Sends commands on the connection that answered last, and never on a new one. So the same process
    /// answers.
    pub(super) async fn ask_same_process(
        &mut self,
        pipe: &Pipeline,
        within: Duration,
    ) -> Result<Vec<Value>, StoreError> {
        match self.conn.take() {
            Some(conn) => self.ask_on(conn, pipe, within).await,
            None => Err(StoreError::Unreachable(
                "the connection was closed in the meantime".to_owned(),
            )),
        }
    }

    async fn ask_on(
        &mut self,
        mut conn: Connection,
        pipe: &Pipeline,
        within: Duration,
    ) -> Result<Vec<Value>, StoreError> {
        let mut whole = Pipeline::new();
        for address in &self.abandoned {
            whole.cmd("CLIENT").arg("KILL").arg("ADDR").arg(address);
        }
        let kills = whole.len();
        for command in pipe.cmd_iter() {
            whole.add_command(command.clone());
        }
        if self.abandoned.len() == ABANDONED_MAX {
            self.abandoned.remove(0);
        }
        self.abandoned.extend(conn.address());
        let mut answers = conn.ask(&whole, within).await?;
        self.abandoned.clear();
        self.conn = Some(conn);
        // Drops the answers to `CLIENT KILL`. An error among them means that the connection was closed
        // already.
        Ok(answers.split_off(kills.min(answers.len())))
    }
}
