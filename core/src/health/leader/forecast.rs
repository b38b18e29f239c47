//! Answers `what-if` with the same functions that make real decisions.

use crate::failover::controller::service::choice::choose_automatically;
use crate::failover::controller::service::{
    ServiceState, View, candidates, left_behind, replicas, restraint, serving,
};
use crate::failover::decision::{Blocker, Fact, ProofGap, Replica, Unusable};
use crate::failover::{InstanceStatus, Presence, Writes};
use crate::health::leader::explanation::facts;
use crate::health::leader::outage::wait_of_new_leader;
use crate::health::leader::paths;
use crate::health::leader::summary::Succession;
use crate::records::{Health, PassedOver, Unfit};
use crate::values::count;
use crate::values::{Millis, NodeId, Position, ServiceName};
use std::collections::BTreeSet;

/// Time for a commit and a promotion, at best and at worst. A forecast adds it to the outage.
const COMMIT: (Millis, Millis) = (Millis(2), Millis(50));

/// What the leader would decide about one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forecast {
    /// The service that the forecast is for.
    pub service: ServiceName,
    /// The node that would take over, or why the service would take no writes.
    pub decision: Result<NodeId, Blocker>,
    /// The facts behind the decision.
    pub facts: Vec<Fact>,
    /// How long the service would take no writes, in milliseconds: at best, and at worst. None when
    /// no instance would take over by itself.
    pub outage_ms: Option<(u64, u64)>,
}

/// What monitoring asks the leader about a service with a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceForecast {
    /// The decision if the primary's node were lost now, as in a [`Forecast`].
    pub successor: Result<NodeId, Blocker>,
    /// Why the leader does not act although something is wrong now.
    pub blocked: Option<Blocker>,
    /// The state of each replica.
    pub replicas: Vec<Replica>,
    /// Each replica's lag behind the primary, in units of position.
    /// The leader omits silent replicas, and replicas with another history.
    pub behind: Vec<(crate::values::NodeName, u64)>,
}

impl ServiceState {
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
        let mut facts = facts(view, &self.observed);
        let losses = decision
            .iter()
            .flat_map(|to| left_behind::of_move(view, *to));
        facts.extend(losses.map(|(kind, what)| Fact::LeftBehind { kind, what }));
        Some(Forecast {
            service: view.name.clone(),
            outage_ms: decision.is_ok().then_some((least.0, most.0)),
            decision,
            facts,
        })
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

    pub(super) fn succession(&self, view: &View<'_>) -> Succession {
        let needs_each_pledge = view
            .primary_node()
            .is_some_and(|primary| view.may_depend_on_pledges(primary));
        let is_safe = !needs_each_pledge && paths::do_fences_work(view);
        let has_same_data = |node: &NodeId| replicas::difference(view, *node).is_none();
        Succession {
            is_confirmed: view.is_confirmed(),
            successor: self
                .successor(view)
                .ok()
                .filter(|node| is_safe && has_same_data(node)),
        }
    }

    /// The blocker that the loss of the primary would end in. A policy without replicas asks for no
    /// failover.
    pub(super) fn unguarded(&self, view: &View<'_>) -> Option<Blocker> {
        match view.policy.replicas {
            0 => restraint::log_is_current(view).err(),
            _ => self.successor(view).err(),
        }
    }

    /// How long a replica needs to apply what it has received. It takes no writes before that.
    pub(super) fn apply_lag(&self, view: &View<'_>, node: NodeId) -> Millis {
        let applied = self.observed.lags.of(view, node).applied;
        applied
            .or_else(|| view.facts(node)?.apply_lag)
            .unwrap_or_default()
    }

    /// Who would take over after the loss of these nodes, or why the service would take no writes.
    /// None if it would go on as it is.
    pub(super) fn decision_without(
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

    /// Decides as if the primary's node were lost now.
    pub(super) fn successor(&self, view: &View<'_>) -> Result<NodeId, Blocker> {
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
            input.permission = crate::records::Permission::None;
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
        // The survey may find any replica to be the most advanced one.
        let is_refusing = |node: &NodeId| {
            !lost.contains(node)
                && replicas::acknowledges(view, &self.observed, *node)
                && view
                    .others()
                    .any(|from| paths::obstacle(view, from, *node).is_some())
        };
        for other in view.others().filter(is_refusing) {
            self.has_spare(view, primary, other, lost)?;
        }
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
