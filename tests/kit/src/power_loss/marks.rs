//! Marks: a traced program's progress, recorded in order with its writes.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    path::Path,
};

use super::trace::{Kind, Record};

/// A mark about the program's steps, which are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The program is about to request this step.
    Begun(u64),
    /// The store has acknowledged every step up to this one.
    Acknowledged(u64),
}

/// The file to which a traced program writes its marks.
#[derive(Debug)]
pub struct Marks(File);

impl Marks {
    /// Opens the recorder's marks file.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        OpenOptions::new()
            .append(true)
            .create(true)
            .open(path)
            .map(Self)
    }

    /// Writes `mark`, and returns once it is in the trace.
    ///
    /// # Errors
    /// When it could not be written.
    pub fn say(&mut self, mark: Mark) -> io::Result<()> {
        let line = match mark {
            Mark::Begun(step) => format!("begun {step}\n"),
            Mark::Acknowledged(step) => format!("acknowledged {step}\n"),
        };
        // Write the mark in one call, so that one trace record holds all of it.
        match self.0.write(line.as_bytes())? {
            written if written == line.len() => Ok(()),
            written => Err(io::Error::other(format!(
                "only {written} bytes of the mark {line:?} were written"
            ))),
        }
    }
}

/// The program's progress at some point of the trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last requested step.
    pub begun: u64,
    /// The last acknowledged step.
    pub acknowledged: u64,
}

impl Progress {
    /// Applies the next event of the trace.
    ///
    /// # Errors
    /// When it is a mark that [`Marks::say`] does not make.
    pub fn apply(&mut self, record: &Record) -> io::Result<()> {
        if record.kind != Kind::Mark {
            return Ok(());
        }
        let line = String::from_utf8_lossy(&record.bytes);
        let (word, step) = line.trim_end().split_once(' ').unwrap_or_default();
        match (word, step.parse()) {
            ("begun", Ok(step)) => self.begun = step,
            ("acknowledged", Ok(step)) => self.acknowledged = step,
            _ => return Err(io::Error::other(format!("{line:?} is not a mark"))),
        }
        Ok(())
    }
}
