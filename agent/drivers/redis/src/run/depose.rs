//! Reads and fences the primary before this instance. The agent's
//! [`Deposal`](tenure_agent::driver::former_primary::Deposal) decides when.

use tenure_agent::driver::former_primary::{DeposalLook, FormerPrimary, FormerState};
use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};

use crate::commands;
use crate::connection::Connection;
use crate::connection::answer::Replies;
use crate::connection::connections::Connections;
use crate::read::status;

/// The connections of one attempt.
pub(super) struct FormerRedis {
    pub(super) connections: Connections,
    /// The replication id of the epoch that has ended.
    pub(super) history: String,
    pub(super) max_lag_s: u64,
    /// The connection of the latest look.
    pub(super) open: Option<Connection>,
}

impl FormerRedis {
    async fn read(&mut self, look: DeposalLook) -> Result<Replies, ConnectionError> {
        let within = self.connections.within;
        let connection = match look {
            DeposalLook::First | DeposalLook::AfterWait => {
                self.connections.connector.open().await?
            }
            DeposalLook::Claimed => self.connections.claim(within).await?.connection,
        };
        let connection = self.open.insert(connection);
        connection.query(&status::query(), within).await
    }

    fn about(&self, error: ConnectionError) -> StoreError {
        error.about(&self.connections.connector.endpoint, "the fence")
    }
}

impl FormerPrimary for FormerRedis {
    async fn look(&mut self, look: DeposalLook) -> Result<FormerState, StoreError> {
        match self.read(look).await {
            Ok(answers) => Ok(status::parse(&answers)?.as_former_primary(&self.history)),
            Err(ConnectionError::Refused) => Ok(FormerState::Gone),
            Err(error) => Err(self.about(error)),
        }
    }

    async fn fence(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        // The clients are disconnected before the fence ends a pause, so that none of them gets an
        // error.
        let fence = commands::disconnect_clients()
            .and(commands::disconnect_subscribers())
            .and(commands::fence(self.max_lag_s));
        let within = self.connections.within;
        let answers = match &mut self.open {
            Some(claimed) => claimed.execute(&fence, within, access).await,
            None => Err(ConnectionError::claim_lost()),
        };
        Ok(answers.map_err(|error| self.about(error))?.all_done()?)
    }
}
