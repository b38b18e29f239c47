//! What the leader knows about each member. This is the leader's own view, and is never replicated.

use super::detour::Detour;
use super::round_trip::RoundTrip;
use crate::failover::controller::Context;
use crate::failover::controller::times::routed_in_silence;
use crate::failover::{Heartbeat, InstanceStatus, Presence, PrimaryState};
use crate::values::{Member, Millis, Moment, NodeId, ServerId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

/// If a heartbeat has at most this many instances, the leader evaluates all their services at once.
const STEPPED_MAX: usize = 8;

/// What the leader knows about one member, by its latest heartbeat.
#[derive(Debug, Clone)]
pub(crate) struct MemberState {
    pub member: Member,
    pub beat: Heartbeat,
    /// The server through which grants go: the first that relayed the heartbeat, unless `detour`
    /// avoids it.
    pub via: ServerId,
    pub detour: Detour,
    pub heard_at: Moment,
    /// The latest heartbeat that came after half a lease or more without a heartbeat, or without a
    /// confirmed grant.
    pub returned_at: Option<Moment>,
    /// When the member last confirmed a new grant. This shows that grants reach it.
    pub hears_at: Moment,
    /// One entry for each status of `beat`, in the same order.
    tracks: Vec<Track>,
    /// Whether the leader has counted the member's silence as a loss.
    pub lost: bool,
    /// `LeaderLease::deaf` when this heartbeat arrived, in microseconds. Only its growth since then
    /// is subtracted from the member's silence.
    pub deaf: u64,
    /// Whether the session has ended at this server. Then a new agent process may replace this one
    /// at once.
    ended: bool,
    /// When this session replaced another one. None if this leader saw no replacement.
    pub succeeded: Option<Moment>,
    /// When a second agent process last tried to speak for the member while this one was heard.
    pub doubled_at: Option<Moment>,
    /// The number of the session that this session replaced.
    before: Option<u64>,
    /// The latest other session that sent a heartbeat while the known session was heard. The flag
    /// is true if the known session was heard again afterwards. Then the two processes ran at the
    /// same time.
    other: Option<(u64, bool)>,
    /// A session with a smaller number than the known one, and a grant sent to it. The leader
    /// accepts that session only after it confirms the grant.
    asked: Option<(u64, (u64, u64))>,
    pub round_trip: RoundTrip,
    /// [`Context::intervals`] at the latest heartbeat, if the member could hold a primary then.
    pub own_intervals: Option<(Millis, Millis)>,
    /// Whether the member could hold a primary at its latest heartbeat.
    pub is_fast: bool,
}

/// What the heartbeats so far say about one instance.
#[derive(Debug, Clone, Copy)]
struct Track {
    /// When the instance was last seen running.
    alive_at: Option<Moment>,
    /// Since when this leader has seen the instance run without a break.
    running_since: Option<Moment>,
    /// When the instance's position last changed.
    moved_at: Moment,
    /// Whether the instance works, and reported the same state in the previous heartbeat.
    is_routine: bool,
}

impl Track {
    fn next(before: Option<(&InstanceStatus, Self)>, status: &InstanceStatus, now: Moment) -> Self {
        // The agent cannot see this instance's process, but reports that the instance serves. So it
        // runs.
        let unseen = status.presence == Presence::Unknown && status.report.health.serves();
        let runs = status.presence == Presence::Running || unseen;
        let is_same_run = |earlier: &InstanceStatus| status.data == earlier.data;
        let running_since = before.filter(|(earlier, _)| is_same_run(earlier));
        let running_since = running_since.and_then(|(_, track)| track.running_since);
        let unmoved =
            before.filter(|(earlier, _)| earlier.report.position == status.report.position);
        Self {
            alive_at: runs
                .then_some(now)
                .or(before.and_then(|(_, track)| track.alive_at)),
            running_since: status.has_process().then(|| running_since.unwrap_or(now)),
            moved_at: unmoved.map_or(now, |(_, track)| track.moved_at),
            is_routine: before.is_some_and(|(earlier, _)| {
                works(earlier)
                    && works(status)
                    && earlier.report.role == status.report.role
                    && earlier.primary_state == status.primary_state
                    && earlier.permits == status.permits
                    && earlier.data == status.data
            }),
        }
    }
}

/// Whether an instance serves or follows, and takes no part in a change of primary.
fn works(status: &InstanceStatus) -> bool {
    (status.linked || matches!(status.primary_state, PrimaryState::Primary(_)))
        && status.presence == Presence::Running
        && status.report.health.serves()
        && status.stalled == Millis(0)
        && status.surveyed.is_none()
        && status.sees_primary.is_none()
}

/// What the leader does with a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Taken {
    /// The heartbeat is new, and the leader accepts it.
    News,
    /// The heartbeat is a duplicate, is older than the latest one, or comes from an earlier
    /// incarnation.
    Late,
    /// The heartbeat comes from a second agent process while the known one is heard.
    Double,
    /// The heartbeat may be a late one of an earlier process. The sender must prove that it is
    /// alive now.
    Unproven,
}

