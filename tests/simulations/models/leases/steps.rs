//! The steps of model 2: when each is possible, and what it does.

use super::{Failover, Fence, Grant, LEASE, Leader, Leases, Round, Standby, State, moment};
use crate::log::{Log, Proposal, candidate, id, ids, member, seconds};
use crate::rules::Rule;
use crate::set::{Node, Set};
use std::{fmt, sync::Arc};
use tenure_core::failover::lease;
use tenure_core::failover::protocol::{OutstandingLeases, choose};
use tenure_core::records::{FenceProof, Membership};
use tenure_core::values::{Moment, Position};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Tick,
    SlowTick,
    // Leases and pledges.
    Grant,
    HearGrant,
    AskForPledges,
    Pledge(Node),
    // Changing the members and the primary.
    Change(Change, Proposal),
    Fence(Fence),
    Survey(Node),
    Choose(Proposal),
    Promote(Node),
    GiveUp,
    // The log.
    Commit,
    Void,
    // Events.
    NewLeader,
    Reboot(Node),
    Replace(Node),
    ShortenLease(Log),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Admit(Node),
    Confirm(Node),
    Remove(Node),
}

impl Leases {
    pub(super) fn possible_steps(&self, state: &State, steps: &mut Vec<Step>) {
        self.steps_of_agents(state, steps);
        let successor = state.log.primary;
        if successor != Node::A {
            let is_contested = state
                .leader
                .leases
                .others(member(successor), state.late_now());
            if !state.successor_serves && !is_contested && !state.is_pledged(successor) {
                steps.push(Step::Promote(successor));
            }
            return;
        }
        match (state.leader.failover, state.leader.proposal) {
            // The former machine of `A` has no session, so it gets no grant and confirms nothing.
            (None, None) if state.replaced.has(Node::A) => {
                let is_believed = self.rules.lack(Rule::ReplacementIsNoFence);
                steps.extend(is_believed.then_some(Step::Fence(Fence::Joined)));
                steps.extend(
                    state
                        .is_lease_over()
                        .then_some(Step::Fence(Fence::LeaseOver)),
                );
            }
            (None, proposal) => {
                steps.push(Step::Grant);
                if proposal.is_none() {
                    self.changes_of_members(state, steps);
                    steps.push(Step::Fence(Fence::Confirmed));
                    steps.extend(
                        state
                            .is_lease_over()
                            .then_some(Step::Fence(Fence::LeaseOver)),
                    );
                }
            }
            (Some(failover), None) => self.change_of_primary(state, failover, steps),
            (Some(_), Some(_)) => {}
        }
        if state.leader.proposal.is_some() {
            steps.extend([Step::Commit, Step::Void]);
        }
        if state.events < self.bounds.events {
            steps.push(Step::NewLeader);
            steps.extend(self.standbys().iter().map(Step::Reboot));
            let original = Set::first(self.bounds.nodes) - state.replaced;
            let replaceable = original.filter(|_| self.bounds.has_replacements);
            steps.extend(replaceable.iter().map(Step::Replace));
            if state.lease == LEASE && state.leader.proposal.is_none() {
                let shorten = |log: &Log| vec![self.cluster.set_lease(log, 1)];
                steps.push(Step::ShortenLease(
                    self.shortened.get(state.log, shorten)[0],
                ));
            }
        }
    }

    /// The agent of `A` may be late in fencing its store, so it takes answers at any time.
    fn steps_of_agents(&self, state: &State, steps: &mut Vec<Step>) {
        let primary = &state.primary;
        if state.now < self.bounds.ticks {
            steps.push(Step::Tick);
            steps.extend((primary.punctual_for == 0).then_some(Step::SlowTick));
        }
        steps.extend(state.grant.map(|_| Step::HearGrant));
        let has_asked = state.round.is_some_and(|round| round.sent == primary.clock);
        let would_gain = moment(primary.clock + primary.lease) > primary.leased_until;
        // The product waits for late pledges only under further conditions, and not for ever.
        let may_be_late = !primary.is_idle && !primary.pledgers.is_empty();
        if (state.first_may_write() || may_be_late) && would_gain && !has_asked {
            steps.push(Step::AskForPledges);
        }
        let asked = state.round.map_or(Set::EMPTY, |round| round.unanswered);
        steps.extend(
            asked
                .filter(|node| self.may_pledge(state, node))
                .iter()
                .map(Step::Pledge),
        );
    }

