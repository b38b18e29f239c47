//! One instance as its agent knows it: the goal, the latest report, and the right to take writes.

mod absence;
mod parts;
mod request;

pub use absence::LATE_PLEDGES_WITHIN;

use super::{PersistentService, pledges::Pledges};
use crate::copies::{CopyOrder, StorageNodeStatus};
use crate::failover::store::{Attachable, Goal, Observed, Proven, StoreReport};
use crate::failover::{DesiredRole, Directive, Presence, PrimaryState};
use crate::records::MembershipRecord;
use crate::values::{Epoch, Moment, NodeId};
use parts::{Answers, Lease, Pledge, Seen, Work};
use std::borrow::Cow;

/// The agent's state for one instance.
#[derive(Debug, Clone)]
pub(super) struct Instance {
    /// The latest epoch that the agent has heard of.
    pub(super) epoch: Epoch,
    /// What the latest grant wants of the instance.
    pub(super) directive: Option<Directive>,
    /// The directive as a goal for the store. [`Self::set_directive`] keeps the two in step.
    pub(super) goal: Option<Goal>,
    /// What the instance is. The agent replaces this by each new report, and never changes it.
    pub(super) report: StoreReport,
    /// What the reports have shown over time.
    pub(super) seen: Seen,
    /// The membership record of the latest directive. It outlasts the directive, the agent and the
    /// boot.
    pub(super) membership_record: Option<MembershipRecord>,
    /// Whether the latest directive had an earlier epoch than `epoch`, and was therefore ignored.
    pub(super) is_ahead_of_leader: bool,
    /// The epoch in which the instance may be taking writes. It is set before a promotion is sent,
    /// and only a proven fence or the end of the process clears it.
    pub(super) writes_in: Option<Epoch>,
    /// The latest epoch in which the instance took writes.
    wrote_in: Option<Epoch>,

    pub(super) lease: Lease,
    pub(super) pledge: Pledge,

    pub(super) answers: Answers,
    pub(super) work: Work,
    /// The latest report of the instance as a storage node.
    pub(super) storage_node: Option<StorageNodeStatus>,
    /// The latest orders for the storage node.
    pub(super) orders: Vec<CopyOrder>,
}

impl Instance {
    pub(super) fn new(kept: PersistentService, incarnation: crate::values::Incarnation) -> Self {
        Self {
            epoch: kept.epoch,
            directive: None,
            membership_record: None,
            is_ahead_of_leader: false,
            goal: None,
            report: parts::first_report(&kept),
            seen: Seen::new(&kept, incarnation),
            writes_in: kept.writes_in,
            wrote_in: kept.wrote_in,
            lease: Lease {
                until: kept.leased_until,
                pledges: Pledges::after_restart(kept.leased_until),
                ..Lease::default()
            },
            pledge: Pledge {
                until: kept.pledged_until,
                refuses: kept.surveyed,
                leaseholder: kept.leaseholder,
            },

            answers: Answers::default(),
            work: Work::default(),
            storage_node: None,
            orders: Vec::new(),
        }
    }

    pub(super) fn set_directive(&mut self, directive: Option<Directive>) {
        let goal = directive.as_ref().and_then(request::goal_of);
        // A replica that has just failed to reach its dead primary would otherwise keep the
        // failover waiting.
        if goal == Some(Goal::Idle) && goal != self.goal {
            self.work.not_before = Moment(0);
        }
        self.goal = goal;
        self.directive = directive;
    }

