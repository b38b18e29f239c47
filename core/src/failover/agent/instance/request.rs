//! Compares an instance's goal with its latest report, and makes the request that closes the
//! difference.
//!
//! The request asks for the first part of the goal that differs. The parts are proven one at a
//! time, so that a new primary serves even while an unwanted replica cannot be detached.

use super::Instance;
use crate::failover::store::{
    Aspect, Conclusion, FenceKind, Goal, Observed, PrimaryGoal, Proof, Proven, RequestError,
    StoreRequest,
};
use crate::failover::{DesiredRole, Directive, OperatorOrder, OrderAnswer, Presence, Surveyed};
use crate::records::{Health, Returned, StopReason};
use crate::values::{Endpoint, Epoch, Millis, Moment, Note};

/// The pause after a request that has failed.
const AGAIN_AFTER: Millis = Millis(50);
/// How long a replica may lack a link before the agent attaches it again.
const RELINK_AFTER: Millis = Millis(500);
/// The pause between two probes of a primary, while the leader asks for them.
const PROBE_EVERY: Millis = Millis(100);
/// The pause between two probes while the primary lacks replicas. Attempts to attach fill the time
/// in between.
const PROBE_UNLINKED_EVERY: Millis = Millis(1_000);
/// How long a primary may stay in the fence of a switchover while it waits for its successor.
const HARDEN_AFTER: Millis = Millis(1_000);

/// A request that has not ended yet.
#[derive(Debug, Clone)]
pub(in crate::failover::agent) struct Running {
    id: u64,
    pub(in crate::failover::agent) request: StoreRequest,
    /// The request that this one has interrupted. No report shows yet what that one has put in
    /// doubt.
    pub(super) replaced: Option<StoreRequest>,
    /// What the leader has asked, if the request answers it.
    question: Option<Question>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Question {
    Survey { id: u64 },
    SeesPrimary,
    ReachesSuccessor,
    Order { number: u64 },
}

/// What a directive wants of the instance. None for a peer.
pub(in crate::failover::agent) fn goal_of(directive: &Directive) -> Option<Goal> {
    match &directive.wanted {
        DesiredRole::Primary {
            acks,
            members,
            detached,
        } => {
            let attached = members.iter().filter(|(node, _)| !detached.contains(node));
            Some(Goal::Primary(PrimaryGoal {
                epoch: directive.epoch,
                acks: *acks,
                members: attached
                    .map(|(node, pledger)| (*node, pledger.instance.clone()))
                    .collect(),
                pause: directive.quiesce,
            }))
        }
        DesiredRole::Replica { endpoint, kind, .. } => Some(Goal::Replica {
            kind: *kind,
            epoch: directive.epoch,
            primary: endpoint.clone(),
        }),
        DesiredRole::Standby => Some(Goal::Idle),
        DesiredRole::Peer => None,
    }
}

impl Instance {
    /// The next request, if any. A fence does not wait for the running request. Every other request
    /// waits, except that a survey does not wait for a probe.
    ///
    /// In maintenance the agent does not repair a replica's link, because an operator may have
    /// stopped it.
    pub(in crate::failover::agent) fn next(
        &self,
        now: Moment,
        in_maintenance: bool,
    ) -> Option<StoreRequest> {
        if self.must_fence(now) {
            let kind = if self.is_paused(now) {
                FenceKind::Switchover
            } else {
                FenceKind::Full
            };
            let due = !self.is_fencing() && now >= self.no_fence_before();
            return due.then_some(StoreRequest::Fence(kind));
        }
        if self.is_occupied() || now < self.work.not_before {
            return None;
        }
        let directive = self.directive.as_ref()?;
        let goal = self.goal.as_ref()?;
        if let Some(request) = self.before_goal(now, directive, goal) {
            return Some(request);
        }
        let aspect = match goal {
            Goal::Primary(wanted) => self.as_primary(now, directive, wanted),
            // The repairs of a stopped store see its goal. Nothing can be proven of it before it
            // runs.
            _ if self.report.seen.presence != Presence::Running => return None,
            _ if self.must_harden(now) => return Some(StoreRequest::Fence(FenceKind::Full)),
            Goal::Replica { primary, .. } => {
                let is_relink_due = self.is_unlinked_for_long(now) && !in_maintenance;
                if is_relink_due || !self.report.proven.follows(goal) {
                    Some(Aspect::Role)
                } else if self.may_answer_survey(directive) {
                    Some(Aspect::Position)
                } else {
                    return self.probe(now, directive, primary);
                }
            }
            Goal::Idle => self.as_idle(directive),
        };
        aspect.map(|aspect| StoreRequest::Reach {
            goal: goal.clone(),
            aspect,
        })
    }

