//! Logs a repeated warning or error once, and then only how often it was repeated.
//!
//! The filter sits between the formatter and stderr, and compares whole lines without their
//! timestamps. So two lines count as the same only if they come from the same place in the code,
//! and a reader could not tell them apart. The report of the repeats is the same line again with a
//! count, so a search for the service or the error finds it too.
//!
//! The filter's lock is never held during a write, so the filter never makes a thread wait for
//! stderr.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tenure_core::values::Millis;
use tenure_core::values::grammar::counted;
use tracing::{Level, Metadata, callsite::Identifier};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{MakeWriter, format::Writer};

/// How long repeats are counted before the count is reported.
const WINDOW: Duration = Duration::from_secs(60);
/// How often a thread looks for windows that have ended.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The most lines that are remembered. Further lines are written each time.
const LINES_MAX: usize = 1_024;
/// A longer line is not remembered, and is written each time.
const LINE_BYTES_MAX: usize = 4_096;

/// The format of the log's lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

impl Format {
    /// The line without its timestamp, which comes first in both formats.
    fn without_timestamp(self, line: &str) -> Option<&str> {
        let separator = match self {
            Self::Text => ' ',
            Self::Json => ',',
        };
        let (_timestamp, rest) = line.split_once(separator)?;
        Some(rest.trim_end())
    }

    /// The line that reports repeats.
    fn report(self, timestamp: &str, repeated: &Repeated) -> String {
        let Repeated { text, count, span } = repeated;
        match self {
            Self::Text => {
                let times = counted(count, "time");
                format!("{timestamp} {text} (repeated {times} in the last {span})\n")
            }
            Self::Json => {
                let counts = format!(r#""repeated":{count},"repeated_within_ms":{}"#, span.0);
                format!("{{\"timestamp\":\"{timestamp}\",{counts},{text}\n")
            }
        }
    }
}

#[derive(PartialEq, Eq, Hash)]
struct Key {
    callsite: Identifier,
    /// The line without its timestamp.
    text: String,
}

struct Window {
    began: Instant,
    suppressed: u64,
}

/// A line that was suppressed `count` times within `span`.
struct Repeated {
    text: String,
    count: u64,
    span: Millis,
}

/// The lines that were written lately.
#[derive(Default)]
struct Recent(HashMap<Key, Window>);

impl Recent {
    /// Whether the line repeats a recent one. If so, it is counted.
    fn is_repeat(&mut self, key: Key, now: Instant) -> bool {
        if let Some(window) = self.0.get_mut(&key) {
            window.suppressed += 1;
            return true;
        }
        if self.0.len() < LINES_MAX && key.text.len() <= LINE_BYTES_MAX {
            let window = Window {
                began: now,
                suppressed: 0,
            };
            self.0.insert(key, window);
        }
        false
    }

    /// Ends the windows that are at least `age` old. A line that was repeated gets a new window.
    /// Any other is forgotten.
    fn end_windows(&mut self, now: Instant, age: Duration) -> Vec<Repeated> {
        let mut repeated = Vec::new();
        self.0.retain(|key, window| {
            let span = now.saturating_duration_since(window.began);
            if span < age {
                return true;
            }
            if window.suppressed == 0 {
                return false;
            }
            repeated.push(Repeated {
                text: key.text.clone(),
                count: window.suppressed,
                span: Millis::from(span),
            });
            window.began = now;
            window.suppressed = 0;
            true
        });
        repeated
    }
}

/// Writes one line to the log.
type WriteLine = dyn Fn(&[u8]) -> io::Result<()> + Send + Sync;

/// Passes the log's lines to `output`, except for repeated warnings and errors.
#[derive(Clone)]
pub struct RepeatFilter {
    output: Arc<WriteLine>,
    format: Format,
    recent: Arc<Mutex<Recent>>,
}

impl RepeatFilter {
    pub fn new(
        format: Format,
        output: impl Fn(&[u8]) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        Self {
            output: Arc::new(output),
            format,
            recent: Arc::default(),
        }
    }

    /// Starts the thread that reports the counts. Without it, the count of an error that has
    /// stopped would be lost.
    pub fn start_reporting(&self) -> io::Result<()> {
        let filter = self.clone();
        let report_for_ever = move || {
            loop {
                std::thread::sleep(CHECK_EVERY);
                filter.report(Instant::now(), WINDOW);
            }
        };
        std::thread::Builder::new().spawn(report_for_ever).map(drop)
    }

    /// Reports all counts now, because the process is about to exit.
    pub fn report_all(&self) {
        self.report(Instant::now(), Duration::ZERO);
    }

    fn report(&self, now: Instant, age: Duration) {
        let due = self.recent.lock().end_windows(now, age);
        for repeated in due {
            let mut timestamp = String::new();
            let _cannot_fail = SystemTime.format_time(&mut Writer::new(&mut timestamp));
            let line = self.format.report(&timestamp, &repeated);
            let _nobody_to_tell = (self.output)(line.as_bytes());
        }
    }

    fn is_repeat(&self, callsite: Identifier, line: &[u8]) -> bool {
        let line = String::from_utf8_lossy(line);
        let Some(text) = self.format.without_timestamp(&line) else {
            return false;
        };
        let text = text.to_owned();
        self.recent
            .lock()
            .is_repeat(Key { callsite, text }, Instant::now())
    }
}

impl<'a> MakeWriter<'a> for RepeatFilter {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> EventWriter<'a> {
        EventWriter {
            filter: self,
            callsite: None,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> EventWriter<'a> {
        let is_problem = [Level::WARN, Level::ERROR].contains(event.level());
        EventWriter {
            filter: self,
            callsite: is_problem.then(|| event.callsite()),
        }
    }
}

/// Takes the line of one event. The formatter passes the whole line in one write.
pub struct EventWriter<'a> {
    filter: &'a RepeatFilter,
    /// None if the line is written in any case.
    callsite: Option<Identifier>,
}

