//! Opens and closes the optional ports.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use super::threads::Threads;
use super::{DRAIN_TIMEOUT, StartError};
use crate::api::listings::ListingCache;
use crate::config::ServerConfig;
use crate::config::ports::{Consul, Dns, Sentinel};
use crate::ports::{consul, dns, sentinel};

const THREADS: usize = 2;

/// The configuration of a port.
trait Protocol: Clone + PartialEq {
    /// The port's table in the configuration.
    const NAME: &str;
    /// The maximum number of connections, if the process may open enough files.
    const FILES: usize;

    fn listen(&self) -> SocketAddr;

    /// Opens the port, and serves it on the runtime that polls the future.
    fn start(self, listings: ListingCache, files: usize) -> BoxFuture<'static, io::Result<()>>;
}

impl Protocol for Dns {
    const NAME: &str = "dns";
    const FILES: usize = 128;

    fn listen(&self) -> SocketAddr {
        self.listen
    }

    fn start(self, listings: ListingCache, files: usize) -> BoxFuture<'static, io::Result<()>> {
        dns::start(self, listings, files).boxed()
    }
}

impl Protocol for Sentinel {
    const NAME: &str = "sentinel";
    const FILES: usize = 32_768;

    fn listen(&self) -> SocketAddr {
        self.listen
    }

    fn start(self, listings: ListingCache, files: usize) -> BoxFuture<'static, io::Result<()>> {
        async move { sentinel::start(self, listings, files) }.boxed()
    }
}

impl Protocol for Consul {
    const NAME: &str = "consul";
    const FILES: usize = 32_768;

    fn listen(&self) -> SocketAddr {
        self.listen
    }

    fn start(self, listings: ListingCache, files: usize) -> BoxFuture<'static, io::Result<()>> {
        async move { consul::start(self, listings, files) }.boxed()
    }
}

pub(super) struct Ports {
    consul: Port<Consul>,
    dns: Port<Dns>,
    sentinel: Port<Sentinel>,
}

impl Ports {
    /// Closed ports. They will take their files from `api_slots`, the free connections of the API.
    pub(super) fn new(listings: &ListingCache, api_slots: &Arc<Semaphore>) -> Self {
        Self {
            consul: Port::new(listings, api_slots),
            dns: Port::new(listings, api_slots),
            sentinel: Port::new(listings, api_slots),
        }
    }

    /// Makes the ports those of `config`. Returns the ones that could not be opened, which the next
    /// call tries again.
    pub(super) async fn set(&mut self, config: &ServerConfig) -> Vec<(&'static str, StartError)> {
        let results = [
            (Dns::NAME, self.dns.set(config.dns.as_ref()).await),
            (
                Sentinel::NAME,
                self.sentinel.set(config.sentinel.as_ref()).await,
            ),
            (Consul::NAME, self.consul.set(config.consul.as_ref()).await),
        ];
        results
            .into_iter()
            .filter_map(|(name, result)| Some((name, result.err()?)))
            .collect()
    }

    pub(super) async fn close(&mut self) {
        self.consul.close().await;
        self.dns.close().await;
        self.sentinel.close().await;
    }
}

struct Port<P> {
    listings: ListingCache,
    api_slots: Arc<Semaphore>,
    /// The files that the port has taken from the API. It keeps them while it is closed.
    files: usize,
    /// Ending the threads closes the port and all its connections.
    open: Option<(P, Threads)>,
}

impl<P: Protocol> Port<P> {
    fn new(listings: &ListingCache, api_slots: &Arc<Semaphore>) -> Self {
        Self {
            listings: listings.clone(),
            api_slots: api_slots.clone(),
            files: 0,
            open: None,
        }
    }

    async fn set(&mut self, wanted: Option<&P>) -> Result<(), StartError> {
        if self.open.as_ref().map(|(config, _)| config) == wanted {
            return Ok(());
        }
        self.close().await;
        let Some(config) = wanted else { return Ok(()) };
        if self.files == 0 {
            let half = self.api_slots.available_permits() / 2;
            self.files = self.api_slots.forget_permits(P::FILES.min(half));
        }
        let threads = Threads::new(P::NAME, self.listings.consensus.id().0, THREADS)?;
        let started = threads
            .handle()
            .spawn(
                config
                    .clone()
                    .start(self.listings.clone(), self.files.max(1)),
            )
            .await;
        started
            .map_err(io::Error::from)
            .flatten()
            .map_err(|why| StartError::Listen {
                what: P::NAME,
                address: config.listen(),
                why: why.to_string(),
            })?;
        self.open = Some((config.clone(), threads));
        Ok(())
    }

    async fn close(&mut self) {
        if let Some((_, threads)) = self.open.take() {
            threads.end(DRAIN_TIMEOUT).await;
        }
    }
}
