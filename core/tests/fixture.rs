//! A small cluster, built through commands only, and tables of commands that are tried on it.

use std::collections::BTreeMap;
use tenure_core::records::{
    Health, Lifecycle, Membership, Mode, NodeRef, Policy, PrimaryPolicy, Report, ServiceKind,
    Subject,
};
use tenure_core::state::{
    Applied, Command, Created, Envelope, Key, Outcome, Record, Reject, RejectCode, RequestId,
    State, invariants,
};
use tenure_core::values::{
    Attributes, DataId, Endpoint, Epoch, Incarnation, Member, NodeId, NodeName, Note, Revision,
    ServerId, ServiceName, Timestamp, Zone,
};

/// A state to which tests apply log entries.
#[derive(Clone)]
pub struct World {
    pub state: State,
}

impl World {
    pub fn empty() -> Self {
        Self {
            state: State::default(),
        }
    }

    /// Applies the next entry and checks the invariants.
    pub fn apply_as(&mut self, request: Option<RequestId>, mut command: Command) -> Applied {
        if let Command::Promote {
            service, expected, ..
        } = &mut command
            && *expected == JUST_READ
            && let Some(assignment) = self.state.assignment(service)
        {
            *expected = assignment.modified;
        }
        let before = self.state.clone();
        let envelope = envelope(request, command);
        let applied = self.state.apply(before.applied().next(), &envelope);
        let broken = invariants::check_step(&before, &self.state, &applied);
        assert_eq!(broken, [], "{envelope:?}");
        applied
    }

    pub fn apply(&mut self, command: Command) -> Applied {
        self.apply_as(None, command)
    }

    pub fn must(&mut self, command: Command) -> Option<Created> {
        let shown = format!("{command:?}");
        match self.apply(command).outcome {
            Outcome::Done(done) => done.created,
            Outcome::Answered { .. } => None,
            Outcome::Rejected(reject) => panic!("{shown}: {reject}"),
        }
    }

    pub fn must_reject(&mut self, command: Command) -> Reject {
        let shown = format!("{command:?}");
        match self.apply(command).outcome {
            other @ (Outcome::Done(_) | Outcome::Answered { .. }) => panic!("{shown}: {other:?}"),
            Outcome::Rejected(reject) => reject,
        }
    }

    /// When a record was last changed.
    pub fn at(&self, key: &Key) -> Revision {
        match self.state.get(key) {
            Some(Record::Settings(settings)) => settings.modified,
            Some(Record::Server(server)) => server.modified,
            Some(Record::Node(node)) => node.modified,
            Some(Record::Service(service)) => service.modified,
            Some(Record::Assignment(assignment)) => assignment.modified,
            Some(Record::Instance(instance)) => instance.modified,
            Some(Record::Pin(pin)) => pin.modified,
            Some(Record::Automation(automation)) => automation.modified,
            Some(Record::Pause(pause)) => pause.modified,
            Some(
                Record::History(_)
                | Record::Client(_)
                | Record::Receipt(_)
                | Record::Delivery(_)
                | Record::StorageNode(_)
                | Record::Access(_)
                | Record::Rebalance(_)
                | Record::Floor(_)
                | Record::Item(_),
            )
            | None => {
                panic!("{key} has no revision")
            }
        }
    }

    pub fn at_node(&self, node: u64) -> Revision {
        self.at(&Key::Node(NodeId(node)))
    }

    pub fn at_service(&self, name: &str) -> Revision {
        self.at(&Key::Service(service(name)))
    }

    pub fn at_instance(&self, name: &str, node: u64) -> Revision {
        self.at(&Key::Instance(service(name), NodeId(node)))
    }

    pub fn at_assignment(&self, name: &str) -> Revision {
        self.at(&Key::Assignment(service(name)))
    }

    pub fn client(&mut self) -> tenure_core::values::ClientId {
        match self.must(Command::OpenClient) {
            Some(Created::Client(id)) => id,
            other => panic!("opening a client created {other:?}"),
        }
    }