impl Write for EventWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let callsite = self.callsite.clone();
        let is_repeat = callsite.is_some_and(|callsite| self.filter.is_repeat(callsite, line));
        if !is_repeat {
            (self.filter.output)(line)?;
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
    use serde_json::Value;
    use tracing::subscriber::DefaultGuard;
    use tracing_subscriber::layer::SubscriberExt;

    /// The log of one test's thread, with the formatter of the product.
    struct TestLog {
        filter: RepeatFilter,
        written: Arc<Mutex<String>>,
        _default: DefaultGuard,
    }

    impl TestLog {
        fn new(format: Format) -> Self {
            let written = Arc::new(Mutex::new(String::new()));
            let sink = Arc::clone(&written);
            let filter = RepeatFilter::new(format, move |line| {
                sink.lock().push_str(str::from_utf8(line).unwrap());
                Ok(())
            });
            let layer = crate::daemon::formatter(format, filter.clone());
            let subscriber = tracing_subscriber::registry().with(layer);
            Self {
                filter,
                written,
                _default: tracing::subscriber::set_default(subscriber),
            }
        }

        /// The lines since the last call.
        fn take(&self) -> Vec<String> {
            let written = std::mem::take(&mut *self.written.lock());
            written.lines().map(str::to_owned).collect()
        }

        /// The lines that the reporting thread would write after this time.
        fn reports_after(&self, time: Duration) -> Vec<String> {
            self.filter.report(Instant::now() + time, WINDOW);
            self.take()
        }
    }

    fn fail(service: &str, why: &str) {
        let _entered = tracing::error_span!("service", service).entered();
        tracing::warn!(why, "cannot connect");
    }

    #[test]
    fn a_repeated_warning_is_written_once_and_counted_although_it_has_stopped() {
        let log = TestLog::new(Format::Text);
        for _ in 0..58 {
            fail("redis-server", "refused");
        }
        assert_eq!(log.take().len(), 1);
        assert!(log.reports_after(WINDOW / 2).is_empty());
        let reports = log.reports_after(WINDOW);
        assert_eq!(reports.len(), 1);
        for part in [
            "WARN",
            "redis-server",
            "cannot connect",
            "refused",
            "(repeated 57 times in the last ",
        ] {
            assert!(reports[0].contains(part), "{reports:?}");
        }
        assert!(log.reports_after(WINDOW * 2).is_empty());
        fail("redis-server", "refused");
        assert_eq!(
            log.take().len(),
            1,
            "after a quiet window the warning is new"
        );
    }

    #[test]
    fn a_lasting_warning_gets_one_line_for_each_window() {
        let log = TestLog::new(Format::Text);
        fail("redis-server", "refused");
        log.take();
        for window in 1..4 {
            fail("redis-server", "refused");
            let reports = log.reports_after(WINDOW * window);
            assert_eq!(reports.len(), 1);
            assert!(reports[0].contains("repeated 1 time in"), "{reports:?}");
        }
    }

    #[test]
    fn different_messages_and_lower_levels_are_never_suppressed() {
        for format in [Format::Text, Format::Json] {
            let log = TestLog::new(format);
            fail("redis-server", "refused");
            fail("redis-server", "timed out");
            fail("mariadb", "refused");
            tracing::error!("from two places");
            tracing::error!("from two places");
            for _ in 0..2 {
                tracing::info!("no problem");
            }
            assert_eq!(log.take().len(), 7);
            assert!(log.reports_after(WINDOW).is_empty());
        }
    }

    #[test]
    fn a_report_in_json_is_the_same_event_with_a_count_and_is_not_lost_at_the_exit() {
        let log = TestLog::new(Format::Json);
        for _ in 0..3 {
            fail("redis-server", "refused");
        }
        log.filter.report_all();
        let lines = log.take();
        assert_eq!(lines.len(), 2);
        let first: Value = serde_json::from_str(&lines[0]).unwrap();
        let report: Value = serde_json::from_str(&lines[1]).unwrap();
        for key in ["level", "message", "why", "target", "span"] {
            assert!(!first[key].is_null(), "{key}");
            assert_eq!(report[key], first[key]);
        }
        assert_eq!(report["repeated"], 2);
        assert!(report["timestamp"].as_str() >= first["timestamp"].as_str());
    }

    #[test]
    fn memory_is_bounded_and_what_is_not_remembered_is_written() {
        let log = TestLog::new(Format::Text);
        for _ in 0..2 {
            fail("redis-server", &"x".repeat(LINE_BYTES_MAX));
        }
        assert_eq!(log.take().len(), 2);
        for number in 0..LINES_MAX * 2 {
            fail("redis-server", &number.to_string());
        }
        assert_eq!(log.take().len(), LINES_MAX * 2);
        assert_eq!(log.filter.recent.lock().0.len(), LINES_MAX);
        assert!(log.reports_after(WINDOW).is_empty());
        assert!(log.filter.recent.lock().0.is_empty());
    }

    #[test]
    fn the_lock_is_free_during_every_write() {
        let recent = Arc::<Mutex<Recent>>::default();
        let watched = Arc::clone(&recent);
        let mut filter = RepeatFilter::new(Format::Text, move |_| {
            assert!(watched.try_lock().is_some());
            Ok(())
        });
        filter.recent = recent;
        let layer = crate::daemon::formatter(Format::Text, filter.clone());
        let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        fail("redis-server", "refused");
        fail("redis-server", "refused");
        filter.report_all();
    }
}
