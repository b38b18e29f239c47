//! Fences the former primary over the network, in case its own agent is dead.
//!
//! A fenced server becomes primary again only after a restart, which ends every session. So any
//! connection is as good as a claimed one: a look stays true for as long as it is open.

use tenure_agent::driver::former_primary::{DeposalLook, FormerPrimary, FormerState};
use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};

use crate::connection::{Connection, Connector, Depth, Error, Session};
use crate::facts::history::{History, Kinship};
use crate::sql;

pub(super) struct Former {
    connector: Connector,
    /// The successor's history.
    successor: Option<History>,
    connection: Option<Connection>,
}

impl Former {
    pub(super) fn new(connector: Connector, successor: Option<History>) -> Self {
        Self {
            connector,
            successor,
            connection: None,
        }
    }

    async fn read(&mut self) -> Result<FormerState, Error> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connector.open(Session::Other).await?,
        };
        let former = connection.snapshot(Depth::Usual).await?;
        self.connection = Some(connection);
        let kinship = self
            .successor
            .as_ref()
            .map(|own| former.wal.history.kinship(own));
        Ok(match (former.status.in_recovery, kinship) {
            (true, _) => FormerState::Fenced,
            (false, Some(Kinship::Ancestor(_))) => FormerState::Writable,
            (false, _) => FormerState::MovedOn,
        })
    }
}

impl FormerPrimary for Former {
    async fn look(&mut self, _: DeposalLook) -> Result<FormerState, StoreError> {
        match self.read().await {
            // It starts as a standby, or is shutting down.
            Err(Error::Connection(ConnectionError::Refused) | Error::NotOpen(_)) => {
                Ok(FormerState::Gone)
            }
            read => read.map_err(|why| why.about(&self.connector.endpoint, "reading its state")),
        }
    }

    async fn fence(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let failed = |why: Error| why.about(&self.connector.endpoint, "stopping the server");
        let connection = self
            .connection
            .take()
            .ok_or_else(|| failed(ConnectionError::claim_lost().into()))?;
        match connection.change(&sql::stop_at_once(), access).await {
            // The shutdown ends this session too.
            Ok(()) | Err(Error::Connection(ConnectionError::Unreachable(_))) => Ok(()),
            Err(why) => Err(failed(why)),
        }
    }
}
