//! The model of a kind of store: it gives the store's real plan its facts, and applies the plan's
//! steps to the world.
//!
//! The world's [`Store`](crate::store::Store) is the truth that the checks read: the log, who
//! follows whom, and who takes writes. A model adds what only its kind of store has, such as
//! settings, accounts and the driver's notes.

use super::World;
use std::fmt::{Debug, Display};
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Halt, Intent, Next, Observation, Observed, Proof, Repairs,
    RequestError, StoreRequest, Upkeep, in_one_step,
};
use tenure_core::values::{Epoch, Millis, Note, Position};

/// One instance of the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct At {
    pub node: u64,
    /// The index of the service.
    pub service: usize,
}

/// What becomes of the answer to a step or a fence that takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    Arrives,
    IsLost,
}

/// Why a request has proven nothing.
#[derive(Debug, Clone)]
pub enum Failure {
    /// The loop has given up.
    Halted(Halt),
    /// The store has refused a reading or a step.
    Failed(RequestError),
    /// A step or its answer is lost or late.
    Unanswered,
}

/// All instances of one service. It has the shape of the trait `Store`, without time and IO.
///
/// The world deals with a process that is gone or frozen, with a refused login, and with steps and
/// answers that are lost or late. So a model is only called for a store that obeys.
pub trait Model: Clone + 'static {
    type Facts: 'static;
    type Step: Debug + Display + Clone + 'static;

    /// How long a step takes. Faults can fall between the steps of an attempt unless this is 0.
    const STEP_TIME: Millis;

    /// The model of a service whose stores have just been set up.
    fn new(world: &World, service: usize) -> Self;

    /// Hears that a request begins, in any state of the store's process.
    fn accept(&mut self, _world: &mut World, _at: At, _request: &StoreRequest) {}

    /// Reads the facts for a goal.
    fn read(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Self::Facts, RequestError>;

    /// As `Store::run_number`. It must fit the run number that [`Self::observe`] reports.
    fn run_number(&self, world: &World, at: At, _facts: &Self::Facts) -> u64 {
        let store = world.store_of(at.node, at.service);
        store.map_or(0, |store| store.run)
    }

    /// The store's real plan.
    fn plan(facts: &Self::Facts, goal: &Goal, attempt: &Attempt<Self::Step>) -> Next<Self::Step>;

    /// Hears, right before each step, which destructive act is open in the journal.
    fn before_step(&mut self, _at: At, _open_intent: Option<&Intent>) {}

    /// Applies a step.
    fn run(
        &mut self,
        world: &mut World,
        at: At,
        step: &Self::Step,
        facts: &Self::Facts,
        answer: Answer,
    ) -> Result<(), RequestError>;

    /// How long this step will take, for a step that waits.
    fn time_of(&self, _world: &World, _at: At, _step: &Self::Step) -> Millis {
        Self::STEP_TIME
    }

    /// Whether a step destroys data or logs. The world checks that the journal records each such
    /// step first.
    fn destroys(_step: &Self::Step) -> bool {
        false
    }

    /// Lets the stores do what they do by themselves. The world calls this each time before they
    /// replicate.
    fn tick(&mut self, _world: &mut World) {}

    /// Applies the fence.
    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind, _answer: Answer) -> Position {
        world.fence_store(at, kind)
    }

    /// Notes an operator's order to replace all data by those of this epoch's primary.
    fn rebuild(&mut self, _world: &mut World, _at: At, _epoch: Epoch) -> Result<(), RequestError> {
        Err(refused("this model cannot rebuild a replica"))
    }

    /// Reads the facts for the repairs. None skips them, which saves time while nothing has
    /// changed.
    fn read_for_repairs(&mut self, _world: &mut World, _at: At) -> Option<Self::Facts> {
        None
    }

    /// The store's real repairs.
    fn repairs(_facts: &Self::Facts, _upkeep: Upkeep<'_>) -> Repairs<Self::Step> {
        Vec::new().into()
    }

    /// Observes the instance, in any state of its process.
    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        let now = world.now;
        world.store_at(at).observe(now)
    }

    /// Hears that a request has ended. A goal that was reached comes with the facts that proved it.
    fn concluded(
        &mut self,
        _world: &mut World,
        _at: At,
        _request: &StoreRequest,
        _outcome: Result<Option<&Self::Facts>, &Failure>,
    ) {
    }

    /// Hears that the agent has started. It has forgotten all that is not in its journal.
    fn agent_started(&mut self, _at: At) {}
}

/// The error of a request that has changed nothing.
pub fn refused(why: &str) -> RequestError {
    RequestError::Refused(Note::truncated(why))
}

/// A store that applies a goal in one step. Its plan is the real one of the client library's
/// stores.
#[derive(Clone, Default)]
pub struct OneStep {
    /// By node: how the history compared when the instance was last told to follow.
    rejoins: std::collections::BTreeMap<u64, tenure_core::records::Rejoin>,
}

pub struct OneStepFacts {
    aspect: Aspect,
    role: Observed,
    proof: Proof,
}

impl Model for OneStep {
    type Facts = OneStepFacts;
    type Step = Goal;

    const STEP_TIME: Millis = Millis(0);

    fn new(_: &World, _: usize) -> Self {
        Self::default()
    }

    fn read(
        &mut self,
        world: &mut World,
        at: At,
        _: &Goal,
        aspect: Aspect,
    ) -> Result<OneStepFacts, RequestError> {
        let now = world.now;
        let store = world.store_at(at);
        let rejoin = self.rejoins.remove(&at.node);
        Ok(OneStepFacts {
            aspect,
            role: store.mode(),
            proof: Proof {
                rejoin: rejoin.map(|rejoin| (rejoin, Note::default())),
                ..Proof::at(store.position(now))
            },
        })
    }

    fn rebuild(&mut self, world: &mut World, at: At, _: Epoch) -> Result<(), RequestError> {
        world.store_at(at).needs_copy = true;
        Ok(())
    }

    fn plan(facts: &OneStepFacts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        in_one_step(goal, attempt, facts.role, facts.proof.clone())
    }

    fn run(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        facts: &OneStepFacts,
        _: Answer,
    ) -> Result<(), RequestError> {
        let now = world.now;
        match (goal, facts.aspect) {
            (Goal::Primary(goal), Aspect::Pause) => world.store_at(at).pause(now, goal.pause),
            (Goal::Primary(goal), Aspect::Members) => {
                world.permit(at, Some(goal.members.keys().copied().collect()));
            }
            (Goal::Primary(goal), _) => {
                world.promote_store(at, goal.epoch, goal.acks.replicas());
                if !goal.members.is_empty() {
                    world.permit(at, Some(goal.members.keys().copied().collect()));
                }
            }
            (Goal::Replica { primary, .. }, _) => {
                let rejoin = world.follow(at, primary);
                self.rejoins.extend(rejoin.map(|rejoin| (at.node, rejoin)));
            }
            (Goal::Idle, _) => world.detach_store(at),
        }
        Ok(())
    }
}
