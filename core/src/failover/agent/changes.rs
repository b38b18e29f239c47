//! Finds what changed since the last heartbeat and since the last save. The cost of a step depends
//! on the instances that it concerns, not on all instances of the node.

use super::{Agent, AgentInput, AgentOutput, Leaving, instance::Instance};
use crate::failover::{Heartbeat, InstanceStatus, PrimaryState};
use crate::values::{Epoch, Millis, Moment, ServiceName};
use std::collections::{BTreeMap, BTreeSet, btree_map::RangeMut};

/// How many sent heartbeats the agent remembers. A grant that answers an older one extends no
/// lease.
const SENT_MAX: usize = 128;

impl AgentInput {
    /// The one service that this input concerns. None if it may concern others too.
    pub(super) fn scope(&self) -> Option<&ServiceName> {
        match self {
            Self::Reported { service, .. }
            | Self::Stored { service, .. }
            | Self::LeaseLapsed(service) => Some(service),
            Self::PledgeAsked { request, .. } => Some(&request.service),
            Self::Granted(_)
            | Self::PledgeAnswered { .. }
            | Self::Replaced
            | Self::Leave
            | Self::Tick => None,
        }
    }
}

/// The instance of the given service, or all instances if no service is given.
pub(super) fn within<'a>(
    instances: &'a mut BTreeMap<ServiceName, Instance>,
    scope: Option<&ServiceName>,
) -> RangeMut<'a, ServiceName, Instance> {
    match scope {
        Some(service) => instances.range_mut(service..=service),
        None => instances.range_mut::<ServiceName, _>(..),
    }
}

/// When the agent must look at each instance again.
#[derive(Debug, Clone, Default)]
pub(super) struct Due {
    of: BTreeMap<ServiceName, Moment>,
    sorted: BTreeSet<(Moment, ServiceName)>,
}

impl Due {
    pub(super) fn first(&self) -> Option<Moment> {
        self.sorted.first().map(|(due, _)| *due)
    }

    fn set(&mut self, service: &ServiceName, due: Option<Moment>) {
        let before = self.of.get(service).copied();
        if before == due {
            return;
        }
        if let Some(before) = before {
            self.sorted.remove(&(before, service.clone()));
            self.of.remove(service);
        }
        if let Some(due) = due {
            self.sorted.insert((due, service.clone()));
            self.of.insert(service.clone(), due);
        }
    }
}

impl Agent {
    /// Checks whether a heartbeat is due at once, and when the agent must look at the instances
    /// again.
    pub(super) fn look_for_news(&mut self, now: Moment, scope: Option<&ServiceName>) {
        for (service, instance) in within(&mut self.instances, scope) {
            self.due.set(service, instance.due());
            if !self.has_news {
                let news = essence(&instance.status(service, now));
                self.has_news = self.reported.get(service) != Some(&news);
            }
        }
    }

    /// Sends a heartbeat when it is due, or at once if there is news. Returns whether it sent one.
    pub(super) fn beat(&mut self, now: Moment, done: &mut Vec<AgentOutput>) -> bool {
        if now < self.next_beat && !self.has_news {
            return false;
        }
        self.has_news = false;
        let contact = self.contact.heartbeat(now);
        let mut statuses = Vec::with_capacity(self.instances.len());
        for (service, instance) in &self.instances {
            let mut status = instance.status(service, now);
            // The next leader may have an old log, and must find that out before its first
            // directive.
            if contact == crate::recovery::LeaderContact::Lost {
                status
                    .membership_record
                    .clone_from(&instance.membership_record);
            }
            statuses.push(status);
        }
        let reported = statuses.iter();
        self.reported = reported
            .map(|status| (status.service.clone(), essence(status)))
            .collect();
        self.next_beat = now.after(self.rules.heartbeat);
        let sequence = self.sequence;
        self.sequence = sequence.saturating_add(1);
        for instance in self.instances.values_mut() {
            instance.said(sequence);
        }
        self.sent.push_back((sequence, now));
        if self.sent.len() > SENT_MAX {
            self.sent.pop_front();
        }
        done.push(AgentOutput::Heartbeat(Heartbeat {
            session: self.start.session,
            sequence,
            heard: self.heard,
            high_water_mark: self.high_water_mark,
            contact,
            agent: self.start.agent.clone(),
            leaving: self.leaving != Leaving::No,
            statuses,
            self_tests: crate::failover::SelfTests::default(),
        }));
        true
    }

    /// Updates the state that must outlive this process. Returns whether that state changed since
    /// the last save.
    pub(super) fn has_to_keep(&mut self, scope: Option<&ServiceName>) -> bool {
        let rules = self.is_ruled.then_some(self.rules);
        let mut changed = std::mem::replace(&mut self.kept.rules, rules) != rules;
        // The number of the grant changes with every heartbeat, which is not worth a write.
        let mark = self.high_water_mark;
        let earlier = std::mem::replace(&mut self.kept.high_water_mark, mark);
        changed |= (earlier.term, earlier.revision) != (mark.term, mark.revision);
        for (service, instance) in within(&mut self.instances, scope) {
            let kept = instance.kept();
            if self.kept.services.get(service) != Some(&kept) {
                self.kept.services.insert(service.clone(), kept);
                changed = true;
            }
            if let Some(membership_record) = &instance.membership_record
                && self.kept.membership_records.get(service) != Some(membership_record)
            {
                self.kept
                    .membership_records
                    .insert(service.clone(), membership_record.clone());
                changed = true;
            }
            let may_write = instance.writes_in.is_some();
            let pledgers = instance.lease.pledgers.as_ref().filter(|_| may_write);
            if self.kept.pledgers.get(service) != pledgers {
                match pledgers {
                    Some(pledgers) => self.kept.pledgers.insert(service.clone(), pledgers.clone()),
                    None => self.kept.pledgers.remove(service),
                };
                changed = true;
            }
        }
        changed
    }
}

/// The part of a report whose change triggers a heartbeat at once. It omits the values that change
/// with every observation.
fn essence(status: &InstanceStatus) -> InstanceStatus {
    let mut essence = status.clone();
    essence.report.position = crate::values::Position::Unknown;
    essence.membership_record = None;
    essence.report.note = crate::values::Note::default();
    essence.report.attributes = crate::values::Attributes::default();
    essence.report.facts = crate::records::InstanceFacts::default();
    essence.stalled = Millis(u64::from(status.stalled > Millis(0)));
    essence.has_uncovered_pledges = false;
    essence.writes = crate::failover::Writes::Unknown;
    if let PrimaryState::Idle(epoch) = &mut essence.primary_state {
        *epoch = Epoch(0);
    }
    essence.storage_node = status
        .storage_node
        .as_ref()
        .map(crate::copies::StorageNodeStatus::essence);
    if let Some(surveyed) = &mut essence.surveyed {
        surveyed.pledged = Millis(0);
    }
    essence
}
