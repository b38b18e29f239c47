//! A test bench for one agent. Tests supply every input and set the clock.

use crate::failover::world::service;
use std::collections::BTreeMap;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, PersistentState, Start};
use tenure_core::failover::store::{
    Acks, Aspect, Conclusion, FenceKind, Goal, Observation, Observed, Proof, Reporter,
    RequestError, StoreRequest,
};
use tenure_core::failover::{
    DesiredRole, Directive, Grant, Heartbeat, InstanceStatus, PledgeRequest, Pledger, Presence,
};
use tenure_core::records::{ControlLoss, Health};
use tenure_core::values::{
    Endpoint, Epoch, Incarnation, Member, Millis, Moment, NodeId, Position, ServerId,
};

pub const SESSION: u64 = 7;
pub const DETACH: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Role,
};
pub const FULL_FENCE: StoreRequest = StoreRequest::Fence(FenceKind::Full);

pub fn member() -> Member {
    Member {
        node: NodeId(1),
        incarnation: Incarnation(1),
    }
}

/// The member that directives name as primary, unless they name this one.
pub fn other() -> Member {
    Member {
        node: NodeId(2),
        ..member()
    }
}

pub fn endpoint(name: &str) -> Endpoint {
    Endpoint::new(&format!("{name}:1")).expect("a valid value")
}

pub fn start(kept: Option<PersistentState>, before_boot: PersistentState) -> Start {
    Start {
        member: member(),
        session: SESSION,
        agent: Some(endpoint("a1")),
        services: vec![service()],
        kept,
        before_boot,
        heartbeat: Millis(100),
        lease: Millis(1_000),
    }
}

pub struct Bench {
    pub agent: Agent,
    pub now: Moment,
    pub out: Vec<AgentOutput>,
    /// The time of the latest heartbeat.
    pub beaten_at: Moment,
    pub term: u64,
    number: u64,
    reporter: Reporter,
    /// The request that began last.
    latest_request: u64,
}

impl Bench {
    /// An agent on a machine that booted long ago, with a running instance.
    pub fn new() -> Self {
        Self::with(Some(PersistentState::default()))
    }

    /// An agent that starts from the saved state `kept`, with a running instance.
    pub fn with(kept: Option<PersistentState>) -> Self {
        let mut bench = Self::blind(kept);
        bench.see(running(1, Observed::Following { linked: false }));
        bench
    }

    /// An agent that has not observed its instance yet.
    pub fn blind(kept: Option<PersistentState>) -> Self {
        Self::started(kept, PersistentState::default())
    }

    /// The first agent after a boot, with a running instance.
    pub fn booted(before_boot: PersistentState) -> Self {
        let mut bench = Self::started(None, before_boot);
        bench.see(running(1, Observed::Following { linked: false }));
        bench
    }

    fn started(kept: Option<PersistentState>, before_boot: PersistentState) -> Self {
        let now = Moment(1_000_000);
        let agent = Agent::new(start(kept, before_boot), now);
        Self {
            reporter: agent
                .reporter(&service())
                .expect("the agent has the instance"),
            latest_request: 0,
            agent,
            now,
            out: Vec::new(),
            beaten_at: now,
            term: 1,
            number: 0,
        }
    }

    /// Gives the agent an input, and returns its outputs.
    pub fn tell(&mut self, input: AgentInput) -> Vec<AgentOutput> {
        let mut out = Vec::new();
        self.agent.handle(self.now, input, &mut out);
        self.out.extend(out.iter().cloned());
        for (id, request) in requests(&out) {
            self.reporter.begin(self.now, request);
            self.latest_request = id;
        }
        if out
            .iter()
            .any(|output| matches!(output, AgentOutput::Heartbeat(_)))
        {
            self.beaten_at = self.now;
        }
        out
    }

    /// Lets time pass, with a tick every millisecond. Returns the agent's outputs.
    pub fn pass(&mut self, span: u64) -> Vec<AgentOutput> {
        let before = self.out.len();
        for _ in 0..span {
            self.now = self.now.after(Millis(1));
            let _ = self.tell(AgentInput::Tick);
        }
        self.out.split_off(before)
    }

