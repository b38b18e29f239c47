//! The health: what is wrong with a cluster, as findings with a severity that monitoring
//! understands.
//!
//! | evidence | judged by |
//! |---|---|
//! | the heartbeats of a service's agents | [`Controller::health`](crate::failover::controller::Controller::health) |
//! | which nodes the leader hears, and their agents' tests | [`Controller::node_findings`](crate::failover::controller::Controller::node_findings) |
//! | the logs and the disks of the servers | [`LogState::finding`], [`DiskUsage::findings`], [`State::server_findings`] |
//! | what operators have decided | [`State::findings`] |
//!
//! The health is the result of three steps. The agent of a primary continuously makes test writes,
//! and each heartbeat reports the result as `confirmed`, `failing` or `unknown`, so this costs no
//! log entry. The controller assesses each service from the heartbeats that it is currently
//! receiving, and asks the planner what would happen if the primary failed. Finally, the leader
//! adds the state of the other servers' logs and disks and of its own hooks. Each problem that
//! these steps discover is a *finding*. The leader returns them in `Admin.Status`, and every other
//! interface shows that answer.

mod access;

use crate::access::AccessProblem;
use crate::failover::decision::{Activity, Blocker, Lag, NodeProblem};
use crate::records::{
    Account, Cause, Completeness, Health, HistoryEvent, Instance, InstanceRole, Lifecycle, NodeRef,
    PassedOver, Scope, ServerStatus, StopReason, Subject, Uncarried,
};
use crate::state::{RoutingRecords as _, State};
use crate::values::count;
use crate::values::{
    Endpoint, Epoch, Era, HookName, LogIndex, Millis, NodeId, NodeName, Note, ServerId,
    ServiceName, Timestamp, Unknown,
};
use Severity::{Critical, Warning};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How bad a finding is, the mildest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing is wrong.
    Ok,
    /// An operator should look at it.
    Warning,
    /// The evidence is old or missing. An outage cannot be ruled out.
    Unknown,
    /// An operator must act.
    Critical,
}

impl Severity {
    /// The severity of the worst finding.
    pub fn worst<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Self {
        let all = findings.into_iter().map(|finding| finding.severity);
        all.max().unwrap_or(Self::Ok)
    }

    /// The exit code that monitoring plug-ins use for this severity.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Unknown => "UNKNOWN",
            Self::Critical => "CRITICAL",
        })
    }
}

/// Something that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious the problem is.
    pub severity: Severity,
    /// The service or node that has the problem.
    pub subject: Subject,
    /// What is wrong.
    pub what: Problem,
}

