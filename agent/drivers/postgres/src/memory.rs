//! All that the driver knows beyond the present reading. It is pure: the shell tells it what has
//! happened and when, saves its [`Notes`], and lets the tasks do what it [wishes](Wishes).

mod calls;
mod lag;
mod losses;
mod report;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::rejoin::SavedWrites;
use tenure_agent::driver::release::FoundSettings;
use tenure_agent::driver::runs::{LoadedData, ProcessChange, WriteKeeping};
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Aspect, Goal, Observation};
use tenure_core::records::LeftBehind;
use tenure_core::values::{Endpoint, Epoch, Millis, Moment, Position};

use crate::facts::files::{ConfigFiles, DataFiles};
use crate::facts::history::History;
use crate::facts::jobs::{Job, JobOutput, Jobs};
use crate::facts::names::slot_of_name;
use crate::facts::snapshot::{Retention, Setting, Snapshot};
use crate::facts::wal::Lsn;
use crate::facts::{
    Facts, Known, Layout, Notes, Postmaster, Reading, Replacement, Role, ServerState,
};
use crate::settings::Settings;
pub(crate) use steps::{FenceOrder, Stopped};

/// How often the journal notes the primary's position.
const NOTE_EVERY: Millis = Millis(5_000);
/// How long a primary keeps the slot of an instance that is no member. Such a slot keeps WAL, and
/// with `hot_standby_feedback` it also keeps dead rows.
const SLOT_KEPT_FOR: Millis = Millis(30 * 60_000);
/// For how long the exit in a switchover does not count as one. The leader would otherwise wait for
/// the restart before it compares the positions, and a stopping agent would not wait for that.
const HANDS_OVER_FOR: Millis = Millis(5_000);
/// A server that keeps exiting after a rewind or a copy gets another copy after this many starts.
const STARTS_MAX: u32 = 4;
/// After this many rewinds and copies that have not opened, the data are not the cause.
const REPLACEMENTS_MAX: u32 = 2;
/// After this time, a server that has not opened may be waiting for WAL that will never come.
const OPENS_WITHIN: Millis = Millis(2_000);

/// What the driver has found out for one reading.
#[derive(Debug)]
pub(crate) enum Answers {
    Running(Box<RunningAnswer>),
    /// Any other state, and a new reading of its primary if there is one.
    Other(ServerState, Option<Box<Snapshot>>),
}

#[derive(Debug)]
pub(crate) struct RunningAnswer {
    pub(crate) own: Snapshot,
    pub(crate) postmaster: Postmaster,
    pub(crate) primary: Option<Result<Snapshot, String>>,
    pub(crate) probe: ProbeStatus,
    /// Whether an attempt to fence the former primary has failed, and the next one is due.
    pub(crate) deposal_due: Option<Endpoint>,
}

/// What the driver's tasks are to do from now on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wishes {
    /// The epoch of the test writes.
    pub(crate) probe: Option<Epoch>,
    /// The primary to read now and then.
    pub(crate) watch: Option<Endpoint>,
    /// Whether an exit of the server is part of a switchover.
    pub(crate) is_exit_planned: bool,
}

/// What is known of one process of the server.
#[derive(Debug, Clone, Default)]
struct OfProcess {
    is_settled: bool,
    is_writable: bool,
    /// The replayed position of a promotion that the server has accepted, and since when it is
    /// that.
    promotion: Option<(Lsn, Moment)>,
    /// Whether a checkpoint must begin after now. A running one does not count.
    wants_checkpoint: bool,
    /// Whether the checkpoint of a switchover has yet to end.
    is_checkpoint_due: bool,
    /// Whether a switchover has asked for its checkpoint.
    is_pausing: bool,
    /// The timeline whose ancestors the archiver has been given.
    rearchived: Option<u32>,
    taken_timelines: Vec<u32>,
    /// The replayed position, and the file with the WAL up to there.
    tail: Option<(Lsn, Option<SavedWrites>)>,
    unused_slots: BTreeMap<String, Moment>,
    lag: lag::ReplayLag,
    has_streamed: bool,
    /// The latest answers to the questions that are asked less often.
    retention: Option<Retention>,
    files: ConfigFiles,
    data_files: DataFiles,
    /// Whether the present switchover has had its own look for unlogged tables.
    has_had_last_look: bool,
    /// What the leader was last told that a move would lose.
    reported_losses: LeftBehind,
    /// The latest reading.
    latest: Option<Snapshot>,
}

