//! The shell of a database's driver: it owns the memory, and tells it what has happened and when.
//!
//! A driver has a pure [`DriverMemory`], and a [`Database`] that does the IO. The functions of this
//! module call the two in the order on which the promises depend. The agent runs them on a
//! [`Machine`], and the simulation runs the same functions with a model and a [`Host`] of its own.
//!
//! # Invariants
//!
//! * Every change of the memory goes through [`Tasks::remember`], which cannot be cancelled. So the
//!   journal and the tasks never lag behind the memory.
//! * The memory hears of a step or a fence before it is sent, because it may take effect without an
//!   answer.

mod database;
mod machine;
mod memory;
mod store;

use tenure_client::store::{FenceResult, StoreError, WriteAccess};
use tenure_core::failover::store::{FenceKind, Observation, StoreRequest};
use tenure_core::values::{Epoch, Millis, Moment};

pub use database::{Database, Tasks};
pub use machine::Machine;
pub use memory::DriverMemory;
pub use store::{Driven, driver};

/// What a shell runs on: the clock, the journal with the notes `N`, and the supervisor of the
/// process.
pub trait Host<N> {
    /// The memory's time.
    fn now(&self) -> Moment;

    /// Lets the journal have these notes. They may reach the disk later.
    fn save(&mut self, notes: &N);

    /// How long the test write has made no progress.
    fn stalled(&mut self) -> Millis;

    /// Hears of a request before it begins, and may replace a host name in it by an address.
    ///
    /// # Errors
    /// Another agent manages the instance. A retry is safe.
    fn accept(
        &mut self,
        request: &mut StoreRequest,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Hears that a request was fulfilled.
    fn fulfilled(&mut self, request: &StoreRequest);
}

/// A memory on its host.
#[derive(Debug, Clone)]
pub struct Shell<M: DriverMemory, H = Machine<<M as DriverMemory>::Notes>> {
    memory: M,
    host: H,
}

impl<M: DriverMemory, H: Host<M::Notes>> Shell<M, H> {
    /// The shell of an agent that has just started.
    pub fn on(host: H, memory: M) -> Self {
        Self { memory, host }
    }

    /// The memory. Only [`Tasks::remember`] can change it.
    pub fn memory(&self) -> &M {
        &self.memory
    }

    /// The memory's time.
    pub fn now(&self) -> Moment {
        self.host.now()
    }

    /// What the shell runs on.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// As [`Self::host`], for a change.
    pub fn host_mut(&mut self) -> &mut H {
        &mut self.host
    }

    /// Changes the memory at the present time, and saves its notes.
    fn change<T>(&mut self, change: impl FnOnce(&mut M, Moment) -> T) -> (T, M::Effects) {
        let result = change(&mut self.memory, self.host.now());
        self.host.save(self.memory.notes());
        (result, self.memory.take_effects())
    }
}

/// The facts of a database's memory.
pub type FactsOf<D> = <<D as Tasks>::Memory as DriverMemory>::Facts;
/// The steps of a database's memory.
pub type StepOf<D> = <<D as Tasks>::Memory as DriverMemory>::Step;

/// Begins a request.
///
/// # Errors
/// As for [`Host::accept`].
pub async fn accept<D: Database>(
    database: &mut D,
    request: &mut StoreRequest,
) -> Result<(), StoreError> {
    database.shell().host.accept(request).await?;
    database.remember(|memory, now| memory.accept(request, now));
    Ok(())
}

/// Takes a step that was chosen from these facts.
///
/// # Errors
/// The step may have taken effect all the same. A retry is safe.
pub async fn run<D: Database>(
    database: &mut D,
    step: &StepOf<D>,
    facts: &FactsOf<D>,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    database.prepare(step, facts, access).await?;
    let commands = database.remember(|memory, now| memory.before_step(step, facts, now));
    database.take(step, facts, commands, access).await?;
    database.remember(|memory, now| memory.after_step(step, facts, now));
    Ok(())
}

/// Makes the instance refuse every write.
///
/// # Errors
/// The instance may still take writes. A retry is safe.
pub async fn fence<D: Database>(
    database: &mut D,
    kind: FenceKind,
    access: &WriteAccess,
) -> Result<FenceResult, StoreError> {
    let stalled = database.shell().host.stalled();
    let order = database.remember(|memory, now| memory.before_fence(kind, stalled, now));
    let Some(order) = order else {
        return Ok(FenceResult::ReadBack);
    };
    let fenced = database.fence(order, access).await?;
    let position = database.remember(|memory, now| memory.after_fence(kind, fenced, now));
    Ok(FenceResult::At(position))
}

/// Notes that an operator has given up the data in favour of this epoch's primary.
///
/// # Errors
/// As for [`DriverMemory::rebuild`].
pub fn rebuild<D: Database>(database: &mut D, epoch: Epoch) -> Result<(), StoreError> {
    database.remember(|memory, _| memory.rebuild(epoch))
}

/// Ends a request. A goal that was reached comes with the facts that proved it.
pub fn conclude<D: Database>(
    database: &mut D,
    request: &StoreRequest,
    outcome: Result<Option<&FactsOf<D>>, &StoreError>,
) {
    if outcome.is_ok() {
        database.shell().host.fulfilled(request);
    }
    database.remember(|memory, now| memory.concluded(request, outcome, now));
    database.concluded(request, outcome.err());
}

/// Says what the facts of an observation mean.
pub fn report<D: Database>(database: &mut D, facts: &FactsOf<D>) -> Observation {
    let mut seen = database.remember(|memory, now| memory.report(facts, now));
    database.complete(facts, &mut seen);
    seen.facts.is_database = true;
    seen
}