/// What is wrong with a service, a node or a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the comment of a variant explains its values")]
pub enum Problem {
    /// A problem that only a newer server knows.
    Unknown(Unknown),
    /// The service has no primary.
    NoPrimary,
    /// The service has not started, so its databases run as they did without Tenure.
    NotStarted(crate::health::adoption::AdoptionProgress),
    /// The primary takes no writes. `why` quotes its agent.
    WritesFail { node: NodeName, why: Note },
    /// No recent test write shows whether the primary takes writes. `why` quotes its agent.
    WritesUnknown { node: NodeName, why: Note },
    /// A program has the lease, and nothing shows that it works. `why` quotes its wrapper.
    ServingUnknown { node: NodeName, why: Note },
    /// No agent has ever reported the primary.
    Unwatched { node: NodeName },
    /// Fewer instances than needed are seen to serve. No agent reports `unknown` others.
    TooFewReport { have: u32, unknown: u32, need: u32 },
    /// Fewer replicas are in sync and linked than the policy wants.
    TooFewReplicas { have: u32, need: u32 },
    /// Fewer peers serve than the policy needs.
    TooFewPeers { have: u32, need: u32 },
    /// Fewer storage nodes serve than a write must reach.
    TooFewStorageNodesToWrite { have: u32, need: u32 },
    /// Fewer storage nodes serve than an item should have copies.
    TooFewStorageNodes { have: u32, need: u32 },
    /// This many items have no fresh copy on a node that is not lost.
    ItemsUnreadable(u64),
    /// This many items have fewer fresh copies than the policy wants.
    ItemsLackCopies(u64),
    /// This many items may have their only fresh copies on storage nodes that do not serve.
    ItemsSuspect(u64),
    /// An instance has no process, or its agent cannot reach it. `why` quotes the agent.
    InstanceDown { node: NodeName, why: Note },
    /// An instance runs, but is degraded or failing. `why` quotes its agent.
    InstanceUnhealthy {
        node: NodeName,
        health: Health,
        why: Note,
    },
    /// The replica that would take over must first apply this much of the primary's writes.
    SuccessorLags { node: NodeName, lag: Millis },
    /// The loss of the primary's node would cause a longer outage than the policy `outage` names.
    /// `lease` would meet it. None if no lease is both short enough and safe.
    ObjectiveMissed {
        objective: Millis,
        expected: Millis,
        lease: Option<Millis>,
    },
    /// The mode asks for more replicas than the `most` for which the primary's store can wait.
    ModeUnsupported {
        mode: crate::records::Mode,
        most: u32,
    },
    /// A replica is further behind than `limit`, the policy `max_lag`.
    ReplicaLags {
        node: NodeName,
        lag: Lag,
        limit: Millis,
    },
    /// The data of a replica differ from its primary's. `what` quotes its agent.
    DataDiffer {
        node: NodeName,
        primary: NodeName,
        what: Note,
    },
    /// A replica's first comparison with its primary has not ended.
    DataUnknown { node: NodeName },
    /// A replica does not count, because it must not take over.
    NotCounted { node: NodeName, why: PassedOver },
    /// A replica acknowledges writes that no failover could take from it.
    MayStrandWrites { node: NodeName, why: PassedOver },
    /// The primary takes no writes, and only passes its data on.
    InterimPrimary { node: NodeName },
    /// The agent on `node` cannot log in at the instance on `other`.
    InstanceUnreachable {
        node: NodeName,
        other: NodeName,
        why: Note,
    },
    /// The instance on `node` could not be fenced, or would take writes after a restart.
    FenceFails { node: NodeName, why: Note },
    /// Two instances differ in a setting or their clocks, or share an identity.
    InstancesDiffer {
        node: NodeName,
        other: NodeName,
        why: Note,
    },
    /// The primary's agent cannot ask the agent on `node` for pledges.
    PledgesFail {
        primary: NodeName,
        node: NodeName,
        address: Endpoint,
        why: Note,
    },
    /// A replica's agent does not listen for pledges.
    NoPledges { node: NodeName },
    /// A proxy's test requests fail.
    ProxyFails {
        node: NodeName,
        listen: Note,
        why: Note,
    },
    /// No proxy of a service is known to serve, and the agent of this one has been silent so long.
    ProxyUnheard {
        node: NodeName,
        listen: Note,
        silent: Millis,
    },
    /// The agent of a node is heard, but does not report this service's instance.
    NotReported { node: NodeName },
    /// A proxy reaches no server, so it would miss the next change of its routes.
    ProxyCutOff { node: NodeName, listen: Note },
    /// A proxy on `node` cannot connect to a replica that may become primary.
    ProxyMissesReplica {
        node: NodeName,
        replica: NodeName,
        address: Endpoint,
    },
    /// The proxy process of a node still runs an older version than its agent.
    ProxiesOutdated { version: Note },
    /// A node's agent has an error that belongs to no registered instance.
    AgentFails { why: Note },
    /// The servers refuse a node's agent, because it supports a lower feature level than the
    /// cluster uses.
    AgentTooOld { supported: u32, needed: u32 },
    /// A node's agent cannot reach a server that is up.
    NoSession { api: Endpoint, why: Note },
    /// A server's disk fails its test writes, for this reason.
    DiskFails(Note),
    /// The leader has not seen a server store what was committed a while ago.
    NotDurable {
        durable: LogIndex,
        committed: LogIndex,
    },
    /// An agent has replaced data that only its instance had. `tail` says where it saved them.
    DataReplaced { node: NodeName, tail: Note },
    /// The same, as a receipt has recorded it. It lasts until an operator reviews that receipt.
    DataSetAside {
        service: ServiceName,
        node: NodeRef,
        tail: Note,
    },
    /// A change of primary would lose this, and the policy does not accept that. `to` is the only
    /// successor for which that holds, if there is one. `what` quotes an agent.
    WouldLose {
        to: Option<NodeName>,
        kind: Uncarried,
        what: Note,
    },
    /// The change of primary to `epoch` has lost a part of the log that the archive lacks. It lasts
    /// until an operator reviews that receipt.
    ArchiveGap { epoch: Epoch, what: Note },
    /// A server cannot find its data directory, for this reason.
    DirectoryLost(String),
    /// This many more troubles of instances are not listed.
    MoreInstances(u32),
    /// A disk has little space left, in bytes.
    DiskLow { free: u64, total: u64 },
    /// A server's disk has only its reserve left, in bytes.
    DiskFull { free: u64, total: u64 },
    /// Each of a server's latest syncs took at least this long.
    DiskSlow(Millis),
    /// With this many voters, the loss of one would end the quorum.
    TooFewVoters(u32),
    /// The service would survive the loss of any one node, but not that of this zone.
    ZoneStopsService(crate::values::Zone),
    /// So many voters are in this zone that its loss would end the quorum.
    ZoneEndsQuorum(crate::values::Zone),
    /// A server was admitted, but has not joined the group at this address.
    NotJoined(String),
    /// The latest attempt of a hook failed.
    HookFails { hook: HookName, why: Note },
    /// An instance reports this text in its attribute `warning`.
    InstanceWarns { node: NodeName, warning: String },
    /// The node drains, is under maintenance or is being patched, for the operator's reason.
    NotActive { lifecycle: Lifecycle, reason: Note },
    /// An identity, a join token or the CA needs an admin.
    Access(AccessProblem),
    /// No quorum has confirmed the state of the server that answers.
    NoQuorum,
    /// The leader's controller has not contributed to the health.
    Incomplete,
    /// The caller has no right to read the reason of this finding.
    Withheld,
    /// A server does not answer at this address.
    NoAnswer(String),
    /// A server cannot reach the Raft port of this other server, although both are running.
    NoLinkTo(ServerId),
    /// A server's `election_max` differs from the leader's.
    TimersDiffer { own: Millis, leader: Millis },
    /// A server has an entry that lies beyond the leader's log.
    LogDiffers {
        server: ServerId,
        entry: LogIndex,
        leader: ServerId,
        leader_entry: LogIndex,
    },
    /// A server has not applied what was committed a while ago.
    Behind {
        applied: LogIndex,
        committed: LogIndex,
    },
    /// A server is in another term than the leader.
    OtherTerm {
        term: u64,
        leader: ServerId,
        leader_term: u64,
    },
    /// No primary serves, and the leader moves it.
    Moving(Activity),
    /// No primary serves, and the leader does not move it.
    Blocked(Blocker),
    /// The primary serves, but no other instance could take over.
    Unguarded(Blocker),
    /// A node is silent, or two agents report for it.
    Unheard(NodeProblem),
    /// No operator has reviewed this failover. It is the latest one, or may have lost writes.
    FailedOver {
        service: ServiceName,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from: Option<NodeRef>,
        to: NodeRef,
        epoch: Epoch,
        at: Timestamp,
        cause: Cause,
        /// What a program has said about its own failure. Its exit may be only the result of that.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        program_failure: Option<Note>,
        /// Why the old primary's own agent has stopped it, if it has.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stopped_for: Option<StopReason>,
        completeness: Completeness,
    },
    /// The primary before `epoch` has come back with writes that its successor lacks. `tail` quotes
    /// its agent.
    WritesLost {
        service: ServiceName,
        node: NodeRef,
        epoch: Epoch,
        tail: Note,
    },
    /// The catalog is older than the storage nodes' data may be.
    CatalogSuspect(ServiceName),
    /// A server should write backups, and its latest is this old. `why` is its latest error.
    BackupOld { age: Millis, why: String },
    /// Nobody has taken a backup for more than a day. The value is the time of the latest one, if
    /// there was any.
    NoRecentBackup(Option<Timestamp>),
    /// The latest backup is older than the latest rotation of the CA.
    BackupBeforeRotation,
    /// The restored servers have not taken over, and the agents of these nodes have not answered.
    AwaitsAgents { silent: Vec<NodeName> },
    /// A node claims to know of later decisions in this era, but has no leader's signature for
    /// them.
    EraUnproven(Era),
    /// A node follows another lineage, whose servers it does not hear. It needs an era above this
    /// one.
    FollowsOtherRestore(Era),
    /// A node gets its leases from the leader of another lineage, so two clusters are running.
    LedByOtherServers,
    /// A node proves that this log once went further, up to this era.
    RemembersMore(Era),
    /// An operator has said in a recovery that a node's machine is off.
    DeclaredGone,
    /// The agent of such a node is running.
    GoneButRunning,
    /// A server cannot use one of the cluster's tables of `server.toml`.
    SettingOff { table: String, why: Note },
    /// A node has been away for a good part of `away_max`, which is this long.
    AwayLong(Millis),
    /// The leader has pinned a node down, because it was away too long.
    Ineligible(NodeName),
    /// All servers and agents support this feature level, and the cluster does not use it yet.
    NotFinalized(u32),
    /// An operator has paused automation.
    Paused {
        until: Option<Timestamp>,
        reason: Note,
    },
}

