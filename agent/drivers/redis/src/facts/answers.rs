//! What a reading asks, and what it gets back. Both are plain values, so that a real Redis and the
//! simulation's model can stand in for each other.

use std::collections::BTreeSet;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::release::FoundSettings;
use tenure_client::store::StoreError;
use tenure_core::failover::store::Observation;
use tenure_core::values::Endpoint;

use super::info::{Attached, Replication};
use super::members::Client;
use super::notes::{Fork, Parameters};
use super::status::Status;
use super::tail::{DataMatch, DataPair, SaveOutcome};
use super::{ConfigFile, MoreClients, Primary, Warnings};

/// The first round trip of a reading, which returns the instance's [`Status`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatusQuestion {
    /// The whole status, for an observation.
    Observation,
    /// The same with the value of the probe's key.
    ObservationWithTestWrite,
    /// The whole status and whether the probe's key exists, for the role of a replica.
    Replica,
    /// [`Scope::Brief`], for any other goal.
    Brief,
    /// The same after the [`Replicas`], so that the position covers all that a replica outside that
    /// list has acknowledged.
    BriefWithReplicas,
}

/// How much of a [`Status`] is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Whole,
    /// The process, the role, the position and [`BRIEF_PARAMETERS`]. Writers wait for these
    /// readings.
    Brief,
}

/// The parameters that prove the role of a primary.
pub(crate) const BRIEF_PARAMETERS: [&str; 2] = ["min-replicas-to-write", "replica-announce-ip"];

impl StatusQuestion {
    pub(crate) fn scope(self) -> Scope {
        match self {
            Self::Observation | Self::ObservationWithTestWrite | Self::Replica => Scope::Whole,
            Self::Brief | Self::BriefWithReplicas => Scope::Brief,
        }
    }
}

/// A further question, which depends on the answers so far. Each fills one field of [`Answers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Question {
    Replicas,
    Primary(Endpoint),
    FreeSpace,
    FormerSettings,
    RefusedWrites,
    UpstreamPosition(Endpoint),
    Checks(CheckOrder),
}

/// Which of the periodic checks may run. Each keeps its own interval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckOrder {
    /// Whether this agent has not looked at the process yet. Earlier findings are void then.
    pub(crate) is_new_process: bool,
    /// Whether a fence or paused writers wait for this reading. The latest findings serve then.
    pub(crate) is_urgent: bool,
    pub(crate) is_managed: bool,
    /// Whether the instance takes writes that must wait for replicas.
    pub(crate) promises_no_loss: bool,
    /// The primary to which the link is up.
    pub(crate) linked_to: Option<Endpoint>,
}

/// What the periodic checks have found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) file: ConfigFile,
    pub(crate) more_clients: Option<MoreClients>,
    /// Whether the replica may reject its primary's commands. None unless a comparison has just
    /// ended.
    pub(crate) may_reject: Option<bool>,
    pub(crate) warnings: Warnings,
}

/// The answer to a question without which the reading can go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply<T> {
    NotAsked,
    Failed,
    Given(T),
}

impl<T> Reply<T> {
    pub(crate) fn is_asked(&self) -> bool {
        !matches!(self, Self::NotAsked)
    }

    pub(crate) fn given(self) -> Option<T> {
        match self {
            Self::Given(answer) => Some(answer),
            Self::NotAsked | Self::Failed => None,
        }
    }
}

impl<T> From<Option<T>> for Reply<T> {
    fn from(answer: Option<T>) -> Self {
        answer.map_or(Self::Failed, Self::Given)
    }
}

/// The replicas of a primary, and its accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replicas {
    pub(crate) attached: Vec<Attached>,
    /// The oldest comes first.
    pub(crate) connections: Vec<Client>,
    /// None if all replicas share one login.
    pub(crate) users: Option<BTreeSet<String>>,
}

/// What the driver's other tasks have come to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Background {
    pub(crate) saving: LongStepState<Fork, SaveOutcome>,
    pub(crate) comparing: LongStepState<DataPair, DataMatch>,
    /// The former primary, if another attempt to fence it is due.
    pub(crate) to_depose: Option<Endpoint>,
    /// Whether another round of help for members without an agent may begin.
    pub(crate) may_relink: bool,
    pub(crate) probe: ProbeStatus,
}

/// All that one reading has got from an instance that answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answers {
    pub(crate) own: Status,
    pub(crate) background: Background,
    pub(crate) replicas: Reply<Replicas>,
    /// None if the primary was not asked.
    pub(crate) primary: Option<Result<Primary, StoreError>>,
    /// The free bytes in `save_dir`.
    pub(crate) free_space: Reply<u64>,
    /// The values of [`CHANGED`](super::notes::CHANGED).
    pub(crate) former_settings: Reply<FoundSettings<Parameters>>,
    /// How many writes the instance has answered with `READONLY`.
    pub(crate) refused_writes: Reply<u64>,
    /// What the primary of a silent link says of itself.
    pub(crate) upstream: Reply<Replication>,
    /// None if the checks were not asked.
    pub(crate) findings: Option<Findings>,
}

impl Answers {
    /// The answers before any further question.
    pub(crate) fn new(own: Status, background: Background) -> Self {
        Self {
            own,
            background,
            replicas: Reply::NotAsked,
            primary: None,
            free_space: Reply::NotAsked,
            former_settings: Reply::NotAsked,
            refused_writes: Reply::NotAsked,
            upstream: Reply::NotAsked,
            findings: None,
        }
    }
}

/// Why an observation has no answers. Each comes with what the supervisor knows of the process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Silence {
    Exited(StartFacts, Box<Observation>),
    /// Redis refuses the agent's login or its commands, or has no free connection.
    LockedOut(Box<Observation>),
    Unanswered(Box<Observation>),
}
