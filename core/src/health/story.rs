//! Arranges findings as a tree, so that one fault reads as one story: its cause, and what follows
//! from it.
//!
//! One dead machine makes about six findings, and most of them are true of machines that are
//! healthy. [`tell`] gives each finding the first of these causes that exists:
//!
//! | finding | cause |
//! |---|---|
//! | a silent node, or a server or instance that is down | the planned work or the recovery that keeps its machine away, or that machine's silence |
//! | no quorum | a server that does not answer |
//! | a blocked failover | the pause or the missing replica that blocks it, or else the primary's fault |
//! | no writes, or too little redundancy | the fault of the primary, or else of another instance |
//! | a complaint of an instance or proxy that runs | the same, but only while the service is down |
//!
//! A finding without a cause begins a story. Nothing is dropped, and no severity falls: a story is
//! as severe as its worst finding.

use crate::failover::decision::{Blocker, BlockerKind, NodeProblem, ProofGap};
use crate::health::summary::{Duty, ServiceSummary};
use crate::health::{Finding, Problem, Severity};
use crate::records::{Health, NodeRef, Subject};
use crate::values::{NodeName, ServerId, ServiceName};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A cause and its consequences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Story {
    /// The severity of the worst finding in it.
    pub severity: Severity,
    /// The finding on which an operator should act.
    pub cause: Finding,
    /// The findings that follow from the cause, the worst first.
    pub consequences: Vec<Finding>,
}

/// The stories that these findings tell, the worst first. `machines` has the node on each server's
/// machine, where that is known.
#[must_use]
pub fn tell(
    findings: &[Finding],
    summaries: &[ServiceSummary],
    machines: &BTreeMap<ServerId, NodeName>,
) -> Vec<Story> {
    let mut by_subject = BTreeMap::<&Subject, Vec<Place>>::new();
    for (place, finding) in findings.iter().enumerate() {
        by_subject.entry(&finding.subject).or_default().push(place);
    }
    let summaries = summaries
        .iter()
        .map(|summary| (&summary.service, summary))
        .collect();
    let scene = Scene {
        findings,
        by_subject,
        summaries,
        machines,
    };
    let mut stories = BTreeMap::<Place, Story>::new();
    for (place, finding) in findings.iter().enumerate() {
        let root = scene.root(place);
        let cause = findings.get(root).unwrap_or(finding);
        let story = stories.entry(root).or_insert_with(|| Story {
            severity: cause.severity,
            cause: cause.clone(),
            consequences: Vec::new(),
        });
        if root != place {
            story.severity = story.severity.max(finding.severity);
            story.consequences.push(finding.clone());
        }
    }
    let mut stories = Vec::from_iter(stories.into_values());
    for story in &mut stories {
        // What is wrong now comes before what would go wrong next.
        story.consequences.sort_by_key(|finding| {
            let is_forecast = matches!(finding.what, Problem::Unguarded(_));
            (Reverse(finding.severity), is_forecast)
        });
    }
    stories.sort_by_key(|story| Reverse(story.severity));
    stories
}

impl Problem {
    /// The node on which a service has this problem. None if the problem has no single node.
    #[must_use]
    pub fn node(&self) -> Option<&NodeName> {
        let (Self::InstanceDown { node, .. }
        | Self::InstanceUnhealthy { node, .. }
        | Self::InstanceWarns { node, .. }
        | Self::FenceFails { node, .. }
        | Self::InstanceUnreachable { node, .. }
        | Self::ReplicaLags { node, .. }
        | Self::DataDiffer { node, .. }
        | Self::DataUnknown { node }
        | Self::PledgesFail { node, .. }
        | Self::NotReported { node }
        | Self::ProxyUnheard { node, .. }
        | Self::ProxyFails { node, .. }) = self
        else {
            return None;
        };
        Some(node)
    }

    /// Whether its advice is needed although it is a consequence. It says what else would end the
    /// outage, should the cause be beyond repair.
    #[must_use]
    pub fn has_own_remedy(&self) -> bool {
        matches!(self, Self::NoQuorum)
            || matches!(self, Self::Blocked(blocker) if blocker.kind() != BlockerKind::Watching)
    }
}

/// The index of a finding in the list.
type Place = usize;

/// No chain of causes in the rules below is longer than this.
const DEPTH_MAX: usize = 8;

struct Scene<'a> {
    findings: &'a [Finding],
    by_subject: BTreeMap<&'a Subject, Vec<Place>>,
    summaries: BTreeMap<&'a ServiceName, &'a ServiceSummary>,
    machines: &'a BTreeMap<ServerId, NodeName>,
}

