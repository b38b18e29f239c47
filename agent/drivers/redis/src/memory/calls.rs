//! The memory as the shell calls it.

use tenure_agent::driver::shell::DriverMemory;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{
    Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::values::{Epoch, Millis, Moment, Position};

use super::{Effect, Memory};
use crate::commands::Change;
use crate::facts::Found;
use crate::facts::info::Replication;
use crate::facts::notes::{Notes, Rebuild};
use crate::plan::{self, Step};

impl DriverMemory for Memory {
    type Notes = Notes;
    type Facts = Found;
    type Step = Step;
    type Commands = Change;
    type FenceOrder = FenceKind;
    /// None if no process runs.
    type Fenced = Option<Replication>;
    type Effects = Vec<Effect>;

    fn notes(&self) -> &Notes {
        &self.notes
    }

    fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    fn is_managed(&self) -> bool {
        self.is_managed
    }

    fn run_number(&self) -> u64 {
        self.notes.runs.number()
    }

    fn reported_run(&self) -> u64 {
        self.notes.reported_run
    }

    fn plan(found: &Found, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::plan(found, goal, attempt)
    }

    fn repairs(found: &Found, _: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(found)
    }

    fn accept(&mut self, request: &StoreRequest, _: Moment) {
        if let StoreRequest::Reach { goal, aspect } = request {
            self.note_goal(goal, *aspect);
        }
    }

    fn before_step(&mut self, step: &Step, found: &Found, now: Moment) -> Change {
        if *step == Step::Start {
            self.note_start();
        }
        match found.running() {
            Some(facts) => self.begin_step(step, facts, now),
            None => Change::default(),
        }
    }

    fn after_step(&mut self, step: &Step, _: &Found, now: Moment) {
        self.finish_step(step, now);
    }

    fn before_fence(&mut self, kind: FenceKind, _: Millis, _: Moment) -> Option<FenceKind> {
        self.is_managed = true;
        self.members = None;
        self.paused = None;
        self.stop_serving();
        self.effects.push(Effect::TurnProbe(None));
        Some(kind)
    }

    fn after_fence(&mut self, kind: FenceKind, own: Option<Replication>, now: Moment) -> Position {
        let Some(own) = own else {
            return Position::Unknown;
        };
        self.finish_fence(kind, now);
        own.position(self.notes.as_primary().is_some())
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.give_up_data();
        self.notes.rebuild = Some(Rebuild::Ordered(epoch));
        Ok(())
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Found>, &StoreError>,
        _: Moment,
    ) {
        if let Ok(found) = outcome {
            self.fulfilled(request, found.and_then(Found::running));
        }
    }

    fn report(&mut self, found: &Found, now: Moment) -> Observation {
        match found {
            Found::Running(facts) => self.report_running(facts, now),
            Found::Stopped(_, seen) | Found::Unanswered(seen) => Observation::clone(seen),
        }
    }
}
