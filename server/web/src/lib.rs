//! The web UI and the JSON API. A server serves them on its API port, `tenure ui` on a loopback
//! port. The files of the web UI are in `server/web/ui`.
//!
//! A request to `/v1` takes three steps:
//!
//! 1. A guard refuses unknown host names, and cross-origin requests.
//! 2. The route calls one function of [`tenure_client::ops`]. That function uses an ordinary
//!    client, so any server can ask the leader. In a secure cluster, the client authenticates with
//!    the server's key and names the original caller
//!    (`server/src/api/authorizer/impersonation.rs`).
//! 3. The response is the function's result as JSON. The command line prints the same result, and
//!    the JSON schemas are derived from its type.
//!
//! All routes run on one thread of their own, because many open pages could otherwise delay the
//! agents' heartbeats. All streams of `/v1/watch` share one watch (`feed.rs`), and one task
//! asks the leader for the status and the forecasts on behalf of all browser tabs of one caller
//! (`overview.rs`).

mod callers;
mod feed;
mod files;
mod guard;
mod login;
mod openapi;
mod overview;
mod routes;
mod rows;

use axum::{
    Json, Router,
    body::{Body, to_bytes},
    extract::Request,
    http::{Method, StatusCode},
    response::{IntoResponse, Response},
    serve::ListenerExt,
};
use callers::Callers;
use futures::future::BoxFuture;
use guard::Guard;
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tenure_client::{
    Options,
    ops::{OpsError, OpsErrorKind},
};
use tenure_server::{HttpCaller, ServerConfig, Web};
use tokio::{
    net::TcpListener,
    runtime::{Builder, Handle},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
};
use tower_service::Service;

/// The most requests that may wait for an answer. Open streams do not count. One identity may use
/// half of the slots.
const WAITING_MAX: usize = 512;
/// The limits of a request's body. A topology of some ten thousand instances fits.
const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_WITHIN: Duration = Duration::from_secs(10);

/// Checks requests, serves the files of the web UI, and hands all else to the thread of the routes.
#[derive(Clone)]
pub struct HttpHandler(Arc<Inner>);

struct Inner {
    guard: Guard,
    waiting: Arc<Semaphore>,
    /// The request slots that each identity has left. Callers without a credentials file count as
    /// one identity.
    shares: Mutex<BTreeMap<Option<String>, Arc<Semaphore>>>,
    callers: Arc<Callers>,
    routes: Router,
    thread: Handle,
    /// The thread ends when this is dropped.
    _running: oneshot::Sender<()>,
}

impl HttpHandler {
    /// The front end of a server. It asks that server, with the rights of each caller.
    ///
    /// # Errors
    /// When the system starts no thread.
    pub fn of_server(config: &ServerConfig) -> io::Result<Self> {
        let callers = Callers::of_server(config.credentials_file());
        Self::start(Guard::new(config.ui_hosts(), None), callers)
    }

    /// The front end of `tenure ui`. It asks `servers` with the credentials file in `options`, for
    /// whoever knows `key`.
    ///
    /// # Errors
    /// When the system starts no thread.
    pub fn of_person(servers: Vec<String>, options: Options, key: String) -> io::Result<Self> {
        Self::start(
            Guard::new(Vec::new(), Some(key)),
            Callers::of_person(servers, options),
        )
    }

