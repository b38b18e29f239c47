//! Finds out whether a restarted instance can still lack a write that the service needs from it
//! (promise 12).
//!
//! An instance that has restarted may have lost writes that it had acknowledged, so it counts in a
//! proof again only once it has caught up with the primary. The leader checks that against the
//! primary's reports, unless the driver has already made the comparison
//! (`InstanceFacts::has_caught_up`).
//!
//! There are two exceptions. The instance may have lost its membership since, so that nothing
//! depends on what its earlier processes have acknowledged. Or its driver may prove that the new
//! process has every write of the previous one (`Observation::continues`). Redis's proof is in
//! `agent/drivers/redis/src/facts/checkpoint.rs`. MariaDB and MySQL have a proof only for a primary
//! that synced each commit to disk, and none for a replica.

use crate::store::Observation;
use crate::{Epoch, MembershipRecord, NodeId, Position};

/// What the agent knows about the processes before the present one.
#[derive(Debug, Clone, Default)]
pub(super) struct EarlierRuns {
    /// The latest run that is known to have had every write which the instance has acknowledged; 0
    /// if there is none.
    pub complete_run: u64,
    /// None before the first observation of a running process.
    present: Option<PresentRun>,
}

#[derive(Debug, Clone)]
struct PresentRun {
    run: u64,
    /// The first heartbeat after the agent saw this run. A grant for an earlier one may describe an
    /// earlier process.
    since_heartbeat: u64,
    /// The position with which the run began, if it continues a complete one.
    began_at: Position,
    /// The epoch of the first directive for this run. No earlier process can have followed a later
    /// primary.
    first_epoch: Option<Epoch>,
    /// Whether no proof needs the acknowledgements of earlier processes any more.
    is_released: bool,
}

impl EarlierRuns {
    pub fn new(complete_run: u64) -> Self {
        Self {
            complete_run,
            present: None,
        }
    }

    /// Takes in an observation. `next` is the number of the next heartbeat.
    pub fn observed(&mut self, seen: &Observation, data_intact: bool, next: u64) {
        if seen.run == 0 {
            return;
        }
        self.present.take_if(|present| present.run != seen.run);
        let present = self.present.get_or_insert(PresentRun {
            run: seen.run,
            since_heartbeat: next,
            began_at: Position::Unknown,
            first_epoch: None,
            is_released: false,
        });
        // After a restart of the agent, the present run may be the complete one already.
        let continues_complete =
            |earlier| earlier == self.complete_run || seen.run == self.complete_run;
        if self.complete_run != 0
            && seen.continues.is_some_and(continues_complete)
            && seen.position.history().is_some()
        {
            present.began_at = seen.position.clone();
        }
        if data_intact || seen.position.covers(&present.began_at) {
            self.complete_run = seen.run;
        } else if seen.position != Position::Unknown && self.complete_run == seen.run {
            // The data were replaced. Another orderly restart must not make them count again.
            self.complete_run = 0;
        }
    }

    /// Takes in the members by a grant that has a lease, and that answers this heartbeat.
    pub fn directed(&mut self, node: NodeId, members: &MembershipRecord, heartbeat: u64) {
        let is_about_it = |present: &&mut PresentRun| heartbeat >= present.since_heartbeat;
        let Some(present) = self.present.as_mut().filter(is_about_it) else {
            return;
        };
        let has_new_primary = members.epoch > *present.first_epoch.get_or_insert(members.epoch);
        present.is_released |= !members.in_sync.contains(&node)
            && (has_new_primary || !members.syncing.contains(&node));
    }

    /// Forgets what the members of an earlier era have shown, because a restore may bring older
    /// ones back.
    pub fn enter_era(&mut self) {
        if let Some(present) = &mut self.present {
            (present.first_epoch, present.is_released) = (None, false);
        }
    }

    /// The value of [`InstanceStatus::before_restart`](crate::InstanceStatus::before_restart), for
    /// an instance that is at `position` now.
    pub fn covered_by(&self, position: &Position) -> Position {
        match &self.present {
            Some(present) if position.covers(&present.began_at) => present.began_at.clone(),
            Some(present) if present.is_released => Position::Empty,
            Some(_) | None => Position::Unknown,
        }
    }
}
