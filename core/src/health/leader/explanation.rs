//! Answers `explain`: what the leader does about a service or why it does nothing, and the facts
//! behind that.

use crate::failover::Writes;
use crate::failover::controller::service::assessment::{self, Assessment};
use crate::failover::controller::service::observed::Observed;
use crate::failover::controller::service::{
    ServiceState, Stage, View, candidates, failed, first, replicas, restraint, roll_call, serving,
};
use crate::failover::decision::{Activity, Blocker, BlockerKind, Fact};
use crate::health::leader::outage::objective_fact;
use crate::health::leader::proxies;
use crate::records::Cause;
use crate::values::{Millis, NodeId};

/// What the leader knows about one service, and what it has decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// What the leader does, or why it does nothing.
    pub decision: Result<Activity, Blocker>,
    /// The facts behind the decision.
    pub facts: Vec<Fact>,
}

impl ServiceState {
    pub fn explain(&self, view: &View<'_>) -> Explanation {
        Explanation {
            decision: self.decision(view),
            facts: facts(view, &self.observed),
        }
    }

    /// What the leader does, or why it does nothing. It retries a blocked failover twice a second,
    /// and each try may last for seconds. The blocker stands until a try has found a successor.
    pub(super) fn decision(&self, view: &View<'_>) -> Result<Activity, Blocker> {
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

    /// What a steady service is about to do, or why it does nothing.
    fn intent(&self, view: &View<'_>) -> Result<Activity, Blocker> {
        if roll_call::is_due(view) {
            return Err(roll_call::blocker(view));
        }
        let Some(primary) = view.primary_node() else {
            if view.policy.stateless {
                first::of_stateless(view, &self.observed)?;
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
}

pub(super) fn facts(view: &View<'_>, observed: &Observed) -> Vec<Fact> {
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
    facts.extend(proxies::facts(view.ctx, view.cluster, view.name));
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
