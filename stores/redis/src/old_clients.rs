//! Ends the clients' connections at a former primary.
//!
//! Some clients ask for the primary only when they connect. They would get `READONLY` for ever. The fence leaves their
//! connections open, because the clients would reconnect before a new primary exists.

use std::time::Duration;

use tenure_core::Epoch;
use tokio::time::Instant;

use super::{DriverError, answer::commands, connections::Connections};

/// A client with an outdated address comes back at once. So for this long, the agent ends the connections again
/// whenever the instance has refused writes.
const WATCHED_FOR: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The state of a former primary's clients.
pub(crate) struct OldClients {
    /// The epoch of the successor.
    epoch: Epoch,
    since: Instant,
    check_at: Instant,
    /// How many writes Redis had refused when the agent last ended the connections. None before that.
    refused: Option<u64>,
}

/// Reads the number of `READONLY` errors from `INFO errorstats`.
fn refused_writes(info: &str) -> u64 {
    let mut connections = info.lines();
    let count = connections.find_map(|line| line.strip_prefix("errorstat_READONLY:count="));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

impl OldClients {
    /// Notes that another instance is primary now. The next observation ends the clients' connections.
    pub(crate) fn note_successor(known: &mut Option<Self>, epoch: Epoch) {
        if known.as_ref().is_none_or(|it| it.epoch != epoch) {
            let now = Instant::now();
            *known = Some(Self {
                epoch,
                since: now,
                check_at: now,
                refused: None,
            });
        }
    }

    /// Ends the clients' connections if that is due. The next observation retries a failure.
    pub(crate) async fn end(&mut self, connections: &mut Connections) -> Result<(), DriverError> {
        let now = Instant::now();
        if self.refused.is_some() && !(self.check_at..self.since + WATCHED_FOR).contains(&now) {
            return Ok(());
        }
        let mut refused = refused_writes(
            &connections
                .send(&commands(&["INFO errorstats"]))
                .await?
                .text(0)?,
        );
        if self.refused != Some(refused) {
            // Redis walks all clients for each `CLIENT KILL`. One command for each client would stall it.
            // Replicas and the connection for steps stay. The agent opens its other connections again.
            let pipe = commands(&[
                "CLIENT KILL TYPE normal",
                "CLIENT KILL TYPE pubsub",
                "INFO errorstats",
            ]);
            let answers = connections.send(&pipe).await?;
            answers.all_done()?;
            refused = refused_writes(&answers.text(2)?);
            tracing::info!(
                "disconnected the former primary's clients, so that they reconnect to the new primary"
            );
        }
        (self.refused, self.check_at) = (Some(refused), now + CHECK_EVERY);
        Ok(())
    }
}
