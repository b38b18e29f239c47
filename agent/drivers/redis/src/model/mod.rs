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

use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::settings::OnDiverged;
use tenure_agent::driver::shell::{self, DriverMemory as _, Shell, Tasks as _};
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::Presence;
use tenure_core::failover::store::{
    Aspect, FenceKind, Goal, Intent, Observation, RequestError, StoreRequest,
};
use tenure_core::records::Health;
use tenure_core::values::{Millis, Moment, Position};
use tenure_simulated_drivers::{ModelledDatabase, SimulatedHost};
use tenure_world::store::Process;
use tenure_world::world::World;
use tenure_world::world::model::{At, refused};

use crate::commands::{self, Change};
use crate::facts::answers::Silence;
use crate::facts::info::Replication;
use crate::facts::notes::{Fork, Notes};
use crate::facts::tail::{DataMatch, DataPair, Tail};
use crate::facts::{Found, PlanSettings};
use crate::memory::{Effect, Memory};
use crate::plan::Step;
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
    shell: Shell<Memory, SimulatedHost>,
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
    saving: Option<Save>,
    compared: Option<(DataPair, DataMatch)>,
    /// The replication id of the epoch whose primary the deposal fences.
    deposed_history: String,
    /// Whether the primary still has the account with which the prepared step logs in.
    has_login: Option<bool>,
    /// The replicas that have a login from this agent, and since when.
    loans: Vec<(At, Moment)>,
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
    was_probing: bool,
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

fn index(at: At) -> usize {
    usize::try_from(at.node - 1).expect("in range")
}

impl RedisModel {
    fn instance(&mut self, at: At) -> &mut Instance {
        &mut self.instances[index(at)]
    }

    /// The instance, after the model has caught up with what the world has done to it.
    fn current(&mut self, world: &mut World, at: At) -> &mut Instance {
        let instance = self.instance(at);
        instance.server.catch_up(world, at);
        instance.check_overwritten(world, at);
        instance
    }
}

/// The shell of an agent that starts with these notes.
fn shell_of(at: At, notes: Notes) -> Shell<Memory, SimulatedHost> {
    let settings = PlanSettings {
        endpoint: endpoint(at),
        announced: address(at),
        shared_user: None,
        max_lag_s: MAX_LAG.into(),
        link_within: Duration::from_millis(100),
        on_diverged: OnDiverged::SaveAndResync,
        save_dir: String::new(),
    };
    Shell::on(SimulatedHost::default(), Memory::new(settings, notes))
}

impl shell::Tasks for Instance {
    type Memory = Memory;
    type Host = SimulatedHost;

    fn shell(&mut self) -> &mut Shell<Memory, SimulatedHost> {
        &mut self.shell
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::TurnProbe(epoch) => self.tasks.is_probing = epoch.is_some(),
                Effect::ForgetTail => (self.tasks.saving, self.tasks.compared) = (None, None),
                Effect::AimProbe { .. } | Effect::ResetProbe | Effect::WatchProcess => {}
            }
        }
    }
}

impl Instance {
    fn new(at: At) -> Self {
        Self {
            server: Server::default(),
            shell: shell_of(at, Notes::default()),
            tasks: Tasks::default(),
            latest: None,
            saved: BTreeSet::new(),
            acknowledged_as: None,
            has_open_intent: false,
            is_resync_journalled: false,
        }
    }

    /// The latest observation, if it still holds.
    fn recent(&self, world: &World, at: At) -> Option<&Reading> {
        let reading = self.latest.as_ref()?;
        let holds = world.now.since(reading.at) < READ_EVERY
            && self.shell.memory().pause(world.now).is_none()
            && reading.of == Outline::of(world, at);
        holds.then_some(reading)
    }

