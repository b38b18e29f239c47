//! The steps of model 1: when each is possible, and what it does.

use super::data::{Data, Instance, Restart};
use super::decisions::{Answers, Change, Promotion, Receipt, Reports};
use super::{Barrier, Entry, Leader, Members, Primary, State};
use crate::log::{Log, Proposal};
use crate::rules::Rule;
use crate::set::{Element, Node, Set, Write};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    // The stores.
    Write(Write),
    Replicate(Node),
    Restart(Node, Restart),
    // Changing the members.
    Order { acks: u8, detached: Option<Node> },
    Change(Change, Proposal),
    // Changing the primary.
    Fence,
    Survey(Node),
    Choose(Promotion),
    Promote(Node),
    GiveUp,
    // The log.
    Commit(Entry),
    Void,
    NewLeader,
}

impl Members {
    pub(super) fn possible_steps(&self, state: &State, steps: &mut Vec<Step>) {
        let (primary, leader) = (state.log.primary, &state.leader);
        let is_last_epoch = state.log.epoch > self.bounds.promotions;
        if state.primary == Primary::Chosen && self.may_promote(state) {
            steps.push(Step::Promote(primary));
        }
        if is_last_epoch {
            if state.primary == Primary::Chosen {
                self.restarts(state, primary, steps);
            }
            return;
        }
        if state.is_serving() && state.written < self.bounds.writes {
            steps.push(Step::Write(Write::ALL[usize::from(state.written)]));
        }
        steps.extend(self.attached(state).iter().map(Step::Replicate));
        for node in self.nodes().iter() {
            self.restarts(state, node, steps);
        }
        match leader.survey {
            None => {
                self.changes_of_members(state, steps);
                steps.push(Step::Fence);
            }
            Some(_) => self.change_of_primary(state, steps),
        }
        steps.extend(leader.open().chain(state.stray).map(Step::Commit));
        if leader.open().next().is_some() {
            steps.push(Step::Void);
        }
        steps.push(Step::NewLeader);
    }

    fn may_promote(&self, state: &State) -> bool {
        let primary = state.log.primary;
        let is_named = state.has_named_data(primary) || self.rules.lack(Rule::PromoteNamedData);
        is_named && !state.has_answered(primary)
    }

    /// The replicas that receive the primary's writes, and acknowledge them.
    fn attached(&self, state: &State) -> Set<Node> {
        let Primary::Serving { mut attached, .. } = state.primary else {
            return Set::EMPTY;
        };
        if self.rules.lack(Rule::AdmitBeforeAttaching) {
            attached = attached | (self.nodes() - state.log.members());
        }
        attached.filter(|node| !state.has_answered(node) || self.rules.lack(Rule::DetachToAnswer))
    }

    fn restarts(&self, state: &State, node: Node, steps: &mut Vec<Step>) {
        if state.restarts == self.bounds.restarts {
            return;
        }
        let forgetful = state.instances[node]
            .data
            .remnants()
            .map(Restart::Forgetful);
        let restarts = forgetful.chain([Restart::RolledBack]);
        steps.extend(restarts.map(|restart| Step::Restart(node, restart)));
        if self.has_absent_copies() {
            steps.push(Step::Restart(node, Restart::Replaced));
        }
        // For a replica, this one would change nothing.
        if node == state.log.primary {
            steps.push(Step::Restart(node, Restart::Durable));
        }
        let may_be_used = state.restarts + 1 < self.bounds.restarts;
        if may_be_used && state.images[node] != state.instances[node] {
            steps.push(Step::Restart(node, Restart::Imaged));
        }
    }

