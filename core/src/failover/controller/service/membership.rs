//! Decides when the members of a service change. `core/src/failover/planner/members/mod.rs` has the
//! steps themselves, and `docs/concepts/protocol.md` says why they are safe.
//!
//! Most steps need a barrier. The leader asks the primary for one with a survey, which its agent
//! answers once the rest of the same directive is in force. No timer in this file matters for
//! safety: they only decide how long a member may be unfit.

use super::proposal::{Fate, OpenProposal};
use super::{View, cut_off, replicas};
use crate::failover::controller::effects::Effects;
use crate::failover::planner::members::{Heard, MemberBarrier, MemberChanges, Premise};
use crate::failover::{Presence, Writes};
use crate::records::{Health, InstanceRole, Membership};
use crate::state::{Command, Outcome};
use crate::values::count;
use crate::values::{Comparison, Epoch, Millis, Moment, NodeId, Position};
use std::collections::{BTreeMap, BTreeSet};

/// After this many crashes without a link, a first synchronisation no longer excuses a member. A
/// store that runs out of memory each time it loads its data would otherwise stay a member for
/// ever.
const CRASHES_MAX: u32 = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct Members {
    /// The change that the log may still commit. Meanwhile nothing else changes here. A member that
    /// was attached again could acknowledge writes alone, and then be removed.
    pub proposed: Option<OpenProposal>,
    /// The member that the primary must detach before the log can remove it.
    pub detached: Option<NodeId>,
    /// For how many replicas the primary must wait before the log can record that number.
    raising: u32,
    /// The barrier that the next step needs.
    asked: Option<AskedBarrier>,
    /// Since when the primary's writes have failed.
    failing_since: Option<Moment>,
    /// The members that are silent, failing or not linked.
    unfit: BTreeMap<NodeId, Unfit>,
    /// How often each member's store has exited since it last had a link.
    crashes: BTreeMap<NodeId, u32>,
    /// When instances that did not link may become members again.
    retries: BTreeMap<NodeId, Retry>,
}

#[derive(Debug, Clone)]
struct AskedBarrier {
    survey_id: u64,
    premise: Premise,
    /// The primary's answer.
    position: Option<Position>,
}

impl Members {
    /// Proposes the next change, if the primary serves and a change is due. The instances in
    /// `leaving` are removed without a grace.
    pub fn step(&mut self, view: &View<'_>, leaving: &[NodeId], effects: &mut Effects) {
        if self.proposed.is_some() || !view.may_grant() || !view.is_confirmed() {
            return;
        }
        self.note_unfit(view, leaving);
        let (changes, able) = (changes(view), self.able_to_acknowledge(view, leaving));
        self.raising = self.raising.min(able);
        self.detached = self.next_to_remove(view, leaving);
        let primary = view.primary_status().map(|status| &status.report.position);
        let primary = view.position(primary.unwrap_or(&Position::Unknown));
        let next = changes
            .lower(able)
            .filter(|_| view.policy.mode.goes_on_alone())
            .or_else(|| without_departed(view))
            .or_else(|| changes.admit(&self.newcomers(view, leaving), primary))
            .or_else(|| changes.unbound(&bounded_instances(view)))
            .or_else(|| self.after_barrier(view, &changes, able, effects));
        if let Some(members) = next {
            self.propose(view, members, effects);
        }
    }

    /// Records the data of a primary that an operator has named, and the acknowledgements for which
    /// its store waits already. It gets no directive before that.
    pub fn name_primary(&mut self, view: &View<'_>, effects: &mut Effects) {
        if self.proposed.is_some() || !view.may_grant() || !view.awaits_identity() {
            return;
        }
        let data = view.primary_status().and_then(|status| status.data);
        let Some((primary, data)) = view.primary_node().zip(data) else {
            return;
        };
        let mut members = view.assignment.membership();
        members.identities.insert(primary, data.into());
        members.acks = view.adopted_acks(primary);
        self.propose(view, members, effects);
    }

    fn propose(&mut self, view: &View<'_>, members: Membership, effects: &mut Effects) {
        assert!(
            members.acks <= self.acks(view) || view.awaits_identity(),
            "P2: the log must not count more replicas than the primary waits for"
        );
        let command = Command::SetMembers {
            service: view.name.clone(),
            epoch: view.assignment.epoch,
            expected: view.assignment.modified,
            members,
        };
        self.proposed = Some(OpenProposal::propose(view, command, effects));
        // The primary's orders may have changed in this step, and may change back if the log
        // rejects the proposal. The premise would not show that.
        self.asked = None;
    }

