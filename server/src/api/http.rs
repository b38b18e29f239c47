//! HTTP without gRPC on the API port: health checks, the web UI and the JSON API.
//!
//! The server itself handles `/status`, `/ready` and `/metrics`. It passes requests for the web UI
//! and for `/v1` to the crate in `server/web`.

use super::content_type::has_type;
use super::{
    authorizer::{Authorizer, impersonation},
    read::Reads,
};
use crate::{caller::Caller, config::Surface, consensus::Consensus};
use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{StatusCode, Version, header},
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::{StreamExt, future::BoxFuture};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tenure_core::access::{Fingerprint, Principal};
use tonic::{Code, Status, service::Routes};

/// A server is ready while a quorum has confirmed its state within this time. The time covers
/// several elections.
const READY_AGE: Duration = Duration::from_secs(3);

/// Answers the HTTP requests for which the server has no route. The program `tenure` uses this for
/// its page and `/v1`.
pub trait Web: Send + Sync {
    /// Answers one request. The future runs on the threads of the API, so it must leave long work
    /// to others.
    fn answer(&self, http_caller: HttpCaller, request: Request) -> BoxFuture<'static, Response>;

    /// Builds the answer to a caller whom the server did not admit. `for_now` says that a retry may
    /// help.
    fn refuse(&self, request: &Request, why: &str, for_now: bool) -> Response;
}

/// What the server knows about an HTTP request.
#[derive(Debug, Clone)]
pub struct HttpCaller {
    /// Where the API of this server listens.
    pub api: SocketAddr,
    /// In a secure cluster: the user agent that limits the server's own identity to this caller's
    /// rights. Without this user agent, the caller would get an admin's rights.
    pub user_agent: Option<String>,
    /// The caller's display name, such as "user ann". None for anonymous clients, and in an open
    /// cluster.
    pub name: Option<String>,
    /// The identity and the key in the caller's certificate.
    pub key: Option<(Principal, Fingerprint)>,
}

/// A [`Web`], and the address of its server.
pub(crate) type Mounted = Option<(Arc<dyn Web>, SocketAddr)>;

/// Adds plain HTTP to the gRPC services.
pub(super) fn beside(grpc: Routes, consensus: Consensus, reads: Reads, web: Mounted) -> Routes {
    let authorizer = Authorizer::new(consensus.clone(), reads.clone());
    let (own, also) = (consensus.clone(), consensus.clone());
    let status = move || std::future::ready(check(!own.is_shutting_down()));
    let ready =
        move || std::future::ready(check(!also.is_shutting_down() && reads.age() <= READY_AGE));
    let router: Router = grpc
        .into_axum_router()
        .route_layer(from_fn(refuse_browsers))
        .route("/status", get(status))
        .route("/ready", get(ready))
        .fallback(move |request: Request| {
            other(consensus.clone(), authorizer.clone(), web.clone(), request)
        });
    router.into()
}

fn check(is_well: bool) -> Response {
    let answer = match is_well {
        true => (StatusCode::OK, "ok\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "unavailable\n"),
    };
    ([(header::CACHE_CONTROL, "no-store")], answer).into_response()
}

/// tonic ignores the content type. So any web site could make a browser post a command to a private
/// address. Browsers speak HTTP/2 only over TLS, and name the origin of each POST.
async fn refuse_browsers(request: Request, next: Next) -> Response {
    if request.version() == Version::HTTP_2 && !request.headers().contains_key(header::ORIGIN) {
        return next.run(request).await;
    }
    let why = "The gRPC API needs HTTP/2 and is closed to browsers. Use the HTTP API under /v1.\n";
    (StatusCode::FORBIDDEN, why).into_response()
}

async fn other(
    consensus: Consensus,
    authorizer: Authorizer,
    web: Mounted,
    request: Request,
) -> Response {
    if has_type(request.headers(), "application/grpc") {
        return Status::unimplemented("").into_http();
    }
    let Some((web, api)) = web else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let caller: Caller = request.extensions().get().cloned().unwrap_or_default();
    let caller = match authorizer.surface(&caller, Surface::Ui).await {
        Ok(caller) => caller,
        Err(why) => return web.refuse(&request, why.message(), why.code() == Code::Unavailable),
    };
    let http_caller = HttpCaller {
        api,
        user_agent: consensus
            .is_secure()
            .then(|| impersonation::user_agent(&caller)),
        key: caller
            .presented()
            .map(|presented| (presented.principal.clone(), presented.key)),
        name: caller.name().map(str::to_owned),
    };
    let response = web.answer(http_caller, request).await;
    if !has_type(response.headers(), "text/event-stream") {
        return response;
    }
    // An endless event stream would delay the shutdown. So end the stream when the server stops.
    let stops = async move {
        let _counted = consensus.meters().watcher("http");
        consensus.closed().await;
    };
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(stops)))
}
