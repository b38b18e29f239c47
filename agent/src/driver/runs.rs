//! The driver's half of the identity of an instance's data.
//!
//! A *run* is a span in which the data have kept every write that they acknowledged. The driver
//! reports its number, and the agent gives the data a new identity whenever that changes, unless
//! the new run *continues* the one before (`core/src/failover/agent/identity.rs`). The driver only
//! has to say what it sees: which process answers, that writes are gone, and whether the store
//! syncs them.
//!
//! # Invariants
//!
//! 1. The number changes with each process and with each loss, and is 0 only before the first of
//!    them. Data that are given up count as lost from that moment, if they may have acknowledged a
//!    write.
//! 2. A managed instance that was restarted is due for a fence until one has succeeded or it has
//!    reached a role, even if the agent restarts in between.
//! 3. A run continues another only if that one was last seen as a primary that syncs each write,
//!    and the new process has shown that it has loaded those data. A replica never does, because it
//!    acknowledges writes that are not in its data files yet.
//! 4. A loss, or an order to follow, ends every claim to continue.

use serde::{Deserialize, Serialize};
use tenure_core::values::Digest;

/// The runs of one instance. It belongs in the journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The driver's name of the process that was observed last.
    process: Option<String>,
    number: u64,
    /// Whether the data of this run may have acknowledged a write.
    has_served: bool,
    is_fence_due: bool,
    restart: AtRestart,
    continues: Option<u64>,
}

/// What a restart does to the identity of the data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum AtRestart {
    /// It ends it.
    #[default]
    Ends,
    /// The next process may continue the present run.
    MayContinue,
    /// It has happened, and the new process has yet to show that it continues this earlier run.
    Undecided(u64),
}

/// How the process that answers relates to the one that was observed last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessChange {
    /// It is that one.
    Same,
    /// None was observed before.
    First,
    /// It is another one, so the driver must forget what it knew of the earlier one.
    Restarted,
}

/// What a restarted process has loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadedData {
    /// The files of the earlier process. The driver has found a write that it noted recently, which
    /// an empty disk or a backup would lack, and the recovery has discarded nothing.
    Latest,
    /// Anything else, or the driver cannot tell.
    Unproven,
}

/// What a reading shows of how an instance keeps its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteKeeping {
    /// Whether the role that the agent gave it last is that of a primary.
    pub is_primary: bool,
    /// Whether each write is on its disk before it replies, and before it passes the write on.
    pub syncs_each_write: bool,
}

impl RunRecord {
    /// The driver's name of the process that was observed last.
    #[must_use]
    pub fn process(&self) -> Option<&str> {
        self.process.as_deref()
    }

    /// The value of [`Observation::run`](tenure_core::failover::store::Observation::run).
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The value of
    /// [`Observation::continues`](tenure_core::failover::store::Observation::continues).
    #[must_use]
    pub fn continues(&self) -> Option<u64> {
        self.continues
    }

    /// Whether the instance must be fenced before anything else is done or reported.
    #[must_use]
    pub fn is_fence_due(&self) -> bool {
        self.is_fence_due
    }

    /// Whether the next process could continue the present run.
    #[must_use]
    pub fn may_be_continued(&self) -> bool {
        self.restart == AtRestart::MayContinue
    }

    /// What [`Self::see_process`] would find.
    #[must_use]
    pub fn compare(&self, process: &str) -> ProcessChange {
        match self.process() {
            None => ProcessChange::First,
            Some(known) if known == process => ProcessChange::Same,
            Some(_) => ProcessChange::Restarted,
        }
    }

