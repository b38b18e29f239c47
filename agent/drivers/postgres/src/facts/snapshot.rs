//! What a server says of itself. The queries in `sql.rs` return these types as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_core::values::{Endpoint, Position};

use super::files::ConfigFiles;
use super::history::History;
use super::names::{PREFIX, StandbyList, slot_of, slot_of_name};
use super::wal::{Lsn, SegmentSize};

/// A setting that the agent changes with `ALTER SYSTEM`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Setting {
    HotStandbyFeedback,
    PrimaryConninfo,
    PrimarySlotName,
    RestartAfterCrash,
    RestoreCommand,
    SyncReplicationSlots,
    SynchronizedStandbySlots,
    SynchronousCommit,
    SynchronousStandbyNames,
    WalReceiverTimeout,
}

impl Setting {
    pub(crate) const ALL: [Self; 10] = [
        Self::HotStandbyFeedback,
        Self::PrimaryConninfo,
        Self::PrimarySlotName,
        Self::RestartAfterCrash,
        Self::RestoreCommand,
        Self::SyncReplicationSlots,
        Self::SynchronizedStandbySlots,
        Self::SynchronousCommit,
        Self::SynchronousStandbyNames,
        Self::WalReceiverTimeout,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::HotStandbyFeedback => "hot_standby_feedback",
            Self::PrimaryConninfo => "primary_conninfo",
            Self::PrimarySlotName => "primary_slot_name",
            Self::RestartAfterCrash => "restart_after_crash",
            Self::RestoreCommand => "restore_command",
            Self::SyncReplicationSlots => "sync_replication_slots",
            Self::SynchronizedStandbySlots => "synchronized_standby_slots",
            Self::SynchronousCommit => "synchronous_commit",
            Self::SynchronousStandbyNames => "synchronous_standby_names",
            Self::WalReceiverTimeout => "wal_receiver_timeout",
        }
    }
}

/// Values of settings, as `SHOW` has them. A setting that the server's version lacks is left out.
pub(crate) type Values = BTreeMap<Setting, String>;

/// What stays the same while a server runs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Server {
    pub(crate) version: String,
    pub(crate) major: u32,
    /// The system identifier, which `initdb` and `pg_upgrade` choose.
    pub(crate) system: String,
    pub(crate) datadir: PathBuf,
    pub(crate) bindir: PathBuf,
    /// The text of `postmaster.pid`.
    pub(crate) pid_file: String,
    pub(crate) segment_size: SegmentSize,
    /// The settings that must be at least as high on a standby as on its primary.
    pub(crate) limits: BTreeMap<String, u64>,
    pub(crate) wal_level: String,
    pub(crate) hot_standby: bool,
    pub(crate) follows_latest_timeline: bool,
    pub(crate) has_recovery_target: bool,
    pub(crate) archives: bool,
    /// Whether it has data checksums or `wal_log_hints`, one of which `pg_rewind` needs.
    pub(crate) logs_hints: bool,
    pub(crate) max_slots: u64,
}

/// What a server is doing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Status {
    pub(crate) in_recovery: bool,
    /// Whether `standby.signal` exists, so that the server would start as a standby.
    pub(crate) starts_fenced: bool,
    /// Whether the server has [the socket](super::Layout::SIGNAL), which it gets once the upgrade
    /// of the cluster is finalized.
    pub(crate) is_finalized: bool,
    /// Whether there is any database or table beyond those of `initdb`.
    pub(crate) has_data: bool,
    /// The SHA-256 of the standby's password file. None if there is no such file.
    pub(crate) passfile: Option<String>,
    pub(crate) settings: Values,
    pub(crate) fsync: bool,
    pub(crate) allows_alter_system: bool,
    pub(crate) limits_slot_wal: bool,
    /// How much WAL a slot keeps at most, if there is such a limit.
    pub(crate) slot_wal_bytes: u64,
    /// Whether `full_page_writes` is off, without which no other server can rewind from this one.
    pub(crate) skips_full_pages: bool,
    pub(crate) apply_delay_ms: u64,
    pub(crate) senders: Vec<Sender>,
    pub(crate) slots: Vec<Slot>,
    /// The ids of the agent's test writes that wait for standbys.
    pub(crate) waiting_probes: Vec<u32>,
    /// What the process that replays the WAL is waiting for.
    pub(crate) replay_wait: Option<String>,
    pub(crate) is_replay_paused: bool,
    pub(crate) receiver: Option<Receiver>,
    /// On a standby, the end of the last record that it has replayed. On a primary, the end of the
    /// WAL on its disk. This is read last.
    pub(crate) lsn: Lsn,
    /// The timeline of a primary.
    pub(crate) timeline: Option<u32>,
}

