//! A test bench for one controller. The bench has its own state, and tests supply every input.

use crate::failover::world::{Setup, World, service};
use std::collections::BTreeSet;
use tenure_core::failover::controller::{
    Controller, ControllerInput, ControllerOutput, ServerContext,
};
use tenure_core::failover::{
    DesiredRole, Directive, Grant, Heartbeat, InstanceStatus, Presence, PrimaryState, Surveyed,
};
use tenure_core::records::{Health, InstanceRole, Mode, Report};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{
    Endpoint, Epoch, Incarnation, Member, Millis, Moment, NodeId, Position, ServerId, Timestamp,
};

pub struct Bench {
    pub controller: Controller,
    pub state: World,
    pub now: Moment,
    pub wall: Timestamp,
    pub term: u64,
    pub proposed: Vec<(u64, Command)>,
    /// The number of the latest grant.
    granted: u64,
}

pub fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    }
}

impl Bench {
    /// Three nodes of which n1 is primary, and a leader of term 5 that has just been elected.
    pub fn new() -> Self {
        Self::with(Millis(140))
    }

    /// Like `new`, with another Raft lease.
    pub fn with(raft_lease: Millis) -> Self {
        let mut bench = Self::of(&Setup::new(1, Mode::STRICT), raft_lease);
        bench.set_members(&[1, 2, 3], &[]);
        bench.lead();
        bench
    }

    /// A controller that does not lead yet.
    pub fn of(setup: &Setup, raft_lease: Millis) -> Self {
        let deployment = ServerContext {
            server: ServerId(1),
            raft_lease,
        };
        Self {
            controller: Controller::new(deployment, tenure_world::key::leader_key()),
            state: World::new(setup),
            now: Moment(50_000_000),
            wall: Timestamp(50_000),
            term: 5,
            proposed: Vec::new(),
            granted: 0,
        }
    }

