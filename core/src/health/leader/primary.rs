//! The health of a service with a primary: whether it takes writes, and what might stop it from
//! surviving the next fault.

use crate::failover::Writes;
use crate::failover::controller::service::observed::Observed;
use crate::failover::controller::service::{
    ServiceState, Stage, View, left_behind, replicas, restraint, roll_call, serving, start,
};
use crate::failover::decision::{Activity, Replica, ReplicaState, SwitchoverStep};
use crate::health::adoption::AdoptionProgress;
use crate::health::leader::instances::{bounded, fatal_zones};
use crate::health::leader::outage::missed_objective;
use crate::health::leader::{paths, proxies};
use crate::health::{Finding, Problem, Severity};
use crate::records::{Cause, OptOut};
use crate::values::count;
use crate::values::{Millis, NodeId};
use std::collections::BTreeSet;

/// A successor that applies writes this late is a finding.
const LAG_MAX: Millis = Millis(3_000);

/// A proxy fails during each outage of its primary. It has reported its recovery after this time.
const PROXIES_RECOVER_WITHIN: Millis = Millis(3_000);

/// The evaluated state of one service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceHealth {
    /// What is wrong.
    pub findings: Vec<Finding>,
    /// The state of each replica. Empty if the service's kind has no primary.
    pub replicas: Vec<Replica>,
}

impl ServiceState {
    /// The evaluated state of the service.
    pub fn health(&self, view: &View<'_>) -> ServiceHealth {
        let mut found = self.of_primary(view);
        let since = self.observed.confirmed_since;
        // Without its agent the primary may serve, while its proxies wait for a voucher.
        let may_serve = found
            .iter()
            .any(|finding| matches!(finding.what, Problem::WritesUnknown { .. }));
        let has_settled =
            since.is_some_and(|since| view.now.since(since) >= PROXIES_RECOVER_WITHIN);
        // The errors of a proxy may be those of its primary. The silence of its machine is not.
        let is_own_fault = |finding: &Finding| {
            may_serve || has_settled || matches!(finding.what, Problem::ProxyUnheard { .. })
        };
        let of_proxies = proxies::findings(view.ctx, view.cluster, view.name);
        found.extend(of_proxies.into_iter().filter(is_own_fault));
        let lagging = view
            .others()
            .filter_map(|node| lag_problem(view, &self.observed, node));
        let problems = differences(view)
            .chain(uncompared(view))
            .chain(lagging)
            .chain(paths::problems(view));
        let problems = bounded(problems.chain(losses(view)));
        found.extend(problems.map(|problem| problem.of(view.name.into(), Severity::Warning)));
        ServiceHealth {
            findings: found,
            replicas: replicas::all(view, &self.observed),
        }
    }

