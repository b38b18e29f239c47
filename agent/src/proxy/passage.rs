//! Decides which requests of one connection pass a closed gate. It knows only who has spoken when,
//! and what the database has said of the session.

use std::time::Duration;

use tokio::time::Instant;

/// A request without a reply counts as under way for this long, unless the database is seen to run
/// it. Some requests get no reply at all, such as the one that closes a prepared statement.
const UNDER_WAY_FOR: Duration = Duration::from_millis(100);
/// A request that follows a reply this closely may belong to the same piece of work. A pool's ping,
/// a login and MariaDB's `BEGIN` all leave a session that the database calls idle.
const PROMPTLY: Duration = Duration::from_millis(50);
/// How many such requests pass. A client without transactions or pauses would never come to rest.
const PROMPT_MAX: u8 = 12;

/// What the database has said of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listed {
    /// The list may be older than the proxy's latest report.
    Unknown,
    Idle,
    Running,
    /// Its transaction waits for the client.
    Waiting,
}

#[derive(Debug)]
pub(super) struct Passage {
    /// When a request was forwarded or a reply delivered last.
    active_at: Instant,
    turn: Turn,
    /// None while the gate is open.
    hold: Option<Hold>,
}

/// Who has the next word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    Client,
    Instance,
    /// It has a reply that the client lacks.
    Proxy,
}

#[derive(Debug, Default)]
struct Hold {
    /// Whether nothing was under way at the latest report, and nothing has passed since.
    is_still: bool,
    /// Whether the next request may pass.
    has_permit: bool,
    /// Whether the database was seen to run the latest request, so that a reply will come.
    is_reply_due: bool,
    transaction: Transaction,
    /// Of the request that is held back: whether it came promptly.
    request: Option<bool>,
    prompt_requests: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Transaction {
    #[default]
    NotSeen,
    Open,
    /// The connection is certainly between two transactions.
    Ended,
}

impl Passage {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            active_at: now,
            turn: Turn::Client,
            hold: None,
        }
    }

    /// The rest of a long request passes like its beginning.
    fn is_asking(&self, now: Instant) -> bool {
        self.turn == Turn::Instance && now - self.active_at < UNDER_WAY_FOR
    }

    pub(super) fn would_admit(&self, now: Instant) -> bool {
        self.hold.as_ref().is_none_or(|hold| hold.has_permit) || self.is_asking(now)
    }

    /// Whether the client's bytes may pass. If so, they count as forwarded.
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        let admits = self.would_admit(now);
        match &mut self.hold {
            Some(hold) if admits => {
                (hold.is_still, hold.has_permit, hold.request) = (false, false, None)
            }
            Some(hold) => hold.request = hold.request.or(Some(now - self.active_at < PROMPTLY)),
            None => {}
        }
        if admits {
            (self.turn, self.active_at) = (Turn::Instance, now);
        }
        admits
    }

    pub(super) fn replied(&mut self) {
        self.turn = Turn::Proxy;
        if let Some(hold) = &mut self.hold {
            hold.is_reply_due = false;
        }
    }

    pub(super) fn delivered(&mut self, now: impl FnOnce() -> Instant) {
        if self.turn == Turn::Proxy {
            (self.turn, self.active_at) = (Turn::Client, now());
        }
    }

    pub(super) fn open(&mut self) {
        self.hold = None;
    }

    /// Takes in one order. Returns whether the connection is at rest, and stays so.
    pub(super) fn obey(&mut self, listed: Listed, is_last: bool, now: Instant) -> bool {
        let is_under_way = self.turn == Turn::Proxy || self.is_asking(now);
        let hold = self.hold.get_or_insert_default();
        hold.is_reply_due |= listed == Listed::Running && self.turn == Turn::Instance;
        let is_settled = !is_under_way && !hold.is_reply_due;
        // Only then is the session still in the state that the list shows.
        let was_still = std::mem::replace(&mut hold.is_still, !is_under_way);
        if is_last {
            hold.has_permit = false;
            return is_settled;
        }
        match listed {
            Listed::Waiting if was_still => {
                (hold.transaction, hold.has_permit) = (Transaction::Open, true)
            }
            Listed::Idle if was_still => {
                let is_recent = now - self.active_at < PROMPTLY;
                return hold.rests_while_idle(is_recent) && is_settled;
            }
            Listed::Unknown | Listed::Idle | Listed::Running | Listed::Waiting => {}
        }
        false
    }
}

