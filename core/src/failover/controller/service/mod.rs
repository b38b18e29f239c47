//! One service with a primary, as a state machine. It reads a [`View`], and acts through
//! [`Effects`].
//!
//! ```text
//!            primary failed, or operator asks
//!          ┌──────────────────────────────────► Failover ────┐
//!   Steady ┤                                                 ├─► Steady, after the commit
//!          └──────────────────────────────────► Switchover ──┘   or a blocker
//!            drain, stuck primary, or operator asks
//! ```
//!
//! A switchover whose fence has cost the primary its data goes on as a failover.
//!
//! A new era begins with the stage RollCall, which ends in Steady.
//!
//! Every change of stage is in this file. [`start`] decides whether a change of primary begins.
//!
//! A service without data uses the same protocol, which then amounts to leader election. Because
//! all its instances count as equally complete, the leader picks the first primary by itself. Each
//! lease has its own epoch, even when the same node receives the next lease.

mod activity;
pub(crate) mod assessment;
pub(crate) mod candidates;
mod change;
pub(crate) mod choice;
mod cut_off;
mod directive;
pub(crate) mod failed;
mod failover;
pub(crate) mod first;
mod flapping;
mod lag;
pub(crate) mod leases;
pub(crate) mod left_behind;
mod membership;
pub(crate) mod observed;
mod order;
mod proposal;
pub(crate) mod replicas;
pub(crate) mod restraint;
pub(crate) mod roll_call;
pub(crate) mod serving;
pub(crate) mod start;
mod switchover;
mod view;

pub(super) use replicas::has_its_place;
pub(crate) use view::View;

use super::{OperatorRequest, effects::Effects};
use crate::failover::Directive;
use crate::failover::controller::times::{PAUSE_AGAIN_AFTER, RETRY_AFTER};
use crate::failover::decision::{Blocker, BlockerKind, Notice, SwitchoverStep};
use crate::records::Cause;
use crate::state::Outcome;
use crate::values::{Member, Moment, NodeId, Position, ServiceName};
use assessment::Assessment;
use change::{Change, Unconfirmed};
use cut_off::CutOff;
use failover::Failover;
use membership::Members;
use observed::Observed;
use order::OpenOrder;
use proposal::Fate;
use roll_call::RollCall;
use std::collections::BTreeMap;
use switchover::Switchover;

/// The leader's state for one service.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceState {
    pub stage: Stage,
    /// The outstanding leases, and what earlier heartbeats have shown.
    pub observed: Observed,
    /// Whether the primary lacks replicas that another instance would have.
    pub cut_off: CutOff,
    /// Which instances are about to join or leave the in-sync set.
    members: Members,
    /// The orders of operators that an instance's agent has not answered yet.
    orders: Vec<OpenOrder>,
    /// The latest decision not to act, and when the leader made it.
    pub blocked: Option<(Blocker, Moment)>,
    /// When the leader last cancelled a switchover. This is separate from `blocked`, which a later
    /// hold overwrites.
    aborted_at: Option<Moment>,
    /// Earliest moment for another attempt after a blocker.
    retry_at: Moment,
    /// A committed change of primary whose receipt has no confirmation yet.
    unconfirmed: Option<Unconfirmed>,
    /// The current directive for each node.
    directives: BTreeMap<NodeId, Directive>,
}

/// The change of primary that is under way.
#[derive(Debug, Clone, Default)]
pub(crate) enum Stage {
    #[default]
    Steady,
    Failover(Failover),
    Switchover(Switchover),
    RollCall(RollCall),
}

impl ServiceState {
    /// The state of a service that this leader sees for the first time.
    pub fn inherit(view: &View<'_>) -> Self {
        Self {
            observed: Observed::inherit(view),
            unconfirmed: Unconfirmed::inherit(view),
            ..Self::default()
        }
    }

