//! The answers to operators' queries.

use crate::{Error, Header, discovery::all_parsed};
use serde::Serialize;
use std::collections::BTreeMap;
use tenure_core::health::Finding;
use tenure_core::health::summary::ServiceSummary;
use tenure_core::values::{LogIndex, NodeId, Revision, ServerId, Timestamp};
use tenure_proto::v1;

/// The server that a query is sent to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Target {
    /// Any server that answers.
    #[default]
    Any,
    /// The server with this id.
    Id(ServerId),
    /// The server at this endpoint, `HOST:PORT`. The cluster need not know it.
    At(tenure_core::values::Endpoint),
}

impl From<ServerId> for Target {
    fn from(id: ServerId) -> Self {
        Self::Id(id)
    }
}

/// The leader, the servers and the problems of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The revision and the age of the answer.
    pub header: Header,
    /// The cluster's id.
    pub cluster: String,
    /// The version of the server that answered.
    pub version: String,
    /// The leader, if there is one.
    pub leader: Option<ServerId>,
    /// The Raft term.
    pub term: u64,
    /// All servers of the cluster.
    pub servers: Vec<ServerState>,
    /// What each server says of itself. A server that does not answer is missing here.
    pub logs: Vec<RaftStatus>,
    /// One for each service of the kind primary.
    pub primaries: Vec<PrimaryStatus>,
    /// One for each service of any kind.
    pub summaries: Vec<ServiceSummary>,
    /// The problems, the worst first.
    pub findings: Vec<Finding>,
    /// Number of nodes.
    pub nodes: u64,
    /// Number of services.
    pub services: u64,
    /// Number of instances.
    pub instances: u64,
    /// The version of the proxy process on each node that has one, if it is known. Only the leader
    /// lists them.
    pub proxy_versions: BTreeMap<NodeId, Option<String>>,
}

/// The primary of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PrimaryStatus {
    /// The name of the service.
    pub service: String,
    /// The name of the primary's node. None when the service has no primary.
    pub node: Option<String>,
    /// The address of the primary.
    pub endpoint: Option<String>,
    /// The current epoch of the service.
    pub epoch: u64,
    /// Whether the primary takes writes: confirmed, failing, unknown, or moving during a
    /// switchover.
    pub writes: String,
    /// The number of replicas that hold every acknowledged write.
    pub replicas_in_sync: u32,
    /// The service's mode. None if it has no data, or a mode that only a newer server knows.
    pub mode: Option<tenure_core::records::Mode>,
    /// The acknowledgements in force: for how many replicas each write waits.
    pub acks: u32,
}

/// One server, from the view of the server that answered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerState {
    /// The server's id.
    pub id: ServerId,
    /// The server's address for other servers.
    pub raft: String,
    /// The server's address for clients.
    pub api: String,
    /// Whether the server is a voter; otherwise it is a learner.
    pub voter: bool,
    /// Whether the server is the leader.
    pub leader: bool,
    /// Number of log entries that the server still lacks. Only the leader knows this.
    pub lag: Option<u64>,
    /// The node on the server's machine. None if that is unknown, and in a [`RaftStatus`].
    pub node: Option<tenure_core::values::NodeName>,
}

/// The role of a server in its Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum RaftRole {
    /// The leader.
    Leader,
    /// A follower with a vote.
    Follower,
    /// A server that stands for election.
    Candidate,
    /// A follower without a vote.
    Learner,
    /// A server that is shutting down.
    Shutdown,
    /// A role that this build does not know.
    Other(String),
}

impl std::fmt::Display for RaftRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Shutdown => "shutdown",
            Self::Other(role) => role,
        })
    }
}

