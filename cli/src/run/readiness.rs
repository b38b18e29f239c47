//! Tells systemd and probes whether this `tenure run` is ready: a peer takes requests, a standby
//! could take over, or the primary passes its check.

use super::{READY, Stop};
use crate::exit::CommandError;
use http_body_util::Full;
use hyper::{Request, Response, StatusCode, body::Bytes, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use rustix::process::{Pid, kill_process};
use std::{cell::Cell, convert::Infallible, net::SocketAddr, time::Duration};
use tokio::time::{sleep, timeout};
use tokio::{net::TcpListener, sync::watch, task::JoinSet};

/// Without these limits, callers could take the files that the keeper needs for its lease.
const CONNECTIONS_MAX: usize = 32;
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// The answer to a probe.
type Answer = (StatusCode, String);

pub struct ReadyNotifier {
    answer: watch::Sender<Answer>,
    /// The front, until it has been told. systemd asks only once.
    untold: Cell<Option<Pid>>,
    _server: JoinSet<()>,
}

impl ReadyNotifier {
    /// Begins as not ready, and answers probes at `probe`.
    pub async fn start(probe: Option<SocketAddr>, front: Pid) -> Result<Self, Stop> {
        let not_joined = "`tenure run` has not joined the cluster yet\n".to_owned();
        let (answer, answers) = watch::channel((StatusCode::SERVICE_UNAVAILABLE, not_joined));
        let mut _server = JoinSet::new();
        if let Some(address) = probe {
            let listener = TcpListener::bind(address).await.map_err(|why| {
                CommandError::invalid(format!(
                    "cannot listen at {address} for probes: {why}. Give --probe a free port"
                ))
            })?;
            _server.spawn(answer_probes(listener, answers));
        }
        Ok(Self {
            answer,
            untold: Cell::new(Some(front)),
            _server,
        })
    }

    pub fn set_ready(&self, what: &str) {
        self.answer
            .send_replace((StatusCode::OK, format!("{what}\n")));
        if let Some(front) = self.untold.take() {
            let _has_ended = kill_process(front, READY);
        }
    }

    pub fn set_not_ready(&self, why: &str) {
        let answer = (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"));
        self.answer.send_replace(answer);
    }
}

async fn answer_probes(listener: TcpListener, answers: watch::Receiver<Answer>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let answers = answers.clone();
        let respond = move |request: Request<_>| {
            let (status, text) = match request.uri().path() {
                "/ready" => answers.borrow().clone(),
                _ => (
                    StatusCode::NOT_FOUND,
                    "the only path is /ready\n".to_owned(),
                ),
            };
            let mut response = Response::new(Full::new(Bytes::from(text)));
            *response.status_mut() = status;
            std::future::ready(Ok::<_, Infallible>(response))
        };
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service_fn(respond));
        connections.spawn(timeout(ANSWERED_WITHIN, connection));
    }
}