    /// The small world:
    ///
    /// - Nodes: 1 `a`, 2 `b`, 3 `c` (all active), 4 `d` (joining), 5 (removed). c is pinned up.
    /// - `sql` may lose 10: on a (primary in epoch 1), b (in sync), c and d (preference 0).
    /// - `safe` may lose nothing: on a (primary) and b (not in sync).
    /// - `web` (peers) is on a. `git` (copies) has no instance. `idle` is on b, without a primary.
    /// - Servers: 1 is bound to directory 7, 2 is retired, 3 is not bound yet.
    pub fn small() -> Self {
        let mut world = Self::empty();
        for name in ["a", "b", "c", "d", "e"] {
            world.must(add_node(name));
        }
        for node in [1, 2, 3] {
            world.must(join(node, 0));
        }
        world.must(remove_node(5, world.at_node(5)));
        for (name, policy) in [
            ("sql", bounded()),
            ("safe", Policy::default_for(ServiceKind::Primary)),
            ("web", Policy::default_for(ServiceKind::Peers)),
            ("git", Policy::default_for(ServiceKind::Copies)),
            ("idle", Policy::default_for(ServiceKind::Primary)),
        ] {
            world.must(add_service(name, policy));
        }
        for (name, node, preference) in [
            ("sql", 1, 100),
            ("sql", 2, 90),
            ("sql", 3, 80),
            ("sql", 4, 0),
            ("safe", 1, 100),
            ("safe", 2, 100),
            ("web", 1, 100),
            ("idle", 2, 100),
        ] {
            world.must(add_instance(name, node, preference));
        }
        world.must(set_primary("sql", 1, 0));
        world.must(set_primary("safe", 1, 0));
        world.must(set_in_sync("sql", 1, world.at_assignment("sql"), &[1, 2]));
        for id in [1, 2, 3] {
            world.must(admit(id, id));
        }
        world.must(Command::BindServer {
            id: ServerId(1),
            directory_id: 7,
        });
        world.must(Command::RetireServer { id: ServerId(2) });
        world.must(Command::SetPin {
            node: id(3),
            expected: None,
            kind: tenure_core::records::PinKind::Up,
            until: None,
            reason: Note::default(),
        });
        world
    }
}

/// Settings with feature level 0. That level allows only the command that raises the level.
pub fn level_0() -> tenure_core::state::Record {
    let settings = tenure_core::records::Settings {
        feature_level: 0,
        ..Default::default()
    };
    tenure_core::state::Record::Settings(settings.into())
}

