//! Fences a former primary whose own agent has not done so, and ends the connections of its clients.

use std::sync::Arc;
use std::time::Duration;

use redis::Pipeline;
use tenure_agent::driver::store::Deposing;

use super::FENCED;
use super::answer::{Answers, commands};
use super::connection::{Connection, Connector, StoreError};
use super::lines::Lines;

/// `history` is the replication id of the reign that has ended. The task leaves any other alone. `fence` are the commands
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
    let shared = Arc::new((Lines::new(former, within), history, pipe));
    Deposing::start(endpoint, move || {
        let shared = shared.clone();
        async move { depose(&shared.0, &shared.1, &shared.2).await }
    })
}

async fn depose(lines: &Lines, history: &str, fence: &Pipeline) -> Result<bool, StoreError> {
    // The claim would disturb an agent that is at work there. So look first.
    if !still_reigns(&mut lines.connector.open().await?, history, lines.within).await? {
        return Ok(false);
    }
    // Its own agent must claim the connection for steps before it promotes the instance again. That closes this one. So
    // a late fence cannot hit a later reign.
    let (mut conn, _) = lines.claim(lines.within).await?;
    if !still_reigns(&mut conn, history, lines.within).await? {
        return Ok(false);
    }
    let answers = Answers::new(fence, conn.ask(fence, lines.within).await?);
    answers.all_done().map(|()| true).map_err(refused)
}

async fn still_reigns(
    conn: &mut Connection,
    history: &str,
    within: Duration,
) -> Result<bool, StoreError> {
    let pipe = commands(&["INFO replication", "CONFIG GET min-replicas-to-write"]);
    let answers = Answers::new(&pipe, conn.ask(&pipe, within).await?);
    let (now, acks) = (
        answers.replication(0).map_err(refused)?,
        answers.parameter(1).map_err(refused)?,
    );
    Ok(now.upstream.is_none() && now.track.history == history && acks != FENCED)
}

fn refused(why: impl ToString) -> StoreError {
    let message = why.to_string();
    StoreError::Server { code: 0, message }
}