    /// Passes on the world's observation of a store that does not answer.
    fn hear_silence(&mut self, mut seen: Observation) -> Found {
        if seen.run != 0 {
            seen.run = self.shell.memory().run_number();
        }
        let silence = if seen.presence == Presence::Exited {
            Silence::Exited(StartFacts::default(), Box::new(seen))
        } else if seen.is_unseen() {
            Silence::LockedOut(Box::new(seen))
        } else {
            Silence::Unanswered(Box::new(seen))
        };
        self.latest = None;
        self.remember(|memory, _| memory.interpret_silence(silence))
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

fn is_silent(world: &World, at: At) -> bool {
    let store = store_of(world, at);
    store.process != Process::Running || store.unseen.is_some()
}

/// Adds the two faults of the world that no answer of Redis shows.
fn add_faults(world: &mut World, at: At, truth: &Observation, seen: &mut Observation) {
    if world.store_at(at).is_mute {
        seen.position = Position::Unknown;
    }
    if truth.health == Health::Failing {
        seen.health = Health::Failing;
    }
}

impl ModelledDatabase for RedisModel {
    type Memory = Memory;
    type Driver = Instance;

    fn new(world: &World, service: usize) -> Self {
        let instance = |node| Instance::new(At { node, service });
        Self {
            service,
            instances: world.node_ids().map(instance).collect(),
        }
    }

    fn driver_on(&mut self, node: u64) -> Option<&mut Instance> {
        let service = self.service;
        self.instances.get_mut(index(At { node, service }))
    }

    fn restart_driver(&mut self, at: At, notes: Notes) {
        let instance = self.instance(at);
        instance.shell = shell_of(at, notes);
        instance.tasks = Tasks::default();
        instance.latest = None;
    }

    fn catch_up(&mut self, world: &mut World, at: At) {
        self.current(world, at);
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

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        purpose: Purpose<'_>,
    ) -> Result<Found, RequestError> {
        let (instance, now) = (self.instance(at), world.now);
        if purpose != Purpose::Observation {
            instance.server.maybe_drift(world, at);
            instance.latest = None;
        } else if is_silent(world, at) {
            return Ok(instance.hear_silence(world.store_at(at).observe(now)));
        }
        let facts = self.read_for(world, at, purpose);
        let facts = facts.map_err(|error| refused(&error.to_string()))?;
        let run = self.instance(at).shell.memory().run_number();
        if let Purpose::Goal(goal, aspect) = purpose
            && goal.relies_on_data(aspect)
            && world.store_at(at).shown != run
        {
            return Err(refused("the data are not those that were reported"));
        }
        Ok(Found::Running(Box::new(facts)))
    }

    fn prepare(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        found: &Found,
    ) -> Result<(), RequestError> {
        if !is_periodic(step) {
            self.instance(at).latest = None;
        }
        if let (Step::Attach { primary, .. }, Some(facts)) = (step, found.running()) {
            let has_login = self.renew_login(world, at, primary, facts)?;
            self.instance(at).tasks.has_login = Some(has_login);
        }
        Ok(())
    }

    fn take(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step,
        found: &Found,
        change: Change,
    ) -> Result<(), RequestError> {
        let facts = found.running();
        let facts = facts.expect("the world asks only for the steps of a store that answers");
        let has_login = self.instance(at).tasks.has_login.take();
        self.perform(world, at, step, &change, facts)?;
        if let Some(has_login) = has_login {
            world.store_at(at).lacks_login = !has_login;
        }
        Ok(())
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Option<Replication> {
        let instance = self.instance(at);
        instance.latest = None;
        let fence = match kind {
            FenceKind::Full => commands::fence(MAX_LAG.into()),
            FenceKind::Switchover => commands::orderly_fence(MAX_LAG.into()),
        };
        instance.server.fence(world, at, &fence);
        Some(instance.server.replication(world, at))
    }

    fn complete(&mut self, world: &mut World, at: At, found: &Found, seen: &mut Observation) {
        if found.running().is_none() {
            return;
        }
        let (instance, now) = (self.instance(at), world.now);
        instance.take_run_number(world, at, seen.run);
        let are_repairs_planned = instance.recent(world, at).is_some();
        if let Some(reading) = instance.latest.as_mut().filter(|_| are_repairs_planned) {
            let is_probing = instance.tasks.is_probing;
            let may_repeat = std::mem::replace(&mut reading.was_probing, is_probing) == is_probing;
            reading.seen = may_repeat.then(|| seen.clone());
        }
        let truth = world.store_at(at).observe(now);
        add_faults(world, at, &truth, seen);
    }

    fn concluded(&mut self, _: &World, at: At, request: &StoreRequest, error: Option<&StoreError>) {
        let instance = self.instance(at);
        instance.latest = None;
        if let (StoreRequest::Reach { goal, aspect }, None) = (request, error) {
            instance.check_reached(goal, *aspect);
        }
    }

    /// Redis itself hides its position only while it loads its data.
    fn hides_position(&self, world: &World, at: At) -> bool {
        store_of(world, at).is_mute
    }

    fn see_open_intent(&mut self, at: At, open_intent: Option<&Intent>) {
        self.instance(at).has_open_intent = open_intent.is_some();
    }

    fn is_worth_repairing(&mut self, world: &mut World, at: At) -> bool {
        self.end_loans(world, at);
        self.go_on_deposing(world, at);
        let instance = self.current(world, at);
        if instance.recent(world, at).is_some() {
            return false;
        }
        instance.server.maybe_drift(world, at);
        instance.latest = Some(Reading {
            at: world.now,
            of: Outline::of(world, at),
            was_probing: instance.tasks.is_probing,
            seen: None,
        });
        true
    }

    fn observe_unread(&mut self, world: &mut World, at: At) -> Option<Observation> {
        let (now, instance) = (world.now, self.current(world, at));
        let truth = world.store_at(at).observe(now);
        if is_silent(world, at) {
            return None;
        }
        // The world observes during a request too. An agent does not, so it never reports a new
        // process before the repairs have fenced that.
        if instance.shell.memory().notes().runs.process() != Some(&instance.server.run) {
            return Some(Observation {
                presence: Presence::Running,
                health: Health::Failing,
                ..Observation::nothing()
            });
        }
        let store = store_of(world, at);
        let reading = instance.recent(world, at).filter(|_| !store.jammed)?;
        let mut seen = reading.seen.clone()?;
        if reading.of.length_at_rest.is_none() {
            seen.position = truth.position.clone();
            seen.facts.test_write = seen.facts.test_write.and(truth.facts.test_write);
            seen.writes = instance.probe(store, now).writes;
        }
        add_faults(world, at, &truth, &mut seen);
        Some(seen)
    }
}

/// Whether the plan repeats this step although it changes nothing at the instance.
fn is_periodic(step: &Step) -> bool {
    matches!(step, Step::Relink(_) | Step::Depose(_))
        || matches!(step, Step::Admit(admission) if admission.is_done())
}
