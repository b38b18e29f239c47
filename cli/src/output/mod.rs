//! All output: tables for people, JSON for programs. Only this module writes to the terminal, so
//! that all text from the cluster is escaped.

mod bar;
mod escape;
mod table;
mod wrap;

pub use bar::Bar;
pub use escape::escape;

use crate::exit::{CommandError, Exit};
use crate::surroundings;
use serde::Serialize;
use std::io;
use tenure_core::health::RunbookCode;

/// Longer lines are hard to read, however wide the terminal is.
const PARAGRAPH_WIDTH_MAX: usize = 110;

/// The format of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Out {
    /// JSON instead of tables.
    pub json: bool,
    /// Columns of the terminal; None when stdout is no terminal.
    pub width: Option<u16>,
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
    ) -> Result<(), CommandError> {
        let text = if self.json {
            escape::json(&serde_json::to_string_pretty(shape).map_err(CommandError::local)?)
        } else {
            text()
        };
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
    ) -> Result<(), CommandError> {
        let text = if self.json {
            escape::json(&serde_json::to_string(shape).map_err(CommandError::local)?)
        } else {
            text()
        };
        write_line(&text)
    }

    /// A table with one row for each item.
    pub fn table<T, const N: usize>(
        self,
        header: [&str; N],
        items: impl IntoIterator<Item = T>,
        cells: impl Fn(T) -> [String; N],
    ) -> String {
        let mut grid = table::Grid::new(&header, self.width);
        items.into_iter().for_each(|row| grid.row(cells(row)));
        grid.to_string()
    }

    /// Escapes a message, and wraps it if stdout is a terminal. In a pipe it stays one line, for
    /// `grep`.
    pub fn paragraph(self, text: &str) -> String {
        let text = escape(text);
        match self.width {
            Some(width) => wrap::hanging(&text, usize::from(width).min(PARAGRAPH_WIDTH_MAX)),
            None => text,
        }
    }

    /// As [`Self::paragraph`], as an item of a list below another paragraph.
    pub fn item(self, text: &str) -> String {
        const MARK: &str = "    - ";
        let narrower = self.width.map(|width| {
            width
                .min(PARAGRAPH_WIDTH_MAX as u16)
                .saturating_sub(MARK.len() as u16)
        });
        let text = Self {
            width: narrower,
            ..self
        }
        .paragraph(text);
        format!("{MARK}{}", text.replace('\n', "\n  "))
    }

    /// Makes the first `[code]` in an escaped text a link to its page, if stdout is a terminal and
    /// the package has installed the page. Terminals without such links (OSC 8) show only the text.
    pub fn with_link(self, text: &str, code: RunbookCode) -> String {
        let page = format!("/usr/share/doc/tenure/docs/runbook/{}.md", code.page());
        if self.width.is_none() || !std::path::Path::new(&page).exists() {
            return text.to_owned();
        }
        let link = format!("[\x1b]8;;file://{page}\x1b\\{code}\x1b]8;;\x1b\\]");
        text.replacen(&format!("[{code}]"), &link, 1)
    }

    /// Prints the reason of a failure on stderr.
    pub fn failure(self, failure: &CommandError) {
        let sentence = &failure.shown.message;
        let text = if self.json {
            serde_json::to_string(&failure.shown)
                .map_or_else(|_| sentence.clone(), |text| escape::json(&text))
        } else {
            format!("error: {}", escape::lines(sentence))
        };
        // If stderr is not writable, the exit code alone reports the failure.
        let _ = surroundings::print_to_stderr(&text);
    }
}

/// Prints a line to stderr that is not part of the answer, such as a progress message.
pub fn remark(text: &str) {
    let _ = surroundings::print_to_stderr(&escape(text));
}

/// The text of a cell whose value may be missing.
pub fn dash(value: Option<impl ToString>) -> String {
    let text = value
        .map(|value| value.to_string())
        .filter(|text| !text.is_empty());
    text.unwrap_or_else(|| "-".to_owned())
}

/// Escapes each line, and joins them.
pub fn lines(all: impl IntoIterator<Item = impl ToString>) -> String {
    let escaped: Vec<String> = all
        .into_iter()
        .map(|line| escape(&line.to_string()))
        .collect();
    escaped.join("\n")
}

/// Prints text without escaping it, such as a completion script.
///
/// # Errors
/// When stdout cannot be written to.
pub fn raw(text: &str) -> Result<(), CommandError> {
    write_line(text.trim_end_matches('\n'))
}

fn write_line(text: &str) -> Result<(), CommandError> {
    match surroundings::print(text) {
        Ok(()) => Ok(()),
        // The reader has closed the pipe, as `head` does after its last line. That is not an error.
        Err(why) if why.kind() == io::ErrorKind::BrokenPipe => {
            Err(CommandError::local("the reader has closed the output").with_exit(Exit::Ok))
        }
        Err(why) => Err(CommandError::local(format!(
            "cannot write to stdout: {why}"
        ))),
    }
}

fn terminal_width() -> Option<u16> {
    if !surroundings::stdout_is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    (size.ws_col > 0).then_some(size.ws_col)
}
