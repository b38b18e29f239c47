//! The stable codes of findings and blocked failovers, and their pages in `docs/runbook/`.
//!
//! `tenure status` prints the code, the metrics have it as a label, and alerts link to it. So a
//! code is never renamed or given another meaning. Codes with the same cause share a page, and a
//! code may move to another page.

use crate::access::AccessProblem;
use crate::failover::decision::{Blocker, Missing, NodeProblem, ProofGap, Unusable};
use crate::health::Problem;
use serde::{Serialize, Serializer};
use std::fmt;

macro_rules! codes {
    ($($page:literal { $($name:ident = $text:literal,)* })*) => {
        /// The name of an entry in the runbook, such as `copies-restarted`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[cfg_attr(feature = "schema", schemars(with = "String"))]
        #[non_exhaustive]
        pub enum RunbookCode {
            $($(#[doc = concat!("`", $text, "`")] $name,)*)*
        }

        impl RunbookCode {
            /// Every code.
            pub const ALL: &[Self] = &[$($(Self::$name,)*)*];

            /// The code as people see it.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $($(Self::$name => $text,)*)*
                }
            }

            /// The page that has the steps for this code, as the `PAGE` in `docs/runbook/PAGE.md`.
            #[must_use]
            pub fn page(self) -> &'static str {
                match self {
                    $($(Self::$name)|* => $page,)*
                }
            }
        }
    };
}

