//! Handles a grant. Its lease counts from the time when the agent sent the answered heartbeat. Its
//! directives say what each instance should be.

use super::{Agent, AgentOutput, instance::Instance};
use crate::failover::{DesiredRole, Directive, Grant, OperatorOrder, Pledger, lease};
use crate::recovery::{Allegiance, LeaderContact};
use crate::values::{Endpoint, Epoch, Member, Millis, Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The epoch of the first primary that a service ever has.
const FIRST: Epoch = Epoch(1);

/// The lease of a grant, and the heartbeat that the grant answers.
#[derive(Clone, Copy)]
struct Allowed {
    /// When the agent sent the answered heartbeat. None if the agent no longer knows.
    sent: Option<Moment>,
    /// The number of the answered heartbeat.
    answers: u64,
    lease: Millis,
}

impl Agent {
    pub(super) fn granted(&mut self, now: Moment, grant: Grant, done: &mut Vec<AgentOutput>) {
        let meant = grant.member == self.start.member && grant.session == self.start.session;
        let (ballot, term) = (grant.high_water_mark.ballot(), grant.high_water_mark.term);
        let own = self.high_water_mark.ballot();
        let allegiance = Allegiance {
            mark: self.high_water_mark,
            contact: self.contact.latest(),
        };
        let is_news =
            allegiance.admits(ballot) || (ballot == own && (term, grant.number) > self.heard);
        if !meant || !is_news {
            return;
        }
        if ballot != own {
            self.enter_era(now, grant.pledge_max, done);
        }
        self.high_water_mark = self.high_water_mark.further(grant.high_water_mark);
        // A new leader trusts an "idle" report only after the member has heard of that leader. Only
        // then does the member ignore the grants of earlier leaders. So the agent sends a heartbeat
        // at once.
        if term > self.heard.0 {
            self.next_beat = Moment(0);
        }
        self.heard = (term, grant.number);
        self.rules.heartbeat = grant.heartbeat;
        self.rules.drift_permille = grant.drift_permille;
        self.rules.control_loss = grant.control_loss;
        self.rules.lifecycle = Some(grant.lifecycle);
        if grant.lease > Millis(0) {
            self.contact.leased();
            self.rules.lease = grant.lease;
            // A primary that lives on pledges has not heard of a shorter lease. It would stop if
            // its requests were refused.
            let is_pledged = self
                .instances
                .values()
                .any(|instance| now < instance.pledge.until);
            self.rules.pledge_max = match is_pledged {
                true => grant.pledge_max.max(self.rules.pledge_max),
                false => grant.pledge_max,
            };
        }
        self.is_ruled = true;
        let sent = self
            .sent
            .iter()
            .find(|(number, _)| *number == grant.answers);
        let allowed = Allowed {
            sent: sent.map(|(_, at)| *at),
            answers: grant.answers,
            lease: grant.lease,
        };
        // A grant without a lease may only check that the agent is alive. Its list of directives
        // may be empty.
        if grant.lease > Millis(0) {
            self.forget_left_out(&grant.directives, done);
        }
        for directive in grant.directives {
            let Some(instance) = self.instances.get_mut(&directive.service) else {
                continue;
            };
            instance.is_ahead_of_leader = directive.epoch < instance.epoch;
            if !instance.is_ahead_of_leader {
                if directive.orders != instance.orders {
                    instance.orders.clone_from(&directive.orders);
                    let (service, orders) = (directive.service.clone(), directive.orders.clone());
                    done.push(AgentOutput::Orders { service, orders });
                }
                instance.direct(directive, allowed);
            }
        }
    }

    /// Ends every role of a machine that was replaced. A primary without members needs no pledges,
    /// and would otherwise serve for ever.
    ///
    /// R2: an agent that hears its own leader takes no such word from a restored copy of the log.
    pub(super) fn replaced(&mut self) {
        if self.contact.latest() == LeaderContact::Present {
            return;
        }
        for instance in self.instances.values_mut() {
            instance.forbid();
            let directive = instance
                .directive
                .clone()
                .filter(|_| instance.goal.is_some());
            if let Some(directive) = directive {
                let wanted = DesiredRole::Standby;
                instance.set_directive(Some(Directive {
                    wanted,
                    ..directive
                }));
            }
        }
    }

    /// Forgets what the leaders of the earlier era have asked. A primary goes on by pledges until
    /// the roll call has ended.
    ///
    /// The new leader does not know how long the leases of the earlier era were. So no lease or
    /// pledge may last longer than `longest` from now on.
    fn enter_era(&mut self, now: Moment, longest: Millis, done: &mut Vec<AgentOutput>) {
        let lease_end = now.after(longest);
        self.rules.lease = self.rules.lease.min(longest);
        self.heard = (0, 0);
        for instance in self.instances.values_mut() {
            // An instance without a directive may keep its role. One that was told to stop has no
            // lease left.
            instance.lease.until = instance.lease.until.min(lease_end);
            instance.lease.pledges.cut(lease_end);
            instance.answers.surveyed = None;
        }
        self.forget_left_out(&[], done);
    }

    /// Forgets the directives of instances that the leader no longer knows.
    ///
    /// Otherwise the agent would keep obeying them. A replica that lost its link would follow the
    /// old primary again. It could then lose data that an operator has put there since. A holder
    /// would keep its orders, and would later mistake equal orders for done.
    fn forget_left_out(&mut self, directives: &[Directive], done: &mut Vec<AgentOutput>) {
        let named: BTreeSet<_> = directives
            .iter()
            .map(|directive| &directive.service)
            .collect();
        let instances = self.instances.iter_mut();
        for (service, instance) in instances.filter(|(service, _)| !named.contains(service)) {
            instance.set_directive(None);
            if !instance.orders.is_empty() {
                instance.orders.clear();
                let (service, orders) = (service.clone(), Vec::new());
                done.push(AgentOutput::Orders { service, orders });
            }
        }
    }
}

impl Instance {
    fn direct(&mut self, directive: Directive, mut allowed: Allowed) {
        if allowed.lease > Millis(0) {
            allowed.lease = directive.lease.unwrap_or(allowed.lease);
        }
        if self.epoch < FIRST && directive.epoch == FIRST {
            let until = allowed
                .sent
                .map(|sent| lease::leaseholder_until(sent, allowed.lease));
            self.lease.adopted_until = until.unwrap_or(Moment(0));
        }
        if directive.epoch > self.epoch {
            self.answers.surveyed = None;
            self.answers.returned = None;
        }
        self.epoch = directive.epoch;
        self.pledge.leaseholder = directive.leaseholder;
        self.membership_record
            .clone_from(&directive.membership_record);
        match &directive.wanted {
            DesiredRole::Primary { members, .. } => {
                self.lease.pledges.on_members(members.keys().copied());
                let has_joined_again = |asked: &Member| {
                    let now = members.get(&asked.node);
                    now.is_some_and(|now| now.incarnation != asked.incarnation)
                };
                if self.lease.agents.keys().any(has_joined_again) {
                    self.lease.pledges.on_new_member();
                }
                self.lease.pledgers = directive.leaseholder.and(self.whom_to_ask(members));
                self.allow(allowed);
            }
            DesiredRole::Replica { .. } => {
                self.forbid();
                // The leader keeps this primary after all, so the instance may pledge to it again.
                if directive.survey.is_none() && self.pledge.refuses >= directive.epoch {
                    self.pledge.refuses = Epoch(directive.epoch.0.saturating_sub(1));
                }
            }
            DesiredRole::Standby | DesiredRole::Peer => self.forbid(),
        }
        if !directive.probe {
            self.answers.sees_primary = None;
        }
        if self.answers.reaches != directive.successor {
            self.answers.reaches = None;
        }
        let order = directive.operator_order.map(OperatorOrder::number);
        self.answers
            .operator_order
            .take_if(|answer| Some(answer.order) != order);
        if directive.survey.is_none() {
            self.answers.surveyed = None;
        }
        self.set_directive(Some(directive));
    }

    /// The members that could replace this primary, with the addresses of their agents for pledge
    /// requests.
    ///
    /// A new leader cannot name the agents that it has not heard yet. If all servers died at that
    /// moment, the primary could get no pledges, and would stop. So the primary keeps the last
    /// known address of each agent. A new incarnation of a node may run elsewhere, so its earlier
    /// address is dropped.
    fn whom_to_ask(
        &mut self,
        members: &BTreeMap<NodeId, Pledger>,
    ) -> Option<BTreeMap<NodeId, Endpoint>> {
        let mut agents = BTreeMap::new();
        for (node, pledger) in members {
            let member = Member {
                node: *node,
                incarnation: pledger.incarnation,
            };
            let earlier = self.lease.agents.get(&member);
            if let Some(agent) = pledger.agent.as_ref().or(earlier) {
                agents.insert(member, agent.clone());
            }
        }
        self.lease.agents = agents;
        let asked = self.lease.agents.iter();
        let asked = asked.map(|(member, agent)| (member.node, agent.clone()));
        (self.lease.agents.len() == members.len()).then(|| asked.collect())
    }

    /// Whether the instance is the first primary of its service and still waits for its promotion.
    /// Without this check the agent would fence it, and its clients would notice. The leader counts
    /// it as a lease holder meanwhile.
    pub(super) fn is_adopted(&self, now: Moment) -> bool {
        let wanted = self.directive.as_ref();
        let wanted =
            wanted.is_some_and(|directive| matches!(directive.wanted, DesiredRole::Primary { .. }));
        now < self.lease.adopted_until && self.epoch == FIRST && wanted
    }

    /// Extends the lease, counted from the time when the heartbeat was sent.
    ///
    /// A grant is void if it answers a heartbeat from before the instance became idle. The leader
    /// may have heard of the idle instance already, and may have promoted another one.
    fn allow(&mut self, allowed: Allowed) {
        if allowed.answers < self.lease.idle_since || allowed.lease == Millis(0) {
            return;
        }
        if let Some(sent) = allowed.sent {
            let until = lease::leaseholder_until(sent, allowed.lease);
            self.lease.until = self.lease.until.max(until);
            self.lease.pledges.on_lease(until);
        }
    }

    fn forbid(&mut self) {
        self.lease.pledgers = None;
        self.lease.until = Moment(0);
        self.lease.pledges.end();
    }
}
