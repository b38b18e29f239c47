//! Fences an instance: makes it refuse every write in any state, and checks that it does.
//! `commands.rs` says what each of the two fences does.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::{Instant, sleep};

use crate::commands::{self, Change, FENCE_REPLICATION, FENCE_SETTING, PROBE_NAME};
use crate::connection::answer::Replies;
use crate::connection::connections::Connections;
use crate::facts::FENCED;
use crate::facts::info::Replication;
use crate::facts::members::clients;
use crate::settings::Settings;

/// The pause before the agent retries a fence.
const FENCE_AGAIN_AFTER: Duration = Duration::from_millis(5);
/// The commands with which a durable proxy or a client waits for replicas.
const AWAITS_REPLICAS: [&str; 3] = ["publish", "wait", "waitaof"];
/// How many paused writers a fence closes one by one. Redis walks all its clients for each.
const CLOSED_MAX: usize = 1_000;

/// The fence outside a switchover. None if no process runs, so that nothing can take writes.
pub(super) async fn whole(
    connections: &mut Connections,
    settings: &Settings,
    access: &WriteAccess,
) -> Result<Option<Replication>, StoreError> {
    send(
        connections,
        settings,
        &commands::fence(settings.min_replicas_max_lag),
        access,
    )
    .await
}

/// The fence in a switchover. None if no process runs.
pub(super) async fn orderly(
    connections: &mut Connections,
    settings: &Settings,
    access: &WriteAccess,
) -> Result<Option<Replication>, StoreError> {
    let fence = commands::orderly_fence(settings.min_replicas_max_lag);
    let fenced = send(connections, settings, &fence, access).await?;
    if let_replicas_confirm(connections, settings, access)
        .await
        .is_none()
    {
        return Ok(fenced);
    }
    // After the pause, the primary asks its replicas for the acknowledgements that clients wait
    // for. This request moves its position. If a replica has the request and the successor does
    // not, the replica needs a resync. So the agent reads the position once more, after the
    // request.
    send(connections, settings, &fence, access).await
}

/// Ends the pause of an orderly fence, if somebody waits for replicas to confirm a write that is
/// done. Redis asks them only while it is not paused. None if the pause goes on.
async fn let_replicas_confirm(
    connections: &mut Connections,
    settings: &Settings,
    access: &WriteAccess,
) -> Option<()> {
    let list = connections
        .query_after_steps(&commands::list_clients())
        .await
        .ok()?
        .text(0)
        .ok()?;
    let blocked = clients(&list)
        .into_iter()
        .filter(|client| client.is_blocked && client.name != PROBE_NAME);
    let (waiting, writers): (Vec<_>, Vec<_>) =
        blocked.partition(|client| AWAITS_REPLICAS.contains(&client.command.as_str()));
    waiting.first()?;
    // The paused writers would get `NOREPLICAS`.
    let mut change = commands::refuse_writes(settings.min_replicas_max_lag);
    for writer in writers.iter().take(CLOSED_MAX) {
        change.push(commands::disconnect(writer.id));
    }
    change.push(commands::unpause());
    let _proven_by_the_next_fence = connections.execute(&change, access).await;
    Some(())
}

async fn send(
    connections: &mut Connections,
    settings: &Settings,
    fence: &Change,
    access: &WriteAccess,
) -> Result<Option<Replication>, StoreError> {
    let until = Instant::now() + settings.fence_within;
    // The open connection may be dead without an error. So one attempt gets only half of the time.
    let half = settings.fence_within / 2;
    loop {
        let answered = connections.execute_within(fence, half, access).await;
        let is_over = Instant::now() >= until;
        match answered {
            Err(ConnectionError::Refused) => return Ok(None),
            Err(error) if is_over => {
                return Err(error.about(&settings.endpoint, "the fence"));
            }
            Err(ConnectionError::Timeout(_)) => continue,
            Err(ConnectionError::Unreachable(_) | ConnectionError::Denied(_)) => {}
            Ok(Ok(answers)) if is_over || !answers.has("BUSY") => {
                return proven(&answers).map(Some);
            }
            // Redis obeys no other command while a script runs. A script that has written cannot be
            // ended. The answer to the next attempt shows whether this has worked.
            Ok(_) | Err(ConnectionError::Server { .. }) => {
                let _ = connections
                    .execute_unclaimed(&commands::kill_scripts(), half, access)
                    .await;
            }
        }
        sleep(FENCE_AGAIN_AFTER).await;
    }
}

/// Checks the instance's answers to a fence. Returns its replication state.
pub(super) fn proven(answers: &Replies) -> Result<Replication, StoreError> {
    // An instance that still loads its data takes no writes. It also refuses to become a replica,
    // which does no harm.
    if !answers.has("LOADING") {
        answers.all_done()?;
    }
    let set = answers.parameter(FENCE_SETTING)?;
    if set != FENCED {
        return Err(StoreError::Refused {
            what: "CONFIG SET min-replicas-to-write".to_owned(),
            answer: format!("the value is still {set} instead of {FENCED}"),
        });
    }
    Ok(answers.replication(FENCE_REPLICATION)?)
}
