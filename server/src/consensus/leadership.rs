//! This server's leadership, as plain values.
//!
//! The driver of the controller needs three facts of the same moment: whether this server leads, in
//! which term, and when a quorum last acknowledged it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::values::ServerId;
use tokio::sync::watch;

use super::Consensus;
use crate::raft::Leadership;

/// This server's leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    /// The term in which this server leads.
    pub(crate) term: u64,
    /// When the leader *sent* the latest append that a quorum has acknowledged in this term. None
    /// before the first. It is earlier if a voter has a shorter `election_max` than this server.
    pub(crate) quorum: Option<Instant>,
    /// When the servers that elected it last heard an earlier leader. None if they could not tell.
    pub(crate) leaderless_since: Option<Instant>,
    /// The voters. While the voters are being changed, those of both configurations.
    pub(crate) voters: BTreeSet<ServerId>,
}

/// Terms in which this server asked another one to take over.
pub(super) struct LeadershipTransfer {
    /// The latest term in which this server asked another one to take over.
    asked: watch::Sender<u64>,
    /// The driver of the controller grants nothing more in terms up to this one.
    stopped: watch::Sender<u64>,
}

impl LeadershipTransfer {
    pub(super) fn new() -> LeadershipTransfer {
        LeadershipTransfer {
            asked: watch::Sender::new(0),
            stopped: watch::Sender::new(0),
        }
    }
}

impl Consensus {
    /// Subscribes to changes of the leader.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// This server's leadership. None when it does not lead, or has asked another server to take
    /// over.
    ///
    /// The core publishes term and quorum together after every message, so both belong to the same
    /// moment.
    pub(crate) fn leader_status(&self) -> Option<LeaderStatus> {
        let (term, voters, acknowledged) = {
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            if !metrics.state.is_leader() {
                return None;
            }
            let voters = metrics.membership_config.voter_ids();
            let voters: BTreeSet<ServerId> = voters.map(ServerId).collect();
            (metrics.current_term, voters, metrics.last_quorum_acked)
        };
        // Read this after the metrics, so that a transfer that began meanwhile counts. Release the
        // metrics first: the Raft core blocks while they are borrowed.
        if term <= *self.0.transfer.asked.borrow() {
            return None;
        }
        // Read the clock first. If this thread pauses before `elapsed`, the moment comes out too
        // early, which is safe.
        let now = Instant::now();
        let quorum = if voters.iter().eq([&self.id()]) {
            // A single voter needs no acknowledgement, and no other server can be elected.
            Some(now)
        } else {
            let age = acknowledged.map(|at| at.into_inner().elapsed() + self.lease_excess(&voters));
            age.and_then(|age| now.checked_sub(age))
        };
        Some(LeaderStatus {
            term,
            quorum,
            leaderless_since: self
                .links()
                .peers
                .leaderless
                .lock()
                .leads(term)
                .map(Into::into),
            voters,
        })
    }

    /// By how much this server's Raft lease exceeds the shortest among the voters. That voter could
    /// elect another leader so much sooner, and the new leader would wait only for its own.
    fn lease_excess(&self, voters: &BTreeSet<ServerId>) -> Duration {
        let peers = &self.links().peers;
        let leases = voters
            .iter()
            .filter_map(|voter| peers.raft_lease_of(voter.0));
        let own = peers.raft_lease();
        own.saturating_sub(leases.min().unwrap_or(own))
    }

    /// Waits until the driver of the controller grants nothing more in the present term.
    ///
    /// Call this before a leadership transfer. Voters then vote while this leader's lease still
    /// runs, so this leader could go on granting beside its successor.
    ///
    /// Always offer leadership afterwards. Until then this server leads without granting leases,
    /// and no other server replaces it.
    pub(super) async fn stop_granting(&self) {
        // `leader_status` returns None once another transfer has begun, although the Raft core
        // still leads. So read the term from the Raft core's metrics.
        let term = {
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.state.is_leader().then_some(metrics.current_term)
        };
        let Some(term) = term else { return };
        let latest = |known: &mut u64| *known = term.max(*known);
        self.0.transfer.asked.send_modify(latest);
        let mut stopped = self.0.transfer.stopped.subscribe();
        // The wait cannot fail, because the sender lives as long as `self`.
        let _stopped = stopped.wait_for(|upto| *upto >= term).await;
    }

    /// Subscribes to the latest term in which this server asked another one to take over.
    pub(crate) fn transfers(&self) -> watch::Receiver<u64> {
        self.0.transfer.asked.subscribe()
    }

    /// The driver of the controller reports that it grants nothing more in terms up to `upto`.
    pub(crate) fn stopped_granting(&self, upto: u64) {
        self.0.transfer.stopped.send_if_modified(|known| {
            let more = upto > *known;
            *known = upto.max(*known);
            more
        });
    }
}
