//! The pauses that keep writers from seeing an error while the role moves.
//!
//! Redis checks `min-replicas-to-write` before it looks at a pause. So the agent turns that check off during these
//! pauses, and turns it on again before it ends them.

use std::time::Duration;

use redis::{Cmd, Value};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::answer::commands;
use super::connection::{Connector, Wire};

/// The channel on which the agent announces the pause of a switchover. A durable proxy unsubscribes once it is ready.
const CHANNEL: &str = "tenure:probe:pause";
/// A proxy that is frozen or lost stays subscribed.
const READY_WITHIN: Duration = Duration::from_millis(200);
const ASK_EVERY: Duration = Duration::from_millis(1);

/// Redis must not end these pauses by itself: it would take writes without replicas, or beside its successor.
pub(crate) const ENDLESS: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Why the agent has paused the instance. Redis does not show a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// A new primary waits for the replicas that a write needs. `min-replicas-to-write` is 0.
    Early,
    /// The orderly fence of a former primary. It shows the fence's number, but `min-replicas-max-lag` is 0.
    Still,
}

impl Pause {
    /// After this time the agent lets Redis refuse writes.
    pub(crate) fn time_limit(self) -> Duration {
        match self {
            Self::Early => Duration::from_millis(500),
            Self::Still => Duration::from_secs(1),
        }
    }
}

/// Lets the durable proxies get their last answers confirmed. A failure only leaves some of these answers in doubt.
pub(crate) async fn announce(connector: &Connector) {
    let announcing = async {
        // During another pause `PUBLISH` would block the agent's own connection.
        let mut conn = connector.open().await.ok()?;
        let count = commands(&[&format!("PUBSUB NUMSUB {CHANNEL}")]);
        let mut publish = Some(commands(&[&format!("PUBLISH {CHANNEL} soon")]));
        loop {
            let answers = conn.ask(&count, READY_WITHIN).await.ok()?;
            let [_, Value::Int(1..)] = answers.first()?.as_sequence()? else {
                return Some(());
            };
            match publish.take() {
                Some(publish) => {
                    let mut answers = conn.ask(&publish, READY_WITHIN).await.ok()?;
                    answers.pop()?.extract_error().ok()?;
                }
                None => sleep(ASK_EVERY).await,
            }
        }
    };
    let _pause_anyway = timeout(READY_WITHIN, announcing).await;
}

/// Waits for [`announce`], and returns the connection that is subscribed. None if Redis refuses, or closes it.
pub(crate) async fn announced(connector: &Connector) -> Option<Box<dyn Wire>> {
    let mut wire = BufReader::new(connector.wire().await.ok()?);
    let subscribe = [connector.renamed.name("SUBSCRIBE"), CHANNEL].map(str::to_owned);
    for words in connector
        .login_words()
        .into_iter()
        .chain([subscribe.into()])
    {
        let command = Cmd::new().arg(words).get_packed_command();
        wire.write_all(&command).await.ok()?;
    }
    wire.flush().await.ok()?;
    let mut lines = wire.lines();
    loop {
        match lines.next_line().await.ok()??.as_str() {
            "message" => return Some(lines.into_inner().into_inner()),
            line if line.starts_with('-') => return None,
            _ => {}
        }
    }
}
