//! Failover: replaces a primary that has failed. None of its steps needs a response from the failed
//! node.
//!
//! 1. **Fence.** The leader obtains a fence proof for the old primary (promise 2).
//! 2. **Survey.** Every other instance detaches from the old primary and reports its replication
//!    position. From then on it gives the old primary no more pledges, which could otherwise keep
//!    that primary running. The old primary answers too if its store has restarted.
//! 3. **Choice.** The planner's function `choose` picks the new primary, or says why there is none.
//! 4. **Commit.** The leader proposes the command `Promote`, whose log entry includes the receipt.
//!    In `apply`, every server checks the fence proof and the proof of completeness again.
//! 5. **Promotion.** The new primary receives its grant and confirms the promotion. Only then are
//!    the other instances told to replicate from it.

use super::candidates::{self, Initiator};
use super::change::{Change, Promotion};
use super::choice::{choose_after_failure, choose_or_interim};
use super::observed::Observed;
use super::{View, assessment, replicas};
use crate::failover::controller::TICK;
use crate::failover::controller::effects::Effects;
use crate::failover::controller::times::{BLOCK_NAMED_AFTER, NEEDED_ANSWER_WITHIN};
use crate::failover::decision::Blocker;
use crate::failover::planner::failover::FailoverDecision;
use crate::failover::{InstanceStatus, Presence};
use crate::records::{Cause, Evidence, FenceProof, Permission, Phase};
use crate::values::{Millis, Moment, NodeId, Note};

#[derive(Debug, Clone)]
pub(crate) struct Failover {
    pub change: Change,
    pub evidence: Vec<Evidence>,
    pub since: Moment,
    pub fence: Option<FenceProof>,
    pub survey: Option<Survey>,
    /// The only node that may take over, if an operator has named one or keeps the role there.
    pub only: Option<NodeId>,
    /// The node for which a switchover was meant, if this failover has taken over from one.
    pub intended: Option<NodeId>,
    /// What the failover may lose without a proof or a best survivor.
    pub permission: Permission,
    /// Whether an operator vouches that the old primary takes no more writes.
    pub vouched: bool,
}

impl Failover {
    pub fn new(change: Change, evidence: Vec<Evidence>, since: Moment) -> Self {
        Self {
            change,
            evidence,
            since,
            fence: None,
            survey: None,
            only: None,
            intended: None,
            permission: Permission::None,
            vouched: false,
        }
    }

    /// Notes that the primary had failed at `detected` already, and what was in the way since. The
    /// receipt would otherwise count that time as detection.
    pub fn note_block(&mut self, view: &View<'_>, detected: Moment, blocker: &Blocker) {
        let lasted = self.since.since(detected);
        let is_noted = |evidence: &Evidence| matches!(evidence, Evidence::Blocked { .. });
        if lasted < BLOCK_NAMED_AFTER
            || !view.ctx.state.has_level(2)
            || self.evidence.iter().any(is_noted)
        {
            return;
        }
        self.change.mark(Phase::Detected, detected);
        self.change.mark(Phase::Unblocked, self.since);
        let why = Note::truncated(blocker.why().trim_end_matches('.'));
        self.evidence.push(Evidence::Blocked { lasted, why });
    }

    /// Takes every step that is possible now. A blocker ends the failover.
    pub fn advance(
        &mut self,
        view: &View<'_>,
        observed: &Observed,
        effects: &mut Effects,
    ) -> Result<(), Blocker> {
        // A first primary needs no survey. A blocker here would leave its receipt unconfirmed.
        if self.change.is_proposed() {
            return Ok(());
        }
        if view.assignment.primary != Some(self.change.primary) {
            return Err(Blocker::Overtaken);
        }
        self.change.mark(Phase::Detected, self.since);
        if self.fence.is_none() {
            self.fence = self.fence_proof(view, observed);
            if matches!(self.fence, Some(FenceProof::LeaseOver { .. })) {
                assessment::stops_with_its_lease(view)?;
            }
        }
        let Some(fence) = self.fence else {
            return Ok(());
        };
        self.change.mark(Phase::Fenced, view.now);
        let survey = *self.survey.get_or_insert_with(|| Survey {
            id: effects.next_number(),
            since: view.now,
        });
        if !survey.is_over(view, fence) {
            return Ok(());
        }
        if self.awaits_late_answer(view, observed, survey) {
            return Ok(());
        }
        self.change.mark(Phase::Surveyed, view.now);
        if survey.may_live_on_pledges(view, fence) {
            let service = view.name.clone();
            let node = view.ctx.name_of(self.change.primary.node);
            return Err(match view.is_primary_replaced() {
                true => Blocker::FormerMachine { service, node },
                false => Blocker::MayLiveOnPledges { service, node },
            });
        }
        let decision = self.decide(view, observed, survey)?;
        if decision.completeness.is_lossless() || !self.may_be_storm(view) {
            self.promote(view, observed, fence, decision, effects);
        }
        Ok(())
    }

