//! The half of a database's driver that does IO.

use tenure_client::store::{Purpose, StoreError, WriteAccess};
use tenure_core::failover::store::{Observation, StoreRequest};
use tenure_core::values::{Endpoint, Moment};

use super::{DriverMemory, FactsOf, Host, Shell, StepOf};

/// The work of a driver that goes on between calls, and that follows its memory.
pub trait Tasks {
    /// The pure half.
    type Memory: DriverMemory;
    /// [`Machine`](super::Machine), except in the simulation.
    type Host: Host<<Self::Memory as DriverMemory>::Notes>;

    /// The driver's shell.
    fn shell(&mut self) -> &mut Shell<Self::Memory, Self::Host>;

    /// Starts and stops what the memory has asked for.
    fn carry_out(&mut self, effects: <Self::Memory as DriverMemory>::Effects);

    /// Changes the memory at the present time, saves its notes, and carries out its effects.
    fn remember<T>(&mut self, change: impl FnOnce(&mut Self::Memory, Moment) -> T) -> T {
        let (result, effects) = self.shell().change(change);
        self.carry_out(effects);
        result
    }
}

/// The connections to one instance. Each future may be dropped at any time, and must otherwise end
/// within a bounded time.
pub trait Database: Tasks {
    /// Asks the instance, and lets the memory make facts of the answers.
    ///
    /// # Errors
    /// As for [`Store::read`](tenure_client::Store::read).
    fn read(
        &mut self,
        purpose: Purpose<'_>,
    ) -> impl Future<Output = Result<FactsOf<Self>, StoreError>> + Send;

    /// Does what a step needs at another instance, before the memory notes anything of it.
    ///
    /// # Errors
    /// The step is not taken. A retry is safe.
    fn prepare(
        &mut self,
        _step: &StepOf<Self>,
        _facts: &FactsOf<Self>,
        _access: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        async { Ok(()) }
    }

    /// Sends a step, or begins its task.
    ///
    /// # Errors
    /// As for [`Store::run`](tenure_client::Store::run).
    fn take(
        &mut self,
        step: &StepOf<Self>,
        facts: &FactsOf<Self>,
        commands: <Self::Memory as DriverMemory>::Commands,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Makes the instance refuse every write, in any state, and returns the proof.
    ///
    /// # Errors
    /// As for [`Store::fence`](tenure_client::Store::fence).
    fn fence(
        &mut self,
        order: <Self::Memory as DriverMemory>::FenceOrder,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<<Self::Memory as DriverMemory>::Fenced, StoreError>> + Send;

    /// Adds to the memory's report what only the tasks know, and shows it to the supervisor.
    fn complete(&mut self, facts: &FactsOf<Self>, seen: &mut Observation);

    /// Whether the instance at this endpoint answers.
    fn answers(&mut self, primary: &Endpoint) -> impl Future<Output = bool> + Send;

    /// As [`Store::restart`](tenure_client::Store::restart).
    ///
    /// # Errors
    /// Why the restart has not begun. A retry is safe.
    fn restart(
        &mut self,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// As [`Store::verify`](tenure_client::Store::verify).
    ///
    /// # Errors
    /// Why the comparison has not begun. A retry is safe.
    fn verify(&mut self) -> Result<(), StoreError> {
        Err(StoreError::not_compared())
    }

    /// As [`Store::chosen`](tenure_client::Store::chosen).
    fn chosen(&mut self) {}

    /// As [`Store::maintained`](tenure_client::Store::maintained).
    fn maintained(&mut self) {}

    /// As [`Store::changed`](tenure_client::Store::changed).
    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Hears that a request has ended, with this error if it has failed.
    fn concluded(&mut self, _request: &StoreRequest, _error: Option<&StoreError>) {}
}
