//! What the agent knows when it chooses a step: what it has just read, and its notes.
//!
//! These are plain values, which `read`, `plan` and `run` share. Nothing here reads a clock, a socket or a file.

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
pub(crate) mod variables;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::DriverError;
use tenure_agent::driver::store::PendingRejoin;
use tenure_core::agent::Observed;
use tenure_core::{Endpoint, Epoch, Position};

use accounts::AccountChange;
use comparison::Comparison;
use dialect::Dialect;
use errant::ErrantTransactions;
use events::Events;
use gtid::Gtids;
use lineage::Lineage;
use semisync::Former;
use status::{Replica, Status};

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
    /// How many replicas must have a commit before it succeeds.
    pub(crate) acks: u32,
    /// Whether it took writes before Tenure came, and no replica has acknowledged under its own account yet.
    pub(crate) is_adopting: bool,
}

/// Why the GTIDs of an instance do not say what its data are. Only a copy of all data ends this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Suspicion {
    /// This filter has left transactions out, but the GTIDs include them.
    Filtered(String),
    /// Somebody has reset the GTIDs, as `RESET MASTER` does. The server gives the same ones to other transactions.
    Shrunk,
    /// The latest copy of all data is incomplete, for this reason.
    BadCopy(String),
}

/// What a restarted agent must still know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// Identifies the server process that was observed last.
    pub(crate) process: Option<String>,
    /// Identifies its data in reports to the core. It changes whenever acknowledged commits may be gone.
    pub(crate) run: u64,
    pub(crate) role: Option<Role>,
    pub(crate) suspicion: Option<Suspicion>,
    /// Transactions of the primary that the replica lacks, and that are in none of the primary's binary logs.
    pub(crate) lacks_for_good: Option<String>,
    /// Whether those appeared while the replica was linked, as at the start of an import. Only an operator knows when that
    /// has ended, and says so with `STOP REPLICA`.
    pub(crate) may_be_importing: bool,
    /// Whether the agent has begun a copy of all data, and has not verified it yet.
    pub(crate) is_copy_unverified: bool,
    /// The primary's GTIDs when that copy began.
    pub(crate) copy_began_at: String,
    /// The latest run that has had every write which the instance had acknowledged.
    pub(crate) complete_run: u64,

    /// GTIDs that this process had some seconds ago.
    pub(crate) had: String,
    pub(crate) rejoin: PendingRejoin,
    pub(crate) former: Former,
}

impl Notes {
    pub(crate) fn primary_role(&self) -> Option<PrimaryRole> {
        match self.role? {
            Role::Primary(primary_role) => Some(primary_role),
            Role::Replica => None,
        }
    }

    /// Makes the instance count as a new store.
    pub(crate) fn next_run(&mut self) {
        self.run = self.run.wrapping_add(1).max(1);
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

/// What a primary says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) status: Status,
    /// Whether it has an account for this instance.
    pub(crate) has_account: bool,
    /// Whether another replica with this instance's `server_id` has thrown it off, and is still attached.
    pub(crate) has_twin: bool,
}

/// A connection that reads the binary log, and must not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NonMember {
    pub(crate) id: u64,
    pub(crate) name: String,
}

/// The operator's settings that steps depend on, and what the agent has found out about this server process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlanSettings {
    /// Where the agent reaches the instance.
    pub(crate) endpoint: Endpoint,
    /// The account with which it logs in at its primary.
    pub(crate) account: String,
    pub(crate) needs_tls: bool,
    /// Whether `on_diverged` lets the agent save transactions and copy all data.
    pub(crate) may_resync: bool,
    /// Whether a copy of all data keeps the old data.
    pub(crate) keeps_old_data: bool,
    pub(crate) link_within: Duration,
    pub(crate) apply_within: Duration,
    pub(crate) is_managed: bool,
    /// Whether the process was restarted or reset, and is not fenced yet.
    pub(crate) is_fence_due: bool,
    pub(crate) has_wrong_heartbeat: bool,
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
    /// The file with the saved transactions. None if none is worth keeping, or if they were only counted.
    pub(crate) path: Option<PathBuf>,
    pub(crate) bytes: u64,
    pub(crate) transactions: u64,
    /// How many of the transactions change more than the agent's own tables.
    pub(crate) changes: u64,
    /// Whether the log lacks transactions of the primary, because errant transactions took their numbers.
    pub(crate) has_gap: bool,
    /// Whether the logs still had the whole tail. Otherwise nothing shows what the missing transactions changed.
    pub(crate) is_complete: bool,
}

/// Which transactions a tail consists of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TailKey {
    /// MariaDB names only the latest transaction, so the same GTIDs may stand for a longer tail. Empty in MySQL: its
    /// replica goes on applying, so the fork moves, and a save that began again each time might never end.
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