    /// Says whether the primary takes writes, what the leader does if not, and whether it would be
    /// replaced.
    fn of_primary(&self, view: &View<'_>) -> Vec<Finding> {
        let of = |what: Problem, severity| what.of(view.name.into(), severity);
        let doing = |severity| match self.decision(view) {
            Ok(doing) => Some(of(Problem::Moving(doing), severity)),
            Err(blocker) => (!blocker.is_steady()).then(|| of(Problem::Blocked(blocker), severity)),
        };
        if roll_call::is_due(view) {
            return vec![of(
                Problem::Blocked(roll_call::blocker(view)),
                Severity::Unknown,
            )];
        }
        let Some(primary) = view.primary_node() else {
            let heard = |node| view.facts(node).filter(|_| !view.is_leaving(node));
            // Agents that know of a later log may know of a primary too.
            if let Some(adoption) = AdoptionProgress::of(view.ctx.state, view.name, heard)
                && restraint::log_is_current(view).is_ok()
            {
                return vec![of(Problem::NotStarted(adoption), Severity::Warning)];
            }
            let none = of(Problem::NoPrimary, Severity::Critical);
            return [none]
                .into_iter()
                .chain(doing(Severity::Critical))
                .collect();
        };
        let (node, (writes, why)) = (view.ctx.name_of(primary), serving::writes(view, primary));
        let is_watched = view.primary().is_some() || view.ctx.state.is_kept_by_agents(view.name);
        let (what, severity) = match writes {
            Writes::Confirmed => {
                let problems = self.coming_change(view).into_iter();
                let problems = problems.chain(self.weaknesses(view));
                return problems
                    .map(|problem| of(problem, Severity::Warning))
                    .collect();
            }
            // Nothing checks a program that is stopping, and it may take an hour.
            _ if self.is_winding_down() => return Vec::from_iter(doing(Severity::Unknown)),
            _ if self.is_handing_over(view) => return Vec::from_iter(doing(Severity::Warning)),
            _ if replicas::has_interim_primary(view) => {
                (Problem::InterimPrimary { node }, Severity::Critical)
            }
            Writes::Failing => (Problem::WritesFail { node, why }, Severity::Critical),
            // A program without a check stays unknown, and may lack a standby all the same.
            Writes::Unknown
                if view.policy.stateless && view.is_confirmed() && !self.is_changing() =>
            {
                let mut found = vec![of(Problem::ServingUnknown { node, why }, Severity::Unknown)];
                let problems = self.coming_change(view).into_iter();
                let problems = problems.chain(self.weaknesses(view));
                found.extend(problems.map(|problem| of(problem, Severity::Warning)));
                return found;
            }
            Writes::Unknown if is_watched => {
                (Problem::WritesUnknown { node, why }, Severity::Unknown)
            }
            Writes::Unknown => (Problem::Unwatched { node }, Severity::Unknown),
        };
        let mut found = vec![of(what, severity)];
        if is_watched {
            found.extend(doing(severity));
            found.extend(
                too_few_replicas(view, &self.observed)
                    .chain(readers(view))
                    .map(|problem| of(problem, Severity::Warning)),
            );
        }
        found
    }

    /// The change of primary that will soon hold the writes back. Without this finding, `may-stop`
    /// would let the successor go.
    fn coming_change(&self, view: &View<'_>) -> Option<Problem> {
        let due = Activity::SwitchoverDue {
            cause: Cause::Drain,
        };
        let activity = self.activity(view);
        let activity = activity.or_else(|| self.is_hand_over_due(view).then_some(due));
        activity.map(Problem::Moving)
    }

    fn is_hand_over_due(&self, view: &View<'_>) -> bool {
        // An agent stops within seconds, even if no successor is fit yet.
        if view
            .primary_node()
            .is_some_and(|node| view.is_leaving(node))
        {
            return view.others().next().is_some();
        }
        start::can_hand_over(view) && !self.would_pause_in_vain(view)
    }

    fn is_winding_down(&self) -> bool {
        matches!(&self.stage, Stage::Switchover(switchover) if switchover.step() == SwitchoverStep::WindDown)
    }

    /// Whether a planned switchover holds the writes back. Once its budget is spent, that is an
    /// outage like any other.
    fn is_handing_over(&self, view: &View<'_>) -> bool {
        let Stage::Switchover(switchover) = &self.stage else {
            return false;
        };
        switchover.change.cause != Cause::Stuck && switchover.is_planned_pause(view.now)
    }

    /// Why a service that takes writes might not survive the next fault.
    fn weaknesses(&self, view: &View<'_>) -> impl Iterator<Item = Problem> {
        let unguarded = self.unguarded(view).map(Problem::Unguarded);
        let lags = self.successor(view).ok().and_then(|to| {
            let (node, lag) = (view.ctx.name_of(to), self.apply_lag(view, to));
            (lag >= LAG_MAX).then_some(Problem::SuccessorLags { node, lag })
        });
        let mut problems = Vec::from_iter(unguarded.into_iter().chain(lags));
        problems.extend(too_few_replicas(view, &self.observed));
        if !problems.is_empty() {
            problems.extend(readers(view));
        } else if view.policy.replicas > 0 {
            let is_fatal = |lost: &BTreeSet<NodeId>| {
                let decision = self.decision_without(view, lost);
                decision.is_some_and(|decision| decision.is_err())
            };
            problems.extend(fatal_zones(view.ctx, view.name, is_fatal));
        }
        problems.extend(stranding(view).chain(missed_objective(view)));
        let (mode, most) = (view.policy.mode, view.attainable_acks());
        if most < view.policy.wanted_acks() {
            problems.push(Problem::ModeUnsupported { mode, most });
        }
        problems.into_iter()
    }
}

