//! The verdict: what is wrong with a cluster, as findings with a severity that monitoring understands.
//!
//! | evidence | judged by |
//! |---|---|
//! | the replicated state | [`State::findings`] |
//! | what the leader hears and intends | [`Controller::finding`](crate::controller::Controller::finding), [`Hearing::findings`](crate::controller::Hearing::findings) |
//! | the logs of the servers | [`LogState::finding`] |
//!
//! The leader puts these together for `Admin.Status`. Every other surface shows that answer.

mod access;

use crate::{
    Cause, Completeness, Epoch, Health, Incarnation, Instance, Lifecycle, LogIndex, Member, NodeId,
    NodeName, NodeRef, Note, Policy, PrimaryPolicy, Role, ServerId, Service, ServiceName, State,
    Subject, Timestamp,
    access::Concern,
    decision::{Activity, Hold, NodeTrouble},
    wording::Unknown,
};
use Severity::{Critical, Warning};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How bad a finding is, in the order of monitoring plug-ins: 0, 1, 2.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing is wrong.
    Ok,
    /// An operator should look at it.
    Warning,
    /// An operator must act.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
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
    /// The primary does not serve.
    PrimaryUnhealthy { node: NodeId, health: Health },
    /// The primary runs, but its agent reports this trouble. Writes may fail.
    PrimaryDegraded { node: NodeRef, why: Note },
    /// The primary's node has joined again since it was assigned.
    PrimaryRestarted { assigned: Member, now: Incarnation },
    /// Fewer replicas are in sync than the policy wants.
    TooFewReplicas { have: u32, need: u32 },
    /// Fewer peers serve than the policy needs.
    TooFewPeers { have: u32, need: u32 },
    /// Fewer holders serve than a write must reach.
    TooFewHoldersToWrite { have: u32, need: u32 },
    /// Fewer holders serve than an item should have copies.
    TooFewHolders { have: u32, need: u32 },
    /// This many items have no fresh copy on a node that is not lost.
    ItemsUnreadable(u64),
    /// This many items have fewer fresh copies than the policy wants.
    ItemsLackCopies(u64),
    /// This many instances are failing.
    InstancesFailing(u32),
    /// An instance reports this text in its attribute `warning`.
    InstanceWarns { node: NodeName, warning: String },
    /// The node drains or is under maintenance, for the operator's reason.
    NotActive { lifecycle: Lifecycle, reason: Note },
    /// An identity, an invite or the authority needs an admin.
    Access(Concern),
    /// No quorum has confirmed the state of the server that answers.
    NoQuorum,
    /// The leader's controller has not contributed to the verdict.
    Incomplete,
    /// The caller has no right to read the reason of this finding.
    Withheld,
    /// A server does not answer at this address.
    NoAnswer(String),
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
    Held(Hold),
    /// The primary serves, but no other instance could take over.
    Unguarded(Hold),
    /// A node is silent, or two agents report for it.
    Unheard(NodeTrouble),
    /// No operator has acknowledged the latest failover.
    FailedOver {
        service: ServiceName,
        to: NodeRef,
        epoch: Epoch,
        at: Timestamp,
        cause: Cause,
        completeness: Completeness,
    },
    /// An operator has paused automation.
    Paused {
        until: Option<Timestamp>,
        reason: Note,
    },
}

impl Problem {
    /// Whether the problem quotes a receipt or an explanation. Only a caller who may read those gets to see it.
    #[must_use]
    pub fn needs_inspection(&self) -> bool {
        matches!(
            self,
            Self::Moving(_)
                | Self::Held(_)
                | Self::Unguarded(_)
                | Self::Unheard(_)
                | Self::FailedOver { .. }
        )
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
}

impl LogState {
    /// Compares this log with the leader's. Read `committed` before this log, and `leader` after it. In another order,
    /// a write between the readings makes a healthy log look too short or too long.
    #[must_use]
    pub fn finding(&self, committed: LogIndex, leader: &Self) -> Option<Finding> {
        let Self {
            server,
            term,
            last: entry,
            applied,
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
            return None;
        };
        Some(what.of(Subject::Server(server), severity))
    }
}

impl From<Unknown> for Problem {
    fn from(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}

impl State {
    /// The health of an instance. A report from an earlier incarnation of its node does not count.
    #[must_use]
    pub fn health(&self, instance: &Instance) -> Health {
        match self.nodes().get(&instance.node) {
            Some(node) if node.incarnation == instance.reported_in => instance.report.health,
            Some(_) | None => Health::Unknown,
        }
    }

    /// Whether a service's primary serves. Where agents manage the service, the primary must also have
    /// confirmed its role in the present epoch.
    #[must_use]
    pub fn has_serving_primary(&self, service: &ServiceName) -> bool {
        self.assignment(service).is_some_and(|assignment| {
            let primary = assignment.primary;
            let instance = primary.and_then(|it| self.instance(service, it.node));
            instance.is_some_and(|it| {
                let confirmed = it.report.role == Some((Role::Primary, assignment.epoch));
                self.health(it).serves() && (confirmed || !self.is_kept_by_agents(service))
            })
        })
    }

