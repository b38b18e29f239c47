//! Checks a receipt's claim about lost writes against the positions in the same receipt (promise
//! 3).
//!
//! The planner has made the claim. A mistake there must not be repeated here, so this file calls
//! neither the planner nor [`Position::compare`], and it reasons in another way: it searches for a
//! path between two histories.

use crate::records::{Account, Assignment, Membership};
use crate::values::{HistoryId, NodeId, Position};
use std::collections::BTreeSet;

/// Whether the answers of `heard` prove that `to` has every acknowledged write.
///
/// A recent write is on `acks` replicas, so fewer than that many may be left out. An older
/// write is on every replica that is in sync, so one of those must be included. `chosen_at` is the
/// old primary's position at its own promotion.
pub(crate) fn has_every_acknowledged_write(
    now: &Assignment,
    chosen_at: &Position,
    account: &Account,
    heard: &BTreeSet<NodeId>,
    to: NodeId,
) -> bool {
    let intact = |node: &NodeId| {
        let row = account.considered.iter().find(|row| row.node == *node)?;
        (heard.contains(node) && !row.restarted).then_some(&row.position)
    };
    let Some(chosen) = intact(&to) else {
        return false;
    };
    let mut known = histories(&account.old_primary);
    if !known.is_empty() {
        known.extend(histories(chosen_at));
        if known.is_disjoint(&histories(chosen)) {
            return false;
        }
    }
    let is_included = |node: &&NodeId| match intact(node) {
        None | Some(Position::Unknown) => false,
        // A replica that is in sync has had data. If it is empty now, it has lost them unnoticed.
        Some(Position::Empty) => !now.in_sync.contains(node),
        Some(Position::Known { history, .. }) if has_joined_in(now, **node, history) => true,
        Some(
            other @ Position::Known {
                history, offset, ..
            },
        ) => {
            let needed = (*offset).min(left_at(&account.old_primary, history));
            has(chosen, history, needed, [other, &account.old_primary])
        }
    };
    let is_replica = |node: &&NodeId| now.primary.is_none_or(|primary| primary.node != **node);
    let replicas = now.in_sync.iter().chain(&now.syncing).filter(is_replica);
    let left_out = replicas.filter(|node| !is_included(node)).count();
    u32::try_from(left_out).is_ok_and(|left_out| left_out < now.acks)
        && now
            .in_sync
            .iter()
            .filter(is_replica)
            .any(|node| is_included(&node))
}

/// Whether a member is still in the foreign history in which it has joined.
fn has_joined_in(now: &Assignment, node: NodeId, history: &HistoryId) -> bool {
    let identity = now.identities.get(&node);
    !now.in_sync.contains(&node)
        && identity.is_some_and(|identity| identity.foreign.as_ref() == Some(history))
}

/// Whether `to` is the old primary with the same data, and enough members are back to confirm that.
pub(crate) fn has_kept_all(
    now: &Assignment,
    next: &Membership,
    account: &Account,
    to: NodeId,
) -> bool {
    let has_data = |node: &NodeId| position_of(account, *node).history().is_some();
    let replicas = crate::values::count(now.acknowledgers());
    let are_back = crate::values::count(now.acknowledgers().filter(has_data));
    now.primary.is_some_and(|primary| primary.node == to)
        && now.names(to, next.identities.get(&to).map(|identity| identity.data))
        && has_data(&to)
        && are_back >= now.acks.min(replicas)
}

/// Whether every member has answered, and none is ahead of `to` in its own history. With
/// `has_all`, `to` must have every write of every answer.
pub(crate) fn is_best_survivor(
    now: &Assignment,
    account: &Account,
    to: NodeId,
    has_all: bool,
) -> bool {
    let chosen = position_of(account, to);
    let is_covered = |other: &Position| match other {
        Position::Unknown | Position::Empty => true,
        Position::Known {
            history, offset, ..
        } => {
            let needed = (*offset).min(left_at(&account.old_primary, history));
            let may_differ = !has_all && chosen.history().is_some_and(|own| own != history);
            may_differ || has(chosen, history, needed, [other, &account.old_primary])
        }
    };
    let mut members = now.in_sync.iter().chain(&now.syncing).chain([&to]);
    members.all(|node| {
        let position = position_of(account, *node);
        *position != Position::Unknown && is_covered(position)
    })
}

fn position_of(account: &Account, node: NodeId) -> &Position {
    let row = account.considered.iter().find(|row| row.node == node);
    row.map_or(&Position::Unknown, |row| &row.position)
}

/// Whether `to` lacks at most `lacks` of the old primary's position.
pub(super) fn lacks_at_most(account: &Account, to: NodeId, lacks: u64) -> bool {
    let Some(row) = account.considered.iter().find(|row| row.node == to) else {
        return false;
    };
    match &account.old_primary {
        Position::Unknown => false,
        Position::Empty => row.position != Position::Unknown,
        primary @ Position::Known {
            history, offset, ..
        } => has(
            &row.position,
            history,
            offset.saturating_sub(lacks),
            [primary],
        ),
    }
}

fn histories(position: &Position) -> BTreeSet<&HistoryId> {
    let ancestors = position.ancestry().iter().map(|ancestor| &ancestor.history);
    ancestors.chain(position.history()).collect()
}

/// The offset at which a primary's data leave `history`. There is no such limit if the history is
/// not an ancestor.
fn left_at(primary: &Position, history: &HistoryId) -> u64 {
    let mut least = u64::MAX;
    for ancestor in primary.ancestry() {
        least = least.min(ancestor.until);
        if ancestor.history == *history {
            return least;
        }
    }
    u64::MAX
}

/// Whether the data at `chosen` include `history` up to `offset`. The ancestries of `chosen` and
/// `witnesses` say which histories are the same that far.
fn has<const N: usize>(
    chosen: &Position,
    history: &HistoryId,
    offset: u64,
    witnesses: [&Position; N],
) -> bool {
    let mut links = Vec::new();
    for position in witnesses.into_iter().chain([chosen]) {
        let mut child = position.history();
        for parent in position.ancestry() {
            if parent.until >= offset {
                links.extend(child.map(|child| [child, &parent.history]));
            }
            child = Some(&parent.history);
        }
    }
    let mut same = BTreeSet::from([history]);
    for _ in &links {
        for link in &links {
            if link.iter().any(|history| same.contains(history)) {
                same.extend(link);
            }
        }
    }
    chosen.offset().is_some_and(|reached| reached >= offset)
        && chosen
            .history()
            .is_some_and(|history| same.contains(history))
}
