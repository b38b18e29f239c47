//! Pauses: an operator stops the automation for a while.

use crate::{NodeId, Note, Revision, ServiceName, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a pause covers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum Scope {
    /// Every service.
    #[n(0)] Cluster,
    /// One service.
    #[n(1)] Service(#[n(0)] ServiceName),
    /// One node. The automation takes nothing from it and gives it nothing.
    #[n(2)] Node(#[n(0)] NodeId),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => write!(f, "the cluster"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::Node(node) => write!(f, "node {node}"),
        }
    }
}

/// A pause of the automation. Commands of operators still work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Pause {
    /// What the pause covers.
    #[n(0)] pub scope: Scope,
    /// When the pause ends. None if it lasts until an operator removes it. The leader proposes the
    /// removal when this time has come, because `apply` compares no clocks.
    #[n(1)] pub until: Option<Timestamp>,
    /// The operator's reason for the pause.
    #[n(2)] pub reason: Note,
    /// The revision that set the pause.
    #[n(3)] pub modified: Revision,
}

impl Pause {
    /// The reason with which `tenure service leave` pauses a service. Such a pause orders each node
    /// to give its instance back to the operator. The order is a pause, because no failover may
    /// begin while only some instances are released.
    pub const LEAVING: &str =
        "the service is leaving Tenure; run `tenure service leave` to finish that";

    /// The service that this pause orders to leave.
    #[must_use]
    pub fn leaving(&self) -> Option<&ServiceName> {
        match &self.scope {
            Scope::Service(name) => (self.reason.as_str() == Self::LEAVING).then_some(name),
            Scope::Cluster | Scope::Node(_) => None,
        }
    }
}
