//! The HTTP checks, with which load balancers and people ask for the state of this node.

mod answer;
mod status;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tenure_client::{SessionStates, member::Problem};
use tenure_core::{Member, Millis};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::clock;
use crate::shared_state::SharedState;
use answer::{Answer, Check};
use status::{Server, Status};

/// The most connections at a time. More have to wait.
const CONNECTIONS_MAX: usize = 256;
/// How long a connection may last. It carries one request.
const CONNECTION_LASTS: Duration = Duration::from_secs(5);
/// How long a request may take to arrive.
const REQUEST_WITHIN: Duration = Duration::from_secs(2);
/// The pause after the system has failed to accept a connection, for example because too many files are open.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The data for the answers.
pub(crate) struct CheckContext {
    pub(crate) cluster: String,
    pub(crate) node: String,
    /// Set when the node has joined.
    pub(crate) joined: OnceLock<Joined>,
}

/// The data that exist once the node has joined.
pub(crate) struct Joined {
    pub(crate) member: Member,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) session_states: SessionStates,
    pub(crate) problems: watch::Receiver<Vec<Problem>>,
    pub(crate) pace: watch::Receiver<Millis>,
}

/// Opens the address of the checks.
///
/// # Errors
/// The system's error.
pub(crate) async fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}

/// Answers checks until its future is dropped.
pub(crate) async fn serve(listener: TcpListener, context: Arc<CheckContext>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let place = places.clone().acquire_owned().await;
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(why) => {
                tracing::debug!(%why, "no connection for a check");
                tokio::time::sleep(AGAIN_AFTER).await;
                continue;
            }
        };
        let context = context.clone();
        tokio::spawn(async move {
            let _place = place;
            // A client that is too slow can ask again.
            let _late = timeout(CONNECTION_LASTS, connection(stream, &context)).await;
        });
    }
}

async fn connection(stream: TcpStream, context: &CheckContext) {
    let answered = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_WITHIN)
        .keep_alive(false)
        .serve_connection(
            TokioIo::new(stream),
            service_fn(|request| async move { Ok::<_, Infallible>(respond(context, &request)) }),
        )
        .await;
    if let Err(why) = answered {
        tracing::debug!(%why, "a check was not answered");
    }
}

fn respond(context: &CheckContext, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let path = request.uri().path();
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        return plain(&Answer {
            status: 405,
            line: "only GET, HEAD and OPTIONS".to_owned(),
        });
    }
    if path == "/status" {
        return match serde_json::to_vec_pretty(&context.status()) {
            Ok(body) => response(200, "application/json", body.into()),
            Err(why) => plain(&Answer::no(why.to_string())),
        };
    }
    plain(&context.check(path))
}

fn plain(answer: &Answer) -> Response<Full<Bytes>> {
    let line = format!("{}\n", answer.line);
    response(answer.status, "text/plain; charset=utf-8", line.into())
}

fn response(status: u16, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl CheckContext {
    fn check(&self, path: &str) -> Answer {
        let Some((check, service)) = Check::of(path) else {
            return Answer::unknown(
                "ask for /primary/SERVICE, /replica/SERVICE, /peer/SERVICE or /status",
            );
        };
        let Some(joined) = self.joined.get() else {
            return Answer::no("the node has not joined the cluster yet");
        };
        let pace = *joined.pace.borrow();
        answer::answer(&joined.shared.lock(), clock::now(), pace, check, service)
    }

    fn status(&self) -> Status<'_> {
        let mut status = Status {
            cluster: &self.cluster,
            node: &self.node,
            version: env!("CARGO_PKG_VERSION"),
            member: None,
            troubles: Vec::new(),
            servers: Vec::new(),
            services: Default::default(),
        };
        let Some(joined) = self.joined.get() else {
            let trouble = "the node has not joined the cluster yet";
            status.troubles.push(trouble.to_owned());
            return status;
        };
        status.member = Some(joined.member);
        status.troubles = joined
            .problems
            .borrow()
            .iter()
            .map(Problem::to_string)
            .collect();
        let servers = joined.session_states.now().into_iter();
        status.servers = servers.map(Server::from).collect();
        let inner = joined.shared.lock();
        if let Some(why) = &inner.unkept {
            status.troubles.push(format!(
                "the agent cannot save its state, so it takes no new role and pledges nothing: {why}"
            ));
        }
        status.services = status::services(&inner, clock::now());
        status
    }
}
