//! Membership: which instances may acknowledge writes.
//!
//! Under the policy `never`, a write is acknowledged once it is on the primary and on `write_acks`
//! other instances. To keep promise 3, the leader must know which instances those can be, so a
//! service's assignment in the log names two sets. The instances in `in_sync` have every write that
//! was acknowledged before the set was committed. Those in `syncing` may acknowledge new writes,
//! but may lack older ones.
//!
//! | Change | Allowed when |
//! |---|---|
//! | A new instance joins `syncing`. | It is running, and does not replicate from the primary yet. |
//! | An instance moves from `syncing` to `in_sync`. | It has reached a position that the primary reported after the latest change of the sets, and a granted lease covers the primary's earlier pledges. |
//! | An instance leaves both sets. | The primary has detached it, and all other in-sync instances have what the primary had at that time. |
//!
//! If a new policy makes writes wait for more replicas, or an instance is removed, only the primary
//! stays in sync. The other instances count again once the primary waits for that many, and they
//! have caught up with it.

use super::proposal::{Fate, OpenProposal};
use super::{View, observed::Observed};
use crate::controller::effects::Effects;
use crate::{
    Assignment, Command, Epoch, Health, InstanceRole, InstanceStatus, Millis, Moment, NodeId,
    Outcome, Position, Presence, Revision,
};
use std::collections::{BTreeMap, BTreeSet};

/// After this many crashes without a link, a first synchronisation no longer excuses a member. A
/// store that runs out of memory each time it loads its data would otherwise stay a member for
/// ever.
const CRASHES_MAX: u32 = 3;

/// The in-sync set and the syncing set.
type Sets = (BTreeSet<NodeId>, BTreeSet<NodeId>);

#[derive(Debug, Clone, Default)]
pub(super) struct Membership {
    /// The change of membership that the log may still commit. Meanwhile nothing else changes here.
    /// A member that was attached again could acknowledge writes alone, and then be dropped.
    pub proposed: Option<OpenProposal>,
    /// The member that the primary must detach before the log can drop it.
    pub detached: Option<NodeId>,
    /// The latest grant number when the leader chose that member.
    detached_after: u64,
    /// The primary's position once it had detached that member.
    detached_at: Option<Position>,
    /// The members that are silent, failing or not linked.
    unfit: BTreeMap<NodeId, Unfit>,
    /// How often each member's store has exited since it last had a link.
    crashes: BTreeMap<NodeId, u32>,
    /// The revision that set the current membership, and the latest grant number when this leader
    /// first saw that revision.
    stated: Option<(Revision, u64)>,
    /// The position that each member must reach to be in sync, with the membership revision for
    /// which it was set.
    goals: BTreeMap<NodeId, (Revision, Position)>,
    /// When instances that did not link may become members again.
    retries: BTreeMap<NodeId, Retry>,
}

