//! Fences a former primary whose own agent has not done so, and ends the connections of its
//! clients.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::sleep;

use crate::connection::{Connections, On};
use crate::facts::Predecessor;
use crate::facts::dialect::Dialect;
use crate::settings::Settings;
use crate::sql;

/// How long a connected agent gets for its own fence. Two agents that fence would end each other's
/// statements.
const OWN_AGENT_WITHIN: Duration = Duration::from_secs(2);

/// One attempt. The leader does not count on this fence, because the instance may be out of reach.
/// But without it, a client that is connected there would stay for ever. Where writes need no
/// replica, it would go on writing.
pub(super) async fn depose(
    settings: Arc<Settings>,
    former: Predecessor,
    dialect: Dialect,
    access: WriteAccess,
) -> Result<(), StoreError> {
    let mut connections = Connections::new(&settings, None);
    connections.connector = connections.connector.to(&former.endpoint);
    let fenced = fence(
        &mut connections,
        &former,
        dialect,
        settings.fence_within,
        &access,
    )
    .await;
    let why = match fenced {
        // A port that refuses connections shows that the instance is gone.
        Ok(()) | Err(Unfenced::Connection(ConnectionError::Refused)) => return Ok(()),
        Err(Unfenced::Connection(error)) => connections.about("the fence", error),
        Err(Unfenced::Store(error)) => error,
    };
    tracing::warn!(former = %former.endpoint, %why, "cannot check that the former primary is fenced; the agent keeps \
        trying. If this lasts, check that the database there is down or takes no writes");
    Err(why)
}

/// Why an attempt has failed.
#[derive(Debug, thiserror::Error)]
enum Unfenced {
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

async fn fence(
    connections: &mut Connections,
    former: &Predecessor,
    dialect: Dialect,
    time_limit: Duration,
    access: &WriteAccess,
) -> Result<(), Unfenced> {
    let answers = connections.query(On::Watching, &sql::is_marked()).await?;
    if answers.iter().flatten().any(|row| row.is_on("taken")) {
        sleep(OWN_AGENT_WITHIN).await;
    }
    // The second reading takes the lock for steps, which would disturb an agent that is at work
    // there.
    for on in [On::Watching, On::Acting] {
        let own = connections.status(on, dialect).await??;
        if own.read_only || own.lineage.epoch() >= Some(former.replaced_in.0) {
            return Ok(());
        }
    }
    connections
        .close(dialect, false, time_limit, access)
        .await?;
    connections.prove_fence(dialect, false, access).await?;
    connections.end_applications(access).await?;
    tracing::warn!(former = %former.endpoint, "fenced the former primary, because its own agent had not done so");
    Ok(())
}