    pub fn see(&mut self, seen: Observation) -> Vec<AgentOutput> {
        self.reporter.observed(seen);
        self.report(None)
    }

    fn report(&mut self, conclusion: Option<Conclusion>) -> Vec<AgentOutput> {
        self.tell(AgentInput::Reported {
            service: service(),
            report: self.reporter.report().clone(),
            conclusion,
        })
    }

    /// The latest heartbeat.
    pub fn beat(&self) -> &Heartbeat {
        let beats = self.out.iter().rev().filter_map(|output| {
            if let AgentOutput::Heartbeat(beat) = output {
                Some(beat)
            } else {
                None
            }
        });
        beats
            .into_iter()
            .next()
            .expect("the agent sent a heartbeat")
    }

    pub fn status(&self) -> &InstanceStatus {
        &self.beat().statuses[0]
    }

    /// Ticks until the next heartbeat, and returns its sequence number.
    pub fn beats(&mut self) -> u64 {
        let before = self.beat().sequence;
        while self.beat().sequence == before {
            self.now = self.now.after(Millis(1));
            let _ = self.tell(AgentInput::Tick);
        }
        self.beat().sequence
    }

    /// The next grant, in answer to a heartbeat.
    pub fn grant(&mut self, answers: u64, directive: Directive) -> Grant {
        self.number += 1;
        Grant {
            server: ServerId(1),
            high_water_mark: tenure_core::recovery::HighWaterMark {
                term: self.term,
                ..Default::default()
            },
            number: self.number,
            member: member(),
            session: SESSION,
            answers,
            lease: Millis(1_000),
            heartbeat: Millis(100),
            drift_permille: 10,
            control_loss: ControlLoss::Pledge,
            pledge_max: Millis(0),
            lifecycle: tenure_core::records::Lifecycle::Active,
            directives: vec![directive],
        }
    }

    pub fn granted(&mut self, answers: u64, directive: Directive) -> Vec<AgentOutput> {
        let grant = self.grant(answers, directive);
        self.tell(AgentInput::Granted(grant))
    }

    /// Answers the next heartbeat with this directive.
    pub fn direct(&mut self, directive: Directive) -> Vec<AgentOutput> {
        let answers = self.beats();
        self.granted(answers, directive)
    }

    /// Makes the instance a linked replica in `epoch`. Returns the request that has attached it.
    pub fn attached(&mut self, epoch: u64) -> StoreRequest {
        let (id, request) = one(&self.direct(replica(epoch)));
        self.conclude(id, Ok(proof()));
        self.see(running(1, Observed::Following { linked: true }));
        request
    }

    /// The status in the next heartbeat.
    pub fn next_status(&mut self) -> &InstanceStatus {
        self.beats();
        self.status()
    }

    /// Ends a request. The reporter has given up a request that a later one has replaced, so only
    /// the agent hears of its end.
    pub fn conclude(&mut self, id: u64, outcome: Result<Proof, RequestError>) -> Vec<AgentOutput> {
        if id == self.latest_request {
            self.reporter.conclude(&outcome);
        }
        self.report(Some(Conclusion { id, outcome }))
    }

    /// Makes the instance primary in `epoch`, with a lease that starts now.
    pub fn promoted(&mut self, epoch: u64) {
        let begun = self.direct(primary(epoch));
        let (id, what) = one(&begun);
        assert!(what.promotion().is_some(), "{what:?}");
        let next = self.conclude(id, Ok(proof()));
        assert_eq!(self.believes(), Some(epoch));
        self.see(running(1, Observed::Writable));
        let (id, request) = one(&next);
        assert!(members_of(&request).is_some(), "{request:?}");
        self.conclude(id, Ok(proof()));
    }

    pub fn believes(&self) -> Option<u64> {
        let epoch = self.agent.primary_of(&service(), self.now);
        epoch.map(|epoch| epoch.0)
    }

    /// The saved state that a restarted agent would find.
    pub fn kept(&self) -> PersistentState {
        let kept = self.out.iter().rev().find_map(|output| {
            if let AgentOutput::Persist(kept) = output {
                Some(kept.clone())
            } else {
                None
            }
        });
        kept.expect("the agent saved its state")
    }

