//! What the agent knows when it chooses a step: what it has just read, and its notes.
//!
//! These are plain values, which `memory`, `plan` and `run` share. Nothing here reads a clock, a
//! socket or a file.

pub(crate) mod accounts;
pub(crate) mod comparison;
pub(crate) mod dialect;
pub(crate) mod errant;
pub(crate) mod events;
pub(crate) mod gtid;
pub(crate) mod lineage;
pub(crate) mod row;
pub(crate) mod semisync;
pub(crate) mod status;
pub(crate) mod tables;
pub(crate) mod variables;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
pub(crate) use tenure_agent::driver::datadir::Aside;
use tenure_agent::driver::health::ProbeStatus;
pub(crate) use tenure_agent::driver::members::NonMember;
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::rejoin::{PendingRejoin, RejoinPermit};
use tenure_agent::driver::release::OperatorSettings;
use tenure_agent::driver::runs::{LoadedData, RunRecord, WriteKeeping};
use tenure_agent::driver::settings::OnDiverged;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Observation, Observed, Precondition};
use tenure_core::records::{CopyNeed, Unmanaged};
use tenure_core::values::{Endpoint, Epoch, Position};

use accounts::AccountChange;
use comparison::Comparison;
use dialect::Dialect;
use errant::ErrantTransactions;
use events::Events;
use gtid::Gtids;
use lineage::{DataSet, Lineage};
use semisync::Former;
use status::{LinkFailure, Replica, SharedIdentity, Status};
pub(crate) use tables::{Baseline, TableCheck};

/// The role that the agent gave the instance last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Primary(PrimaryRole),
    Replica,
}

/// The settings of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PrimaryRole {
    pub(crate) epoch: Epoch,
    /// How many replicas must have a commit before it succeeds. The agent closes a primary that
    /// waits for fewer. So this rises after the server's setting, and falls before it.
    pub(crate) acks: u32,
    /// Whether it took writes before Tenure came, and no replica has acknowledged under its own
    /// account yet.
    pub(crate) is_adopting: bool,
}

/// Why the GTIDs of an instance do not say what its data are. Only a copy of all data ends this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Suspicion {
    /// This filter has left transactions out, but the GTIDs include them.
    Filtered(String),
    /// Somebody has reset the GTIDs, as `RESET MASTER` does. The server gives the same ones to
    /// other transactions.
    Shrunk,
    /// The latest copy of all data is incomplete, for this reason.
    BadCopy(String),
    /// MariaDB has turned its binary log off after an error, and has gone on without counting its
    /// transactions.
    LogClosed,
    /// A dump has dropped the table in which MariaDB records what it applies, and another
    /// transaction came before the new table. The replica can then never apply the statement that
    /// creates it.
    NoPositionTable,
}

/// What the agent notes when it begins a copy of all data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyNote {
    /// The primary's GTIDs at that time.
    pub(crate) began_at: String,
    /// The instance's own GTIDs at that time.
    pub(crate) own_before: String,
    /// Whether an operator's program has touched the data, and no copy has succeeded since. Nothing
    /// in the data shows how far such a program came: half a logical restore has all GTIDs and all
    /// tables.
    pub(crate) awaits_success: bool,
    pub(crate) datadir: PathBuf,
    /// Where a swap puts the present data directory.
    pub(crate) aside: Aside,
}

/// An operator's order to replace all data with those of the primary of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RebuildOrder {
    epoch: Epoch,
    /// Whether a copy has ended since. It may still turn out to be unfinished.
    is_copied: bool,
}