    fn start(guard: Guard, callers: Callers) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (thread, (running, stopped)) = (runtime.handle().clone(), oneshot::channel());
        let named = std::thread::Builder::new().name("web".to_owned());
        named
            .stack_size(8 << 20)
            .spawn(move || runtime.block_on(stopped))?;
        Ok(Self(Arc::new(Inner {
            guard,
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            shares: Mutex::default(),
            callers: Arc::new(callers),
            routes: routes::router(),
            thread,
            _running: running,
        })))
    }

    /// Answers the connections of `listener` until the future is dropped.
    ///
    /// # Errors
    /// When the listener fails.
    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        let router =
            Router::new().fallback(move |request: Request| self.clone().respond(None, request));
        axum::serve(
            listener.tap_io(|stream| drop(stream.set_nodelay(true))),
            router,
        )
        .await
    }

    /// `sender` is None for `tenure ui`, which has the credentials file of its own user.
    async fn respond(self, sender: Option<HttpCaller>, request: Request) -> Response {
        guard::harden(self.pass(sender, request).await.unwrap_or_else(failed))
    }

    /// Takes a slot for one request. Without a limit per identity, one caller could take all slots
    /// and lock operators out.
    fn place(&self, sender: Option<&HttpCaller>) -> Option<[OwnedSemaphorePermit; 2]> {
        let mut shares = self.0.shares.lock();
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let share = shares.entry(sender.and_then(|sender| sender.name.clone()));
        let share = share.or_insert_with(|| Arc::new(Semaphore::new(WAITING_MAX / 2)));
        let take = |places: &Arc<Semaphore>| places.clone().try_acquire_owned().ok();
        Some([take(share)?, take(&self.0.waiting)?])
    }

    async fn pass(
        &self,
        sender: Option<HttpCaller>,
        request: Request,
    ) -> Result<Response, OpsError> {
        let (head, body) = request.into_parts();
        let is_read = [Method::GET, Method::HEAD].contains(&head.method);
        let path = head.uri.path();
        let file = files::find(path)
            .or_else(|| files::runbook(path))
            .filter(|_| is_read);
        if let Err(why) = self.0.guard.check(&head, file.is_some()) {
            return Ok(refused(StatusCode::FORBIDDEN, why));
        }
        if let Some(file) = file {
            return Ok(file);
        }
        let place = self.place(sender.as_ref()).ok_or_else(busy)?;
        let bytes_max = if is_read { 0 } else { BODY_BYTES_MAX };
        let Ok(Ok(body)) = tokio::time::timeout(BODY_WITHIN, to_bytes(body, bytes_max)).await
        else {
            return Err(invalid(format!(
                "the request body must be at most {bytes_max} bytes long, and must arrive within {}",
                tenure_core::values::Millis::from(BODY_WITHIN)
            )));
        };
        // The server's router has left its own extensions in the request. They would be taken for
        // ours.
        let mut request = Request::from_parts(head, Body::from(body));
        request.extensions_mut().clear();
        request.extensions_mut().insert(self.0.callers.of(sender));
        let mut routes = self.0.routes.clone();
        let answered = self.0.thread.spawn(async move {
            let (Ok(answer), _place) = (routes.call(request).await, place);
            answer
        });
        let ended = |_| {
            OpsError::new(
                OpsErrorKind::OutcomeUnknown,
                "the request was interrupted before it had a result",
            )
        };
        answered.await.map_err(ended)
    }
}

impl Web for HttpHandler {
    fn refuse(&self, request: &Request, why: &str, for_now: bool) -> Response {
        if let Some(page) = files::runbook(request.uri().path()) {
            return guard::harden(page);
        }
        let kind = if for_now {
            OpsErrorKind::Unreachable
        } else {
            OpsErrorKind::Denied
        };
        let refusal = guard::harden(failed(OpsError::new(kind, why)));
        match login::is_wanted(request) {
            true => login::page(refusal, why, for_now),
            false => refusal,
        }
    }

    fn answer(&self, sender: HttpCaller, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(self.clone().respond(Some(sender), request))
    }
}

/// A failure, with the HTTP status of its kind.
fn failed(failure: OpsError) -> Response {
    let status = match failure.kind {
        OpsErrorKind::Invalid => StatusCode::BAD_REQUEST,
        OpsErrorKind::Denied => StatusCode::FORBIDDEN,
        OpsErrorKind::NotFound => StatusCode::NOT_FOUND,
        OpsErrorKind::Rejected | OpsErrorKind::Refused | OpsErrorKind::Blocked => {
            StatusCode::CONFLICT
        }
        OpsErrorKind::Unreachable | OpsErrorKind::Deadline => StatusCode::SERVICE_UNAVAILABLE,
        OpsErrorKind::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        OpsErrorKind::Local => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, Json(failure)).into_response()
}

/// The answer to a request that no route takes.
fn refused(status: StatusCode, why: String) -> Response {
    (status, Json(OpsError::new(OpsErrorKind::Refused, why))).into_response()
}

fn invalid(why: impl ToString) -> OpsError {
    OpsError::new(OpsErrorKind::Invalid, why)
}

fn busy() -> OpsError {
    OpsError::new(
        OpsErrorKind::Deadline,
        "too many HTTP requests are waiting. Try again in a moment",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identity_cannot_take_all_places() {
        let front = HttpHandler::of_person(Vec::new(), Options::default(), String::new()).unwrap();
        let place = |name: &str| {
            front.place(Some(&HttpCaller {
                api: ([127, 0, 0, 1], 1).into(),
                user_agent: None,
                key: None,
                name: Some(name.to_owned()),
            }))
        };
        let taken: Vec<_> = std::iter::from_fn(|| place("node db-1")).collect();
        assert!(place("user ann").is_some());
        drop(taken);
        assert!(place("node db-1").is_some());
    }
}