    pub fn commit(&mut self, command: Command) {
        let outcome = self.state.commit(command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    pub fn set_members(&mut self, in_sync: &[u64], syncing: &[u64]) {
        let state = &self.state.state;
        self.commit(crate::fixture::set_members(
            state,
            service().as_str(),
            in_sync,
            syncing,
        ));
    }

    /// Names a primary by hand, and records the identity of its data as a leader would.
    pub fn name_primary(&mut self, node: u64) {
        let now = self.state.assignment().clone();
        let (epoch, mut members) = (now.epoch, now.membership());
        // The log rejects a manual change while it has identities, which only agents report.
        if !std::mem::take(&mut members.identities).is_empty() {
            self.commit(Command::SetMembers {
                service: service(),
                epoch,
                expected: now.modified,
                members,
            });
        }
        self.commit(crate::fixture::set_primary(
            service().as_str(),
            node,
            epoch.0,
        ));
        let in_sync = Vec::from_iter(self.state.assignment().in_sync.iter().map(|node| node.0));
        self.set_members(&in_sync, &[]);
    }

    pub fn lead(&mut self) {
        let term = self.term;
        self.granted = 0;
        self.tell(ControllerInput::Lead { term });
        let voters: BTreeSet<ServerId> = [1, 2, 3].map(ServerId).into();
        self.tell(ControllerInput::Voters(voters));
    }

    /// A heartbeat that claims a grant of the future confirms all grants so far. The claim would
    /// prove a lost log.
    pub fn tell(&mut self, mut input: ControllerInput) -> Vec<ControllerOutput> {
        if let ControllerInput::Heartbeat { beat, .. } = &mut input {
            beat.heard = beat.heard.min((self.term, self.granted));
        }
        let mut out = Vec::new();
        let state = &self.state.state;
        self.controller
            .handle(self.now, self.wall, state, input, &mut out);
        for output in &out {
            if let ControllerOutput::Propose { proposal, command } = output {
                self.proposed.push((*proposal, command.clone()));
            } else if let ControllerOutput::Grant { grant, .. } = output {
                self.granted = grant.number;
            }
        }
        out
    }

    /// Reports a fresh quorum, and that every server listens for heartbeats.
    pub fn quorum(&mut self) {
        self.tell(ControllerInput::Quorum(self.now));
        for server in 1..=3 {
            self.tell(ControllerInput::RelayAlive(ServerId(server)));
        }
    }

    /// Lets time pass, with a quorum and all servers listening.
    pub fn pass(&mut self, span: u64) {
        let end = self.now.after(Millis(span));
        while self.now < end {
            self.now = self.now.after(Millis(20));
            self.quorum();
            self.tell(ControllerInput::Tick);
        }
    }

    /// Sends a node's heartbeat. Returns the leader's grant, if any.
    pub fn beat(&mut self, node: u64, beat: Heartbeat) -> Option<Grant> {
        let input = ControllerInput::Heartbeat {
            via: ServerId(1),
            member: member(node),
            beat,
        };
        let out = self.tell(input);
        granted(&out, node)
    }

    /// Sends a heartbeat, and returns the grant. Panics if the leader does not answer.
    pub fn answer(&mut self, node: u64, beat: Heartbeat) -> Grant {
        self.beat(node, beat).expect("the leader answers")
    }

    /// Tells the leader that the empty entry which precedes a switchover was committed.
    pub fn pass_log_check(&mut self) {
        let check = Command::Batch(Vec::new());
        let at = self
            .proposed
            .iter()
            .position(|(_, command)| *command == check);
        let (proposal, command) = self.proposed.remove(at.expect("the leader checks the log"));
        let outcome = Some(self.state.commit(command));
        self.tell(ControllerInput::Outcome { proposal, outcome });
    }

    pub fn promotions(&self) -> Vec<u64> {
        let promotions = self.proposed.iter().filter_map(|(_, command)| {
            if let Command::Promote { to, .. } = command {
                Some(to.node.0)
            } else {
                None
            }
        });
        promotions.collect()
    }
}

pub fn granted(out: &[ControllerOutput], node: u64) -> Option<Grant> {
    let grants = out.iter().rev().filter_map(|output| {
        if let ControllerOutput::Grant { grant, .. } = output {
            Some(grant.clone())
        } else {
            None
        }
    });
    grants
        .into_iter()
        .find(|grant| grant.member == member(node))
}

/// The directive of a grant, and the lease that goes with it.
pub fn message(grant: &Grant) -> (&Directive, Millis) {
    (&grant.directives[0], grant.lease)
}

pub fn is_primary(grant: &Grant) -> bool {
    matches!(grant.directives[0].wanted, DesiredRole::Primary { .. })
}

/// A heartbeat with one status. `heard` is the term and number of the latest grant received.
pub fn beat(session: u64, sequence: u64, heard: (u64, u64), status: InstanceStatus) -> Heartbeat {
    Heartbeat {
        high_water_mark: Default::default(),
        contact: Default::default(),
        session,
        sequence,
        heard,
        agent: Some(Endpoint::new("a1:1").expect("a valid value")),
        leaving: false,
        statuses: vec![status],
        self_tests: Default::default(),
    }
}

/// An instance that has never had a role.
pub fn unused() -> InstanceStatus {
    InstanceStatus {
        primary_state: PrimaryState::Idle(Epoch(0)),
        ..idle()
    }
}

pub fn position(offset: u64) -> Position {
    Position::at(
        tenure_core::values::HistoryId::new("h1").expect("a short name"),
        offset,
    )
}

/// A running, idle instance.
pub fn idle() -> InstanceStatus {
    InstanceStatus {
        membership_record: None,
        service: service(),
        report: Report {
            health: Health::Healthy,
            position: position(100),
            ..Report::default()
        },
        presence: Presence::Running,
        primary_state: PrimaryState::Idle(Epoch(1)),
        permits: Vec::new(),
        has_uncovered_pledges: false,
        linked: false,
        data: Some(crate::fixture::DATA),
        stalled: Millis(0),
        writes: tenure_core::failover::Writes::Confirmed,
        sees_primary: None,
        reaches: None,
        operator_order: None,
        surveyed: None,
        returned: None,
        storage_node: None,
    }
}

/// An instance that serves as primary in `epoch`.
pub fn serving(epoch: u64) -> InstanceStatus {
    let mut status = idle();
    status.primary_state = PrimaryState::Primary(Epoch(epoch));
    status.report.role = Some((InstanceRole::Primary, Epoch(epoch)));
    status.permits = [2, 3].map(NodeId).into();
    status
}

/// An instance that has answered a survey.
pub fn answering(survey_id: u64, pledged: u64) -> InstanceStatus {
    InstanceStatus {
        surveyed: Some(Surveyed {
            survey_id,
            position: position(100),
            pledged: Millis(pledged),
        }),
        ..idle()
    }
}
