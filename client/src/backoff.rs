//! The pauses between retries.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use fastrand::Rng;
use parking_lot::Mutex;

const FIRST: Duration = Duration::from_millis(4);
const LONGEST: Duration = Duration::from_millis(24);
const LONGEST_IN_CROWD: Duration = Duration::from_secs(1);

/// Pauses with jitter. During an election, a client with many open calls could flood the servers
/// with retries. So the pauses grow with the number of calls that pause at the same time. The first
/// call that finds the leader wakes the others.
pub(crate) struct Backoff {
    random: Mutex<Rng>,
    pausing: AtomicUsize,
}

/// Counts a call as pausing until this value is dropped.
pub(crate) struct Pausing<'a>(&'a AtomicUsize);

impl Drop for Pausing<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Backoff {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Mutex::new(Rng::with_seed(seed)),
            pausing: AtomicUsize::new(0),
        }
    }

    pub(crate) fn begin(&self) -> Pausing<'_> {
        self.pausing.fetch_add(1, Ordering::Relaxed);
        Pausing(&self.pausing)
    }

    /// The length of the next pause. `pauses` is the number of earlier pauses of this call.
    ///
    /// With many paused calls, the longest pause grows. The shortest pause stays that of a single
    /// call.
    pub(crate) fn pause(&self, pauses: u32) -> Duration {
        let alone = FIRST.saturating_mul(1 << pauses.min(8)).min(LONGEST);
        let crowd = u32::try_from(self.pausing.load(Ordering::Relaxed) / 8).unwrap_or(u32::MAX);
        let longest = alone
            .saturating_mul(crowd.saturating_add(1))
            .min(LONGEST_IN_CROWD);
        let certain = alone / 2;
        let chance = u64::try_from((longest - certain).as_micros()).unwrap_or(u64::MAX - 1);
        certain + Duration::from_micros(self.number() % (chance + 1))
    }

    /// A short pause, for a call that already knows the leader.
    pub(crate) fn short(&self) -> Duration {
        Duration::from_micros(self.number() % 1_000)
    }

    /// A random time between half of `pause` and all of it. Clients that lost the same server then
    /// do not all retry at the same moment.
    pub(crate) fn jittered(&self, pause: Duration) -> Duration {
        let certain = pause / 2;
        let chance = u64::try_from((pause - certain).as_micros()).unwrap_or(u64::MAX - 1);
        certain + Duration::from_micros(self.number() % (chance + 1))
    }

    /// A random number, which is good enough for jitter but not for a secret.
    pub(crate) fn number(&self) -> u64 {
        self.random.lock().u64(..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_stay_within_their_bounds() {
        let backoff = Backoff::new(7);
        for pauses in 0..40 {
            let longest = FIRST.saturating_mul(1 << pauses.min(8)).min(LONGEST);
            let pause = backoff.pause(pauses);
            assert!(pause >= longest / 2 && pause <= longest, "{pause:?}");
        }
        let crowd: Vec<_> = (0..80).map(|_| backoff.begin()).collect();
        let pauses: Vec<Duration> = (0..1_000).map(|_| backoff.pause(9)).collect();
        assert!(pauses.iter().any(|pause| *pause > LONGEST * 8));
        assert!(pauses.iter().any(|pause| *pause < LONGEST));
        drop(crowd);
        assert!(backoff.pause(9) <= LONGEST);
    }
}
