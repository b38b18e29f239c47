//! Pauses: an operator stops the automation for a while.

use crate::values::{NodeId, Note, Revision, ServiceName, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The reason that is shown for the pause of a service that is leaving.
pub(crate) const LEAVING: &str =
    "the service is leaving Tenure; run `tenure service leave` to finish that";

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
    /// Who has set the pause, and so what ends it.
    #[n(4)] pub kind: PauseKind,
}

/// Why the automation is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum PauseKind {
    /// An operator has paused it, and may change or end the pause.
    #[n(0)] Operator,
    /// Each node is to give its instance of the service back to the operator. No failover may begin
    /// while only some have done so, and the pause ends only with the service.
    #[n(1)] Leaving,
    /// The service is leaving, and its primary has been given back.
    #[n(2)] PrimaryReleased,
    /// A restore may have brought back an old catalog of copies. An operator ends the pause once
    /// the catalog has been compared with the disks.
    #[n(3)] SuspectCatalog,
}

impl Pause {
    /// The service that this pause orders to leave.
    #[must_use]
    pub fn leaving(&self) -> Option<&ServiceName> {
        match (&self.scope, self.kind) {
            (Scope::Service(name), PauseKind::Leaving | PauseKind::PrimaryReleased) => Some(name),
            (Scope::Service(_), PauseKind::Operator | PauseKind::SuspectCatalog)
            | (Scope::Cluster | Scope::Node(_), _) => None,
        }
    }
}
