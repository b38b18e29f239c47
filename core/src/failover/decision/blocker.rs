//! Blockers: why the leader does not act.

use super::{Activity, SwitchoverStep};
use crate::records::{Discard, Health, LeftBehind, Mode, NodeRef, PassedOver, Subject};
use crate::state::Reject;
use crate::values::{Epoch, Millis, NodeName, Note, ServiceName, Unknown};
use serde::{Deserialize, Serialize};

/// A decision not to act, with its reason. `node` is the primary, unless a variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Blocker {
    /// A reason that only a newer server knows.
    Unknown { kind: BlockerKind, reason: Unknown },
    /// Nothing is wrong.
    Serving,
    /// The primary serves. If it were lost now, the failover would end in this blocker.
    Unguarded { blocker: Box<Blocker> },
    /// The service does not exist, or its kind has no primary.
    NotThatKind { service: ServiceName },
    /// The service never had a primary.
    NoPrimary { service: ServiceName },
    /// An operator asked for the first primary, but named no node.
    FirstNotNamed { service: ServiceName },
    /// The primary has not started to serve yet.
    RoleNotTaken,
    /// The primary has its role, but takes no writes. Another primary would not help, or not yet.
    /// `why` quotes its agent.
    WritesFail { node: NodeName, why: Note },
    /// The primary has its role, but no recent test write is confirmed. `why` quotes its agent.
    WritesUnknown { node: NodeName, why: Note },
    /// The successor `node` would refuse writes, by its agent's note.
    SuccessorFails { node: NodeName, why: Note },
    /// Clients that the primary lets in may be refused by `node`.
    LoginsDiffer { node: NodeName, primary: NodeName },
    /// The memory of `node` is full, and it has a lower limit than the primary. It would evict keys
    /// when it takes over.
    LessMemory { node: NodeName, primary: NodeName },
    /// Without `node`, only `left` replicas would follow the primary. It needs `need` to confirm a
    /// write.
    TooFewLeft { node: NodeName, left: u32, need: u32 },
    /// No grant reaches `primary`, so it would lose its role without the pledges of `node`.
    PledgeNeeded { node: NodeName, primary: NodeName },
    /// The agent of `node` has heard of a later epoch than the log has. So the log lacks decisions.
    LaterEpoch { node: NodeName, heard: Epoch, own: Epoch },
    /// The agent of `node` has heard of later entries than the log has.
    SetBack { node: NodeName },
    /// The agent of `node` follows the servers of another lineage.
    Superseded { node: NodeName },
    /// The agent of `node` claims to know of later decisions, but has no leader's signature for
    /// them.
    ClaimUnproven { node: NodeName },
    /// No agent has a signed record, and the latest one is that of `node`, which names `primary`.
    RecordUnproven { node: NodeName, primary: Option<NodeName> },
    /// The service recovers from a lost log, and these nodes have not answered. If none is missing,
    /// no instance knows the latest primary, or the result is on its way into the log.
    RollCall { service: ServiceName, missing: Vec<NodeName> },
    /// The agent's heartbeats leave this service out.
    NotReported { service: ServiceName, node: NodeName },
    /// The primary is starting.
    Starting { node: NodeName },
    /// The primary takes no writes, but not for long enough to replace it.
    Idle { node: NodeName, idle: Millis },
    /// The primary's silence means nothing, because the leader hears no majority of the servers.
    ServersSilent { node: NodeName },
    /// The primary is silent, but its lease may still run.
    LeaseMayRun { node: NodeName, silent: Millis },
    /// All agents of the service are silent.
    NoOtherAgent { service: ServiceName },
    /// A new agent process reports the primary as gone, but these replicas are still linked to it.
    StillLinked { node: NodeName, replicas: Vec<NodeName> },
    /// The agent is silent, but the primary answers these replicas. The leader waits for `grace`.
    AgentSilent { node: NodeName, silent: Millis, replicas: Vec<NodeName>, grace: Millis },
    /// The lease has expired, but the primary may still have pledges from all members.
    MayLiveOnPledges { service: ServiceName, node: NodeName },
    /// Only the primary's agent can stop it, and has not confirmed that. It answers these replicas,
    /// or none could tell.
    NotStopped { service: ServiceName, node: NodeName, replicas: Vec<NodeName> },
    /// The primary's node has joined with a new key, and nothing proves that its former machine has
    /// stopped.
    FormerMachine { service: ServiceName, node: NodeName },
    /// No candidate is proven to hold every acknowledged write. A `storm` demands that proof in
    /// every mode.
    NotProven { service: ServiceName, gap: ProofGap, mode: Mode, storm: bool },
    /// Loss is allowed, but the `awaited` instances were in sync, and may be about to return with
    /// more data than `best`.
    MayHaveMore { service: ServiceName, best: NodeName, awaited: Vec<NodeName> },
    /// No instance may take over. The list is empty if there is no other instance.
    NoCandidate { excluded: Vec<Excluded> },
    /// The named node does not exist.
    NoSuchNode { node: NodeRef },
    /// The named node has no instance of the service.
    NoInstance { service: ServiceName, node: NodeRef },
    /// The named node may not take over.
    Unfit { node: NodeName, why: PassedOver },
    /// The named node is the primary.
    AlreadyPrimary { node: NodeName },
    /// A replica is rebuilt or restarted only under a primary that has its role, and `node` is
    /// none.
    NoSource { service: ServiceName, node: NodeName },
    /// Without this replica, too few would be left to acknowledge writes while it is away.
    NotSpare { node: NodeName },
    /// The replica's agent has not accepted the order to rebuild it. `why` quotes the agent, and is
    /// empty without an answer.
    NotRebuilt { node: NodeName, why: Note },
    /// The same, for an order to restart.
    NotRestarted { node: NodeName, why: Note },
    /// The same, for an order to compare its data with the primary's.
    NotVerified { node: NodeName, why: Note },
    /// A planned change would lose these things, beside those that the operator has `accepted`.
    WouldLose { service: ServiceName, lost: LeftBehind, accepted: Discard },
    /// The node named as first primary is silent, or its instance does not run.
    NotRunning { node: NodeName },
    /// The instance named as first primary does not serve. `why` quotes its agent.
    FirstIsUnhealthy { node: NodeName, health: Health, why: Note },
    /// The node named as first primary reports no writes, but `other` does.
    FirstIsEmpty { node: NodeName, other: NodeName },
    /// The node named as first primary lacks data that `other` has.
    FirstLacksData { node: NodeName, other: NodeName },
    /// Nobody can tell whether `other` has data that the node named as first primary lacks.
    FirstUnheard { node: NodeName, other: NodeName },
    /// The instance named as first primary still follows another, which may take writes.
    FirstFollows { node: NodeName },
    /// The data of the first primary, or of a replica, record epochs up to `epoch` from an earlier
    /// cluster or service.
    FirstHasEpochs { node: NodeName, epoch: Epoch },
    /// The instance named as first primary has `attached` replicas, and agents report only `heard`
    /// of them.
    FirstHasNonMembers { node: NodeName, attached: u32, heard: u32 },
    /// A switchover needs a primary that serves.
    NotServing { service: ServiceName, node: NodeName },
    /// No operator has reviewed the failover to `epoch`. `left` is the rest of the pause after
    /// it.
    AntiFlap { service: ServiceName, epoch: Epoch, left: Millis },
    /// A program keeps failing. Its next start comes `pause` after its last one.
    CrashLoop { service: ServiceName, crashes: u32, pause: Millis },
    /// An operator has paused automation.
    Paused { scope: Subject, reason: Note },
    /// An operator has pinned the primary's node up.
    PinnedUp { node: NodeName, reason: Note },
    /// This leader has not heard from a quorum lately.
    NoQuorum,
    /// Another change of primary is under way.
    Busy { service: ServiceName, activity: Activity },
    /// Another entry has changed the primary meanwhile, or has voided the promotion.
    Overtaken,
    /// A step of the switchover took too long.
    SwitchoverTimedOut {
        from: NodeName,
        to: NodeName,
        step: SwitchoverStep,
        waited: Millis,
        /// The sessions whose transactions have not ended, in the words of the primary's agent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        in_the_way: Option<Note>,
    },
    /// The comparison of the candidate's data has not ended in time. `what` quotes its agent.
    NotCompared { service: ServiceName, to: NodeName, what: Note },
    /// The primary or the candidate was lost during the switchover.
    WentAway { node: NodeName },
    /// This server does not lead.
    NotLeading,
    /// The log rejected the change of primary.
    NotCommitted { reject: Box<Reject> },
}

