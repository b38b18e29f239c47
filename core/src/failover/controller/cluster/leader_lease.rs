//! Whether this leader may grant leases, and whether it may judge members by their silence.
//!
//! # Who may grant leases
//!
//! A leader may grant leases only while no other leader can exist. After a follower has received a
//! message from the leader, it votes for no other server during the *Raft lease*, which equals the
//! longest election timeout. A server that has restarted does not vote for the same length of time.
//! The leader therefore grants leases only while the last acknowledgement from a quorum is younger
//! than the Raft lease. If a voter has a shorter one, the leader's server makes each
//! acknowledgement older by the difference (`server/src/consensus/leadership.rs`).
//!
//! # The leases of earlier leaders
//!
//! A new leader knows nothing about earlier grants, but it can tell when they must have ended. Its
//! voters report when they last heard a leader (`server/src/raft/leaderless.rs`), and the inherited
//! leases count from the latest of these moments, or from the election if a voter cannot tell. They
//! last for the Raft lease, plus the service's `lease_limit` and the clock drift. The assigned
//! primary may hold such a lease, and so may any other member unless a receipt proves that the
//! previous primary was fenced (`service/leases.rs`). In addition, no member is declared dead until
//! the leader has listened for heartbeats for a whole lease.
//!
//! If the new leader takes over within 1 s of that moment, two rules shorten the wait for a primary
//! that was lost together with the old leader:
//!
//! - If the service has set a shorter lease than the cluster's, its own lease counts.
//! - If the leader has never heard the primary, and the replicas cannot reach it either, half a
//!   lease of listening is enough. The inherited lease must still have expired.
//!
//! # The leader's own stalls
//!
//! A leader must not mistake its own stall for the silence of a member (promise 7). It subtracts
//! its short stalls from each member's silence, and after a stall or a loss of quorum of 1 s or
//! more, it listens for a whole lease again.

use super::members::MemberState;
use crate::failover::controller::Context;
use crate::failover::controller::times::{LEADER_STALLED, RELAY_FRESH, SESSIONS_CUT_AFTER};
use crate::failover::lease;
use crate::records::LeaseLimit;
use crate::values::{Millis, Moment, NodeId, ServerId};
use std::collections::BTreeMap;

/// What a leader knows about its own quorum and its own stalls.
#[derive(Debug, Clone)]
pub(crate) struct LeaderLease {
    pub since: Moment,
    /// No earlier leader has been acknowledged by a quorum since then.
    leaderless_since: Moment,
    quorum: Option<Moment>,
    last_step: Moment,
    /// Since when this leader has listened without a long stall.
    listening: Moment,
    /// Total time since its election in which this leader was stalled or had no quorum, in
    /// microseconds.
    pub deaf: u64,
    /// When the present stall or loss of quorum began.
    deaf_since: Option<Moment>,
    relays: BTreeMap<ServerId, Moment>,
}

impl LeaderLease {
    pub fn new(now: Moment) -> Self {
        Self {
            since: now,
            leaderless_since: now,
            quorum: None,
            last_step: now,
            listening: now,
            deaf: 0,
            deaf_since: None,
            relays: BTreeMap::new(),
        }
    }

    pub fn note_leaderless(&mut self, at: Moment) {
        self.leaderless_since = at.min(self.since);
    }

    /// Whether this leader has followed the previous one so closely that members have kept their
    /// connections, and has had no long stall since.
    pub fn has_followed_closely(&self) -> bool {
        self.leaderless_since < self.since
            && self.listening.since(self.leaderless_since) < SESSIONS_CUT_AFTER
    }

    pub fn quorum(&mut self, acked: Moment) {
        self.quorum = self.quorum.max(Some(acked));
    }

    /// When this leader sent the latest message that a quorum has acknowledged.
    pub fn confirmed_at(&self) -> Moment {
        self.quorum.unwrap_or_default()
    }

    pub fn relay_alive(&mut self, server: ServerId, now: Moment) {
        self.relays.insert(server, now);
    }

