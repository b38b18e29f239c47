//! Resolves the host names of instances, also while the name server is down.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tenure_core::failover::store::{Aspect, Goal, StoreRequest};
use tenure_core::values::Endpoint;
use tenure_proto::net::names::{self, ResolveError, Timeouts};

use super::host_and_port;

/// The addresses of a host. The one that worked last comes first.
///
/// # Errors
/// Why the name cannot be resolved. Only for a name that has never had an address. A retry is safe.
pub(super) async fn addresses(host: &str, within: Duration) -> Result<Vec<IpAddr>, ResolveError> {
    let timeouts = Timeouts {
        unknown: within,
        known: within / 4,
    };
    let mut found = names::resolve(host, timeouts).await?;
    found.all.sort_by_key(|address| *address != found.preferred);
    Ok(found.all)
}

/// Replaces the host name of a request's primary by its address.
///
/// A store resolves a host name again at each attempt. Without this, a replica could follow no
/// primary while the name server is down. A name that has never had an address stays as it is.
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
    async fn a_name_is_replaced_only_if_it_has_an_address() {
        let unknown = Endpoint::new("db-1.names.invalid:6379").unwrap();
        assert_eq!(numeric(&unknown, LONG).await, unknown);
        let known = numeric(&Endpoint::new("localhost:6379").unwrap(), LONG).await;
        let address: SocketAddr = known.as_str().parse().unwrap();
        assert!(address.ip().is_loopback() && address.port() == 6379);
    }
}
