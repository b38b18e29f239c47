//! History: a bounded list of what was changed, when, and by whom.

use crate::access::AccessRole;
use crate::records::{Cause, Lifecycle, NodeRef, PinKind, Subject};
use crate::values::{
    Endpoint, Epoch, Note, Revision, ServerId, ServiceName, Timestamp, Unknown, UserName,
};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// One change that an operator would want to read about later. Reports of instances are not among
/// them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct HistoryEntry {
    /// The change's revision.
    #[n(0)] pub revision: Revision,
    /// The proposer's wall clock, for people.
    #[serde(rename = "stamp_ms")]
    #[n(1)] pub stamp: Timestamp,
    /// The caller's name and address. In an open cluster, nothing verifies the name.
    #[n(2)] pub actor: Note,
    /// What was done. For a batch, this is its first change.
    #[serde(serialize_with = "crate::values::worded")]
    #[cfg_attr(feature = "schema", schemars(with = "crate::values::Worded<HistoryEvent>"))]
    #[n(3)] pub what: HistoryEvent,
    /// The reason that the caller gave. May be empty.
    #[n(4)] pub reason: Note,
    /// How many more changes the same batch made.
    #[n(5)] pub more: u64,
}

/// A change in the history. Nodes have the names that they had then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
#[rustfmt::skip]
pub enum HistoryEvent {
    /// A change that only a newer server knows.
    #[n(0)] Unknown(#[n(0)] Unknown),
    /// A node, service or instance was added.
    #[n(1)] Added(#[n(0)] Subject),
    /// Settings, a policy, a node or an instance were changed.
    #[n(2)] Changed(#[n(0)] Subject),
    /// A node, service or instance was removed.
    #[n(3)] Removed(#[n(0)] Subject),
    /// The feature level was raised to this one.
    #[n(4)] LevelRaised(#[n(0)] u32),
    /// A server was admitted.
    #[n(5)] Admitted { #[n(0)] id: ServerId, #[n(1)] raft: Endpoint },
    /// A server was retired.
    #[n(6)] Retired(#[n(0)] ServerId),
    /// A node began a new incarnation.
    #[n(7)] Joined(#[n(0)] NodeRef),
    /// A node made a step of its lifecycle.
    #[n(8)] Lifecycle { #[n(0)] node: NodeRef, #[n(1)] to: Lifecycle },
    /// A node was pinned.
    #[n(9)] Pinned { #[n(0)] node: NodeRef, #[n(1)] kind: PinKind },
    /// The pin of a node was removed.
    #[n(10)] Unpinned(#[n(0)] NodeRef),
    /// The automation was paused.
    #[n(11)] Paused(#[n(0)] Subject),
    /// The automation was resumed.
    #[n(12)] Resumed(#[n(0)] Subject),
    /// A service got a new primary. A primary that was named by hand has no cause.
    #[n(13)] Promoted {
        #[n(0)] service: ServiceName,
        #[n(1)] to: NodeRef,
        #[n(2)] succeeds: Epoch,
        #[n(3)] cause: Option<Cause>,
    },
    /// An operator discarded all copies of an instance.
    #[n(14)] Emptied { #[n(0)] storage_node: Subject, #[n(1)] accept_loss: bool },
    /// An operator entered what the disks have of this many items into a catalog.
    #[n(26)] Accepted { #[n(0)] service: ServiceName, #[n(1)] items: u64, #[n(2)] first: Note },
    /// An admin made a join token.
    #[n(15)] Invited { #[n(0)] role: AccessRole, #[n(1)] name: Option<UserName>, #[n(2)] uses: u32 },
    /// A server, node or user got its identity.
    #[n(16)] Enrolled(#[n(0)] Subject),
    /// An admin revoked an identity or a join token.
    #[n(17)] Revoked(#[n(0)] Subject),
    /// An admin changed the rights of an identity. The values are its new role and its first few
    /// services.
    #[n(18)] RightsSet { #[n(0)] of: Subject, #[n(1)] role: AccessRole, #[n(2)] services: Vec<ServiceName> },
    /// A node or user replaced its key.
    #[n(19)] KeyRenewed(#[n(0)] Subject),
    /// An admin retired the old CAs.
    #[n(20)] RotationFinished,
    /// An operator reviewed a change of primary.
    #[n(21)] Reviewed { #[n(0)] service: ServiceName, #[n(1)] epoch: Epoch },
    /// An agent began an act that destroys something in its store. `what` names the act, its reason
    /// and its time.
    #[n(22)] Destroyed { #[n(0)] instance: Subject, #[n(1)] what: Note },
    /// The log had lost decisions, so this era began.
    #[n(23)] EraBegun(#[n(0)] u64),
    /// The roll call of a service has found this primary.
    #[n(24)] Recovered { #[n(0)] service: ServiceName, #[n(1)] primary: Option<NodeRef>, #[n(2)] epoch: Epoch },
    /// A node or user came with a key that is newer than the restored log.
    #[n(25)] Readmitted(#[n(0)] Subject),
    /// An operator has confirmed the recovery that began this era.
    #[n(27)] RecoveryConfirmed { #[n(0)] gone: Vec<crate::values::NodeName>, #[n(1)] trusted: Vec<crate::values::NodeName>, #[n(2)] back: Vec<crate::values::NodeName> },
    /// A program has stopped on purpose. Nothing waits for it to come back.
    #[n(28)] Left(#[n(0)] NodeRef),
}

/// What an entry is about. A topic that floods the history pushes out its own entries first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// The changes of primary in one service.
    Primary(ServiceName),
    /// Nodes and instances that come and go.
    Turnover,
    Other,
}

impl HistoryEvent {
    pub(crate) fn topic(&self) -> Topic {
        if let Self::Promoted { service, .. } = self {
            return Topic::Primary(service.clone());
        }
        let is_turnover =
            if let Self::Added(subject) | Self::Changed(subject) | Self::Removed(subject) = self {
                matches!(subject, Subject::Node(_) | Subject::Instance { .. })
            } else {
                matches!(self, Self::Joined(_) | Self::Left(_) | Self::KeyRenewed(_))
            };
        if is_turnover {
            Topic::Turnover
        } else {
            Topic::Other
        }
    }

    /// Whether an admin changed who may do what. Owners renew their keys at will, so a renewal does
    /// not count.
    #[must_use]
    pub fn is_about_access(&self) -> bool {
        matches!(
            self,
            Self::Invited { .. }
                | Self::Readmitted(_)
                | Self::Enrolled(_)
                | Self::Revoked(_)
                | Self::RightsSet { .. }
                | Self::RotationFinished
                | Self::Added(Subject::Ca)
                | Self::Changed(Subject::Ca)
                | Self::Admitted { .. }
                | Self::Retired(_)
        )
    }
}

impl From<Unknown> for HistoryEvent {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
