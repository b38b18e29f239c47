//! Opens the optional ports.

use super::StartError;
use super::limiter::Limit;
use super::threads::Threads;
use crate::api::listings::ListingCache;
use crate::config::ServerConfig;
use crate::ports::{dns, sentinel};

const THREADS: usize = 2;
/// The maximum number of connections at each port, if the process may open enough files.
const SENTINEL_FILES: usize = 32_768;
const DNS_FILES: usize = 128;

/// Returns the threads of the ports, if any port is configured. The ports take their files from `api`.
pub(super) async fn start(
    config: &ServerConfig,
    listings: ListingCache,
    api: &mut Limit,
) -> Result<Option<Threads>, StartError> {
    let dns = config.dns.clone().map(|it| (it, api.cede(DNS_FILES)));
    let sentinel = config
        .sentinel
        .clone()
        .map(|it| (it, api.cede(SENTINEL_FILES)));
    if dns.is_none() && sentinel.is_none() {
        return Ok(None);
    }
    let threads = Threads::new("ports", config.server.0, THREADS)?;
    let opened = threads.handle().spawn(async move {
        if let Some((config, files)) = dns {
            let failed = failed("dns", config.listen);
            dns::start(config, listings.clone(), files)
                .await
                .map_err(failed)?;
        }
        if let Some((config, files)) = sentinel {
            let failed = failed("sentinel", config.listen);
            sentinel::start(config, listings, files).map_err(failed)?;
        }
        Ok(())
    });
    opened
        .await
        .unwrap_or_else(|error| Err(StartError::Consensus(error.to_string())))?;
    Ok(Some(threads))
}

fn failed(
    what: &'static str,
    address: std::net::SocketAddr,
) -> impl FnOnce(std::io::Error) -> StartError {
    move |error| StartError::Listen {
        what,
        address,
        why: error.to_string(),
    }
}
