//! The health checks. Load balancers and people use them to read this node's state.

mod answer;
mod metrics;
mod question;
mod status;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tenure_client::{SessionStates, member::RegistrationProblem};
use tenure_core::values::{Member, Millis, ServiceName};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::config::Page;
use crate::proxy::ProxyReport;
use answer::Answer;
use question::Question;
use status::{Server, Status};
use tenure_client::clock;
use tenure_client::runner::SharedState;

/// The limit of open connections. At the limit, a new connection replaces the oldest.
const CONNECTIONS_MAX: usize = 256;
/// The longest line of HAProxy's agent check.
const LINE_BYTES_MAX: u64 = 256;
/// How long a connection may last. It carries one request.
const CONNECTION_LASTS: Duration = Duration::from_secs(5);
/// How long a request may take to arrive.
const REQUEST_WITHIN: Duration = Duration::from_secs(2);
/// The pause after the system has failed to accept a connection, for example because too many files
/// are open.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The answer of `/status` to another machine.
const HIDDEN_STATUS: &str = r#"{"hidden": "ask over loopback, or set anonymous_may_see"}"#;

/// The data from which the agent answers health checks.
pub(crate) struct CheckContext {
    pub(crate) cluster: String,
    pub(crate) node: String,
    /// The node's labels in the agent's file, which are Patroni's tags.
    pub(crate) labels: tenure_core::values::Attributes,
    pub(crate) anonymous_may_see: Vec<Page>,
    /// The service of the paths that name none.
    pub(crate) default_service: Option<ServiceName>,
    pub(crate) proxies: tokio::sync::watch::Receiver<Vec<ProxyReport>>,
    /// Set when the node has joined.
    pub(crate) joined: OnceLock<Joined>,
}

/// The data that exist once the node has joined.
pub(crate) struct Joined {
    pub(crate) member: Member,
    pub(crate) shared: Arc<SharedState>,
    /// The times of the test writes, where a driver makes them.
    pub(crate) probes: std::collections::BTreeMap<ServiceName, crate::driver::health::ProbeTimes>,
    pub(crate) session_states: SessionStates,
    pub(crate) problems: watch::Receiver<Vec<RegistrationProblem>>,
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

/// The protocol of a health check port.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Protocol {
    Http,
    /// HAProxy's agent check.
    Line,
}

/// Answers checks until its future is dropped.
pub(crate) async fn serve(listener: TcpListener, protocol: Protocol, context: Arc<CheckContext>) {
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let (stream, caller) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(why) => {
                tracing::debug!(%why, "no connection for a check");
                tokio::time::sleep(AGAIN_AFTER).await;
                continue;
            }
        };
        open.retain(|task| !task.is_finished());
        // If new connections had to wait, silent ones could make a load balancer drop a healthy
        // primary.
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        let context = context.clone();
        open.push_back(tokio::spawn(async move {
            // A client that is too slow can ask again.
            let _late = match protocol {
                Protocol::Http => {
                    timeout(CONNECTION_LASTS, connection(stream, caller.ip(), &context)).await
                }
                Protocol::Line => timeout(REQUEST_WITHIN, agent_check(stream, &context)).await,
            };
        }));
        // A flood of connections could delay a fence, which runs on this thread too.
        tokio::task::yield_now().await;
    }
}

/// Answers one line of HAProxy, such as `primary redis-server`.
async fn agent_check(mut stream: TcpStream, context: &CheckContext) {
    let mut line = String::new();
    let mut reader = BufReader::new((&mut stream).take(LINE_BYTES_MAX));
    if reader.read_line(&mut line).await.is_err() {
        return;
    }
    // An empty line must not ask for the default service's primary, as the path `/` does.
    let (role, service) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
    // Answer `maint`, not `down`. Otherwise each healthy replica would set off alerts for failed
    // servers.
    let answer = context.check(&format!("/{role}/{service}"), "");
    let answer = match answer.status {
        200 => "ready up\n",
        503 if answer.is_draining => "drain\n",
        503 => "maint\n",
        _ if role == "ping" => "pong\n",
        _ => "maint #send primary, replica or peer, and a service of this node\n",
    };
    let _asks_again = stream.write_all(answer.as_bytes()).await;
}

