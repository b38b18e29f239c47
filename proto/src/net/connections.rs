//! The open connections of a secure port, and the caller of each.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tenure_core::access::Fingerprint;
use tokio::sync::oneshot;

#[cfg(feature = "tls")]
use tenure_identity::Presented;

/// The other end of one connection.
#[derive(Debug)]
pub struct Remote {
    number: u64,
    address: IpAddr,
    #[cfg(feature = "tls")]
    pub(super) presented: std::sync::OnceLock<Presented>,
    /// Whether the limits of time and bytes for anonymous clients are lifted.
    stays: AtomicBool,
    /// Wakes the paused read when `stays` becomes true.
    paused: Mutex<Option<Waker>>,
    known: AtomicBool,
    /// Dropping the sender closes the connection.
    open: Mutex<Option<oneshot::Sender<()>>>,
    connections: Weak<Connections>,
}

impl Remote {
    /// Where the connection comes from.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// The claims of the other end's certificate. None without TLS, or without a certificate of
    /// Tenure.
    #[must_use]
    #[cfg(feature = "tls")]
    pub fn presented(&self) -> Option<&Presented> {
        self.presented.get()
    }

    /// Closes the connection.
    pub fn cut(&self) {
        self.open.lock().take();
    }

    /// Lets an anonymous client's connection stay, until newer anonymous clients need its place.
    pub fn let_stay(&self) {
        self.stays.store(true, Ordering::Relaxed);
        if let Some(reader) = self.paused.lock().take() {
            reader.wake();
        }
    }

    /// Waits until the connection may stay.
    pub(super) fn poll_stays(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.stays() {
            *self.paused.lock() = Some(cx.waker().clone());
        }
        if self.stays() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    pub(super) fn stays(&self) -> bool {
        self.stays.load(Ordering::Relaxed)
    }

    /// Whether the connection was [welcomed](Self::welcome).
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.known.load(Ordering::Relaxed)
    }

    /// Marks the connection's key as valid. From now on no anonymous client can evict the
    /// connection.
    #[cfg(feature = "tls")]
    pub fn welcome(&self) {
        if self.is_known() {
            return;
        }
        let Some((connections, presented)) = self.connections.upgrade().zip(self.presented())
        else {
            return;
        };
        let mut lists = connections.lists.lock();
        let Some(this) = lists
            .anonymous_clients
            .remove(network(self.address), self.number)
        else {
            return;
        };
        self.known.store(true, Ordering::Relaxed);
        self.let_stay();
        if lists.known.insert(presented.key, this) > connections.per_key {
            lists.known.cut_oldest(presented.key);
        }
    }
}

/// One machine usually has a whole /64 of IPv6 addresses. So they count as one address.
pub(super) fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
    }
}

/// The open connections of one secure port.
#[derive(Debug)]
pub struct Connections {
    anonymous_clients_max: usize,
    per_key: usize,
    lists: Mutex<Lists>,
}

#[derive(Debug)]
struct Lists {
    numbered: u64,
    anonymous_clients: Groups<IpAddr>,
    known: Groups<Fingerprint>,
}

impl Connections {
    /// `anonymous_clients_max` limits the connections of all anonymous clients together. `per_key`
    /// limits those of each known key.
    #[must_use]
    pub fn new(anonymous_clients_max: usize, per_key: usize) -> Arc<Self> {
        let lists = Mutex::new(Lists {
            numbered: 0,
            anonymous_clients: Groups::new(),
            known: Groups::new(),
        });
        Arc::new(Self {
            anonymous_clients_max,
            per_key,
            lists,
        })
    }

    /// The connections whose key was valid at the last check.
    #[must_use]
    pub fn known(&self) -> Vec<Arc<Remote>> {
        let lists = self.lists.lock();
        lists
            .known
            .groups
            .values()
            .flat_map(BTreeMap::values)
            .cloned()
            .collect()
    }

    /// Adds a connection as an anonymous client's. A flood from a few addresses could keep all
    /// others out. So on a full port, the address with the most anonymous clients loses its oldest
    /// connection.
    pub(super) fn arrive(self: &Arc<Self>, address: IpAddr) -> Entry {
        let mut lists = self.lists.lock();
        if lists.anonymous_clients.count >= self.anonymous_clients_max {
            let groups = lists.anonymous_clients.groups.iter();
            let largest = groups
                .max_by_key(|(_, all)| (all.len(), std::cmp::Reverse(all.keys().next().copied())));
            if let Some(largest) = largest.map(|(address, _)| *address) {
                lists.anonymous_clients.cut_oldest(largest);
            }
        }
        lists.numbered += 1;
        let (open, cut) = oneshot::channel();
        let remote = Arc::new(Remote {
            number: lists.numbered,
            address,
            #[cfg(feature = "tls")]
            presented: std::sync::OnceLock::new(),
            stays: AtomicBool::new(false),
            paused: Mutex::default(),
            known: AtomicBool::new(false),
            open: Mutex::new(Some(open)),
            connections: Arc::downgrade(self),
        });
        lists
            .anonymous_clients
            .insert(network(address), remote.clone());
        Entry { remote, cut }
    }
}

/// A connection's entry among the open connections. Dropping it removes the entry.
pub(super) struct Entry {
    pub(super) remote: Arc<Remote>,
    /// Ends when the connection is to be closed.
    pub(super) cut: oneshot::Receiver<()>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        let remote = &self.remote;
        if let Some(connections) = remote.connections.upgrade() {
            let mut lists = connections.lists.lock();
            lists
                .anonymous_clients
                .remove(network(remote.address), remote.number);
            #[cfg(feature = "tls")]
            if let Some(presented) = remote.presented() {
                lists.known.remove(presented.key, remote.number);
            }
        }
    }
}

/// Connections in groups, each in the order of arrival.
#[derive(Debug)]
struct Groups<K> {
    groups: BTreeMap<K, BTreeMap<u64, Arc<Remote>>>,
    count: usize,
}

impl<K: Ord + Copy> Groups<K> {
    fn new() -> Self {
        Self {
            groups: BTreeMap::new(),
            count: 0,
        }
    }

    /// Returns the size of the group.
    fn insert(&mut self, key: K, remote: Arc<Remote>) -> usize {
        self.count += 1;
        let group = self.groups.entry(key).or_default();
        group.insert(remote.number, remote);
        group.len()
    }

    fn remove(&mut self, key: K, number: u64) -> Option<Arc<Remote>> {
        let group = self.groups.get_mut(&key)?;
        let remote = group.remove(&number)?;
        self.count -= 1;
        if group.is_empty() {
            self.groups.remove(&key);
        }
        Some(remote)
    }

    fn cut_oldest(&mut self, key: K) {
        let oldest = self
            .groups
            .get(&key)
            .and_then(|all| all.keys().next().copied());
        if let Some(remote) = oldest.and_then(|number| self.remove(key, number)) {
            remote.cut();
        }
    }
}
