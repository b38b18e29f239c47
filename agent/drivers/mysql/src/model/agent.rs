//! The shell around the driver's real [`Memory`]: its tasks, and the order in which it is called.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use tenure_agent::driver::InstanceAt;
use tenure_agent::driver::former_primary::Deposal;
use tenure_core::failover::store::{
    Aspect, Goal, Observation, Observed, RequestError, StoreRequest,
};
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Moment, Position};
use tenure_world::store::Process;
use tenure_world::world::World;
use tenure_world::world::model::refused;

use super::Sql;
use super::rejoin::CopyTask;
use super::steps::Deposing;
use crate::answers::{Answers, ServerAnswers};
use crate::facts::{Notes, Reading, Tail, TailKey};
use crate::memory::{Effect, Memory, Task};
use crate::settings::Settings;

/// The driver of one instance.
#[derive(Debug, Clone)]
pub(super) struct Driver {
    settings: Arc<Settings>,
    pub(super) memory: Memory,
    /// The session of the agent at the latest tick.
    pub(super) session: u64,
    pub(super) tasks: Tasks,
    /// The latest observation's reading with its time, unless a step has followed.
    pub(super) reading: Option<(Moment, Rc<Reading>)>,
    /// What the supervisor of the process repeats while the server does not answer.
    shown: Option<(Observed, Position)>,
}

/// The work that ends with the agent.
#[derive(Debug, Clone, Default)]
pub(super) struct Tasks {
    pub(super) tail: Option<(TailKey, Tail)>,
    pub(super) copy: Option<CopyTask>,
    pub(super) deposing: Option<Deposing>,
    /// The primary whose tables are listed, and when.
    pub(super) listing: Option<(Endpoint, Moment)>,
    /// The primary whose GTID sets are read.
    pub(super) asked_for_gtids: Option<Endpoint>,
}

impl Tasks {
    /// Ends a deposal as the supervisor of the process does.
    pub(super) fn hear(&mut self, request: impl FnOnce() -> StoreRequest) {
        self.deposing
            .take_if(|_| Deposal::is_ended_by_request(&request()));
    }

    fn saw(&mut self, seen: &Observation) {
        self.deposing
            .take_if(|deposing| deposing.deposal.is_ended_by_observation(seen));
    }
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
            memory: Memory::new(Arc::clone(&settings), endpoint, Notes::default()),
            settings,
            session: 0,
            tasks: Tasks::default(),
            reading: None,
            shown: None,
        }
    }

    /// Forgets all that is not in the journal.
    pub(super) fn restart(&mut self) {
        let notes = self.memory.notes().clone();
        self.memory = Memory::new(Arc::clone(&self.settings), &self.settings.endpoint, notes);
        self.tasks = Tasks::default();
        self.reading = None;
        self.shown = None;
    }

    /// Changes the memory, and carries out its effects.
    pub(super) fn remember<T>(&mut self, now: Moment, change: impl FnOnce(&mut Memory) -> T) -> T {
        let result = change(&mut self.memory);
        let tasks = &mut self.tasks;
        for effect in self.memory.take_effects() {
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
        result
    }
}

impl Sql {
    /// Runs the real reading on these first answers.
    fn inquire(
        &mut self,
        world: &World,
        node: u64,
        answers: Answers<'_>,
    ) -> Result<Rc<Reading>, RequestError> {
        let now = world.now;
        let driver = self.driver(node);
        let mut inquiry = driver.remember(now, |memory| memory.interpret(answers, now));
        while let Some((question, facts)) = inquiry.next_question() {
            let answer = self.answer(world, node, question, facts);
            let driver = self.driver(node);
            let heard = driver.remember(now, |memory| inquiry.hear(memory, answer, now));
            heard.map_err(|error| refused(&error.to_string()))?;
        }
        Ok(Rc::new(inquiry.into_reading()))
    }

