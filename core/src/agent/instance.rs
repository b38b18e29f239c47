//! One instance as its agent knows it: the directive, the observed state, and the next action.

mod running;

use super::{Action, Observation, Observed, PersistentService, pledges::Pledges};
use crate::{
    CopyOrder, Directive, Endpoint, Epoch, Health, HolderStatus, Member, Millis, Moment, NodeId,
    Presence, PrimaryState, Returned, Surveyed, Wanted,
};
use std::collections::{BTreeMap, BTreeSet};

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
    pub(super) seen: Observation,
    /// Since when a promoted instance has been seen as a replica. Somebody else has told it to follow.
    pub(super) strayed_at: Option<Moment>,
    /// When the driver made that observation.
    pub(super) seen_at: Moment,
    pub(super) primary_state: PrimaryState,
    /// The number of the latest heartbeat that reports the instance as idle. That heartbeat may not be sent yet. A
    /// grant that answers an earlier heartbeat is void: the leader may have promoted another instance since.
    pub(super) idle_since: u64,
    /// Until when grants allow the instance to take writes.
    pub(super) leased_until: Moment,
    /// Until when the first primary of a service may take writes before its promotion. It took writes
    /// already before a leader knew of it.
    pub(super) adopted_until: Moment,
    /// The members that could replace this primary, with the addresses of their agents for pledge requests. None if the
    /// members are unknown, or if one of them cannot be asked.
    pub(super) pledgers: Option<BTreeMap<NodeId, Endpoint>>,
    /// The last known agent address of each member that could replace this primary.
    pub(super) agents: BTreeMap<Member, Endpoint>,
    /// The pledges of other members, which also allow the instance to take writes.
    pub(super) pledges: Pledges,
    /// Until when the instance refuses promotion, because it pledged to another primary.
    pub(super) pledged_until: Moment,
    /// The instance pledges nothing for this epoch or an earlier one.
    pub(super) refuses: Epoch,
    /// The primary that the latest directive named. The instance pledges to no other member.
    pub(super) leaseholder: Option<Member>,
    /// The epoch for which the driver confirmed that the instance takes writes.
    pub(super) promoted: Option<Epoch>,
    /// The terms of the last promotion: how many replicas must have a write, and whether that is strict.
    /// None while unknown, such as during a promotion. Then the agent promotes the instance again.
    pub(super) terms: Option<(u32, bool)>,
    /// Whether `promoted` comes from an earlier agent process, which may not have finished the promotion.
    pub(super) taken_over: bool,
    /// The primary that the instance follows, and its epoch.
    pub(super) follows: Option<(Epoch, NodeId)>,
    /// The endpoint of the followed primary, as the driver received it.
    pub(super) upstream: Option<Endpoint>,
    followed_at: Moment,
    /// The members that may acknowledge, with their endpoints. A replica that moved needs a new
    /// permission.
    pub(super) permits: BTreeMap<NodeId, Endpoint>,
    /// Whether the latest `Permit` has not succeeded yet. The store may then permit other members than `permits`, so
    /// the agent sends `Permit` again even for the same members.
    pub(super) permit_open: bool,
    pub(super) surveyed: Option<Surveyed>,
    pub(super) sees_primary: Option<bool>,
    pub(super) returned: Option<Returned>,
    /// Whether the agent told the driver to attach the instance to a primary, and has had no observation since.
    pub(super) unseen: bool,
    /// Until when the instance holds writes back.
    pub(super) quiesced_until: Moment,
    pub(super) running: Option<Running>,
    not_before: Moment,
    probed_at: Moment,
    /// Whether the last fence was the orderly one of a switchover. The replicas are still attached then.
    pub(super) fenced_softly: bool,
    /// When the driver last received an action.
    told_at: Moment,
    /// The latest epoch in which the instance took writes.
    wrote_in: Option<Epoch>,
    /// The process that the driver saw last.
    pub(super) run: u64,
    /// Whether the instance still has every write that it ever acknowledged.
    pub(super) data_intact: bool,
    /// The latest report of the instance as a holder of copies.
    pub(super) holder: Option<HolderStatus>,
    /// The latest orders for the holder of copies.
    pub(super) orders: Vec<CopyOrder>,
}