impl Problem {
    /// Whether the problem quotes a receipt or an explanation. Only a caller who may read those
    /// gets to see it. A node must see who is silent and what moves, to know whether it may stop.
    #[must_use]
    pub fn needs_inspection(&self) -> bool {
        matches!(
            self,
            Self::Blocked(_)
                | Self::Unguarded(_)
                | Self::FailedOver { .. }
                | Self::WritesLost { .. }
                | Self::DataSetAside { .. }
                | Self::HookFails { .. }
        )
    }

    /// Whether the problem lies between the clients and the instances, which may be healthy.
    #[must_use]
    pub fn is_of_proxy(&self) -> bool {
        matches!(self, Self::ProxyFails { .. } | Self::ProxyUnheard { .. })
    }

    /// The finding that `subject` has this problem.
    #[must_use]
    pub fn of(self, subject: Subject, severity: Severity) -> Finding {
        let what = self;
        Finding {
            severity,
            subject,
            what,
        }
    }
}

/// How far one server's log has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogState {
    /// The server that has this log.
    pub server: ServerId,
    /// The server's Raft term.
    pub term: u64,
    /// The last entry in the log.
    pub last: LogIndex,
    /// The last entry that the server has applied.
    pub applied: LogIndex,
    /// The last entry that the leader knows to be on the server's disk. None if it cannot tell.
    pub durable: Option<LogIndex>,
}

