//! The write-ahead log: votes and entries in one order, in segment files in a data directory's
//! `log/`.
//!
//! # Files
//!
//! Segments are named `log/%020d.wal`, numbered from 1 without gaps. Each has a header and a
//! sequence of *batches* ([`frame`]). Each batch is a sequence of *records* ([`record`]).
//!
//! A segment begins with a batch that repeats the vote, the committed and purged positions, and the
//! last entry. So older segments can be removed once all their entries are purged or replaced. A
//! segment gets its name only when this first batch is durable.
//!
//! Written bytes never change. A file may end with zeros, as room for later batches.
//!
//! # What a crash can damage
//!
//! The log writes one batch at a time, and makes it durable (`fdatasync`) before it begins the
//! next. Each batch names the batch that was durable before it. So a power cut can corrupt only the
//! last batch. Any of that batch's pages may be there, and any may be missing.
//!
//! That gives the rule at start:
//!
//! - *Damage*: a batch is not intact, but something later says that it was durable. That is a later
//!   batch in the file, or a later segment. The server refuses to start, names file and offset, and
//!   changes nothing.
//! - *Torn write*: the batch at the end of the last segment is not intact, and nothing later
//!   confirms it. It was never acknowledged. The server cuts it off and logs that.
//!
//! This rule mistakes one kind of damage for a torn write. A bit flips in the last batch after it
//! was acknowledged, and before anything is written after it. To keep that time short, a log that
//! is idle for [`WalOptions::seal_after`] writes an empty batch, the *seal*. So does a log that is
//! closed. The seal vouches for the last batch. After that only the seal itself can be mistaken,
//! and it holds nothing that was acknowledged.
//!
//! One risk is left: a disk that loses power, and also corrupts bits that it confirmed within that
//! time. Only the copies on other servers help against that.
//!
//! The log never retries a failed write or `fdatasync`: the kernel may have dropped the pages and
//! marked them clean. The log then acknowledges nothing more. The next start writes the last batch
//! again before it counts.
//!
//! # Why not a library
//!
//! The `raft-log` crate (0.4.6, on `chunked-wal` 0.2.3) was tested against the same rule. It breaks
//! the rule in two ways, and neither can be fixed from outside:
//!
//! - It lost acknowledged entries without an error. The test flipped 120 single bits in the first
//!   60 bytes of an entry. 49 acknowledged entries followed in the same file. Three flips, all in a
//!   length, opened without those 50 entries. The crate takes an early end of the file for a torn
//!   write, and does not look at what follows.
//! - It refused a log after an ordinary power cut: a torn write whose first page was lost and whose
//!   second was kept.

pub mod disk;
mod error;
pub mod frame;
mod index;
mod load;
mod read;
pub mod record;
mod replay;
pub mod segment;
mod shared;
mod writer;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

pub use error::LogError;
pub use shared::LogStats;

pub(crate) use shared::Shared;
pub(crate) use writer::{Append, Op, WalWriter};

use crate::error::OpenError;
use disk::Disk;
use index::Index;
use writer::WriteBatch;

/// Sizes and times of a log. The defaults are right; tests use small ones.
#[derive(Debug, Clone, Copy)]
pub struct WalOptions {
    /// The log begins a new segment when one has this size, in bytes.
    pub segment_bytes: u64,
    /// A batch takes no more operations once it has this many bytes.
    pub batch_bytes: usize,
    /// Zeros that the log writes ahead when the file has to grow, in bytes.
    pub ahead_bytes: usize,
    /// Recent entries that stay in memory, in bytes.
    pub cache_bytes: usize,
    /// How long the log is idle before it writes the seal.
    pub seal_after: Duration,
    /// Whether a separate thread writes. Simulations need false: there no thread may run beside the
    /// simulated time. Each append then waits until it is durable, and the log writes the seal only
    /// when it is closed.
    pub on_thread: bool,
}

impl Default for WalOptions {
    fn default() -> Self {
        WalOptions {
            segment_bytes: 16 << 20,
            batch_bytes: 4 << 20,
            ahead_bytes: 256 << 10,
            cache_bytes: 64 << 20,
            seal_after: Duration::from_millis(100),
            on_thread: true,
        }
    }
}

/// Opens the log in `dir`. Reads and checks all of it, cuts off a torn end, and makes the rest
/// durable. Returns the writer, which needs its own thread, and the state that it shares.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    dir: &Path,
    store: u128,
    options: WalOptions,
    queue: Receiver<Op>,
) -> Result<(WalWriter, Arc<Shared>), OpenError> {
    let mut loaded = load::load(&*disk, dir, store)?;
    loaded.repair(&*disk, dir)?;
    let load::Loaded {
        replay,
        files,
        last,
        ..
    } = loaded;
    let (number, file) = files
        .last()
        .cloned()
        .expect("a log has at least one segment");
    let older: VecDeque<u64> = files
        .iter()
        .take(files.len() - 1)
        .map(|(number, _)| replay.end_of_segment(*number))
        .collect();
    let state = replay.state;
    let index = Index::restored(
        state.purged,
        replay.first,
        replay.places,
        options.cache_bytes,
    );
    let shared = Arc::new(Shared::new(
        dir.to_owned(),
        index,
        files.into_iter().collect(),
        state.vote,
        state.committed,
        last.seq,
    ));
    let end = last.end();
    let writer = WalWriter {
        disk,
        dir: dir.to_owned(),
        store,
        options,
        shared: Arc::clone(&shared),
        queue,
        file,
        number,
        end,
        allocated: end,
        seq: last.seq,
        state,
        older,
        sealed: false,
        batch: WriteBatch::default(),
    };
    Ok((writer, shared))
}