    /// What the latest report proves, without what the running request may be changing.
    pub(super) fn proven(&self) -> Cow<'_, Proven> {
        let mut proven = Cow::Borrowed(&self.report.proven);
        let Some(running) = &self.work.running else {
            return proven;
        };
        for request in running.replaced.iter().chain([&running.request]) {
            if request.of_primary().is_some() {
                proven.to_mut().doubt_during(request);
            }
        }
        proven
    }

    pub(super) fn kept(&self) -> PersistentService {
        let proven = self.proven();
        let primary = self.writes_in.and_then(|epoch| proven.primary_in(epoch));
        PersistentService {
            epoch: self.epoch,
            writes_in: self.writes_in,
            wrote_in: self.wrote_in,
            run: self.seen.run,
            has_restarted: self.seen.has_restarted,
            data: self.seen.data,
            leased_until: self.may_write_until(),
            pledged_until: self.pledge.until,
            surveyed: self.pledge.refuses,
            leaseholder: self.pledge.leaseholder,
            acks: primary.and_then(|primary| primary.acks),
        }
    }

    /// Until when the instance may take writes, by grants or by pledges.
    pub(super) fn may_write_until(&self) -> Moment {
        self.lease.until.max(self.lease.pledges.until)
    }

    /// The epoch in which the instance may take writes now. Promise 1: for each service, at most
    /// one agent may have such an epoch at a time.
    pub(super) fn primary_by(&self, now: Moment) -> Option<Epoch> {
        let epoch = self.writes_in?;
        (now < self.may_write_until() && self.is_wanted_primary()).then_some(epoch)
    }

    /// Whether the leader wants a primary here. After a restart of the agent, a primary keeps its
    /// role until the first directive arrives.
    pub(super) fn is_wanted_primary(&self) -> bool {
        self.directive
            .as_ref()
            .is_none_or(|directive| matches!(directive.wanted, DesiredRole::Primary { .. }))
    }

    /// The instance takes no more writes. The heartbeat `next` is the first one to report this.
    pub(super) fn let_go(&mut self, next: u64) {
        if self.writes_in.take().is_some() {
            self.lease.idle_since = next;
        }
        self.lease.until = Moment(0);
        self.lease.asks_until = Moment(0);
        self.lease.pledges.end();
        self.work.promotion_fails_since = None;
    }

    /// Whether the instance is proven to hold writes back now.
    fn is_paused(&self, now: Moment) -> bool {
        let proven = self.proven();
        let primary = self.writes_in.and_then(|epoch| proven.primary_in(epoch));
        primary.is_some_and(|primary| primary.is_paused(now))
    }

    pub(super) fn primary_state(&self, now: Moment) -> PrimaryState {
        match self.writes_in {
            None => PrimaryState::Idle(self.epoch),
            Some(epoch) if self.is_paused(now) => PrimaryState::Quiesced(epoch),
            Some(epoch) => PrimaryState::Primary(epoch),
        }
    }

    /// Whether the instance has no role left to hand over. It takes no writes now. In addition, it
    /// was never primary, or its process exited, or a later epoch has begun.
    pub(super) fn has_handed_over(&self) -> bool {
        let later = self.wrote_in.is_none_or(|wrote_in| wrote_in < self.epoch);
        self.writes_in.is_none() && (later || self.report.seen.presence == Presence::Exited)
    }

    /// Whether the instance is a running former primary with data that does not replicate.
    pub(super) fn has_yet_to_follow(&self) -> bool {
        let seen = &self.report.seen;
        self.wrote_in.is_some()
            && seen.presence == Presence::Running
            && seen.position.history().is_some()
            && seen.role != (Observed::Following { linked: true })
    }

    /// Notes that a heartbeat was sent. If it reported the instance as idle, earlier grants are
    /// void from now on. The leader may promote another instance because of this report.
    pub(super) fn said(&mut self, sequence: u64) {
        if self.writes_in.is_none() {
            self.lease.idle_since = sequence;
            self.lease.until = Moment(0);
        }
    }

    /// The members that the primary was last proven to let attach. Empty if they are unknown.
    pub(super) fn reported_permits(&self) -> Vec<NodeId> {
        let proven = self.proven();
        let primary = self.writes_in.and_then(|epoch| proven.primary_in(epoch));
        match primary.map(|primary| &primary.members) {
            None | Some(Attachable::NotSet) => Vec::new(),
            Some(Attachable::Only(members) | Attachable::Uncertain(members)) => {
                members.keys().copied().collect()
            }
        }
    }

    /// Whether the primary of this epoch has restarted. It needs a new epoch even if it has kept
    /// the identity of its data, because only the leader can compare those with the replicas'.
    pub(super) fn has_restarted_as_primary(&self) -> bool {
        self.seen.has_restarted && self.wrote_in == Some(self.epoch)
    }

    /// Whether the instance has the data for which the leader has chosen it. The log names none for
    /// a service without data.
    pub(super) fn has_chosen_data(&self) -> bool {
        let record = self.membership_record.as_ref();
        let chosen = record.and_then(|record| record.identities.get(&record.primary?.node));
        chosen.is_none_or(|chosen| Some(*chosen) == self.seen.identity())
    }

    /// Forgets the waits that are over.
    pub(super) fn pass(&mut self, now: Moment) {
        let work = &mut self.work;
        for over in [
            &mut work.not_before,
            &mut work.no_fence_before,
            &mut self.lease.adopted_until,
        ] {
            *over = if now >= *over { Moment(0) } else { *over };
        }
    }

    /// When the agent must look at the instance again, even if nothing happens.
    pub(super) fn due(&self) -> Option<Moment> {
        let writes_in = self.writes_in.filter(|_| !self.is_fencing());
        let ends = writes_in.map(|_| self.may_write_until().max(self.no_fence_before()));
        let waits = [self.work.not_before, self.lease.adopted_until].into_iter();
        let waits = waits.filter(|until| *until > Moment(0));
        ends.into_iter().chain(waits).min()
    }
}
