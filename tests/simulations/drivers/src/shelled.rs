//! Passes the world's calls of a store on to the shell, as the agent's reconciler does.

use std::collections::BTreeMap;
use std::rc::Rc;

use tenure_agent::driver::shell::{self, Database as _, DriverMemory, Tasks as _};
use tenure_client::store::{FenceResult, Purpose, StoreError, WriteAccess};
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Intent, Next, Observation, Repairs, RequestError,
    StoreRequest, Upkeep,
};
use tenure_core::values::{Epoch, Millis, Moment, Position};
use tenure_world::world::World;
use tenure_world::world::model::{Answer, At, Failure, Model};

use crate::visit::{Visit, at_once, no_answer, store_error};
use crate::{Facts, ModelledDatabase, STEP_TIME, Step};

/// A modelled database with its real driver.
pub struct Shelled<D: ModelledDatabase> {
    /// The instances.
    pub database: D,
    /// By node: the reading for the latest repairs with its time, unless anything has followed. As
    /// in the agent, the report then uses it too.
    repaired: BTreeMap<u64, (Moment, Rc<Facts<D>>)>,
}

/// The facts of one reading.
pub struct Reading<F> {
    /// What the memory has made of the answers.
    pub facts: Rc<F>,
    run: u64,
    hides_position: bool,
}

impl<D: ModelledDatabase> Clone for Shelled<D> {
    fn clone(&self) -> Self {
        Self {
            database: self.database.clone(),
            repaired: self.repaired.clone(),
        }
    }
}

impl<D: ModelledDatabase> From<D> for Shelled<D> {
    fn from(database: D) -> Self {
        let repaired = BTreeMap::new();
        Self { database, repaired }
    }
}

impl<D: ModelledDatabase> Shelled<D> {
    fn visit<'a>(&'a mut self, world: &'a mut World, at: At) -> Visit<'a, D> {
        self.repaired.remove(&at.node);
        Visit::new(&mut self.database, world, at)
    }

    /// The facts of a new reading.
    ///
    /// # Errors
    /// The store does not answer, and the reading is for a goal.
    pub fn read_for(
        &mut self,
        world: &mut World,
        at: At,
        purpose: Purpose<'_>,
    ) -> Result<Reading<Facts<D>>, StoreError> {
        self.database.catch_up(world, at);
        let mut visit = self.visit(world, at);
        let facts = Rc::new(at_once(visit.read(purpose))?);
        Ok(Reading {
            facts,
            run: visit.shell().memory().run_number(),
            hides_position: self.database.hides_position(world, at),
        })
    }

    fn read_observation(&mut self, world: &mut World, at: At) -> Reading<Facts<D>> {
        let reading = self.read_for(world, at, Purpose::Observation);
        reading.expect("an observation turns each error into facts")
    }

    /// The position of an instance that its memory takes for fenced already.
    fn read_fence_back(&mut self, world: &mut World, at: At) -> Position {
        let store = world.store_at(at);
        let shown = store.shown;
        if store.writable {
            world.broken(&format!("n{} counts as fenced, but takes writes", at.node));
        }
        let seen = self.observe(world, at);
        match seen.run != 0 && seen.run == shown {
            true => seen.position,
            false => Position::Unknown,
        }
    }
}

impl<D: ModelledDatabase> Model for Shelled<D> {
    type Facts = Reading<Facts<D>>;
    type Step = Step<D>;

    const STEP_TIME: Millis = STEP_TIME;

    fn new(world: &World, service: usize) -> Self {
        D::new(world, service).into()
    }

