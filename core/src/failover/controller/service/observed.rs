//! What a service remembers of earlier grants and heartbeats.

use super::View;
use super::lag::Lags;
use super::leases::OutstandingLeases;
use crate::failover::{InstanceStatus, Presence, PrimaryState};
use crate::records::{Cause, InstanceRole, Phase};
use crate::values::{Epoch, HistoryId, Member, Moment, Position};
use std::collections::VecDeque;

/// How many offsets of the primary the leader remembers. They span 4 s of heartbeats or more.
const TRAIL_MAX: usize = 40;

#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub leases: OutstandingLeases,
    /// The primary's last known position.
    last: Option<LastPosition>,
    /// The latest offsets of that position, each with the moment when the leader first heard it.
    trail: VecDeque<(u64, Moment)>,
    /// Since when the primary has been heard but has taken no writes.
    pub idle_since: Option<Moment>,
    pub lags: Lags,
    /// Since when the test writes of this primary have been confirmed without a break.
    pub confirmed_since: Option<Moment>,
    /// When this leader promoted the primary. None if an earlier leader did.
    pub promoted_at: Option<Moment>,
    /// The latest epoch whose primary has said that it exits cleanly. The next process of its node
    /// overwrites that report.
    pub clean_exit_in: Option<Epoch>,
    /// The latest epoch whose primary has said that it wrote alone. That report may not be in the
    /// log yet.
    wrote_alone_in: Option<Epoch>,
    /// Since when the leader has held the primary to have failed.
    pub failed_since: Option<Moment>,
}

#[derive(Debug, Clone)]
struct LastPosition {
    /// The epoch in which the instance was primary.
    epoch: Epoch,
    position: Position,
    /// `position`, or a later one in a history that the primary began while it did not serve. The
    /// next position inherits its ancestors from this one.
    newest: Position,
    /// Whether the primary may have taken writes for any time since, because it has served without
    /// a position.
    is_outdated: bool,
}

impl Observed {
    /// Assumes that the leases of an earlier leader still run.
    pub fn inherit(view: &View<'_>) -> Self {
        let epoch = view.assignment.epoch;
        let proven = epoch.0 <= 1 || view.ctx.state.receipt(view.name, epoch).is_some();
        let limit = view.assignment.lease_limit;
        let until = view.cluster.lease.inherited_until(view.ctx, limit);
        Self {
            leases: OutstandingLeases::inherit(view.assignment.primary, proven, until),
            ..Self::default()
        }
    }

    /// Updates which leases may still run, from the role that a member reports.
    pub fn on_heartbeat(&mut self, view: &View<'_>, member: Member) {
        if let Some(node) = view.ctx.state.nodes().get(&member.node) {
            self.leases.rejoined(member, node);
        }
        let known = view.cluster.members.member(member);
        let Some((known, status)) = known.zip(known.and_then(|known| known.status(view.name)))
        else {
            return;
        };
        let limit = view.assignment.lease_limit;
        let inherited = view.cluster.lease.inherited_until(view.ctx, limit);
        let is_assigned = view.assignment.primary == Some(member);
        if is_assigned {
            self.note_history(view, &status.report.position);
        }
        // A program may give its first lease back before any heartbeat has confirmed it.
        let has_ended = view.policy.stateless && status.presence == Presence::Exited;
        match status.primary_state {
            PrimaryState::Idle(_) if is_assigned && is_adopting(view) && !has_ended => {}
            PrimaryState::Idle(_) => {
                // An earlier leader's grant in answer to this heartbeat may still arrive. The
                // member accepts it until it has heard of this leader.
                let hears = known.beat.heard.0 >= view.cluster.term;
                let until = if hears { Moment(0) } else { inherited };
                // A new agent process cannot release the previous process's lease. That lease must
                // expire.
                let before = known.succeeded.map(|at| at.after(view.longest_lease()));
                let until = until.max(before.unwrap_or_default());
                self.leases.release(member, until);
            }
            PrimaryState::Primary(epoch) | PrimaryState::Quiesced(epoch) => {
                self.leases.claims(member, inherited);
                if is_assigned && epoch == view.assignment.epoch {
                    self.leases.rule_out_unknown();
                    self.note_position(view);
                }
            }
        }
    }

