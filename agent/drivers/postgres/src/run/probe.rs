//! The test write: a commit with an empty logical message, which needs no table.

use tenure_agent::driver::health::{ProbeOutcome, ProbeWriter};
use tenure_agent::driver::net::ConnectionError;
use tenure_core::Epoch;
use tokio_postgres::error::SqlState;

use crate::connection::{Connection, Connector, Error, Session};
use crate::sql;

#[derive(Clone)]
pub(crate) struct MessageWriter(pub(crate) Connector);

/// A session, and the id of its process.
pub(crate) struct ProbeSession(Connection, u32);

impl ProbeWriter for MessageWriter {
    const WRITE: &'static str = "the test write";

    type Connection = ProbeSession;

    async fn connect(&self) -> Result<ProbeSession, ConnectionError> {
        let connection = self.0.open(Session::Probe).await?;
        let pid = connection.ask(&sql::backend()).await?;
        Ok(ProbeSession(connection, pid))
    }

    async fn write(
        &mut self,
        session: ProbeSession,
        _: Epoch,
    ) -> (ProbeOutcome, Option<ProbeSession>) {
        match session.0.test_write().await {
            Ok(true) => (ProbeOutcome::Written, Some(session)),
            Ok(false) => {
                let why = "somebody has cancelled the test write while it waited for a standby";
                (ProbeOutcome::Untested(why.to_owned()), Some(session))
            }
            Err(Error::Statement { state, message }) => (classify(&state, &message), Some(session)),
            // The next attempt shows whether the server is to blame.
            Err(why) => (
                ProbeOutcome::Untested(format!("the session of the test write has ended ({why})")),
                None,
            ),
        }
    }

    fn is_open(session: &ProbeSession) -> bool {
        session.0.is_open()
    }

    fn number(session: &ProbeSession) -> Option<u32> {
        Some(session.1)
    }
}

/// What a refusal means. The server is stuck only if another one could do better.
fn classify(state: &SqlState, message: &str) -> ProbeOutcome {
    match *state {
        SqlState::DISK_FULL | SqlState::IO_ERROR => {
            ProbeOutcome::Stuck(format!("commits fail because of the disk ({message})"))
        }
        _ => ProbeOutcome::Buffered(format!("the test write was refused ({message})")),
    }
}
