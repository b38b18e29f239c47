//! Sends each line of the log to the file of the process that wrote it.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::LazyLock;

use tracing::dispatcher::{self, DefaultGuard, Dispatch};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

thread_local! {
    static CURRENT: RefCell<Option<Rc<File>>> = const { RefCell::new(None) };
}

/// While only one subscriber exists, `tracing` asks the calling thread's default whether a line is
/// wanted, and remembers the answer for all threads. A test with real time would thus silence the
/// simulations beside it, so a second subscriber is kept alive.
static SUBSCRIBERS: LazyLock<[Dispatch; 2]> = LazyLock::new(|| {
    let second = Dispatch::new(tracing_subscriber::registry().with(LevelFilter::OFF));
    let levels = Targets::new()
        .with_default(LevelFilter::INFO)
        .with_target("openraft", LevelFilter::WARN);
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_writer(|| Writer);
    let routed = Dispatch::new(tracing_subscriber::registry().with(levels).with(lines));
    [routed, second]
});

/// Logs this thread's events at the program's default levels, until the guard is dropped.
pub(crate) fn begin() -> DefaultGuard {
    dispatcher::set_default(&SUBSCRIBERS[0])
}

/// Runs `work` with its lines going to `file`. Without a file they go to the test's output, which
/// is shown if the test fails.
pub(crate) fn to<T>(file: Option<Rc<File>>, work: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(file);
    let result = work();
    CURRENT.set(outer);
    result
}

struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match CURRENT.with_borrow(Clone::clone) {
            Some(file) => file.as_ref().write_all(line)?,
            None => eprint!("{}", String::from_utf8_lossy(line)),
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
