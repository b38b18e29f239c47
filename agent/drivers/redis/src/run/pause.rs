//! Announces the pause of a switchover to the durable proxies.

use std::time::Duration;

use redis::Value;
use tenure_client::store::WriteAccess;
use tokio::time::{Instant, sleep, timeout};

use crate::commands::{self, PauseStage};
use crate::connection::{Connection, Connector};

/// Each stage with the time for it. A proxy that is frozen or lost stays subscribed.
const STAGES: [(PauseStage, Duration); 2] = [
    (PauseStage::Stop, Duration::from_millis(275)),
    (PauseStage::Deliver, Duration::from_millis(100)),
];
const READY_WITHIN: Duration = Duration::from_millis(400);
const ASK_EVERY: Duration = Duration::from_millis(1);

/// Lets the durable proxies get their last answers confirmed. A failure only leaves some of these
/// answers in doubt.
pub(super) async fn announce(connector: &Connector, access: &WriteAccess) {
    let announcing = async {
        // During another pause `PUBLISH` would block the agent's own connection.
        let mut conn = connector.open().await.ok()?;
        has_unfinished(&mut conn, PauseStage::Stop)
            .await?
            .then_some(())?;
        for (stage, within) in STAGES {
            let until = Instant::now() + within;
            let answers = conn
                .execute(&commands::announce_pause(stage), READY_WITHIN, access)
                .await;
            answers.ok()?.all_done().ok()?;
            while has_unfinished(&mut conn, stage).await? && Instant::now() < until {
                sleep(ASK_EVERY).await;
            }
        }
        Some(())
    };
    let _pause_anyway = timeout(READY_WITHIN, announcing).await;
}

async fn has_unfinished(conn: &mut Connection, stage: PauseStage) -> Option<bool> {
    let answers = conn
        .query(&commands::count_unfinished(stage), READY_WITHIN)
        .await
        .ok()?;
    Some(matches!(
        answers.get(0).ok()?.as_sequence()?,
        [_, Value::Int(1..)]
    ))
}
