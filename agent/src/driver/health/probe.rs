//! Sends test writes to a primary, and measures for how long no write has made progress. Each test
//! write waits for as many replicas as the policy demands.
//!
//! The probe has its own connection and its own task, so that a write that hangs delays nothing
//! else.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use tenure_core::failover::Writes;
use tenure_core::values::{Epoch, Millis, buckets};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::driver::net::ConnectionError;

/// The probe gives up a write that is not answered within this time, and opens another connection.
/// The stall continues.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(5);
/// A write is overdue after the probe's interval, but not before this time. Otherwise a short
/// interval would make each slow write look like a stall.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);
/// How long the agent trusts its last finding about why a write waits. The finding must expire,
/// because the agent cannot ask a store that hangs.
const SEEN_FOR: Duration = Duration::from_secs(2);

/// A write that is not confirmed within this time counts as failing in the status. It need not be a
/// stall.
pub const CONFIRMED_WITHIN: Duration = Duration::from_secs(1);

/// The result of the latest write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The store has confirmed the write.
    Written,
    /// The store refused the write, and refuses those of clients too. Another primary would do no
    /// better.
    Buffered(String),
    /// The store refused the probe itself. That shows nothing about the writes of clients.
    Untested(String),
    /// No write makes progress. The text says why.
    Stuck(String),
}

/// The reason why a write is not answered yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// A sentence for operators.
    pub why: String,
    /// How long this wait may last before it counts as a stall. With [`Duration::MAX`] it never
    /// counts.
    pub excused: Duration,
}

impl Wait {
    fn is_excused(&self) -> bool {
        !self.excused.is_zero()
    }
}

/// How one kind of store writes.
pub trait ProbeWriter: Send + 'static {
    /// What a write is called in remarks, such as "a commit".
    const WRITE: &'static str;

    /// A connection for writes.
    type Connection: Send;

    /// Connects.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, ConnectionError>> + Send;

    /// Writes once. Returns the connection if it can be used again.
    ///
    /// May take any time. May be cancelled; then the connection is dropped.
    fn write(
        &mut self,
        conn: Self::Connection,
        epoch: Epoch,
    ) -> impl Future<Output = (ProbeOutcome, Option<Self::Connection>)> + Send;

    /// Waits until the replicas that the policy demands have the write. Most stores do that before
    /// they answer it.
    fn confirm(
        &mut self,
        _conn: &mut Self::Connection,
    ) -> impl Future<Output = ProbeOutcome> + Send {
        async { ProbeOutcome::Written }
    }

    /// Connects, and writes once. Returns whether the write was confirmed. May take any time.
    fn write_once(mut self, epoch: Epoch) -> impl Future<Output = bool> + Send
    where
        Self: Sized,
    {
        async move {
            let Ok(conn) = self.connect().await else {
                return false;
            };
            let (ProbeOutcome::Written, Some(mut conn)) = self.write(conn, epoch).await else {
                return false;
            };
            let outcome = self.confirm(&mut conn).await;
            Self::close(conn).await;
            outcome == ProbeOutcome::Written
        }
    }

    /// Ends a connection in the way that the store expects.
    fn close(_conn: Self::Connection) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Whether the connection is still open, as far as is known without asking.
    fn is_open(conn: &Self::Connection) -> bool;

    /// The store's number of the connection, if it has one.
    fn number(conn: &Self::Connection) -> Option<u32>;
}

#[derive(Debug)]
struct Progress {
    /// When a write last made progress, or writing began.
    since: Instant,
    outcome: ProbeOutcome,
    /// What the latest write that ended has shown. Forgiving a stall does not change this.
    writes: Writes,
    /// When the current write was sent.
    sent: Option<Instant>,
    /// The connection of the current write.
    connection: Option<u32>,
    /// What the current write was last seen to wait for, and when.
    waits: Option<(Wait, Instant)>,
}

