//! What all writers share: the counts of their outcomes, the promises that they saw broken, and the
//! signal to stop.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_client::Error;

/// The pause between two writes of one writer, so that the writers take turns.
const PAUSE: Duration = Duration::from_millis(4);

/// The outcomes of all writes.
#[derive(Debug, Default)]
pub struct Counts {
    /// Writes that were acknowledged.
    pub acknowledged: AtomicU64,
    /// Writes with an unknown outcome.
    pub unknown: AtomicU64,
    /// Requests retried with the same id.
    pub retries: AtomicU64,
    /// Writes that were refused: nothing happened.
    pub refused: AtomicU64,
}

/// The state that all writers share.
#[derive(Debug)]
pub struct Shared {
    /// The start of the run.
    pub origin: Instant,
    /// The number of writes with each outcome.
    pub counts: Counts,
    /// Set when the writers must stop.
    pub stop: AtomicBool,
    pub(super) violations: Mutex<Vec<String>>,
}

impl Shared {
    /// Whether the writers should continue.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Records a broken promise.
    pub fn violated(&self, what: String) {
        self.violations.lock().push(what);
    }

    /// The promises that were broken so far.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.violations.lock().clone()
    }

    /// Counts the outcome of a write. Returns true if the outcome is unknown.
    pub fn count<T>(&self, ended: &Result<T, Error>) -> bool {
        let counts = &self.counts;
        let (counter, unknown) = match ended {
            Ok(_) => (&counts.acknowledged, false),
            Err(error) if error.may_have_happened() => (&counts.unknown, true),
            Err(_) => (&counts.refused, false),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        unknown
    }

    /// Pauses, so that other writers get a turn.
    pub async fn pause(&self) {
        tokio::time::sleep(PAUSE).await;
    }
}
