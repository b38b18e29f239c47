//! A test bench for a leader whose state has copies. Every proposal commits at once.

use crate::fixture::note;
use std::collections::BTreeSet;
use tenure_core::copies::{
    CopiesCommand, CopyOrder, ItemName, OrderProgress, OrderReport, Placing, Reported,
    StorageNodeStatus, StoredCopy,
};
use tenure_core::failover::controller::{
    Controller, ControllerInput, ControllerOutput, ServerContext,
};
use tenure_core::failover::decision::Notice;
use tenure_core::failover::{Heartbeat, InstanceStatus, Presence, PrimaryState};
use tenure_core::records::{
    CopiesPolicy, Health, InstanceRole, Mode, NodeRef, Policy, PrimaryPolicy, Report, Scope,
};
use tenure_core::state::{Command, Envelope, Outcome, State, invariants};
use tenure_core::values::{
    Attributes, Endpoint, Epoch, Incarnation, LogIndex, Member, Millis, Moment, NodeId, NodeName,
    ServerId, ServiceName, Timestamp,
};

const NODES: u64 = 5;

pub fn service() -> ServiceName {
    ServiceName::new("git").expect("a valid value")
}

/// The name of a service that has a primary.
pub fn redis(which: u64) -> ServiceName {
    ServiceName::new(&format!("redis-{which}")).expect("a valid value")
}

pub fn item(of: u64) -> ItemName {
    ItemName::new(&format!("repo/{of}")).expect("a valid value")
}

pub fn sum(version: u64) -> Option<tenure_core::copies::Checksum> {
    tenure_core::copies::Checksum::new(&version.to_be_bytes()).ok()
}

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    }
}

/// A leader with its own state. Every proposal commits at once.
pub struct Bench {
    pub controller: Controller,
    pub state: State,
    pub now: Moment,
    sequence: u64,
    pub proposed: Vec<Command>,
    pub notes: Vec<Notice>,
    /// The term and number of the latest grant, which the next heartbeat confirms.
    granted: (u64, u64),
    /// The services for which the latest grant has asked a survey.
    surveyed: Vec<ServiceName>,
    /// Whether the other servers are heard.
    pub hears: bool,
    /// The id of the data directory that the next heartbeats report.
    pub directory: u64,
    /// The node whose storage node says that it fails.
    pub failing: Option<u64>,
}

impl Bench {
    pub fn new(items: u64, grace: u64) -> Self {
        let mut bench = Self {
            controller: Controller::new(deployment(), tenure_world::key::leader_key()),
            state: State::default(),
            now: Moment(50_000_000),
            sequence: 0,
            proposed: Vec::new(),
            notes: Vec::new(),
            granted: (0, 0),
            surveyed: Vec::new(),
            hears: true,
            directory: 1,
            failing: None,
        };
        bench.commit(Command::AddService {
            name: service(),
            policy: Policy::Copies(CopiesPolicy {
                repair_grace_ms: Millis(grace),
                transfers_per_node: 4,
                verify_every_ms: Millis(0),
                ..CopiesPolicy::default()
            }),
        });
        for node in 1..=NODES {
            bench.node(node);
        }
        let names: Vec<(ItemName, u8)> = (0..items).map(|of| (item(of), 0)).collect();
        let catalog = bench.state.catalog(&service()).expect("the catalog exists");
        let places = catalog.propose_many(&names, &BTreeSet::new());
        let both = || {
            names
                .iter()
                .map(|(item, _)| item.clone())
                .zip(places.clone())
        };
        let placing = |(item, nodes)| Placing {
            item,
            wanted: 0,
            nodes,
        };
        bench.on_copies(CopiesCommand::Place(both().map(placing).collect()));
        let wrote = |(item, storage_nodes)| Reported {
            item,
            replaces: 0,
            version: 1,
            checksum: sum(1),
            size: 10,
            storage_nodes,
            directories: Vec::new(),
        };
        bench.on_copies(CopiesCommand::Report(both().map(wrote).collect()));
        bench.lead(5);
        bench
    }

    pub fn node(&mut self, node: u64) {
        let named = NodeRef::Id(NodeId(node));
        self.commit(Command::AddNode {
            name: NodeName::new(&format!("n{node}")).expect("a valid value"),
            zone: None,
            labels: Attributes::default(),
            weight: 100,
        });
        self.commit(Command::JoinNode {
            node: named.clone(),
            last: Incarnation(0),
        });
        self.commit(Command::AddInstance {
            service: service(),
            node: named,
            endpoint: Endpoint::new(&format!("n{node}:1")).expect("a valid value"),
            preference: 100,
        });
    }

