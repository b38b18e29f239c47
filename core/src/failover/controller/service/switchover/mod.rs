//! Switchover: a planned change of primary, in which the old primary cooperates.
//!
//! 1. The leader waits until the candidate has nearly caught up, and has compared its data if its
//!    driver does that. It commits an empty entry to see that the log works. Only then does it have
//!    the primary pause its writes.
//! 2. The leader polls the candidate's position until it has reached the primary's.
//! 3. The leader fences the primary, whose replicas stay attached. In Redis this fence is an
//!    indefinite pause, so that writers see no error.
//! 4. The leader asks for the candidate's position again, and compares it with the primary's
//!    position after the fence.
//! 5. The leader proposes `Promote`.
//!
//! If writes are paused for longer than the service's `switchover` budget, the leader cancels the
//! switchover, and the old primary resumes. A store whose fence is a restart may exit in step 3,
//! and is compared once it is back with the identity of its data. If it is not, the switchover goes
//! on as a failover that may lose nothing. Once `Promote` is proposed, however, only the log can
//! end the pause, and the health is CRITICAL when that time is over.
//!
//! `stateless.rs` has the steps that replace these for a service without data.

mod stateless;

use super::{
    View,
    candidates::{self, Initiator},
    change::{Change, OpenRequest, Promotion},
    failover::Failover,
    left_behind, replicas,
};
use crate::failover::controller::TICK;
use crate::failover::controller::effects::{Effects, Proposal};
use crate::failover::controller::times::{APPROACH_WITHIN, SURVEY_AGAIN_AFTER};
use crate::failover::decision::{Blocker, SwitchoverStep};
use crate::failover::{InstanceStatus, Presence, PrimaryState};
use crate::records::{
    Cause, Completeness, Considered, Discard, Evidence, FenceProof, PassedOver, Phase,
};
use crate::state::{Command, Outcome};
use crate::values::{Member, Millis, Moment, NodeId, Note, Position};

#[derive(Debug, Clone)]
pub(crate) struct Switchover {
    pub change: Change,
    pub to: Member,
    step: Step,
    way: Way,
    /// When the leader began to wait for the candidate, or last gave the primary a new order.
    since: Moment,
    /// The end of the budget. The leader then cancels the switchover, unless it is proposed.
    until: Moment,
    /// When the leader last proposed the entry of [`LogCheck`].
    log_asked_at: Option<Moment>,
    /// What the operator has agreed to lose. None if the switchover goes ahead in any case.
    discard: Option<Discard>,
    /// What the candidate has yet to compare, if only that keeps the approach from its end.
    uncompared: Option<Note>,
}

/// What must reach the candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Data,
    OnlyLease,
}

/// Each [`SwitchoverStep`], with the position that it waits for.
#[derive(Debug, Clone)]
enum Step {
    Approach(Goal),
    CheckLog(LogCheck),
    Quiesce,
    CatchUp(Goal),
    Fence,
    Verify(Goal),
    WindDown,
}

/// An entry that changes nothing, and shows that the log can commit. A leader whose disk hangs
/// keeps its quorum, because heartbeats need no disk, and would pause the writes until the disk is
/// back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogCheck {
    Due,
    Proposed { number: u64 },
    Committed,
}

/// A position that the candidate must reach, and the survey that asks the candidate.
#[derive(Debug, Clone)]
struct Goal {
    position: Position,
    survey_id: u64,
    asked_at: Moment,
}

impl Goal {
    fn new(position: &Position, asked_at: Moment, effects: &mut Effects) -> Self {
        Self {
            position: position.clone(),
            survey_id: effects.next_number(),
            asked_at,
        }
    }

    /// The candidate's answer, if it has reached the goal.
    fn reached_at<'a>(&self, view: &View<'a>, candidate: NodeId) -> Option<&'a Position> {
        let at = &view.answer(candidate, self.survey_id)?.position;
        at.covers(&self.position).then_some(at)
    }

    fn is_reached(&self, view: &View<'_>, candidate: NodeId) -> bool {
        self.reached_at(view, candidate).is_some()
    }
}

/// The position in a report, unless it is unknown. No candidate could reach an unknown position.
fn goal_of(status: &InstanceStatus) -> Option<&Position> {
    Some(&status.report.position).filter(|position| **position != Position::Unknown)
}