impl Scene<'_> {
    fn root(&self, place: Place) -> Place {
        // A fault may name itself as its cause. The chain then stays there.
        let chain =
            std::iter::successors(Some(place), |place| self.cause(self.findings.get(*place)?));
        chain.take(DEPTH_MAX).last().unwrap_or(place)
    }

    fn find(&self, subject: &Subject, is_it: impl Fn(&Problem) -> bool) -> Option<Place> {
        let mut places = self.by_subject.get(subject)?.iter().copied();
        places.find(|place| {
            self.findings
                .get(*place)
                .is_some_and(|finding| is_it(&finding.what))
        })
    }

    fn cause(&self, finding: &Finding) -> Option<Place> {
        match (&finding.subject, &finding.what) {
            (Subject::Service(service), what) => {
                self.in_service(self.summaries.get(service)?, what)
            }
            (Subject::Node(NodeRef::Name(node)), what) if is_silence(what) => {
                self.planned_work(node)
            }
            (Subject::Node(_), Problem::AwayLong(_)) => self.find(&finding.subject, is_silence),
            (Subject::Server(id), Problem::NoAnswer(_)) => self.absence(self.machines.get(id)?),
            (_, Problem::NoQuorum) => {
                let is_down = |finding: &Finding| matches!(finding.what, Problem::NoAnswer(_));
                self.findings.iter().position(is_down)
            }
            (_, _) => None,
        }
    }

    /// What an operator has done that keeps a node away, which includes a recovery without it. A
    /// drain is not among these, because a drained machine goes on running.
    fn planned_work(&self, node: &NodeName) -> Option<Place> {
        self.find(&node.into(), |what| {
            let is_of_recovery = matches!(
                what,
                Problem::DeclaredGone
                    | Problem::GoneButRunning
                    | Problem::LedByOtherServers
                    | Problem::FollowsOtherRestore(_)
            );
            is_of_recovery || matches!(what, Problem::NotActive { lifecycle, .. } if *lifecycle != crate::records::Lifecycle::Draining)
        })
    }

    /// Why a whole machine may be away.
    fn absence(&self, node: &NodeName) -> Option<Place> {
        self.find(&node.into(), is_silence)
            .or_else(|| self.planned_work(node))
    }

    /// What keeps the instance on a node from working at all.
    fn fault_on(&self, summary: &ServiceSummary, node: &NodeName) -> Option<Place> {
        let mut instances = summary.instances.iter();
        let is_away =
            instances.any(|instance| instance.node == *node && instance.duty > Duty::Ready);
        // An instance that is degraded, but does its part, explains nothing else.
        let is_broken = |what: &Problem| {
            let is_degraded = matches!(what, Problem::InstanceUnhealthy { .. });
            what.node() == Some(node) && (is_dead(what) || (is_away && is_degraded))
        };
        self.find(&node.into(), is_silence)
            .or_else(|| self.find(&(&summary.service).into(), is_broken))
            .or_else(|| self.planned_work(node).filter(|_| is_away))
    }

    /// The fault of the primary, which a summary lists first, or else of another instance.
    fn fault(&self, summary: &ServiceSummary) -> Option<Place> {
        let mut instances = summary.instances.iter();
        instances.find_map(|instance| self.fault_on(summary, &instance.node))
    }

    /// Why a primary takes no writes.
    fn of_outage(&self, summary: &ServiceSummary) -> Option<Place> {
        let subject = Subject::from(&summary.service);
        let own = |is_it: &dyn Fn(&Problem) -> bool| self.find(&subject, is_it);
        let primary = &summary.instances.first()?.node;
        // Once the leader suspects the primary, the complaints of its replicas follow from that.
        if own(&|what| matches!(what, Problem::Blocked(_))).is_some() {
            return self.fault_on(summary, primary);
        }
        let is_its_complaint = |what: &Problem| {
            matches!(what, Problem::InstanceUnhealthy { .. }) && what.node() == Some(primary)
        };
        self.fault(summary)
            .or_else(|| own(&|what| matches!(what, Problem::InstanceUnreachable { .. })))
            .or_else(|| own(&is_its_complaint))
    }

    fn of_blocker(&self, summary: &ServiceSummary, blocker: &Blocker) -> Option<Place> {
        if let Blocker::Paused { scope, .. } = blocker {
            return self.find(scope, |what| matches!(what, Problem::Paused { .. }));
        }
        let mut awaited = awaited(blocker).into_iter();
        awaited
            .find_map(|node| self.fault_on(summary, node))
            .or_else(|| self.fault(summary))
    }

    fn broken_link_of(&self, service: &Subject, node: &NodeName) -> Option<Place> {
        self.find(service, |what| {
            matches!(what, Problem::InstanceUnreachable { .. }) && what.node() == Some(node)
        })
    }

    fn in_service(&self, summary: &ServiceSummary, what: &Problem) -> Option<Place> {
        let subject = Subject::from(&summary.service);
        let own = |is_it: fn(&Problem) -> bool| self.find(&subject, is_it);
        let outage = || own(is_outage);
        let broken_link = || own(|what| matches!(what, Problem::InstanceUnreachable { .. }));
        let broken_link_of = |node| self.broken_link_of(&subject, node);
        let fault_in_outage = || outage().map(|outage| self.of_outage(summary).unwrap_or(outage));
        let trouble = || {
            self.fault(summary)
                .or_else(broken_link)
                .or_else(|| own(is_complaint))
        };
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "any other finding is a cause"
        )]
        match what {
            _ if is_dead(what) => self.planned_work(what.node()?),
            Problem::InstanceUnhealthy { .. } => fault_in_outage(),
            Problem::InstanceWarns { node, .. } | Problem::FenceFails { node, .. } => {
                self.fault_on(summary, node).or_else(fault_in_outage)
            }
            Problem::ReplicaLags { node, .. } => self
                .fault_on(summary, node)
                .or_else(outage)
                .or_else(|| broken_link_of(node)),
            Problem::InstanceUnreachable { node, other, .. } => self
                .fault_on(summary, other)
                .or_else(|| self.fault_on(summary, node)),
            Problem::PledgesFail { node, .. }
            | Problem::ProxyMissesReplica { replica: node, .. } => self.fault_on(summary, node),
            Problem::ProxyUnheard { node, .. } => self.absence(node),
            Problem::ProxyFails { node, .. } => outage()
                .or_else(|| own(|what| matches!(what, Problem::TooFewPeers { .. })))
                .or_else(|| broken_link_of(node))
                .or_else(|| self.planned_work(node)),
            Problem::FailedOver {
                from: Some(NodeRef::Name(from)),
                completeness,
                ..
            } if completeness.is_lossless() => self.fault_on(summary, from),
            Problem::Blocked(blocker) => self.of_blocker(summary, blocker),
            Problem::Moving(_) => {
                outage().or_else(|| self.planned_work(&summary.instances.first()?.node))
            }
            Problem::Unguarded(Blocker::AntiFlap { .. }) => {
                own(|what| matches!(what, Problem::FailedOver { .. }))
            }
            Problem::Unguarded(blocker) if lacks_replicas(blocker) => {
                own(|what| matches!(what, Problem::TooFewReplicas { .. }))
            }
            Problem::TooFewReplicas { .. } => outage().or_else(trouble),
            Problem::NoPrimary => own(|what| matches!(what, Problem::Blocked(_))),
            Problem::WritesFail { .. } | Problem::WritesUnknown { .. } => self.of_outage(summary),
            Problem::TooFewReport { .. }
            | Problem::TooFewPeers { .. }
            | Problem::TooFewStorageNodes { .. }
            | Problem::TooFewStorageNodesToWrite { .. }
            | Problem::ItemsSuspect(_)
            | Problem::ItemsLackCopies(_) => self.fault(summary),
            _ => None,
        }
    }
}

