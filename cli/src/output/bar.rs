//! A progress bar on stderr; stdout stays free for the answer. A terminal shows one line that is
//! redrawn in place. Other outputs get a new line now and then.

use super::{escape, remark};
use std::io::{self, IsTerminal, Write};

/// Width of the bar in characters.
const CELLS: u64 = 24;

/// Without a terminal, a new line is printed each time the progress passes this many percent.
const PRINTED_EVERY: u64 = 10;

/// A progress bar.
pub struct Bar {
    how: How,
}

enum How {
    /// No bar: a program reads the output.
    Silent,
    Live,
    /// The step that was printed last.
    Printed(Option<u64>),
}

impl Bar {
    /// A bar for people; with `--json`, nothing is drawn.
    pub fn new(json: bool) -> Self {
        let how = match (json, io::stderr().is_terminal()) {
            (true, _) => How::Silent,
            (false, true) => How::Live,
            (false, false) => How::Printed(None),
        };
        Self { how }
    }

    /// Shows the progress, followed by `words`.
    pub fn draw(&mut self, done: u64, total: u64, words: &str) {
        let line = line(done, total, words);
        match &mut self.how {
            How::Silent => {}
            How::Live => write(&format!("\r\x1b[2K{}", escape(&line))),
            How::Printed(last) => {
                let now = hundredths(done, total) / PRINTED_EVERY;
                if *last != Some(now) {
                    *last = Some(now);
                    remark(&line);
                }
            }
        }
    }
}

/// Erases the redrawn line, so that the next output starts on an empty line.
impl Drop for Bar {
    fn drop(&mut self) {
        if matches!(self.how, How::Live) {
            write("\r\x1b[2K");
        }
    }
}

fn write(text: &str) {
    let mut stderr = io::stderr().lock();
    // If stderr is not writable, the command continues without the bar.
    let _gone = stderr
        .write_all(text.as_bytes())
        .and_then(|()| stderr.flush());
}

fn hundredths(done: u64, total: u64) -> u64 {
    let scaled = done.min(total).saturating_mul(100);
    scaled.checked_div(total).unwrap_or(100)
}

fn line(done: u64, total: u64, words: &str) -> String {
    let hundredths = hundredths(done, total);
    let full = usize::try_from(hundredths * CELLS / 100).unwrap_or(0);
    let empty = usize::try_from(CELLS).unwrap_or(0).saturating_sub(full);
    let bar = format!("{}{}", "#".repeat(full), "-".repeat(empty));
    format!("[{bar}] {hundredths:>3} %  {words}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_grows_with_what_is_done() {
        let printed = |done, total| line(done, total, "x");
        assert_eq!(printed(0, 10), "[------------------------]   0 %  x");
        assert_eq!(printed(5, 10), "[############------------]  50 %  x");
        assert_eq!(printed(10, 10), "[########################] 100 %  x");
        assert_eq!(printed(11, 10), printed(10, 10), "never more than all");
        assert_eq!(
            printed(0, 0),
            printed(10, 10),
            "an empty task counts as done"
        );
    }
}