    /// For how many replicas the primary is told to wait. That is never less than the log says.
    pub fn acks(&self, view: &View<'_>) -> u32 {
        let raising = self.raising.min(view.attainable_acks());
        view.assignment.acks.max(raising)
    }

    /// The survey with which the leader asks the primary for a barrier.
    pub fn survey_id(&self) -> Option<u64> {
        let open = self.asked.as_ref().filter(|asked| asked.position.is_none());
        open.map(|asked| asked.survey_id)
    }

    pub fn on_outcome(&mut self, number: u64, outcome: Option<&Outcome>) {
        if let Some(proposal) = &mut self.proposed {
            proposal.on_outcome(number, outcome);
        }
    }

    /// Forgets the proposed change once it can no longer take effect.
    pub fn settle(&mut self, view: &View<'_>, effects: &mut Effects) {
        self.proposed
            .take_if(|proposal| !matches!(proposal.settle(view, effects), Fate::Open));
    }

    /// Lets an instance that did not link try again at once.
    pub fn readmit(&mut self, node: NodeId) {
        self.retries.remove(&node);
    }

    pub fn on_new_primary(&mut self) {
        *self = Self::default();
    }

    /// Takes a step that needs a barrier, and asks for the barrier if a step waits for one.
    fn after_barrier(
        &mut self,
        view: &View<'_>,
        changes: &MemberChanges<'_>,
        able: u32,
        effects: &mut Effects,
    ) -> Option<Membership> {
        let premise = changes.premise(self.acks(view), self.detached);
        let most = view.attainable_acks().min(able);
        let instances = bounded_instances(view);
        let is_needed = premise.detached.is_some()
            || !changes.unbounded(&instances).is_empty()
            || !premise.replaced.is_empty()
            || !premise.following.is_subset(&view.assignment.in_sync)
            || view.assignment.acks < most.min(count(premise.following.iter()));
        if !is_needed {
            (self.asked, self.raising) = (None, 0);
            return None;
        }
        let position = self.barrier_position(view, &premise, effects)?;
        let barrier = MemberBarrier {
            premise: &premise,
            position: &position,
        };
        let possible = most.min(count(changes.caught_up(barrier).iter()));
        if possible > premise.acks {
            self.raising = possible;
            self.barrier_position(view, &changes.premise(possible, self.detached), effects);
            return None;
        }
        // Promise 1: if a member in sync has pledged nothing, a failover concludes that the primary
        // has no pledges. A new member was not asked for the earlier ones, so it must wait until a
        // granted lease covers them.
        let may_confirm = !view.primary_status()?.has_uncovered_pledges;
        let confirmed = changes.confirm(barrier).filter(|_| may_confirm);
        let removed = || {
            let next = changes.remove(barrier)?;
            self.delay_retry(view, premise.detached?);
            Some(next)
        };
        let bounded = || {
            // An earlier report has an earlier test write, which would let too little pass as
            // enough.
            let report = &view.primary_status()?.report;
            let is_earlier = report.position.compare(&position) == Comparison::Behind;
            let bounded = changes.bound(&instances, barrier, report.facts.test_write);
            bounded.filter(|_| !is_earlier)
        };
        confirmed
            .or_else(|| changes.replace(barrier))
            .or_else(removed)
            .or_else(bounded)
    }

    /// The primary's answer to a survey that was begun under this premise.
    fn barrier_position(
        &mut self,
        view: &View<'_>,
        premise: &Premise,
        effects: &mut Effects,
    ) -> Option<Position> {
        let status = view.primary_status()?;
        // Nobody could reach a position in a history that the primary has left.
        let present = view.position(&status.report.position);
        let is_outdated = |position: &Position| {
            *present != Position::Unknown
                && (*position == Position::Unknown || position.history() != present.history())
        };
        self.asked.take_if(|asked| {
            asked.premise != *premise || asked.position.as_ref().is_some_and(is_outdated)
        });
        let asked = self.asked.get_or_insert_with(|| AskedBarrier {
            survey_id: effects.next_number(),
            premise: premise.clone(),
            position: None,
        });
        if let Some(answer) = view.answer(view.primary_node()?, asked.survey_id) {
            asked.position = Some(view.position(&answer.position).clone());
        }
        let position = asked.position.clone();
        position.filter(|position| *position != Position::Unknown)
    }

