//! Whether any leader answers this agent. A restored server takes over only from a leader that does
//! not.

use crate::recovery::LeaderContact;
use crate::values::{Millis, Moment};

/// Longer than an election, so that an election does not open the cluster to a restored copy.
const LOST_AFTER: Millis = Millis(500);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Contact {
    latest: LeaderContact,
    /// When the agent sent the first heartbeat after its latest lease.
    unanswered_since: Option<Moment>,
}

impl Contact {
    pub fn latest(self) -> LeaderContact {
        self.latest
    }

    pub fn leased(&mut self) {
        (self.latest, self.unanswered_since) = (LeaderContact::Present, None);
    }

    /// Notes that a heartbeat is sent, and returns what it reports.
    pub fn heartbeat(&mut self, now: Moment) -> LeaderContact {
        if now.since(*self.unanswered_since.get_or_insert(now)) >= LOST_AFTER {
            self.latest = LeaderContact::Lost;
        }
        self.latest
    }
}
