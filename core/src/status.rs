//! Status: what is wrong with a state, as findings with a severity that monitoring understands.

mod access;

use crate::{
    Health, Incarnation, Instance, Lifecycle, Member, NodeId, NodeName, Note, Policy,
    PrimaryPolicy, Role, Service, ServiceName, State, Subject, access::Concern, wording::Unknown,
};
use Severity::{Critical, Warning};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How bad a finding is, in the order of monitoring plug-ins: 0, 1, 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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

/// What is wrong with a service or a node.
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
    /// This many instances are failing.
    InstancesFailing(u32),
    /// An instance reports this text in its attribute `warning`.
    InstanceWarns { node: NodeName, warning: String },
    /// The node drains or is under maintenance, for the operator's reason.
    NotActive { lifecycle: Lifecycle, reason: Note },
    /// An identity, an invite or the authority needs an admin.
    Access(Concern),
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

    fn assess(&self, service: &Service, note: &mut impl FnMut(Severity, Problem)) {
        let healths = || self.instances(&service.name).map(|it| self.health(it));
        let failing = count(healths().filter(|health| *health == Health::Failing));
        if failing > 0 {
            note(Warning, Problem::InstancesFailing(failing));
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
