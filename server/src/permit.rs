//! The slots of a port's connections. A temporary slot ends soon. A connection gets a permanent
//! slot once its caller is known.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// How long a temporary slot lasts. That is long enough for an operator's command.
pub(crate) const TEMPORARY_LASTS: Duration = Duration::from_secs(10);

/// The temporary slots of one port. On a full port a new connection replaces the oldest one. So
/// silent anonymous clients cannot keep a client out.
pub(crate) struct TemporarySlots {
    most: usize,
    /// Oldest first. Dropping a sender ends its slot.
    taken: VecDeque<(Weak<Claim>, oneshot::Sender<()>)>,
}

impl TemporarySlots {
    pub(crate) fn new(most: usize) -> Self {
        let taken = VecDeque::new();
        Self { most, taken }
    }

    /// Gives a connection a slot. The receiver ends with the slot; the connection must close then,
    /// unless its permit [is kept](Permit::is_kept). Also returns whether an older connection lost
    /// its slot.
    pub(crate) fn take(&mut self, permit: &Permit) -> (oneshot::Receiver<()>, bool) {
        let (slot, ended) = oneshot::channel();
        self.taken.push_back((Arc::downgrade(&permit.0), slot));
        if self.taken.len() > self.most {
            self.taken.retain(|(claim, slot)| {
                !slot.is_closed()
                    && claim
                        .upgrade()
                        .is_some_and(|claim| !Permit(claim).is_kept())
            });
        }
        let is_full = self.taken.len() > self.most;
        if is_full {
            self.taken.pop_front();
        }
        (ended, is_full)
    }
}

/// One connection's claim to a permanent slot. Each request carries the permit of its connection.
///
/// The limiter checks no identity, so it cannot tell agents and servers from anonymous clients. The
/// handler of a request knows the caller, and uses the permit.
#[derive(Clone)]
pub(crate) struct Permit(Arc<Claim>);

struct Claim {
    /// The free slots for known callers.
    places: Arc<Semaphore>,
    taken: OnceLock<OwnedSemaphorePermit>,
    calls: Arc<Semaphore>,
}

impl Permit {
    /// The permit of a new connection.
    pub(crate) fn new(places: Arc<Semaphore>) -> Permit {
        Permit(Arc::new(Claim {
            places,
            taken: OnceLock::new(),
            calls: Arc::new(Semaphore::new(tenure_proto::calls::CALLS_MAX)),
        }))
    }

    /// Lets the connection stay open as long as the caller wants. Returns false when all slots for
    /// known callers are taken.
    pub(crate) fn keep(&self) -> bool {
        if self.is_kept() {
            return true;
        }
        let Ok(place) = self.0.places.clone().try_acquire_owned() else {
            return false;
        };
        // Another request of this connection may have taken a slot meanwhile. One is enough.
        let _second = self.0.taken.set(place);
        true
    }

    /// The free slots for calls on the connection's streams of calls.
    pub(crate) fn calls(&self) -> Arc<Semaphore> {
        self.0.calls.clone()
    }

    /// Whether the connection has a permanent slot.
    pub(crate) fn is_kept(&self) -> bool {
        self.0.taken.get().is_some()
    }
}
