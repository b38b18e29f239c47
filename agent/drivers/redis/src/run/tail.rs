//! Saves the tail of an instance: its writes after the fork, which no other instance has.
//!
//! The agent reads the tail as a replica would. The file holds the commands after the fork, ready
//! for `redis-cli --pipe`. If the fork is unknown, or older than the backlog, Redis sends all its
//! data. The file is then an RDB file.
//!
//! The stream may not show the database of the first commands. The name of the file then says so,
//! and Redis refuses to replay it ([`UNKNOWN`]).

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_agent::driver::net::{ConnectionError, Denial};
use tenure_agent::driver::{StepProgress, disk};
use tenure_client::store::{StoreError, WriteAccess};
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::stream::{Counter, database_at_end, database_of};
use crate::commands;
use crate::connection::{Connector, RawConnection};
use crate::facts::KEY_PREFIX;
use crate::facts::tail::{SaveOutcome, Tail};

/// How long the instance may send nothing. While Redis prepares its data, it sends an empty line
/// each second.
const SILENT_MOST: Duration = Duration::from_secs(30);
/// How many bytes before the fork the agent searches to learn which database is selected. The
/// agent's own writes reveal the database. This distance reaches the latest such write at up to
/// 32 MiB a second.
const LOOK_BACK: u64 = 8 * 1024 * 1024;
/// How many bytes after the fork the agent also searches for the database: enough for one `SELECT`.
const START_BYTES: u64 = 64;
/// The first lines of a file whose first commands are for an unknown database. Without them, a
/// replay would write to database 0. Redis refuses the first line, and closes the connection at the
/// second.
const UNKNOWN: &[u8] = b"SELECT unknown\r\nQUIT\r\n";
const LINE_BYTES_MAX: u64 = 1024;
const CHUNK: usize = 64 * 1024;

/// Which part of the replication stream to save, and in which file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TailSpec {
    /// The instance's present replication id.
    pub(crate) history: String,
    /// The fork: the last offset before the tail. None to read all data.
    pub(crate) fork: Option<u64>,
    /// The last offset of the tail.
    pub(crate) to: u64,
    /// The oldest offset in the instance's backlog.
    pub(crate) backlog_from: Option<u64>,
    /// The file's path without offsets and extension. None to count the commands without saving
    /// them.
    pub(crate) stem: Option<PathBuf>,
    /// The file's path while it is incomplete. It is the same for every save of the instance.
    pub(crate) part: PathBuf,
}

/// Reads the tail. `done` counts the bytes that were read so far.
///
/// # Errors
/// [`StoreError`]. A retry is safe: it starts from the beginning and overwrites the incomplete
/// file.
pub(crate) async fn read(
    connector: Connector,
    wanted: TailSpec,
    done: StepProgress,
    access: WriteAccess,
) -> Result<SaveOutcome, StoreError> {
    // What an interrupted save has left would take the room that this one needs.
    let _missing = tokio::fs::remove_file(&wanted.part).await;
    let mut source = Source::open(&connector).await?;
    let from = match (wanted.fork, wanted.backlog_from) {
        (Some(fork), Some(oldest)) if oldest <= fork.saturating_add(1) => {
            let begin = oldest.max(fork.saturating_add(1).saturating_sub(LOOK_BACK));
            Some((fork, begin))
        }
        (Some(_) | None, _) => None,
    };
    let offered = source
        .psync(
            from.map(|(_, begin)| (wanted.history.as_str(), begin)),
            &access,
        )
        .await?;
    match (from, offered.as_str()) {
        (Some((fork, begin)), "+CONTINUE") => {
            let before = fork.saturating_add(1).saturating_sub(begin);
            let earlier = source.exactly(before).await?;
            let tail = source
                .commands(&wanted, fork, earlier, &done, &access)
                .await?;
            Ok(SaveOutcome::Saved(tail))
        }
        (_, "+FULLRESYNC") => {
            let Some(stem) = wanted.stem.as_deref() else {
                return Ok(SaveOutcome::Saved(Tail {
                    path: None,
                    bytes: 0,
                    counted: None,
                }));
            };
            let length = source.length().await?;
            // The directory may be on the disk of the journal, or of a server. It must not run
            // full.
            if disk::free_space(stem)
                .await
                .is_some_and(|free| free < length)
            {
                return Ok(SaveOutcome::NoRoom { bytes: length });
            }
            let mut sink = Sink::new(&wanted, &access).await?;
            source.pour(length, &mut sink, &done).await?;
            let tail = sink
                .close(length, &format!("0-{}.rdb", wanted.to), false)
                .await?;
            Ok(SaveOutcome::Saved(tail))
        }
        (_, other) => Err(StoreError::Refused {
            what: format!("PSYNC at {}", connector.endpoint),
            answer: other.to_owned(),
        }),
    }
}

