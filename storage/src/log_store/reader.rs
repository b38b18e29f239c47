//! Reads the log while its store writes it.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use openraft::{OptionalSend, RaftLogReader};
use prometheus_client::metrics::histogram::Histogram;

use crate::types::{Entry, LogId, TypeConfig, Vote};
use crate::wal::{LogError, Shared};
use crate::work;

/// Maximum total size of the entries in one read, in bytes, when the caller sets no limit.
const READ_BYTES: usize = 1 << 20;

/// Reads the log while its store writes it. Each follower can have its own reader.
#[derive(Debug, Clone)]
pub struct LogReader {
    shared: Arc<Shared>,
}

impl LogReader {
    pub(super) fn new(shared: Arc<Shared>) -> LogReader {
        LogReader { shared }
    }

    /// The number of the last durable batch. After a restart the log has this batch, and maybe
    /// later ones.
    pub fn durable_batch(&self) -> u64 {
        self.shared.durable()
    }

    /// How many seconds each batch took to become durable, since the log was opened.
    pub fn syncs(&self) -> Histogram {
        self.shared.syncs()
    }

    /// The time within which 99 % of the latest batches became durable. None before the first
    /// batch.
    pub fn sync_p99(&self) -> Option<std::time::Duration> {
        self.shared.sync_p99()
    }

    /// The shortest time that one of the latest three batches took to become durable. 0 before the
    /// third batch.
    pub fn sync_least(&self) -> std::time::Duration {
        self.shared.sync_least()
    }

    /// The latest vote that was handed to the log since it was opened. It may not be durable yet.
    pub fn vote_cast(&self) -> Option<Vote> {
        self.shared.vote_cast()
    }

    /// The directory of the log's files.
    pub fn dir(&self) -> &std::path::Path {
        self.shared.dir()
    }

    /// The size of the log's files, in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.shared.file_bytes()
    }

    async fn read(&self, range: Range<u64>, limit: usize) -> Result<Vec<Entry>, io::Error> {
        self.shared.check()?;
        let (runs, warm) = self.shared.find(range, limit);
        if runs.is_empty() {
            return Ok(warm);
        }
        // The read may wait for the disk, and must not block the caller's thread.
        let read = work::blocking(move || {
            let mut entries = Vec::new();
            for run in runs {
                run.read(&mut entries)?;
            }
            entries.extend(warm);
            Ok::<_, LogError>(entries)
        });
        Ok(read.await.map_err(io::Error::other)??)
    }
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(indexes(&range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.vote())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start..end, READ_BYTES).await
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let state = (self.clone(), indexes(&range));
        let pieces = stream::unfold(state, |(reader, range)| async move {
            if range.is_empty() {
                return None;
            }
            match reader.read(range.clone(), READ_BYTES).await {
                Ok(entries) => {
                    let start = entries.last()?.log_id.index + 1;
                    let items: Vec<_> = entries.into_iter().map(Ok).collect();
                    Some((stream::iter(items), (reader, start..range.end)))
                }
                Err(e) => Some((stream::iter(vec![Err(e)]), (reader, 0..0))),
            }
        });
        Box::pin(pieces.flatten())
    }

    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        let (first, last) = range.into_inner();
        Ok(self
            .shared
            .with_index(|index| index.last_of_each_term(first, last)))
    }
}
