//! The members' sessions with this server, and the grants that wait for them. Only the latest grant
//! waits for a slow session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::values::Member;
use tenure_core::values::limits::NODES_MAX;
use tenure_proto::refusal::{because, status};
use tenure_proto::v1::{self, refusal::Reason};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};

/// After this long without a heartbeat another process may speak for a member: three heartbeats at
/// the usual slow interval. A process that exits closes its connection, so its successor need not
/// wait.
const SILENT: Duration = Duration::from_secs(3);

/// Why a session was not opened.
pub(crate) enum NotOpened {
    /// The server has as many sessions as there may be nodes.
    Full,
    /// Another process speaks for the member. It was heard this long ago.
    Duplicate(Duration),
}

/// Why this server ended a session. None when the member ended it.
type Ending = Option<Status>;

/// What waits to be sent to a session.
#[derive(Default)]
struct Waiting {
    grant: Option<v1::Grant>,
    ended: Option<Ending>,
}

/// What a session's stream sends next.
pub(crate) enum Next {
    Grant(v1::Grant),
    Refused(Status),
    Ended,
}

/// One member's session.
pub(crate) struct SessionHandle {
    pub(crate) member: Member,
    /// An id that the member's agent has chosen. Its heartbeats carry it.
    pub(crate) session: u64,
    /// When the member was last heard, and the gap before that.
    heard: Mutex<(Instant, Duration)>,
    /// The number of the latest heartbeat that went to this server's controller; 0 before the
    /// first.
    passed_on: AtomicU64,
    waiting: watch::Sender<Waiting>,
}

impl SessionHandle {
    /// Notes that the member was heard.
    /// Returns the time since the member was heard before.
    pub(crate) fn hear(&self) -> Duration {
        let now = Instant::now();
        let mut heard = self.heard.lock();
        *heard = (now, now - heard.0);
        heard.1
    }

    /// How long ago the member was heard. None when another process may take its place.
    fn is_heard(&self) -> Option<Duration> {
        let (at, gap) = *self.heard.lock();
        let ago = at.elapsed();
        let ended = self.waiting.borrow().ended.is_some();
        // Peers of a large deployment send heartbeats less often. So the limit grows with the
        // member's last gap.
        (!ended && ago < SILENT.max(3 * gap)).then_some(ago)
    }

    /// Ends the session. Only the first call counts.
    pub(crate) fn end(&self, ending: Ending) {
        self.waiting.send_modify(|waiting| {
            waiting.ended.get_or_insert(ending);
        });
    }

    /// Returns when the session has ended.
    pub(crate) async fn ended(&self) {
        let mut waiting = self.waiting.subscribe();
        // The wait cannot fail, because the sender lives as long as `self`.
        let _ended = waiting.wait_for(|waiting| waiting.ended.is_some()).await;
    }

    /// Waits for the next grant, or for the end.
    pub(crate) async fn next(&self) -> Next {
        let something = |waiting: &Waiting| waiting.ended.is_some() || waiting.grant.is_some();
        let mut changes = self.waiting.subscribe();
        // The result holds the lock on `waiting`, so drop it at once. The wait cannot fail: `self`
        // owns the sender.
        drop(changes.wait_for(something).await);
        let mut next = Next::Ended;
        self.waiting.send_if_modified(|waiting| {
            next = match (waiting.ended.clone(), waiting.grant.take()) {
                (Some(Some(status)), _) => Next::Refused(status),
                (Some(None), _) | (None, None) => Next::Ended,
                (None, Some(grant)) => Next::Grant(grant),
            };
            false
        });
        next
    }
}

/// The sessions of one server.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<Member, Arc<SessionHandle>>>);

impl Sessions {
    /// Opens a session. An earlier session of the same member ends, and the member gets the reason.
    ///
    /// While the member's own process is heard, another process is refused. Otherwise a forger, or
    /// an agent with a copied state directory, could take a healthy primary down.
    ///
    /// After a restart this server knows no session, and the first process gets the place. In an
    /// open cluster, that process may be an anonymous client. In a secure cluster, the process
    /// needs the node's key.
    ///
    /// # Errors
    /// [`Full`](NotOpened::Full) or [`Duplicate`](NotOpened::Duplicate).
    pub(crate) fn open(
        &self,
        member: Member,
        session: u64,
    ) -> Result<Arc<SessionHandle>, NotOpened> {
        let mut handles = self.0.lock();
        let known = handles.get(&member);
        if let Some(other) = known.filter(|known| known.session != session)
            && let Some(ago) = other.is_heard()
        {
            return Err(NotOpened::Duplicate(ago));
        }
        if handles.len() >= NODES_MAX && known.is_none() {
            return Err(NotOpened::Full);
        }
        let handle = Arc::new(SessionHandle {
            member,
            session,
            heard: Mutex::new((Instant::now(), Duration::ZERO)),
            passed_on: AtomicU64::new(0),
            waiting: watch::Sender::default(),
        });
        if let Some(earlier) = handles.insert(member, handle.clone()) {
            earlier.end(Some(replaced()));
        }
        Ok(handle)
    }

    /// Forgets a session. Returns false when another connection has replaced it.
    pub(crate) fn close(&self, handle: &Arc<SessionHandle>) -> bool {
        let mut handles = self.0.lock();
        let known = handles.get(&handle.member);
        let is_latest = known.is_some_and(|known| Arc::ptr_eq(known, handle));
        if is_latest {
            handles.remove(&handle.member);
        }
        is_latest
    }

    /// The number of sessions.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Whether a node is heard in a session. One that a partition has ended may be open for
    /// minutes.
    pub(crate) fn has(&self, node: tenure_core::values::NodeId) -> bool {
        let first = Member {
            node,
            incarnation: tenure_core::values::Incarnation(0),
        };
        let all = self.0.lock();
        let mut own = all
            .range(first..)
            .take_while(|(member, _)| member.node == node);
        own.any(|(_, handle)| handle.is_heard().is_some())
    }

    /// Notes that a heartbeat of a session went to this server's controller.
    pub(super) fn passed_on(&self, member: Member, session: u64, sequence: u64) {
        if let Some(handle) = self
            .0
            .lock()
            .get(&member)
            .filter(|handle| handle.session == session)
        {
            handle.passed_on.store(sequence, Ordering::Release);
        }
    }

    /// Whether this heartbeat, or a later one of its session, went to this server's controller.
    pub(crate) fn has_passed_on(&self, member: Member, session: u64, sequence: u64) -> bool {
        self.0.lock().get(&member).is_some_and(|handle| {
            handle.session == session
                && (1..=handle.passed_on.load(Ordering::Acquire)).contains(&sequence)
        })
    }

    /// Sends a grant to the member's session. Replaces a grant that still waits.
    pub(crate) fn grant(&self, member: Member, grant: v1::Grant) {
        let handle = self.0.lock().get(&member).cloned();
        if let Some(handle) = handle {
            handle
                .waiting
                .send_modify(|waiting| waiting.grant = Some(grant));
        }
    }
}

fn replaced() -> Status {
    let why = "a newer session of the same node has replaced this one";
    status(Code::Aborted, because(Reason::Unspecified, why))
}
