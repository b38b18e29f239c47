//! A model of Redis and of its driver, with which the real plan and the real repairs run in the
//! model world.
//!
//! The world's store has the data and the replication link. `server.rs` adds the settings and
//! accounts of Redis, and says what each command does to both. `read.rs` builds the facts, and
//! `run.rs` takes the steps, as the driver does. The model obeys every step, however harmful, so
//! only the plan keeps the promises. `simulation.rs` runs the random faults, and `conformance/`
//! compares the model with real servers.
//!
//! The model leaves out the configuration file, the clients' connections, a shared login for
//! replicas, replicas that an operator has attached, and full disks. It counts a replica's loss of
//! writes by the truth, and not by [`Received`](crate::facts::received::Received).

mod conformance;
mod read;
mod run;
mod server;
mod simulation;

use std::collections::BTreeSet;

use tenure_agent::driver::LongStepState;
use tenure_core::store::{
    Aspect, Attempt, FenceKind, Goal, Intent, Next, Observation, Observed, Repairs, RequestError,
    StoreRequest, Upkeep,
};
use tenure_core::{Millis, Moment, Position, Presence};
use tenure_world::store::Store;
use tenure_world::world::World;
use tenure_world::world::model::{At, Model};

use crate::facts::members::Members;
use crate::facts::notes::{Fork, Notes};
use crate::facts::tail::{DataMatch, DataPair, Tail};
use crate::facts::{Facts, Found, Pause};
use crate::plan::{self, Step};
use server::{Following, Server};

/// How often the repairs are planned while nothing changes.
const REPAIRS_EVERY: Millis = Millis(500);

/// All instances of one service.
#[derive(Clone)]
struct RedisModel {
    /// Node 1 comes first.
    instances: Vec<Instance>,
}

#[derive(Clone, Default)]
struct Instance {
    server: Server,
    notes: Notes,
    agent: AgentMemory,
    /// The writes in the files of saved tails.
    saved: BTreeSet<u64>,
    /// Whether the journal has an open act.
    has_open_intent: bool,
    /// Whether it had one when the instance was last attached.
    is_resync_journalled: bool,
}

/// What the driver forgets when the agent restarts.
#[derive(Clone, Default)]
struct AgentMemory {
    has_looked: bool,
    is_managed: bool,
    is_fence_due: bool,
    members: Option<Members>,
    paused: Option<(Pause, Moment)>,
    fenced_at: Moment,
    saving: Option<Save>,
    compared: Option<(DataPair, DataMatch)>,
    /// The former primary and its replication id, while it could not be reached.
    to_depose: Option<(tenure_core::Endpoint, String)>,
    /// The replicas that have a login from this agent, and since when.
    loans: Vec<(At, Moment)>,
    /// The latest observation for which the facts were built. None after a step.
    latest: Option<Reading>,
}

#[derive(Clone)]
struct Save {
    fork: Fork,
    tail: Tail,
    /// The writes that are in the file once it is complete.
    writes: Vec<u64>,
    ends: Moment,
}

/// The result of an observation. It is reused until the instance changes, because building the
/// facts is slow.
#[derive(Clone)]
struct Reading {
    at: Moment,
    of: Outline,
    role: Observed,
    position: Position,
    are_repairs_planned: bool,
}

/// All by which the world can change an instance's repairs, and its role and position while it
/// receives nothing.
#[derive(Clone, Copy, PartialEq)]
struct Outline {
    restarts: u64,
    is_linked: bool,
    is_syncing: bool,
    is_loading: bool,
    is_fenced: bool,
    lacks_login: bool,
    history: u64,
    length_at_rest: Option<usize>,
}

impl Outline {
    fn of(store: &Store, now: Moment) -> Self {
        Self {
            restarts: store.restarts,
            is_linked: store.linked,
            is_syncing: store.is_receiving_all(),
            is_loading: now < store.loads_until,
            is_fenced: store.fenced,
            lacks_login: store.lacks_login,
            history: store.history,
            length_at_rest: (!store.linked && !store.is_open()).then_some(store.log.len()),
        }
    }
}

