//! Spreads requests over the peers of a service.

mod choice;
mod peer;
mod peer_stats;

use crate::{
    Client, Error,
    shared::Shared,
    watch::{Freshness, Pair, Records, watch_service},
};
use parking_lot::Mutex;
use peer::{Peer, usable};
use peer_stats::{Ejection, PeerStats};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tenure_core::records::ServiceKind;
use tenure_core::state::RecordKind;
use tenure_core::values::{Endpoint, NodeId, ServiceName, Zone};
use tokio::task::JoinHandle;

/// How to choose peers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalanceOptions {
    /// The zone of the caller. Its peers come first. With None, the zone does not matter.
    pub zone: Option<Zone>,
    /// A peer is ejected after this many reported failures in a row. At least 1; default: 3.
    pub failures: u32,
    /// The length of the first ejection. It doubles each time the peer fails again after its
    /// return. Default: 1 s.
    pub eject: Duration,
    /// The longest ejection. Default: 1 min.
    pub eject_longest: Duration,
}

impl Default for BalanceOptions {
    fn default() -> Self {
        Self {
            zone: None,
            failures: 3,
            eject: Duration::from_secs(1),
            eject_longest: Duration::from_secs(60),
        }
    }
}

/// The usable peers, each with its record of requests and failures.
type Peers = Arc<[(Peer, Arc<PeerStats>)]>;

/// Spreads requests over the peers of a service. [`Client::balance`](crate::Client::balance)
/// returns it.
///
/// It draws two peers at random, in proportion to the weights of their nodes, and chooses the less
/// loaded one. The load of a peer is the caller's own open requests plus the `load` that the peer
/// reports.
///
/// It chooses among the peers that take requests, as [`Routing`](tenure_core::state::Routing)
/// defines them, less those that are ejected after failures. It watches in the background until it
/// is dropped.
pub struct Balance {
    shared: Arc<Shared>,
    zone: Option<Zone>,
    ejection: Ejection,
    peers: Arc<Mutex<Peers>>,
    freshness: Freshness,
    task: JoinHandle<()>,
}

impl std::fmt::Debug for Balance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Balance")
            .field("zone", &self.zone)
            .field("peers", &self.present())
            .finish_non_exhaustive()
    }
}

impl Drop for Balance {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A chosen peer. Until you drop it, it counts as an open request to that peer.
#[derive(Debug)]
pub struct Picked {
    endpoint: Endpoint,
    node: NodeId,
    stats: Arc<PeerStats>,
    ejection: Ejection,
}

impl Picked {
    /// The address of the peer.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The node of the peer.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Reports the result of the request. Report a failure only if the peer was unreachable, did
    /// not answer in time, or could not serve. An answer that the request was invalid is no
    /// failure. If you drop the value instead, nothing is reported.
    pub fn report(self, succeeded: bool) {
        if succeeded {
            self.stats.succeeded();
        } else {
            self.stats.failed(Instant::now(), &self.ejection);
        }
    }
}

impl Drop for Picked {
    fn drop(&mut self) {
        self.stats.end();
    }
}

impl Balance {
    pub(crate) async fn begin(
        client: &Client,
        service: ServiceName,
        options: BalanceOptions,
    ) -> Result<Self, Error> {
        if options.failures == 0 || options.eject.is_zero() {
            let why = "the options `failures` and `eject` must not be 0";
            return Err(Error::Invalid(why.to_owned()));
        }
        let kinds = [RecordKind::Instance, RecordKind::Node, RecordKind::Pin];
        let (pair, first) =
            watch_service(client, service.clone(), ServiceKind::Peers, &kinds).await?;
        let peers = Arc::new(Mutex::new(Peers::default()));
        show(&peers, &first, &service);
        let freshness = pair.freshness();
        let shown = peers.clone();
        let task = tokio::spawn(async move {
            let error = follow(pair, &shown, &service).await;
            tracing::warn!(%error, "stopped watching the service's peers, so their list is no longer updated. Fix the \
                error, then restart this program");
        });
        Ok(Self {
            shared: client.shared().clone(),
            freshness,
            zone: options.zone,
            ejection: Ejection {
                failures: options.failures,
                first: options.eject,
                longest: options.eject_longest.max(options.eject),
            },
            peers,
            task,
        })
    }

    /// The peer for the next request. None when no peer serves.
    ///
    /// If all peers are ejected, this returns the one whose ejection ends first.
    #[must_use]
    pub fn pick(&self) -> Option<Picked> {
        let peers = self.present();
        let mut draw = || self.shared.backoff.number();
        let chosen = choice::choose(&peers, self.zone.as_ref(), Instant::now(), &mut draw);
        let (peer, stats) = chosen?;
        stats.begin();
        Some(Picked {
            endpoint: peer.endpoint.clone(),
            node: peer.node,
            stats: stats.clone(),
            ejection: self.ejection,
        })
    }

    /// The addresses of all usable peers, including ejected ones.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let peers = self.present();
        peers
            .iter()
            .map(|(peer, _)| peer.endpoint.clone())
            .collect()
    }

    /// How old the list of peers may be, as for
    /// [`PrimaryWatcher::age`](crate::PrimaryWatcher::age).
    #[must_use]
    pub fn age(&self) -> Duration {
        self.freshness.age()
    }

    fn present(&self) -> Peers {
        self.peers.lock().clone()
    }
}

/// Replaces the list of peers. A peer keeps its record of requests and failures as long as its
/// address stays the same.
fn show(shown: &Mutex<Peers>, records: &Records, service: &ServiceName) {
    let mut shown = shown.lock();
    let stats = |peer: &Peer| {
        let is_it = |(old, _): &&(Peer, Arc<PeerStats>)| {
            old.node == peer.node && old.endpoint == peer.endpoint
        };
        let known = shown.iter().find(is_it);
        known.map_or_else(Arc::default, |(_, stats)| stats.clone())
    };
    let peers = usable(records, service).into_iter();
    let peers: Vec<(Peer, Arc<PeerStats>)> = peers
        .map(|peer| {
            let stats = stats(&peer);
            (peer, stats)
        })
        .collect();
    *shown = peers.into();
}

async fn follow(mut pair: Pair, shown: &Mutex<Peers>, service: &ServiceName) -> Error {
    loop {
        match pair.next().await {
            Ok(cache) => show(shown, cache, service),
            Err(error) => return error,
        }
    }
}

setters!(BalanceOptions {
    with_zone => zone: Option<Zone>,
    with_failures => failures: u32,
    with_eject => eject: Duration,
    with_eject_longest => eject_longest: Duration,
});
