//! Gives an election time to end before the next one begins.
//!
//! Candidate and voters sync their votes, and the winner syncs its first entry. On slow disks that
//! outlasts the election timeout. Without this pause, each election would be cut short by the next
//! one.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::LogReader;
use tokio::time::Instant;

/// An election needs about this many syncs in a row.
const SYNCS: u32 = 5;
/// The longest pause, and the time limit for an early vote.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The elections that this server has taken part in since it last had a leader.
pub(crate) struct Backoff {
    log: LogReader,
    timeout: Duration,
    latest: Mutex<Option<Election>>,
}

#[derive(Clone, Copy)]
struct Election {
    term: u64,
    voted_at: Instant,
    /// How many elections before this one have failed in a row.
    failed: u32,
}

impl Backoff {
    /// `timeout` is the longest election timeout.
    pub(crate) fn new(log: LogReader, timeout: Duration) -> Self {
        let latest = Mutex::default();
        Self {
            log,
            timeout,
            latest,
        }
    }

    /// Notes that this server has voted in a term, for itself or for another. It last heard a
    /// leader at `led_at`.
    pub(super) fn voted(&self, term: u64, led_at: Instant) {
        let (voted_at, mut latest) = (Instant::now(), self.latest.lock());
        let failed = match *latest {
            Some(before) if before.term == term => before.failed,
            Some(before)
                if led_at < before.voted_at && voted_at < before.voted_at + 2 * PAUSE_MAX =>
            {
                before.failed + 1
            }
            Some(_) | None => 0,
        };
        *latest = Some(Election {
            term,
            voted_at,
            failed,
        });
    }

    pub(super) fn has_voted_since(&self, then: Instant) -> bool {
        self.latest
            .lock()
            .is_some_and(|latest| then < latest.voted_at)
    }

    /// Whether the latest election may still succeed. This server then takes part in no pre-vote.
    ///
    /// The pause covers this server's own syncs. The others' disks may be slower, so it also
    /// doubles after each failure but the first. One failure is usual: it is a split vote. The
    /// doubling ends at eight timeouts, because elections also fail on a busy machine, where
    /// waiting does not help.
    pub(super) fn is_waiting(&self, led_at: Instant) -> bool {
        self.latest.lock().is_some_and(|latest| {
            let doubled = match latest.failed {
                failed @ 2.. if led_at < latest.voted_at => self.timeout * (1 << failed.min(4)) / 2,
                _ => Duration::ZERO,
            };
            latest.voted_at.elapsed() < doubled.max(self.log.sync_least() * SYNCS).min(PAUSE_MAX)
        })
    }
}