#[derive(Debug, Clone)]
pub(crate) struct Memory {
    known: Known,
    process: OfProcess,
    /// The epoch in which the instance is primary, as far as this agent has heard.
    epoch: Option<Epoch>,
    /// Whether this agent has stopped the server, and nothing can have promoted it since.
    is_fenced: bool,
    /// The position after the fence of a switchover, and until when the exit stays unreported.
    handed_over: Option<(Position, Moment)>,
    /// The primary that this instance has followed until its promotion, while that is to be fenced.
    former: Option<Endpoint>,
    /// The epoch of the running copy.
    fetching: Option<Epoch>,
    /// The latest reading of its primary, which may be gone by now.
    primary: Option<Snapshot>,
    noted_at: Option<Moment>,
    starting_since: Option<Moment>,
    /// The latest error with which only an operator can help.
    blocked: Option<(String, Moment)>,
    /// How many rewinds and copies in a row have left a server that keeps exiting.
    unopened: u32,
    /// Why the copy that an operator has ordered was given up.
    abandoned_copy: Option<String>,
}

impl Memory {
    pub(crate) fn new(settings: Arc<Settings>, notes: Notes) -> Self {
        Self {
            known: Known {
                settings,
                notes,
                jobs: Jobs::default(),
                fetched: None,
                is_left_stopped: false,
                is_slow_to_open: false,
                lacks_slot: false,
            },
            process: OfProcess::default(),
            epoch: None,
            is_fenced: false,
            handed_over: None,
            former: None,
            fetching: None,
            primary: None,
            noted_at: None,
            starting_since: None,
            blocked: None,
            unopened: 0,
            abandoned_copy: None,
        }
    }

    pub(crate) fn known(&self) -> &Known {
        &self.known
    }

    /// The history at the latest reading of the present process.
    pub(crate) fn history(&self) -> Option<&History> {
        self.process.latest.as_ref().map(|own| &own.wal.history)
    }

    fn wishes(&self) -> Wishes {
        let (notes, process) = (self.notes(), &self.process);
        let serves =
            notes.role == Role::Primary && process.is_writable && !notes.runs.is_fence_due();
        let link = notes.link.as_ref().filter(|_| notes.role == Role::Standby);
        Wishes {
            // A restarted agent has yet to hear its epoch, which the test write does not contain.
            probe: serves.then(|| self.epoch.unwrap_or(Epoch(0))),
            watch: link.map(|link| link.primary.clone()),
            is_exit_planned: self.handed_over.is_some(),
        }
    }

