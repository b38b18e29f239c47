//! The server side of a stream: passes other servers' requests to the Raft core and returns its
//! answers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use openraft::errors::Infallible;
use openraft::errors::RaftError;
use openraft::raft::AppendEntriesRequest;
use tenure_proto::raft as pb;
use tenure_proto::raft::link_request::Body as Ask;
use tenure_proto::raft::link_response::Body as Answer;
use tenure_proto::raft::raft_server::{Raft as Rpc, RaftServer};
use tenure_storage::SnapshotInbox;
use tenure_storage::types::TypeConfig;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::peers::Peers;
use super::read_index::{Unconfirmed, confirm};
use super::refusal::PeerRefusal;
use super::{APPEND_WINDOW, MESSAGE_MAX, Raft, keys, relay, snapshot, wire};
use crate::Reply;
use crate::caller::Caller;
use crate::hub::HeartbeatHub;

/// Time limit for the caller to identify itself.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// Answers that may wait to be written to one server.
const ANSWERS_MAX: usize = 1_024;

/// The Raft service of one server.
#[derive(Clone)]
pub(crate) struct Service {
    peers: Arc<Peers>,
    raft: Raft,
    inbox: SnapshotInbox,
    hub: Arc<HeartbeatHub>,
}

impl Service {
    pub(crate) fn new(
        peers: Arc<Peers>,
        raft: Raft,
        inbox: SnapshotInbox,
        hub: Arc<HeartbeatHub>,
    ) -> Service {
        Service {
            peers,
            raft,
            inbox,
            hub,
        }
    }

    /// The gRPC service, with the message limits for servers.
    pub(crate) fn into_server(self) -> RaftServer<Service> {
        RaftServer::new(self)
            .max_decoding_message_size(MESSAGE_MAX)
            .max_encoding_message_size(MESSAGE_MAX)
    }

    /// Checks the caller. Its connection may stay open only after that, because anonymous clients
    /// connect to this port too.
    fn admit(&self, identity: Option<&pb::Identity>, caller: Caller) -> Result<u64, Status> {
        let from = identity.map_or(0, |identity| identity.from);
        // A caller with a refused certificate may claim any id. So log the refusal under id 0, not
        // the claimed id.
        self.peers
            .check_certificate(from, caller.presented())
            .map_err(|refusal| self.refuse(0, &refusal))?;
        self.peers
            .check_caller(identity)
            .map_err(|refusal| self.refuse(from, &refusal))?;
        caller.remote.iter().for_each(|remote| remote.welcome());
        if !caller.permit.is_some_and(|permit| permit.keep()) {
            self.peers.log_error(
                from,
                "the other server's connection will be closed, because all connections reserved for servers \
                 are in use. Raise `LimitNOFILE` in this server's systemd unit",
            );
        }
        Ok(from)
    }

    fn refuse(&self, from: u64, refusal: &PeerRefusal) -> Status {
        self.peers.log_error(
            from,
            &format!("refused a connection to the Raft port: {refusal}"),
        );
        Status::permission_denied(refusal.to_string())
    }
}

#[tonic::async_trait]
impl Rpc for Service {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Reply<pb::HelloResponse> {
        let caller = Caller::of(&request);
        let identity = request.into_inner().identity;
        let identity = identity.ok_or_else(|| self.refuse(0, &PeerRefusal::Nameless))?;
        // A removed or fake server must not change which log position this server confirms to
        // others. So answer such a caller, but ignore the position that it reports.
        let proven = self
            .peers
            .check_certificate(identity.from, caller.presented());
        if proven.is_ok() {
            self.peers
                .check_addressed(&identity)
                .map_err(|refusal| self.refuse(identity.from, &refusal))?;
        }
        if self.peers.closing.is_cancelled() {
            return Err(stopped("it is shutting down"));
        }
        let formed = self.raft.is_initialized().await.map_err(stopped)?;
        Ok(Response::new(self.peers.describe(identity.from, formed)))
    }

    async fn keys(&self, request: Request<pb::KeysRequest>) -> Reply<pb::KeysResponse> {
        keys::answer(
            &self.peers,
            &Caller::of(&request),
            &request.get_ref().wanted,
        )
        .map(Response::new)
    }

    type LinkStream = ReceiverStream<Result<pb::LinkResponse, Status>>;