impl Instance {
    pub(super) fn new(kept: PersistentService) -> Self {
        Self {
            epoch: kept.epoch,
            directive: None,
            seen: Observation::nothing(),
            strayed_at: None,
            seen_at: Moment(0),
            primary_state: match kept.writes_in {
                Some(epoch) => PrimaryState::Primary(epoch),
                None => PrimaryState::Idle(kept.epoch),
            },
            idle_since: 0,
            leased_until: kept.leased_until,
            adopted_until: Moment(0),
            pledgers: None,
            agents: BTreeMap::new(),
            pledges: Pledges::default(),
            pledged_until: kept.pledged_until,
            refuses: kept.surveyed,
            leaseholder: kept.leaseholder,
            promoted: kept.writes_in,
            terms: kept.terms,
            taken_over: kept.writes_in.is_some(),
            follows: None,
            upstream: None,
            followed_at: Moment(0),
            permits: BTreeMap::new(),
            permit_open: false,
            surveyed: None,
            sees_primary: None,
            returned: None,
            unseen: false,
            quiesced_until: Moment(0),
            running: None,
            not_before: Moment(0),
            probed_at: Moment(0),
            fenced_softly: false,
            told_at: Moment(0),
            wrote_in: kept.wrote_in,
            run: kept.run,
            data_intact: kept.data_intact,
            holder: None,
            orders: Vec::new(),
        }
    }

    pub(super) fn kept(&self) -> PersistentService {
        PersistentService {
            epoch: self.epoch,
            writes_in: self.primary_state.writes_in(),
            wrote_in: self.wrote_in,
            run: self.run,
            data_intact: self.data_intact,
            leased_until: self.may_write_until(),
            pledged_until: self.pledged_until,
            surveyed: self.refuses,
            leaseholder: self.leaseholder,
            terms: self.terms,
        }
    }

    /// Until when the instance may take writes, by grants or by pledges.
    pub(super) fn may_write_until(&self) -> Moment {
        self.leased_until.max(self.pledges.until)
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
            .is_none_or(|directive| matches!(directive.wanted, Wanted::Primary { .. }))
    }

    /// The instance takes no more writes. The heartbeat `next` is the first one to report this.
    pub(super) fn let_go(&mut self, next: u64) {
        if self.primary_state.writes_in().is_some() {
            self.primary_state = PrimaryState::Idle(self.epoch);
            self.idle_since = next;
        }
        self.leased_until = Moment(0);
        self.pledges.end();
        self.promoted = None;
        self.quiesced_until = Moment(0);
        self.permits.clear();
    }

    /// Whether the instance has no role left to hand over. It takes no writes now. In addition, it was
    /// never primary, or its process exited, or a later epoch has begun.
    pub(super) fn has_handed_over(&self) -> bool {
        let later = self.wrote_in.is_none_or(|wrote_in| wrote_in < self.epoch);
        self.primary_state.writes_in().is_none()
            && (later || self.seen.presence == Presence::Exited)
    }

    /// Notes that a heartbeat was sent. If it reported the instance as idle, earlier grants are void from
    /// now on. The leader may promote another instance because of this report.
    pub(super) fn said(&mut self, sequence: u64) {
        if self.primary_state.writes_in().is_none() {
            self.idle_since = sequence;
            self.leased_until = Moment(0);
        }
    }

    /// The next action for the driver, if any. A fence has priority and does not wait for the current
    /// action. Every other action waits, but a survey does not wait for a probe.
    pub(super) fn next(&self, now: Moment) -> Option<Action> {
        if self.must_fence(now) {
            let orderly = matches!(self.primary_state, PrimaryState::Quiesced(_));
            let due = !self.is_fencing() && now >= self.not_before;
            return due.then_some(Action::Fence { orderly });
        }
        if self.is_occupied() || now < self.not_before {
            return None;
        }
        let directive = self.directive.as_ref()?;
        match &directive.wanted {
            Wanted::Primary { .. } => self.as_primary(now, directive),
            Wanted::Replica { primary, .. } => self.as_replica(now, directive, *primary),
            Wanted::Standby => self.as_standby(now, directive),
            Wanted::Peer => None,
        }
    }

    /// Whether the instance may be taking writes without permission. An instance that no leader ever named is not
    /// fenced.
    fn must_fence(&self, now: Moment) -> bool {
        match self.primary_state {
            PrimaryState::Primary(_) | PrimaryState::Quiesced(_) => self.primary_by(now).is_none(),
            PrimaryState::Idle(_) => {
                let writable = self.epoch > Epoch(0) && self.seen.role == Observed::Writable;
                (writable && !self.is_adopted(now)) || self.is_promoting()
            }
        }
    }

