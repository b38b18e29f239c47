//! A storage node's port. It serves the requests of gateways, and is itself a gateway for `curl` and `git`.

mod authorization;
mod files;
mod peer_requests;

use crate::{
    Error, ErrorKind, ItemKind, git,
    peer::{ItemRequest, PeerRequest, REQUEST_HEADER},
    storage_node::{Access, StorageServer},
    stream,
};
use authorization::Authorizer;
use axum::body::Body;
use futures::StreamExt;
use hyper::{Request, Response, header, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use serde::Serialize;
use std::{convert::Infallible, io, sync::Arc, time::Duration};
use tenure_client::Credentials;
use tenure_proto::net::{
    Acceptor, Admission, Connections, HttpVersion, Incoming, Listener, Remote,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// How many requests of `curl` and `git` run at once; the others wait. They share the agent's file descriptors.
const CALLERS_MAX: usize = 512;
/// How long a caller may be silent before its first request, and in the middle of a file.
const SILENCE_MAX: Duration = Duration::from_secs(30);

struct Port {
    server: Arc<StorageServer>,
    callers: Semaphore,
    authorizer: Authorizer,
}

pub(crate) async fn listen(
    address: &str,
    credentials: Option<&Credentials>,
) -> Result<Incoming, Error> {
    let listener = bind(address).await.map_err(|source| {
        ErrorKind::Invalid
            .caused_by(source)
            .reword(|why| format!("the storage node cannot listen on {address}: {why}"))
    })?;
    let acceptor = credentials.map(|credentials| Acceptor {
        tls_identity: credentials.tls_identity().clone(),
        // When an upload is refused, curl ends it short of its announced length. HTTP/2 treats that as a protocol error, and
        // resets the stream, so curl may lose the refusal.
        preferred: HttpVersion::One,
        connections: Connections::new(128, 4_096),
        admit: Box::new(|remote| {
            if remote.presented().is_some_and(|it| it.vouched) {
                Admission::Known
            } else {
                Admission::AnonymousClient
            }
        }),
    });
    Ok(listener.incoming().through(acceptor))
}

async fn bind(address: &str) -> io::Result<Listener> {
    let address = tokio::net::lookup_host(address).await?.next();
    let address = address.ok_or(io::ErrorKind::NotFound)?;
    // After a reload, the threads of the earlier storage node may have the port for a moment longer.
    let deadline = Instant::now() + Duration::from_secs(1);
    loop {
        match Listener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(Duration::from_millis(10)).await;
            }
            outcome => return outcome,
        }
    }
}

pub(crate) async fn serve(server: Arc<StorageServer>, mut incoming: Incoming) {
    let port = Arc::new(Port {
        server,
        callers: Semaphore::new(CALLERS_MAX),
        authorizer: Authorizer::default(),
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // With a timer, hyper closes a connection that sends no further request for 30 s.
    builder.http1().timer(TokioTimer::new());
    while let Some(connection) = incoming.next().await {
        let Ok(connection) = connection else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let port = port.clone();
        let remote = connection.remote();
        let has_request = CancellationToken::new();
        let first_request = timeout(SILENCE_MAX, has_request.clone().cancelled_owned());
        let service = service_fn(move |request: Request<hyper::body::Incoming>| {
            has_request.cancel();
            let request = request.map(|body| stream::drain_on_drop(Body::new(body)));
            // A write must clean up after itself, also if its caller goes away.
            let task = tokio::spawn(port.clone().answer(remote.clone(), request));
            async {
                let response = match task.await {
                    Ok(Ok(response)) => response,
                    Ok(Err(error)) => error_response(&error),
                    Err(source) => error_response(&ErrorKind::Unavailable.caused_by(source)),
                };
                Ok::<_, Infallible>(response)
            }
        });
        let builder = builder.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = builder.serve_connection(TokioIo::new(connection), service) => {}
                Err(_) = first_request => {}
            }
        });
    }
}

fn error_response(error: &Error) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{error}\n")));
    *response.status_mut() = error.kind.status();
    // Git shows the text of an error only with this type.
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

fn json(value: &impl Serialize) -> Result<Response<Body>, Error> {
    let text = serde_json::to_string(value)? + "\n";
    Response::builder()
        .header(header::CONTENT_TYPE, "application/json")
        .body(text.into())
        .map_err(|source| ErrorKind::Invalid.caused_by(source))
}

fn access_of(peer_request: Option<&PeerRequest>, request: &Request<Body>) -> Access {
    let only_reads = match peer_request {
        Some(PeerRequest::Item(_, item_request)) => matches!(
            item_request,
            ItemRequest::CurrentVersion
                | ItemRequest::Read(_)
                | ItemRequest::Pack(_)
                | ItemRequest::UploadPack { .. }
        ),
        Some(PeerRequest::Inventory | PeerRequest::Bind) => false,
        None => request.method().is_safe() || request.uri().path().ends_with("/git-upload-pack"),
    };
    if only_reads {
        Access::Read
    } else {
        Access::Write
    }
}

impl Port {
    async fn answer(
        self: Arc<Self>,
        remote: Option<Arc<Remote>>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        let peer_request: Option<PeerRequest> = match request.headers().get(REQUEST_HEADER) {
            Some(header) => Some(serde_json::from_slice(header.as_bytes())?),
            None => None,
        };
        let access = access_of(peer_request.as_ref(), &request);
        if let Some(remote) = remote {
            self.authorizer
                .authorize(&self.server.gateway, &remote, access)
                .await?;
        }
        match peer_request {
            Some(PeerRequest::Item(name, item_request)) => {
                let body = stream::Reader::new(request.into_body());
                self.server.ensure_usable(access)?;
                self.answer_item_request(&name, item_request, body).await
            }
            Some(PeerRequest::Inventory) => json(&self.inventory().await?),
            Some(PeerRequest::Bind) => json(&self.bind_directory().await?),
            None => {
                let _permit = self.callers.acquire().await;
                self.answer_caller(request).await
            }
        }
    }

    /// Answers `curl` or `git`.
    async fn answer_caller(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let path = percent_encoding::percent_decode_str(request.uri().path())
            .decode_utf8()
            .map_err(|source| {
                ErrorKind::Invalid
                    .error("the path of the URL is not valid UTF-8")
                    .with_source(source)
            })?
            .into_owned();
        let path = path.strip_prefix('/').unwrap_or(&path);
        match self.server.local_store.kind {
            ItemKind::Git => git::serve_http(&self.server.gateway, path, request).await,
            ItemKind::Files => files::serve_http(&self.server.gateway, path, request).await,
        }
    }
}
