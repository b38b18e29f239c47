//! Wakes only the watchers that want a change. Otherwise each change would wake every watcher.
//!
//! One task reads the event ring for all watchers. It passes no events on: a watcher that is woken
//! reads the ring itself. A watcher also learns which revisions had nothing for it. So a sleeping
//! watcher does not fall behind the ring.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::state::{Compacted, EventBatch, Filter, Key, RecordKind};
use tenure_core::values::{Revision, ServiceName};
use tenure_storage::StateReader;
use tokio::sync::Notify;

/// Revisions that are read under one lock.
const BATCHES_MAX: usize = 1_024;
/// A filter with more services is listed as one for all services. That bounds the index for each
/// watcher.
const SERVICES_LISTED_MAX: usize = 64;

/// A key in the index of watchers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    /// The records of a kind that belong to no service.
    Unowned(RecordKind),
    /// The records of a kind that belong to any service.
    AnyService(RecordKind),
    /// The records of one service.
    Service(ServiceName),
}

fn topics(filter: &Filter) -> Vec<Topic> {
    let wanted = |kind: &RecordKind| filter.kinds.is_empty() || filter.kinds.contains(kind);
    let kinds = RecordKind::ALL.into_iter().filter(wanted);
    let mut topics: Vec<_> = kinds.clone().map(Topic::Unowned).collect();
    if (1..=SERVICES_LISTED_MAX).contains(&filter.services.len()) {
        topics.extend(filter.services.iter().cloned().map(Topic::Service));
    } else {
        topics.extend(kinds.map(Topic::AnyService));
    }
    topics
}

/// One watcher. The revisions after `from`, up to `until`, have no event for this watcher.
struct Entry {
    filter: Arc<Filter>,
    bell: Arc<Notify>,
    from: Revision,
    /// None means up to the last revision that was read.
    until: Option<Revision>,
}

impl Entry {
    fn wake(&mut self, read: Revision) {
        if self.until.is_none() {
            self.until = Some(read);
            self.bell.notify_one();
        }
    }
}

#[derive(Default)]
struct Index {
    /// The last revision that was read.
    read: Revision,
    next_id: u64,
    entries: BTreeMap<u64, Entry>,
    listed: BTreeSet<(Topic, u64)>,
}

impl Index {
    /// Processes the ring's events after `self.read`.
    fn take_in(&mut self, batches: Result<Vec<EventBatch>, Compacted>) {
        let batches = match batches {
            Ok(batches) => batches,
            Err(Compacted { oldest }) => {
                self.entries
                    .values_mut()
                    .for_each(|entry| entry.wake(self.read));
                self.read = oldest;
                return;
            }
        };
        let mut seen = BTreeSet::new();
        for batch in &batches {
            for key in batch.events.iter().map(|event| &event.key) {
                let Some(kind) = RecordKind::of(key) else {
                    continue;
                };
                if !seen.insert((kind, key.service())) {
                    continue;
                }
                if let Some(service) = key.service() {
                    self.wake(Topic::AnyService(kind), key);
                    self.wake(Topic::Service(service.clone()), key);
                } else {
                    self.wake(Topic::Unowned(kind), key);
                }
            }
            self.read = batch.revision;
        }
    }

    fn wake(&mut self, topic: Topic, key: &Key) {
        for (_, id) in self.listed.range((topic.clone(), 0)..=(topic, u64::MAX)) {
            if let Some(entry) = self
                .entries
                .get_mut(id)
                .filter(|entry| entry.filter.wants(key))
            {
                entry.wake(self.read);
            }
        }
    }
}

/// The interests of all watchers of one server.
#[derive(Default)]
pub(super) struct Interests {
    index: Mutex<Index>,
    first_added: Notify,
}

impl Interests {
    /// Reads the ring for ever. Sleeps while there is no watcher.
    pub(super) async fn run(&self, reader: &StateReader) {
        let mut progress = reader.progress();
        loop {
            progress.borrow_and_update();
            match self.read(reader) {
                None => self.first_added.notified().await,
                Some(true) => tokio::task::yield_now().await,
                // `changed` cannot fail, because the reader holds the sender.
                Some(false) => progress.changed().await.unwrap_or_default(),
            }
        }
    }

    /// Reads a part of the ring. Returns whether more may be left, or None if there is no watcher.
    fn read(&self, reader: &StateReader) -> Option<bool> {
        let mut index = self.index.lock();
        if index.entries.is_empty() {
            return None;
        }
        let batches = reader.events_after(index.read, BATCHES_MAX);
        let is_all = batches.as_ref().is_ok_and(|all| all.len() < BATCHES_MAX);
        index.take_in(batches);
        Some(!is_all)
    }

