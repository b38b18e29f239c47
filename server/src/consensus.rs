//! Consensus as the rest of the server uses it: propose, read, and change the group. This interface
//! hides all types of openraft.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use openraft::errors::{ClientWriteError, ForwardToLeader};
use tenure_core::state::{Command, Outcome, State};
use tenure_core::values::{LogIndex, Millis, NodeId, ServerId};
use tenure_storage::StateReader;
use tenure_storage::types::{Payload, ServerAddr, TypeConfig};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::access::{Access, ClusterSecret, GrantKey};
use crate::caller::Author;
pub use crate::error::{MembershipError, Peer, ProposeError, ReadError};
use crate::meters::Meters;
use crate::raft::{Leadership, Links, Raft, publish};

mod checkpoint;
pub(crate) mod duties;
mod expiry;
mod group;
mod leadership;
mod level;
mod membership;
mod own;
pub(crate) mod purge;
mod read;
mod relocation;
pub(crate) mod sharing;
pub(crate) mod space;
mod write;

pub use group::{GroupStatus, PeerStatus, ServerRole};
pub(crate) use leadership::LeaderStatus;

/// Proposals that may be under way at once on one server. Further callers are refused at once, so
/// that admitted ones wait for a bounded time only.
const PROPOSALS_MAX: usize = 16_384;

/// Callers that may wait for a read round.
const READS_MAX: usize = 65_536;

/// A change of the group that runs when it is awaited.
type Change<T> = BoxFuture<'static, Result<T, MembershipError>>;

/// This server's part in consensus. Clones are cheap and refer to the same server.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>, Option<Arc<Author>>);

pub(crate) struct Inner {
    id: ServerId,
    cluster: String,
    raft: Raft,
    reader: StateReader,
    meters: Arc<Meters>,
    is_disowned: AtomicBool,
    space: space::Space,
    links: Arc<Links>,
    /// Consensus has its own runtime, so that load on the API cannot delay it.
    runtime: Handle,
    proposals: Arc<Semaphore>,
    writes: mpsc::Sender<write::Write>,
    reads: mpsc::Sender<read::Waiter>,
    /// Locked during a change of the group: this server runs one at a time.
    changes: Mutex<()>,
    closing: CancellationToken,
    leadership: watch::Sender<Leadership>,
    transfer: leadership::LeadershipTransfer,
}

impl Consensus {
    /// Wraps a running Raft core. The tasks that it needs run on `runtime` and end with the core.
    pub(crate) fn new(
        cluster: String,
        raft: Raft,
        reader: StateReader,
        meters: Arc<Meters>,
        links: Arc<Links>,
        runtime: Handle,
    ) -> Consensus {
        let (reads, waiters) = mpsc::channel(READS_MAX);
        let (writes, proposed) = mpsc::channel(PROPOSALS_MAX);
        runtime.spawn(read::serve(waiters, raft.clone(), links.clone()));
        runtime.spawn(write::serve(proposed, raft.clone()));
        let leadership = watch::Sender::default();
        runtime.spawn(publish(raft.clone(), leadership.clone()));
        Consensus(
            Arc::new(Inner {
                id: ServerId(*raft.node_id()),
                cluster,
                raft,
                reader,
                space: space::Space::new(meters.log().clone()),
                meters,
                is_disowned: AtomicBool::new(false),
                links,
                runtime,
                proposals: Arc::new(Semaphore::new(PROPOSALS_MAX)),
                writes,
                reads,
                changes: Mutex::new(()),
                closing: CancellationToken::new(),
                leadership,
                transfer: leadership::LeadershipTransfer::new(),
            }),
            None,
        )
    }

    /// This server's id.
    pub fn id(&self) -> ServerId {
        self.0.id
    }

    /// The cluster's name.
    pub fn cluster(&self) -> &str {
        &self.0.cluster
    }

    /// The server's keys and connected callers. None in an open cluster.
    pub(crate) fn access(&self) -> Option<&Arc<Access>> {
        self.0.links.peers.access.as_ref()
    }

    /// Whether callers need an identity.
    pub fn is_secure(&self) -> bool {
        self.access().is_some()
    }

    /// A clone whose changes of the group carry the name and the rights of a caller.
    pub(crate) fn acting_for(&self, author: Author) -> Consensus {
        Consensus(
            self.0.clone(),
            author.by.is_some().then(|| Arc::new(author)),
        )
    }

    /// The state that this server has applied.
    pub fn reader(&self) -> &StateReader {
        &self.0.reader
    }