fn too_few_replicas(view: &View<'_>, observed: &Observed) -> impl Iterator<Item = Problem> {
    let all = replicas::all(view, observed);
    let have = count(
        all.iter()
            .filter(|replica| replica.state == ReplicaState::InSync),
    );
    let need = view.policy.replicas;
    (have < need)
        .then_some(Problem::TooFewReplicas { have, need })
        .into_iter()
}

/// Says why replicas that look healthy do not count. That is a problem only while the service lacks
/// replicas.
fn readers(view: &View<'_>) -> impl Iterator<Item = Problem> {
    let readers = view
        .others()
        .filter(|node| replicas::is_reader(view, *node));
    readers.filter_map(|reader| {
        let (node, why) = (view.ctx.name_of(reader), replicas::opt_out(view, reader)?);
        Some(Problem::NotCounted { node, why })
    })
}

/// The members whose acknowledgements no failover can use, because their driver can do nothing
/// about them.
fn stranding(view: &View<'_>) -> impl Iterator<Item = Problem> {
    let strands = |node: &NodeId| {
        serving::acks_needed(view) > 0
            && view.is_linked(*node)
            && replicas::ack_control(view, *node).is_none()
    };
    view.assignment
        .acknowledgers()
        .filter(strands)
        .filter_map(|member| {
            let (node, why) = (view.ctx.name_of(member), replicas::opt_out(view, member)?);
            Some(Problem::MayStrandWrites { node, why })
        })
}

/// The problem of a running replica whose data are older than its operator has meant them to be.
fn lag_problem(view: &View<'_>, observed: &Observed, node: NodeId) -> Option<Problem> {
    let status = view.status(node).filter(|status| status.has_process())?;
    let (lag, limit) = (observed.lags.of(view, node), view.policy.max_lag());
    let is_late = lag.received >= Some(limit)
        || match status.report.facts.opt_out {
            Some(OptOut::Delayed(by)) => lag.applied >= Some(limit.plus(by)),
            Some(OptOut::PriorityZero) | None => observed.lags.is_over_limit(view, node),
        };
    is_late.then(|| Problem::ReplicaLags {
        node: view.ctx.name_of(node),
        lag,
        limit,
    })
}

fn differences(view: &View<'_>) -> impl Iterator<Item = Problem> {
    view.others().filter_map(|node| {
        Some(Problem::DataDiffer {
            what: replicas::difference(view, node)?.clone(),
            node: view.ctx.name_of(node),
            primary: view.ctx.name_of(view.primary_node()?),
        })
    })
}

fn uncompared(view: &View<'_>) -> impl Iterator<Item = Problem> {
    let is_unknown = |node: &NodeId| {
        let sameness = view.facts(*node).and_then(|facts| facts.sameness.as_ref());
        sameness.is_some_and(|found| found.is_unknown && found.differs.is_none())
    };
    let names = view.others().filter(is_unknown);
    names.map(|node| Problem::DataUnknown {
        node: view.ctx.name_of(node),
    })
}

/// What a change of primary would lose without the policy's consent. A service that has not started
/// shows it too, so that `tenure adopt` names it.
fn losses(view: &View<'_>) -> impl Iterator<Item = Problem> {
    view.nodes().flat_map(move |node| {
        let is_successor = view.primary_node().is_some_and(|primary| primary != node);
        let list = match view.primary_node() {
            Some(_) if is_successor && replicas::is_reader(view, node) => None,
            Some(_) => Some(left_behind::of_instance(view, node)),
            None => view.facts(node).and_then(|facts| facts.left_behind.clone()),
        };
        let unaccepted = list
            .into_iter()
            .flatten()
            .filter(move |(kind, _)| !view.policy.discards(*kind));
        unaccepted.map(move |(kind, what)| Problem::WouldLose {
            to: is_successor.then(|| view.ctx.name_of(node)),
            kind,
            what,
        })
    })
}
