//! Holds a primary's answers until its replicas have all that it had when it answered.
//!
//! This is output commit (Strom and Yemini, 1985), in batches as in Remus (Cully et al., 2008). One
//! barrier is under way at a time. It releases every answer that the proxy had read before it was
//! sent. So the proxy need not understand the answers, and reads are covered too: a deposed primary
//! gets no barrier confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::routes::{Durability, Routes};
use crate::driver::health::Every;
use crate::driver::{Barrier, PortSet, PrimaryId, Sessions, Unconfirmed};

/// The pause after a failed barrier doubles from the first to the second. A promotion takes about a
/// millisecond.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(100)];
/// How long the proxy waits for its own last answers once a pause is announced. The agent waits a
/// little longer.
const STOPPED_WITHIN: Duration = Duration::from_millis(250);
/// An announced pause begins sooner than this.
const BEFORE_PAUSE: Duration = Duration::from_millis(500);
/// For how long a confirmed barrier admits new connections. After that the primary may have hung,
/// and a request that waits in the proxy is better off than one in doubt.
const ADMITS_FOR: Duration = Duration::from_millis(20);
const SHOW_PORTS_EVERY: Duration = Duration::from_secs(1);
/// The primary's agent looks every few seconds, and must see short connections too.
const PORTS_SHOWN_FOR: Duration = Duration::from_secs(15);

/// The output commit of one primary. It ends for good when that primary may have lost data.
pub(super) struct OutputCommit {
    shared: Arc<Shared>,
    pub(super) new_session: Sessions,
    /// Whether its barriers use a login that an agent has lent.
    pub(super) is_borrowed: bool,
    tasks: [JoinHandle<()>; 2],
}

/// The number of the first barrier that covers an answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticket(u64);

/// What the connections must know of their primary. It changes rarely.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Condition {
    /// From the announcement of a switchover until that is cancelled.
    pub(super) is_switching: bool,
    pub(super) barriers: BarrierState,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum BarrierState {
    #[default]
    Working,
    Failing,
    /// No barrier has been confirmed for the proxy's `wait`. Another primary may take writes by
    /// now, and this one would not tell the clients that cache values.
    Overdue,
    /// The instance has not acted as a primary for the proxy's `wait`. The proxy may be cut off
    /// from the servers, and so never hear of a successor.
    GivenUp,
    Ended,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    wanted: Notify,
    condition: watch::Sender<Condition>,
}

#[derive(Default)]
struct State {
    /// The numbers of the latest barriers that were asked for, sent and confirmed.
    wanted: u64,
    sent: u64,
    confirmed: u64,
    /// When the latest barrier was confirmed. None if it has failed.
    confirmed_at: Option<Instant>,
    /// The process that has confirmed them.
    primary: PrimaryId,
    waiting: Vec<Waker>,
    /// Why the latest barrier has failed.
    error: Option<Unconfirmed>,
    /// How many answers have waited here.
    answers: u64,
    /// How many connections wait for an answer that comes at once.
    busy: usize,
    /// The connections whose blocked requests the primary is to answer before its pause.
    recalled: BTreeSet<SocketAddr>,
    /// By the bit of a [`PortSet`].
    ports: BTreeMap<u16, PortUse>,
}

#[derive(Default)]
struct PortUse {
    open: usize,
    closed_at: Option<Instant>,
}

impl Shared {
    fn ticket(&self, state: &mut State) -> Ticket {
        if state.wanted <= state.sent {
            state.wanted = state.sent + 1;
            self.wanted.notify_one();
        }
        Ticket(state.wanted)
    }

    fn poll_confirmed(&self, ticket: Ticket, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.confirmed >= ticket.0 {
            return Poll::Ready(());
        }
        state.waiting.push(context.waker().clone());
        Poll::Pending
    }

    /// Waits for a barrier that is sent after this call.
    async fn pass(&self) {
        let ticket = self.ticket(&mut self.state.lock());
        std::future::poll_fn(|context| self.poll_confirmed(ticket, context)).await;
    }

    /// A large answer takes many barriers. Its next part is read only after a barrier, so one quiet
    /// barrier proves nothing.
    async fn until_quiet(&self) {
        let mut quiet = 0;
        while quiet < 2 {
            let before = self.state.lock().answers;
            self.pass().await;
            let state = self.state.lock();
            let is_quiet = state.answers == before && state.busy == 0;
            quiet = if is_quiet { quiet + 1 } else { 0 };
        }
    }