struct ModelFacts {
    found: Found,
    /// A fault of the world hides the position. Redis itself does that only while it loads its
    /// data.
    hides_position: bool,
}

impl ModelFacts {
    fn new(facts: Facts, store: &Store) -> Self {
        Self {
            found: Found::Running(Box::new(facts)),
            hides_position: store.is_mute,
        }
    }

    fn running(&self) -> &Facts {
        let Found::Running(facts) = &self.found else {
            unreachable!("the world calls a model only for a store that answers");
        };
        facts
    }
}

impl RedisModel {
    fn instance(&mut self, at: At) -> &mut Instance {
        &mut self.instances[usize::try_from(at.node - 1).expect("in range")]
    }

    /// The instance, after the model has caught up with what the world has done to it.
    fn current(&mut self, world: &mut World, at: At) -> &mut Instance {
        let instance = self.instance(at);
        instance.server.catch_up(world, at);
        instance.check_overwritten(world, at);
        instance
    }
}

impl Instance {
    /// Promise 11: a full resync replaces writes that the primary lacks only after they were saved
    /// and the act was journalled.
    fn check_overwritten(&mut self, world: &mut World, at: At) {
        let overwritten = std::mem::take(&mut world.store_at(at).overwritten);
        if overwritten.is_empty() {
            return;
        }
        world.count("own writes replaced");
        let node = at.node;
        if let Some(write) = overwritten.iter().find(|write| !self.saved.contains(write)) {
            world.broken(&format!(
                "n{node} has discarded its own write {write} without saving it"
            ));
        }
        if !self.is_resync_journalled {
            world.broken(&format!(
                "n{node} has discarded its own writes without an entry in the journal"
            ));
        }
    }

    /// Checks a proven goal against the server's own state. The world's clients wait for replicas
    /// by themselves, so the world would not notice a primary that fails to demand them.
    fn check_reached(&self, goal: &Goal, aspect: Aspect) {
        let server = &self.server;
        match (goal, aspect) {
            (Goal::Primary(goal), Aspect::Role) => {
                assert_eq!(
                    server.following,
                    Following::Nobody,
                    "a promoted instance is a replica"
                );
                let is_enforced = server.min_replicas == goal.acks.replicas() && server.max_lag > 0;
                assert!(
                    is_enforced || server.is_paused_for_good,
                    "a promoted instance takes writes with min-replicas-to-write {}",
                    server.min_replicas
                );
            }
            (Goal::Primary(goal), Aspect::Members) => {
                let is_member = |node| goal.members.contains_key(node);
                assert!(
                    server.accounts.values().all(is_member),
                    "a non-member keeps its account"
                );
            }
            (Goal::Replica { .. }, Aspect::Role) => {
                assert_eq!(
                    server.min_replicas,
                    server::FENCE,
                    "a replica lacks the fence"
                );
            }
            (Goal::Idle, Aspect::Role) => {
                let follows = matches!(server.following, Following::Node(_));
                assert!(!follows, "an idle instance follows a primary");
            }
            (Goal::Primary(_) | Goal::Replica { .. } | Goal::Idle, _) => {}
        }
    }
}

impl Model for RedisModel {
    type Facts = ModelFacts;
    type Step = Step;

    const STEP_TIME: Millis = Millis(1);

