//! Sessions: each member's long-lived connection to this server. They pass heartbeats on and bring
//! grants back. They decide nothing.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tenure_core::failover::Heartbeat;
use tenure_core::records::Settings;
use tenure_core::state::Ask;
use tenure_core::values::{Member, Millis};
use tenure_proto::refusal::{because, status};
use tenure_proto::v1::{self, member_message, refusal::Reason, server_message};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::api::refusal;
use crate::caller::Caller;
use crate::consensus::Consensus;
use crate::hub::{HeartbeatHub, Next, NotOpened, SessionHandle};
use crate::permit::Permit;

/// Time limit for a member's hello.
const HELLO_WITHIN: Duration = Duration::from_secs(2);
/// A session ends after this long without a heartbeat: three heartbeats at the slowest possible
/// interval.
const SILENCE_MAX: Duration = Duration::from_secs(180);

pub(crate) struct Service {
    consensus: Consensus,
    hub: Arc<HeartbeatHub>,
}

impl Service {
    pub(crate) fn new(consensus: Consensus, hub: Arc<HeartbeatHub>) -> Service {
        Service { consensus, hub }
    }

    fn admit(&self, caller: &Caller, hello: v1::Hello) -> Result<Arc<SessionHandle>, Status> {
        let ours = self.consensus.cluster();
        if !hello.cluster.is_empty() && hello.cluster != ours {
            return Err(refusal::invalid(format!(
                "hello.cluster: this server belongs to cluster {ours:?}, but the agent is configured for \
                 {:?}. Correct `servers` or `cluster` in the agent's configuration",
                hello.cluster
            )));
        }
        let member = hello
            .member
            .ok_or_else(|| refusal::invalid("hello.member: is missing"))?;
        let member = Member::try_from(member)
            .map_err(|error| refusal::invalid(error.within("hello.member")))?;
        refusal::unless_allowed(
            &self.consensus,
            caller,
            Ask::Attend(member.node),
            "a session",
        )?;
        let handle = match self.hub.sessions.open(member, hello.session) {
            Ok(handle) => handle,
            Err(NotOpened::Full) => {
                return Err(refusal::overloaded(
                    "this server has reached its limit of agent sessions; the agent will retry by itself",
                ));
            }
            Err(NotOpened::Duplicate(ago)) => {
                self.hub.duplicate(member);
                return Err(duplicate(&self.consensus.node_name(member.node), ago));
            }
        };
        tracing::debug!(server = %self.consensus.id(), %member, version = hello.version, "opened a session");
        Ok(handle)
    }

    /// Gives the connection of a member a reserved slot. On a full port a crowd of clients could
    /// otherwise keep agents out, and their primaries would stop.
    fn keep(&self, member: Member, permit: Option<Permit>) {
        let is_known = self.consensus.reader().read(|state| {
            let node = state.nodes().get(&member.node);
            node.is_some_and(|node| node.is_present() && node.member() == member)
        });
        if let Some(permit) = permit.filter(|_| is_known) {
            // Without a free slot for agents, the connection keeps its current limits.
            permit.keep();
        }
    }

    fn welcome(&self) -> v1::ServerMessage {
        let welcome = v1::Welcome {
            cluster: self.consensus.cluster().to_owned(),
            server: self.consensus.id().0,
        };
        v1::ServerMessage {
            kind: Some(server_message::Kind::Welcome(welcome)),
        }
    }
}

#[tonic::async_trait]
impl v1::session_server::Session for Service {
    type AttendStream = Pin<Box<dyn Stream<Item = Result<v1::ServerMessage, Status>> + Send>>;

    async fn attend(
        &self,
        request: Request<Streaming<v1::MemberMessage>>,
    ) -> Result<Response<Self::AttendStream>, Status> {
        if self.consensus.is_shutting_down() {
            return Err(leaving());
        }
        let (caller, permit) = (Caller::of(&request), Permit::of(&request));
        let mut messages = request.into_inner();
        let first = timeout(HELLO_WITHIN, messages.message()).await;
        let first = first.map_err(|_| {
            let within = Millis::from(HELLO_WITHIN);
            let why = format!("the agent sent no hello message within {within}");
            status(Code::DeadlineExceeded, because(Reason::Invalid, why))
        })??;
        let Some(member_message::Kind::Hello(hello)) = first.and_then(|first| first.kind) else {
            return Err(refusal::invalid("the first message must be a hello"));
        };
        let handle = self.admit(&caller, hello)?;
        self.keep(handle.member, permit);
        let welcome = stream::iter([Ok(self.welcome())]);
        let granted = granted(EndOnDrop(handle.clone()));
        tokio::spawn(listen(
            self.consensus.clone(),
            self.hub.clone(),
            handle,
            messages,
        ));
        Ok(Response::new(Box::pin(welcome.chain(granted))))
    }
}

