//! openraft's network traits, on top of links.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RPCTypes, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use tenure_proto::raft as pb;
use tenure_proto::raft::link_request::Body as Ask;
use tenure_proto::raft::link_response::Body as Answer;
use tenure_storage::types::{ServerAddr, ServerId, TypeConfig, Vote};
use tokio::time::{Instant, sleep_until};

use super::connection::Appends;
use super::ends::AppendEnds;
use super::error::LinkError;
use super::link::Link;
use super::links::Links;
use super::{APPEND_BYTES, APPEND_WINDOW, snapshot, wire};

/// Commits that follow each other within this time are a series.
const SERIES: Duration = Duration::from_millis(2);
/// How long the notice of a commit in a series waits for the next append, which carries the notice
/// too.
const NOTICE_WAITS: Duration = Duration::from_millis(1);
/// The most notices that are withdrawn between two answers that openraft sees.
const WITHDRAWN_MAX: u32 = 8;

type Rpc<T> = Result<T, RPCError<TypeConfig>>;
type AppendResult = Rpc<openraft::raft::AppendResult<TypeConfig>>;

/// Creates openraft's clients for other servers.
pub(crate) struct Network {
    links: Arc<Links>,
}

impl Network {
    pub(crate) fn new(links: Arc<Links>) -> Network {
        Network { links }
    }

