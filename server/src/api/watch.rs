//! Watches: a snapshot first, then every change.
//!
//! A watcher holds a cursor and at most one portion that is being sent. Later changes stay in the
//! event ring, which all watchers share. A watcher that falls behind the ring gets `Compacted` and
//! starts over with a snapshot.
//!
//! Records are state, not history: of several changes to one record, only the latest is sent.
//!
//! While nothing changes, a watcher receives a progress notification every second, or less often if
//! it asks for that. A cursor is valid on every server, and a server that has not yet reached the
//! cursor makes the watcher wait.

use super::{
    interests::Interest,
    portion::{Portion, Purpose},
    read::Reads,
};
use crate::{consensus::Consensus, meters::Watching};
use futures::{Stream, stream};
use std::{collections::BTreeMap, sync::Arc, sync::atomic::Ordering::Relaxed, time::Duration};
use tenure_core::state::{Compacted, Event, EventBatch, Filter, Key, Record};
use tenure_core::values::Revision;
use tenure_proto::v1::{self, watch_response::Kind};
use tenure_storage::StateReader;
use tonic::Status;

/// After this long without a change the watcher gets a progress message. So silence means a broken
/// connection.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The longest interval that a watcher may ask for.
const PROGRESS_EVERY_MAX: Duration = Duration::from_secs(60);

/// Records in one page of a snapshot.
const PAGE_RECORDS: usize = 512;

/// Events that are merged into one portion, give or take one revision.
const PORTION_EVENTS: usize = 4_096;

/// A watcher's progress. The server counts the current portion as sent.
enum Stage {
    /// The snapshot's pages up to this key. Records change while pages are sent. So the tail begins
    /// at the revision at which the first page was read.
    Pages { began: Revision, sent: Option<Key> },
    /// All pages, and all changes up to this revision.
    Tail(Revision),
    /// Everything up to this revision.
    Following(Revision),
    /// No records yet. The watcher is new, or it fell behind and needs a new snapshot.
    Compacted,
}

pub(super) struct Watcher {
    consensus: Consensus,
    reader: StateReader,
    interest: Interest,
    progress_every: Duration,
    reads: Reads,
    filter: Arc<Filter>,
    stage: Stage,
    portion: Option<Portion>,
    _counted: Watching,
}

impl Watcher {
    /// A watcher that continues after a revision, or starts with a snapshot.
    pub(super) fn new(
        consensus: &Consensus,
        reads: Reads,
        filter: Filter,
        after: Option<u64>,
    ) -> Self {
        let reader = consensus.reader().clone();
        let filter = Arc::new(filter);
        let revision = reader.read(|state| state.revision());
        let interest = reads.interests.add(filter.clone(), revision);
        let stage = after.map_or(Stage::Compacted, |revision| {
            Stage::Following(Revision(revision))
        });
        Self {
            consensus: consensus.clone(),
            reader,
            interest,
            progress_every: PROGRESS_EVERY,
            reads,
            filter,
            stage,
            portion: None,
            _counted: consensus.meters().watcher("grpc"),
        }
    }

    /// Sets the interval between progress messages, within the limits.
    pub(super) fn with_progress_ms(mut self, every: u64) -> Self {
        self.progress_every =
            Duration::from_millis(every).clamp(PROGRESS_EVERY, PROGRESS_EVERY_MAX);
        self
    }

    /// The stream of messages. Each is made when the connection has room for it.
    pub(super) fn answers(self) -> impl Stream<Item = Result<v1::WatchResponse, Status>> + Send {
        stream::unfold(self, |mut watcher| async move {
            let answer = watcher.next().await?;
            Some((Ok(answer), watcher))
        })
    }

    /// The next message. None when the server stops.
    async fn next(&mut self) -> Option<v1::WatchResponse> {
        loop {
            if let Some(portion) = &mut self.portion {
                let (revision, kind, finished) = portion.next_message();
                if finished {
                    self.portion = None;
                }
                return Some(self.answer(revision, kind));
            }
            match &self.stage {
                Stage::Compacted => {
                    let began = self.reader.read(|state| state.revision());
                    self.stage = Stage::Pages { began, sent: None };
                }
                Stage::Pages { began, sent } => {
                    let (began, sent) = (*began, sent.clone());
                    self.take_page(began, sent);
                }
                Stage::Tail(cursor) => {
                    if let Err(compacted) = self.take_tail(*cursor) {
                        return Some(self.fell_behind(compacted));
                    }
                }
                Stage::Following(cursor) => return self.follow(*cursor).await,
            }
        }
    }

