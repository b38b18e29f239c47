//! The node's half of the failover protocol, as a state machine without IO. It holds the node's
//! leases and says what each instance should be. The leader makes all choices but one: the agent
//! itself stops an instance in time.
//!
//! Feed it with [`Agent::handle`], and carry out the outputs in order. Call it with
//! [`AgentInput::Tick`] when [`Agent::next_tick`] is due. After a stall, call it before you do
//! anything else: a lease may have expired.

mod changes;
mod contact;
mod grant;
mod identity;
mod instance;
mod io;
mod observation;
pub(crate) mod pledges;
mod standing;

pub use identity::KnownData;
pub use instance::LATE_PLEDGES_WITHIN;
pub use io::{AgentInput, AgentOutput, PersistentRules, PersistentService, PersistentState, Start};
pub use standing::WriteRight;

use crate::failover::store::{Goal, Maintenance, Reporter};
use crate::failover::vouching::Sighting;
use crate::failover::{InstanceStatus, PledgeRequest, lease};
use crate::records::{ControlLoss, Lifecycle};
use crate::recovery::HighWaterMark;
use crate::values::{Epoch, Millis, Moment, ServiceName};
use changes::{Due, within};
use instance::Instance;
use std::collections::{BTreeMap, VecDeque};

/// The node's half of the failover protocol.
#[derive(Debug, Clone)]
pub struct Agent {
    start: Start,
    instances: BTreeMap<ServiceName, Instance>,
    /// The number of the next heartbeat.
    sequence: u64,
    /// When the latest heartbeats were sent.
    sent: VecDeque<(u64, Moment)>,
    next_beat: Moment,
    /// The reports of the latest heartbeat, reduced to the parts whose change triggers a heartbeat
    /// at once.
    reported: BTreeMap<ServiceName, InstanceStatus>,
    /// Whether a report changed, so that a heartbeat is due at once.
    has_news: bool,
    /// When the agent must look at each instance again, earliest first.
    due: Due,
    kept: PersistentState,
    /// Whether a leader set `rules`, for this agent process or for an earlier one.
    is_ruled: bool,
    heard: (u64, u64),
    high_water_mark: HighWaterMark,
    contact: contact::Contact,
    /// The rules of the latest grant, or the defaults before any grant.
    rules: PersistentRules,
    leaving: Leaving,
    next_id: u64,
}

/// How far the node is with handing its roles over before a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Leaving {
    No,
    Asked,
    /// Others have had its roles since then.
    HandedOver(Moment),
    Done,
}

/// How long a node that has handed over waits until its former primaries follow their successors. A
/// store may forget its position in a restart, and its data would then have to be set aside.
const FOLLOWS_WITHIN: Millis = Millis(1_000);

/// An agent whose heartbeat is this late has been absent.
const ABSENT_AFTER: Millis = Millis(200);

impl Agent {
    /// Starts with the state that an earlier agent process saved.
    ///
    /// After a reboot there is no saved state, and earlier pledges are unknown. So the agent
    /// refuses every promotion for as long as a pledge can last.
    #[must_use]
    pub fn new(start: Start, now: Moment) -> Self {
        let mut kept = start.kept.clone().unwrap_or_else(|| PersistentState {
            membership_records: start.before_boot.membership_records.clone(),
            high_water_mark: start.before_boot.high_water_mark,
            ..PersistentState::default()
        });
        kept.membership_records
            .retain(|service, _| start.services.contains(service));
        kept.services
            .retain(|service, _| start.services.contains(service));
        kept.pledgers
            .retain(|service, _| start.services.contains(service));
        // Restored servers may not know of the longest pledge that this node gave before the boot.
        let pledged = start
            .before_boot
            .rules
            .map_or(Millis(0), |rules| rules.pledge_max);
        let quarantine = match start.kept {
            Some(_) => Moment(0),
            None => now.after(lease::cautious(start.lease.max(pledged), 100)),
        };
        kept.services
            .extend(pledges_of_removed_services(&start, quarantine, now));
        let instance = |service: &ServiceName| {
            let before_boot = start.before_boot.services.get(service);
            let booted = || PersistentService {
                epoch: before_boot.map_or(Epoch(0), |kept| kept.epoch),
                data: before_boot.and_then(|kept| kept.data),
                ..PersistentService::default()
            };
            let known = kept.services.get(service).copied().unwrap_or_else(booted);
            let mut instance = Instance::new(known, start.member.incarnation);
            // The saved pledgers are complete. The leader counts a new member only after this agent
            // has reported the grant that names it. The agent saves the grant before it reports it.
            instance.lease.pledgers = kept.pledgers.get(service).cloned();
            instance.membership_record = kept.membership_records.get(service).cloned();
            instance.pledge.until = instance.pledge.until.max(quarantine);
            (service.clone(), instance)
        };
        let rules = kept.rules.unwrap_or(PersistentRules {
            lease: start.lease,
            heartbeat: start.heartbeat,
            drift_permille: 0,
            control_loss: ControlLoss::Pledge,
            pledge_max: start.lease,
            lifecycle: None,
        });
        let mut instances = BTreeMap::from_iter(start.services.iter().map(instance));
        for instance in instances.values_mut() {
            instance.note_return(now, rules.lease);
        }
        Self {
            instances,
            sequence: 1,
            sent: VecDeque::new(),
            next_beat: now,
            reported: BTreeMap::new(),
            has_news: true,
            due: Due::default(),
            heard: (0, 0),
            contact: contact::Contact::default(),
            high_water_mark: kept.high_water_mark,
            rules,
            is_ruled: kept.rules.is_some(),
            kept,
            leaving: Leaving::No,
            next_id: 1,
            start,
        }
    }

