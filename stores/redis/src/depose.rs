//! Fences a former primary whose own agent has not done so, and ends the connections of its clients.

use std::sync::Arc;
use std::time::Duration;

use redis::Pipeline;
use tenure_agent::driver::store::Deposing;
use tokio::time::sleep;

use super::answer::{Answers, commands};
use super::connection::{Connection, Connector, StoreError};
use super::connections::Connections;
use super::facts::Status;
use super::pause::Pause;

/// What every attempt needs.
struct Target {
    connections: Connections,
    history: String,
    fence: Pipeline,
}

/// `history` is the replication id of the epoch that has ended. The task leaves any other alone. `fence` are the commands
/// of a whole fence.
pub(crate) fn start(
    former: Connector,
    within: Duration,
    history: String,
    fence: &Pipeline,
) -> Deposing {
    // Before the fence ends a pause, so that no client gets an error.
    let mut pipe = commands(&["CLIENT KILL TYPE normal", "CLIENT KILL TYPE pubsub"]);
    for command in fence.cmd_iter() {
        pipe.add_command(command.clone());
    }
    let endpoint = former.endpoint.clone();
    let shared = Arc::new(Target {
        connections: Connections::new(former, within),
        history,
        fence: pipe,
    });
    Deposing::start(endpoint, move || {
        let shared = shared.clone();
        async move { depose(&shared.connections, &shared.history, &shared.fence).await }
    })
}

async fn depose(
    connections: &Connections,
    history: &str,
    fence: &Pipeline,
) -> Result<bool, StoreError> {
    // The claim would disturb an agent that is at work there. So look first.
    let mut conn = connections.connector.open().await?;
    let found = read(&mut conn, history, connections.within).await?;
    if found == Former::Still {
        sleep(Pause::Still.time_limit() * 2).await;
        // One that takes writes again has got its role back.
        if read(&mut conn, history, connections.within).await? != Former::Still {
            return Ok(false);
        }
    }
    if found == Former::Ended {
        return Ok(false);
    }
    // Its own agent must claim the connection for steps before it promotes the instance again. That closes this one. So
    // a late fence cannot hit a later epoch.
    let (mut conn, _) = connections.claim(connections.within).await?;
    if read(&mut conn, history, connections.within).await? == Former::Ended {
        return Ok(false);
    }
    let answers = Answers::new(fence, conn.ask(fence, connections.within).await?);
    answers.all_done().map(|()| true).map_err(refused)
}

#[derive(PartialEq, Eq)]
enum Former {
    Primary,
    /// Its writers are paused. If its agent has died in the switchover, they would wait for ever.
    Still,
    Ended,
}

async fn read(
    conn: &mut Connection,
    history: &str,
    within: Duration,
) -> Result<Former, StoreError> {
    let pipe = Status::asking();
    let now =
        Status::read(&Answers::new(&pipe, conn.ask(&pipe, within).await?)).map_err(refused)?;
    Ok(match () {
        () if now.replication.upstream.is_some() || now.replication.track.history != history => {
            Former::Ended
        }
        () if !now.is_fenced() => Former::Primary,
        () if now.get("min-replicas-max-lag") == "0" => Former::Still,
        () => Former::Ended,
    })
}

fn refused(why: impl ToString) -> StoreError {
    let message = why.to_string();
    StoreError::Server { code: 0, message }
}