    async fn link(&self, request: Request<Streaming<pb::LinkRequest>>) -> Reply<Self::LinkStream> {
        let caller = Caller::of(&request);
        let mut requests = request.into_inner();
        let first = timeout(IDENTIFY_TIMEOUT, requests.message())
            .await
            .map_err(|_| Status::deadline_exceeded("the caller did not identify itself"))??;
        let from = self.admit(first.and_then(|first| first.identity).as_ref(), caller)?;
        let (answers, queued) = mpsc::channel(ANSWERS_MAX);
        let session = Session {
            service: self.clone(),
            from,
            answers,
            appends: HashMap::new(),
        };
        tokio::spawn(session.run(requests));
        Ok(Response::new(ReceiverStream::new(queued)))
    }

    type RelayStream = relay::Answers;

    async fn relay(
        &self,
        request: Request<Streaming<pb::RelayUp>>,
    ) -> Result<Response<relay::Answers>, Status> {
        let caller = Caller::of(&request);
        let mut ups = request.into_inner();
        let first = timeout(IDENTIFY_TIMEOUT, ups.message())
            .await
            .map_err(|_| Status::deadline_exceeded("the caller did not identify itself"))??;
        let from = self.admit(first.and_then(|first| first.identity).as_ref(), caller)?;
        let (peers, hub) = (self.peers.clone(), self.hub.clone());
        Ok(Response::new(relay::answer(peers, hub, from, ups)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Reply<pb::SnapshotResponse> {
        let caller = Caller::of(&request);
        let mut chunks = request.into_inner();
        let start = snapshot::start(&mut chunks).await?;
        self.admit(start.identity.as_ref(), caller)?;
        // The answer acknowledges the leader. Its heartbeats bring the term.
        self.peers.heard_leader(0);
        let response = snapshot::receive(&self.raft, &self.inbox, start, chunks).await?;
        Ok(Response::new(response))
    }
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("Raft has stopped on this server: {error}"))
}

type Answers = mpsc::Sender<Result<pb::LinkResponse, Status>>;

/// The stream of one calling server.
struct Session {
    service: Service,
    from: u64,
    answers: Answers,
    /// Replication streams by call number, until the caller closes them. A stream that has ended on
    /// this side stays here. Otherwise an append that was still in flight would open it again.
    appends: HashMap<u64, mpsc::Sender<AppendEntriesRequest<TypeConfig>>>,
}

impl Session {
    async fn run(mut self, mut requests: Streaming<pb::LinkRequest>) {
        let peers = self.service.peers.clone();
        let mut closed = std::pin::pin!(peers.closing.cancelled());
        loop {
            let request = tokio::select! {
                request = requests.message() => request,
                () = &mut closed => return,
            };
            let Ok(Some(request)) = request else { return };
            let call = request.call;
            let Some(body) = request.body else { continue };
            if let Err(why) = self.take(call, body) {
                answer(&self.answers, call, Answer::Failed(why)).await;
            }
        }
    }

    fn take(&mut self, call: u64, body: Ask) -> Result<(), String> {
        match body {
            Ask::Append(append) => self.append(call, append),
            Ask::Close(_) => {
                self.appends.remove(&call);
                Ok(())
            }
            Ask::Heartbeat(append) => {
                let request = wire::append(append).map_err(|error| error.to_string())?;
                self.service.peers.heard_leader(request.vote.leader_id.term);
                let (raft, answers) = (self.service.raft.clone(), self.answers.clone());
                tokio::spawn(async move {
                    let body = heartbeat(&raft, request).await;
                    answer(&answers, call, body).await;
                });
                Ok(())
            }
            other @ (Ask::Vote(_)
            | Ask::PreVote(_)
            | Ask::Transfer(_)
            | Ask::ReadIndex(_)
            | Ask::Settings(_)
            | Ask::Reached(_)) => {
                self.service
                    .peers
                    .check_known(self.from, None)
                    .map_err(|refusal| refusal.to_string())?;
                let (service, answers) = (self.service.clone(), self.answers.clone());
                tokio::spawn(async move {
                    let body = service
                        .answer_call(other)
                        .await
                        .unwrap_or_else(Answer::Failed);
                    answer(&answers, call, body).await;
                });
                Ok(())
            }
        }
    }

    fn append(&mut self, call: u64, append: pb::AppendRequest) -> Result<(), String> {
        let request = wire::append(append).map_err(|error| error.to_string())?;
        self.service.peers.heard_leader(request.vote.leader_id.term);
        let stream = self.appends.entry(call).or_insert_with(|| {
            // The caller keeps to its window, so the channel is never full.
            let (sender, appends) = mpsc::channel(2 * APPEND_WINDOW);
            tokio::spawn(replicate(
                self.service.raft.clone(),
                call,
                appends,
                self.answers.clone(),
            ));
            sender
        });
        match stream.try_send(request) {
            // A stream that has ended has already sent the reason.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(format!(
                "more than {} appends without an answer",
                2 * APPEND_WINDOW
            )),
        }
    }
}