    fn changes_of_members(&self, state: &State, steps: &mut Vec<Step>) {
        let (log, is_open) = (state.log, state.leader.change.is_some());
        if !state.is_serving() || (is_open && self.rules.have(Rule::HoldOrders)) {
            return;
        }
        let may_fall = self.rules.lack(Rule::LowerInLogFirst) && self.bounds.mode.goes_on_alone();
        for acks in if may_fall { 0 } else { log.acks }..=self.wanted_acks() {
            let remain = |node| (log.in_sync & log.replicas()) - Set::of(node);
            let spare = log.replicas().filter(|node| remain(node).len() >= acks);
            let detached = [None].into_iter().chain(spare.iter().map(Some));
            steps.extend(detached.map(|detached| Step::Order { acks, detached }));
        }
        if is_open {
            return;
        }
        let reports = Reports {
            log,
            origins: state.origins,
            nodes: self.nodes(),
            instances: state.instances,
            barrier: state.leader.barrier,
            has_bounds: self.has_absent_copies(),
        };
        let decide = |reports: &Reports| reports.changes(&self.cluster, self.rules);
        let changes = self.changes.get(reports, decide);
        steps.extend(
            changes
                .iter()
                .map(|(change, proposal)| Step::Change(*change, *proposal)),
        );
    }

    fn change_of_primary(&self, state: &State, steps: &mut Vec<Step>) {
        let Some(answers) = self.answers(state) else {
            return;
        };
        if state.leader.promotion.is_none() || self.rules.lack(Rule::HoldSurvey) {
            steps.push(Step::GiveUp);
        }
        if state.leader.promotion.is_some() {
            return;
        }
        let serves = |node| node == state.log.primary && state.is_serving();
        let silent = self
            .nodes()
            .filter(|node| answers.survey[node].is_none() && !serves(node));
        steps.extend(silent.iter().map(Step::Survey));
        let decide = |answers: &Answers| answers.promotions(&self.cluster, self.bounds, self.rules);
        let promotions = self.promotions.get(answers, decide);
        steps.extend(promotions.iter().copied().map(Step::Choose));
    }

    pub(super) fn take(&self, state: &mut State, step: Step) {
        let primary = state.log.primary;
        match step {
            Step::Write(write) => {
                let writes = &mut state.instances[primary].data.writes;
                *writes = *writes | Set::of(write);
                state.written += 1;
            }
            Step::Replicate(node) => state.replicate(node),
            Step::Restart(node, restart) => self.restart(state, node, restart),
            Step::Order { acks, detached } => self.order(state, acks, detached),
            Step::Change(_, proposal) => {
                // Whether the proposal commits or is voided, the barrier's revision will be gone.
                (state.leader.change, state.leader.barrier) = (Some(proposal), None);
            }
            Step::Fence => (state.leader.survey, state.leader.barrier) = (Some([None; 3]), None),
            Step::Survey(node) => {
                state.leader.survey.get_or_insert_default()[node] = Some(state.instances[node]);
            }
            Step::Choose(promotion) => {
                let answer = state.answer(promotion.proposal.next.primary);
                let data = answer.expect("the successor has answered").data;
                state.leader.promotion = Some((promotion, data));
            }
            Step::Promote(_) => {
                let (acks, attached) = (state.log.acks, state.log.replicas());
                state.primary = Primary::Serving { acks, attached };
                state.instances[primary].data.history = state.log.epoch;
            }
            Step::GiveUp => state.leader.survey = None,
            Step::Commit(entry) => state.commit(entry, self.has_absent_copies()),
            Step::Void => state.begin_revision(),
            Step::NewLeader => {
                // Raft commits the entries of earlier leaders before the new one acts, or never.
                if self.rules.lack(Rule::NewLeaderKnowsTheLog) {
                    state.stray = state.leader.open().last().or(state.stray);
                }
                state.leader = Leader::default();
            }
        }
        self.acknowledge(state);
    }

    /// The primary acknowledges each of its writes as early as it may.
    fn acknowledge(&self, state: &mut State) {
        let Primary::Serving { acks, .. } = state.primary else {
            return;
        };
        let inherited = state.origins[usize::from(state.log.epoch)].writes;
        let attached = self.attached(state);
        let holders = |write| attached.filter(|node| state.instances[node].data.writes.has(write));
        let own = state.data_of_primary().writes - inherited;
        state.acknowledged = state.acknowledged | own.filter(|write| holders(write).len() >= acks);
    }