    /// Decides with everything that the leader knows now. Returns the nodes whose directives have
    /// changed.
    pub fn step(&mut self, view: &View<'_>, effects: &mut Effects) -> Vec<NodeId> {
        self.observed.leases.forget_past(view.now);
        if roll_call::is_due(view) {
            self.call_roll().advance(view, effects);
            return Vec::new();
        }
        self.unconfirmed
            .take_if(|unconfirmed| unconfirmed.complete(view, effects));
        self.end_roll_call(view);
        self.members.settle(view, effects);
        // The entry changes the assignment's revision, and would void a promotion.
        if !self.is_changing() {
            self.members.name_primary(view, effects);
        }
        self.answer_orders(view, effects);
        self.observed.lags.measure(view);
        self.observed.note_writes(view);
        self.observed.note_primarys_word(view);
        self.directives
            .retain(|node, _| view.instance(*node).is_some());
        self.cut_off = self.cut_off.next(view, &self.observed);
        if let Err(blocker) = self.advance(view, effects) {
            self.blocker(view.name, view.now, blocker, effects);
        }
        // P1: that includes instances that have left, whose last directive may be a primary's.
        let instances = view.ctx.state.instances(view.name);
        let heard = instances.filter_map(|instance| view.heard(instance.node));
        let changed = heard.filter(|known| self.update_directive(view, known.member));
        changed.map(|known| known.member.node).collect()
    }

    fn answer_orders(&mut self, view: &View<'_>, effects: &mut Effects) {
        self.orders.retain(|order| {
            let Some(outcome) = order.outcome(view) else {
                return true;
            };
            self.members.readmit(order.node);
            effects.answer(order.ask, outcome);
            false
        });
    }

    fn call_roll(&mut self) -> &mut RollCall {
        if !matches!(self.stage, Stage::RollCall(_)) {
            self.stage = Stage::RollCall(RollCall::default());
        }
        let Stage::RollCall(call) = &mut self.stage else {
            unreachable!("the stage was set above");
        };
        call
    }

    /// Goes on after the log has adopted the result of a roll call.
    fn end_roll_call(&mut self, view: &View<'_>) {
        if !matches!(self.stage, Stage::RollCall(_)) {
            return;
        }
        self.stage = Stage::Steady;
        if let Some(primary) = view.assignment.primary {
            // An earlier leader may have granted a lease until the primary's agent heard of this
            // era.
            let lease = view
                .ctx
                .with_drift(view.ctx.state.longest_lease_on(primary.node));
            self.observed.leases.granted(primary, view.now.after(lease));
            // Otherwise the leader would stop the primary, for fear that an unknown member has a
            // lease.
            if view.primary().is_some() {
                self.observed.on_heartbeat(view, primary);
            }
        }
    }

    fn advance(&mut self, view: &View<'_>, effects: &mut Effects) -> Result<(), Blocker> {
        if let Some(proposed) = self
            .change_mut()
            .and_then(|change| change.proposed.as_mut())
        {
            match proposed.proposal.settle(view, effects) {
                // Promises 2 and 3: the fence and the survey hold for as long as the stage lasts.
                Fate::Open => return Ok(()),
                Fate::Settled => self.end_by_state(view, effects)?,
                Fate::Rejected(reject) => return Err(Blocker::NotCommitted { reject }),
            }
        }
        if !self.is_changing() {
            self.stage = self.watch_primary(view, effects)?;
        }
        if let Stage::Switchover(switchover) = &self.stage
            && let Some(failover) = switchover.as_failover(view)
        {
            self.stage = Stage::Failover(failover);
        }
        match &mut self.stage {
            Stage::Steady | Stage::RollCall(_) => Ok(()),
            Stage::Failover(failover) => {
                if let (Some(detected), Some((blocker, _))) =
                    (self.observed.failed_since, &self.blocked)
                {
                    failover.note_block(view, detected, blocker);
                }
                failover.advance(view, &self.observed, effects)
            }
            Stage::Switchover(switchover) => switchover.advance(view, effects),
        }
    }

    /// Goes on once the replicated state shows whether the promotion was committed or is void.
    fn end_by_state(&mut self, view: &View<'_>, effects: &mut Effects) -> Result<(), Blocker> {
        let Some((change, moved)) = self
            .change()
            .and_then(|change| Some((change, change.seen_in_state(view)?)))
        else {
            return match &mut self.stage {
                Stage::Failover(failover) => failover.choose_again(),
                Stage::Switchover(switchover) => {
                    switchover.compare_again(view);
                    Ok(())
                }
                Stage::Steady | Stage::RollCall(_) => Ok(()),
            };
        };
        if let Some(ask) = self.open_request() {
            let is_back = change.cause == Cause::Switchover && moved.to == change.primary.node;
            let node = view.ctx.name_of(moved.to);
            effects.answer(
                ask,
                if is_back {
                    Err(Blocker::WentAway { node })
                } else {
                    Ok(moved)
                },
            );
        }
        self.unconfirmed = Some(change.committed(moved.epoch, view.now));
        self.stage = Stage::Steady;
        self.blocked = None;
        self.observed.on_new_primary(view.now);
        self.members.on_new_primary();
        Ok(())
    }

