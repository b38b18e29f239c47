//! All that the plan may know: what the server says, and what the agent remembers.

pub(crate) mod files;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod left_behind;
pub(crate) mod names;
pub(crate) mod obstacles;
pub(crate) mod safeguards;
pub(crate) mod snapshot;
pub(crate) mod wal;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::datadir::{Aside, beside};
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::rejoin::{PendingRejoin, SavedWrites};
use tenure_agent::driver::release::OperatorSettings;
use tenure_agent::driver::runs::RunRecord;
use tenure_core::failover::store::Observation;
use tenure_core::records::CopyNeed;
use tenure_core::values::{Endpoint, Epoch, Position};

use crate::settings::Settings;
use jobs::{Job, Jobs};
use names::StandbyList;
use snapshot::{Server, Setting, Snapshot, Values};

/// Where a server has its files and its programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) datadir: PathBuf,
    pub(crate) bindir: PathBuf,
}

impl Layout {
    /// How the name of [`Self::passfile`] ends.
    pub(crate) const PASSFILE: &str = "tenure-pgpass";
    /// `pg_basebackup`, pgBackRest and WAL-G all leave out a file or a directory with this name.
    pub(crate) const NOT_BACKED_UP: &str = "pgsql_tmp";
    /// A socket, of which `standby.signal` is another name. No backup has a socket, and
    /// `pg_rewind` skips this name only in a subdirectory.
    pub(crate) const SIGNAL: &str = "global/pgsql_tmp";

    pub(crate) fn of(server: &Server) -> Self {
        Self {
            datadir: server.datadir.clone(),
            bindir: server.bindir.clone(),
        }
    }

    /// The file with the password for the primary. It lies outside the data directory, so that
    /// neither a backup nor a clone of the standby can log in under the standby's name.
    pub(crate) fn passfile(&self) -> PathBuf {
        beside(&self.datadir, Self::PASSFILE)
    }
}

/// The first process of a server on this machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Postmaster {
    pub(crate) pid: i32,
    /// As `pid::name` gives it.
    pub(crate) name: String,
    pub(crate) user: u32,
    /// The key and the id of the System V segment to which all its processes are attached.
    pub(crate) segment_key: i32,
    pub(crate) segment: u64,
}

/// The role that the agent has given the instance last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    #[default]
    Unmanaged,
    /// It was only fenced or detached.
    None,
    Primary,
    Standby,
}

/// How far a rewind or a copy has come, once it may have changed the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Replacement {
    /// Unless its job is running, the files are damaged.
    Begun,
    /// The files are complete, but the server has yet to open with them. It may need
    /// WAL from the primary of this epoch for that.
    Written { epoch: Epoch, starts: u32 },
}

/// The primary that the instance was attached to last, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) primary: Endpoint,
    pub(crate) conninfo: String,
}

/// What must outlast the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) runs: RunRecord,
    pub(crate) reported_run: u64,
    pub(crate) role: Role,
    pub(crate) layout: Option<Layout>,
    pub(crate) postmaster: Option<Postmaster>,
    /// The system identifier of the service's data. None until the instance has had them.
    pub(crate) system: Option<String>,
    /// Whether the server has taken writes by itself before it got a role. A clone of the primary's
    /// machine has the same identifier and timeline, but other WAL.
    pub(crate) is_standalone: bool,
    /// A recent position of the primary, which a backup of its disk would lack.
    pub(crate) recent: Position,
    /// The timeline on which the server has taken writes, until it follows another one.
    pub(crate) own_timeline: Option<u32>,
    /// Whether the agent has stopped the server, and has not seen it since.
    pub(crate) is_start_due: bool,
    /// The list that the agent has set last on the primary.
    pub(crate) list: Option<StandbyList>,
    /// Whether the list was empty, and no checkpoint has ended since. Only the checkpointer tells
    /// the other processes that there is a list, and until then commits wait for nobody.
    pub(crate) is_list_pending: bool,
    pub(crate) link: Option<Link>,
    pub(crate) replacement: Option<Replacement>,
    pub(crate) needs_copy: Option<CopyNeed>,
    /// The epoch whose primary an operator has ordered the instance to copy.
    pub(crate) rebuild: Option<Epoch>,
    pub(crate) rejoin: PendingRejoin,
    /// Whether the poolers may be paused.
    pub(crate) is_resume_due: bool,
    pub(crate) of_operator: OperatorSettings<Values>,
    /// The slots that only this server had as primary. As a standby it may have others, whose
    /// consumers read from it on purpose.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) lost_slots: BTreeSet<String>,
    /// The physical slots from before the adoption, which were probably those of the standbys.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) older_slots: BTreeSet<String>,
}

impl Notes {
    pub(crate) fn is_managed(&self) -> bool {
        self.role != Role::Unmanaged
    }

    /// The `primary_conninfo` that the instance had before its first role.
    pub(crate) fn former_link(&self) -> &str {
        let values = self.of_operator.found();
        let link = values.and_then(|values| values.get(&Setting::PrimaryConninfo));
        link.map_or("", String::as_str)
    }

    /// Where a copy puts the present data. A retry must not overwrite the instance's own.
    pub(crate) fn aside(&self) -> Aside {
        match self.replacement {
            Some(_) => Aside::Rejected,
            None => Aside::Old,
        }
    }
}

/// One reading, with what the agent knows beside it.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    pub(crate) server: ServerState,
    pub(crate) known: Known,
}

