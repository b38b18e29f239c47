//! The identity of an instance's data.
//!
//! A proof counts a member's answer only if its data still have every write that they acknowledged.
//! The agent says that with one value: it reports a [`DataId`], and makes a new one whenever the
//! data may have lost something. The leader compares it with the one in the log.
//!
//! A node proves nothing about itself by exit statuses, file sizes or its own files alone, because
//! all of those come back with an old image of the machine. Its incarnation does not: the log
//! counts every boot.

use crate::failover::Presence;
use crate::failover::store::Observation;
use crate::records::Health;
use crate::values::{DataId, Digest, Incarnation, Position};
use serde::{Deserialize, Serialize};

/// The data that an agent has seen last. It keeps this across boots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownData {
    /// The identity of the data.
    pub id: DataId,
    /// The latest run of the store that is known to have had them.
    pub run: u64,
    /// The node's incarnation at that time.
    pub incarnation: Incarnation,
}

impl KnownData {
    /// The identity of the data in this run and incarnation. None if it is not decided yet.
    #[must_use]
    pub fn id_in(self, run: u64, incarnation: Incarnation) -> Option<DataId> {
        (self.run == run && self.incarnation == incarnation).then_some(self.id)
    }

    /// What is known after an observation. `run` is the latest one that the driver has named.
    #[must_use]
    pub fn after(
        known: Option<Self>,
        seen: &Observation,
        run: u64,
        incarnation: Incarnation,
    ) -> Option<Self> {
        let present = |id| Self {
            id,
            run,
            incarnation,
        };
        // A driver may learn the run of a process only later.
        let is_same =
            |known: &Self| known.incarnation == incarnation && [0, run].contains(&known.run);
        if let Some(known) = known.filter(is_same) {
            return Some(present(known.id));
        }
        // A store that still loads its data cannot say yet whether they are the same.
        let is_readable = seen.position != Position::Unknown
            || matches!(seen.health, Health::Healthy | Health::Degraded);
        if seen.presence != Presence::Running || !is_readable {
            return known;
        }
        // An image from an earlier boot lacks what the node has acknowledged since.
        let survives = |known: &Self| {
            seen.continues == Some(known.run)
                && [Some(0), Some(1)].contains(&incarnation.0.checked_sub(known.incarnation.0))
        };
        let previous = known.map_or(DataId(0), |known| known.id);
        Some(match known.filter(survives) {
            Some(known) => present(known.id),
            None => present(previous).replaced(),
        })
    }

    /// A new identity for the same run, whose data may have been replaced.
    ///
    /// A counter could repeat itself after a crash of the agent, and a run after a driver has lost
    /// its files. So the identity depends on the run, the incarnation and the previous identity.
    pub(super) fn replaced(self) -> Self {
        let mut digest = Digest::new();
        for number in [self.id.0, self.run, self.incarnation.0] {
            digest.update(&number.to_be_bytes());
        }
        // Programs that read JSON keep only 53 bits of a number.
        let id = DataId(digest.value() & ((1 << 53) - 1));
        Self { id, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: KnownData = KnownData {
        id: DataId(7),
        run: 1,
        incarnation: Incarnation(3),
    };

    fn id_after(run: u64, continues: Option<u64>, health: Health, boot: u64) -> Option<DataId> {
        let seen = Observation {
            presence: Presence::Running,
            run,
            continues,
            health,
            ..Observation::nothing()
        };
        KnownData::after(Some(KNOWN), &seen, run, Incarnation(boot))?.id_in(run, Incarnation(boot))
    }

    #[test]
    fn an_identity_survives_only_the_next_start_of_a_store_that_syncs_each_write() {
        for (run, continues, boot, survives) in [
            (1, None, 3, true),
            (2, None, 3, false),
            (1, None, 4, false),
            (2, Some(1), 3, true),
            (2, Some(1), 4, true),
            (2, Some(9), 3, false),
            // The machine was restored from an image of incarnation 3, and had booted since.
            (2, Some(1), 5, false),
        ] {
            let id = id_after(run, continues, Health::Healthy, boot).unwrap();
            assert_eq!(id == KNOWN.id, survives, "{run} {continues:?} {boot}");
        }
    }

    #[test]
    fn data_that_are_being_loaded_have_no_identity_yet() {
        assert_eq!(id_after(2, None, Health::Starting, 3), None);
    }
}
