//! An agent with several instances checks only the instance that changed, and still misses nothing.

use super::member::{FULL_FENCE, SESSION, member, proof, requests, running};
use std::collections::BTreeMap;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, Start};
use tenure_core::failover::store::{Acks, Conclusion, Observation, Observed, Reporter};
use tenure_core::failover::{DesiredRole, Directive, Grant, Pledger};
use tenure_core::records::{ControlLoss, Health};
use tenure_core::values::{
    Endpoint, Epoch, Incarnation, Millis, Moment, NodeId, ServerId, ServiceName,
};

fn service(at: usize) -> ServiceName {
    ServiceName::new(&format!("s{at:04}")).expect("a valid value")
}

fn agent(services: usize, now: Moment) -> Agent {
    let start = Start {
        member: member(),
        session: SESSION,
        agent: None,
        services: (0..services).map(service).collect(),
        kept: Some(Default::default()),
        before_boot: Default::default(),
        heartbeat: Millis(100),
        lease: Millis(1_000),
    };
    Agent::new(start, now)
}

/// The reporters of an agent's instances.
struct Reporters(BTreeMap<ServiceName, Reporter>);

impl Reporters {
    fn new(agent: &Agent, services: usize) -> Self {
        let reporter = |name: ServiceName| {
            let reporter = agent.reporter(&name).expect("the agent has the instance");
            (name, reporter)
        };
        Self((0..services).map(service).map(reporter).collect())
    }

    fn of(&mut self, service: &ServiceName) -> &mut Reporter {
        self.0.get_mut(service).expect("the agent has the instance")
    }

    fn observed(&mut self, service: ServiceName, seen: Observation) -> AgentInput {
        self.of(&service).observed(seen);
        self.report(service, None)
    }

    fn fulfilled(&mut self, service: ServiceName, id: u64) -> AgentInput {
        let outcome = Ok(proof());
        self.of(&service).conclude(&outcome);
        self.report(service, Some(Conclusion { id, outcome }))
    }

    fn report(&mut self, service: ServiceName, conclusion: Option<Conclusion>) -> AgentInput {
        AgentInput::Reported {
            report: self.of(&service).report().clone(),
            service,
            conclusion,
        }
    }
}

/// A grant that makes the node primary of the first half of the services, and replica of the rest.
fn grant(services: usize, number: u64, answers: u64) -> Grant {
    let endpoint = Endpoint::new("other:1").expect("a valid value");
    let directive = |at: usize| {
        let wanted = if at < services / 2 {
            let pledger = Pledger {
                incarnation: Incarnation(1),
                instance: endpoint.clone(),
                agent: Some(endpoint.clone()),
            };
            DesiredRole::Primary {
                acks: Acks::WaitFor(1),
                members: BTreeMap::from([(NodeId(2), pledger)]),
                detached: [].into(),
            }
        } else {
            DesiredRole::Replica {
                primary: NodeId(2),
                endpoint: endpoint.clone(),
                kind: tenure_core::failover::store::ReplicaKind::Member,
            }
        };
        Directive {
            membership_record: None,
            service: service(at),
            epoch: Epoch(2),
            leaseholder: None,
            wanted,
            lease: None,
            quiesce: None,
            survey: None,
            probe: false,
            successor: None,
            operator_order: None,
            orders: vec![],
            lags: false,
        }
    };
    Grant {
        server: ServerId(1),
        high_water_mark: tenure_core::recovery::HighWaterMark {
            term: 1,
            ..Default::default()
        },
        number,
        member: member(),
        session: SESSION,
        answers,
        lease: Millis(1_000),
        heartbeat: Millis(100),
        drift_permille: 10,
        control_loss: ControlLoss::Pledge,
        pledge_max: Millis(0),
        lifecycle: tenure_core::records::Lifecycle::Active,
        directives: (0..services).map(directive).collect(),
    }
}

#[test]
fn checking_one_instance_gives_the_same_result_as_checking_all() {
    const SERVICES: usize = 4;
    let mut now = Moment(1_000_000);
    let mut agent = agent(SERVICES, now);
    let mut reporters = Reporters::new(&agent, SERVICES);
    let mut beaten = 0;
    let mut pending = Vec::new();
    let roles = [
        Observed::Fenced,
        Observed::Following { linked: false },
        Observed::Following { linked: true },
        Observed::Writable,
    ];
    let mut done = 0;
    // Stop before an unlinked replica would try to follow again.
    for step in 0..450_usize {
        now = now.after(Millis(1));
        let done_now = matches!(step % 7, 1 | 4).then(|| pending.pop()).flatten();
        let input = match (step % 7, done_now) {
            (0, _) => AgentInput::Granted(grant(SERVICES, step as u64 + 1, beaten)),
            (_, Some((service, id))) => {
                done += 1;
                reporters.fulfilled(service, id)
            }
            _ => {
                let mut seen = running(1 + step as u64 / 200, roles[step / 5 % 4]);
                if step % 11 == 0 {
                    seen.health = Health::Failing;
                }
                reporters.observed(service(step / 3 % SERVICES), seen)
            }
        };
        let mut out = Vec::new();
        agent.handle(now, input, &mut out);
        for output in out {
            if let AgentOutput::Request {
                service,
                id,
                request,
                ..
            } = output
            {
                reporters.of(&service).begin(now, request);
                pending.retain(|(replaced, _)| *replaced != service);
                pending.push((service, id));
            } else if let AgentOutput::Heartbeat(beat) = output {
                beaten = beat.sequence;
            }
        }
        let mut missed = Vec::new();
        agent.clone().handle(now, AgentInput::Tick, &mut missed);
        assert_eq!(missed, [], "step {step}");
    }
    assert!(
        done > 20 && beaten > 20,
        "{done} requests, {beaten} heartbeats"
    );
}

#[test]
fn simultaneous_changes_of_many_instances_share_one_heartbeat() {
    const SERVICES: usize = 1_000;
    let now = Moment(1_000_000);
    let mut agent = agent(SERVICES, now);
    let mut out = Vec::new();
    agent.handle(now, AgentInput::Tick, &mut out);
    out.clear();
    let mut reporters = Reporters::new(&agent, SERVICES);
    let unlinked = running(1, Observed::Following { linked: false });
    let seen = (0..SERVICES).map(|at| reporters.observed(service(at), unlinked.clone()));
    agent.handle_all(now, seen, &mut out);
    let beats = out.iter().filter_map(|output| {
        if let AgentOutput::Heartbeat(beat) = output {
            Some(beat.statuses.len())
        } else {
            None
        }
    });
    assert_eq!(beats.collect::<Vec<_>>(), [SERVICES]);
}

/// The input may overtake the tick. The fence must not wait for that tick.
#[test]
fn an_input_for_one_instance_fences_another_whose_lease_has_expired() {
    for late in [1_000, 1_001] {
        let now = Moment(1_000_000);
        let mut agent = agent(2, now);
        let mut reporters = Reporters::new(&agent, 2);
        let mut out = Vec::new();
        let mut seen = |at| reporters.observed(service(at), running(1, Observed::Fenced));
        agent.handle(now, seen(0), &mut out);
        agent.handle(now, AgentInput::Granted(grant(2, 1, 1)), &mut out);
        agent.handle(now.after(Millis(999)), AgentInput::Tick, &mut out);
        out.clear();
        agent.handle(now.after(Millis(late)), seen(1), &mut out);
        let first = requests(&out).remove(0).1;
        assert_eq!(first, FULL_FENCE);
    }
}