impl Blocker {
    /// Whether the leader does nothing because it sees no reason to move the primary.
    #[must_use]
    pub fn is_steady(&self) -> bool {
        use BlockerKind::{Nothing, Unguarded, WritesFail, WritesUnknown};
        matches!(
            self.kind(),
            Nothing | Unguarded | WritesFail | WritesUnknown
        )
    }

    /// The kind of reason. Most programs need no more than this.
    #[must_use]
    pub fn kind(&self) -> BlockerKind {
        match self {
            Self::Unknown { kind, .. } => *kind,
            Self::NotProven { storm: true, .. } => BlockerKind::Storm,
            Self::Serving => BlockerKind::Nothing,
            Self::WritesFail { .. } => BlockerKind::WritesFail,
            Self::WritesUnknown { .. } => BlockerKind::WritesUnknown,
            Self::TooFewLeft { .. }
            | Self::PledgeNeeded { .. }
            | Self::LessMemory { .. }
            | Self::SuccessorFails { .. }
            | Self::LoginsDiffer { .. } => BlockerKind::WritesWouldStop,
            Self::LaterEpoch { .. }
            | Self::SetBack { .. }
            | Self::Superseded { .. }
            | Self::ClaimUnproven { .. }
            | Self::RecordUnproven { .. }
            | Self::RollCall { .. } => BlockerKind::LogIsOld,
            Self::Unguarded { .. } => BlockerKind::Unguarded,
            Self::NotThatKind { .. } => BlockerKind::NotThatKind,
            Self::NoPrimary { .. } | Self::FirstNotNamed { .. } => BlockerKind::NoPrimary,
            Self::RoleNotTaken
            | Self::NotReported { .. }
            | Self::Starting { .. }
            | Self::Idle { .. }
            | Self::ServersSilent { .. }
            | Self::LeaseMayRun { .. }
            | Self::NoOtherAgent { .. } => BlockerKind::Watching,
            Self::StillLinked { .. } | Self::AgentSilent { .. } => BlockerKind::AgentGrace,
            Self::MayLiveOnPledges { .. }
            | Self::NotStopped { .. }
            | Self::FormerMachine { .. } => BlockerKind::NotFenced,
            Self::NotProven { .. } | Self::MayHaveMore { .. } => BlockerKind::NotProven,
            Self::NoCandidate { .. } => BlockerKind::NoCandidate,
            Self::NoSuchNode { .. }
            | Self::NoInstance { .. }
            | Self::Unfit { .. }
            | Self::AlreadyPrimary { .. }
            | Self::NoSource { .. }
            | Self::NotSpare { .. }
            | Self::NotRebuilt { .. }
            | Self::NotRestarted { .. }
            | Self::NotVerified { .. }
            | Self::WouldLose { .. }
            | Self::NotRunning { .. }
            | Self::FirstIsEmpty { .. }
            | Self::FirstLacksData { .. }
            | Self::FirstUnheard { .. }
            | Self::FirstFollows { .. }
            | Self::FirstHasEpochs { .. }
            | Self::FirstHasNonMembers { .. }
            | Self::FirstIsUnhealthy { .. }
            | Self::NotServing { .. } => BlockerKind::NotThatOne,
            Self::AntiFlap { .. } | Self::CrashLoop { .. } => BlockerKind::AntiFlap,
            Self::Paused { .. } => BlockerKind::Paused,
            Self::PinnedUp { .. } => BlockerKind::Pinned,
            Self::NoQuorum => BlockerKind::NoQuorum,
            Self::Busy { .. } | Self::Overtaken => BlockerKind::Busy,
            Self::SwitchoverTimedOut { .. } | Self::NotCompared { .. } | Self::WentAway { .. } => {
                BlockerKind::Aborted
            }
            Self::NotLeading => BlockerKind::NotLeading,
            Self::NotCommitted { .. } => BlockerKind::NotCommitted,
        }
    }
}