/// What a restarted agent must still know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) runs: RunRecord,
    pub(crate) role: Option<Role>,
    pub(crate) suspicion: Option<Suspicion>,
    /// Transactions of the primary that the replica lacks, and that are in none of the primary's
    /// binary logs.
    pub(crate) lacks_for_good: Option<String>,
    /// Whether those appeared while the replica was linked, as at the start of an import. Only an
    /// operator knows when that has ended, and says so with `STOP REPLICA`.
    pub(crate) may_be_importing: bool,
    #[serde(default)]
    pub(crate) tables: TableCheck,
    /// Names the tables for whose sake a rebuild has kept the old data as [`Aside::Kept`].
    pub(crate) kept_tables: Option<String>,
    /// The copy of all data that the agent has begun, and has not verified yet.
    pub(crate) unverified_copy: Option<CopyNote>,
    /// Whether the agent has swapped the data directory, and the instance has neither replicated
    /// nor served since.
    pub(crate) is_on_trial: bool,
    /// Whether the agent itself is replacing the binary logs or the data, so that the GTIDs may
    /// shrink.
    pub(crate) is_replacing: bool,
    /// The run of the latest report.
    pub(crate) reported_run: u64,
    /// Whether the server has restarted since it was last attached or promoted. It may have come
    /// back with other tables.
    pub(crate) has_restarted: bool,
    /// Nothing sets or reads this, but a journal without it is not of this format.
    pub(crate) has_stopped_as_primary: bool,
    /// Whether the pooler may be paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_resume_due: bool,
    /// In what this replica alone differs from its primary, if it is to be rebuilt for that. The
    /// comparison says so anew after a restart.
    #[serde(skip)]
    pub(crate) outvoted: Option<String>,
    /// Whether the agent has asked the leader for a copy of all data. It lasts until the instance
    /// reaches a role.
    pub(crate) needs_copy: Option<CopyNeed>,
    /// It lasts until the instance reaches a role.
    pub(crate) rebuild: Option<RebuildOrder>,

    /// GTIDs that this process had some seconds ago.
    pub(crate) had: String,
    pub(crate) rejoin: PendingRejoin,
    pub(crate) former: OperatorSettings<Former>,
}

impl Notes {
    pub(crate) fn primary_role(&self) -> Option<PrimaryRole> {
        match self.role? {
            Role::Primary(primary_role) => Some(primary_role),
            Role::Replica => None,
        }
    }

    /// Whether the instance, as primary, may have confirmed commits that are in no binary log.
    pub(crate) fn wrote_alone(&self) -> bool {
        self.primary_role().is_some() && self.suspicion == Some(Suspicion::LogClosed)
    }

    /// Whether a new process has every commit that these notes describe.
    pub(crate) fn loaded_by(&self, own: &Status) -> LoadedData {
        let had = Gtids::read(own.dialect, &self.had).filter(|had| !had.is_empty());
        let has_all = self.suspicion.is_none()
            && !self.is_replacing
            // With this setting, the recovery from a crash discards transactions.
            && !own.semi.acknowledges
            && self.primary_role().is_some_and(|role| own.lineage.has(role.epoch.0))
            && had.is_some_and(|had| own.replication.done.has_all_of(&had));
        match has_all {
            true => LoadedData::Latest,
            false => LoadedData::Unproven,
        }
    }

    /// Notes whether commits are crash-safe now.
    pub(crate) fn note_durability(&mut self, own: &Status) {
        let was_durable = self.runs.may_be_continued();
        self.runs.see_keeping(WriteKeeping {
            is_primary: self.primary_role().is_some(),
            syncs_each_write: variables::is_durable(own),
        });
        // Earlier commits may not be on disk yet, so a later process must show that it has them.
        if self.runs.may_be_continued() && !was_durable && !self.had.is_empty() {
            self.had = own.replication.done.to_string();
        }
    }

    /// Notes that the instance is primary.
    pub(crate) fn become_primary(&mut self, primary_role: PrimaryRole) {
        self.role = Some(Role::Primary(primary_role));
        self.has_restarted = false;
        self.rejoin = PendingRejoin::default();
        // Its data are the reference from now on.
        self.tables = TableCheck::Passed;
        self.outvoted = None;
        self.lacks_for_good = None;
        self.unverified_copy = None;
        self.is_on_trial = false;
    }

    /// Notes that the instance is a replica. If it is about to discard what it has acknowledged, it
    /// begins a new run.
    pub(crate) fn become_replica(&mut self, own: &Status, discards_relay_log: bool) {
        self.role = Some(Role::Replica);
        self.runs.follow();
        if discards_relay_log && own.replication.unapplied().is_some() {
            self.runs.lose();
        }
    }