    /// Handles one input, and appends the outputs to `out` in order.
    pub fn handle(&mut self, now: Moment, input: AgentInput, out: &mut Vec<AgentOutput>) {
        self.handle_all(now, [input], out);
    }

    /// Handles several inputs of the same moment with one heartbeat. With thousands of instances,
    /// one heartbeat for each input would use all of the machine's CPU time.
    pub fn handle_all(
        &mut self,
        now: Moment,
        inputs: impl IntoIterator<Item = AgentInput>,
        out: &mut Vec<AgentOutput>,
    ) {
        let (mut done, mut scopes) = (Vec::new(), Vec::new());
        let mut has_seen_all = false;
        let last_ran = self.sent.back().map_or(now, |(_, at)| *at);
        if now.since(last_ran) >= self.rules.heartbeat.plus(ABSENT_AFTER) {
            for instance in self.instances.values_mut() {
                instance.note_return(now, self.rules.lease);
            }
        }
        for input in inputs {
            // If a timer is due, other instances may have changed too. Then the agent looks at all
            // of them, once.
            let is_enough = has_seen_all || now < self.next_tick();
            let scope = input.scope().filter(|_| is_enough).cloned();
            has_seen_all |= scope.is_none();
            for (_, instance) in within(&mut self.instances, scope.as_ref()) {
                instance.pass(now);
            }
            self.take(now, input, &mut done);
            self.ask_pledges(now, scope.as_ref(), &mut done);
            self.request(now, scope.as_ref(), &mut done);
            self.look_for_news(now, scope.as_ref());
            scopes.push(scope);
        }
        if self.beat(now, &mut done) {
            // A heartbeat ends the lease of each instance that it reports as idle. So check all
            // instances below.
            scopes = vec![None];
        }
        self.leave(now, &mut done);
        let mut keeps = false;
        for scope in scopes {
            keeps |= self.has_to_keep(scope.as_ref());
        }
        if keeps {
            // The save comes first. Otherwise a restarted agent could forget a pledge or a role
            // that it has reported.
            out.push(AgentOutput::Persist(self.kept.clone()));
        }
        out.append(&mut done);
    }

    fn take(&mut self, now: Moment, input: AgentInput, done: &mut Vec<AgentOutput>) {
        match input {
            AgentInput::Granted(grant) => self.granted(now, grant, done),
            AgentInput::Reported {
                service,
                report,
                conclusion,
            } => {
                if let Some(instance) = self.instances.get_mut(&service) {
                    instance.reported(now, report, conclusion, self.sequence);
                }
            }
            AgentInput::Stored {
                service,
                storage_node,
            } => {
                if let Some(instance) = self.instances.get_mut(&service) {
                    instance.storage_node = Some(storage_node);
                }
            }
            AgentInput::LeaseLapsed(service) => {
                // A database never sees its lease, so it goes on under the renewal.
                let instance = self.instances.get_mut(&service);
                if let Some(instance) = instance.filter(|one| !one.report.seen.facts.is_database) {
                    instance.lease.until = Moment(0);
                    instance.lease.pledges.end();
                }
            }
            AgentInput::PledgeAsked { ask, request } => {
                let pledged = self.pledge(now, &request);
                done.push(AgentOutput::AnswerPledge { ask, pledged });
            }
            AgentInput::PledgeAnswered {
                request,
                from,
                answer,
            } => {
                for instance in self.instances.values_mut() {
                    instance.hear_pledge(now, request, from, answer);
                }
            }
            AgentInput::Replaced => self.replaced(),
            AgentInput::Leave => self.leaving = self.leaving.max(Leaving::Asked),
            AgentInput::Tick => {}
        }
    }

