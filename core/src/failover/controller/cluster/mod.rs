//! What the leader knows about the cluster: its own lease, the members, and recent losses. Services
//! and copies only read this.

mod detour;
mod dismissal;
mod eligibility;
mod hearing;
mod leader_lease;
mod members;
pub(crate) mod old_agents;
mod round_trip;
pub(crate) mod witnesses;

pub use hearing::Hearing;
pub(super) use members::{MemberState, Taken};
pub(crate) use witnesses::AgentEvidence;

use super::Context;
use crate::failover::Heartbeat;
use crate::values::{Member, Millis, Moment, NodeId, Revision, ServerId, Zone};
use leader_lease::LeaderLease;
use members::Members;
use old_agents::OldAgents;
use std::collections::{BTreeMap, BTreeSet};
use witnesses::Witnesses;

#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub term: u64,
    pub lease: LeaderLease,
    pub members: Members,
    pub witnesses: Witnesses,
    pub old_agents: OldAgents,
    /// The epoch of each service, and when this leader first saw it. That bounds a wait which a
    /// wall clock would prolong.
    pub epochs_seen: BTreeMap<crate::values::ServiceName, (crate::values::Epoch, Moment)>,
    /// The nodes that can hold a primary. A tick checks only these nodes, so thousands of peers
    /// cost it nothing.
    fast: BTreeSet<NodeId>,
    /// The members that were lost within the storm window.
    losses: Vec<Lost>,
    ephemeral: dismissal::FirstSeen,
}

#[derive(Debug, Clone)]
struct Lost {
    at: Moment,
    node: NodeId,
    zone: Option<Zone>,
}

impl Cluster {
    pub fn new(term: u64, now: Moment, revision: Revision) -> Self {
        Self {
            term,
            lease: LeaderLease::new(now),
            members: Members::default(),
            witnesses: Witnesses::new(now, revision),
            old_agents: OldAgents::default(),
            epochs_seen: BTreeMap::new(),
            fast: BTreeSet::new(),
            losses: Vec::new(),
            ephemeral: BTreeMap::new(),
        }
    }

    /// Handles a heartbeat. Another agent process may replace one that has missed three heartbeats.
    pub fn on_heartbeat(
        &mut self,
        ctx: Context<'_>,
        via: ServerId,
        member: Member,
        beat: Heartbeat,
    ) -> Taken {
        let node = ctx
            .state
            .nodes()
            .get(&member.node)
            .filter(|_| member.has_joined());
        if node.is_none_or(|node| !node.is_present() || node.member() != member) {
            return Taken::Late;
        }
        // A second agent could replace a healthy one if the leader heard it first after a stall. So
        // the leader's own stalls do not count.
        let silence = self.lease.silence(ctx, self.members.member(member));
        let is_fast = ctx.is_fast(member.node);
        let (_, heartbeat) = ctx.tempo(is_fast);
        let is_silent = silence >= Millis(heartbeat.0.saturating_mul(3));
        let deaf = self.lease.deaf;
        let before = self
            .members
            .member(member)
            .map(|known| (known.beat.heard, known.via));
        let interval = match self.members.member(member) {
            Some(known) if is_fast => known.intervals(ctx).1,
            Some(_) | None => heartbeat,
        };
        let round_trip = Millis(interval.0 / 2);
        let taken = self
            .members
            .hear(ctx.now, via, member, beat, deaf, is_silent);
        if taken == Taken::News
            && let Some(known) = self.members.member_mut(member)
        {
            // A deposed leader may still answer the member. Its grants do not show that this
            // leader's arrive.
            let is_of_deposed = (1..self.term).contains(&known.beat.heard.0);
            let without_grants = ctx.now.since(known.hears_at);
            match before.filter(|before| before.0 == known.beat.heard || is_of_deposed) {
                None => known.hears_at = ctx.now,
                // Heartbeats with news follow each other faster than a grant travels. Their
                // distance says nothing, though: a member that gets no grants keeps the interval of
                // its last one.
                Some((_, via)) if without_grants >= round_trip => {
                    known.detour.note_loss(ctx.now, via, round_trip);
                }
                Some(_) => {}
            }
            known.is_fast = is_fast;
            if is_fast {
                self.fast.insert(member.node);
                known.round_trip.heard(ctx.now, known.beat.heard);
                known.own_intervals = Some(ctx.intervals(member.node));
                // After a restart of the servers, a first heartbeat ends a silence too. A member
                // that gets no grants cannot be asked about a primary, so it is no better witness
                // than a silent one.
                if silence.max(without_grants) >= known.half_lease(ctx) {
                    known.returned_at = Some(ctx.now);
                }
            } else {
                self.fast.remove(&member.node);
                known.round_trip = round_trip::RoundTrip::default();
            }
        }
        taken
    }

