//! How old the state of a watch is.

use crate::clock;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tenure_core::values::Moment;

/// The age that a server has given for its state, and when its message was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReportedAge {
    age: Duration,
    /// By the clock of leases, because the state also ages while this machine sleeps.
    at: Moment,
}

impl ReportedAge {
    pub(super) fn new(age_ms: u64) -> Self {
        Self {
            age: Duration::from_millis(age_ms),
            at: clock::now(),
        }
    }

    fn by(self, now: Moment) -> Duration {
        let since = Duration::from_micros(now.0.saturating_sub(self.at.0));
        self.age.saturating_add(since)
    }
}

/// The lowest age that any server has vouched for. All clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Freshness(Arc<Mutex<Option<ReportedAge>>>);

impl Freshness {
    pub(super) fn note(&self, reported: ReportedAge) {
        let (mut best, now) = (self.0.lock(), clock::now());
        if best.is_none_or(|best| reported.by(now) < best.by(now)) {
            *best = Some(reported);
        }
    }

    pub(crate) fn age(&self) -> Duration {
        self.0
            .lock()
            .map_or(Duration::MAX, |age| age.by(clock::now()))
    }
}
