//! One instance as its agent knows it: the directive, the observed state, and the next action.

mod parts;
mod running;

use super::{Action, Observed, PersistentService};
use crate::{
    CopyOrder, DesiredRole, Directive, Endpoint, Epoch, Health, MembershipRecord, Millis, Moment,
    NodeId, Presence, PrimaryState, StorageNodeStatus,
};
use parts::{Answers, DriverObservation, Effects, Lease, Pledge, Work};
use std::collections::{BTreeMap, BTreeSet};

pub(super) use parts::Link;
pub(super) use running::Running;

/// Pause before a failed action is retried.
const AGAIN_AFTER: Millis = Millis(50);
/// How long a replica may lack a link before the agent repeats the follow action.
const RELINK_AFTER: Millis = Millis(500);
/// How often a replica probes its primary, while the leader asks for it.
const PROBE_EVERY: Millis = Millis(100);
/// How long a primary may stay in an orderly fence while it waits for its successor.
const HARDEN_AFTER: Millis = Millis(1_000);

/// The agent's state for one instance.
#[derive(Debug, Clone)]
pub(super) struct Instance {
    /// The latest epoch that the agent has heard of.
    pub(super) epoch: Epoch,
    /// What the latest grant wants of the instance.
    pub(super) directive: Option<Directive>,
    /// The membership record of the latest directive. It outlasts the directive, the agent and the boot.
    pub(super) membership_record: Option<MembershipRecord>,
    pub(super) primary_state: PrimaryState,
    /// The latest epoch in which the instance took writes.
    wrote_in: Option<Epoch>,
    pub(super) observation: DriverObservation,
    pub(super) lease: Lease,
    pub(super) pledge: Pledge,
    pub(super) effects: Effects,
    pub(super) answers: Answers,
    pub(super) work: Work,
    /// The latest report of the instance as a storage node.
    pub(super) storage_node: Option<StorageNodeStatus>,
    /// The latest orders for the storage node.
    pub(super) orders: Vec<CopyOrder>,
}

impl Instance {
    pub(super) fn new(kept: PersistentService) -> Self {
        Self {
            epoch: kept.epoch,
            directive: None,
            membership_record: None,
            primary_state: match kept.writes_in {
                Some(epoch) => PrimaryState::Primary(epoch),
                None => PrimaryState::Idle(kept.epoch),
            },
            wrote_in: kept.wrote_in,
            observation: DriverObservation::new(&kept),
            lease: Lease {
                until: kept.leased_until,
                ..Lease::default()
            },
            pledge: Pledge {
                until: kept.pledged_until,
                refuses: kept.surveyed,
                leaseholder: kept.leaseholder,
            },
            effects: Effects::new(&kept),
            answers: Answers::default(),
            work: Work::default(),
            storage_node: None,
            orders: Vec::new(),
        }
    }

    pub(super) fn kept(&self) -> PersistentService {
        PersistentService {
            epoch: self.epoch,
            writes_in: self.primary_state.writes_in(),
            wrote_in: self.wrote_in,
            run: self.observation.run,
            data_intact: self.observation.data_intact,
            leased_until: self.may_write_until(),
            pledged_until: self.pledge.until,
            surveyed: self.pledge.refuses,
            leaseholder: self.pledge.leaseholder,
            ack_settings: self.effects.ack_settings,
        }
    }

    /// Until when the instance may take writes, by grants or by pledges.
    pub(super) fn may_write_until(&self) -> Moment {
        self.lease.until.max(self.lease.pledges.until)
    }

    /// The epoch in which the instance may take writes now. Promise 1: for each service, at most one agent may have
    /// such an epoch at a time.
    pub(super) fn primary_by(&self, now: Moment) -> Option<Epoch> {
        let epoch = self.primary_state.writes_in()?;
        (now < self.may_write_until() && self.is_wanted_primary()).then_some(epoch)
    }

    /// Whether the leader wants a primary here. After a restart of the agent, a primary keeps its role until the
    /// first directive arrives.
    pub(super) fn is_wanted_primary(&self) -> bool {
        self.directive
            .as_ref()
            .is_none_or(|directive| matches!(directive.wanted, DesiredRole::Primary { .. }))
    }

    /// The instance takes no more writes. The heartbeat `next` is the first one to report this.
    pub(super) fn let_go(&mut self, next: u64) {
        if self.primary_state.writes_in().is_some() {
            self.primary_state = PrimaryState::Idle(self.epoch);
            self.lease.idle_since = next;
        }
        self.lease.until = Moment(0);
        self.lease.pledges.end();
        self.effects.promoted = None;
        self.effects.quiesced_until = Moment(0);
        self.effects.may_be_quiesced = false;
        self.effects.permits.clear();
    }

