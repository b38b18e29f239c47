//! What a reading asks, and the plain answers that it gets.
//!
//! Each reading begins with one query, which returns [`Answers`]. What else is worth asking depends
//! on those, so the driver's memory then names each further [`Question`]. `read/` answers from a
//! real server and `model/` from a simulated one, and neither judges what it finds.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::members::ReplicaLinks;
use tenure_agent::driver::process::StartFacts;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Aspect, Goal, Observation, Precondition};
use tenure_core::records::TestWrite;
use tenure_core::values::Endpoint;

use crate::facts::accounts::Account;
use crate::facts::events::Events;
use crate::facts::gtid::Gtids;
use crate::facts::row::{ResultSets, Row};
use crate::facts::status::Status;
use crate::facts::tables::Contents;
use crate::facts::{Primary, Room, Tail, TailKey};

/// The result of the first query of a reading.
#[derive(Debug)]
pub(crate) struct Answers<'a> {
    /// The task that copies all data. Read before the server, which would otherwise show the old
    /// data beside a copy that has ended.
    pub(crate) copier: LongStepState<Endpoint, ()>,
    pub(crate) server: ServerAnswers<'a>,
}

/// What the first query has heard of the server.
#[derive(Debug)]
pub(crate) enum ServerAnswers<'a> {
    Observed(Box<ObservedAnswers>),
    ForGoal(Box<GoalAnswers<'a>>),
    /// The port refuses connections.
    Stopped {
        start: StartFacts,
        /// Whether an agent has ended between the two renames that replace the data directory.
        is_half_swapped: bool,
        /// What the supervisor of the process reports.
        seen: Box<Observation>,
    },
    /// The server gives no usable answer, and the supervisor of its process reports this.
    Unanswered(Box<Observation>),
    /// The server was not asked, because a copy is replacing its data.
    NotAsked,
}

/// The answers of a running server to an observation.
#[derive(Debug)]
pub(crate) struct ObservedAnswers {
    pub(crate) own: Status,
    /// The name of the server process, unless it is the one in the notes.
    pub(crate) new_process: Option<String>,
    /// Whether MariaDB has turned its binary log off after an error. It then commits without its
    /// replicas. MySQL exits instead.
    pub(crate) is_log_closed: bool,
    /// Read before `own`, so that the replica's state is the later one.
    pub(crate) primary_gtids: Option<PrimaryGtids>,
    /// Read only while a copy is unverified.
    pub(crate) copy_files: CopyFiles,
    /// The connection of a test write that is overdue.
    pub(crate) overdue_write: Option<u32>,
    /// Whether that write was seen to wait for replicas.
    pub(crate) write_waits_for_replicas: bool,
    /// The time since the agent last disconnected clients.
    pub(crate) since_cut_off: Option<Duration>,
}

/// The answers of a running server for a goal.
#[derive(Debug)]
pub(crate) struct GoalAnswers<'a> {
    pub(crate) goal: &'a Goal,
    pub(crate) aspect: Aspect,
    /// Read first, so that no replica whose account was locked can be missing from `attached`.
    pub(crate) accounts: Option<Accounts>,
    /// Read before `own`, so that its position covers all that a detached replica has acknowledged.
    pub(crate) attached: Option<ReplicaLinks>,
    pub(crate) own: Status,
}

/// The transactions of a MySQL primary.
#[derive(Debug, Clone)]
pub(crate) struct PrimaryGtids {
    pub(crate) primary: Endpoint,
    pub(crate) executed: Gtids,
    /// Those that are in none of its binary logs, so that no replica can receive them.
    pub(crate) purged: Gtids,
}

/// What a copy of all data has left on the disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CopyFiles {
    /// Whether the directory of a backup is beside the data, so that no swap has happened.
    pub(crate) has_backup_beside: bool,
    /// Whether the data directory has the position that a copy tool has recorded.
    pub(crate) has_position: bool,
}

/// The accounts of the agent, the probe and the replicas.
#[derive(Debug)]
pub(crate) struct Accounts {
    pub(crate) found: Vec<Account>,
    /// False unless the question was about the plug-in too.
    pub(crate) lacks_clone_plugin: bool,
}

/// The tables that a replica has lacked in one listing.
#[derive(Debug, Clone)]
pub(crate) struct MissingTables {
    pub(crate) names: BTreeSet<String>,
    /// The primary's transactions after the listing.
    pub(crate) after: Gtids,
}

/// The task that lists the tables of a replica and of its primary.
#[derive(Debug)]
pub(crate) enum Listing {
    Idle,
    Running,
    Ended(Result<MissingTables, StoreError>),
}

