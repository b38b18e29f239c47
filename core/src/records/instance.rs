//! Instances: one service on one node, with its latest report.

use crate::records::InstanceFacts;
use crate::values::{
    Attributes, Endpoint, Epoch, Incarnation, NodeId, Note, Position, Revision, ServiceName,
};
use minicbor::{Decode, Encode};

use serde::{Deserialize, Serialize};
use std::fmt;

/// What an instance is doing. Peers and stores of copies are [`InstanceRole::Peer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum InstanceRole {
    /// Takes writes.
    #[n(0)] Primary,
    /// Follows the primary.
    #[n(1)] Replica,
    /// One of equals.
    #[n(2)] Peer,
}

impl fmt::Display for InstanceRole {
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
    /// The instance gets no new work, but has not failed: it is starting, or stopping in order.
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

/// What an instance reports about itself. It may differ from what the cluster has decided for it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Report {
    /// The health of the instance.
    #[n(0)] pub health: Health,
    /// The role of the instance, and the epoch of that role.
    #[n(1)] pub role: Option<(InstanceRole, Epoch)>,
    /// The position of the instance in its history of writes.
    #[n(2)] pub position: Position,
    /// A remark, such as the error that makes the instance fail.
    #[n(3)] pub note: Note,
    /// Free-form values for clients that resolve the service. No decision of the leader depends on
    /// them.
    #[n(4)] pub attributes: Attributes,
    /// The other facts on which Tenure decides.
    #[n(5)] pub facts: InstanceFacts,
}

impl Report {
    /// Whether the instance serves in a role. Any other may have lost what it once listed as left
    /// behind, or cannot be asked.
    pub(crate) fn is_in_role(&self) -> bool {
        self.role.is_some() && self.health.serves()
    }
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
    /// The preference as primary among equally complete instances: higher first, 0 never. 100 is
    /// usual.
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
