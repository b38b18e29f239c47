//! Everything that a service reads and cannot change: its records, the cluster and the time.

use crate::failover::controller::Context;
use crate::failover::controller::cluster::{Cluster, MemberState};
use crate::failover::{InstanceStatus, Presence, Surveyed};
use crate::records::{
    Assignment, ControlLoss, Health, Instance, InstanceFacts, InstanceRole, Policy, PrimaryPolicy,
};
use crate::values::limits::CONSIDERED_MAX;
use crate::values::{
    DataId, Epoch, Member, Millis, Moment, NodeId, NodeName, Position, ServiceName,
};
use std::{collections::BTreeMap, sync::Arc};

/// The read-only data of a service with a primary, during one step.
pub(crate) struct View<'a> {
    pub ctx: Context<'a>,
    pub now: Moment,
    pub cluster: &'a Cluster,
    pub name: &'a ServiceName,
    pub policy: PrimaryPolicy,
    pub assignment: &'a Assignment,
    // A step reads these fields many times, and a lookup among thousands of names is slow. So they
    // are cached.
    instances: Option<&'a BTreeMap<NodeId, Arc<Instance>>>,
    primary: Option<&'a MemberState>,
    primary_status: Option<&'a InstanceStatus>,
}

impl<'a> View<'a> {
    /// None if the service does not exist, or its kind has no primary.
    pub fn of(ctx: Context<'a>, cluster: &'a Cluster, name: &ServiceName) -> Option<Self> {
        let Policy::Primary(policy) = ctx.state.services().get(name)?.policy else {
            return None;
        };
        let assignment = ctx.state.assignment(name)?;
        let primary = assignment
            .primary
            .and_then(|primary| cluster.members.member(primary));
        Some(Self {
            ctx,
            now: ctx.now,
            cluster,
            name: &assignment.service,
            policy,
            assignment,
            instances: ctx.state.instances.get(name),
            primary,
            primary_status: primary.and_then(|primary| primary.status(name)),
        })
    }

