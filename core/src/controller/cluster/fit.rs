//! Leases that fit the deployment. A service names an outage objective, and the leader shortens the
//! leases of its nodes as far as the objective needs and the measurements allow.
//!
//! The leader measures each member's *renewals*: the time from one confirmed grant to the next. A
//! renewal covers the heartbeat interval, the round trip, a slow clock, and every stall of the
//! agent or the leader.
//!
//! A fitted lease is never longer than the setting `fast_lease`. A new leader assumes that setting,
//! unless the log records a shorter limit (`service/lease_limit.rs`). The policy `lease` of any
//! service on the node overrides a shorter fitted lease.

use crate::controller::Context;
use crate::decision::LeaseLimit;
use crate::{Grant, Millis, Moment, NodeId, Policy};

/// The part of an outage objective that is reserved for the survey, the commit and the promotion.
pub(in crate::controller) const TAKEOVER: Millis = Millis(50);
/// A lease is at least this many times the slowest renewal. A primary asks for pledges after half
/// its lease.
const MARGIN: u64 = 2;
/// How long the leader measures a member before it shortens the member's lease.
const MEASURE_FOR: Millis = Millis(10_000);
/// The length of one measuring period. The leader remembers a slow renewal for one to two periods.
const PERIOD: Millis = Millis(3_600_000);
/// Heartbeats within one fitted lease.
const BEATS: u64 = 10;
/// Time that a new leader needs after its election until its first grant arrives.
const FIRST_GRANT: Millis = Millis(10);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Renewal {
    took: Millis,
    /// Whether the leader was stalled, or had no quorum, for most of the renewal.
    by_leader: bool,
}

#[derive(Debug, Clone, Copy)]
struct SentGrant {
    /// The term and the number.
    id: (u64, u64),
    at: Moment,
}

/// The renewals of one member.
#[derive(Debug, Clone, Copy)]
pub(in crate::controller) struct Renewals {
    since: Moment,
    /// The start of the current renewal: when the member last confirmed a grant, plus that grant's
    /// `stretch`. The second value is `LeaderLease::deaf` at that confirmation.
    confirmed: Option<(Moment, u64)>,
    /// The first grant with a lease since the last confirmation.
    awaited: Option<SentGrant>,
    /// How long the latest confirmation took, from the moment when the leader made the grant.
    round_trip: Millis,
    /// How much longer than configured the latest grant's heartbeat interval is, because the server
    /// is large. A fitted lease has no such extra time, so this time must not count as a stall.
    stretch: Millis,
    period_began: Moment,
    slowest: Renewal,
    slowest_before: Renewal,
}

impl Renewals {
    pub fn new(now: Moment) -> Self {
        Self {
            since: now,
            confirmed: None,
            awaited: None,
            round_trip: Millis(0),
            stretch: Millis(0),
            period_began: now,
            slowest: Renewal::default(),
            slowest_before: Renewal::default(),
        }
    }

    pub fn granted(&mut self, ctx: Context<'_>, grant: &Grant) {
        self.awaited.get_or_insert(SentGrant {
            id: (grant.high_water_mark.term, grant.number),
            at: ctx.now,
        });
        self.stretch = grant.heartbeat.minus(ctx.automation().fast_heartbeat);
    }

    /// Discards the current measurement. Otherwise the restart of an agent would count as a stall.
    pub fn interrupt(&mut self) {
        self.confirmed = None;
    }

    /// Records the latest grant that the member has confirmed.
    pub fn heard(&mut self, ctx: Context<'_>, grant: (u64, u64), deaf: u64) {
        let Some(sent) = self.awaited.take_if(|awaited| grant >= awaited.id) else {
            return;
        };
        self.round_trip = ctx.now.since(sent.at);
        if ctx.now.since(self.period_began) >= PERIOD {
            self.period_began = ctx.now;
            self.slowest_before = std::mem::take(&mut self.slowest);
        }
        let Some((began, deaf_before)) =
            self.confirmed.replace((ctx.now.after(self.stretch), deaf))
        else {
            return;
        };
        let took = ctx.now.since(began);
        // Even the longest lease would have expired in this time. So this was an outage, and is not
        // measured.
        if took >= ctx.automation().fast_lease {
            return;
        }
        let by_leader = deaf.saturating_sub(deaf_before) / 1_000 > took.0 / 2;
        self.slowest = self.slowest.max(Renewal { took, by_leader });
    }

    /// How long the member now takes to confirm a grant. This includes the wait for its next
    /// heartbeat.
    pub fn round_trip(&self, now: Moment) -> Millis {
        let waited = self.awaited.map(|sent| now.since(sent.at));
        self.round_trip.max(waited.unwrap_or_default())
    }

    /// The shortest lease that the member may get, and why it may get no shorter one.
    pub fn shortest(&self, ctx: Context<'_>) -> (Millis, LeaseLimit) {
        let configured = ctx.automation().fast_lease;
        let left = MEASURE_FOR.minus(ctx.now.since(self.since));
        if left > Millis(0) {
            return (configured, LeaseLimit::Measuring { left });
        }
        // Promise 7: a primary without pledges would stop whenever the leader is lost. So the lease
        // covers one heartbeat and the longest election timeout.
        let raft_lease = ctx.server.raft_lease;
        let election = raft_lease.plus(raft_lease).plus(FIRST_GRANT);
        let floor = election.plus(Millis(election.0 / (BEATS - 1)));
        let Renewal { took, by_leader } = self.slowest.max(self.slowest_before);
        let needed = Millis(took.0.saturating_mul(MARGIN));
        let limit = match (needed > floor, by_leader) {
            (false, _) => LeaseLimit::Election { took: election },
            (true, true) => LeaseLimit::LeaderStalled { took },
            (true, false) => LeaseLimit::NodeStalled { took },
        };
        (needed.max(floor).min(configured), limit)
    }

    /// The longest lease that meets all objectives on the node, or else the shortest one that is
    /// safe. None if the configured lease applies.
    pub fn fit(&self, ctx: Context<'_>, node: NodeId) -> Option<Millis> {
        let objective = |name| match ctx.state.services().get(name)?.policy {
            Policy::Primary(policy) => Some(policy.outage_ms).filter(|objective| objective.0 > 0),
            Policy::Peers(_) | Policy::Copies(_) => None,
        };
        let objective = ctx.state.services_on(node).filter_map(objective).min()?;
        let reserved = TAKEOVER.plus(ctx.leader_loss_with(node));
        let lease = objective.minus(reserved).max(self.shortest(ctx).0);
        (lease < ctx.automation().fast_lease).then_some(lease)
    }
}

/// The lease and the heartbeat interval of a member that can hold a primary.
pub(super) fn intervals(ctx: Context<'_>, fitted: Option<Millis>) -> (Millis, Millis) {
    let (lease, heartbeat) = ctx.tempo(true);
    fitted.map_or((lease, heartbeat), |fitted| {
        (fitted.min(lease), Millis(fitted.0 / BEATS).min(heartbeat))
    })
}
