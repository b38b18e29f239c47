//! The stable codes of findings and blocked failovers. Each has a page in `docs/runbook/`.
//!
//! `tenure status` prints the code, the metrics have it as a label, and alerts link to its page. So
//! a code is never renamed or given another meaning. Reasons that call for the same steps share one
//! code.

use crate::Problem;
use crate::access::AccessProblem;
use crate::decision::{Blocker, Missing, NodeProblem, ProofGap, Unusable};
use serde::{Serialize, Serializer};
use std::fmt;

macro_rules! codes {
    ($($name:ident = $text:literal,)*) => {
        /// The name of an entry in the runbook, such as `copies-restarted`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        #[non_exhaustive]
        pub enum RunbookCode {
            $(#[doc = concat!("`", $text, "`")] $name,)*
        }

        impl RunbookCode {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The code as people see it. Its entry is `docs/runbook/CODE.md`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

codes! {
    // A service has not started.
    NotStarted = "not-started",
    // A service takes no writes, or may take none.
    InstanceDown = "instance-down",
    NoPrimary = "no-primary",
    WritesFailing = "writes-failing",
    WritesUnknown = "writes-unknown",
    NoAgent = "no-agent",
    PrimaryChanging = "primary-changing",
    PrimaryStarting = "primary-starting",
    PrimarySilent = "primary-silent",
    AgentSilent = "agent-silent",
    // A failover is blocked, or would be.
    PrimaryNotFenced = "primary-not-fenced",
    ReplicasMissing = "replicas-missing",
    CopiesRestarted = "copies-restarted",
    ReplicasUnusable = "replicas-unusable",
    PrimaryWroteAlone = "primary-wrote-alone",
    NoWriteAcks = "no-write-acks",
    BestReplicaUnfit = "best-replica-unfit",
    NewerCopyAwaited = "newer-copy-awaited",
    NoCandidate = "no-candidate",
    MassFailure = "mass-failure",
    RecentFailover = "recent-failover",
    AutomationPaused = "automation-paused",
    PrimaryPinned = "primary-pinned",
    LogOutdated = "log-outdated",
    TwoClusters = "two-clusters",
    RollCall = "roll-call",
    RestoreWaiting = "restore-waiting",
    ClaimUnproven = "claim-unproven",
    // An operator's command is refused.
    InvalidTarget = "invalid-target",
    UnsafeFirstPrimary = "unsafe-first-primary",
    SwitchoverCancelled = "switchover-cancelled",
    // A service works, but needs attention.
    TooFewReplicas = "too-few-replicas",
    ReplicationLag = "replication-lag",
    ObjectiveMissed = "objective-missed",
    SuccessorUnhealthy = "successor-unhealthy",
    LoginsDiffer = "logins-differ",
    MemoryLimitsDiffer = "memory-limits-differ",
    InstancesDiffer = "instances-differ",
    InstanceUnreachable = "instance-unreachable",
    PledgesFailing = "pledges-failing",
    ProxyFailing = "proxy-failing",
    InstanceUnhealthy = "instance-unhealthy",
    InstanceWarning = "instance-warning",
    FailoverUnreviewed = "failover-unreviewed",
    WritesLost = "writes-lost",
    DataReplaced = "data-replaced",
    ZoneAtRisk = "zone-at-risk",
    // Peers and copies.
    TooFewPeers = "too-few-peers",
    TooFewStorageNodes = "too-few-storage-nodes",
    ItemsUnreadable = "items-unreadable",
    ItemsUnderReplicated = "items-under-replicated",
    CatalogRestored = "catalog-restored",
    // Nodes.
    NodeSilent = "node-silent",
    AgentError = "agent-error",
    AgentTooOld = "agent-too-old",
    NodeAway = "node-away",
    NodeOutOfService = "node-out-of-service",
    NodePatching = "node-patching",
    DuplicateAgent = "duplicate-agent",
    UnknownService = "unknown-service",
    // Tenure's servers.
    NoQuorum = "no-quorum",
    HealthUnavailable = "health-unavailable",
    TooFewServers = "too-few-servers",
    ServerUnreachable = "server-unreachable",
    ServerBehind = "server-behind",
    ServerLogDiffers = "server-log-differs",
    ServerNotJoined = "server-not-joined",
    DataDirectoryLost = "data-directory-lost",
    DiskLow = "disk-low",
    DiskFull = "disk-full",
    DiskSlow = "disk-slow",
    DiskFailing = "disk-failing",
    BackupOverdue = "backup-overdue",
    NodeGone = "node-gone",
    ServerSettingOff = "server-setting-off",
    HookFailing = "hook-failing",
    UpgradeNotFinalized = "upgrade-not-finalized",
    NewerServer = "newer-server",
    // Access.
    ClusterOpen = "cluster-open",
    CredentialsExpiring = "credentials-expiring",
    CredentialsCopied = "credentials-copied",
    JoinTokenOpen = "join-token-open",
    CaRotationUnfinished = "ca-rotation-unfinished",
    CallsRefused = "calls-refused",
    ClockSkew = "clock-skew",
    DetailsWithheld = "details-withheld",
}

impl fmt::Display for RunbookCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Serialize for RunbookCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl Problem {
    /// The entry of the runbook that says what to do about this problem.
    #[must_use]
    pub fn runbook(&self) -> RunbookCode {
        use RunbookCode as Code;
        match self {
            // No finding is made of a blocker that says that all is well.
            Self::Blocked(blocker) | Self::Unguarded(blocker) => {
                blocker.runbook().unwrap_or(Code::WritesUnknown)
            }
            Self::Access(problem) => of_access(problem),
            Self::Unknown(_) => Code::NewerServer,
            Self::NoPrimary => Code::NoPrimary,
            Self::NotStarted(_) => Code::NotStarted,
            Self::InstanceDown { .. } => Code::InstanceDown,
            Self::ZoneStopsService(_) | Self::ZoneEndsQuorum(_) => Code::ZoneAtRisk,
            Self::NotActive { lifecycle, .. } if lifecycle.has_patch_lock() => Code::NodePatching,
            Self::WritesFail { .. } => Code::WritesFailing,
            Self::WritesUnknown { .. } | Self::ServingUnknown { .. } => Code::WritesUnknown,
            Self::Unwatched { .. } | Self::TooFewReport { .. } => Code::NoAgent,
            Self::Moving(_) => Code::PrimaryChanging,
            Self::TooFewReplicas { .. } | Self::NotCounted { .. } => Code::TooFewReplicas,
            Self::MayStrandWrites { .. } | Self::InterimPrimary { .. } => Code::BestReplicaUnfit,
            Self::InstanceUnreachable { .. } => Code::InstanceUnreachable,
            Self::InstancesDiffer { .. } => Code::InstancesDiffer,
            Self::PledgesFail { .. } | Self::NoPledges { .. } => Code::PledgesFailing,
            Self::ProxyFails { .. }
            | Self::ProxyCutOff { .. }
            | Self::ProxyMissesReplica { .. } => Code::ProxyFailing,
            Self::AgentFails { .. } | Self::NoSession { .. } => Code::AgentError,
            Self::AgentTooOld { .. } => Code::AgentTooOld,
            Self::DiskFails(_) | Self::NotDurable { .. } => Code::DiskFailing,
            Self::SuccessorLags { .. } | Self::ReplicaLags { .. } => Code::ReplicationLag,
            Self::InstanceUnhealthy { .. } | Self::MoreInstances(_) => Code::InstanceUnhealthy,
            Self::ObjectiveMissed { .. } => Code::ObjectiveMissed,
            Self::ModeUnsupported { .. } => Code::NoWriteAcks,
            Self::InstanceWarns { .. } => Code::InstanceWarning,
            Self::FailedOver { .. } => Code::FailoverUnreviewed,
            Self::WritesLost { .. } => Code::WritesLost,
            Self::DataReplaced { .. } => Code::DataReplaced,
            Self::Paused { .. } => Code::AutomationPaused,
            Self::TooFewPeers { .. } => Code::TooFewPeers,
            Self::TooFewStorageNodes { .. } | Self::TooFewStorageNodesToWrite { .. } => {
                Code::TooFewStorageNodes
            }
            Self::ItemsUnreadable(_) | Self::ItemsSuspect(_) => Code::ItemsUnreadable,
            Self::ItemsLackCopies(_) => Code::ItemsUnderReplicated,
            Self::CatalogSuspect(_) => Code::CatalogRestored,
            Self::Unheard(problem) => of_node(problem),
            Self::AwayLong(_) | Self::Ineligible(_) => Code::NodeAway,
            Self::NotActive { .. } => Code::NodeOutOfService,
            Self::NoQuorum => Code::NoQuorum,
            Self::Incomplete => Code::HealthUnavailable,
            Self::TooFewVoters(_) => Code::TooFewServers,
            Self::NoAnswer(_) | Self::NoLinkTo(_) => Code::ServerUnreachable,
            Self::Behind { .. } | Self::OtherTerm { .. } => Code::ServerBehind,
            Self::LogDiffers { .. } => Code::ServerLogDiffers,
            Self::NotJoined(_) => Code::ServerNotJoined,
            Self::DirectoryLost(_) => Code::DataDirectoryLost,
            Self::DiskLow { .. } => Code::DiskLow,
            Self::DiskFull { .. } => Code::DiskFull,
            Self::DiskSlow(_) => Code::DiskSlow,
            Self::BackupOld { .. } | Self::NoRecentBackup(_) | Self::BackupBeforeRotation => {
                Code::BackupOverdue
            }
            Self::AwaitsAgents { .. } => Code::RestoreWaiting,
            Self::EraUnproven(_) => Code::ClaimUnproven,
            Self::FollowsOtherRestore(_) | Self::LedByOtherServers => Code::TwoClusters,
            Self::RemembersMore(_) => Code::LogOutdated,
            Self::DeclaredGone | Self::GoneButRunning => Code::NodeGone,
            Self::SettingOff { .. } => Code::ServerSettingOff,
            Self::HookFails { .. } => Code::HookFailing,
            Self::NotFinalized(_) => Code::UpgradeNotFinalized,
            Self::Withheld => Code::DetailsWithheld,
        }
    }
}

fn of_node(problem: &NodeProblem) -> RunbookCode {
    match problem {
        NodeProblem::Silent { .. } | NodeProblem::NeverHeard { .. } => RunbookCode::NodeSilent,
        NodeProblem::SecondAgent { .. } => RunbookCode::DuplicateAgent,
        NodeProblem::LostService => RunbookCode::UnknownService,
    }
}

fn of_access(problem: &AccessProblem) -> RunbookCode {
    match problem {
        AccessProblem::Open => RunbookCode::ClusterOpen,
        AccessProblem::UserExpires(_) | AccessProblem::OldKey { .. } => {
            RunbookCode::CredentialsExpiring
        }
        AccessProblem::ReplacedKeyUsed { .. } | AccessProblem::SeveralPlaces(_) => {
            RunbookCode::CredentialsCopied
        }
        AccessProblem::JoinTokenForMany { .. } => RunbookCode::JoinTokenOpen,
        AccessProblem::RotationUnfinished => RunbookCode::CaRotationUnfinished,
        AccessProblem::Refusals { .. } => RunbookCode::CallsRefused,
        AccessProblem::ClockApart(_) => RunbookCode::ClockSkew,
    }
}

impl Blocker {
    /// The entry of the runbook that says what to do about this blocker. None if all is well.
    #[must_use]
    pub fn runbook(&self) -> Option<RunbookCode> {
        use RunbookCode as Code;
        Some(match self {
            Self::Serving => return None,
            Self::Unguarded { blocker } => return blocker.runbook(),
            Self::Unknown { .. } => Code::NewerServer,
            Self::NoPrimary { .. } | Self::FirstNotNamed { .. } => Code::NoPrimary,
            Self::WritesFail { .. } => Code::WritesFailing,
            Self::WritesUnknown { .. } => Code::WritesUnknown,
            Self::RoleNotTaken | Self::Starting { .. } | Self::Idle { .. } => Code::PrimaryStarting,
            Self::NotReported { .. }
            | Self::ServersSilent { .. }
            | Self::LeaseMayRun { .. }
            | Self::NoOtherAgent { .. } => Code::PrimarySilent,
            Self::AgentSilent { .. } | Self::StillLinked { .. } => Code::AgentSilent,
            Self::MayLiveOnPledges { .. } | Self::NotStopped { .. } => Code::PrimaryNotFenced,
            Self::NotProven { storm: true, .. } => Code::MassFailure,
            Self::NotProven { gap, .. } => of_gap(gap),
            Self::MayHaveMore { .. } => Code::NewerCopyAwaited,
            Self::NoCandidate { .. } => Code::NoCandidate,
            Self::AntiFlap { .. } | Self::CrashLoop { .. } => Code::RecentFailover,
            Self::Paused { .. } => Code::AutomationPaused,
            Self::PinnedUp { .. } => Code::PrimaryPinned,
            Self::LaterEpoch { .. } | Self::SetBack { .. } => Code::LogOutdated,
            Self::Superseded { .. } => Code::TwoClusters,
            Self::ClaimUnproven { .. } | Self::RecordUnproven { .. } => Code::ClaimUnproven,
            Self::RollCall { .. } => Code::RollCall,
            Self::NoQuorum | Self::NotLeading => Code::NoQuorum,
            Self::TooFewLeft { .. } => Code::TooFewReplicas,
            Self::PledgeNeeded { .. } => Code::AgentError,
            Self::SuccessorFails { .. } => Code::SuccessorUnhealthy,
            Self::LoginsDiffer { .. } => Code::LoginsDiffer,
            Self::LessMemory { .. } => Code::MemoryLimitsDiffer,
            Self::NotThatKind { .. }
            | Self::NoSuchNode { .. }
            | Self::NoInstance { .. }
            | Self::Unfit { .. }
            | Self::AlreadyPrimary { .. }
            | Self::NoSource { .. }
            | Self::NotSpare { .. }
            | Self::NotRebuilt { .. }
            | Self::NotRunning { .. }
            | Self::NotServing { .. } => Code::InvalidTarget,
            Self::FirstIsUnhealthy { .. }
            | Self::FirstIsEmpty { .. }
            | Self::FirstFollows { .. }
            | Self::FirstHasEpochs { .. }
            | Self::FirstHasNonMembers { .. } => Code::UnsafeFirstPrimary,
            Self::Busy { .. } | Self::Overtaken | Self::NotCommitted { .. } => {
                Code::PrimaryChanging
            }
            Self::SwitchoverTimedOut { .. } | Self::WentAway { .. } => Code::SwitchoverCancelled,
        })
    }
}

/// A replica that does not answer comes first, because its return may end the outage without any
/// loss.
pub(crate) fn of_gap(gap: &ProofGap) -> RunbookCode {
    match gap {
        ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing } => {
            let is_silent =
                |missing: &Missing| matches!(missing.why, Unusable::NoAnswer | Unusable::NotLinked);
            let is_restarted = |missing: &Missing| missing.why == Unusable::Restarted;
            if missing.is_empty() || missing.iter().any(is_silent) {
                RunbookCode::ReplicasMissing
            } else if missing.iter().all(is_restarted) {
                RunbookCode::CopiesRestarted
            } else {
                RunbookCode::ReplicasUnusable
            }
        }
        ProofGap::NotAllBack { .. } => RunbookCode::ReplicasMissing,
        ProofGap::Restarted { .. } | ProofGap::ReturnedEmpty { .. } => RunbookCode::CopiesRestarted,
        ProofGap::NotComparable { .. } => RunbookCode::ReplicasUnusable,
        ProofGap::PrimaryWroteAlone => RunbookCode::PrimaryWroteAlone,
        ProofGap::NoWriteAcks | ProofGap::OnlyPrimaryInSync => RunbookCode::NoWriteAcks,
        ProofGap::AheadButUnfit { .. } => RunbookCode::BestReplicaUnfit,
    }
}