    /// The primary that must be read for a goal, given what the instance itself has answered.
    pub(crate) fn primary_to_read<'a>(
        &self,
        own: &Snapshot,
        goal: &'a Goal,
        aspect: Aspect,
    ) -> Option<&'a Endpoint> {
        let Goal::Replica {
            epoch,
            primary,
            kind,
        } = goal
        else {
            return None;
        };
        let (known, notes) = (&self.known, self.notes());
        let link = known.link(*epoch, primary, *kind);
        let follows = link.is_some_and(|link| known.streams_on(own, &link))
            && notes.rebuild.is_none()
            && notes.replacement.is_none();
        (aspect == Aspect::Role && !follows && known.activity().is_none()).then_some(primary)
    }

    /// Hears of the jobs that have ended, before the next reading.
    pub(crate) fn jobs_ended(
        &mut self,
        ended: Vec<(Job, Result<JobOutput, StoreError>)>,
        now: Moment,
    ) {
        self.known.jobs.pass(now);
        for (job, result) in ended {
            self.job_ended(job, result);
        }
    }

    /// Hears which of the next timelines the archive has.
    pub(crate) fn hear_of_timelines(&mut self, taken: Vec<u32>) {
        self.process.taken_timelines = taken;
    }

    pub(crate) fn note_poolers(&mut self, may_be_paused: bool) {
        self.known.notes.is_resume_due = may_be_paused;
    }

    /// Turns the answers into facts.
    pub(crate) fn interpret(&mut self, answers: Answers, now: Moment) -> Reading {
        self.known.jobs.pass(now);
        self.handed_over.take_if(|(_, until)| now >= *until);
        let is_starting = matches!(answers, Answers::Other(ServerState::Starting, _));
        self.starting_since = is_starting.then(|| self.starting_since.unwrap_or(now));
        self.known.is_slow_to_open = self
            .starting_since
            .is_some_and(|since| now.since(since) >= OPENS_WITHIN);
        let server = match answers {
            Answers::Running(answer) => {
                self.known.lacks_slot = false;
                ServerState::Running(Box::new(self.of_running(*answer, now)))
            }
            Answers::Other(state, primary) => {
                if let Some(primary) = primary.filter(|primary| !primary.status.in_recovery) {
                    self.see_own_slot(&primary);
                }
                self.of_absent(state)
            }
        };
        Reading {
            server,
            known: self.known.clone(),
        }
    }

    /// After a rewind, a server may need more WAL before it opens. Without its slot it would wait
    /// for that for ever, and its agent cannot log in to find out how far it has come.
    fn see_own_slot(&mut self, primary: &Snapshot) {
        let known = &mut self.known;
        known.lacks_slot = !primary
            .status
            .keeps_wal_for(&known.settings.instance.endpoint);
        let is_written = matches!(known.notes.replacement, Some(Replacement::Written { .. }));
        if known.lacks_slot && known.is_slow_to_open && is_written {
            known.notes.replacement = Some(Replacement::Begun);
        }
    }

    fn of_absent(&mut self, state: ServerState) -> ServerState {
        let notes = &mut self.known.notes;
        if matches!(state, ServerState::Stopped(_)) {
            let is_hopeless = matches!(
                notes.replacement,
                Some(Replacement::Written {
                    starts: STARTS_MAX..,
                    ..
                })
            );
            if is_hopeless && self.known.jobs.may_begin(Job::Start) {
                self.unopened = self.unopened.saturating_add(1);
                if self.unopened < REPLACEMENTS_MAX {
                    notes.replacement = Some(Replacement::Begun);
                }
            }
        }
        if !matches!(state, ServerState::Unanswered(_)) {
            self.process.is_writable = false;
        }
        state
    }

    fn of_running(&mut self, answer: RunningAnswer, now: Moment) -> Facts {
        let RunningAnswer {
            own,
            postmaster,
            primary,
            probe,
            deposal_due,
        } = answer;
        self.see_process(&own, postmaster);
        self.see_role(&own, now);
        self.see_data(&own, now);
        self.see_slots(&own);
        if own.status.is_streaming() {
            self.known.jobs.end_pause(Job::Restore);
            self.process.has_streamed = true;
        }
        if let Some(Ok(primary)) = &primary {
            self.primary = Some(primary.clone());
        }
        let process = &mut self.process;
        if own.retention.is_some() {
            process.retention.clone_from(&own.retention);
        }
        if let Some(files) = &own.files {
            process.files = files.clone();
        }
        process.lag.see(&own, now);
        process.latest = Some(own.clone());
        let saved = process
            .tail
            .clone()
            .filter(|(end, _)| *end == own.wal.replayed);
        let process = &self.process;
        // The copy that replaces another cluster starts with the limits that it needs.
        let is_followed = |primary: &&Snapshot| {
            own.status.in_recovery && primary.server.system == own.server.system
        };
        let of_primary = self.primary.as_ref().filter(is_followed);
        Facts {
            is_settled: process.is_settled,
            is_promoting: process.promotion.is_some(),
            is_checkpoint_due: process.is_checkpoint_due,
            is_rearchived: process.rearchived == Some(own.wal.history.timeline()),
            saved_tail: saved.and_then(|(_, saved)| saved),
            lower_limits: of_primary.map_or(Vec::new(), |primary| {
                own.lower_limits(&primary.server.limits)
            }),
            is_raise_pending: of_primary
                .is_some_and(|primary| process.files.raise_enough(&own, primary)),
            has_unreported_losses: self.has_unreported_losses(&own),
            restore_command: self.restore_command(),
            taken_timelines: process.taken_timelines.clone(),
            is_foreign: self.is_foreign(&own),
            abandoned_slots: self.abandoned_slots(&own, now),
            former: self.former.clone().or(deposal_due),
            primary,
            probe,
            own,
        }
    }

    /// The agent's empty value takes the place of one that `ALTER SYSTEM` has set.
    fn restore_command(&self) -> Option<String> {
        let found = self.notes().of_operator.found();
        let former = found.and_then(|values| values.get(&Setting::RestoreCommand));
        let command = self.process.files.restore_command.as_ref().or(former);
        command.filter(|command| !command.is_empty()).cloned()
    }

    fn is_foreign(&self, own: &Snapshot) -> bool {
        let notes = self.notes();
        notes.is_standalone
            || notes
                .system
                .as_ref()
                .is_some_and(|system| *system != own.server.system)
    }

    fn see_process(&mut self, own: &Snapshot, postmaster: Postmaster) {
        let (notes, jobs) = (&mut self.known.notes, &mut self.known.jobs);
        // A postmaster that restarts its processes after a crash makes a new segment.
        let name = format!("{} {}", postmaster.name, postmaster.segment);
        let change = notes.runs.see_process(&name, notes.is_managed());
        if change == ProcessChange::Restarted {
            (self.process, self.handed_over, self.former) = (OfProcess::default(), None, None);
            (notes.is_start_due, notes.is_list_pending) = (false, false);
            jobs.forget(Job::Checkpoint);
            self.unopened = 0;
        }
        jobs.end_pause(Job::Start);
        jobs.end_pause(Job::EndRecovery);
        self.known.is_left_stopped = false;
        notes.postmaster = Some(postmaster);
        notes.layout = Some(Layout::of(&own.server));
    }

    fn see_role(&mut self, own: &Snapshot, now: Moment) {
        let (notes, process, status) = (&mut self.known.notes, &mut self.process, &own.status);
        process.is_writable = !status.in_recovery;
        process.is_settled |=
            process.is_writable || own.wal.received.is_some() || status.waits_for_wal();
        if process.is_writable {
            self.is_fenced = false;
            notes.own_timeline = status.timeline;
            process.promotion = None;
        } else {
            notes.runs.settle_fence();
        }
        if let Some(progress) = process
            .promotion
            .as_mut()
            .filter(|(at, _)| *at != own.wal.replayed)
        {
            *progress = (own.wal.replayed, now);
        }
        if !notes.is_managed() {
            notes.is_standalone = process.is_writable && !status.starts_fenced;
        }
        let is_marked =
            status.list().is_of_agent() || (process.is_writable && status.starts_fenced);
        let found = match is_marked {
            true => FoundSettings::Marked,
            false => FoundSettings::Unmarked(status.settings.clone()),
        };
        notes.of_operator.see(found, notes.is_managed());
    }

    fn see_data(&mut self, own: &Snapshot, now: Moment) {
        if !self.process.is_settled {
            return;
        }
        let notes = &mut self.known.notes;
        let position = own.wal.position();
        notes.runs.see_loaded(match position.covers(&notes.recent) {
            true => LoadedData::Latest,
            false => LoadedData::Unproven,
        });
        let is_primary = notes.role == Role::Primary;
        notes.runs.see_keeping(WriteKeeping {
            is_primary,
            syncs_each_write: own.status.fsync
                && own.status.setting(Setting::SynchronousCommit) != "off",
        });
        let is_due = self.noted_at.is_none_or(|at| now.since(at) >= NOTE_EVERY);
        if is_primary
            && self.process.is_writable
            && (is_due || notes.recent.history() != position.history())
        {
            (notes.recent, self.noted_at) = (position, Some(now));
        }
        // The server opens only once its data are consistent.
        if matches!(notes.replacement, Some(Replacement::Written { .. })) {
            (notes.replacement, notes.needs_copy) = (None, None);
            (notes.system, notes.is_standalone) = (Some(own.server.system.clone()), false);
        }
    }

    fn abandoned_slots(&mut self, own: &Snapshot, now: Moment) -> BTreeSet<String> {
        let list = own.status.list();
        let unused = own.status.slots.iter().filter(|slot| {
            slot.is_of_agent()
                && !slot.is_active
                && !list.names().any(|name| slot_of_name(name) == slot.name)
        });
        let unused = unused.filter(|_| !own.status.in_recovery);
        let before = std::mem::take(&mut self.process.unused_slots);
        let since = |name: &String| (name.clone(), before.get(name).copied().unwrap_or(now));
        self.process.unused_slots = unused.map(|slot| since(&slot.name)).collect();
        let abandoned = self
            .process
            .unused_slots
            .iter()
            .filter(|(_, since)| now.since(**since) >= SLOT_KEPT_FOR);
        abandoned.map(|(name, _)| name.clone()).collect()
    }

    /// The observation of a server that has stopped for a switchover a moment ago.
    fn handing_over(&self) -> Option<Observation> {
        let (position, _) = self
            .handed_over
            .clone()
            .filter(|(position, _)| *position != Position::Unknown)?;
        let why = tenure_core::values::Note::truncated("the server is restarting as a standby");
        let role = tenure_core::failover::store::Observed::Fenced;
        Some(Observation::unseen(
            self.notes().runs.number(),
            role,
            position,
            why,
        ))
    }
}