    pub(super) fn read_for(
        &mut self,
        world: &World,
        node: u64,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Rc<Reading>, RequestError> {
        let now = world.now;
        let driver = self.driver(node);
        driver.reading = None;
        driver.tasks.hear(|| StoreRequest::Reach {
            goal: goal.clone(),
            aspect,
        });
        driver.remember(now, |memory| memory.accept(goal, aspect, now));
        let answers = self.query_for_goal(world, node, goal, aspect)?;
        let mut reading = self.inquire(world, node, answers)?;
        let hides_position = self.hides_position(world, node);
        let Reading::Running(facts) = Rc::make_mut(&mut reading) else {
            return Ok(reading);
        };
        if hides_position {
            facts.notes.lacks_for_good = Some(String::new());
        }
        if let (Goal::Primary(goal), Aspect::Role) = (goal, aspect) {
            let instance = self.instance(node);
            if facts.own.read_only || goal.acks.replicas() < instance.promised_acks {
                instance.promised_acks = goal.acks.replicas();
            }
        }
        Ok(reading)
    }

    /// Whether the world has taken the store's position away. It gives no cause that a server could
    /// show, so the model lays this over the driver's result.
    pub(super) fn hides_position(&self, world: &World, node: u64) -> bool {
        let store = self.store(world, node);
        store.is_mute || world.now < store.loads_until
    }

    /// The reading of an observation, at a server that answers. As in the real loop, the repairs
    /// and the report share one unless a step comes between them.
    pub(super) fn read_observation(&mut self, world: &World, node: u64) -> Rc<Reading> {
        let latest = self.driver(node).reading.take();
        if let Some((_, reading)) = latest.filter(|(at, _)| *at == world.now) {
            return reading;
        }
        let answers = self.query_for_observation(world, node);
        let reading = self.inquire(world, node, answers);
        reading.expect("an observation turns each error into a remark")
    }

    /// The real report. The world stands in for the supervisor of the process and for the probe.
    pub(super) fn observation(&mut self, world: &mut World, node: u64) -> Observation {
        let now = world.now;
        let store = world.store_at(self.at(node));
        let of_world = store.observe(now);
        if store.process != Process::Running || store.unseen.is_some() {
            return self.unanswered(now, node, of_world);
        }
        let is_broken = store.is_broken && !store.is_open();
        let is_loading = now < store.loads_until;
        let reading = self.read_observation(world, node);
        let mut seen = self
            .driver(node)
            .remember(now, |memory| memory.report(&reading, now));
        (seen.stalled, seen.writes) = (of_world.stalled, of_world.writes);
        // A real disk keeps what a server with these settings has committed. The world's may not.
        seen.continues = seen
            .continues
            .filter(|run| of_world.continues == Some(*run));
        if self.hides_position(world, node) {
            seen.position = Position::Unknown;
        }
        if is_broken {
            seen.health = Health::Failing;
            if let Observed::Following { linked } = &mut seen.role {
                *linked = false;
            }
        } else if is_loading && seen.health != Health::Failing {
            seen.health = Health::Starting;
        }
        let store = world.store_at(self.at(node));
        store.facts.acks_max = seen.facts.acks_max;
        store.hides_position = seen.position == Position::Unknown;
        // The world drops the requests of a dead agent for a run that was not reported.
        store.run = seen.run;
        self.driver(node).tasks.saw(&seen);
        self.driver(node).shown = Some((seen.role, seen.position.clone()));
        seen
    }

    fn unanswered(&mut self, now: Moment, node: u64, mut seen: Observation) -> Observation {
        let copier = self.copier(now, node);
        let driver = self.driver(node);
        let nothing = (Observed::Nothing, Position::Unknown);
        let (role, position) = driver.shown.clone().unwrap_or(nothing);
        if seen.is_unseen() {
            seen = Observation::unseen(
                driver.memory.notes().runs.number(),
                role,
                position,
                seen.note,
            );
        } else {
            seen.position = position;
        }
        driver.tasks.saw(&seen);
        let server = ServerAnswers::Unanswered(Box::new(seen));
        driver.remember(now, |memory| {
            let inquiry = memory.interpret(Answers { copier, server }, now);
            memory.report(&inquiry.into_reading(), now)
        })
    }
}
