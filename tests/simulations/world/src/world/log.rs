//! The replicated log: proposals are committed, lost, committed late, or committed without an
//! answer. The log can also stall while the leader keeps its quorum, because Raft's heartbeats need
//! no disk.

use super::{Event, Place, World};
use std::collections::BTreeMap;
use tenure_core::failover::controller::ControllerInput;
use tenure_core::records::Policy;
use tenure_core::state::{Command, Envelope, Outcome, invariants};
use tenure_core::values::{Millis, Moment, Note};

/// Outside a stall, the leader hears after this time that a proposal's outcome is unknown.
const PROPOSAL_TIMEOUT: Millis = Millis(1_000);

/// The undecided proposals.
#[derive(Clone, Default)]
pub struct Log {
    open: BTreeMap<u64, Proposed>,
    next: u64,
    committed: u64,
    /// The latest stall, and when it ends. No proposal of the leader is committed before that.
    stalled: Option<(Stall, Moment)>,
    /// A stall that begins with the next proposal of some kind.
    stall_ahead: Option<StallAhead>,
}

/// A time for which the servers' disks hang.
#[derive(Debug, Clone, Copy)]
pub struct Stall {
    pub span: Millis,
    /// After this time the leader hears that a proposal's outcome is unknown. None means never.
    pub proposal_timeout: Option<Millis>,
}

impl Stall {
    /// The leader must be safe whenever its driver stops waiting, and also if it never does.
    pub fn of_each_kind(span: Millis) -> [Self; 3] {
        [Some(PROPOSAL_TIMEOUT), Some(Millis(10_000)), None].map(|proposal_timeout| Self {
            span,
            proposal_timeout,
        })
    }
}

#[derive(Clone, Copy)]
struct StallAhead {
    begins_with: fn(&Command) -> bool,
    stall: Stall,
}

#[derive(Clone)]
struct Proposed {
    server: u64,
    term: u64,
    proposal: u64,
    command: Command,
    /// Whether the proposer has received the answer "outcome unknown".
    is_answered: bool,
    /// When the proposer gets that answer, if the proposal is still undecided. None means never.
    unknown_at: Option<Moment>,
}

impl World {
    /// Lets the servers' disks hang from now on.
    pub fn stall_log(&mut self, stall: Stall) {
        self.log.stalled = Some((stall, self.now.after(stall.span)));
        self.note(&format!("the log stalls: {stall:?}"));
    }

    /// Lets the servers' disks hang just before they store the next command of this kind.
    pub fn stall_log_at(&mut self, begins_with: fn(&Command) -> bool, stall: Stall) {
        self.log.stall_ahead = Some(StallAhead { begins_with, stall });
    }

    /// Ends the present stall, and calls off one that has not begun.
    pub fn release_log(&mut self) {
        (self.log.stalled, self.log.stall_ahead) = (None, None);
    }

    fn stall(&self) -> Option<Stall> {
        let (stall, until) = self.log.stalled?;
        (self.now < until).then_some(stall)
    }

    pub fn is_log_stalled(&self) -> bool {
        self.stall().is_some()
    }

    pub(super) fn propose(&mut self, server: u64, proposal: u64, command: Command) {
        let Some(term) = self.server(server).leads else {
            return;
        };
        let ahead = &mut self.log.stall_ahead;
        if let Some(ahead) = ahead.take_if(|ahead| (ahead.begins_with)(&command)) {
            self.stall_log(ahead.stall);
        }
        let timeout = self
            .stall()
            .map_or(Some(PROPOSAL_TIMEOUT), |stall| stall.proposal_timeout);
        let number = self.log.next;
        self.log.next += 1;
        let proposed = Proposed {
            server,
            term,
            proposal,
            command,
            is_answered: false,
            unknown_at: timeout.map(|timeout| self.now.after(timeout)),
        };
        self.log.open.insert(number, proposed);
        let decided = self.lasts(2_000, self.net.weather.slow_log);
        self.at(decided, Event::Decide(number));
    }

    /// Commits a proposal whose proposer still leads and reaches a majority of working disks.
    /// Otherwise the proposal waits.
    pub(super) fn decide(&mut self, number: u64) {
        let Some(open) = self.log.open.get(&number) else {
            return;
        };
        let (server, term) = (open.server, open.term);
        let leads = term == self.term && self.server(server).leads == Some(term);
        if leads && self.has_quorum(server) && !self.is_log_stalled() {
            let open = self.log.open.remove(&number).expect("the proposal is open");
            return self.decided(open);
        }
        let open = self
            .log
            .open
            .get_mut(&number)
            .expect("the proposal is open");
        if open.unknown_at.is_some_and(|at| self.now >= at) && !open.is_answered {
            open.is_answered = true;
            let proposal = open.proposal;
            self.count("outcome unknown");
            self.tell_outcome(server, term, proposal, None);
        }
        self.later(Millis(50), Event::Decide(number));
    }

