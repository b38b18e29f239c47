//! The part of Consul's HTTP API that finds services. `docs/guides/consul.md` lists its routes.

mod answers;
mod cache;
mod query;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tenure_proto::net::Wire;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::accept;
use super::credentials::{CredentialFiles, Sources};
use crate::api::listings::{ListingCache, Listings};
use crate::config::ports::Consul;
use crate::permit::Permit;
use answers::Catalog;
use cache::Answers;
use query::{Blocking, Query, Refusal};

/// No request of this API has a body, so this limits its headers.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// How long a query with `consistent` waits for a quorum.
const CONFIRM_WITHIN: Duration = Duration::from_secs(2);

/// The data that all connections share.
struct Port {
    config: Consul,
    cache: ListingCache,
    credentials: Mutex<CredentialFiles>,
    answers: Answers,
}

/// Opens the port and serves it on the current runtime, with at most `files` connections.
pub(crate) fn start(config: Consul, cache: ListingCache, files: usize) -> io::Result<()> {
    let sources = Sources {
        table: "consul",
        key: "token_file",
        secrets_file: config.token_file.clone(),
        // No header could carry spaces at either end.
        secret_in: str::trim,
        tls: config.tls.clone(),
    };
    let credentials = CredentialFiles::read(sources).map_err(io::Error::other)?;
    let listener = accept::listen(config.listen)?;
    let port = Arc::new(Port {
        config,
        cache,
        credentials: Mutex::new(credentials),
        answers: Answers::default(),
    });
    let temporary = files.div_ceil(8);
    let slots = (temporary, files - temporary);
    tokio::spawn(accept::accept(listener, slots, move |stream, permit| {
        Box::pin(port.clone().serve(stream, permit))
    }));
    Ok(())
}

impl Port {
    async fn serve(self: Arc<Self>, stream: TcpStream, permit: Permit) -> io::Result<()> {
        let tls = self.credentials.lock().current().tls.clone();
        let wire: Box<dyn Wire> = match tls {
            // Without the box, each plain connection would carry the memory of a handshake.
            Some(tls) => Box::new(Box::pin(tls.accept(stream)).await?),
            None => Box::new(stream),
        };
        let respond = service_fn(|request| {
            let (port, permit) = (self.clone(), permit.clone());
            async move { Ok::<_, Infallible>(port.respond(request, permit).await) }
        });
        // Some clients look for `X-Consul-Index` in just this spelling.
        let mut http = http1::Builder::new();
        http.title_case_headers(true)
            .max_buf_size(REQUEST_BYTES_MAX);
        let served = http.serve_connection(TokioIo::new(wire), respond);
        served.await.map_err(io::Error::other)
    }

    async fn respond(&self, request: Request<Incoming>, permit: Permit) -> Response<Body> {
        let mut began = Instant::now();
        let (mut method, mut answer) = ("refused", self.admit(&request, &permit));
        drop(request);
        if let Ok(query) = &answer {
            method = query.subject.route.name();
            if let Err(refusal) = self.await_turn(query, &permit).await {
                answer = Err(refusal);
            } else if query.blocking.is_some() {
                began = Instant::now();
            }
        }
        let response = match answer {
            Ok(query) => self.answer(query),
            Err(Refusal(status, why)) => with_type(status, "text/plain; charset=utf-8", why.into()),
        };
        let (meters, status) = (self.cache.consensus.meters(), response.status());
        meters.request("consul", method, status.as_str(), began.elapsed());
        response
    }

