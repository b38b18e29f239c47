//! The naive oracle of promise 12. It knows only what a user can see: which machines, processes and
//! links are up, which writes were acknowledged, and which stores have them.
//!
//! The oracle in `availability.rs` also knows what agents and leaders can know, and excuses an
//! outage if that is too little. Each further excuse makes it more like the product that it judges.
//! So the naive oracle fails no run, but counts the outages, and how many of them are excused.

use super::{Place, World, availability::Excuse};
use crate::store::Process;
use std::{collections::BTreeMap, fmt};
use tenure_core::records::Mode;
use tenure_core::values::Millis;

/// Clients write every few milliseconds, so this long without an acknowledgement is an outage.
const SILENCE: Millis = Millis(100);

/// The outages that the naive oracle has seen, and for which it sees no lasting reason.
#[derive(Debug, Clone, Default)]
pub struct Outages {
    /// Those that ended without an operator.
    ended: u64,
    /// Those that the other oracle has excused.
    excused: BTreeMap<Excuse, u64>,
    /// Those that lasted, and that the other oracle did not take for an outage.
    overlooked: u64,
}

/// How many of some outages the oracle with excuses has let pass.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    pub excused: u64,
    pub outages: u64,
}

impl Share {
    pub fn is_above(self, other: Self) -> bool {
        self.excused * other.outages > other.excused * self.outages
    }
}

impl Outages {
    pub fn add(&mut self, other: &Self) {
        self.ended += other.ended;
        self.overlooked += other.overlooked;
        for (excuse, times) in &other.excused {
            *self.excused.entry(*excuse).or_default() += times;
        }
    }

    /// An overlooked outage counts as excused, or blindness would lower the share.
    pub fn share(&self) -> Share {
        let excused = self.excused.values().sum::<u64>() + self.overlooked;
        Share {
            excused,
            outages: excused + self.ended,
        }
    }
}

impl fmt::Display for Outages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Share { excused, outages } = self.share();
        let percent = 100.0 * excused as f64 / outages.max(1) as f64;
        write!(
            f,
            "{excused} of {outages} outages excused ({percent:.1}%): "
        )?;
        for (excuse, times) in &self.excused {
            write!(f, "{excuse:?} {times}, ")?;
        }
        write!(f, "overlooked {}", self.overlooked)
    }
}

impl World {
    /// What became of an outage that the first service had at `before`, or has had since. Call this
    /// when the oracle with excuses is content with this world.
    pub fn outage_since(&self, before: Sight) -> Outages {
        let mut outage = Outages::default();
        let is_up = |world: &World| world.sight() == Sight::Up;
        if is_up(self) {
            outage.ended = (before == Sight::Down).into();
        } else if !self.looks_able_to_serve() {
            // A user would not expect this service to work either.
        } else if self.works(0) != Some(false) && self.clone().comes(SILENCE, is_up) {
            // The other oracle is content a moment before the first acknowledgement arrives.
            outage.ended = 1;
        } else if let Some(excuse) = self.excuse() {
            outage.excused.insert(excuse, 1);
        } else {
            outage.overlooked = 1;
        }
        outage
    }

    /// Whether clients of the first service get their writes acknowledged.
    pub fn sight(&self) -> Sight {
        let is_up = if self.first_policy().1.stateless {
            let answers = |node| self.runs(node) && self.store(node).takes_writes(self.now);
            self.node_ids().any(answers)
        } else {
            self.now.since(self.checks.last_ack) < SILENCE
        };
        if is_up { Sight::Up } else { Sight::Down }
    }

    /// Whether some server reaches another, and enough nodes that are up. One of those nodes must
    /// have the latest acknowledged write, and reach as many others as a write needs.
    fn looks_able_to_serve(&self) -> bool {
        let policy = self.first_policy().1;
        let has_the_data = |node: u64| {
            let has = |number| self.store(node).log.contains(number);
            policy.mode == Mode::ASYNCHRONOUS
                || self.acked().last().is_none_or(|ack| has(&ack.number))
        };
        let is_enough = |server: u64| {
            let is_up = |node: &u64| {
                self.runs(*node)
                    && self.node(*node).agent.is_some()
                    && self.store(*node).process == Process::Running
                    && self.net.talk(Place::Node(*node), Place::Server(server))
            };
            let up: Vec<u64> = self.node_ids().filter(is_up).collect();
            up.iter().any(|node| {
                let is_replica = |other: &&u64| {
                    *other != node && self.net.talk(Place::Node(*node), Place::Node(**other))
                };
                has_the_data(*node) && up.iter().filter(is_replica).count() >= self.acks_needed()
            })
        };
        (1..=3).any(|server| self.has_quorum(server) && is_enough(server))
    }
}

/// What the clients of a service see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sight {
    Up,
    Down,
}
