//! Tracks where unanswered appends end, and decides which answers openraft may see.
//!
//! Without this, a leader that was frozen could confirm a read or grant leases after another server
//! was elected:
//!
//! - openraft may treat one answer as the answer to *every* append that ends at the same entry, as
//!   the alphas of 0.10 did. It then concludes that this server still led when the latest of them
//!   was made.
//! - An append without entries only says what is committed. It ends where the append before it
//!   ended.
//! - So an old answer also confirms the newer append, which no follower has received. A leader that
//!   wakes up finds such old answers in its sockets.
//!
//! So an answer is held back while a later append ends at the same entry. The answer to that later
//! append follows.

use std::collections::VecDeque;

use openraft::raft::AppendEntriesRequest;
use tenure_storage::types::TypeConfig;

/// The ends of the unanswered appends, in the order in which openraft made them.
#[derive(Debug, Default)]
pub(super) struct AppendEnds {
    ends: VecDeque<u64>,
    /// The number of oldest appends whose answers would confirm an append that was withdrawn.
    hidden: usize,
}

impl AppendEnds {
    /// Notes an append that openraft has handed over.
    pub(super) fn taken(&mut self, append: &AppendEntriesRequest<TypeConfig>) {
        let last = append.entries.last().map(|entry| entry.log_id);
        let last = last.or(append.prev_log_id);
        // One past the last entry: an empty log ends before index 0.
        self.ends.push_back(last.map_or(0, |last| last.index + 1));
    }

    /// Forgets the latest append, which is never sent. Another append must follow at once.
    pub(super) fn withdrawn(&mut self) {
        self.ends.pop_back();
        self.hidden = self.ends.len();
    }

    /// Takes the answer to the oldest append. Returns whether openraft may see it.
    pub(super) fn answered(&mut self) -> bool {
        let end = self.ends.pop_front();
        if self.hidden > 0 {
            self.hidden -= 1;
            return false;
        }
        end.is_none() || end != self.ends.front().copied()
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::EntryPayload;
    use tenure_storage::types::{Entry, Vote, log_id};

    /// An append of the entries after `previous` up to `last`.
    fn append(previous: Option<u64>, last: u64) -> AppendEntriesRequest<TypeConfig> {
        let first = previous.map_or(0, |index| index + 1);
        let entry = |index| Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: previous.map(|index| log_id(1, index)),
            entries: (first..=last).map(entry).collect(),
            leader_commit: None,
        }
    }

    fn of(appends: &[AppendEntriesRequest<TypeConfig>]) -> AppendEnds {
        let mut ends = AppendEnds::default();
        appends.iter().for_each(|append| ends.taken(append));
        ends
    }

    #[test]
    fn answers_to_appends_with_entries_are_passed_on_at_once() {
        let mut ends = of(&[append(None, 0), append(Some(0), 4), append(Some(4), 5)]);
        assert_eq!(
            [ends.answered(), ends.answered(), ends.answered()],
            [true; 3]
        );
        assert_eq!(ends.len(), 0);
    }

    #[test]
    fn an_answer_does_not_confirm_a_later_empty_append() {
        let mut ends = of(&[append(Some(4), 5), append(Some(5), 5), append(Some(5), 5)]);
        assert_eq!(
            [ends.answered(), ends.answered(), ends.answered()],
            [false, false, true]
        );
    }

    #[test]
    fn an_append_sent_after_the_answer_holds_nothing_back() {
        let mut ends = of(&[append(Some(4), 5)]);
        assert!(ends.answered());
        ends.taken(&append(Some(5), 5));
        ends.taken(&append(Some(5), 6));
        assert_eq!([ends.answered(), ends.answered()], [true, true]);
    }

    #[test]
    fn an_answer_does_not_confirm_a_later_withdrawn_append() {
        let mut ends = of(&[append(Some(4), 5), append(Some(5), 5)]);
        ends.withdrawn();
        ends.taken(&append(Some(5), 6));
        assert_eq!([ends.answered(), ends.answered()], [false, true]);
    }

    #[test]
    fn an_empty_log_has_an_end_too() {
        let nothing = AppendEntriesRequest {
            prev_log_id: None,
            ..append(Some(0), 0)
        };
        let mut ends = of(&[nothing.clone(), nothing, append(None, 0)]);
        assert_eq!(
            [ends.answered(), ends.answered(), ends.answered()],
            [false, true, true]
        );
    }
}
