//! The session with one server. The client reopens it whenever it ends.

use super::{route::Route, states::SessionStates};
use crate::{
    classify::{denied, sentence},
    servers::{ANSWER_BYTES_MAX, Connections, Server},
    shared::Shared,
};
use backon::{BackoffBuilder, ExponentialBuilder};
use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tenure_core::access::Denied;
use tenure_core::failover::{Grant, Heartbeat};
use tenure_core::values::{Endpoint, Member, ServerId};

use tenure_proto::ParseError;
use tenure_proto::net::Channel;
use tenure_proto::v1::{self, member_message, server_message, session_client::SessionClient};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout},
};
use tonic::{Status, Streaming};

/// The pauses before a reconnect. They double each time, until a session has lasted for `LASTED`.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(PAUSE_FIRST)
    .with_max_delay(PAUSE_LONGEST)
    .without_max_times();

/// After a session that lasted this long, the next pause is the shortest again.
const LASTED: Duration = Duration::from_secs(1);

/// Timeout of keepalive pings. A broken connection must be dropped soon, because TCP resends its
/// data at growing intervals, and heartbeats would arrive late.
const KEEPALIVE_ANSWER: Duration = Duration::from_secs(1);

/// A heartbeat, and the only server that gets it. None stands for all servers.
pub(super) type Outgoing = (Arc<Heartbeat>, Option<ServerId>);

/// Why a session could not be opened, or has ended.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error("the server at {0} does not answer")]
    NoAnswer(Endpoint),
    #[error("{}", sentence(.0))]
    Transport(#[from] Status),
    #[error("the server did not begin the session with a welcome message")]
    NoWelcome,
    #[error("cannot read a lease grant from server {server} ({source})")]
    UnreadableGrant {
        server: ServerId,
        source: ParseError,
    },
    #[error("the server ended the session")]
    Closed,
}

impl SessionEnd {
    /// Only a server that TLS has shown to be one of this cluster's can have sent the refusal.
    fn is_replacement(&self) -> bool {
        matches!(self, Self::Transport(status) if denied(status) == Some(Denied::MachineReplaced))
    }
}

/// The data that all sessions of a member share.
#[derive(Clone)]
pub(super) struct SessionTask {
    pub(super) shared: Arc<Shared>,
    pub(super) member: Member,
    pub(super) session: u64,
    pub(super) cluster: String,
    pub(super) beats: watch::Receiver<Option<Outgoing>>,
    pub(super) connections: Connections,
    pub(super) route: Arc<Mutex<Route>>,
    pub(super) grants: mpsc::Sender<Grant>,
    pub(super) session_states: SessionStates,
}

impl SessionTask {
    /// Records the state of the session with a server. Ignores a server that was removed.
    fn note(&self, api: &Endpoint, server: Option<ServerId>, end: Option<&SessionEnd>) {
        let mut attended = self.session_states.lock();
        if let Some(now) = attended.get_mut(api) {
            if let Some(before) = std::mem::replace(&mut now.server, server) {
                self.route.lock().lost(before);
            }
            now.error = end.map(ToString::to_string);
            now.is_replaced = end.is_some_and(SessionEnd::is_replacement);
        }
    }

    /// Keeps a session with one server open, until the future is dropped.
    pub(super) async fn attend(self, server: Arc<Server>) {
        let api = server.endpoint().clone();
        let mut pauses = PAUSES.build();
        let mut logged = String::new();
        loop {
            let began = Instant::now();
            let end = self.stay_connected(&server, &api).await;
            let why = end.to_string();
            self.connections.lock().remove(&api);
            if began.elapsed() >= LASTED {
                pauses = PAUSES.build();
            }
            if why != logged {
                tracing::info!(%api, %why, "not connected to this server; retrying");
                logged.clone_from(&why);
            }
            self.note(&api, None, Some(&end));
            let pause = pauses.next().unwrap_or(PAUSE_LONGEST);
            tokio::time::sleep(self.shared.backoff.jittered(pause)).await;
        }
    }

