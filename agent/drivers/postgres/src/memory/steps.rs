//! What the requests, the steps, the jobs and the fence do to the memory.

use std::time::Duration;

use tenure_client::store::StoreError;
use tenure_core::failover::store::{Aspect, FenceKind, Goal, StoreRequest};
use tenure_core::records::{CopyNeed, RestartNeed};
use tenure_core::values::{Epoch, Millis, Moment, Position};

use super::{HANDS_OVER_FOR, Memory};
use crate::facts::jobs::{Job, JobOutput};
use crate::facts::names::StandbyList;
use crate::facts::snapshot::{Setting, Snapshot, Values};
use crate::facts::wal::Lsn;
use crate::facts::{Facts, Reading, Replacement, Role};
use crate::plan::{Lowering, Step};

/// What a fence must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FenceOrder {
    /// An immediate shutdown.
    Stop,
    /// A fast shutdown, which sends the standbys all WAL, and after this time an immediate one.
    ShutDown(Duration),
}

/// How the server has stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Stopped {
    /// Where the last record begins, if the primary has ended its WAL with a shutdown checkpoint.
    pub(crate) checkpoint: Option<Lsn>,
}

impl Step {
    /// The job that this step begins.
    pub(crate) fn job(&self) -> Option<Job> {
        match self {
            Self::Start => Some(Job::Start),
            Self::Restart(_) => Some(Job::Restart),
            Self::Restore(..) => Some(Job::Restore),
            Self::EndRecovery(_) => Some(Job::EndRecovery),
            Self::Checkpoint => Some(Job::Checkpoint),
            Self::CheckpointPrimary(_) => Some(Job::CheckpointPrimary),
            Self::SaveTail(_) => Some(Job::SaveTail),
            Self::Rewind(..) => Some(Job::Rewind),
            Self::Fetch(..) => Some(Job::Fetch),
            Self::Swap(..) => Some(Job::Swap),
            Self::Rearchive(..) => Some(Job::Rearchive),
            Self::Stop
            | Self::Configure(_)
            | Self::StartFenced
            | Self::WritePassfile
            | Self::CompleteSegment
            | Self::EndReceiver(_)
            | Self::Promote(_)
            | Self::AwaitPromotion
            | Self::EndReaders
            | Self::ResumeReplay
            | Self::EndSenders(_)
            | Self::HoldClients(_)
            | Self::Depose(_)
            | Self::ReserveSlot(_)
            | Self::Attach(..)
            | Self::WakeReceiver
            | Self::AskForCopy(_)
            | Self::AskArchive
            | Self::Slots(_) => None,
        }
    }
}

