//! Gives a connection a permanent slot once its caller is known.

use std::sync::{Arc, OnceLock};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One connection's claim to a permanent slot. Each request carries the pass of its connection.
///
/// The limiter checks no identity, so it cannot tell agents and servers from strangers. The handler of a request
/// knows the caller, and uses the pass.
#[derive(Clone)]
pub(crate) struct Pass(Arc<Claim>);

struct Claim {
    /// The free slots for known callers.
    places: Arc<Semaphore>,
    taken: OnceLock<OwnedSemaphorePermit>,
    calls: Arc<Semaphore>,
}

impl Pass {
    /// The pass of a new connection.
    pub(crate) fn new(places: Arc<Semaphore>) -> Pass {
        Pass(Arc::new(Claim {
            places,
            taken: OnceLock::new(),
            calls: Arc::new(Semaphore::new(tenure_proto::calls::CALLS_MAX)),
        }))
    }

    /// Lets the connection stay open as long as the caller wants. Returns false when all slots for known
    /// callers are taken.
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
