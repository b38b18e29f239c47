//! A model of Redis, with which the real memory, the real plan and the real repairs run in the
//! model world.
//!
//! The world's store has the data and the replication link. `server.rs` adds the settings and
//! accounts of Redis, and obeys the commands that the real memory gives. `read.rs` answers the
//! memory's questions, and `run.rs` stands in for the driver's other tasks. The model obeys every
//! command, however harmful, so only the driver keeps the promises. `simulation.rs` runs the random
//! faults, and `conformance/` compares the model with real servers.
//!
//! The model leaves out the periodic checks, the configuration file, the clients' connections, a
//! shared login for replicas, replicas that an operator has attached, and full disks. The world
//! stands in for the supervisor, which reports an instance that does not answer.

mod conformance;
mod read;
mod run;
mod server;
mod simulation;

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::former_primary::Deposal;
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::settings::OnDiverged;
use tenure_client::store::Purpose;
use tenure_core::failover::Presence;
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Intent, Next, Observation, Observed, Repairs, RequestError,
    StoreRequest, Upkeep,
};
use tenure_core::records::Health;
use tenure_core::values::{Millis, Moment, Position};
use tenure_world::store::Store;
use tenure_world::world::World;
use tenure_world::world::model::{At, Model, refused};

use crate::commands;
use crate::facts::answers::Silence;
use crate::facts::notes::{Fork, Notes};
use crate::facts::tail::{DataMatch, DataPair, Tail};
use crate::facts::{Facts, Found, PlanSettings};
use crate::memory::{Effect, Memory};
use crate::plan::{self, Step};
use server::{Following, MAX_LAG, Server, address, endpoint, store_of};

/// How often an instance is read while nothing changes but the length of its log. The driver is not
/// optimized in tests, and a reading for each observation would take most of their time.
const READ_EVERY: Millis = Millis(500);

/// All instances of one service.
#[derive(Clone)]
struct RedisModel {
    service: usize,
    /// Node 1 comes first.
    instances: Vec<Instance>,
}

#[derive(Clone)]
struct Instance {
    server: Server,
    memory: Memory,
    tasks: Tasks,
    /// None after a step.
    latest: Option<Reading>,
    /// The writes in the files of saved tails.
    saved: BTreeSet<u64>,
    /// The run that the driver had reported when the replica last acknowledged a write.
    acknowledged_as: Option<u64>,
    /// Whether the journal has an open act.
    has_open_intent: bool,
    /// Whether it had one when the instance was last attached.
    is_resync_journalled: bool,
}

/// Stands in for the driver's tasks, which end with the agent.
#[derive(Clone, Default)]
struct Tasks {
    is_probing: bool,
    fenced_at: Moment,
    saving: Option<Save>,
    compared: Option<(DataPair, DataMatch)>,
    deposing: Option<Deposing>,
    /// The replicas that have a login from this agent, and since when.
    loans: Vec<(At, Moment)>,
}

impl Tasks {
    /// Ends a deposal as the supervisor of the process does.
    fn hear(&mut self, request: impl FnOnce() -> StoreRequest) {
        self.deposing
            .take_if(|_| Deposal::is_ended_by_request(&request()));
    }

    fn saw(&mut self, seen: &Observation) {
        self.deposing
            .take_if(|deposing| deposing.deposal.is_ended_by_observation(seen));
    }
}

/// A new primary's fence of the primary before.
#[derive(Clone)]
struct Deposing {
    deposal: Deposal,
    /// The replication id of the epoch that has ended.
    history: String,
}

#[derive(Clone)]
struct Save {
    fork: Fork,
    tail: Tail,
    /// The writes that are in the file once it is complete.
    writes: Vec<u64>,
    ends: Moment,
}

/// A reading for which the repairs were planned.
#[derive(Clone)]
struct Reading {
    at: Moment,
    of: Outline,
    /// The report after those repairs.
    seen: Option<Observation>,
}

/// All by which the world can change an instance's repairs or its report, except the writes that it
/// takes or receives.
#[derive(Clone, Copy, PartialEq)]
struct Outline {
    run: u64,
    is_linked: bool,
    is_syncing: bool,
    is_loading: bool,
    is_fenced: bool,
    is_jammed: bool,
    lacks_login: bool,
    history: u64,
    attached: usize,
    length_at_rest: Option<usize>,
}

impl Outline {
    fn of(world: &World, at: At) -> Self {
        let (store, now) = (store_of(world, at), world.now);
        Self {
            run: store.run,
            is_linked: store.linked,
            is_syncing: store.is_receiving_all(),
            is_loading: now < store.loads_until,
            is_fenced: store.fenced,
            is_jammed: store.jammed,
            lacks_login: store.lacks_login,
            history: store.history,
            attached: server::attached_to(world, at).count(),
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
        let facts = self.found.running();
        facts.expect("the world calls a model only for a store that answers")
    }
}

fn index(at: At) -> usize {
    usize::try_from(at.node - 1).expect("in range")
}

impl RedisModel {
    fn instance(&mut self, at: At) -> &mut Instance {
        &mut self.instances[index(at)]
    }

