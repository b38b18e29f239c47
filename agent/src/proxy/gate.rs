//! Holds a primary's answers until its replicas have all that it had when it answered.
//!
//! This is output commit (Strom and Yemini, 1985), in batches as in Remus (Cully et al., 2008). One barrier is under way
//! at a time. It releases every answer that the proxy had read before it was sent. So the proxy parses nothing, and
//! reads are covered too: a deposed primary gets no barrier confirmed.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;

use super::routes::Routes;
use crate::driver::{Barrier, Unconfirmed};
use crate::lock;

/// The pause after a failed barrier doubles from the first to the second. A promotion takes about a millisecond.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(100)];

/// The gate of one reign of one primary. It closes for good when that reign ends.
pub(super) struct Gate {
    shared: Arc<Shared>,
    /// The number of the latest confirmed barrier. The sender is gone once the gate has closed.
    confirmed: watch::Receiver<u64>,
    sending: JoinHandle<()>,
}

struct Shared {
    /// The number of the next barrier to be sent.
    next: AtomicU64,
    wanted: Notify,
    /// Why the latest barrier has failed.
    trouble: Mutex<Option<String>>,
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.sending.abort();
    }
}

impl Gate {
    /// `routes` says how many replicas must confirm each barrier.
    pub(super) fn new(barrier: Box<dyn Barrier>, routes: watch::Receiver<Routes>) -> Self {
        let shared = Arc::new(Shared {
            next: 1.into(),
            wanted: Notify::new(),
            trouble: Mutex::new(None),
        });
        let (publish, confirmed) = watch::channel(0);
        let sending = tokio::spawn(send_barriers(barrier, routes, shared.clone(), publish));
        Self {
            shared,
            confirmed,
            sending,
        }
    }

    /// Waits for a barrier that is sent after this call. None if the gate closes first.
    pub(super) async fn pass(&self) -> Option<()> {
        let needed = self.shared.next.load(SeqCst);
        self.shared.wanted.notify_one();
        let mut confirmed = self.confirmed.clone();
        confirmed.wait_for(|it| *it >= needed).await.ok().map(drop)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.confirmed.has_changed().is_err()
    }

    /// Why answers wait.
    pub(super) fn trouble(&self) -> String {
        let trouble = lock(&self.shared.trouble).clone();
        trouble.unwrap_or_else(|| "the primary has not confirmed a barrier".to_owned())
    }
}

async fn send_barriers(
    mut barrier: Box<dyn Barrier>,
    routes: watch::Receiver<Routes>,
    shared: Arc<Shared>,
    confirmed: watch::Sender<u64>,
) {
    let [least, most] = PAUSES;
    loop {
        shared.wanted.notified().await;
        // Without this, the first answer of a batch would get a barrier of its own.
        yield_now().await;
        let mut pause = least;
        let number = loop {
            let Some(acks) = routes.borrow().durability.as_ref().map(|it| it.acks) else {
                return;
            };
            let number = shared.next.fetch_add(1, SeqCst);
            match barrier.confirm(acks).await {
                Ok(()) => break number,
                Err(Unconfirmed::Ended) => return,
                Err(Unconfirmed::NotYet(why)) => *lock(&shared.trouble) = Some(why),
            }
            sleep(pause).await;
            pause = most.min(pause * 2);
        };
        *lock(&shared.trouble) = None;
        confirmed.send_replace(number);
    }
}
