//! A proxy, and a primary whose machine may return empty at its address. It checks that no client
//! is answered from other data than the log names.
//!
//! The log never changes, as while a failover is paused or the servers are lost. The agents' words
//! and the proxy's trust are those of the product. The model assumes that a running proxy notices a
//! lost machine before another one answers there, and that one which starts after such a loss
//! reaches some agent.

use crate::rules::{Rule, Rules};
use crate::search::Readable;
use stateright::{Model, Property};
use std::fmt;
use tenure_core::failover::Presence;
use tenure_core::failover::store::Observed;
use tenure_core::failover::vouching::{DataEvidence, Discrepancy, Sighting, Trust};
use tenure_core::values::DataId;

pub const NAMED_DATA: &str = "a proxy serves only the data that the log names";

const OF_PRIMARY: DataId = DataId(1);
const OF_REPLICA: DataId = DataId(2);
const OF_EMPTY: DataId = DataId(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Machine {
    Original,
    Lost,
    Empty,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Agent {
    OfPrimary,
    OfReplica,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    /// What is at the primary's address.
    machine: Machine,
    /// Whether the proxy cannot reach that address.
    is_cut: bool,
    /// Whether each [`Agent`] runs.
    agents: [bool; 2],
    proxy_runs: bool,
    trust: Trust,
    /// Whether a proxy has seen the address silent, or heard a denial, since the machine was lost.
    has_noticed: bool,
    /// What has answered a client in the latest step.
    answered_by: Option<Machine>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Lose,
    ReturnEmpty,
    Cut,
    Heal,
    StopAgent(Agent),
    StartAgent(Agent),
    StopProxy,
    StartProxy,
    Knock,
    Ask,
    Serve,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lose => "the machine of A is lost",
            Self::ReturnEmpty => "a machine with an empty store takes the address of A",
            Self::Cut => "the proxy is cut off from A",
            Self::Heal => "the proxy reaches A again",
            Self::StopAgent(Agent::OfPrimary) => "the agent at the address of A stops",
            Self::StopAgent(Agent::OfReplica) => "the agent of B stops",
            Self::StartAgent(Agent::OfPrimary) => "an agent starts at the address of A",
            Self::StartAgent(Agent::OfReplica) => "the agent of B starts",
            Self::StopProxy => "the proxy stops",
            Self::StartProxy => "the proxy starts with its saved routes",
            Self::Knock => "the proxy finds the address of A silent",
            Self::Ask => "the proxy asks the agents",
            Self::Serve => "a client gets an answer through the proxy",
        })
    }
}

impl State {
    fn answers(&self) -> bool {
        self.machine != Machine::Lost && !self.is_cut
    }

    fn runs(&self, agent: Agent) -> bool {
        self.agents[agent as usize]
    }
}

pub struct Addresses {
    rules: Rules,
    only: Option<&'static str>,
}

impl Addresses {
    pub fn new(rules: Rules) -> Self {
        Self { rules, only: None }
    }

    fn evidence(&self, state: &State) -> DataEvidence {
        let is_original = state.machine == Machine::Original;
        let running = |data, role| Sighting {
            presence: Presence::Running,
            data: Some(data),
            role,
            serves: true,
        };
        if state.runs(Agent::OfPrimary) {
            let data = if is_original { OF_PRIMARY } else { OF_EMPTY };
            let named = match self.rules.have(Rule::VouchForNamedData) {
                true => OF_PRIMARY,
                false => data,
            };
            return running(data, Observed::Writable).of_own(Some(named));
        }
        if !state.runs(Agent::OfReplica) {
            return DataEvidence::Unknown;
        }
        let (linked, found) = match is_original {
            true => (true, DataEvidence::Vouches),
            false => (false, DataEvidence::Denies(Discrepancy::LacksWrites)),
        };
        running(OF_REPLICA, Observed::Following { linked }).of_primary(OF_REPLICA, found)
    }