    /// Judges the primary of a steady service, and returns the next stage.
    fn watch_primary(&mut self, view: &View<'_>, effects: &mut Effects) -> Result<Stage, Blocker> {
        self.observed.note_idle(view);
        let may_retry = view.now >= self.retry_at;
        let assessment = assessment::judge(view, &self.observed, self.cut_off);
        self.observed.failed_since = match assessment {
            Assessment::Failed(_) => self.observed.failed_since.or(Some(view.now)),
            Assessment::Watching(_) | Assessment::AgentGrace(_) => self.observed.failed_since,
            Assessment::Fine => None,
        };
        match assessment {
            Assessment::Failed(failed) if may_retry => {
                // After the pause of a crash loop, another machine gets its turn as usual.
                let is_held = !matches!(self.blocked, None | Some((Blocker::CrashLoop { .. }, _)));
                let aborted_at = self.aborted_at;
                return start::on_failure(
                    view,
                    &self.observed,
                    failed,
                    is_held,
                    aborted_at,
                    effects,
                );
            }
            Assessment::Failed(_) | Assessment::Watching(_) => {}
            Assessment::AgentGrace(blocker) => self.blocked = Some((blocker, view.now)),
            Assessment::Fine => {
                let leaving = self.orders.iter().filter(|order| order.must_leave);
                let readers = replicas::leaving_readers(view, self.members.detached);
                let leaving = Vec::from_iter(leaving.map(|order| order.node).chain(readers));
                self.members.step(view, &leaving, effects);
                if may_retry && !self.would_pause_in_vain(view) {
                    self.blocked = None;
                    return start::if_due(view, &self.observed, effects);
                }
            }
        }
        Ok(Stage::Steady)
    }

    /// Whether the latest switchover has failed for want of the primary's position, and the
    /// position is still unknown. A drain that tried again at once would keep the writes paused for
    /// most of the time.
    pub fn would_pause_in_vain(&self, view: &View<'_>) -> bool {
        let Some((
            Blocker::SwitchoverTimedOut {
                step: SwitchoverStep::Quiesce,
                ..
            },
            held_at,
        )) = &self.blocked
        else {
            return false;
        };
        let position = view.primary_status().map(|status| &status.report.position);
        start::must_hand_over(view)
            && position == Some(&Position::Unknown)
            && view.now.since(*held_at) < PAUSE_AGAIN_AFTER
    }

    /// Ends the change under way, and answers its operator. Keeps the reason for `explain`.
    fn blocker(
        &mut self,
        service: &ServiceName,
        now: Moment,
        blocker: Blocker,
        effects: &mut Effects,
    ) {
        if self
            .blocked
            .as_ref()
            .is_none_or(|(last, _)| *last != blocker)
        {
            effects.log(Notice::Blocked {
                service: service.clone(),
                blocker: blocker.clone(),
            });
        }
        if let Some(ask) = self.open_request() {
            effects.answer(ask, Err(blocker.clone()));
        }
        self.stage = Stage::Steady;
        self.retry_at = now.after(RETRY_AFTER);
        if blocker.kind() == BlockerKind::Aborted {
            self.aborted_at = Some(now);
        }
        self.blocked = Some((blocker, now));
    }

    pub fn on_heartbeat(&mut self, view: &View<'_>, member: Member) {
        self.observed.on_heartbeat(view, member);
    }