/// An instance that may not take over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excluded {
    pub node: NodeName,
    pub why: PassedOver,
}

/// What the proof of completeness lacks. `best` is the best candidate that may take over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum ProofGap {
    /// `node` may have writes that the best candidate lacks, because their histories differ.
    NotComparable { node: NodeName, best: NodeName },
    /// The primary waits for no replica, because none has caught up yet, because it has gone on
    /// alone, or because the mode is asynchronous.
    NoWriteAcks,
    /// Too few of the members that may hold an acknowledged write have given a usable answer.
    TooFewHeard { heard: usize, members: usize, more_than: usize, missing: Vec<Missing> },
    /// Only the old primary was in sync.
    OnlyPrimaryInSync,
    /// The old primary has confirmed writes without passing them to its replicas.
    PrimaryWroteAlone,
    /// No in-sync replica has given a usable answer.
    NoneInSyncHeard { missing: Vec<Missing> },
    /// `node` has more than the best candidate, but may not take over.
    AheadButUnfit { node: NodeName, best: NodeName, why: PassedOver },
    /// The old primary has restarted, and the best survivor is known only once these members are
    /// back too.
    NotAllBack { missing: Vec<Missing> },
    /// All members are back, but `best` is not shown to have all that the copies on these nodes may
    /// have. They were dropped or removed, or their machines were replaced.
    CopyAway { nodes: Vec<NodeName>, best: NodeName },
    /// All members are back, but more of those that keep their data on disk are empty than a crash
    /// can explain.
    ReturnedEmpty { nodes: Vec<NodeName> },
    /// The best candidate has restarted, and the policy or the absence of the old primary leaves
    /// the choice to an operator.
    Restarted { best: NodeName },
}

