//! Stands in for the driver's tasks, and for what its supervisor and its probe add to a report.

use std::path::PathBuf;
use std::sync::Arc;

use tenure_agent::driver::InstanceAt;
use tenure_agent::driver::shell::{self, DriverMemory as _, Shell};
use tenure_core::failover::store::{Aspect, Goal, Observation, Observed};
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Epoch, Moment, Position};
use tenure_simulated_drivers::{ModelledDatabase as _, SimulatedHost};
use tenure_world::store::Process;
use tenure_world::world::World;

use super::Sql;
use super::rejoin::CopyTask;
use crate::answers::{Answers, ServerAnswers};
use crate::facts::{Facts, Notes, Tail, TailKey};
use crate::memory::{Effect, Memory, Task};
use crate::settings::Settings;

/// The driver of one instance.
#[derive(Debug, Clone)]
pub(super) struct Driver {
    settings: Arc<Settings>,
    pub(super) shell: Shell<Memory, SimulatedHost>,
    /// The session of the agent at the latest tick.
    pub(super) session: u64,
    pub(super) tasks: Tasks,
    /// What the supervisor of the process repeats while the server does not answer.
    shown: Option<(Observed, Position)>,
}

/// The work that ends with the agent.
#[derive(Debug, Clone, Default)]
pub(super) struct Tasks {
    pub(super) tail: Option<(TailKey, Tail)>,
    pub(super) copy: Option<CopyTask>,
    /// The epoch in which the target of the deposal was replaced.
    pub(super) deposes_in: Epoch,
    /// The primary whose tables are listed, and when.
    pub(super) listing: Option<(Endpoint, Moment)>,
    /// The primary whose GTID sets are read.
    pub(super) asked_for_gtids: Option<Endpoint>,
}

fn shell(
    settings: &Arc<Settings>,
    endpoint: &Endpoint,
    notes: Notes,
) -> Shell<Memory, SimulatedHost> {
    let memory = Memory::new(Arc::clone(settings), endpoint, notes);
    Shell::on(SimulatedHost::default(), memory)
}

impl Driver {
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        let instance = InstanceAt {
            service: "sql".parse().unwrap(),
            endpoint: endpoint.clone(),
            directory: PathBuf::new(),
        };
        let table = "password = 'secret'\nstart = ['start']".parse().unwrap();
        let settings = Arc::new(Settings::parse(&instance, table).unwrap());
        Self {
            shell: shell(&settings, endpoint, Notes::default()),
            settings,
            session: 0,
            tasks: Tasks::default(),
            shown: None,
        }
    }

    pub(super) fn restart(&mut self, notes: Notes) {
        self.shell = shell(&self.settings, &self.settings.endpoint, notes);
        self.tasks = Tasks::default();
        self.shown = None;
    }

    pub(super) fn end_tasks(&mut self) {
        self.tasks = Tasks::default();
        self.shell.host_mut().deposal = None;
    }
}

impl shell::Tasks for Driver {
    type Memory = Memory;
    type Host = SimulatedHost;

    fn shell(&mut self) -> &mut Shell<Memory, SimulatedHost> {
        &mut self.shell
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        let (tasks, now) = (&mut self.tasks, self.shell.now());
        for effect in effects {
            match effect {
                Effect::ReadPrimaryGtids(primary) => tasks.asked_for_gtids = Some(primary),
                Effect::ListTables { primary, pause } => {
                    tasks.listing = Some((primary, now.after(pause.into())));
                }
                Effect::Forget(Task::Saving) => tasks.tail = None,
                Effect::Forget(Task::Copying) => tasks.copy = None,
                Effect::Forget(Task::Listing) => tasks.listing = None,
                // The world watches the process and sends the test writes, and logs are kept at
                // once.
                Effect::UseNewProcess
                | Effect::CompareForSwitchover
                | Effect::Forget(Task::Comparing)
                | Effect::WatchProcess
                | Effect::HoldProcess
                | Effect::TestWrites(_)
                | Effect::ExplainWait(..)
                | Effect::OpenCopyPort
                | Effect::Forget(Task::Keeping)
                | Effect::Inform(_)
                | Effect::Warn(_) => {}
            }
        }
    }
}

impl Sql {
    /// Adds the world's faults to the facts for a goal, and notes what a promotion promises.
    pub(super) fn complete_facts(
        &mut self,
        world: &World,
        node: u64,
        goal: &Goal,
        aspect: Aspect,
        facts: &mut Facts,
    ) {
        if self.hides_position(world, self.at(node)) {
            facts.notes.lacks_for_good = Some(String::new());
        }
        if let (Goal::Primary(goal), Aspect::Role) = (goal, aspect) {
            let instance = self.instance(node);
            if facts.own.read_only || goal.acks.replicas() < instance.promised_acks {
                instance.promised_acks = goal.acks.replicas();
            }
        }
    }

    /// Adds the world's faults and its test writes to the report of a server that answers.
    pub(super) fn complete_report(&mut self, world: &mut World, node: u64, seen: &mut Observation) {
        let (at, now) = (self.at(node), world.now);
        if self.hides_position(world, at) {
            seen.position = Position::Unknown;
        }
        let store = world.store_at(at);
        let of_world = store.observe(now);
        (seen.stalled, seen.writes) = (of_world.stalled, of_world.writes);
        // A real disk keeps what a server with these settings has committed. The world's may not.
        seen.continues = seen
            .continues
            .filter(|run| of_world.continues == Some(*run));
        if store.is_broken && !store.is_open() {
            seen.health = Health::Failing;
            if let Observed::Following { linked } = &mut seen.role {
                *linked = false;
            }
        } else if now < store.loads_until && seen.health != Health::Failing {
            seen.health = Health::Starting;
        }
        store.facts.acks_max = seen.facts.acks_max;
        store.hides_position = seen.position == Position::Unknown;
        // The world drops the requests of a dead agent for a run that was not reported.
        store.run = seen.run;
        self.driver(node).shown = Some((seen.role, seen.position.clone()));
    }

    /// What the supervisor says of a server that does not answer. None if it answers.
    pub(super) fn silence(&mut self, world: &mut World, node: u64) -> Option<Answers<'static>> {
        let now = world.now;
        let store = world.store_at(self.at(node));
        let mut seen = store.observe(now);
        if store.process == Process::Running && store.unseen.is_none() {
            return None;
        }
        let copier = self.copier(now, node);
        let driver = self.driver(node);
        let nothing = (Observed::Nothing, Position::Unknown);
        let (role, position) = driver.shown.clone().unwrap_or(nothing);
        if seen.is_unseen() {
            let run = driver.shell.memory().run_number();
            seen = Observation::unseen(run, role, position, seen.note);
        } else {
            seen.position = position;
        }
        let server = ServerAnswers::Unanswered(Box::new(seen));
        Some(Answers { copier, server })
    }
}