    fn new(world: &World, _: usize) -> Self {
        Self {
            instances: vec![Instance::default(); world.nodes.len()],
        }
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<ModelFacts, RequestError> {
        self.current(world, at).server.maybe_drift(world, at);
        let facts = self.read_for(world, at, goal, aspect)?;
        Ok(ModelFacts::new(facts, world.store_at(at)))
    }

    fn plan(facts: &ModelFacts, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        let mut next = plan::plan(&facts.found, goal, attempt);
        if let Next::Reached(proof) = &mut next
            && facts.hides_position
        {
            proof.position = Position::Unknown;
        }
        next
    }

    fn before_step(&mut self, at: At, open_intent: Option<&Intent>) {
        self.instance(at).has_open_intent = open_intent.is_some();
    }

    fn run(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        facts: &ModelFacts,
    ) -> Result<(), RequestError> {
        let instance = self.current(world, at);
        if !is_periodic(step) {
            instance.agent.latest = None;
        }
        self.take(world, at, step, facts.running())
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Position {
        let instance = self.current(world, at);
        instance.agent.latest = None;
        instance.agent.members = None;
        instance.agent.is_managed = true;
        instance.fence(world, at, kind);
        if world.store_at(at).is_mute {
            return Position::Unknown;
        }
        let was_primary = instance.notes.as_primary().is_some();
        instance.server.replication(world, at).position(was_primary)
    }

    fn read_for_repairs(&mut self, world: &mut World, at: At) -> Option<ModelFacts> {
        self.end_loans(world, at);
        let now = world.now;
        let instance = self.current(world, at);
        let outline = Outline::of(world.store_at(at), now);
        let is_recent = |reading: &Reading| {
            reading.are_repairs_planned
                && reading.of == outline
                && now.since(reading.at) < REPAIRS_EVERY
        };
        if instance.agent.paused.is_none() && instance.agent.latest.as_ref().is_some_and(is_recent)
        {
            return None;
        }
        instance.server.maybe_drift(world, at);
        let facts = instance.read_for_observation(world, at);
        instance.agent.latest = Some(Reading {
            at: now,
            of: outline,
            role: facts.role(),
            position: facts.position(),
            are_repairs_planned: true,
        });
        Some(ModelFacts::new(facts, world.store_at(at)))
    }

    fn repairs(facts: &ModelFacts, _: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(&facts.found)
    }

    /// The world's observation. The role and the position of an instance that receives nothing come
    /// from the real facts, because they depend on the driver's notes.
    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        let now = world.now;
        let instance = self.current(world, at);
        let store = world.store_at(at);
        let mut seen = store.observe(now);
        let answers = seen.presence == Presence::Running && seen.role != Observed::Nothing;
        if !answers || store.linked || store.is_open() {
            return seen;
        }
        let is_mute = store.is_mute;
        let outline = Outline::of(store, now);
        let reading = match instance.agent.latest.take() {
            Some(reading) if reading.of == outline => reading,
            Some(_) | None => {
                let facts = instance.facts(world, at);
                Reading {
                    at: now,
                    of: outline,
                    role: facts.role(),
                    position: facts.position(),
                    are_repairs_planned: false,
                }
            }
        };
        seen.role = reading.role;
        if !is_mute {
            seen.position = reading.position.clone();
        }
        instance.agent.latest = Some(reading);
        seen
    }

    fn fulfilled(&mut self, at: At, request: &StoreRequest, facts: Option<&ModelFacts>) {
        let instance = self.instance(at);
        instance.agent.latest = None;
        if *request == StoreRequest::Fence(FenceKind::Switchover) {
            instance.agent.paused = Some((Pause::SwitchoverFence, instance.agent.fenced_at));
        }
        let (StoreRequest::Reach { goal, aspect }, Some(facts)) = (request, facts) else {
            return;
        };
        instance.check_reached(goal, *aspect);
        if *aspect != Aspect::Role {
            return;
        }
        match goal {
            Goal::Primary(_) => instance.agent.is_fence_due = false,
            Goal::Replica { epoch, primary, .. } => {
                instance.agent.is_fence_due = false;
                facts
                    .running()
                    .note_following(&mut instance.notes, *epoch, primary);
            }
            Goal::Idle => {}
        }
    }

    fn agent_started(&mut self, at: At) {
        let instance = self.instance(at);
        instance.agent = AgentMemory {
            is_managed: instance.notes.role.is_some(),
            ..AgentMemory::default()
        };
    }
}

/// Whether the plan repeats this step although it changes nothing at the instance.
fn is_periodic(step: &Step) -> bool {
    matches!(step, Step::Relink(_) | Step::Depose(_))
        || matches!(step, Step::Admit(admission) if admission.is_done())
}

impl AgentMemory {
    fn forget_tail(&mut self) {
        self.saving = None;
        self.compared = None;
    }

    fn comparing(&self) -> LongStepState<DataPair, DataMatch> {
        match self.compared.clone() {
            Some((key, output)) => LongStepState::Done { key, output },
            None => LongStepState::Idle,
        }
    }
}
