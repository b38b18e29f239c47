//! Answers `explain` and `what-if` with the same functions that make real decisions. Nothing here
//! changes any state.

use super::assessment::{self, Assessment};
use super::choice::choose_automatically;
use super::failover::Failover;
use super::observed::Observed;
use super::{
    RETRY_AFTER, ServiceState, Stage, View, candidates, failed, paths, replicas, restraint,
    roll_call, serving, start,
};
use crate::adoption::AdoptionProgress;
use crate::controller::summary::Succession;
use crate::controller::{Explanation, Forecast, ServiceForecast, ServiceHealth, findings};
use crate::decision::{
    Activity, Blocker, BlockerKind, Fact, PassedOver, Pledge, ProofGap, ReplicaState,
    SwitchoverStep, Unusable,
};
use crate::{Cause, Finding, Health, Presence, Problem, Severity, Writes, counting::count};
use crate::{InstanceStatus, Millis, NodeId, Position, Unfit};
use std::collections::BTreeSet;

/// Time for a commit and a promotion, at best and at worst. A forecast adds it to the outage.
const COMMIT: (Millis, Millis) = (Millis(2), Millis(50));

/// The part of an outage objective that is reserved for the survey, the commit and the promotion.
const TAKEOVER: Millis = Millis(50);

/// A successor that applies writes this late is a finding.
const LAG_MAX: Millis = Millis(3_000);
/// A proxy fails during each outage of its primary. It has reported its recovery after this time.
const PROXIES_RECOVER_WITHIN: Millis = Millis(3_000);

impl ServiceState {
    /// The evaluated state of the service.
    pub fn health(&self, view: &View<'_>) -> ServiceHealth {
        let mut found = self.of_primary(view);
        let since = self.observed.confirmed_since;
        // Without its agent the primary may serve, while its proxies wait for a voucher.
        let may_serve = found
            .iter()
            .any(|finding| matches!(finding.what, Problem::WritesUnknown { .. }));
        if may_serve || since.is_some_and(|since| view.now.since(since) >= PROXIES_RECOVER_WITHIN) {
            found.extend(findings::of_proxies(view.ctx, view.cluster, view.name));
        }
        let lagging = view
            .others()
            .filter_map(|node| replicas::lag_problem(view, &self.observed, node));
        let problems = findings::bounded(lagging.chain(paths::problems(view)));
        found.extend(problems.map(|problem| problem.of(view.name.into(), Severity::Warning)));
        ServiceHealth {
            findings: found,
            replicas: replicas::all(view, &self.observed),
        }
    }

    pub(in crate::controller) fn succession(&self, view: &View<'_>) -> Succession {
        let needs_each_pledge = view
            .primary_node()
            .is_some_and(|primary| view.may_depend_on_pledges(primary));
        let is_safe = !needs_each_pledge && paths::do_fences_work(view);
        Succession {
            is_confirmed: view.is_confirmed(),
            successor: self.successor(view).ok().filter(|_| is_safe),
        }
    }

    pub fn explain(&self, view: &View<'_>) -> Explanation {
        Explanation {
            decision: self.decision(view),
            facts: facts(view, &self.observed),
        }
    }

