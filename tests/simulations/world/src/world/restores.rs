//! Disasters: the log goes back to an earlier state, and an old leader may live on beside it.

use super::{Event, Place, World, elections::Voter};
use std::{collections::BTreeSet, rc::Rc};
use tenure_core::failover::Heartbeat;
use tenure_core::failover::controller::{Controller, ControllerInput, ControllerOutput};
use tenure_core::health::RecoveryNeeds;
use tenure_core::state::{Command, Envelope, Restore, State};
use tenure_core::values::{Endpoint, Era, Member, Millis, NodeId, Note, ServerId};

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
    fn note_unseen_loss(&mut self, command: &tenure_core::state::Command) {
        if let tenure_core::state::Command::Promote {
            service, account, ..
        } = command
            && !account.completeness.is_lossless()
        {
            self.checks.receipts_erased.insert(self.index(service));
        }
    }

    /// An operator restores `state` after the agents have told their era, and two more servers
    /// join.
    pub fn restore(&mut self, state: State) {
        self.restore_above(state, self.state.era());
    }

    /// As [`Self::restore`], when the operator knows only of the eras up to `above`.
    pub fn restore_above(&mut self, mut state: State, above: Era) {
        let restore = Restore {
            actor: Note::default(),
            stamp: self.wall(),
            lineage: tenure_core::records::Lineage(self.state.recovery().lineage.0 + 1),
            identities: tenure_core::state::RestoredIdentities::Keep,
            above,
            gone: BTreeSet::new(),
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

    /// What the leader's findings about the nodes ask of an operator.
    pub fn recovery_needs(&self) -> RecoveryNeeds {
        let findings = self.leader().and_then(|leader| {
            let (now, controller) = (self.server_clock(leader), &self.server(leader).controller);
            controller.node_findings(now, self.wall(), &self.state, &[])
        });
        let mut needs = RecoveryNeeds::in_era(self.state.era());
        for finding in findings.into_iter().flatten() {
            needs.note(&finding.subject, &finding.what);
        }
        needs
    }

    /// An admin decides for these servers if the findings ask for that: she stops any others, and
    /// runs `tenure recover`. Returns whether that was needed.
    pub fn recover(&mut self) -> bool {
        let has_rival = !self.recovery_needs().led_elsewhere.is_empty();
        if has_rival {
            self.ghost = None;
            self.count("other cluster stopped");
            self.run(Millis(tenure_core::recovery::STALL_MAX.0 + 2_000));
        }
        let needs = self.recovery_needs();
        // The agent of a node that has only joined a later restore names that era in its log.
        let joined = self
            .node_ids()
            .map(|node| self.member(node).incarnation.era());
        let claimed = joined.filter(|other| *other > needs.era).max();
        let confirmation = needs.confirmation(BTreeSet::new());
        let commands = Vec::from_iter(confirmation.into_iter().chain(needs.next_era(claimed)));
        for command in &commands {
            self.must(command.clone());
            self.count("recovered by an operator");
        }
        has_rival || !commands.is_empty()
    }

    /// An admin says that the machines of these nodes are off.
    pub fn declare_gone(&mut self, nodes: &[u64]) {
        let names = nodes
            .iter()
            .map(|node| self.state.nodes()[&NodeId(*node)].name.clone());
        let command = RecoveryNeeds::in_era(self.state.era()).confirmation(names.collect());
        self.must(command.expect("some nodes"));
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