    pub fn on_request(
        &mut self,
        view: &View<'_>,
        ask: u64,
        request: OperatorRequest,
        effects: &mut Effects,
    ) -> Result<(), Blocker> {
        if roll_call::is_due(view) {
            return Err(roll_call::blocker(view));
        }
        self.end_roll_call(view);
        if let Some(activity) = self.activity(view) {
            let service = view.name.clone();
            return Err(Blocker::Busy { service, activity });
        }
        let order = match request {
            OperatorRequest::Rebuild { from, replica, .. } => {
                OpenOrder::rebuild(view, ask, from, replica, effects)?
            }
            OperatorRequest::Restart { node, discard, .. } => {
                OpenOrder::restart(view, ask, node, discard, effects)?
            }
            OperatorRequest::Verify { node, .. } => OpenOrder::verify(view, ask, node, effects)?,
            OperatorRequest::Switchover { .. }
            | OperatorRequest::Failover { .. }
            | OperatorRequest::Reseed { .. } => {
                self.stage = start::on_request(view, &self.observed, ask, request, effects)?;
                return Ok(());
            }
        };
        self.orders.push(order);
        Ok(())
    }

    /// Passes an outcome to the part that has made the proposal. None means that it is unknown.
    pub fn on_outcome(&mut self, number: u64, outcome: Option<&Outcome>) {
        self.members.on_outcome(number, outcome);
        if let Some(proposed) = self
            .change_mut()
            .and_then(|change| change.proposed.as_mut())
        {
            proposed.proposal.on_outcome(number, outcome);
        }
        if let Stage::Switchover(switchover) = &mut self.stage {
            switchover.on_outcome(number, outcome);
        }
    }

    /// Updates a member's directive without running the state machine. Also records the primary's
    /// position, because the bound on a loss depends on it.
    pub fn refresh(&mut self, view: &View<'_>, member: Member) {
        self.observed.note_position(view);
        self.update_directive(view, member);
    }

    /// Computes a member's directive. Returns whether the directive has changed.
    fn update_directive(&mut self, view: &View<'_>, member: Member) -> bool {
        let directive = self.directive(view, member);
        let changed = self.directives.get(&member.node) != Some(&directive);
        self.directives.insert(member.node, directive);
        changed
    }

    /// Hands out a member's directive for a grant. Records a primary's lease before the grant is
    /// sent.
    pub fn issue(&mut self, view: &View<'_>, member: Member) -> Option<Directive> {
        let is_silent = matches!(self.stage, Stage::RollCall(_)) || roll_call::is_due(view);
        let directive = self.directives.get(&member.node).filter(|_| !is_silent)?;
        if directive.renews_lease() && view.may_grant() {
            // The member counts from the heartbeat that the grant answers. If the leader counted
            // from now, each new order for another service on a lost node would put the failover
            // off.
            let answered = view.cluster.members.member(member);
            let since = answered.map_or(view.now, |known| known.heard_at);
            let until = since.after(view.primary_lease());
            assert!(
                !self.observed.leases.others(member, view.now),
                "P1: no lease is granted while another may run"
            );
            assert!(
                view.primary_lease() <= view.longest_lease(),
                "P1: a new leader must know the longest lease"
            );
            self.observed.leases.granted(member, until);
        }
        // Such a primary may take writes already. Its lease is recorded all the same, because a
        // failover would otherwise take its report from before any order for a fence proof.
        let is_unidentified = view.awaits_identity()
            && view.assignment.primary == Some(member)
            && !self.is_changing();
        (!is_unidentified).then(|| directive.clone())
    }

    fn change(&self) -> Option<&Change> {
        match &self.stage {
            Stage::Steady | Stage::RollCall(_) => None,
            Stage::Failover(failover) => Some(&failover.change),
            Stage::Switchover(switchover) => Some(&switchover.change),
        }
    }

    fn change_mut(&mut self) -> Option<&mut Change> {
        match &mut self.stage {
            Stage::Steady | Stage::RollCall(_) => None,
            Stage::Failover(failover) => Some(&mut failover.change),
            Stage::Switchover(switchover) => Some(&mut switchover.change),
        }
    }

    /// The numbers of the operators' requests that wait for an answer.
    pub fn open_requests(&self) -> impl Iterator<Item = u64> {
        self.orders
            .iter()
            .map(|order| order.ask)
            .chain(self.open_request())
    }

    /// The request that has begun the present stage.
    fn open_request(&self) -> Option<u64> {
        Some(self.change()?.request.as_ref()?.ask)
    }

    /// Whether a failover or a switchover is under way.
    pub fn is_changing(&self) -> bool {
        self.change().is_some()
    }

    /// Whether a commit may let this service continue.
    pub fn is_busy(&self) -> bool {
        !matches!(self.stage, Stage::Steady)
            || self.members.proposed.is_some()
            || self.unconfirmed.is_some()
    }
}
