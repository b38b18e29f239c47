//! A storage node's port. It serves the requests of gateways, and is itself a gateway for `curl`
//! and `git`.

mod authorization;
mod files;
mod peer_requests;
mod repositories;
mod turns;

use crate::{
    Error, ErrorKind, ItemKind,
    peer::{OwnPort, PeerRequest, REQUEST_HEADER},
    storage_node::{Access, StorageServer},
    stream,
};
use authorization::Authorizer;
use axum::body::Body;
use futures::{StreamExt, future::BoxFuture};
use hyper::{Request, Response, header, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use serde::Serialize;
use std::{convert::Infallible, io, net::IpAddr, sync::Arc, time::Duration};
use tenure_client::Credentials;
use tenure_core::access::ItemRight;
use tenure_core::values::NodeId;
use tenure_proto::net::{
    Acceptor, Admission, Connections, HttpVersion, Incoming, Listener, Remote,
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use turns::Turns;

/// How long a caller may be silent before its first request, and in the middle of a file.
const SILENCE_MAX: Duration = Duration::from_secs(30);

struct Port {
    server: Arc<StorageServer>,
    turns: Turns,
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
        // When an upload is refused, curl ends it short of its announced length. HTTP/2 treats that
        // as a protocol error, and resets the stream, so curl may lose the refusal.
        preferred: HttpVersion::One,
        connections: Connections::new(128, 4_096),
        admit: Box::new(|remote| {
            if remote
                .presented()
                .is_some_and(|presented| presented.vouched)
            {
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
    // After a reload, the threads of the earlier storage node may have the port for a moment
    // longer.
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
        turns: Turns::new(),
        authorizer: Authorizer::default(),
    });
    let own: Arc<dyn OwnPort> = port.clone();
    port.server
        .gateway
        .peer_client
        .own_port
        .get_or_init(|| Arc::downgrade(&own));
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // With a timer, hyper closes a connection that sends no further request for 30 s.
    builder.http1().timer(TokioTimer::new());
    while let Some(connection) = incoming.next().await {
        let Ok(connection) = connection else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let port = port.clone();
        let (remote, address) = (connection.remote(), connection.address());
        let has_request = CancellationToken::new();
        let first_request = timeout(SILENCE_MAX, has_request.clone().cancelled_owned());
        let service = service_fn(move |request: Request<hyper::body::Incoming>| {
            has_request.cancel();
            let request = request.map(|body| stream::drain_on_drop(Body::new(body)));
            // A write must clean up after itself, also if its caller goes away.
            let task = tokio::spawn(port.clone().answer_http(remote.clone(), address, request));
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

/// The sender of a request.
struct Caller<'a> {
    port: &'a Port,
    /// None in an open cluster.
    remote: Option<Arc<Remote>>,
    address: Option<IpAddr>,
}

impl Caller<'_> {
    async fn require(&self, right: ItemRight) -> Result<(), Error> {
        match &self.remote {
            Some(remote) => {
                self.port
                    .authorizer
                    .authorize(&self.port.server.gateway, remote, right)
                    .await
            }
            None => Ok(()),
        }
    }

    /// The name in the caller's certificate, or else its address.
    fn proven_name(&self) -> String {
        let principal = self
            .remote
            .as_ref()
            .and_then(|remote| Some(remote.presented()?.principal.to_string()));
        principal
            .or(self.address.map(|address| address.to_string()))
            .unwrap_or_default()
    }

    /// What is proven of the caller, followed by what it has `claimed` in percent-encoded form.
    fn name(&self, claimed: &str) -> String {
        let proven = self.proven_name();
        let claimed = percent_encoding::percent_decode_str(claimed).decode_utf8_lossy();
        match String::from_iter(
            claimed
                .chars()
                .filter(|character| !character.is_control())
                .take(100),
        ) {
            claimed if claimed.is_empty() => proven,
            claimed => format!("{proven} ({claimed})"),
        }
    }
}

impl OwnPort for Port {
    fn node(&self) -> Option<NodeId> {
        self.server.gateway.own_node()
    }

    fn answer(
        self: Arc<Self>,
        request: PeerRequest,
        body: Body,
    ) -> BoxFuture<'static, Result<Response<Body>, Error>> {
        // As over the network, the work goes on if the gateway stops waiting.
        let task = tokio::spawn(async move { self.answer_peer(request, body).await });
        Box::pin(async {
            task.await
                .map_err(|source| ErrorKind::Unavailable.caused_by(source))?
        })
    }
}

impl Port {
    async fn answer_http(
        self: Arc<Self>,
        remote: Option<Arc<Remote>>,
        address: Option<IpAddr>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        let caller = Caller {
            port: &self,
            remote,
            address,
        };
        if let Some(header) = request.headers().get(REQUEST_HEADER) {
            let peer_request: PeerRequest = serde_json::from_slice(header.as_bytes())?;
            caller.require(peer_request.needs()).await?;
            return self.answer_peer(peer_request, request.into_body()).await;
        }
        caller.require(ItemRight::Read).await?;
        let _turn = self.turns.wait(caller.proven_name()).await;
        self.answer_caller(&caller, request).await
    }

    /// Answers `curl`, `git` or the command line.
    async fn answer_caller(
        &self,
        caller: &Caller<'_>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        if request.method() == hyper::Method::OPTIONS {
            return self
                .server
                .ensure_usable(Access::Read)
                .map(|()| Response::default());
        }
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
            ItemKind::Git => {
                repositories::serve_http(&self.server.gateway, caller, path, request).await
            }
            ItemKind::Files => files::serve_http(&self.server.gateway, caller, path, request).await,
        }
    }
}
