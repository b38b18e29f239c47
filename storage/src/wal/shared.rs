//! What the writer, the store and its readers share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::histogram::Histogram;
use tenure_core::values::buckets;

use super::disk::DiskFile;
use super::error::LogError;
use super::index::Index;
use super::read::{Run, runs};
use crate::types::{Entry, LogId, Vote};

/// The log in memory.
#[derive(Debug)]
pub struct Shared {
    dir: PathBuf,
    memory: Mutex<Memory>,
    failed: OnceLock<LogError>,
    batches: AtomicU64,
    bytes: AtomicU64,
    syncs: Histogram,
    /// The durations of the latest 256 batches in microseconds, as a ring buffer. 0 marks an unused
    /// slot.
    latest_syncs: Vec<AtomicU64>,
    /// The number of the last batch that is durable.
    durable: AtomicU64,
}

#[derive(Debug)]
struct Memory {
    index: Index,
    files: BTreeMap<u32, Arc<dyn DiskFile>>,
    vote: Option<Vote>,
    /// The latest vote that was handed to the log, whether it is durable or not.
    vote_cast: Option<Vote>,
    committed: Option<LogId>,
    /// A committed position that is not written yet, and how many operations must be written before
    /// it.
    committed_waits: Option<(u64, Option<LogId>)>,
}

/// Statistics of a log since it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogStats {
    /// Batches written, each with one `fdatasync`.
    pub batches: u64,
    /// The total size of the written batches, in bytes.
    pub bytes: u64,
    /// The number of entries in the log.
    pub entries: usize,
    /// The number of entries that are cached in memory.
    pub cached: usize,
    /// The memory that the cached entries use, in bytes.
    pub cached_bytes: usize,
    /// The number of segment files.
    pub segments: usize,
}

impl Shared {
    /// Starts from the log that was loaded.
    pub fn new(
        dir: PathBuf,
        index: Index,
        files: BTreeMap<u32, Arc<dyn DiskFile>>,
        vote: Option<Vote>,
        committed: Option<LogId>,
        durable: u64,
    ) -> Shared {
        let memory = Memory {
            vote_cast: None,
            index,
            files,
            vote,
            committed,
            committed_waits: None,
        };
        Shared {
            dir,
            memory: Mutex::new(memory),
            failed: OnceLock::new(),
            batches: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            syncs: Histogram::new(buckets::fast().map(|bound| bound.as_secs_f64())),
            latest_syncs: (0..256).map(|_| AtomicU64::new(0)).collect(),
            durable: AtomicU64::new(durable),
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock()
    }

    /// Runs `f` on the index.
    pub fn with_index<T>(&self, f: impl FnOnce(&mut Index) -> T) -> T {
        f(&mut self.memory().index)
    }

    /// The last vote that is durable.
    pub fn vote(&self) -> Option<Vote> {
        self.memory().vote
    }

    /// The latest vote that was handed to the log since it was opened.
    pub fn vote_cast(&self) -> Option<Vote> {
        self.memory().vote_cast
    }

    /// Notes a vote that is about to be written.
    pub fn cast_vote(&self, vote: Vote) {
        self.memory().vote_cast = Some(vote);
    }

    /// Notes a vote that is durable.
    pub fn set_vote(&self, vote: Vote) {
        self.memory().vote = Some(vote);
    }

    /// The last committed position that was saved.
    pub fn committed(&self) -> Option<LogId> {
        self.memory().committed
    }

    /// Notes a committed position. The writer puts it into the next batch after the first `ops`
    /// operations.
    pub fn set_committed(&self, ops: u64, committed: Option<LogId>) {
        let mut memory = self.memory();
        memory.committed = committed;
        memory.committed_waits = Some((ops, committed));
    }

    /// The committed position to write after the first `ops` operations. `None` when there is no
    /// new one.
    pub fn take_committed(&self, ops: u64) -> Option<Option<LogId>> {
        let waits = &mut self.memory().committed_waits;
        waits.take_if(|(after, _)| *after <= ops).map(|(_, id)| id)
    }

    /// Lets readers find entries in this file.
    pub fn add_file(&self, number: u32, file: Arc<dyn DiskFile>) {
        self.memory().files.insert(number, file);
    }

    /// Forgets a removed file. Reads that have begun keep it open.
    pub fn remove_file(&self, number: u32) {
        self.memory().files.remove(&number);
    }

    /// Finds entries. Returns the reads to do from files, and the entries in memory that follow
    /// them.
    pub fn find(&self, range: Range<u64>, limit: usize) -> (Vec<Run>, Vec<Entry>) {
        let memory = self.memory();
        let found = memory.index.find(range, limit);
        let runs = runs(&self.dir, &memory.files, found.first, &found.cold);
        (runs, found.warm)
    }

    /// How long the batches took to become durable.
    pub fn syncs(&self) -> Histogram {
        self.syncs.clone()
    }

    /// The time within which 99 % of the latest batches became durable.
    pub fn sync_p99(&self) -> Option<Duration> {
        let all = self
            .latest_syncs
            .iter()
            .map(|sync| sync.load(Ordering::Relaxed));
        let mut all: Vec<u64> = all.filter(|micros| *micros > 0).collect();
        all.sort_unstable();
        all.get(all.len() * 99 / 100)
            .copied()
            .map(Duration::from_micros)
    }

    /// The shortest time that one of the latest three batches took to become durable. A single slow
    /// sync does not show.
    pub fn sync_least(&self) -> Duration {
        let [next, ..] = self.batches.load(Ordering::Relaxed).to_le_bytes();
        let took =
            |back| self.latest_syncs[usize::from(next.wrapping_sub(back))].load(Ordering::Relaxed);
        Duration::from_micros((1..=3).map(took).min().unwrap_or(0))
    }

    /// The directory of the log's files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The size of all files of the log.
    pub fn file_bytes(&self) -> u64 {
        let files = self.memory().files.clone();
        files.values().filter_map(|file| file.size().ok()).sum()
    }

    /// Counts a batch of `length` bytes, and the time of its write and sync.
    pub fn count_batch(&self, length: usize, took: Duration) {
        self.syncs.observe(took.as_secs_f64());
        let [place, ..] = self.batches.fetch_add(1, Ordering::Relaxed).to_le_bytes();
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.latest_syncs[usize::from(place)].store(micros.max(1), Ordering::Relaxed);
        self.bytes.fetch_add(length as u64, Ordering::Relaxed);
    }

    /// Notes that the batches up to this one are durable.
    pub fn set_durable(&self, batch: u64) {
        self.durable.store(batch, Ordering::Release);
    }

    /// The number of the last durable batch. It only grows, also across restarts.
    pub fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    /// The current statistics.
    pub fn stats(&self) -> LogStats {
        let memory = self.memory();
        let (entries, cached, cached_bytes) = memory.index.sizes();
        LogStats {
            batches: self.batches.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            entries,
            cached,
            cached_bytes,
            segments: memory.files.len(),
        }
    }

    /// Fails every later operation with `error`, or with the one that came first.
    pub fn poison(&self, error: LogError) -> LogError {
        self.failed.get_or_init(|| error).clone()
    }

    /// The first error, if there was one.
    pub fn check(&self) -> Result<(), LogError> {
        self.failed.get().map_or(Ok(()), |error| Err(error.clone()))
    }
}