    /// When [`AgentInput::Tick`] is due.
    #[must_use]
    pub fn next_tick(&self) -> Moment {
        self.due
            .first()
            .map_or(self.next_beat, |due| due.min(self.next_beat))
    }

    /// The epoch in which this node may act as primary of a service now. None if it may not. The
    /// health checks for load balancers use this answer.
    #[must_use]
    pub fn primary_of(&self, service: &ServiceName, now: Moment) -> Option<Epoch> {
        self.instances.get(service)?.primary_by(now)
    }

    /// The lifecycle of the node, by the latest grant. None before the first grant in this boot.
    #[must_use]
    pub fn lifecycle(&self) -> Option<Lifecycle> {
        self.rules.lifecycle
    }

    /// The log that the agent follows. It changes when the servers are restored.
    #[must_use]
    pub fn ballot(&self) -> crate::recovery::Ballot {
        self.high_water_mark.ballot()
    }

    /// Whether the node is in maintenance, by the latest grant.
    #[must_use]
    pub fn maintenance(&self) -> Maintenance {
        match self.rules.lifecycle {
            None => Maintenance::Unknown,
            Some(Lifecycle::Maintenance) => Maintenance::On,
            Some(_) => Maintenance::Off,
        }
    }

    /// What the instance of a service should be, by the latest grant. None for a peer, and while no
    /// leader directs it.
    #[must_use]
    pub fn goal_of(&self, service: &ServiceName) -> Option<&Goal> {
        self.instances.get(service)?.goal.as_ref()
    }

    /// What the agent has seen last of the instance of a service. It vouches by that.
    #[must_use]
    pub fn sighting(&self, service: &ServiceName) -> Option<Sighting> {
        let instance = self.instances.get(service)?;
        Some(Sighting::of(
            &instance.report.seen,
            instance.seen.identity(),
        ))
    }

    /// Whether the latest grant says that the instance of a service is too far behind to get reads.
    #[must_use]
    pub fn lags(&self, service: &ServiceName) -> bool {
        self.instances.get(service).is_some_and(Instance::lags)
    }

    /// Whether the instance of a service was a replica in sync when its primary failed, and has no
    /// other one to follow yet.
    #[must_use]
    pub fn awaits_primary(&self, service: &ServiceName) -> bool {
        let own = self.start.member.node;
        self.instances.get(service).is_some_and(|instance| {
            let was_in_sync = instance.membership_record.as_ref().is_some_and(|record| {
                record.in_sync.contains(&own)
                    && record.primary.is_some_and(|primary| primary.node != own)
            });
            was_in_sync
                && (instance.goal == Some(Goal::Idle)
                    || instance.answers.sees_primary == Some(false))
        })
    }

    /// One request that promises nothing for each agent whose pledges a primary of this node would
    /// need.
    #[must_use]
    pub fn test_pledges(&self) -> Vec<(crate::values::Endpoint, PledgeRequest)> {
        if self.rules.control_loss == ControlLoss::Fence {
            return Vec::new();
        }
        let mut by_node = BTreeMap::new();
        for (service, instance) in &self.instances {
            for (node, agent) in instance.lease.pledgers.iter().flatten() {
                let request = PledgeRequest {
                    service: service.clone(),
                    of: *node,
                    leaseholder: self.start.member,
                    epoch: instance.epoch,
                    lasting: Millis(0),
                };
                by_node.insert(*node, (agent.clone(), request));
            }
        }
        by_node.into_values().collect()
    }

    /// The reporter with which the reconciler of a service's instance must begin. None if the node
    /// has no such instance.
    #[must_use]
    pub fn reporter(&self, service: &ServiceName) -> Option<Reporter> {
        let instance = self.instances.get(service)?;
        Some(Reporter::new(instance.report.clone(), instance.seen.run))
    }

    /// Whether the instance pledges to refuse promotion.
    ///
    /// A pledge to an anonymous client would block every failover. So the leader's latest directive
    /// must name the holder and the epoch, and no pledge lasts longer than a lease. After a survey
    /// the instance pledges nothing more for that epoch. So repeated requests delay a failover by
    /// one lease at most.
    fn pledge(&mut self, now: Moment, request: &PledgeRequest) -> bool {
        let drift = self.rules.drift_permille.max(10);
        let is_meant = request.of == self.start.member.node;
        let Some(instance) = self.instances.get_mut(&request.service) else {
            return false;
        };
        if request.lasting == Millis(0) {
            return is_meant;
        }
        let may = is_meant
            && instance.pledge.leaseholder == Some(request.leaseholder)
            && instance.epoch == request.epoch
            && instance.pledge.refuses < request.epoch
            && instance.writes_in.is_none()
            && request.lasting <= self.rules.lease.max(self.rules.pledge_max);
        if may {
            let until = lease::granter_until(now, request.lasting, drift);
            instance.pledge.until = instance.pledge.until.max(until);
        }
        may
    }

