//! A group of running writers, and waits for their progress.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{RwLock, oneshot, watch};
use tokio::task::JoinSet;

use super::follower::Follower;
use super::moment::Moment;
use super::network::Host;
use super::trace::{Ack, Shared, Trace};
use super::writer::{Protocol, Writer};
use crate::Error;

/// Resting writers stay busy for this many attempts after a wait. So the fault that follows the
/// wait hits a full load.
const BUSY_AFTER: u64 = 100;

/// Running writers, each with one write in flight. Dropping the group ends them.
#[derive(Debug)]
pub struct Writers {
    /// Tells the writers the primary.
    pub follower: Follower,
    traces: Vec<(String, Shared)>,
    count: Arc<watch::Sender<u64>>,
    busy_for: Arc<AtomicU64>,
    in_flight: Arc<RwLock<()>>,
    tasks: JoinSet<()>,
    /// The thread of a pinned writer ends when the sender is dropped.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Writers {
    /// Starts one writer for each name. `pace` is the pause after an acknowledged write.
    pub fn start(
        protocol: impl Protocol,
        follower: Follower,
        names: impl IntoIterator<Item = impl Into<String>>,
        pace: Duration,
    ) -> Self {
        let mut writers = Self::empty(follower);
        for name in names {
            let writer = writers.add(protocol, name.into(), pace);
            writers.tasks.spawn(writer.run());
        }
        writers
    }