    fn decided(&mut self, open: Proposed) {
        let outcome = self.commit(open.command);
        let untold = self.chance(self.net.weather.untold);
        let outcome = (!untold).then_some(outcome);
        if !open.is_answered {
            self.tell_outcome(open.server, open.term, open.proposal, outcome);
        }
    }

    fn tell_outcome(&mut self, server: u64, term: u64, proposal: u64, outcome: Option<Outcome>) {
        let event = Event::Outcome {
            server,
            term,
            proposal,
            outcome,
        };
        let arrives = self.lasts(400, self.net.weather.slow_log);
        self.at(arrives, event);
    }

    pub(super) fn outcome(
        &mut self,
        server: u64,
        term: u64,
        proposal: u64,
        outcome: Option<Outcome>,
    ) {
        if self.server(server).settled && self.server(server).leads == Some(term) {
            self.tell_server(server, ControllerInput::Outcome { proposal, outcome });
        }
    }

    /// After an election, commits some open proposals of the previous leader. The rest are lost, as
    /// are all proposals of older leaders.
    pub(super) fn decide_leftovers(&mut self) {
        let open = std::mem::take(&mut self.log.open);
        for (_, open) in open {
            let of_the_last = open.term + 1 == self.term;
            if of_the_last && self.dice.percent(50) {
                self.count("committed by a later leader");
                let _ = self.commit(open.command);
            } else {
                self.count("proposal lost");
            }
        }
    }

    pub(super) fn forget_proposals(&mut self) {
        self.log.open.clear();
    }

    /// A deposed leader gets no answers to its open proposals.
    pub(super) fn answer_nobody(&mut self, server: u64) {
        for open in self.log.open.values_mut() {
            open.is_answered |= open.server == server;
        }
    }

    /// How many entries were committed.
    pub fn committed(&self) -> u64 {
        self.log.committed
    }

    pub fn has_quorum(&self, leader: u64) -> bool {
        let reaches = |other: &u64| {
            *other == leader
                || (self.is_awake(*other)
                    && self.net.talk(Place::Server(leader), Place::Server(*other)))
        };
        self.is_awake(leader) && (1..=3).filter(reaches).count() >= 2
    }

    /// Applies the next entry, checks the invariants, and notifies the leader.
    pub fn commit(&mut self, command: Command) -> Outcome {
        let before = self.state.clone();
        let envelope = Envelope {
            by: None,
            request: None,
            actor: Note::default(),
            stamp: self.wall(),
            command,
        };
        let applied = self.state.apply(before.applied().next(), &envelope);
        let broken = invariants::check_step(&before, &self.state, &applied);
        assert_eq!(broken, [], "{envelope:?}");
        self.log.committed += 1;
        if let Outcome::Rejected(_) = &applied.outcome {
            self.count("rejected");
        } else if let Command::Promote {
            service,
            to,
            account,
            ..
        } = &envelope.command
        {
            self.check_promotion_rate(self.index(service), to.node.0);
            let replaced = before.assignment(service).expect("it was replaced");
            self.check_still_fenced(self.index(service), replaced, account.fence);
        }
        self.note_entry(&envelope.command, &applied.outcome);
        self.tell_entry(&envelope.command, &applied.outcome);
        self.tell_watchers(&applied.events);
        if let Some(leader) = self.leader().filter(|leader| self.server(*leader).settled) {
            self.tell_server(leader, ControllerInput::Applied);
        }
        applied.outcome
    }

    fn note_entry(&mut self, command: &Command, outcome: &Outcome) {
        if !self.noting {
            return;
        }
        let outcome = match outcome {
            Outcome::Done(_) | Outcome::Answered { .. } => String::new(),
            Outcome::Rejected(reject) => format!("REJECTED {reject} "),
        };
        let what = format!("{outcome}{command:?}");
        self.note(&what.chars().take(400).collect::<String>());
    }

    /// Whether the mode of the service asks for acknowledgements.
    pub(super) fn is_strict_of(&self, service: &tenure_core::values::ServiceName) -> bool {
        let of = self.state.services().get(service);
        of.is_some_and(
            |service| matches!(service.policy, Policy::Primary(policy) if policy.mode.acks() > 0),
        )
    }
}
