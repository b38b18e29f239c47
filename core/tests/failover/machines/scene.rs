//! A leader on a bench, with members that repeat their latest reports while time passes.

use super::controller::{Bench, beat, idle, serving};
use crate::failover::world::{Setup, service};

use std::collections::BTreeMap;
use tenure_core::failover::controller::{ControllerInput, ControllerOutput, OperatorRequest};
use tenure_core::failover::decision::{Activity, Blocker};
use tenure_core::failover::{Directive, InstanceStatus, Presence, PrimaryState, Surveyed};
use tenure_core::records::{Account, Health, InstanceRole, Mode, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, NodeId, Note, Timestamp};

pub struct Scene {
    pub bench: Bench,
    /// What each node reports. A node without an entry is silent.
    pub statuses: BTreeMap<u64, InstanceStatus>,
    /// The session of n1.
    pub session: u64,
    sequence: u64,
}

pub fn following() -> InstanceStatus {
    let mut status = idle();
    status.linked = true;
    status.report.role = Some((InstanceRole::Replica, Epoch(1)));
    status
}

pub fn exited() -> InstanceStatus {
    with(idle(), Presence::Exited, Health::Failing)
}

pub fn with(mut status: InstanceStatus, presence: Presence, health: Health) -> InstanceStatus {
    (status.presence, status.report.health) = (presence, health);
    status
}

pub fn strict() -> Setup {
    Setup::new(1, Mode::STRICT)
}

impl Scene {
    /// A leader that was just elected and has heard no node. n1 is primary; n2 and n3 are in sync.
    pub fn elected(setup: &Setup) -> Self {
        let mut scene = Self {
            bench: Bench::of(setup, Millis(140)),
            statuses: [(1, serving(1)), (2, following()), (3, following())].into(),
            session: 7,
            sequence: 0,
        };
        if setup.assigned {
            scene.set_members(&[1, 2, 3], &[]);
        }
        scene.bench.lead();
        scene.bench.quorum();
        scene
    }

    /// The same leader later. The leases of earlier leaders have expired, and it has just heard all
    /// nodes.
    pub fn steady(setup: &Setup) -> Self {
        let mut scene = Self::elected(setup);
        scene.bench.pass(1_200);
        scene.run(20);
        scene
    }

    pub fn set_members(&mut self, in_sync: &[u64], syncing: &[u64]) {
        self.bench.set_members(in_sync, syncing);
    }

    /// Sends a heartbeat that confirms every grant so far. Returns the node's directive.
    pub fn says(&mut self, node: u64, status: InstanceStatus) -> Directive {
        let heard = (self.bench.term, u64::MAX / 2 + self.sequence + 1);
        self.says_with(node, status, heard)
    }

    /// Sends a heartbeat that confirms the grants up to `heard`: a term and a number.
    pub fn says_with(&mut self, node: u64, status: InstanceStatus, heard: (u64, u64)) -> Directive {
        self.statuses.insert(node, status.clone());
        self.sequence += 1;
        let session = if node == 1 { self.session } else { 7 };
        let heartbeat = beat(session, self.sequence, heard, status);
        self.bench.answer(node, heartbeat).directives.remove(0)
    }

    /// Lets `span` milliseconds pass, with a tick and heartbeats every 20 ms and at the end.
    pub fn run(&mut self, span: u64) {
        let end = self.bench.now.after(Millis(span));
        while self.bench.now < end {
            self.bench.now = self.bench.now.after(Millis(20)).min(end);
            self.bench.quorum();
            self.bench.tell(ControllerInput::Tick);
            for (node, status) in self.statuses.clone() {
                self.says(node, status);
            }
        }
    }

    /// Answers the open survey, with pledges that last for `pledged` milliseconds.
    pub fn answer(&mut self, pledged: u64) {
        for (node, mut status) in self.statuses.clone() {
            status.surveyed = self
                .says(node, status.clone())
                .survey
                .map(|survey_id| Surveyed {
                    survey_id,
                    position: status.report.position.clone(),
                    pledged: Millis(pledged),
                });
            self.says(node, status);
        }
    }

    /// Takes a switchover from n1 up to the proposal of its promotion.
    pub fn switch_over_to(&mut self, to: u64) {
        let request = OperatorRequest::Switchover {
            service: service(),
            discard: Default::default(),
            to: Some(NodeId(to).into()),
            reason: Note::default(),
        };
        assert_eq!(self.ask(request), None);
        self.answer(0);
        self.bench.pass_log_check();
        for primary_state in [
            PrimaryState::Quiesced(Epoch(1)),
            PrimaryState::Idle(Epoch(1)),
        ] {
            self.run(20);
            self.says(
                1,
                InstanceStatus {
                    primary_state,
                    ..serving(1)
                },
            );
            self.answer(0);
        }
    }

    /// Commits the open proposals, and tells the leader their outcomes.
    pub fn settle(&mut self) {
        for (proposal, command) in std::mem::take(&mut self.bench.proposed) {
            let outcome = Some(self.bench.state.commit(command));
            self.bench
                .tell(ControllerInput::Outcome { proposal, outcome });
        }
    }

    /// What `explain` would say after `span` milliseconds without any input.
    pub fn after(&self, span: u64) -> Result<Activity, Blocker> {
        let Bench {
            controller,
            state,
            now,
            wall,
            ..
        } = &self.bench;
        let explained =
            controller.explain(now.after(Millis(span)), *wall, &state.state, &service());
        explained.expect("a leader").decision
    }

    /// Sends an operator's request. Returns the blocker, if the leader refuses at once.
    pub fn ask(&mut self, request: OperatorRequest) -> Option<Blocker> {
        for output in self.bench.tell(ControllerInput::Ask { ask: 1, request }) {
            if let ControllerOutput::Answer { answer, .. } = output {
                return answer.err();
            }
        }
        None
    }

    /// Pauses the cluster. The wall clock is past the end of this pause, which must not matter.
    pub fn pause(&mut self) {
        self.bench.commit(Command::SetPause {
            expected: None,
            scope: Scope::Cluster,
            until: Some(Timestamp(1)),
            reason: Note::default(),
        });
    }

    pub fn resume(&mut self) {
        let scope = Scope::Cluster;
        let expected = self.bench.state.state.pauses()[&scope].modified;
        self.bench.commit(Command::RemovePause { scope, expected });
    }

    /// The reasons and evidence that the leader recorded in the proposed promotion.
    pub fn account(&self) -> &Account {
        for (_, command) in &self.bench.proposed {
            if let Command::Promote { account, .. } = command {
                return account;
            }
        }
        panic!("no promotion is proposed: {:?}", self.after(0));
    }
}