    /// Notes that the instance attaches. Its tables must be compared again if its data may be
    /// others than those that have passed.
    pub(crate) fn note_attach(&mut self, own: &Status) {
        let may_differ = std::mem::take(&mut self.has_restarted) || own.lineage.epoch().is_none();
        if may_differ && self.tables == TableCheck::Passed {
            self.tables = TableCheck::Pending;
        }
    }

    /// Notes that the facts have proven a role, and that the core has heard of the rejoin.
    pub(crate) fn role_reached(&mut self) {
        self.rebuild = None;
        self.needs_copy = None;
        self.rejoin = PendingRejoin::default();
        self.is_replacing = false;
    }

    /// Notes that an operator has given up the data in favour of the primary of this epoch.
    pub(crate) fn order_rebuild(&mut self, epoch: Epoch) {
        self.rebuild = Some(RebuildOrder {
            epoch,
            is_copied: false,
        });
        // The leader has given the order only because the primary can do without this replica.
        self.needs_copy = Some(CopyNeed::ToFollow);
    }

    /// Forgets an order of an earlier epoch. The operator has accepted no loss against this
    /// primary.
    pub(crate) fn end_lapsed_order(&mut self, epoch: Epoch) {
        self.rebuild.take_if(|order| order.epoch < epoch);
    }

    /// Notes that a copy of all data begins.
    pub(crate) fn begin_copy(&mut self, copy: CopyNote, permit: &RejoinPermit) {
        // The agent reports the result when the instance follows again, with its new data.
        self.rejoin.note(permit);
        self.role = Some(Role::Replica);
        self.unverified_copy = Some(copy);
        self.needs_copy = Some(CopyNeed::ToFollow);
        self.is_replacing = true;
        self.runs.lose();
    }

    /// Notes that a copy has failed before it has touched the data.
    pub(crate) fn cancel_copy(&mut self) {
        self.unverified_copy.take_if(|copy| !copy.awaits_success);
    }

    /// Notes that the tool of a copy has reported its success.
    pub(crate) fn copy_succeeded(&mut self) {
        if let Some(copy) = &mut self.unverified_copy {
            copy.awaits_success = false;
        }
    }

    /// Notes that all data were replaced.
    pub(crate) fn new_data(&mut self) {
        if let Some(order) = &mut self.rebuild {
            order.is_copied = true;
        }
        self.is_replacing = false;
        self.suspicion = None;
        self.outvoted = None;
        self.tables = TableCheck::Pending;
        self.lacks_for_good = None;
        self.had = String::new();
        self.runs.lose();
    }
}

/// What the agent knows of the primary that a replica follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) primary: Endpoint,
    /// The epoch in the primary's data when the replica began to follow.
    pub(crate) epoch: u64,
    /// The primary's epochs at that time.
    pub(crate) lineage: Lineage,
    /// The primary's transactions at that time.
    pub(crate) from: Gtids,
    /// The primary's transactions when the agent last compared them with the replica's.
    pub(crate) compared: Gtids,
    /// How to recognise what a replica of MariaDB logs by itself meanwhile.
    pub(crate) strays: ErrantTransactions,
}

impl Source {
    /// What is known of a primary after a reading of it. None if its data have no epoch.
    pub(crate) fn after(
        known: Option<Self>,
        own: &Status,
        primary: &Endpoint,
        theirs: &Status,
    ) -> Option<Self> {
        let data = theirs.data();
        let epoch = data.lineage.epoch()?;
        let known = known.filter(|known| known.epoch == epoch);
        Some(Self {
            primary: primary.clone(),
            epoch,
            from: known.map_or(data.gtids.clone(), |known| known.from),
            strays: ErrantTransactions::beyond(&data, own.server_id()),
            lineage: data.lineage,
            compared: data.gtids,
        })
    }

    /// Whether this is that primary, in that epoch or a later one.
    pub(crate) fn is_of(&self, epoch: Epoch, primary: &Endpoint) -> bool {
        self.epoch >= epoch.0 && self.primary == *primary
    }
}

/// What a primary says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) status: Status,
    /// Whether it has an account for this instance.
    pub(crate) has_account: bool,
    /// What this instance shares with another replica that has thrown it off, and is still
    /// attached.
    pub(crate) twin: Option<SharedIdentity>,
    /// The transactions that MariaDB can no longer send. Read only before this instance could
    /// discard its relay log.
    pub(crate) purged: Option<Gtids>,
}