impl Switchover {
    /// Begins a switchover, if there is a candidate.
    pub fn begin(
        view: &View<'_>,
        to: Option<NodeId>,
        cause: Cause,
        request: Option<OpenRequest>,
        effects: &mut Effects,
    ) -> Result<Self, Blocker> {
        let service = view.name.clone();
        let Some(primary) = view.assignment.primary else {
            return Err(Blocker::NoPrimary { service });
        };
        if !view.may_grant() {
            return Err(Blocker::NoQuorum);
        }
        let status = view.primary_status();
        let Some(status) = status.filter(|status| status.primary_state.writes_in().is_some())
        else {
            let node = view.ctx.name_of(primary.node);
            return Err(Blocker::NotServing { service, node });
        };
        let is_stuck = cause == Cause::Stuck;
        let initiator = if is_stuck || cause == Cause::CaughtUp {
            Initiator::Leader
        } else {
            Initiator::Operator
        };
        let to = candidates::for_switchover(view, to, initiator)?;
        let (way, awaited) = match view.policy.stateless {
            true => (Way::OnlyLease, None),
            // A stuck primary takes no writes, so there is nothing to wait for.
            false => (Way::Data, goal_of(status).filter(|_| !is_stuck)),
        };
        let (step, budget) = match awaited {
            Some(at) => (
                Step::Approach(Goal::new(at, view.now, effects)),
                APPROACH_WITHIN,
            ),
            None => (Step::CheckLog(LogCheck::Due), view.switchover_budget()),
        };
        Ok(Self {
            change: Change::new(cause, primary, view.now, request),
            to,
            step,
            way,
            since: view.now,
            until: view.now.after(budget),
            log_asked_at: None,
            discard: None,
            uncompared: None,
        })
    }

    /// Makes the switchover end before its fence if it would lose more than this.
    pub fn losing_only(mut self, view: &View<'_>, discard: Discard) -> Result<Self, Blocker> {
        self.discard = Some(discard);
        self.check_losses(view).map(|()| self)
    }

    /// A driver renews its list before it reports the pause, so the last check is of the newest.
    fn check_losses(&self, view: &View<'_>) -> Result<(), Blocker> {
        let discard = self.discard.filter(|_| !self.has_fence_begun());
        discard.map_or(Ok(()), |discard| {
            left_behind::check(view, self.to.node, discard)
        })
    }

    /// Takes every step that is possible now. A blocker cancels the switchover.
    pub fn advance(&mut self, view: &View<'_>, effects: &mut Effects) -> Result<(), Blocker> {
        self.check(view)?;
        self.check_losses(view)?;
        if matches!(&self.step, Step::Approach(goal) if goal.is_reached(view, self.to.node)) {
            self.end_approach_if_near(view, effects);
        }
        if let Step::CheckLog(check) = self.step {
            self.check_log(view, check, effects);
            return Ok(());
        }
        match self.way {
            Way::Data => self.hand_data_over(view, effects),
            Way::OnlyLease => self.hand_lease_over(view, effects),
        }
        Ok(())
    }

    fn hand_data_over(&mut self, view: &View<'_>, effects: &mut Effects) {
        let (now, to) = (view.now, self.to.node);
        if let (Step::Quiesce, Some((PrimaryState::Quiesced(_), at))) =
            (&self.step, self.reply(view))
        {
            self.change.base = now;
            self.change.mark(Phase::Detected, now);
            self.step = Step::CatchUp(Goal::new(at, now, effects));
            return;
        }
        if matches!(&self.step, Step::CatchUp(goal) if goal.is_reached(view, to)) {
            self.change.left_behind = left_behind::of_move(view, to);
            self.change.in_the_way = self.in_the_way(view);
            (self.step, self.since) = (Step::Fence, now);
        }
        if let (Step::Fence, Some((PrimaryState::Idle(_), at))) = (&self.step, self.reply(view)) {
            self.change.mark(Phase::Fenced, now);
            self.step = Step::Verify(Goal::new(at, now, effects));
        }
        if let Step::Verify(goal) = &self.step
            && let Some(at) = goal.reached_at(view, to)
        {
            let promotion = self.promotion_of_equal(view, goal.position.clone(), at.clone());
            self.promote(view, promotion, effects);
        } else {
            self.ask_again(view, effects);
        }
    }

    /// Goes on after the promotion has become void, for example because the quorum was late. The
    /// primary is still fenced, and both positions are asked for again within the same budget.
    pub fn compare_again(&mut self, view: &View<'_>) {
        self.change.proposed = None;
        (self.step, self.since) = (Step::Fence, view.now);
    }

    fn in_the_way(&self, view: &View<'_>) -> Option<Note> {
        view.facts(self.change.primary.node)?.in_the_way.clone()
    }

    fn has_fence_begun(&self) -> bool {
        matches!(self.step, Step::Fence | Step::Verify(_))
    }

