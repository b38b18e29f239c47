//! Copies the transactions beyond a fork from an instance's binary logs into a separate log file.
//! `mariadb-binlog FILE` (`mysqlbinlog FILE`) shows and replays that file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tenure_agent::driver::StepProgress;
use tenure_agent::driver::disk::create_private_directory;
use tenure_agent::driver::helper::{self, Helper};
use tenure_client::store::{StoreError, WriteAccess};

use crate::facts::Tail;
use crate::facts::dialect::Dialect;
use crate::facts::errant::{ErrantTransactions, Search};
use crate::facts::gtid::{BinlogState, Gtids};
use crate::read::binlog::{ChangeScan, Event, Kind, MAGIC};

/// Which transactions to save from the binary logs, and in which file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TailSpec {
    pub(crate) dialect: Dialect,
    /// The logs, the oldest first.
    pub(crate) logs: Vec<PathBuf>,
    pub(crate) helper: Option<Helper>,
    /// The last transactions that the primary has too. The tail starts after them.
    pub(crate) fork: Gtids,
    /// How to recognise transactions that a replica logged by itself. The tail includes them, even
    /// before the fork.
    pub(crate) strays: Option<ErrantTransactions>,
    /// In MySQL: the transactions of the tail, each by its GTID. They replace `fork`.
    pub(crate) named: Option<Gtids>,
    /// The file to write. None if the transactions are only to be counted.
    pub(crate) to: Option<PathBuf>,
}

/// Copies the wanted transactions. `done` counts the bytes that were read.
///
/// # Errors
/// [`StoreError`]. A retry starts from the beginning, and overwrites what was written.
pub(crate) fn read(
    wanted: &TailSpec,
    done: &StepProgress,
    access: &WriteAccess,
) -> Result<Tail, StoreError> {
    let mut sink = Sink::new(wanted, access)?;
    match copy_all(wanted, &mut sink, done) {
        Ok(is_complete) => sink.tail.is_complete = is_complete,
        // No retry would help. The plan replaces the data after an incomplete tail only if the copy
        // keeps the old ones.
        Err(error @ StoreError::Unreadable { .. }) => tracing::warn!("{error}"),
        Err(error) => return Err(error),
    }
    sink.close()
}

/// Returns whether the logs had the whole tail.
fn copy_all(
    wanted: &TailSpec,
    sink: &mut Sink<'_>,
    done: &StepProgress,
) -> Result<bool, StoreError> {
    let (logs, is_complete) = match &wanted.named {
        Some(named) => with_all_of(named, wanted)?,
        None => first_needed(wanted)?,
    };
    for path in logs {
        copy(path, sink, done).map_err(|error| unread(path, error))?;
    }
    Ok(is_complete)
}

fn unread(path: &Path, error: io::Error) -> StoreError {
    if error.kind() != io::ErrorKind::InvalidData {
        return StoreError::file("cannot read the binary log", path, error);
    }
    StoreError::Unreadable {
        what: format!("reading the binary log {}", path.display()),
        why: error.to_string(),
    }
}

/// The log files to read. They start with the latest file that begins before the fork and before
/// any errant transaction. The flag says whether there is such a file.
fn first_needed(wanted: &TailSpec) -> Result<(&[PathBuf], bool), StoreError> {
    for at in (0..wanted.logs.len()).rev() {
        let path = &wanted.logs[at];
        let (before, first) =
            first_transaction(path, wanted).map_err(|error| unread(path, error))?;
        let strays = wanted.strays.as_ref();
        let follows_none = strays.is_none_or(|strays| strays.among(&before).is_empty());
        let is_before = match first {
            Some(first) if wanted.fork.has_all_of(&first) => true,
            _ => at == 0 && wanted.fork.has_all_of(&before.shared_with(&before)),
        };
        if follows_none && is_before {
            return Ok((wanted.logs.get(at..).unwrap_or_default(), true));
        }
    }
    Ok((&wanted.logs, false))
}

/// The fewest log files at the end that have these transactions of MySQL, and whether they have
/// all.
fn with_all_of<'a>(
    named: &Gtids,
    wanted: &'a TailSpec,
) -> Result<(&'a [PathBuf], bool), StoreError> {
    let logs = wanted.logs.as_slice();
    let mut missing = named.clone();
    for (at, path) in logs.iter().enumerate().rev() {
        let mut search = || {
            let mut log = open(path, wanted)?;
            while let Some(event) = Event::read(&mut log)? {
                if let Kind::Begins(gtid) = event.kind(Dialect::MySql) {
                    missing = missing.without(&gtid);
                }
            }
            Ok::<(), io::Error>(())
        };
        search().map_err(|error| unread(path, error))?;
        if missing.is_empty() {
            return Ok((logs.get(at..).unwrap_or_default(), true));
        }
    }
    Ok((logs, false))
}

