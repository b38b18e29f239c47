//! A model of PostgreSQL, against which the driver's real memory and plan run in the simulation.
//!
//! | File | Has |
//! |---|---|
//! | `server.rs` | what a server stores, and what it answers |
//! | `replication.rs` | what the servers do by themselves |
//! | `read.rs` | what the driver hears in a reading |
//! | `steps.rs` | what each step does, and the checks that it destroys nothing unsaved |
//! | `simulation.rs` | the tests under random faults |
//! | `script.rs` | servers without a leader, for the tests of single decisions |
//!
//! # What the model leaves out
//!
//! * Every server starts as a standby, also after `initdb`. There is no adoption, and nobody works
//!   on a server by hand.
//! * There is no archive, pooler, logical slot, query on a standby, or orphaned process.
//! * A record arrives whole, a link breaks at once, and a sender has a new list at once.
//! * A restarted primary continues its earlier run only if the world has saved its writes.
//! * The fence fails at a server that is frozen or refuses the login, although the real one needs
//!   no answer. A former primary is fenced over the network in one attempt, or not at all.
//! * The world's stores that are mute or broken have no cause that a server could show. So the
//!   model ignores the former, and takes the latter for a crash.
//! * No test compares the model with real servers.

mod read;
mod replication;
pub(crate) mod script;
mod server;
mod simulation;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::sync::Arc;

use tenure_agent::driver::InstanceAt;
use tenure_agent::driver::shell::{Shell, Tasks};
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::store::{Observation, RequestError, StoreRequest};
use tenure_core::values::{Endpoint, Millis, Moment};
use tenure_simulated_drivers::{ModelledDatabase, STEP_TIME, SimulatedHost};
use tenure_world::Dice;
use tenure_world::store::Store;
use tenure_world::world::World;
use tenure_world::world::model::At;

use crate::facts::jobs::Job;
use crate::facts::{Notes, Reading};
use crate::memory::{FenceOrder, Memory, Stopped, Wishes};
use crate::plan::Step;
use crate::settings::Settings;
use server::{Server, lsn};
use steps::{Backup, Task};

/// All instances of one service.
#[derive(Clone)]
struct Cluster {
    service: usize,
    /// By node.
    instances: BTreeMap<u64, Instance>,
    /// Whether an agent can start a server that the world has killed. Otherwise only the world can.
    restarts_crashed: bool,
}

#[derive(Clone)]
struct Instance {
    endpoint: Endpoint,
    server: Server,
    /// The [`Store::restarts`] that the model has dealt with.
    restarts: u64,
    shell: Shell<Memory, SimulatedHost>,
    /// As [`Wishes::watch`].
    watched: Option<Endpoint>,
    /// The session of the agent at the latest tick.
    session: u64,
    tasks: BTreeMap<Job, Task>,
    backup: Option<Backup>,
    /// The latest observation at which the server has answered.
    shown: Observation,
    /// When the agent has last read the primary between requests.
    watched_at: Moment,
    /// For how many standbys the leader believes commits to wait, while the server takes writes.
    promised_acks: u32,
    /// The entries of the log that are in the agent's files of saved WAL.
    saved: BTreeSet<u64>,
    rebuilt_at: Option<Moment>,
}

impl Instance {
    fn new(endpoint: Endpoint, mut server: Server) -> Self {
        let instance = InstanceAt {
            service: "postgres-server".parse().unwrap(),
            endpoint: endpoint.clone(),
            directory: PathBuf::new(),
        };
        let table = "password = 'secret'\nstart = ['start']".parse().unwrap();
        let settings = Arc::new(Settings::parse(instance, table).unwrap());
        server.start(0, &[], Moment(0));
        Self {
            endpoint,
            server,
            restarts: 0,
            shell: shell(settings, Notes::default()),
            watched: None,
            session: 0,
            tasks: BTreeMap::new(),
            backup: None,
            shown: Observation::nothing(),
            watched_at: Moment(0),
            promised_acks: 0,
            saved: BTreeSet::new(),
            rebuilt_at: None,
        }
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.shell.memory().known().settings)
    }
}

fn shell(settings: Arc<Settings>, notes: Notes) -> Shell<Memory, SimulatedHost> {
    Shell::on(SimulatedHost::default(), Memory::new(settings, notes))
}

impl Tasks for Instance {
    type Memory = Memory;
    type Host = SimulatedHost;

    fn shell(&mut self) -> &mut Shell<Memory, SimulatedHost> {
        &mut self.shell
    }

