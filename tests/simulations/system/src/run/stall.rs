//! Begins and ends the stalls of a run. [`crate::stalls`] says what they are for.

use std::time::Duration;

use tenure_storage::work;

use super::Run;
use crate::deployment::Move;
use crate::faults::{OtherFaults, Stall};
use crate::servers::{self, SERVERS, host};

/// The state of the servers' disks.
pub(super) enum Disks {
    Working,
    /// They work until the stall has found its aim.
    Awaiting(Stall),
    Stalled {
        /// When the disk of each server returns. None once it has.
        until: [Option<Duration>; SERVERS],
        other_faults: OtherFaults,
    },
}

impl Run<'_> {
    /// Lets a stall wait for its aim, unless the disks are still stalled.
    pub(super) fn aim(&mut self, stall: &Stall) {
        if !matches!(self.disks, Disks::Stalled { .. }) {
            self.disks = Disks::Awaiting(stall.clone());
        }
    }

    pub(super) fn skips_ordinary_faults(&self) -> bool {
        matches!(
            self.disks,
            Disks::Stalled {
                other_faults: OtherFaults::Skipped,
                ..
            }
        )
    }

    /// Stalls the disks or lets them return, whichever is due after a step.
    pub(super) fn step_disks(&mut self) {
        let imminent = self.stores.lock().imminent.take();
        match &self.disks {
            Disks::Awaiting(stall) if stall.aim.is_none() || stall.aim == imminent => {
                self.stall_disks(&stall.clone());
            }
            Disks::Stalled { .. } => self.resume_disks(self.sim.elapsed()),
            Disks::Working | Disks::Awaiting(_) => {}
        }
    }

    fn stall_disks(&mut self, stall: &Stall) {
        *match stall.aim {
            None => &mut self.tally.unaimed_stalls,
            Some(Move::Switchover) => &mut self.tally.stalled_switchovers,
            Some(Move::Failover) => &mut self.tally.stalled_failovers,
        } += 1;
        self.say("all disks stall");
        for server in 0..SERVERS {
            work::stall(&self.place.of(&host(server)));
        }
        let mut until = stall.returns.map(|after| Some(self.sim.elapsed() + after));
        until.rotate_right(servers::leader(&self.probes).unwrap_or_default());
        self.disks = Disks::Stalled {
            until,
            other_faults: stall.other_faults,
        };
    }

    /// Lets the disks return that are due by the time `by`. If none stays stalled, no stall waits
    /// for its aim either.
    pub(super) fn resume_disks(&mut self, by: Duration) {
        let Disks::Stalled { until, .. } = &mut self.disks else {
            self.disks = Disks::Working;
            return;
        };
        let is_due = |server: &usize| until[*server].take_if(|at| *at <= by).is_some();
        let due = Vec::from_iter((0..SERVERS).filter(is_due));
        if until.iter().all(Option::is_none) {
            self.disks = Disks::Working;
        }
        for host in due.into_iter().map(host) {
            self.say(&format!("the disk of {host} returns"));
            work::resume(&self.place.of(&host));
        }
    }
}
