//! A light member: the core's agent and the library's sessions, with stores that obey at once. It
//! saves no state and asks for no pledges.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_client::{Client, Sessions};
use tenure_core::failover::Presence;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, PersistentState, Start};
use tenure_core::failover::store::{
    Aspect, Conclusion, Goal, Observation, Observed, Proof, Reporter, RequestError, StoreRequest,
};
use tenure_core::records::Health;
use tenure_core::values::{Incarnation, Member, Millis, Moment, NodeId, Position, ServiceName};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

pub struct LightMember {
    agent: Agent,
    sessions: Sessions,
    origin: Instant,
    stores: BTreeMap<ServiceName, LightStore>,
}

/// A store that obeys at once.
struct LightStore {
    service: ServiceName,
    reporter: Reporter,
}

fn position() -> Position {
    Position::at(
        tenure_core::values::HistoryId::new("bench").expect("a short name"),
        1,
    )
}

fn running(role: Observed) -> Observation {
    Observation {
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
    }
}

fn exited() -> Observation {
    Observation {
        presence: Presence::Exited,
        health: Health::Failing,
        ..Observation::nothing()
    }
}

/// The store's new role, if the request changes it.
fn role_after(request: &StoreRequest) -> Option<Observed> {
    match request {
        StoreRequest::Fence(_) => Some(Observed::Fenced),
        StoreRequest::Reach {
            goal,
            aspect: Aspect::Role,
        } => match goal {
            Goal::Primary(_) => Some(Observed::Writable),
            Goal::Replica { .. } => Some(Observed::Following { linked: true }),
            Goal::Idle => None,
        },
        StoreRequest::Reach { .. }
        | StoreRequest::Probe(_)
        | StoreRequest::Rebuild(_)
        | StoreRequest::Restart
        | StoreRequest::Verify => None,
    }
}

impl LightStore {
    fn report(&self, conclusion: Option<Conclusion>) -> AgentInput {
        AgentInput::Reported {
            service: self.service.clone(),
            report: self.reporter.report().clone(),
            conclusion,
        }
    }

    fn observed(&mut self, seen: Observation) -> AgentInput {
        self.reporter.observed(seen);
        self.report(None)
    }

    /// Carries out a request, and appends the reports that follow from it.
    fn obey(&mut self, now: Moment, id: u64, request: StoreRequest, reports: &mut Vec<AgentInput>) {
        let has_exited = self.reporter.report().seen.presence == Presence::Exited;
        let role = role_after(&request).filter(|_| !has_exited);
        let outcome = if has_exited {
            Err(RequestError::Refused(tenure_core::values::Note::truncated(
                "it has exited",
            )))
        } else {
            Ok(Proof {
                sees_primary: Some(false),
                ..Proof::at(position())
            })
        };
        self.reporter.begin(now, request);
        self.reporter.conclude(&outcome);
        reports.push(self.report(Some(Conclusion { id, outcome })));
        reports.extend(role.map(|role| self.observed(running(role))));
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
        let agent = Agent::new(start, Moment(0));
        let store = |service: ServiceName| {
            let reporter = agent
                .reporter(&service)
                .expect("the agent has the instance");
            (service.clone(), LightStore { service, reporter })
        };
        let mut light = Self {
            stores: services.into_iter().map(store).collect(),
            agent,
            sessions: Sessions::start(client, member, 1, ""),
            origin: Instant::now(),
        };
        let reports = light
            .stores
            .values_mut()
            .map(|store| store.observed(running(role)))
            .collect();
        light.handle(reports);
        light
    }

    /// Handles inputs, and the results of all requests that follow from them.
    pub fn handle(&mut self, mut inputs: Vec<AgentInput>) {
        while !inputs.is_empty() {
            let now = u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX);
            let mut outputs = Vec::new();
            self.agent
                .handle_all(Moment(now), std::mem::take(&mut inputs), &mut outputs);
            for output in outputs {
                if let AgentOutput::Heartbeat(beat) = output {
                    self.sessions.heartbeat(beat);
                } else if let AgentOutput::Request {
                    service,
                    id,
                    request,
                    ..
                } = output
                {
                    self.store(&service)
                        .obey(Moment(now), id, request, &mut inputs);
                }
            }
        }
    }

    fn store(&mut self, service: &ServiceName) -> &mut LightStore {
        self.stores
            .get_mut(service)
            .expect("the member has the instance")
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
                    let report = self.store(&service).observed(exited());
                    self.handle(vec![report]);
                }
            }
        }
    }
}