    /// What the leader does, or why it does nothing. It retries a blocked failover twice a second,
    /// and each try may last for seconds. The blocker stands until a try has found a successor.
    fn decision(&self, view: &View<'_>) -> Result<Activity, Blocker> {
        use BlockerKind::{NoCandidate, NotFenced, NotProven, Storm};
        if let (Stage::Failover(failover), Some((blocker, _))) = (&self.stage, &self.blocked)
            && !failover.change.is_proposed()
            && failover.change.request.is_none()
            && matches!(blocker.kind(), NotProven | NotFenced | NoCandidate | Storm)
        {
            return Err(blocker.clone());
        }
        self.activity(view).map_or_else(|| self.intent(view), Ok)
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
            problems.extend(findings::fatal_zones(view.ctx, view.name, is_fatal));
        }
        problems.extend(stranding(view).chain(missed_objective(view)));
        let (mode, most) = (view.policy.mode, view.attainable_acks());
        if most < view.policy.wanted_acks() {
            problems.push(Problem::ModeUnsupported { mode, most });
        }
        problems.into_iter()
    }

    /// How long a replica needs to apply what it has received. It takes no writes before that.
    fn apply_lag(&self, view: &View<'_>, node: NodeId) -> Millis {
        let applied = self.observed.lags.of(view, node).applied;
        applied
            .or_else(|| view.facts(node)?.apply_lag)
            .unwrap_or_default()
    }

    /// The blocker that the loss of the primary would end in. A policy without replicas asks for no
    /// failover.
    fn unguarded(&self, view: &View<'_>) -> Option<Blocker> {
        match view.policy.replicas {
            0 => restraint::log_is_current(view).err(),
            _ => self.successor(view).err(),
        }
    }

    /// The change of primary that is under way.
    pub(super) fn activity(&self, view: &View<'_>) -> Option<Activity> {
        match &self.stage {
            Stage::Steady | Stage::RollCall(_) => None,
            Stage::Failover(failover) => Some(failover_activity(view, failover)),
            Stage::Switchover(switchover) => Some(Activity::Switchover {
                cause: switchover.change.cause,
                to: view.ctx.name_of(switchover.to.node),
                step: switchover.step(),
            }),
        }
    }

    /// What a steady service is about to do, or why it does nothing.
    fn intent(&self, view: &View<'_>) -> Result<Activity, Blocker> {
        if roll_call::is_due(view) {
            return Err(roll_call::blocker(view));
        }
        let Some(primary) = view.primary_node() else {
            if view.policy.stateless {
                start::first_of_stateless(view, &self.observed)?;
                return Ok(Activity::FailoverDue {
                    cause: Cause::First,
                });
            }
            restraint::log_is_current(view)?;
            let service = view.name.clone();
            return Err(Blocker::NoPrimary { service });
        };
        let blocked = self.blocked.as_ref().map(|(blocker, _)| blocker.clone());
        match assessment::judge(view, &self.observed, self.cut_off) {
            Assessment::Failed(failed::Failed { cause, .. }) => {
                restraint::limit_after(view, &self.observed)?;
                blocked.map_or(Ok(Activity::FailoverDue { cause }), Err)
            }
            Assessment::Watching(blocker) | Assessment::AgentGrace(blocker) => {
                restraint::log_is_current(view).and(Err(blocker))
            }
            Assessment::Fine => Err(blocked.unwrap_or_else(|| self.readiness(view, primary))),
        }
    }

    /// Says whether another instance could take over. Without this, an operator reads that all is
    /// well until the primary dies.
    fn readiness(&self, view: &View<'_>, primary: NodeId) -> Blocker {
        let status = view.primary_status();
        if status.is_none_or(|status| status.primary_state.writes_in().is_none()) {
            return Blocker::RoleNotTaken;
        }
        if replicas::has_interim_primary(view)
            && let Err(blocker) =
                candidates::for_switchover(view, None, candidates::Initiator::Leader)
        {
            return blocker;
        }
        let node = view.ctx.name_of(primary);
        match serving::writes(view, primary) {
            (Writes::Failing, why) => Blocker::WritesFail { node, why },
            (Writes::Unknown, why) => Blocker::WritesUnknown { node, why },
            (Writes::Confirmed, _) => {
                let unguarded = self.unguarded(view).map(Box::new);
                unguarded.map_or(Blocker::Serving, |blocker| Blocker::Unguarded { blocker })
            }
        }
    }

    /// Who would take over after the loss of these nodes, or why the service would take no writes.
    /// None if it would go on as it is.
    fn decision_without(
        &self,
        view: &View<'_>,
        lost: &BTreeSet<NodeId>,
    ) -> Option<Result<NodeId, Blocker>> {
        if lost.contains(&view.primary_node()?) {
            return Some(self.successor_without(view, lost));
        }
        let mut replicas = view.others().filter(|node| lost.contains(node));
        replicas.find_map(|node| self.blocker_without_replica(view, node, lost).map(Err))
    }

    /// What the loss of these nodes would do to the service. None if it would go on as it is.
    pub fn forecast(&self, view: &View<'_>, lost: &BTreeSet<NodeId>) -> Option<Forecast> {
        let decision = self.decision_without(view, lost)?;
        let (lease, automation) = (view.primary_lease(), view.ctx.automation());
        let (_, heartbeat) = view.intervals();
        let least = lease.minus(heartbeat).plus(COMMIT.0);
        let most = lease.plus(heartbeat).plus(automation.survey).plus(COMMIT.1);
        let waits = lost.iter().map(|node| wait_of_new_leader(view, *node));
        let most = most.plus(waits.max().unwrap_or_default());
        let most = decision
            .as_ref()
            .map_or(most, |to| most.plus(self.apply_lag(view, *to)));
        Some(Forecast {
            service: view.name.clone(),
            outage_ms: decision.is_ok().then_some((least.0, most.0)),
            decision,
            facts: facts(view, &self.observed),
        })
    }

    /// Why the primary would take no writes after the loss of a replica, and of all `others` with
    /// it. None if it would go on.
    fn blocker_without_replica(
        &self,
        view: &View<'_>,
        lost: NodeId,
        others: &BTreeSet<NodeId>,
    ) -> Option<Blocker> {
        let primary = view.primary_node()?;
        let is_member = view.assignment.acknowledgers().any(|member| member == lost);
        if is_member && view.may_depend_on_pledges(primary) {
            let (node, primary) = (view.ctx.name_of(lost), view.ctx.name_of(primary));
            return Some(Blocker::PledgeNeeded { node, primary });
        }
        // A replica goes on confirming writes when its agent no longer sees it. Only failing writes
        // rule that out.
        let (writes, _) = serving::writes(view, primary);
        let may_confirm = view.is_linked(lost) || (is_member && writes != Writes::Failing);
        let too_few = self.has_spare(view, lost, lost, others).err();
        too_few.filter(|_| may_confirm)
    }

    pub fn service_forecast(&self, view: &View<'_>) -> ServiceForecast {
        let blocked = self.decision(view).err();
        let position = |node| Some(&view.status(node)?.report.position);
        let behind = |node| {
            let (primary, own) = (position(view.primary_node()?)?, position(node)?);
            let behind = own.seen_from(primary).lacks_of(primary)?;
            Some((view.ctx.name_of(node), behind))
        };
        ServiceForecast {
            successor: self.successor(view),
            blocked: blocked.filter(|blocker| !blocker.is_steady()),
            replicas: replicas::all(view, &self.observed),
            behind: view.others().filter_map(behind).collect(),
        }
    }

    /// Decides as if the primary's node were lost now.
    fn successor(&self, view: &View<'_>) -> Result<NodeId, Blocker> {
        self.successor_without(view, &BTreeSet::from_iter(view.primary_node()))
    }

    /// Decides as if these nodes were lost now, of which one has the primary. The latest heartbeats
    /// take the place of a survey.
    fn successor_without(
        &self,
        view: &View<'_>,
        lost: &BTreeSet<NodeId>,
    ) -> Result<NodeId, Blocker> {
        restraint::check(view)?;
        let mut input = candidates::from_heartbeats(view, &self.observed);
        let primary = view.primary_node();
        if primary.is_some_and(|node| view.cluster.would_be_storm(view.ctx, node, lost)) {
            input.permission = crate::Permission::None;
        }
        // Between heartbeats, positions differ by the writes in flight. A real survey comes after
        // the fence, when linked replicas have received them. So a linked replica counts as
        // complete, if its position can be compared.
        let (primary_at, in_sync) = (input.primary.clone(), &view.assignment.in_sync);
        for candidate in &mut input.candidates {
            // An agent that cannot detach its instance would not answer the survey.
            let report = view.status(candidate.node).map(|status| &status.report);
            if let Some(report) = report.filter(|report| report.facts.unfit == Some(Unfit::Rights))
            {
                candidate.answered = false;
                candidate.unfit.get_or_insert(PassedOver::Unhealthy {
                    health: report.health,
                });
            }
            // Nor would one that no grant reaches, or that is lost with the primary.
            if !view.hears_grants(candidate.node)
                || (lost.contains(&candidate.node) && Some(candidate.node) != primary)
            {
                candidate.answered = false;
                candidate.unfit.get_or_insert(PassedOver::Silent);
            }
            // An agent that is about to stop will be gone by then.
            if candidate.leaves {
                candidate.answered = false;
                candidate.unfit.get_or_insert(PassedOver::Leaving);
            }
            // The agent of an instance that does not answer repeats its last position.
            let answers = |status: &InstanceStatus| {
                status.presence == Presence::Running && status.report.health != Health::Failing
            };
            candidate.answered &= view.status(candidate.node).is_some_and(answers);
            if candidate.position.shared_with(&primary_at).is_some()
                && replicas::acknowledges(view, &self.observed, candidate.node)
            {
                candidate.position.clone_from(&primary_at);
            }
            if !view.is_linked(candidate.node) && in_sync.contains(&candidate.node) {
                // The primary serves, so the agent attaches this replica again. That may discard
                // what the replica has acknowledged but not applied.
                candidate.data = None;
            }
        }
        // Only an instance in sync can end the pledges that a silent primary may live on.
        let ends_pledges = (input.candidates.iter()).any(|candidate| {
            candidate.answered
                && candidate.position != Position::Unknown
                && in_sync.contains(&candidate.node)
        });
        let to = choose_automatically(view, input)
            .map_err(|blocker| as_forecast(view, blocker))?
            .to;
        let primary = view.primary_node().unwrap_or(to);
        if !ends_pledges && !view.needs_quorum() {
            let (service, node) = (view.name.clone(), view.ctx.name_of(primary));
            return Err(Blocker::MayLiveOnPledges { service, node });
        }
        self.has_spare(view, primary, to, lost)?;
        would_serve(view, primary, to)?;
        Ok(to)
    }

    /// Whether enough replicas would confirm writes after the loss of a node. `gone` is the replica
    /// that this costs: the lost one, or the one that takes the lost primary's place. `others`
    /// are lost at the same time.
    fn has_spare(
        &self,
        view: &View<'_>,
        lost: NodeId,
        gone: NodeId,
        others: &BTreeSet<NodeId>,
    ) -> Result<(), Blocker> {
        // A replica that no grant reaches would not learn of the next primary.
        let would_follow = |node: &NodeId| {
            *node != gone
                && !others.contains(node)
                && replicas::acknowledges(view, &self.observed, *node)
                && view.hears_grants(*node)
                && !view.is_leaving(*node)
                && (lost == gone || paths::obstacle(view, *node, gone).is_none())
        };
        let left = count(view.others().filter(would_follow));
        let need = if view.policy.mode.goes_on_alone() {
            0
        } else {
            view.assignment.acks
        };
        let node = view.ctx.name_of(lost);
        if left < need {
            Err(Blocker::TooFewLeft { node, left, need })
        } else {
            Ok(())
        }
    }
}