/// One server's view of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RaftStatus {
    /// The server that answered.
    pub server: ServerId,
    /// The server's Raft role.
    pub role: RaftRole,
    /// The server's Raft term.
    pub term: u64,
    /// The leader that the server follows, if it knows one.
    pub leader: Option<ServerId>,
    /// The index of the server's last log entry.
    pub last_log: LogIndex,
    /// The last entry that is committed, as far as the server knows.
    pub committed: LogIndex,
    /// The last entry that the server has applied.
    pub applied: LogIndex,
    /// The last entry in the server's checkpoint.
    pub checkpoint: LogIndex,
    /// The last entry that the server has purged from its log.
    pub purged: LogIndex,
    /// The servers of the group.
    pub servers: Vec<ServerState>,
    /// The server's process id.
    pub pid: u32,
    /// The version of Tenure that the server runs.
    pub version: String,
    /// The highest feature level that the server supports.
    pub feature_level: u32,
    /// The server's wall clock when it answered.
    pub clock: Timestamp,
    /// When the server wrote its latest checkpoint. None before the first checkpoint.
    pub checkpoint_at: Option<Timestamp>,
    /// The 99th percentile of the time to make a log write durable, in microseconds, over the
    /// latest writes.
    pub sync_p99_us: Option<u64>,
}

/// The digest of one server's own state. Servers that have applied the same entries have equal
/// digests.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerDigest {
    /// The server that answered.
    pub server: ServerId,
    /// The last log entry that the server has applied.
    pub applied: LogIndex,
    /// The revision of the server's state.
    pub revision: Revision,
    /// The hash of the server's state at that revision.
    pub digest: String,
}

/// The id of a server; 0 means none.
pub(super) fn some_server(id: u64) -> Option<ServerId> {
    (id != 0).then_some(ServerId(id))
}

fn server_state(wire: v1::ServerState) -> ServerState {
    ServerState {
        id: ServerId(wire.id),
        raft: wire.raft,
        api: wire.api,
        voter: wire.voter,
        leader: wire.leader,
        lag: wire.lag,
        node: wire.node.parse().ok(),
    }
}

fn primary_status(wire: v1::PrimaryStatus) -> PrimaryStatus {
    PrimaryStatus {
        service: wire.service,
        node: Some(wire.node).filter(|node| !node.is_empty()),
        endpoint: Some(wire.endpoint).filter(|endpoint| !endpoint.is_empty()),
        epoch: wire.epoch,
        writes: wire.writes,
        replicas_in_sync: wire.replicas_in_sync,
        mode: wire.mode.and_then(|mode| mode.try_into().ok()),
        acks: wire.acks,
    }
}

pub(super) fn cluster_status(wire: v1::StatusResponse) -> Result<ClusterStatus, Error> {
    let proxy_versions = wire.proxies.iter().flat_map(|proxies| {
        let nodes = proxies.nodes.iter();
        nodes.map(|node| (NodeId(*node), proxies.version.clone()))
    });
    Ok(ClusterStatus {
        proxy_versions: proxy_versions.collect(),
        header: Header::from_wire(wire.header)?,
        cluster: wire.cluster,
        version: wire.version,
        leader: some_server(wire.leader),
        term: wire.term,
        servers: wire.servers.into_iter().map(server_state).collect(),
        logs: wire.logs.into_iter().map(raft_status).collect(),
        primaries: wire.primaries.into_iter().map(primary_status).collect(),
        summaries: all_parsed("summaries", wire.summaries)?,
        findings: all_parsed("findings", wire.findings)?,
        nodes: wire.nodes,
        services: wire.services,
        instances: wire.instances,
    })
}

pub(super) fn raft_status(wire: v1::RaftStatusResponse) -> RaftStatus {
    let role = match wire.role.as_str() {
        "leader" => RaftRole::Leader,
        "follower" => RaftRole::Follower,
        "candidate" => RaftRole::Candidate,
        "learner" => RaftRole::Learner,
        "shutdown" => RaftRole::Shutdown,
        _ => RaftRole::Other(wire.role),
    };
    RaftStatus {
        server: ServerId(wire.server),
        role,
        term: wire.term,
        leader: some_server(wire.leader),
        last_log: LogIndex(wire.last_log),
        committed: LogIndex(wire.committed),
        applied: LogIndex(wire.applied),
        checkpoint: LogIndex(wire.checkpoint),
        purged: LogIndex(wire.purged),
        servers: wire.servers.into_iter().map(server_state).collect(),
        pid: wire.pid,
        version: wire.version,
        feature_level: wire.feature_level,
        clock: Timestamp(wire.clock_ms),
        checkpoint_at: wire.checkpoint_ms.map(Timestamp),
        sync_p99_us: wire.sync_p99_us,
    }
}
