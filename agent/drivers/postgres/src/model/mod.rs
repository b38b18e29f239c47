//! A model of PostgreSQL, against which the driver's real memory and plan run in the simulation.
//!
//! | File | Has |
//! |---|---|
//! | `server.rs` | what a server stores, and what it answers |
//! | `replication.rs` | what the servers do by themselves |
//! | `agent.rs` | the calls of the driver's memory |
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

mod agent;
mod replication;
pub(crate) mod script;
mod server;
mod simulation;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use tenure_agent::driver::InstanceAt;
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Next, Observation, Repairs, RequestError, StoreRequest,
    Upkeep,
};
use tenure_core::values::{Endpoint, Epoch, Millis, Moment, Position};
use tenure_world::Dice;
use tenure_world::store::Store;
use tenure_world::world::World;
use tenure_world::world::model::{At, Model};

use crate::facts::jobs::Job;
use crate::facts::{Notes, Reading};
use crate::memory::Memory;
use crate::plan::{self, Step};
use crate::settings::Settings;
use server::Server;
use steps::{Backup, Task};

/// All instances of one service.
#[derive(Clone)]
struct Cluster {
    service: usize,
    /// By node.
    instances: BTreeMap<u64, Instance>,
    /// Whether an agent can start a server that the world has killed. Otherwise only the world can.
    restarts_crashed: bool,
    /// When the world has called the model last.
    now: Moment,
}

#[derive(Clone)]
struct Instance {
    endpoint: Endpoint,
    server: Server,
    /// The [`Store::restarts`] that the model has dealt with.
    restarts: u64,
    memory: Memory,
    /// The session of the agent at the latest tick.
    session: u64,
    tasks: BTreeMap<Job, Task>,
    backup: Option<Backup>,
    /// The latest observation's reading with its time, unless a step has followed.
    reading: Option<(Moment, Rc<Reading>)>,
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
            memory: Memory::new(settings, Notes::default()),
            session: 0,
            tasks: BTreeMap::new(),
            backup: None,
            reading: None,
            shown: Observation::nothing(),
            watched_at: Moment(0),
            promised_acks: 0,
            saved: BTreeSet::new(),
            rebuilt_at: None,
        }
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.memory.known().settings)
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

/// The servers and their drivers, as the world calls them.
#[derive(Clone)]
struct Modelled<F = NoFlaw> {
    cluster: Cluster,
    flaw: PhantomData<F>,
}

impl<F: Flaw> Model for Modelled<F> {
    type Facts = Rc<Reading>;
    type Step = Step;

    const STEP_TIME: Millis = Millis(1);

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
            now: world.now,
        };
        Self {
            cluster,
            flaw: PhantomData,
        }
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Rc<Reading>, RequestError> {
        self.cluster.catch_up(world);
        let mut reading = self.cluster.read_for(world, at.node, goal, aspect)?;
        F::plant(&mut reading);
        Ok(Rc::new(reading))
    }

    fn run_number(&self, _: &World, at: At, _: &Rc<Reading>) -> u64 {
        self.cluster.instances[&at.node]
            .memory
            .notes()
            .runs
            .number()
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
        self.cluster.catch_up(world);
        let (facts, now, instance) = (reading.facts(), world.now, self.cluster.instance(at.node));
        (instance.reading, instance.session) = (None, world.node(at.node).session);
        instance.memory.before_step(step, facts, now);
        self.cluster.take(world, at.node, step, facts)?;
        self.cluster
            .instance(at.node)
            .memory
            .after_step(step, facts, now);
        Ok(())
    }

    fn time_of(&self, _: &World, at: At, step: &Step) -> Millis {
        match (step, self.cluster.server(at.node).replay.takes) {
            (Step::AwaitPromotion, Millis(1..)) => Millis(20),
            _ => Self::STEP_TIME,
        }
    }

    fn destroys(step: &Step) -> bool {
        matches!(step, Step::Rewind(..) | Step::Swap(..))
    }

    fn tick(&mut self, world: &mut World) {
        self.cluster.catch_up(world);
        self.cluster.let_servers_work(world);
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Position {
        self.cluster.catch_up(world);
        self.cluster.fence_server(world, at.node, kind)
    }

    fn rebuild(&mut self, _: &mut World, at: At, epoch: Epoch) -> Result<(), RequestError> {
        self.cluster.instance(at.node).memory.rebuild(epoch);
        Ok(())
    }

    fn read_for_repairs(&mut self, world: &mut World, at: At) -> Option<Rc<Reading>> {
        self.cluster.catch_up(world);
        let reading = self.cluster.read_observation(world, at.node);
        self.cluster.instance(at.node).reading = Some((world.now, Rc::clone(&reading)));
        Some(reading)
    }

    fn repairs(reading: &Rc<Reading>, upkeep: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(reading, upkeep)
    }

    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        self.cluster.catch_up(world);
        self.cluster.observation(world, at.node)
    }

    fn fulfilled(&mut self, at: At, request: &StoreRequest, reading: Option<&Rc<Reading>>) {
        let (now, instance) = (self.cluster.now, self.cluster.instance(at.node));
        if let Some(goal) = request.promotion() {
            instance.promised_acks = goal.acks.replicas();
        }
        let facts = reading.and_then(|reading| reading.facts());
        instance.memory.concluded(request, Ok(facts), now);
    }

    fn agent_started(&mut self, at: At) {
        if let Some(instance) = self.cluster.instances.get_mut(&at.node) {
            instance.memory = Memory::new(instance.settings(), instance.memory.notes().clone());
            instance.tasks.clear();
            (instance.reading, instance.shown) = (None, Observation::nothing());
        }
    }
}
