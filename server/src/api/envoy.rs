//! Envoy's endpoint discovery: version 3, state of the world.

mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use tenure_core::values::Zone;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Request, Response, Status, Streaming};

use super::listings::{Entry, Group, Listing, ListingCache, Listings};
use messages::{
    Address, ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, Endpoint, LbEndpoint,
    Locality, LocalityLbEndpoints, Resource, SocketAddress,
};

const TYPE_URL: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
/// Envoy lists all its extensions in a request, which takes some 50 KB.
const REQUEST_BYTES_MAX: usize = 256 << 10;
const NAMES_MAX: usize = 256;
/// How often a quiet stream checks that this server is not stale. Also the wait for a quorum.
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Service(pub(super) ListingCache);

impl NamedService for Service {
    const NAME: &'static str = "envoy.service.endpoint.v3.EndpointDiscoveryService";
}

impl tonic::codegen::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = StreamEndpoints(self.0.clone());
        Box::pin(async move {
            if request.uri().path()
                != "/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints"
            {
                return Ok(Status::unimplemented(
                    "Tenure supports only StreamEndpoints; set `api_type: GRPC` in Envoy's configuration",
                )
                .into_http());
            }
            let codec = tonic_prost::ProstCodec::<DiscoveryResponse, DiscoveryRequest>::default();
            let mut grpc = Grpc::new(codec).max_decoding_message_size(REQUEST_BYTES_MAX);
            Ok(grpc.streaming(method, request).await)
        })
    }
}

struct StreamEndpoints(ListingCache);

impl StreamingService<DiscoveryRequest> for StreamEndpoints {
    type Response = DiscoveryResponse;
    type ResponseStream = BoxStream<'static, Result<DiscoveryResponse, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<DiscoveryRequest>>) -> Self::Future {
        let watcher = Watcher {
            listings: self.0.listings(),
            cache: self.0.clone(),
            requests: request.into_inner(),
            names: BTreeSet::new(),
            sent: Vec::new(),
            nonce: 0,
            _counted: self.0.consensus.meters().watcher("envoy"),
            has_warned: false,
        };
        let answers: Self::ResponseStream =
            Box::pin(stream::try_unfold(watcher, |mut watcher| async move {
                let next = watcher.next().await;
                next.map(|answer| answer.map(|answer| (answer, watcher)))
            }));
        ready(Ok(Response::new(answers)))
    }
}

/// One stream. An answer is made only when the connection has room, so a slow Envoy costs no
/// memory.
struct Watcher {
    cache: ListingCache,
    listings: watch::Receiver<Listings>,
    requests: Streaming<DiscoveryRequest>,
    names: BTreeSet<String>,
    /// The listing behind each name in the last answer.
    sent: Vec<Option<(Arc<Listing>, Group)>>,
    nonce: u64,
    _counted: crate::meters::Watching,
    has_warned: bool,
}

impl Watcher {
    async fn next(&mut self) -> Result<Option<DiscoveryResponse>, Status> {
        loop {
            tokio::select! {
                () = self.cache.consensus.closed() => return Ok(None),
                request = self.requests.message() => match request? {
                    Some(request) => self.take(request).await?,
                    None => return Ok(None),
                },
                Ok(()) = self.listings.changed() => {}
                // A server that is cut off would hide failovers. Envoy keeps its endpoints and
                // tries another server.
                () = sleep(CHECK_EVERY) => if self.cache.is_stale() {
                    return Err(Status::unavailable("this server has lost contact with the quorum, so its \
                     endpoints may be out of date; use another server"));
                },
            }
            if let Some(answer) = self.answer() {
                return Ok(Some(answer));
            }
        }
    }

    async fn take(&mut self, request: DiscoveryRequest) -> Result<(), Status> {
        if request.resource_names.len() > NAMES_MAX {
            return Err(Status::invalid_argument(format!(
                "resource_names: ask for at most {NAMES_MAX} on one stream"
            )));
        }
        if let Some(error) = request.error_detail {
            self.warn(
                "Envoy rejected the endpoints that this server sent",
                &error.message,
            );
        }
        let names = BTreeSet::from_iter(request.resource_names);
        if names == self.names {
            return Ok(());
        }
        let confirmed = self.cache.confirm(Instant::now() + CHECK_EVERY).await;
        self.listings = self.cache.listings();
        // An older state would send Envoy back to an old primary.
        let known: u64 = request.version_info.parse().unwrap_or(0);
        if !confirmed && self.listings.borrow().revision.0 < known {
            return Err(Status::unavailable(
                "this server's endpoints are older than those that Envoy already has; use another server",
            ));
        }
        self.names = names;
        self.sent.clear();
        Ok(())
    }

    /// The next answer, if a name or a listing has changed.
    fn answer(&mut self) -> Option<DiscoveryResponse> {
        let listings = self.listings.borrow_and_update();
        let version_info = listings.revision.0.to_string();
        let found: Vec<_> = self
            .names
            .iter()
            .map(|name| find(&listings, name))
            .collect();
        drop(listings);
        if found == self.sent {
            return None;
        }
        let mut resources = Vec::new();
        for (name, found) in self.names.clone().into_iter().zip(&found) {
            let entries = found.as_ref().map(|(listing, group)| listing.group(*group));
            let entries = entries.unwrap_or_default();
            if let Some(named) = entries.iter().find(|entry| entry.ip().is_none()) {
                self.warn(
                    "Envoy does not accept host names; give this instance an IP address",
                    named.endpoint.as_str(),
                );
            }
            resources.push(resource(name, &entries));
        }
        self.sent = found;
        self.nonce += 1;
        Some(DiscoveryResponse {
            version_info,
            resources,
            type_url: TYPE_URL.to_owned(),
            nonce: self.nonce.to_string(),
        })
    }

    /// Logs at most one short line for each stream.
    fn warn(&mut self, what: &str, detail: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(detail = format!("{detail:.300}"), "{what}");
        }
    }
}

/// Looks up `SERVICE`, `SERVICE/primary` or `SERVICE/replicas`.
fn find(listings: &Listings, name: &str) -> Option<(Arc<Listing>, Group)> {
    let (service, group) = match name.split_once('/') {
        Some((service, group)) => (service, Group::named(group)?),
        None => (name, Group::Default),
    };
    Some((listings.find(service)?.clone(), group))
}

/// If most endpoints are marked unhealthy, Envoy sends writes to all endpoints. So this lists only
/// usable instances.
fn resource(cluster_name: String, entries: &[&Entry]) -> Resource {
    let mut zones = BTreeMap::<&str, Vec<LbEndpoint>>::new();
    for entry in entries {
        let zone = entry.zone.as_ref().map_or("", Zone::as_str);
        zones.entry(zone).or_default().extend(endpoint(entry));
    }
    let endpoints = zones
        .into_iter()
        .map(|(zone, lb_endpoints)| LocalityLbEndpoints {
            locality: Some(Locality { zone: zone.into() }),
            lb_endpoints,
        });
    Resource {
        type_url: TYPE_URL.to_owned(),
        value: Some(ClusterLoadAssignment {
            cluster_name,
            endpoints: endpoints.collect(),
        }),
    }
}

fn endpoint(entry: &Entry) -> Option<LbEndpoint> {
    let socket_address = Some(SocketAddress {
        address: entry.ip()?.to_string(),
        port_value: entry.port().into(),
    });
    let address = Some(Address { socket_address });
    Some(LbEndpoint {
        endpoint: Some(Endpoint { address }),
        // Envoy rejects a weight of 0, and a sum beyond 32 bits.
        load_balancing_weight: Some(entry.weight.clamp(1, u16::MAX.into())),
    })
}