    /// Goes on after the promotion has become void. The fence and the answers to the survey still
    /// hold. A first primary was chosen without them, on evidence that may have changed.
    pub fn choose_again(&mut self) -> Result<(), Blocker> {
        self.change.proposed = None;
        self.survey.map(drop).ok_or(Blocker::Overtaken)
    }

    /// Whether an answer that has missed the survey's time may still improve the decision.
    fn awaits_late_answer(&self, view: &View<'_>, observed: &Observed, survey: Survey) -> bool {
        let mut late = survey.late_instances(view).peekable();
        if late.peek().is_none() {
            return false;
        }
        match self.decide(view, observed, survey) {
            // After a blocker the replicas try to follow the dead primary again, which delays their
            // next answer too. Without this wait, a slow replica would miss every survey.
            Err(_) => true,
            Ok(decision) if decision.completeness.is_lossless() => false,
            // A replica with fewer writes must not take over only because it answered first.
            Ok(_) => {
                late.any(|node| view.assignment.in_sync.contains(&node) && view.hears_grants(node))
            }
        }
    }

    /// Promise 2: the proof that the old primary no longer serves. None while there is no proof.
    fn fence_proof(&self, view: &View<'_>, observed: &Observed) -> Option<FenceProof> {
        // No process of the old incarnation is left once the same machine has joined again.
        let node = self.change.primary.node;
        if view.ctx.member(node) != Some(self.change.primary)
            && !view.is_primary_replaced()
            && view
                .status(node)
                .is_some_and(|status| status.primary_state.writes_in().is_none())
        {
            return Some(FenceProof::Exited);
        }
        let over = view.now >= observed.leases.until(self.change.primary);
        // A heartbeat from before the failover began proves nothing. The leader had not told the
        // primary to stop yet.
        let heard = view.primary().filter(|known| view.is_heard(known));
        let known = heard.filter(|known| known.heard_at >= self.since);
        let status = known.and_then(|known| known.status(view.name));
        if let Some(status) =
            status.filter(|status| over && status.primary_state.writes_in().is_none())
        {
            return Some(match status.presence {
                Presence::Exited => FenceProof::Exited,
                Presence::Running | Presence::Unknown => FenceProof::Confirmed,
            });
        }
        if self.vouched {
            return Some(FenceProof::Operator);
        }
        // The lease of a primary that has stopped long ago is over too. But that proof needs an
        // in-sync replica, and the primary's next heartbeat does not.
        let has_stopped = |status: &InstanceStatus| status.primary_state.writes_in().is_none();
        if heard.is_some() && view.primary_status().is_some_and(has_stopped) {
            return None;
        }
        let silent = view.now.since(self.change.base);
        over.then_some(FenceProof::LeaseOver { silent })
    }

    fn decide(
        &self,
        view: &View<'_>,
        observed: &Observed,
        survey: Survey,
    ) -> Result<FailoverDecision, Blocker> {
        let initiator = match self.change.request {
            Some(_) => Initiator::Operator,
            None => Initiator::Leader,
        };
        let mut input = candidates::input(view, observed, Some(survey.id), initiator);
        input.only = self.only;
        input.intended = self.intended;
        input.permission = self.permission;
        // A primary that was not fenced may go on taking writes. So its last report bounds nothing.
        input.bounds_loss &= self.is_stopped(view);
        if self.change.cause == Cause::NodeLost {
            input.avoid = view.ctx.zone_of(self.change.primary.node);
        }
        match initiator {
            Initiator::Operator => choose_or_interim(view, &input),
            Initiator::Leader => choose_after_failure(view, observed, input),
        }
    }

    /// Whether the old primary has stopped, as far as the leader knows. Without a fence, nothing
    /// stops one that still answers.
    fn is_stopped(&self, view: &View<'_>) -> bool {
        let is_seen = matches!(self.fence, Some(FenceProof::Confirmed | FenceProof::Exited));
        let is_agent_gone = view.status(self.change.primary.node).is_none();
        let is_missed = |evidence: &Evidence| matches!(evidence, Evidence::DoesNotAnswer { .. });
        let is_lost = self.change.cause == Cause::NodeLost && is_agent_gone;
        let hangs = self.change.cause == Cause::Stuck
            && self.evidence.iter().any(is_missed)
            && view.is_primary_failing();
        is_seen || self.vouched || is_lost || hangs
    }

    /// Bounds in time the writes that only the old primary may have. None if it was not seen to
    /// stop.
    fn covered(
        &self,
        view: &View<'_>,
        observed: &Observed,
        fence: FenceProof,
        decision: &FailoverDecision,
    ) -> Option<Evidence> {
        let chosen = decision
            .considered
            .iter()
            .find(|row| row.node == decision.to)?;
        let since = observed.covered_at(view, &chosen.position)?;
        // The agent read the position before the leader heard of it. A lease is the longest such
        // delay that counts.
        let within = view.now.since(since).plus(view.primary_lease());
        let node = view.ctx.name_of(self.change.primary.node);
        (self.is_stopped(view) && fence != FenceProof::Operator)
            .then_some(Evidence::Covered { node, within })
    }

