//! The memory as the shell calls it.

use tenure_agent::driver::shell::DriverMemory;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::values::{Epoch, Millis, Moment, Position};

use super::{Effect, Memory, Task};
use crate::facts::status::Status;
use crate::facts::{Notes, Reading};
use crate::plan::{self, Step};

impl DriverMemory for Memory {
    type Notes = Notes;
    type Facts = Reading;
    type Step = Step;
    type Commands = ();
    type FenceOrder = FenceKind;
    /// None if no process runs.
    type Fenced = Option<Status>;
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

    fn plan(reading: &Reading, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::plan(reading, goal, attempt)
    }

    fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(reading, upkeep)
    }

    fn accept(&mut self, request: &StoreRequest, now: Moment) {
        if let StoreRequest::Reach { goal, aspect } = request {
            self.note_goal(goal, *aspect, now);
        }
    }

    fn before_step(&mut self, step: &Step, reading: &Reading, now: Moment) {
        self.note_step(step, reading.running(), now);
    }

    fn after_step(&mut self, step: &Step, reading: &Reading, now: Moment) {
        if let Some(facts) = reading.running() {
            self.note_confirmed(step, facts, now);
        }
    }

    fn before_fence(&mut self, kind: FenceKind, _: Millis, _: Moment) -> Option<FenceKind> {
        self.is_managed = true;
        self.members = None;
        Some(kind)
    }

    fn after_fence(&mut self, _: FenceKind, own: Option<Status>, now: Moment) -> Position {
        self.fenced(own, now)
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        if !self.can_replace_data() {
            let why = "the agent cannot replace the data, because it could not restart the instance. Set `start` or `reclone`";
            return Err(StoreError::Blocked(why.to_owned()));
        }
        self.checks.failed = None;
        self.notes.order_rebuild(epoch);
        Ok(())
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Reading>, &StoreError>,
        now: Moment,
    ) {
        let StoreRequest::Reach {
            goal: Goal::Primary(_) | Goal::Replica { .. },
            aspect: Aspect::Role,
        } = request
        else {
            return;
        };
        self.checks.failed = outcome.err().map(|error| (error.clone(), now));
        if outcome.is_err() {
            return;
        }
        self.notes.runs.settle_fence();
        self.forget(Task::Saving);
        self.forget(Task::Keeping);
        self.notes.role_reached();
        if let Some(goal) = request.promotion() {
            self.checks.promoted_at = Some(now);
            self.effects.push(Effect::TestWrites(Some(goal.epoch)));
        }
    }

    fn report(&mut self, reading: &Reading, now: Moment) -> Observation {
        self.observation(reading, now)
    }
}
