//! A model of MariaDB and MySQL, against which the driver's real memory and plan run in the
//! simulation.
//!
//! | File | Has |
//! |---|---|
//! | `transactions.rs`, `server.rs` | what a server stores |
//! | `replication.rs` | what the servers do by themselves |
//! | `read.rs` | what the servers answer |
//! | `agent.rs` | the stand-ins for the driver's tasks and its supervisor |
//! | `steps.rs`, `rejoin.rs` | what each step does, and the checks that it destroys nothing unsaved |
//! | `simulation.rs`, `conformance/` | the tests: random faults, and the comparison with real servers |
//!
//! A step does only what its statements do. So if the plan leaves a step out, a check of the world
//! or of the model fails.
//!
//! # What the model leaves out
//!
//! * A restarted primary continues its earlier run only if the world has saved its writes.
//! * An instance is a reader only for the sake of a copy, and gets no link as one.
//! * Nobody works on a server by hand. There is no adoption, filter, named channel, event, reset,
//!   import or failing applier.
//! * All data are in the logs, so no table is ever missing.
//! * A commit that waits for a replica blocks no other commit and no copy, and no acknowledgement
//!   is lost.
//! * A primary refuses every replica whose log differs from its own. MySQL would let one with
//!   errant transactions go on.
//! * The world stands in for the probe and for the supervisor of the process. Its stores that are
//!   broken, mute or loading have no cause that a server could show, so `agent.rs` lays these
//!   faults over the driver's report.
//! * The world restarts a stopped server, and no disk is ever full.

mod agent;
mod conformance;
mod read;
mod rejoin;
mod replication;
mod server;
mod simulation;
mod steps;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use tenure_agent::driver::shell::{DriverMemory as _, Tasks as _};
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::store::{FenceKind, Observation, RequestError, StoreRequest};
use tenure_core::records::Policy;
use tenure_core::values::{Endpoint, Millis, Moment};
use tenure_simulated_drivers::{ModelledDatabase, STEP_TIME};
use tenure_world::Dice;
use tenure_world::store::Store;
use tenure_world::world::World;
use tenure_world::world::model::{At, refused};

use crate::answers::Answers;
use crate::facts::accounts::replica_user;
use crate::facts::dialect::Dialect;
use crate::facts::status::Status;
use crate::facts::{Notes, Reading};
use crate::memory::Memory;
use crate::plan::Step;
use agent::Driver;
use server::Server;
use transactions::Transactions;

/// All instances of one service.
#[derive(Clone)]
struct Sql {
    service: usize,
    transactions: Transactions,
    /// By node.
    instances: BTreeMap<u64, Instance>,
    /// The number in the next `server_uuid`.
    next_author: u32,
    /// A planted bug: the memory takes each failed request for one that needs an operator.
    blocks_at_each_error: bool,
}

#[derive(Clone)]
struct Instance {
    endpoint: Endpoint,
    /// The account with which it logs in at its primary.
    account: String,
    server: Server,
    driver: Driver,
    /// For how many replicas the leader believes commits to wait, while the server takes writes.
    promised_acks: u32,
    /// The entries of the log that are in the agent's files of saved transactions.
    saved: BTreeSet<u64>,
    /// When an operator rebuilds the instance, because the agent cannot save its errant
    /// transactions.
    rebuilt_at: Option<Moment>,
}

impl Sql {
    /// `apply_time` gives the [`Server::apply_time`] of each server in turn.
    fn with(
        world: &World,
        service: usize,
        transactions: Transactions,
        mut apply_time: impl FnMut() -> Millis,
    ) -> Self {
        let mut instances = BTreeMap::new();
        for node in world.node_ids() {
            if world.store_of(node, service).is_none() {
                continue;
            }
            let endpoint = Endpoint::new(&format!("n{node}:{}", service + 1)).unwrap();
            let author = u32::try_from(node).unwrap();
            let instance = Instance {
                account: replica_user(&endpoint),
                driver: Driver::new(&endpoint),
                endpoint,
                server: Server::new(transactions.dialect, author, apply_time()),
                promised_acks: 0,
                saved: BTreeSet::new(),
                rebuilt_at: None,
            };
            instances.insert(node, instance);
        }
        Self {
            service,
            transactions,
            instances,
            next_author: 100,
            blocks_at_each_error: false,
        }
    }

    fn dialect(&self) -> Dialect {
        self.transactions.dialect
    }

    fn at(&self, node: u64) -> At {
        At {
            node,
            service: self.service,
        }
    }

