//! A small world in which controllers and agents run against model stores: a replicated log with
//! elections, a network with delays and cuts, and clocks that drift.

mod ask;
mod availability;
mod checks;
mod clocks;
mod data;
mod drivers;
mod elections;
mod items;
mod log;
pub mod model;
mod narration;
mod network;
mod nodes;
mod non_members;
mod outages;
mod prober;
mod queue;
mod restores;
mod servers;
mod setup;
mod stores;
mod watching;

pub use drivers::{MakeDriver, ONE_STEP, driver_of, driver_with};
pub use log::Stall;
pub use network::{Place, Weather};
pub use outages::{Outages, Share};
pub use setup::{Setup, policy, service};
pub use stores::node_of;

use crate::Dice;
use checks::Checks;
use items::Items;
use log::Log;
use narration::Narration;
use network::Network;
use nodes::Node;
use prober::Prober;
use queue::{Event, Queue};
use restores::Ghost;
use servers::Server;
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::controller::Moved;
use tenure_core::failover::decision::Blocker;
use tenure_core::failover::store::Shape;
use tenure_core::state::State;
use tenure_core::values::{Millis, Moment, ServiceName, Timestamp};
use watching::Watching;

/// How often leaders get a tick.
const TICK: Millis = Millis(20);
/// How often leaders ask for acknowledgements.
const APPEND: Millis = Millis(30);
/// How often stores replicate and clients write.
const DATA: Millis = Millis(5);

#[derive(Clone)]
pub struct World {
    pub seed: u64,
    pub now: Moment,
    /// What was committed so far.
    pub state: State,
    pub servers: BTreeMap<u64, Server>,
    /// Node 1 comes first.
    pub nodes: Vec<Node>,
    pub services: Vec<ServiceName>,
    pub net: Network,
    pub dice: Dice,
    pub answers: BTreeMap<u64, Result<Moved, Blocker>>,
    pub notes: Vec<String>,
    /// Whether notes are recorded. Their events are counted either way.
    pub noting: bool,
    /// How often each event occurred. These are the events that the random faults should cause.
    pub counts: BTreeMap<String, u64>,
    /// The kinds of observation that the stores have given.
    pub shapes: BTreeSet<Shape>,
    /// What the naive oracle of availability has counted.
    pub outages: Outages,
    pub watching: Watching,
    /// By how many milliseconds the wall clock was set forward.
    pub wall_ahead: u64,
    /// When a leader was last acknowledged by a majority.
    pub quorum_at: Moment,
    /// The longest lease that was ever granted.
    pub longest_lease: Millis,
    /// Whether clients write.
    pub writing: bool,
    /// The latest term that had a leader.
    pub term: u64,
    /// Earlier states, for restores.
    pub backups: Vec<State>,
    /// An old leader that has outlived a restore.
    pub ghost: Option<Ghost>,
    /// By the index of the service. None while the driver is at work.
    drivers: Vec<Option<Box<dyn drivers::AnyDriver>>>,
    next_late: u64,
    queue: Queue,
    log: Log,
    pub checks: Checks,
    prober: Prober,
    /// The transcript.
    pub narration: Narration,
    /// The items and files of the service that stores copies.
    pub items: Items,
    session: u64,
    ask: u64,
    next_write: u64,
    next_history: u64,
}

impl World {
    pub fn new(setup: &Setup) -> Self {
        let mut world = Self {
            seed: setup.seed,
            now: Moment(1_000_000),
            state: State::default(),
            servers: (1..=3).map(|id| (id, Server::new(id))).collect(),
            nodes: Vec::new(),
            services: Vec::new(),
            net: Network::default(),
            dice: Dice::new(setup.seed),
            answers: BTreeMap::new(),
            notes: Vec::new(),
            noting: true,
            counts: BTreeMap::new(),
            shapes: BTreeSet::new(),
            outages: Outages::default(),
            watching: Watching::default(),
            wall_ahead: 0,
            quorum_at: Moment(0),
            longest_lease: setup.automation.fast_lease,
            writing: false,
            term: 0,
            backups: Vec::new(),
            ghost: None,
            drivers: Vec::new(),
            next_late: 0,
            queue: Queue::default(),
            log: Log::default(),
            checks: Checks::default(),
            prober: Prober::default(),
            items: Items::default(),
            narration: Narration::default(),
            session: 0,
            ask: 0,
            next_write: 1,
            next_history: 1,
        };
        world.set_up(setup);
        world.elected(1);
        for event in [Event::Append, Event::Tick, Event::Elect, Event::Data] {
            world.later(Millis(1), event);
        }
        for node in world.node_ids() {
            world.start_agent(node);
        }
        world
    }