/// A connection that reads from the instance as a replica does.
struct Source {
    connection: RawConnection,
    name: String,
}

impl Source {
    async fn open(connector: &Connector) -> Result<Self, StoreError> {
        let name = format!("the replication stream of {}", connector.endpoint);
        let about = |error: ConnectionError| {
            error.about(
                &connector.endpoint,
                "reading the writes that the primary lacks",
            )
        };
        let mut source = Self {
            connection: connector.open_raw().await.map_err(about)?,
            name,
        };
        if let Some(auth) = connector.auth() {
            bounded(&source.name, source.connection.query(&auth)).await?;
            let said = source.line().await?;
            if said != "+OK" {
                return Err(about(ConnectionError::Denied(Denial::Login(said))));
            }
        }
        Ok(source)
    }

    /// Sends `PSYNC`. Returns the first word of the answer if Redis accepts, and the whole answer
    /// if it refuses.
    async fn psync(
        &mut self,
        from: Option<(&str, u64)>,
        access: &WriteAccess,
    ) -> Result<String, StoreError> {
        bounded(
            &self.name,
            self.connection
                .execute(&commands::request_stream(from), access),
        )
        .await?;
        let said = self.line().await?;
        let word = said.split(' ').next().unwrap_or_default();
        Ok(match word {
            "+CONTINUE" | "+FULLRESYNC" => word.to_owned(),
            _ => said,
        })
    }

    /// Reads a line. Skips empty lines, which Redis sends to keep the connection alive.
    async fn line(&mut self) -> Result<String, StoreError> {
        loop {
            let mut line = Vec::new();

            let mut limited = self.connection.reader().take(LINE_BYTES_MAX);
            bounded(&self.name, limited.read_until(b'\n', &mut line)).await?;
            if line.last() != Some(&b'\n') {
                return Err(ended(&self.name));
            }
            let text = String::from_utf8_lossy(&line).trim_end().to_owned();
            if !text.is_empty() {
                return Ok(text);
            }
        }
    }

    /// Reads the length of the data that follow.
    async fn length(&mut self) -> Result<u64, StoreError> {
        let line = self.line().await?;
        let length = line
            .strip_prefix('$')
            .and_then(|digits| digits.parse().ok());
        length.ok_or_else(|| StoreError::Unreadable {
            what: self.name.clone(),
            why: format!("expected the length of the data, found {line:?}"),
        })
    }

    async fn exactly(&mut self, length: u64) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];

        bounded(&self.name, self.connection.reader().read_exact(&mut bytes)).await?;
        Ok(bytes)
    }

    /// Saves the commands after the fork. `earlier` is what the instance sent before them.
    async fn commands(
        &mut self,
        wanted: &TailSpec,
        fork: u64,
        earlier: Vec<u8>,
        done: &StepProgress,
        access: &WriteAccess,
    ) -> Result<Tail, StoreError> {
        let length = wanted.to.saturating_sub(fork);
        let start = self.exactly(length.min(START_BYTES)).await?;
        let database = database_at_end(&earlier, KEY_PREFIX);
        let database = database.or_else(|| database_of(&start, KEY_PREFIX));
        drop(earlier);
        let mut sink = Sink::new(wanted, access).await?;
        let kind = match database {
            Some(database) => {
                sink.select(database).await?;
                "resp"
            }
            None => {
                sink.write(UNKNOWN).await?;
                "unknown-database.resp"
            }
        };
        sink.put(&start).await?;
        let rest = length.saturating_sub(START_BYTES);
        self.pour(rest, &mut sink, done).await?;
        let end = format!("{}-{}.{kind}", fork.saturating_add(1), wanted.to);
        sink.close(length, &end, true).await
    }

    async fn pour(
        &mut self,
        length: u64,
        sink: &mut Sink,
        done: &StepProgress,
    ) -> Result<(), StoreError> {
        let mut left = length;
        let mut chunk = vec![0; CHUNK];
        while left > 0 {
            let most = usize::try_from(left).unwrap_or(CHUNK).min(CHUNK);

            let count = bounded(
                &self.name,
                self.connection.reader().read(&mut chunk[..most]),
            )
            .await?;
            if count == 0 {
                return Err(ended(&self.name));
            }
            sink.put(&chunk[..count]).await?;
            left = left.saturating_sub(u64::try_from(count).unwrap_or(left));
            done.set(length.saturating_sub(left));
        }
        Ok(())
    }
}

