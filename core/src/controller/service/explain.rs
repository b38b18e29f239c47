//! Answers `explain` and `what-if` with the same functions that make real decisions. Nothing here changes any state.

use super::{
    RETRY_AFTER, ServiceState, Stage, View, candidates,
    failover::Failover,
    observed::Observed,
    restraint,
    verdict::{self, Verdict},
};
use crate::controller::{Explanation, Forecast, ServiceForecast, cluster::TAKEOVER};
use crate::decision::{Activity, Fact, Hold, Pledge};
use crate::{Finding, Problem, Severity};
use crate::{Millis, NodeId, planner::failover::choose};

/// Time for a commit and a promotion, at best and at worst. A forecast adds it to the outage.
const COMMIT: (Millis, Millis) = (Millis(2), Millis(50));

impl ServiceState {
    pub fn explain(&self, view: &View<'_>) -> Explanation {
        Explanation {
            decision: self.activity(view).map_or_else(|| self.intent(view), Ok),
            facts: facts(view, &self.observed),
        }
    }

    /// Says why no primary serves, or why none could take over from the one that does.
    pub fn finding(&self, view: &View<'_>) -> Option<Finding> {
        let (state, subject) = (view.ctx.state, view.name.into());
        if !state.has_serving_primary(view.name) {
            return Some(
                match self.activity(view).map_or_else(|| self.intent(view), Ok) {
                    Ok(doing) => Problem::Moving(doing).of(subject, Severity::Warning),
                    // The log lags behind the leader, which has already heard that the primary serves.
                    Err(hold) if hold.is_serving() => {
                        Problem::Held(hold).of(subject, Severity::Warning)
                    }
                    Err(hold) => Problem::Held(hold).of(subject, Severity::Critical),
                },
            );
        }
        // Only an operator moves a primary without agents.
        if view.policy.replicas == 0 || !state.is_kept_by_agents(view.name) {
            return None;
        }
        // A pause and an unacknowledged failover have their own findings.
        let is_told = |hold: &Hold| matches!(hold, Hold::AntiFlap { .. } | Hold::Paused { .. });
        let hold = self.successor(view).err().filter(|hold| !is_told(hold))?;
        Some(Problem::Unguarded(hold).of(subject, Severity::Warning))
    }

    /// The change of primary that is under way.
    pub(super) fn activity(&self, view: &View<'_>) -> Option<Activity> {
        match &self.stage {
            Stage::Steady => None,
            Stage::Failover(failover) => Some(failover_activity(view, failover)),
            Stage::Switchover(switchover) => Some(Activity::Switchover {
                cause: switchover.change.cause,
                to: view.ctx.name_of(switchover.to.node),
                step: switchover.step(),
            }),
        }
    }

    /// What a steady service is about to do, or why it does nothing.
    fn intent(&self, view: &View<'_>) -> Result<Activity, Hold> {
        if view.assignment.primary.is_none() {
            let service = view.name.clone();
            return Err(Hold::NoPrimary { service });
        }
        let held = self.held.as_ref().map(|(hold, _)| hold.clone());
        match verdict::judge(view, &self.observed) {
            Verdict::Failed(verdict::Failed { cause, .. }) => {
                restraint::check(view)?;
                held.map_or(Ok(Activity::FailoverDue { cause }), Err)
            }
            Verdict::Watching(hold) | Verdict::AgentGrace(hold) => Err(hold),
            Verdict::Fine => Err(held.unwrap_or_else(|| self.readiness(view))),
        }
    }

    /// Says whether another instance could take over. Without this, an operator reads that all is well until
    /// the primary dies.
    fn readiness(&self, view: &View<'_>) -> Hold {
        let status = view.primary_status();
        if status.is_none_or(|status| status.primary_state.writes_in().is_none()) {
            return Hold::RoleNotTaken;
        }
        match self.successor(view).map_err(Box::new) {
            Err(hold) if view.policy.replicas > 0 => Hold::Unguarded { hold },
            Ok(_) | Err(_) => Hold::Serving,
        }
    }

    pub fn forecast(&self, view: &View<'_>) -> Forecast {
        let decision = self.successor(view);
        let (lease, automation) = (view.primary_lease(), view.ctx.automation());
        let (_, heartbeat) = view.intervals();
        let least = lease.minus(heartbeat).plus(COMMIT.0);
        let most = lease.plus(heartbeat).plus(automation.survey).plus(COMMIT.1);
        Forecast {
            service: view.name.clone(),
            outage_ms: decision.is_ok().then_some((least.0, most.0)),
            decision,
            facts: facts(view, &self.observed),
        }
    }

