//! The work that outlasts one step, and when it may be tried again.

use std::collections::BTreeMap;

use tenure_agent::driver::rejoin::SavedWrites;
use tenure_core::values::{Millis, Moment};

/// The pause after a failure doubles from the first to the longest.
const FIRST_PAUSE: Millis = Millis(250);
const LONGEST_PAUSE: Millis = Millis(30_000);
/// A copy that fails after this long has loaded the primary. The pause after it is as long as it
/// took, and doubles without a limit.
const COSTLY_AFTER: Millis = Millis(10_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    Start,
    Restart,
    Restore,
    EndRecovery,
    Checkpoint,
    CheckpointPrimary,
    SaveTail,
    Rewind,
    Fetch,
    Swap,
    Rearchive,
}

/// What a job that has succeeded leaves for the memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JobOutput {
    Done,
    /// The server was not started, because somebody has shut it down.
    LeftStopped,
    Saved(SavedWrites),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pause {
    length: Millis,
    until: Moment,
    tries: u32,
    /// None if the job has succeeded, but without the effect that it is for.
    failure: Option<String>,
}

/// The state of all jobs at the latest reading.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Jobs {
    now: Moment,
    /// When each running job began.
    running: BTreeMap<Job, Moment>,
    pauses: BTreeMap<Job, Pause>,
}

impl Jobs {
    pub(crate) fn pass(&mut self, now: Moment) {
        self.now = now;
    }

    pub(crate) fn is_running(&self, job: Job) -> bool {
        self.running.contains_key(&job)
    }

    /// Whether the job is neither running nor in the pause after its last try.
    pub(crate) fn may_begin(&self, job: Job) -> bool {
        let is_paused = |pause: &Pause| self.now < pause.until;
        !self.is_running(job) && !self.pauses.get(&job).is_some_and(is_paused)
    }

    /// Why the latest try has failed.
    pub(crate) fn failure(&self, job: Job) -> Option<&str> {
        self.pauses.get(&job)?.failure.as_deref()
    }

    /// How many tries in a row have been without the job's effect.
    pub(crate) fn tries(&self, job: Job) -> u32 {
        self.pauses.get(&job).map_or(0, |pause| pause.tries)
    }

    /// Whether a job may be changing the files of the stopped server.
    pub(crate) fn is_replacing(&self) -> bool {
        [Job::Restart, Job::EndRecovery, Job::Rewind, Job::Swap]
            .into_iter()
            .any(|job| self.is_running(job))
    }

    pub(crate) fn begin(&mut self, job: Job) {
        self.running.insert(job, self.now);
    }

    /// Notes that a try has ended without the job's effect.
    pub(crate) fn pause(&mut self, job: Job, failure: Option<String>) {
        let took = self
            .now
            .since(self.running.remove(&job).unwrap_or(self.now));
        let before = self.pauses.get(&job).map(|pause| pause.length);
        let doubled = before.map_or(FIRST_PAUSE, |before| before.plus(before));
        let length = match job == Job::Fetch && took >= COSTLY_AFTER {
            true => doubled.max(took),
            false => doubled.min(LONGEST_PAUSE),
        };
        let tries = self.tries(job).saturating_add(1);
        let until = self.now.after(length);
        self.pauses.insert(
            job,
            Pause {
                length,
                until,
                tries,
                failure,
            },
        );
    }

    /// Notes that the job has had its effect, or is no longer wanted. The driver stops its task.
    pub(crate) fn forget(&mut self, job: Job) {
        self.running.remove(&job);
        self.pauses.remove(&job);
    }

    /// Lets the next try begin at once, and leaves a running one alone.
    pub(crate) fn end_pause(&mut self, job: Job) {
        self.pauses.remove(&job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long the pause is after each of ten copies that fail after this time.
    fn pauses(took: Millis) -> Vec<u64> {
        let mut jobs = Jobs::default();
        let mut fail = |_| {
            jobs.begin(Job::Fetch);
            jobs.pass(jobs.now.after(took));
            jobs.pause(Job::Fetch, Some(String::new()));
            jobs.pauses[&Job::Fetch].length.0 / 1_000
        };
        (0..10).map(&mut fail).collect()
    }

    #[test]
    fn only_a_copy_that_has_cost_nothing_is_soon_tried_again() {
        assert_eq!(pauses(Millis(100))[9], 30);
        let costly = pauses(Millis(60_000));
        assert_eq!((costly[0], costly[9]), (60, 60 * 512));
    }
}