    /// Asks for pledges once no leader has granted anything for half a lease. Each primary asks all
    /// members that could replace it.
    fn ask_pledges(
        &mut self,
        now: Moment,
        scope: Option<&ServiceName>,
        done: &mut Vec<AgentOutput>,
    ) {
        if self.rules.control_loss == ControlLoss::Fence {
            return;
        }
        let (member, every) = (self.start.member, self.rules.heartbeat);
        for (service, instance) in within(&mut self.instances, scope) {
            let Some(epoch) = instance.writes_in.filter(|_| instance.wants_pledges(now)) else {
                continue;
            };
            let directive = instance.directive.as_ref();
            let own = directive.and_then(|directive| directive.lease);
            let lasting = own.unwrap_or(self.rules.lease);
            let half = Millis(lasting.0 / 2);
            let granted = instance.lease.until > now.after(half);
            let asked = instance.lease.pledges.asked_at();
            let asked_lately = asked.is_some_and(|at| now.since(at) < every);
            if granted || asked_lately || instance.lease.pledges.until > now.after(half) {
                continue;
            }
            let Some(pledgers) = instance.lease.pledgers.clone() else {
                continue;
            };
            let request = self.next_id;
            self.next_id = self.next_id.saturating_add(1);
            let nodes = pledgers.keys().copied().collect();
            instance.lease.pledges.ask(request, now, lasting, nodes);
            done.extend(
                pledgers
                    .into_iter()
                    .map(|(node, agent)| AgentOutput::AskPledge {
                        request,
                        node,
                        agent,
                        what: PledgeRequest {
                            service: service.clone(),
                            of: node,
                            leaseholder: member,
                            epoch,
                            lasting,
                        },
                    }),
            );
        }
    }

    fn request(&mut self, now: Moment, scope: Option<&ServiceName>, done: &mut Vec<AgentOutput>) {
        let in_maintenance = self.rules.lifecycle == Some(Lifecycle::Maintenance);
        for (service, instance) in within(&mut self.instances, scope) {
            let Some(request) = instance.next(now, in_maintenance) else {
                continue;
            };
            let id = self.next_id;
            self.next_id = self.next_id.saturating_add(1);
            instance.sent(now, id, request.clone());
            let run = instance.seen.run;
            let only_run = (run != 0 && request.is_void_after_restart()).then_some(run);
            done.push(AgentOutput::Request {
                service: service.clone(),
                id,
                request,
                only_run,
            });
        }
    }

    fn leave(&mut self, now: Moment, done: &mut Vec<AgentOutput>) {
        if self.leaving == Leaving::Asked && self.instances.values().all(Instance::has_handed_over)
        {
            self.leaving = Leaving::HandedOver(now);
        }
        let Leaving::HandedOver(since) = self.leaving else {
            return;
        };
        if now.since(since) >= FOLLOWS_WITHIN
            || !self.instances.values().any(Instance::has_yet_to_follow)
        {
            self.leaving = Leaving::Done;
            done.push(AgentOutput::Left);
        }
    }

    /// The standing of a service's instance now.
    #[must_use]
    pub fn standing(&self, service: &ServiceName, now: Moment) -> WriteRight {
        let instance = self.instances.get(service);
        let Some(instance) = instance.filter(|instance| instance.writes_in.is_some()) else {
            return WriteRight::Idle;
        };
        let left = instance.may_write_until().since(now);
        match instance.primary_by(now) {
            Some(_) if now < instance.lease.until => WriteRight::Leased(left),
            Some(_) => WriteRight::Pledged(left),
            None if instance.is_wanted_primary() => WriteRight::Expired,
            None => WriteRight::Deposed,
        }
    }
}

/// The pledges that may still run for services which are no longer configured. Without them, an
/// agent that is started with such a service again would tell a survey that it has pledged nothing.
fn pledges_of_removed_services(
    start: &Start,
    quarantine: Moment,
    now: Moment,
) -> impl Iterator<Item = (ServiceName, PersistentService)> {
    let earlier = &start.kept.as_ref().unwrap_or(&start.before_boot).services;
    let removed = earlier
        .iter()
        .filter(|(service, _)| !start.services.contains(service));
    removed.filter_map(move |(service, saved)| {
        let pledged_until = match start.kept {
            Some(_) => saved.pledged_until,
            None => quarantine,
        };
        let pledge = PersistentService {
            pledged_until,
            ..PersistentService::default()
        };
        (now < pledged_until).then(|| (service.clone(), pledge))
    })
}