/// Ties a session to its stream: the session ends when the stream is dropped.
struct EndOnDrop(Arc<SessionHandle>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end(None);
    }
}

/// The stream of a session's grants. Each is sent when the connection has room for it.
fn granted(handle: EndOnDrop) -> impl Stream<Item = Result<v1::ServerMessage, Status>> + Send {
    stream::unfold(Some(handle), |handle| async move {
        let handle = handle?;
        match handle.0.next().await {
            Next::Grant(grant) => {
                let kind = Some(server_message::Kind::Grant(grant));
                Some((Ok(v1::ServerMessage { kind }), Some(handle)))
            }
            Next::Refused(status) => Some((Err(status), None)),
            Next::Ended => None,
        }
    })
}

/// Passes a member's heartbeats on until its session ends.
async fn listen(
    consensus: Consensus,
    hub: Arc<HeartbeatHub>,
    handle: Arc<SessionHandle>,
    messages: Streaming<v1::MemberMessage>,
) {
    let ending = tokio::select! {
        ending = hear(&consensus, &hub, &handle, messages) => ending,
        () = handle.ended() => None,
        () = consensus.closed() => Some(leaving()),
    };
    let is_over = hub.sessions.close(&handle);
    handle.end(ending);
    if is_over {
        hub.ended(handle.member, handle.session);
    }
}

/// Reads heartbeats until the session ends. Returns the reason, or None when the member ended it.
async fn hear(
    consensus: &Consensus,
    hub: &HeartbeatHub,
    handle: &SessionHandle,
    mut messages: Streaming<v1::MemberMessage>,
) -> Option<Status> {
    loop {
        let message = match timeout(SILENCE_MAX, messages.message()).await {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None) | Err(_)) => return None,
            Err(_) => return Some(silent()),
        };
        consensus.meters().heartbeat(handle.hear());
        let beat = match beat(message, handle.session) {
            Ok(beat) => beat,
            Err(status) => return Some(status),
        };
        let refusal = too_old(consensus, &beat);
        // The leader ignores an old agent's heartbeat, but needs it to tell the operator.
        hub.beat(handle.member, beat);
        if refusal.is_some() {
            return refusal;
        }
    }
}

/// The refusal for an agent that is older than a finalized upgrade.
fn too_old(consensus: &Consensus, beat: &Heartbeat) -> Option<Status> {
    // Without the filter, every heartbeat would wait for the lock of the state.
    let supported = beat
        .feature_level()
        .filter(|level| *level < Settings::FEATURE_LEVEL_SUPPORTED)?;
    let needed = consensus
        .reader()
        .read(|state| state.settings().feature_level);
    (supported < needed).then(|| {
        refusal::invalid(format!(
            "this agent is too old for the cluster, whose upgrade to feature level {needed} was finalized. Install \
             the newer version of Tenure on this node"
        ))
    })
}

fn beat(message: v1::MemberMessage, session: u64) -> Result<Heartbeat, Status> {
    let Some(member_message::Kind::Heartbeat(beat)) = message.kind else {
        return Err(refusal::invalid("a heartbeat must follow the hello"));
    };
    let beat =
        Heartbeat::try_from(beat).map_err(|error| refusal::invalid(error.within("heartbeat")))?;
    if beat.session != session {
        return Err(refusal::invalid(format!(
            "heartbeat.session: is {}, and the hello says {session}",
            beat.session
        )));
    }
    Ok(beat)
}

fn leaving() -> Status {
    let why = "this server is shutting down; sessions with the other servers are not affected";
    status(Code::Unavailable, because(Reason::ShuttingDown, why))
}

fn silent() -> Status {
    let why = format!(
        "the server closed this session, because it received no heartbeat for {}; the agent reconnects by itself",
        Millis::from(SILENCE_MAX)
    );
    status(Code::DeadlineExceeded, because(Reason::Invalid, why))
}

fn duplicate(node: &str, ago: Duration) -> Status {
    let why = format!(
        "another agent is already connected as {node} (last heard from {} ago). Two agents have the same node \
         name or a copied state directory; give each its own",
        Millis::from(ago)
    );
    status(Code::AlreadyExists, because(Reason::Unspecified, why))
}