/// The operator's settings that steps depend on, and what the agent has found out about this server
/// process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlanSettings {
    /// Where the agent reaches the instance.
    pub(crate) endpoint: Endpoint,
    /// The account with which it logs in at its primary.
    pub(crate) account: String,
    pub(crate) needs_tls: bool,
    /// Whether `on_diverged` lets the agent save transactions and copy all data.
    pub(crate) on_diverged: OnDiverged,
    pub(crate) copy_method: CopyMethod,
    pub(crate) link_within: Duration,
    pub(crate) apply_within: Duration,
    pub(crate) is_managed: bool,
    /// Whether the process was restarted or reset, and is not fenced yet.
    pub(crate) is_fence_due: bool,
    pub(crate) has_wrong_heartbeat: bool,
    /// Whether the leader can make the instance a reader. It cannot if the configuration file makes
    /// the server acknowledge after each restart.
    pub(crate) can_be_reader: bool,
    /// Whether the applier stops again and again at one transaction.
    pub(crate) is_stuck: bool,
}

/// A change that belongs to one server alone, and so stays out of the binary log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Setup {
    /// The word is that for a primary or a replica in the plug-in's name.
    InstallSemiSyncPlugin(&'static str),
    InstallClonePlugin,
    Account {
        user: String,
        change: AccountChange,
    },
}

impl Setup {
    /// Whether this keeps a replica that is no member from logging in.
    pub(crate) fn is_lockout(&self) -> bool {
        matches!(
            self,
            Self::Account {
                change: AccountChange::Lock,
                ..
            }
        )
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InstallSemiSyncPlugin(_) | Self::InstallClonePlugin => {
                f.write_str("INSTALL PLUGIN")
            }
            Self::Account { user, change } => write!(f, "{change} the account {user}"),
        }
    }
}

/// Why commits would wait for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deadlock {
    Copy,
    LostAcks,
}

/// A retry of the transaction at which a replica has stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Retry {
    /// The account that the agent must create first.
    pub(crate) account: Option<String>,
}

/// The result of reading a tail: its file, its size and its counts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Tail {
    /// The file with the saved transactions. None if none is worth keeping, or if they were only
    /// counted.
    pub(crate) path: Option<PathBuf>,
    pub(crate) bytes: u64,
    pub(crate) transactions: u64,
    /// How many of the transactions change more than the agent's own tables.
    pub(crate) changes: u64,
    /// Whether the log lacks transactions of the primary, because errant transactions took their
    /// numbers.
    pub(crate) has_gap: bool,
    /// Whether the logs still had the whole tail. Otherwise nothing shows what the missing
    /// transactions changed.
    pub(crate) is_complete: bool,
}

impl Tail {
    /// Whether it is proven that the transactions change no data, and hide none of the primary's.
    pub(crate) fn is_harmless(&self) -> bool {
        self.changes == 0 && !self.has_gap && self.is_complete
    }
}

/// Which transactions a tail consists of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TailKey {
    /// MariaDB names only the latest transaction, so the same GTIDs may stand for a longer tail.
    /// Empty in MySQL: its replica goes on applying, so the fork moves, and a save that began again
    /// each time might never end.
    pub(crate) fork: Gtids,
    /// The transactions that only this instance has.
    pub(crate) own: Gtids,
}

impl TailKey {
    /// `found` is None for an instance that has nothing in common with its primary.
    pub(crate) fn of(own: &Status, found: Option<&Comparison>) -> Self {
        let fork = found.filter(|_| own.dialect == Dialect::MariaDb);
        Self {
            fork: fork.map_or(Gtids::none(own.dialect), |found| found.fork.clone()),
            own: found
                .map_or(&own.replication.done, |found| &found.own)
                .clone(),
        }
    }
}

/// How the agent copies all data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyMethod {
    ClonePlugin,
    MariadbBackup,
    /// The operator's `reclone`.
    Program,
}

impl CopyMethod {
    pub(crate) fn keeps_old_data(self) -> bool {
        self == Self::MariadbBackup
    }
}