/// What the leader knows about each member, by node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Members {
    by_node: BTreeMap<NodeId, MemberState>,
    /// The nodes that have reported a proxy to each service. Without this, the health of each
    /// service would walk all nodes.
    proxying: BTreeMap<ServiceName, BTreeSet<NodeId>>,
}

impl Members {
    /// Records a heartbeat, if it is new.
    ///
    /// Two processes may speak for one member: a copied state directory, or a forger. If the later
    /// one took over, a healthy primary would lose its role. So another session counts only after
    /// the known one has ended or fallen silent.
    pub fn hear(
        &mut self,
        now: Moment,
        via: ServerId,
        member: Member,
        mut beat: Heartbeat,
        deaf: u64,
        is_silent: bool,
    ) -> Taken {
        let mut known = self.by_node.get_mut(&member.node);
        let (mut succeeded, mut before) = (None, None);
        let (mut doubled_at, mut other) = (None, None);
        if let Some(known) = known.as_deref_mut().filter(|known| known.member == member) {
            let taken = known.judge(&beat, is_silent);
            if taken == Taken::Double {
                known.note_other(beat.session);
            }
            if taken != Taken::News {
                return taken;
            }
            let same = known.beat.session == beat.session;
            (succeeded, before) = match same {
                true => (known.succeeded, known.before),
                false => (Some(now), Some(known.beat.session)),
            };
            doubled_at = known.doubled_at;
            other = known
                .other
                .filter(|_| same)
                .map(|(session, _)| (session, true));
        }
        // Sorted for the binary search in `status`. With thousands of instances, a linear search
        // for each takes seconds.
        beat.statuses.sort_by(|a, b| a.service.cmp(&b.service));
        for proxy in &beat.self_tests.proxies {
            let nodes = self.proxying.entry(proxy.service.clone()).or_default();
            nodes.insert(member.node);
        }
        let hears_at = known.as_ref().map_or(now, |known| known.hears_at);
        let track = |status: &InstanceStatus| {
            let before = known
                .as_ref()
                .and_then(|known| known.tracked(&status.service));
            Track::next(before, status, now)
        };
        let tracks = beat.statuses.iter().map(track).collect();
        let round_trip = known.as_ref().map(|known| known.round_trip);
        let round_trip = round_trip.unwrap_or_default();
        let earlier = known
            .as_deref_mut()
            .map(|known| mem::take(&mut known.detour));
        let mut detour = earlier.unwrap_or_default();
        detour.expire(now);
        let next = MemberState {
            member,
            beat,
            via,
            detour,
            heard_at: now,
            returned_at: known.as_ref().and_then(|known| known.returned_at),
            hears_at,
            tracks,
            lost: false,
            deaf,
            ended: false,
            succeeded,
            before,
            other,
            doubled_at,
            asked: None,
            round_trip,
            own_intervals: None,
            is_fast: true,
        };
        self.by_node.insert(member.node, next);
        Taken::News
    }

    /// Takes a copy of the latest heartbeat that another server has relayed. True if grants go that
    /// way from now on.
    pub fn reroute(&mut self, member: Member, via: ServerId, beat: (u64, u64)) -> bool {
        let is_better = |known: &&mut MemberState| {
            (known.beat.session, known.beat.sequence) == beat
                && known.detour.avoids(known.via)
                && !known.detour.avoids(via)
        };
        let known = self.member_mut(member).filter(is_better);
        known.map(|known| known.via = via).is_some()
    }

    /// The session's connection with this server has ended, so its process may be gone.
    pub fn end(&mut self, member: Member, session: u64) {
        if let Some(known) = self
            .member_mut(member)
            .filter(|known| known.beat.session == session)
        {
            known.ended = true;
            // A restarted agent must not be reported as a second agent. The leader may have heard
            // the new process before the old session ended.
            known.doubled_at = None;
        }
    }