/// What a command is expected to do.
pub enum Expect {
    /// These records differ afterwards, in key order.
    Changes(&'static str),
    /// Accepted, and nothing differs.
    Nothing,
    /// Rejected: code, subject, and the two values that disagree.
    Rejects(RejectCode, Subject, Option<(u64, u64)>),
}

/// A label, the command, and its expected effect.
pub type Row = (&'static str, Command, Expect);

/// Tries each command by itself on the small world.
pub fn table(rows: impl IntoIterator<Item = Row>) {
    table_on(&World::small(), rows);
}

/// Tries each command by itself.
pub fn table_on(world: &World, rows: impl IntoIterator<Item = Row>) {
    for (label, command, expect) in rows {
        let mut tried = world.clone();
        let applied = tried.apply(command);
        let keys: Vec<String> = applied.events.iter().map(|e| e.key.to_string()).collect();
        match (expect, applied.outcome) {
            (Expect::Changes(wanted), Outcome::Done(done)) => {
                assert_eq!(keys.join(", "), wanted, "{label}");
                assert_eq!(done.revision, tried.state.revision(), "{label}");
                assert_eq!(done.revision.0, tried.state.applied().0, "{label}");
            }
            (Expect::Nothing, Outcome::Done(done)) => {
                assert_eq!(keys.join(", "), "", "{label}");
                assert_eq!(done.revision, world.state.revision(), "{label}");
                unchanged(world, &tried, label);
            }
            (Expect::Rejects(code, subject, values), Outcome::Rejected(reject)) => {
                let seen = (reject.code, &reject.values.subject);
                assert_eq!(seen, (code, &subject), "{label}: {reject}");
                let seen = reject.values.expected.zip(reject.values.actual);
                assert_eq!(seen, values, "{label}: {reject}");
                unchanged(world, &tried, label);
            }
            (_, outcome) => panic!("{label}: {outcome:?}"),
        }
    }
}

fn unchanged(before: &World, after: &World, label: &str) {
    let mut after = after.state.clone();
    after.resume_at(before.state.applied(), before.state.revision());
    assert_eq!(after, before.state, "{label}");
}

/// In a promotion, this stands for the revision that the assignment has when the entry is applied.
pub const JUST_READ: Revision = Revision(u64::MAX);

pub fn envelope(request: Option<RequestId>, command: Command) -> Envelope {
    Envelope {
        by: None,
        request,
        actor: Note::new("tester").expect("a short note"),
        stamp: Timestamp(1_000),
        command,
    }
}

pub fn service(name: &str) -> ServiceName {
    ServiceName::new(name).expect("a valid name")
}

pub fn of_service(name: &str) -> Subject {
    Subject::Service(service(name))
}

pub fn of_instance(name: &str, node: NodeRef) -> Subject {
    Subject::instance(&service(name), node)
}

pub fn node_name(name: &str) -> NodeName {
    NodeName::new(name).expect("a valid name")
}

pub fn zone(name: &str) -> Option<Zone> {
    Some(Zone::new(name).expect("a valid name"))
}

pub fn id(node: u64) -> NodeRef {
    NodeRef::Id(NodeId(node))
}

pub fn named(node: &str) -> NodeRef {
    NodeRef::Name(node_name(node))
}

pub fn endpoint(port: u64) -> Endpoint {
    Endpoint::new(&format!("10.0.0.1:{port}")).expect("a valid endpoint")
}

/// Each instance has an endpoint of its own.
pub fn endpoint_of(service: &str, node: impl std::fmt::Display) -> Endpoint {
    Endpoint::new(&format!("{service}.n{node}:1")).expect("a valid endpoint")
}

pub fn labels(pairs: &[(&str, &str)]) -> Attributes {
    let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let pairs: BTreeMap<String, String> = pairs.iter().map(own).collect();
    Attributes::new(pairs).expect("the labels are valid")
}

pub fn note(text: &str) -> Note {
    Note::new(text).expect("a short note")
}

pub fn bounded() -> Policy {
    Policy::Primary(PrimaryPolicy {
        mode: Mode::Asynchronous { max_loss: Some(10) },
        replicas: 2,
        ..PrimaryPolicy::default()
    })
}

pub fn member(node: u64, incarnation: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(incarnation),
    }
}

/// The identity with which each member's data have joined.
pub const DATA: DataId = DataId(1);
/// The identity of data that may have lost something since.
pub const OTHER_DATA: DataId = DataId(2);

/// Members that all have the identity [`DATA`].
pub fn membership(in_sync: &[u64], syncing: &[u64], acks: u32) -> Membership {
    let all = in_sync.iter().chain(syncing);
    Membership {
        in_sync: in_sync.iter().copied().map(NodeId).collect(),
        syncing: syncing.iter().copied().map(NodeId).collect(),
        identities: all.map(|node| (NodeId(*node), DATA.into())).collect(),
        acks,
        bounds: Default::default(),
    }
}

/// Sets the members of a service as it is now. All acknowledgements that its mode asks for are in
/// force.
pub fn set_members(state: &State, name: &str, in_sync: &[u64], syncing: &[u64]) -> Command {
    let name = service(name);
    let Policy::Primary(policy) = state.services()[&name].policy else {
        panic!("{name} has no primary");
    };
    let mut members = membership(in_sync, syncing, policy.wanted_acks());
    members.identities.retain(|_, _| !policy.stateless);
    let now = state.assignment(&name).expect("the assignment exists");
    Command::SetMembers {
        epoch: now.epoch,
        expected: now.modified,
        service: name,
        members,
    }
}

pub fn healthy() -> Report {
    Report {
        health: Health::Healthy,
        ..Report::default()
    }
}

pub fn add_node(name: &str) -> Command {
    Command::AddNode {
        name: node_name(name),
        zone: None,
        labels: Attributes::default(),
        weight: 100,
    }
}

pub fn join(node: u64, last: u64) -> Command {
    Command::JoinNode {
        node: id(node),
        last: Incarnation(last),
    }
}

pub fn set_lifecycle(node: u64, expected: Revision, to: Lifecycle) -> Command {
    Command::SetLifecycle {
        node: id(node),
        expected,
        to,
        reason: note("as asked"),
        accept_loss: false,
    }
}

pub fn remove_node(node: u64, expected: Revision) -> Command {
    Command::RemoveNode {
        node: id(node),
        expected,
        reason: note("worn out"),
    }
}

pub fn add_service(name: &str, policy: Policy) -> Command {
    Command::AddService {
        name: service(name),
        policy,
    }
}

pub fn add_instance(name: &str, node: u64, preference: u32) -> Command {
    Command::AddInstance {
        service: service(name),
        node: id(node),
        endpoint: endpoint_of(name, node),
        preference,
    }
}

pub fn set_primary(name: &str, node: u64, succeeds: u64) -> Command {
    Command::SetPrimary {
        service: service(name),
        to: id(node),
        succeeds: Epoch(succeeds),
        accept_loss: false,
        reason: note("as asked"),
    }
}

pub fn set_in_sync(name: &str, epoch: u64, expected: Revision, nodes: &[u64]) -> Command {
    Command::SetInSync {
        service: service(name),
        epoch: Epoch(epoch),
        expected,
        in_sync: nodes.iter().copied().map(NodeId).collect(),
    }
}

pub fn report(name: &str, member: Member, expected: Option<Revision>, report: Report) -> Command {
    Command::ReportInstance {
        service: service(name),
        member,
        expected,
        report,
    }
}

pub fn admit(server: u64, port: u64) -> Command {
    Command::AdmitServer {
        id: ServerId(server),
        raft: endpoint(7_000 + port),
        api: endpoint(8_000 + port),
    }
}
