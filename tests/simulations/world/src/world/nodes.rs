//! Nodes: each has an agent. This module delivers the agent's inputs and carries out its outputs.

use super::{Event, Place, World, clocks::drifted, model::At};
use crate::store::Store;
use std::{collections::BTreeMap, rc::Rc};
use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::PledgeRequest;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, PersistentState, Start};
use tenure_core::failover::store::Reporter;
use tenure_core::records::NodeRef;
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{
    Endpoint, Era, Incarnation, Member, Millis, Moment, NodeId, ServiceName,
};

#[derive(Clone)]
pub struct Node {
    /// What a thief of the node's key changes in each heartbeat.
    pub lie: Option<fn(&mut tenure_core::failover::Heartbeat)>,
    pub agent: Option<Agent>,
    /// The agent's session. Events for an earlier session are dropped.
    pub session: u64,
    /// The saved state that a restarted agent finds. A reboot clears it.
    pub kept: Option<PersistentState>,
    /// What the agent had saved when the machine last went off.
    pub before_boot: PersistentState,
    /// The node's stores, by the index of the service.
    pub stores: Vec<Option<Store>>,
    pub stalled_until: Moment,
    /// How much faster the node's clock runs, in thousandths.
    pub drift: i64,
    pub incarnation: u64,
    wakes_at: Moment,
    asks: BTreeMap<u64, (u64, u64)>,
    inbox: Vec<AgentInput>,
    /// The reporter of each instance, while an agent runs.
    reporters: Vec<Option<Reporter>>,
    /// The latest request that each driver of the present agent has begun.
    pub(super) begun: Vec<u64>,
    /// The latest request that a driver was given, by service.
    pub(super) latest: Vec<u64>,
    /// The session that issued each request in `latest`.
    pub(super) latest_by: Vec<u64>,
    /// How often the node's agent asked other agents for pledges.
    pub asked: u64,
    /// Whether its agent was told that the node is about to stop.
    pub leaving: bool,
    /// How far the node's clock has jumped forward, beyond the allowed drift.
    pub ahead: Millis,
}

impl Node {
    pub fn new(services: usize) -> Self {
        Self {
            lie: None,
            agent: None,
            session: 0,
            kept: Some(PersistentState::default()),
            before_boot: PersistentState::default(),
            stores: vec![None; services],
            stalled_until: Moment(0),
            drift: 0,
            incarnation: 1,
            wakes_at: Moment(0),
            asks: BTreeMap::new(),
            inbox: Vec::new(),
            reporters: Vec::new(),
            begun: vec![0; services],
            latest: vec![0; services],
            latest_by: vec![0; services],
            asked: 0,
            leaving: false,
            ahead: Millis(0),
        }
    }

    pub(super) fn reporter(&mut self, service: usize) -> &mut Reporter {
        self.reporters[service]
            .as_mut()
            .expect("the node has a store")
    }
}

