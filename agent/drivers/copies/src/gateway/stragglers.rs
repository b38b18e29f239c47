//! Keeps one slow storage node from slowing the writes that enough others have.
//!
//! A write waits a little for each of its storage nodes, because a copy that misses it must be
//! repaired. A node that has used up that time is a *straggler*, and the next writes hardly wait
//! for it. After a while it gets its full time again.

use super::{Gathered, PendingReplies, Reply, STRAGGLERS_WITHIN, gather_with};
use crate::peer::Peer;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tenure_core::values::NodeId;
use tokio::time::Instant;

const REMEMBERED_FOR: Duration = Duration::from_secs(10);
/// A write waits for a spare node that takes data at least this fast. One node is always the
/// slowest, so without this allowance every large write would lose a copy.
const BYTES_PER_SECOND_MIN: f64 = 32e6;

/// When each straggler was left behind.
#[derive(Default)]
pub(super) struct Stragglers(Mutex<BTreeMap<NodeId, Instant>>);

impl Stragglers {
    fn contains(&self, peer: &Peer) -> bool {
        let left_at = self.0.lock().get(&peer.node).copied();
        left_at.is_some_and(|at| at.elapsed() < REMEMBERED_FOR)
    }

    /// Notes that a write goes on without this node.
    pub(super) fn leave_behind(&self, peer: &Peer) {
        if !self.contains(peer) {
            tracing::warn!(
                node = peer.name,
                "a write has gone on without a storage node that was too slow. Tenure \
                repairs its copy later. If this repeats, check that node's disk and network"
            );
            self.0.lock().insert(peer.node, Instant::now());
        }
    }

    /// How long in all a spare node may hold up an upload that has sent `bytes` in the time
    /// `taken`. Nodes on equally slow links take turns at being last, so half of that time is free.
    pub(super) fn allowance(&self, peer: &Peer, bytes: u64, taken: Duration) -> Duration {
        let for_data = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN).max(taken / 2);
        match self.contains(peer) {
            true => for_data,
            false => for_data + STRAGGLERS_WITHIN,
        }
    }

    /// Collects the replies of the nodes that were `asked` for one step of a write.
    pub(super) async fn gather<T: 'static>(
        &self,
        pending: PendingReplies<T>,
        asked: &[Peer],
        needed: usize,
        within: Duration,
    ) -> Gathered<T> {
        let extra_time = |replies: &[Reply<T>], taken: Duration| {
            let has_replied = |peer: &&Peer| replies.iter().any(|reply| reply.peer == **peer);
            let mut missing = asked.iter().filter(|peer| !has_replied(peer));
            match missing.all(|peer| self.contains(peer)) {
                true => taken / 2,
                false => taken.max(STRAGGLERS_WITHIN),
            }
        };
        let gathered = gather_with(pending, needed, within, extra_time).await;
        if gathered.timed_out && gathered.replies.len() >= needed {
            let has_replied =
                |peer: &Peer| gathered.replies.iter().any(|reply| reply.peer == *peer);
            let missing = asked.iter().filter(|peer| !has_replied(peer));
            missing.for_each(|peer| self.leave_behind(peer));
        }
        gathered
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const FAST: Duration = Duration::from_millis(10);

    /// How long one step takes, and how many nodes reply, if the third node needs `third`.
    async fn step(stragglers: &Stragglers, third: Duration) -> (Duration, usize) {
        let peers = [1, 2, 3].map(|number| Peer {
            node: NodeId(number),
            name: number.to_string(),
            endpoint: tenure_core::values::Endpoint::new("host:1").unwrap(),
        });
        let reply = |(peer, takes)| async move {
            sleep(takes).await;
            Ok(Reply { peer, value: () })
        };
        let pending = peers
            .clone()
            .into_iter()
            .zip([FAST, FAST, third])
            .map(reply)
            .collect();
        let began = Instant::now();
        let gathered = stragglers
            .gather(pending, &peers, 2, Duration::from_secs(20))
            .await;
        (began.elapsed(), gathered.replies.len())
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_write_waits_for_a_slow_node_and_it_gets_another_chance() {
        let (stragglers, slow) = (Stragglers::default(), Duration::from_secs(5));
        assert_eq!(step(&stragglers, slow).await, (FAST + STRAGGLERS_WITHIN, 2));
        assert_eq!(step(&stragglers, slow).await, (FAST + FAST / 2, 2));
        sleep(REMEMBERED_FOR).await;
        assert_eq!(step(&stragglers, FAST * 9).await, (FAST * 9, 3));
    }
}