/// What has become of the latest copy of all data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CopyFacts {
    /// A sentence on the running copy. None if there is none.
    pub(crate) progress: Option<String>,
    /// Whether a complete backup lies beside the data directory, ready for the swap.
    pub(crate) is_prepared: bool,
    /// Whether a copy has run to its end, whether it helped or not, and no step for another one was
    /// taken since.
    pub(crate) has_ended: bool,
    /// Why the latest copy from this primary has failed, while the pause before the next one lasts.
    pub(crate) failure: Option<StoreError>,
    /// The position that the copy tool has left in the data directory. Read only while the binary
    /// log is empty.
    pub(crate) copied_up_to: Option<Gtids>,
}

/// The disk space that the steps of a rejoin need. Read only for an instance that cannot simply
/// follow. A part is None if its step is not near, or writes to a disk that the agent cannot see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Room {
    pub(crate) for_tail: Option<Precondition>,
    pub(crate) for_logs: Option<Precondition>,
    pub(crate) for_copy: Option<Precondition>,
    /// About how many bytes a copy transfers; 0 if not known.
    pub(crate) copy_bytes: u64,
}

/// A raise of `max_connections` that would keep connections free for replicas and the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LimitRaise {
    /// How many connections are open.
    pub(crate) taken: u64,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// What the leader must know of an instance that no agent has managed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BeforeAdoption {
    pub(crate) unmanaged: Unmanaged,
    /// What the adoption would lose: transactions that only this replica has, or the encryption of
    /// its link.
    pub(crate) obstacle: Option<String>,
}

/// What only an observation reads, most of it once a second.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct UpkeepFacts {
    /// Whether this observation has listed the primary's connections, and found that of a member.
    pub(crate) has_attached_member: bool,
    /// Whether the role has only just changed, so that clients may still wait for the failover.
    pub(crate) is_role_new: bool,
    /// The time since the promotion, or else since the agent's start.
    pub(crate) as_primary: Duration,
    /// Whether the agent has recently disconnected clients. The last statement of that may still
    /// take effect.
    pub(crate) was_cut_off: bool,

    /// How many replicas MySQL must wait for now.
    pub(crate) count: Option<u64>,
    pub(crate) deadlock: Option<Deadlock>,
    pub(crate) retry: Option<Retry>,
    /// Whether `START SLAVE` could discard a relay log that may have the only copy of some
    /// transactions.
    pub(crate) is_relay_log_at_risk: bool,
    /// The agent's tables that somebody has dropped or changed.
    pub(crate) broken_tables: Vec<&'static str>,
    /// Whether this primary has not listed its events yet.
    pub(crate) has_unlisted_events: bool,
    pub(crate) limit_raise: Option<LimitRaise>,
    /// At a former primary: whether it is time to disconnect its clients.
    pub(crate) has_old_clients: bool,
    /// At a new primary: a predecessor whose fence has failed, if it is time to try again.
    pub(crate) unfenced: Option<Endpoint>,
    /// Whether the GTIDs have shrunk while the instance was read-only, and no step has judged that
    /// yet.
    pub(crate) may_be_restored: bool,
    pub(crate) before_adoption: Option<BeforeAdoption>,
    /// The connection of a test write that is overdue, and whether it waits for replicas.
    pub(crate) overdue_write: Option<u32>,
    pub(crate) write_waits_for_replicas: bool,
    pub(crate) probe: ProbeStatus,
}

/// What one reading has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reading {
    Running(Box<Facts>),
    /// The port refuses connections, and the supervisor of the process reports this.
    Stopped(Stopped, Box<Observation>),
    /// The instance does not answer, or its answer cannot be read.
    Unanswered(Box<Observation>),
    /// Its data are being replaced, so it was not asked to follow. The text says how far that is.
    Copying(String),
}

impl Reading {
    /// The facts, if the instance has answered.
    pub(crate) fn running(&self) -> Option<&Facts> {
        match self {
            Self::Running(facts) => Some(facts),
            Self::Stopped(..) | Self::Unanswered(_) | Self::Copying(_) => None,
        }
    }
}

