//! Combines two watches at two servers. A client notices only after seconds that a server hangs or is cut
//! off. The other watch delivers the changes meanwhile.

use super::{event::WatchEvent, slot::PairSlot, stream::Watch};
use crate::{Error, shared::Shared};
use std::sync::Arc;
use tenure_core::{Event, Filter, Record, Revision};

/// A view that is built from the records of a watch.
pub(crate) trait Cache: Default {
    /// Replaces the whole view by these records.
    fn replace(&mut self, records: Vec<Record>);
    /// Applies these changes.
    fn change(&mut self, events: Vec<Event>);
}

/// One of the two watches, with its view.
struct CachedWatch<P> {
    watch: Watch,
    cache: P,
    revision: Option<Revision>,
}

impl<P: Cache> CachedWatch<P> {
    /// Applies an event. Returns whether the view has changed.
    fn take(&mut self, event: WatchEvent) -> bool {
        match event {
            WatchEvent::Snapshot { revision, records } => {
                self.cache.replace(records);
                self.revision = Some(revision);
                true
            }
            WatchEvent::Changes { revision, events } => {
                self.cache.change(events);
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
pub(crate) struct Pair<P> {
    shared: Arc<Shared>,
    sides: [Option<CachedWatch<P>>; 2],
    shown: Option<Revision>,
    /// The last problem, for the error after a timeout.
    last: String,
}

impl<P: Cache> Pair<P> {
    pub(crate) fn new(shared: Arc<Shared>, filter: &Filter) -> Self {
        let side = |watch| {
            Some(CachedWatch {
                watch,
                cache: P::default(),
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
            last: "no server has sent its state".to_owned(),
        }
    }

    /// Waits for the first view, for at most the deadline of a call.
    pub(crate) async fn first(&mut self) -> Result<&P, Error> {
        let deadline = self.shared.until(self.shared.options.deadline);
        match tokio::time::timeout_at(deadline, self.step()).await {
            Ok(at) => self.cache(at?),
            Err(_) => Err(Error::Deadline {
                after: self.shared.options.deadline,
                last: self.last.clone(),
                leader: None,
            }),
        }
    }

    /// Waits for the next view.
    pub(crate) async fn next(&mut self) -> Result<&P, Error> {
        let at = self.step().await?;
        self.cache(at)
    }

    fn cache(&self, at: usize) -> Result<&P, Error> {
        let side = self.sides.get(at).and_then(Option::as_ref);
        let side = side.ok_or_else(|| Error::Invalid("there is no such watch".to_owned()))?;
        Ok(&side.cache)
    }

    /// Waits until one of the watches has a view that is not older than the last returned one. Returns the
    /// index of that watch. The future may be dropped and called again.
    async fn step(&mut self) -> Result<usize, Error> {
        loop {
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

async fn next<P>(side: Option<&mut CachedWatch<P>>) -> Result<WatchEvent, Error> {
    match side {
        Some(side) => side.watch.next().await,
        None => std::future::pending().await,
    }
}
