//! A leader on a bench, with members that repeat their latest reports while time passes.

use super::controller::{Bench, beat, idle, serving};
use crate::failover::world::{Setup, service};
use crate::promotions::nodes;
use std::collections::BTreeMap;
use tenure_core::{
    Account, Command, Directive, Epoch, Health, LossPolicy, Millis, Note, Presence, Role, Scope,
    Sign, Surveyed, Timestamp,
    controller::{Hold, Input, OperatorRequest, Output},
    decision::Activity,
};

pub struct Scene {
    pub bench: Bench,
    /// What each node reports. A node without an entry is silent.
    pub signs: BTreeMap<u64, Sign>,
    /// The session of n1.
    pub session: u64,
    sequence: u64,
}

pub fn following() -> Sign {
    let mut sign = idle();
    sign.linked = true;
    sign.report.role = Some((Role::Replica, Epoch(1)));
    sign
}

pub fn exited() -> Sign {
    with(idle(), Presence::Exited, Health::Failing)
}

pub fn with(mut sign: Sign, presence: Presence, health: Health) -> Sign {
    (sign.presence, sign.report.health) = (presence, health);
    sign
}

pub fn strict() -> Setup {
    Setup::new(1, LossPolicy::Never)
}

impl Scene {
    /// A leader that was just elected and has heard nobody. n1 is primary; n2 and n3 are in sync.
    pub fn elected(setup: &Setup) -> Self {
        let mut scene = Self {
            bench: Bench::of(setup, Millis(140)),
            signs: [(1, serving(1)), (2, following()), (3, following())].into(),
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

    /// The same leader later. The leases of earlier leaders have expired, and it has just heard all nodes.
    pub fn steady(setup: &Setup) -> Self {
        let mut scene = Self::elected(setup);
        scene.bench.pass(1_200);
        scene.run(20);
        scene
    }

    pub fn set_members(&mut self, in_sync: &[u64], syncing: &[u64]) {
        self.bench.commit(Command::SetMembers {
            service: service(),
            epoch: Epoch(1),
            expected: self.bench.state.assignment().modified,
            in_sync: nodes(in_sync),
            syncing: nodes(syncing),
        });
    }

    /// Sends a heartbeat that confirms every grant so far. Returns the node's directive.
    pub fn says(&mut self, node: u64, sign: Sign) -> Directive {
        self.signs.insert(node, sign.clone());
        self.sequence += 1;
        let session = if node == 1 { self.session } else { 7 };
        let heard = (5, u64::MAX / 2 + self.sequence);
        let heartbeat = beat(session, self.sequence, heard, sign);
        self.bench.answer(node, heartbeat).directives.remove(0)
    }

    /// Lets `span` milliseconds pass, with a tick and heartbeats every 20 ms and at the end.
    pub fn run(&mut self, span: u64) {
        let end = self.bench.now.after(Millis(span));
        while self.bench.now < end {
            self.bench.now = self.bench.now.after(Millis(20)).min(end);
            self.bench.quorum();
            self.bench.tell(Input::Tick);
            for (node, sign) in self.signs.clone() {
                self.says(node, sign);
            }
        }
    }

    /// Answers the open survey, with pledges that last for `pledged` milliseconds.
    pub fn answer(&mut self, pledged: u64) {
        for (node, mut sign) in self.signs.clone() {
            sign.surveyed = self.says(node, sign.clone()).survey.map(|ballot| Surveyed {
                ballot,
                position: sign.report.position.clone(),
                pledged: Millis(pledged),
            });
            self.says(node, sign);
        }
    }

    /// Commits the open proposals, and tells the leader their outcomes.
    pub fn settle(&mut self) {
        for (proposal, command) in std::mem::take(&mut self.bench.proposed) {
            let outcome = Some(self.bench.state.commit(command));
            self.bench.tell(Input::Outcome { proposal, outcome });
        }
    }

    /// What `explain` would say after `span` milliseconds without any input.
    pub fn after(&self, span: u64) -> Result<Activity, Hold> {
        let Bench {
            controller,
            state,
            now,
            wall,
            ..
        } = &self.bench;
        let explained =
            controller.explain(now.after(Millis(span)), *wall, &state.state, &service());
        explained.expect("it leads").decision
    }

    /// Sends an operator's request. Returns the hold, if the leader refuses at once.
    pub fn ask(&mut self, request: OperatorRequest) -> Option<Hold> {
        for output in self.bench.tell(Input::Ask { ask: 1, request }) {
            if let Output::Answer { answer, .. } = output {
                return answer.err();
            }
        }
        None
    }

    /// Pauses automation until the returned time of the wall clock.
    pub fn pause(&mut self) -> Timestamp {
        let until = Timestamp(u64::MAX / 2);
        self.bench.commit(Command::SetPause {
            expected: None,
            scope: Scope::Cluster,
            until: Some(until),
            reason: Note::default(),
        });
        until
    }

    /// The account of the proposed promotion.
    pub fn account(&self) -> &Account {
        for (_, command) in &self.bench.proposed {
            if let Command::Promote { account, .. } = command {
                return account;
            }
        }
        panic!("no promotion is proposed: {:?}", self.after(0));
    }
}