    /// A standby that has heard of the successor refuses too, but it need not have heard.
    fn may_pledge(&self, state: &State, node: Node) -> bool {
        let serves = state.successor_serves && node == state.log.primary;
        state.asks_former_machine(node) || (!serves && !state.standbys[node].refuses)
    }

    fn changes_of_members(&self, state: &State, steps: &mut Vec<Step>) {
        if state.changes == self.bounds.changes {
            return;
        }
        // The barrier shows that the primary has the present orders, and will hear no older ones.
        let replicas = state.log.replicas();
        let has_barrier = state.primary.pledgers == replicas
            && state.primary.replaced == state.replaced
            && state.grant.is_none_or(|grant| grant.replicas == replicas);
        let is_covered = !state.primary.pledges.are_uncovered();
        let may_confirm = has_barrier && (is_covered || self.rules.lack(Rule::ConfirmOnceCovered));
        let changes = self.changes.get(state.log, |log| self.changes_of(log));
        let possible = changes.iter().filter(|(change, _)| match change {
            Change::Admit(_) | Change::Remove(_) => true,
            Change::Confirm(_) => may_confirm,
        });
        steps.extend(possible.map(|(change, proposal)| Step::Change(*change, *proposal)));
    }

    fn changes_of(&self, log: &Log) -> Vec<(Change, Proposal)> {
        let propose = |change, in_sync, syncing| {
            let members = Membership {
                in_sync: ids(in_sync),
                syncing: ids(syncing),
                ..Membership::default()
            };
            let proposal = self
                .cluster
                .set_members(&self.cluster.assignment(log), &members);
            (change, proposal.expect("these are valid members"))
        };
        let (in_sync, syncing, mut changes) = (log.in_sync, log.syncing, Vec::new());
        for node in self.standbys().iter() {
            let one = Set::of(node);
            changes.push(match log.members().has(node) {
                true => propose(Change::Remove(node), in_sync - one, syncing - one),
                false => propose(Change::Admit(node), in_sync, syncing | one),
            });
            if syncing.has(node) {
                changes.push(propose(Change::Confirm(node), in_sync | one, syncing - one));
            }
        }
        changes
    }

    fn change_of_primary(&self, state: &State, failover: Failover, steps: &mut Vec<Step>) {
        steps.push(Step::GiveUp);
        steps.extend(
            (self.standbys() - failover.unpledged)
                .iter()
                .map(Step::Survey),
        );
        let witnesses = match self.rules.have(Rule::WitnessInSync) {
            true => failover.unpledged & state.log.in_sync,
            false => failover.unpledged,
        };
        if failover.fence != Fence::LeaseOver || !witnesses.is_empty() {
            let decide = |(log, failover): &(Log, Failover)| self.promotions_of(log, *failover);
            let promotions = self.promotions.get((state.log, failover), decide);
            steps.extend(promotions.iter().copied().map(Step::Choose));
        }
    }

    fn promotions_of(&self, log: &Log, failover: Failover) -> Vec<Proposal> {
        let assignment = self.cluster.assignment(log);
        let fence = match failover.fence {
            Fence::Confirmed => FenceProof::Confirmed,
            Fence::Joined => FenceProof::Exited,
            Fence::LeaseOver => FenceProof::LeaseOver {
                silent: seconds(LEASE),
            },
        };
        let propose = |node| {
            let candidates = vec![candidate(node, Position::Unknown, None)];
            let input = self.cluster.input(&assignment, candidates);
            let decision = choose(&input).ok()?;
            let members = Membership {
                in_sync: decision.equals.clone(),
                ..Membership::default()
            };
            self.cluster.promote(&input, fence, &decision, &members)
        };
        failover.unpledged.iter().filter_map(propose).collect()
    }

    pub(super) fn take(&self, state: &mut State, step: Step) {
        match step {
            Step::Tick => state.tick(1),
            Step::SlowTick => state.tick(0),
            Step::Grant => self.grant(state),
            Step::HearGrant => self.hear_grant(state),
            Step::AskForPledges => self.ask_for_pledges(state),
            Step::Pledge(node) => self.pledge(state, node),
            Step::Change(_, proposal) => {
                state.leader.proposal = Some(proposal);
                state.changes += 1;
            }
            Step::Fence(fence) => self.fence(state, fence),
            Step::Survey(node) => {
                state.standbys[node].refuses = true;
                let unpledged = Set::of(node).filter(|node| !state.is_pledged(node));
                let failover = state.leader.failover.as_mut().expect("a survey runs");
                failover.unpledged = failover.unpledged | unpledged;
            }
            Step::Choose(proposal) => state.leader.proposal = Some(proposal),
            Step::Promote(_) => state.successor_serves = true,
            Step::GiveUp => state.give_up(),
            Step::Commit => state.log = state.leader.proposal.take().expect("one is open").next,
            Step::Void => {
                state
                    .leader
                    .proposal
                    .take_if(|proposal| !proposal.outlives_revision);
            }
            Step::NewLeader => self.change_leader(state),
            Step::Reboot(node) => self.reboot(state, node),
            Step::Replace(node) => self.replace(state, node),
            Step::ShortenLease(log) => {
                (state.log, state.lease) = (log, 1);
                state.events += 1;
            }
        }
    }