    /// The requests that must not wait until a replica has attached, because it may never get
    /// there.
    fn before_goal(&self, now: Moment, directive: &Directive, goal: &Goal) -> Option<StoreRequest> {
        if self.report.seen.presence != Presence::Running {
            return None;
        }
        if let (Some(order), None) = (directive.operator_order, &self.answers.operator_order) {
            return Some(match order {
                OperatorOrder::Rebuild(_) => StoreRequest::Rebuild(directive.epoch),
                OperatorOrder::Restart(_) => StoreRequest::Restart,
                OperatorOrder::Verify(_) => StoreRequest::Verify,
            });
        }
        let successor = directive.successor.as_ref()?;
        if now.since(self.work.successor_probed_at) >= PROBE_UNLINKED_EVERY {
            return Some(StoreRequest::Probe(successor.clone()));
        }
        let Goal::Replica { primary, .. } = goal else {
            return None;
        };
        let is_due = now.since(self.work.probed_at) >= PROBE_UNLINKED_EVERY;
        is_due.then(|| StoreRequest::Probe(primary.clone()))
    }

    /// Whether the instance may be taking writes without permission. An instance that no leader
    /// ever named is not fenced.
    fn must_fence(&self, now: Moment) -> bool {
        if self.writes_in.is_some() {
            return self.primary_by(now).is_none();
        }
        let writable = self.epoch > Epoch(0) && self.report.seen.role == Observed::Writable;
        // Without a fence in its place, a promotion that the leader no longer wants could still be
        // finished.
        let is_promoting = self
            .running()
            .is_some_and(|request| request.promotion().is_some());
        (writable && !self.is_adopted(now)) || is_promoting
    }

    /// Whether a full fence is due. Without it, the old replicas would stay attached after a failed
    /// switchover.
    fn must_harden(&self, now: Moment) -> bool {
        let since = self.seen.partly_fenced_at;
        since.is_some_and(|at| now.since(at) >= HARDEN_AFTER)
    }

    /// P3: a primary answers a survey only once its whole goal is proven, because the answer is a
    /// barrier.
    fn as_primary(&self, now: Moment, directive: &Directive, goal: &PrimaryGoal) -> Option<Aspect> {
        let proven = self.report.proven.primary_in(goal.epoch);
        let aspect = match proven.filter(|_| self.writes_in == Some(goal.epoch)) {
            Some(proven) => {
                let barrier = self
                    .may_answer_survey(directive)
                    .then_some(Aspect::Position);
                proven.difference(goal, now).or(barrier)?
            }
            None => Aspect::Role,
        };
        (aspect != Aspect::Role || self.may_promote(now)).then_some(aspect)
    }

    /// Promise 1: the agent promotes only with a running lease, a running process, and no open
    /// pledge to another primary. Promise 3: it promotes only the data that the log names.
    fn may_promote(&self, now: Moment) -> bool {
        now < self.lease.until
            && now >= self.pledge.until
            && self.report.seen.presence == Presence::Running
            && self.report.seen.health != Health::Starting
            && !self.has_restarted_as_primary()
            && self.has_chosen_data()
    }

    /// Only an observation after the latest attach shows the link. Without one, an attach that
    /// takes longer than the pause would be repeated for ever.
    fn is_unlinked_for_long(&self, now: Moment) -> bool {
        let linked = self.report.seen.role == Observed::Following { linked: true };
        !linked && !self.report.is_stale && now.since(self.work.followed_at) >= RELINK_AFTER
    }

