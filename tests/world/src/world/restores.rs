//! Disasters: the log goes back to an earlier state, and an old leader may live on beside it.

use super::{Event, Place, World, elections::Voter};
use std::{collections::BTreeSet, rc::Rc};
use tenure_core::{
    Command, Endpoint, Envelope, Era, Heartbeat, Member, NodeId, Note, Problem, Restore, ServerId,
    State,
    controller::{Controller, ControllerInput, ControllerOutput},
};

/// An old leader with a quorum of other old servers. Its log commits at once.
#[derive(Clone)]
pub struct Ghost {
    server: u64,
    controller: Controller,
    state: State,
    /// The nodes that talk to it.
    pub reaches: BTreeSet<u64>,
}

impl World {
    /// The present leader lives on apart, and reaches these nodes.
    pub fn leave_ghost(&mut self, reaches: BTreeSet<u64>) {
        let leader = self.leader().filter(|leader| self.server(*leader).settled);
        self.ghost = leader.map(|server| Ghost {
            server,
            controller: self.server(server).controller.clone(),
            state: self.state.clone(),
            reaches,
        });
    }

    /// The restored log never has the receipt of a promotion that the old leader makes.
    fn note_unseen_loss(&mut self, command: &tenure_core::Command) {
        if let tenure_core::Command::Promote {
            service, account, ..
        } = command
            && !account.completeness.is_lossless()
        {
            self.checks.receipts_erased.insert(self.index(service));
        }
    }

    /// An operator restores `state`, and two more servers join.
    pub fn restore(&mut self, mut state: State) {
        let restore = Restore {
            actor: Note::default(),
            stamp: self.wall(),
            lineage: tenure_core::recovery::Lineage(self.state.recovery().lineage.0 + 1),
            identities: tenure_core::RestoredIdentities::Keep,
        };
        let at = |port| Endpoint::new(&format!("s1:{port}")).expect("a valid value");
        restore
            .apply(&mut state, ServerId(1), at(1), at(2))
            .expect("restored");
        // The receipts that admitted a loss are gone.
        for (index, service) in self.services.iter().enumerate() {
            let mut receipts = self.state.receipts(service);
            let has_lost = receipts.any(|receipt| !receipt.account.completeness.is_lossless());
            if has_lost || !self.is_strict_of(service) {
                self.checks.receipts_erased.insert(index);
            }
        }
        self.count("restored");
        self.note(&format!("RESTORED from entry {}", state.applied()));
        let term = state.era().floor();
        self.set_servers_back(state, term);
    }

    /// All servers start with `state` in `term`, as they do from snapshots of their disks.
    pub fn set_servers_back(&mut self, state: State, term: u64) {
        (self.state, self.term) = (state, term);
        self.forget_proposals();
        self.restart_ring();
        for server in 1..=3 {
            self.kill_server(server);
            self.server_mut(server).voter = Voter::default();
            self.server_mut(server).voter.term = term;
            self.start_server(server);
        }
    }

    /// If agents follow another restore, an admin decides for these servers, as the finding says.
    /// Returns whether that was needed. It must not be needed against a restore of the same era
    /// that most agents ignore.
    pub fn overrule_other_restore(&mut self) -> bool {
        let era = self.state.era();
        let findings = self.leader().and_then(|leader| {
            let (now, controller) = (self.server_clock(leader), &self.server(leader).controller);
            controller.node_findings(now, self.wall(), &self.state, &[])
        });
        let others = findings.into_iter().flatten().filter_map(|finding| {
            let Problem::FollowsOtherRestore(other) = finding.what else {
                return None;
            };
            Some(other)
        });
        let others = Vec::from_iter(others);
        let is_divided = 2 * others.len() >= self.node_ids().count();
        let followed = others.into_iter().max();
        let followed = followed.filter(|other| *other > era || is_divided);
        // The agent of a node that has only joined a later restore gives the same advice in its
        // log.
        let joined = self
            .node_ids()
            .map(|node| self.member(node).incarnation.era());
        let after = followed.max(joined.filter(|other| *other > era).max());
        if after.is_some() {
            self.must(Command::ConfirmRecovery { era, after });
            self.count("other restore overruled");
        }
        after.is_some()
    }

    /// Each agent that the log does not know says so, as the client's registrar does.
    pub(super) fn return_nodes(&mut self) {
        let leader = self.leader().filter(|_| self.state.era() > Era(0));
        let Some(leader) = leader.filter(|leader| self.has_quorum(*leader)) else {
            return;
        };
        for node in self.node_ids() {
            let (member, known) = (self.member(node), self.state.nodes()[&NodeId(node)].clone());
            let talks = self.runs(node) && self.net.talk(Place::Node(node), Place::Server(leader));
            if talks
                && self.node(node).agent.is_some()
                && known.incarnation != member.incarnation
                && self.dice.percent(30)
            {
                let name = known.name.clone();
                let _ = self.commit(Command::ReturnNode { member, name });
            }
        }
    }

    pub(super) fn tick_ghost(&mut self) {
        let Some(server) = self.ghost.as_ref().map(|ghost| ghost.server) else {
            return;
        };
        self.tell_ghost(ControllerInput::Quorum(self.server_clock(server)));
        (1..=3).for_each(|id| self.tell_ghost(ControllerInput::RelayAlive(ServerId(id))));
        self.tell_ghost(ControllerInput::Tick);
    }

    pub(super) fn tell_ghost_of(&mut self, member: Member, beat: &Heartbeat) {
        if let Some(ghost) = self
            .ghost
            .as_ref()
            .filter(|ghost| ghost.reaches.contains(&member.node.0))
        {
            let (via, beat) = (ServerId(ghost.server), beat.clone());
            self.tell_ghost(ControllerInput::Heartbeat { via, member, beat });
        }
    }

    fn tell_ghost(&mut self, input: ControllerInput) {
        let Some(mut ghost) = self.ghost.take() else {
            return;
        };
        let (now, stamp, mut inputs) = (self.server_clock(ghost.server), self.wall(), vec![input]);
        while let Some(input) = inputs.pop() {
            let mut out = Vec::new();
            ghost
                .controller
                .handle(now, stamp, &ghost.state, input, &mut out);
            for output in out {
                match output {
                    ControllerOutput::Grant { grant, .. }
                        if ghost.reaches.contains(&grant.member.node.0) =>
                    {
                        let (node, grant) = (grant.member.node.0, Rc::new(grant));
                        self.hop(
                            Place::Server(ghost.server),
                            Place::Node(node),
                            Event::Grant { node, grant },
                        );
                    }
                    ControllerOutput::Propose { proposal, command } => {
                        self.note(&format!("the old leader commits {command:?}"));
                        self.note_unseen_loss(&command);
                        let envelope = Envelope {
                            by: None,
                            request: None,
                            actor: Note::default(),
                            stamp,
                            command,
                        };
                        let outcome = Some(
                            ghost
                                .state
                                .apply(ghost.state.applied().next(), &envelope)
                                .outcome,
                        );
                        inputs.extend([
                            ControllerInput::Outcome { proposal, outcome },
                            ControllerInput::Applied,
                        ]);
                    }
                    ControllerOutput::Grant { .. }
                    | ControllerOutput::Answer { .. }
                    | ControllerOutput::Note(_) => {}
                }
            }
        }
        self.ghost = Some(ghost);
    }
}
