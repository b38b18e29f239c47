//! The agent's state machine and its latest inputs, shared with the HTTP checks and the status page.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use prometheus_client::metrics::histogram::Histogram;
use tenure_core::agent::{
    Action, ActionResult, Agent, AgentInput, AgentOutput, Observation, WriteRight,
};
use tenure_core::{Moment, ServiceName};

use crate::lock;

/// Why the agent fences an instance, as the metrics name it.
pub(crate) const FENCE_CAUSES: [&str; 4] =
    ["switchover", "lease_expired", "deposed", "not_primary"];

/// The latest observation of an instance, and its time.
#[derive(Debug, Clone)]
pub(crate) struct TimedObservation {
    pub(crate) observation: Observation,
    pub(crate) at: Moment,
    /// Why the latest order failed. None if it succeeded.
    pub(crate) failure: Option<String>,
}

/// The state machine, and its latest inputs.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) machine: Agent,
    pub(crate) seen: BTreeMap<ServiceName, TimedObservation>,
    /// The fences that were started, by service and cause.
    pub(crate) fences: BTreeMap<(ServiceName, &'static str), u64>,
    /// The times of the test writes, where a driver makes them.
    pub(crate) probes: BTreeMap<ServiceName, Histogram>,
    /// Why the agent cannot save its state. None if it can.
    pub(crate) unkept: Option<String>,
}

/// The lock around [`Inner`]. Hold it for microseconds only.
#[derive(Debug)]
pub(crate) struct SharedState(Mutex<Inner>);

impl SharedState {
    pub(crate) fn new(machine: Agent, services: impl Iterator<Item = ServiceName>) -> Self {
        let nothing = TimedObservation {
            observation: Observation::nothing(),
            at: Moment(0),
            failure: None,
        };
        Self(Mutex::new(Inner {
            machine,
            seen: services.map(|name| (name, nothing.clone())).collect(),
            fences: BTreeMap::new(),
            probes: BTreeMap::new(),
            unkept: None,
        }))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.0)
    }
}

impl Inner {
    /// Passes inputs to the state machine, and notes them for the checks.
    pub(crate) fn handle(
        &mut self,
        now: Moment,
        inputs: Vec<AgentInput>,
        out: &mut Vec<AgentOutput>,
    ) {
        for input in &inputs {
            self.note(now, input);
        }
        self.machine.handle_all(now, inputs, out);
        for output in out.iter() {
            if let AgentOutput::Act { service, what, .. } = output
                && let Action::Fence { orderly } = what
            {
                self.count_fence(now, service, *orderly);
            }
        }
    }

    fn count_fence(&mut self, now: Moment, service: &ServiceName, orderly: bool) {
        let [switchover, lease_expired, deposed, not_primary] = FENCE_CAUSES;
        let cause = match self.machine.standing(service, now) {
            WriteRight::Expired => lease_expired,
            WriteRight::Deposed if orderly => switchover,
            WriteRight::Deposed | WriteRight::Leased(_) | WriteRight::Pledged(_) => deposed,
            WriteRight::Idle => not_primary,
        };
        *self.fences.entry((service.clone(), cause)).or_default() += 1;
    }

    fn note(&mut self, now: Moment, input: &AgentInput) {
        match input {
            AgentInput::Observed { service, seen } => {
                if let Some(known) = self.seen.get_mut(service) {
                    known.observation = seen.clone();
                    known.at = now;
                }
            }
            AgentInput::Acted {
                service, result, ..
            } => self.acted(service, result),
            AgentInput::Granted(_)
            | AgentInput::Stored { .. }
            | AgentInput::PledgeAsked { .. }
            | AgentInput::PledgeAnswered { .. }
            | AgentInput::Leave
            | AgentInput::Tick => {}
        }
    }

    fn acted(
        &mut self,
        service: &ServiceName,
        result: &Result<ActionResult, tenure_core::agent::ActionError>,
    ) {
        if let Some(known) = self.seen.get_mut(service) {
            known.failure = result.as_ref().err().map(|it| it.why().to_string());
        }
    }
}