    fn is_possible(&self, state: &State, step: Step) -> bool {
        match step {
            Step::Lose => state.machine == Machine::Original,
            Step::ReturnEmpty => {
                state.machine == Machine::Lost && (state.has_noticed || !state.proxy_runs)
            }
            Step::Cut => !state.is_cut,
            Step::Heal => state.is_cut,
            Step::StopAgent(agent) => state.runs(agent),
            Step::StartAgent(Agent::OfPrimary) if state.machine == Machine::Lost => false,
            Step::StartAgent(agent) => !state.runs(agent),
            Step::StopProxy => state.proxy_runs,
            Step::StartProxy => !state.proxy_runs,
            Step::Knock => state.proxy_runs && !state.answers(),
            Step::Ask => {
                let is_hidden = state.machine == Machine::Empty
                    && !state.has_noticed
                    && self.evidence(state) == DataEvidence::Unknown;
                state.proxy_runs && state.answers() && !is_hidden
            }
            Step::Serve => {
                let is_trusted = state.trust == Trust::Served;
                state.proxy_runs
                    && state.answers()
                    && (is_trusted || self.rules.lack(Rule::AwaitVoucher))
            }
        }
    }
}

impl Model for Addresses {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            machine: Machine::Original,
            is_cut: false,
            agents: [true; 2],
            proxy_runs: true,
            trust: Trust::Served,
            has_noticed: false,
            answered_by: None,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        use Step::*;
        steps.extend([Lose, Knock, ReturnEmpty, Cut, Heal]);
        steps.extend([StopProxy, StartProxy, Ask, Serve]);
        for agent in [Agent::OfPrimary, Agent::OfReplica] {
            steps.extend([StopAgent(agent), StartAgent(agent)]);
        }
        steps.retain(|step| self.is_possible(state, *step));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = State {
            answered_by: None,
            ..state.clone()
        };
        match step {
            Step::Lose => {
                next.machine = Machine::Lost;
                next.agents[Agent::OfPrimary as usize] = false;
            }
            Step::ReturnEmpty => next.machine = Machine::Empty,
            Step::Cut => next.is_cut = true,
            Step::Heal => next.is_cut = false,
            Step::StopAgent(agent) => next.agents[agent as usize] = false,
            Step::StartAgent(agent) => next.agents[agent as usize] = true,
            Step::StopProxy => next.proxy_runs = false,
            Step::StartProxy => {
                next.proxy_runs = true;
                next.trust = match self.rules.have(Rule::SaveDoubt) {
                    true => state.trust.after_restart(),
                    false => Trust::Unasked,
                };
            }
            Step::Knock => next.trust = state.trust.after_absence(),
            Step::Ask => next.trust = state.trust.after(self.evidence(state)),
            Step::Serve => next.answered_by = Some(state.machine),
        }
        let is_look = matches!(step, Step::Knock | Step::Ask);
        next.has_noticed |= is_look && next.machine != Machine::Original;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::<Self>::always(NAMED_DATA, |_, state| {
                state.answered_by != Some(Machine::Empty)
            }),
            Property::<Self>::always("any one agent ends a needless doubt", |model, state| {
                let can_tell = state.machine == Machine::Original && state.agents.contains(&true);
                !can_tell || state.trust.after(model.evidence(state)) == Trust::Served
            }),
            Property::<Self>::sometimes("a primary is served without any agent", |_, state| {
                state.answered_by.is_some() && state.agents == [false; 2]
            }),
            Property::<Self>::sometimes("an empty store is refused", |_, state| {
                state.machine == Machine::Empty && matches!(state.trust, Trust::Denied(_))
            }),
        ];
        all.retain(|property| self.only.is_none_or(|only| only == property.name));
        all
    }
}

impl Readable for Addresses {
    fn only(&self, property: &'static str) -> Self {
        Self {
            only: Some(property),
            ..Self::new(self.rules)
        }
    }

    fn describe(state: &State) -> String {
        let there = match state.machine {
            Machine::Original => "the service's data",
            Machine::Lost => "nothing",
            Machine::Empty => "an empty store",
        };
        format!("primary A, in_sync {{A, B}}; the address of A has {there}")
    }
}
