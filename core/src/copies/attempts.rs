//! Running and failed transfers and searches, and how long a failed one waits.

use super::ItemId;
use super::counts::Danger;
use super::planned::{Limits, Transfer};
use crate::values::{Moment, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A transfer that is running, or that failed and waits for its retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    /// The node that sends. None while the transfer waits.
    pub(super) from: Option<NodeId>,
    pub(super) failures: u32,
    /// The source of the latest failure.
    pub(super) failed_from: Option<NodeId>,
    pub(super) not_before: Moment,
}

/// The running and failed transfers that the leader remembers. A new leader starts with none and
/// sends the orders again. A node that is already fetching continues.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attempts(pub(super) BTreeMap<(ItemId, NodeId), Attempt>);

impl Attempts {
    /// The number of running transfers.
    #[must_use]
    pub fn under_way(&self) -> u32 {
        let all = self.0.values().filter(|attempt| attempt.from.is_some());
        u32::try_from(all.count()).unwrap_or(u32::MAX)
    }

    /// Notes that the leader ordered a transfer.
    pub fn started(&mut self, transfer: &Transfer) {
        let key = (transfer.item, transfer.to);
        let failures = self.0.get(&key).map_or(0, |attempt| attempt.failures);
        let (from, not_before) = (Some(transfer.from), Moment(0));
        self.0.insert(
            key,
            Attempt {
                from,
                failed_from: None,
                failures,
                not_before,
            },
        );
    }

    /// Forgets a transfer that succeeded, was cancelled, or is no longer wanted.
    pub fn ended(&mut self, item: ItemId, to: NodeId) {
        self.0.remove(&(item, to));
    }

    /// Notes that a transfer failed. The pause before the retry doubles with each failure.
    pub fn failed(&mut self, item: ItemId, to: NodeId, now: Moment, limits: &Limits) {
        let last = self.0.get(&(item, to));
        let failures = last.map_or(0, |attempt| attempt.failures);
        let attempt = Attempt {
            from: None,
            failed_from: last.and_then(|attempt| attempt.from),
            failures: failures.saturating_add(1),
            not_before: now.after(limits.pause_after(failures)),
        };
        self.0.insert((item, to), attempt);
    }

    /// Forgets failed transfers of copies that are no longer wanted.
    pub fn retain(&mut self, keep: impl Fn(ItemId, NodeId) -> bool) {
        self.0
            .retain(|(item, to), attempt| attempt.from.is_some() || keep(*item, *to));
    }

    /// Forgets running transfers that have no order any more. Each would keep its copy from being
    /// repaired for good.
    pub(crate) fn keep_ordered(&mut self, ordered: &BTreeSet<(ItemId, NodeId)>) {
        self.0
            .retain(|key, attempt| attempt.from.is_none() || ordered.contains(key));
    }

    /// Marks every transfer from or to a lost node as failed.
    pub fn lost(&mut self, node: NodeId, now: Moment, limits: &Limits) {
        let of = |((item, to), attempt): (&(ItemId, NodeId), &Attempt)| {
            (*to == node || attempt.from == Some(node)).then_some((*item, *to))
        };
        let ended: Vec<_> = self.0.iter().filter_map(of).collect();
        for (item, to) in ended {
            self.failed(item, to, now, limits);
        }
    }

    /// The number of running transfers.
    #[must_use]
    pub fn running(&self) -> usize {
        self.0
            .values()
            .filter(|attempt| attempt.from.is_some())
            .count()
    }
}

/// The progress of the search for lost data. One round tries every item that has no fresh copy.
///
/// Without a pause, storage nodes would read the data of a lost item again at every plan. The pause
/// after a round doubles, until the number of such items changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Search {
    /// Where the round continues.
    pub(super) next: Option<(Danger, u32)>,
    /// The number of items without a fresh copy, at the latest plan.
    items: u64,
    /// The rounds since that number changed.
    rounds: u32,
    not_before: Moment,
}

impl Search {
    /// Notes that `items` have no fresh copy. Returns whether this plan searches.
    pub(super) fn is_due(&mut self, items: u64, now: Moment) -> bool {
        if items != self.items {
            (self.items, self.rounds, self.not_before) = (items, 0, now);
        }
        now >= self.not_before
    }

    /// Notes where a plan stopped. None ends the round.
    pub(super) fn reached(&mut self, next: Option<(Danger, u32)>, now: Moment, limits: &Limits) {
        self.next = next;
        if next.is_none() {
            self.not_before = now.after(limits.pause_after(self.rounds));
            self.rounds = self.rounds.saturating_add(1);
        }
    }
}
