//! Elections. A leader asks for acknowledgements, and a server that hears no leader stands for
//! election. Leases depend on two rules: a server does not vote within the Raft lease after the
//! leader's last message, nor within the Raft lease after its own start.

use super::{Event, Place, World, clocks::drifted};
use std::collections::BTreeSet;
use tenure_core::failover::controller::ControllerInput;
use tenure_core::values::{Millis, Moment, ServerId};

/// No other leader is elected for this long after a leader's message.
pub const RAFT_LEASE: Millis = Millis(140);

/// What a server knows as a voter.
#[derive(Debug, Clone, Copy, Default)]
pub struct Voter {
    pub term: u64,
    /// The leader, as far as this voter knows.
    pub leader: Option<u64>,
    heard_at: Moment,
    started_at: Moment,
    /// When it last sent a message as leader.
    led_at: Moment,
    /// When its own voters last had to do with an earlier leader.
    leaderless_since: Moment,
}

impl Voter {
    pub fn restarted(self, now: Moment) -> Self {
        Self {
            leader: None,
            heard_at: Moment(0),
            started_at: now,
            ..self
        }
    }
}

/// How often servers check their election timeout.
const LOOK: Millis = Millis(25);
/// The range of the election timeout. It starts at the Raft lease.
const TIME_LIMIT: (u64, u64) = (140, 280);

impl World {
    /// Every server that believes it leads asks for acknowledgements. A quorum dates from the
    /// request, not from the answers.
    pub(super) fn append(&mut self) {
        for id in 1..=3 {
            if let Some(term) = self.server(id).leads
                && self.is_awake(id)
            {
                self.append_by(id, term);
            }
        }
        self.later(super::APPEND, Event::Append);
    }

    fn append_by(&mut self, id: u64, term: u64) {
        let now = self.now;
        self.server_mut(id).voter.led_at = now;
        let mut answers = 1;
        for other in (1..=3).filter(|other| *other != id) {
            let talk = self.net.talk(Place::Server(id), Place::Server(other));
            if !talk || !self.is_awake(other) {
                continue;
            }
            let voter = &mut self.server_mut(other).voter;
            if voter.term > term {
                return self.step_down(id);
            }
            (voter.term, voter.leader, voter.heard_at) = (term, Some(id), now);
            answers += 1;
            if self.server(other).leads.is_some() {
                self.step_down(other);
            }
            self.hop_in_order(
                other,
                id,
                Event::Ear {
                    from: other,
                    to: id,
                },
            );
        }
        if answers >= 2 {
            self.quorum_at = now;
            let arrives = self.lasts(1_000, self.net.weather.slow_log);
            let sent = self.server_clock(id);
            let server = id;
            self.at(arrives, Event::Quorum { server, term, sent });
        }
    }

    pub(super) fn quorum(&mut self, server: u64, term: u64, sent: Moment) {
        let machine = self.server(server);
        if machine.settled && machine.leads == Some(term) {
            self.tell_server(server, ControllerInput::Quorum(sent));
            self.tell_server(server, ControllerInput::RelayAlive(ServerId(server)));
        }
    }

    /// A server learns of a later term.
    pub(super) fn step_down(&mut self, server: u64) {
        let machine = self.server_mut(server);
        let was_settled = machine.settled;
        (machine.leads, machine.settled, machine.stale) = (None, false, None);
        if was_settled {
            self.tell_server(server, ControllerInput::Follow);
        }
        self.answer_nobody(server);
    }

    pub(super) fn elect(&mut self) {
        let first = 1 + self.dice.below(3);
        for candidate in [first, 1 + first % 3, 1 + (first + 1) % 3] {
            let time_limit = TIME_LIMIT.0 + self.dice.below(TIME_LIMIT.1 - TIME_LIMIT.0);
            if self.stands(candidate, Millis(time_limit)) {
                self.elected(candidate);
                break;
            }
        }
        self.later(LOOK, Event::Elect);
    }

    fn stands(&self, candidate: u64, time_limit: Millis) -> bool {
        let leads = self.server(candidate).leads == Some(self.term);
        let heard_at = self.server(candidate).voter.heard_at;
        if leads || !self.is_awake(candidate) || self.now.since(heard_at) < time_limit {
            return false;
        }
        let votes = |voter: &u64| {
            let talk = self
                .net
                .talk(Place::Server(candidate), Place::Server(*voter));
            self.is_awake(*voter) && (talk || *voter == candidate) && self.may_vote(*voter)
        };
        (1..=3).filter(votes).count() >= 2
    }

    /// Whether the Raft lease has expired by the voter's own clock, which may be fast.
    fn may_vote(&self, voter: u64) -> bool {
        let machine = self.server(voter);
        let since = |at: Moment| drifted(Moment(self.now.0 - at.0), machine.drift);
        let lease = Moment(RAFT_LEASE.0 * 1_000);
        let leads_now = machine.leads == Some(self.term);
        !leads_now
            && since(machine.voter.heard_at) >= lease
            && since(machine.voter.started_at) >= lease
    }

    /// Makes `server` the leader. The old leader may not notice, and then keeps a stale state.
    pub fn elected(&mut self, server: u64) {
        self.freeze_deposed(server);
        self.term += 1;
        self.checks.elections += 1;
        let term = self.term;
        let voters: Vec<u64> = (1..=3)
            .filter(|other| self.net.talk(Place::Server(server), Place::Server(*other)))
            .collect();
        let awake = voters.iter().filter(|voter| self.is_awake(**voter));
        let contacts = awake.map(|id| self.server(*id).voter);
        let latest = contacts
            .map(|voter| voter.heard_at.max(voter.started_at).max(voter.led_at))
            .max();
        self.server_mut(server).voter.leaderless_since =
            latest.filter(|latest| latest.0 > 0).unwrap_or(self.now);
        for voter in voters {
            if self.is_awake(voter) {
                let ballot = &mut self.server_mut(voter).voter;
                (ballot.term, ballot.leader) = (term, (voter == server).then_some(server));
            }
        }
        if self.server(server).leads.is_some() {
            self.step_down(server);
        }
        let machine = self.server_mut(server);
        (machine.leads, machine.settled) = (Some(term), false);
        self.decide_leftovers();
        self.note(&format!("s{server} is elected in term {term}"));
        self.tell(&format!("s{server}"), &format!("is elected in term {term}"));
        let wait = Millis(1 + self.dice.below(30));
        self.later(wait, Event::Settled { server, term });
    }

    fn freeze_deposed(&mut self, elected: u64) {
        let state = self.state.clone();
        for (id, machine) in &mut self.servers {
            if *id != elected && machine.leads.is_some() && machine.stale.is_none() {
                machine.stale = Some(state.clone());
            }
        }
    }

    pub(super) fn settled(&mut self, server: u64, term: u64) {
        if self.server(server).leads != Some(term) || self.server(server).settled {
            return;
        }
        if !self.is_awake(server) {
            return self.later(Millis(5), Event::Settled { server, term });
        }
        self.server_mut(server).settled = true;
        self.tell_server(server, ControllerInput::Lead { term });
        let lasted = self.now.0 - self.server(server).voter.leaderless_since.0;
        let since = Moment(self.server_clock(server).0.saturating_sub(lasted));
        self.tell_server(server, ControllerInput::LeaderlessSince(since));
        let voters: BTreeSet<ServerId> = (1..=3).map(ServerId).collect();
        self.tell_server(server, ControllerInput::Voters(voters));
    }
}
