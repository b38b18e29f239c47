//! Fences a former primary whose own agent has not done so, and ends the connections of its clients.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::store::{Deposing, StoreError};
use tenure_core::{Endpoint, Epoch};
use tokio::time::sleep;

use crate::connection::{Connections, On};
use crate::facts::dialect::Dialect;
use crate::settings::Settings;
use crate::sql;

/// How long a connected agent gets for its own fence. Two agents that fence would end each other's statements.
const OWN_AGENT_WITHIN: Duration = Duration::from_secs(2);

/// `epoch` is that of the new primary. The task leaves an instance alone whose data have reached it.
pub(crate) fn start(
    settings: Arc<Settings>,
    former: Endpoint,
    dialect: Dialect,
    epoch: Epoch,
) -> Deposing {
    Deposing::start(former.clone(), move || {
        let mut connections = Connections::new(&settings, None);
        connections.connector = connections.connector.to(&former);
        depose(connections, dialect, epoch, settings.fence_within)
    })
}

async fn depose(
    mut connections: Connections,
    dialect: Dialect,
    epoch: Epoch,
    time_limit: Duration,
) -> Result<bool, StoreError> {
    let answers = connections.query(On::Watching, &sql::is_marked()).await?;
    if answers.iter().flatten().any(|row| row.is_on("taken")) {
        sleep(OWN_AGENT_WITHIN).await;
    }
    // The second reading takes the lock for steps, which would disturb an agent that is at work there.
    for on in [On::Watching, On::Acting] {
        let own = connections.status(on, dialect).await?.map_err(refused)?;
        if own.read_only || own.lineage.epoch() >= Some(epoch.0) {
            return Ok(false);
        }
    }
    connections.close(dialect, false, time_limit).await?;
    connections
        .prove_fence(dialect, false)
        .await
        .map_err(refused)?;
    connections.end_applications().await.map(|()| true)
}

fn refused(why: impl ToString) -> StoreError {
    let message = why.to_string();
    StoreError::Server { code: 0, message }
}