    fn carry_out(&mut self, wishes: Wishes) {
        let jobs = &self.shell.memory().known().jobs;
        self.tasks.retain(|job, _| jobs.is_running(*job));
        self.watched = wishes.watch;
    }
}

impl Cluster {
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

    fn server_mut(&mut self, node: u64) -> &mut Server {
        &mut self.instance(node).server
    }
}

/// Hides something from the plan, to show that the simulation notices a rule that is left out.
trait Flaw: Clone + 'static {
    fn plant(reading: &mut Reading);
}

#[derive(Clone)]
struct NoFlaw;

impl Flaw for NoFlaw {
    fn plant(_: &mut Reading) {}
}

/// The servers, as their drivers reach them.
#[derive(Clone)]
struct Modelled<F = NoFlaw> {
    cluster: Cluster,
    flaw: PhantomData<F>,
}

impl<F: Flaw> ModelledDatabase for Modelled<F> {
    type Memory = Memory;
    type Driver = Instance;

    fn new(world: &World, service: usize) -> Self {
        let mut dice = Dice::new(world.seed ^ 0x0009_0579_4e55);
        let restarts_crashed = dice.percent(50);
        let instance = |node: u64| {
            world.store_of(node, service)?;
            let endpoint = Endpoint::new(&format!("n{node}:{}", service + 1)).unwrap();
            let replay_time = Millis(dice.pick([0, 0, 10, 40, 150]).unwrap());
            // The world's numbers for later systems never get this high.
            let server = Server::new(u64::MAX - node, replay_time);
            Some((node, Instance::new(endpoint, server)))
        };
        let cluster = Cluster {
            service,
            instances: world.node_ids().filter_map(instance).collect(),
            restarts_crashed,
        };
        Self {
            cluster,
            flaw: PhantomData,
        }
    }

    fn driver_on(&mut self, node: u64) -> Option<&mut Instance> {
        self.cluster.instances.get_mut(&node)
    }

    fn restart_driver(&mut self, at: At, notes: Notes) {
        let instance = self.cluster.instance(at.node);
        instance.shell = shell(instance.settings(), notes);
        instance.tasks.clear();
        (instance.watched, instance.shown) = (None, Observation::nothing());
    }

    fn catch_up(&mut self, world: &mut World, _: At) {
        self.cluster.catch_up(world);
    }

    fn tick(&mut self, world: &mut World) {
        self.cluster.catch_up(world);
        self.cluster.let_servers_work(world);
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        purpose: Purpose<'_>,
    ) -> Result<Reading, RequestError> {
        let answers = match purpose {
            Purpose::Observation => self.cluster.answer_observation(world, at.node),
            Purpose::Goal(goal, aspect) => self.cluster.answer_for(world, at.node, goal, aspect)?,
        };
        let instance = self.cluster.instance(at.node);
        let mut reading = instance.remember(|memory, now| memory.interpret(answers, now));
        if purpose != Purpose::Observation {
            F::plant(&mut reading);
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
        self.cluster.instance(at.node).session = world.node(at.node).session;
        self.cluster.take(world, at.node, step, reading.facts())
    }

    fn fence(&mut self, world: &mut World, at: At, order: FenceOrder) -> Stopped {
        let is_orderly = order != FenceOrder::Stop && world.store_at(at).writable;
        let checkpoint = is_orderly.then(|| lsn(self.cluster.shut_down(world, at.node)));
        self.cluster.stop(world, at.node);
        Stopped { checkpoint }
    }

    fn complete(&mut self, world: &mut World, at: At, reading: &Reading, seen: &mut Observation) {
        self.cluster.complete(world, at.node, reading, seen);
    }

    fn concluded(
        &mut self,
        world: &World,
        at: At,
        request: &StoreRequest,
        error: Option<&StoreError>,
    ) {
        if let (Some(goal), None) = (request.promotion(), error) {
            self.cluster.instance(at.node).promised_acks = goal.acks.replicas();
        }
        if let (StoreRequest::Reach { goal, .. }, Some(StoreError::Blocked(_))) = (request, error) {
            self.cluster.call_operator(world, at.node, goal);
        }
    }

    fn time_of(&self, _: &World, at: At, step: &Step) -> Millis {
        match (step, self.cluster.server(at.node).replay.takes) {
            (Step::AwaitPromotion, Millis(1..)) => Millis(20),
            _ => STEP_TIME,
        }
    }

    fn destroys(step: &Step) -> bool {
        matches!(step, Step::Rewind(..) | Step::Swap(..))
    }
}
