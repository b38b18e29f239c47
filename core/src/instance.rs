//! Instances: one service on one node, with its latest report.

use crate::{Attributes, Endpoint, Epoch, Incarnation, NodeId, Note, Revision, ServiceName};
use minicbor::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What an instance is doing. Peers and stores of copies are [`Role::Peer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Role {
    /// Takes writes.
    #[n(0)] Primary,
    /// Follows the primary.
    #[n(1)] Replica,
    /// One of equals.
    #[n(2)] Peer,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Primary => "primary",
            Self::Replica => "replica",
            Self::Peer => "peer",
        })
    }
}

/// The health that an instance reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Default, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Health {
    /// Nothing was reported yet. This never counts as healthy.
    #[default]
    #[n(0)] Unknown,
    /// The instance is starting.
    #[n(1)] Starting,
    /// Serves.
    #[n(2)] Healthy,
    /// Serves, with trouble.
    #[n(3)] Degraded,
    /// Does not serve.
    #[n(4)] Failing,
}

impl Health {
    /// Whether clients may send requests to an instance with this health.
    #[must_use]
    pub fn serves(self) -> bool {
        matches!(self, Self::Healthy | Self::Degraded)
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Unknown => "unknown",
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
        })
    }
}

/// The position of an instance in its history of writes. Offsets compare only within one history.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, JsonSchema, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Position {
    /// The history that the offset belongs to, such as a replication id.
    #[n(0)] pub history: Note,
    /// The offset in that history.
    #[n(1)] pub offset: u64,
}

impl Position {
    /// Whether an instance at this position has every write up to `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.history == other.history && self.offset >= other.offset
    }
}

/// What an instance reports about itself. It may differ from what the cluster has decided for it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Report {
    /// The health of the instance.
    #[n(0)] pub health: Health,
    /// The role of the instance, and the epoch of that role.
    #[n(1)] pub role: Option<(Role, Epoch)>,
    /// The position of the instance in its history of writes.
    #[n(2)] pub position: Option<Position>,
    /// A remark, such as the error that makes the instance fail.
    #[n(3)] pub note: Note,
    /// Small facts for clients that resolve the service, such as a version.
    #[n(4)] pub attributes: Attributes,
}

impl Report {
    /// The attribute that names the agent's latest destructive act. Each new value enters the history.
    pub const DESTROYED: &str = "destroyed";
    /// The attribute with the `HOST:PORT` that clients get in place of the instance's endpoint, while it is primary.
    pub const PUBLISHED: &str = "published";
    /// The attribute by which an instance says that it has stopped, and never serves again in this incarnation.
    pub const ENDED: &str = "ended";
    /// The attribute of a stateless instance whose program has ended its role on purpose. No operator has to check that.
    pub const RESIGNED: &str = "resigned";
    /// The attribute of an instance that only its own agent can stop. It may serve on after its lease has ended.
    pub const NEEDS_AGENT: &str = "needs_agent";
    /// The attribute of an instance that has had no role yet: how many replicas are attached to it.
    pub const ATTACHED: &str = "attached";
    /// The attribute of an instance that has had no role yet, and receives writes from a primary.
    pub const FOLLOWS: &str = "follows";
    /// The attribute with the version of the node's agent. See [`State::of_agent`](crate::State::of_agent).
    pub const AGENT_VERSION: &str = "agent_version";
    /// The attribute with the highest feature level that the node's agent supports.
    pub const AGENT_LEVEL: &str = "agent_level";
    /// The attribute with the `HOST:PORT` at which the node's agent is asked for pledges.
    pub const AGENT_PLEDGES: &str = "agent_pledges";
}

/// One service on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Instance {
    /// The service that the instance belongs to.
    #[n(0)] pub service: ServiceName,
    /// The node that runs the instance.
    #[n(1)] pub node: NodeId,
    /// The address of the instance.
    #[n(2)] pub endpoint: Endpoint,
    /// The preference as primary among equally complete instances: higher first, 0 never. 100 is usual.
    #[n(3)] pub preference: u32,
    /// The latest report of the instance.
    #[n(4)] pub report: Report,
    /// The incarnation of the node that sent the report.
    #[n(5)] pub reported_in: Incarnation,
    /// The revision that added the instance.
    #[n(6)] pub created: Revision,
    /// The revision that last changed the instance, reports included.
    #[n(7)] pub modified: Revision,
}