    /// Everything that is wrong with the services and nodes, most severe first.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for service in self.services().values() {
            let mut note = |severity, what| {
                found.push(Finding {
                    severity,
                    subject: (&service.name).into(),
                    what,
                });
            };
            self.assess(service, &mut note);
            self.warnings(service, &mut note);
            self.unacknowledged(&service.name, &mut note);
        }
        for pause in self.pauses().values() {
            let (until, reason) = (pause.until, pause.reason.clone());
            let subject = Subject::of_scope(self, &pause.scope);
            found.push(Problem::Paused { until, reason }.of(subject, Warning));
        }
        for node in self.nodes().values() {
            if matches!(node.lifecycle, Lifecycle::Draining | Lifecycle::Maintenance) {
                let (lifecycle, reason) = (node.lifecycle, node.reason.clone());
                found.push(Finding {
                    severity: Warning,
                    subject: (&node.name).into(),
                    what: Problem::NotActive { lifecycle, reason },
                });
            }
        }
        found.sort_by(|a, b| b.severity.cmp(&a.severity).then(a.subject.cmp(&b.subject)));
        found
    }

    /// What is wrong with identities, invites and authorities at the time `now`.
    #[must_use]
    pub fn access_findings(&self, now: Timestamp) -> Vec<Finding> {
        let mut found = Vec::new();
        for who in self.access.identities.keys() {
            let concern = self
                .identity(who, now)
                .ok()
                .and_then(|it| access::concern(it, now));
            found.extend(concern.map(|it| it.about(self.subject(who))));
        }
        for invite in self.access.invites.values() {
            if invite.uses > 1 && self.invite(&invite.id, now).is_ok() {
                let (id, uses) = (invite.id.to_string(), invite.uses);
                found.push(Concern::InviteForMany { id, uses }.about(Subject::Cluster));
            }
        }
        if self
            .access
            .authorities
            .iter()
            .filter(|it| it.trusted)
            .count()
            > 1
        {
            found.push(Concern::RotationUnfinished.about(Subject::Authority));
        }
        found
    }

    fn assess(&self, service: &Service, note: &mut impl FnMut(Severity, Problem)) {
        let healths = || self.instances(&service.name).map(|it| self.health(it));
        let failing = count(healths().filter(|health| *health == Health::Failing));
        if failing > 0 {
            note(Warning, Problem::InstancesFailing(failing));
        }
        if let Some(items) = self.ledger(&service.name).map(|it| it.summary()) {
            match (items.by_usable.get(&0), items.under_replicated) {
                (Some(unreadable @ 1..), _) => {
                    note(Critical, Problem::ItemsUnreadable(*unreadable))
                }
                (_, lacking @ 1..) => note(Warning, Problem::ItemsLackCopies(lacking)),
                (_, 0) => {}
            }
        }
        let have = count(healths().filter(|health| health.serves()));
        match &service.policy {
            Policy::Primary(policy) => self.assess_primary(&service.name, policy, note),
            Policy::Peers(policy) if have < policy.healthy_min => {
                let need = policy.healthy_min;
                note(Critical, Problem::TooFewPeers { have, need });
            }
            Policy::Copies(policy) if have < policy.write_min => {
                let need = policy.write_min;
                note(Critical, Problem::TooFewHoldersToWrite { have, need });
            }
            Policy::Copies(policy) if have < policy.copies => {
                let need = policy.copies;
                note(Warning, Problem::TooFewHolders { have, need });
            }
            Policy::Peers(_) | Policy::Copies(_) => {}
        }
    }

    /// Adds the warnings that instances report in their attribute `warning`.
    fn warnings(&self, service: &Service, note: &mut impl FnMut(Severity, Problem)) {
        for instance in self.instances(&service.name) {
            let node = self.nodes().get(&instance.node);
            // A warning from an earlier incarnation of the node does not count.
            let node = node.filter(|node| node.incarnation == instance.reported_in);
            let warning = instance.report.attributes.get("warning");
            if let Some((node, warning)) = node.zip(warning) {
                let (node, warning) = (node.name.clone(), warning.to_owned());
                note(Warning, Problem::InstanceWarns { node, warning });
            }
        }
    }

    /// Adds the latest failover of a service, unless an operator has acknowledged it.
    fn unacknowledged(&self, service: &ServiceName, note: &mut impl FnMut(Severity, Problem)) {
        let latest = self
            .receipts(service)
            .rfind(|it| it.account.cause.is_failover());
        if let Some(receipt) = latest.filter(|it| !it.acknowledged) {
            let what = Problem::FailedOver {
                service: service.clone(),
                to: self.named(receipt.to.node),
                epoch: receipt.epoch,
                at: receipt.stamp,
                cause: receipt.account.cause,
                completeness: receipt.account.completeness.clone(),
            };
            note(Warning, what);
        }
    }

    fn assess_primary(
        &self,
        name: &ServiceName,
        policy: &PrimaryPolicy,
        note: &mut impl FnMut(Severity, Problem),
    ) {
        let assignment = self.assignment(name);
        let Some((assignment, assigned)) = assignment.and_then(|it| Some((it, it.primary?))) else {
            return note(Critical, Problem::NoPrimary);
        };
        let node = assigned.node;
        let instance = self.instance(name, node);
        let health = instance.map_or(Health::Unknown, |instance| self.health(instance));
        if !health.serves() {
            note(Critical, Problem::PrimaryUnhealthy { node, health });
        }
        if let Some(instance) = instance.filter(|_| health == Health::Degraded) {
            let (node, why) = (self.named(node), instance.report.note.clone());
            note(Warning, Problem::PrimaryDegraded { node, why });
        }
        let now = self.nodes().get(&node).map(|node| node.incarnation);
        if let Some(now) = now.filter(|now| *now != assigned.incarnation) {
            note(Warning, Problem::PrimaryRestarted { assigned, now });
        }
        let have = count(assignment.in_sync.iter().filter(|it| **it != node));
        let need = policy.replicas;
        if have < need {
            note(Warning, Problem::TooFewReplicas { have, need });
        }
    }
}

fn count(all: impl Iterator) -> u32 {
    u32::try_from(all.count()).unwrap_or(u32::MAX)
}
