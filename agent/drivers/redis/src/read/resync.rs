//! Finds out whether a replica without a link waits for a full resync, and whether resyncs fail
//! again and again.
//!
//! The leader leaves out a replica that does not link in time. But a primary may let a replica wait
//! longer: for `repl-diskless-sync-delay`, or until another replica has all data. Meanwhile the
//! replica looks as if its primary did not answer. So the replica's agent asks the primary.

use std::time::Duration;

use tenure_agent::driver::health::Every;
use tokio::time::Instant;

use crate::facts::info::{Replication, Upstream};

/// How long the primary's confirmation of a wait stays valid. The agent asks about twice a second.
const COUNTS_FOR: Duration = Duration::from_secs(3);
/// How long a replica may wait. It would wait forever for a primary that cannot save its data.
/// After this time the leader leaves the replica out, and lets it try again later.
const WAITS_MOST: Duration = Duration::from_secs(60);

/// The latest wait for a full resync.
#[derive(Debug, Default)]
struct ResyncWait(Option<Wait>);

#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Instant,
    /// When the primary last confirmed that the replica waits.
    confirmed: Instant,
}

impl ResyncWait {
    /// Notes that the primary lets the replica wait. This is the same wait as before if the
    /// connection was broken only for a moment.
    fn goes_on(&mut self, now: Instant) {
        let same = self.0.filter(|wait| now - wait.confirmed < COUNTS_FOR);
        self.0 = Some(Wait {
            since: same.map_or(now, |wait| wait.since),
            confirmed: now,
        });
    }

    fn is_on(&self, now: Instant) -> bool {
        let lasts = |wait: Wait| now - wait.confirmed < COUNTS_FOR && now - wait.since < WAITS_MOST;
        self.0.is_some_and(lasts)
    }
}

/// How often the agent asks the primary whether the replica waits.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// This many full resyncs within [`REPEATS_WITHIN`] get a remark.
const REPEATS: usize = 3;
const REPEATS_WITHIN: Duration = Duration::from_secs(600);
/// After that many without a link, the agent pauses this long before the next one, and twice as
/// long each further time.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Writes may be waiting for this replica, so a repair must not go unnoticed for long.
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// The recent full resyncs of a replica.
#[derive(Debug, Default)]
pub(crate) struct Resync {
    wait: ResyncWait,
    question: Every,
    /// When the latest ones began, and when one was last seen to run.
    began: Vec<Instant>,
    seen_at: Option<Instant>,
    is_running: bool,
    /// How many have begun since the link was last up.
    since_link: usize,
}

impl Resync {
    /// Notes that the replica was attached. It needs no question for now.
    pub(crate) fn begin(&mut self) {
        self.question.is_due(Duration::ZERO);
        self.is_running = false;
    }

    pub(crate) fn note_link(&mut self) {
        self.since_link = 0;
    }

    /// Whether it is too early for another full resync.
    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        self.seen_at.is_some_and(|at| now - at < self.pause())
    }

    fn pause(&self) -> Duration {
        if self.since_link < REPEATS {
            return Duration::ZERO;
        }
        (REPEATS..self.since_link).fold(FIRST_PAUSE, |pause, _| (pause * 2).min(LONGEST_PAUSE))
    }

    pub(crate) fn is_question_due(&mut self) -> bool {
        self.question.is_due(ASK_EVERY)
    }

    /// Notes what the primary says of the replica at the address `own`.
    pub(crate) fn hear(&mut self, primary: &Replication, own: &(String, u16)) {
        if primary
            .attached
            .iter()
            .any(|replica| replica.waits() && replica.address() == *own)
        {
            self.wait.goes_on(Instant::now());
        }
    }

    /// Whether the instance waits until this primary begins a full resync.
    pub(crate) fn waits_for(&self, upstream: &Upstream) -> bool {
        upstream.is_down() && self.wait.is_on(Instant::now())
    }

    /// Notes whether a full resync runs. Returns a remark while they follow one another.
    pub(crate) fn see(&mut self, is_running: bool) -> Option<String> {
        let now = Instant::now();
        if is_running {
            if !self.is_running {
                self.began.push(now);
                self.since_link += 1;
            }
            self.is_running = true;
            self.seen_at = Some(now);
        }
        self.began.retain(|at| now - *at < REPEATS_WITHIN);
        let is_recent = self
            .seen_at
            .is_some_and(|at| now - at < self.pause() + COUNTS_FOR);
        (is_recent && self.began.len() >= REPEATS).then(|| {
            format!(
                "this replica has begun {} full resynchronizations in a row. Often its disk is full, or the primary's \
                 client-output-buffer-limit for replicas is too low; see the Redis logs of both",
                self.began.len()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_between_failed_resyncs_grows_until_the_link_is_up() {
        let mut resync = Resync::default();
        for seconds in [0, 0, 1, 2, 4, 8, 8] {
            resync.begin();
            resync.see(true);
            resync.see(true);
            let seen_at = resync.seen_at.unwrap();
            let free_after =
                (0..60).find(|seconds| !resync.is_paused(seen_at + Duration::from_secs(*seconds)));
            assert_eq!(free_after, Some(seconds));
        }
        resync.note_link();
        assert!(!resync.is_paused(Instant::now()));
    }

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
