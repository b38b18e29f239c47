//! The log of the models. A model's state holds a small copy of the assignment, but only the
//! product's `State::apply` ever changes that copy.

use crate::rules::{Rule, Rules};
use crate::set::{Element, Node, PerNode, Set};
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, sync::Arc};
use tenure_core::failover::protocol::{Candidate, FailoverDecision, FailoverInput};
use tenure_core::records::{
    Account, Assignment, Cause, DataBound, DataBounds, DataIdentity, FenceProof, LeaseLimit,
    Lifecycle, Membership, NodeRecord, NodeRef, Policy, PrimaryPolicy, Replacement, Settings,
    Timeline,
};
use tenure_core::state::{Command, Envelope, Outcome, Record, State};
use tenure_core::values::{
    Attributes, DataId, Endpoint, Epoch, HistoryId, Incarnation, Member, Millis, NodeId, NodeName,
    Note, Position, ServiceName, Timestamp,
};

/// The fields of an [`Assignment`] that the protocol reads. It lacks the revision, which would make
/// the number of states infinite: [`Proposal`] says what the revision would decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Log {
    pub primary: Node,
    pub epoch: u8,
    pub in_sync: Set<Node>,
    pub syncing: Set<Node>,
    pub identities: PerNode<Option<u8>>,
    /// For each member, the epoch whose history is its [`DataIdentity::foreign`].
    pub foreign: PerNode<Option<u8>>,
    pub acks: u8,
    /// In seconds.
    pub lease_limit: u8,
    pub bounds: PerNode<Option<Bound>>,
}

/// A [`DataBound`], without the ancestry of its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Bound {
    /// The epoch and the number of writes. None until the primary has given a position.
    position: Option<(u8, u8)>,
    is_on_former_machine: bool,
}

impl Bound {
    fn of(bound: &DataBound) -> Self {
        let epoch = bound.position.history().and_then(epoch_of);
        let position = epoch.zip(bound.position.offset());
        Self {
            position: position.map(|(epoch, offset)| (epoch, offset as u8)),
            is_on_former_machine: bound.is_on_former_machine,
        }
    }

    fn in_product(self) -> DataBound {
        let at = |(epoch, offset): (u8, u8)| Position::at(history(epoch), offset.into());
        DataBound {
            position: self.position.map_or(Position::Unknown, at),
            test_write: None,
            is_on_former_machine: self.is_on_former_machine,
        }
    }
}

impl Log {
    /// The first epoch, with these members in sync.
    pub fn first(in_sync: Set<Node>, acks: u8) -> Self {
        Self {
            primary: Node::A,
            epoch: 1,
            in_sync,
            syncing: Set::EMPTY,
            identities: Node::ALL.map(|node| in_sync.has(node).then_some(0)),
            foreign: [None; 3],
            acks,
            lease_limit: 0,
            bounds: [None; 3],
        }
    }

    pub fn members(&self) -> Set<Node> {
        self.in_sync | self.syncing
    }

    /// The members without the primary.
    pub fn replicas(&self) -> Set<Node> {
        self.members() - Set::of(self.primary)
    }

    fn of(assignment: &Assignment) -> Self {
        let identity = |node| assignment.identities.get(&id(node));
        Self {
            primary: node(assignment.primary.expect("a primary is assigned").node),
            epoch: assignment.epoch.0 as u8,
            in_sync: assignment.in_sync.iter().copied().map(node).collect(),
            syncing: assignment.syncing.iter().copied().map(node).collect(),
            identities: Node::ALL.map(|node| Some(identity(node)?.data.0 as u8)),
            foreign: Node::ALL.map(|node| epoch_of(identity(node)?.foreign.as_ref()?)),
            acks: assignment.acks as u8,
            lease_limit: (assignment.lease_limit.own.0 / 1_000) as u8,
            bounds: Node::ALL.map(|node| assignment.bounds.0.get(&id(node)).map(Bound::of)),
        }
    }
}

impl fmt::Display for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "primary {:?}, in_sync {:?}", self.primary, self.in_sync)?;
        if !self.syncing.is_empty() {
            write!(f, ", syncing {:?}", self.syncing)?;
        }
        for node in Node::ALL {
            if let Some((_, writes)) = self.bounds[node].and_then(|bound| bound.position) {
                write!(f, ", {node:?} has at most {writes} writes")?;
            }
        }
        write!(f, ", acks {}", self.acks)
    }
}

/// A command that may commit at any later time, or never.
///
/// It goes through `apply` when it is proposed: once at the revision that it names, and once at a
/// later one. Keeping only the two results merges all commands that have the same effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Proposal {
    /// The log after the commit.
    pub next: Log,
    /// Whether `apply` would still accept it after the revision has changed.
    pub outlives_revision: bool,
}