impl Progress {
    fn begin() -> Self {
        Self {
            since: Instant::now(),
            outcome: ProbeOutcome::Written,
            writes: Writes::Unknown,
            sent: None,
            connection: None,
            waits: None,
        }
    }

    fn end_write(&mut self, outcome: &ProbeOutcome) {
        (self.sent, self.connection, self.waits) = (None, None, None);
        if !matches!(outcome, ProbeOutcome::Stuck(_)) {
            self.since = Instant::now();
        }
    }

    fn note_wait(&mut self, wait: Wait) {
        // Without this, the whole time without replicas would count as a stall once a replica is
        // back.
        if wait.excused == Duration::MAX {
            self.since = Instant::now();
        }
        self.waits = Some((wait, Instant::now()));
    }

    /// The status for writes that are overdue after `time_limit`. `write` is the store's word for a
    /// write.
    fn status(&self, time_limit: Duration, write: &str) -> ProbeStatus {
        let waited = self.sent.map_or(Duration::ZERO, |sent| sent.elapsed());
        let overdue = waited > time_limit;
        let stalled = self.since.elapsed();
        let writes = if waited > CONFIRMED_WITHIN {
            Writes::Failing
        } else {
            self.writes
        };
        let status = |stalled, why: &str| ProbeStatus {
            writes,
            stalled: Millis::from(stalled),
            why: Some(why.to_owned()),
        };
        match (&self.outcome, &self.waits) {
            (_, Some((wait, seen))) if overdue && wait.excused == Duration::MAX => {
                let unseen = seen.elapsed();
                let stalled = if unseen < SEEN_FOR {
                    Duration::ZERO
                } else {
                    unseen
                };
                status(stalled, &wait.why)
            }
            (_, Some((wait, _))) if overdue && wait.is_excused() => {
                status(stalled.saturating_sub(wait.excused), &wait.why)
            }
            (ProbeOutcome::Stuck(why), _) => status(stalled, why),
            (
                ProbeOutcome::Written | ProbeOutcome::Buffered(_) | ProbeOutcome::Untested(_),
                Some((wait, _)),
            ) if overdue => status(stalled, &wait.why),
            (
                ProbeOutcome::Written | ProbeOutcome::Buffered(_) | ProbeOutcome::Untested(_),
                None,
            ) if overdue => status(stalled, &format!("{write} gets no reply")),
            (ProbeOutcome::Buffered(why) | ProbeOutcome::Untested(why), _) => {
                status(Duration::ZERO, why)
            }
            (ProbeOutcome::Written, _) => ProbeStatus {
                writes,
                ..ProbeStatus::default()
            },
        }
    }
}

/// The probe's result: whether writes are stalled, and why.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProbeStatus {
    /// What the latest write has shown.
    pub writes: Writes,
    /// How long no write has made progress.
    pub stalled: Millis,
    /// The reason for the stall, or why the store refuses the probe's writes.
    pub why: Option<String>,
}

/// The times of test writes, in seconds. Clones share their counts.
pub type ProbeTimes = Histogram;

/// The task that sends test writes. Dropping this value stops the task.
#[derive(Debug)]
pub struct Probe {
    writing: JoinHandle<()>,
    mode: watch::Sender<Option<Epoch>>,
    progress: Arc<Mutex<Progress>>,
    /// After this time a write is overdue.
    time_limit: Duration,
    write: &'static str,
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.writing.abort();
    }
}

impl Probe {
    /// A histogram for [`Self::start`].
    #[must_use]
    pub fn times() -> ProbeTimes {
        Histogram::new(buckets::fast().map(|bound| bound.as_secs_f64()))
    }

    /// Makes a probe that does not write yet. It records in `times` how long each write takes.
    pub fn start<W: ProbeWriter>(writer: W, every: Duration, times: ProbeTimes) -> Self {
        let (mode, wanted) = watch::channel(None);
        let progress = Arc::new(Mutex::new(Progress::begin()));
        let task = Task {
            writer,
            every,
            wanted,
            progress: Arc::clone(&progress),
            conn: None,
            times,
        };
        Self {
            writing: tokio::spawn(task.run()),
            mode,
            progress,
            time_limit: every.max(OVERDUE_AFTER),
            write: W::WRITE,
        }
    }