    /// How many members the primary's writes can count on.
    ///
    /// While writes succeed, that is all of them, because a replica goes on acknowledging when its
    /// agent is away. Otherwise it is those that run and are not being copied, and after the grace
    /// only those that really receive the writes.
    fn able_to_acknowledge(&mut self, view: &View<'_>, leaving: &[NodeId]) -> u32 {
        let fails = view.primary_status().map(|status| status.writes) == Some(Writes::Failing)
            && view.cluster.lease.has_listened(view.ctx);
        self.failing_since = fails.then(|| self.failing_since.unwrap_or(view.now));
        let is_able = |node: &NodeId| {
            if leaving.contains(node) && replicas::has_no_substitute(view) {
                return false;
            }
            let Some(since) = self.failing_since else {
                return true;
            };
            let is_copied = view
                .status(*node)
                .is_some_and(|status| status.report.health == Health::Starting && !status.linked);
            let is_overdue = view.now.since(since) >= view.ctx.automation().replica_grace;
            view.is_running(*node) && !is_copied && (!is_overdue || cut_off::keeps_up(view, *node))
        };
        count(view.assignment.acknowledgers().filter(is_able))
    }

    fn note_unfit(&mut self, view: &View<'_>, leaving: &[NodeId]) {
        let counts: BTreeSet<NodeId> = view.assignment.acknowledgers().collect();
        self.unfit.retain(|node, _| counts.contains(node));
        self.crashes.retain(|node, _| counts.contains(node));
        self.retries
            .retain(|node, _| view.instance(*node).is_some());
        for node in view.others().filter(|node| counts.contains(node)) {
            let status = view.status(node);
            let is_fit = is_linked_or_copied(view, node) && !leaving.contains(&node);
            if is_fit && status.is_some_and(|status| status.linked) {
                self.crashes.remove(&node);
                self.retries.remove(&node);
            }
            let crashes = self.crashes.entry(node).or_default();
            if is_fit && *crashes < CRASHES_MAX {
                self.unfit.remove(&node);
                continue;
            }
            let unfit = self.unfit.entry(node).or_insert(Unfit {
                since: view.now,
                was_down: false,
                has_exited: false,
            });
            unfit.was_down |= !view.is_running(node);
            if !unfit.has_exited && status.is_some_and(|status| status.presence == Presence::Exited)
            {
                unfit.has_exited = true;
                *crashes = crashes.saturating_add(1);
            }
        }
    }

    /// The running instances that are in neither set.
    ///
    /// An instance that reports `Failing`, or did not link the last time, would only be removed
    /// again. So a failing instance waits until it is healthy. An instance that did not link waits
    /// for its retry delay.
    fn newcomers(&self, view: &View<'_>, leaving: &[NodeId]) -> BTreeSet<NodeId> {
        let may_join = |node: &NodeId| {
            let retry = self.retries.get(node);
            let retry = retry.filter(|retry| retry.epoch == view.assignment.epoch);
            let is_fit = view.status(*node).is_some_and(|status| {
                status.presence == Presence::Running
                    && status.report.health != Health::Failing
                    && (status.data.is_some() || view.policy.stateless)
            });
            is_fit
                && !view.assignment.is_member(*node)
                && !leaving.contains(node)
                && !replicas::is_reader(view, *node)
                && retry.is_none_or(|retry| view.now >= retry.at)
        };
        view.others().filter(may_join).collect()
    }

    /// A member that is leaving, or was unfit for longer than the replica grace, if enough others
    /// are in sync.
    fn next_to_remove(&self, view: &View<'_>, leaving: &[NodeId]) -> Option<NodeId> {
        let grace = view.ctx.automation().replica_grace;
        let is_overdue = |node: &NodeId| {
            // One that waits for its turn to be copied has no link, but still acknowledges.
            let unfit = self.unfit.get(node);
            let unfit = unfit.filter(|_| !replicas::waits_for_copy(view, *node));
            leaving.contains(node)
                || unfit.is_some_and(|unfit| view.now.since(unfit.since) >= grace)
        };
        let lost = view.assignment.acknowledgers().find(is_overdue)?;
        // With two lost replicas, the primary could detach the one that returns first. Then no
        // write could be acknowledged. So only members that are not lost count as remaining.
        let remaining = view
            .assignment
            .acknowledgers()
            .filter(|node| view.assignment.in_sync.contains(node) && !is_overdue(node));
        // Only a member in sync can end the pledges of a primary that is lost. A primary that has
        // gone on alone is not replaced anyway, and must not need a dead node's pledge.
        let witnesses = u32::from(!matches!(
            view.policy.mode,
            crate::records::Mode::Synchronous { .. }
        ));
        (count(remaining) >= self.acks(view).max(witnesses)).then_some(lost)
    }