async fn connection(stream: TcpStream, caller: IpAddr, context: &CheckContext) {
    let answered = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_WITHIN)
        .keep_alive(false)
        .serve_connection(
            TokioIo::new(stream),
            service_fn(|request| async move {
                Ok::<_, Infallible>(respond(context, caller, &request).await)
            }),
        )
        .await;
    if let Err(why) = answered {
        tracing::debug!(%why, "a check was not answered");
    }
}

async fn respond<B>(
    context: &CheckContext,
    caller: IpAddr,
    request: &Request<B>,
) -> Response<Full<Bytes>> {
    let (path, query) = (
        request.uri().path(),
        request.uri().query().unwrap_or_default(),
    );
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        return plain(&Answer {
            status: 405,
            ..Answer::no("only GET, HEAD and OPTIONS")
        });
    }
    if path == "/metrics" {
        if !context.shows(Page::Metrics, caller) {
            let line = "metrics are served only over loopback, unless you add \"metrics\" to anonymous_may_see";
            return plain(&Answer {
                status: 403,
                ..Answer::no(line)
            });
        }
        return match metrics::scrape(context).await {
            Some(text) => response(200, metrics::CONTENT_TYPE, text.into()),
            None => plain(&Answer::no("the agent is stopping")),
        };
    }
    if !context.shows(Page::Status, caller) {
        return match path {
            "/status" => response(200, "application/json", HIDDEN_STATUS.into()),
            _ => plain(&Answer {
                line: String::new(),
                ..context.check(path, query)
            }),
        };
    }
    if path == "/status" {
        return match serde_json::to_vec_pretty(&context.status()) {
            Ok(body) => response(200, "application/json", body.into()),
            Err(why) => plain(&Answer::no(why.to_string())),
        };
    }
    plain(&context.check(path, query))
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
    /// Whether this caller may see a page.
    fn shows(&self, page: Page, caller: IpAddr) -> bool {
        caller.to_canonical().is_loopback() || self.anonymous_may_see.contains(&page)
    }

    fn check(&self, path: &str, query: &str) -> Answer {
        if path == "/liveness" {
            return Answer::yes("the agent is running");
        }
        let Some(asked) = Question::of(path) else {
            return Answer::unknown(
                "unknown path; use /primary/SERVICE, /replica/SERVICE, /peer/SERVICE, /metrics or /status",
            );
        };
        let Some(service) = asked
            .service
            .or(self.default_service.as_ref().map(ServiceName::as_str))
        else {
            return Answer::unknown(
                "this path names no service; use /primary/SERVICE, or set default_for_checks for one in agent.toml",
            );
        };
        if let Some(why) = question::unmet_tag(path, query, &self.labels) {
            return Answer::no(why);
        }
        let limits = match asked.limits(query) {
            Ok(limits) => limits,
            Err(why) => {
                return Answer {
                    status: 400,
                    ..Answer::no(why)
                };
            }
        };
        let Some(joined) = self.joined.get() else {
            return Answer::no("the node has not joined the cluster yet");
        };
        let pace = *joined.pace.borrow();
        answer::answer(
            &joined.shared.lock(),
            clock::now(),
            pace,
            asked.check,
            service,
            limits,
        )
    }

    fn status(&self) -> Status<'_> {
        let mut status = Status {
            cluster: &self.cluster,
            node: &self.node,
            version: env!("CARGO_PKG_VERSION"),
            member: None,
            errors: Vec::new(),
            servers: Vec::new(),
            services: Default::default(),
            proxies: self.proxies.borrow().clone(),
        };
        let Some(joined) = self.joined.get() else {
            let error = "the node has not joined the cluster yet";
            status.errors.push(error.to_owned());
            return status;
        };
        status.member = Some(joined.member);
        status.errors = joined
            .problems
            .borrow()
            .iter()
            .map(RegistrationProblem::to_string)
            .collect();
        let servers = joined.session_states.now().into_iter();
        status.servers = servers.map(Server::from).collect();
        let inner = joined.shared.lock();
        if let Some(why) = &inner.unkept {
            status.errors.push(format!(
                "the agent cannot save its state ({why}), so it accepts no new role and gives no pledges. Check the \
                 disk of its state_dir. Without pledges from its replicas, a primary may stop taking writes while \
                 Tenure has no leader"
            ));
        }
        status.services = status::services(&inner, clock::now());
        status
    }
}
