//! The memory as the shell calls it.

use tenure_agent::driver::shell::DriverMemory;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{
    Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::values::{Epoch, Millis, Moment, Position};

use super::{FenceOrder, Memory, Stopped, Wishes};
use crate::facts::jobs::Job;
use crate::facts::{Notes, Reading};
use crate::plan::{self, Step};

impl DriverMemory for Memory {
    type Notes = Notes;
    type Facts = Reading;
    type Step = Step;
    type Commands = ();
    type FenceOrder = FenceOrder;
    type Fenced = Stopped;
    type Effects = Wishes;

    fn notes(&self) -> &Notes {
        &self.known.notes
    }

    fn take_effects(&mut self) -> Wishes {
        self.wishes()
    }

    fn is_managed(&self) -> bool {
        self.notes().is_managed()
    }

    fn run_number(&self) -> u64 {
        self.notes().runs.number()
    }

    fn reported_run(&self) -> u64 {
        self.notes().reported_run
    }

    fn plan(reading: &Reading, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::plan(reading, goal, attempt)
    }

    fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(reading, upkeep)
    }

    fn accept(&mut self, request: &StoreRequest, _: Moment) {
        self.note_request(request);
    }

    fn before_step(&mut self, step: &Step, reading: &Reading, _: Moment) {
        self.note_step(step, reading.facts());
    }

    fn after_step(&mut self, step: &Step, reading: &Reading, now: Moment) {
        if let (Step::Promote(_), Some(facts)) = (step, reading.facts()) {
            self.process.promotion = Some((facts.own.wal.replayed, now));
        }
        if *step == Step::Stop {
            self.fenced(Stopped::default(), now);
        }
    }

    fn before_fence(
        &mut self,
        kind: FenceKind,
        stalled: Millis,
        now: Moment,
    ) -> Option<FenceOrder> {
        (!self.is_fenced).then(|| self.order_fence(kind, stalled, now))
    }

    fn after_fence(&mut self, _: FenceKind, stopped: Stopped, now: Moment) -> Position {
        self.fenced(stopped, now)
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        (self.known.notes.rebuild, self.blocked) = (Some(epoch), None);
        (self.unopened, self.abandoned_copy) = (0, None);
        self.known.jobs.end_pause(Job::Fetch);
        Ok(())
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Reading>, &StoreError>,
        now: Moment,
    ) {
        let outcome = outcome.map(|reading| reading.and_then(Reading::facts));
        self.note_outcome(request, outcome, now);
    }

    fn report(&mut self, reading: &Reading, now: Moment) -> Observation {
        self.observation(reading, now)
    }
}
