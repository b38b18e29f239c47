//! Holds writes back for a while: clients wait instead of failing.
//!
//! A separate connection holds the global read lock, and the lock ends with that connection. So the
//! instance takes writes again when the time is over, or when the agent ends.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::WriteAccess;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::connection::{Connection, Connections};
use crate::facts::dialect::Dialect;
use crate::sql::{self, Change};

/// A pause. It holds the read lock until somebody takes the connection, or until the time is over.
#[derive(Debug)]
pub(crate) struct Pause {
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

    /// Holds writes back for `lasting` at most.
    pub(crate) async fn begin(
        connections: &mut Connections,
        lasting: Duration,
        access: &WriteAccess,
    ) -> Result<Self, ConnectionError> {
        let until = Instant::now() + lasting;
        let mut conn = connections.connector.open().await?;
        conn.execute(&sql::prepare_pause(lasting), connections.within, access)
            .await?;
        if conn.dialect == Dialect::MariaDb {
            let closing = sql::close_system_tables();
            match conn.execute(&closing, connections.within, access).await {
                // A refusal only makes the pause longer.
                Ok(()) | Err(ConnectionError::Server { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        // A lock that waits behind a long statement already blocks everybody else. So give up
        // before the pause is over.
        let within = (lasting / 2).max(connections.within.min(lasting));
        if let Err(error) = conn.execute(&sql::pause(), within, access).await {
            let _at_the_resume = connections.end(&[conn.id().into()], access).await;
            return Err(error);
        }
        Ok(Self::new(conn, until))
    }

    /// Ends the pause by `ending`, on the connection that holds the lock. False if the time was
    /// over, or if that failed. The lock then ends with its connection.
    pub(crate) async fn end_with(
        self,
        ending: &Change,
        within: Duration,
        access: &WriteAccess,
    ) -> bool {
        // This fails if the time is over.
        let _over = self.give_back.send(());
        let Ok(Some(mut conn)) = self.holding.await else {
            return false;
        };
        conn.execute(ending, within, access).await.is_ok()
    }
}