    /// The heartbeat arrives at once, because a slow one would only make the leader wait longer.
    fn grant(&self, state: &mut State) {
        let until = self.granter_until(state.now, state.lease);
        Arc::make_mut(&mut state.leader.leases).granted(member(Node::A), until);
        state.grant = Some(Grant {
            sent: state.primary.clock,
            lease: state.lease,
            replicas: state.log.replicas(),
            replaced: state.replaced,
            rebooted: Set::EMPTY,
        });
    }

    fn hear_grant(&self, state: &mut State) {
        let (grant, primary) = (state.grant.take(), &mut state.primary);
        let grant = grant.expect("a grant is on its way");
        let since = match self.rules.have(Rule::CountFromHeartbeat) {
            true => grant.sent,
            false => primary.clock,
        };
        let until = lease::leaseholder_until(moment(since), seconds(grant.lease));
        let pledges = Arc::make_mut(&mut primary.pledges);
        pledges.on_members(grant.replicas.iter().map(id));
        if grant.replaced != primary.replaced && self.rules.have(Rule::NewMachineIsNewMember) {
            pledges.on_new_member();
        }
        pledges.on_lease(until);
        (primary.replaced, primary.rebooted) = (grant.replaced, grant.rebooted);
        primary.is_idle = false;
        primary.leased_until = primary.leased_until.max(until);
        (primary.lease, primary.pledgers) = (grant.lease, grant.replicas);
    }

    fn ask_for_pledges(&self, state: &mut State) {
        let primary = &mut state.primary;
        let (sent, lasting, mut asked) = (primary.clock, primary.lease, primary.pledgers);
        if self.rules.lack(Rule::AskEveryMember) {
            asked = asked.iter().take(1).collect();
        }
        let pledges = Arc::make_mut(&mut primary.pledges);
        pledges.ask(sent.into(), moment(sent), seconds(lasting), ids(asked));
        state.round = Some(Round {
            sent,
            lasting,
            unanswered: asked,
            replaced: primary.replaced,
        });
    }

    /// The answer arrives at once, because a slow one would only give the primary less time.
    /// The product's `Agent` makes the same check before it passes an answer on.
    fn pledge(&self, state: &mut State, node: Node) {
        let is_bound = !state.asks_former_machine(node);
        let round = state.round.as_mut().expect("a request is on its way");
        round.unanswered = round.unanswered - Set::of(node);
        if is_bound {
            let until = &mut state.standbys[node].pledged_until;
            *until = self.granter_until(state.now, round.lasting).max(*until);
        }
        let request = round.sent.into();
        let is_known = !is_bound || !state.primary.rebooted.has(node);
        let counts = state.first_may_write() || is_known || self.rules.lack(Rule::LatePledgeIsVoid);
        Arc::make_mut(&mut state.primary.pledges).answered(request, id(node), counts);
    }

    fn fence(&self, state: &mut State, fence: Fence) {
        if fence == Fence::Confirmed {
            (state.primary.leased_until, state.round) = (Moment(0), None);
            state.primary.is_idle = true;
            Arc::make_mut(&mut state.primary.pledges).end();
            Arc::make_mut(&mut state.leader.leases).release(member(Node::A), Moment(0));
            state
                .grant
                .take_if(|_| self.rules.have(Rule::VoidEarlierGrants));
        }
        if fence == Fence::Joined {
            Arc::make_mut(&mut state.leader.leases).release(member(Node::A), Moment(0));
        }
        state.leader.failover = Some(Failover {
            fence,
            unpledged: Set::EMPTY,
        });
    }

