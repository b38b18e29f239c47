//! Waits until the open transactions have ended, while the proxies let no new one begin.
//!
//! In each round the proxies report, the database lists its sessions, and the proxies hear that
//! list. A connection that has been still since its proxy's report is in the state that the list
//! shows, because only its client could change that. `proxy/passage.rs` has the proxy's half.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_client::pledge::GateOrder;
use tenure_client::store::StoreError;
use tenure_core::values::grammar::listed;
use tokio::time::{Instant, sleep};

use super::Gatekeeper;

/// How long one round waits for a proxy. The transactions of all others stand still meanwhile.
const REPORTED_WITHIN: Duration = Duration::from_millis(40);
/// The pause between two rounds, which keeps the lists from taking a whole core of the database.
const BETWEEN_ROUNDS: Duration = Duration::from_millis(1);
/// How long a statement that is running when the time is over may still take. It may be a commit.
const LAST_WITHIN: Duration = Duration::from_millis(150);
/// How many sessions a message names.
const NAMED_MAX: usize = 3;

/// A session of an application that runs a statement, or is in a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSession {
    /// The database's number for the session.
    pub id: u64,
    /// Something that differs between two transactions of the session.
    pub transaction: String,
    /// The client's port. None at a Unix socket.
    pub port: Option<u16>,
    /// What it waits for.
    pub state: SessionState,
    /// Its user and its host, as in `app@10.0.0.5`.
    pub client: String,
}

/// What an open session is doing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionState {
    /// It runs a statement with this first word. The rest may contain secrets.
    Running(String),
    /// It cannot go on before its client sends more.
    Waiting,
}

impl SessionState {
    /// The state of a session that runs a statement with this text, which may be cut off.
    #[must_use]
    pub fn running(statement: &str) -> Self {
        let mut rest = statement.trim_start();
        loop {
            let end = match rest.as_bytes() {
                [b'/', b'*', ..] => "*/",
                [b'-', b'-', ..] | [b'#', ..] => "\n",
                _ => break,
            };
            rest = rest
                .split_once(end)
                .map_or("", |(_, after)| after.trim_start());
        }
        let rest = rest.trim_start_matches(['(', ' ']).chars();
        let verb = rest.take_while(char::is_ascii_alphabetic).take(16);
        Self::Running(verb.collect::<String>().to_ascii_uppercase())
    }
}

/// Asks a database for its open sessions.
pub trait SessionList: Send {
    /// Lists them, without those of Tenure and of replication. Returns within a bounded time.
    ///
    /// # Errors
    /// The database cannot be asked. A retry is safe.
    fn open_sessions(
        &mut self,
    ) -> impl Future<Output = Result<Vec<OpenSession>, StoreError>> + Send;
}

/// When the wait for transactions ends. On a busy machine, short transactions need more than their
/// time, and to cancel the switchover does less harm than to break them off.
struct Deadline {
    ends: Instant,
    ends_at_latest: Instant,
    /// How long a sign of progress keeps the wait going.
    step: Duration,
    /// The sessions that were seen in a transaction, and whether they have left one since.
    has_left: BTreeMap<u64, bool>,
}

impl Deadline {
    fn new(within: Duration, now: Instant) -> Self {
        Self {
            ends: now + within,
            ends_at_latest: now + 2 * within,
            step: within / 2,
            has_left: BTreeMap::new(),
        }
    }

    /// Each session shows progress at most twice, so that a busy direct client prolongs nothing.
    fn note(&mut self, open: &BTreeSet<u64>, now: Instant) {
        let mut has_progress = false;
        for (id, has_left) in &mut self.has_left {
            has_progress |= !open.contains(id) && !std::mem::replace(has_left, true);
        }
        for id in open {
            has_progress |= !self.has_left.contains_key(id);
            self.has_left.entry(*id).or_insert(false);
        }
        if has_progress {
            self.ends = (now + self.step).clamp(self.ends, self.ends_at_latest);
        }
    }
}

