//! Non-members: second agents under a known name, and forged messages.

use super::{Event, World};
use std::rc::Rc;
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::controller::ControllerInput;
use tenure_core::failover::{
    Grant, Heartbeat, InstanceStatus, PledgeRequest, Presence, PrimaryState,
};
use tenure_core::records::{Health, InstanceRole, NodeRef, Report};
use tenure_core::state::{Command, State};
use tenure_core::values::{Epoch, Incarnation, Member, Millis, Moment, NodeId};

/// After this long without a heartbeat, a server lets another process speak for a member.
const SILENT: Millis = Millis(3_000);

/// The process that speaks for a member at one server.
#[derive(Debug, Clone, Copy)]
pub struct Seat {
    session: u64,
    heard_at: Moment,
}

/// Whether a session is a non-member's. Agents have even numbers.
fn is_strange(session: u64) -> bool {
    session % 2 == 1
}

impl World {
    /// Whether a server takes a heartbeat: not from a second process while the known one is heard.
    pub(super) fn admits(&mut self, server: u64, member: Member, session: u64) -> bool {
        let now = self.now;
        let seats = &mut self.server_mut(server).seats;
        if let Some(seat) = seats.get(&member)
            && seat.session != session
            && now.since(seat.heard_at) < SILENT
        {
            self.count(if is_strange(session) {
                "second agent refused"
            } else {
                "agent refused because of another"
            });
            self.tell_leader(server, ControllerInput::Doubled(member));
            return false;
        }
        let heard_at = now;
        seats.insert(member, Seat { session, heard_at });
        true
    }

    /// An agent's process exits, which closes its connections.
    pub(super) fn end_sessions(&mut self, node: u64) {
        let (member, session) = (self.member(node), self.node(node).session);
        for server in 1..=3 {
            let event = Event::SessionEnds {
                server,
                member,
                session,
            };
            self.send(node, server, event);
        }
    }

    pub(super) fn session_ends(&mut self, server: u64, member: Member, session: u64) {
        let seats = &mut self.server_mut(server).seats;
        if seats
            .get(&member)
            .is_some_and(|seat| seat.session == session)
        {
            seats.remove(&member);
        }
        self.tell_leader(server, ControllerInput::SessionEnded { member, session });
    }

    fn tell_leader(&mut self, server: u64, input: ControllerInput) {
        if self.server(server).settled {
            self.tell_server(server, input);
        }
    }

    /// A second agent speaks for a node's member at every server. Sometimes it has an old state
    /// directory, and speaks for an earlier incarnation of the node.
    ///
    /// A follower has just lost its connection with the node's own agent. So it lets the second one
    /// in, and relays it to the leader. The other servers still hear the first one.
    pub fn impersonate(&mut self, node: u64, server: u64) {
        let own = self.node(node).session;
        if own == 0 {
            return;
        }
        let session = self.dice.pick([u64::MAX / 2, own - 1, own + 1]);
        let beat = Rc::new(self.forged(session.expect("not empty")));
        let mut member = self.member(node);
        if member.incarnation > Incarnation(1) && self.dice.percent(30) {
            member.incarnation = Incarnation(member.incarnation.0 - 1);
        }
        let servers = [server, 1 + server % 3, 1 + (server + 1) % 3];
        let follows = |server: &u64| self.server(*server).leads.is_none() && self.is_awake(*server);
        if let Some(follower) = servers.into_iter().find(follows) {
            self.server_mut(follower).seats.remove(&member);
        }
        for server in servers {
            if self.is_awake(server) {
                self.beat(server, member, beat.clone());
            }
        }
    }

    /// A second agent with an empty state directory asks to join under the name of a node that the
    /// leader hears.
    pub fn join_again(&mut self, node: u64) {
        let lease = self.state.automation().fast_lease;
        let Some(leader) = self.leader().filter(|leader| self.is_awake(*leader)) else {
            return;
        };
        let silent = self.own_silence(leader, node);
        if silent.is_none_or(|silent| silent >= lease) {
            return;
        }
        let join = Command::JoinNode {
            node: NodeRef::Id(NodeId(node)),
            last: self.member(node).incarnation,
        };
        let (now, wall) = (self.server_clock(leader), self.wall());
        let server = self.servers.get_mut(&leader).expect("the server exists");
        match server.controller.admit(now, wall, &self.state, &join) {
            Some(Err(_)) => self.count("second agent may not join"),
            Some(Ok(())) => {
                let what = format!("s{leader} hears n{node}, and lets a second agent join as it");
                self.broken(&what);
            }
            None => {}
        }
    }

    /// Whether a heartbeat reaches the leader's controller.
    ///
    /// While the node's own agent is silent, the controller would believe a non-member. Only
    /// certificates prevent that. So a non-member's heartbeat arrives only while the leader hears
    /// the agent, or for an earlier incarnation.
    pub(super) fn is_reported(
        &mut self,
        leader: u64,
        via: u64,
        member: Member,
        session: u64,
    ) -> bool {
        if !is_strange(session) {
            return true;
        }
        if !self.is_awake(leader) {
            return false;
        }
        let state = self.state_of(leader);
        if state.nodes()[&member.node].member() != member {
            return true;
        }
        let time_limit = Millis(3 * state.automation().fast_heartbeat.0);
        let silent = self.own_silence(leader, member.node.0);
        let is_heard = silent.is_some_and(|silent| silent < time_limit);
        if is_heard && via != leader {
            self.count("second agent relayed");
        }
        is_heard
    }

