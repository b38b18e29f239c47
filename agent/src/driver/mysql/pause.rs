//! Holds writes back for a while: clients wait instead of failing.
//!
//! A separate connection holds the global read lock, and the lock ends with that connection. So the instance
//! takes writes again when the time is over, or when the agent ends.

use std::time::Duration;

use tenure_core::Millis;
use tenure_core::agent::ActionResult;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::connection::{Connection, StoreError};
use super::dialect::Dialect;
use super::{DriverError, Mysql};

/// A pause. It holds the read lock until somebody takes the connection, or until the time is over.
#[derive(Debug)]
pub(super) struct Pause {
    give_back: oneshot::Sender<()>,
    holding: JoinHandle<Option<Connection>>,
}

impl Pause {
    fn new(conn: Connection, until: Instant) -> Self {
        let (give_back, asked) = oneshot::channel();
        let holding = tokio::spawn(async move {
            tokio::select! {
                biased;
                // Dropping the pause also ends it.
                asked = asked => asked.ok().map(|()| conn),
                () = sleep_until(until) => None,
            }
        });
        Self { give_back, holding }
    }

    /// Whether the lock has ended because its time ran out.
    pub(super) fn is_over(&self) -> bool {
        self.holding.is_finished()
    }

    /// The connection, which still holds the lock. None if the time is over.
    pub(super) async fn take(self) -> Option<Connection> {
        // This fails if the time is over.
        let _over = self.give_back.send(());
        self.holding.await.ok().flatten()
    }
}

impl Mysql {
    pub(super) async fn quiesce(&mut self, lasting: Millis) -> Result<ActionResult, DriverError> {
        let (dialect, own) = self.is_as_seen().await?;
        if own.replica.is_some() && !self.was_primary() {
            return Err(DriverError::Refused {
                what: "a pause of writes".to_owned(),
                answer: "it is a replica".to_owned(),
            });
        }
        self.hold_writes(Duration::from_millis(lasting.0)).await?;
        let own = self.replication(dialect).await?;
        let lineage = self.lineage().await?;
        Ok(ActionResult::At(self.position(&own, &lineage)))
    }

    /// Holds writes back for `lasting` at most.
    pub(super) async fn hold_writes(&mut self, lasting: Duration) -> Result<(), DriverError> {
        let until = Instant::now() + lasting;
        self.pause = None;
        // Set this before the lock is requested, because the lock may hold the probe's write at once.
        self.supervisor.quiesced_until = Some(until);
        let about =
            |trouble: StoreError| trouble.about(&self.connector.endpoint, "a pause of writes");
        let mut conn = self.connector.open().await.map_err(about)?;
        // A lock that waits behind a long statement already blocks everybody else. So give up before the
        // pause is over.
        let within = (lasting / 2).max(self.settings.answer_within.min(lasting));
        let locked = conn.ask("FLUSH TABLES WITH READ LOCK", within).await;
        if let Err(trouble) = locked {
            let error = trouble.about(&self.connector.endpoint, "FLUSH TABLES WITH READ LOCK");
            self.end_connection(u64::from(conn.id())).await?;
            self.supervisor.quiesced_until = None;
            return Err(error);
        }
        self.pause = Some(Pause::new(conn, until));
        Ok(())
    }

    pub(super) async fn resume(&mut self) -> Result<ActionResult, DriverError> {
        if let Some(pause) = self.pause.take()
            && let Some(mut conn) = pause.take().await
        {
            let within = self.settings.answer_within;
            // If this fails, the lock still ends with the connection.
            let _ = conn.ask("UNLOCK TABLES", within).await;
        }
        self.supervisor.quiesced_until = None;
        self.supervisor.probe().forgive();
        Ok(ActionResult::Done)
    }

    /// Turns a pause into a fence. The instance becomes read-only while the lock is held, so no write comes
    /// in between. False if this was not done.
    pub(super) async fn close_under_pause(&mut self, dialect: Dialect) -> bool {
        let Some(pause) = self.pause.take() else {
            return false;
        };
        let Some(mut conn) = pause.take().await else {
            return false;
        };
        let within = self.settings.fence_within;
        let text = format!("{}; UNLOCK TABLES", dialect.close());
        conn.ask(&text, within).await.is_ok()
    }
}
