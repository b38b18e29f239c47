//! Keeps the [`Checkpoint`] of the present process, and puts it into the journal whenever it could
//! prove something.

use tenure_agent::driver::Journal;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_client::store::StoreError;
use tenure_core::TestWrite;

use crate::facts::checkpoint::{Checkpoint, Loaded};
use crate::facts::notes::Notes;
use crate::facts::status::Status;

#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    latest: Option<Checkpoint>,
    /// The process of `latest`, if it runs on this machine.
    pub(super) process: Option<LocalProcess>,
    /// The latest run of which the core has heard.
    reported: u64,
    /// Whether the disk may still have a checkpoint that the notes no longer have.
    may_be_on_disk: bool,
}

impl Checkpoints {
    /// Whether only the test write can identify the data after a restart.
    pub(super) fn needs_test_write(&self) -> bool {
        self.latest.as_ref().is_none_or(Checkpoint::is_append_only)
    }

    /// Whether the agent could read the latest process until now, or until its end.
    pub(super) fn has_recent_reading(&self) -> bool {
        self.latest.is_some()
    }

    pub(super) fn test_write(&self) -> Option<TestWrite> {
        self.latest.as_ref()?.test_write
    }

    /// Notes that the core hears of the latest reading.
    pub(super) fn note_report(&mut self, run: u64) {
        self.reported = run;
        if let Some(latest) = &mut self.latest {
            latest.run = run;
        }
    }

    /// Notes that the process has ended. Its exit status may be known only at a later call.
    pub(super) fn note_exit(&mut self, journal: &mut Journal<Notes>) {
        let Some(latest) = &mut self.latest else {
            return;
        };
        if self
            .process
            .as_ref()
            .is_some_and(LocalProcess::has_exited_cleanly)
        {
            latest.note_clean_exit();
        }
        journal.note(|notes| notes.checkpoint = Some(latest.clone()));
    }

    /// Forgets the latest reading, because it is of another process, or because the agent cannot
    /// keep it recent.
    pub(super) fn forget(&mut self) {
        self.latest = None;
    }

    /// Takes in an observation. `run` is the core's number for the data.
    pub(super) fn note_reading(&mut self, own: &Status, run: u64, journal: &mut Journal<Notes>) {
        if own.persistence.loading {
            return self.forget();
        }
        self.may_be_on_disk |= journal.notes().checkpoint.is_some();
        let mut latest = Checkpoint::of(own, run, self.latest.as_ref());
        journal.note(|notes| {
            if let Some(from) = notes
                .checkpoint
                .take_if(|checkpoint| checkpoint.run_id != latest.run_id)
            {
                notes.loaded = from.is_loaded_by(own).then(|| Loaded {
                    from,
                    history: latest.history.clone(),
                });
            }
            // If this process ends before the core has heard of it, the next one must name the run
            // that the core knows.
            if let Some(from) = notes.continues(own).filter(|_| self.reported != run) {
                latest.run = from.run;
            }
            self.latest = Some(latest.clone());
            // A failover detaches each replica. To journal that would put a sync of the disk before
            // each promotion.
            latest.is_final &= notes.as_primary().is_some() || notes.loaded.is_some();
            if !notes
                .checkpoint
                .as_ref()
                .is_some_and(|checkpoint| checkpoint.stands_for(&latest))
            {
                notes.checkpoint = (latest.is_final || latest.is_durable).then_some(latest);
            }
        });
    }

    /// Promise 3: takes back what a step is about to make untrue, and waits until the disk has
    /// that.
    pub(crate) async fn before(
        &mut self,
        opening: Opening,
        journal: &mut Journal<Notes>,
    ) -> Result<(), StoreError> {
        let reopen = |checkpoint: &mut Checkpoint| {
            checkpoint.is_final = false;
            if opening == Opening::Attach {
                checkpoint.is_durable = false;
                checkpoint.history_on_disk = None;
            }
        };
        self.latest.iter_mut().for_each(reopen);
        self.may_be_on_disk |= journal.notes().checkpoint.is_some();
        journal.note(|notes| {
            notes.loaded = None;
            notes.checkpoint = self
                .latest
                .clone()
                .filter(|checkpoint| checkpoint.is_durable);
        });
        if self.may_be_on_disk {
            journal.flush().await?;
            self.may_be_on_disk = false;
        }
        Ok(())
    }
}

/// A step after which an instance gets writes again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    Promotion,
    /// It may lead to a full resync, after which the append-only file is out of date for a while.
    Attach,
}