    fn ports(&self) -> PortSet {
        let mut ports = PortSet::default();
        for (port, used) in &self.state.lock().ports {
            if used.open > 0
                || used
                    .closed_at
                    .is_some_and(|at| at.elapsed() < PORTS_SHOWN_FOR)
            {
                ports.insert(*port);
            }
        }
        ports
    }

    /// A failure wakes those who wait too. Otherwise the wakers of clients that have gone would
    /// pile up.
    fn note(&self, result: Result<(), Unconfirmed>, barriers: BarrierState) {
        let waiting = {
            let mut state = self.state.lock();
            if result.is_ok() {
                state.confirmed = state.sent;
            }
            state.confirmed_at = result.is_ok().then(Instant::now);
            state.error = result.err();
            std::mem::take(&mut state.waiting)
        };
        self.condition.send_if_modified(|condition| {
            std::mem::replace(&mut condition.barriers, barriers) != barriers
        });
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl Drop for OutputCommit {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl OutputCommit {
    /// `routes` says which replicas can confirm a barrier. `borrowed` takes its place once it asks
    /// for none. `give_up_after` is the time until [`BarrierState::Overdue`] and
    /// [`BarrierState::GivenUp`].
    pub(super) fn new(
        barrier: impl Fn() -> Box<dyn Barrier>,
        routes: watch::Receiver<Routes>,
        borrowed: Option<Durability>,
        give_up_after: Duration,
    ) -> Self {
        let (shared, sender) = (Arc::<Shared>::default(), barrier());
        let is_borrowed = borrowed.is_some();
        let needed = move || {
            let routes = routes.borrow();
            let borrowed = borrowed.as_ref().filter(|_| !routes.is_final);
            routes.durability.as_ref().or(borrowed).cloned()
        };
        Self {
            new_session: sender.sessions(),
            is_borrowed,
            tasks: [
                tokio::spawn(send_barriers(sender, needed, shared.clone(), give_up_after)),
                tokio::spawn(drain_before_pauses(barrier(), shared.clone())),
            ],
            shared,
        }
    }

    /// Whether a barrier has just been confirmed, and no switchover is announced. Under load a new
    /// connection then needs no barrier of its own.
    pub(super) fn is_ready(&self) -> bool {
        let confirmed_at = self.shared.state.lock().confirmed_at;
        confirmed_at.is_some_and(|at| at.elapsed() < ADMITS_FOR)
            && !self.shared.condition.borrow().is_switching
    }

    /// The process behind the barriers, once one is confirmed.
    pub(super) fn primary(&self) -> PrimaryId {
        self.shared.state.lock().primary
    }

    /// Has a barrier sent, for which nobody waits.
    pub(super) fn ask(&self) {
        self.shared.ticket(&mut self.shared.state.lock());
    }

    /// Waits for a barrier that is sent after this call, and after any switchover. None if the
    /// output commit ends first.
    pub(super) async fn pass(&self) -> Option<()> {
        let mut switching = self.condition();
        let passing = async {
            drop(
                switching
                    .wait_for(|condition| !condition.is_switching)
                    .await,
            );
            self.shared.pass().await;
        };
        tokio::select! {
            () = passing => Some(()),
            () = self.ended() => None,
        }
    }

    /// Waits until no barrier can be confirmed any more.
    pub(super) async fn ended(&self) {
        let mut condition = self.condition();
        let has_ended = |condition: &Condition| condition.barriers == BarrierState::Ended;
        drop(condition.wait_for(has_ended).await);
    }

    pub(super) fn condition(&self) -> watch::Receiver<Condition> {
        self.shared.condition.subscribe()
    }

    /// Why answers wait.
    pub(super) fn error(&self) -> Unconfirmed {
        let error = self.shared.state.lock().error.clone();
        error.unwrap_or_else(|| {
            Unconfirmed::Silent(
                "the primary has not reported that the latest writes are replicated".to_owned(),
            )
        })
    }

    /// Adds the connection with this source address.
    pub(super) fn enter(self: Arc<Self>, address: SocketAddr) -> Participant {
        let port = address.port() % PortSet::BITS;
        self.shared.state.lock().ports.entry(port).or_default().open += 1;
        Participant {
            commit: self,
            address,
            is_busy: false,
            is_recalled: false,
        }
    }
}

/// One connection's part in an output commit.
pub(super) struct Participant {
    pub(super) commit: Arc<OutputCommit>,
    address: SocketAddr,
    is_busy: bool,
    is_recalled: bool,
}

impl Participant {
    /// Asks for a barrier for an answer that has been read.
    pub(super) fn ticket(&self) -> Ticket {
        let mut state = self.commit.shared.state.lock();
        state.answers += 1;
        self.commit.shared.ticket(&mut state)
    }

    pub(super) fn poll_confirmed(&self, ticket: Ticket, context: &Context<'_>) -> Poll<()> {
        self.commit.shared.poll_confirmed(ticket, context)
    }

    /// Whether the next answer may be one that the proxy has asked for, and the client has not.
    pub(super) fn is_recalled(&self) -> bool {
        self.is_recalled
    }

    pub(super) fn set_recalled(&mut self, is_recalled: bool) {
        if std::mem::replace(&mut self.is_recalled, is_recalled) != is_recalled {
            let recalled = &mut self.commit.shared.state.lock().recalled;
            if is_recalled {
                recalled.insert(self.address);
            } else {
                recalled.remove(&self.address);
            }
        }
    }

    /// A switchover waits while a connection is busy.
    pub(super) fn set_busy(&mut self, is_busy: bool) {
        if std::mem::replace(&mut self.is_busy, is_busy) != is_busy {
            let mut state = self.commit.shared.state.lock();
            state.busy = if is_busy {
                state.busy + 1
            } else {
                state.busy - 1
            };
        }
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        self.set_busy(false);
        self.set_recalled(false);
        let port = self.address.port() % PortSet::BITS;
        if let Some(used) = self.commit.shared.state.lock().ports.get_mut(&port) {
            used.open -= 1;
            used.closed_at = Some(Instant::now());
        }
    }
}

/// The answer to a command that runs just before a pause would get no barrier. So the proxy first
/// stops the requests, and gets the last answers confirmed. Durability does not rest on this.
async fn drain_before_pauses(mut barrier: Box<dyn Barrier>, shared: Arc<Shared>) {
    loop {
        let mut announcement = barrier.pause_announced().await;
        let began = Instant::now();
        shared
            .condition
            .send_modify(|condition| condition.is_switching = true);
        let _others_need_not_wait = timeout_at(began + STOPPED_WITHIN, shared.until_quiet()).await;
        let drained = async {
            // A request without an answer is never repeated, so its connection would be reset.
            let recalled = shared.state.lock().recalled.clone();
            if !recalled.is_empty() {
                barrier.recall(recalled).await;
            }
            announcement.all_have_stopped().await;
            shared.until_quiet().await;
        };
        let _pause_comes_anyway = timeout_at(began + BEFORE_PAUSE, drained).await;
        drop(announcement);
        sleep_until(began + BEFORE_PAUSE).await;
        // A barrier that has waited in the pause may be confirmed after the fence. Only the next
        // shows a cancellation.
        shared.pass().await;
        shared.pass().await;
        shared
            .condition
            .send_modify(|condition| condition.is_switching = false);
    }
}

async fn send_barriers(
    mut barrier: Box<dyn Barrier>,
    needed: impl Fn() -> Option<Durability>,
    shared: Arc<Shared>,
    give_up_after: Duration,
) {
    let [least, most] = PAUSES;
    let mut showing = Every::default();
    loop {
        shared.wanted.notified().await;
        // Without this, the first answer of a batch would get a barrier of its own.
        yield_now().await;
        let (began, mut pause, mut refused_since) = (Instant::now(), least, None);
        while shared.state.lock().is_due() {
            if showing.is_due(SHOW_PORTS_EVERY) {
                barrier.show_ports(shared.ports());
            }
            shared.state.lock().sent += 1;
            barrier.expect_pause(shared.condition.borrow().is_switching);
            let result = match needed() {
                Some(needed) => barrier.confirm(&needed.instances).await,
                None => Err(Unconfirmed::Ended),
            };
            refused_since = matches!(
                result,
                Err(Unconfirmed::Refused(_) | Unconfirmed::LoginDenied(_))
            )
            .then(|| refused_since.unwrap_or_else(Instant::now));
            match result {
                Ok(()) => {
                    shared.state.lock().primary = barrier.primary();
                    shared.note(result, BarrierState::Working);
                    break;
                }
                Err(Unconfirmed::Ended) => return shared.note(result, BarrierState::Ended),
                Err(_) if refused_since.is_some_and(|since| since.elapsed() >= give_up_after) => {
                    shared.note(result, BarrierState::GivenUp);
                }
                Err(_) if began.elapsed() >= give_up_after => {
                    shared.note(result, BarrierState::Overdue);
                }
                Err(_) => shared.note(result, BarrierState::Failing),
            }
            sleep(pause).await;
            pause = most.min(pause * 2);
        }
    }
}

impl State {
    fn is_due(&self) -> bool {
        self.confirmed < self.wanted
    }
}
