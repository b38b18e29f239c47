//! The live view on a terminal. It is redrawn in place, and the terminal is restored at the end.

use super::escape;
use std::io::{self, IsTerminal, Write};

/// The style of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Normal text.
    Plain,
    /// Important text.
    Bold,
    /// Less important text.
    Dim,
    /// Something that works.
    Good,
    /// Something that does not work.
    Bad,
    /// A command to copy and paste.
    Command,
}

/// One line of the view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    style: Style,
    text: String,
}

impl Line {
    /// A line in this style.
    pub fn new(style: Style, text: impl Into<String>) -> Self {
        Self {
            style,
            text: text.into(),
        }
    }

    /// A line in the normal style.
    pub fn plain(text: impl Into<String>) -> Self {
        Self::new(Style::Plain, text)
    }

    /// Whether the line is empty.
    pub fn is_blank(&self) -> bool {
        self.text.is_empty()
    }

    fn drawn(&self, width: usize, coloured: bool) -> String {
        let text: String = escape(&self.text).chars().take(width).collect();
        let code = match self.style {
            Style::Plain => None,
            Style::Bold => Some("1"),
            Style::Dim => Some("2"),
            Style::Good => Some("32"),
            Style::Bad => Some("31"),
            Style::Command => Some("36"),
        };
        match code.filter(|_| coloured) {
            Some(code) => format!("\x1b[{code}m{text}\x1b[0m"),
            None => text,
        }
    }
}

/// The terminal while it shows the live view.
pub struct Screen {
    drawn: Vec<String>,
    size: (usize, usize),
    coloured: bool,
}

impl Screen {
    /// Whether stdout is a terminal that is large enough for a view.
    pub fn is_there() -> bool {
        io::stdout().is_terminal() && size().is_some()
    }

    /// Switches the terminal to the live view. None when stdout is no terminal ([`Screen::is_there`]).
    pub fn open() -> Option<Self> {
        if !io::stdout().is_terminal() {
            return None;
        }
        let size = size()?;
        let coloured = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let screen = Self {
            drawn: Vec::new(),
            size,
            coloured,
        };
        // The alternate screen, without a cursor and without line wrapping.
        screen.write("\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J");
        Some(screen)
    }

    /// Columns and lines of the terminal.
    pub fn size(&self) -> (usize, usize) {
        self.size
    }

    /// Shows these lines. Redrawing a line would drop its mouse selection, so only changed lines are sent.
    pub fn draw(&mut self, lines: &[Line]) {
        let mut sent = String::new();
        if let Some(size) = size().filter(|size| *size != self.size) {
            self.size = size;
            self.drawn.clear();
            sent.push_str("\x1b[2J");
        }
        let (width, height) = self.size;
        let lines: Vec<String> = lines
            .iter()
            .take(height)
            .map(|line| line.drawn(width, self.coloured))
            .collect();
        for at in 0..lines.len().max(self.drawn.len()) {
            let new = lines.get(at);
            if new == self.drawn.get(at) {
                continue;
            }
            let text = new.map_or("", String::as_str);
            sent.push_str(&format!("\x1b[{};1H\x1b[2K{text}", at + 1));
        }
        self.drawn = lines;
        self.write(&sent);
    }

    fn write(&self, text: &str) {
        let mut stdout = io::stdout().lock();
        // If the terminal is gone, SIGHUP ends this process.
        let _gone = stdout
            .write_all(text.as_bytes())
            .and_then(|()| stdout.flush());
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.write("\x1b[?7h\x1b[?25h\x1b[?1049l");
    }
}

/// Columns and lines.
fn size() -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    let size = (usize::from(size.ws_col), usize::from(size.ws_row));
    (size.0 > 0 && size.1 > 0).then_some(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_and_escaped() {
        let line = Line::new(Style::Bad, "dead\u{7} and gone");
        assert_eq!(line.drawn(8, false), "dead\\u{7");
        assert_eq!(line.drawn(4, true), "\u{1b}[31mdead\u{1b}[0m");
    }
}