    fn take_page(&mut self, began: Revision, sent: Option<Key>) {
        let first = sent.is_none();
        let page = self
            .reader
            .read(|state| self.filter.page(state, sent.as_ref(), PAGE_RECORDS));
        self.stage = match page.last().map(Record::key) {
            Some(last) if page.len() == PAGE_RECORDS => Stage::Pages {
                began,
                sent: Some(last),
            },
            Some(_) | None => Stage::Tail(began),
        };
        let records = page
            .into_iter()
            .map(|record| (record.key(), Some(record)))
            .collect();
        self.portion = Some(Portion::new(
            Purpose::Snapshot { first, last: false },
            began,
            records,
        ));
    }

    /// Takes the changes after `cursor`. They end the snapshot if they reach the present.
    fn take_tail(&mut self, cursor: Revision) -> Result<(), Compacted> {
        let batches = self.reader.events_after(cursor, PORTION_EVENTS)?;
        let (batches, all) = portion_of(&batches);
        let reached = batches.last().map_or(cursor, |batch| batch.revision);
        self.stage = if all {
            Stage::Following(reached)
        } else {
            Stage::Tail(reached)
        };
        let purpose = Purpose::Snapshot {
            first: false,
            last: all,
        };
        self.portion = Some(Portion::new(purpose, reached, self.merge(batches)));
        Ok(())
    }

    /// Waits for changes after `cursor`, or until a progress message is due.
    ///
    /// A watcher that comes from another server may be ahead of this one. It then waits until this
    /// server has caught up: a watch never goes backwards.
    async fn follow(&mut self, mut cursor: Revision) -> Option<v1::WatchResponse> {
        let quiet = tokio::time::sleep(self.progress_every);
        tokio::pin!(quiet);
        let mut is_due = false;
        loop {
            cursor = self.interest.skip(cursor);
            let batches = match self.reader.events_after(cursor, PORTION_EVENTS) {
                Ok(batches) => batches,
                Err(compacted) => return Some(self.fell_behind(compacted)),
            };
            if !batches.is_empty() {
                let (batches, _) = portion_of(&batches);
                cursor = batches.last().map_or(cursor, |batch| batch.revision);
                let merged = self.merge(batches);
                if merged.is_empty() {
                    continue;
                }
                self.stage = Stage::Following(cursor);
                let mut portion = Portion::new(Purpose::Changes, cursor, merged);
                let (revision, kind, finished) = portion.next_message();
                self.portion = (!finished).then_some(portion);
                return Some(self.answer(revision, kind));
            }
            if is_due {
                self.stage = Stage::Following(cursor);
                let progress = v1::watch_response::Progress {};
                return Some(self.answer(cursor, Kind::Progress(progress)));
            }
            tokio::select! {
                () = self.consensus.closed() => return None,
                () = self.interest.woken() => {}
                () = &mut quiet => is_due = true,
            }
        }
    }

    fn fell_behind(&mut self, compacted: Compacted) -> v1::WatchResponse {
        self.stage = Stage::Compacted;
        self.consensus.meters().compactions.fetch_add(1, Relaxed);
        let oldest = compacted.oldest.0;
        self.answer(
            compacted.oldest,
            Kind::Compacted(v1::watch_response::Compacted { oldest }),
        )
    }

    /// The latest value of every changed record that the filter wants.
    fn merge(&self, batches: &[EventBatch]) -> Vec<(Key, Option<Record>)> {
        let all = batches.iter().flat_map(|batch| batch.events.iter());
        let wanted = all.filter(|event| self.filter.wants(&event.key));
        let latest: BTreeMap<Key, Option<Record>> = wanted
            .map(|Event { key, after }| (key.clone(), after.clone()))
            .collect();
        latest.into_iter().collect()
    }

    fn answer(&self, revision: Revision, kind: Kind) -> v1::WatchResponse {
        let header = Some(self.reads.header(revision.0, self.reads.age()));
        v1::WatchResponse {
            header,
            kind: Some(kind),
        }
    }
}

/// The complete batches that fit into one portion, at least one. Also returns whether these are
/// all.
fn portion_of(batches: &[EventBatch]) -> (&[EventBatch], bool) {
    let mut events = 0;
    let mut taken = 0;
    for batch in batches {
        events += batch.events.len();
        if taken > 0 && events > PORTION_EVENTS {
            break;
        }
        taken += 1;
    }
    (
        &batches[..taken],
        taken == batches.len() && taken < PORTION_EVENTS,
    )
}