    fn read_for_observation(&mut self, world: &mut World, at: At) -> Facts {
        let facts = self.read_for(world, at, Purpose::Observation);
        facts.expect("only a reading for a goal fails")
    }

    /// The real report of a store that answers. `truth` is the world's observation, which has the
    /// latest writes.
    fn report(&mut self, world: &mut World, at: At, truth: &Observation) -> Observation {
        let (now, store) = (world.now, store_of(world, at));
        let instance = self.instance(at);
        if let Some(reading) = instance.recent(world, at)
            && !store.jammed
            && let Some(mut seen) = reading.seen.clone()
        {
            if reading.of.length_at_rest.is_none() {
                seen.position = truth.position.clone();
                seen.facts.test_write = seen.facts.test_write.and(truth.facts.test_write);
                seen.writes = instance.probe(store, now).writes;
            }
            return seen;
        }
        let facts = self.read_for_observation(world, at);
        let instance = self.instance(at);
        let was_probing = instance.tasks.is_probing;
        let seen = instance.update(|memory| memory.report(&facts, now));
        instance.tasks.saw(&seen);
        instance.take_run_number(world, at, seen.run);
        let are_repairs_planned = instance.recent(world, at).is_some();
        let may_repeat = was_probing == instance.tasks.is_probing;
        if let Some(reading) = instance.latest.as_mut().filter(|_| are_repairs_planned) {
            reading.seen = may_repeat.then(|| seen.clone());
        }
        seen
    }

    /// The instance, after the model has caught up with what the world has done to it.
    fn current(&mut self, world: &mut World, at: At) -> &mut Instance {
        let instance = self.instance(at);
        instance.server.catch_up(world, at);
        instance.check_overwritten(world, at);
        instance
    }
}

/// The memory of an agent that starts with these notes.
fn memory_of(at: At, notes: Notes) -> Memory {
    let settings = PlanSettings {
        endpoint: endpoint(at),
        announced: address(at),
        shared_user: None,
        max_lag_s: MAX_LAG.into(),
        link_within: Duration::from_millis(100),
        on_diverged: OnDiverged::SaveAndResync,
        save_dir: String::new(),
    };
    Memory::new(settings, notes)
}

impl Instance {
    fn new(at: At) -> Self {
        Self {
            server: Server::default(),
            memory: memory_of(at, Notes::default()),
            tasks: Tasks::default(),
            latest: None,
            saved: BTreeSet::new(),
            acknowledged_as: None,
            has_open_intent: false,
            is_resync_journalled: false,
        }
    }

    /// Changes the memory, and carries out its effects.
    fn update<T>(&mut self, change: impl FnOnce(&mut Memory) -> T) -> T {
        let result = change(&mut self.memory);
        for effect in self.memory.take_effects() {
            match effect {
                Effect::TurnProbe(epoch) => self.tasks.is_probing = epoch.is_some(),
                Effect::ForgetTail => (self.tasks.saving, self.tasks.compared) = (None, None),
                Effect::AimProbe { .. } | Effect::ResetProbe | Effect::WatchProcess => {}
            }
        }
        result
    }

    /// The latest observation, if it still holds.
    fn recent(&self, world: &World, at: At) -> Option<&Reading> {
        let reading = self.latest.as_ref()?;
        let holds = world.now.since(reading.at) < READ_EVERY
            && self.memory.pause(world.now).is_none()
            && reading.of == Outline::of(world, at);
        holds.then_some(reading)
    }

    /// Passes on the world's observation of a store that does not answer.
    fn hear_silence(&mut self, mut seen: Observation) -> Observation {
        if seen.run != 0 {
            seen.run = self.memory.run_number();
        }
        self.tasks.saw(&seen);
        let copy = Box::new(seen.clone());
        let silence = if seen.presence == Presence::Exited {
            Silence::Exited(StartFacts::default(), copy)
        } else if seen.is_unseen() {
            Silence::LockedOut(copy)
        } else {
            Silence::Unanswered(copy)
        };
        self.latest = None;
        self.update(|memory| memory.interpret_silence(silence));
        seen
    }

    /// Lets the world go on under the run number that the driver reports. The world raises its
    /// number when a replica discards its data, and the driver must have left the run in which
    /// those have acknowledged writes.
    fn take_run_number(&self, world: &mut World, at: At, reported: u64) {
        let store = world.store_at(at);
        let has_discarded = store.run != store.shown && store.is_receiving_all();
        store.run = reported;
        if has_discarded && self.acknowledged_as == Some(reported) {
            let node = at.node;
            world.broken(&format!(
                "n{node} has discarded acknowledged writes, and reports the same run"
            ));
        }
    }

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