    fn admit(&self, request: &Request<Incoming>, permit: &Permit) -> Result<Query, Refusal> {
        let parameters = query::parameters(request.uri())?;
        let header = |name: &str| Some(request.headers().get(name)?.as_bytes());
        let bearer = || header(AUTHORIZATION.as_str())?.strip_prefix(b"Bearer ");
        let in_query = || {
            let given = parameters.iter().find(|(name, _)| name == "token");
            given.map(|(_, token)| token.as_bytes())
        };
        let token = header("x-consul-token").or_else(bearer).or_else(in_query);
        // Without a look for each request, a removed token would work until its client reconnects.
        let login = self.credentials.lock().current();
        if !login.admits(token.unwrap_or_default()) {
            let why = "Permission denied: the token is missing or wrong. Send one of consul.token_file in the header \
                       X-Consul-Token";
            return Err(Refusal(StatusCode::FORBIDDEN, why.to_owned()));
        }
        permit.keep();
        let datacenter = self.config.datacenter();
        Query::parse(
            request.method(),
            request.uri().path(),
            parameters,
            datacenter,
        )
    }

    /// Waits for the change that a blocking query asks for, and for the quorum if it wants that.
    async fn await_turn(&self, query: &Query, permit: &Permit) -> Result<(), Refusal> {
        if let Some(Blocking { after, wait }) = query.blocking {
            if !permit.is_kept() {
                let why = "this server has no room for another waiting client. Ask another server";
                return Err(Refusal(StatusCode::TOO_MANY_REQUESTS, why.to_owned()));
            }
            let _counted = self.cache.consensus.meters().watcher("consul");
            let _answered_anyway = timeout(wait, self.change_after(query, after)).await;
        }
        if query.is_consistent && !self.cache.confirm(Instant::now() + CONFIRM_WITHIN).await {
            let why = "No cluster leader: no quorum has confirmed this server's state. Ask another server, or leave \
                       out `consistent`";
            return Err(Refusal(StatusCode::INTERNAL_SERVER_ERROR, why.to_owned()));
        }
        Ok(())
    }

    /// Returns at the first change after the index `after`, or after this call if the client's
    /// index is ahead, as it is after a rebuild of the cluster.
    async fn change_after(&self, query: &Query, after: u64) {
        let mut all = self.cache.listings();
        let (own, now) = {
            let listings = all.borrow();
            (index_of(query, &listings), listings.index.max(1))
        };
        let is_awaited = |all: &Listings| match query.subject.route.service() {
            // A service that is missing for longer than the client knows changes only by coming.
            Some(name) if after >= all.removed_at => all.find(name).is_some(),
            Some(_) | None => all.index.max(1) > after.min(now),
        };
        // A channel closes with its service or with the server, and both are news.
        match own {
            Some(mut own) => {
                let seen = after.min(*own.borrow());
                drop(own.wait_for(|index| *index > seen).await);
            }
            None => drop(all.wait_for(is_awaited).await),
        }
    }

    fn answer(&self, query: Query) -> Response<Body> {
        let all = self.cache.listings();
        let (index, body) = {
            let listings = all.borrow();
            let own = index_of(&query, &listings).map(|own| *own.borrow());
            // A client that got the index 0 would ask again without blocking.
            let index = own.unwrap_or(listings.index).max(1);
            let catalog = Catalog {
                listings: &listings,
                consensus: &self.cache.consensus,
                config: &self.config,
                index,
                has_leader: !self.cache.is_stale(),
            };
            let render = |subject: &_| catalog.render(subject);
            (index, self.answers.get(query.subject, index, render))
        };
        let mut response = with_type(StatusCode::OK, "application/json", body);
        let age = u32::try_from(self.cache.age().as_millis()).unwrap_or(u32::MAX);
        let has_leader = if self.cache.is_stale() {
            "false"
        } else {
            "true"
        };
        let headers = response.headers_mut();
        headers.insert("x-consul-index", index.into());
        headers.insert("x-consul-knownleader", HeaderValue::from_static(has_leader));
        headers.insert("x-consul-lastcontact", age.into());
        response
    }
}

/// The index of the one service that a query is about. None if it concerns all, or an unknown one.
fn index_of(query: &Query, listings: &Listings) -> Option<watch::Receiver<u64>> {
    listings.index_of(query.subject.route.service()?)
}

fn with_type(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
