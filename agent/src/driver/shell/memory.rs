//! The pure half of a database's driver.

use std::fmt::{Debug, Display};

use tenure_client::store::StoreError;
use tenure_core::failover::store::{
    Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::values::{Epoch, Millis, Moment, Position};

use crate::driver::Notes;

/// All that a driver knows beyond the present reading, and all that it decides. It has no clock,
/// socket or file, so the simulation runs this very code.
pub trait DriverMemory: Send + 'static {
    /// The part that outlasts the agent. Its JSON must stay readable for later versions.
    type Notes: Notes;
    /// As [`Store::Facts`](tenure_client::Store::Facts).
    type Facts: Send + Sync;
    /// As [`Store::Step`](tenure_client::Store::Step).
    type Step: Debug + Display + Send + Sync;
    /// What a step sends, if only the memory can tell. Otherwise `()`.
    type Commands: Send;
    /// How to fence.
    type FenceOrder: Send;
    /// What has proven a fence.
    type Fenced: Send;
    /// What the driver's tasks must do after a change, such as stopping the test writes. It never
    /// changes the role or the settings of the instance, which takes a step.
    type Effects;

    /// What the journal must have.
    fn notes(&self) -> &Self::Notes;

    /// Hands over the effects of the latest change.
    fn take_effects(&mut self) -> Self::Effects;

    /// Whether the leader has ever directed the instance. The driver changes none before that.
    fn is_managed(&self) -> bool;

    /// The [`Observation::run`] of the data that were seen last; 0 if there were none.
    fn run_number(&self) -> u64;

    /// The run that was reported last, perhaps by an earlier agent.
    fn reported_run(&self) -> u64;

    /// As [`Store::plan`](tenure_client::Store::plan).
    fn plan(facts: &Self::Facts, goal: &Goal, attempt: &Attempt<Self::Step>) -> Next<Self::Step>;

    /// As [`Store::repairs`](tenure_client::Store::repairs).
    fn repairs(facts: &Self::Facts, upkeep: Upkeep<'_>) -> Repairs<Self::Step>;

    /// Hears that a request begins. A repetition must change nothing.
    fn accept(&mut self, request: &StoreRequest, now: Moment);

    /// Notes what a step may bring about, even if it fails or the agent never hears its end.
    fn before_step(
        &mut self,
        step: &Self::Step,
        facts: &Self::Facts,
        now: Moment,
    ) -> Self::Commands;

    /// Notes that a step has succeeded.
    fn after_step(&mut self, step: &Self::Step, facts: &Self::Facts, now: Moment);

    /// Notes that a fence begins, and decides how to fence. `stalled` is how long the test write
    /// has made no progress. None if an earlier fence is in force, and a reading can show that.
    fn before_fence(
        &mut self,
        kind: FenceKind,
        stalled: Millis,
        now: Moment,
    ) -> Option<Self::FenceOrder>;

    /// Notes that a fence is proven, and returns the position that the proof shows.
    fn after_fence(&mut self, kind: FenceKind, fenced: Self::Fenced, now: Moment) -> Position;

    /// Notes that an operator has given up the data in favour of this epoch's primary.
    ///
    /// # Errors
    /// [`StoreError::Blocked`] if the agent has no way to replace the data.
    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError>;

    /// Hears that a request has ended. A goal that was reached comes with the facts that proved it.
    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Self::Facts>, &StoreError>,
        now: Moment,
    );

    /// Says what the facts of an observation mean, and notes that the leader hears it.
    fn report(&mut self, facts: &Self::Facts, now: Moment) -> Observation;
}