    fn accept(&mut self, world: &mut World, at: At, request: &StoreRequest) {
        let mut request = request.clone();
        let accepted = at_once(shell::accept(&mut self.visit(world, at), &mut request));
        accepted.expect("no instance has two agents");
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Self::Facts, RequestError> {
        let reading = self.read_for(world, at, Purpose::Goal(goal, aspect));
        reading.map_err(|error| RequestError::from(&error))
    }

    fn run_number(&self, _: &World, _: At, reading: &Self::Facts) -> u64 {
        reading.run
    }

    fn plan(reading: &Self::Facts, goal: &Goal, attempt: &Attempt<Step<D>>) -> Next<Step<D>> {
        let mut next = D::Memory::plan(&reading.facts, goal, attempt);
        if let Next::Reached(proof) = &mut next
            && reading.hides_position
        {
            proof.position = Position::Unknown;
        }
        next
    }

    fn before_step(&mut self, at: At, open_intent: Option<&Intent>) {
        self.database.see_open_intent(at, open_intent);
    }

    fn run(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step<D>,
        reading: &Self::Facts,
        answer: Answer,
    ) -> Result<(), RequestError> {
        self.database.catch_up(world, at);
        let mut visit = self.visit(world, at).with(answer);
        let access = WriteAccess::for_operator();
        let ran = at_once(shell::run(&mut visit, step, &reading.facts, &access));
        ran.map_err(|error| RequestError::from(&error))
    }

    fn time_of(&self, world: &World, at: At, step: &Step<D>) -> Millis {
        self.database.time_of(world, at, step)
    }

    fn destroys(step: &Step<D>) -> bool {
        D::destroys(step)
    }

    fn tick(&mut self, world: &mut World) {
        for node in world.node_ids() {
            if let Some(driver) = self.database.driver_on(node) {
                driver.shell().host_mut().now = world.now;
            }
        }
        self.database.tick(world);
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind, answer: Answer) -> Position {
        self.database.catch_up(world, at);
        let mut visit = self.visit(world, at).with(answer);
        let access = WriteAccess::for_operator();
        match at_once(shell::fence(&mut visit, kind, &access)) {
            Ok(FenceResult::ReadBack) => self.read_fence_back(world, at),
            Ok(FenceResult::At(position)) if !self.database.hides_position(world, at) => position,
            _ => Position::Unknown,
        }
    }

    fn rebuild(&mut self, world: &mut World, at: At, epoch: Epoch) -> Result<(), RequestError> {
        let noted = shell::rebuild(&mut self.visit(world, at), epoch);
        noted.map_err(|error| RequestError::from(&error))
    }

    fn read_for_repairs(&mut self, world: &mut World, at: At) -> Option<Self::Facts> {
        self.visit(world, at);
        if !self.database.is_worth_repairing(world, at) {
            return None;
        }
        let reading = self.read_observation(world, at);
        let shared = (world.now, Rc::clone(&reading.facts));
        self.repaired.insert(at.node, shared);
        Some(reading)
    }

    fn repairs(reading: &Self::Facts, upkeep: Upkeep<'_>) -> Repairs<Step<D>> {
        D::Memory::repairs(&reading.facts, upkeep)
    }

    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        let repaired = self.repaired.remove(&at.node);
        if let Some(seen) = self.database.observe_unread(world, at) {
            return seen;
        }
        let facts = match repaired.filter(|(read_at, _)| *read_at == world.now) {
            Some((_, facts)) => facts,
            None => self.read_observation(world, at).facts,
        };
        shell::report(&mut self.visit(world, at), &facts)
    }

    fn concluded(
        &mut self,
        world: &mut World,
        at: At,
        request: &StoreRequest,
        outcome: Result<Option<&Self::Facts>, &Failure>,
    ) {
        let outcome = match outcome {
            Ok(reading) => Ok(reading.map(|reading| &*reading.facts)),
            Err(Failure::Halted(halt)) => Err(StoreError::from(halt.clone())),
            Err(Failure::Failed(error)) => Err(store_error(error)),
            Err(Failure::Unanswered) => Err(no_answer()),
        };
        let outcome = outcome.as_ref().copied();
        shell::conclude(&mut self.visit(world, at), request, outcome);
    }

    /// The notes go through JSON, so that a field which the journal leaves out is lost here too.
    fn agent_started(&mut self, at: At) {
        self.repaired.remove(&at.node);
        let Some(driver) = self.database.driver_on(at.node) else {
            return;
        };
        let journal = serde_json::to_string(driver.shell().memory().notes());
        let notes = journal.and_then(|journal| serde_json::from_str(&journal));
        let notes = notes.expect("a new agent can read the journal");
        self.database.restart_driver(at, notes);
    }
}
