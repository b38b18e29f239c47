//! The local proxy: an address that always leads to a service's primary, or to its nearest replica or peer.
//!
//! Load on a proxy must never delay a heartbeat or a fence. So the proxies have their own threads and their own
//! watches, and they leave file descriptors to the agent.

mod connection;
mod flow;
mod follow;
mod listener;
mod output_commit;
mod refusal;
mod routes;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_client::Client;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::config::AgentConfig;
use crate::error::Error;
pub(crate) use connection::Counters;
use connection::Proxy;
use follow::Follower;
use listener::Listener;
use routes::Routes;

/// The file descriptors that the proxies leave to the rest of the agent.
const RESERVED_FILES: u64 = 2_048;
/// The proxies use half of the cores, up to this number.
const THREADS_MAX: usize = 8;

/// The running proxies. Dropping this ends them and their connections.
pub(crate) struct Proxies(Option<Runtime>);

impl Drop for Proxies {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Proxies {
    /// Opens the addresses. `counters` has one entry for each proxy. Starts no thread if there is no proxy.
    pub(crate) fn start(
        config: &AgentConfig,
        counters: &[Arc<Counters>],
        client: &Client,
    ) -> Result<Self, Error> {
        if config.proxies.is_empty() {
            return Ok(Self(None));
        }
        let wanted = config.proxies.iter().map(|it| it.connections_max).sum();
        let possible = make_room(wanted);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, THREADS_MAX))
            .thread_name("tenure-proxy")
            .enable_all()
            .build()
            .map_err(Error::system)?;
        let handle = runtime.handle().clone();
        let proxies = Self(Some(runtime));
        let _entered = handle.enter();
        // The agent's connections end with its runtime, at each reload.
        let client = client.with_own_connections().map_err(Error::Refused)?;
        for (proxy, counters) in config.proxies.iter().zip(counters) {
            let listener = Listener::bind(&proxy.listen).map_err(|why| Error::Proxy {
                listen: proxy.listen.clone(),
                why: why.to_string(),
            })?;
            let mut proxy = proxy.clone();
            proxy.connections_max = (proxy.connections_max * possible).div_ceil(wanted);
            let (publish, routes) = watch::channel(Routes::default());
            handle.spawn(Follower::new(config, &proxy, publish).run(client.clone()));
            let barriers = config.barriers(&proxy).map_err(|why| Error::Driver {
                service: proxy.service.clone(),
                why: why.to_string(),
            })?;
            let proxy = Proxy::new(proxy, barriers, routes, counters.clone());
            handle.spawn(proxy.clone().keep_testing());
            handle.spawn(proxy.serve(listener));
        }
        Ok(proxies)
    }
}

/// Raises the limit of open files. Returns how many of the wanted connections fit.
fn make_room(wanted: u64) -> u64 {
    let needed = wanted * 2 + RESERVED_FILES;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_some_and(|current| current < needed) {
        let current = Some(needed.min(maximum.unwrap_or(needed)));
        let _read_back_below = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
    let files = needed.min(getrlimit(Resource::Nofile).current.unwrap_or(needed));
    // A fence could stall while Linux enlarges the descriptor table. So enlarge the table once, now.
    let highest = i32::try_from(files - 1).unwrap_or(0);
    let _grown = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), highest);
    let possible = wanted.min(files.saturating_sub(RESERVED_FILES).max(files / 4) / 2);
    if possible < wanted {
        tracing::warn!(
            "the limit of open files allows the proxies only {possible} connections. Raise it to {needed} (LimitNOFILE \
             in systemd), and restart the agent"
        );
    }
    possible
}