/// A member whose answer the proof needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    pub node: NodeName,
    pub why: Unusable,
}

/// Why a member does not count in a proof of completeness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unusable {
    /// The member has not answered the survey.
    NoAnswer,
    /// The data of the member have a new identity, so they may lack writes that it had
    /// acknowledged.
    Restarted,
    /// Only in a forecast: the member does not replicate now.
    NotLinked,
    /// The member cannot tell its position.
    NoPosition,
    /// The member is in sync, but has no data.
    NoData,
    /// The member's history has nothing in common with the old primary's.
    OtherHistory,
    /// A receipt has no room for the member's answer.
    TooMany,
}

/// The kinds of reason for not acting. The numbers are part of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BlockerKind {
    /// Nothing is wrong.
    Nothing = 1,
    /// The service does not exist, or its kind has no primary.
    NotThatKind = 2,
    /// The service never had a primary.
    NoPrimary = 3,
    /// The evidence against the primary is not complete yet.
    Watching = 4,
    /// The old primary may still be taking writes.
    NotFenced = 5,
    /// The instances heard from do not prove that they hold every acknowledged write.
    NotProven = 6,
    /// No instance may take over.
    NoCandidate = 7,
    /// The instance that was asked for may not take over.
    NotThatOne = 8,
    /// A failover happened a short while ago, and no operator has reviewed it.
    AntiFlap = 9,
    /// Automation is paused.
    Paused = 10,
    /// An operator's pin forbids the change.
    Pinned = 11,
    /// Too many nodes were lost at once, and no candidate is proven complete.
    Storm = 12,
    /// This leader has not heard from a quorum lately.
    NoQuorum = 13,
    /// Another change is under way.
    Busy = 14,
    /// The leader cancelled the switchover. The candidate did not catch up in time, or another step
    /// failed.
    Aborted = 15,
    /// This server does not lead.
    NotLeading = 16,
    /// The primary's agent is silent, but its instance still serves.
    AgentGrace = 17,
    /// The log rejected the change of primary.
    NotCommitted = 18,
    /// The primary serves. If it were lost now, no other instance could take over.
    Unguarded = 19,
    /// The primary has its role, but takes no writes.
    WritesFail = 20,
    /// The primary has its role, but no recent test write is confirmed.
    WritesUnknown = 21,
    /// After the fault, the service would take no writes.
    WritesWouldStop = 22,
    /// The log lacks decisions, because it was restored or set back.
    LogIsOld = 23,
}

impl BlockerKind {
    /// Every code.
    pub const ALL: &[Self] = &[
        Self::Nothing,
        Self::NotThatKind,
        Self::NoPrimary,
        Self::Watching,
        Self::NotFenced,
        Self::NotProven,
        Self::NoCandidate,
        Self::NotThatOne,
        Self::AntiFlap,
        Self::Paused,
        Self::Pinned,
        Self::Storm,
        Self::NoQuorum,
        Self::Busy,
        Self::Aborted,
        Self::NotLeading,
        Self::AgentGrace,
        Self::NotCommitted,
        Self::Unguarded,
        Self::WritesFail,
        Self::WritesUnknown,
        Self::WritesWouldStop,
        Self::LogIsOld,
    ];

    /// The code's number in the protocol.
    #[must_use]
    pub fn number(self) -> u32 {
        self as u32
    }
}