    /// The failover that takes over if the fence has begun, and the primary cannot tell its final
    /// position any more. To cancel the switchover then would not bring the primary back.
    pub fn as_failover(&self, view: &View<'_>) -> Option<Failover> {
        let from = self.change.primary;
        if self.way != Way::Data || !self.has_fence_begun() || view.assignment.primary != Some(from)
        {
            return None;
        }
        let is_lost = self.step() == SwitchoverStep::Fence
            && view
                .data(from.node)
                .is_some_and(|_| !view.has_logged_data(from.node));
        let is_gone = view
            .status(from.node)
            .is_none_or(|status| status.presence == Presence::Exited && view.now >= self.until);
        let (service, node) = (view.name.clone(), view.ctx.name_of(from.node));
        let evidence = match view.status(from.node) {
            Some(_) => Evidence::Exited { service, node },
            None => Evidence::Silent {
                node,
                silent: view.now.since(self.since),
            },
        };
        (is_lost || is_gone).then(|| Failover {
            intended: Some(self.to.node),
            ..Failover::new(self.change.clone(), vec![evidence], self.since)
        })
    }

    /// Whether the switchover can continue.
    fn check(&self, view: &View<'_>) -> Result<(), Blocker> {
        if view.assignment.primary != Some(self.change.primary) {
            return Err(Blocker::Overtaken);
        }
        let (from, to) = (self.change.primary.node, self.to.node);
        let name = |node| view.ctx.name_of(node);
        if !self.has_fence_begun() && replicas::difference(view, to).is_some() {
            let (node, why) = (name(to), PassedOver::Differs);
            return Err(Blocker::Unfit { node, why });
        }
        if view.now >= self.until {
            if let Some(what) = self.uncompared.clone() {
                let (service, to) = (view.name.clone(), name(to));
                return Err(Blocker::NotCompared { service, to, what });
            }
            return Err(Blocker::SwitchoverTimedOut {
                from: name(from),
                to: name(to),
                step: self.step(),
                waited: view.now.since(self.since),
                in_the_way: self.in_the_way(view),
            });
        }
        // A primary may well obey the fence by ending its process.
        let may_exit = self.way == Way::OnlyLease || self.has_fence_begun();
        if view
            .status(from)
            .is_none_or(|status| status.presence == Presence::Exited && !may_exit)
        {
            return Err(Blocker::WentAway { node: name(from) });
        }
        if !view.is_running(to) {
            return Err(Blocker::WentAway { node: name(to) });
        }
        Ok(())
    }

    /// Takes the next step, if the candidate has reached its goal quickly.
    ///
    /// A replica is in sync when it has received the writes. It may still need seconds to apply
    /// them. The pause would be too short for that, and the switchover would have stopped writes
    /// for nothing.
    fn end_approach_if_near(&mut self, view: &View<'_>, effects: &mut Effects) {
        let (now, pause) = (view.now, view.switchover_budget());
        let primary = view.status(self.change.primary.node);
        let is_near = now.since(self.since) <= Millis(pause.0 / 2);
        self.uncompared = self.awaited_comparison(view).filter(|_| is_near);
        if is_near && self.uncompared.is_none() {
            self.step = Step::CheckLog(LogCheck::Due);
            (self.since, self.until) = (now, now.after(pause));
        } else if (!is_near || now.since(self.since) >= SURVEY_AGAIN_AFTER)
            && let Some(at) = primary.and_then(goal_of)
        {
            (self.step, self.since) = (Step::Approach(Goal::new(at, now, effects)), now);
        }
    }

    /// A primary that is about to stop cannot wait. A failover would go to the same replica.
    fn awaited_comparison(&self, view: &View<'_>) -> Option<Note> {
        let sameness = view.facts(self.to.node)?.sameness.as_ref()?;
        let can_wait = !view.is_leaving(self.change.primary.node);
        sameness.awaited.clone().filter(|_| can_wait)
    }

    fn check_log(&mut self, view: &View<'_>, check: LogCheck, effects: &mut Effects) {
        match check {
            // Raft refuses proposals at once while its quorum is late, so the leader would spin.
            LogCheck::Due
                if self
                    .log_asked_at
                    .is_some_and(|at| view.now.since(at) < TICK) => {}
            LogCheck::Due => {
                self.log_asked_at = Some(view.now);
                let purpose = Proposal::Service(view.name.clone());
                let number = effects.propose(purpose, Command::Batch(Vec::new()));
                self.step = Step::CheckLog(LogCheck::Proposed { number });
            }
            LogCheck::Proposed { .. } => {}
            LogCheck::Committed => self.stop_primary(view),
        }
    }

    /// Notes the outcome of the proposal with this number. None means that it is unknown.
    pub fn on_outcome(&mut self, number: u64, outcome: Option<&Outcome>) {
        if let Step::CheckLog(check) = &mut self.step
            && *check == (LogCheck::Proposed { number })
        {
            *check = outcome.map_or(LogCheck::Due, |_| LogCheck::Committed);
        }
    }

