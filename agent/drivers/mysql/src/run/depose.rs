//! Reads and fences the primary before this instance. The agent's
//! [`Deposal`](tenure_agent::driver::former_primary::Deposal) decides when.

use std::time::Duration;

use tenure_agent::driver::former_primary::{DeposalLook, FormerPrimary, FormerState};
use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Epoch;

use crate::connection::{Connections, On};
use crate::facts::dialect::Dialect;
use crate::sql;

/// The connections of one attempt.
pub(super) struct FormerMysql {
    pub(super) connections: Connections,
    /// The epoch of the successor.
    pub(super) replaced_in: Epoch,
    pub(super) dialect: Dialect,
    pub(super) fence_within: Duration,
}

impl FormerMysql {
    /// The inner error is that of an answer which cannot be read.
    async fn read(
        &mut self,
        look: DeposalLook,
    ) -> Result<Result<FormerState, StoreError>, ConnectionError> {
        let connections = &mut self.connections;
        if look == DeposalLook::First {
            let answers = connections.query(On::Watching, &sql::is_marked()).await?;
            if answers.iter().flatten().any(|row| row.is_on("taken")) {
                return Ok(Ok(FormerState::Attended));
            }
        }
        let on = match look {
            DeposalLook::First | DeposalLook::AfterWait => On::Watching,
            DeposalLook::Claimed => On::Acting,
        };
        let status = connections.status(on, self.dialect).await?;
        Ok(status.map(|status| status.as_former_primary(self.replaced_in)))
    }
}

impl FormerPrimary for FormerMysql {
    async fn look(&mut self, look: DeposalLook) -> Result<FormerState, StoreError> {
        match self.read(look).await {
            Ok(state) => state,
            Err(ConnectionError::Refused) => Ok(FormerState::Gone),
            Err(error) => Err(self.connections.about("the fence", error)),
        }
    }

    async fn fence(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let (connections, dialect) = (&mut self.connections, self.dialect);
        connections.never_claim_again();
        let closed = connections
            .close(dialect, false, self.fence_within, access)
            .await;
        closed.map_err(|error| connections.about("the fence", error))?;
        connections.prove_fence(dialect, false, access).await?;
        let ended = connections.end_applications(access).await;
        ended.map_err(|error| connections.about("the fence", error))
    }
}
