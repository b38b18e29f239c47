//! The protocol of Redis Sentinel. `docs/guides/sentinel.md` lists its commands and events.
//!
//! The words master and slave are part of this protocol, and appear only on its wire.

mod connection;
mod events;
mod failover;
mod glob;
mod queries;
mod records;
mod resp;
mod session;
mod subscriptions;
mod verb;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::values::{ServerId, ServiceName};
use tokio::sync::{Semaphore, broadcast, watch};
use tokio::time::{Instant, sleep};

use super::accept;
use super::credentials::{CredentialFiles, Sources};
use crate::api::listings::{Listing, ListingCache, Listings};
use crate::config::ports::Sentinel;

/// The Redis version whose answers this port gives. Clients choose their commands by it.
const VERSION: &str = "7.0.0";
/// The port disconnects a subscriber that lags by this many changes. All subscribers share this
/// queue.
const CHANGES_MAX: usize = 8_192;

/// The maximum number of subscribers that receive their messages at the same time.
const TURNS: usize = 16;

/// How often the port greets each other server. A follower hears nothing from other followers by
/// itself.
const GREET_EVERY: Duration = Duration::from_secs(2);

/// A channel and a message.
type Event = (&'static str, String);

/// The data that all connections share.
struct Port {
    config: Sentinel,
    listings: ListingCache,
    /// The events of each change of a service.
    events: broadcast::Sender<Arc<[Event]>>,
    turns: Semaphore,
    /// The other servers that do not answer, and since when.
    down: watch::Sender<BTreeMap<ServerId, Instant>>,
    opened: Instant,
    /// Each connection holds a clone.
    clients: Arc<()>,
}

/// Opens the port and serves it on the current runtime, with at most `files` connections.
pub(crate) fn start(config: Sentinel, listings: ListingCache, files: usize) -> io::Result<()> {
    let sources = Sources {
        table: "sentinel",
        key: "password_file",
        secrets_file: config.password_file.clone(),
        secret_in: |line| line,
        tls: config.tls.clone(),
    };
    let mut credentials = CredentialFiles::read(sources).map_err(io::Error::other)?;
    let listener = accept::listen(config.listen)?;
    let temporary = files.div_ceil(8);
    let port = Arc::new(Port {
        config,
        listings,
        events: broadcast::Sender::new(CHANGES_MAX),
        turns: Semaphore::new(TURNS),
        down: watch::Sender::default(),
        opened: Instant::now(),
        clients: Arc::new(()),
    });
    tokio::spawn(events::publish(port.clone()));
    tokio::spawn(greet_others(port.clone()));
    let mut id = 0;
    let slots = (temporary, files - temporary);
    tokio::spawn(accept::accept(listener, slots, move |stream, permit| {
        id += 1;
        Box::pin(connection::serve(
            port.clone(),
            credentials.current(),
            id,
            stream,
            permit,
        ))
    }));
    Ok(())
}

/// Finds the servers that are down. Otherwise monitoring would count them as good Sentinels.
async fn greet_others(port: Arc<Port>) {
    let consensus = &port.listings.consensus;
    while !consensus.is_shutting_down() {
        sleep(GREET_EVERY).await;
        let mut down = BTreeMap::new();
        for peer in consensus
            .group()
            .servers
            .into_iter()
            .map(|server| server.peer)
        {
            if peer.id != consensus.id()
                && consensus
                    .links()
                    .hello(peer.id.0, &peer.raft)
                    .await
                    .is_err()
            {
                let since = port.down.borrow().get(&peer.id).copied();
                down.insert(peer.id, since.unwrap_or_else(Instant::now));
            }
        }
        port.down.send_replace(down);
    }
}

impl Port {
    /// The service behind a client's name.
    fn service(&self, name: &str) -> Option<ServiceName> {
        match &self.config.names {
            Some(names) => names.get(name).cloned(),
            None => ServiceName::new(name).ok(),
        }
    }

    /// The services that have or had a primary, under the clients' names.
    fn listed(&self, listings: &Listings) -> Vec<(String, Arc<Listing>)> {
        let listed = |name: &str, service: &ServiceName| {
            let listing = listings
                .services
                .get(service)
                .filter(|listing| listing.primary.is_some())?;
            Some((name.to_owned(), listing.clone()))
        };
        match &self.config.names {
            Some(names) => names
                .iter()
                .filter_map(|(name, service)| listed(name, service))
                .collect(),
            None => listings
                .services
                .keys()
                .filter_map(|service| listed(service.as_str(), service))
                .collect(),
        }
    }
}
