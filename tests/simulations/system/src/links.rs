//! The state of each network link, combined from all faults that affect it.

use std::collections::BTreeMap;
use std::time::Duration;

use turmoil::Sim;

/// The state of a link, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The link works.
    #[default]
    Whole,
    /// Messages are late.
    Slow(Duration),
    /// Messages arrive after the fault ends, like retransmitted packets.
    Held,
    /// Messages from the first host to the second are lost, and connections break.
    LostForth,
    /// Messages from the second host to the first are lost, and connections break.
    LostBack,
    /// All messages are lost, and connections break.
    Lost,
}

/// All links between hosts.
pub struct Links {
    hosts: Vec<String>,
    usual: Duration,
    now: BTreeMap<(usize, usize), State>,
}

impl Links {
    /// Working links, with a latency of at most `usual`.
    pub fn new(hosts: Vec<String>, usual: Duration) -> Self {
        Self {
            hosts,
            usual,
            now: BTreeMap::new(),
        }
    }

    /// The name of a host.
    pub fn name(&self, host: usize) -> &str {
        &self.hosts[host]
    }

    /// The host with this name.
    pub fn index(&self, name: &str) -> usize {
        let found = self.hosts.iter().position(|host| host == name);
        found.expect("a host of this run")
    }

    /// Whether no fault affects the link between two hosts.
    pub fn is_whole(&self, one: usize, other: usize) -> bool {
        !self.now.contains_key(&(one.min(other), one.max(other)))
    }

    /// How many hosts there are.
    pub fn len(&self) -> usize {
        self.hosts.len()
    }

    /// Sets the links from the active faults. Each fault is two hosts and a state.
    pub fn set(&mut self, sim: &Sim<'_>, faults: &[(usize, usize, State)]) {
        let mut wanted: BTreeMap<(usize, usize), State> = BTreeMap::new();
        for &(one, other, state) in faults {
            let (pair, state) = if one < other {
                ((one, other), state)
            } else {
                ((other, one), turned(state))
            };
            let worst = wanted.entry(pair).or_default();
            *worst = (*worst).max(state);
        }
        let pairs: Vec<(usize, usize)> = wanted.keys().chain(self.now.keys()).copied().collect();
        for pair in pairs {
            let before = self.now.get(&pair).copied().unwrap_or_default();
            let after = wanted.get(&pair).copied().unwrap_or_default();
            if before != after {
                self.change(sim, pair, after);
            }
            self.now.insert(pair, after);
        }
        self.now.retain(|_, state| *state != State::Whole);
    }

    fn change(&self, sim: &Sim<'_>, (one, other): (usize, usize), state: State) {
        let (one, other) = (self.hosts[one].as_str(), self.hosts[other].as_str());
        sim.release(one, other);
        sim.set_link_max_message_latency(one, other, self.usual);
        match state {
            State::Whole => {}
            State::Slow(most) => sim.set_link_max_message_latency(one, other, most),
            State::Held => sim.hold(one, other),
            State::LostForth => sim.partition_oneway(one, other),
            State::LostBack => sim.partition_oneway(other, one),
            State::Lost => sim.partition(one, other),
        }
    }
}

/// The same state with the two hosts swapped.
fn turned(state: State) -> State {
    match state {
        State::LostForth => State::LostBack,
        State::LostBack => State::LostForth,
        State::Whole | State::Slow(_) | State::Held | State::Lost => state,
    }
}
