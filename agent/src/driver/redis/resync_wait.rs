//! Finds out whether a replica without a link waits for a full resync.
//!
//! The leader leaves out a replica that does not link in time. But a primary may let a replica wait longer:
//! for `repl-diskless-sync-delay`, or until another replica has all data. Meanwhile the replica looks as if
//! its primary did not answer. So the replica's agent asks the primary.

use std::time::Duration;

use tenure_core::Endpoint;
use tokio::time::Instant;

use super::Redis;
use super::connection::host_and_port;
use super::info::Upstream;

/// How long the primary's confirmation of a wait stays valid. The agent asks about twice a second.
const COUNTS_FOR: Duration = Duration::from_secs(3);
/// How long a replica may wait. It would wait forever for a primary that cannot save its data. After this
/// time the leader leaves the replica out, and lets it try again later.
const WAITS_MOST: Duration = Duration::from_secs(60);

/// The latest wait for a full resync.
#[derive(Debug, Default)]
pub(super) struct ResyncWait(Option<Wait>);

#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Instant,
    /// When the primary last confirmed that the replica waits.
    confirmed: Instant,
}

impl ResyncWait {
    /// Notes that the primary lets the replica wait. This is the same wait as before if the connection was
    /// broken only for a moment.
    fn goes_on(&mut self, now: Instant) {
        let same = self.0.filter(|it| now - it.confirmed < COUNTS_FOR);
        self.0 = Some(Wait {
            since: same.map_or(now, |it| it.since),
            confirmed: now,
        });
    }

    fn is_on(&self, now: Instant) -> bool {
        let lasts = |it: Wait| now - it.confirmed < COUNTS_FOR && now - it.since < WAITS_MOST;
        self.0.is_some_and(lasts)
    }
}

impl Redis {
    /// Asks the primary whether it lets this instance wait for a full resync.
    pub(super) async fn ask_whether_it_waits(&mut self, primary: &Endpoint) {
        // Without an answer the instance does not count as waiting. The next call asks again.
        let Ok(theirs) = self.ask_once(primary).await else {
            return;
        };
        let own = host_and_port(&self.announced);
        let mut attached = theirs.replication.attached.iter();
        if attached.any(|it| it.waits && it.address() == own) {
            self.waiting.goes_on(Instant::now());
        }
    }

    /// Whether the instance waits until this primary begins a full resync.
    pub(super) fn waits_for(&self, upstream: &Upstream) -> bool {
        upstream.is_down() && self.waiting.is_on(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_with_short_breaks_ends_after_a_minute() {
        let mut waiting = ResyncWait::default();
        let began = Instant::now();
        assert!(!waiting.is_on(began));
        let mut now = began;
        while now < began + WAITS_MOST {
            waiting.goes_on(now);
            assert!(waiting.is_on(now));
            now += COUNTS_FOR / 2;
        }
        waiting.goes_on(now);
        assert!(!waiting.is_on(now));
        now += COUNTS_FOR;
        waiting.goes_on(now);
        assert!(waiting.is_on(now), "the leader lets it try again");
        assert!(
            !waiting.is_on(now + COUNTS_FOR),
            "an unconfirmed wait expires"
        );
    }
}
