//! Decides which servers get a heartbeat.
//!
//! Usually all do. But the heartbeats of 10,000 peers would keep the followers as busy as the
//! leader. So a peer whose interval is above 1 s sends them to the leader alone, for as long as the
//! leader answers each one. All servers still receive one heartbeat a minute.

use std::time::Duration;
use tenure_core::failover::{Grant, Heartbeat};
use tenure_core::values::{Millis, ServerId};
use tokio::time::Instant;

/// A heartbeat interval counts as long above this limit. The leader of a large deployment asks for
/// long intervals.
const USUAL_INTERVAL: Millis = Millis(1_000);
/// A follower ends a silent session after three minutes. So all servers get a heartbeat this often.
const TO_ALL_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Route {
    /// The number of the latest heartbeat.
    sent: u64,
    /// The leader, if it has answered that heartbeat directly and has asked for a long interval.
    leader: Option<ServerId>,
    to_all_at: Option<Instant>,
}

impl Route {
    /// Notes a grant that came in the session with the server `via`.
    pub(super) fn granted(&mut self, via: ServerId, grant: &Grant) {
        let is_direct = grant.server == via && grant.answers == self.sent;
        let is_enough = is_direct && grant.lease > Millis(0) && grant.heartbeat > USUAL_INTERVAL;
        self.leader = is_enough.then_some(via);
    }

    /// Notes that the session with a server has ended.
    pub(super) fn lost(&mut self, server: ServerId) {
        self.leader.take_if(|leader| *leader == server);
    }

    /// The only server that gets this heartbeat. None if all servers get it.
    pub(super) fn only(&mut self, beat: &Heartbeat, now: Instant) -> Option<ServerId> {
        self.sent = beat.sequence;
        // Every server needs the free space of a storage node.
        let is_plain = beat.is_of_peers()
            && beat
                .statuses
                .iter()
                .all(|status| status.storage_node.is_none());
        let is_known = self.to_all_at.is_some_and(|at| now < at + TO_ALL_EVERY);
        let only = self.leader.take().filter(|_| is_plain && is_known);
        if only.is_none() {
            self.to_all_at = Some(now);
        }
        only
    }
}
