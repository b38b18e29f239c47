//! Measures how long a member takes to confirm a grant.

use crate::failover::Grant;
use crate::values::{Millis, Moment};

#[derive(Debug, Clone, Copy)]
struct SentGrant {
    /// The term and the number.
    id: (u64, u64),
    at: Moment,
}

/// The round trip of one member's grants.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RoundTrip {
    /// The first grant with a lease since the last confirmation.
    awaited: Option<SentGrant>,
    /// How long the latest confirmation took, from the moment when the leader made the grant.
    latest: Millis,
}

impl RoundTrip {
    pub fn granted(&mut self, now: Moment, grant: &Grant) {
        self.awaited.get_or_insert(SentGrant {
            id: (grant.high_water_mark.term, grant.number),
            at: now,
        });
    }

    /// Records the latest grant that the member has confirmed.
    pub fn heard(&mut self, now: Moment, grant: (u64, u64)) {
        if let Some(sent) = self.awaited.take_if(|awaited| grant >= awaited.id) {
            self.latest = now.since(sent.at);
        }
    }

    /// How long the member now takes to confirm a grant. This includes the wait for its next
    /// heartbeat.
    pub fn at(&self, now: Moment) -> Millis {
        let waited = self.awaited.map(|sent| now.since(sent.at));
        self.latest.max(waited.unwrap_or_default())
    }
}
