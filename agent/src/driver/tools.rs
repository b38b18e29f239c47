//! What the commands of an operator need of a store: `tenure adopt`, `check`, `rehearse` and
//! `leave`. No agent has to run for them.

use serde::{Deserialize, Serialize};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::records::Instance;
use tenure_core::values::{Endpoint, Epoch, Position};

use super::finding::InspectionFinding;
use super::helper::HelperConfig;
use super::{DriverFuture, Profile, Protection, ProtectionStage, net::ConnectionError};

/// The tools for one instance.
pub trait OperatorTools: Send + Sync {
    /// Reads this node's instance, or the one at `other` with the same login. It changes nothing,
    /// and may run beside an agent. Returns within a bounded time.
    fn inspect<'a>(&'a mut self, other: Option<&'a Endpoint>) -> DriverFuture<'a, Inspection>;

    /// Logs in on a new connection, as [`Self::inspect`] does, and reads the part of an inspection
    /// that a running agent repeats every few seconds.
    ///
    /// # Errors
    /// The instance cannot be read. A retry is safe.
    fn profile<'a>(
        &'a self,
        other: Option<&'a Endpoint>,
    ) -> DriverFuture<'a, Result<Profile, ConnectionError>>;

    /// Tries, with the real files, unit and rights, whether the node's own instance could be fenced
    /// and would take no writes after a restart. It changes nothing, and may run beside an agent.
    /// Returns within a bounded time.
    ///
    /// # Errors
    /// What would fail, and what to do. A trial without a result is an error too. A retry is safe.
    fn try_fence(&self, stage: FenceStage) -> DriverFuture<'_, Result<(), StoreError>>;

    /// Makes the instance take no writes after a restart, unless its driver's plan does that. Call
    /// it only once the service has started, and the agent has taken the instance over.
    ///
    /// # Errors
    /// Why that failed. A retry is safe.
    fn arm_fence(&self) -> DriverFuture<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    /// Closes the ways in which the node's own instance confirms a commit that no replica has, and
    /// says which are left. The running agent repeats this every few seconds. Returns within a
    /// bounded time.
    ///
    /// # Errors
    /// The instance cannot be read, or refuses a change. A retry is safe.
    fn protect_commits<'a>(
        &'a self,
        _: ProtectionStage,
        _: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Protection, ConnectionError>> {
        Box::pin(async { Ok(Protection::COMPLETE) })
    }

    /// Whether the instance at `primary` has every write that this node's instance has, in the same
    /// history. It reads the node's instance first, changes nothing, and may run beside an agent.
    /// None if the node's instance cannot be read. Proxies serve by this while the primary's agent
    /// is away. Returns within a bounded time.
    ///
    /// # Errors
    /// The instance at `primary` cannot be read. A retry is safe.
    fn is_covered_by<'a>(
        &'a self,
        primary: &'a Endpoint,
    ) -> DriverFuture<'a, Result<Option<bool>, ConnectionError>>;

    /// Makes a test write at any instance of the service, as a client would. Returns whether `acks`
    /// replicas have it. It may run beside an agent, and may take any time.
    fn test_write<'a>(
        &'a mut self,
        at: &'a Endpoint,
        epoch: Epoch,
        acks: u32,
    ) -> DriverFuture<'a, bool>;

    /// Prepares the instance's files for the agent, without changing how the instance runs or
    /// starts.
    ///
    /// # Errors
    /// Why that failed. A retry is safe.
    fn prepare<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Prepared, StoreError>>;

    /// From now on, changes no configuration of the store but the one that [`Self::prepare`] has
    /// returned at the adoption, whichever the store names. None allows none.
    fn confine_to(&mut self, _configuration: Option<StoreFile>) {}

    /// Checks that [`Self::release`] could begin. It changes nothing, and may run beside an agent.
    ///
    /// # Errors
    /// What is in the way. A retry is safe.
    fn check_release(&mut self) -> DriverFuture<'_, Result<(), StoreError>>;

    /// Undoes the agent's settings, and leaves the instance in its present role. No agent runs
    /// meanwhile. Returns sentences on what was done, and on what is left for the operator.
    ///
    /// # Errors
    /// Why the instance is not released. A retry is safe.
    fn release<'a>(
        &'a mut self,
        access: &'a WriteAccess,
    ) -> DriverFuture<'a, Result<Vec<String>, StoreError>>;
}