impl LogState {
    /// Compares this log with the leader's. Read `committed` before this log, and `leader` after
    /// it. In another order, a write between the readings makes a healthy log look too short or too
    /// long.
    #[must_use]
    pub fn finding(&self, committed: LogIndex, leader: &Self) -> Option<Finding> {
        let Self {
            server,
            term,
            last: entry,
            applied,
            durable,
        } = *self;
        let (leader_entry, leader_term, leader) = (leader.last, leader.term, leader.server);
        let (what, severity) = if entry > leader_entry {
            (
                Problem::LogDiffers {
                    server,
                    entry,
                    leader,
                    leader_entry,
                },
                Critical,
            )
        } else if applied < committed {
            (Problem::Behind { applied, committed }, Warning)
        } else if term != leader_term {
            (
                Problem::OtherTerm {
                    term,
                    leader,
                    leader_term,
                },
                Warning,
            )
        } else {
            let durable = durable.filter(|durable| *durable < committed)?;
            (Problem::NotDurable { durable, committed }, Warning)
        };
        Some(what.of(Subject::Server(server), severity))
    }
}

/// The disk of a server's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskUsage {
    /// The bytes that the server can still write.
    pub free: u64,
    /// The size of the file system, in bytes.
    pub total: u64,
    /// The shortest of the latest three syncs.
    pub sync: Millis,
}

impl DiskUsage {
    /// An election needs several syncs, and a leader's lease lasts only 130 ms by default.
    const SLOW: Millis = Millis(80);

    /// Whether only the reserve is left: a tenth of the disk, and at most 256 MiB. The server keeps
    /// it for checkpoints, failovers, and the commands that end the trouble.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.free < (self.total / 10).min(256 << 20)
    }

    /// What is wrong with the disk. It is low with less than a fifth free, and less than 2 GiB.
    pub fn findings(&self, server: ServerId) -> impl Iterator<Item = Finding> + use<> {
        let Self { free, total, sync } = *self;
        let space = if self.is_full() {
            Some((Problem::DiskFull { free, total }, Critical))
        } else {
            (free < (total / 5).min(2 << 30)).then_some((Problem::DiskLow { free, total }, Warning))
        };
        let slow = (sync >= Self::SLOW).then_some((Problem::DiskSlow(sync), Warning));
        let all = space.into_iter().chain(slow);
        all.map(move |(what, severity)| what.of(Subject::Server(server), severity))
    }
}