/// A connection that receives WAL from this server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Sender {
    pub(crate) pid: u32,
    pub(crate) name: String,
    pub(crate) address: Option<String>,
    /// Whether it has begun to send WAL.
    pub(crate) is_sending: bool,
    /// Whether its acknowledgements count, by the list that this very process has loaded.
    pub(crate) counts: bool,
    /// Whether a standby is at its other end, and not a backup tool or a logical consumer.
    pub(crate) is_standby: bool,
    pub(crate) slot: Option<String>,
}

impl Sender {
    /// Whether it has a member's name without that member's slot. Anybody who may replicate can
    /// choose any name, but a slot has only one sender at a time.
    pub(crate) fn is_impostor(&self) -> bool {
        self.counts && self.is_sending && self.slot.as_deref() != Some(slot_of_name(&self.name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Slot {
    pub(crate) name: String,
    pub(crate) is_logical: bool,
    pub(crate) is_active: bool,
    /// From where it keeps WAL. None if it keeps none, also after it was invalidated.
    pub(crate) keeps_from: Option<Lsn>,
    /// Whether it keeps `VACUUM` from removing dead rows.
    pub(crate) keeps_rows: bool,
    /// Whether standbys are meant to have a copy. Only from version 17 on.
    pub(crate) fails_over: bool,
    /// Whether it is such a copy.
    pub(crate) is_synced: bool,
    pub(crate) is_temporary: bool,
}

impl Slot {
    pub(crate) fn is_of_agent(&self) -> bool {
        !self.is_logical && self.name.starts_with(PREFIX)
    }
}

/// The process that receives WAL for a standby.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Receiver {
    pub(crate) pid: u32,
    /// A diverged standby keeps a receiver too, which only waits.
    pub(crate) is_streaming: bool,
    pub(crate) timeline: Option<u32>,
    /// The end of the WAL that it has put on disk, and so may have acknowledged.
    pub(crate) flushed: Option<Lsn>,
    /// The end of the primary's WAL, by its latest message.
    pub(crate) primary_end: Option<Lsn>,
    pub(crate) host: Option<String>,
    pub(crate) port: Option<u16>,
}

impl Status {
    pub(crate) fn setting(&self, setting: Setting) -> &str {
        self.settings.get(&setting).map_or("", String::as_str)
    }

    pub(crate) fn list(&self) -> StandbyList {
        StandbyList::new(self.setting(Setting::SynchronousStandbyNames))
    }

    pub(crate) fn slot(&self, name: &str) -> Option<&Slot> {
        self.slots.iter().find(|slot| slot.name == name)
    }

    /// Whether the instance at `standby` has a slot here with which it can stream.
    pub(crate) fn keeps_wal_for(&self, standby: &Endpoint) -> bool {
        self.slot(&slot_of(standby))
            .is_some_and(|slot| slot.keeps_from.is_some() || slot.is_active)
    }

    pub(crate) fn has_failover_slots(&self) -> bool {
        self.slots.iter().any(|slot| slot.fails_over)
    }

    pub(crate) fn is_streaming(&self) -> bool {
        self.receiver
            .as_ref()
            .is_some_and(|receiver| receiver.is_streaming)
    }

    /// Whether a standby receives WAL, or tries to.
    pub(crate) fn is_attached(&self) -> bool {
        self.in_recovery
            && (self.receiver.is_some() || !self.setting(Setting::PrimaryConninfo).is_empty())
    }

    /// Whether a standby has replayed all that it has, and has no receiver.
    pub(crate) fn waits_for_wal(&self) -> bool {
        self.replay_wait.as_deref() == Some("RecoveryRetrieveRetryInterval")
    }

    /// Whether the replay waits for a `restore_command` that has outlasted its setting.
    pub(crate) fn waits_for_archive(&self) -> bool {
        self.replay_wait.as_deref() == Some("RestoreCommand")
            && self.setting(Setting::RestoreCommand).is_empty()
    }

    /// Whether a delayed standby waits until its next commit is old enough.
    pub(crate) fn waits_for_delay(&self) -> bool {
        self.replay_wait.as_deref() == Some("RecoveryApplyDelay")
    }

    /// Whether a query holds up the replay.
    pub(crate) fn waits_for_readers(&self) -> bool {
        let wait = self.replay_wait.as_deref().unwrap_or_default();
        wait.starts_with("RecoveryConflict")
            || ["relation", "BufferPin", "BufferCleanup"].contains(&wait)
    }
}

/// How far a server's WAL reaches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WalEnd {
    pub(crate) history: History,
    /// A later history that a standby has fetched, but of which it has no WAL.
    pub(crate) announced: Option<History>,
    /// How far it has received WAL since its start. None until it has asked for any, which it does
    /// only at the end of its own.
    pub(crate) received: Option<Lsn>,
    /// As [`Status::lsn`].
    pub(crate) replayed: Lsn,
}

impl WalEnd {
    /// Covers all that the server has acknowledged, once it has replayed the WAL that it had at its
    /// start.
    pub(crate) fn end(&self) -> Lsn {
        self.replayed.max(self.received.unwrap_or_default())
    }

    /// Whether the standby may have received the first segment of its timeline only in part, which
    /// `host/segment.rs` explains. `received` begins anew at that segment's start.
    pub(crate) fn may_lack_fork(&self) -> bool {
        self.received.unwrap_or(self.replayed) < self.history.fork()
    }

    pub(crate) fn position(&self) -> Position {
        self.history.position(self.end())
    }
}

/// Which WAL a server has, and which it still needs. This takes a look at every file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Retention {
    /// Where the oldest segment in `pg_wal` begins.
    pub(crate) oldest: Lsn,
    /// The timelines of which `pg_wal` has a segment.
    pub(crate) timelines: BTreeSet<u32>,
    /// Where the oldest segment begins that waits for the archiver.
    pub(crate) unarchived: Option<Lsn>,
    /// The file at which the archiver's latest attempt has failed, or that has waited for a minute.
    pub(crate) archiver_fails_at: Option<String>,
    /// Where the replay would begin after a crash.
    pub(crate) checkpoint: Lsn,
    pub(crate) checkpoint_timeline: u32,
}

/// One reading of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) server: Arc<Server>,
    pub(crate) status: Status,
    pub(crate) wal: WalEnd,
    /// None unless it was asked for.
    pub(crate) retention: Option<Retention>,
    /// None unless they were asked for.
    pub(crate) files: Option<ConfigFiles>,
}

impl Snapshot {
    /// The settings that are lower here than in `of_primary`, as a clause for each. A standby with
    /// any of them goes on acknowledging, but stops its replay and exits when it is promoted.
    pub(crate) fn lower_limits(&self, of_primary: &BTreeMap<String, u64>) -> Vec<String> {
        let lower = |(name, own): (&String, &u64)| {
            let theirs = of_primary.get(name).filter(|theirs| *theirs > own)?;
            Some(format!("{name} is {own} here and {theirs} on the primary"))
        };
        self.server.limits.iter().filter_map(lower).collect()
    }
}
