//! The current leader, as plain values.

use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::values::ServerId;
use tokio::sync::watch;

use super::Raft;

/// What a server knows about the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Leadership {
    /// The server's current term.
    pub(crate) term: u64,
    /// The leader, if known.
    pub(crate) leader: Option<ServerId>,
}

/// Publishes the current leader until the Raft core ends.
pub(crate) async fn publish(raft: Raft, leadership: watch::Sender<Leadership>) {
    let mut changes = raft.server_metrics();
    loop {
        let known = {
            let metrics = changes.borrow_and_update();
            Leadership {
                term: metrics.vote.leader_id.term,
                leader: metrics.current_leader.map(ServerId),
            }
        };
        leadership.send_if_modified(|last| std::mem::replace(last, known) != known);
        if changes.changed().await.is_err() {
            return;
        }
    }
}
