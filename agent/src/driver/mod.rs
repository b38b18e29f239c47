//! The interface between the agent and a kind of store. A store with a primary implements [`reconcile::ReconciledStore`], and
//! [`reconcile::Reconciler`] makes a driver of it.
//!
//! A [`Driver`] carries out [`Action`]s and reports what it observes. It decides nothing. Its caller:
//!
//! * may drop the future of [`Driver::observe`] or [`Driver::act`] at any time, and call either again. So a
//!   fence can replace an action that hangs;
//! * needs no timeout, because the driver's settings limit how long each call takes;
//! * awaits a [`PresenceWatch`] at the same time, which reports an exit of the process at once.

mod barrier;
mod command;
mod error;
mod inspection;
mod journal;
mod peer;
pub mod pid;
mod presence;
pub mod reconcile;
pub mod run;
pub mod settings;
mod start;
pub mod store;

pub use barrier::{Barrier, Barriers, MakeBarriers, Unconfirmed};
pub use error::{DriverError, SettingsError, millis};
pub use inspection::{Inspection, InspectionFinding};
pub use presence::{PresenceSender, PresenceWatch};
pub(crate) use store::{connect, prefetch_addresses};

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{CopyOrder, Endpoint, Epoch, ServiceName, StoredCopy};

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

    /// Gives the driver the agent's client and the name of its node. The agent calls this once, before it joins.
    fn attach(&mut self, _client: &tenure_client::Client, _node: &tenure_core::NodeName) {}

    /// Says whether the node is in maintenance. There a driver keeps the fence, and repairs nothing else.
    fn set_maintenance(&mut self, _in_maintenance: bool) {}

    /// Undoes the agent's settings, and leaves the instance in its present role. No agent runs meanwhile. Returns
    /// sentences on what was done, and on what is left for the operator.
    ///
    /// # Errors
    /// [`DriverError`]. A retry is safe.
    fn release(&mut self) -> DriverFuture<'_, Result<Vec<String>, DriverError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Reads this node's instance, or the one at `other` with the same login. It changes nothing, and may run beside an
    /// agent. Returns within a bounded time. None if the driver knows too little of its store.
    fn inspect<'a>(
        &'a mut self,
        _other: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Option<Inspection>> {
        Box::pin(async { None })
    }

    /// Makes a test write at any instance of the service, as a client would. Returns whether `acks` replicas have
    /// confirmed it. It may run beside an agent, and may take any time. None if the driver makes no test writes.
    fn test_write<'a>(
        &'a mut self,
        _at: &'a Endpoint,
        _epoch: Epoch,
        _acks: u32,
    ) -> DriverFuture<'a, Option<bool>> {
        Box::pin(async { None })
    }

    /// The longest pause before the next observation, while clients wait for something that only an observation shows.
    fn look_again_within(&self) -> Option<std::time::Duration> {
        None
    }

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

    /// The items whose copies have seemed bad since the last call. The leader has them verified.
    fn take_suspects(&self) -> Vec<tenure_core::copies::ItemName> {
        Vec::new()
    }
}

/// The space that an instance has for copies, and its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capacity {
    /// Identifies the stored data. If this number changes, all earlier data are gone. 0 if unknown.
    pub directory: u64,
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
    /// A directory for the driver's files. The driver creates it when needed.
    pub directory: PathBuf,
}

/// A kind of driver, as the key `driver` of a service names it.
#[derive(Debug, Clone, Copy)]
pub struct DriverKind {
    /// The value of `driver`, such as `redis`.
    pub name: &'static str,
    /// Checks the table `settings`, and makes the driver. It connects to nothing yet. The error names the key, the
    /// value and the right form.
    pub make: Make,
    /// Checks a proxy's table `settings`. None for a store that answers a write only when its replicas have it.
    pub barriers: Option<MakeBarriers>,
    /// Whether only its own agent can stop an instance. The leader then replaces a primary whose agent is silent only if
    /// the instance does not answer either.
    pub needs_agent: bool,
}

/// The type of [`DriverKind::make`].
pub type Make = fn(InstanceAt, toml::Table) -> Result<Box<dyn Driver>, SettingsError>;

impl PartialEq for DriverKind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// The kinds that every agent has. A program adds those of stores with [`AgentConfig::with_stores`](crate::AgentConfig::with_stores).
pub const BUILT_IN: [DriverKind; 2] = [
    DriverKind {
        name: "command",
        barriers: None,
        needs_agent: true,
        make: |at, table| {
            Ok(Box::new(reconcile::Reconciler::new(
                command::Command::parse(at, table)?,
            )))
        },
    },
    DriverKind {
        name: "peer",
        barriers: None,
        needs_agent: false,
        make: |at, table| Ok(Box::new(peer::Peer::parse(at, table)?)),
    },
];

/// Makes the driver that `name` names among `kinds`.
///
/// # Errors
/// [`SettingsError`] names the key, the value and the right form. A retry cannot help.
pub fn parse(
    kinds: &[DriverKind],
    name: &str,
    instance: InstanceAt,
    settings: toml::Table,
) -> Result<Box<dyn Driver>, SettingsError> {
    let Some(kind) = kinds.iter().find(|kind| kind.name == name) else {
        let known: Vec<String> = kinds
            .iter()
            .map(|kind| format!("{:?}", kind.name))
            .collect();
        return Err(SettingsError(format!(
            "driver = {name:?} is not known. Use one of {}",
            known.join(", ")
        )));
    };
    (kind.make)(instance, settings)
}
