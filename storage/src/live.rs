//! The state in memory, which the state machine and its readers share.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use tenure_core::state::{Applied, Done, Envelope, Key, Outcome, Record, Ring, State};
use tenure_core::values::{LogIndex, Revision};
use tokio::sync::watch;

use crate::format::Meta;
use crate::image::{Changes, Image};
use crate::types::{LogId, Membership, StoredMembership};
use crate::work;

/// Attempts to take the lock before the thread waits for it. Most readers need only microseconds.
const SPINS: usize = 200;

/// How much of the log the state includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The last entry applied.
    pub applied: LogIndex,
    /// The last entry that changed visible state.
    pub revision: Revision,
}

/// One decoded entry.
pub(crate) struct Decoded {
    pub(crate) id: LogId,
    pub(crate) what: What,
}

/// What an entry asks for.
pub(crate) enum What {
    /// Nothing: a new leader's first entry.
    Blank,
    /// A command.
    Command(Box<Envelope>),
    /// A change of the servers.
    Membership(Membership),
}

/// The state, and how much of the log it includes.
#[derive(Debug)]
pub(crate) struct Live {
    pub(crate) state: State,
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) ring: Ring,
    /// Keys whose records changed since the last checkpoint.
    dirty: BTreeSet<Key>,
}

/// The state behind its lock, and its image on disk.
pub(crate) struct Shared {
    live: RwLock<Live>,
    pub(crate) progress: watch::Sender<Progress>,
    pub(crate) image: Arc<Image>,
}

/// Shows the progress, not the content.
impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("progress", &*self.progress.borrow())
            .field("image", &self.image)
            .finish_non_exhaustive()
    }
}

impl Shared {
    pub(crate) fn new(image: Arc<Image>, state: State, events_max: usize) -> Self {
        let meta = image.meta().unwrap_or_default();
        let live = Live {
            ring: Ring::new(state.revision(), events_max),
            applied: meta.applied,
            membership: meta.membership,
            dirty: BTreeSet::new(),
            state,
        };
        Self {
            progress: watch::Sender::new(live.progress()),
            live: RwLock::new(live),
            image,
        }
    }

    /// Reads the state under its lock. No entry is applied meanwhile.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Live) -> T) -> T {
        // A panic while applying ends the server. A reader may see the half-changed state for a
        // moment, but no client gets its answer.
        read(&self.live.read())
    }

    /// Like `read`, but the thread's other tasks go on while it waits for the lock.
    pub(crate) fn read_aside<T>(&self, read: impl FnOnce(&Live) -> T) -> T {
        match self.live.try_read() {
            Some(live) => read(&live),
            None => work::aside(|| self.read(read)),
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Live) -> T) -> T {
        for _ in 0..SPINS {
            if let Some(mut live) = self.live.try_write() {
                return change(&mut live);
            }
            std::hint::spin_loop();
        }
        work::aside(|| change(&mut self.live.write()))
    }

    /// Applies entries in order and notifies the readers. Returns an outcome for each entry.
    pub(crate) fn apply(&self, entries: Vec<Decoded>) -> Result<Vec<Outcome>, io::Error> {
        let (outcomes, progress) = self.change(|live| {
            let outcomes: Result<Vec<Outcome>, io::Error> =
                entries.into_iter().map(|entry| live.apply(entry)).collect();
            (outcomes, live.progress())
        });
        self.progress.send_replace(progress);
        outcomes
    }

    /// Takes the changes since the last checkpoint. They count as written from now on.
    pub(crate) fn take_changes(&self) -> Changes {
        self.change(Live::take_changes)
    }

    /// Replaces the state by one from another server. Watchers must start over.
    pub(crate) fn replace(&self, state: State, meta: &Meta) {
        let (old, progress) = self.change(|live| {
            live.applied = meta.applied;
            live.membership = meta.membership.clone();
            live.ring.reset(state.revision());
            live.dirty.clear();
            let old = std::mem::replace(&mut live.state, state);
            (old, live.progress())
        });
        // Dropping a large state takes a while, so do it outside the lock.
        drop(old);
        self.progress.send_replace(progress);
    }
}

impl Live {
    fn progress(&self) -> Progress {
        Progress {
            applied: self.state.applied(),
            revision: self.state.revision(),
        }
    }

    fn apply(&mut self, entry: Decoded) -> Result<Outcome, io::Error> {
        let index = LogIndex(entry.id.index);
        let in_order = self.applied.is_none_or(|applied| applied < entry.id);
        if !in_order {
            return Err(out_of_order(&entry.id, self.applied));
        }
        let outcome = match entry.what {
            What::Command(envelope) => {
                let applied = self.state.apply(index, &envelope);
                self.take_in(applied)
            }
            What::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.id), membership);
                self.pass(index)
            }
            What::Blank => self.pass(index),
        };
        self.applied = Some(entry.id);
        Ok(outcome)
    }

    /// Notes what changed, for the watchers and for the next checkpoint.
    fn take_in(&mut self, applied: Applied) -> Outcome {
        let visible = applied.events.iter().map(|event| event.key.clone());
        self.dirty.extend(visible.chain(applied.hidden));
        if !applied.events.is_empty() {
            self.ring.push(self.state.revision(), applied.events);
        }
        applied.outcome
    }

    /// Applies an entry without a command. The very first entry has index 0, and an empty state is
    /// at index 0 already.
    fn pass(&mut self, index: LogIndex) -> Outcome {
        if index > self.state.applied() {
            self.state.skip(index);
        }
        Outcome::Done(Done {
            revision: self.state.revision(),
            created: None,
        })
    }

    fn take_changes(&mut self) -> Changes {
        let state = &self.state;
        let row = |key: Key| {
            let record: Option<Record> = state.get(&key);
            (key, record)
        };
        Changes {
            applied: self.applied,
            revision: state.revision(),
            membership: self.membership.clone(),
            rows: std::mem::take(&mut self.dirty)
                .into_iter()
                .map(row)
                .collect(),
        }
    }
}

fn out_of_order(entry: &LogId, applied: Option<LogId>) -> io::Error {
    let applied = applied.map_or_else(|| "nothing".to_owned(), |id| format!("entry {id}"));
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "entry {entry} cannot be applied after {applied}, because the Raft log is out of order"
        ),
    )
}