    fn store<'a>(&self, world: &'a World, node: u64) -> &'a Store {
        world.store_of(node, self.service).unwrap()
    }

    fn instance(&mut self, node: u64) -> &mut Instance {
        self.instances.get_mut(&node).unwrap()
    }

    fn server(&self, node: u64) -> &Server {
        &self.instances[&node].server
    }

    fn driver(&mut self, node: u64) -> &mut Driver {
        &mut self.instance(node).driver
    }

    /// Gives the memory these first answers, and those to its further questions.
    fn inquire(
        &mut self,
        world: &World,
        node: u64,
        answers: Answers<'_>,
    ) -> Result<Reading, RequestError> {
        let driver = self.driver(node);
        let mut inquiry = driver.remember(|memory, now| memory.interpret(answers, now));
        while let Some((question, facts)) = inquiry.next_question() {
            let answer = self.answer(world, node, question, facts);
            let driver = self.driver(node);
            let heard = driver.remember(|memory, now| inquiry.hear(memory, answer, now));
            heard.map_err(|error| refused(&error.to_string()))?;
        }
        Ok(inquiry.into_reading())
    }
}

impl ModelledDatabase for Sql {
    type Memory = Memory;
    type Driver = Driver;

    fn new(world: &World, service: usize) -> Self {
        let mut dice = Dice::new(world.seed ^ 0x0005_91d1_a1ec);
        let policy = world.state.services()[&world.services[service]].policy;
        // MariaDB can wait for only one replica.
        let needs_mysql = matches!(policy, Policy::Primary(policy) if policy.wanted_acks() > 1);
        let dialect = if needs_mysql || dice.percent(35) {
            Dialect::MySql
        } else {
            Dialect::MariaDb
        };
        let test_write_percent = dice.pick([0, 50, 100]).unwrap();
        let transactions = Transactions::new(dialect, test_write_percent);
        Self::with(world, service, transactions, || {
            Millis(dice.pick([0, 0, 10, 40, 150]).unwrap())
        })
    }

    fn driver_on(&mut self, node: u64) -> Option<&mut Driver> {
        Some(&mut self.instances.get_mut(&node)?.driver)
    }

    fn restart_driver(&mut self, at: At, notes: Notes) {
        self.driver(at.node).restart(notes);
    }

    fn catch_up(&mut self, world: &mut World, _: At) {
        self.follow_world(world);
    }

    fn tick(&mut self, world: &mut World) {
        self.follow_world(world);
        self.let_servers_work(world);
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        purpose: Purpose<'_>,
    ) -> Result<Reading, RequestError> {
        let node = at.node;
        let Purpose::Goal(goal, aspect) = purpose else {
            let answers = match self.silence(world, node) {
                Some(silence) => silence,
                None => self.query_for_observation(world, node),
            };
            return self.inquire(world, node, answers);
        };
        let answers = self.query_for_goal(world, node, goal, aspect)?;
        let mut reading = self.inquire(world, node, answers)?;
        if let Reading::Running(facts) = &mut reading {
            self.complete_facts(world, node, goal, aspect, facts);
        }
        Ok(reading)
    }

    fn take(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        reading: &Reading,
        (): (),
    ) -> Result<(), RequestError> {
        let facts = reading.running();
        let facts = facts.expect("the world asks only for the steps of a running server");
        self.obey(world, at.node, step, facts)
    }

    /// A full fence ends the connections of the replicas. It locks no account, so they connect
    /// again.
    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Option<Status> {
        let now = world.now;
        world.fence_store(at, kind);
        world.store_at(at).pause(now, None);
        (!self.has_restarted_unseen(at.node)).then(|| self.status(world, at.node))
    }

    fn complete(&mut self, world: &mut World, at: At, reading: &Reading, seen: &mut Observation) {
        if reading.running().is_some() {
            self.complete_report(world, at.node, seen);
        }
    }

    fn concluded(&mut self, _: &World, at: At, request: &StoreRequest, error: Option<&StoreError>) {
        if let (Some(goal), None) = (request.promotion(), error) {
            self.instance(at.node).promised_acks = goal.acks.replicas();
        }
        if let Some(error) = error.filter(|_| self.blocks_at_each_error) {
            let blocked = StoreError::Blocked(error.to_string());
            let driver = self.driver(at.node);
            driver.remember(|memory, now| memory.concluded(request, Err(&blocked), now));
        }
    }

    fn hides_position(&self, world: &World, at: At) -> bool {
        let store = self.store(world, at.node);
        store.is_mute || world.now < store.loads_until
    }

    fn time_of(&self, world: &World, at: At, step: &Step) -> Millis {
        let Step::AwaitApplied(within, _) = step else {
            return STEP_TIME;
        };
        let needed = self.server(at.node).busy_for(world.now);
        needed.plus(replication::TICK).min(Millis::from(*within))
    }

    fn destroys(step: &Step) -> bool {
        matches!(
            step,
            Step::Rewind(..)
                | Step::Reset(_)
                | Step::ResetToLead
                | Step::Copy(..)
                | Step::SwapData(_)
        )
    }
}
