//! Purges the log entries that a checkpoint covers, and that no follower is about to need.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::Consensus;

const EVERY: Duration = Duration::from_millis(200);

/// Keeps `keep` entries before the latest checkpoint. Runs until consensus stops.
pub(crate) async fn run(consensus: Consensus, keep: u64) {
    let metrics = consensus.raft().data_metrics();
    let mut asked = 0;
    while !consensus.is_shutting_down() {
        let covered = metrics
            .borrow_watched()
            .snapshot
            .map_or(0, |last| last.index);
        let held = consensus.links().peers.holds.limit();
        let up_to = covered.saturating_sub(keep).min(held.unwrap_or(u64::MAX));
        if up_to > asked && consensus.raft().trigger().purge_log(up_to).await.is_ok() {
            asked = up_to;
        }
        tokio::time::sleep(EVERY).await;
    }
}