/// What only an observation reads, most of it once a second.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Upkeep {
    /// The time since the promotion, or else since the agent's start.
    pub(crate) as_primary: Duration,
    /// Whether the agent has recently disconnected clients. The last statement of that may still take effect.
    pub(crate) was_cut_off: bool,
    pub(crate) is_copying: bool,
    /// How many replicas MySQL must wait for now.
    pub(crate) count: Option<u64>,
    pub(crate) deadlock: Option<Deadlock>,
    pub(crate) retry: Option<Retry>,
    /// The agent's tables that somebody has dropped or changed.
    pub(crate) broken_tables: Vec<&'static str>,
    /// Whether this primary has not listed its events yet.
    pub(crate) has_unlisted_events: bool,
}

/// A part that the goal does not need stays empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) own: Status,
    pub(crate) notes: Notes,
    pub(crate) settings: PlanSettings,
    pub(crate) source: Option<Source>,
    /// Read after `own`. Otherwise what the replica receives between the two would count as its own.
    pub(crate) primary: Option<Result<Primary, DriverError>>,
    /// What the agent's accounts and the plug-in for copies lack.
    pub(crate) setup: Vec<Setup>,
    /// Read before `own`, so that its position covers all that a detached replica has acknowledged.
    pub(crate) non_members: Vec<NonMember>,
    /// The schemas that not every server has. Read only while the data have no epoch.
    pub(crate) schemas: Option<Vec<String>>,
    pub(crate) events: Events,
    /// The GTIDs of a server whose log is empty after a copy, or after an interrupted rewind.
    pub(crate) lost_position: Option<Gtids>,
    /// The transactions that only this instance has, once they are saved.
    pub(crate) tail: Option<(TailKey, Tail)>,
    pub(crate) upkeep: Upkeep,
}

impl Facts {
    pub(crate) fn was_primary(&self) -> bool {
        self.notes.primary_role().is_some()
    }

    /// How the instance follows. A primary may still have old settings of replication, which do not count.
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

    /// Whether only attaching again repairs how the replica follows. One that does not acknowledge looks healthy until
    /// the other replicas are gone. Then every commit hangs.
    pub(crate) fn is_misattached(&self, replica: &Replica) -> bool {
        let is_own = replica.user == self.settings.account && replica.by_gtid && !replica.is_denied;
        let is_secure = replica.verifies || !self.settings.needs_tls;
        !is_own
            || !is_secure
            || self.own.replication.channel.is_some()
            || !self.own.semi.acknowledges
            || self.settings.has_wrong_heartbeat
    }

    /// How the instance follows this primary, if its agent has attached it and it still has something to do.
    pub(crate) fn attached_to(&self, primary: &Endpoint) -> Option<&Replica> {
        let replica = self
            .replica()
            .filter(|it| it.is_at(primary) && !self.is_misattached(it))?;
        let has_more = self.own.replication.unapplied().is_some()
            && !replica.discards_at_start(self.own.dialect);
        (replica.has_receiver() || has_more).then_some(replica)
    }

    /// Whether the instance lacks a transaction of its primary, although it has a later one.
    pub(crate) fn has_hole(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|it| self.own.replication.all().has_hole(&it.compared))
    }

    /// The position, with all received transactions: the instance applies them before it takes writes. Unknown
    /// if the agent cannot tell to which epoch they belong.
    pub(crate) fn position(&self) -> Position {
        let own = &self.own;
        if own.replication.unapplied().is_none() {
            return self.applied_position();
        }
        // The instance began to follow only after its primary had written its epoch. So everything beyond
        // `from` belongs to that epoch.
        match (&self.source, self.countable(&own.replication.all())) {
            (Some(source), Some(all)) if all.has_all_of(&source.from) => {
                source.lineage.position(&all)
            }
            _ => Position::Unknown,
        }
    }

    /// The position of a candidate that must serve at once: transactions that are not applied do not count.
    pub(crate) fn applied_position(&self) -> Position {
        let own = &self.own;
        match self.countable(&own.data().gtids) {
            None => Position::Unknown,
            // A server with data of its own but no epoch, such as one before an adoption, has no position.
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

    /// The transactions whose number says how much of the primary's history the instance has. None if no number does.
    fn countable(&self, gtids: &Gtids) -> Option<Gtids> {
        let is_suspected = match self.notes.suspicion {
            Some(Suspicion::Filtered(_) | Suspicion::BadCopy(_)) => !self.was_primary(),
            Some(Suspicion::Shrunk) => true,
            None => {
                self.has_hole()
                    || self.notes.lacks_for_good.is_some()
                    || self.notes.is_copy_unverified
            }
        };
        let counted = match (&self.source, gtids) {
            // An errant transaction must not make up for one that the replica lacks.
            (Some(source), Gtids::All(_)) => {
                gtids.without(&self.own.own_among(gtids).without(&source.compared))
            }
            (Some(_) | None, _) => gtids.clone(),
        };
        (!is_suspected).then_some(counted)
    }
}