/// A forecast distrusts a replica without a link as it would a restarted one, but must not say that
/// it has restarted.
fn as_forecast(view: &View<'_>, mut blocker: Blocker) -> Blocker {
    if let Blocker::NotProven {
        gap: ProofGap::TooFewHeard { missing, .. } | ProofGap::NoneInSyncHeard { missing },
        ..
    } = &mut blocker
    {
        let is_unlinked = |node: &NodeId| view.has_logged_data(*node) && !view.is_linked(*node);
        let unlinked = view.names(view.others().filter(is_unlinked));
        for replica in missing {
            if replica.why == Unusable::Restarted && unlinked.contains(&replica.node) {
                replica.why = Unusable::NotLinked;
            }
        }
    }
    blocker
}

/// Whether the clients of the primary could write at its successor.
fn would_serve(view: &View<'_>, primary: NodeId, to: NodeId) -> Result<(), Blocker> {
    let is_unfit = |status: &&InstanceStatus| status.report.facts.unfit.is_some();
    if let Some(status) = view.status(to).filter(is_unfit) {
        let (node, why) = (view.ctx.name_of(to), status.report.note.clone());
        return Err(Blocker::SuccessorFails { node, why });
    }
    let memory = |node| view.facts(node)?.memory;
    let limit = memory(primary).map_or(u64::MAX, |memory| memory.bytes);
    let would_evict = |node: &NodeId| {
        let may_lead = view
            .instance(*node)
            .is_some_and(|instance| instance.preference > 0);
        may_lead && memory(*node).is_some_and(|memory| memory.is_reached && memory.bytes < limit)
    };
    if let Some(node) = view.others().find(would_evict) {
        let (node, primary) = (view.ctx.name_of(node), view.ctx.name_of(primary));
        return Err(Blocker::LessMemory { node, primary });
    }
    // The survey may find any replica to be the most advanced one.
    let logins = |node| view.facts(node)?.logins.as_ref();
    let own = logins(primary);
    let differs = |node: &NodeId| {
        let may_lead = view
            .instance(*node)
            .is_some_and(|instance| instance.preference > 0);
        may_lead
            && own
                .zip(logins(*node))
                .is_some_and(|(own, other)| own != other)
    };
    view.others().find(differs).map_or(Ok(()), |node| {
        let (node, primary) = (view.ctx.name_of(node), view.ctx.name_of(primary));
        Err(Blocker::LoginsDiffer { node, primary })
    })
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

fn failover_activity(view: &View<'_>, failover: &Failover) -> Activity {
    let cause = failover.change.cause;
    if failover.change.is_proposed() {
        return Activity::Committing { cause };
    }
    let Some(survey) = failover.survey else {
        return Activity::Fencing { cause };
    };
    let pledge = |node| {
        let pledged = view.answer(node, survey.id)?.pledged;
        let left = pledged.minus(view.heard(node)?.silent(view.now));
        let (node, to) = (
            view.ctx.name_of(node),
            view.ctx.name_of(view.primary_node()?),
        );
        (left > Millis(0)).then_some(Pledge { node, to, left })
    };
    let pledges: Vec<Pledge> = view.others().filter_map(pledge).collect();
    if pledges.is_empty() {
        Activity::Surveying { cause }
    } else {
        Activity::AwaitingPledges { cause, pledges }
    }
}

fn facts(view: &View<'_>, observed: &Observed) -> Vec<Fact> {
    let (mode, acks) = (view.policy.mode, view.assignment.acks);
    let mut facts = Vec::from_iter((!view.policy.stateless).then_some(Fact::Policy { mode, acks }));
    if let Some(primary) = view.primary_node() {
        let (node, epoch) = (view.ctx.name_of(primary), view.assignment.epoch);
        facts.push(Fact::Primary { node, epoch });
    }
    if view.is_confirmed() {
        facts.extend(replicas::all(view, observed).into_iter().map(Fact::Replica));
    } else if view.primary_node().is_some() {
        // Nothing is in sync with a primary that is gone. A failover rests on what was recorded
        // before.
        let nodes = view.names(view.assignment.in_sync.iter().copied());
        facts.push(Fact::InSync { nodes });
        let nodes = view.names(view.assignment.syncing.iter().copied());
        facts.extend((!nodes.is_empty()).then_some(Fact::Syncing { nodes }));
    }
    facts.extend(view.nodes().map(|node| instance_fact(view, node)));
    facts.extend(findings::proxy_facts(view.ctx, view.cluster, view.name));
    facts.push(Fact::Leader {
        has_quorum: view.may_grant(),
        hears_majority: view.cluster.lease.hears(view.ctx),
    });
    facts.extend(view.is_storm().then_some(Fact::Storm));
    facts.extend(view.own_lease().map(|lease| Fact::Lease { lease }));
    if view.policy.outage_ms > Millis(0) {
        facts.push(objective_fact(view, observed));
    }
    facts
}

/// How much longer a new leader would wait for the primary's lease. 0 if the leader cannot be lost
/// with this node.
fn wait_of_new_leader(view: &View<'_>, lost: NodeId) -> Millis {
    match view.ctx.leader_loss_with(lost) {
        Millis(0) => Millis(0),
        wait => wait.plus(longer_for_new_leader(view)),
    }
}

/// By how much the lease that a new leader must assume exceeds the present one.
fn longer_for_new_leader(view: &View<'_>) -> Millis {
    let clusters = view.ctx.automation().longest_lease();
    let assumed = view.assignment.lease_limit.longest(clusters);
    assumed.minus(view.intervals().0)
}

/// The outage that the loss of the primary's node would cause.
fn node_outage(view: &View<'_>, observed: &Observed) -> Millis {
    // A longer lease from an earlier grant still runs until it expires.
    let primary = view.assignment.primary;
    let left = primary.map(|primary| observed.leases.until(primary).since(view.now));
    let longer = left.filter(|left| *left > view.primary_lease());
    longer.unwrap_or(view.intervals().0).plus(TAKEOVER)
}

/// What the loss of the leader adds to that, if a server shares the primary's machine.
fn leader_loss(view: &View<'_>) -> Millis {
    let primary = view.primary_node();
    primary.map_or(Millis(0), |node| view.ctx.leader_loss_with(node))
}

/// Recommends a lease if the present one is too long for the outage objective.
fn missed_objective(view: &View<'_>) -> Option<Problem> {
    let objective = Some(view.policy.outage_ms).filter(|objective| *objective > Millis(0))?;
    let reserved = TAKEOVER.plus(leader_loss(view));
    let expected = view.intervals().0.plus(reserved);
    // Promise 7: a primary without pledges would stop at each election.
    let election = view.ctx.server.raft_lease.plus(view.ctx.server.raft_lease);
    let lease = Some(objective.minus(reserved)).filter(|lease| *lease > election.max(Millis(100)));
    (expected > objective).then_some(Problem::ObjectiveMissed {
        objective,
        expected,
        lease,
    })
}

fn objective_fact(view: &View<'_>, observed: &Observed) -> Fact {
    let (objective, node_lost) = (view.policy.outage_ms, node_outage(view, observed));
    let with_leader = node_lost
        .plus(view.ctx.server.raft_lease)
        .plus(longer_for_new_leader(view));
    let expected = if leader_loss(view) > Millis(0) {
        with_leader
    } else {
        node_lost
    };
    Fact::Objective {
        objective,
        met: expected <= objective,
        node_lost,
        with_leader,
        exited: TAKEOVER,
        // The worst case is a store that still answers, as on a frozen disk. It fails the
        // switchover and confirms no fence, and only then does the leader wait for its lease.
        stuck: view
            .stuck_after()
            .plus(view.switchover_budget())
            .plus(RETRY_AFTER)
            .plus(view.intervals().0)
            .plus(TAKEOVER),
    }
}

fn instance_fact(view: &View<'_>, id: NodeId) -> Fact {
    let (node, member) = (view.ctx.name_of(id), view.ctx.member(id));
    let Some(known) = member.and_then(|member| view.cluster.members.member(member)) else {
        return Fact::NeverHeard { node };
    };
    let silent = known.silent(view.now);
    let Some(status) = known.status(view.name) else {
        return Fact::NotReported { node, silent };
    };
    Fact::Instance {
        node,
        silent,
        presence: status.presence,
        health: status.report.health,
        primary_state: status.primary_state,
        linked: status.linked,
        offset: status.report.position.offset(),
        test_write: status.report.facts.test_write,
        stalled: status.stalled,
        sees_primary: status.sees_primary,
        note: status.report.note.clone(),
    }
}