    /// A second agent process tried to speak for a member that is heard.
    pub fn double(&mut self, now: Moment, member: Member) {
        if let Some(known) = self.member_mut(member) {
            known.doubled_at = Some(now);
        }
    }

    /// Remembers the grant that a session must confirm to prove that its process is alive now.
    pub fn ask(&mut self, member: Member, session: u64, grant: (u64, u64)) {
        if let Some(known) = self.member_mut(member) {
            // Keep the first grant. If each heartbeat replaced it, the session would always confirm
            // an outdated grant.
            known.asked = known.asked.filter(|(asked, _)| *asked == session);
            known.asked.get_or_insert((session, grant));
        }
    }

    pub fn member_mut(&mut self, member: Member) -> Option<&mut MemberState> {
        let known = self.by_node.get_mut(&member.node);
        known.filter(|known| known.member == member)
    }

    pub fn get(&self, node: NodeId) -> Option<&MemberState> {
        self.by_node.get(&node)
    }

    /// The member, if the leader knows it in the same incarnation.
    pub fn member(&self, member: Member) -> Option<&MemberState> {
        self.get(member.node).filter(|known| known.member == member)
    }

    /// The nodes that have, or had, a proxy to a service.
    pub fn proxying(&self, service: &ServiceName) -> impl Iterator<Item = NodeId> + use<'_> {
        self.proxying.get(service).into_iter().flatten().copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = &MemberState> {
        self.by_node.values()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut MemberState> {
        self.by_node.values_mut()
    }

    /// Forgets members that were removed, and old incarnations of members that joined again.
    pub fn retain(&mut self, ctx: Context<'_>) {
        self.proxying.retain(|service, nodes| {
            nodes.retain(|node| self.by_node.contains_key(node));
            ctx.state.services().contains_key(service)
        });
        self.by_node.retain(|node, known| {
            let now = ctx.state.nodes().get(node);
            now.is_some_and(|now| now.is_present() && now.member() == known.member)
        });
    }
}

impl MemberState {
    /// Whether the member's last word was that all its instances have stopped for good.
    pub fn has_ended(&self) -> bool {
        let statuses = &self.beat.statuses;
        !statuses.is_empty() && statuses.iter().all(|status| status.report.facts.ended)
    }

    /// Whether the session's connection has ended since its last heartbeat.
    pub fn has_hung_up(&self) -> bool {
        self.ended
    }

    /// The member's instances that had a role in an earlier era, in a service that the log lacks.
    pub fn of_lost_services(
        &self,
        ctx: Context<'_>,
    ) -> impl Iterator<Item = &crate::failover::InstanceStatus> {
        self.beat.statuses.iter().filter(move |status| {
            let is_earlier = status
                .membership_record
                .as_ref()
                .is_some_and(|record| record.modified.era() < ctx.state.era());
            is_earlier && !ctx.state.services().contains_key(&status.service)
        })
    }

    fn judge(&self, beat: &Heartbeat, is_silent: bool) -> Taken {
        if beat.session == self.beat.session {
            let late = beat.sequence <= self.beat.sequence;
            return if late { Taken::Late } else { Taken::News };
        }
        // A second agent could replace a healthy one whose connection with this server broke. So a
        // session that ran at the same time as the known one must wait.
        let is_beside = self.other == Some((beat.session, true));
        let may_replace = is_silent || (self.ended && !is_beside);
        if !may_replace {
            // Another server may relay a late heartbeat of the process before this one.
            let is_earlier = self.before == Some(beat.session);
            return if is_earlier {
                Taken::Late
            } else {
                Taken::Double
            };
        }
        // A restarted agent has a larger session number than before. But a forger may have used an
        // even larger one. Then the real agent must prove that it is alive.
        let answers = |(session, grant)| session == beat.session && beat.heard >= grant;
        if beat.session > self.beat.session || self.asked.is_some_and(answers) {
            Taken::News
        } else {
            Taken::Unproven
        }
    }

    /// Records that another process sent a heartbeat while this one was heard.
    fn note_other(&mut self, session: u64) {
        let known = self.other.filter(|(other, _)| *other == session);
        self.other = known.or(Some((session, false)));
    }

    fn tracked(&self, service: &ServiceName) -> Option<(&InstanceStatus, Track)> {
        let statuses = &self.beat.statuses;
        let at = statuses
            .binary_search_by(|status| status.service.cmp(service))
            .ok()?;
        statuses.get(at).zip(self.tracks.get(at).copied())
    }