    /// Whether the agent pledges to the primary that its directives name.
    pub fn pledges(&mut self, epoch: u64) -> bool {
        self.pledges_for(epoch, other(), Millis(1_000))
    }

    pub fn pledges_for(&mut self, epoch: u64, leaseholder: Member, lasting: Millis) -> bool {
        let request = PledgeRequest {
            service: service(),
            leaseholder,
            of: NodeId(1),
            epoch: Epoch(epoch),
            lasting,
        };
        let out = self.tell(AgentInput::PledgeAsked { ask: 1, request });
        let answer = out.iter().find_map(|output| {
            if let AgentOutput::AnswerPledge { pledged, .. } = output {
                Some(*pledged)
            } else {
                None
            }
        });
        answer.expect("it answers")
    }
}

pub fn running(run: u64, role: Observed) -> Observation {
    Observation {
        presence: Presence::Running,
        run,
        health: Health::Healthy,
        role,
        ..Observation::nothing()
    }
}

pub fn unknown(why: &str) -> RequestError {
    RequestError::Unknown(tenure_core::values::Note::truncated(why))
}

/// The proof of a store that cannot tell its position.
pub fn proof() -> Proof {
    Proof::at(Position::Unknown)
}

/// The requests among the outputs, with their numbers.
pub fn requests(out: &[AgentOutput]) -> Vec<(u64, StoreRequest)> {
    let requests = out.iter().filter_map(|output| {
        if let AgentOutput::Request { id, request, .. } = output {
            Some((*id, request.clone()))
        } else {
            None
        }
    });
    requests.collect()
}

/// The only request.
pub fn one(out: &[AgentOutput]) -> (u64, StoreRequest) {
    let all = requests(out);
    assert_eq!(all.len(), 1, "{out:?}");
    all.into_iter().next().expect("there is one request")
}

/// The primary to which a request attaches the instance.
pub fn followed_by(request: &StoreRequest) -> Option<&Endpoint> {
    if let StoreRequest::Reach {
        goal: Goal::Replica { primary, .. },
        aspect: Aspect::Role,
    } = request
    {
        Some(primary)
    } else {
        None
    }
}

/// The members, if a request is for them.
pub fn members_of(request: &StoreRequest) -> Option<&BTreeMap<NodeId, Endpoint>> {
    let (goal, aspect) = request.of_primary()?;
    (aspect == Aspect::Members).then_some(&goal.members)
}

/// How long a request pauses writes.
pub fn pause_of(request: &StoreRequest) -> Option<Millis> {
    let (goal, aspect) = request.of_primary()?;
    goal.pause.filter(|_| aspect == Aspect::Pause)
}

pub fn is_resume(request: &StoreRequest) -> bool {
    matches!(request.of_primary(), Some((goal, Aspect::Pause)) if goal.pause.is_none())
}

pub fn directive(epoch: u64, wanted: DesiredRole) -> Directive {
    Directive {
        membership_record: None,
        service: service(),
        epoch: Epoch(epoch),
        leaseholder: Some(other()),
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
}

pub fn standby(epoch: u64) -> Directive {
    directive(epoch, DesiredRole::Standby)
}

pub fn surveyed(epoch: u64, survey_id: u64) -> Directive {
    Directive {
        survey: Some(survey_id),
        ..standby(epoch)
    }
}

pub fn replica(epoch: u64) -> Directive {
    let wanted = DesiredRole::Replica {
        primary: NodeId(2),
        endpoint: endpoint("n2"),
        kind: tenure_core::failover::store::ReplicaKind::Member,
    };
    directive(epoch, wanted)
}

/// A directive to be primary, with nodes 2 and 3 as possible successors.
pub fn primary(epoch: u64) -> Directive {
    let pledger = |node: u64| {
        let pledger = Pledger {
            incarnation: Incarnation(1),
            instance: endpoint(&format!("n{node}")),
            agent: Some(endpoint(&format!("a{node}"))),
        };
        (NodeId(node), pledger)
    };
    let wanted = DesiredRole::Primary {
        acks: Acks::WaitFor(1),
        members: [2, 3].map(pledger).into(),
        detached: [].into(),
    };
    Directive {
        leaseholder: Some(member()),
        ..directive(epoch, wanted)
    }
}
