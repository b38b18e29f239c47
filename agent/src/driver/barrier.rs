//! What a store supplies so that a proxy can hold its answers until replicas have them.

use std::sync::Arc;

use tenure_core::Endpoint;

use super::{ConfigError, DriverFuture};

/// Proves that replicas have all that one primary has done so far.
///
/// The first confirmed barrier binds this value to one reign of one process. A restart ends that reign, and so does a
/// time as a replica.
pub trait Barrier: Send {
    /// Sends one barrier, and returns within a bounded time. `Ok` proves two things. `acks` replicas have everything
    /// that the primary had answered before this call. And they still followed it after this call began.
    ///
    /// # Errors
    /// [`Unconfirmed`] says whether a retry can help. A retry is always safe.
    fn confirm(&mut self, acks: u32) -> DriverFuture<'_, Result<(), Unconfirmed>>;
}

/// Why a [`Barrier`] proves nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unconfirmed {
    /// A later barrier may succeed. The text says what is in the way.
    NotYet(String),
    /// The reign has ended. What the primary answered in it may be lost, so no retry can help.
    Ended,
}

/// Makes a [`Barrier`] for the primary at an endpoint. It connects to nothing yet.
pub type Barriers = Arc<dyn Fn(&Endpoint) -> Box<dyn Barrier> + Send + Sync>;

/// The type of [`Kind::barriers`](super::Kind::barriers).
pub type MakeBarriers = fn(toml::Table) -> Result<Barriers, ConfigError>;