    fn client(&self, target: ServerId, address: &ServerAddr, purpose: Purpose) -> PeerClient {
        PeerClient {
            own: self.links.peers.id(),
            links: self.links.clone(),
            target,
            address: address.raft.clone(),
            purpose,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: ServerId, node: &ServerAddr) -> PeerClient {
        self.client(target, node, Purpose::Calls)
    }

    async fn new_heartbeat_client(&mut self, target: ServerId, node: &ServerAddr) -> PeerClient {
        self.client(target, node, Purpose::Heartbeats)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Calls,
    /// Each stream of appends is a single append without entries.
    Heartbeats,
}

/// openraft's client for one server.
#[derive(Clone)]
pub(crate) struct PeerClient {
    own: ServerId,
    links: Arc<Links>,
    target: ServerId,
    /// The server's address when this client was made.
    address: String,
    purpose: Purpose,
}

impl PeerClient {
    /// The link to the server's present address, which may have changed.
    fn link(&self) -> Arc<Link> {
        let link = self.links.link_to(self.target);
        link.unwrap_or_else(|| self.links.link(self.target, &self.address))
    }

    fn error(&self, error: LinkError, action: RPCTypes) -> RPCError<TypeConfig> {
        match error {
            LinkError::TimedOut(timeout) => RPCError::Timeout(Timeout {
                action,
                id: self.own,
                target: self.target,
                timeout,
            }),
            LinkError::Unreachable(_) | LinkError::Refused(_) => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            LinkError::Failed(_) => RPCError::Network(NetworkError::new(&error)),
        }
    }

    async fn call(&self, body: Ask, ttl: Duration, action: RPCTypes) -> Rpc<Answer> {
        self.link()
            .call(body, ttl)
            .await
            .map_err(|error| self.error(error, action))
    }

    /// Refuses to ask for votes during the quiet time after a start. A restarted server has
    /// forgotten whose lease it confirmed, and its vote for itself counts too.
    fn check_quiet(&self, request: &VoteRequest<TypeConfig>) -> Rpc<()> {
        if request.leadership_transfer_from.is_some() || !self.links.peers.is_quiet() {
            return Ok(());
        }
        let why = "this server has just started and does not start an election yet";
        let error = LinkError::Unreachable(why.into());
        Err(self.error(error, RPCTypes::Vote))
    }

    async fn ask_vote(&self, body: Ask, ttl: Duration) -> Rpc<VoteResponse<TypeConfig>> {
        let is_binding = matches!(body, Ask::Vote(_));
        let answer = self.call(body, ttl, RPCTypes::Vote).await?;
        let Answer::Vote(answer) = answer else {
            return Err(self.error(LinkError::unexpected(&answer), RPCTypes::Vote));
        };
        let lasted = answer.leaderless_ms.map(Duration::from_millis);
        let answer = wire::vote_response(answer).map_err(|error| malformed(&error))?;
        if is_binding && answer.vote_granted {
            let mut leaderless = self.links.peers.leaderless.lock();
            leaderless.got_vote(answer.vote.leader_id.term, lasted, Instant::now());
        }
        Ok(answer)
    }

    /// Lets a voter store its vote while this server stores its own. The Raft core asks only
    /// afterwards, and waits only an election timeout. A slow disk needs longer. Only the answer to
    /// the Raft core's own request counts.
    async fn ask_early(self, rpc: VoteRequest<TypeConfig>, within: Duration) {
        // This server must be the candidate by now. A leader that hears of a vote for itself in a
        // later term neither leads nor steps down.
        let (log, until) = (self.links.peers.rollback.log(), Instant::now() + within);
        while log.vote_cast() != Some(rpc.vote) {
            if Instant::now() > until {
                return;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let body = Ask::Vote(wire::vote_request_to_wire(&rpc));
        let _ = self.ask_vote(body, super::backoff::PAUSE_MAX).await;
    }

    async fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        ttl: Duration,
    ) -> AppendResult {
        let body = Ask::Heartbeat(wire::append_to_wire(request));
        let answer = self.call(body, ttl, RPCTypes::AppendEntries).await?;
        let Answer::Append(answer) = answer else {
            return Err(self.error(LinkError::unexpected(&answer), RPCTypes::AppendEntries));
        };
        wire::append_result(answer).map_err(|error| malformed(&error))
    }
}

fn malformed(error: &wire::Malformed) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

impl NetBackoff<TypeConfig> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetVote<TypeConfig> for PeerClient {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.check_quiet(&rpc)?;
        self.links.peers.voted(rpc.vote.leader_id.term);
        let body = Ask::Vote(wire::vote_request_to_wire(&rpc));
        self.ask_vote(body, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.check_quiet(&rpc)?;
        let waits = self.links.peers.check_backoff();
        waits.map_err(|why| self.error(LinkError::Unreachable(why), RPCTypes::Vote))?;
        let body = Ask::PreVote(wire::vote_request_to_wire(&rpc));
        let answer = self.ask_vote(body, option.hard_ttl()).await?;
        if answer.vote_granted && self.links.peers.has_failed_election() {
            tokio::spawn(self.clone().ask_early(rpc, option.hard_ttl()));
        }
        Ok(answer)
    }
}

impl NetTransferLeader<TypeConfig> for PeerClient {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let body = Ask::Transfer(wire::transfer_to_wire(&req));
        let answer = self
            .call(body, option.hard_ttl(), RPCTypes::TransferLeader)
            .await?;
        let Answer::Transfer(answer) = answer else {
            return Err(self.error(LinkError::unexpected(&answer), RPCTypes::TransferLeader));
        };
        wire::transfer_result(answer, &req).map_err(|error| malformed(&error))
    }
}

impl NetSnapshot<TypeConfig> for PeerClient {
    type SnapshotData = snapshot::Data;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: snapshot::Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let link = self.link();
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(&link, vote, snapshot, option.hard_ttl()) => {
                sent.map_err(|error| match self.error(error, RPCTypes::InstallSnapshot) {
                    // openraft retries a timeout without a pause, and a link that is down repeats
                    // its error at once.
                    RPCError::Timeout(error) => StreamingError::Unreachable(Unreachable::new(&error)),
                    RPCError::Unreachable(error) => StreamingError::Unreachable(error),
                    RPCError::Network(error) => StreamingError::Network(error),
                })
            }
        }
    }
}

