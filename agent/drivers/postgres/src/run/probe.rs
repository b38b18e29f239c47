//! The test write: a commit with an empty logical message, which needs no table.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_agent::driver::health::{ProbeOutcome, ProbeWriter};
use tenure_agent::driver::net::ConnectionError;
use tenure_core::values::Epoch;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use crate::connection::{Connection, Connector, Error, Session};
use crate::sql;

/// How often the probe also tries a new session.
const LOG_IN_EVERY: Duration = Duration::from_secs(5);
/// For how long new sessions may fail before that counts as a stall. A burst of logins must not
/// cause a failover.
const LOGINS_MAY_FAIL_FOR: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct MessageWriter {
    connector: Connector,
    is_refused: Arc<AtomicBool>,
}

pub(crate) struct ProbeSession {
    connection: Connection,
    pid: u32,
    /// When the server last answered a login.
    answered_at: Instant,
    logins_fail_since: Option<Instant>,
}

impl MessageWriter {
    pub(crate) fn new(connector: Connector) -> Self {
        Self {
            connector,
            is_refused: Arc::default(),
        }
    }

    /// Whether the latest write of any clone has shown that the server cannot serve a new client.
    /// Older sessions may go on writing WAL all the same.
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    async fn try_write(&self, mut session: ProbeSession) -> (ProbeOutcome, Option<ProbeSession>) {
        if let Some(why) = self.why_no_logins(&mut session).await {
            return (ProbeOutcome::Stuck(why), Some(session));
        }
        match session.connection.test_write().await {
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

    /// Why no client can connect. An old session goes on working although the postmaster hangs.
    async fn why_no_logins(&self, session: &mut ProbeSession) -> Option<String> {
        if session.answered_at.elapsed() < LOG_IN_EVERY {
            return None;
        }
        match self.connector.open(Session::Other).await {
            Ok(_) | Err(Error::Connection(ConnectionError::Denied(_))) => {
                (session.answered_at, session.logins_fail_since) = (Instant::now(), None);
                None
            }
            Err(why) => {
                let since = session.logins_fail_since.get_or_insert_with(Instant::now);
                (since.elapsed() >= LOGINS_MAY_FAIL_FOR)
                    .then(|| format!("new connections fail ({why})"))
            }
        }
    }
}

impl ProbeWriter for MessageWriter {
    const WRITE: &'static str = "the test write";

    type Connection = ProbeSession;

    async fn connect(&self) -> Result<ProbeSession, ConnectionError> {
        let connection = self.connector.open(Session::Probe).await?;
        let pid = connection.ask(&sql::backend()).await?;
        Ok(ProbeSession {
            connection,
            pid,
            answered_at: Instant::now(),
            logins_fail_since: None,
        })
    }

    async fn write(
        &mut self,
        session: ProbeSession,
        _: Epoch,
    ) -> (ProbeOutcome, Option<ProbeSession>) {
        let (outcome, session) = self.try_write(session).await;
        let is_refused = matches!(outcome, ProbeOutcome::Stuck(_));
        self.is_refused.store(is_refused, Ordering::Relaxed);
        (outcome, session)
    }

    fn is_open(session: &ProbeSession) -> bool {
        session.connection.is_open()
    }

    fn number(session: &ProbeSession) -> Option<u32> {
        Some(session.pid)
    }
}

/// What a refusal means. The server is stuck only if another one could do better.
fn classify(state: &SqlState, message: &str) -> ProbeOutcome {
    match *state {
        SqlState::DISK_FULL
        | SqlState::IO_ERROR
        | SqlState::UNDEFINED_FILE
        | SqlState::DATA_CORRUPTED => {
            ProbeOutcome::Stuck(format!("commits fail because of the disk ({message})"))
        }
        _ => ProbeOutcome::Buffered(format!("the test write was refused ({message})")),
    }
}
