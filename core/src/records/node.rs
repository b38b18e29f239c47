//! Nodes: the managed machines.

use crate::records::InstanceRole;
use crate::values::{
    Attributes, Incarnation, Member, NodeId, NodeName, Note, Revision, ServiceName, Zone,
};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The stage of a node between its first join and its removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Lifecycle {
    /// Known, not yet in use.
    #[n(0)] Joining,
    /// In use.
    #[n(1)] Active,
    /// The node's roles and copies move to other nodes. The node serves each one until it has
    /// moved.
    #[n(2)] Draining,
    /// An operator works on the node. The node gets no roles or copies, and its silence raises no
    /// alarm.
    #[n(3)] Maintenance,
    /// Gone for good. Its id is never used again.
    #[n(4)] Removed,
    /// The node has the cluster's one lock for patching, so its machine may be about to reboot. Its
    /// primaries move away, and it gets no requests. It takes over only in a failover that has no
    /// better choice. Its copies stay.
    #[n(5)] Patching,
    /// The node has been patched, and keeps the lock until the leader sees all its instances in
    /// sync. It may take over in a failover.
    #[n(6)] Returning,
}

impl Lifecycle {
    /// Every stage, in order.
    pub const ALL: [Self; 7] = [
        Self::Joining,
        Self::Active,
        Self::Draining,
        Self::Maintenance,
        Self::Removed,
        Self::Patching,
        Self::Returning,
    ];

    /// Whether a node may go from `self` to `to`. Removal has a command of its own, with
    /// conditions.
    #[must_use]
    pub fn may_become(self, to: Self) -> bool {
        match (self, to) {
            (Self::Removed, _) | (_, Self::Joining | Self::Removed) => false,
            (_, Self::Patching) => matches!(self, Self::Active | Self::Returning),
            (_, Self::Returning) => self == Self::Patching,
            (Self::Joining, Self::Active | Self::Maintenance) => true,
            (Self::Joining, Self::Draining) => false,
            (_, Self::Active | Self::Draining | Self::Maintenance) => self != to,
        }
    }

    /// Whether new roles and instances may be placed on such a node.
    #[must_use]
    pub fn accepts_placement(self) -> bool {
        matches!(self, Self::Joining | Self::Active | Self::Returning)
    }

    /// Whether such a node hands its primaries over, and gets no new requests as a replica.
    #[must_use]
    pub fn is_out_of_service(self) -> bool {
        matches!(self, Self::Draining | Self::Maintenance | Self::Patching)
    }

    /// Whether such a node has the lock for patching. At most one node has.
    #[must_use]
    pub fn has_patch_lock(self) -> bool {
        matches!(self, Self::Patching | Self::Returning)
    }
}

impl fmt::Display for Lifecycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Maintenance => "maintenance",
            Self::Removed => "removed",
            Self::Patching => "patching",
            Self::Returning => "returning",
        })
    }
}

/// A managed machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct NodeRecord {
    /// The node's id, never reused.
    #[n(0)] pub id: NodeId,
    /// The node's name, unique among nodes that are not removed.
    #[n(1)] pub name: NodeName,
    /// The node's failure domain.
    #[n(2)] pub zone: Option<Zone>,
    /// Labels for people and for placement.
    #[n(3)] pub labels: Attributes,
    /// The node's relative share of load and copies. With 0 the node gets none; 100 is usual.
    #[n(4)] pub weight: u32,
    /// How often the node has joined.
    #[n(5)] pub incarnation: Incarnation,
    /// The node's stage in its lifecycle.
    #[n(6)] pub lifecycle: Lifecycle,
    /// The operator's reason for the current stage.
    #[n(7)] pub reason: Note,
    /// The revision that added the node.
    #[n(8)] pub created: Revision,
    /// The revision that last changed the node.
    #[n(9)] pub modified: Revision,
    /// The latest replacement of the node's machine. Only servers know this field, and only from
    /// feature level 2 on.
    #[serde(skip)]
    #[n(10)] pub replaced: Option<Replacement>,
    /// The proxies that its agent last reported. None without any, and below feature level 2. A
    /// change leaves `modified` as it is, or it would void the command of an operator.
    #[n(11)] pub proxies: Option<Vec<ProxyRecord>>,
}

/// One of a node's proxies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct ProxyRecord {
    /// The service to which the proxy leads.
    #[n(0)] pub service: ServiceName,
    /// The role of the instances to which it leads.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    #[n(1)] pub role: InstanceRole,
    /// The address or the path at which it listens.
    #[n(2)] pub listen: Note,
}

/// An admin's decision that another machine takes a node's place. The old one may still be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Replacement {
    /// The revision at which the new machine got its key. Every earlier key is the old machine's.
    #[n(0)] pub at: Revision,
    /// The last incarnation of the old machine.
    #[n(1)] pub last: Incarnation,
}

impl NodeRecord {
    /// The node in its present incarnation.
    #[must_use]
    pub fn member(&self) -> Member {
        Member {
            node: self.id,
            incarnation: self.incarnation,
        }
    }

    /// Whether the node has joined from another machine since it had this incarnation.
    #[must_use]
    pub fn has_other_machine_than(&self, earlier: Incarnation) -> bool {
        self.replaced
            .is_some_and(|replaced| earlier <= replaced.last && replaced.last < self.incarnation)
    }

    /// Whether the node still belongs to the cluster.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.lifecycle != Lifecycle::Removed
    }
}

/// A node by its id, or by the name that a present node has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum NodeRef {
    /// By id.
    #[n(0)] Id(#[n(0)] NodeId),
    /// By name.
    #[n(1)] Name(#[n(0)] NodeName),
}

impl From<NodeId> for NodeRef {
    fn from(id: NodeId) -> Self {
        Self::Id(id)
    }
}

impl From<&NodeName> for NodeRef {
    fn from(name: &NodeName) -> Self {
        Self::Name(name.clone())
    }
}

impl std::str::FromStr for NodeRef {
    type Err = String;

    /// Reads a node's name, or its number as `id:7`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("id:") {
            Some(number) => (number.parse().map(|id| Self::Id(NodeId(id))))
                .map_err(|_| "after id: a number is needed, as in id:7".to_owned()),
            None => (NodeName::new(text).map(Self::Name))
                .map_err(|why| format!("{why}; or give its number as id:7")),
        }
    }
}

impl fmt::Display for NodeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Name(name) => write!(f, "{name}"),
        }
    }
}
