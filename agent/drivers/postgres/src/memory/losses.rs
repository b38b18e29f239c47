//! Keeps the list of what a change of primary would lose.

use tenure_agent::driver::shell::DriverMemory as _;
use tenure_core::records::LeftBehind;

use super::Memory;
use crate::facts::files::DataFiles;
use crate::facts::snapshot::Snapshot;
use crate::facts::{Role, left_behind};

impl Memory {
    pub(crate) fn hear_of_data_files(&mut self, found: DataFiles) {
        let files = &mut self.process.data_files;
        files.unreadable = found.unreadable;
        // That look may have begun before the one of the switchover.
        if !self.process.has_had_last_look || found.unlogged.is_some() {
            files.unlogged = found.unlogged;
        }
    }

    /// Whether a switchover has begun that has not had a look of its own.
    pub(crate) fn is_last_look_due(&self) -> bool {
        self.process.is_pausing && !self.process.has_had_last_look
    }

    pub(crate) fn hear_last_look(&mut self, unlogged: Option<String>) {
        self.process.data_files.unlogged = unlogged;
        self.process.has_had_last_look = true;
    }

    pub(super) fn see_slots(&mut self, own: &Snapshot) {
        if !self.notes().is_managed() {
            let older = own
                .status
                .slots
                .iter()
                .filter(|slot| !slot.is_logical && !slot.is_of_agent());
            self.known.notes.older_slots = older.map(|slot| slot.name.clone()).collect();
        }
        if own.status.in_recovery {
            let remembered = &mut self.known.notes.lost_slots;
            remembered.retain(|name| own.status.slot(name).is_some());
        } else {
            self.known.notes.lost_slots = left_behind::lost_slots(own, &self.known);
        }
    }

    pub(super) fn losses(&self, own: &Snapshot) -> LeftBehind {
        let retention = self.process.retention.as_ref();
        if !own.status.in_recovery {
            let unlogged = self.process.data_files.unlogged.as_ref();
            return left_behind::of_primary(own, &self.known, retention, unlogged);
        }
        let primary = self.primary.as_ref();
        let primary = primary.filter(|_| self.notes().role == Role::Standby);
        let of_standby = |primary| left_behind::of_standby(own, retention, primary);
        primary.map(of_standby).unwrap_or_default()
    }

    /// Only a switchover asks, so the list is not made for other readings.
    pub(super) fn has_unreported_losses(&self, own: &Snapshot) -> bool {
        let reported = &self.process.reported_losses;
        self.process.is_pausing
            && self
                .losses(own)
                .keys()
                .any(|kind| !reported.contains_key(kind))
    }
}