    /// Decides when an instance that did not link may become a member again. The delay doubles each
    /// time, from 2 to 16 times the replica grace, because no other instance can be proven complete
    /// while a silent one is a member.
    ///
    /// An instance that was down during the grace has not had that long to link, as when it
    /// restarts after a copy. It may try again at once, but only the first time. Otherwise one that
    /// keeps crashing would always be a member.
    fn delay_retry(&mut self, view: &View<'_>, node: NodeId) {
        if !view.assignment.syncing.contains(&node) || replicas::is_reader(view, node) {
            return;
        }
        let (epoch, grace) = (view.assignment.epoch, view.ctx.automation().replica_grace);
        let was_down = self.unfit.get(&node).is_some_and(|unfit| unfit.was_down);
        let shortest = Millis(grace.0.saturating_mul(2));
        let longest = Millis(grace.0.saturating_mul(16));
        let pause = match self.retries.get(&node).filter(|last| last.epoch == epoch) {
            None if was_down => Millis(0),
            None => shortest,
            Some(last) => Millis(last.pause.0.saturating_mul(2)).clamp(shortest, longest),
        };
        let at = view.now.after(pause);
        self.retries.insert(node, Retry { epoch, pause, at });
    }
}

fn changes<'a>(view: &View<'a>) -> MemberChanges<'a> {
    let heard = |node| {
        let status = view.status(node)?;
        let role = Some((InstanceRole::Replica, view.assignment.epoch));
        let heard = Heard {
            data: view.data(node),
            position: view.position(&status.report.position).clone(),
            follows: status.linked && status.report.role == role,
        };
        Some((node, heard))
    };
    MemberChanges {
        assignment: view.assignment,
        heard: view.others().filter_map(heard).collect(),
    }
}

/// The instances whose data the log bounds while they are no members.
fn bounded_instances(view: &View<'_>) -> BTreeSet<NodeId> {
    let has_bounds = !view.policy.stateless && view.ctx.state.has_level(2);
    let nodes = view.nodes().filter(|node| view.has_reported(*node));
    nodes.filter(|_| has_bounds).collect()
}

/// Removes the standbys that have left. They have no data, and the primary would ask them for
/// pledges in vain.
///
/// The last in-sync one stays if it may come back. Should the primary die meanwhile, only its word
/// can prove that.
fn without_departed(view: &View<'_>) -> Option<Membership> {
    if !view.policy.stateless {
        return None;
    }
    let has_left = |node: &NodeId| {
        view.instance(*node)
            .is_some_and(|instance| view.ctx.state.has_left(instance))
    };
    let mut departed: BTreeSet<NodeId> = view.assignment.acknowledgers().filter(has_left).collect();
    let witnesses = || {
        view.assignment
            .acknowledgers()
            .filter(|node| view.assignment.in_sync.contains(node))
    };
    if !view.policy.needs_quorum
        && view.policy.replicas > 0
        && witnesses().all(|node| departed.contains(&node))
        && let Some(last) = witnesses().find(|node| !view.ctx.state.is_ephemeral(*node))
    {
        departed.remove(&last);
    }
    (!departed.is_empty()).then(|| {
        let mut next = view.assignment.membership();
        departed.into_iter().for_each(|node| next.remove(node));
        next
    })
}

/// When an instance that did not link to the primary of this epoch may become a member again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Retry {
    epoch: Epoch,
    pause: Millis,
    at: Moment,
}

/// A member that is silent, failing or not linked.
#[derive(Debug, Clone, Copy)]
struct Unfit {
    since: Moment,
    /// Whether its store was not known to run at some time since then, as during a copy.
    was_down: bool,
    /// Whether its store is known to have exited since then. That counts as one crash.
    has_exited: bool,
}

/// Whether an instance follows the primary, or is in its first synchronisation. That may take
/// hours, and its agent reports `Starting` meanwhile.
fn is_linked_or_copied(view: &View<'_>, node: NodeId) -> bool {
    let syncing = view.assignment.syncing.contains(&node);
    view.status(node)
        .is_some_and(|status| match status.report.health {
            Health::Healthy | Health::Degraded => status.linked,
            Health::Starting => status.linked || syncing,
            Health::Unknown | Health::Failing => false,
        })
}