    /// The wall clock, shared by all nodes and servers.
    pub fn wall(&self) -> Timestamp {
        Timestamp((self.now.0 / 1_000).saturating_add(self.wall_ahead))
    }

    pub fn note(&mut self, what: &str) {
        if self.noting {
            self.notes.push(format!("{} {what}", self.now.0 / 1_000));
        }
    }

    pub fn count(&mut self, what: &str) {
        match self.counts.get_mut(what) {
            Some(times) => *times += 1,
            None => drop(self.counts.insert(what.to_owned(), 1)),
        }
    }

    /// Lets time pass, checking after each event that nothing is broken.
    pub fn run(&mut self, span: Millis) {
        let end = self.now.after(span);
        while let Some((when, event)) = self.queue.next(end) {
            self.now = when;
            self.step(event);
        }
        self.now = end;
    }

    /// Runs until `holds` is true, for at most `within`. Returns whether it became true.
    pub fn comes(&mut self, within: Millis, holds: impl Fn(&World) -> bool) -> bool {
        let until = self.now.after(within);
        while !holds(self) && self.now < until {
            self.run(Millis(1));
        }
        holds(self)
    }

    /// Runs until `holds` is true, and returns the time taken. Panics after `within`.
    pub fn run_until(&mut self, within: Millis, holds: impl Fn(&World) -> bool) -> Millis {
        let began = self.now;
        let came = self.comes(within, holds);
        assert!(came, "not within {within}\n{}", self.describe());
        self.now.since(began)
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Tick => self.tick(),
            Event::Append => self.append(),
            Event::Elect => self.elect(),
            Event::Settled { server, term } => self.settled(server, term),
            Event::ServerWakes(server) => self.server_wakes(server),
            Event::Quorum { server, term, sent } => self.quorum(server, term, sent),
            Event::Heartbeat {
                server,
                member,
                beat,
            } => self.beat(server, member, beat),
            Event::SessionEnds {
                server,
                member,
                session,
            } => self.session_ends(server, member, session),
            Event::Relayed {
                via,
                to,
                member,
                beat,
            } => self.relayed(via, to, member, &beat),
            Event::Ear { from, to } => self.ear(from, to),
            Event::Carry { via, node, grant } => self.carry(via, node, grant),
            Event::Grant { node, grant } => {
                self.tell_agent(node, AgentInput::Granted((*grant).clone()))
            }
            Event::Decide(proposal) => self.decide(proposal),
            Event::Outcome {
                server,
                term,
                proposal,
                outcome,
            } => self.outcome(server, term, proposal, outcome),
            Event::NodeWakes(node) => self.node_wakes(node),
            Event::Wake { node, session } => self.tell_session(node, session, AgentInput::Tick),
            Event::Observe {
                node,
                session,
                again,
            } => self.observe(node, session, again),
            Event::Begin(order) => self.begin(&order),
            Event::GoOn(order) => self.go_on(&order),
            Event::Conclude(order, outcome) => self.conclude(&order, &outcome),
            Event::Late { at, number } => self.act_late(at, number),
            Event::PledgeAsk {
                from,
                to,
                request,
                what,
            } => self.pledge_asked(from, to, request, &what),
            Event::PledgeAnswer {
                to,
                from,
                request,
                answer,
            } => self.pledge_answered(to, from, request, answer),
            Event::Data => self.data(),
        }
    }

    /// Gives an agent an input, unless the agent has restarted since.
    fn tell_session(&mut self, node: u64, session: u64, input: AgentInput) {
        if self.node(node).session == session {
            self.tell_agent(node, input);
        }
    }
}