    /// Notes the primary's position. Until the primary has confirmed, it reports the position that
    /// it had as a replica.
    pub fn note_position(&mut self, view: &View<'_>) {
        let epoch = view.assignment.epoch;
        let is_primary = |status: &&InstanceStatus| {
            status.primary_state.writes_in() == Some(epoch)
                && status.report.role == Some((InstanceRole::Primary, epoch))
        };
        let Some(status) = view.primary_status().filter(is_primary) else {
            return;
        };
        self.last.take_if(|last| last.epoch != epoch);
        let position = &status.report.position;
        // An agent that cannot observe its instance repeats the last position.
        let Some(offset) = position
            .offset()
            .filter(|_| status.presence == Presence::Running)
        else {
            if let Some(last) = &mut self.last {
                last.is_outdated |= status.report.health.serves();
            }
            return;
        };
        // A repeated position may be from before the promotion. Replicas of the new history would
        // then look foreign.
        let is_read = status.report.health.serves();
        if let Some(last) = self.last.as_mut().filter(|_| !is_read)
            && position.history() != last.position.history()
            && !position.covers(&last.position)
        {
            last.is_outdated |= !last.position.covers(position);
            return;
        }
        let earlier = self.last.take();
        let is_outdated = earlier.as_ref().is_some_and(|earlier| earlier.is_outdated);
        if earlier
            .as_ref()
            .and_then(|earlier| earlier.position.history())
            != position.history()
        {
            self.trail.clear();
        }
        let newest = earlier.map(|earlier| earlier.newest).unwrap_or_default();
        let position = continued(view, position, &newest);
        self.last = Some(LastPosition {
            epoch,
            newest: position.clone(),
            position,
            // The agent of a primary that does not answer repeats the last position too.
            is_outdated: is_outdated && !is_read,
        });
        // A repeated position may be of any age, so it must not count as one that the primary had
        // now.
        if is_read && self.trail.back().is_none_or(|(latest, _)| *latest < offset) {
            if self.trail.len() == TRAIL_MAX {
                self.trail.pop_front();
            }
            let heard_at = view.primary().map_or(view.now, |primary| primary.heard_at);
            self.trail.push_back((offset, heard_at));
        }
    }

    /// Notes a history that a fenced primary has begun, as in a promotion that failed halfway.
    /// Redis names only one ancestor, so its next position would otherwise have no history in
    /// common with its replicas.
    fn note_history(&mut self, view: &View<'_>, position: &Position) {
        let Some(last) = &mut self.last else {
            return;
        };
        let mut ancestors = position.ancestry().iter();
        if ancestors.any(|ancestor| Some(&ancestor.history) == last.newest.history()) {
            last.newest = continued(view, position, &last.newest);
        }
    }

    /// Notes since when the primary reports that it takes no writes, although this leader may grant
    /// it a lease.
    pub fn note_idle(&mut self, view: &View<'_>) {
        let status = view.primary_status();
        let idle = status.is_some_and(|status| status.primary_state.writes_in().is_none());
        let since = self.idle_since.filter(|_| !is_leader_late(view));
        self.idle_since = (idle && view.may_grant()).then(|| since.unwrap_or(view.now));
    }

    /// Whether the primary may have confirmed writes that no replica will ever get.
    pub fn primary_wrote_alone(&self, view: &View<'_>) -> bool {
        // Any incarnation counts, because a reboot changes nothing about those writes.
        let says_so = |node| {
            let logged = view.instance(node).map(|instance| &instance.report.facts);
            logged
                .into_iter()
                .chain(view.facts(node))
                .any(|facts| facts.wrote_alone)
        };
        self.wrote_alone_in == Some(view.assignment.epoch)
            || view.primary_node().is_some_and(says_so)
    }