impl Membership {
    /// Proposes the next change of membership, if the primary serves and a change is due. The
    /// instances in `leaving` are dropped without a grace, and stay out.
    pub fn step(
        &mut self,
        view: &View<'_>,
        observed: &mut Observed,
        leaving: &[NodeId],
        effects: &mut Effects,
    ) {
        if self.proposed.is_some() || !view.may_grant() || !view.is_confirmed() {
            return;
        }
        self.note_unfit(view, leaving);
        self.note_goals(view, observed, effects.latest_number());
        let next = without_departed(view)
            .or_else(|| self.with_newcomers(view, leaving))
            .or_else(|| self.with_synced(view, observed))
            .or_else(|| self.without_lost(view, leaving, effects.latest_number()));
        let Some((in_sync, syncing)) = next else {
            return;
        };
        let command = Command::SetMembers {
            service: view.name.clone(),
            epoch: view.assignment.epoch,
            expected: view.assignment.modified,
            in_sync,
            syncing,
        };
        self.proposed = Some(OpenProposal::propose(view, command, effects));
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

    /// Discards a restarted member's goal: the position that it must reach to be in sync. It needs
    /// a new one.
    pub fn on_heartbeat(&mut self, view: &View<'_>, node: NodeId) {
        if view.status(node).is_some_and(|status| !status.data_intact) {
            self.goals.remove(&node);
        }
    }

    /// Lets an instance that did not link try again at once.
    pub fn readmit(&mut self, node: NodeId) {
        self.retries.remove(&node);
    }

    pub fn on_new_primary(&mut self) {
        self.detached = None;
        self.unfit.clear();
        self.crashes.clear();
        self.goals.clear();
    }

    fn note_unfit(&mut self, view: &View<'_>, leaving: &[NodeId]) {
        let counts: BTreeSet<NodeId> = view.assignment.acknowledgers().collect();
        self.unfit.retain(|node, _| counts.contains(node));
        self.crashes.retain(|node, _| counts.contains(node));
        self.retries
            .retain(|node, _| view.instance(*node).is_some());
        self.detached = self.detached.filter(|node| counts.contains(node));
        for node in view.others().filter(|node| counts.contains(node)) {
            let status = view.status(node);
            let is_fit = keeps_up(view, node) && !leaving.contains(&node);
            if is_fit && status.is_some_and(|status| status.linked) {
                self.crashes.remove(&node);
                self.retries.remove(&node);
            }
            let crashes = self.crashes.entry(node).or_default();
            if is_fit && *crashes < CRASHES_MAX {
                self.unfit.remove(&node);
                if self.detached == Some(node) {
                    self.detached = None;
                }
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

    /// Adds every running instance that is in neither set to `syncing`. The leader tells its agent
    /// to follow only after the commit.
    ///
    /// An instance that reports `Failing`, or did not link the last time, would only be dropped
    /// again. So a failing instance waits until it is healthy. An instance that did not link waits
    /// for its retry delay.
    fn with_newcomers(&self, view: &View<'_>, leaving: &[NodeId]) -> Option<Sets> {
        let known = |node: NodeId| {
            view.assignment.in_sync.contains(&node) || view.assignment.syncing.contains(&node)
        };
        let new: BTreeSet<NodeId> = view
            .others()
            .filter(|node| !known(*node) && self.detached != Some(*node) && !leaving.contains(node))
            .filter(|node| {
                let retry = self.retries.get(node);
                let retry = retry.filter(|retry| retry.epoch == view.assignment.epoch);
                retry.is_none_or(|retry| view.now >= retry.at)
            })
            .filter(|node| view.is_running(*node))
            .filter(|node| {
                let status = view.status(*node);
                status.is_some_and(|status| status.report.health != Health::Failing)
            })
            .collect();
        if new.is_empty() {
            return None;
        }
        let syncing = view.assignment.syncing.union(&new).copied().collect();
        Some((view.assignment.in_sync.clone(), syncing))
    }

    /// Sets the position that each waiting member must reach to be in sync. It is the primary's
    /// position when the member is first seen to follow.
    ///
    /// A goal that moves with the primary is never reached: under steady load a replica is always a
    /// little behind. Each change of membership sets new goals. A dropped member may have
    /// acknowledged writes that this member lacks.
    fn note_goals(&mut self, view: &View<'_>, observed: &mut Observed, latest: u64) {
        let Assignment {
            epoch,
            modified,
            syncing,
            ..
        } = view.assignment;
        self.stated = self
            .stated
            .filter(|(by, _)| by == modified)
            .or(Some((*modified, latest)));
        let counts: BTreeSet<NodeId> = view.assignment.acknowledgers().collect();
        observed.restarted.retain(|node, _| counts.contains(node));
        let restarted = observed.restarted.keys().copied();
        let waited_for: BTreeSet<NodeId> = syncing.iter().copied().chain(restarted).collect();
        self.goals.retain(|node, _| waited_for.contains(node));
        for node in waited_for {
            let status = view.status(node);
            let follows = status.is_some_and(|status| {
                status.linked
                    && status.data_intact
                    && status.report.role == Some((InstanceRole::Replica, *epoch))
            });
            let at = follows.then(|| self.next_goal(view, observed, node, latest));
            let Some(at) = at.flatten() else {
                self.goals.remove(&node);
                continue;
            };
            let goal = self.goals.get(&node);
            let stands =
                goal.is_some_and(|(by, goal)| by == modified && goal.history() == at.history());
            if !stands {
                self.goals.insert(node, (*modified, at));
            }
            if self.has_caught_up(view, node) {
                observed.restarted.remove(&node);
            }
        }
    }

    /// The primary's position, if reported after the current membership was committed. The report
    /// must also show that the primary lets only members acknowledge writes. Such a position covers
    /// every write that an earlier membership acknowledged.
    ///
    /// For a restarted member, the report must also be newer than the heartbeat in which the member
    /// follows again. Only then does the position cover what the member had acknowledged before.
    fn next_goal(
        &self,
        view: &View<'_>,
        observed: &mut Observed,
        node: NodeId,
        latest: u64,
    ) -> Option<Position> {
        let (_, stated) = self.stated?;
        let since = match observed.restarted.get_mut(&node) {
            Some(since) => stated.max(*since.get_or_insert(latest)),
            None => stated,
        };
        let primary = view.primary()?;
        let status = primary.status(view.name)?;
        let at = present_position(view, status)?;
        let permits = &status.permits;
        let member = |node: &NodeId| {
            view.assignment
                .acknowledgers()
                .any(|member| member == *node)
        };
        let alone = !permits.is_empty() && permits.iter().all(member);
        (alone && primary.beat.heard > (view.cluster.term, since)).then_some(at)
    }

    fn has_caught_up(&self, view: &View<'_>, node: NodeId) -> bool {
        let goal = self.goals.get(&node);
        goal.is_some_and(|(_, goal)| has(view, node, goal))
    }

    /// Moves each syncing member that has reached its goal to the in-sync set.
    ///
    /// Promise 1: if an in-sync member has pledged nothing, a failover concludes that the primary
    /// has no pledges. A new member was not asked for the earlier ones, so it must wait until a
    /// granted lease covers them.
    fn with_synced(&self, view: &View<'_>, observed: &Observed) -> Option<Sets> {
        if view.primary_status()?.has_uncovered_pledges {
            return None;
        }
        let caught_up = |node: &&NodeId| {
            let restarted = observed.restarted.contains_key(*node);
            !restarted && self.has_caught_up(view, **node)
        };
        let (synced, syncing): Sets = view.assignment.syncing.iter().partition(caught_up);
        (!synced.is_empty()).then(|| (&view.assignment.in_sync | &synced, syncing))
    }

    /// Drops a member that was silent, failing or not linked for longer than the replica grace.
    /// Enough in-sync members must remain to acknowledge writes.
    ///
    /// First the primary detaches the member. Then every remaining in-sync member must reach the
    /// primary's position. Only then does the leader propose the change.
    fn without_lost(&mut self, view: &View<'_>, leaving: &[NodeId], latest: u64) -> Option<Sets> {
        let grace = view.ctx.automation().replica_grace;
        let overdue = |node: &NodeId| {
            let unfit = self.unfit.get(node);
            leaving.contains(node)
                || unfit.is_some_and(|unfit| view.now.since(unfit.since) >= grace)
        };
        let lost = view.assignment.acknowledgers().find(overdue)?;
        let mut stay = view.assignment.in_sync.clone();
        stay.remove(&lost);
        let primary = view.assignment.primary?.node;
        let needed = usize::try_from(view.policy.write_acks)
            .unwrap_or(usize::MAX)
            .max(1);
        // With two lost replicas, the primary could detach the one that returns first. Then no
        // write could be acknowledged. So only members that are not lost count as remaining.
        let fit = stay
            .iter()
            .filter(|node| **node != primary && !overdue(node));
        if fit.count() < needed {
            self.detached = None;
            return None;
        }
        if self.detached.replace(lost) != Some(lost) {
            (self.detached_after, self.detached_at) = (latest, None);
        }
        let at_primary = view.status(primary)?;
        // An older report may show an earlier detach of this member. A grant that withdrew it may
        // still be on its way.
        let is_fresh = view.primary()?.beat.heard > (view.cluster.term, self.detached_after);
        if !is_fresh {
            return None;
        }
        let others = stay.iter().filter(|node| **node != primary);
        let permits = |node: &NodeId| at_primary.permits.contains(node);
        if permits(&lost) || !others.clone().all(permits) {
            return None;
        }
        let now_at = present_position(view, at_primary)?;
        let known = self.detached_at.take();
        let known = known.filter(|at| at.history() == now_at.history());
        let at = self.detached_at.insert(known.unwrap_or(now_at));
        let all_have = others.clone().all(|node| has(view, *node, at));
        if !all_have {
            return None;
        }
        if view.assignment.syncing.contains(&lost) {
            self.delay_retry(view, lost, grace);
        }
        let mut syncing = view.assignment.syncing.clone();
        syncing.remove(&lost);
        Some((stay, syncing))
    }

    /// Decides when an instance that did not link may become a member again. The delay doubles each
    /// time, from 2 to 16 times the replica grace, because no other instance can be proven complete
    /// while an unlinked one is a member.
    ///
    /// An instance that was down during the grace has not had that long to link, as when it
    /// restarts after a copy. It may try again at once, but only the first time. Otherwise one that
    /// keeps crashing would always be a member.
    fn delay_retry(&mut self, view: &View<'_>, node: NodeId, grace: Millis) {
        let epoch = view.assignment.epoch;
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

/// Drops the standbys that have left. They have no data, and the primary would ask them for pledges
/// in vain.
///
/// The last in-sync one stays if it may come back. Should the primary die meanwhile, only its word
/// can prove that.
fn without_departed(view: &View<'_>) -> Option<Sets> {
    if !view.policy.stateless {
        return None;
    }
    let has_left = |node: &NodeId| {
        view.instance(*node)
            .is_some_and(|instance| view.ctx.state.has_left(instance))
    };
    let mut departed: BTreeSet<NodeId> = view.assignment.acknowledgers().filter(has_left).collect();
    let Assignment {
        in_sync, syncing, ..
    } = view.assignment;
    let witnesses = || {
        view.assignment
            .acknowledgers()
            .filter(|node| in_sync.contains(node))
    };
    if !view.policy.needs_quorum
        && view.policy.replicas > 0
        && witnesses().all(|node| departed.contains(&node))
        && let Some(last) = witnesses().find(|node| !view.ctx.state.is_ephemeral(*node))
    {
        departed.remove(&last);
    }
    let without = |set: &BTreeSet<NodeId>| set.difference(&departed).copied().collect();
    (!departed.is_empty()).then(|| (without(in_sync), without(syncing)))
}

/// When an instance that did not link to the primary of this epoch may become a member again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Retry {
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

/// Whether an instance follows the primary, or is in its first synchronisation.
///
/// A member that never links blocks every failover: no survey can prove that the others hold what
/// it acknowledged. A first synchronisation may take hours, and its agent reports `Starting`
/// meanwhile.
fn keeps_up(view: &View<'_>, node: NodeId) -> bool {
    let syncing = view.assignment.syncing.contains(&node);
    view.status(node)
        .is_some_and(|status| match status.report.health {
            Health::Healthy | Health::Degraded => status.linked,
            Health::Starting => status.linked || syncing,
            Health::Unknown | Health::Failing => false,
        })
}

/// The position of a primary, if it covers every write that was acknowledged before this report.
///
/// An agent that cannot read its instance repeats an old position, and the primary may have
/// acknowledged more since.
fn present_position(view: &View<'_>, primary: &InstanceStatus) -> Option<Position> {
    let position = view.position(&primary.report.position);
    let is_read = primary.presence == Presence::Running && primary.report.health.serves();
    (is_read && *position != Position::Unknown).then(|| position.clone())
}

/// Whether an instance has everything up to a position.
fn has(view: &View<'_>, node: NodeId, goal: &Position) -> bool {
    let status = view.status(node);
    status.is_some_and(|status| view.position(&status.report.position).covers(goal))
}
