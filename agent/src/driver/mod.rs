//! The agent's drivers, and what the drivers of stores share.
//!
//! Every kind of store implements the one trait [`Store`](tenure_client::Store). A [`Driver`] is
//! such a store with its [`Reconciler`], as the agent's configuration names it. These modules help
//! to write one:
//!
//! | Module | Helps with |
//! |---|---|
//! | [`shell`] | joining a database's pure memory to its connections, its journal and the clock |
//! | [`settings`] | reading the table `settings`, with its passwords and TLS |
//! | [`net`] | reaching an instance, also while the name server is down |
//! | [`process`] | starting and stopping the store's process, and proving its exit |
//! | [`health`] | test writes, and the checks that an instance could take over |
//! | [`runs`] | the run number: restarts, lost writes, and data that survive a restart |
//! | [`members`] | the members' accounts, and the connections of other replicas |
//! | [`clients`] | pausing poolers, and letting transactions end before a switchover |
//! | [`former_primary`] | fencing the primary before this one, and disconnecting its clients |
//! | [`rejoin`] | deciding what happens to the data of an instance that is to follow a primary |
//! | [`datadir`], [`helper`] | replacing the data directory with a backup, also where that needs root |
//! | [`machine`] | telling `tenure adopt` how to find the database, and what its unit needs |
//! | [`release`] | giving an instance back, with the operator's settings |
//! | [`disk`], [`Journal`], [`LongStep`] | free space, notes that outlive the agent, and steps that take long |

mod barrier;
pub mod clients;
mod command;
pub mod datadir;
pub mod disk;
mod fellows;
mod finding;
pub mod former_primary;
pub mod health;
pub mod helper;
mod journal;
mod long_step;
pub mod machine;
pub mod members;
pub mod net;
mod peer;
pub mod process;
mod profile;
mod protection;
pub mod rejoin;
pub mod release;
pub mod runs;
mod session;
pub mod settings;
pub mod shell;
mod state_file;
mod tools;

pub(crate) use barrier::BarrierSource;
pub use barrier::{
    Announcement, Barrier, BarrierSettings, Barriers, MakeBarriers, PortSet, ProxyBarriers,
    ShownPorts, Unconfirmed,
};
pub use fellows::Fellows;
pub use finding::InspectionFinding;
pub use journal::{Journal, JournalIntents, Notes};
pub use long_step::{LongStep, LongStepState, StepProgress};
pub use profile::{ClockReading, Profile};
pub use protection::{PASSWORDLESS, Protection, ProtectionStage};
pub use session::{
    Caching, Forward, Interruption, Leftover, Opaque, PrimaryId, PutBackError, Session,
    SessionActivity, Sessions,
};
pub use settings::SettingsError;
pub use state_file::StateFile;
pub use tenure_client::pledge::{BarrierOffer, LentLogin};
pub use tools::{FenceStage, Inspection, OperatorTools, PowerCutLoss, Prepared, StoreFile};

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use tenure_client::store::{Reconciler, StoreError};
use tenure_core::copies::{CopyOrder, StoredCopy};
use tenure_core::values::{Endpoint, ServiceName};

/// The future of a call that may be dropped at any time.
pub type DriverFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// All that the agent runs for one instance.
pub struct Driver {
    /// Brings the store to its goals.
    pub reconciler: Reconciler,
    /// The interface for copies of items. None if the instance holds no copies.
    pub copies: Option<Arc<dyn CopyDriver>>,
    /// How long the store's test writes take. None if it makes none.
    pub probe_times: Option<health::ProbeTimes>,
    /// Its ties to the rest of the agent.
    pub ties: Ties,
}

/// How a driver reaches the proxies, and hears of the other instances.
#[derive(Debug, Clone, Default)]
pub struct Ties {
    pub(crate) gatekeeper: clients::Gatekeeper,
    pub(crate) fellows: tokio::sync::watch::Sender<Fellows>,
}

impl From<Reconciler> for Driver {
    fn from(reconciler: Reconciler) -> Self {
        Self {
            reconciler,
            copies: None,
            probe_times: None,
            ties: Ties::default(),
        }
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").finish_non_exhaustive()
    }
}

/// Fetches, drops and verifies copies of items, at the same time as the driver's other calls.
///
/// A future may be dropped at any time, when its order is no longer wanted. The caller needs no
/// timeout, because the driver's settings limit how long each call takes.
pub trait CopyDriver: Send + Sync {
    /// Gives the driver the agent's client and the name of its node. The agent calls this once,
    /// before it joins.
    fn attach(&self, _client: &tenure_client::Client, _node: &tenure_core::values::NodeName) {}

    /// Carries out an order. Returns what the instance durably has of the item afterwards. None if
    /// it has nothing.
    ///
    /// # Errors
    /// [`StoreError`]. A retry is safe. The leader repeats the order, maybe with another source.
    fn carry_out(
        &self,
        order: CopyOrder,
    ) -> DriverFuture<'_, Result<Option<StoredCopy>, StoreError>>;

    /// Measures the space for copies, and the load.
    ///
    /// # Errors
    /// [`StoreError`]. A retry is safe.
    fn capacity(&self) -> DriverFuture<'_, Result<Capacity, StoreError>>;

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
    /// Checks the table `settings`, and makes the driver. It connects to nothing yet. The error
    /// names the key, the value and the right form.
    pub make: Make<Driver>,
    /// The same for the tools of an operator. None if the driver knows too little of its store.
    pub tools: Option<Make<Box<dyn OperatorTools>>>,
    /// What `tenure adopt` needs to take the store over. None if it is no database, so that nobody
    /// adopts it or gives it back.
    pub machine: Option<&'static machine::MachinePart>,
    /// What a durable proxy sends before it passes a reply on.
    pub barriers: ProxyBarriers,
    /// Whether only its own agent can stop an instance. The leader then replaces a primary whose
    /// agent is silent only if the instance does not answer either.
    pub needs_agent: bool,
    /// Whether the driver connects to the service's other instances. The agent then resolves their
    /// host names in advance, so that a failover needs no name server.
    pub connects_to_others: bool,
}

/// Makes something for an instance from its table `settings`.
pub type Make<T> = fn(InstanceAt, toml::Table) -> Result<T, SettingsError>;

impl PartialEq for DriverKind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// The kinds that every agent has. A program adds those of stores with
/// [`AgentConfig::with_stores`](crate::AgentConfig::with_stores).
pub const BUILT_IN: [DriverKind; 2] = [
    DriverKind {
        name: "command",
        barriers: ProxyBarriers::None,
        needs_agent: true,
        connects_to_others: false,
        make: command::make,
        tools: None,
        machine: None,
    },
    DriverKind {
        name: "peer",
        barriers: ProxyBarriers::None,
        needs_agent: false,
        connects_to_others: false,
        make: peer::make,
        tools: None,
        machine: None,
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
) -> Result<Driver, SettingsError> {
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

/// Makes the tools of the driver that `name` names among `kinds`. None if it has none.
///
/// # Errors
/// As for [`parse`].
pub fn tools(
    kinds: &[DriverKind],
    name: &str,
    instance: InstanceAt,
    settings: toml::Table,
) -> Result<Option<Box<dyn OperatorTools>>, SettingsError> {
    let kind = kinds.iter().find(|kind| kind.name == name);
    let make = kind.and_then(|kind| kind.tools);
    make.map(|make| make(instance, settings)).transpose()
}
