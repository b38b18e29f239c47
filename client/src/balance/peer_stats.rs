//! The caller's record of one peer: its open requests and its failures.

use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

/// When a failing peer is ejected, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ejection {
    /// The number of failures in a row that eject a peer.
    pub(super) failures: u32,
    /// The length of the first ejection. It doubles each time the peer fails again after its
    /// return.
    pub(super) first: Duration,
    /// The longest ejection.
    pub(super) longest: Duration,
}

/// The caller's record of one peer.
#[derive(Debug, Default)]
pub(super) struct PeerStats {
    in_flight: AtomicU32,
    state: Mutex<FailureState>,
}

#[derive(Debug, Default)]
struct FailureState {
    /// Failures since the last success.
    failures: u32,
    /// Ejections since the last success.
    ejections: u32,
    until: Option<Instant>,
}

impl PeerStats {
    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    pub(super) fn begin(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// The end of the ejection; None when the peer is not ejected.
    pub(super) fn ejected_until(&self, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        state.until.filter(|until| now < *until)
    }

    pub(super) fn succeeded(&self) {
        *self.state.lock() = FailureState::default();
    }

    /// Records a failure. A peer that has just returned is ejected again after a single failure.
    /// Failures during an ejection do not count, because those requests were sent before it.
    pub(super) fn failed(&self, now: Instant, ejection: &Ejection) {
        let mut state = self.state.lock();
        if state.until.is_some_and(|until| now < until) {
            return;
        }
        state.failures = state.failures.saturating_add(1);
        if state.ejections == 0 && state.failures < ejection.failures {
            return;
        }
        let doubled = 1_u32 << state.ejections.min(16);
        let pause = ejection.first.saturating_mul(doubled);
        state.until = Some(now + pause.min(ejection.longest));
        state.ejections = state.ejections.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_in_a_row_eject_for_longer_each_time_until_one_succeeds() {
        let ejection = Ejection {
            failures: 3,
            first: Duration::from_secs(1),
            longest: Duration::from_secs(5),
        };
        let stats = PeerStats::default();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        stats.failed(at(0), &ejection);
        stats.failed(at(0), &ejection);
        stats.succeeded();
        stats.failed(at(0), &ejection);
        stats.failed(at(0), &ejection);
        assert_eq!(stats.ejected_until(at(0)), None, "never three in a row");
        stats.failed(at(0), &ejection);
        assert_eq!(stats.ejected_until(at(0)), Some(at(1)));
        stats.failed(at(0), &ejection);
        assert_eq!(stats.ejected_until(at(0)), Some(at(1)), "sent before");
        assert_eq!(stats.ejected_until(at(1)), None);
        stats.failed(at(1), &ejection);
        assert_eq!(stats.ejected_until(at(1)), Some(at(3)), "one is enough");
        stats.failed(at(3), &ejection);
        assert_eq!(stats.ejected_until(at(3)), Some(at(7)));
        stats.failed(at(7), &ejection);
        assert_eq!(
            stats.ejected_until(at(7)),
            Some(at(12)),
            "no longer than that"
        );
        stats.succeeded();
        stats.failed(at(12), &ejection);
        assert_eq!(stats.ejected_until(at(12)), None, "reset");
    }
}
