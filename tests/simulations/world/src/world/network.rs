//! The network: delays, losses, duplicates and cuts.

use super::{Event, World};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::values::{Millis, Moment};

/// A host on the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Server(u64),
    Node(u64),
}

/// How bad the network, the disks and the drivers are. Chances in percent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Weather {
    /// The chance that a message is late, and the longest delay in milliseconds. Other messages
    /// overtake it.
    pub late: (u64, u64),
    pub lost: u64,
    pub doubled: u64,
    /// The chance that a driver is slow, and the longest delay in milliseconds.
    pub slow_driver: (u64, u64),
    /// The chance that the outcome of an action is unknown.
    pub unanswered: u64,
    /// The chance that a proposal is slow, and the longest delay in milliseconds.
    pub slow_log: (u64, u64),
    /// The chance that a committed proposal gets no answer.
    pub untold: u64,
    /// The chance that a replica receives nothing for a while.
    pub lag: u64,
}

#[derive(Clone, Default)]
pub struct Network {
    /// The links that are cut, each in one direction.
    pub cuts: BTreeSet<(Place, Place)>,
    pub weather: Weather,
    /// How long each message of a server waits before it leaves for a node, as it does on an
    /// overloaded machine.
    pub server_queue: Millis,
    /// When the latest message of a relay arrives: a stream keeps its order.
    streams: BTreeMap<(u64, u64), Moment>,
    /// How many messages were sent.
    pub sent: u64,
}

impl Network {
    pub fn cut(&mut self, from: Place, to: Place) {
        self.cuts.insert((from, to));
    }

    pub fn cut_both(&mut self, a: Place, b: Place) {
        self.cut(a, b);
        self.cut(b, a);
    }

    pub fn reaches(&self, from: Place, to: Place) -> bool {
        self.cuts.is_empty() || !self.cuts.contains(&(from, to))
    }

    pub fn talk(&self, a: Place, b: Place) -> bool {
        self.reaches(a, b) && self.reaches(b, a)
    }
}

impl World {
    /// Sends a message. Without faults, it arrives in order and within a millisecond.
    pub fn hop(&mut self, from: Place, to: Place, event: Event) {
        self.net.sent += 1;
        if !self.net.reaches(from, to) || self.chance(self.net.weather.lost) {
            return;
        }
        if self.chance(self.net.weather.doubled) {
            let wait = self.transit();
            self.at(wait, event.clone());
        }
        let queued = match from {
            Place::Server(_) => self.net.server_queue,
            Place::Node(_) => Millis(0),
        };
        let arrives = self.transit().after(queued);
        self.at(arrives, event);
    }

    /// Tells a server about a node's connection. Only a cut can lose this event.
    pub fn send(&mut self, node: u64, server: u64, event: Event) {
        if self.net.reaches(Place::Node(node), Place::Server(server)) {
            let arrives = self.transit();
            self.at(arrives, event);
        }
    }

    /// Sends a message on an ordered stream. A loss breaks the stream, and the message is not sent
    /// again.
    pub fn hop_in_order(&mut self, from: u64, to: u64, event: Event) {
        self.net.sent += 1;
        if !self.net.talk(Place::Server(from), Place::Server(to)) {
            return;
        }
        let arrives = self.transit();
        let last = self.net.streams.entry((from, to)).or_default();
        *last = arrives.max(*last);
        let arrives = *last;
        self.at(arrives, event);
    }

    fn transit(&mut self) -> Moment {
        let (late, most) = self.net.weather.late;
        let more = if self.chance(late) {
            1 + self.dice.below(most * 1_000)
        } else {
            0
        };
        Moment(self.now.0 + 200 + self.dice.below(600) + more)
    }

    /// A random end time for work that usually takes `usual` microseconds.
    pub fn lasts(&mut self, usual: u64, (slow, most): (u64, u64)) -> Moment {
        let more = if self.chance(slow) {
            self.dice.below(most * 1_000 + 1)
        } else {
            0
        };
        Moment(self.now.0 + usual / 4 + self.dice.below(usual) + more)
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        percent > 0 && self.dice.percent(percent)
    }

    /// Cuts a node from everything else.
    pub fn isolate(&mut self, node: u64) {
        self.cut_from_servers(node);
        self.cut_from_nodes(node);
    }

    /// Cuts a node from all other nodes.
    pub fn cut_from_nodes(&mut self, node: u64) {
        for other in self.node_ids().filter(|other| *other != node) {
            self.net.cut_both(Place::Node(node), Place::Node(other));
        }
    }

    /// Cuts a node from all servers.
    pub fn cut_from_servers(&mut self, node: u64) {
        for server in 1..=3 {
            self.net.cut_both(Place::Node(node), Place::Server(server));
        }
    }

    /// Cuts a server from the other servers.
    pub fn cut_server(&mut self, server: u64) {
        for other in (1..=3).filter(|other| *other != server) {
            self.net
                .cut_both(Place::Server(server), Place::Server(other));
        }
    }

    /// Removes all cuts.
    pub fn heal(&mut self) {
        self.net.cuts.clear();
    }

    pub fn later(&mut self, wait: Millis, event: Event) {
        self.queue.put(self.now.after(wait), event);
    }

    pub fn at(&mut self, when: Moment, event: Event) {
        self.queue.put(when.max(self.now), event);
    }
}
