//! What is wrong with the nodes and their agents.

use crate::failover::FaultKind;
use crate::failover::controller::Context;
use crate::failover::controller::cluster::old_agents::OldAgents;
use crate::failover::controller::cluster::witnesses::{Witness, Witnesses};
use crate::failover::controller::cluster::{AgentEvidence, Cluster, Hearing};
use crate::failover::decision::NodeProblem;
use crate::health::Severity::{self, Warning};
use crate::health::leader::instances::NAMED_MAX;
use crate::health::{Finding, Problem};
use crate::records::Subject;
use crate::recovery::LeaderContact;
use crate::state::State;
use crate::values::{Millis, Moment, NodeId};

/// The most witnesses, and the most silent nodes, that the status names.
const WITNESSES_MAX: usize = 16;

impl Hearing {
    /// What is wrong with the node.
    #[must_use]
    pub fn problems(&self) -> Vec<NodeProblem> {
        let silent = self.silent;
        let lost = match (self.lost, self.known) {
            (true, true) => Some(NodeProblem::Silent { silent }),
            (true, false) => Some(NodeProblem::NeverHeard { silent }),
            (false, _) => None,
        };
        let doubled = self.doubled.map(|ago| NodeProblem::SecondAgent { ago });
        let unknown = self.has_lost_service.then_some(NodeProblem::LostService);
        lost.into_iter().chain(doubled).chain(unknown).collect()
    }

    /// The node's troubles as findings. A silent node counts even if enough other nodes are left.
    pub fn findings(&self, state: &State) -> impl Iterator<Item = Finding> {
        let subject = || Subject::Node(state.named(self.node));
        let most = state.automation().away_max;
        let is_long = self.lost && most > Millis(0) && self.silent.0 >= most.0 / 4;
        let away = (is_long && !state.pins().contains_key(&self.node))
            .then(|| Problem::AwayLong(most).of(subject(), Severity::Warning));
        let problems = self.problems().into_iter();
        let found = problems.map(move |problem| {
            let severity = if problem == NodeProblem::LostService {
                Severity::Unknown
            } else {
                Severity::Warning
            };
            Problem::Unheard(problem).of(subject(), severity)
        });
        found.chain(away)
    }
}

impl OldAgents {
    pub fn findings(&self, ctx: Context<'_>) -> impl Iterator<Item = Finding> {
        self.0.iter().map(move |(node, refused)| {
            let problem = Problem::AgentTooOld {
                supported: refused.supported,
                needed: ctx.state.settings().feature_level,
            };
            problem.of(Subject::Node(ctx.state.named(*node)), Severity::Warning)
        })
    }
}

impl Witnesses {
    /// What the recovery needs from an operator.
    ///
    /// A deposed leader hears of later terms too. So an agent shows that the log was set back only
    /// if a quorum has confirmed this leader since, at `confirmed`.
    pub fn findings(&self, ctx: Context<'_>, confirmed: Moment) -> Vec<Finding> {
        let about = |node: NodeId| Subject::Node(ctx.state.named(node));
        let finding = |(node, witness): (&NodeId, &Witness)| {
            let (problem, severity) = match witness.evidence {
                AgentEvidence::OtherLeader => (Problem::LedByOtherServers, Severity::Critical),
                AgentEvidence::OtherLineage(era) => {
                    (Problem::FollowsOtherRestore(era), Severity::Warning)
                }
                AgentEvidence::SetBack(era)
                    if witness.since < confirmed && witness.contact == LeaderContact::Lost =>
                {
                    (Problem::RemembersMore(era), Severity::Critical)
                }
                AgentEvidence::SetBack(_) => return None,
                AgentEvidence::Unproven(era) => (Problem::EraUnproven(era), Severity::Warning),
                AgentEvidence::Returned => (Problem::GoneButRunning, Severity::Warning),
            };
            Some(problem.of(about(*node), severity))
        };
        let mut found = Vec::from_iter(self.all.iter().filter_map(finding).take(WITNESSES_MAX));
        let nodes = || ctx.state.nodes().keys().copied();
        let gone = nodes().filter(|node| {
            ctx.state.is_declared_gone(*node)
                && ctx.state.believes(*node)
                && self.of(*node).is_none()
        });
        found.extend(gone.map(|node| Problem::DeclaredGone.of(about(node), Severity::Warning)));
        if ctx.state.awaits_agents() {
            let silent = nodes().filter(|node| {
                ctx.state.expects_agent(*node)
                    && !ctx.state.is_declared_gone(*node)
                    && !self.census.has_heard(*node)
            });
            let silent = Vec::from_iter(silent.map(|node| ctx.name_of(node)).take(WITNESSES_MAX));
            found.push(Problem::AwaitsAgents { silent }.of(Subject::Servers, Severity::Unknown));
        }
        found
    }
}

/// The faults of agents that belong to no service, and their outdated proxies. A server that is
/// down has a finding of its own.
pub(super) fn of_agents(ctx: Context<'_>, cluster: &Cluster, answering: &[String]) -> Vec<Finding> {
    let (mut own, mut of_sessions, mut outdated) = (Vec::new(), Vec::new(), Vec::new());
    for known in cluster.members.iter().filter(|known| known.is_heard(ctx)) {
        let finding = |problem: Problem| {
            problem.of(Subject::Node(ctx.state.named(known.member.node)), Warning)
        };
        let mut proxies = known.beat.self_tests.proxies.iter();
        let old = proxies.find_map(|proxy| proxy.version.clone().filter(|_| proxy.is_outdated));
        outdated.extend(old.map(|version| finding(Problem::ProxiesOutdated { version })));
        for fault in &known.beat.self_tests.faults {
            let why = fault.why.clone();
            if fault.kind == FaultKind::Agent {
                own.push(finding(Problem::AgentFails { why }));
            } else if let FaultKind::Server(api) = &fault.kind
                && answering.iter().any(|address| address == api.as_str())
            {
                let api = api.clone();
                of_sessions.push(finding(Problem::NoSession { api, why }));
            }
        }
    }
    [own, of_sessions, outdated]
        .into_iter()
        .flat_map(|findings| findings.into_iter().take(NAMED_MAX))
        .collect()
}
