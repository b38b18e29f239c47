//! Fences a former primary whose own agent has not done so, and ends the connections of its clients.
//!
//! Without this, a client that is connected there would stay for ever. Where writes need no replica, it would go on
//! writing. The leader does not count on this fence: the instance may be out of reach.

use std::time::Duration;

use redis::Pipeline;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::FENCED;
use super::answer::{Answers, commands};
use super::connection::{Connection, Connector, StoreError};
use super::lines::Lines;

const AGAIN_AFTER: Duration = Duration::from_millis(500);
const GIVEN_UP_AFTER: Duration = Duration::from_secs(3_600);

/// The task that tries until the former primary is fenced or gone. Dropping this ends it.
pub(crate) struct Deposing(JoinHandle<()>);

impl Drop for Deposing {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Deposing {
    /// `history` is the replication id of the reign that has ended. The task leaves any other alone. Drop
    /// the task when this instance loses its role, because the former primary may then go on under that id. `fence` are the commands of a whole fence.
    pub(crate) fn start(
        former: Connector,
        within: Duration,
        history: String,
        fence: &Pipeline,
    ) -> Self {
        // Before the fence ends a pause, so that no client gets an error.
        let mut pipe = commands(&["CLIENT KILL TYPE normal", "CLIENT KILL TYPE pubsub"]);
        for command in fence.cmd_iter() {
            pipe.add_command(command.clone());
        }
        let lines = Lines::new(former, within);
        let trying = async move {
            while !matches!(
                depose(&lines, &history, &pipe).await,
                Ok(()) | Err(StoreError::Refused)
            ) {
                sleep(AGAIN_AFTER).await;
            }
        };
        Self(tokio::spawn(async {
            drop(timeout(GIVEN_UP_AFTER, trying).await)
        }))
    }
}

async fn depose(lines: &Lines, history: &str, fence: &Pipeline) -> Result<(), StoreError> {
    // The claim would disturb an agent that is at work there. So look first.
    if !still_reigns(&mut lines.connector.open().await?, history, lines.within).await? {
        return Ok(());
    }
    // Its own agent must claim the connection for steps before it promotes the instance again. That closes this one. So
    // a late fence cannot hit a later reign.
    let (mut conn, _) = lines.claim(lines.within).await?;
    if still_reigns(&mut conn, history, lines.within).await? {
        let answers = Answers::new(fence, conn.ask(fence, lines.within).await?);
        answers.all_done().map_err(refused)?;
        tracing::warn!(former = %lines.connector.endpoint, "fenced the former primary, because its agent has not");
    }
    Ok(())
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