    /// Runs one session until it ends. Returns the reason.
    async fn stay_connected(&self, server: &Server, api: &Endpoint) -> SessionEnd {
        // A broken connection may not notice its end. Dropping `_open` ends the stream of
        // heartbeats with this attempt.
        let (_open, ended) = oneshot::channel();
        let (id, mut answers) = match self.open(server, ended).await {
            Ok(opened) => opened,
            Err(why) => return why,
        };
        tracing::debug!(%api, server = %id, "session opened");
        self.note(api, Some(id), None);
        loop {
            let grant = match next(&mut answers).await {
                Ok(server_message::Kind::Grant(grant)) => grant,
                Ok(server_message::Kind::Welcome(_)) => continue,
                Err(why) => return why,
            };
            let grant = match Grant::try_from(grant) {
                Ok(grant) => grant,
                Err(source) => return SessionEnd::UnreadableGrant { server: id, source },
            };
            self.session_states.granted();
            self.route.lock().granted(id, &grant);
            // Waiting here only holds back the stream of this server.
            if self.grants.send(grant).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Opens a separate connection for the session. On a shared one, reads and watches would delay
    /// heartbeats.
    async fn open(
        &self,
        server: &Server,
        ended: oneshot::Receiver<()>,
    ) -> Result<(ServerId, Streaming<v1::ServerMessage>), SessionEnd> {
        let options = &self.shared.options;
        let target = server.target().clone();
        let target = target
            .http2_keep_alive_interval(options.keepalive / 2)
            .keep_alive_timeout(KEEPALIVE_ANSWER.max(options.keepalive / 4));
        let silent = |_| SessionEnd::NoAnswer(server.endpoint().clone());
        let connected = timeout(options.connect, server.security.connect(&target)).await;
        let channel: Channel = match connected.map_err(silent)? {
            Ok(channel) => channel,
            Err(why) => return Err(Status::from_error(why.into()).into()),
        };
        self.connections
            .lock()
            .insert(server.endpoint().clone(), channel.clone());
        let mut client = SessionClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let id = Arc::new(OnceLock::new());
        let messages = self.messages(id.clone(), ended);
        let asked = timeout(options.attempt, client.attend(messages)).await;
        let mut answers = asked.map_err(silent)??.into_inner();
        match timeout(options.attempt, next(&mut answers))
            .await
            .map_err(silent)??
        {
            server_message::Kind::Welcome(welcome) => {
                Ok((*id.get_or_init(|| ServerId(welcome.server)), answers))
            }
            server_message::Kind::Grant(_) => Err(SessionEnd::NoWelcome),
        }
    }

    /// The messages to a server: a hello, and then the latest heartbeat whenever the connection is
    /// ready. A slow server skips the heartbeats in between. `id` is the server's, once it has
    /// answered.
    fn messages(
        &self,
        id: Arc<OnceLock<ServerId>>,
        ended: oneshot::Receiver<()>,
    ) -> impl Stream<Item = v1::MemberMessage> + Send + 'static {
        let hello = member_message::Kind::Hello(v1::Hello {
            cluster: self.cluster.clone(),
            member: Some(self.member.into()),
            session: self.session,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        });
        let mut beats = self.beats.clone();
        beats.mark_changed();
        let beats = stream::unfold((beats, id), |(mut beats, id)| async move {
            loop {
                beats.changed().await.ok()?;
                let beat = beats.borrow_and_update().clone();
                if let Some((beat, only)) = beat
                    && only.zip(id.get()).is_none_or(|(only, id)| only == *id)
                {
                    let kind = member_message::Kind::Heartbeat(beat.as_ref().into());
                    return Some((kind, (beats, id)));
                }
            }
        });
        stream::iter([hello])
            .chain(beats)
            .take_until(ended)
            .map(|kind| v1::MemberMessage { kind: Some(kind) })
    }
}

/// The next message of a kind that this build knows.
async fn next(
    answers: &mut Streaming<v1::ServerMessage>,
) -> Result<server_message::Kind, SessionEnd> {
    loop {
        match answers.message().await {
            Ok(Some(v1::ServerMessage { kind: Some(kind) })) => return Ok(kind),
            Ok(Some(v1::ServerMessage { kind: None })) => {}
            Ok(None) => return Err(SessionEnd::Closed),
            Err(status) => return Err(status.into()),
        }
    }
}