    /// Whether the instance has no role left to hand over. It takes no writes now. In addition, it was
    /// never primary, or its process exited, or a later epoch has begun.
    pub(super) fn has_handed_over(&self) -> bool {
        let later = self.wrote_in.is_none_or(|wrote_in| wrote_in < self.epoch);
        self.primary_state.writes_in().is_none()
            && (later || self.observation.seen.presence == Presence::Exited)
    }

    /// Notes that a heartbeat was sent. If it reported the instance as idle, earlier grants are void from
    /// now on. The leader may promote another instance because of this report.
    pub(super) fn said(&mut self, sequence: u64) {
        if self.primary_state.writes_in().is_none() {
            self.lease.idle_since = sequence;
            self.lease.until = Moment(0);
        }
    }

    /// The next action for the driver, if any. A fence has priority and does not wait for the current
    /// action. Every other action waits, but a survey does not wait for a probe.
    ///
    /// In maintenance the agent does not repair a replica's link, because an operator may have stopped it.
    pub(super) fn next(&self, now: Moment, in_maintenance: bool) -> Option<Action> {
        if self.must_fence(now) {
            let orderly = matches!(self.primary_state, PrimaryState::Quiesced(_));
            let due = !self.is_fencing() && now >= self.work.no_fence_before;
            return due.then_some(Action::Fence { orderly });
        }
        if self.is_occupied() || now < self.work.not_before {
            return None;
        }
        let directive = self.directive.as_ref()?;
        match &directive.wanted {
            DesiredRole::Primary { .. } => self.as_primary(now, directive),
            DesiredRole::Replica { .. } | DesiredRole::Standby
                if self.observation.seen.presence != Presence::Running =>
            {
                None
            }
            DesiredRole::Replica { .. } | DesiredRole::Standby if self.must_harden(now) => {
                Some(Action::Fence { orderly: false })
            }
            DesiredRole::Replica { .. } => self.as_replica(now, directive, in_maintenance),
            DesiredRole::Standby => self.as_standby(directive),
            DesiredRole::Peer => None,
        }
    }

    /// Whether the instance may be taking writes without permission. An instance that no leader ever named is not
    /// fenced.
    fn must_fence(&self, now: Moment) -> bool {
        match self.primary_state {
            PrimaryState::Primary(_) | PrimaryState::Quiesced(_) => self.primary_by(now).is_none(),
            PrimaryState::Idle(_) => {
                let writable =
                    self.epoch > Epoch(0) && self.observation.seen.role == Observed::Writable;
                (writable && !self.is_adopted(now)) || self.is_promoting()
            }
        }
    }

    /// Whether a full fence is due. Without it, the old replicas would stay attached after a failed switchover.
    fn must_harden(&self, now: Moment) -> bool {
        let since = self.effects.partly_fenced_at;
        since.is_some_and(|at| now.since(at) >= HARDEN_AFTER)
    }

    fn as_primary(&self, now: Moment, directive: &Directive) -> Option<Action> {
        let DesiredRole::Primary {
            write_acks,
            strict,
            members,
            detached,
        } = &directive.wanted
        else {
            return None;
        };
        let (write_acks, strict) = (*write_acks, *strict);
        // Promise 3: after a change of the policy, the primary would keep the old terms. So the agent promotes the
        // instance again with the new ones.
        let steady =
            directive.quiesce.is_none() && matches!(self.primary_state, PrimaryState::Primary(_));
        let other = self.effects.ack_settings != Some(super::AckSettings { write_acks, strict });
        if self.effects.promoted != Some(directive.epoch) || (steady && other) {
            let epoch = directive.epoch;
            return self.may_promote(now).then_some(Action::Promote {
                epoch,
                write_acks,
                strict,
            });
        }
        if let Some(lasting) = directive.quiesce {
            return matches!(self.primary_state, PrimaryState::Primary(_))
                .then_some(Action::Quiesce { lasting });
        }
        if matches!(self.primary_state, PrimaryState::Quiesced(_)) || self.effects.may_be_quiesced {
            return Some(Action::Resume);
        }
        let members = members.iter().filter(|(node, _)| !detached.contains(node));
        let members = members.map(|(node, pledger)| (*node, pledger.instance.clone()));
        let members: BTreeMap<NodeId, Endpoint> = members.collect();
        (members != self.effects.permits || self.effects.permit_open)
            .then_some(Action::Permit { members })
    }