/// How much of its fence an instance must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceStage {
    /// It has had no role yet, so nothing would make it writable again after a fenced start. It is
    /// enough that the agent can make it start so.
    BeforeRole,
    /// It must take no writes after a restart.
    Managed,
}

impl FenceStage {
    /// The stage of an instance by the log. An agent that cannot read its instance does not say
    /// whether that has had a role.
    #[must_use]
    pub fn of(instance: &Instance, has_primary: bool) -> Self {
        let report = &instance.report;
        match has_primary && report.health.serves() && report.facts.unmanaged.is_none() {
            true => Self::Managed,
            false => Self::BeforeRole,
        }
    }
}

/// What [`OperatorTools::prepare`] has done, and which rights an agent needs that runs as a user of
/// its own.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Prepared {
    /// A sentence on what has changed. None if everything was prepared already.
    pub change: Option<String>,
    /// The store's configuration, which the agent must be able to read.
    pub reads: Option<StoreFile>,
    /// A file that must belong to the agent.
    pub owns: Option<std::path::PathBuf>,
    /// The configuration of the helper that works on the store's data files for the agent.
    pub helper: Option<HelperConfig>,
}

/// A file of a store, and whose it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreFile {
    /// The path, as the store names it.
    pub path: std::path::PathBuf,
    /// The id of the user who owns the file.
    pub owner: u32,
}

/// What an instance says of itself, and what it lacks. Reading it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inspection {
    /// The store's version. None if the driver could not log in.
    pub version: Option<String>,
    /// The primary that the instance follows.
    pub follows: Option<Endpoint>,
    /// The position of the instance's data, if it has any. Unknown if the store can compare them
    /// with a primary's only under its agent.
    pub data: Position,
    /// The addresses of the attached replicas.
    pub replicas: Vec<String>,
    /// The mode to which a primary's own settings amount. None if it neither waits for replicas nor
    /// is a cache.
    pub mode: Option<tenure_core::records::Mode>,
    /// What the instance would lose in a power cut. None if that is unknown.
    pub power_cut: Option<PowerCutLoss>,
    /// Set if another program, such as Sentinel, would make failovers of its own. It says so after
    /// "because", and what to do.
    pub rival: Option<&'static str>,
    /// Whether a failover can lose confirmed writes unless they pass a durable proxy.
    pub needs_durable_proxy: bool,
    /// What an operator must or should change.
    pub lacks: Vec<InspectionFinding>,
}

/// What an instance would lose if its machine lost power. The replicas make up for that, unless
/// they lose power too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerCutLoss {
    /// It syncs each write before it replies.
    Nothing,
    /// It logs each write, but syncs the log later.
    LastSeconds,
    /// It only saves snapshots.
    SinceSnapshot,
    /// It keeps nothing on disk.
    Everything,
}

impl Inspection {
    /// Adds what the running agent would report of the node's own instance, and of how it compares
    /// with its primary.
    pub async fn add_profile(&mut self, tools: &impl OperatorTools) {
        if self.version.is_none() {
            return;
        }
        let not_compared = |why| {
            InspectionFinding::warning(format!(
                "the settings could not be compared with the primary's ({why})"
            ))
        };
        let own = match tools.profile(None).await {
            Ok(own) => own,
            Err(why) => {
                return self
                    .lacks
                    .extend(self.lacks.is_empty().then(|| not_compared(why)));
            }
        };
        for lack in &own.lacks {
            if !self.lacks.contains(lack) {
                self.lacks.push(lack.clone());
            }
        }
        let Some(primary) = &self.follows else {
            return;
        };
        match tools.profile(Some(primary)).await {
            Ok(theirs) => {
                self.lacks
                    .extend(own.clashes(&theirs).iter().map(InspectionFinding::critical));
                self.lacks.extend(
                    own.differences(&theirs)
                        .iter()
                        .map(InspectionFinding::warning),
                );
            }
            Err(why) => self.lacks.push(not_compared(why)),
        }
    }
}

impl From<InspectionFinding> for Inspection {
    /// An instance that could not be read.
    fn from(lack: InspectionFinding) -> Self {
        Self {
            lacks: vec![lack],
            ..Self::default()
        }
    }
}