    /// Whether the leader cannot rule out a storm yet. Other nodes may have been lost at the same
    /// moment, and the leader notices them up to a heartbeat later.
    fn may_be_storm(&self, view: &View<'_>) -> bool {
        let lost = matches!(self.change.cause, Cause::NodeLost | Cause::AgentLost);
        let noticed = view.ctx.tempo(true).1.plus(TICK).plus(TICK);
        // The leader counts other nodes as lost only after the configured lease. The primary's
        // lease may be shorter.
        let noticed = noticed.plus(view.ctx.primary_lease().minus(view.primary_lease()));
        lost && view.now.since(self.since) < noticed
    }

    fn promote(
        &mut self,
        view: &View<'_>,
        observed: &Observed,
        fence: FenceProof,
        decision: FailoverDecision,
        effects: &mut Effects,
    ) {
        let Some(to) = view.ctx.member(decision.to) else {
            return;
        };
        let covered = self.covered(view, observed, fence, &decision);
        let is_interim = match decision.to == self.change.primary.node {
            true => replicas::has_interim_primary(view),
            false => replicas::opt_out(view, decision.to).is_some(),
        };
        let interim = is_interim.then_some(Evidence::Interim);
        // P2: a silent member still follows the old primary, and could acknowledge its writes
        // again.
        let goes_on = decision.to == self.change.primary.node && !view.policy.stateless;
        let stays = |node| is_surveyed(view, node) || (goes_on && view.assignment.is_member(node));
        let behind = |node: &NodeId| stays(*node) && !decision.equals.contains(node);
        let promotion = Promotion {
            to,
            syncing: view.candidates().filter(behind).collect(),
            in_sync: decision.equals,
            fence,
            completeness: decision.completeness,
            evidence: self
                .evidence
                .iter()
                .cloned()
                .chain(covered)
                .chain(interim)
                .collect(),
            considered: decision.considered,
            old_primary: decision.old_primary,
        };
        self.change.propose(view, promotion, effects);
    }
}

/// Whether an instance runs, so that it should answer a survey and follow the next primary.
fn is_surveyed(view: &View<'_>, node: NodeId) -> bool {
    view.is_running(node) || view.restarted_primary() == Some(node)
}

/// A survey: the leader asks every candidate for its position.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Survey {
    pub id: u64,
    since: Moment,
}

impl Survey {
    /// Whether every running instance has answered, or the time has run out. The survey waits
    /// longer while a pledge may run.
    fn is_over(self, view: &View<'_>, fence: FenceProof) -> bool {
        // A freshly booted node refuses promotion for a while. So the old primary's node is awaited
        // only if the others give no proof.
        let awaited = |node| view.primary_node() != Some(node);
        let (mut complete, mut is_pledged) = (true, false);
        for node in view
            .others()
            .filter(|node| awaited(*node) && view.is_running(*node))
        {
            match view.answer(node, self.id) {
                Some(answer) if answer.pledged.0 == 0 => {}
                Some(_) => is_pledged = true,
                None => complete = false,
            }
        }
        let automation = view.ctx.automation();
        let mut time_limit = automation.survey;
        if is_pledged || self.may_live_on_pledges(view, fence) {
            time_limit = time_limit.plus(view.longest_lease());
        }
        (complete && !is_pledged) || view.now.since(self.since) >= time_limit
    }

    /// The healthy instances that have not answered yet, and may still do so.
    fn late_instances(self, view: &View<'_>) -> impl Iterator<Item = NodeId> {
        let is_late = move |other: &NodeId| {
            let healthy = view
                .status(*other)
                .is_some_and(|status| status.report.health.serves());
            let answer = view.answer(*other, self.id);
            let is_booting = view.primary_node() == Some(*other)
                && answer.is_some_and(|answer| answer.pledged > Millis(0));
            healthy && is_surveyed(view, *other) && (answer.is_none() || is_booting)
        };
        let may_answer = view.now.since(self.since) < NEEDED_ANSWER_WITHIN;
        view.candidates()
            .filter(move |node| may_answer && is_late(node))
    }

    /// An expired lease alone does not stop a primary that has pledges from all other members. So
    /// another in-sync member must answer that it pledges nothing.
    fn may_live_on_pledges(self, view: &View<'_>, fence: FenceProof) -> bool {
        let in_sync = view.assignment.in_sync.iter().copied();
        let others = in_sync.filter(|node| Some(*node) != view.primary_node());
        let mut answers = others.filter_map(|other| view.answer(other, self.id));
        matches!(fence, FenceProof::LeaseOver { .. })
            && !view.needs_quorum()
            && !answers.any(|reply| reply.pledged.0 == 0)
    }
}