    /// The permitted members, as the leader hears of them. Empty if they are unknown.
    ///
    /// Promise 3: the leader drops a detached member once this list lacks it. An open `Permit` may let that member in
    /// again, so the list names it until a `Permit` has succeeded.
    pub(super) fn reported_permits(&self) -> Vec<NodeId> {
        let mut nodes: BTreeSet<NodeId> = self.effects.permits.keys().copied().collect();
        let wanted = self.directive.as_ref().map(|it| &it.wanted);
        if let Some(DesiredRole::Primary { detached, .. }) = wanted
            && self.effects.permit_open
            && !nodes.is_empty()
        {
            nodes.extend(detached);
        }
        nodes.into_iter().collect()
    }

    /// Promise 1: the agent promotes only with a running lease, a running process, and no open pledge to
    /// another primary. Promise 3: it does not promote a restarted process that may have lost writes.
    fn may_promote(&self, now: Moment) -> bool {
        now < self.lease.until
            && now >= self.pledge.until
            && self.observation.seen.presence == Presence::Running
            && self.observation.seen.health != Health::Starting
            && !self.has_lost_acked_data()
    }

    /// Whether the primary of this epoch has restarted, and may have lost acknowledged writes. It needs a new epoch
    /// even if the policy allows loss: the leader may never have heard that it served, and no receipt would name the loss.
    pub(super) fn has_lost_acked_data(&self) -> bool {
        !self.observation.data_intact && self.wrote_in == Some(self.epoch)
    }

    fn as_replica(
        &self,
        now: Moment,
        directive: &Directive,
        in_maintenance: bool,
    ) -> Option<Action> {
        let DesiredRole::Replica { primary, endpoint } = &directive.wanted else {
            return None;
        };
        let follows = self.effects.link == Link::To(directive.epoch, *primary, endpoint.clone());
        let linked = self.observation.seen.role == Observed::Following { linked: true };
        let is_down = !linked && now.since(self.work.followed_at) >= RELINK_AFTER;
        if !follows || (is_down && !in_maintenance) {
            let (epoch, primary) = (directive.epoch, endpoint.clone());
            return Some(Action::Follow { epoch, primary });
        }
        let answered = |survey_id| {
            self.answers
                .surveyed
                .as_ref()
                .is_some_and(|it| it.survey_id == survey_id)
        };
        if directive
            .survey
            .is_some_and(|survey_id| !answered(survey_id))
            && !self.observation.is_stale
        {
            return Some(Action::Measure);
        }
        if directive.probe && now.since(self.work.probed_at) >= PROBE_EVERY {
            let primary = endpoint.clone();
            return Some(Action::Probe { primary });
        }
        None
    }

    fn as_standby(&self, directive: &Directive) -> Option<Action> {
        match directive.survey {
            Some(survey_id) => {
                let answered = self.answers.surveyed.as_ref();
                let answered = answered.is_some_and(|surveyed| surveyed.survey_id == survey_id);
                // The driver may have discarded data to attach the instance. Only a new observation shows that.
                // Without one, the survey answer would count writes that the instance has lost.
                (!answered && !self.observation.is_stale).then_some(Action::Detach)
            }
            None => self.may_follow().then_some(Action::Detach),
        }
    }

    /// Whether a replica may still be attached. It would copy an old primary that returns empty.
    fn may_follow(&self) -> bool {
        let Observed::Following { linked } = self.observation.seen.role else {
            return false;
        };
        match self.effects.link {
            // Replication that an operator has set up must go on until the adoption is done.
            Link::Untouched => false,
            Link::Detached => linked,
            Link::Unknown | Link::To(..) => true,
        }
    }

    /// Handles the passing of time. An instance takes writes again by itself when its quiesce ends.
    pub(super) fn pass(&mut self, now: Moment) {
        if let PrimaryState::Quiesced(epoch) = self.primary_state
            && now >= self.effects.quiesced_until
        {
            self.primary_state = PrimaryState::Primary(epoch);
        }
        let work = &mut self.work;
        for over in [
            &mut work.not_before,
            &mut work.no_fence_before,
            &mut self.lease.adopted_until,
        ] {
            *over = if now >= *over { Moment(0) } else { *over };
        }
    }

    /// Delays the next action after a failure. Promise 2: only a failed fence delays a fence.
    pub(super) fn wait(&mut self, now: Moment, failed: &Action) {
        self.work.not_before = now.after(AGAIN_AFTER);
        if matches!(failed, Action::Fence { .. }) {
            self.work.no_fence_before = self.work.not_before;
        }
    }

    /// When the agent must look at the instance again, even if nothing happens.
    pub(super) fn due(&self) -> Option<Moment> {
        let writes_in = self
            .primary_state
            .writes_in()
            .filter(|_| !self.is_fencing());
        let ends = writes_in.map(|_| self.may_write_until().max(self.work.no_fence_before));
        let waits = [self.work.not_before, self.lease.adopted_until].into_iter();
        let waits = waits.filter(|until| *until > Moment(0));
        ends.into_iter().chain(waits).min()
    }
}
