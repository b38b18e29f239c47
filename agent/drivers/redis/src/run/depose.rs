//! Fences a former primary whose own agent has not done so, and ends the connections of its
//! clients.
//!
//! Without this, a client that is connected there would stay for ever. Where writes need no
//! replica, it would go on writing. The leader does not count on this fence: the instance may be
//! out of reach.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::sleep;

use crate::commands::{self, Change};
use crate::connection::Connection;
use crate::connection::answer::AnswerError;
use crate::connection::connections::Connections;
use crate::facts::Pause;
use crate::read::status;

/// Makes one attempt. `history` is the replication id of the epoch that has ended. An instance with
/// any other is left alone.
pub(super) async fn attempt(
    connections: Connections,
    history: String,
    max_lag_s: u64,
    access: WriteAccess,
) -> Result<(), StoreError> {
    // The clients are disconnected before the fence ends a pause, so that none of them gets an
    // error.
    let fence = commands::disconnect_clients()
        .and(commands::disconnect_subscribers())
        .and(commands::fence(max_lag_s));
    let former = &connections.connector.endpoint;
    match depose(&connections, &history, &fence, &access).await {
        Ok(false) | Err(ConnectionError::Refused) => Ok(()),
        Ok(true) => {
            tracing::warn!(%former, "fenced the former primary, because its own agent had not done so");
            Ok(())
        }
        Err(why) => {
            tracing::warn!(%former, %why, "cannot check that the former primary is fenced; the agent keeps \
                trying. If this lasts, check that the database there is down or takes no writes");
            Err(why.about(former, "the fence"))
        }
    }
}

/// Returns whether the instance had to be fenced.
async fn depose(
    connections: &Connections,
    history: &str,
    fence: &Change,
    access: &WriteAccess,
) -> Result<bool, ConnectionError> {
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
    // Its own agent must claim the connection for steps before it promotes the instance again. That
    // closes this one. So a late fence cannot hit a later epoch.
    let mut conn = connections.claim(connections.within).await?.connection;
    if read(&mut conn, history, connections.within).await? == Former::Ended {
        return Ok(false);
    }
    let answers = conn.execute(fence, connections.within, access).await?;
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
) -> Result<Former, ConnectionError> {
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

fn refused(why: AnswerError) -> ConnectionError {
    let message = why.to_string();
    ConnectionError::Server { code: 0, message }
}