/// What the agent knows of an instance that does not run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Stopped {
    pub(crate) start: StartFacts,
    pub(crate) is_copying: bool,
    /// Whether MySQL was told to stop, but its process still waits for replicas.
    pub(crate) is_lingering: bool,
    /// Whether an agent has ended between the two renames that replace the data directory.
    pub(crate) is_half_swapped: bool,
}

/// The facts of a running instance. A part that the goal does not need stays empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) own: Status,
    pub(crate) notes: Notes,
    pub(crate) settings: PlanSettings,
    pub(crate) source: Option<Source>,
    /// Read after `own`. Otherwise what the replica receives between the two would count as its
    /// own.
    pub(crate) primary: Option<Result<Primary, StoreError>>,
    /// What the agent's accounts and the plug-in for copies lack.
    pub(crate) setup: Vec<Setup>,
    /// Read before `own`, so that its position covers all that a detached replica has acknowledged.
    pub(crate) non_members: Vec<NonMember>,
    /// The schemas that not every server has. Read only while the data have no epoch.
    pub(crate) schemas: Option<Vec<String>>,
    pub(crate) baseline: Baseline,
    pub(crate) events: Events,
    pub(crate) copy: CopyFacts,
    pub(crate) room: Room,
    /// The transactions that only this instance has, once they are saved.
    pub(crate) tail: Option<(TailKey, Tail)>,
    pub(crate) upkeep: UpkeepFacts,
}

impl Facts {
    pub(crate) fn was_primary(&self) -> bool {
        self.notes.primary_role().is_some()
    }

    /// The settings of a primary that takes writes.
    pub(crate) fn serving_role(&self) -> Option<PrimaryRole> {
        self.notes.primary_role().filter(|_| !self.own.read_only)
    }

    /// The epoch in which test writes are sent. They write real data, so they go only to an
    /// instance that the agent manages.
    pub(crate) fn probed_epoch(&self) -> Option<Epoch> {
        let role = self.serving_role().filter(|_| self.settings.is_managed);
        role.map(|role| role.epoch)
    }

    /// The primary that a promotion of this replica replaces. A primary may still have the settings
    /// of an older replication.
    pub(crate) fn predecessor(&self) -> Option<Endpoint> {
        let was_replica = self.notes.role == Some(Role::Replica);
        self.own.replica().filter(|_| was_replica)?.primary()
    }