codes! {
    "instance-down" {
        InstanceDown = "instance-down",
        InstanceUnhealthy = "instance-unhealthy",
        InstanceWarning = "instance-warning",
        TooFewReplicas = "too-few-replicas",
        SuccessorUnhealthy = "successor-unhealthy",
        NoCandidate = "no-candidate",
        TooFewPeers = "too-few-peers",
    }
    "writes-failing" {
        WritesFailing = "writes-failing",
        WritesUnknown = "writes-unknown",
        PrimaryStarting = "primary-starting",
    }
    "node-silent" {
        NodeSilent = "node-silent",
        AgentSilent = "agent-silent",
        PrimarySilent = "primary-silent",
        NoAgent = "no-agent",
    }
    "agent-error" {
        AgentError = "agent-error",
        DuplicateAgent = "duplicate-agent",
    }
    "primary-not-fenced" {
        PrimaryNotFenced = "primary-not-fenced",
    }
    "fence-failing" {
        FenceFailing = "fence-failing",
    }
    "failover-unsafe" {
        ReplicasMissing = "replicas-missing",
        CopiesRestarted = "copies-restarted",
        ReplicasUnusable = "replicas-unusable",
        PrimaryWroteAlone = "primary-wrote-alone",
        NoWriteAcks = "no-write-acks",
        BestReplicaUnfit = "best-replica-unfit",
        NewerCopyAwaited = "newer-copy-awaited",
    }
    "failover-suspended" {
        MassFailure = "mass-failure",
        RecentFailover = "recent-failover",
        AutomationPaused = "automation-paused",
        PrimaryPinned = "primary-pinned",
    }
    "primary-changing" {
        PrimaryChanging = "primary-changing",
        SwitchoverCancelled = "switchover-cancelled",
        InvalidTarget = "invalid-target",
    }
    "not-started" {
        NotStarted = "not-started",
        NoPrimary = "no-primary",
        UnsafeFirstPrimary = "unsafe-first-primary",
    }
    "after-failover" {
        FailoverUnreviewed = "failover-unreviewed",
        WritesLost = "writes-lost",
        DataReplaced = "data-replaced",
    }
    "left-behind" {
        MoveWouldLose = "move-would-lose",
        ArchiveGap = "archive-gap",
    }
    "replication-lag" {
        ReplicationLag = "replication-lag",
    }
    "data-differ" {
        DataDiffer = "data-differ",
        DataUnknown = "data-unknown",
    }
    "instances-differ" {
        LoginsDiffer = "logins-differ",
        MemoryLimitsDiffer = "memory-limits-differ",
        InstancesDiffer = "instances-differ",
    }
    "connection-failing" {
        InstanceUnreachable = "instance-unreachable",
        PledgesFailing = "pledges-failing",
        ProxyFailing = "proxy-failing",
    }
    "layout-at-risk" {
        ZoneAtRisk = "zone-at-risk",
        TooFewServers = "too-few-servers",
        ObjectiveMissed = "objective-missed",
    }
    "node-out-of-service" {
        NodePatching = "node-patching",
        NodeOutOfService = "node-out-of-service",
        NodeAway = "node-away",
    }
    "storage-nodes" {
        TooFewStorageNodes = "too-few-storage-nodes",
        ItemsUnreadable = "items-unreadable",
        ItemsUnderReplicated = "items-under-replicated",
    }
    "servers-down" {
        NoQuorum = "no-quorum",
        ServerUnreachable = "server-unreachable",
        ServerBehind = "server-behind",
        ServerNotJoined = "server-not-joined",
        HealthUnavailable = "health-unavailable",
    }
    "server-data" {
        ServerLogDiffers = "server-log-differs",
        DataDirectoryLost = "data-directory-lost",
        LogOutdated = "log-outdated",
    }
    "disks" {
        DiskLow = "disk-low",
        DiskFull = "disk-full",
        DiskSlow = "disk-slow",
        DiskFailing = "disk-failing",
    }
    "after-restore" {
        RestoreWaiting = "restore-waiting",
        RollCall = "roll-call",
        ClaimUnproven = "claim-unproven",
        TwoClusters = "two-clusters",
        NodeGone = "node-gone",
        UnknownService = "unknown-service",
        CatalogRestored = "catalog-restored",
    }
    "server-task-failing" {
        BackupOverdue = "backup-overdue",
        HookFailing = "hook-failing",
        ServerSettingOff = "server-setting-off",
        TimersDiffer = "timers-differ",
    }
    "versions-differ" {
        AgentTooOld = "agent-too-old",
        ProxiesOutdated = "proxies-outdated",
        UpgradeNotFinalized = "upgrade-not-finalized",
        NewerServer = "newer-server",
    }
    "access-refused" {
        CredentialsExpiring = "credentials-expiring",
        CallsRefused = "calls-refused",
        ClockSkew = "clock-skew",
        DetailsWithheld = "details-withheld",
    }
    "access-at-risk" {
        ClusterOpen = "cluster-open",
        CredentialsCopied = "credentials-copied",
        JoinTokenOpen = "join-token-open",
        CaRotationUnfinished = "ca-rotation-unfinished",
    }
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
    #[expect(clippy::too_many_lines, reason = "one line for each problem")]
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
            | Self::ProxyUnheard { .. }
            | Self::ProxyCutOff { .. }
            | Self::ProxyMissesReplica { .. } => Code::ProxyFailing,
            Self::AgentFails { .. } | Self::NoSession { .. } => Code::AgentError,
            Self::AgentTooOld { .. } => Code::AgentTooOld,
            Self::ProxiesOutdated { .. } => Code::ProxiesOutdated,
            Self::DiskFails(_) | Self::NotDurable { .. } => Code::DiskFailing,
            Self::SuccessorLags { .. } | Self::ReplicaLags { .. } => Code::ReplicationLag,
            Self::InstanceUnhealthy { .. } | Self::NotReported { .. } | Self::MoreInstances(_) => {
                Code::InstanceUnhealthy
            }
            Self::ObjectiveMissed { .. } => Code::ObjectiveMissed,
            Self::ModeUnsupported { .. } => Code::NoWriteAcks,
            Self::InstanceWarns { .. } => Code::InstanceWarning,
            Self::FenceFails { .. } => Code::FenceFailing,
            Self::FailedOver { .. } => Code::FailoverUnreviewed,
            Self::WritesLost { .. } => Code::WritesLost,
            Self::DataDiffer { .. } => Code::DataDiffer,
            Self::DataUnknown { .. } => Code::DataUnknown,
            Self::WouldLose { .. } => Code::MoveWouldLose,
            Self::ArchiveGap { .. } => Code::ArchiveGap,
            Self::DataReplaced { .. } | Self::DataSetAside { .. } => Code::DataReplaced,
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
            Self::TimersDiffer { .. } => Code::TimersDiffer,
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
            Self::MayLiveOnPledges { .. }
            | Self::NotStopped { .. }
            | Self::FormerMachine { .. } => Code::PrimaryNotFenced,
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
            Self::WouldLose { .. } => Code::MoveWouldLose,
            Self::NotThatKind { .. }
            | Self::NoSuchNode { .. }
            | Self::NoInstance { .. }
            | Self::Unfit { .. }
            | Self::AlreadyPrimary { .. }
            | Self::NoSource { .. }
            | Self::NotSpare { .. }
            | Self::NotRebuilt { .. }
            | Self::NotRestarted { .. }
            | Self::NotVerified { .. }
            | Self::NotRunning { .. }
            | Self::NotServing { .. } => Code::InvalidTarget,
            Self::FirstIsUnhealthy { .. }
            | Self::FirstIsEmpty { .. }
            | Self::FirstLacksData { .. }
            | Self::FirstUnheard { .. }
            | Self::FirstFollows { .. }
            | Self::FirstHasEpochs { .. }
            | Self::FirstHasNonMembers { .. } => Code::UnsafeFirstPrimary,
            Self::Busy { .. } | Self::Overtaken | Self::NotCommitted { .. } => {
                Code::PrimaryChanging
            }
            Self::SwitchoverTimedOut { .. } | Self::NotCompared { .. } | Self::WentAway { .. } => {
                Code::SwitchoverCancelled
            }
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
        ProofGap::NotAllBack { .. } | ProofGap::CopyAway { .. } => RunbookCode::ReplicasMissing,
        ProofGap::Restarted { .. } | ProofGap::ReturnedEmpty { .. } => RunbookCode::CopiesRestarted,
        ProofGap::NotComparable { .. } => RunbookCode::ReplicasUnusable,
        ProofGap::PrimaryWroteAlone => RunbookCode::PrimaryWroteAlone,
        ProofGap::NoWriteAcks | ProofGap::OnlyPrimaryInSync => RunbookCode::NoWriteAcks,
        ProofGap::AheadButUnfit { .. } => RunbookCode::BestReplicaUnfit,
    }
}