impl World {
    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[usize::try_from(id).expect("in range") - 1]
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[usize::try_from(id).expect("in range") - 1]
    }

    pub fn node_ids(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.nodes.len() as u64
    }

    pub fn clock(&self, node: u64) -> Moment {
        drifted(self.now, self.node(node).drift).after(self.node(node).ahead)
    }

    pub fn runs(&self, node: u64) -> bool {
        self.node(node).stalled_until <= self.now
    }

    pub(super) fn member(&self, node: u64) -> Member {
        Member {
            node: NodeId(node),
            incarnation: Incarnation(self.node(node).incarnation),
        }
    }

    pub fn start_agent(&mut self, node: u64) {
        // Agents get even session numbers. Non-members get odd numbers.
        self.session += 2;
        let session = self.session;
        let with_store =
            |(index, _): &(usize, &ServiceName)| self.node(node).stores[*index].is_some();
        let services = self.services.iter().enumerate().filter(with_store);
        let start = Start {
            member: self.member(node),
            session,
            agent: Some(Endpoint::new(&format!("a{node}:1")).expect("a valid value")),
            services: services.map(|(_, name)| name.clone()).collect(),
            kept: self.node(node).kept.clone(),
            before_boot: self.node(node).before_boot.clone(),
            heartbeat: Millis(100),
            lease: self.longest_lease,
        };
        let agent = Agent::new(start, self.clock(node));
        self.checks.returns.insert(node, self.clock(node));
        let reporters = self
            .services
            .iter()
            .map(|service| agent.reporter(service))
            .collect();
        for service in 0..self.services.len() {
            self.with_driver(service, |driver, _| {
                driver.agent_started(At { node, service })
            });
        }
        let machine = self.node_mut(node);
        machine.reporters = reporters;
        machine.begun.fill(0);
        (machine.agent, machine.session, machine.wakes_at) = (Some(agent), session, Moment(0));
        machine.leaving = false;
        machine.kept.get_or_insert_default();
        machine
            .stores
            .iter_mut()
            .flatten()
            .for_each(Store::forget_observations);
        self.forget_orders(node);
        let again = true;
        let look = Event::Observe {
            node,
            session,
            again,
        };
        self.at(self.now, look);
        self.at(self.now, Event::Wake { node, session });
    }

    pub fn kill_agent(&mut self, node: u64) {
        self.end_sessions(node);
        let machine = self.node_mut(node);
        (machine.agent, machine.session) = (None, 0);
        machine.asks.clear();
        machine.inbox.clear();
        // A request for an earlier process must not run on the current process.
        for (store, latest) in machine.stores.iter().zip(&mut machine.latest) {
            if store.as_ref().is_some_and(|store| store.shown != store.run) {
                *latest = 0;
            }
        }
    }

    /// Stalls a node and its stores. Afterwards the node receives all messages sent meanwhile.
    pub fn stall_node(&mut self, node: u64, span: Millis) {
        let until = self.now.after(span);
        let machine = self.node_mut(node);
        machine.stalled_until = machine.stalled_until.max(until);
        let until = machine.stalled_until;
        self.at(until, Event::NodeWakes(node));
    }

    pub(super) fn node_wakes(&mut self, node: u64) {
        if self.runs(node) {
            self.tell_agent(node, AgentInput::Tick);
            let inbox = std::mem::take(&mut self.node_mut(node).inbox);
            for input in inbox {
                self.tell_agent(node, input);
            }
        }
    }

    /// A machine is switched off, or loses its power.
    pub fn power_off(&mut self, node: u64) {
        self.kill_agent(node);
        for service in 0..self.services.len() {
            self.kill_store_of(node, service);
        }
        let machine = self.node_mut(node);
        if let Some(kept) = machine.kept.take().filter(|kept| !kept.services.is_empty()) {
            machine.before_boot = kept;
        }
        // Cancel the drivers' pending requests.
        machine.latest.fill(0);
    }

    /// Boots the machine as a new incarnation. Returns None if no leader can commit the join now.
    pub fn power_on(&mut self, node: u64) -> Option<()> {
        let leader = self.leader().filter(|leader| self.has_quorum(*leader))?;
        assert!(self.server(leader).up);
        let (former, new) = (self.member(node).incarnation, self.join(node));
        if new <= former {
            self.broken(&format!(
                "the incarnation of n{node} went from {former} to {new}"
            ));
        }
        self.node_mut(node).incarnation = new.0;
        for service in 0..self.services.len() {
            self.restart_store_of(node, service);
        }
        self.start_agent(node);
        Some(())
    }

    /// Gets a node's next incarnation, as the client's join does.
    fn join(&mut self, node: u64) -> Incarnation {
        let member = self.member(node);
        let outcome = self.commit(Command::JoinNode {
            node: NodeRef::Id(member.node),
            last: self.state.nodes()[&member.node].incarnation,
        });
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
        let recorded = self.state.nodes()[&member.node].incarnation;
        match member.incarnation.era() {
            Era(0) => recorded,
            Era(_) => recorded.max(member.incarnation.next()),
        }
    }

    pub fn tell_agent(&mut self, id: u64, input: AgentInput) {
        let now = self.clock(id);
        let runs = self.runs(id);
        if runs {
            self.note_result(id, &input);
        }
        let node = self.node_mut(id);
        let Some(agent) = &mut node.agent else {
            return;
        };
        if !runs {
            return node.inbox.push(input);
        }
        node.leaving |= matches!(input, AgentInput::Leave);
        let was_absent = now.since(agent.next_tick()) >= super::checks::ABSENT_AFTER;
        let mut out = Vec::new();
        agent.handle(now, input, &mut out);
        let wake = agent.next_tick();
        let session = node.session;
        self.checks.returns.extend(was_absent.then_some((id, now)));
        for output in out {
            self.carry_out(id, output);
        }
        self.check_believers(id);
        self.check_fences(id);
        let wait = wake.since(now).plus(Millis(1));
        let (now, wakes_at) = (self.now, self.now.after(wait));
        let node = self.node_mut(id);
        if node.wakes_at <= now || wakes_at < node.wakes_at {
            node.wakes_at = wakes_at;
            self.at(wakes_at, Event::Wake { node: id, session });
        }
    }

    fn carry_out(&mut self, id: u64, output: AgentOutput) {
        match output {
            AgentOutput::Heartbeat(mut beat) => {
                if let Some(lie) = self.node(id).lie {
                    lie(&mut beat);
                }
                let (member, beat) = (self.member(id), Rc::new(beat));
                self.tell_ghost_of(member, &beat);
                for server in 1..=3 {
                    let beat = beat.clone();
                    let event = Event::Heartbeat {
                        server,
                        member,
                        beat,
                    };
                    self.hop(Place::Node(id), Place::Server(server), event);
                }
            }
            // Pass the orders to the model storage node.
            AgentOutput::Orders { orders, .. } => self.ordered(id, orders),
            AgentOutput::Request {
                service,
                id: number,
                request,
                only_run,
            } => self.order(id, &service, number, request, only_run),
            AgentOutput::AskPledge {
                request,
                node,
                what,
                ..
            } => {
                self.node_mut(id).asked += 1;
                self.count("pledge asked for");
                self.tell(&format!("n{id}"), "asks the others for pledges");
                let event = Event::PledgeAsk {
                    from: id,
                    to: node.0,
                    request,
                    what: Rc::new(what),
                };
                self.hop(Place::Node(id), Place::Node(node.0), event);
            }
            AgentOutput::AnswerPledge { ask, pledged } => {
                let Some((to, request)) = self.node_mut(id).asks.remove(&ask) else {
                    return;
                };
                let event = Event::PledgeAnswer {
                    to,
                    from: id,
                    request,
                    answer: match pledged {
                        true => PledgeAnswer::Given(Some(self.member(id).incarnation)),
                        false => PledgeAnswer::Refused,
                    },
                };
                self.hop(Place::Node(id), Place::Node(to), event);
            }
            AgentOutput::Persist(kept) => self.node_mut(id).kept = Some(kept),
            AgentOutput::Left => self.note(&format!("n{id} left")),
        }
    }

    pub(super) fn pledge_asked(&mut self, from: u64, to: u64, request: u64, what: &PledgeRequest) {
        self.ask += 1;
        let ask = self.ask;
        if self.node(to).agent.is_some() {
            self.node_mut(to).asks.insert(ask, (from, request));
            let request = what.clone();
            self.tell_agent(to, AgentInput::PledgeAsked { ask, request });
        }
    }

    pub(super) fn pledge_answered(
        &mut self,
        to: u64,
        from: u64,
        request: u64,
        answer: PledgeAnswer,
    ) {
        self.count(if answer.is_given() {
            "pledged"
        } else {
            "pledge refused"
        });
        let now = self.clock(to);
        self.checks
            .pledged
            .extend(answer.is_given().then_some((to, now)));
        let from = NodeId(from);
        let answered = AgentInput::PledgeAnswered {
            request,
            from,
            answer,
        };
        self.tell_agent(to, answered);
    }
}
