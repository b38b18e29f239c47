//! Holds a primary's answers until its replicas have all that it had when it answered.
//!
//! This is output commit (Strom and Yemini, 1985), in batches as in Remus (Cully et al., 2008). One barrier is under way
//! at a time. It releases every answer that the proxy had read before it was sent. So the proxy parses nothing, and
//! reads are covered too: a deposed primary gets no barrier confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::routes::Routes;
use crate::driver::{Barrier, Unconfirmed};

/// The pause after a failed barrier doubles from the first to the second. A promotion takes about a millisecond.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(100)];

/// How long requests wait once a pause is announced. The pause begins sooner than that.
pub(super) const BEFORE_PAUSE: Duration = Duration::from_millis(250);

/// The output commit of one epoch of one primary. It closes for good when that epoch ends.
pub(super) struct OutputCommit {
    shared: Arc<Shared>,
    /// The number of the latest confirmed barrier. The sender is gone once the output commit has closed.
    confirmed: watch::Receiver<u64>,
    sending: JoinHandle<()>,
}

struct Shared {
    /// The number of the next barrier to be sent.
    next: AtomicU64,
    wanted: Notify,
    /// Why the latest barrier has failed.
    error: Mutex<Option<String>>,
    expects_pause: AtomicBool,
    /// How many answers have waited here.
    answers: AtomicU64,
}

impl Shared {
    async fn pass(&self, mut confirmed: watch::Receiver<u64>) -> Option<()> {
        let needed = self.next.load(SeqCst);
        self.wanted.notify_one();
        confirmed.wait_for(|it| *it >= needed).await.ok().map(drop)
    }
}

impl Drop for OutputCommit {
    fn drop(&mut self) {
        self.sending.abort();
    }
}

impl OutputCommit {
    /// `routes` says how many replicas must confirm each barrier.
    pub(super) fn new(
        barrier: impl Fn() -> Box<dyn Barrier>,
        routes: watch::Receiver<Routes>,
    ) -> Self {
        let shared = Arc::new(Shared {
            next: 1.into(),
            wanted: Notify::new(),
            error: Mutex::new(None),
            expects_pause: false.into(),
            answers: 0.into(),
        });
        let (publish, confirmed) = watch::channel(0);
        let barriers = send_barriers(barrier(), routes, shared.clone(), publish);
        let drains = drain_before_pauses(barrier(), shared.clone(), confirmed.clone());
        let sending = tokio::spawn(async {
            tokio::select! {
                () = barriers => {}
                () = drains => {}
            }
        });
        Self {
            shared,
            confirmed,
            sending,
        }
    }

    /// Waits for a barrier that is sent after this call. None if the output commit closes first.
    pub(super) async fn pass(&self) -> Option<()> {
        self.shared.answers.fetch_add(1, SeqCst);
        self.shared.pass(self.confirmed.clone()).await
    }

    /// Whether requests must wait for [`BEFORE_PAUSE`].
    pub(super) fn expects_pause(&self) -> bool {
        self.shared.expects_pause.load(SeqCst)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.confirmed.has_changed().is_err()
    }

    /// Why answers wait.
    pub(super) fn error(&self) -> String {
        let error = self.shared.error.lock().clone();
        error.unwrap_or_else(|| {
            "the primary has not reported that the latest writes are replicated".to_owned()
        })
    }
}

/// The answer to a command that runs just before a pause would get no barrier, and its client a reset. So the proxy first
/// stops the requests, and gets the last answers confirmed. No promise rests on this.
async fn drain_before_pauses(
    mut barrier: Box<dyn Barrier>,
    shared: Arc<Shared>,
    confirmed: watch::Receiver<u64>,
) {
    loop {
        let delays_pause = barrier.pause_announced().await;
        let until = Instant::now() + BEFORE_PAUSE;
        shared.expects_pause.store(true, SeqCst);
        // A large answer takes many barriers. Its next part is read only after a barrier, so one quiet barrier proves nothing.
        let drained = async {
            let mut quiet = 0;
            while quiet < 2 {
                let before = shared.answers.load(SeqCst);
                shared.pass(confirmed.clone()).await?;
                let is_quiet = before == shared.answers.load(SeqCst);
                quiet = if is_quiet { quiet + 1 } else { 0 };
            }
            Some(())
        };
        let _pause_comes_anyway = timeout_at(until, drained).await;
        drop(delays_pause);
        sleep_until(until).await;
        shared.expects_pause.store(false, SeqCst);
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
            let Some(needed) = routes.borrow().durability.clone() else {
                return;
            };
            let number = shared.next.fetch_add(1, SeqCst);
            match barrier.confirm(needed.acks, &needed.instances).await {
                Ok(()) => break number,
                Err(Unconfirmed::Ended) => return,
                Err(Unconfirmed::NotYet(why)) => *shared.error.lock() = Some(why),
            }
            sleep(pause).await;
            pause = most.min(pause * 2);
        };
        *shared.error.lock() = None;
        confirmed.send_replace(number);
    }
}