    /// Adds a service with a primary and a replica.
    pub fn primary_on(&mut self, name: &ServiceName, node: u64, replica: u64) {
        let policy = Policy::Primary(PrimaryPolicy {
            mode: Mode::ASYNCHRONOUS,
            ..PrimaryPolicy::default()
        });
        self.commit(Command::AddService {
            name: name.clone(),
            policy,
        });
        for of in [node, replica] {
            self.commit(Command::AddInstance {
                service: name.clone(),
                node: NodeRef::Id(NodeId(of)),
                endpoint: Endpoint::new(&format!("{name}.n{of}:2")).expect("a valid value"),
                preference: 100,
            });
        }
        self.commit(Command::SetPrimary {
            service: name.clone(),
            to: NodeRef::Id(NodeId(node)),
            succeeds: Epoch(0),
            accept_loss: false,
            reason: note(""),
        });
        self.commit(crate::fixture::set_members(
            &self.state,
            name.as_str(),
            &[node, replica],
            &[],
        ));
    }

    /// Whether the leader is surveying node 2, as it does while it tries to replace the primary of
    /// one of these services. `explain` would show only the blocker of the last try.
    pub fn replaces(&mut self, names: &[ServiceName]) -> bool {
        self.beat(2, Presence::Running, Vec::new());
        names.iter().any(|name| self.surveyed.contains(name))
    }

    pub fn pause(&mut self, service: &ServiceName) {
        self.commit(Command::SetPause {
            scope: Scope::Service(service.clone()),
            expected: None,
            until: None,
            reason: note("moving racks"),
        });
    }

    pub fn resume(&mut self, service: &ServiceName) {
        let scope = Scope::Service(service.clone());
        let expected = self.state.pauses()[&scope].modified;
        self.commit(Command::RemovePause { scope, expected });
    }

    pub fn apply(&mut self, command: Command) -> Outcome {
        let envelope = Envelope {
            by: None,
            request: None,
            actor: note("bench"),
            stamp: Timestamp(0),
            command,
        };
        let before = self.state.clone();
        let index = LogIndex(self.state.applied().0 + 1);
        let applied = self.state.apply(index, &envelope);
        let lossy = envelope.command.may_lose_copies();
        let mut broken = invariants::check_step(&before, &self.state, &applied);
        broken.extend(invariants::check_copies_step(&before, &self.state, lossy));
        assert!(broken.is_empty(), "{envelope:?}: {broken:?}");
        applied.outcome
    }

    pub fn commit(&mut self, command: Command) {
        let outcome = self.apply(command).into_result();
        assert!(outcome.is_ok(), "{outcome:?}");
    }

    pub fn on_copies(&mut self, what: CopiesCommand) {
        let service = service();
        self.commit(Command::Copies { service, what });
    }

    pub fn lead(&mut self, term: u64) {
        self.controller = Controller::new(deployment(), tenure_world::key::leader_key());
        self.tell(ControllerInput::Lead { term });
        self.tell(ControllerInput::Voters([1, 2, 3].map(ServerId).into()));
    }

    pub fn tell(&mut self, input: ControllerInput) -> Vec<ControllerOutput> {
        let mut out = Vec::new();
        self.controller.handle(
            self.now,
            Timestamp(self.now.0 / 1_000),
            &self.state,
            input,
            &mut out,
        );
        let mut all = Vec::new();
        for output in out {
            match output {
                ControllerOutput::Propose { proposal, command } => {
                    self.proposed.push(command.clone());
                    let outcome = Some(self.apply(command));
                    all.extend(self.tell(ControllerInput::Outcome { proposal, outcome }));
                }
                ControllerOutput::Note(note) => self.notes.push(note),
                other @ (ControllerOutput::Grant { .. } | ControllerOutput::Answer { .. }) => {
                    all.push(other)
                }
            }
        }
        all
    }

    /// A node's statuses for the services that have a primary.
    fn of_redis(&self, node: u64) -> Vec<InstanceStatus> {
        let has = |name: &ServiceName| {
            let mut instances = self.state.instances(name);
            instances.any(|instance| instance.node == NodeId(node))
        };
        let said = |name: ServiceName| {
            let assigned = self.state.assignment(&name).expect("the assignment exists");
            as_instance(name, assigned.primary == Some(member(node)))
        };
        let names = (1..=2).map(redis).filter(has);
        names.map(said).collect()
    }