    /// How the instance follows. A primary may still have old settings of replication, which do not
    /// count.
    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.own.replica().filter(|_| !self.was_primary())
    }

    pub(crate) fn role(&self) -> Observed {
        if !self.own.read_only {
            Observed::Writable
        } else if self.was_primary() {
            Observed::Fenced
        } else {
            Observed::Following {
                linked: self.replica().is_some_and(Replica::is_linked),
            }
        }
    }

    /// Whether the instance is to follow without acknowledging.
    pub(crate) fn is_reader(&self) -> bool {
        self.settings.account == accounts::READER
    }

    /// Whether the instance receives from this primary as a member, and so acknowledges its
    /// commits. One that waits for its copy also counts while it reconnects, or any broken link
    /// would let the copy begin.
    pub(crate) fn acknowledges_to(&self, primary: &Endpoint) -> bool {
        let is_waiting = self.notes.needs_copy == Some(CopyNeed::Soon);
        let receives = |link: &Replica| link.receives() || (is_waiting && link.has_receiver());
        !self.is_reader() && self.attached_to(primary).is_some_and(receives)
    }

    /// Whether only attaching again repairs how the replica follows. One that does not acknowledge
    /// looks healthy until the other replicas are gone. Then every commit hangs.
    pub(crate) fn is_misattached(&self, replica: &Replica) -> bool {
        let is_own = replica.user == self.settings.account
            && replica.by_gtid
            && replica.failure != LinkFailure::Denied;
        let is_secure = replica.verifies || !self.settings.needs_tls;
        !is_own
            || !is_secure
            || self.own.replication.channel.is_some()
            || self.own.semi.acknowledges == self.is_reader()
            || self.settings.has_wrong_heartbeat
    }

    /// How the instance follows this primary, if its agent has attached it and it still has
    /// something to do.
    pub(crate) fn attached_to(&self, primary: &Endpoint) -> Option<&Replica> {
        let replica = self
            .replica()
            .filter(|replica| replica.is_at(primary) && !self.is_misattached(replica))?;
        let has_more = self.own.replication.unapplied().is_some()
            && !replica.discards_at_start(self.own.dialect);
        (replica.has_receiver() || has_more).then_some(replica)
    }

    /// Whether the relay log must be protected unless the primary has all of it. A receiver that
    /// has lost its primary is no protection: it can be stopped at any moment, even just before the
    /// agent's own start of the applier.
    pub(crate) fn is_relay_log_exposed(&self) -> bool {
        let Some(replica) = self.replica() else {
            return false;
        };
        let is_stranded = self.own.dialect == Dialect::MariaDb
            && replica.by_gtid
            && !replica.applies
            && !replica.receives();
        // A reader has acknowledged nothing. With several domains, the protection would end the
        // applier's retries.
        let may_stop_receiver = !self.is_reader() && !replica.has_several_domains();
        is_stranded && (may_stop_receiver || !replica.has_receiver())
    }

    /// Whether the instance has all that its primary had when the unverified copy began.
    pub(crate) fn has_recent_copy(&self) -> bool {
        let copy = self.notes.unverified_copy.as_ref();
        let began_at = copy.and_then(|copy| Gtids::read(self.own.dialect, &copy.began_at));
        began_at.is_none_or(|gtids| self.own.replication.done.has_all_of(&gtids))
    }

    /// The note on a copy from this primary that begins now.
    pub(crate) fn copy_note(&self, theirs: &Status, aside: Aside) -> CopyNote {
        let earlier = self.notes.unverified_copy.as_ref();
        CopyNote {
            began_at: theirs.replication.done.to_string(),
            own_before: self.own.replication.done.to_string(),
            awaits_success: self.settings.copy_method == CopyMethod::Program
                || earlier.is_some_and(|copy| copy.awaits_success),
            datadir: PathBuf::from(self.own.values.text("datadir")),
            aside,
        }
    }

    /// Whether a copy has begun, and the data are what its failure has left. MySQL drops all data
    /// at the beginning of a clone, and goes on running if the clone fails. Such a server must not
    /// be taken for a new one, or for a copy.
    ///
    /// No clone leaves other data that are older than its donor's. Those are a backup that an
    /// operator has restored.
    pub(crate) fn has_unfinished_copy(&self) -> bool {
        let Some(copy) = &self.notes.unverified_copy else {
            return false;
        };
        let done = &self.own.replication.done;
        let is_dropped = self.own.lineage.epoch().is_none() || done.is_empty();
        let is_as_before = !self.has_recent_copy() && done.to_string() == copy.own_before;
        let is_clone = self.settings.copy_method == CopyMethod::ClonePlugin;
        copy.awaits_success || (is_clone && (is_dropped || is_as_before))
    }

    /// Whether an operator's order to copy all data from the primary of this epoch is still to be
    /// carried out.
    pub(crate) fn must_rebuild(&self, epoch: Epoch) -> bool {
        self.notes.rebuild.is_some_and(|rebuild| {
            rebuild.epoch == epoch && (!rebuild.is_copied || self.has_unfinished_copy())
        })
    }

    /// Whether a copy has produced data that the agent has not verified yet.
    pub(crate) fn can_verify_copy(&self) -> bool {
        // MariaDB has no GTIDs right after a copy. A step sets them first.
        let lacks_gtids =
            self.own.replication.done.is_empty() && self.own.lineage.epoch().is_some();
        self.notes.unverified_copy.is_some() && !lacks_gtids && !self.has_unfinished_copy()
    }

    /// Whether a copy must not begin unless the binary logs are kept. No tail was saved after a
    /// reset, so those logs are the only record of a former primary's commits since then.
    pub(crate) fn must_keep_logs(&self) -> bool {
        self.was_primary()
            && self.notes.suspicion == Some(Suspicion::Shrunk)
            && !self.settings.copy_method.keeps_old_data()
    }

    /// Whether the primary has refused this replica, because it has purged binary logs. Both
    /// dialects say "purged".
    pub(crate) fn needs_purged_logs_of(&self, primary: &Endpoint) -> bool {
        let replica = self.own.replica();
        replica.is_some_and(|replica| replica.is_at(primary) && replica.failed_with("purged"))
    }

    /// The primary of a linked replica whose position is unknown only because the agent has not
    /// read that primary. A restarted agent cannot read a primary that is fenced, and no request
    /// follows once the link is up.
    pub(crate) fn unread_source(&self) -> Option<Endpoint> {
        if self.source.is_some() || self.own.replication.unapplied().is_none() {
            return None;
        }
        let replica = self.replica().filter(|replica| replica.is_linked())?;
        replica.primary().filter(|_| !self.is_misattached(replica))
    }

    /// What the instance will have once it has applied its relay log. It may lack the rows of
    /// epochs that are in there.
    pub(crate) fn received_data(&self) -> DataSet {
        let mut data = self.own.data();
        data.gtids = self.own.replication.all();
        if let Some(source) = &self.source {
            let lineage = source.lineage.within(data.gtids.count());
            if lineage.epoch() > data.lineage.epoch() {
                data.lineage = lineage;
            }
        }
        data
    }

    /// Whether the instance is about to attach, and nothing shows that it has the primary's older
    /// data.
    pub(crate) fn needs_baseline(&self, primary: &Endpoint) -> bool {
        let is_proven =
            self.own.lineage.epoch().is_some() && self.notes.tables == TableCheck::Passed;
        !is_proven && self.attached_to(primary).is_none()
    }

    /// Whether the instance lacks a transaction of its primary, although it has a later one.
    pub(crate) fn has_hole(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|source| self.own.replication.all().has_hole(&source.compared))
    }

    /// The position, with all received transactions: the instance applies them before it takes
    /// writes. Unknown if the agent cannot tell to which epoch they belong.
    pub(crate) fn position(&self) -> Position {
        let own = &self.own;
        if own.replication.unapplied().is_none() {
            return self.applied_position();
        }
        // The instance began to follow only after its primary had written its epoch. So everything
        // beyond `from` belongs to that epoch.
        match (&self.source, self.countable(&own.replication.all())) {
            (Some(source), Some(all)) if all.has_all_of(&source.from) => {
                source.lineage.position(&all)
            }
            _ => Position::Unknown,
        }
    }

    /// The position of a candidate that must serve at once: transactions that are not applied do
    /// not count.
    pub(crate) fn applied_position(&self) -> Position {
        let own = &self.own;
        match self.countable(&own.data().gtids) {
            None => Position::Unknown,
            // A server with data of its own but no epoch, such as one before an adoption, has no
            // position.
            Some(_)
                if own.lineage.epoch().is_none()
                    && own.replication.all().is_empty()
                    && self.notes.role == Some(Role::Replica) =>
            {
                Position::Empty
            }
            // After a copy, MariaDB has the data but no GTIDs yet.
            Some(gtids) if gtids.is_empty() => Position::Unknown,
            Some(gtids) => own.lineage.position(&gtids),
        }
    }

    /// The transactions whose number says how much of the primary's history the instance has. None
    /// if no number does.
    fn countable(&self, gtids: &Gtids) -> Option<Gtids> {
        let is_suspected = match self.notes.suspicion {
            Some(Suspicion::Filtered(_) | Suspicion::BadCopy(_) | Suspicion::NoPositionTable) => {
                !self.was_primary()
            }
            Some(Suspicion::Shrunk | Suspicion::LogClosed) => true,
            None => {
                self.has_hole()
                    || self.notes.lacks_for_good.is_some()
                    || self.notes.unverified_copy.is_some()
            }
        };
        let counted = match (&self.source, gtids) {
            // An errant transaction must not make up for one that the replica lacks.
            (Some(source), Gtids::All(_)) => {
                gtids.without(&self.own.own_among(gtids).without(&source.compared))
            }
            (Some(_) | None, _) => gtids.clone(),
        };
        let may_lack_tables = self.notes.role == Some(Role::Replica)
            && self.notes.tables != TableCheck::Passed
            && !self.own.replication.all().is_empty();
        (!is_suspected && !may_lack_tables).then_some(counted)
    }
}