    fn change_leader(&self, state: &mut State) {
        let longest = match self.rules.have(Rule::AwaitLeaseLimit) {
            true => state.log.lease_limit,
            false => state.lease,
        };
        let until = self.granter_until(state.now, longest);
        let holder = self.rules.have(Rule::InheritLease).then(|| member(Node::A));
        state.give_up();
        state.leader = Leader {
            leases: Arc::new(OutstandingLeases::inherit(holder, true, until)),
            failover: None,
            proposal: None,
        };
        state.events += 1;
    }

    fn reboot(&self, state: &mut State, node: Node) {
        let pledged_until = match self.rules.have(Rule::AssumePledgeAtBoot) {
            true => self.granter_until(state.now, state.log.lease_limit),
            false => Moment(0),
        };
        state.standbys[node] = Standby {
            pledged_until,
            refuses: false,
        };
        let booted = Set::of(node);
        state.primary.rebooted = state.primary.rebooted | booted;
        if let Some(grant) = &mut state.grant {
            grant.rebooted = grant.rebooted | booted;
        }
        state.events += 1;
    }

    /// The new machine knows of no pledge. Its join gives the assignment a new revision.
    fn replace(&self, state: &mut State, node: Node) {
        state.replaced = state.replaced | Set::of(node);
        state.standbys[node] = Standby::default();
        state.leader.proposal = None;
        state.give_up();
        if self.rules.have(Rule::NewMachineIsNotInSync) {
            let join = |(log, node): &(Log, Node)| vec![self.cluster.replace(log, *node)];
            state.log = self.replacements.get((state.log, node), join)[0];
        }
        state.events += 1;
    }
}

impl State {
    /// Whether the latest round has asked a machine that is no longer this node's.
    fn asks_former_machine(&self, node: Node) -> bool {
        let unknown = self.round.map(|round| self.replaced - round.replaced);
        unknown.is_some_and(|unknown| unknown.has(node))
    }

    /// A second passes, and this many on the clock of `A`. Forgetting what has ended merges states.
    fn tick(&mut self, by: u8) {
        let primary = &mut self.primary;
        (self.now, primary.clock) = (self.now + 1, primary.clock + by);
        primary.punctual_for = match by {
            0 => LEASE,
            _ => primary.punctual_for.saturating_sub(1),
        };
        if primary.leased_until <= moment(primary.clock) {
            primary.leased_until = Moment(0);
        }
        let now = self.late_now();
        Arc::make_mut(&mut self.leader.leases).forget_past(now);
        for standby in self
            .standbys
            .iter_mut()
            .filter(|one| one.pledged_until <= now)
        {
            standby.pledged_until = Moment(0);
        }
    }

    /// The leader keeps the primary after all, so the standbys may pledge again.
    fn give_up(&mut self) {
        self.leader.failover = None;
        for standby in &mut self.standbys {
            standby.refuses = false;
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Tick => write!(f, "a second passes"),
            Self::SlowTick => write!(f, "a second passes, but not on the clock of A"),
            Self::Grant => write!(f, "the leader answers a heartbeat of A with a grant"),
            Self::HearGrant => write!(f, "the grant arrives"),
            Self::AskForPledges => write!(f, "A asks the members that it knows for pledges"),
            Self::Pledge(node) => write!(f, "{node:?} pledges"),
            Self::Change(Change::Admit(node), _) => write!(f, "admit: {node:?} is proposed"),
            Self::Change(Change::Confirm(node), _) => write!(f, "confirm: {node:?} is proposed"),
            Self::Change(Change::Remove(node), _) => write!(f, "remove: {node:?} is proposed"),
            Self::Fence(Fence::Confirmed) => write!(f, "fence: A stops, and says so"),
            Self::Fence(Fence::LeaseOver) => write!(f, "fence: the leader finds the lease over"),
            Self::Fence(Fence::Joined) => write!(f, "fence: the leader takes the join for an exit"),
            Self::Survey(node) => write!(f, "survey: {node:?} answers"),
            Self::Choose(to) => write!(f, "choose: the leader proposes {:?}", to.next.primary),
            Self::Promote(node) => write!(f, "promote: {node:?} gets a lease, and serves"),
            Self::GiveUp => write!(f, "the leader gives the failover up"),
            Self::Commit => write!(f, "the proposal commits"),
            Self::Void => write!(f, "VoidProposals commits"),
            Self::NewLeader => write!(f, "another server becomes the leader"),
            Self::Reboot(node) => write!(f, "{node:?} reboots"),
            Self::Replace(node) => write!(f, "another machine joins as {node:?}"),
            Self::ShortenLease(_) => write!(f, "an operator shortens the lease to 1 s"),
        }
    }
}
