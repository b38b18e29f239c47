//! Servers: this module delivers each controller's inputs and carries out its outputs.

use super::{
    Event, Place, World,
    clocks::drifted,
    elections::{RAFT_LEASE, Voter},
    non_members::Seat,
};
use std::{collections::BTreeMap, rc::Rc};
use tenure_core::failover::controller::{
    Controller, ControllerInput, ControllerOutput, OperatorRequest, ServerContext,
};
use tenure_core::failover::decision::Notice;
use tenure_core::failover::{Grant, Heartbeat};
use tenure_core::state::State;
use tenure_core::values::{Member, Millis, Moment, ServerId};

#[derive(Clone)]
pub struct Server {
    pub controller: Controller,
    pub up: bool,
    pub stalled_until: Moment,
    /// How much faster the server's clock runs, in thousandths.
    pub drift: i64,
    /// How far the clock has jumped forward, beyond the allowed drift.
    pub ahead: Millis,
    pub voter: Voter,
    /// The term in which the server believes that it leads, and whether its controller leads yet.
    pub leads: Option<u64>,
    pub settled: bool,
    /// The session that speaks for each member at this server.
    pub seats: BTreeMap<Member, Seat>,
    /// For each member, the session that got this server's latest grant.
    pub granted: BTreeMap<Member, u64>,
    /// The stale state of a deposed leader that has not noticed yet.
    pub stale: Option<State>,
    inbox: Vec<ControllerInput>,
}

impl Server {
    pub fn new(id: u64) -> Self {
        let deployment = ServerContext {
            server: ServerId(id),
            raft_lease: RAFT_LEASE,
        };
        Self {
            controller: Controller::new(deployment, crate::key::leader_key()),
            up: true,
            stalled_until: Moment(0),
            drift: 0,
            ahead: Millis(0),
            voter: Voter::default(),
            leads: None,
            settled: false,
            seats: BTreeMap::new(),
            granted: BTreeMap::new(),
            stale: None,
            inbox: Vec::new(),
        }
    }
}

impl World {
    pub fn server(&self, id: u64) -> &Server {
        &self.servers[&id]
    }

    pub fn server_mut(&mut self, id: u64) -> &mut Server {
        self.servers.get_mut(&id).expect("the server exists")
    }

    pub fn is_awake(&self, server: u64) -> bool {
        let machine = self.server(server);
        machine.up && machine.stalled_until <= self.now
    }

    pub(super) fn server_clock(&self, server: u64) -> Moment {
        drifted(self.now, self.server(server).drift).after(self.server(server).ahead)
    }

    /// The server that was elected last, if it still leads.
    pub fn leader(&self) -> Option<u64> {
        let leads = |id: &u64| self.server(*id).leads == Some(self.term);
        (1..=3).find(leads).filter(|id| self.server(*id).up)
    }

    /// Stalls a server. Afterwards the server receives all messages sent meanwhile.
    pub fn stall_server(&mut self, server: u64, span: Millis) {
        let until = self.now.after(span);
        let machine = self.server_mut(server);
        machine.stalled_until = machine.stalled_until.max(until);
        let until = machine.stalled_until;
        self.at(until, Event::ServerWakes(server));
    }

    pub(super) fn server_wakes(&mut self, server: u64) {
        if self.is_awake(server) {
            let inbox = std::mem::take(&mut self.server_mut(server).inbox);
            for input in inbox {
                self.tell_server(server, input);
            }
        }
    }

    pub fn request(&mut self, request: OperatorRequest) -> u64 {
        self.ask += 1;
        let ask = self.ask;
        if let Some(leader) = self.leader() {
            self.tell_server(leader, ControllerInput::Ask { ask, request });
        }
        ask
    }

    pub(super) fn tick(&mut self) {
        for id in 1..=3 {
            if self.server(id).settled && self.is_awake(id) {
                self.tell_server(id, ControllerInput::Tick);
            }
        }
        self.tick_ghost();
        self.return_nodes();
        self.later(super::TICK, Event::Tick);
    }

