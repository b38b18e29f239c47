//! Why a caller is refused, and what an admin should look at.

use super::AccessRole;
use crate::values::{Millis, NodeName, ServiceName, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Why a caller or its request is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
#[rustfmt::skip]
pub enum Denied {
    /// The caller showed no certificate.
    #[n(0)] Anonymous,
    /// No CA of this cluster signed the caller's certificate.
    #[n(1)] Foreign,
    /// The state has no identity of the caller's name.
    #[n(2)] UnknownIdentity,
    /// The caller's key is not a key of its identity.
    #[n(3)] UnknownKey,
    /// An admin revoked the identity.
    #[n(4)] Revoked,
    /// The node or server was removed.
    #[n(5)] Removed,
    /// The user or join token has expired by the server's clock.
    #[n(6)] Ended { #[n(0)] until: Timestamp, #[n(1)] now: Timestamp },
    /// The caller's role is not enough.
    #[n(7)] NeedsRole { #[n(0)] has: AccessRole, #[n(1)] needs: AccessRole },
    /// The caller tried to act as another identity.
    #[n(8)] NotOwn,
    /// The caller has no rights for this service.
    #[n(9)] OtherService(#[n(0)] ServiceName),
    /// Only the leader itself proposes this command.
    #[n(10)] LeaderOnly,
    /// The join token never existed, was withdrawn, or has expired.
    #[n(11)] UnknownJoinToken,
    /// The join token has no uses left.
    #[n(12)] JoinTokenUsed,
    /// The join token does not cover this name, or this kind of identity.
    #[n(13)] NotInvited,
    /// These nodes still have a certificate of an old CA.
    #[n(14)] NotRenewed { #[n(0)] count: u64, #[n(1)] first: Vec<NodeName> },
    /// A node of this name has a valid key, and the join token was not made to replace it.
    #[n(15)] NameTaken(#[n(0)] NodeName),
    /// The storage nodes of this service make all changes to its catalog.
    #[n(16)] StorageNodesOnly(#[n(0)] ServiceName),
    /// An ephemeral node cannot run this service, which has data or does not exist.
    #[n(17)] NotForEphemeralNodes(#[n(0)] ServiceName),
    /// An admin has given the caller's node to another machine. Its agent fences its stores.
    #[n(18)] MachineReplaced,
}

/// A finding about access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
pub enum AccessProblem {
    /// The server accepts every caller, and listens on more than loopback.
    Open,
    /// The user expires after this time.
    UserExpires(Millis),
    /// The key should have been replaced long ago.
    OldKey { days: u64 },
    /// A join token still lets several machines join.
    JoinTokenForMany { id: String, uses: u32 },
    /// An old CA is still trusted.
    RotationUnfinished,
    /// The server has refused many calls lately, most of them from this address.
    Refusals { count: u64, from: String },
    /// A caller at this address used a key that was already replaced. So somebody has a copy of the
    /// key.
    ReplacedKeyUsed { from: String },
    /// The node is connected from several addresses at once.
    SeveralPlaces(Vec<String>),
    /// The server's wall clock differs from that of the answering server by this much.
    ClockApart(Millis),
}