    fn restart(&self, state: &mut State, node: Node, restart: Restart) {
        let before = state.instances[node];
        let mut found = match restart {
            Restart::Durable | Restart::Imaged => before,
            Restart::Forgetful(data) => Instance { data, ..before },
            Restart::RolledBack => state.images[node],
            Restart::Replaced => Instance {
                data: Data::EMPTY,
                ..before
            },
        };
        if !restart.keeps_identity(self.rules) {
            found.identity = before.identity + 1;
        }
        if restart == Restart::Imaged {
            state.images[node] = before;
        }
        if restart == Restart::Replaced {
            self.replace(state, node);
        }
        state.instances[node] = found;
        state.restarts += 1;
        if node == state.log.primary && state.is_serving() {
            (state.primary, state.leader.barrier) = (Primary::Restarted, None);
        }
    }

    /// The new machine joins. The former one gets no further write, and gives no further answer.
    fn replace(&self, state: &mut State, node: Node) {
        state.on_former_machines = state.on_former_machines | state.instances[node].data.writes;
        state.images[node].data = Data::EMPTY;
        state.begin_revision();
        if let Some(survey) = &mut state.leader.survey {
            survey[node] = None;
        }
        if self.rules.have(Rule::FormerMachineIsAbsentCopy) {
            let join = |(log, node): &(Log, Node)| vec![self.cluster.replace(log, *node)];
            state.log = self.replacements.get((state.log, node), join)[0];
        }
    }

    /// The primary puts new orders into force, and then reads a barrier.
    fn order(&self, state: &mut State, acks: u8, detached: Option<Node>) {
        let log = state.log;
        let attached = log.replicas().filter(|node| Some(node) != detached);
        let is_new = detached.is_some() || acks > log.acks;
        if self.rules.have(Rule::BarrierAfterOrders) || !is_new {
            state.primary = Primary::Serving { acks, attached };
        }
        let is_settled = |node| log.in_sync.has(node) && state.has_named_data(node);
        let may_bound = self.has_absent_copies() && log.members() != self.nodes();
        let is_needed = is_new || may_bound || !log.replicas().iter().all(is_settled);
        state.leader.barrier = is_needed.then(|| Barrier {
            position: state.data_of_primary(),
            acks,
            detached,
            identities: state.instances.map(|instance| instance.identity),
        });
    }
}

impl Leader {
    fn open(&self) -> impl Iterator<Item = Entry> + use<> {
        let promote = |(promotion, data)| Entry::Promote(promotion, data);
        let change = self.change.map(Entry::SetMembers);
        change.into_iter().chain(self.promotion.map(promote))
    }
}

impl State {
    fn answer(&self, node: Node) -> Option<Instance> {
        self.leader.survey?[node]
    }

    fn has_answered(&self, node: Node) -> bool {
        self.answer(node).is_some()
    }

    /// A replica receives the next write. If it has one that the primary lacks, a full copy begins.
    fn replicate(&mut self, node: Node) {
        let primary = self.data_of_primary();
        let Instance { data, identity } = &mut self.instances[node];
        if data.writes.is_subset(primary.writes) {
            let count = usize::from(data.writes.len()) + 1;
            data.writes = primary.writes.iter().take(count).collect();
            data.history = primary.history;
        } else {
            (*data, *identity) = (Data::start_of(primary.history), *identity + 1);
        }
    }