    /// Notes which process answers. Its name must never be that of an earlier one. `is_managed`
    /// says whether the agent may change the instance.
    pub fn see_process(&mut self, process: &str, is_managed: bool) -> ProcessChange {
        let change = self.compare(process);
        if change == ProcessChange::Same {
            return change;
        }
        // A counter would repeat its numbers after the loss of the journal.
        let mut digest = Digest::new();
        digest.update(process.as_bytes());
        *self = Self {
            process: Some(process.to_owned()),
            number: digest.value().max(1),
            has_served: false,
            is_fence_due: self.is_fence_due || (is_managed && change == ProcessChange::Restarted),
            restart: match self.restart {
                AtRestart::MayContinue => AtRestart::Undecided(self.number),
                other @ (AtRestart::Ends | AtRestart::Undecided(_)) => other,
            },
            continues: None,
        };
        change
    }

    /// Notes what the process has loaded, once it has finished that. Only the first call for a
    /// process counts.
    pub fn see_loaded(&mut self, loaded: LoadedData) {
        if let AtRestart::Undecided(earlier) = self.restart {
            self.restart = AtRestart::Ends;
            self.continues = (loaded == LoadedData::Latest).then_some(earlier);
            self.has_served |= self.continues.is_some();
        }
    }

    /// Notes how the instance keeps its writes now. Call this after [`Self::see_loaded`].
    pub fn see_keeping(&mut self, keeping: WriteKeeping) {
        self.restart = match keeping.is_primary && keeping.syncs_each_write {
            true => AtRestart::MayContinue,
            false => AtRestart::Ends,
        };
    }

    /// Notes that the instance is promoted or has a link, and so may acknowledge writes.
    pub fn serve(&mut self) {
        self.has_served = true;
    }

    /// Notes that the instance is about to replicate.
    pub fn follow(&mut self) {
        self.restart = AtRestart::Ends;
        self.continues = None;
    }

    /// Notes that the data lack, or are about to lack, writes that they had.
    pub fn lose(&mut self) {
        self.number = self.number.wrapping_add(1).max(1);
        self.has_served = false;
        self.follow();
    }

    /// Notes that a full copy is replacing the data. Unlike [`Self::lose`], this may be repeated at
    /// each reading, but it needs the calls of [`Self::serve`].
    pub fn give_up(&mut self) {
        match self.has_served {
            true => self.lose(),
            false => self.follow(),
        }
    }

    /// Notes another reason for a fence, such as a start by the agent or a primary that has lost
    /// writes.
    pub fn demand_fence(&mut self) {
        self.is_fence_due = true;
    }

