//! Finds out when the agent has to end the clients' connections at a former primary.
//!
//! Some clients ask for the primary only when they connect. They would get `READONLY` for ever. The
//! fence leaves their connections open, because the clients would reconnect before a new primary
//! exists.

use std::time::Duration;

use tenure_core::Epoch;
use tokio::time::Instant;

use crate::commands;
use crate::connection::connections::Connections;

/// A client with an outdated address comes back at once. So for this long, the agent ends the
/// connections again whenever the instance has refused writes.
const WATCHED_FOR: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The state of a former primary's clients.
pub(crate) struct OldClients {
    /// The epoch of the successor.
    epoch: Epoch,
    since: Instant,
    check_at: Instant,
    /// How many writes Redis had refused when the agent last ended the connections. None before
    /// that.
    refused: Option<u64>,
}

/// Reads the number of `READONLY` errors from `INFO errorstats`.
fn refused_writes(info: &str) -> u64 {
    let mut connections = info.lines();
    let count = connections.find_map(|line| line.strip_prefix("errorstat_READONLY:count="));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

impl OldClients {
    /// Notes that another instance is primary now. The next observation ends the clients'
    /// connections.
    pub(crate) fn note_successor(known: &mut Option<Self>, epoch: Epoch) {
        if known.as_ref().is_none_or(|known| known.epoch != epoch) {
            let now = Instant::now();
            *known = Some(Self {
                epoch,
                since: now,
                check_at: now,
                refused: None,
            });
        }
    }

    /// Whether the clients' connections have to end. The answer stays the same until
    /// [`Self::note_ended`].
    pub(crate) async fn are_connected(&mut self, connections: &mut Connections) -> bool {
        let Some(before) = self.refused else {
            return true;
        };
        let now = Instant::now();
        if !(self.check_at..self.since + WATCHED_FOR).contains(&now) {
            return false;
        }
        let answers = connections
            .query_after_steps(&commands::info("errorstats"))
            .await;
        // The next observation retries a failure.
        let Ok(Ok(stats)) = answers.map(|answers| answers.text(0)) else {
            return false;
        };
        if refused_writes(&stats) != before {
            return true;
        }
        self.check_at = now + CHECK_EVERY;
        false
    }

    /// Notes that the connections have ended. `stats` is `INFO errorstats` right after that.
    pub(crate) fn note_ended(&mut self, stats: &str) {
        self.refused = Some(refused_writes(stats));
        self.check_at = Instant::now() + CHECK_EVERY;
    }
}
