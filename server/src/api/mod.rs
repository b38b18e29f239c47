//! The gRPC API: Discovery, Copies, Admin and Session. Handlers parse a request, ask consensus or
//! the state, and answer. They decide nothing.

mod access;
mod admin;
mod authorizer;
pub(crate) mod backup;
pub(crate) mod budget;
mod calls;
mod command;
mod content_type;
mod copies;
mod discovery;
mod envoy;
pub(crate) mod http;
mod interests;
pub(crate) mod listings;
mod memory;
mod metrics;
mod parse;
mod portion;
mod read;
pub(crate) mod refusal;
mod relay;
pub(crate) mod standing;
mod watch;

use crate::{consensus::Consensus, control::Control, hub::HeartbeatHub, session};
use read::Reads;
use std::sync::Arc;
use tenure_proto::calls::CALL_BYTES_MAX;
use tenure_proto::v1::{
    DESCRIPTORS, access_server::AccessServer, admin_server::AdminServer, calls_server::CallsServer,
    copies_server::CopiesServer, discovery_server::DiscoveryServer, session_server::SessionServer,
};
use tonic::service::Routes;
use tonic_health::pb::health_server::{Health, HealthServer};

/// Largest request that the server accepts, in bytes: a topology of some ten thousand instances.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The routes of the API, and what the rest of the server needs from the tasks behind them.
pub(crate) struct Api {
    pub(crate) routes: Routes,
    pub(crate) listings: listings::ListingCache,
    pub(crate) standing: tokio::sync::watch::Receiver<standing::ServerStanding>,
}

/// The services of the API, with the standard health and reflection services for generic clients.
///
/// Also starts the task that refreshes the age of this server's state. The task ends with
/// `consensus`.
///
/// # Errors
/// The compiled-in descriptors cannot be read: the build is broken.
pub(crate) async fn routes(
    consensus: Consensus,
    control: Control,
    hub: Arc<HeartbeatHub>,
    web: http::Mounted,
    backups: tokio::sync::watch::Receiver<Option<crate::config::backup::Schedule>>,
    is_isolated: bool,
) -> Result<Api, tonic_reflection::server::Error> {
    let reads = Reads::start(consensus.clone());
    backup::start(consensus.clone(), reads.clone(), backups);
    let standing = standing::start(consensus.clone(), reads.clone(), hub.clone(), is_isolated);
    let authorizer = authorizer::Authorizer::new(consensus.clone(), reads.clone());
    access::reconcile::start(consensus.clone(), reads.clone());
    let access = AccessServer::new(access::Service {
        consensus: consensus.clone(),
        reads: reads.clone(),
        hub: hub.clone(),
    });
    let listings = listings::ListingCache::new(consensus.clone(), reads.clone());
    let health_rounds = Arc::new(admin::HealthRounds::new(
        consensus.clone(),
        control.clone(),
        reads.clone(),
    ));
    let scrape = metrics::route(&consensus, &reads, &control, &health_rounds, &hub);
    let count = axum::middleware::from_fn_with_state(consensus.meters().clone(), metrics::count);
    let discovery = Arc::new(discovery::Service::new(consensus.clone(), reads.clone()));
    let copies = copies::Service::new(
        consensus.clone(),
        reads.clone(),
        control.clone(),
        hub.clone(),
    );
    let session = session::Service::new(consensus.clone(), hub);
    let admin = Arc::new(admin::Service::new(
        consensus.clone(),
        control,
        reads.clone(),
        health_rounds,
    ));
    let calls = CallsServer::new(calls::Service {
        consensus: consensus.clone(),
        authorizer: authorizer.clone(),
        admin: admin.clone(),
        discovery: discovery.clone(),
    });
    let health_service = health().await;
    let grpc = Routes::new(
        DiscoveryServer::from_arc(discovery).max_decoding_message_size(REQUEST_BYTES_MAX),
    )
    .add_service(AdminServer::from_arc(admin).max_decoding_message_size(REQUEST_BYTES_MAX))
    .add_service(envoy::Service(listings.clone()))
    .add_service(CopiesServer::new(copies).max_decoding_message_size(REQUEST_BYTES_MAX))
    .add_service(SessionServer::new(session).max_decoding_message_size(REQUEST_BYTES_MAX))
    .add_service(access.max_decoding_message_size(access::REQUEST_BYTES_MAX))
    .add_service(health_service.max_decoding_message_size(1 << 10))
    .add_service(calls.max_decoding_message_size(CALL_BYTES_MAX))
    .add_service(reflection().build_v1()?)
    // Python's client, and many older ones, speak only this version.
    .add_service(reflection().build_v1alpha()?);
    let relay =
        axum::middleware::from_fn_with_state(relay::Relay::new(consensus.clone()), relay::forward);
    let grpc = grpc.into_axum_router().layer(relay).into();
    let held = Arc::<memory::HeldMemory>::default();
    let charge = axum::middleware::from_fn_with_state(held.clone(), memory::charge_http);
    let routes = http::beside(authorizer.around(grpc, held), consensus, reads, web);
    let routes = routes.into_axum_router().route("/metrics", scrape);
    Ok(Api {
        routes: routes.layer(charge).layer(count).into(),
        listings,
        standing,
    })
}

async fn health() -> HealthServer<impl Health> {
    let (health, service) = tonic_health::server::health_reporter();
    health
        .set_serving::<DiscoveryServer<discovery::Service>>()
        .await;
    health.set_serving::<AdminServer<admin::Service>>().await;
    health.set_serving::<CopiesServer<copies::Service>>().await;
    health
        .set_serving::<SessionServer<session::Service>>()
        .await;
    service
}

/// Describes the services of this port. The descriptors also have `Pledge`, which only agents
/// serve.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    let own = ["Access", "Admin", "Calls", "Copies", "Discovery", "Session"];
    let all = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .with_service_name("grpc.health.v1.Health");
    own.into_iter().fold(all, |all, name| {
        all.with_service_name(format!("tenure.v1.{name}"))
    })
}