    /// Sends a node's heartbeat with reports on its orders. Returns the orders of the last
    /// resulting grant.
    pub fn beat(
        &mut self,
        node: u64,
        presence: Presence,
        orders: Vec<OrderReport>,
    ) -> Vec<CopyOrder> {
        self.sequence += 1;
        let status = InstanceStatus {
            membership_record: None,
            service: service(),
            report: Report {
                health: if self.failing == Some(node) {
                    Health::Failing
                } else {
                    Health::Healthy
                },
                role: Some((InstanceRole::Peer, Epoch(0))),
                ..Report::default()
            },
            presence,
            primary_state: PrimaryState::Idle(Epoch(0)),
            permits: Vec::new(),
            has_uncovered_pledges: false,
            linked: false,
            data: Some(crate::fixture::DATA),
            stalled: Millis(0),
            writes: tenure_core::failover::Writes::Unknown,
            sees_primary: None,
            reaches: None,
            operator_order: None,
            surveyed: None,
            returned: None,
            storage_node: Some(StorageNodeStatus {
                directory: self.directory,
                orders,
                ..StorageNodeStatus::default()
            }),
        };
        let statuses = [status].into_iter().chain(self.of_redis(node)).collect();
        let out = self.tell(ControllerInput::Heartbeat {
            via: ServerId(1),
            member: member(node),
            beat: Heartbeat {
                high_water_mark: Default::default(),
                contact: Default::default(),
                session: 1,
                sequence: self.sequence,
                heard: self.granted,
                agent: None,
                leaving: false,
                statuses,
                self_tests: Default::default(),
            },
        });
        let orders = out.into_iter().filter_map(|output| match output {
            ControllerOutput::Grant { grant, .. } if grant.member == member(node) => {
                self.granted = (grant.high_water_mark.term, grant.number);
                let surveys = grant
                    .directives
                    .iter()
                    .filter(|directive| directive.survey.is_some());
                self.surveyed = surveys.map(|directive| directive.service.clone()).collect();
                Some(grant.directives[0].orders.clone())
            }
            ControllerOutput::Grant { .. }
            | ControllerOutput::Answer { .. }
            | ControllerOutput::Propose { .. }
            | ControllerOutput::Note(_) => None,
        });
        orders.last().unwrap_or_default()
    }

    /// Lets time pass while these nodes beat each second, or every 100 ms if they also run a
    /// service with a primary.
    pub fn pass(&mut self, span: u64, alive: &[u64]) {
        let has_primary = self.state.assignment(&redis(1)).is_some();
        let ticks_per_beat = if has_primary { 5 } else { 50 };
        for tick in 0..span / 20 {
            self.now = self.now.after(Millis(20));
            self.tell(ControllerInput::Quorum(self.now));
            let servers = if self.hears { 1..=3 } else { 1..=1 };
            for server in servers {
                self.tell(ControllerInput::RelayAlive(ServerId(server)));
            }
            if tick % ticks_per_beat == 0 {
                for node in alive {
                    self.beat(*node, Presence::Running, Vec::new());
                }
            }
            self.tell(ControllerInput::Tick);
        }
    }

    pub fn lost(&self) -> Vec<u64> {
        let storage_nodes = self
            .state
            .catalog(&service())
            .expect("the catalog exists")
            .storage_nodes();
        let lost = storage_nodes.filter(|storage_node| storage_node.is_lost());
        lost.map(|storage_node| storage_node.node().0).collect()
    }

    pub fn lacking(&self) -> u64 {
        let catalog = self.state.catalog(&service()).expect("the catalog exists");
        catalog.summary().under_replicated
    }
}

/// The status of a primary or of its replica.
fn as_instance(service: ServiceName, primary: bool) -> InstanceStatus {
    let (role, primary_state) = if primary {
        (InstanceRole::Primary, PrimaryState::Primary(Epoch(1)))
    } else {
        (InstanceRole::Replica, PrimaryState::Idle(Epoch(1)))
    };
    InstanceStatus {
        membership_record: None,
        service,
        report: Report {
            health: Health::Healthy,
            role: Some((role, Epoch(1))),
            ..Report::default()
        },
        presence: Presence::Running,
        primary_state,
        permits: Vec::new(),
        has_uncovered_pledges: false,
        linked: !primary,
        data: Some(crate::fixture::DATA),
        stalled: Millis(0),
        writes: tenure_core::failover::Writes::Unknown,
        sees_primary: None,
        reaches: None,
        operator_order: None,
        surveyed: None,
        returned: None,
        storage_node: None,
    }
}

fn deployment() -> ServerContext {
    ServerContext {
        server: ServerId(1),
        raft_lease: Millis(140),
    }
}

pub fn report(order: &CopyOrder, progress: OrderProgress) -> OrderReport {
    OrderReport {
        kind: order.kind,
        item: order.item.clone(),
        version: order.version,
        progress,
    }
}

pub fn stored(version: u64, checksum: u64) -> OrderProgress {
    OrderProgress::Stored(StoredCopy {
        version,
        checksum: sum(checksum),
        size: 10,
    })
}
