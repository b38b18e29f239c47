//! Runs a database's driver in the model world: its real memory, in the real
//! [shell](tenure_agent::driver::shell).
//!
//! A [`ModelledDatabase`] stands where the real driver has its connections. It answers what the
//! memory asks, and obeys each step, however harmful. [`Shelled`] makes a model of the world of it.

mod host;
mod shelled;
mod visit;

use tenure_agent::driver::shell::{DriverMemory, Tasks};
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::store::{Intent, Observation, RequestError, StoreRequest};
use tenure_core::values::Millis;
use tenure_world::world::World;
use tenure_world::world::model::At;

pub use host::SimulatedHost;
pub use shelled::{Reading, Shelled};
pub use visit::fence;

/// How long a step takes, unless it waits.
pub const STEP_TIME: Millis = Millis(1);

type Notes<D> = <<D as ModelledDatabase>::Memory as DriverMemory>::Notes;
type Facts<D> = <<D as ModelledDatabase>::Memory as DriverMemory>::Facts;
type Step<D> = <<D as ModelledDatabase>::Memory as DriverMemory>::Step;

/// All instances of one service, each with the tasks of its driver. The methods without a comment
/// are those of [`Database`](tenure_agent::driver::shell::Database).
#[expect(missing_docs, reason = "`Database` has them")]
pub trait ModelledDatabase: Clone + 'static {
    /// The driver's real memory.
    type Memory: DriverMemory<Step: Clone>;
    /// The shell of one instance, with stand-ins for the driver's tasks.
    type Driver: Tasks<Memory = Self::Memory, Host = SimulatedHost>;

    /// The model of a service whose stores have just been set up.
    fn new(world: &World, service: usize) -> Self;

    /// The driver on a node. None if the node has no instance.
    fn driver_on(&mut self, node: u64) -> Option<&mut Self::Driver>;

    /// Replaces a driver by that of a new agent, which has found these notes in its journal.
    fn restart_driver(&mut self, at: At, notes: Notes<Self>);

    /// Deals with what the world has done to the stores. It precedes each reading, step and fence.
    fn catch_up(&mut self, world: &mut World, at: At);

    /// Lets the stores do what they do by themselves.
    fn tick(&mut self, world: &mut World);

    /// For an observation, the store's process may be in any state.
    fn read(
        &mut self,
        world: &mut World,
        at: At,
        purpose: Purpose<'_>,
    ) -> Result<Facts<Self>, RequestError>;

    fn prepare(
        &mut self,
        _world: &mut World,
        _at: At,
        _step: &Step<Self>,
        _facts: &Facts<Self>,
    ) -> Result<(), RequestError> {
        Ok(())
    }

    fn take(
        &mut self,
        world: &mut World,
        at: At,
        step: &Step<Self>,
        facts: &Facts<Self>,
        commands: <Self::Memory as DriverMemory>::Commands,
    ) -> Result<(), RequestError>;

    fn fence(
        &mut self,
        world: &mut World,
        at: At,
        order: <Self::Memory as DriverMemory>::FenceOrder,
    ) -> <Self::Memory as DriverMemory>::Fenced;

    /// Adds the world's faults that no answer of the database could show.
    fn complete(&mut self, world: &mut World, at: At, facts: &Facts<Self>, seen: &mut Observation);

    fn concluded(
        &mut self,
        world: &World,
        at: At,
        request: &StoreRequest,
        error: Option<&StoreError>,
    );

    /// Whether such a fault takes the position out of a proof.
    fn hides_position(&self, _world: &World, _at: At) -> bool {
        false
    }

    /// How long a step will take.
    fn time_of(&self, _world: &World, _at: At, _step: &Step<Self>) -> Millis {
        STEP_TIME
    }

    /// Whether a step destroys data or logs, so that the journal must record it first.
    fn destroys(_step: &Step<Self>) -> bool {
        false
    }

    /// Hears, right before each step, which destructive act is open in the journal.
    fn see_open_intent(&mut self, _at: At, _open_intent: Option<&Intent>) {}

    /// Whether the repairs get a reading. Skipping it saves time while nothing has changed.
    fn is_worth_repairing(&mut self, _world: &mut World, _at: At) -> bool {
        true
    }

    /// The observation, if it needs no reading.
    fn observe_unread(&mut self, _world: &mut World, _at: At) -> Option<Observation> {
        None
    }
}