    /// Starts to write under this epoch, or stops with None.
    pub fn turn(&self, epoch: Option<Epoch>) {
        self.mode.send_if_modified(|mode| {
            if *mode == epoch {
                return false;
            }
            if mode.is_none() {
                self.reset();
                self.progress.lock().writes = Writes::Unknown;
            }
            *mode = epoch;
            true
        });
    }

    /// Whether the probe writes.
    pub fn is_on(&self) -> bool {
        self.mode.borrow().is_some()
    }

    /// Resets the stall timer. Call this when writes were held back on purpose, so that the pause
    /// does not count as a stall.
    pub fn reset(&self) {
        let mut progress = self.progress.lock();
        progress.since = Instant::now();
        progress.outcome = ProbeOutcome::Written;
        progress.sent = progress.sent.map(|_| Instant::now());
        progress.waits = None;
    }

    /// The connection whose write is overdue. The driver should look at what that write waits for.
    pub fn overdue(&self) -> Option<u32> {
        let progress = self.progress.lock();
        let waited = progress.sent.map_or(Duration::ZERO, |sent| sent.elapsed());
        progress.connection.filter(|_| waited > self.time_limit)
    }

    /// Whether the current write was seen to wait for replicas.
    pub fn waits_for_replicas(&self) -> bool {
        let waits = &self.progress.lock().waits;
        waits.as_ref().is_some_and(|(wait, _)| wait.is_excused())
    }

    /// Notes what the write on this connection waits for.
    pub fn waits_for(&self, connection: u32, wait: Wait) {
        let mut progress = self.progress.lock();
        if progress.connection == Some(connection) {
            progress.note_wait(wait);
        }
    }

    /// Whether writes are stalled now, for how long, and why.
    pub fn status(&self) -> ProbeStatus {
        if !self.is_on() {
            return ProbeStatus::default();
        }
        self.progress.lock().status(self.time_limit, self.write)
    }
}

struct Task<W: ProbeWriter> {
    writer: W,
    every: Duration,
    wanted: watch::Receiver<Option<Epoch>>,
    progress: Arc<Mutex<Progress>>,
    conn: Option<W::Connection>,
    times: Histogram,
}