    /// Promise 7: a leader that was stalled or had no quorum must not mistake that time for its
    /// members' silence. So the leader counts such time and subtracts it. After a long stall it
    /// also gives members time to reconnect.
    pub fn count_stalls(&mut self, ctx: Context<'_>) {
        let before = std::mem::replace(&mut self.last_step, ctx.now);
        let stalled = ctx.now.since(before) >= LEADER_STALLED;
        if !stalled && self.may_grant(ctx) {
            self.deaf_since = None;
            return;
        }
        let lasted = ctx.now.0.saturating_sub(before.0);
        self.deaf = self.deaf.saturating_add(lasted);
        let since = *self.deaf_since.get_or_insert(before);
        if ctx.now.since(since) >= SESSIONS_CUT_AFTER {
            self.listening = ctx.now;
        }
    }

    /// How long a member has been silent while this leader listened. For a member that it never
    /// heard, the count starts at the election.
    ///
    /// Short stalls are subtracted. If each stall restarted the count, a busy leader would never
    /// notice a loss.
    pub fn silence(&self, ctx: Context<'_>, known: Option<&MemberState>) -> Millis {
        let (since, deaf) = known.map_or((self.since, 0), |known| (known.heard_at, known.deaf));
        let deaf = Millis(self.deaf.saturating_sub(deaf).div_ceil(1_000));
        let silence = ctx.now.since(since).minus(deaf);
        let listened = ctx.now.since(self.listening);
        if self.has_listened(ctx) {
            silence
        } else {
            silence.min(listened)
        }
    }

    /// Whether members have had time to reconnect since the election or the last long stall.
    pub fn has_listened(&self, ctx: Context<'_>) -> bool {
        ctx.now.since(self.listening) >= ctx.primary_lease()
    }

    /// Whether a node has been silent for its whole lease while this leader listened.
    pub fn is_overdue(&self, ctx: Context<'_>, node: NodeId, known: Option<&MemberState>) -> bool {
        let (lease, _) = ctx.intervals(node);
        self.silence(ctx, known) >= ctx.with_drift(lease)
    }

    /// Whether this leader may count a silent member as lost.
    pub fn may_judge(&self, ctx: Context<'_>) -> bool {
        self.may_grant(ctx) && self.hears(ctx)
    }

    /// Whether this leader may grant leases. After a restore, the agents must first have accepted
    /// its log.
    pub fn may_grant(&self, ctx: Context<'_>) -> bool {
        self.has_quorum(ctx) && !ctx.state.awaits_agents()
    }

    /// Whether no other leader can have been elected yet.
    ///
    /// A follower gives no vote within one Raft lease of its leader's last message. The same holds
    /// after the follower's own start. The quorum's acknowledgement counts from when the leader
    /// sent its message.
    pub fn has_quorum(&self, ctx: Context<'_>) -> bool {
        let drift = ctx.automation().drift_permille;
        let drift = ctx.server.raft_lease.0.saturating_mul(drift.into()) / 1_000;
        let sure = ctx.server.raft_lease.minus(Millis(drift.saturating_add(5)));
        self.quorum.is_some_and(|at| ctx.now < at.after(sure))
    }

    /// Whether a majority of the voters relays heartbeats to this leader now. Only then does a
    /// member's silence mean anything.
    pub fn hears(&self, ctx: Context<'_>) -> bool {
        let fresh = |server: &&ServerId| {
            let heard = self.relays.get(server);
            heard.is_some_and(|at| ctx.now.since(*at) < RELAY_FRESH)
                || **server == ctx.server.server
        };
        let relays = ctx.voters.iter().filter(fresh).count();
        relays.saturating_mul(2) > ctx.voters.len()
    }

    /// Until when an earlier leader's leases may run. `limit` is that of the service's
    /// assignment.
    ///
    /// That leader may have granted leases for one Raft lease after its last quorum, and one server
    /// of that quorum has voted for this leader. Members count a lease from when they sent the
    /// heartbeat, so theirs ends earlier.
    pub fn inherited_until(&self, ctx: Context<'_>, limit: LeaseLimit) -> Moment {
        let automation = ctx.automation();
        // Servers that have just started may have an old log, with a limit that was raised since.
        let longest = match self.has_followed_closely() {
            true => limit.longest(automation.longest_lease()),
            false => limit.own.max(automation.longest_lease()),
        };
        let lease = ctx.server.raft_lease.plus(longest);
        lease::granter_until(self.leaderless_since, lease, automation.drift_permille)
    }
}
