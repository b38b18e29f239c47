//! The reasons that a receipt keeps. They are replicated state, so their numbers never change.
#![allow(missing_docs, reason = "the comment of a variant explains its values")]

use crate::records::{Cause, Health, Lifecycle, StopReason, Uncarried};
use crate::values::{Incarnation, Millis, NodeName, Note, ServiceName, Unknown};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// One observation behind a change of primary. `node` is the old primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Evidence {
    /// A variant that only a newer server knows.
    #[n(0)] Unknown(#[n(0)] Unknown),
    /// The service had no primary.
    #[n(1)] NoPrimaryYet,
    /// An operator asked for a failover.
    #[n(2)] OperatorAsked,
    /// The primary paused its writes, and the candidate reached its position.
    #[n(3)] WritesPaused { #[n(0)] node: NodeName },
    /// The node has joined again as a new incarnation.
    #[n(4)] Rebooted {
        #[n(0)] node: NodeName,
        #[n(1)] incarnation: Incarnation,
        #[n(2)] primary_in: Incarnation,
    },
    /// The agent saw the process exit.
    #[n(5)] Exited { #[n(0)] service: ServiceName, #[n(1)] node: NodeName },
    /// The agent found a new process.
    #[n(6)] Restarted { #[n(0)] service: ServiceName, #[n(1)] node: NodeName },
    /// The process was restarted, and may lack acknowledged writes.
    #[n(7)] MayLackWrites { #[n(0)] service: ServiceName, #[n(1)] node: NodeName },
    /// A write has made no progress. `note` quotes the agent's report.
    #[n(8)] Stalled { #[n(0)] node: NodeName, #[n(1)] stalled: Millis, #[n(2)] note: Note },
    /// The primary is heard, but has taken no writes.
    #[n(9)] Idle { #[n(0)] node: NodeName, #[n(1)] idle: Millis, #[n(2)] cause: Cause },
    /// Neither the leader nor a majority of the servers has heard the agent.
    #[n(10)] Silent { #[n(0)] node: NodeName, #[n(1)] silent: Millis },
    /// The primary does not answer these replicas.
    #[n(11)] DoesNotAnswer { #[n(0)] replicas: Vec<NodeName> },
    /// The primary still answers these replicas.
    #[n(12)] Answers { #[n(0)] replicas: Vec<NodeName> },
    /// The new primary has every write that the old one took, except perhaps those of its last
    /// `within`.
    #[n(13)] Covered { #[n(0)] node: NodeName, #[n(1)] within: Millis },
    /// The program has ended its role on purpose.
    #[n(14)] Resigned { #[n(0)] node: NodeName },
    /// Too few replicas have received the primary's writes for `lasted`, and enough would reach its
    /// successor.
    #[n(15)] CutOff { #[n(0)] node: NodeName, #[n(1)] lasted: Millis },
    /// An operator has chosen the new primary's data, whatever the policy says about loss.
    #[n(16)] Reseeded,
    /// Only an instance that must not be primary has every acknowledged write. It takes no writes,
    /// and hands over as soon as another instance has caught up from it.
    #[n(17)] Interim,
    /// The program has crashed, or has failed its check. `note` quotes its node.
    #[n(18)] ProgramFailed { #[n(0)] node: NodeName, #[n(1)] note: Note },
    /// The attempts to promote the primary have failed for `lasted`. `note` quotes its agent.
    #[n(19)] NotPromoted { #[n(0)] node: NodeName, #[n(1)] lasted: Millis, #[n(2)] note: Note },
    /// Another machine has joined in the place of the primary's.
    #[n(20)] Replaced { #[n(0)] node: NodeName },
    /// The change has lost something that the store cannot carry. `what` quotes an agent.
    #[n(21)] LeftBehind { #[n(0)] kind: Uncarried, #[n(1)] what: Note },
    /// The process has ended because its own agent stopped it.
    #[n(22)] Stopped { #[n(0)] node: NodeName, #[n(1)] why: StopReason },
    /// The new primary's data were known to differ from the old one's. `what` quotes its agent.
    #[n(23)] Differed { #[n(0)] what: Note },
    /// Some sessions had not ended their transactions when the switchover went on. `sessions`
    /// quotes the old primary's agent.
    #[n(24)] InTheWay { #[n(0)] sessions: Note },
    /// The failover was blocked for `lasted`. `why` quotes the last blocker.
    #[n(25)] Blocked { #[n(0)] lasted: Millis, #[n(1)] why: Note },
}

impl Evidence {
    /// Whether the log takes it only from feature level 2 on.
    pub(crate) fn needs_level_2(&self) -> bool {
        matches!(
            self,
            Self::LeftBehind { .. }
                | Self::Stopped { .. }
                | Self::Differed { .. }
                | Self::InTheWay { .. }
                | Self::Blocked { .. }
        )
    }
}

impl From<Unknown> for Evidence {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

/// Why an instance does not become primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum PassedOver {
    /// A variant that only a newer server knows.
    #[n(0)] Unknown(#[n(0)] Unknown),
    /// The instance's node takes no new roles.
    #[n(1)] NodeNotActive { #[n(0)] lifecycle: Lifecycle },
    /// An operator has pinned the instance's node down.
    #[n(2)] PinnedDown { #[n(0)] reason: Note },
    /// The instance's preference is 0, which means never.
    #[n(3)] PreferenceZero,
    /// An operator has paused automation for the instance's node.
    #[n(4)] Paused { #[n(0)] reason: Note },
    /// The leader does not hear the instance's agent.
    #[n(5)] Silent,
    /// The instance has pledged to the old primary to refuse promotion.
    #[n(6)] Pledged,
    /// The instance's process has exited.
    #[n(7)] Exited,
    /// The agent cannot tell whether the instance's process runs.
    #[n(8)] Unobservable,
    /// The instance does not serve.
    #[n(9)] Unhealthy { #[n(0)] health: Health },
    /// The instance is not in the in-sync set.
    #[n(10)] NotInSync,
    /// The instance's link to the primary is down.
    #[n(11)] NotLinked,
    /// The instance has not answered the survey.
    #[n(12)] NoAnswer,
    /// The instance was restarted, and may lack writes that it had acknowledged.
    #[n(13)] Restarted,
    /// The operator named another node.
    #[n(14)] NotNamed,
    /// The instance's position is behind that of the chosen instance.
    #[n(15)] Behind { #[n(0)] by: u64 },
    /// The instance's position is ahead, but the operator named another node.
    #[n(16)] AheadButNotNamed { #[n(0)] by: u64 },
    /// The instance has as much data as the chosen one, but ranks lower by zone, preference, load
    /// or name.
    #[n(17)] LessPreferred,
    /// The instance's history has diverged from that of the chosen instance, or the two cannot be
    /// compared.
    #[n(18)] OtherHistory,
    /// The instance cannot tell its position.
    #[n(19)] NoPosition,
    /// The instance has no data.
    #[n(20)] NoData,
    /// The instance's agent is about to stop.
    #[n(21)] Leaving,
    /// The store's `replica-priority` is 0.
    #[n(22)] PriorityZero,
    /// The instance applies each write only after a delay.
    #[n(23)] Delayed { #[n(0)] by: Millis },
    /// The instance's agent cannot vouch for its data.
    #[n(24)] SuspectData,
    /// The instance's definitions or rows differ from the primary's.
    #[n(25)] Differs,
}

impl From<Unknown> for PassedOver {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