    /// Counts each member that has been silent for longer than the cluster's lease as lost.
    ///
    /// A service's longer lease does not apply. Otherwise nodes that fail together would not count
    /// as one storm.
    pub fn on_tick(&mut self, ctx: Context<'_>) {
        let window = ctx.automation().storm_window;
        self.fast.retain(|node| self.members.get(*node).is_some());
        self.losses.retain(|lost| ctx.now.since(lost.at) < window);
        if !self.lease.may_judge(ctx) {
            return;
        }
        for known in self.members.iter_mut() {
            let node = known.member.node;
            if !known.lost
                && known.may_be_overdue(ctx)
                && self.lease.silence(ctx, Some(known))
                    >= ctx.with_drift(ctx.tempo(ctx.is_fast(node)).0)
            {
                known.lost = true;
                // A process that has said goodbye, or that is meant to vanish, is no sign of a
                // failing network.
                if known.has_ended() || ctx.state.is_ephemeral(node) {
                    continue;
                }
                let (at, zone) = (ctx.now, ctx.zone_of(node));
                self.losses.push(Lost { at, node, zone });
            }
        }
    }

    /// Brings [`Self::epochs_seen`] up to date.
    pub fn note_epochs(&mut self, ctx: Context<'_>) {
        let assignments = &ctx.state.assignments;
        let seen = self.epochs_seen.iter().map(|(name, seen)| (name, seen.0));
        if seen.eq(assignments
            .iter()
            .map(|(name, assignment)| (name, assignment.epoch)))
        {
            return;
        }
        self.epochs_seen.retain(|name, seen| {
            assignments
                .get(name)
                .is_some_and(|assignment| assignment.epoch == seen.0)
        });
        for (name, assignment) in assignments {
            self.epochs_seen
                .entry(name.clone())
                .or_insert((assignment.epoch, ctx.now));
        }
    }

    /// The members that can hold a primary and have missed three heartbeats.
    pub fn suspects(&self, ctx: Context<'_>) -> impl Iterator<Item = &MemberState> {
        let fast = self.fast.iter().filter_map(|node| self.members.get(*node));
        fast.filter(move |known| known.is_suspect(ctx))
    }

    /// A node's member, if the leader heard it within a primary's lease.
    pub fn heard(&self, ctx: Context<'_>, node: NodeId) -> Option<&MemberState> {
        let known = self.members.member(ctx.member(node)?);
        known.filter(|known| known.is_heard(ctx))
    }

    /// Whether this node's zone has lost more nodes within the storm window than the budget allows.
    pub fn is_storm(&self, ctx: Context<'_>, node: NodeId) -> bool {
        exceeds_storm_budget(ctx, &self.lost_in_zone_of(ctx, node))
    }

    /// What [`Self::is_storm`] would say of a node, if these nodes of its zone were lost now.
    pub fn would_be_storm(&self, ctx: Context<'_>, node: NodeId, more: &BTreeSet<NodeId>) -> bool {
        let mut lost = self.lost_in_zone_of(ctx, node);
        lost.extend(more);
        exceeds_storm_budget(ctx, &lost)
    }

    fn lost_in_zone_of(&self, ctx: Context<'_>, node: NodeId) -> BTreeSet<NodeId> {
        let zone = ctx.zone_of(node);
        let of_zone = self.losses.iter().filter(|lost| lost.zone == zone);
        of_zone.map(|lost| lost.node).collect()
    }
}

fn exceeds_storm_budget(ctx: Context<'_>, lost: &BTreeSet<NodeId>) -> bool {
    let budget = usize::try_from(ctx.automation().storm_budget).unwrap_or(usize::MAX);
    lost.len() > budget
}
