//! Fences a former primary whose own agent has not done so, and ends the connections of its clients.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::store::{Deposing, StoreError};
use tokio::time::sleep;

use crate::commands::{self, Change};
use crate::connection::answer::AnswerError;
use crate::connection::connections::Connections;
use crate::connection::{Connection, Connector};
use crate::facts::Pause;
use crate::read::status;

/// What every attempt needs.
struct Target {
    connections: Connections,
    history: String,
    fence: Change,
}

/// `history` is the replication id of the epoch that has ended. The task leaves any other alone.
pub(crate) fn start(
    former: Connector,
    within: Duration,
    history: String,
    max_lag_s: u64,
) -> Deposing {
    // Before the fence ends a pause, so that no client gets an error.
    let fence = commands::disconnect_clients()
        .and(commands::disconnect_subscribers())
        .and(commands::fence(max_lag_s));
    let endpoint = former.endpoint.clone();
    let shared = Arc::new(Target {
        connections: Connections::new(former, within),
        history,
        fence,
    });
    Deposing::start(endpoint, move || {
        let shared = shared.clone();
        async move { depose(&shared.connections, &shared.history, &shared.fence).await }
    })
}

async fn depose(
    connections: &Connections,
    history: &str,
    fence: &Change,
) -> Result<bool, StoreError> {
    // The claim would disturb an agent that is at work there. So look first.
    let mut conn = connections.connector.open().await?;
    let found = read(&mut conn, history, connections.within).await?;
    if found == Former::Paused {
        sleep(Pause::SwitchoverFence.time_limit() * 2).await;
        // One that takes writes again has got its role back.
        if read(&mut conn, history, connections.within).await? != Former::Paused {
            return Ok(false);
        }
    }
    if found == Former::Ended {
        return Ok(false);
    }
    // Its own agent must claim the connection for steps before it promotes the instance again. That closes this one. So
    // a late fence cannot hit a later epoch.
    let mut conn = connections.claim(connections.within).await?.connection;
    if read(&mut conn, history, connections.within).await? == Former::Ended {
        return Ok(false);
    }
    let answers = conn.execute(fence, connections.within).await?;
    answers.all_done().map(|()| true).map_err(refused)
}

#[derive(PartialEq, Eq)]
enum Former {
    Primary,
    /// Its writers are paused. If its agent has died in the switchover, they would wait for ever.
    Paused,
    Ended,
}

async fn read(
    conn: &mut Connection,
    history: &str,
    within: Duration,
) -> Result<Former, StoreError> {
    let now = status::parse(&conn.query(&status::query(), within).await?).map_err(refused)?;
    if now.replication.upstream.is_some() || now.replication.track.history != history {
        return Ok(Former::Ended);
    }
    if !now.is_fenced() {
        return Ok(Former::Primary);
    }
    if now.get("min-replicas-max-lag") == "0" {
        return Ok(Former::Paused);
    }
    Ok(Former::Ended)
}

fn refused(why: AnswerError) -> StoreError {
    let message = why.to_string();
    StoreError::Server { code: 0, message }
}
