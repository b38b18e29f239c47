//! Details of rejects: the facts beyond code and subject.

use crate::access::Denied;
use crate::copies::ItemName;
use crate::records::{
    FenceProof, Lifecycle, Mode, NodeRef, PinKind, PolicyError, ServiceKind, Subject,
};
use crate::values::limits::NOTE_BYTES_MAX;
use crate::values::{Endpoint, Millis, NodeId, Note, Revision, ServiceName};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What blocks a command. The answers to clients are kept, so no detail is much longer than a
/// [`Note`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
#[rustfmt::skip]
pub enum Detail {
    /// A setting is invalid.
    #[n(0)] Setting(#[n(0)] PolicyError),
    /// The node is in this state.
    #[n(1)] Lifecycle(#[n(0)] Lifecycle),
    /// The step of the lifecycle that the command asked for.
    #[n(2)] Transition { #[n(0)] from: Lifecycle, #[n(1)] to: Lifecycle },
    /// This node already has the name.
    #[n(3)] NameOf(#[n(0)] NodeId),
    /// The pin that exists.
    #[n(4)] Pinned { #[n(0)] kind: PinKind, #[n(1)] since: Revision },
    /// The operator's reason for the pin.
    #[n(5)] PinReason(#[n(0)] Note),
    /// The pause that exists.
    #[n(6)] Paused { #[n(0)] since: Revision, #[n(1)] reason: Note },
    /// The service is of this kind.
    #[n(7)] Kind(#[n(0)] ServiceKind),
    /// The change of kind that the command asked for.
    #[n(8)] KindChange { #[n(0)] from: ServiceKind, #[n(1)] to: ServiceKind },
    /// The first of the services whose primary is on the node.
    #[n(9)] PrimaryOf(#[n(0)] Vec<ServiceName>),
    /// The first of the services that have an instance on the node.
    #[n(10)] InstancesOf(#[n(0)] Vec<ServiceName>),
    /// The service has this many instances beside its primary.
    #[n(11)] Replicas(#[n(0)] u64),
    /// The items that need the copies.
    #[n(12)] Items { #[n(0)] count: u64, #[n(1)] first: Vec<ItemName> },
    /// The service has no primary.
    #[n(13)] NoPrimary,
    /// The in-sync set lacks this node, which is the primary.
    #[n(14)] PrimaryLeftOut(#[n(0)] NodeRef),
    /// This member has no instance of the service.
    #[n(15)] NoInstance(#[n(0)] NodeRef),
    /// This member is both in sync and syncing.
    #[n(16)] InBothSets(#[n(0)] NodeRef),
    /// The fence proof that does not fit.
    #[n(17)] Fence(#[n(0)] FenceProof),
    /// The promotion claims to be the first, but the service has a primary.
    #[n(18)] NotFirst,
    /// The promotion claims equal positions, but the old primary confirmed no fence.
    #[n(19)] NotPaused,
    /// The survey reached this many instances.
    #[n(20)] Surveyed(#[n(0)] u64),
    /// The mode that forbids the loss.
    #[n(21)] Mode(#[n(0)] Mode),
    /// The command names a primary by hand.
    #[n(22)] ManualPrimary,
    /// The command names the members by hand.
    #[n(23)] ManualMembers,
    /// The command would lower the feature level.
    #[n(24)] LevelLowered,
    /// The feature level is higher than this build supports.
    #[n(25)] LevelUnsupported,
    /// A command on items has a request id.
    #[n(26)] RequestIdOnItems,
    /// The request's number is below its own `first_incomplete`.
    #[n(27)] RequestTooOld,
    /// The id of a storage node's data is 0.
    #[n(28)] DirectoryIdZero,
    /// The leader heard another agent of the node this long ago.
    #[n(29)] AgentHeard(#[n(0)] Millis),
    /// The leader was elected this long ago, and may still hear another agent.
    #[n(30)] LeaderIsNew(#[n(0)] Millis),
    /// The rule of access that forbids the command.
    #[n(31)] Denied(#[n(0)] Denied),
    /// The instance that has the endpoint.
    #[n(32)] EndpointOf { #[n(0)] endpoint: Endpoint, #[n(1)] owner: Subject },
    /// The mode does not allow this number of acknowledgements now.
    #[n(33)] AcksDoNotFit { #[n(0)] acks: u32, #[n(1)] mode: Mode },
    /// This key of a policy keeps the value with which its service was added.
    #[n(34)] Fixed(#[n(0)] String),
    /// The primary of a stateless service has not reported that it has stopped.
    #[n(35)] MayRun,
    /// The positions in the receipt do not show that the new primary lacks as little as the receipt
    /// claims.
    #[n(36)] LacksMore,
    /// The counter has used all numbers of this era.
    #[n(37)] EraFull,
    /// This other node has the lock for patching.
    #[n(38)] PatchLockOf(#[n(0)] crate::values::NodeName),
}

impl Detail {
    /// As many of the names as fit into a detail.
    pub(crate) fn first<'a, N: Clone + Encode<()> + 'a>(
        names: impl IntoIterator<Item = &'a N>,
    ) -> Vec<N> {
        let mut bytes = 0_usize;
        let fits = |name: &&N| {
            bytes = bytes.saturating_add(crate::values::stored::bytes(name));
            bytes <= NOTE_BYTES_MAX
        };
        names.into_iter().take_while(fits).cloned().collect()
    }
}