    fn new(world: &World, service: usize) -> Self {
        let instance = |node| Instance::new(At { node, service });
        Self {
            service,
            instances: world.node_ids().map(instance).collect(),
        }
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<ModelFacts, RequestError> {
        let instance = self.current(world, at);
        instance.server.maybe_drift(world, at);
        instance.latest = None;
        instance.tasks.hear(|| StoreRequest::Reach {
            goal: goal.clone(),
            aspect,
        });
        instance.update(|memory| memory.accept(goal, aspect));
        let facts = self.read_for(world, at, Purpose::Goal(goal, aspect));
        let facts = facts.map_err(|error| refused(&error.to_string()))?;
        let (shown, run) = (
            world.store_at(at).shown,
            self.instance(at).memory.run_number(),
        );
        if goal.relies_on_data(aspect) && shown != run {
            return Err(refused("the data are not those that were reported"));
        }
        Ok(ModelFacts::new(facts, world.store_at(at)))
    }

    fn run_number(&self, _: &World, at: At, _: &ModelFacts) -> u64 {
        self.instances[index(at)].memory.run_number()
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
            instance.latest = None;
        }
        self.take(world, at, step, facts.running())
    }

    fn tick(&mut self, world: &mut World) {
        for (node, instance) in (1..).zip(&mut self.instances) {
            if let Some(store) = world.store_of(node, self.service)
                && store.linked
            {
                instance.acknowledged_as = Some(store.shown);
            }
        }
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Position {
        let instance = self.current(world, at);
        instance.latest = None;
        instance.tasks.hear(|| StoreRequest::Fence(kind));
        instance.update(Memory::begin_fence);
        let fence = match kind {
            FenceKind::Full => commands::fence(MAX_LAG.into()),
            FenceKind::Switchover => commands::orderly_fence(MAX_LAG.into()),
        };
        instance.server.fence(world, at, &fence);
        instance.tasks.fenced_at = world.now;
        if world.store_at(at).is_mute {
            return Position::Unknown;
        }
        let own = instance.server.replication(world, at);
        instance.memory.position_at_fence(&own)
    }

    fn read_for_repairs(&mut self, world: &mut World, at: At) -> Option<ModelFacts> {
        self.end_loans(world, at);
        self.go_on_deposing(world, at);
        let instance = self.current(world, at);
        if instance.recent(world, at).is_some() {
            return None;
        }
        instance.server.maybe_drift(world, at);
        instance.latest = Some(Reading {
            at: world.now,
            of: Outline::of(world, at),
            seen: None,
        });
        let facts = self.read_for_observation(world, at);
        Some(ModelFacts::new(facts, world.store_at(at)))
    }

    fn repairs(facts: &ModelFacts, _: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(&facts.found)
    }

    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        let now = world.now;
        let instance = self.current(world, at);
        let truth = world.store_at(at).observe(now);
        if truth.presence != Presence::Running || truth.role == Observed::Nothing {
            return instance.hear_silence(truth);
        }
        // The world observes during a request too. An agent does not, so it never reports a new
        // process before the repairs have fenced that.
        if instance.memory.notes().runs.process() != Some(&instance.server.run) {
            return Observation {
                presence: Presence::Running,
                health: Health::Failing,
                ..Observation::nothing()
            };
        }
        let mut seen = self.report(world, at, &truth);
        // No answer of Redis shows these two faults of the world.
        if world.store_at(at).is_mute {
            seen.position = Position::Unknown;
        }
        if truth.health == Health::Failing {
            seen.health = Health::Failing;
        }
        seen
    }

    fn fulfilled(&mut self, at: At, request: &StoreRequest, facts: Option<&ModelFacts>) {
        let instance = self.instance(at);
        instance.latest = None;
        match request {
            StoreRequest::Fence(kind) => {
                let now = instance.tasks.fenced_at;
                instance.update(|memory| memory.finish_fence(*kind, now));
            }
            StoreRequest::Reach { goal, aspect } => instance.check_reached(goal, *aspect),
            StoreRequest::Probe(_) | StoreRequest::Rebuild(_) => {}
        }
        instance.update(|memory| memory.fulfilled(request, facts.map(ModelFacts::running)));
    }

    fn agent_started(&mut self, at: At) {
        let instance = self.instance(at);
        instance.memory = memory_of(at, instance.memory.notes().clone());
        instance.tasks = Tasks::default();
        instance.latest = None;
    }
}

/// Whether the plan repeats this step although it changes nothing at the instance.
fn is_periodic(step: &Step) -> bool {
    matches!(step, Step::Relink(_) | Step::Depose(_))
        || matches!(step, Step::Admit(admission) if admission.is_done())
}