impl From<Unknown> for Problem {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl State {
    /// The warning that there is no recent backup. A new cluster gets as long for its first one as
    /// for each further one.
    #[must_use]
    pub fn backup_finding(&self, now: Timestamp) -> Option<Finding> {
        /// A day, and time for a daily job to be late.
        const AGE_MAX: Millis = Millis(26 * 3_600_000);
        let latest = self.settings().backed_up;
        if latest.is_some() && latest < self.ca_rotated_at(now) {
            return Some(Problem::BackupBeforeRotation.of(Subject::Cluster, Warning));
        }
        let since = latest.or(self.history().values().next().map(|entry| entry.stamp))?;
        // A backup from the future has an unknown age.
        (now.0.abs_diff(since.0) > AGE_MAX.0)
            .then(|| Problem::NoRecentBackup(latest).of(Subject::Cluster, Warning))
    }

    /// When a rotation of the CA last began or finished. A server that is restored from an earlier
    /// backup and the agents would not trust each other.
    ///
    /// Entries from after `now` do not count, because no backup could ever be newer than they are.
    #[must_use]
    pub fn ca_rotated_at(&self, now: Timestamp) -> Option<Timestamp> {
        let rotations = self.history().values().filter(|entry| {
            matches!(
                entry.what,
                HistoryEvent::Changed(Subject::Ca) | HistoryEvent::RotationFinished
            )
        });
        rotations
            .map(|entry| entry.stamp)
            .filter(|stamp| *stamp <= now)
            .max()
    }

    /// The health of an instance. A report from an earlier incarnation of its node does not count.
    #[must_use]
    pub fn health(&self, instance: &Instance) -> Health {
        self.health_of(instance)
    }

    /// The health of an instance that no agent reports now. An old report may still show that it
    /// fails, but never that it serves.
    pub(crate) fn unheard_health(&self, service: &ServiceName, node: NodeId) -> Health {
        let instance = self
            .instance(service, node)
            .filter(|instance| instance.report.role.is_none());
        let fails = instance.is_some_and(|instance| self.health(instance) == Health::Failing);
        if fails {
            Health::Failing
        } else {
            Health::Unknown
        }
    }

    /// Whether the log says that a service's primary has taken its role in the present epoch. That
    /// does not prove that it takes writes.
    #[must_use]
    pub fn has_confirmed_primary(&self, service: &ServiceName) -> bool {
        self.assignment(service).is_some_and(|assignment| {
            let instance = assignment
                .primary
                .and_then(|primary| self.instance(service, primary.node));
            instance.is_some_and(|instance| {
                instance.report.role == Some((InstanceRole::Primary, assignment.epoch))
            })
        })
    }

