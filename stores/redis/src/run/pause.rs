//! Announces the pause of a switchover to the durable proxies.

use std::time::Duration;

use redis::Value;
use tenure_client::store::WriteAccess;
use tokio::time::{sleep, timeout};

use crate::commands;
use crate::connection::Connector;

/// A proxy that is frozen or lost stays subscribed.
const READY_WITHIN: Duration = Duration::from_millis(200);
const ASK_EVERY: Duration = Duration::from_millis(1);

/// Lets the durable proxies get their last answers confirmed. A failure only leaves some of these answers in doubt.
pub(super) async fn announce(connector: &Connector, access: &WriteAccess) {
    let announcing = async {
        // During another pause `PUBLISH` would block the agent's own connection.
        let mut conn = connector.open().await.ok()?;
        let count = commands::count_pause_subscribers();
        let mut publish = Some(commands::announce_pause());
        loop {
            let answers = conn.query(&count, READY_WITHIN).await.ok()?;
            let [_, Value::Int(1..)] = answers.get(0).ok()?.as_sequence()? else {
                return Some(());
            };
            match publish.take() {
                Some(publish) => conn
                    .execute(&publish, READY_WITHIN, access)
                    .await
                    .ok()?
                    .all_done()
                    .ok()?,
                None => sleep(ASK_EVERY).await,
            }
        }
    };
    let _pause_anyway = timeout(READY_WITHIN, announcing).await;
}