fn is_silence(what: &Problem) -> bool {
    matches!(
        what,
        Problem::Unheard(NodeProblem::Silent { .. } | NodeProblem::NeverHeard { .. })
    )
}

fn is_dead(what: &Problem) -> bool {
    matches!(
        what,
        Problem::InstanceDown { .. }
            | Problem::NotReported { .. }
            | Problem::InstanceUnhealthy {
                health: Health::Failing,
                ..
            }
    )
}

fn is_outage(what: &Problem) -> bool {
    matches!(
        what,
        Problem::WritesFail { .. } | Problem::WritesUnknown { .. }
    )
}

/// Whether an instance runs, but says why it does not do its part.
fn is_complaint(what: &Problem) -> bool {
    matches!(
        what,
        Problem::InstanceUnhealthy { .. }
            | Problem::ReplicaLags { .. }
            | Problem::DataDiffer { .. }
            | Problem::NotCounted { .. }
    )
}

fn lacks_replicas(blocker: &Blocker) -> bool {
    use BlockerKind::{NoCandidate, NotFenced, NotProven};
    matches!(blocker, Blocker::TooFewLeft { .. })
        || matches!(blocker.kind(), NotProven | NoCandidate | NotFenced)
}

/// The nodes whose return would let a blocked failover go on.
fn awaited(blocker: &Blocker) -> Vec<&NodeName> {
    if let Blocker::NotProven {
        gap:
            ProofGap::TooFewHeard { missing, .. }
            | ProofGap::NoneInSyncHeard { missing }
            | ProofGap::NotAllBack { missing },
        ..
    } = blocker
    {
        missing.iter().map(|missing| &missing.node).collect()
    } else if let Blocker::MayHaveMore { awaited, .. }
    | Blocker::NotProven {
        gap: ProofGap::CopyAway { nodes: awaited, .. },
        ..
    } = blocker
    {
        awaited.iter().collect()
    } else {
        Vec::new()
    }
}