    /// Whether a survey is open. A stale report must not answer it, because the answer would count
    /// writes that the instance may have discarded.
    fn may_answer_survey(&self, directive: &Directive) -> bool {
        let answered = self
            .answers
            .surveyed
            .as_ref()
            .map(|answer| answer.survey_id);
        directive.survey.is_some() && directive.survey != answered && !self.report.is_stale
    }

    fn probe(&self, now: Moment, directive: &Directive, at: &Endpoint) -> Option<StoreRequest> {
        let is_due = directive.probe && now.since(self.work.probed_at) >= PROBE_EVERY;
        is_due.then(|| StoreRequest::Probe(at.clone()))
    }

    /// Each survey needs a new proof that the instance receives nothing, with the position after
    /// that.
    fn as_idle(&self, directive: &Directive) -> Option<Aspect> {
        let differs = match directive.survey {
            Some(_) => self.may_answer_survey(directive),
            None => self.may_follow(),
        };
        differs.then_some(Aspect::Role)
    }

    /// Whether a replica may still be attached. It would copy an old primary that returns empty.
    fn may_follow(&self) -> bool {
        let Observed::Following { linked } = self.report.seen.role else {
            return false;
        };
        match self.report.proven {
            // Replication that an operator has set up must go on until the adoption is done.
            Proven::Unmanaged => false,
            Proven::Idle => linked,
            Proven::Unknown | Proven::Primary(_) | Proven::Replica { .. } => true,
        }
    }

    pub(in crate::failover::agent) fn running(&self) -> Option<&StoreRequest> {
        self.work.running.as_ref().map(|running| &running.request)
    }

    pub(in crate::failover::agent) fn is_fencing(&self) -> bool {
        self.running().is_some_and(StoreRequest::is_fence)
    }

    /// Whether the next request must wait. A probe of a frozen primary lasts until its timeout, and
    /// would delay the failover. So a survey does not wait for a probe.
    fn is_occupied(&self) -> bool {
        let directive = self.directive.as_ref();
        let surveys =
            directive.is_some_and(|directive| directive.survey.is_some() && !directive.probe);
        self.running()
            .is_some_and(|request| !(surveys && matches!(request, StoreRequest::Probe(_))))
    }

    /// Notes that a request was sent. It replaces the running one.
    pub(in crate::failover::agent) fn sent(&mut self, now: Moment, id: u64, request: StoreRequest) {
        let directive = self.directive.as_ref();
        let mut question = None;
        match &request {
            StoreRequest::Reach { goal, aspect } => match (goal, aspect) {
                (Goal::Primary(goal), Aspect::Role) => {
                    assert!(
                        now < self.lease.until && self.pledge.until <= now,
                        "P1: a promotion needs a lease, and must break no pledge"
                    );
                    assert!(
                        self.has_chosen_data(),
                        "P5: only the chosen data are promoted"
                    );
                    self.writes_in = Some(goal.epoch);
                    self.wrote_in = Some(goal.epoch);
                    (self.seen.has_restarted, self.seen.stopped_for) = (false, None);
                }
                (Goal::Primary(_), Aspect::Pause | Aspect::Members) => {}
                (Goal::Replica { .. }, Aspect::Role) => self.work.followed_at = now,
                (Goal::Primary(_) | Goal::Replica { .. } | Goal::Idle, _) => {
                    question = directive
                        .and_then(|directive| directive.survey)
                        .map(|id| Question::Survey { id });
                }
            },
            StoreRequest::Probe(at)
                if directive.and_then(|directive| directive.successor.as_ref()) == Some(at) =>
            {
                question = Some(Question::ReachesSuccessor);
            }
            StoreRequest::Probe(_) => question = Some(Question::SeesPrimary),
            StoreRequest::Rebuild(_) | StoreRequest::Restart | StoreRequest::Verify => {
                let order = directive.and_then(|directive| directive.operator_order);
                question = order.map(|order| Question::Order {
                    number: order.number(),
                });
            }
            StoreRequest::Fence(_) => {
                if self.writes_in.is_some()
                    && self.is_wanted_primary()
                    && self.report.seen.facts.is_database
                {
                    self.seen.stopped_for.get_or_insert(StopReason::Lease);
                }
            }
        }
        let replaced = self.work.running.take().map(|running| running.request);
        self.work.running = Some(Running {
            id,
            request,
            replaced,
            question,
        });
    }