impl<W: ProbeWriter> Task<W> {
    async fn run(mut self) {
        loop {
            let wanted = *self.wanted.borrow_and_update();
            let Some(epoch) = wanted else {
                self.conn = None;
                if self.wanted.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let began = Instant::now();
            let due = began + self.every;
            let mut wanted = self.wanted.clone();
            tokio::select! {
                () = self.write(epoch) => self.times.observe(began.elapsed().as_secs_f64()),
                changed = wanted.changed() => {
                    let mut progress = self.progress.lock();
                    progress.sent = None;
                    progress.connection = None;
                    if changed.is_err() {
                        return;
                    }
                    continue;
                }
            }
            sleep(due.saturating_duration_since(Instant::now())).await;
        }
    }

    /// Writes once. Cancelling this drops the connection.
    async fn write(&mut self, epoch: Epoch) {
        self.progress.lock().sent = Some(Instant::now());
        let conn = match self.conn.take().filter(W::is_open) {
            Some(conn) => Ok(conn),
            None => self.writer.connect().await,
        };
        let outcome = match conn {
            Ok(conn) => {
                self.progress.lock().connection = W::number(&conn);
                let writing = self.writer.write(conn, epoch);
                match patiently(writing, GIVEN_UP_AFTER, &self.progress).await {
                    Some((outcome, conn)) => {
                        self.conn = conn;
                        outcome
                    }
                    None => ProbeOutcome::Stuck(format!("{} gets no reply", W::WRITE)),
                }
            }
            // The store refused the probe, not the clients. Their writes may work.
            Err(error @ ConnectionError::Denied(_)) => {
                ProbeOutcome::Untested(format!("{} cannot be sent ({error})", W::WRITE))
            }
            Err(error) => ProbeOutcome::Stuck(format!("{} cannot be sent ({error})", W::WRITE)),
        };
        // Replicas that do not confirm are no fault of the primary. So that wait must not count as
        // a stall.
        self.progress.lock().end_write(&outcome);
        let outcome = match (outcome, &mut self.conn) {
            (ProbeOutcome::Written, Some(conn)) => self.writer.confirm(conn).await,
            (outcome, _) => outcome,
        };
        let mut progress = self.progress.lock();
        progress.writes = match outcome {
            ProbeOutcome::Written => Writes::Confirmed,
            ProbeOutcome::Buffered(_) | ProbeOutcome::Stuck(_) => Writes::Failing,
            ProbeOutcome::Untested(_) => Writes::Unknown,
        };
        progress.outcome = outcome;
    }
}

/// Waits for a write. None if the probe gives it up.
///
/// A write that waits for replicas is not given up. The store would keep its connection open until
/// a replica comes, and each further write would add one more.
async fn patiently<T>(
    writing: impl Future<Output = T>,
    after: Duration,
    progress: &Mutex<Progress>,
) -> Option<T> {
    tokio::pin!(writing);
    loop {
        if let Ok(written) = timeout(after, writing.as_mut()).await {
            return Some(written);
        }
        let excused =
            |(wait, seen): &(Wait, Instant)| wait.is_excused() && seen.elapsed() < SEEN_FOR;
        if !progress.lock().waits.as_ref().is_some_and(excused) {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(excused: Duration) -> (Wait, Instant) {
        let why = "it waits".to_owned();
        (Wait { why, excused }, Instant::now())
    }

    #[tokio::test]
    async fn a_write_is_given_up_unless_it_waits_for_replicas() {
        let after = Duration::from_millis(5);
        let progress = Mutex::new(Progress::begin());
        let never = || std::future::pending::<()>();
        assert_eq!(patiently(never(), after, &progress).await, None);
        progress.lock().waits = Some(waiting(Duration::MAX));
        let late = sleep(after * 4);
        assert_eq!(patiently(late, after, &progress).await, Some(()));
        let long_ago = Instant::now().checked_sub(SEEN_FOR).unwrap();
        progress.lock().waits = Some((waiting(Duration::MAX).0, long_ago));
        assert_eq!(patiently(never(), after, &progress).await, None);
    }

    #[test]
    fn time_without_replicas_is_no_stall_when_one_returns() {
        let mut progress = Progress::begin();
        progress.since -= Duration::from_secs(60);
        progress.sent = Some(progress.since);
        progress.note_wait(waiting(Duration::MAX).0);
        progress.note_wait(waiting(Duration::from_secs(30)).0);
        let status = progress.status(Duration::from_millis(250), "a write");
        assert_eq!(status.stalled, Millis(0));
    }

    #[test]
    fn an_excused_wait_counts_as_a_stall_only_after_its_limit() {
        let status = |excused, waited| {
            let began = Instant::now().checked_sub(Duration::from_secs(waited));
            let mut progress = Progress::begin();
            progress.since = began.unwrap();
            progress.sent = began;
            progress.waits = Some(waiting(excused));
            progress.status(Duration::from_millis(250), "a write")
        };
        assert_eq!(status(Duration::MAX, 30).stalled, Millis(0));
        assert_eq!(status(Duration::from_secs(10), 9).stalled, Millis(0));
        let long = status(Duration::from_secs(10), 13);
        assert!(
            long.stalled >= Millis(3_000) && long.why.is_some(),
            "{long:?}"
        );
        assert!(status(Duration::ZERO, 3).stalled >= Millis(3_000));
    }
}
