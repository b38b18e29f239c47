//! Progress of repair, rebalance and verification, as operators see it. Each new leader counts from
//! zero.

use crate::copies::ItemName;
use crate::copies::repair::Waiting;
use crate::failover::controller::times::{RATE_LASTS, RATE_WINDOW};
use crate::values::{Millis, Moment, NodeId};

/// Progress of the work on the copies of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopiesProgress {
    /// Progress in making the copies that items lack, and in moving others.
    pub repair: RepairProgress,
    /// Progress of the rebalance that runs or is paused.
    pub rebalance: Option<RebalanceProgress>,
    /// Progress of the verification that runs, or of the last one.
    pub verify: Option<VerifyProgress>,
}

/// Progress of repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RepairProgress {
    /// Items that lack copies.
    pub items: u64,
    /// The total size of the missing copies, in bytes.
    pub bytes: u64,
    /// Transfers that run now.
    pub running: u64,
    /// Copies made since this leader was elected.
    pub done: u64,
    /// The total size of the copies made since this leader was elected, in bytes.
    pub done_bytes: u64,
    /// Bytes per second, as measured last; 0 when nothing was copied lately.
    pub bytes_per_second: u64,
    /// The estimated seconds until no copies are missing, at the last measured rate. None when the
    /// rate is 0.
    pub seconds: Option<u64>,
    /// Transfers that have failed since this leader was elected.
    pub failed: u64,
    /// Why items wait, counted over the items that the last plan looked at.
    pub waiting: Waiting,
    /// Whether an operator has paused repair.
    pub paused: bool,
}

/// Progress of a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RebalanceProgress {
    /// Whether an operator has paused the rebalance.
    pub paused: bool,
    /// Items looked at in this round.
    pub looked: u64,
    /// The number of items in the service.
    pub total: u64,
    /// Copies to move, as found so far.
    pub moves: u64,
    /// The total size of the copies to move, in bytes.
    pub bytes: u64,
}

/// Progress of a verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifyProgress {
    /// Whether the verification is still running.
    pub running: bool,
    /// About how many copies there are to compare.
    pub copies: u64,
    /// Copies compared so far.
    pub compared: u64,
    /// Copies that differ or are missing. They are stale now.
    pub differ: u64,
    /// Copies that could not be read, or that changed in the meantime.
    pub unread: u64,
    /// The first copies that differ, at most 100, each with the reason.
    pub differing: Vec<(ItemName, NodeId, String)>,
}

/// What a leader counts since its election.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    pub(super) done: u64,
    pub(super) done_bytes: u64,
    pub(super) failed: u64,
    pub(super) paused: bool,
    pub(super) claimed_at: Option<Moment>,
    noted_at: Option<Moment>,
    begun: Moment,
    bytes: u64,
    rate: u64,
    rated_at: Moment,
}

impl Tally {
    /// Counts a copy that was made.
    pub(super) fn copied(&mut self, now: Moment, bytes: u64) {
        self.done = self.done.saturating_add(1);
        self.done_bytes = self.done_bytes.saturating_add(bytes);
        if now.since(self.begun) >= RATE_LASTS {
            (self.begun, self.bytes) = (now, 0);
        }
        self.bytes = self.bytes.saturating_add(bytes);
        let taken = now.since(self.begun);
        if taken >= RATE_WINDOW {
            let bytes = self.bytes.saturating_mul(1_000);
            self.rate = bytes.checked_div(taken.0).unwrap_or_default();
            (self.begun, self.bytes, self.rated_at) = (now, 0, now);
        }
    }

    /// The last measured rate, in bytes per second.
    pub(super) fn rate(&self) -> u64 {
        self.rate
    }

    pub(super) fn rate_at(&self, now: Moment) -> u64 {
        if now.since(self.rated_at) < RATE_LASTS {
            self.rate
        } else {
            0
        }
    }

    /// Whether another failure may be logged now. Without this, a mass failure would flood the log.
    pub(super) fn may_note(&mut self, now: Moment, every: Millis) -> bool {
        let may = self.noted_at.is_none_or(|at| now.since(at) >= every);
        if may {
            self.noted_at = Some(now);
        }
        may
    }
}