impl NetStreamAppend<TypeConfig> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, AppendResult>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // Take the first request before connecting: openraft pauses after a failure while this
            // stream waits for that request.
            let Some(first) = input.next().await else {
                return Ok(stream::empty().boxed());
            };
            if self.purpose == Purpose::Heartbeats {
                let result = self.heartbeat(first, option.hard_ttl()).await;
                return Ok(stream::once(async move { result }).boxed());
            }
            let opened = async { self.link().connection().await?.appends() };
            let appends = opened
                .await
                .map_err(|error| self.error(error, RPCTypes::AppendEntries))?;
            let mut sending = AppendStream {
                client: self,
                input: Some(input),
                parts: VecDeque::new(),
                appends: Some(appends),
                ends: AppendEnds::default(),
                noticed: None,
                held_until: None,
                withdrawn: 0,
            };
            sending.take(first);
            Ok(stream::unfold(sending, AppendStream::step).boxed())
        })
    }
}

/// Sends appends as they come and returns answers as they come, in one task.
struct AppendStream<'s, S> {
    client: &'s PeerClient,
    /// The requests of openraft. None once openraft has no more to send.
    input: Option<S>,
    /// Parts of appends that are not sent yet.
    parts: VecDeque<pb::AppendRequest>,
    /// None once the stream has failed, or an answer has ended it.
    appends: Option<Appends>,
    /// Where the unanswered appends end, sent or not.
    ends: AppendEnds,
    /// The time of the latest notice: an append that only says that everything is committed.
    noticed: Option<Instant>,
    /// Set while `parts` has only a notice, which waits. Without the wait each write costs two
    /// round trips.
    held_until: Option<Instant>,
    /// Notices that were withdrawn since openraft saw an answer.
    withdrawn: u32,
}

impl<S> AppendStream<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
{
    async fn step(mut self) -> Option<(AppendResult, Self)> {
        loop {
            let result = match self.next_answer().await? {
                Ok(answer) => wire::append_result(answer).map_err(|error| malformed(&error)),
                Err(error) => Err(self.client.error(error, RPCTypes::AppendEntries)),
            };
            if !matches!(result, Ok(Ok(_))) {
                self.appends = None;
                return Some((result, self));
            }
            if self.ends.answered() {
                self.withdrawn = 0;
                return Some((result, self));
            }
        }
    }

    fn take(&mut self, request: AppendEntriesRequest<TypeConfig>) {
        if self.held_until.take().is_some() {
            self.parts.pop_back();
            self.ends.withdrawn();
            self.withdrawn += 1;
        } else if request.entries.is_empty() && request.leader_commit == request.prev_log_id {
            let now = Instant::now();
            let in_series = self
                .noticed
                .replace(now)
                .is_some_and(|last| now - last < SERIES);
            // A withdrawn notice hides earlier answers from openraft.
            // Without a limit, openraft would never see the answers of a slow follower.
            let waits = in_series && self.parts.is_empty() && self.withdrawn < WITHDRAWN_MAX;
            self.held_until = waits.then_some(now + NOTICE_WAITS);
        }
        for part in wire::split(request, APPEND_BYTES) {
            self.ends.taken(&part);
            self.parts.push_back(wire::append_to_wire(part));
        }
    }

    /// Sends appends until an answer comes. None when all appends are answered and no more will
    /// come.
    ///
    /// An unanswered append that is not in `parts` is in flight.
    async fn next_answer(&mut self) -> Option<Result<pb::AppendResponse, LinkError>> {
        loop {
            let appends = self.appends.as_mut()?;
            let unanswered = self.ends.len() - self.parts.len();
            let may_send = unanswered < APPEND_WINDOW;
            if may_send
                && self.held_until.is_none()
                && let Some(part) = self.parts.pop_front()
            {
                if let Err(error) = appends.send(part).await {
                    return Some(Err(error));
                }
                continue;
            }
            if self.input.is_none() && self.ends.len() == 0 {
                return None;
            }
            tokio::select! {
                biased;
                answer = appends.answer(), if unanswered > 0 => return Some(answer),
                request = next(&mut self.input), if may_send => match request {
                    Some(request) => self.take(request),
                    None => self.input = None,
                },
                () = until(self.held_until) => self.held_until = None,
            }
        }
    }
}

/// Waits for a moment, or for ever.
async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

/// The next item. Waits forever once the input has ended.
async fn next<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    match input {
        Some(input) => input.next().await,
        None => std::future::pending().await,
    }
}
