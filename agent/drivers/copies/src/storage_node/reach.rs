//! Finds a storage node whose agent is well, but whose port cannot be reached. Writes would go on
//! without it, unnoticed.

use super::StorageServer;
use std::time::Duration;
use tokio::time::sleep;

const PROBE_EVERY: Duration = Duration::from_secs(2);
/// A node that has merely died is marked as lost before this many probes have failed.
const FAILURES_MAX: u32 = 5;

impl StorageServer {
    /// Each storage node probes only the next healthy one, so that the cost does not grow with
    /// their number.
    pub(crate) async fn probe_neighbour_forever(&self) {
        let mut failures = 0_u32;
        loop {
            sleep(PROBE_EVERY).await;
            let error = match self.gateway.neighbour() {
                Some(peer) => self.gateway.probe(&peer, PROBE_EVERY).await.err(),
                None => None,
            };
            failures = if error.is_some() {
                failures.saturating_add(1)
            } else {
                0
            };
            let lasting = error.filter(|_| failures >= FAILURES_MAX);
            *self.unreached.lock() = lasting.map(|why| {
                format!("{why}, so writes go on without it. Check the firewall and its `endpoint`")
            });
        }
    }
}