/// The answer to `sql::connection_use`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionUse {
    pub(crate) taken: u64,
    pub(crate) limit: u64,
}

impl ConnectionUse {
    pub(crate) fn read(answers: &ResultSets) -> Option<Self> {
        let find = |column| answers.iter().flatten().find_map(|row| row.number(column));
        Some(Self {
            taken: find("value")?,
            limit: find("most")?,
        })
    }
}

/// How large a copy of all data would be, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopySize {
    /// About how much it transfers; 0 if not known.
    pub(crate) transferred: u64,
    /// By how much the use of the disk grows; 0 if not known. The step then fails by itself if the
    /// disk is too small.
    pub(crate) needed: u64,
}

/// Why the agent takes a short look at a replica's primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Glance {
    /// The retry of a stopped applier would discard the relay log.
    BeforeRetry,
    /// An operator's `START SLAVE` would discard it.
    ForRelayLog,
    /// The replica's position depends on the primary's epoch.
    ForSource,
    /// The replica may have transactions of its own.
    BeforeAdoption,
}

/// A further query of a reading. The [`Answer`] of the same name says what it returns.
#[derive(Debug, Clone)]
pub(crate) enum Question {
    Schemas,
    /// The endpoint is that of the primary, here and below.
    CopyFault(Endpoint),
    CopyPosition,
    SavedTail,
    Primary(Endpoint),
    Contents(Endpoint),
    RoomToSave,
    /// With the size of a copy, if it was measured recently.
    RoomToCopy(Endpoint, Option<CopySize>),

    LogFilter,
    Listing,
    ConnectionUse,
    Unfenced,
    BlockedCopy,
    Members(Vec<Endpoint>),
    Registered,
    Attached,
    /// None if the replica names no valid endpoint.
    Glance(Glance, Option<Endpoint>),
    WorkerError,
    Files,
    Accounts,
    Heartbeat,
    BrokenTables,
    Events,
    WaitOf(u32),
    TestWrite,
    Unmanaged,
    Logins,
    Probe,
}

/// The answer to a [`Question`]. None stands for a query that has failed, unless it says otherwise.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The schemas that not every server has.
    Schemas(Vec<String>),
    /// What the data of a copy lack. None if they are complete.
    CopyFault(Option<String>),
    /// The position that the copy tool has left in the data directory.
    CopyPosition(Option<Gtids>),
    /// The transactions that only this instance has. None until they are saved.
    SavedTail(Option<(TailKey, Tail)>),
    Primary(Box<Result<Primary, StoreError>>),
    /// The primary is asked only if the instance has no tables, because writes may be paused.
    Contents {
        own: Contents,
        theirs: Contents,
    },
    RoomToSave(Room),
    /// None if the copy writes to a disk that the agent cannot see.
    RoomToCopy(Option<(CopySize, Option<Precondition>)>),

    /// The setting, if there is one, that keeps schemas out of the binary log.
    LogFilter(Option<Option<String>>),
    Listing(Listing),
    ConnectionUse(Option<ConnectionUse>),
    /// A predecessor whose fence has failed. None unless it is time to try again.
    Unfenced(Option<Endpoint>),
    /// Whether a copy waits for a commit that waits for replicas.
    BlockedCopy(bool),
    /// Those that have answered soon.
    Members(Vec<Status>),
    /// The replicas that have registered at this server.
    Registered(Vec<Row>),
    Attached(Option<ReplicaLinks>),
    Glance(Glance, Option<Box<Status>>),
    /// Why a worker of MySQL's applier has stopped.
    WorkerError(Option<String>),
    Files {
        /// Why the file with the secret of the replicas' accounts cannot be read.
        secret_error: Option<String>,
        /// The directory in which a rebuild has kept tables. None if it is known to be gone.
        kept_data: Option<PathBuf>,
    },
    Accounts(Accounts),
    /// Whether a replica's primary sends it a heartbeat each second.
    Heartbeat(bool),
    /// The agent's tables that somebody has dropped or changed.
    BrokenTables(Vec<&'static str>),
    Events(Events),
    /// The connection of a test write, and the state of the thread for which it waits.
    WaitOf(u32, Option<String>),
    /// The latest test write that the instance has applied.
    TestWrite(Option<TestWrite>),
    Unmanaged {
        /// How many replicas have registered.
        registered: Option<usize>,
        schemas: Option<Vec<String>>,
    },
    /// The warning about certificates. None if there is none.
    Logins(Option<String>),
    Probe(ProbeStatus),
}
