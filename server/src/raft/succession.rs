//! Calls an election early when the connection to the leader breaks, as it does when the leader is
//! killed.
//!
//! A follower normally waits for the Raft lease and then for a random timeout. This skips only the
//! timeout. The election begins with a pre-vote, which every server refuses while it hears the
//! leader. So a broken connection to a healthy leader deposes nobody.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::values::ServerId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Raft;
use super::leadership::Leadership;

/// The leader's last message may reach another follower this much later.
const SKEW: Duration = Duration::from_millis(2);
/// Followers that campaign together split the vote. So they take turns of this length, in the order
/// of their ids.
const TURN: Duration = Duration::from_millis(20);

/// Stands for election after the Raft lease, unless the term or the leader changes first.
///
/// The lease counts from the leader's last message, at `led_at`. The kernel closes the connections
/// of a killed process much later, after it has freed the memory.
pub(super) async fn stand(
    raft: Raft,
    mut leadership: watch::Receiver<Leadership>,
    lost: ServerId,
    led_at: Instant,
) {
    let known = *leadership.borrow_and_update();
    if known.leader != Some(lost) {
        return;
    }
    let membership = raft
        .server_metrics()
        .borrow_watched()
        .membership_config
        .clone();
    let ahead = |id: &u64| id < raft.node_id() && *id != lost.0;
    let turns: Duration = membership.voter_ids().filter(ahead).map(|_| TURN).sum();
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    let first = led_at + lease + SKEW + turns;
    // Another follower may have received a later heartbeat, and then refuses the first attempt. So
    // try twice.
    let round: Duration = membership.voter_ids().skip(1).map(|_| TURN).sum();
    for at in [first, first + round] {
        if timeout_at(at, leadership.changed()).await.is_ok() {
            return;
        }
        // The Raft core may have ended.
        let _ended = raft.trigger().elect(true).await;
    }
}