    /// The pauses, and the nodes that are out of service.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for pause in self.pauses().values() {
            let (until, reason) = (pause.until, pause.reason.clone());
            let subject = Subject::of_scope(self, &pause.scope);
            found.push(match &pause.scope {
                Scope::Service(name) if self.is_catalog_suspect(name) => {
                    Problem::CatalogSuspect(name.clone()).of(subject, Critical)
                }
                Scope::Cluster | Scope::Service(_) | Scope::Node(_) => {
                    Problem::Paused { until, reason }.of(subject, Warning)
                }
            });
        }
        for node in self.nodes().values() {
            let pin = self.pins().get(&node.id);
            if pin.is_some_and(|pin| pin.reason.as_str() == crate::records::Pin::AWAY) {
                found.push(Problem::Ineligible(node.name.clone()).of((&node.name).into(), Warning));
            }
            if node.lifecycle.is_out_of_service() || node.lifecycle.has_patch_lock() {
                let (lifecycle, reason) = (node.lifecycle, node.reason.clone());
                found.push(Finding {
                    severity: Warning,
                    subject: (&node.name).into(),
                    what: Problem::NotActive { lifecycle, reason },
                });
            }
        }
        found
    }

    /// Compares the admitted servers with the group, whose members are given with whether they
    /// vote.
    #[must_use]
    pub fn server_findings(&self, group: &[(ServerId, bool)]) -> Vec<Finding> {
        let admitted = self
            .servers()
            .values()
            .filter(|server| server.status == ServerStatus::Admitted);
        let absent = admitted.filter(|server| group.iter().all(|(id, _)| *id != server.id));
        let absent = absent.map(|server| {
            Problem::NotJoined(server.raft.to_string()).of(Subject::Server(server.id), Warning)
        });
        let voters = count(group.iter().filter(|(_, votes)| *votes));
        // Until agents guard a primary, no failover depends on the quorum.
        let is_needed = || {
            self.assignments
                .keys()
                .any(|service| self.is_kept_by_agents(service))
        };
        let few = (voters < 3 && is_needed())
            .then(|| Problem::TooFewVoters(voters).of(Subject::Servers, Warning));
        let voting = group.iter().filter(|(_, votes)| *votes);
        let zones = crate::health::zones::fatal_for_quorum(
            self,
            &Vec::from_iter(voting.map(|(id, _)| *id)),
        );
        let of_zones = zones
            .into_iter()
            .map(|zone| Problem::ZoneEndsQuorum(zone).of(Subject::Servers, Warning));
        absent.chain(few).chain(of_zones).collect()
    }

    /// What is wrong with identities, invites and CAs at the time `now`.
    #[must_use]
    pub fn access_findings(&self, now: Timestamp) -> Vec<Finding> {
        let mut found = Vec::new();
        for who in self.access.identities.keys() {
            let concern = self
                .identity(who, now)
                .ok()
                .and_then(|identity| access::concern(identity, now));
            found.extend(concern.map(|concern| concern.about(self.subject(who))));
        }
        for invite in self.access.invites.values() {
            if invite.uses > 1 && self.invite(&invite.id, now).is_ok() {
                let (id, uses) = (invite.id.to_string(), invite.uses);
                found.push(AccessProblem::JoinTokenForMany { id, uses }.about(Subject::Cluster));
            }
        }
        if self.access.cas.iter().filter(|ca| ca.trusted).count() > 1 {
            found.push(AccessProblem::RotationUnfinished.about(Subject::Ca));
        }
        found
    }

    /// The latest failover of a service, each one that may have lost writes, and each return with
    /// lost writes, unless an operator has reviewed them.
    pub(crate) fn unreviewed(&self, service: &ServiceName) -> impl Iterator<Item = Finding> {
        let all = || {
            let receipts = self.receipts(service);
            receipts.filter(|receipt| !receipt.account.is_resignation())
        };
        let may_have_lost = |account: &Account| !account.completeness.is_lossless();
        let latest = all()
            .rfind(|receipt| receipt.account.cause.is_failover() || may_have_lost(&receipt.account))
            .map(|receipt| receipt.epoch);
        let moved = all()
            .filter(move |receipt| Some(receipt.epoch) == latest || may_have_lost(&receipt.account))
            .filter(|receipt| !receipt.reviewed)
            .map(|receipt| Problem::FailedOver {
                service: service.clone(),
                from: receipt.from.map(|from| self.named(from.node)),
                to: self.named(receipt.to.node),
                epoch: receipt.epoch,
                at: receipt.stamp,
                cause: receipt.account.cause,
                program_failure: receipt.account.program_failure().cloned(),
                stopped_for: receipt.account.stopped_for(),
                completeness: receipt.account.completeness.clone(),
            });
        let amended = self.receipts(service).filter(|receipt| receipt.amended);
        let lost = amended.flat_map(|receipt| self.set_aside_in(receipt));
        let open = self.receipts(service).filter(|receipt| !receipt.reviewed);
        let gaps = open.flat_map(|receipt| {
            let all = receipt.account.left_behind();
            all.filter(|(kind, _)| kind.breaks_restores())
                .map(|(_, what)| Problem::ArchiveGap {
                    epoch: receipt.epoch,
                    what: what.clone(),
                })
        });
        moved
            .chain(lost)
            .chain(gaps)
            .map(|problem| problem.of(service.into(), Warning))
    }

    /// The data that a receipt says were set aside. Only positions can show that writes were lost.
    fn set_aside_in(&self, receipt: &crate::records::Receipt) -> impl Iterator<Item = Problem> {
        let (service, epoch) = (&receipt.service, receipt.epoch);
        let set_aside = move |node: NodeId, tail: &Note| Problem::DataSetAside {
            service: service.clone(),
            node: self.named(node),
            tail: tail.clone(),
        };
        let returned = receipt.from.zip(receipt.returned.as_ref());
        let returned = returned.filter(|(_, returned)| returned.has_extra_writes());
        let of_old_primary = returned.map(|(from, returned)| {
            if !returned.rejoin.shows_lost_writes() {
                return set_aside(from.node, &returned.tail);
            }
            Problem::WritesLost {
                service: service.clone(),
                node: self.named(from.node),
                epoch,
                tail: returned.tail.clone(),
            }
        });
        let others = receipt.set_aside.iter().flatten();
        let others = others.map(move |(node, returned)| set_aside(*node, &returned.tail));
        of_old_primary.into_iter().chain(others)
    }
}
