//! Finds out whether a replica without a link waits for a full resync, and whether resyncs fail
//! again and again.
//!
//! The leader leaves out a replica that does not link in time. But a primary may let a replica wait
//! longer: for `repl-diskless-sync-delay`, or until another replica has all data. Meanwhile the
//! replica looks as if its primary did not answer. So the replica's agent asks the primary.

use tenure_core::values::{Millis, Moment};

use super::is_due;
use crate::facts::info::{Replication, Upstream};
use crate::facts::status::Status;

/// How long the primary's confirmation of a wait stays valid. The agent asks about twice a second.
const COUNTS_FOR: Millis = Millis(3_000);
/// How long a replica may wait. It would wait forever for a primary that cannot save its data.
/// After this time the leader leaves the replica out, and lets it try again later.
const WAITS_MOST: Millis = Millis(60_000);

/// The latest wait for a full resync.
#[derive(Debug, Clone, Default)]
struct ResyncWait(Option<Wait>);

#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Moment,
    /// When the primary last confirmed that the replica waits.
    confirmed: Moment,
}

impl ResyncWait {
    /// Notes that the primary lets the replica wait. This is the same wait as before if the
    /// connection was broken only for a moment.
    fn goes_on(&mut self, now: Moment) {
        let same = self.0.filter(|wait| now.since(wait.confirmed) < COUNTS_FOR);
        self.0 = Some(Wait {
            since: same.map_or(now, |wait| wait.since),
            confirmed: now,
        });
    }

    fn is_on(&self, now: Moment) -> bool {
        let lasts = |wait: Wait| {
            now.since(wait.confirmed) < COUNTS_FOR && now.since(wait.since) < WAITS_MOST
        };
        self.0.is_some_and(lasts)
    }
}

/// How often the agent asks the primary whether the replica waits.
const ASK_EVERY: Millis = Millis(100);
/// This many full resyncs within [`REPEATS_WITHIN`] get a remark.
const REPEATS: usize = 3;
const REPEATS_WITHIN: Millis = Millis(600_000);
/// After that many without a link, the agent pauses this long before the next one, and twice as
/// long each further time.
const FIRST_PAUSE: Millis = Millis(1_000);
/// Writes may be waiting for this replica, so a repair must not go unnoticed for long.
const LONGEST_PAUSE: Millis = Millis(8_000);

/// The recent full resyncs of a replica.
#[derive(Debug, Clone, Default)]
pub(super) struct Resync {
    wait: ResyncWait,
    asked_at: Option<Moment>,
    /// When the latest ones began, and when one was last seen to run.
    began: Vec<Moment>,
    seen_at: Option<Moment>,
    is_running: bool,
    /// How many have begun since the link was last up.
    since_link: usize,
}

impl Resync {
    /// Notes that the replica was attached. It needs no question for now.
    pub(super) fn begin(&mut self, now: Moment) {
        self.asked_at = Some(now);
        self.is_running = false;
    }

    pub(super) fn note_link(&mut self) {
        self.since_link = 0;
    }

    /// Whether it is too early for another full resync.
    pub(super) fn is_paused(&self, now: Moment) -> bool {
        self.seen_at.is_some_and(|at| now.since(at) < self.pause())
    }

    fn pause(&self) -> Millis {
        if self.since_link < REPEATS {
            return Millis(0);
        }
        let doubled = |pause: Millis, _| pause.plus(pause).min(LONGEST_PAUSE);
        (REPEATS..self.since_link).fold(FIRST_PAUSE, doubled)
    }

    pub(super) fn is_question_due(&self, now: Moment) -> bool {
        is_due(self.asked_at, ASK_EVERY, now)
    }

    /// Notes what the primary says of the replica at the address `own`, if it has answered.
    pub(super) fn hear(&mut self, primary: Option<&Replication>, own: &(String, u16), now: Moment) {
        self.asked_at = Some(now);
        let mut attached = primary.iter().flat_map(|primary| &primary.attached);
        if attached.any(|replica| replica.waits() && replica.address() == *own) {
            self.wait.goes_on(now);
        }
    }

    /// Whether the instance waits until this primary begins a full resync.
    pub(super) fn waits_for(&self, upstream: &Upstream, now: Moment) -> bool {
        upstream.is_down() && self.wait.is_on(now)
    }

    /// Notes whether an observation shows a full resync, or the wait for one.
    pub(super) fn see(&mut self, own: &Status, now: Moment) {
        let upstream = own.replication.upstream.as_ref();
        if upstream.is_some_and(|upstream| upstream.syncing || self.waits_for(upstream, now)) {
            self.note_running(now);
        }
        self.began.retain(|at| now.since(*at) < REPEATS_WITHIN);
    }

    fn note_running(&mut self, now: Moment) {
        if !self.is_running {
            self.began.push(now);
            self.since_link += 1;
        }
        self.is_running = true;
        self.seen_at = Some(now);
    }

    /// A remark while full resyncs follow one another.
    pub(super) fn remark(&self, now: Moment) -> Option<String> {
        let is_recent = self
            .seen_at
            .is_some_and(|at| now.since(at) < self.pause().plus(COUNTS_FOR));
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
        let (mut resync, now) = (Resync::default(), Moment(0));
        for seconds in [0, 0, 1, 2, 4, 8, 8] {
            resync.begin(now);
            resync.note_running(now);
            resync.note_running(now);
            let free_after =
                (0..60).find(|seconds| !resync.is_paused(now.after(Millis(seconds * 1_000))));
            assert_eq!(free_after, Some(seconds));
        }
        resync.note_link();
        assert!(!resync.is_paused(now));
    }

    #[test]
    fn a_wait_with_short_breaks_ends_after_a_minute() {
        let mut waiting = ResyncWait::default();
        let began = Moment(0);
        assert!(!waiting.is_on(began));
        let mut now = began;
        while now < began.after(WAITS_MOST) {
            waiting.goes_on(now);
            assert!(waiting.is_on(now));
            now = now.after(Millis(COUNTS_FOR.0 / 2));
        }
        waiting.goes_on(now);
        assert!(!waiting.is_on(now));
        now = now.after(COUNTS_FOR);
        waiting.goes_on(now);
        assert!(waiting.is_on(now), "the leader lets it try again");
        assert!(
            !waiting.is_on(now.after(COUNTS_FOR)),
            "an unconfirmed wait expires"
        );
    }
}