    /// Keeps what the primary has said, and a later report could hide.
    pub fn note_primarys_word(&mut self, view: &View<'_>) {
        if self.primary_wrote_alone(view) {
            self.wrote_alone_in = Some(view.assignment.epoch);
        }
        if view.policy.stateless && view.primary_says(crate::records::InstanceFacts::is_clean_exit)
        {
            self.clean_exit_in = Some(view.assignment.epoch);
        }
    }

    pub fn note_writes(&mut self, view: &View<'_>) {
        let is_confirmed = view
            .primary_status()
            .is_some_and(|status| status.writes == crate::failover::Writes::Confirmed)
            && view
                .primary()
                .is_some_and(|primary| primary.silent(view.now) < view.ctx.primary_lease());
        self.confirmed_since = is_confirmed.then(|| self.confirmed_since.unwrap_or(view.now));
    }

    pub fn on_new_primary(&mut self, now: Moment) {
        self.promoted_at = Some(now);
        self.last = None;
        self.idle_since = None;
        self.failed_since = None;
    }

    /// The latest moment at which the leader heard of a position of the primary that `has` covers.
    /// None if that is longer ago than the leader remembers.
    pub fn covered_at(&self, view: &View<'_>, has: &Position) -> Option<Moment> {
        let primary = self.primary_position(view);
        let shared = has.seen_from(primary).shared_with(primary)?;
        let covered = self.trail.iter().rfind(|(offset, _)| *offset <= shared);
        covered.map(|(_, at)| *at)
    }

    /// The last known position that the primary reported in the current epoch.
    pub fn primary_position(&self, view: &View<'_>) -> &Position {
        self.last_in(view)
            .map_or(&Position::Unknown, |last| &last.position)
    }

    /// Whether [`Self::primary_position`] is from the last heartbeat in which the primary served.
    pub fn is_position_current(&self, view: &View<'_>) -> bool {
        self.last_in(view).is_some_and(|last| !last.is_outdated)
    }

    fn last_in(&self, view: &View<'_>) -> Option<&LastPosition> {
        self.last
            .as_ref()
            .filter(|last| last.epoch == view.assignment.epoch)
    }
}

/// A position of the primary, with the ancestors that an earlier one has named.
fn continued(view: &View<'_>, position: &Position, earlier: &Position) -> Position {
    position.continuing(earlier, |history| links_a_replica(view, earlier, history))
}

/// Whether this is the newest history that another instance has in common with the primary. The log
/// also knows the position of an instance which is silent now.
fn links_a_replica(view: &View<'_>, primary: &Position, history: &HistoryId) -> bool {
    let mut replicas = view.others().filter_map(|node| view.instance(node));
    replicas.any(|replica| replica.report.position.newest_shared(primary) == Some(history))
}

/// Promise 7: whether the leader's grants are late at every instance. That is no fault of the
/// primary, and a successor could not serve either.
fn is_leader_late(view: &View<'_>) -> bool {
    let round_trip = |node| Some(view.heard(node)?.round_trip.at(view.now));
    let (Some(own), Some(slowest_other)) = (
        view.primary_node().and_then(round_trip),
        view.others().filter_map(round_trip).max(),
    ) else {
        return false;
    };
    let mut heard = view.nodes().filter_map(|node| view.heard(node));
    // A primary that gets no grants at all is worse off than the others.
    heard.all(|known| known.gets_grants_late(view.ctx))
        && own <= slowest_other.plus(view.silence_limit())
}

/// Whether the primary is the service's first one, and has not confirmed its role yet.
///
/// It may have taken writes before Tenure managed it, and may keep doing so until its promotion. So
/// its "not primary" reports do not release its lease before it has confirmed.
pub(super) fn is_adopting(view: &View<'_>) -> bool {
    let receipt = view.ctx.state.receipt(view.name, view.assignment.epoch);
    view.is_only_named()
        || receipt.is_some_and(|receipt| {
            let account = &receipt.account;
            account.cause == Cause::First && !account.timeline.contains_key(&Phase::Confirmed)
        })
}