    /// Starts one writer that never leaves `address`. The writer runs on `host`, so a cut does not
    /// separate the two.
    pub fn pinned(
        protocol: impl Protocol,
        host: &Host,
        address: SocketAddr,
        name: String,
        pace: Duration,
    ) -> Self {
        let mut writers = Self::empty(Follower::fixed(address));
        let (writer, host) = (writers.add(protocol, name, pace), host.clone());
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            host.enter().expect("the thread enters the namespace");
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.expect("a runtime").block_on(async {
                tokio::select! {
                    () = writer.run() => {}
                    _dropped = stopped => {}
                }
            });
        });
        writers.thread = Some((stop, thread));
        writers
    }

    /// Lets the writers slow down to 40 writes a second, except during and just after
    /// [`Writers::acknowledged`]. Tests use this, because writers at full pace take a whole core.
    /// Benches do not.
    #[must_use]
    pub fn resting(self) -> Self {
        self.busy_for.store(0, Relaxed);
        self
    }

    fn empty(follower: Follower) -> Self {
        Self {
            follower,
            traces: Vec::new(),
            count: Arc::new(watch::Sender::new(0)),
            busy_for: Arc::new(AtomicU64::new(u64::MAX)),
            in_flight: Arc::default(),
            tasks: JoinSet::new(),
            thread: None,
        }
    }

    fn add<P: Protocol>(&mut self, protocol: P, name: String, pace: Duration) -> Writer<P> {
        let trace = Shared::new(self.count.clone());
        self.traces.push((name.clone(), trace.clone()));
        Writer {
            protocol,
            name,
            named: self.follower.named.clone(),
            suspect: self.follower.suspect.clone(),
            pace,
            busy_for: self.busy_for.clone(),
            in_flight: self.in_flight.clone(),
            trace,
            connection: None,
        }
    }

    /// The number of acknowledged writes so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        *self.count.borrow()
    }

    /// Subscribes to that number.
    #[must_use]
    pub fn counts(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    /// Waits for `more` acknowledged writes.
    pub async fn acknowledged(&self, more: u64, bound: Duration) -> Result<(), Error> {
        let wanted = self.count() + more;
        let what = format!("{more} acknowledged writes");
        let enough = || {
            self.busy_for.fetch_max(BUSY_AFTER, Relaxed);
            (self.count() >= wanted).then_some(())
        };
        self.until(what, bound, enough).await
    }

    /// Waits until a write is acknowledged later than `span` from now. Resting writers stay at
    /// rest.
    pub async fn outlast(&self, span: Duration, bound: Duration) -> Result<(), Error> {
        let end = Moment::now().plus(span);
        let late = || (Moment::now() > end).then(|| self.count());
        let what = format!("writes after {span:?}");
        let before = self.until(what.clone(), span + bound, late).await?;
        self.until(what, bound, || (self.count() > before).then_some(()))
            .await
    }

    /// Makes resting writers keep their full pace from now on.
    pub fn hurry(&self) {
        self.busy_for.store(u64::MAX, Relaxed);
    }

    /// Waits for the first acknowledgement after `since` that does not come from `old`.
    pub async fn moved(
        &self,
        old: SocketAddr,
        since: Moment,
        bound: Duration,
    ) -> Result<Ack, Error> {
        let first = || {
            let traces = self.traces.iter();
            let firsts = traces.filter_map(|(_, trace)| trace.first_elsewhere(since, old));
            firsts.min_by_key(|ack| ack.at)
        };
        self.until(format!("a successor of {old}"), bound, first)
            .await
    }

    /// Runs `check` after each acknowledgement, until it returns a value.
    async fn until<T>(
        &self,
        what: String,
        bound: Duration,
        check: impl Fn() -> Option<T>,
    ) -> Result<T, Error> {
        let mut count = self.count.subscribe();
        let found = tokio::time::timeout(bound, async {
            loop {
                if let Some(found) = check() {
                    return found;
                }
                count.changed().await.expect("the group owns the sender");
            }
        });
        found.await.map_err(|_elapsed| {
            let mut last = format!("{:?}", *self.follower.named.borrow());
            for (name, seen) in self.seen() {
                let latest = (seen.acks.last(), seen.refused.last(), seen.unknown.last());
                last += &format!("; {name}: last acknowledged, refused, unknown: {latest:?}");
            }
            Error::TooLate { what, bound, last }
        })
    }

    /// Each writer's name and trace so far.
    #[must_use]
    pub fn seen(&self) -> Vec<(String, Trace)> {
        let traces = self.traces.iter();
        traces
            .map(|(name, trace)| (name.clone(), trace.seen()))
            .collect()
    }

    /// Ends the writers once each write that was sent has its answer, or has reached the protocol's
    /// time limit.
    pub async fn drain(&mut self) {
        let _no_writes = self.in_flight.clone().write_owned().await;
        self.stop().await;
    }

    /// Ends the writers at once, so the store may still carry out a write afterwards. Returns each
    /// writer's name and trace.
    pub async fn stop(&mut self) -> Vec<(String, Trace)> {
        self.tasks.shutdown().await;
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            thread.join().expect("the pinned writer does not panic");
        }
        self.seen()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::sync::Semaphore;

    use super::super::trace::Outcome;
    use super::*;

    static SENT: Semaphore = Semaphore::const_new(0);
    static ANSWERS: Semaphore = Semaphore::const_new(0);

    /// A store that answers a write only when the test lets it.
    #[derive(Clone, Copy)]
    struct Held;

    impl Protocol for Held {
        type Connection = ();
        const PAUSES_AFTER_UNKNOWN: bool = false;

        async fn connect(_: SocketAddr) -> Option<()> {
            Some(())
        }

        async fn write(self, (): &mut (), _: &str, _: u64) -> Outcome {
            SENT.add_permits(1);
            ANSWERS.acquire().await.expect("it is open").forget();
            Outcome::Acknowledged
        }

        async fn missing(_: SocketAddr, _: &str, _: &[u64]) -> Result<BTreeSet<u64>, Error> {
            Ok(BTreeSet::new())
        }
    }

    #[tokio::test]
    async fn draining_waits_for_the_writes_in_flight_and_sends_no_more() {
        let follower = Follower::fixed(([127, 0, 0, 1], 1).into());
        let mut writers = Writers::start(Held, follower, ["w1", "w2"], Duration::ZERO);
        SENT.acquire_many(2).await.expect("it is open").forget();

        tokio::join!(biased; writers.drain(), async { ANSWERS.add_permits(10) });

        assert_eq!(writers.count(), 2);
        assert_eq!(SENT.available_permits(), 0);
    }
}
