//! Which log entries the followers need that are receiving a snapshot.
//!
//! openraft purges the log during a transfer. A slow follower would then need the next snapshot as
//! soon as it has installed this one, and never catch up.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a hold outlasts its transfer. By then openraft is sending the entries that follow, and
/// keeps those itself.
const OUTLASTS: Duration = Duration::from_secs(5);

/// The hold of each follower, by its server id.
#[derive(Default)]
pub(crate) struct LogHolds(Mutex<BTreeMap<u64, Held>>);

struct Held {
    /// The last index that the snapshot covers.
    index: u64,
    /// None while the snapshot is on its way.
    ended: Option<Instant>,
}

/// Keeps the entries after a snapshot until shortly after it is dropped.
pub(super) struct Hold<'a> {
    all: &'a LogHolds,
    follower: u64,
}

impl LogHolds {
    pub(super) fn hold(&self, follower: u64, index: u64) -> Hold<'_> {
        self.0.lock().insert(follower, Held { index, ended: None });
        Hold {
            all: self,
            follower,
        }
    }

    /// The highest index up to which the log may be purged. None if no follower holds it.
    pub(crate) fn limit(&self) -> Option<u64> {
        let mut all = self.0.lock();
        all.retain(|_, held| held.ended.is_none_or(|at| at.elapsed() < OUTLASTS));
        all.values().map(|held| held.index).min()
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        if let Some(held) = self.all.0.lock().get_mut(&self.follower) {
            held.ended = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_log_is_kept_for_the_slowest_transfer_and_shortly_after() {
        let holds = LogHolds::default();
        let (slow, fast) = (holds.hold(2, 100), holds.hold(3, 900));
        tokio::time::advance(OUTLASTS * 100).await;
        assert_eq!(holds.limit(), Some(100));
        drop(slow);
        assert_eq!(holds.limit(), Some(100));
        tokio::time::advance(OUTLASTS).await;
        assert_eq!(holds.limit(), Some(900));
        drop(fast);
        tokio::time::advance(OUTLASTS).await;
        assert_eq!(holds.limit(), None);
    }
}