    fn as_primary(&self, now: Moment, directive: &Directive) -> Option<Action> {
        let Wanted::Primary {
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
        let other = self.terms != Some((write_acks, strict));
        if self.promoted != Some(directive.epoch) || (steady && other) {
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
        if matches!(self.primary_state, PrimaryState::Quiesced(_)) {
            return Some(Action::Resume);
        }
        let members = members.iter().filter(|(node, _)| !detached.contains(node));
        let members = members.map(|(node, pledger)| (*node, pledger.instance.clone()));
        let members: BTreeMap<NodeId, Endpoint> = members.collect();
        (members != self.permits || self.permit_open).then_some(Action::Permit { members })
    }

    /// The permitted members, as the leader hears of them. Empty if they are unknown.
    ///
    /// Promise 3: the leader drops a detached member once this list lacks it. An open `Permit` may let that member in
    /// again, so the list names it until a `Permit` has succeeded.
    pub(super) fn reported_permits(&self) -> Vec<NodeId> {
        let mut nodes: BTreeSet<NodeId> = self.permits.keys().copied().collect();
        let wanted = self.directive.as_ref().map(|it| &it.wanted);
        if let Some(Wanted::Primary { detached, .. }) = wanted
            && self.permit_open
            && !nodes.is_empty()
        {
            nodes.extend(detached);
        }
        nodes.into_iter().collect()
    }

    /// Promise 1: the agent promotes only with a running lease, a running process, and no open pledge to
    /// another primary. Promise 3: it does not promote a restarted process that may have lost writes.
    fn may_promote(&self, now: Moment) -> bool {
        now < self.leased_until
            && now >= self.pledged_until
            && self.seen.presence == Presence::Running
            && self.seen.health != Health::Starting
            && !self.has_lost_acked_data()
    }

    /// Whether the primary of this epoch restarted and may have lost acknowledged writes, which the
    /// policy forbids.
    pub(super) fn has_lost_acked_data(&self) -> bool {
        let strict = self
            .directive
            .as_ref()
            .is_none_or(|directive| match directive.wanted {
                Wanted::Primary { strict, .. } => strict,
                Wanted::Replica { .. } | Wanted::Standby | Wanted::Peer => true,
            });
        strict && !self.data_intact && self.wrote_in == Some(self.epoch)
    }

    fn as_replica(&self, now: Moment, directive: &Directive, primary: NodeId) -> Option<Action> {
        let Wanted::Replica { endpoint, .. } = &directive.wanted else {
            return None;
        };
        if self.seen.presence != Presence::Running {
            return None;
        }
        let follows = self.follows == Some((directive.epoch, primary))
            && self.upstream.as_ref() == Some(endpoint);
        let linked = self.seen.role == Observed::Following { linked: true };
        if !follows || (!linked && now.since(self.followed_at) >= RELINK_AFTER) {
            let (epoch, primary) = (directive.epoch, endpoint.clone());
            return Some(Action::Follow { epoch, primary });
        }
        let answered = |survey_id| {
            self.surveyed
                .as_ref()
                .is_some_and(|it| it.survey_id == survey_id)
        };
        if directive
            .survey
            .is_some_and(|survey_id| !answered(survey_id))
            && !self.unseen
        {
            return Some(Action::Measure);
        }
        if directive.probe && now.since(self.probed_at) >= PROBE_EVERY {
            let primary = endpoint.clone();
            return Some(Action::Probe { primary });
        }
        None
    }

    fn as_standby(&self, now: Moment, directive: &Directive) -> Option<Action> {
        if self.seen.presence != Presence::Running {
            return None;
        }
        // After a failed switchover the old replicas would stay attached. A full fence detaches them.
        if self.fenced_softly && now.since(self.told_at) >= HARDEN_AFTER {
            return Some(Action::Fence { orderly: false });
        }
        match directive.survey {
            Some(survey_id) => {
                let answered = self.surveyed.as_ref();
                let answered = answered.is_some_and(|surveyed| surveyed.survey_id == survey_id);
                // The driver may have discarded data to attach the instance. Only a new observation shows that.
                // Without one, the survey answer would count writes that the instance has lost.
                (!answered && !self.unseen).then_some(Action::Detach)
            }
            None => matches!(self.seen.role, Observed::Following { .. })
                .then_some(Action::Detach)
                .filter(|_| self.follows.is_some()),
        }
    }

    /// Handles the passing of time. An instance takes writes again by itself when its quiesce ends.
    pub(super) fn pass(&mut self, now: Moment) {
        if let PrimaryState::Quiesced(epoch) = self.primary_state
            && now >= self.quiesced_until
        {
            self.primary_state = PrimaryState::Primary(epoch);
        }
        for over in [&mut self.not_before, &mut self.adopted_until] {
            *over = if now >= *over { Moment(0) } else { *over };
        }
    }

    /// Delays the next action after a failure.
    pub(super) fn wait(&mut self, now: Moment) {
        self.not_before = now.after(AGAIN_AFTER);
    }

    /// When the agent must look at the instance again, even if nothing happens.
    pub(super) fn due(&self) -> Option<Moment> {
        let writes_in = self
            .primary_state
            .writes_in()
            .filter(|_| !self.is_fencing());
        let ends = writes_in.map(|_| self.may_write_until().max(self.not_before));
        let waits = [self.not_before, self.adopted_until].into_iter();
        let waits = waits.filter(|until| *until > Moment(0));
        ends.into_iter().chain(waits).min()
    }
}