    /// Adds a watcher, which must read the ring once before it waits. The state has reached
    /// `revision`.
    pub(super) fn add(self: &Arc<Self>, filter: Arc<Filter>, revision: Revision) -> Interest {
        let mut index = self.index.lock();
        if index.entries.is_empty() {
            index.read = revision;
            self.first_added.notify_one();
        }
        index.next_id += 1;
        let (id, bell) = (index.next_id, Arc::new(Notify::new()));
        index
            .listed
            .extend(topics(&filter).into_iter().map(|topic| (topic, id)));
        let entry = Entry {
            filter,
            bell: bell.clone(),
            from: index.read,
            until: None,
        };
        index.entries.insert(id, entry);
        let all = self.clone();
        Interest { all, id, bell }
    }
}

/// One watcher's place in the index. Dropping it removes the watcher.
pub(super) struct Interest {
    all: Arc<Interests>,
    id: u64,
    bell: Arc<Notify>,
}

impl Interest {
    /// Moves a cursor over the revisions that have nothing for the watcher. Read the ring after
    /// this call.
    pub(super) fn skip(&self, cursor: Revision) -> Revision {
        let mut index = self.all.index.lock();
        let read = index.read;
        let Some(entry) = index.entries.get_mut(&self.id) else {
            return cursor;
        };
        let from = std::mem::replace(&mut entry.from, read);
        let until = entry.until.take().unwrap_or(read);
        // Nothing is known about the revisions before `from`. Skipping them would leave a gap
        // (promise 8).
        if cursor < from {
            cursor
        } else {
            cursor.max(until)
        }
    }

    /// Returns once a wanted change may have come since the last `skip`.
    pub(super) async fn woken(&self) {
        self.bell.notified().await;
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        let mut index = self.all.index.lock();
        if let Some(entry) = index.entries.remove(&self.id) {
            for topic in topics(&entry.filter) {
                index.listed.remove(&(topic, self.id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tenure_core::state::Event;

    fn name(service: &str) -> ServiceName {
        ServiceName::new(service).unwrap()
    }

    fn add(all: &Arc<Interests>, kinds: &[RecordKind], services: &[&str]) -> Interest {
        let filter = Filter {
            kinds: kinds.iter().copied().collect(),
            services: services.iter().map(|service| name(service)).collect(),
        };
        all.add(Arc::new(filter), Revision(10))
    }

    fn change(all: &Interests, revision: u64, key: Key) {
        let (revision, events) = (Revision(revision), [Event { key, after: None }].into());
        all.index
            .lock()
            .take_in(Ok(vec![EventBatch { revision, events }]));
    }

    fn is_woken(interest: &Interest) -> bool {
        interest.woken().now_or_never().is_some()
    }

    #[test]
    fn a_change_wakes_only_the_watchers_that_want_it() {
        for (key, woken) in [
            (Key::Service(name("a")), [true, true, false, false, true]),
            (Key::Settings, [true, true, true, false, false]),
        ] {
            let all = Arc::default();
            let watchers = [
                add(&all, &[], &[]),
                add(&all, &[], &["a"]),
                add(&all, &[], &["b"]),
                add(&all, &[RecordKind::Instance], &["a"]),
                add(&all, &[RecordKind::Service], &[]),
            ];
            change(&all, 11, key);
            assert_eq!(watchers.map(|watcher| is_woken(&watcher)), woken);
            assert!(all.index.lock().listed.is_empty());
        }
    }

    #[test]
    fn a_cursor_skips_no_wanted_change() {
        let all = Arc::default();
        let watcher = add(&all, &[], &["a"]);
        for (revision, service) in [(11, "b"), (12, "a"), (13, "b"), (14, "a")] {
            change(&all, revision, Key::Service(name(service)));
        }
        assert_eq!(watcher.skip(Revision(10)), Revision(11));
        assert_eq!(watcher.skip(Revision(12)), Revision(12));
        change(&all, 15, Key::Service(name("b")));
        assert_eq!(watcher.skip(Revision(14)), Revision(15));
        assert_eq!(watcher.skip(Revision(99)), Revision(99));
    }

    #[test]
    fn lost_events_wake_every_watcher_and_are_not_skipped() {
        let all = Arc::default();
        let watcher = add(&all, &[], &["a"]);
        let oldest = Revision(50);
        all.index.lock().take_in(Err(Compacted { oldest }));
        assert!(is_woken(&watcher));
        assert_eq!(watcher.skip(Revision(10)), Revision(10));
    }
}
