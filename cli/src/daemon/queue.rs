//! A log that never blocks.
//!
//! A write to stderr blocks when stderr is a full pipe that nobody reads. An agent must still fence
//! its primary then, `tenure run` must still stop its program, and a leader must still fail over.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, channel, sync_channel};
use std::time::{Duration, Instant};
use tenure_core::values::grammar::counted;

/// Further lines are dropped while this many wait.
const LINES_MAX: usize = 4_096;
/// How long the exit waits for the last lines.
const WRITTEN_WITHIN: Duration = Duration::from_millis(200);

/// The pause between two attempts to put the last write into a full queue.
const RETRY_AFTER: Duration = Duration::from_millis(5);

type Job = Box<dyn FnOnce() + Send>;

/// Passes each write to a thread, which writes it to stderr.
#[derive(Clone)]
pub struct LogQueue {
    jobs: SyncSender<Job>,
    /// How many lines were dropped since the log last said so.
    dropped: Arc<AtomicU64>,
}

impl LogQueue {
    pub fn start() -> io::Result<Self> {
        let (jobs, waiting) = sync_channel(LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&dropped);
        std::thread::Builder::new().spawn(move || work(&waiting, &counter))?;
        Ok(Self { jobs, dropped })
    }

    /// Makes a last write after the lines so far, and waits a moment for it.
    pub fn end_with(&self, write: impl FnOnce() + Send + 'static) {
        let (waiter, written) = channel::<()>();
        let mut job: Job = Box::new(|| {
            write();
            drop(waiter);
        });
        // The channel has no send with a timeout, and a plain send would wait for ever while stderr
        // is not read.
        let deadline = Instant::now() + WRITTEN_WITHIN;
        while let Err(TrySendError::Full(returned)) = self.jobs.try_send(job) {
            if Instant::now() >= deadline {
                return;
            }
            job = returned;
            std::thread::sleep(RETRY_AFTER);
        }
        let _either_way = written.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    }

    /// Makes a panic wait for the lines so far. A release build aborts on a panic, so no destructor
    /// would do that.
    pub fn drain_on_panic(&self) {
        let queue = self.clone();
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            queue.end_with(|| {});
            report(panic);
        }));
    }
}

fn work(waiting: &Receiver<Job>, dropped: &AtomicU64) {
    while let Ok(first) = waiting.recv() {
        first();
        for job in waiting.try_iter() {
            job();
        }
        // The queue is empty now, so it has room for the warning.
        let count = dropped.swap(0, Relaxed);
        if count > 0 {
            let lines = counted(count, "log line");
            tracing::warn!("dropped {lines}, because stderr was not read fast enough");
        }
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let own = line.to_vec();
        let job = Box::new(move || drop(io::stderr().write_all(&own)));
        if self.jobs.try_send(job).is_err() {
            self.dropped.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_does_not_wait_for_ever_for_a_full_queue() {
        let (jobs, waiting) = sync_channel::<Job>(1);
        let mut queue = LogQueue {
            jobs,
            dropped: Arc::default(),
        };
        queue.write_all(b"fills the queue").unwrap();
        queue.end_with(|| unreachable!("nobody works on the queue"));
        assert_eq!(waiting.try_iter().count(), 1);
    }
}
