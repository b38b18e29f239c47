//! Notices that a replica has lost writes although its process was not restarted.
//!
//! The replica may have acknowledged these writes. If it still counted as complete, its answer could prove a failover
//! that loses them. An interrupted full resync empties a replica. `REPLICAOF` by hand moves it to another history. So
//! the agent compares each reading with what the replica has received from its present primary.

use serde::{Deserialize, Serialize};

use super::Redis;
use super::attach::Followed;
use super::info::Replication;

/// What a replica has received from its present primary.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Received {
    /// The history and the offset at the previous reading. None until the link to this primary was up.
    at: Option<(String, u64)>,
    /// How often the replica has lost writes.
    pub(super) losses: u64,
}

impl Received {
    /// Records a reading of an instance that the agent has attached. Counts a loss if earlier writes are gone.
    fn note(&mut self, own: &Replication) {
        let track = &own.track;
        let linked = own.upstream.as_ref().is_some_and(|it| it.linked);
        // A partial resync continues the previous history under a new id.
        let before = track.before.as_ref().filter(|_| linked);
        let holds = |(history, offset): &(String, u64)| {
            let same = track.history == *history && track.offset >= *offset;
            let continued = before.is_some_and(|(of, upto)| of == history && upto >= offset);
            own.position(false).is_some() && (same || continued)
        };
        let counts = match &self.at {
            Some(at) if !holds(at) => {
                self.losses = self.losses.wrapping_add(1);
                false
            }
            Some(_) => true,
            None => linked,
        };
        self.at = counts.then(|| (track.history.clone(), track.offset));
    }

    /// Forgets the previous reading. The writes of an earlier primary or process prove nothing any more.
    pub(super) fn forget(&mut self) {
        self.at = None;
    }
}

/// What a restarted agent must know of a replica. The offset is left out, because it changes with every write.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct SavedReceived {
    pub(super) followed: Option<Followed>,
    pub(super) received: Received,
}

impl Redis {
    /// Gives the instance a new [`Self::run_number`] if it has lost writes that it received from its primary.
    pub(super) fn check_received(&mut self, own: &Replication) {
        if self.followed.is_some() && !self.was_primary() {
            self.received.note(own);
        }
    }

    /// Saves what a restarted agent must know, if that has changed.
    pub(super) fn save_received(&mut self) {
        let mut received = self.received.clone();
        received.at = received.at.map(|(history, _)| (history, 0));
        let followed = self.followed.clone();
        self.received_file
            .keep(SavedReceived { followed, received });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `more` holds further lines of `INFO`.
    fn replica(link: &str, history: &str, offset: u64, more: &str) -> Replication {
        let text = format!(
            "role:slave\nmaster_host:db\nmaster_port:6379\nmaster_link_status:{link}\n\
             master_replid:{history}\nslave_repl_offset:{offset}\n{more}"
        );
        Replication::read(&text).unwrap()
    }

    #[test]
    fn only_a_reading_that_lacks_earlier_writes_counts_as_a_loss() {
        let continued = "master_replid2:a\nsecond_repl_offset:101";
        let table = [
            (replica("up", "a", 120, ""), 0),
            (replica("down", "a", 100, ""), 0),
            (replica("up", "b", 120, continued), 0),
            (replica("down", "b", 100, continued), 1),
            (replica("down", "a", 99, ""), 1),
            (replica("down", "a", 1, ""), 1),
            (replica("up", "b", 500, ""), 1),
        ];
        for (reading, losses) in table {
            let mut received = Received::default();
            received.note(&replica("up", "a", 100, ""));
            received.note(&reading);
            received.note(&reading);
            assert_eq!(received.losses, losses, "{reading:?}");
        }
    }

    #[test]
    fn a_first_sync_loses_nothing() {
        let mut received = Received::default();
        received.note(&replica("down", "old", 100, ""));
        received.note(&replica("down", "old", 1, ""));
        received.note(&replica("up", "a", 50, ""));
        assert_eq!(received.losses, 0);
    }
}
