//! A log that never blocks. The program shares stderr, and can fill a pipe that nobody reads. The keeper must go on then.

use std::io::{self, Write};
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::time::Duration;

/// Further lines are dropped while this many wait.
const LINES_MAX: usize = 256;
/// How long the exit waits for the last lines.
const WRITTEN_WITHIN: Duration = Duration::from_millis(200);

/// Passes each write to a thread.
#[derive(Clone)]
pub struct Log(SyncSender<Box<dyn FnOnce() + Send>>);

impl Log {
    pub fn start() -> io::Result<Self> {
        let (log, writes) = sync_channel::<Box<dyn FnOnce() + Send>>(LINES_MAX);
        std::thread::Builder::new().spawn(move || writes.into_iter().for_each(|write| write()))?;
        Ok(Self(log))
    }

    /// Makes a last write after the lines so far, and waits a moment for it.
    pub fn end_with(&self, write: impl FnOnce() + Send + 'static) {
        let (waiter, written) = channel::<()>();
        drop(self.0.try_send(Box::new(|| {
            write();
            drop(waiter);
        })));
        let _either_way = written.recv_timeout(WRITTEN_WITHIN);
    }
}

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let own = line.to_vec();
        drop(
            self.0
                .try_send(Box::new(move || drop(io::stderr().write_all(&own)))),
        );
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