fn open(path: &Path, wanted: &TailSpec) -> io::Result<BufReader<Box<dyn io::Read>>> {
    let mut log = BufReader::new(helper::open(wanted.helper.as_ref(), path)?);
    let mut magic = [0; MAGIC.len()];
    log.read_exact(&mut magic)?;
    if magic != MAGIC {
        let why = "it does not begin like a binary log, so it is encrypted or damaged, and the agent cannot save the \
                 errant transactions from it";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(log)
}

/// The GTIDs that MariaDB had logged before this log file began, and the file's first transaction.
fn first_transaction(path: &Path, wanted: &TailSpec) -> io::Result<(BinlogState, Option<Gtids>)> {
    let mut log = open(path, wanted)?;
    let mut before = BinlogState::default();
    while let Some(event) = Event::read(&mut log)? {
        match event.kind(wanted.dialect) {
            Kind::Begins(gtids) => return Ok((before, Some(gtids))),
            Kind::Encrypted => return Err(encrypted()),
            Kind::BeginsUnnamed => return Ok((before, None)),
            Kind::Frame => before = event.written_before().unwrap_or(before),
            Kind::Format | Kind::Within => {}
        }
    }
    Ok((before, None))
}

fn encrypted() -> io::Error {
    let why = "it is encrypted, so the agent cannot save the errant transactions from it";
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn copy(path: &Path, sink: &mut Sink<'_>, done: &StepProgress) -> io::Result<()> {
    let mut log = open(path, sink.wanted)?;
    sink.wants = false;
    while let Some(event) = Event::read(&mut log)? {
        let length = u64::try_from(event.bytes.len()).unwrap_or(0);
        done.add(length);
        sink.take(&event)?;
    }
    Ok(())
}

/// Counts the transactions of a tail, and writes them to a file if one is wanted.
struct Sink<'a> {
    wanted: &'a TailSpec,
    file: Option<BufWriter<File>>,
    part: PathBuf,
    tail: Tail,
    search: Search,
    scan: ChangeScan,
    has_format: bool,
    /// Whether the present transaction is beyond the fork, and whether it already counts as a
    /// change.
    wants: bool,
    counted: bool,
}

impl<'a> Sink<'a> {
    fn new(wanted: &'a TailSpec, access: &WriteAccess) -> Result<Self, StoreError> {
        let mut part = PathBuf::new();
        let mut file = None;
        if let Some(to) = &wanted.to {
            part = to.with_extension("part");
            if let Some(directory) = to.parent() {
                create_private_directory(directory, access).map_err(|error| {
                    StoreError::file("cannot create directory", directory, error)
                })?;
            }
            let mut options = File::options();
            // The transactions contain clients' data, so only the agent may read the file.
            options.write(true).create(true).truncate(true).mode(0o600);
            let opened = options.open(&part);
            let opened = opened.map_err(|error| StoreError::file("cannot create", &part, error))?;
            file = Some(BufWriter::new(opened));
        }
        Ok(Self {
            wanted,
            file,
            part,
            tail: Tail::default(),
            search: Search::default(),
            scan: ChangeScan::default(),
            has_format: false,
            wants: false,
            counted: false,
        })
    }

    fn take(&mut self, event: &Event) -> io::Result<()> {
        match event.kind(self.wanted.dialect) {
            Kind::Format if !self.has_format => {
                self.has_format = true;
                self.write(&MAGIC)?;
                self.write(&event.bytes)
            }
            Kind::Format | Kind::Frame => {
                self.wants = false;
                Ok(())
            }
            Kind::Encrypted => Err(encrypted()),
            Kind::Begins(gtids) => {
                let strays = self.wanted.strays.as_ref();
                let is_stray = strays.is_some_and(|strays| self.search.takes(strays, &gtids));
                self.tail.has_gap = self.search.has_gap;
                let wants = match &self.wanted.named {
                    Some(named) => named.has_all_of(&gtids),
                    None => is_stray || !self.wanted.fork.has_all_of(&gtids),
                };
                self.begin(event, wants)
            }
            // A transaction with an unreadable GTID may be beyond the fork. Saving it needlessly
            // does no harm.
            Kind::BeginsUnnamed => self.begin(event, true),
            Kind::Within if !self.wants => Ok(()),
            Kind::Within => {
                if !self.counted && self.scan.changes_data(event, self.wanted.dialect) {
                    self.counted = true;
                    self.tail.changes = self.tail.changes.saturating_add(1);
                }
                self.keep(&event.bytes)
            }
        }
    }

    fn begin(&mut self, event: &Event, wants: bool) -> io::Result<()> {
        self.wants = wants;
        self.counted = false;
        if !wants {
            return Ok(());
        }
        self.tail.transactions = self.tail.transactions.saturating_add(1);
        self.keep(&event.bytes)
    }

    fn keep(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u64::try_from(bytes.len()).unwrap_or(0);
        self.tail.bytes = self.tail.bytes.saturating_add(length);
        self.write(bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.file {
            Some(file) => file.write_all(bytes),
            None => Ok(()),
        }
    }

    /// Makes the file durable under its final name. Removes it if the transactions change only the
    /// agent's own tables.
    fn close(mut self) -> Result<Tail, StoreError> {
        let (Some(file), Some(to)) = (self.file.take(), &self.wanted.to) else {
            return Ok(self.tail);
        };
        if self.tail.changes == 0 {
            // The next attempt overwrites a file that stays behind.
            let _ = std::fs::remove_file(&self.part);
            return Ok(self.tail);
        }
        let file = file.into_inner().map_err(io::IntoInnerError::into_error);
        file.and_then(|file| tenure_host::durable::rename(&file, &self.part, to))
            .map_err(|error| StoreError::file("cannot save", to, error))?;
        self.tail.path = Some(to.clone());
        Ok(self.tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::binlog::tests::{event, format, gtid, query, table};

    fn log(directory: &Path, name: &str, events: &[Vec<u8>]) -> PathBuf {
        let path = directory.join(name);
        let mut bytes = MAGIC.to_vec();
        bytes.extend(format());
        bytes.extend(events.concat());
        std::fs::write(&path, bytes).unwrap();
        path
    }

    fn wanted(logs: Vec<PathBuf>, fork: &str, to: Option<PathBuf>) -> TailSpec {
        TailSpec {
            dialect: Dialect::MariaDb,
            logs,
            helper: None,
            fork: Gtids::read(Dialect::MariaDb, fork).unwrap(),
            strays: None,
            named: None,
            to,
        }
    }

    #[test]
    fn events_after_the_fork_are_copied_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let own = [gtid(0, 1, 3), query("", "BEGIN"), table("tenure")];
        let change = [
            gtid(0, 1, 4),
            query("", "BEGIN"),
            table("app"),
            event(30, 1, b"r"),
        ];
        let before = [gtid(0, 1, 1), table("app"), gtid(0, 1, 2), table("app")];
        let logs = vec![
            log(directory.path(), "log.1", &before),
            log(directory.path(), "log.2", &[own.concat(), change.concat()]),
        ];
        let to = directory.path().join("tails").join("tail.binlog");
        let wanted = wanted(logs, "0-1-2", Some(to.clone()));
        let tail = read(
            &wanted,
            &StepProgress::default(),
            &WriteAccess::for_operator(),
        )
        .unwrap();
        assert_eq!((tail.transactions, tail.changes), (2, 1));
        assert_eq!(tail.path, Some(to.clone()));
        let expected = [MAGIC.to_vec(), format(), own.concat(), change.concat()].concat();
        assert_eq!(std::fs::read(&to).unwrap(), expected);
    }

    #[test]
    fn probe_writes_alone_are_not_saved() {
        let directory = tempfile::tempdir().unwrap();
        let events = [gtid(0, 1, 1), table("app"), gtid(0, 2, 2), table("tenure")];
        let logs = vec![log(directory.path(), "log.1", &events)];
        let to = directory.path().join("tail.binlog");
        let tail = read(
            &wanted(logs.clone(), "0-1-1", Some(to.clone())),
            &StepProgress::default(),
            &WriteAccess::for_operator(),
        );
        let tail = tail.unwrap();
        assert_eq!((tail.transactions, tail.changes, tail.path), (1, 0, None));
        assert!(!to.exists());
        let counted = read(
            &wanted(logs, "", None),
            &StepProgress::default(),
            &WriteAccess::for_operator(),
        )
        .unwrap();
        assert_eq!((counted.transactions, counted.changes), (2, 1));
    }

    #[test]
    fn a_damaged_or_encrypted_log_gives_an_incomplete_tail() {
        let directory = tempfile::tempdir().unwrap();
        let tail_of = |path| {
            read(
                &wanted(vec![path], "", None),
                &StepProgress::default(),
                &WriteAccess::for_operator(),
            )
        };
        let damaged = directory.path().join("log.1");
        std::fs::write(&damaged, b"rubbish").unwrap();
        let encrypted = log(directory.path(), "log.2", &[event(164, 1, b"key")]);
        for path in [damaged, encrypted] {
            assert!(!tail_of(path).unwrap().is_complete);
        }
        assert!(tail_of(directory.path().join("missing")).is_err());
    }
}