impl Reading {
    /// None unless the server answers.
    pub(crate) fn facts(&self) -> Option<&Facts> {
        let ServerState::Running(facts) = &self.server else {
            return None;
        };
        Some(facts)
    }
}

#[derive(Debug, Clone)]
pub(crate) enum ServerState {
    Running(Box<Facts>),
    /// It runs, but accepts no connections yet.
    Starting,
    /// All its processes are gone.
    Stopped(Box<Observation>),
    /// The postmaster is gone, but another process is left and may still commit.
    Orphaned(Box<Observation>),
    Unanswered(Box<Observation>),
}

/// What holds in any state of the server.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(crate) settings: Arc<Settings>,
    pub(crate) notes: Notes,
    pub(crate) jobs: Jobs,
    /// The epoch whose primary's data lie ready beside the data directory.
    pub(crate) fetched: Option<Epoch>,
    /// Whether somebody else has shut the server down.
    pub(crate) is_left_stopped: bool,
    /// Whether the server has been starting for longer than is usual.
    pub(crate) is_slow_to_open: bool,
    /// Whether its primary keeps no WAL for the server, as read while the server was not open.
    pub(crate) lacks_slot: bool,
}

impl Known {
    /// Whether a rewind or a copy has left files with which the server must not run.
    pub(crate) fn is_damaged(&self) -> bool {
        self.notes.replacement == Some(Replacement::Begun) && !self.jobs.is_replacing()
    }

    /// What the agent is doing to make the instance follow, if that takes a job.
    pub(crate) fn activity(&self) -> Option<&'static str> {
        let activities = [
            (
                Job::SaveTail,
                "the agent is saving the WAL that exists only on this instance",
            ),
            (
                Job::CheckpointPrimary,
                "the primary is making the checkpoint that a rewind needs",
            ),
            (
                Job::EndRecovery,
                "the server is slow to open, so the agent checks whether it waits for more WAL, and then ends its recovery",
            ),
            (Job::Restart, "the agent is restarting the server"),
            (
                Job::Restore,
                "the agent is fetching WAL from the archive, because the primary no longer has it",
            ),
            (Job::Rewind, "the agent is rewinding the data"),
            (Job::Fetch, "the agent is copying all data from the primary"),
            (Job::Swap, "the agent is replacing the data directory"),
        ];
        let mut running = activities
            .into_iter()
            .filter(|(job, _)| self.jobs.is_running(*job));
        running.next().map(|(_, activity)| activity)
    }

    /// What to say of a server that has not opened yet.
    pub(crate) fn why_starting(&self) -> String {
        let why = match (self.activity(), self.jobs.failure(Job::EndRecovery)) {
            (Some(activity), _) => activity,
            (None, Some(failure)) => {
                return format!(
                    "the server is starting, and the agent could not end its recovery ({failure})"
                );
            }
            (None, None) if self.is_slow_to_open => {
                "the server is still starting. If its log shows that it waits for WAL which it cannot get, give it a \
                 copy with `tenure service reseed --only`"
            }
            (None, None) => {
                "the server is starting, and replays its WAL before it accepts connections"
            }
        };
        why.to_owned()
    }

    /// The position on which the leader may rely.
    pub(crate) fn position_of(&self, facts: &Facts) -> Position {
        match (facts.is_foreign, facts.own.status.has_data) {
            _ if !facts.has_position() || self.notes.replacement.is_some() => Position::Unknown,
            (true, true) => Position::Unknown,
            (true, false) => Position::Empty,
            (false, _) => facts.own.wal.position(),
        }
    }
}

/// What is known of a server that answers.
#[derive(Debug, Clone)]
pub(crate) struct Facts {
    pub(crate) own: Snapshot,
    /// Whether it has replayed all the WAL that it had at its start. Before that it reports less
    /// than it has acknowledged.
    pub(crate) is_settled: bool,
    /// Whether its data are not, or not known to be, those of the service.
    pub(crate) is_foreign: bool,
    /// Whether this process has accepted the order to end its recovery.
    pub(crate) is_promoting: bool,
    pub(crate) is_checkpoint_due: bool,
    /// As [`Snapshot::lower_limits`], by the latest reading of its primary.
    pub(crate) lower_limits: Vec<String>,
    /// Whether its files have higher values for all of those.
    pub(crate) is_raise_pending: bool,
    /// Whether a move would lose more than the leader has heard.
    pub(crate) has_unreported_losses: bool,
    /// The operator's command that fetches WAL from the archive.
    pub(crate) restore_command: Option<String>,
    /// The numbers beyond its own timeline's that the archive had when it was last asked.
    pub(crate) taken_timelines: Vec<u32>,
    /// A new reading of its primary, or why there is none. None if nobody has asked.
    pub(crate) primary: Option<Result<Snapshot, String>>,
    /// The file with its WAL beyond the fork, if that is all it has.
    pub(crate) saved_tail: Option<SavedWrites>,
    /// Whether the archiver has been given the earlier timelines' WAL.
    pub(crate) is_rearchived: bool,
    /// The agents' slots that nobody has used for a long time.
    pub(crate) abandoned_slots: BTreeSet<String>,
    /// The former primary, if it is due to be fenced.
    pub(crate) former: Option<Endpoint>,
    pub(crate) probe: ProbeStatus,
}

impl Facts {
    /// Whether the end of its WAL covers all that it has acknowledged. A standby turns to a
    /// timeline only when it has reached the fork, so an earlier end hides something.
    pub(crate) fn has_position(&self) -> bool {
        self.is_settled && self.own.wal.end() >= self.own.wal.history.fork()
    }
}