fn ended(name: &str) -> StoreError {
    StoreError::Unreachable {
        endpoint: name.to_owned(),
        why: "the connection closed before all writes were read".to_owned(),
    }
}

async fn bounded<T>(
    name: &str,
    doing: impl Future<Output = io::Result<T>>,
) -> Result<T, StoreError> {
    match timeout(SILENT_MOST, doing).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(StoreError::Unreachable {
            endpoint: name.to_owned(),
            why: error.to_string(),
        }),
        Err(_) => Err(StoreError::timed_out(name, SILENT_MOST)),
    }
}

/// Counts the commands of a tail, and writes them to a file if one is wanted.
struct Sink {
    counter: Counter<'static>,
    file: Option<PartFile>,
}

/// A file that is not complete yet.
struct PartFile {
    file: File,
    /// Its present path.
    part: PathBuf,
    /// Its final path, without offsets and extension.
    stem: PathBuf,
}

impl Sink {
    async fn new(wanted: &TailSpec, access: &WriteAccess) -> Result<Self, StoreError> {
        let counter = Counter::new(KEY_PREFIX);
        let Some(stem) = &wanted.stem else {
            return Ok(Self {
                counter,
                file: None,
            });
        };
        if let Some(directory) = stem.parent() {
            disk::create_private_directory(directory, access).map_err(|error| {
                StoreError::file("cannot create the directory", directory, error)
            })?;
        }
        let part = wanted.part.clone();
        let mut options = File::options();
        // The file holds the clients' data, so only the agent's user may read it.
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options
            .open(&part)
            .await
            .map_err(|error| StoreError::file("cannot create", &part, error))?;
        Ok(Self {
            counter,
            file: Some(PartFile {
                file,
                part,
                stem: stem.to_path_buf(),
            }),
        })
    }

    /// Writes a `SELECT`. Without it, a replay of the file would write to the wrong database.
    async fn select(&mut self, database: u32) -> Result<(), StoreError> {
        let database = database.to_string();
        let text = format!(
            "*2\r\n$6\r\nSELECT\r\n${}\r\n{database}\r\n",
            database.len()
        );
        self.write(text.as_bytes()).await
    }

    async fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.counter.feed(bytes);
        self.write(bytes).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        if let Some(PartFile { file, part, .. }) = &mut self.file {
            file.write_all(bytes)
                .await
                .map_err(|error| StoreError::file("cannot write to", part, error))?;
        }
        Ok(())
    }

    /// Saves the file durably under its final name. Deletes it if it holds `commands` and none of
    /// them changes data.
    async fn close(self, bytes: u64, end: &str, commands: bool) -> Result<Tail, StoreError> {
        let counted = commands.then(|| self.counter.counted());
        let worthless = counted.is_some_and(|counted| counted.changes == 0);
        let Some(PartFile {
            mut file,
            part,
            stem,
        }) = self.file
        else {
            return Ok(Tail {
                path: None,
                bytes,
                counted,
            });
        };
        if worthless {
            // If the file stays, the next tail overwrites it.
            let _ = tokio::fs::remove_file(&part).await;
            return Ok(Tail {
                path: None,
                bytes,
                counted,
            });
        }
        let path = ending(&stem, end);
        let durable = async {
            file.flush().await?;
            let file = file.into_std().await;
            let to = path.clone();
            tokio::task::spawn_blocking(move || tenure_host::durable::rename(&file, &part, &to))
                .await?
        };
        durable
            .await
            .map_err(|error: io::Error| StoreError::file("cannot save", &path, error))?;
        Ok(Tail {
            path: Some(path),
            bytes,
            counted,
        })
    }
}

/// Appends a dot and the extension `end` to a path.
fn ending(stem: &Path, end: &str) -> PathBuf {
    let mut name = stem.as_os_str().to_owned();
    name.push(".");
    name.push(end);
    PathBuf::from(name)
}