/// The product's state, with the nodes and one service.
pub struct Cluster {
    pub policy: PrimaryPolicy,
    state: State,
    service: ServiceName,
    rules: Rules,
}

impl Cluster {
    pub fn new(policy: PrimaryPolicy, rules: Rules) -> Self {
        let (mut state, service) = (State::default(), ServiceName::new("db").expect("a name"));
        let mut commands = vec![
            Command::RaiseFeatureLevel {
                from: 1,
                to: Settings::FEATURE_LEVEL_SUPPORTED,
            },
            Command::AddService {
                name: service.clone(),
                policy: Policy::Primary(policy),
            },
        ];
        for node in Node::ALL {
            let add = Command::AddNode {
                name: name(node),
                zone: None,
                labels: Attributes::default(),
                weight: 1,
            };
            let join = Command::JoinNode {
                node: NodeRef::Id(id(node)),
                last: Incarnation(0),
            };
            let instance = Command::AddInstance {
                service: service.clone(),
                node: NodeRef::Id(id(node)),
                endpoint: Endpoint::new(&format!("{}:1", name(node))).expect("an endpoint"),
                preference: 1,
            };
            commands.extend([add, join, instance]);
        }
        for command in commands {
            let outcome = apply(&mut state, command);
            assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
        }
        Self {
            policy,
            state,
            service,
            rules,
        }
    }

    /// The same cluster, in which this node has the lock for patching.
    pub fn with_lock(mut self, node: Node) -> Self {
        self.state.put(Record::Node(Arc::new(NodeRecord {
            lifecycle: Lifecycle::Patching,
            ..NodeRecord::clone(&self.state.nodes()[&id(node)])
        })));
        self
    }

    /// The log after another machine has joined as this node.
    pub fn replace(&self, log: &Log, node: Node) -> Log {
        let mut state = self.state_with(&self.assignment(log));
        let (at, last) = (state.revision(), member(node).incarnation);
        state.put(Record::Node(Arc::new(NodeRecord {
            replaced: Some(Replacement { at, last }),
            ..NodeRecord::clone(&state.nodes()[&id(node)])
        })));
        let node = NodeRef::Id(id(node));
        self.commit(&mut state, Command::JoinNode { node, last })
            .expect("the incarnation is the present one")
    }

    pub fn assignment(&self, log: &Log) -> Assignment {
        let bound = |node: Node| Some((id(node), log.bounds[node]?.in_product()));
        let identity = |node: Node| {
            let data = DataId(log.identities[node]?.into());
            let foreign = log.foreign[node].map(history);
            Some((id(node), DataIdentity { data, foreign }))
        };
        Assignment {
            primary: Some(member(log.primary)),
            epoch: Epoch(log.epoch.into()),
            in_sync: ids(log.in_sync),
            syncing: ids(log.syncing),
            identities: Node::ALL.into_iter().filter_map(identity).collect(),
            acks: log.acks.into(),
            bounds: DataBounds(Node::ALL.into_iter().filter_map(bound).collect()),
            lease_limit: LeaseLimit::of(seconds(log.lease_limit)),
            ..Assignment::vacant(self.service.clone(), self.state.revision())
        }
    }

