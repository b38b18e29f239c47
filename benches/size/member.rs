//! A light member: the core's agent and the library's sessions, with stores that obey at once. It saves no state
//! and asks for no pledges.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_client::{Client, Sessions};
use tenure_core::agent::{
    Action, ActionError, ActionResult, Agent, AgentInput, AgentOutput, Observation, Observed,
    PersistentState, Start,
};
use tenure_core::{
    Health, Incarnation, Member, Millis, Moment, NodeId, Position, Presence, ServiceName,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

pub struct LightMember {
    agent: Agent,
    sessions: Sessions,
    origin: Instant,
    exited: BTreeSet<ServiceName>,
}

fn position() -> Position {
    Position::at(
        tenure_core::HistoryId::new("bench").expect("a short name"),
        1,
    )
}

fn running(service: ServiceName, role: Observed) -> AgentInput {
    let seen = Observation {
        presence: Presence::Running,
        run: 1,
        health: Health::Healthy,
        role,
        position: if role == Observed::Peer {
            Position::Unknown
        } else {
            position()
        },
        ..Observation::nothing()
    };
    AgentInput::Observed { service, seen }
}

fn exited(service: ServiceName) -> AgentInput {
    let seen = Observation {
        presence: Presence::Exited,
        health: Health::Failing,
        ..Observation::nothing()
    };
    AgentInput::Observed { service, seen }
}

/// The result of an action, and the store's new role if it changes.
fn obey(action: &Action) -> (ActionResult, Option<Observed>) {
    let at = ActionResult::At(position());
    match action {
        Action::Promote { .. } => (ActionResult::Done, Some(Observed::Writable)),
        Action::Follow { .. } => (
            ActionResult::Follows(None),
            Some(Observed::Following { linked: true }),
        ),
        Action::Fence { .. } => (at, Some(Observed::Fenced)),
        Action::Detach | Action::Measure | Action::Quiesce { .. } => (at, None),
        Action::Resume => (ActionResult::Done, None),
        Action::Permit { .. } => (ActionResult::Permits(position()), None),
        Action::Probe { .. } => (ActionResult::Sees(false), None),
    }
}

impl LightMember {
    /// Opens the sessions of a node that has joined once. All its stores begin in `role`.
    pub fn start(
        client: &Client,
        node: NodeId,
        services: Vec<ServiceName>,
        role: Observed,
    ) -> Self {
        let member = Member {
            node,
            incarnation: Incarnation(1),
        };
        let start = Start {
            member,
            session: 1,
            agent: None,
            services: services.clone(),
            kept: Some(PersistentState::default()),
            before_boot: Default::default(),
            heartbeat: Millis(if role == Observed::Peer { 1_000 } else { 100 }),
            lease: Millis(1_000),
        };
        let mut light = Self {
            agent: Agent::new(start, Moment(0)),
            sessions: Sessions::start(client, member, 1, ""),
            origin: Instant::now(),
            exited: BTreeSet::new(),
        };
        light.handle(services.into_iter().map(|it| running(it, role)).collect());
        light
    }

    /// Handles inputs, and the results of all actions that follow from them.
    pub fn handle(&mut self, mut inputs: Vec<AgentInput>) {
        while !inputs.is_empty() {
            let now = u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX);
            let mut outputs = Vec::new();
            self.agent
                .handle_all(Moment(now), std::mem::take(&mut inputs), &mut outputs);
            for output in outputs {
                if let AgentOutput::Heartbeat(beat) = output {
                    self.sessions.heartbeat(beat);
                } else if let AgentOutput::Act {
                    service,
                    action,
                    what,
                } = output
                {
                    let (result, role) = obey(&what);
                    let runs = !self.exited.contains(&service);
                    let result = runs.then_some(result).ok_or_else(|| {
                        ActionError::Refused(tenure_core::Note::truncated("it has exited"))
                    });
                    let seen = role
                        .filter(|_| runs)
                        .map(|role| running(service.clone(), role));
                    inputs.push(AgentInput::Acted {
                        service,
                        action,
                        result,
                    });
                    inputs.extend(seen);
                }
            }
        }
    }

    /// Runs until the next grant is handled. You may drop the future and call again.
    pub async fn granted(&mut self) {
        loop {
            let due = self.origin + Duration::from_micros(self.agent.next_tick().0);
            tokio::select! {
                Some(grant) = self.sessions.next() => return self.handle(vec![AgentInput::Granted(grant)]),
                () = sleep_until(due) => self.handle(vec![AgentInput::Tick]),
            }
        }
    }

    /// Lets the store of each service in `exits` exit. Runs until their sender is dropped.
    pub async fn run(mut self, mut exits: mpsc::UnboundedReceiver<ServiceName>) {
        loop {
            tokio::select! {
                () = self.granted() => {}
                service = exits.recv() => {
                    let Some(service) = service else { return };
                    self.exited.insert(service.clone());
                    self.handle(vec![exited(service)]);
                }
            }
        }
    }
}