    /// Handles the end of a request. `next` is the number of the next heartbeat.
    pub(in crate::failover::agent) fn concluded(
        &mut self,
        now: Moment,
        conclusion: Conclusion,
        next: u64,
    ) {
        // The end of a request that a later one has replaced answers nothing.
        let Some(running) = self
            .work
            .running
            .take_if(|running| running.id == conclusion.id)
        else {
            return;
        };
        self.note_answer(
            now,
            &running,
            conclusion.outcome.as_ref().map_err(RequestError::why),
        );
        if running.request.promotion().is_some() {
            let fails = match &conclusion.outcome {
                Ok(_) => false,
                Err(RequestError::NotYet(_)) => self.report.seen.health == Health::Failing,
                Err(RequestError::Refused(_) | RequestError::Unknown(_)) => true,
            };
            let since = self.work.promotion_fails_since.unwrap_or(now);
            self.work.promotion_fails_since = fails.then_some(since);
        }
        match conclusion.outcome {
            Ok(proof) => self.take_proof(running, proof, next),
            Err(_) => self.failed(now, &running.request),
        }
    }

    /// Notes the answers for which a failure counts too.
    ///
    /// A probe of a frozen instance outlasts the pause between probes. So that pause counts from
    /// the probe's end, or no time would be left to observe.
    fn note_answer(&mut self, now: Moment, running: &Running, outcome: Result<&Proof, &Note>) {
        let answers = outcome.ok().and_then(|proof| proof.sees_primary);
        match (running.question, &running.request) {
            (Some(Question::SeesPrimary), _) => {
                self.work.probed_at = now;
                self.answers.sees_primary = answers;
            }
            (Some(Question::ReachesSuccessor), StoreRequest::Probe(at)) => {
                self.work.successor_probed_at = now;
                self.answers.reaches = (answers == Some(true)).then(|| at.clone());
            }
            (Some(Question::Order { number: order }), _) => {
                let refusal = outcome.err().cloned();
                self.answers.operator_order = Some(OrderAnswer { order, refusal });
            }
            (Some(Question::Survey { .. } | Question::ReachesSuccessor) | None, _) => {}
        }
    }

    fn take_proof(&mut self, running: Running, proof: Proof, next: u64) {
        match running.request {
            StoreRequest::Fence(_) => self.let_go(next),
            StoreRequest::Probe(_) | StoreRequest::Rebuild(_) | StoreRequest::Verify => {}
            StoreRequest::Restart => {
                self.seen.stopped_for = self.writes_in.map(|_| StopReason::Restart);
            }
            StoreRequest::Reach { goal, .. } => {
                if let (Goal::Replica { epoch, .. }, Some((rejoin, tail))) = (&goal, proof.rejoin) {
                    self.answers.returned = Some(Returned {
                        epoch: *epoch,
                        rejoin,
                        tail,
                    });
                }
                let Some(Question::Survey { id: survey_id }) = running.question else {
                    return;
                };
                // A detached instance pledges nothing more to the primary of this epoch.
                if goal == Goal::Idle {
                    self.pledge.refuses = self.pledge.refuses.max(self.epoch);
                }
                self.answers.surveyed = Some(Surveyed {
                    survey_id,
                    position: proof.position,
                    pledged: Millis(0),
                });
            }
        }
    }

    /// Delays the next request. Promise 2: only a failed fence delays a fence.
    fn failed(&mut self, now: Moment, failed: &StoreRequest) {
        // The survey may arrive while an attempt to reach the dead primary is still running.
        let is_attach = matches!(
            failed,
            StoreRequest::Reach {
                goal: Goal::Replica { .. },
                ..
            }
        );
        if is_attach && self.goal == Some(Goal::Idle) {
            return;
        }
        self.work.not_before = now.after(AGAIN_AFTER);
        if failed.is_fence() {
            self.work.no_fence_before = self.work.not_before;
        }
    }
}