async fn answer(answers: &Answers, call: u64, body: Answer) {
    let response = pb::LinkResponse {
        call,
        body: Some(body),
    };
    // The caller's stream may have ended.
    let _ended = answers.send(Ok(response)).await;
}

/// Runs one replication stream to its end.
async fn replicate(
    raft: Raft,
    call: u64,
    appends: mpsc::Receiver<AppendEntriesRequest<TypeConfig>>,
    answers: Answers,
) {
    let mut results = Box::pin(raft.stream_append(ReceiverStream::new(appends)));
    while let Some(result) = results.next().await {
        let body = match result {
            Ok(result) => Answer::Append(wire::append_result_to_wire(&result)),
            Err(fatal) => Answer::Failed(fatal.to_string()),
        };
        answer(&answers, call, body).await;
    }
}

async fn heartbeat(raft: &Raft, request: AppendEntriesRequest<TypeConfig>) -> Answer {
    match raft.append_entries(request).await {
        Ok(result) => Answer::Append(wire::append_result_to_wire(&result)),
        Err(error) => Answer::Failed(error.to_string()),
    }
}

impl Service {
    async fn answer_call(&self, body: Ask) -> Result<Answer, String> {
        match body {
            Ask::Settings(_) => {
                let settings = self.peers.own_settings.answer();
                settings
                    .map(Answer::Settings)
                    .ok_or_else(|| "it is starting".to_owned())
            }
            Ask::Reached(_) => Ok(Answer::Reached(self.peers.rollback.reached())),
            Ask::Vote(request) => {
                let request = wire::vote_request(request).map_err(|error| error.to_string())?;
                // A leadership transfer needs no quiet time, because the leader itself has given up
                // its lease.
                if request.leadership_transfer_from.is_none() {
                    self.check_quiet()?;
                }
                let term = request.vote.leader_id.term;
                let response = self.raft.vote(request).await.map_err(to_status)?;
                if response.vote_granted {
                    self.peers.voted(term);
                }
                let heard_at = self.peers.leaderless.lock().own();
                Ok(Answer::Vote(pb::VoteResponse {
                    leaderless_ms: heard_at
                        .map(|at| tenure_core::values::Millis::from(at.elapsed()).0),
                    ..wire::vote_response_to_wire(&response)
                }))
            }
            Ask::PreVote(request) => {
                self.check_quiet()?;
                self.peers.check_backoff()?;
                let request = wire::vote_request(request).map_err(|error| error.to_string())?;
                let response = self.raft.pre_vote(request).await.map_err(to_status)?;
                Ok(Answer::Vote(wire::vote_response_to_wire(&response)))
            }
            Ask::Transfer(request) => {
                let request = wire::transfer(request).map_err(|error| error.to_string())?;
                let result = self
                    .raft
                    .handle_transfer_leader(request)
                    .await
                    .map_err(|error| error.to_string())?;
                Ok(Answer::Transfer(wire::transfer_result_to_wire(&result)))
            }
            Ask::ReadIndex(_) => match confirm(&self.raft).await {
                Ok(index) => Ok(Answer::ReadIndex(pb::ReadIndexResponse { index })),
                Err(Unconfirmed::Elsewhere(_)) => Err("it is not the leader".into()),
                Err(Unconfirmed::NoQuorum(why) | Unconfirmed::Fatal(why)) => Err(why),
            },
            Ask::Append(_) | Ask::Heartbeat(_) | Ask::Close(_) => {
                Err("appends are not answered as calls".into())
            }
        }
    }

    fn check_quiet(&self) -> Result<(), String> {
        if self.peers.is_quiet() {
            return Err("it has just started and does not vote yet".into());
        }
        Ok(())
    }
}

fn to_status(error: RaftError<TypeConfig, Infallible>) -> String {
    error.to_string()
}
