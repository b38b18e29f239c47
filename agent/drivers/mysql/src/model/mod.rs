//! A model of MariaDB and MySQL, against which the driver's real memory and plan run in the
//! simulation.
//!
//! | File | Has |
//! |---|---|
//! | `transactions.rs`, `server.rs` | what a server stores |
//! | `replication.rs` | what the servers do by themselves |
//! | `read.rs` | what the servers answer |
//! | `agent.rs` | the driver's tasks, and the calls of its memory |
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
use std::rc::Rc;

use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Next, Observation, Repairs, RequestError, StoreRequest,
    Upkeep,
};
use tenure_core::records::Policy;
use tenure_core::values::{Endpoint, Epoch, Millis, Moment, Position};
use tenure_world::Dice;
use tenure_world::store::Store;
use tenure_world::world::World;
use tenure_world::world::model::{At, Model};

use crate::facts::Reading;
use crate::facts::accounts::replica_user;
use crate::facts::dialect::Dialect;
use crate::plan::{self, Step};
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
    /// When the world has called the model last.
    now: Moment,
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
            now: world.now,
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
}

impl Model for Sql {
    type Facts = Rc<Reading>;
    type Step = Step;

    const STEP_TIME: Millis = Millis(1);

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

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Rc<Reading>, RequestError> {
        self.catch_up(world);
        self.read_for(world, at.node, goal, aspect)
    }

    fn plan(reading: &Rc<Reading>, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::plan(reading, goal, attempt)
    }

    fn run(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        reading: &Rc<Reading>,
    ) -> Result<(), RequestError> {
        let Reading::Running(facts) = &**reading else {
            unreachable!("the world asks only for the steps of a running server");
        };
        self.catch_up(world);
        let now = world.now;
        let driver = self.driver(at.node);
        driver.reading = None;
        driver.remember(now, |memory| memory.before_step(step, Some(facts), now));
        self.take(world, at.node, step, facts)?;
        let driver = self.driver(at.node);
        driver.remember(now, |memory| memory.after_step(step, facts, now));
        Ok(())
    }

    fn time_of(&self, world: &World, at: At, step: &Step) -> Millis {
        let Step::AwaitApplied(within, _) = step else {
            return Self::STEP_TIME;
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

    fn rebuild(&mut self, world: &mut World, at: At, epoch: Epoch) -> Result<(), RequestError> {
        let dialect = Some(self.dialect());
        let driver = self.driver(at.node);
        let noted = driver.remember(world.now, |memory| memory.rebuild(epoch, dialect));
        noted.map_err(|error| RequestError::from(&error))
    }

    fn tick(&mut self, world: &mut World) {
        self.catch_up(world);
        self.let_servers_work(world);
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Position {
        self.catch_up(world);
        self.fence_server(world, at.node, kind)
    }

    fn read_for_repairs(&mut self, world: &mut World, at: At) -> Option<Rc<Reading>> {
        self.catch_up(world);
        let reading = self.read_observation(world, at.node);
        self.driver(at.node).reading = Some((world.now, Rc::clone(&reading)));
        Some(reading)
    }

    fn repairs(reading: &Rc<Reading>, upkeep: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(reading, upkeep)
    }

    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        self.catch_up(world);
        self.observation(world, at.node)
    }

    fn fulfilled(&mut self, at: At, request: &StoreRequest, _: Option<&Rc<Reading>>) {
        let now = self.now;
        let instance = self.instance(at.node);
        if let Some(goal) = request.promotion() {
            instance.promised_acks = goal.acks.replicas();
        }
        let driver = &mut instance.driver;
        driver.remember(now, |memory| memory.concluded(request, None, now));
    }

    fn agent_started(&mut self, at: At) {
        if let Some(instance) = self.instances.get_mut(&at.node) {
            instance.driver.restart();
        }
    }
}
