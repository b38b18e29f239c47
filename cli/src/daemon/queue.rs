//! A log that never blocks.
//!
//! A write to stderr blocks when stderr is a full pipe that nobody reads. An agent must still fence its primary then, and
//! `tenure run` must still stop its program.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::Duration;
use tenure_core::wording::counted;

/// Further lines are dropped while this many wait.
const LINES_MAX: usize = 4_096;
/// How long the exit waits for the last lines.
const WRITTEN_WITHIN: Duration = Duration::from_millis(200);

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
        drop(self.jobs.try_send(Box::new(|| {
            write();
            drop(waiter);
        })));
        let _either_way = written.recv_timeout(WRITTEN_WITHIN);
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
