//! Resolves the host names of instances, and remembers the addresses.
//!
//! Without this, no failover could succeed while the name server is down. All connections of the agent share
//! the addresses.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::Endpoint;
use tenure_core::store::{Aspect, Goal, StoreRequest};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::host_and_port;

/// The limit of cached names, which is more than any cluster has. The agent clears the cache when it is full.
const NAMES_MAX: usize = 4_096;
/// If an address is cached, the agent waits for the name server only for the timeout divided by this number.
const TIME_LIMIT: u32 = 4;

#[derive(Debug, Default)]
struct Name {
    /// The address that worked last comes first.
    addresses: Mutex<Vec<IpAddr>>,
    /// Held during a request to the name server. Only one request runs at a time, because each may hang for
    /// half a minute.
    asking: Arc<tokio::sync::Mutex<()>>,
}

static NAMES: LazyLock<Mutex<BTreeMap<String, Arc<Name>>>> = LazyLock::new(Mutex::default);

fn known(host: &str) -> Arc<Name> {
    let mut names = NAMES.lock();
    if names.len() >= NAMES_MAX && !names.contains_key(host) {
        names.clear();
    }
    Arc::clone(names.entry(host.to_owned()).or_default())
}

impl Name {
    fn addresses(&self) -> Vec<IpAddr> {
        self.addresses.lock().clone()
    }

    /// Stores an answer. The address that worked last stays first if the name still has it.
    fn learn(&self, mut fresh: Vec<IpAddr>) {
        let mut addresses = self.addresses.lock();
        let works = addresses.first().copied();
        fresh.sort_by_key(|address| Some(*address) != works);
        *addresses = fresh;
    }
}

/// A host name has no known address.
#[derive(Debug, thiserror::Error)]
#[error("the host name {host} cannot be resolved ({source})")]
pub(super) struct ResolveError {
    host: String,
    source: LookupError,
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("the name server returned no address")]
    NoAddress,
    #[error("the name server did not respond in time")]
    Timeout,
    #[error(transparent)]
    Failed(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// The addresses of a host. If the name server does not answer in time, these are the last known ones.
///
/// # Errors
/// Why the name cannot be resolved. Only for a name that has never had an address. A retry is safe.
pub(super) async fn addresses(host: &str, within: Duration) -> Result<Vec<IpAddr>, ResolveError> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let name = known(host);
    let before = name.addresses();
    let time_limit = match before.is_empty() {
        true => within,
        false => within / TIME_LIMIT,
    };
    let source = match Arc::clone(&name.asking).try_lock_owned() {
        Ok(alone) => {
            let asking = tokio::spawn(ask(Arc::clone(&name), host.to_owned(), alone));
            match timeout(time_limit, asking).await {
                Ok(Ok(Ok(()))) => LookupError::NoAddress,
                Ok(Ok(Err(error))) => error.into(),
                Ok(Err(error)) => error.into(),
                Err(_) => LookupError::Timeout,
            }
        }
        Err(_) if before.is_empty() => {
            // Another task asks the name server already.
            let _answered = timeout(time_limit, name.asking.lock()).await;
            LookupError::Timeout
        }
        Err(_) => LookupError::NoAddress,
    };
    let addresses = name.addresses();
    if addresses.is_empty() {
        let host = host.to_owned();
        return Err(ResolveError { host, source });
    }
    Ok(addresses)
}

/// Asks the name server in the background, unless a request is under way. A failure keeps the known addresses.
pub(super) fn refresh(host: String) {
    if host.parse::<IpAddr>().is_err() {
        let name = known(&host);
        if let Ok(alone) = Arc::clone(&name.asking).try_lock_owned() {
            tokio::spawn(ask(name, host, alone));
        }
    }
}

async fn ask(name: Arc<Name>, host: String, _alone: OwnedMutexGuard<()>) -> std::io::Result<()> {
    let found = tokio::net::lookup_host((host.as_str(), 0)).await?;
    let found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
    if !found.is_empty() {
        name.learn(found);
    }
    Ok(())
}

/// Notes that this address of the host accepts connections.
pub(super) fn works(host: &str, address: IpAddr) {
    if host.parse::<IpAddr>().is_err() {
        let name = known(host);
        let mut addresses = name.addresses.lock();
        addresses.sort_by_key(|it| *it != address);
    }
}

/// Replaces the host name of a request's primary by its address.
///
/// A store resolves a host name again at each attempt. Without this, a replica could follow no primary while
/// the name server is down. A name that has never had an address stays as it is.
pub async fn by_address(request: &mut StoreRequest, within: Duration) {
    if let StoreRequest::Probe(primary)
    | StoreRequest::Reach {
        goal: Goal::Replica { primary, .. },
        aspect: Aspect::Role,
    } = request
    {
        *primary = numeric(primary, within).await;
    }
}

async fn numeric(endpoint: &Endpoint, within: Duration) -> Endpoint {
    let (host, port) = host_and_port(endpoint);
    let found = addresses(&host, within).await.ok();
    let address = found.and_then(|found| found.first().copied());
    let numeric = address.map(|address| SocketAddr::new(address, port).to_string());
    let numeric = numeric.and_then(|text| Endpoint::new(&text).ok());
    numeric.unwrap_or(endpoint.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn a_refresh_makes_an_address_known_without_a_connection() {
        refresh("localhost".to_owned());
        let name = known("localhost");
        let _answered = name.asking.lock().await;
        assert!(name.addresses().iter().any(IpAddr::is_loopback));
    }

    #[tokio::test]
    async fn the_last_address_is_used_while_no_name_server_answers() {
        let host = "db-1.names.invalid";
        let endpoint = Endpoint::new(&format!("{host}:6379")).unwrap();
        let error = addresses(host, LONG).await.unwrap_err();
        assert!(
            error
                .to_string()
                .contains("db-1.names.invalid cannot be resolved")
        );
        assert_eq!(numeric(&endpoint, LONG).await, endpoint);
        let (one, other) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        known(host).learn(vec![one, other]);
        assert_eq!(addresses(host, LONG).await.unwrap(), vec![one, other]);
        works(host, other);
        known(host).learn(vec![one, other]);
        assert_eq!(addresses(host, LONG).await.unwrap(), vec![other, one]);
        assert_eq!(numeric(&endpoint, LONG).await.as_str(), "10.0.0.2:6379");
    }

    #[tokio::test]
    async fn a_name_server_that_hangs_is_waited_for_once() {
        let host = "db-2.names.invalid";
        let known = known(host);
        let _asks = Arc::clone(&known.asking).lock_owned().await;
        assert!(addresses(host, Duration::from_millis(5)).await.is_err());
        let address = "10.0.0.3".parse().unwrap();
        known.learn(vec![address]);
        assert_eq!(addresses(host, LONG).await.unwrap(), vec![address]);
    }
}
