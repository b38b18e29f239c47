//! What a store supplies so that a proxy can hold its answers until replicas have them.

use std::sync::Arc;

use tenure_core::Endpoint;

use super::{DriverFuture, SettingsError};

/// Proves that replicas have all that one primary has done so far.
///
/// The first confirmed barrier binds this value to one epoch of one process. A restart ends that epoch, and so does a
/// time as a replica.
pub trait Barrier: Send {
    /// Sends one barrier, and returns within a bounded time. `Ok` proves two things. `acks` of the `instances` have
    /// everything that the primary had answered before this call. And they still followed it after this call began.
    ///
    /// # Errors
    /// [`Unconfirmed`] says whether a retry can help. A retry is always safe.
    fn confirm<'a>(
        &'a mut self,
        acks: u32,
        instances: &'a [Endpoint],
    ) -> DriverFuture<'a, Result<(), Unconfirmed>>;

    /// Returns when the primary's agent announces a pause, in which no barrier can be confirmed. The agent delays the
    /// pause for a bounded time, until the returned value is dropped. Never returns if the store has no such pause.
    fn pause_announced(&mut self) -> DriverFuture<'_, Box<dyn Send>> {
        Box::pin(std::future::pending())
    }
}

/// Why a [`Barrier`] proves nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unconfirmed {
    /// A later barrier may succeed. The text says what is in the way.
    NotYet(String),
    /// The epoch has ended. What the primary answered in it may be lost, so no retry can help.
    Ended,
}

/// Makes a [`Barrier`] for the primary at an endpoint. It connects to nothing yet.
pub type Barriers = Arc<dyn Fn(&Endpoint) -> Box<dyn Barrier> + Send + Sync>;

/// The type of [`Kind::barriers`](super::DriverKind::barriers).
pub type MakeBarriers = fn(toml::Table) -> Result<Barriers, SettingsError>;
