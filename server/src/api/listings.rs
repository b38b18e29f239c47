//! The instances that clients should use. The Sentinel protocol, DNS and Envoy all answer from
//! here.
//!
//! The listing cache is a copy of a small part of the state. So a crowd of anonymous clients never
//! holds the state's lock.
//!
//! Each server derives the cache from its own copy of the state, so these protocols keep working
//! without a quorum. Sentinel and DNS cannot say that an answer may be old, so a server closes
//! those ports when it may have missed a failover (`standing.rs`).
//!
//! The cache lists a new primary only after that primary has confirmed its promotion. A primary
//! that was lost stays listed for one more second, during which its fence protects the data.

mod listing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Once};
use std::time::Duration;

use tenure_core::state::{EventBatch, Key, State};
use tenure_core::values::{Revision, ServiceName};
use tenure_storage::{Progress, StateReader};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::read::Reads;
use crate::consensus::Consensus;
pub(crate) use listing::{Entry, Group, Listing, Standing, host_and_port};

/// How often the listing cache checks whether a missing primary has become [`Standing::Down`].
const TICK: Duration = Duration::from_millis(100);
/// A state that no quorum has confirmed for this long is stale.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// The listings of all services at one revision.
#[derive(Default)]
pub(crate) struct Listings {
    pub(crate) revision: Revision,
    pub(crate) services: BTreeMap<ServiceName, Arc<Listing>>,
}

/// Keeps the [`Listings`] current. Clones are cheap. The listing cache costs nothing before its
/// first use.
#[derive(Clone)]
pub(crate) struct ListingCache {
    pub(crate) consensus: Consensus,
    reads: Reads,
    progress: watch::Receiver<Progress>,
    listings: watch::Sender<Listings>,
    started: Arc<Once>,
    /// The runtime of the API. That of a port ends when the port is closed.
    runtime: tokio::runtime::Handle,
}

impl ListingCache {
    pub(super) fn new(consensus: Consensus, reads: Reads) -> Self {
        Self {
            progress: consensus.reader().progress(),
            consensus,
            reads,
            listings: watch::Sender::default(),
            started: Arc::new(Once::new()),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// The listings, with all that this server has applied. The receiver wakes when a listing
    /// changes.
    pub(crate) fn listings(&self) -> watch::Receiver<Listings> {
        self.started
            .call_once(|| drop(self.runtime.spawn(self.clone().follow())));
        self.update();
        self.listings.subscribe()
    }

    /// Waits until this server has all that was committed before the call. Returns false without a
    /// quorum.
    pub(crate) async fn confirm(&self, until: Instant) -> bool {
        let confirmed = timeout_at(until, self.reads.read(None, |_| ())).await;
        matches!(confirmed, Ok(Ok(_)))
    }

    /// Whether other servers may know of changes that this one lacks.
    pub(crate) fn is_stale(&self) -> bool {
        self.reads.age() > STALE_AFTER
    }

    /// Whether this server has caught up with the leader at least once since its start.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.reads.age() != Duration::MAX
    }

    fn update(&self) {
        let (reader, revision) = (self.consensus.reader(), self.progress.borrow().revision);
        self.listings
            .send_if_modified(|listings| listings.advance(reader, revision));
    }

    async fn follow(mut self) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = self.consensus.closed() => return,
                now = tick.tick() => {
                    self.listings.send_if_modified(|listings| listings.expire(now));
                }
                Ok(()) = self.progress.changed() => self.update(),
            }
        }
    }
}

impl Listings {
    /// The listing of the service with this name.
    pub(crate) fn find(&self, name: &str) -> Option<&Arc<Listing>> {
        self.services.get(&ServiceName::new(name).ok()?)
    }

    /// Applies the changes up to `revision`. Returns whether a listing has changed.
    fn advance(&mut self, reader: &StateReader, revision: Revision) -> bool {
        if revision <= self.revision {
            return false;
        }
        let batches = (self.revision.0 > 0).then(|| reader.events_after(self.revision, usize::MAX));
        self.revision = revision;
        reader.read(|state| {
            let names = match batches {
                Some(Ok(batches)) => touched(state, &batches),
                Some(Err(_)) | None => {
                    let all = state.services().keys().chain(self.services.keys());
                    all.cloned().collect()
                }
            };
            let mut changed = false;
            for name in names {
                changed |= self.list(state, name);
            }
            changed
        })
    }

    fn list(&mut self, state: &State, name: ServiceName) -> bool {
        let before = self.services.get(&name).map(Arc::as_ref);
        let listing = Listing::of(state, &name, before, Instant::now());
        if listing.as_ref() == before {
            return false;
        }
        match listing {
            Some(listing) => self.services.insert(name, Arc::new(listing)),
            None => self.services.remove(&name),
        };
        true
    }

    fn expire(&mut self, now: Instant) -> bool {
        let mut changed = false;
        for listing in self.services.values_mut() {
            let standing = listing.standing.at(now);
            if standing != listing.standing {
                Arc::make_mut(listing).standing = standing;
                changed = true;
            }
        }
        changed
    }
}

/// The services whose listings these events can change.
fn touched(state: &State, batches: &[EventBatch]) -> BTreeSet<ServiceName> {
    let mut names = BTreeSet::new();
    for event in batches.iter().flat_map(|batch| batch.events.iter()) {
        if let Key::Service(name) | Key::Assignment(name) | Key::Instance(name, _) = &event.key {
            names.insert(name.clone());
        } else if let Key::Node(node) | Key::Pin(node) = &event.key {
            names.extend(state.services_on(*node).cloned());
        } else if event.key == Key::Automation {
            names.extend(state.services().keys().cloned());
        }
    }
    names
}
