//! The connection to one server. It is opened when it is needed, and again after it broke.

use std::sync::Arc;
use std::time::Duration;

use tenure_proto::raft as pb;
use tenure_proto::raft::link_request::Body as Ask;
use tenure_proto::raft::link_response::Body as Answer;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::connection::Connection;
use super::dial;
use super::error::LinkError;
use super::peers::Peers;

/// Messages that may wait to be written.
const OUTGOING_MAX: usize = 1_024;
/// Pause after the first failed attempt to connect. Each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The longest pause between attempts.
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The longest pause after a refusal: only an operator can correct its cause.
const BACKOFF_REFUSED: Duration = Duration::from_secs(2);
/// Time limit for the other server to accept the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
enum State {
    Idle,
    Dialing,
    Up(Arc<Connection>),
    Down {
        until: Instant,
        failures: u32,
        why: LinkError,
    },
}

/// The connection to one server at one address.
pub(crate) struct Link {
    peers: Arc<Peers>,
    target: u64,
    address: String,
    state: watch::Sender<State>,
}

impl Link {
    /// Keeps the log's entries after `index` for this link's server.
    pub(super) fn hold_log(&self, index: u64) -> super::holds::Hold<'_> {
        self.peers.holds.hold(self.target, index)
    }

    pub(super) fn new(peers: Arc<Peers>, target: u64, address: String) -> Arc<Link> {
        Arc::new(Link {
            peers,
            target,
            address,
            state: watch::Sender::new(State::Idle),
        })
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn is_up(&self) -> bool {
        self.level().is_some()
    }

    /// The highest feature level that the other server supports. None while no stream is open.
    pub(super) fn level(&self) -> Option<u32> {
        match &*self.state.borrow() {
            State::Up(connection) if !connection.is_closed() => Some(connection.level()),
            State::Up(_) | State::Idle | State::Dialing | State::Down { .. } => None,
        }
    }

    /// This server's identity, as the other server gets it.
    pub(super) fn identity(&self) -> pb::Identity {
        self.peers.identity(self.target)
    }

    /// Returns the open connection, or opens one. Fails at once during the pause after a failed
    /// attempt.
    pub(super) async fn connection(self: &Arc<Self>) -> Result<Arc<Connection>, LinkError> {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(failures) = self.claim_dialing() {
                let link = self.clone();
                tokio::spawn(async move { link.dial(failures).await });
            }
            let state = changes.borrow_and_update().clone();
            match state {
                State::Up(connection) => return Ok(connection),
                State::Down { why, .. } => return Err(why),
                State::Idle | State::Dialing => {}
            }
            if changes.changed().await.is_err() {
                return Err(LinkError::Unreachable("the link was closed".into()));
            }
        }
    }

    /// Claims the task of connecting, if a connection is needed. Returns how many attempts have
    /// failed so far.
    fn claim_dialing(&self) -> Option<u32> {
        let mut claimed = None;
        self.state.send_if_modified(|state| {
            let failures = match state {
                State::Idle => 0,
                State::Up(connection) if connection.is_closed() => 0,
                State::Down {
                    until, failures, ..
                } if *until <= Instant::now() => *failures,
                State::Up(_) | State::Down { .. } | State::Dialing => return false,
            };
            *state = State::Dialing;
            claimed = Some(failures);
            true
        });
        claimed
    }

    async fn dial(self: Arc<Self>, failures: u32) {
        match self.open().await {
            Ok(connection) => {
                self.peers.log_recovery(self.target);
                self.state.send_replace(State::Up(connection));
                self.peers.is_now_up();
            }
            Err(why) => {
                self.peers.log_error(self.target, &why.to_string());
                let longest = match why {
                    LinkError::Refused(_) => BACKOFF_REFUSED,
                    LinkError::Unreachable(_) | LinkError::TimedOut(_) | LinkError::Failed(_) => {
                        BACKOFF_MAX
                    }
                };
                let pause = BACKOFF_MIN.saturating_mul(1 << failures.min(16));
                self.state.send_replace(State::Down {
                    until: Instant::now() + pause.min(longest),
                    failures: failures + 1,
                    why,
                });
            }
        }
    }

    async fn open(&self) -> Result<Arc<Connection>, LinkError> {
        let (mut client, hello) = match dial::hello(&self.peers, self.target, &self.address).await {
            // All servers may have moved at once. Without a leader the group cannot record their
            // new addresses. So try the address in the configuration too.
            Err(error @ (LinkError::Unreachable(_) | LinkError::Refused(_))) => {
                let elsewhere = self.peers.configured(self.target, &self.address);
                let Some(elsewhere) = elsewhere else {
                    return Err(error);
                };
                // The file may be out of date, and its address must not hide why the right server
                // refuses.
                dial::hello(&self.peers, self.target, elsewhere)
                    .await
                    .map_err(|_| error)?
            }
            other => other?,
        };
        let (outgoing, queued) = mpsc::channel(OUTGOING_MAX);
        let first = pb::LinkRequest {
            identity: Some(self.identity()),
            call: 0,
            body: None,
        };
        outgoing
            .try_send(first)
            .map_err(|error| LinkError::Unreachable(error.to_string()))?;
        let opened = timeout(OPEN_TIMEOUT, client.link(ReceiverStream::new(queued)))
            .await
            .map_err(|_| LinkError::TimedOut(OPEN_TIMEOUT))?
            .map_err(|status| dial::refused(&self.address, &status))?;
        let level = hello.feature_level;
        Ok(Connection::new(
            outgoing,
            opened.into_inner(),
            client,
            level,
        ))
    }

    /// Sends one request and waits for the answer, at most for `ttl`.
    pub(crate) async fn call(
        self: &Arc<Self>,
        body: Ask,
        ttl: Duration,
    ) -> Result<Answer, LinkError> {
        let ask = async { self.connection().await?.call(body).await };
        timeout(ttl, ask)
            .await
            .map_err(|_| LinkError::TimedOut(ttl))?
    }
}
