//! The agent's state machine and its latest inputs, shared with the HTTP checks and the status
//! page.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use tenure_core::failover::Fault;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, WriteRight};
use tenure_core::failover::store::{FenceKind, Observation, StoreRequest};
use tenure_core::failover::vouching::Sighting;
use tenure_core::values::{Moment, ServiceName};
use tokio::sync::watch;

/// Why the agent fences an instance, as the metrics name it.
pub const FENCE_CAUSES: [&str; 4] = ["switchover", "lease_expired", "deposed", "not_primary"];

/// The latest observation of an instance, and its time.
#[derive(Debug, Clone)]
pub struct TimedObservation {
    /// What the store has shown.
    pub observation: Observation,
    /// When it has shown that.
    pub at: Moment,
    /// Why the latest order failed. None if it succeeded.
    pub failure: Option<String>,
}

/// The state machine, and its latest inputs.
#[derive(Debug)]
pub struct RunnerState {
    /// The node's half of the failover protocol.
    pub machine: Agent,
    /// The latest observation of each instance.
    pub seen: BTreeMap<ServiceName, TimedObservation>,
    /// The fences that were started, by service and cause.
    pub fences: BTreeMap<(ServiceName, &'static str), u64>,
    /// Why the agent cannot save its state. None if it can.
    pub unkept: Option<String>,
    /// The agents from which a primary of this node would get no pledges.
    pub pledge_faults: Vec<Fault>,
    /// Those of the instances about which a proxy has asked.
    sightings: BTreeMap<ServiceName, watch::Sender<Sighting>>,
}

/// The lock around [`RunnerState`]. Hold it for microseconds only.
#[derive(Debug)]
pub struct SharedState(Mutex<RunnerState>);

impl SharedState {
    /// Begins with no observation of any of these services.
    pub fn new(machine: Agent, services: impl Iterator<Item = ServiceName>) -> Self {
        let nothing = TimedObservation {
            observation: Observation::nothing(),
            at: Moment(0),
            failure: None,
        };
        Self(Mutex::new(RunnerState {
            machine,
            seen: services.map(|name| (name, nothing.clone())).collect(),
            fences: BTreeMap::new(),
            unkept: None,
            pledge_faults: Vec::new(),
            sightings: BTreeMap::new(),
        }))
    }

    /// Takes the lock.
    pub fn lock(&self) -> MutexGuard<'_, RunnerState> {
        self.0.lock()
    }
}

impl RunnerState {
    /// Passes inputs to the state machine, and notes them for the checks.
    pub fn handle(&mut self, now: Moment, inputs: Vec<AgentInput>, out: &mut Vec<AgentOutput>) {
        let mut reported = Vec::new();
        for input in &inputs {
            self.note(now, input);
            if let AgentInput::Reported { service, .. } = input {
                reported.push(service.clone());
            }
        }
        self.machine.handle_all(now, inputs, out);
        reported.iter().for_each(|service| self.show(service));
        for output in out.iter() {
            if let AgentOutput::Request {
                service,
                request: StoreRequest::Fence(kind),
                ..
            } = output
            {
                self.count_fence(now, service, *kind);
            }
        }
    }

    /// Follows what the agent sees of an instance. None if the node has no such instance.
    pub fn sightings(&mut self, service: &ServiceName) -> Option<watch::Receiver<Sighting>> {
        let now = self.machine.sighting(service)?;
        let shown = self.sightings.entry(service.clone());
        Some(shown.or_insert_with(|| watch::Sender::new(now)).subscribe())
    }

    fn show(&self, service: &ServiceName) {
        if let Some(shown) = self.sightings.get(service)
            && let Some(now) = self.machine.sighting(service)
        {
            shown.send_if_modified(|before| std::mem::replace(before, now) != now);
        }
    }

    fn count_fence(&mut self, now: Moment, service: &ServiceName, kind: FenceKind) {
        let [switchover, lease_expired, deposed, not_primary] = FENCE_CAUSES;
        let cause = match self.machine.standing(service, now) {
            WriteRight::Expired => lease_expired,
            WriteRight::Deposed if kind == FenceKind::Switchover => switchover,
            WriteRight::Deposed | WriteRight::Leased(_) | WriteRight::Pledged(_) => deposed,
            WriteRight::Idle => not_primary,
        };
        *self.fences.entry((service.clone(), cause)).or_default() += 1;
    }

    fn note(&mut self, now: Moment, input: &AgentInput) {
        let AgentInput::Reported {
            service,
            report,
            conclusion,
        } = input
        else {
            return;
        };
        let Some(known) = self.seen.get_mut(service) else {
            return;
        };
        match conclusion {
            Some(conclusion) => {
                let error = conclusion.outcome.as_ref().err();
                known.failure = error.map(|error| error.why().to_string());
            }
            None => {
                known.observation = report.seen.clone();
                known.at = now;
            }
        }
    }
}
