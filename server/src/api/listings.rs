//! The instances that clients should use. The Sentinel protocol, DNS, Consul's API and Envoy all
//! answer from here.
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

/// A primary counts as down without a new revision. Such changes take the indexes in between.
const INDEXES_PER_REVISION: u64 = 16;

/// The listings of all services at one revision.
#[derive(Default)]
pub(crate) struct Listings {
    pub(crate) revision: Revision,
    pub(crate) services: BTreeMap<ServiceName, Arc<Listing>>,
    /// A number that grows with each change of any listing. It follows the revision, so that it
    /// means nearly the same on every server.
    pub(crate) index: u64,
    /// The index at which a service was last removed, or at which this cache began.
    pub(crate) removed_at: u64,
    /// The index of each listing's latest change. A change wakes only those who wait for it.
    indexes: BTreeMap<ServiceName, watch::Sender<u64>>,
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

    /// How long ago a quorum last confirmed this server's state.
    pub(crate) fn age(&self) -> Duration {
        self.reads.age()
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

    /// The index of a service's listing, from now on. Its removal closes the channel.
    pub(crate) fn index_of(&self, name: &str) -> Option<watch::Receiver<u64>> {
        let index = self.indexes.get(&ServiceName::new(name).ok()?)?;
        Some(index.subscribe())
    }

    /// Gives these changed listings a new index. Returns whether there are any.
    fn announce(&mut self, changed: Vec<ServiceName>, revision: Revision) -> bool {
        let of_revision = revision.0.saturating_mul(INDEXES_PER_REVISION);
        if changed.is_empty() {
            return false;
        }
        let is_first = self.index == 0;
        self.index = of_revision.max(self.index + 1);
        if is_first {
            self.removed_at = self.index;
        }
        for name in changed {
            if self.services.contains_key(&name) {
                self.indexes
                    .entry(name)
                    .or_default()
                    .send_replace(self.index);
            } else {
                self.indexes.remove(&name);
                self.removed_at = self.index;
            }
        }
        true
    }

    /// Applies the changes up to `revision`. Returns whether a listing has changed.
    fn advance(&mut self, reader: &StateReader, revision: Revision) -> bool {
        if revision <= self.revision {
            return false;
        }
        let batches = (self.revision.0 > 0).then(|| reader.events_after(self.revision, usize::MAX));
        self.revision = revision;
        let (changed, read_at) = reader.read(|state| {
            let names = match batches {
                Some(Ok(batches)) => touched(state, &batches),
                Some(Err(_)) | None => {
                    let all = state.services().keys().chain(self.services.keys());
                    all.cloned().collect()
                }
            };
            let changed = names
                .into_iter()
                .filter(|name| self.list(state, name.clone()));
            (Vec::from_iter(changed), state.revision())
        });
        // The state may be ahead of `revision`. With a lower index, a client that comes from
        // another server would take these listings for the ones that it has.
        self.announce(changed, read_at)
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
        let mut changed = Vec::new();
        for (name, listing) in &mut self.services {
            let standing = listing.standing.at(now);
            if standing != listing.standing {
                Arc::make_mut(listing).standing = standing;
                changed.push(name.clone());
            }
        }
        self.announce(changed, self.revision)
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