    /// Notes that a fence has succeeded, or that the instance has reached a role.
    pub fn settle_fence(&mut self) {
        self.is_fence_due = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Event {
        Restart,
        Loaded(LoadedData),
        Keeps { is_primary: bool, syncs: bool },
        Serve,
        Follow,
        Lose,
        GiveUp,
        Fenced,
    }

    const LATEST: Event = Event::Loaded(LoadedData::Latest);
    const DURABLE: Event = Event::Keeps {
        is_primary: true,
        syncs: true,
    };
    const EVENTS: [Event; 11] = [
        Event::Restart,
        LATEST,
        Event::Loaded(LoadedData::Unproven),
        DURABLE,
        Event::Keeps {
            is_primary: true,
            syncs: false,
        },
        Event::Keeps {
            is_primary: false,
            syncs: true,
        },
        Event::Serve,
        Event::Follow,
        Event::Lose,
        Event::GiveUp,
        Event::Fenced,
    ];

    /// The records of a managed instance: at first, and after each event.
    fn records(events: &[Event]) -> Vec<RunRecord> {
        let mut record = RunRecord::default();
        record.see_process("first", true);
        let mut records = vec![record.clone()];
        for (at, event) in events.iter().enumerate() {
            match *event {
                Event::Restart => {
                    record.see_process(&format!("{at} after the first"), true);
                }
                Event::Loaded(loaded) => record.see_loaded(loaded),
                Event::Keeps { is_primary, syncs } => record.see_keeping(WriteKeeping {
                    is_primary,
                    syncs_each_write: syncs,
                }),
                Event::Serve => record.serve(),
                Event::Follow => record.follow(),
                Event::Lose => record.lose(),
                Event::GiveUp => record.give_up(),
                Event::Fenced => record.settle_fence(),
            }
            records.push(record.clone());
        }
        records
    }

    /// Where the restart is at which the latest run has parted from one that it may continue. This
    /// reads invariants 3 and 4 off the history, from its end.
    fn continued_restart(events: &[Event]) -> Option<usize> {
        let is_breach =
            |event: &Event| matches!(event, Event::Follow | Event::Lose | Event::GiveUp);
        let is_reading = |event: &Event| matches!(event, Event::Loaded(_) | Event::Keeps { .. });
        let restart = events.iter().rposition(|event| *event == Event::Restart)?;
        let (before, after) = events.split_at(restart);
        let mut seen = before
            .iter()
            .rposition(|event| matches!(event, Event::Keeps { .. }));
        seen = seen.filter(|at| events[*at] == DURABLE && !events[*at..].iter().any(is_breach));
        let parted = seen?
            + events[seen?..]
                .iter()
                .position(|event| *event == Event::Restart)?;
        let is_loaded = after.iter().copied().find(is_reading) == Some(LATEST);
        (is_loaded && !events[parted..restart].iter().any(is_reading)).then_some(parted)
    }

    fn check_invariants(events: &[Event]) {
        let records = records(events);
        let (last, earlier) = records.split_last().unwrap();
        let is_new = earlier.iter().all(|record| record.number != last.number);
        let is_kept = earlier.last().unwrap().number == last.number;
        match events.last().unwrap() {
            Event::Restart | Event::Lose => assert!(is_new, "{events:?}"),
            Event::GiveUp => assert!(is_new || is_kept, "{events:?}"),
            Event::Loaded(_)
            | Event::Keeps { .. }
            | Event::Serve
            | Event::Follow
            | Event::Fenced => {
                assert!(is_kept, "{events:?}");
            }
        }
        let latest = |wanted| events.iter().rposition(|event| *event == wanted);
        let is_due = latest(Event::Restart) > latest(Event::Fenced);
        assert_eq!(last.is_fence_due(), is_due, "{events:?}");
        let continued = continued_restart(events).map(|restart| records[restart].number);
        assert_eq!(last.continues(), continued, "{events:?}");
    }

    #[test]
    fn no_sequence_of_five_events_breaks_an_invariant() {
        for length in 1..=5 {
            for number in 0..EVENTS.len().pow(length) {
                let event = |place| EVENTS[number / EVENTS.len().pow(place) % EVENTS.len()];
                check_invariants(&Vec::from_iter((0..length).map(event)));
            }
        }
    }

    #[test]
    fn a_full_copy_counts_once_and_only_for_data_that_have_served() {
        let table: [(&[Event], u64); 5] = [
            (&[], 0),
            (&[Event::Serve], 1),
            (&[Event::Serve, Event::Lose], 0),
            (&[Event::Serve, Event::Restart], 0),
            (&[DURABLE, Event::Restart, LATEST], 1),
        ];
        for (events, losses) in table {
            let mut record = records(events).pop().unwrap();
            let before = record.number();
            record.give_up();
            record.give_up();
            assert_eq!(record.number() - before, losses, "{events:?}");
        }
    }

    #[test]
    fn only_a_restart_of_a_managed_instance_is_fenced_and_the_journal_keeps_that() {
        for is_managed in [false, true] {
            let mut record = RunRecord::default();
            assert_eq!(record.see_process("a", is_managed), ProcessChange::First);
            assert_eq!(record.see_process("a", is_managed), ProcessChange::Same);
            assert!(!record.is_fence_due());
            assert_eq!(
                record.see_process("b", is_managed),
                ProcessChange::Restarted
            );
            let journal = serde_json::to_string(&record).unwrap();
            let read: RunRecord = serde_json::from_str(&journal).unwrap();
            assert_eq!(read.is_fence_due(), is_managed);
        }
    }
}