    /// The membership record in a status, if a leader has signed it.
    pub fn signed_record<'s>(
        &self,
        status: &'s InstanceStatus,
    ) -> Option<&'s crate::records::MembershipRecord> {
        let record = status.membership_record.as_ref()?;
        self.ctx
            .verify(&record.statement(self.name), record.signature)
            .then_some(record)
    }

    pub fn instance(&self, node: NodeId) -> Option<&Instance> {
        self.instances?.get(&node).map(AsRef::as_ref)
    }

    /// The nodes of the primary, and of all instances that have not left.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let all = self.instances.into_iter().flat_map(BTreeMap::values);
        all.filter(|instance| {
            !self.ctx.state.has_left(instance) || self.primary_node() == Some(instance.node)
        })
        .map(|instance| instance.node)
    }

    /// The nodes of all instances but the primary. If the primary's node has joined again, it is
    /// one of them. Its new process may have kept the data, and may be the only candidate.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        let lives = |member: &Member| {
            self.ctx
                .member(member.node)
                .is_none_or(|now| now == *member)
        };
        let primary = self
            .assignment
            .primary
            .filter(lives)
            .map(|primary| primary.node);
        self.nodes().filter(move |node| Some(*node) != primary)
    }

    /// The members with an instance, however long ago the leader heard them.
    pub fn members(&self) -> impl Iterator<Item = &'a MemberState> {
        self.nodes()
            .filter_map(|node| self.cluster.members.get(node))
    }

    pub fn primary_node(&self) -> Option<NodeId> {
        self.assignment.primary.map(|primary| primary.node)
    }

    /// The assigned primary's member, however long ago the leader heard it.
    pub fn primary(&self) -> Option<&'a MemberState> {
        self.primary
    }

    /// The lease and the heartbeat interval of the assigned primary.
    pub fn intervals(&self) -> (Millis, Millis) {
        let (lease, heartbeat) = self.ctx.tempo(true);
        let own = self.primary().map(|known| known.intervals(self.ctx).1);
        (self.own_lease().unwrap_or(lease), own.unwrap_or(heartbeat))
    }

    /// The lease that the policy sets, if any.
    pub fn own_lease(&self) -> Option<Millis> {
        Some(self.policy.lease_ms).filter(|lease| *lease > Millis(0))
    }

    /// The longest lease or pledge that the primary may hold, with the clock drift added.
    pub fn longest_lease(&self) -> Millis {
        let clusters = self.ctx.automation().longest_lease();
        self.ctx
            .with_drift(self.assignment.lease_limit.own.max(clusters))
    }

    /// The longer of the service's lease and the cluster's. A short lease only shortens how
    /// long the primary may be silent.
    pub fn silence_limit(&self) -> Millis {
        self.primary_lease().max(self.ctx.primary_lease())
    }

    /// How long a switchover may hold writes back.
    pub fn switchover_budget(&self) -> Millis {
        match self.policy.switchover_ms {
            Millis(0) => self.ctx.automation().switchover,
            own => own,
        }
    }

    /// How long the primary may take no write before it counts as stuck.
    pub fn stuck_after(&self) -> Millis {
        if self.policy.stuck_after_ms > Millis(0) {
            self.policy.stuck_after_ms
        } else {
            self.ctx.automation().stuck_after
        }
    }

    /// The length of the assigned primary's lease, with the clock drift added.
    pub fn primary_lease(&self) -> Millis {
        self.ctx.with_drift(self.intervals().0)
    }

    /// The assigned primary's latest status, however old.
    pub fn primary_status(&self) -> Option<&'a InstanceStatus> {
        self.primary_status
    }

    /// Whether the primary is heard, and says that it serves in the assignment's epoch.
    pub fn is_confirmed(&self) -> bool {
        let role = self.primary_status().and_then(|status| status.report.role);
        // The last heartbeat of a node that has rebooted since may still be recent.
        let lives = |known: &MemberState| {
            self.is_heard(known) && self.ctx.member(known.member.node) == Some(known.member)
        };
        role == Some((InstanceRole::Primary, self.assignment.epoch))
            && self.primary().is_some_and(lives)
    }

    /// Whether a topology or an operator has named the first primary, and that primary does not
    /// serve under Tenure yet.
    pub fn is_only_named(&self) -> bool {
        let has_role = |node| {
            self.instance(node)
                .is_some_and(|instance| instance.report.role.is_some())
        };
        self.assignment.epoch == Epoch(1)
            && self.assignment.acknowledgers().next().is_none()
            && self.ctx.state.receipt(self.name, Epoch(1)).is_none()
            && !self.primary_node().is_some_and(has_role)
    }

    /// A node's member, if the leader heard it within its lease.
    pub fn heard(&self, node: NodeId) -> Option<&'a MemberState> {
        let known = self.cluster.members.member(self.ctx.member(node)?);
        known.filter(|known| self.is_heard(known))
    }

    /// Whether the leader has heard a member within the service's lease.
    pub fn is_heard(&self, known: &MemberState) -> bool {
        let is_primary = self.assignment.primary == Some(known.member);
        known.silent(self.now)
            < if is_primary {
                self.primary_lease()
            } else {
                self.silence_limit()
            }
    }

    /// Whether an agent has ever reported an instance. Otherwise it has received nothing here.
    pub fn has_reported(&self, node: NodeId) -> bool {
        let is_logged = |instance: &Instance| instance.reported_in.0 > 0;
        self.instance(node).is_some_and(is_logged) || self.status(node).is_some()
    }

    /// Whether another machine has joined in the place of the primary's. That says nothing about
    /// the processes of the old one.
    pub fn is_primary_replaced(&self) -> bool {
        let nodes = self.ctx.state.nodes();
        self.assignment.primary.is_some_and(|primary| {
            let node = nodes.get(&primary.node);
            node.is_some_and(|node| node.has_other_machine_than(primary.incarnation))
        })
    }

    /// The identity of an instance's data. A service without data has none.
    pub fn data(&self, node: NodeId) -> Option<DataId> {
        self.status(node)?.data.filter(|_| !self.policy.stateless)
    }

    /// Whether a member reports the data with which it has joined.
    pub fn has_logged_data(&self, node: NodeId) -> bool {
        self.assignment.names(node, self.data(node))
    }

    /// Whether an operator has named the primary, and the log does not know its data yet.
    pub fn awaits_identity(&self) -> bool {
        let is_unknown = |node| !self.assignment.identities.contains_key(&node);
        !self.policy.stateless && self.primary_node().is_some_and(is_unknown)
    }

    /// The acknowledgements with which a first primary begins: those for which its store waits.
    pub fn adopted_acks(&self, node: NodeId) -> u32 {
        let found = self.facts(node).and_then(|facts| facts.unmanaged);
        let waits_for = found.map_or(0, |found| found.waits_for);
        waits_for
            .max(self.assignment.acks)
            .min(self.policy.wanted_acks())
    }

    /// For how many replicas the primary should wait: the mode's number, if its store can do that.
    pub fn attainable_acks(&self) -> u32 {
        let facts = self.primary_node().and_then(|node| self.facts(node));
        let most = facts.and_then(|facts| facts.acks_max);
        self.policy.wanted_acks().min(most.unwrap_or(u32::MAX))
    }

    /// Whether the primary takes no writes, and has other data than those for which it was chosen.
    pub fn has_primary_lost_data(&self) -> bool {
        let status = self.primary_node().zip(self.primary_status());
        !self.policy.stateless
            && !self.awaits_identity()
            && status.is_some_and(|(node, status)| {
                status.primary_state.writes_in().is_none()
                    && !self.assignment.names(node, status.data)
            })
    }

    /// The primary's node, if its store runs again after a restart of the store or of the machine.
    /// It can go on only in a new epoch, so it is a candidate like any other.
    pub fn restarted_primary(&self) -> Option<NodeId> {
        let primary = self.assignment.primary?;
        let known = self.heard(primary.node)?;
        let status = known.status(self.name)?;
        let has_restarted = known.member != primary
            || status.presence == Presence::Exited
            || self.has_primary_lost_data();
        let is_back = status.has_process() && status.primary_state.writes_in().is_none();
        (has_restarted && is_back).then_some(primary.node)
    }

    /// The nodes that a failover surveys: all but a primary that has not restarted.
    pub fn candidates(&self) -> impl Iterator<Item = NodeId> {
        let restarted = self.restarted_primary();
        let restarted = restarted.filter(|node| self.others().all(|other| other != *node));
        self.others().chain(restarted)
    }

    /// An instance's status, if the leader heard its node within its lease.
    pub fn status(&self, node: NodeId) -> Option<&'a InstanceStatus> {
        self.heard(node)?.status(self.name)
    }

    /// A reported position. The instances of a stateless service have no data, whatever they
    /// report.
    pub fn position<'p>(&self, reported: &'p Position) -> &'p Position {
        match self.policy.stateless {
            true => &Position::Empty,
            false => reported,
        }
    }

    /// Whether the assigned primary has reported a fact, in the log or in its latest heartbeat.
    pub fn primary_says(&self, fact: fn(&InstanceFacts) -> bool) -> bool {
        let logged = self.assignment.primary.and_then(|primary| {
            let instance = self.instance(primary.node)?;
            (instance.reported_in == primary.incarnation).then_some(&instance.report)
        });
        let report = self
            .primary_status()
            .map(|status| &status.report)
            .or(logged);
        report.is_some_and(|report| fact(&report.facts))
    }

    /// An instance's facts, if the leader heard its node within its lease.
    pub fn facts(&self, node: NodeId) -> Option<&'a InstanceFacts> {
        Some(&self.status(node)?.report.facts)
    }

    /// Whether the leader's grants reach a node. A silent node gets the benefit of the doubt.
    pub fn hears_grants(&self, node: NodeId) -> bool {
        let hears = |known: &MemberState| self.now.since(known.hears_at) < self.silence_limit();
        self.heard(node).is_none_or(hears)
    }

    /// Whether the primary is told to ask for no pledges throughout its epoch. The end of its lease
    /// then proves that it has stopped, even if no other instance is left to say so.
    pub fn needs_quorum(&self) -> bool {
        let is_ephemeral = |node| self.policy.stateless && self.ctx.state.is_marked_ephemeral(node);
        self.policy.needs_quorum || self.primary_node().is_some_and(is_ephemeral)
    }

    /// Whether the primary may ask its replicas for pledges when it gets no grants.
    pub fn allows_pledges(&self) -> bool {
        self.ctx.automation().control_loss == ControlLoss::Pledge && !self.needs_quorum()
    }

    /// Whether a primary may be asking for pledges now. Its agent begins when half of the granted
    /// lease is left.
    pub fn may_depend_on_pledges(&self, primary: NodeId) -> bool {
        let lacks_grants = |known: &MemberState| {
            // `hears_at` begins at the first heartbeat to this leader, which confirms none of its
            // grants.
            known.beat.heard.0 != self.cluster.term
                || self.now.since(known.hears_at) >= known.half_lease(self.ctx)
                || known.gets_grants_late(self.ctx)
        };
        self.allows_pledges()
            && match self.heard(primary) {
                Some(known) => lacks_grants(known),
                None => !self.reaching_primary().is_empty(),
            }
    }

    pub fn is_running(&self, node: NodeId) -> bool {
        self.status(node).map(|status| status.presence) == Some(Presence::Running)
    }

    /// Whether a node's agent has said that it is about to stop.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.heard(node).is_some_and(|known| known.beat.leaving)
    }

    pub fn is_linked(&self, node: NodeId) -> bool {
        self.status(node).is_some_and(|status| status.linked)
    }

    /// An instance's answer to its latest survey, which may be an earlier one.
    pub fn latest_answer(&self, node: NodeId) -> Option<&'a Surveyed> {
        self.status(node)?.surveyed.as_ref()
    }

    /// An instance's answer to this survey.
    pub fn answer(&self, node: NodeId, survey_id: u64) -> Option<&'a Surveyed> {
        self.latest_answer(node)
            .filter(|answer| answer.survey_id == survey_id)
    }

    /// Whether the primary's agent says that the instance fails, and that no write makes progress.
    pub fn is_primary_failing(&self) -> bool {
        self.primary_status().is_some_and(|status| {
            status.report.health == Health::Failing && status.stalled > Millis(0)
        })
    }

    /// The replicas that say that the primary answers them.
    pub fn reaching_primary(&self) -> Vec<NodeName> {
        self.replicas_that_see_primary(Some(true))
    }

    /// The replicas that say that the primary does not answer them.
    pub fn missing_primary(&self) -> Vec<NodeName> {
        self.replicas_that_see_primary(Some(false))
    }

    /// Whether a replica says that the primary does not answer it, and none says that it does.
    pub fn is_primary_missed(&self) -> bool {
        self.reaching_primary().is_empty() && !self.missing_primary().is_empty()
    }

    /// A receipt may keep the list, so its length is bounded.
    fn replicas_that_see_primary(&self, sees_primary: Option<bool>) -> Vec<NodeName> {
        // An instance that has missed the latest failover speaks of the primary before.
        let is_current =
            |status: &&InstanceStatus| status.primary_state.epoch() >= self.assignment.epoch;
        let says = |node: &NodeId| {
            self.status(*node)
                .filter(is_current)
                .and_then(|status| status.sees_primary)
                == sees_primary
        };
        self.names(self.others().filter(says).take(CONSIDERED_MAX))
    }

    pub fn names(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeName> {
        nodes.map(|node| self.ctx.name_of(node)).collect()
    }

    pub fn may_grant(&self) -> bool {
        self.cluster.lease.may_grant(self.ctx)
    }

    /// Whether the primary's zone has lost too many nodes at once.
    pub fn is_storm(&self) -> bool {
        let primary = self.primary_node();
        primary.is_some_and(|node| self.cluster.is_storm(self.ctx, node))
    }
}