    /// Checks that a leader answers no non-member, and records the session of each grant.
    pub(super) fn check_granted(&mut self, leader: u64, grant: &Grant) {
        let (member, session) = (grant.member, grant.session);
        // After a restore, every process of a node is asked to leave its earlier leader. The
        // restored log cannot tell which is the real one, and that one must not be left out.
        let asks_for_promise = grant.directives.is_empty() && self.state_of(leader).awaits_agents();
        if is_strange(session) && !asks_for_promise {
            let what = format!("s{leader} answers a second agent of n{}", member.node.0);
            self.broken(&what);
        }
        // A grant without directives only asks whether the process is alive.
        if !grant.directives.is_empty() {
            self.server_mut(leader).granted.insert(member, session);
        }
    }

    /// How long ago the leader heard a node's running agent. None if the leader never heard that
    /// agent, or still mistakes an earlier process for it.
    fn own_silence(&self, leader: u64, node: u64) -> Option<Millis> {
        let machine = self.server(leader);
        let own = self.node(node).session;
        let granted = machine.granted.get(&self.member(node));
        if own == 0 || granted != Some(&own) {
            return None;
        }
        let (now, state) = (self.server_clock(leader), self.state_of(leader));
        let heard = machine.controller.hearing(now, self.wall(), state)?;
        let heard = heard.iter().find(|hearing| hearing.node == NodeId(node))?;
        heard.known.then_some(heard.silent)
    }

    /// The state as a server knows it.
    fn state_of(&self, server: u64) -> &State {
        self.server(server).stale.as_ref().unwrap_or(&self.state)
    }

    fn forged(&mut self, session: u64) -> Heartbeat {
        let epoch = Epoch(self.epoch());
        let gone = self.dice.percent(50);
        let statuses = self.services.iter().map(|service| InstanceStatus {
            membership_record: None,
            service: service.clone(),
            report: Report {
                health: if gone {
                    Health::Failing
                } else {
                    Health::Healthy
                },
                role: (!gone).then_some((InstanceRole::Primary, epoch)),
                ..Report::default()
            },
            presence: if gone {
                Presence::Exited
            } else {
                Presence::Running
            },
            primary_state: if gone {
                PrimaryState::Idle(epoch)
            } else {
                PrimaryState::Primary(epoch)
            },
            permits: Vec::new(),
            has_uncovered_pledges: false,
            linked: false,
            data: Some(tenure_core::values::DataId(1)),
            stalled: Millis(0),
            writes: tenure_core::failover::Writes::Unknown,
            sees_primary: None,
            reaches: None,
            operator_order: None,
            surveyed: None,
            returned: None,
            storage_node: None,
        });
        Heartbeat {
            high_water_mark: Default::default(),
            contact: Default::default(),
            session,
            sequence: u64::MAX / 2,
            heard: (0, 0),
            agent: None,
            leaving: false,
            statuses: statuses.collect(),
            self_tests: Default::default(),
        }
    }

    /// A non-member asks every agent for a pledge, in an invented name or in that of a node.
    pub fn ask_for_pledges(&mut self, node: u64) {
        let invented = self.dice.percent(60);
        let leaseholder = if invented {
            Member {
                node: NodeId(999),
                incarnation: Incarnation(1),
            }
        } else {
            self.member(node)
        };
        let ahead = self.dice.pick([0, 1, 1_000]).expect("not empty");
        let lasting = self.dice.pick([300, 1_000, 60_000]).expect("not empty");
        for to in self.node_ids() {
            let request = PledgeRequest {
                service: self.services[0].clone(),
                of: NodeId(to),
                leaseholder,
                epoch: Epoch(self.epoch() + ahead),
                lasting: Millis(lasting),
            };
            // Nobody waits for the answer.
            self.tell_agent(to, AgentInput::PledgeAsked { ask: 0, request });
        }
    }

    /// Deletes a replica's account at the primary. The link breaks, and the replica cannot attach
    /// until an operator restores the account.
    pub fn bar(&mut self, node: u64) {
        let store = self.store_mut(node);
        store.barred = true;
        store.unlink();
    }

    pub fn admit_replicas(&mut self) {
        for node in self.node_ids() {
            self.store_mut(node).barred = false;
        }
    }

    /// Restores a node's data from an older backup, and restarts its store and agent.
    pub fn set_back(&mut self, node: u64) {
        if self.node(node).kept.is_none() {
            return;
        }
        self.kill_agent(node);
        self.kill_store(node);
        let kept = usize::try_from(self.dice.below(self.store(node).log.len() as u64 + 1));
        self.restart_store(node);
        let store = self.store_mut(node);
        let lost = store.log.len().saturating_sub(kept.expect("in range"));
        store.restart(lost);
        self.start_agent(node);
    }
}