    /// Commits a command. Returns its outcome once this server has applied it.
    ///
    /// # Errors
    /// See [`ProposeError`]. Only [`ProposeError::Unknown`] and [`ProposeError::Fatal`] leave open
    /// whether the command was committed.
    pub async fn propose(&self, payload: Payload) -> Result<Outcome, ProposeError> {
        self.submit(payload)?.await
    }

    /// Queues a command at once. Commands enter the log in the order of these calls. The future
    /// gives the outcome.
    fn submit(
        &self,
        payload: Payload,
    ) -> Result<impl Future<Output = Result<Outcome, ProposeError>> + use<>, ProposeError> {
        if self.is_shutting_down() {
            return Err(ProposeError::ShuttingDown);
        }
        let permit = self.0.proposals.clone().try_acquire_owned();
        let permit = permit.map_err(|_| ProposeError::Overloaded)?;
        let (answer, outcome) = oneshot::channel();
        let sent = self.0.writes.try_send(write::Write { payload, answer });
        sent.map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => {
                ProposeError::Fatal("Raft was shut down".into())
            }
        })?;
        let (meters, began) = (self.0.meters.clone(), Instant::now());
        Ok(async move {
            let _permit = permit;
            let result = match tokio::time::timeout(write::PROPOSAL_TIMEOUT, outcome).await {
                Ok(Ok(result)) => result,
                Ok(Err(_)) => Err(ProposeError::Unknown(
                    "Raft stopped before it reported a result".into(),
                )),
                Err(_) => Err(ProposeError::Unknown(format!(
                    "a majority of the servers did not store the change within {}",
                    Millis::from(write::PROPOSAL_TIMEOUT)
                ))),
            };
            meters.proposal(write::label(&result), began.elapsed());
            result
        })
    }

    /// Like `submit`, for the server's own commands. Repeating them is harmless, so they need no
    /// request id.
    pub(crate) fn submit_own(
        &self,
        actor: &str,
        command: Command,
    ) -> Result<impl Future<Output = Result<Outcome, ProposeError>> + use<>, String> {
        let payload = own::payload(self, actor, None, command)?;
        self.submit(payload).map_err(|error| error.to_string())
    }

    /// Finds the index that a linearizable read needs. Wait with `reader().wait_applied(index)`,
    /// then read.
    ///
    /// Callers share rounds. A caller that arrives during a round waits for the next one. The
    /// running round may have taken its index before this call began, and could miss a write
    /// acknowledged in between.
    ///
    /// # Errors
    /// See [`ReadError`]. A retry is always safe.
    pub async fn read_index(&self) -> Result<LogIndex, ReadError> {
        if self.is_shutting_down() {
            return Err(ReadError::ShuttingDown);
        }
        let (answer, index) = oneshot::channel();
        if self.0.reads.send(answer).await.is_err() {
            return Err(ReadError::ShuttingDown);
        }
        index.await.unwrap_or(Err(ReadError::ShuttingDown))
    }

    /// The leader, as far as this server knows.
    pub fn leader(&self) -> Option<Peer> {
        group::leader(&self.0.raft)
    }

    /// A copy of this server's view of the group.
    pub fn group(&self) -> GroupStatus {
        group::status(&self.0.raft)
    }

    /// Adds a server. The leader records it and sends it the log as a learner. Unless `learner` is
    /// set, the server becomes a voter once it has caught up. Returns whether it is a voter now.
    ///
    /// The change continues if the caller disconnects.
    ///
    /// # Errors
    /// [`MembershipError`]. A retry is safe and continues where this call stopped.
    pub fn add_server(&self, peer: Peer, learner: bool) -> Change<bool> {
        let this = self.clone();
        self.detached(async move { membership::add(&this, peer, learner).await })
    }

    /// Records new addresses for a server of the group. The server must already run there.
    ///
    /// The change continues if the caller disconnects.
    ///
    /// # Errors
    /// [`MembershipError`]. A retry is safe and continues where this call stopped.
    pub fn move_server(&self, peer: Peer) -> Change<()> {
        let this = self.clone();
        self.detached(async move { relocation::relocate(&this, peer).await })
    }

    /// Removes a server for good: its id is never accepted again. A leader that is to be removed
    /// hands over first. It then answers [`ProposeError::NotLeader`] with its successor.
    ///
    /// The change continues if the caller disconnects.
    ///
    /// # Errors
    /// [`MembershipError`]. A retry is safe and continues where this call stopped.
    pub fn remove_server(&self, id: ServerId) -> Change<()> {
        let this = self.clone();
        self.detached(async move { membership::remove(&this, id).await })
    }

    /// Hands leadership to `to`, or else to the other voter with the most complete log. Returns the
    /// new leader.
    ///
    /// # Errors
    /// [`MembershipError`]; a retry is safe.
    pub fn transfer_leader(&self, to: Option<ServerId>) -> Change<ServerId> {
        let this = self.clone();
        Box::pin(async move { membership::transfer(&this, to).await })
    }

    /// Writes a checkpoint of this server's state now, so that its log can shrink. Returns the last
    /// index that the checkpoint covers.
    ///
    /// # Errors
    /// The reason why there is no new checkpoint, as a sentence. A retry is safe.
    pub async fn checkpoint(&self) -> Result<LogIndex, String> {
        // A checkpoint that fails ends the server.
        self.check_writable().await?;
        checkpoint::write(self).await
    }

    /// The name of a node, for a message. Its id if this server does not know the node.
    pub(crate) fn node_name(&self, node: NodeId) -> String {
        let known = |state: &State| state.nodes().get(&node).map(|node| node.name.to_string());
        let name = self.reader().read(known);
        name.unwrap_or_else(|| format!("node {node}"))
    }

    /// The disk of this server's data directory. The error says why the directory cannot be found.
    pub(crate) fn disk(&self) -> Result<tenure_core::health::DiskUsage, String> {
        self.0.space.disk()
    }

    /// What signs grants, and checks them when agents hand them back.
    pub(crate) fn grant_key(&self) -> GrantKey {
        match self.access() {
            Some(access) => GrantKey::Secure(access.clone()),
            None => GrantKey::Open(ClusterSecret::of_open_cluster(self.cluster())),
        }
    }

    /// Whether the agents follow another log, so that no client should rely on this one.
    pub(crate) fn is_disowned(&self) -> bool {
        self.0.is_disowned.load(Ordering::Relaxed)
    }

    pub(crate) fn set_disowned(&self, is_disowned: bool) {
        self.0.is_disowned.store(is_disowned, Ordering::Relaxed);
    }

    pub(crate) fn meters(&self) -> &Arc<Meters> {
        &self.0.meters
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    pub(crate) fn links(&self) -> &Arc<Links> {
        &self.0.links
    }

    /// Whether this server leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.0.raft.is_leader()
    }

    /// Returns when the server begins to stop. Endless streams end then.
    pub async fn closed(&self) {
        self.0.closing.cancelled().await;
    }

    /// Whether this server is stopping.
    pub fn is_shutting_down(&self) -> bool {
        self.0.closing.is_cancelled()
    }

    /// Refuses callers from now on.
    pub(crate) fn close(&self) {
        self.0.closing.cancel();
    }

    /// Stops the Raft core and waits until it has ended.
    pub(crate) async fn stop_core(&self) -> Result<(), String> {
        let raft = self.0.raft.clone();
        let stopping = self.0.runtime.spawn(async move { raft.shutdown().await });
        match tokio::time::timeout(SHORT, stopping).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(error))) => Err(error.to_string()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("timed out".into()),
        }
    }

    /// Runs a change of the group to completion, even if the caller disconnects.
    fn detached<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, MembershipError>> + Send + 'static,
    ) -> Change<T> {
        let this = self.clone();
        Box::pin(async move {
            if this.is_shutting_down() {
                return Err(ProposeError::ShuttingDown.into());
            }
            let runtime = this.0.runtime.clone();
            let run = async move {
                let Ok(_only) = this.0.changes.try_lock() else {
                    return Err(MembershipError::Busy);
                };
                change.await
            };
            match runtime.spawn(run).await {
                Ok(result) => result,
                Err(ended) => Err(ProposeError::Unknown(ended.to_string()).into()),
            }
        })
    }
}

/// Time limit for steps that need a few round trips.
const SHORT: Duration = Duration::from_secs(5);

/// The leader that openraft names when it refuses a request.
fn named(forward: &ForwardToLeader<TypeConfig>) -> Option<Peer> {
    let (id, node) = (forward.leader_id?, forward.leader_node.as_ref()?);
    Some(peer(id, node))
}

fn peer(id: u64, node: &ServerAddr) -> Peer {
    Peer {
        id: ServerId(id),
        raft: node.raft.clone(),
        api: node.api.clone(),
    }
}

fn write_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => refused(&forward),
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown(
            "another server became the leader before the change was committed".into(),
        ),
        ClientWriteError::ChangeMembershipError(error) => ProposeError::Fatal(error.to_string()),
        ClientWriteError::PreconditionFailed(error) => ProposeError::Fatal(error.to_string()),
    }
}

/// The Raft core refused the proposal before it appended anything.
fn refused(forward: &ForwardToLeader<TypeConfig>) -> ProposeError {
    match named(forward) {
        Some(leader) => ProposeError::NotLeader {
            leader: Some(leader),
        },
        None => ProposeError::NoLeader,
    }
}