    /// The input of an automatic failover by a leader that knows no position of the old primary.
    pub fn input<'a>(&self, now: &'a Assignment, candidates: Vec<Candidate>) -> FailoverInput<'a> {
        FailoverInput {
            assignment: now,
            policy: self.policy,
            primary: Position::Unknown,
            bounds_loss: false,
            primary_wrote_alone: false,
            chosen_at: Position::Unknown,
            avoid: None,
            only: None,
            intended: None,
            permission: self.policy.mode.permission(),
            candidates,
            removed: BTreeMap::new(),
        }
    }

    /// Proposes `SetMembers`. None if `apply` rejects that.
    pub fn set_members(&self, now: &Assignment, members: &Membership) -> Option<Proposal> {
        self.propose(self.state_with(now), |expected| Command::SetMembers {
            service: self.service.clone(),
            epoch: now.epoch,
            expected,
            members: members.clone(),
        })
    }

    /// Proposes `Promote`. None if `apply` rejects that.
    pub fn promote(
        &self,
        input: &FailoverInput<'_>,
        fence: FenceProof,
        decision: &FailoverDecision,
        members: &Membership,
    ) -> Option<Proposal> {
        let now = input.assignment;
        let account = Account {
            cause: Cause::NodeLost,
            fence,
            completeness: decision.completeness.clone(),
            evidence: Vec::new(),
            considered: decision.considered.clone(),
            timeline: Timeline::new(),
            old_primary: decision.old_primary.clone(),
        };
        let mut state = self.state_with(now);
        state.put(earlier_receipt(input, &account));
        self.propose(state, |expected| Command::Promote {
            service: self.service.clone(),
            to: member(node(decision.to)),
            succeeds: now.epoch,
            expected,
            members: members.clone(),
            account: account.clone(),
            reason: Note::default(),
        })
    }

    /// The log after an operator has given the service a lease of this many seconds.
    pub fn set_lease(&self, log: &Log, lease: u8) -> Log {
        let mut state = self.state_with(&self.assignment(log));
        let command = Command::UpdateService {
            name: self.service.clone(),
            expected: state.services()[&self.service].modified,
            policy: Policy::Primary(PrimaryPolicy {
                lease_ms: seconds(lease),
                ..self.policy
            }),
        };
        self.commit(&mut state, command).expect("a valid policy")
    }

    fn state_with(&self, assignment: &Assignment) -> State {
        let mut state = self.state.clone();
        state.put(Record::Assignment(Arc::new(assignment.clone())));
        state
    }

    fn propose(
        &self,
        mut state: State,
        command: impl Fn(tenure_core::values::Revision) -> Command,
    ) -> Option<Proposal> {
        let (service, mut expected) = (self.service.clone(), state.revision());
        let next = self.commit(&mut state.clone(), command(expected))?;
        self.commit(&mut state, Command::VoidProposals { service, expected })
            .expect("the revision is the present one");
        if self.rules.lack(Rule::NameTheRevision) {
            expected = state.revision();
        }
        let outlives_revision = self.commit(&mut state, command(expected)).is_some();
        Some(Proposal {
            next,
            outlives_revision,
        })
    }

    fn commit(&self, state: &mut State, command: Command) -> Option<Log> {
        let is_done = matches!(apply(state, command), Outcome::Done(_));
        Some(Log::of(
            state.assignment(&self.service).filter(|_| is_done)?,
        ))
    }
}

fn apply(state: &mut State, command: Command) -> Outcome {
    let envelope = Envelope {
        request: None,
        actor: Note::default(),
        stamp: Timestamp::default(),
        command,
        by: None,
    };
    state.apply(state.applied().next(), &envelope).outcome
}

/// The receipt of the old primary's own promotion. `apply` reads only where it was chosen.
fn earlier_receipt(input: &FailoverInput<'_>, account: &Account) -> Record {
    let to = input.assignment.primary.expect("a primary is assigned");
    let considered = vec![tenure_core::records::Considered {
        node: to.node,
        position: input.chosen_at.clone(),
        passed_over: None,
        restarted: false,
    }];
    Record::Receipt(Arc::new(tenure_core::records::Receipt {
        service: input.assignment.service.clone(),
        epoch: input.assignment.epoch,
        from: None,
        to,
        account: Account {
            considered,
            ..account.clone()
        },
        stamp: Timestamp::default(),
        reviewed: true,
        returned: None,
        amended: false,
        set_aside: None,
    }))
}

/// An instance that has answered a survey, and that nothing else keeps from taking over.
pub fn candidate(node: Node, position: Position, data: Option<DataId>) -> Candidate {
    Candidate {
        node: id(node),
        name: name(node),
        zone: None,
        preference: 1,
        load: 0,
        leaves: false,
        lags: false,
        differs: false,
        release: (1, 0),
        position,
        test_write: None,
        answered: true,
        data,
        // Otherwise empty stores would rule the best survivor out, and leave less to check.
        is_volatile: true,
        is_cut_short: false,
        has_reported: true,
        is_locked: false,
        failed_in: None,
        unfit: None,
    }
}

pub fn id(node: Node) -> NodeId {
    NodeId(node as u64 + 1)
}

pub fn ids(nodes: Set<Node>) -> BTreeSet<NodeId> {
    nodes.iter().map(id).collect()
}

pub fn node(id: NodeId) -> Node {
    Node::ALL[id.0 as usize - 1]
}

pub fn member(node: Node) -> Member {
    Member {
        node: id(node),
        incarnation: Incarnation(1),
    }
}

pub fn history(epoch: u8) -> HistoryId {
    HistoryId::of_epoch(Epoch(epoch.into()))
}

fn epoch_of(named: &HistoryId) -> Option<u8> {
    (1..).find(|epoch| history(*epoch) == *named)
}

pub fn seconds(count: u8) -> Millis {
    Millis(u64::from(count) * 1_000)
}

pub fn name(node: Node) -> NodeName {
    NodeName::new(["a", "b", "c"][node]).expect("a name")
}
