//! Resolves host names, and remembers the addresses.
//!
//! Without this, no failover could succeed while the name server is down or slow. All connections
//! of a process share the addresses: those to servers, to other agents and to stores.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The limit of cached names, which is more than any cluster has. The cache is cleared when it is
/// full.
const NAMES_MAX: usize = 4_096;
/// The limit of concurrent requests for one name. Each may hang for half a minute, and holds a
/// thread meanwhile. With only one, a single lost packet would delay every attempt at a first
/// connection.
const REQUESTS_MAX: usize = 4;

/// The addresses of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolution {
    /// In the name server's order, by which it may spread the clients of a name. Never empty.
    pub all: Vec<IpAddr>,
    /// The one that was last passed to [`works`], or else the first that was seen. It changes only
    /// then, or when the name no longer has it.
    pub preferred: IpAddr,
}

/// How long to wait for the name server. Its answer is remembered even if it arrives later.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// If the name has no known address.
    pub unknown: Duration,
    /// If there is an earlier answer to fall back on.
    pub known: Duration,
}

#[derive(Debug)]
struct Name {
    addresses: Mutex<Option<Resolution>>,
    /// Each request to the name server holds a permit.
    requests: Arc<Semaphore>,
}

impl Default for Name {
    fn default() -> Self {
        Self {
            addresses: Mutex::default(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
        }
    }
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
    fn addresses(&self) -> Option<Resolution> {
        self.addresses.lock().clone()
    }

    fn is_being_asked_for(&self) -> bool {
        self.requests.available_permits() < REQUESTS_MAX
    }

    /// Stores an answer, unless it is empty.
    fn learn(&self, all: Vec<IpAddr>) {
        let mut addresses = self.addresses.lock();
        let before = addresses.as_ref().map(|addresses| addresses.preferred);
        let kept = before.filter(|address| all.contains(address));
        if let Some(preferred) = kept.or(all.first().copied()) {
            *addresses = Some(Resolution { all, preferred });
        }
    }
}

/// A host name has no known address.
#[derive(Debug, thiserror::Error)]
#[error("the host name {host} cannot be resolved ({source})")]
pub struct ResolveError {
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

/// The addresses of a host, which is a name or an IP address without brackets. If the name server
/// fails or does not answer in time, these are the last known ones.
///
/// # Errors
/// Why the name cannot be resolved. Only for a name that has never had an address. A retry is safe.
pub async fn resolve(host: &str, timeouts: Timeouts) -> Result<Resolution, ResolveError> {
    if let Ok(preferred) = host.parse() {
        let all = vec![preferred];
        return Ok(Resolution { all, preferred });
    }
    let name = known(host);
    let time_limit = match name.addresses() {
        Some(_) => timeouts.known,
        None => timeouts.unknown,
    };
    let updated = timeout(time_limit, update(&name, host)).await;
    name.addresses().ok_or_else(|| ResolveError {
        host: host.to_owned(),
        source: match updated {
            Ok(Ok(())) => LookupError::NoAddress,
            Ok(Err(error)) => error,
            Err(_) => LookupError::Timeout,
        },
    })
}

/// Asks the name server. If another task is asking already, a known address will do.
async fn update(name: &Arc<Name>, host: &str) -> Result<(), LookupError> {
    if name.is_being_asked_for() && name.addresses().is_some() {
        return Ok(());
    }
    let Ok(permit) = Arc::clone(&name.requests).acquire_owned().await else {
        unreachable!("the semaphore is never closed");
    };
    // In a task of its own, or a name server that is slower than the caller's timeout would never
    // be heard.
    Ok(tokio::spawn(ask(Arc::clone(name), host.to_owned(), permit)).await??)
}

/// Asks the name server in the background, unless a request is under way. A failure keeps the known
/// addresses. Call it within a runtime.
pub fn refresh(host: String) {
    if host.parse::<IpAddr>().is_err() {
        let name = known(&host);
        if !name.is_being_asked_for()
            && let Ok(permit) = Arc::clone(&name.requests).try_acquire_owned()
        {
            tokio::spawn(ask(name, host, permit));
        }
    }
}

async fn ask(name: Arc<Name>, host: String, _permit: OwnedSemaphorePermit) -> std::io::Result<()> {
    let found = tokio::net::lookup_host((host.as_str(), 0)).await?;
    name.learn(found.map(|address| address.ip()).collect());
    Ok(())
}

/// Notes that this address of the host accepts connections.
pub fn works(host: &str, address: IpAddr) {
    if host.parse::<IpAddr>().is_err()
        && let Some(addresses) = known(host).addresses.lock().as_mut()
        && addresses.all.contains(&address)
    {
        addresses.preferred = address;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::Security;

    const ALL: u32 = REQUESTS_MAX as u32;
    const LONG: Timeouts = Timeouts {
        unknown: Duration::from_secs(20),
        known: Duration::from_secs(5),
    };

    #[tokio::test]
    async fn a_refresh_makes_an_address_known_without_a_connection() {
        refresh("localhost".to_owned());
        let name = known("localhost");
        let _answered = name.requests.acquire_many(ALL).await;
        assert!(name.addresses().unwrap().preferred.is_loopback());
    }

    #[tokio::test]
    async fn the_last_addresses_are_used_while_no_name_server_answers() {
        let host = "db-1.names.invalid";
        let error = resolve(host, LONG).await.unwrap_err().to_string();
        assert!(error.contains("db-1.names.invalid cannot be resolved"));
        let (one, other) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        known(host).learn(vec![one, other]);
        assert_eq!(resolve(host, LONG).await.unwrap().all, vec![one, other]);
    }

    #[test]
    fn the_preferred_address_stays_for_as_long_as_the_name_has_it() {
        let host = "db-3.names.invalid";
        let (one, other) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let after = |all: Vec<IpAddr>| {
            known(host).learn(all.clone());
            let addresses = known(host).addresses().unwrap();
            assert_eq!(addresses.all, all);
            addresses.preferred
        };
        assert_eq!(after(vec![one, other]), one);
        assert_eq!(after(vec![other, one]), one);
        works(host, other);
        assert_eq!(after(vec![one, other]), other);
        assert_eq!(after(vec![one]), one);
    }

    #[tokio::test]
    async fn a_name_server_that_hangs_is_waited_for_once() {
        let host = "db-2.names.invalid";
        let known = known(host);
        let _asks = known.requests.acquire_many(ALL).await;
        let unknown = Duration::from_millis(5);
        assert!(resolve(host, Timeouts { unknown, ..LONG }).await.is_err());
        let address = "10.0.0.3".parse().unwrap();
        known.learn(vec![address]);
        assert_eq!(resolve(host, LONG).await.unwrap().all, vec![address]);
    }

    #[tokio::test]
    async fn one_lost_request_does_not_delay_the_next() {
        let host = "db-4.names.invalid";
        let known = known(host);
        let _lost = known.requests.acquire().await;
        let unknown = Duration::from_secs(120);
        let error = resolve(host, Timeouts { unknown, ..LONG }).await;
        assert!(matches!(error.unwrap_err().source, LookupError::Failed(_)));
    }

    /// Sessions, Raft and pledges all connect this way.
    #[tokio::test]
    async fn a_connection_needs_no_name_server_once_its_address_is_known() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        known("server-1.names.invalid").learn(vec![address.ip()]);
        let to = format!("server-1.names.invalid:{}", address.port());
        Security::Plain.open(&to).await.unwrap();
    }
}
