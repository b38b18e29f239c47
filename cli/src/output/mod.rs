//! All output: tables for people, JSON for programs. Only this module writes to the terminal, so that all
//! text from the cluster is escaped.

pub mod amount;
mod bar;
mod escape;
pub mod shape;
mod table;

pub use bar::Bar;
pub use escape::escape;
pub use table::Grid;

use crate::exit::{Exit, Failure, Why};
use serde::Serialize;
use std::cell::Cell;
use std::io::{self, IsTerminal, Write};

/// The format of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Out {
    /// JSON instead of tables.
    pub json: bool,
    /// Columns of the terminal; None when stdout is no terminal.
    pub width: Option<u16>,
}

/// An error as `--json` prints it on stderr.
#[derive(Serialize)]
pub struct ErrorShape<'a> {
    error: Why,
    message: &'a str,
    /// What to do about this kind of error.
    advice: &'static str,
    exit: u8,
    /// Null unless the cluster gave its reason as data.
    reason: &'a Option<serde_json::Value>,
}

impl<'a> From<&'a Failure> for ErrorShape<'a> {
    fn from(failure: &'a Failure) -> Self {
        Self {
            error: failure.why,
            message: &failure.sentence,
            advice: failure.why.advice(),
            exit: failure.exit.code(),
            reason: &failure.reason,
        }
    }
}

tokio::task_local! {
    /// Takes the answer of a command that runs within [`capture`].
    static CAPTURED: Cell<String>;
}

/// Runs a command, and returns the JSON that it shows instead of printing it. Remarks are dropped.
pub async fn capture<T>(command: impl Future<Output = T>) -> (T, String) {
    let run = async { (command.await, CAPTURED.with(Cell::take)) };
    CAPTURED.scope(Cell::default(), run).await
}

fn is_captured() -> bool {
    CAPTURED.try_with(|_| ()).is_ok()
}

impl Out {
    /// The format for the stdout of this process.
    pub fn new(json: bool) -> Self {
        Self {
            json,
            width: terminal_width(),
        }
    }

    /// Prints one answer: `shape` as JSON, or `text` for people.
    ///
    /// # Errors
    /// When stdout is not writable.
    pub fn show<T: Serialize>(
        self,
        shape: &T,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let text = if self.json {
            escape::json(&serde_json::to_string_pretty(shape).map_err(Failure::local)?)
        } else {
            text()
        };
        if is_captured() {
            CAPTURED.with(|answer| answer.set(text));
            return Ok(());
        }
        write_line(text.trim_end_matches('\n'))
    }

    /// Prints one line of many: `shape` as one line of JSON, or `text` for people.
    ///
    /// # Errors
    /// When stdout is not writable.
    pub fn line<T: Serialize>(
        self,
        shape: &T,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let text = if self.json {
            escape::json(&serde_json::to_string(shape).map_err(Failure::local)?)
        } else {
            text()
        };
        write_line(&text)
    }

    /// A table as wide as the terminal allows.
    pub fn grid(self, header: &[&str]) -> Grid {
        Grid::new(header, self.width)
    }

    /// Prints the reason of a failure on stderr.
    pub fn failure(self, failure: &Failure) {
        let sentence = &failure.sentence;
        let text = if self.json {
            let shape = ErrorShape::from(failure);
            serde_json::to_string(&shape)
                .map_or_else(|_| sentence.clone(), |text| escape::json(&text))
        } else {
            format!("error: {}", escape::lines(sentence))
        };
        // If stderr is not writable, the exit code alone reports the failure.
        let _ = writeln!(io::stderr().lock(), "{text}");
    }
}

/// Prints a line to stderr that is not part of the answer, such as a progress message.
pub fn remark(text: &str) {
    if !is_captured() {
        let _ = writeln!(io::stderr().lock(), "{}", escape(text));
    }
}

/// Prints text without escaping it, such as a completion script.
///
/// # Errors
/// When stdout cannot be written to.
pub fn raw(text: &str) -> Result<(), Failure> {
    write_line(text.trim_end_matches('\n'))
}

fn write_line(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match writeln!(stdout, "{text}").and_then(|()| stdout.flush()) {
        Ok(()) => Ok(()),
        // The reader has closed the pipe, as `head` does after its last line. That is not an error.
        Err(why) if why.kind() == io::ErrorKind::BrokenPipe => {
            Err(Failure::local("the reader has closed the output").with_exit(Exit::Ok))
        }
        Err(why) => Err(Failure::local(format!("cannot write to stdout: {why}"))),
    }
}

fn terminal_width() -> Option<u16> {
    let stdout = io::stdout();
    if !stdout.is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(&stdout).ok()?;
    (size.ws_col > 0).then_some(size.ws_col)
}