    fn commit(&mut self, entry: Entry, has_absent_copies: bool) {
        self.begin_revision();
        self.stray.take_if(|stray| *stray == entry);
        let (promotion, origin) = match entry {
            Entry::SetMembers(proposal) => return self.log = proposal.next,
            Entry::Promote(promotion, origin) => (promotion, origin),
        };
        if promotion.receipt == Receipt::HasAllThatSurvived {
            self.concealed =
                (self.acknowledged & self.writes_of(self.log.members())) - origin.writes;
        }
        let is_survivor = matches!(
            promotion.receipt,
            Receipt::HasAllThatSurvived | Receipt::SurvivedBest
        );
        if is_survivor && has_absent_copies {
            let copies = self.writes_of(Set::first(3)) | self.on_former_machines;
            self.abandoned = (self.acknowledged & copies) - origin.writes;
        }
        if promotion.receipt != Receipt::HasAll {
            self.acknowledged = self.acknowledged & origin.writes;
        }
        (self.log, self.receipt) = (promotion.proposal.next, promotion.receipt);
        self.origins[usize::from(self.log.epoch)] = origin;
        // P1, which is the business of model 2: the old primary has stopped.
        (self.primary, self.leader, self.stray) = (Primary::Chosen, Leader::default(), None);
    }

    /// The writes that one of these nodes has. A rollback after its answer does not count.
    fn writes_of(&self, nodes: Set<Node>) -> Set<Write> {
        let has = |node| {
            self.answer(node)
                .unwrap_or(self.instances[node])
                .data
                .writes
        };
        nodes.iter().flat_map(|node| has(node).iter()).collect()
    }

    /// The assignment gets a new revision, so the leader takes its open proposals as decided.
    fn begin_revision(&mut self) {
        let outlives = |entry: &Entry| match entry {
            Entry::SetMembers(proposal) => proposal.outlives_revision,
            Entry::Promote(promotion, _) => promotion.proposal.outlives_revision,
        };
        self.stray = self
            .stray
            .into_iter()
            .chain(self.leader.open())
            .filter(outlives)
            .last();
        let survey = self.leader.survey;
        self.leader = Leader {
            survey,
            ..Leader::default()
        };
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match *self {
            Self::Write(write) => format!("a client writes {write:?}"),
            Self::Replicate(node) => format!("{node:?} replicates"),
            Self::Restart(node, Restart::Durable) => format!("{node:?} restarts, and has synced"),
            Self::Restart(node, Restart::Imaged) => format!("{node:?} is off, and is imaged"),
            Self::Restart(node, Restart::RolledBack) => format!("{node:?} boots from its image"),
            Self::Restart(node, Restart::Replaced) => format!("an empty machine replaces {node:?}"),
            Self::Restart(node, Restart::Forgetful(data)) => match data == Data::EMPTY {
                true => format!("{node:?} restarts empty"),
                false => format!("{node:?} restarts with {:?}", data.writes),
            },
            Self::Order { acks, detached } => {
                let detach = detached.map(|node| format!(" and to detach {node:?}"));
                let detach = detach.unwrap_or_default();
                format!("barrier: the primary is told to wait for {acks}{detach}")
            }
            Self::Change(change, proposal) => {
                let change = format!("{change:?}").to_lowercase();
                format!("{change}: the leader proposes {}", proposal.next)
            }
            Self::Fence => "fence: the leader begins a failover".to_owned(),
            Self::Survey(node) => format!("survey: {node:?} answers"),
            Self::Choose(Promotion { proposal, receipt }) => {
                let ground = match receipt {
                    Receipt::HasAll => "with proof",
                    Receipt::HasAllThatSurvived => "with all that survived",
                    Receipt::SurvivedBest => "as the best survivor",
                    Receipt::MayLackAny => "with a possible loss",
                };
                format!(
                    "choose: the leader proposes {:?}, {ground}",
                    proposal.next.primary
                )
            }
            Self::Promote(node) => format!("promote: {node:?} serves"),
            Self::GiveUp => "the leader gives the failover up, and replicas attach".to_owned(),
            Self::Commit(Entry::SetMembers(_)) => "SetMembers commits".to_owned(),
            Self::Commit(Entry::Promote(..)) => "Promote commits".to_owned(),
            Self::Void => "VoidProposals commits".to_owned(),
            Self::NewLeader => "another server becomes the leader".to_owned(),
        };
        f.write_str(&text)
    }
}
