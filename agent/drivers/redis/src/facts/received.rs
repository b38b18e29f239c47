//! Notices that an instance may have lost writes although its process was not restarted.
//!
//! The replica may have acknowledged these writes. If it still counted as complete, its answer
//! could prove a failover that loses them. An interrupted full resync empties a replica.
//! `REPLICAOF` by hand moves it to another history. So the agent compares each reading with what
//! the replica has received from its present primary.
//!
//! A full resync counts as a loss from its beginning, while the primary still works. The leader can
//! then replace the old identity of the data, which would otherwise count as missing in a failover.

use serde::{Deserialize, Serialize};
use tenure_agent::driver::runs::RunRecord;

use super::info::Replication;

/// What a replica has received from its present primary.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Received {
    /// The history and the offset at the previous reading. None until the link to this primary was
    /// up.
    at: Option<(String, u64)>,
}

impl Received {
    /// Records a reading of an instance that the agent has attached. Tells `runs` of a loss if
    /// earlier writes are gone.
    pub(crate) fn note(&mut self, own: &Replication, runs: &mut RunRecord) {
        let track = &own.track;
        let linked = own
            .upstream
            .as_ref()
            .is_some_and(|upstream| upstream.linked);
        // A partial resync continues the previous history under a new id.
        let before = track.before.as_ref().filter(|_| linked);
        let holds = |(history, offset): &(String, u64)| {
            let same = track.history == *history && track.offset >= *offset;
            let continued = before.is_some_and(|(of, upto)| of == history && upto >= offset);
            own.position(false).history().is_some() && (same || continued)
        };
        let counts = match &self.at {
            Some(at) if !holds(at) => {
                runs.lose();
                false
            }
            Some(_) => true,
            None => linked,
        };
        self.at = counts.then(|| (track.history.clone(), track.offset));
    }

    /// Tells `runs` of a loss if somebody has pointed the replica elsewhere while no agent ran. A
    /// full resync from a replica that lags keeps the history, and the journal has no offset that
    /// would show the step back.
    pub(crate) fn note_other_upstream(&mut self, runs: &mut RunRecord) {
        if self.at.take_if(|(_, offset)| *offset == 0).is_some() {
            runs.lose();
        }
    }

    /// Forgets the previous reading. The writes of an earlier primary or process prove nothing any
    /// more.
    pub(crate) fn forget(&mut self) {
        self.at = None;
    }

    /// What a restarted agent must know. The offset is left out, because it changes with every
    /// write.
    pub(crate) fn without_offset(&self) -> Self {
        let at = self.at.as_ref().map(|(history, _)| (history.clone(), 0));
        Self { at }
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
            (
                replica(
                    "down",
                    "a",
                    1,
                    "master_repl_offset:100\nrepl_backlog_active:0",
                ),
                1,
            ),
            (
                replica(
                    "down",
                    "a",
                    1,
                    "master_repl_offset:100\nrepl_backlog_active:1",
                ),
                0,
            ),
            (replica("up", "b", 500, ""), 1),
        ];
        for (reading, losses) in table {
            let (mut received, mut runs) = (Received::default(), RunRecord::default());
            received.note(&replica("up", "a", 100, ""), &mut runs);
            received.note(&reading, &mut runs);
            received.note(&reading, &mut runs);
            assert_eq!(runs.number(), losses, "{reading:?}");
        }
    }

    #[test]
    fn a_restarted_agent_does_not_trust_a_replica_that_follows_somebody_else() {
        let (mut received, mut runs) = (Received::default(), RunRecord::default());
        received.note(&replica("up", "a", 100, ""), &mut runs);
        let mut restarted = received.without_offset();
        restarted.note_other_upstream(&mut runs);
        assert_eq!(runs.number(), 1);
    }

    #[test]
    fn a_first_sync_loses_nothing() {
        let (mut received, mut runs) = (Received::default(), RunRecord::default());
        received.note(&replica("down", "old", 100, ""), &mut runs);
        received.note(&replica("down", "old", 1, ""), &mut runs);
        received.note(&replica("up", "a", 50, ""), &mut runs);
        assert_eq!(runs.number(), 0);
    }
}