    pub fn service_forecast(&self, view: &View<'_>) -> ServiceForecast {
        // The leader retries a held change twice a second. Monitoring must keep showing the hold during a retry.
        let held = if self.is_changing() {
            self.held.as_ref().map(|(hold, _)| hold.clone())
        } else {
            self.intent(view).err()
        };
        let position = |node| view.status(node)?.report.position.as_ref();
        let behind = |node| {
            let (primary, own) = (position(view.primary_node()?)?, position(node)?);
            let behind = primary.offset.saturating_sub(own.offset);
            (primary.history == own.history).then(|| (view.ctx.name_of(node), behind))
        };
        ServiceForecast {
            successor: self.successor(view),
            held: held.filter(|hold| !matches!(hold, Hold::Serving | Hold::Unguarded { .. })),
            behind: view.others().filter_map(behind).collect(),
        }
    }

    /// Decides as if the primary's node were lost now. The latest heartbeats take the place of a survey.
    fn successor(&self, view: &View<'_>) -> Result<NodeId, Hold> {
        restraint::check(view)?;
        let mut input = candidates::input(view, &self.observed, None, true);
        // Between heartbeats, positions differ by the writes in flight. A real survey comes after the
        // fence, when linked replicas have received them. So each linked replica counts as the most
        // advanced one.
        let positions = input.candidates.iter().filter_map(|it| it.position.clone());
        let most = positions.max_by_key(|it| it.offset);
        for candidate in &mut input.candidates {
            if view.is_linked(candidate.node) {
                candidate.position.clone_from(&most);
            } else {
                // The primary serves, so the agent attaches this replica again. That may discard what the
                // replica has acknowledged but not applied.
                candidate.data_intact = false;
            }
        }
        Ok(choose(&input)?.to)
    }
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
    let (loss, write_acks) = (view.policy.loss, view.policy.write_acks);
    let mut facts = vec![Fact::Policy { loss, write_acks }];
    if let Some(primary) = view.primary_node() {
        let (node, epoch) = (view.ctx.name_of(primary), view.assignment.epoch);
        facts.push(Fact::Primary { node, epoch });
        let nodes = view.names(view.assignment.in_sync.iter().copied());
        facts.push(Fact::InSync { nodes });
        let nodes = view.names(view.assignment.syncing.iter().copied());
        facts.extend((!nodes.is_empty()).then_some(Fact::Syncing { nodes }));
    }
    facts.extend(view.nodes().map(|node| instance_fact(view, node)));
    facts.push(Fact::Leader {
        has_quorum: view.may_grant(),
        hears_majority: view.cluster.lease.hears(view.ctx),
    });
    facts.extend(view.is_storm().then_some(Fact::Storm));
    if view.policy.outage_ms > Millis(0) {
        facts.push(objective_fact(view, observed));
        facts.extend(view.nodes().filter_map(|node| lease_fact(view, node)));
    }
    facts
}

/// The lease that a node gets at its next heartbeat.
fn next_lease(view: &View<'_>, node: Option<NodeId>) -> Millis {
    let fitted = |node| view.cluster.members.get(node)?.renewals.fit(view.ctx, node);
    node.and_then(fitted)
        .unwrap_or(view.ctx.automation().fast_lease)
}

fn objective_fact(view: &View<'_>, observed: &Observed) -> Fact {
    let (objective, automation) = (view.policy.outage_ms, view.ctx.automation());
    let next = next_lease(view, view.primary_node());
    // A longer lease from an earlier grant still runs until it expires. The prediction must use that lease.
    let left = view
        .assignment
        .primary
        .map(|it| observed.leases.until(it).since(view.now));
    let longer = left.filter(|left| *left > view.ctx.with_drift(next));
    let node_lost = longer.unwrap_or(next).plus(TAKEOVER);
    Fact::Objective {
        objective,
        met: node_lost <= objective,
        node_lost,
        exited: TAKEOVER,
        // A frozen store fails the switchover and confirms no fence. Then the leader waits for its lease.
        stuck: automation
            .stuck_after
            .plus(automation.switchover)
            .plus(RETRY_AFTER)
            .plus(next)
            .plus(TAKEOVER),
    }
}

fn lease_fact(view: &View<'_>, node: NodeId) -> Option<Fact> {
    let (shortest, limit) = view.heard(node)?.renewals.shortest(view.ctx);
    Some(Fact::Lease {
        node: view.ctx.name_of(node),
        lease: next_lease(view, Some(node)),
        shortest,
        limit,
    })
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
        offset: status.report.position.as_ref().map(|at| at.offset),
        stalled: status.stalled,
        sees_primary: status.sees_primary,
        note: status.report.note.clone(),
    }
}