impl Memory {
    /// Hears of a request before it begins.
    pub(super) fn note_request(&mut self, request: &StoreRequest) {
        let (goal, aspect) = match request {
            StoreRequest::Reach { goal, aspect } if *aspect != Aspect::Position => {
                (Some(goal), *aspect)
            }
            StoreRequest::Fence(_) => (None, Aspect::Role),
            StoreRequest::Reach { .. }
            | StoreRequest::Probe(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => {
                return;
            }
        };
        let (notes, process) = (&mut self.known.notes, &mut self.process);
        if notes.role == Role::Unmanaged {
            notes.role = Role::None;
        }
        match goal {
            Some(Goal::Primary(goal)) => {
                let is_pause = aspect == Aspect::Pause && goal.pause.is_some();
                let has_begun = is_pause && !std::mem::replace(&mut process.is_pausing, true);
                process.is_pausing = is_pause;
                process.has_had_last_look &= is_pause;
                process.is_checkpoint_due = is_pause && (has_begun || process.is_checkpoint_due);
                self.epoch = Some(goal.epoch);
                self.abandoned_copy = None;
                self.known.jobs.forget(Job::Restore);
                self.give_up_copy();
            }
            Some(Goal::Replica { epoch, .. }) => {
                notes.rebuild.take_if(|ordered| ordered != epoch);
                if self
                    .fetching
                    .or(self.known.fetched)
                    .is_some_and(|of| of != *epoch)
                {
                    self.give_up_copy();
                }
                self.see_epoch(*epoch);
            }
            Some(Goal::Idle) | None => self.former = None,
        }
    }

    /// The data of a first primary are the service's from the moment it is chosen. If its first
    /// lease were late, it would otherwise return from the fence with foreign data, and no failover
    /// could end.
    pub(crate) fn note_chosen(&mut self) {
        let notes = &self.known.notes;
        if !notes.is_managed() && notes.is_standalone {
            let own = self.process.latest.clone();
            self.take_role(Role::Primary, own.as_ref());
        }
    }

    /// After a rewind or a copy, a server may need more WAL of that primary before it opens, and
    /// its agent cannot point it elsewhere before it has opened.
    fn see_epoch(&mut self, present: Epoch) {
        let notes = &mut self.known.notes;
        let has_waited_in_vain = matches!(notes.replacement, Some(Replacement::Written { epoch, starts: 1.. }) if epoch != present);
        if has_waited_in_vain {
            notes.replacement = Some(Replacement::Begun);
        }
    }

    fn give_up_copy(&mut self) {
        (self.fetching, self.known.fetched) = (None, None);
        self.known.jobs.forget(Job::Fetch);
    }

    /// Notes what a step may bring about, even if it fails or the agent never hears its end.
    pub(super) fn note_step(&mut self, step: &Step, facts: Option<&Facts>) {
        step.job()
            .into_iter()
            .for_each(|job| self.known.jobs.begin(job));
        let (notes, process) = (&mut self.known.notes, &mut self.process);
        match step {
            // The agent would otherwise start a slow standby again that an operator has stopped.
            Step::EndRecovery(0) => {}
            Step::Stop | Step::Restart(_) | Step::EndRecovery(_) => notes.is_start_due = true,
            Step::Start => {
                if let Some(Replacement::Written { starts, .. }) = &mut notes.replacement {
                    *starts += 1;
                }
            }
            Step::Configure(values) => self.before_configure(values, facts),
            Step::Checkpoint => process.wants_checkpoint = false,
            Step::Promote(_) => {
                self.is_fenced = false;
                self.take_role(Role::Primary, facts.map(|facts| &facts.own));
            }
            Step::HoldClients(_) => notes.is_resume_due = !self.known.settings.poolers.is_empty(),
            Step::Depose(_) => self.former = None,
            Step::ReserveSlot(_) => self.known.lacks_slot = false,
            Step::Attach(link, permit) => {
                notes.rejoin.note(permit);
                (notes.link, notes.needs_copy) = (Some(link.clone()), None);
                notes.own_timeline = None;
                self.take_role(Role::Standby, facts.map(|facts| &facts.own));
                self.give_up_copy();
            }
            Step::SaveTail(tail) => process.tail = Some((tail.to, None)),
            Step::AskForCopy(need) => notes.needs_copy = Some(*need),
            Step::Rewind(epoch, link, permit) => {
                notes.rejoin.note(permit);
                notes.link = Some(link.clone());
                self.begin_replacement(*epoch);
            }
            Step::Fetch(epoch, ..) => self.fetching = Some(*epoch),
            Step::Swap(epoch, link, _, permit) => {
                notes.rejoin.note(permit);
                (notes.link, self.known.fetched) = (Some(link.clone()), None);
                self.begin_replacement(*epoch);
            }
            Step::StartFenced
            | Step::WritePassfile
            | Step::CompleteSegment
            | Step::EndReceiver(_)
            | Step::AwaitPromotion
            | Step::EndReaders
            | Step::AskArchive
            | Step::ResumeReplay
            | Step::Restore(..)
            | Step::EndSenders(_)
            | Step::WakeReceiver
            | Step::CheckpointPrimary(_)
            | Step::Slots(_)
            | Step::Rearchive(..) => {}
        }
    }

    fn before_configure(&mut self, values: &Values, facts: Option<&Facts>) {
        let Some(list) = values.get(&Setting::SynchronousStandbyNames) else {
            return;
        };
        let (notes, list) = (&mut self.known.notes, StandbyList::new(list));
        let was_empty = facts.is_none_or(|facts| facts.own.status.list().count() == 0);
        if was_empty && list.count() > 0 {
            (notes.is_list_pending, self.process.wants_checkpoint) = (true, true);
        }
        notes.list = Some(list);
    }

    fn take_role(&mut self, role: Role, own: Option<&Snapshot>) {
        let notes = &mut self.known.notes;
        (notes.role, notes.is_standalone) = (role, false);
        notes.system = own.map(|own| own.server.system.clone());
        match role {
            Role::Primary => {
                (notes.needs_copy, notes.rebuild, self.primary) = (None, None, None);
                self.former = notes
                    .link
                    .take()
                    .map(|link| link.primary)
                    .or(self.former.take());
            }
            Role::Unmanaged | Role::None | Role::Standby => notes.runs.follow(),
        }
        notes.runs.serve();
    }

    /// The instance is a reader until it is back, so that no failover needs its answer.
    fn begin_replacement(&mut self, epoch: Epoch) {
        let notes = &mut self.known.notes;
        notes.runs.give_up();
        (notes.role, notes.is_start_due) = (Role::Standby, true);
        (notes.replacement, notes.own_timeline) = (Some(Replacement::Begun), None);
        notes.needs_copy = Some(CopyNeed::ToFollow);
        self.fetching = Some(epoch);
    }

    /// A standby that has replicated goes back into service, instead of waiting for a copy that
    /// does not work.
    fn job_failed(&mut self, job: Job, why: String) {
        let notes = &mut self.known.notes;
        let is_sound = notes.replacement.is_none() && self.process.has_streamed;
        if job == Job::Fetch && is_sound && notes.rebuild.take().is_some() {
            (notes.needs_copy, self.abandoned_copy) = (None, Some(why));
            return self.known.jobs.forget(job);
        }
        self.known.jobs.pause(job, Some(why));
    }

    /// The step for an operator's order to restart.
    pub(crate) fn restart_step(&self, reading: &Reading) -> Result<Step, StoreError> {
        let refused = |why: &str| Err(StoreError::Blocked(why.to_owned()));
        let (known, files) = (&self.known, &self.process.files);
        let Some(facts) = reading.facts() else {
            return refused("the server does not answer");
        };
        if let Some(why) = files.problem().or(known.activity().map(str::to_owned)) {
            return refused(&why);
        }
        if !known.settings.can_start() {
            return refused(super::report::NO_START);
        }
        Ok(Step::Restart(match files.restart_need(&facts.own) {
            Some(RestartNeed::PrimaryFirst) => Lowering::AsPrimary,
            Some(RestartNeed::Pending | RestartNeed::WouldFail) | None => Lowering::AsFarAsPrimary,
        }))
    }

    pub(super) fn job_ended(&mut self, job: Job, result: Result<JobOutput, StoreError>) {
        let (known, process) = (&mut self.known, &mut self.process);
        let epoch = self
            .fetching
            .take_if(|_| matches!(job, Job::Rewind | Job::Fetch | Job::Swap));
        let output = match result {
            Ok(output) => output,
            Err(why) => return self.job_failed(job, why.to_string()),
        };
        // Only an answer of the server shows that a start has worked.
        match job {
            Job::Start | Job::EndRecovery | Job::Restart | Job::Restore => {
                known.jobs.pause(job, None)
            }
            Job::Checkpoint
            | Job::CheckpointPrimary
            | Job::SaveTail
            | Job::Rewind
            | Job::Fetch
            | Job::Swap
            | Job::Rearchive => known.jobs.forget(job),
        }
        match (job, output) {
            (_, JobOutput::LeftStopped) => known.is_left_stopped = true,
            (_, JobOutput::Saved(saved)) => {
                process.tail = process.tail.take().map(|(end, _)| (end, Some(saved)))
            }
            (Job::Checkpoint, _) => {
                process.is_checkpoint_due = false;
                known.notes.is_list_pending &= process.wants_checkpoint;
            }
            (Job::EndRecovery | Job::Restart, _) => known.jobs.end_pause(Job::Start),
            (Job::Fetch, _) => known.fetched = epoch,
            (Job::Rewind | Job::Swap, _) => {
                let epoch = epoch.unwrap_or(Epoch(0));
                known.notes.replacement = Some(Replacement::Written { epoch, starts: 0 });
                known.notes.rebuild.take_if(|_| job == Job::Swap);
                known.jobs.end_pause(Job::Start);
            }
            (Job::Rearchive, _) => {
                process.rearchived = process
                    .latest
                    .as_ref()
                    .map(|own| own.wal.history.timeline());
            }
            (
                Job::Start | Job::Restore | Job::CheckpointPrimary | Job::SaveTail,
                JobOutput::Done,
            ) => {}
        }
    }

    /// Notes that all processes are gone. Returns the position, which only a shutdown shows.
    pub(super) fn fenced(&mut self, stopped: Stopped, now: Moment) -> Position {
        let process = &mut self.process;
        let history = process.latest.as_ref().filter(|_| process.is_writable);
        // A standby that has the first byte of the last record has every commit.
        let position = history
            .zip(stopped.checkpoint)
            .map(|(own, last)| own.wal.history.position(Lsn(last.0 + 1)));
        (self.is_fenced, process.is_writable) = (true, false);
        self.known.notes.runs.settle_fence();
        self.known.is_left_stopped = false;
        self.known.jobs.end_pause(Job::Start);
        self.handed_over = position
            .clone()
            .map(|position| (position, now.after(HANDS_OVER_FOR)));
        position.unwrap_or_default()
    }

    /// Decides how to fence. `stalled` is how long the test write has made no progress.
    pub(super) fn order_fence(
        &mut self,
        kind: FenceKind,
        stalled: Millis,
        now: Moment,
    ) -> FenceOrder {
        self.known.notes.is_start_due = true;
        if kind == FenceKind::Full || !self.process.is_writable || stalled > Millis(0) {
            self.handed_over = None;
            return FenceOrder::Stop;
        }
        let within = self.known.settings.shutdown_within;
        let until = now.after(Millis::from(within).plus(HANDS_OVER_FOR));
        self.handed_over = Some((Position::Unknown, until));
        FenceOrder::ShutDown(within)
    }

    /// Hears that a request has ended. A goal that was reached comes with its facts.
    pub(super) fn note_outcome(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Facts>, &StoreError>,
        now: Moment,
    ) {
        let StoreRequest::Reach { goal, aspect } = request else {
            return;
        };
        let facts = match outcome {
            Ok(Some(facts)) => facts,
            Err(error) if !error.retry_helps() => {
                return self.blocked = Some((error.to_string(), now));
            }
            Ok(None) | Err(_) => return,
        };
        match (goal, aspect) {
            (_, Aspect::Position) | (Goal::Idle, _) => {}
            (Goal::Primary(_), _) => {
                if *aspect == Aspect::Role {
                    self.take_role(Role::Primary, Some(&facts.own));
                    self.blocked = None;
                }
                self.known.notes.list = Some(facts.own.status.list());
            }
            (Goal::Replica { .. }, _) => {
                (self.known.notes.rejoin, self.blocked) = (Default::default(), None);
                self.known.notes.needs_copy = None;
                // A copy may have done what these jobs have failed at.
                self.known.jobs.end_pause(Job::SaveTail);
                self.known.jobs.end_pause(Job::Rewind);
            }
        }
    }
}