    pub(super) fn tell_server(&mut self, id: u64, input: ControllerInput) {
        let (now, wall) = (self.server_clock(id), self.wall());
        let awake = self.is_awake(id);
        let server = self.servers.get_mut(&id).expect("the server exists");
        if !server.up {
            return;
        }
        if !awake {
            server.inbox.push(input);
            return;
        }
        let state = server.stale.as_ref().unwrap_or(&self.state);
        let mut out = Vec::new();
        let controller = &mut server.controller;
        controller.handle(now, wall, state, input, &mut out);
        for output in out {
            match output {
                ControllerOutput::Grant { via, grant } => {
                    if grant.lease.0 > 0 && grant.lease < grant.pledge_max {
                        self.count("lease shorter than a pledge");
                    }
                    self.send_grant(id, via.0, grant);
                }
                ControllerOutput::Propose { proposal, command } => {
                    self.propose(id, proposal, command)
                }
                ControllerOutput::Answer { ask, answer } => drop(self.answers.insert(ask, answer)),
                ControllerOutput::Note(notice) => {
                    if let Notice::Blocked { blocker, .. } = &notice {
                        self.count(&format!("blocked: {:?}", blocker.kind()));
                    }
                    let text = notice.to_string();
                    self.note(&format!("s{id}: {text}"));
                    self.tell(&format!("s{id}"), &text);
                }
            }
        }
    }

    fn send_grant(&mut self, leader: u64, via: u64, grant: Grant) {
        self.check_granted(leader, &grant);
        let node = grant.member.node.0;
        let grant = Rc::new(grant);
        if via == leader {
            let event = Event::Grant { node, grant };
            self.hop(Place::Server(leader), Place::Node(node), event);
        } else {
            let event = Event::Carry { via, node, grant };
            self.hop_in_order(leader, via, event);
        }
    }

    pub(super) fn carry(&mut self, via: u64, node: u64, grant: Rc<Grant>) {
        if self.is_awake(via) {
            let event = Event::Grant { node, grant };
            self.hop(Place::Server(via), Place::Node(node), event);
        }
    }

    /// A leader handles the heartbeat. A follower relays it to the leader that it knows.
    pub(super) fn beat(&mut self, server: u64, member: Member, beat: Rc<Heartbeat>) {
        if !self.server(server).up || !self.admits(server, member, beat.session) {
            return;
        }
        if self.server(server).leads.is_some() {
            self.heard(server, server, member, &beat);
        } else if let Some(leader) = self.server(server).voter.leader {
            let event = Event::Relayed {
                via: server,
                to: leader,
                member,
                beat,
            };
            self.hop_in_order(server, leader, event);
        }
    }

    pub(super) fn relayed(&mut self, via: u64, to: u64, member: Member, beat: &Heartbeat) {
        self.heard(to, via, member, beat);
    }

    fn heard(&mut self, server: u64, via: u64, member: Member, beat: &Heartbeat) {
        if self.server(server).settled && self.is_reported(server, via, member, beat.session) {
            let (via, beat) = (ServerId(via), beat.clone());
            self.tell_server(server, ControllerInput::Heartbeat { via, member, beat });
        }
    }

    pub(super) fn ear(&mut self, from: u64, to: u64) {
        if self.server(to).settled {
            self.tell_server(to, ControllerInput::RelayAlive(ServerId(from)));
        }
    }

    /// Kills a server. If it led, the others elect a new leader once they notice.
    pub fn kill_server(&mut self, server: u64) {
        let machine = self.server_mut(server);
        (machine.up, machine.leads, machine.settled, machine.stale) = (false, None, false, None);
        machine.inbox.clear();
        machine.seats.clear();
    }

    /// Restarts a server. The server remembers only what is in the log.
    pub fn start_server(&mut self, server: u64) {
        let now = self.now;
        let drift = self.server(server).drift;
        let mut fresh = Server::new(server);
        (fresh.drift, fresh.ahead) = (drift, self.server(server).ahead);
        fresh.voter = self.server(server).voter.restarted(now);
        self.servers.insert(server, fresh);
    }
}
