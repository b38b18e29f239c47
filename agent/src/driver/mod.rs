//! The interface between the agent and a kind of store, and the drivers that implement it.
//!
//! A [`Driver`] carries out [`Action`]s and reports what it observes. It decides nothing. Its caller:
//!
//! * may drop the future of [`Driver::observe`] or [`Driver::act`] at any time, and call either again. So a
//!   fence can replace an action that hangs;
//! * needs no timeout, because the driver's settings limit how long each call takes;
//! * awaits a [`PresenceWatch`] at the same time, which reports an exit of the process at once.

mod command;
mod error;
mod mysql;
mod peer;
mod pid;
mod presence;
mod redis;
mod run;
mod settings;
mod start;
mod store;

pub use error::{ConfigError, DriverError};
pub use presence::{PresenceSender, PresenceWatch};
pub(crate) use store::{connect, prefetch_addresses};

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{CopyOrder, Endpoint, ServiceName, StoredCopy};

/// The future of a driver's call. After it was dropped, the driver is ready for the next call.
pub type DriverFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Controls one instance of a kind of store.
pub trait Driver: Send {
    /// Observes the instance. Returns within a bounded time. If the instance does not answer, the observation
    /// says so.
    fn observe(&mut self) -> DriverFuture<'_, Observation>;

    /// Carries out an action. Returns within a bounded time. [`ActionResult`] says which result belongs to which
    /// action.
    ///
    /// # Errors
    /// [`DriverError`]. A retry is always safe. [`DriverError::retry_helps`] says whether it can help.
    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>>;

    /// The interface for copies of items. None if the instance holds no copies. The agent calls this once.
    fn copy_driver(&mut self) -> Option<Arc<dyn CopyDriver>> {
        None
    }

    /// How long the driver's test writes take. None if it makes none. The agent calls this once, within a tokio
    /// runtime.
    fn probe_times(&mut self) -> Option<ProbeTimes> {
        None
    }

    /// A watch on the instance's process. Await it at the same time as other calls. Must be called within a
    /// tokio runtime.
    fn presence(&mut self) -> PresenceWatch;
}

/// The times of a driver's test writes, in seconds. Clones share their counts.
pub type ProbeTimes = prometheus_client::metrics::histogram::Histogram;

/// Fetches, drops and verifies copies of items, at the same time as the driver's other calls.
///
/// A future may be dropped at any time, when its order is no longer wanted. The caller needs no timeout,
/// because the driver's settings limit how long each call takes.
pub trait CopyDriver: Send + Sync {
    /// Carries out an order. Returns what the instance durably has of the item afterwards. None if it has
    /// nothing.
    ///
    /// # Errors
    /// [`DriverError`]. A retry is safe. The leader repeats the order, maybe with another source.
    fn carry_out(
        &self,
        order: CopyOrder,
    ) -> DriverFuture<'_, Result<Option<StoredCopy>, DriverError>>;

    /// Measures the space for copies, and the load.
    ///
    /// # Errors
    /// [`DriverError`]. A retry is safe.
    fn capacity(&self) -> DriverFuture<'_, Result<Capacity, DriverError>>;
}

/// The space that an instance has for copies, and its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capacity {
    /// Identifies the stored data. If this number changes, all earlier data are gone. 0 if unknown.
    pub folder: u64,
    /// Free bytes and total bytes. None if unknown.
    pub bytes: Option<(u64, u64)>,
    /// The load, in thousandths of the capacity.
    pub load: u32,
}

/// The instance that a driver controls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceAt {
    /// The service that the instance belongs to.
    pub service: ServiceName,
    /// The address at which clients and the other instances reach this instance.
    pub endpoint: Endpoint,
    /// A folder for the driver's files. The driver creates it when needed.
    pub folder: PathBuf,
}

/// Makes a driver of this kind (`mysql`, `redis`, `command`, `peer`) with these settings.
///
/// # Errors
/// [`ConfigError`] names the key, the value and the right form. A retry cannot help.
pub fn parse(
    kind: &str,
    instance: InstanceAt,
    settings: toml::Table,
) -> Result<Box<dyn Driver>, ConfigError> {
    match kind {
        "command" => Ok(Box::new(command::Command::parse(instance, settings)?)),
        "mysql" => Ok(Box::new(mysql::Mysql::parse(instance, settings)?)),
        "peer" => Ok(Box::new(peer::Peer::parse(instance, settings)?)),
        "redis" => Ok(Box::new(redis::Redis::parse(instance, settings)?)),
        _ => Err(ConfigError(format!(
            "driver = {kind:?} is not known: use \"mysql\", \"redis\", \"command\" or \"peer\""
        ))),
    }
}
