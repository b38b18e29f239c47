//! Combines two watches at two servers. A client notices only after seconds that a server hangs or
//! is cut off. The other watch delivers the changes meanwhile.

use super::{Freshness, event::WatchEvent, slot::PairSlot, stream::Watch};
use crate::{Error, shared::Shared};
use std::{collections::BTreeMap, sync::Arc};
use tenure_core::state::{Event, Filter, Key, Record};
use tenure_core::values::Revision;

/// The records that a watch has reported so far.
pub(crate) type Records = BTreeMap<Key, Record>;

/// One of the two watches, with its view.
struct CachedWatch {
    watch: Watch,
    cache: Records,
    revision: Option<Revision>,
}

impl CachedWatch {
    /// Applies an event. Returns whether the view has changed.
    fn take(&mut self, event: WatchEvent) -> bool {
        match event {
            WatchEvent::Snapshot { revision, records } => {
                self.cache = records
                    .into_iter()
                    .map(|record| (record.key(), record))
                    .collect();
                self.revision = Some(revision);
                true
            }
            WatchEvent::Changes { revision, events } => {
                change(&mut self.cache, events);
                self.revision = Some(revision);
                true
            }
            WatchEvent::Progress { .. }
            | WatchEvent::Compacted { .. }
            | WatchEvent::Interrupted { .. } => false,
        }
    }
}

/// Two watches of the same records. Together they never return an older state than before.
pub(crate) struct Pair {
    shared: Arc<Shared>,
    sides: [Option<CachedWatch>; 2],
    shown: Option<Revision>,
    freshness: Freshness,
    /// The last problem, for the error after a timeout.
    last: String,
}

impl Pair {
    pub(crate) fn new(shared: Arc<Shared>, filter: &Filter) -> Self {
        let side = |watch| {
            Some(CachedWatch {
                watch,
                cache: Records::new(),
                revision: None,
            })
        };
        let sides = if shared.options.watch_twice {
            let (one, other) = PairSlot::two();
            [one, other].map(|slot| side(Watch::seated(shared.clone(), filter, Some(slot))))
        } else {
            [side(Watch::new(shared.clone(), filter)), None]
        };
        Self {
            shared,
            sides,
            shown: None,
            freshness: Freshness::default(),
            last: "no server has sent the state of the cluster".to_owned(),
        }
    }

    /// The age of the returned views, from now on. Call this after you have published the latest
    /// view.
    pub(crate) fn freshness(&self) -> Freshness {
        self.note_ages();
        self.freshness.clone()
    }

    /// The returned view is at least as new as that of either watch, so the age of either holds for
    /// it.
    fn note_ages(&self) {
        for age in self
            .sides
            .iter()
            .flatten()
            .filter_map(|side| side.watch.age)
        {
            self.freshness.note(age);
        }
    }

    /// Waits for a new view that includes a revision, for at most the deadline of a call.
    pub(super) async fn reach(&mut self, revision: Revision) -> Result<&Records, Error> {
        let deadline = self.shared.until(self.shared.options.deadline);
        let reached = async {
            loop {
                let at = self.step().await?;
                if self.shown >= Some(revision) {
                    return Ok::<_, Error>(at);
                }
            }
        };
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(at) => self.cache(at?),
            Err(_) => Err(Error::Deadline {
                after: self.shared.options.deadline,
                last: self.last.clone(),
                leader: None,
            }),
        }
    }

    /// Waits for the next view.
    pub(crate) async fn next(&mut self) -> Result<&Records, Error> {
        let at = self.step().await?;
        self.cache(at)
    }

    fn cache(&self, at: usize) -> Result<&Records, Error> {
        let side = self.sides.get(at).and_then(Option::as_ref);
        let side = side.ok_or_else(|| Error::Invalid("there is no such watch".to_owned()))?;
        Ok(&side.cache)
    }

    /// Waits until one of the watches has a view that is not older than the last returned one.
    /// Returns the index of that watch. The future may be dropped and called again.
    async fn step(&mut self) -> Result<usize, Error> {
        loop {
            // Only now has the caller published the last view. Any earlier, its predecessor would
            // get its age.
            self.note_ages();
            let [one, other] = &mut self.sides;
            // With a single known server, a second watch would deliver nothing new.
            let both = self.shared.servers.count() > 1;
            let (at, event) = tokio::select! {
                event = next(one.as_mut()) => (0, event),
                event = next(other.as_mut()), if both => (1, event),
            };
            let event = event?;
            if let WatchEvent::Interrupted { why } = &event {
                self.last.clone_from(why);
            }
            let Some(side) = self.sides.get_mut(at).and_then(Option::as_mut) else {
                continue;
            };
            if side.take(event) && side.revision >= self.shown {
                self.shown = side.revision;
                return Ok(at);
            }
        }
    }
}

async fn next(side: Option<&mut CachedWatch>) -> Result<WatchEvent, Error> {
    match side {
        Some(side) => side.watch.next().await,
        None => std::future::pending().await,
    }
}

fn change(records: &mut Records, events: Vec<Event>) {
    for Event { key, after } in events {
        match after {
            Some(record) => records.insert(key, record),
            None => records.remove(&key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::records::Assignment;
    use tenure_core::values::ServiceName;

    #[test]
    fn events_add_replace_and_remove_records() {
        let name = ServiceName::new("redis").unwrap();
        let at = |revision| {
            Record::Assignment(Arc::new(Assignment::vacant(
                name.clone(),
                Revision(revision),
            )))
        };
        let (key, mut records) = (at(1).key(), Records::new());
        for after in [Some(at(1)), Some(at(2)), None] {
            let event = Event {
                key: key.clone(),
                after: after.clone(),
            };
            change(&mut records, vec![event]);
            assert_eq!(records.get(&key), after.as_ref());
        }
    }
}