    pub fn status(&self, service: &ServiceName) -> Option<&InstanceStatus> {
        Some(self.tracked(service)?.0)
    }

    /// The services that the leader evaluates at once after the latest heartbeat, sorted.
    ///
    /// Evaluating every service at every heartbeat would saturate a leader with 2,000 services. So
    /// on a node with many instances, unchanged services wait for the next sweep.
    pub fn urgent_services(&self) -> Vec<ServiceName> {
        let takes_all = self.tracks.len() <= STEPPED_MAX || self.beat.leaving;
        let all = self.beat.statuses.iter().zip(&self.tracks);
        let urgent = all.filter(|(_, track)| takes_all || !track.is_routine);
        urgent.map(|(status, _)| status.service.clone()).collect()
    }

    /// When the instance's position last changed.
    pub fn moved_at(&self, service: &ServiceName) -> Option<Moment> {
        Some(self.tracked(service)?.1.moved_at)
    }

    /// Whether the leader heard the member within a primary's lease.
    pub fn is_heard(&self, ctx: Context<'_>) -> bool {
        self.silent(ctx.now) < ctx.with_drift(self.intervals(ctx).0)
    }

    /// The longest lease and the heartbeat interval that the member has while it can hold a
    /// primary.
    pub fn intervals(&self, ctx: Context<'_>) -> (Millis, Millis) {
        self.own_intervals.unwrap_or_else(|| ctx.tempo(true))
    }

    /// Half of the shortest lease on the node. A service that shortens it has ten heartbeats in it.
    pub fn half_lease(&self, ctx: Context<'_>) -> Millis {
        let (lease, heartbeat) = ctx.tempo(true);
        match self.intervals(ctx).1 {
            own if own < heartbeat => Millis(own.0.saturating_mul(5)),
            _ => Millis(lease.0 / 2),
        }
    }

    /// Whether the member's heartbeats and grants have arrived without a long gap for half a lease.
    pub fn is_heard_steadily(&self, ctx: Context<'_>) -> bool {
        let half = self.half_lease(ctx);
        self.silent(ctx.now) < half && self.returned_at.is_none_or(|at| ctx.now.since(at) >= half)
    }

    /// Whether the leader's grants use up most of their lease on the way to the member.
    pub fn gets_grants_late(&self, ctx: Context<'_>) -> bool {
        let (_, heartbeat) = self.intervals(ctx);
        self.round_trip.at(ctx.now).minus(heartbeat) > self.half_lease(ctx)
    }

    /// Whether a member that can hold a primary has missed three heartbeats.
    pub fn is_suspect(&self, ctx: Context<'_>) -> bool {
        self.silent(ctx.now).0 >= self.intervals(ctx).1.0.saturating_mul(3)
    }

    /// Whether the member's reports may have expired. This needs no lookup in the state.
    pub fn may_be_overdue(&self, ctx: Context<'_>) -> bool {
        let (lease, heartbeat) = ctx.tempo(self.is_fast);
        self.silent(ctx.now) >= lease.min(routed_in_silence(heartbeat))
    }

    /// Whether the latest heartbeat is recent enough for the health. A peer or a slow service has a
    /// long lease, so that a pause moves nothing. The health must not wait for it.
    pub fn is_fresh(&self, ctx: Context<'_>) -> bool {
        let (lease, heartbeat) = ctx.tempo(self.is_fast);
        let fresh = match self.is_fast {
            true => lease.0,
            false => heartbeat.0.saturating_mul(3),
        };
        self.silent(ctx.now).0 < fresh
    }

    /// Whether a new agent process replaced the member's previous one within the last
    /// `agent_grace`.
    pub fn is_new(&self, ctx: Context<'_>) -> bool {
        let since = self.succeeded.map(|at| ctx.now.since(at));
        since.is_some_and(|since| since < ctx.automation().agent_grace)
    }

    pub fn silent(&self, now: Moment) -> Millis {
        now.since(self.heard_at)
    }

    /// Since when this leader has seen the instance run without a break. None if it does not run.
    pub fn running_since(&self, service: &ServiceName) -> Option<Moment> {
        self.tracked(service)?.1.running_since
    }

    /// When the instance was last seen running.
    pub fn alive_at(&self, service: &ServiceName) -> Option<Moment> {
        self.tracked(service)?.1.alive_at
    }
}