impl Hold {
    /// Lets a prompt request pass. False if one does, or may still come.
    fn rests_while_idle(&mut self, is_recent: bool) -> bool {
        if self.transaction == Transaction::Open {
            (self.transaction, self.has_permit) = (Transaction::Ended, false);
        }
        let may_go_on =
            self.transaction == Transaction::NotSeen && self.prompt_requests < PROMPT_MAX;
        if may_go_on && self.request == Some(true) && !self.has_permit {
            self.has_permit = true;
            self.prompt_requests += 1;
        }
        let may_come = may_go_on && self.request.is_none() && is_recent;
        !self.has_permit && !may_come
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Scene {
        passage: Passage,
        now: Instant,
    }

    impl Scene {
        /// A connection that has been idle for this long when the gate closes.
        fn after(millis: u64) -> Self {
            let now = Instant::now();
            let mut scene = Self {
                passage: Passage::new(now),
                now,
            };
            scene.wait(millis);
            assert!(!scene.hears(Listed::Unknown));
            scene
        }

        fn wait(&mut self, millis: u64) {
            self.now += Duration::from_millis(millis);
        }

        fn hears(&mut self, listed: Listed) -> bool {
            self.passage.obey(listed, false, self.now)
        }

        fn sends(&mut self) -> bool {
            self.passage.admit(self.now)
        }

        /// A request that waits for a list, and gets its reply.
        fn passes_when(&mut self, listed: Listed) {
            assert!(!self.sends());
            assert!(!self.hears(listed) && self.sends());
            self.passage.replied();
            self.passage.delivered(|| self.now);
            assert!(!self.hears(listed), "that list is from before the request");
        }
    }

    #[test]
    fn a_transaction_runs_to_its_end_and_no_other_begins() {
        let mut scene = Scene::after(1_000);
        scene.passes_when(Listed::Waiting);
        scene.passes_when(Listed::Waiting);
        assert!(!scene.sends());
        assert!(scene.hears(Listed::Idle) && !scene.sends());
    }

    #[test]
    fn work_that_has_just_begun_is_not_cut_where_the_database_calls_it_idle() {
        let mut scene = Scene::after(1);
        assert!(!scene.hears(Listed::Idle));
        scene.passes_when(Listed::Idle);
        scene.passes_when(Listed::Waiting);
        assert!(scene.hears(Listed::Idle));
    }

    #[test]
    fn a_client_without_pauses_comes_to_rest() {
        let mut scene = Scene::after(1);
        (0..PROMPT_MAX).for_each(|_| scene.passes_when(Listed::Idle));
        assert!(!scene.sends() && scene.hears(Listed::Idle) && !scene.sends());
    }

    #[test]
    fn a_slow_commit_is_awaited_until_its_client_has_the_reply() {
        let mut scene = Scene::after(1_000);
        assert!(!scene.hears(Listed::Waiting) && scene.sends());
        scene.wait(500);
        assert!(!scene.hears(Listed::Running) && !scene.hears(Listed::Idle));
        scene.passage.replied();
        assert!(!scene.hears(Listed::Idle));
        scene.passage.delivered(|| scene.now);
        assert!(!scene.hears(Listed::Idle) && scene.hears(Listed::Idle));
    }

    #[test]
    fn a_request_without_a_reply_holds_nothing_up() {
        let mut scene = Scene::after(1_000);
        assert!(!scene.hears(Listed::Waiting) && scene.sends());
        scene.wait(100);
        assert!(!scene.hears(Listed::Idle) && scene.hears(Listed::Idle) && !scene.sends());
    }

    #[test]
    fn no_commit_passes_once_the_time_is_over() {
        let mut scene = Scene::after(1_000);
        assert!(!scene.hears(Listed::Waiting));
        assert!(scene.passage.obey(Listed::Waiting, true, scene.now) && !scene.sends());
        scene.passage.open();
        assert!(scene.sends());
    }
}
