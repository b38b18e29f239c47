//! Finds a server through which grants reach a member. A member may reach a server that does not
//! reach it, and if that server always relayed its heartbeats first, no grant would arrive.
//!
//! After a grant was lost, the leader therefore responds through a second server as well for 10 s.
//! If that does not help, it tries the other servers in turn within those 10 s.

use crate::failover::controller::times::DETOUR_FOR;
use crate::values::{Millis, Moment, ServerId};
use std::collections::BTreeSet;

/// The servers through which a member's grants have lately not arrived.
#[derive(Debug, Clone, Default)]
pub(crate) struct Detour {
    /// If only the latest were avoided, the leader could alternate between two servers and never
    /// try a third.
    avoided: BTreeSet<ServerId>,
    /// When the latest server was added.
    since: Option<Moment>,
}

impl Detour {
    pub fn avoids(&self, server: ServerId) -> bool {
        self.avoided.contains(&server)
    }

    /// Trusts all servers again once no grant has been lost for [`DETOUR_FOR`].
    pub fn expire(&mut self, now: Moment) {
        if self
            .since
            .is_some_and(|since| now.since(since) >= DETOUR_FOR)
        {
            *self = Self::default();
        }
    }

    /// Notes that the member has not confirmed the latest grant, which went through `via`.
    pub fn note_loss(&mut self, now: Moment, via: ServerId, round_trip: Millis) {
        // A grant that has just taken another way may still arrive.
        if self
            .since
            .is_some_and(|since| now.since(since) < round_trip)
        {
            return;
        }
        // No other server was left to try, so the search begins again.
        if self.avoids(via) {
            self.avoided.clear();
        }
        self.avoided.insert(via);
        self.since = Some(now);
    }
}