/// Closes the gates `until` then. Returns the sessions that are still open after `within`, or twice
/// that if transactions keep ending.
pub(super) async fn drain(
    gatekeeper: &Gatekeeper,
    sessions: &mut impl SessionList,
    within: Duration,
    until: Instant,
) -> Result<Vec<OpenSession>, StoreError> {
    let (proxies, mut deadline) = (gatekeeper.proxies(), Deadline::new(within, Instant::now()));
    gatekeeper.announce(GateOrder::default(), BTreeSet::new(), until);
    // Nothing keeps a direct client from beginning another transaction, so only its first counts.
    let mut awaited: Option<BTreeSet<(u64, String)>> = None;
    let mut was_last = false;
    loop {
        let standing = gatekeeper.standing(&proxies, REPORTED_WITHIN).await;
        let open = sessions.open_sessions().await?;
        let now = open.iter().map(|one| (one.id, one.transaction.clone()));
        let now = BTreeSet::from_iter(now);
        let awaited = awaited.get_or_insert_with(|| now.clone());
        awaited.retain(|transaction| now.contains(transaction));
        if was_last && (standing.is_quiet || Instant::now() >= deadline.ends + LAST_WITHIN) {
            return Ok(open);
        }
        if standing.is_quiet && awaited.is_empty() {
            return Ok(Vec::new());
        }
        if !was_last {
            deadline.note(&open.iter().map(|one| one.id).collect(), Instant::now());
            was_last = Instant::now() >= deadline.ends;
        }
        let ports = |is_waiting: bool| {
            let alike = open
                .iter()
                .filter(|one| (one.state == SessionState::Waiting) == is_waiting);
            alike.filter_map(|one| one.port).collect()
        };
        let order = GateOrder {
            running: ports(false),
            waiting: ports(true),
            is_last: was_last,
            ..GateOrder::default()
        };
        gatekeeper.announce(order, standing.current, until);
        sleep(BETWEEN_ROUNDS).await;
    }
}

/// Names the sessions for an operator. None without any.
pub(super) fn named(sessions: &[OpenSession]) -> Option<String> {
    let name = |session: &OpenSession| {
        let doing = match &session.state {
            SessionState::Running(verb) if verb.is_empty() => "running".to_owned(),
            SessionState::Running(verb) => format!("running {verb}"),
            SessionState::Waiting => "idle in a transaction".to_owned(),
        };
        format!("session {} of {} ({doing})", session.id, session.client)
    };
    let mut names = Vec::from_iter(sessions.iter().take(NAMED_MAX).map(name));
    let more = sessions.len() - names.len();
    names.extend((more > 0).then(|| format!("{more} more")));
    (!names.is_empty()).then(|| listed(&names).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_goes_on_while_transactions_end_but_not_for_ever() {
        let began = Instant::now();
        let at = |millis| began + Duration::from_millis(millis);
        let mut deadline = Deadline::new(Duration::from_millis(400), began);
        let table: [(&[u64], u64, u64); 6] = [
            (&[1, 2, 3], 0, 400),
            (&[1, 2, 3], 390, 400),
            (&[1, 2], 395, 595),
            (&[1, 2, 3], 500, 595),
            (&[1, 2], 590, 595),
            (&[1], 700, 800),
        ];
        for (open, now, ends) in table {
            deadline.note(&open.iter().copied().collect(), at(now));
            assert_eq!(deadline.ends, at(ends), "at {now}");
        }
    }

    #[test]
    fn only_the_first_word_of_a_statement_is_kept() {
        for (statement, verb) in [
            ("alter table t add secret", "ALTER"),
            (" /* trace */ -- why\n (SELECT 'secret')", "SELECT"),
            ("/* cut off", ""),
            ("é", ""),
        ] {
            let state = SessionState::running(statement);
            assert_eq!(state, SessionState::Running(verb.to_owned()));
        }
    }
}