    /// Takes the first step that clients notice.
    fn stop_primary(&mut self, view: &View<'_>) {
        let (step, budget) = match self.way {
            Way::Data => (Step::Quiesce, view.switchover_budget()),
            Way::OnlyLease => stateless::first_step(view, self.change.cause),
        };
        (self.step, self.since, self.until) = (step, view.now, view.now.after(budget));
    }

    /// The primary's status, if the leader heard it after its latest order.
    fn status<'a>(&self, view: &View<'a>) -> Option<&'a InstanceStatus> {
        let known = view.heard(self.change.primary.node);
        known
            .filter(|known| known.heard_at >= self.since)?
            .status(view.name)
    }

    /// The primary's state and position by that status.
    fn reply<'a>(&self, view: &View<'a>) -> Option<(PrimaryState, &'a Position)> {
        // The agent of a process that has exited repeats an old position.
        let status = self.status(view).filter(|status| {
            status.presence != Presence::Exited || status.report.health.serves()
        })?;
        view.has_logged_data(self.change.primary.node)
            .then_some((status.primary_state, goal_of(status)?))
    }

    /// Starts a new survey if the candidate has answered that it is still behind.
    fn ask_again(&mut self, view: &View<'_>, effects: &mut Effects) {
        let (goal, pause) = match &mut self.step {
            Step::Approach(goal) => (goal, SURVEY_AGAIN_AFTER),
            Step::CatchUp(goal) | Step::Verify(goal) => (goal, Millis(0)),
            Step::CheckLog(_) | Step::Quiesce | Step::Fence | Step::WindDown => return,
        };
        let to = self.to.node;
        let is_behind = view.answer(to, goal.survey_id).is_some() && !goal.is_reached(view, to);
        if is_behind && view.now.since(goal.asked_at) >= pause {
            *goal = Goal::new(&goal.position, view.now, effects);
        }
    }

    /// The promotion of the candidate, which keeps the old primary in sync.
    fn promotion(
        &self,
        view: &View<'_>,
        candidate: Considered,
        completeness: Completeness,
    ) -> Promotion {
        let in_sync = [self.change.primary.node, self.to.node];
        let others = view.assignment.acknowledgers();
        Promotion {
            to: self.to,
            in_sync: in_sync.into(),
            syncing: others.filter(|node| !in_sync.contains(node)).collect(),
            fence: FenceProof::Confirmed,
            completeness,
            evidence: Vec::new(),
            considered: vec![candidate],
            old_primary: Position::Empty,
        }
    }

    /// `position` is the candidate's. Both positions are from after the fence.
    fn promotion_of_equal(
        &self,
        view: &View<'_>,
        old_primary: Position,
        position: Position,
    ) -> Promotion {
        let node = view.ctx.name_of(self.change.primary.node);
        let candidate = Considered {
            node: self.to.node,
            position,
            passed_over: None,
            restarted: !view.has_logged_data(self.to.node),
        };
        Promotion {
            evidence: vec![Evidence::WritesPaused { node }],
            old_primary,
            ..self.promotion(view, candidate, Completeness::Equal)
        }
    }

    fn promote(&mut self, view: &View<'_>, promotion: Promotion, effects: &mut Effects) {
        self.change.mark(Phase::Surveyed, view.now);
        self.change.propose(view, promotion, effects);
        // A program that has stopped early must not leave the rest of its time to the log.
        self.until = self.until.min(view.now.after(view.switchover_budget()));
    }

    /// Whether the primary was told to pause or to stop, and the budget for that is not spent yet.
    pub fn is_planned_pause(&self, now: Moment) -> bool {
        !matches!(self.step, Step::Approach(_) | Step::CheckLog(_)) && now < self.until
    }

    pub fn step(&self) -> SwitchoverStep {
        match self.step {
            _ if self.change.is_proposed() => SwitchoverStep::Commit,
            Step::Approach(_) => SwitchoverStep::Approach,
            Step::CheckLog(_) => SwitchoverStep::CheckLog,
            Step::Quiesce => SwitchoverStep::Quiesce,
            Step::CatchUp(_) => SwitchoverStep::CatchUp,
            Step::WindDown => SwitchoverStep::WindDown,
            Step::Fence => SwitchoverStep::Fence,
            Step::Verify(_) => SwitchoverStep::Verify,
        }
    }

    /// The survey that the candidate must answer now.
    pub fn survey_id(&self) -> Option<u64> {
        match &self.step {
            Step::Approach(goal) | Step::CatchUp(goal) | Step::Verify(goal) => Some(goal.survey_id),
            Step::CheckLog(_) | Step::Quiesce | Step::Fence | Step::WindDown => None,
        }
    }
}
