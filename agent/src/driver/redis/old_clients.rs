//! Ends the clients' connections at a former primary.
//!
//! Some clients ask for the primary only when they connect. They would get `READONLY` for ever. The fence leaves their
//! connections open, because the clients would reconnect before a new primary exists.

use std::time::Duration;

use redis::Pipeline;
use tenure_core::Epoch;
use tokio::time::Instant;

use super::{DriverError, Redis};

/// A client with an outdated address comes back at once. So for this long, the agent ends the connections again
/// whenever the instance has refused writes.
const WATCHED_FOR: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The state of a former primary's clients.
pub(super) struct OldClients {
    /// The epoch of the successor.
    epoch: Epoch,
    since: Instant,
    check_at: Instant,
    /// How many writes Redis had refused when the agent last ended the connections. None before that.
    refused: Option<u64>,
}

/// Reads the number of `READONLY` errors from `INFO errorstats`.
fn refused_writes(info: &str) -> u64 {
    let mut lines = info.lines();
    let count = lines.find_map(|line| line.strip_prefix("errorstat_READONLY:count="));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

impl Redis {
    /// Notes that another instance is primary now. The next observation ends the clients' connections.
    pub(super) fn note_successor(&mut self, epoch: Epoch) {
        if self.old_clients.as_ref().is_none_or(|it| it.epoch != epoch) {
            self.old_clients = Some(OldClients {
                epoch,
                since: Instant::now(),
                check_at: Instant::now(),
                refused: None,
            });
        }
    }

    /// Ends the clients' connections if that is due. The next observation retries a failure.
    pub(super) async fn end_old_clients(&mut self) -> Result<(), DriverError> {
        let now = Instant::now();
        let is_due = |it: &&OldClients| {
            it.refused.is_none() || (it.check_at..it.since + WATCHED_FOR).contains(&now)
        };
        let Some(before) = self
            .old_clients
            .as_ref()
            .filter(is_due)
            .map(|it| it.refused)
        else {
            return Ok(());
        };
        let mut refused = self.count_refused(Pipeline::new()).await?;
        if before != Some(refused) {
            // Redis walks all clients for each `CLIENT KILL`. One command for each client would stall it.
            // Replicas and the connection for actions stay. The agent opens its other connections again.
            let mut pipe = Pipeline::new();
            pipe.cmd("CLIENT").arg(&["KILL", "TYPE", "normal"]);
            pipe.cmd("CLIENT").arg(&["KILL", "TYPE", "pubsub"]);
            refused = self.count_refused(pipe).await?;
            tracing::info!(service = %self.service, "ended the connections of the former primary's clients");
        }
        if let Some(old) = &mut self.old_clients {
            (old.refused, old.check_at) = (Some(refused), now + CHECK_EVERY);
        }
        Ok(())
    }

    /// Sends the commands, and then counts the refused writes.
    async fn count_refused(&mut self, mut pipe: Pipeline) -> Result<u64, DriverError> {
        let last = pipe.len();
        pipe.cmd("INFO").arg("errorstats");
        let answers = self.send(&["ending old connections"; 3], &pipe).await?;
        answers.all_done()?;
        Ok(refused_writes(&answers.text(last)?))
    }
}
