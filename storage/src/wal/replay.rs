//! Replays the records of the log in order, to rebuild its state.

use std::collections::VecDeque;

use super::index::RecordLocation;
use super::record::{Checkpoint, WalRecord, or_none};
use crate::types::{LogId, log_id};

/// The state after the records that were read so far.
#[derive(Debug, Default)]
pub struct Replay {
    /// Vote, committed and purged position, and the last entry.
    pub state: Checkpoint,
    /// The index of the first entry in `places`.
    pub first: u64,
    /// Where the entries lie.
    pub places: VecDeque<RecordLocation>,
}

impl Replay {
    /// Begins with the checkpoint of the oldest segment that is left.
    pub fn starting_at(state: Checkpoint) -> Replay {
        Replay {
            state,
            first: next(state.last),
            places: VecDeque::new(),
        }
    }

    /// Applies a record that lies at `place`. Fills in the term of `place`.
    ///
    /// # Errors
    ///
    /// Describes why the record cannot follow the earlier records.
    pub fn apply(&mut self, record: WalRecord, place: RecordLocation) -> Result<(), String> {
        match record {
            WalRecord::Entry(id) => self.append(id, place)?,
            WalRecord::Vote(vote) => self.state.vote = Some(vote),
            WalRecord::Committed(committed) => self.state.committed = committed,
            WalRecord::TruncateAfter(after) => self.truncate(after),
            WalRecord::Purge(upto) => self.purge(upto),
            WalRecord::Checkpoint(said) if said != self.state => {
                return Err(format!(
                    "the segment begins with {said}, but the earlier records result in {}",
                    self.state
                ));
            }
            WalRecord::Checkpoint(_) => {}
        }
        Ok(())
    }

    fn append(&mut self, id: LogId, place: RecordLocation) -> Result<(), String> {
        if id.index != next(self.state.last) {
            return Err(match self.state.last {
                None => format!("entry {} is the first", id.index),
                Some(last) => format!("entry {} follows entry {}", id.index, last.index),
            });
        }
        if self.state.last.is_none() {
            self.first = id.index;
        }
        let term = id.leader_id.term;
        self.places.push_back(RecordLocation { term, ..place });
        self.state.append(id);
        Ok(())
    }

    fn truncate(&mut self, after: Option<LogId>) {
        let end = next(after).max(next(self.state.purged));
        while self.first + self.places.len() as u64 > end && self.places.pop_back().is_some() {}
        if self.places.is_empty() {
            self.first = self.first.min(end);
        }
        self.state.truncate(after);
    }

    fn purge(&mut self, upto: LogId) {
        while self.first <= upto.index && self.places.pop_front().is_some() {
            self.first += 1;
        }
        self.state.purge(upto);
        if self.state.last == Some(upto) {
            self.first = upto.index + 1;
        }
    }

    /// One past the last entry that lies in segment `number` or an older one.
    pub fn end_of_segment(&self, number: u32) -> u64 {
        let count = self.places.partition_point(|place| place.segment <= number);
        self.first + count as u64
    }

    /// Checks that no entry is missing between the purged ones and the first one read.
    ///
    /// # Errors
    ///
    /// A sentence that names the entries that are missing.
    pub fn check_complete(&self) -> Result<(), String> {
        let needed = next(self.state.purged);
        if self.first > needed {
            return Err(format!(
                "entries {needed} to {} were never purged, and are not in any segment that is left",
                self.first - 1
            ));
        }
        if self.first < needed {
            return Err(format!(
                "entry {} is there, although those before entry {needed} were purged",
                self.first
            ));
        }
        let last = match self.places.back() {
            Some(place) => Some(log_id(
                place.term,
                self.first + self.places.len() as u64 - 1,
            )),
            None => self.state.purged,
        };
        if last != self.state.last {
            return Err(format!(
                "the last entry is {}, not {}",
                or_none(last),
                or_none(self.state.last)
            ));
        }
        Ok(())
    }
}

impl Checkpoint {
    /// An entry was appended.
    pub fn append(&mut self, id: LogId) {
        self.last = Some(id);
    }

    /// The entries after `after` were removed.
    pub fn truncate(&mut self, after: Option<LogId>) {
        if next(self.last) > next(after) {
            self.last = if next(after) > next(self.purged) {
                after
            } else {
                self.purged
            };
        }
    }

    /// The entries up to `upto` were removed.
    pub fn purge(&mut self, upto: LogId) {
        if next(self.purged) <= upto.index {
            self.purged = Some(upto);
        }
        if next(self.last) <= upto.index + 1 {
            self.last = Some(upto);
        }
    }
}

/// The index after `id`.
pub fn next(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(offset: u32) -> RecordLocation {
        RecordLocation {
            term: 0,
            segment: 2,
            offset,
            length: 10,
        }
    }

    fn replay(state: Checkpoint, records: &[WalRecord]) -> Result<Replay, String> {
        let mut replay = Replay::starting_at(state);
        for (i, record) in records.iter().enumerate() {
            replay.apply(record.clone(), place(i as u32))?;
        }
        replay.check_complete()?;
        Ok(replay)
    }

    fn entries(term: u64, indexes: std::ops::RangeInclusive<u64>) -> Vec<WalRecord> {
        indexes.map(|i| WalRecord::Entry(log_id(term, i))).collect()
    }

    #[test]
    fn older_segments_may_be_missing_once_purged_or_replaced() {
        let at_10 = Checkpoint {
            last: Some(log_id(1, 10)),
            ..Checkpoint::default()
        };
        let id = |index| Some(log_id(1, index));
        // (records after a checkpoint that ends at entry 10) -> first entry kept
        let cases: Vec<(Vec<WalRecord>, Option<u64>)> = vec![
            (vec![], None),
            (entries(1, 11..=12), None),
            (vec![WalRecord::Purge(log_id(1, 9))], None),
            (vec![WalRecord::Purge(log_id(1, 10))], Some(11)),
            (
                [entries(1, 11..=13), vec![WalRecord::Purge(log_id(1, 12))]].concat(),
                Some(13),
            ),
            (
                [vec![WalRecord::TruncateAfter(id(5))], entries(2, 6..=9)].concat(),
                None,
            ),
            (
                [
                    vec![WalRecord::TruncateAfter(id(5))],
                    entries(2, 6..=9),
                    vec![WalRecord::Purge(log_id(2, 7))],
                ]
                .concat(),
                Some(8),
            ),
            (
                [vec![WalRecord::TruncateAfter(None)], entries(2, 0..=1)].concat(),
                Some(0),
            ),
            (vec![WalRecord::Purge(log_id(5, 40))], Some(41)),
        ];
        for (records, first) in cases {
            let got = replay(at_10, &records).ok().map(|r| r.first);
            assert_eq!(got, first, "{records:?}");
        }
    }

    #[test]
    fn entries_without_their_predecessor_are_refused() {
        let gap = [entries(1, 0..=1), entries(1, 3..=3)].concat();
        let refused = replay(Checkpoint::default(), &gap).expect_err("gap");
        assert_eq!(refused, "entry 3 follows entry 1");
        let refused = replay(Checkpoint::default(), &entries(1, 2..=3)).expect_err("a beginning");
        assert_eq!(refused, "entry 2 is the first");
    }

    #[test]
    fn a_checkpoint_that_contradicts_earlier_records_is_refused() {
        let wrong = WalRecord::Checkpoint(Checkpoint {
            last: Some(log_id(1, 7)),
            ..Checkpoint::default()
        });
        let records = [entries(1, 0..=1), vec![wrong]].concat();
        assert!(replay(Checkpoint::default(), &records).is_err());
    }
}
