//! Keeps the WAL on every instance that any other one, or the archive, may need after a failover.
//!
//! Each standby makes its own slot at its primary. It copies the others from there, and moves them
//! on as the primary's move.

use std::collections::BTreeMap;

use tenure_core::values::Endpoint;

use super::{SlotOrder, Step};
use crate::facts::jobs::Job;
use crate::facts::names::{ARCHIVE_SLOT, slot_of};
use crate::facts::snapshot::{Retention, Slot, Snapshot};
use crate::facts::wal::Lsn;
use crate::facts::{Facts, Known};

/// The first major version in which a logical slot can be made or read on a standby.
const DECODES_ON_STANDBYS_FROM: u32 = 16;

/// What brings the slot of this name to `target`, or at least into being.
fn orders_for(own: &Snapshot, name: &str, target: Option<Lsn>) -> Vec<SlotOrder> {
    let create = SlotOrder::Create(name.to_owned());
    let segment = |lsn| own.server.segment_size.number_of(lsn);
    let target = target.map(|target| target.min(own.wal.replayed));
    match own.status.slot(name) {
        None => vec![create],
        Some(slot) if slot.is_active || slot.is_logical => Vec::new(),
        // A former primary's slot still has the last feedback of its user. The server would pass
        // that on, and its primary would keep all dead rows from then on.
        Some(slot) if slot.keeps_rows && own.status.in_recovery => {
            vec![SlotOrder::Drop(name.to_owned()), create]
        }
        Some(Slot {
            keeps_from: None, ..
        }) => vec![SlotOrder::Drop(name.to_owned()), create],
        Some(Slot {
            keeps_from: Some(from),
            ..
        }) => {
            let later = target.filter(|target| segment(*target) > segment(*from));
            Vec::from_iter(later.map(|target| SlotOrder::Advance(name.to_owned(), target)))
        }
    }
}

fn drop_unused(own: &Snapshot, is_unwanted: impl Fn(&Slot) -> bool) -> Vec<SlotOrder> {
    let unused = own.status.slots.iter().filter(|slot| !slot.is_active);
    let unwanted = unused.filter(|slot| is_unwanted(slot));
    unwanted
        .map(|slot| SlotOrder::Drop(slot.name.clone()))
        .collect()
}

/// `primary` is a new reading of the instance at `at`.
pub(super) fn of_standby(
    own: &Snapshot,
    known: &Known,
    at: &Endpoint,
    primary: &Snapshot,
) -> Vec<SlotOrder> {
    let own_slot = slot_of(&known.settings.instance.endpoint);
    let is_copied = |slot: &&Slot| {
        (slot.is_of_agent() && slot.name != own_slot) || known.settings.slots.contains(&slot.name)
    };
    let copied = primary.status.slots.iter().filter(is_copied);
    let mut wanted =
        BTreeMap::from_iter(copied.filter_map(|slot| Some((slot.name.clone(), slot.keeps_from?))));
    // After a rewind, the primary replays from its last checkpoint before the fork.
    let checkpoint = primary
        .retention
        .as_ref()
        .map(|retention| retention.checkpoint);
    wanted.extend(checkpoint.map(|checkpoint| (slot_of(at), checkpoint)));
    // A slot from its time as primary keeps WAL here, and dead rows at the successor. One that
    // fails over also keeps PostgreSQL from copying the successor's.
    let is_orphan = |slot: &Slot| {
        let needs_primary = slot.is_logical && own.server.major < DECODES_ON_STANDBYS_FROM;
        let is_lost = known.notes.lost_slots.contains(&slot.name) || needs_primary;
        // Before the finalize, nobody has accepted that loss, and no receipt names it.
        (is_lost && own.status.is_finalized) || (slot.fails_over && !slot.is_synced)
    };
    let mut orders = drop_unused(own, |slot| {
        !wanted.contains_key(&slot.name) && (slot.is_of_agent() || is_orphan(slot))
    });
    for (name, target) in &wanted {
        orders.extend(orders_for(own, name, Some(*target)));
    }
    orders
}

pub(super) fn of_primary(facts: &Facts, known: &Known, retention: &Retention) -> Vec<SlotOrder> {
    let own = &facts.own;
    let mut orders = drop_unused(own, |slot| match slot.name.as_str() {
        ARCHIVE_SLOT => !own.server.archives,
        name => {
            slot.is_of_agent()
                && (slot.keeps_from.is_none() || facts.abandoned_slots.contains(name))
        }
    });
    for name in &known.settings.slots {
        orders.extend(orders_for(own, name, None));
    }
    if own.server.archives {
        let target = retention.unarchived.unwrap_or(own.wal.replayed);
        let target = unarchived_before_fork(facts).is_none().then_some(target);
        orders.extend(orders_for(own, ARCHIVE_SLOT, target));
    }
    orders
}

/// From where an earlier primary may have left WAL unarchived that no archiver knows of.
fn unarchived_before_fork(facts: &Facts) -> Option<Lsn> {
    let from = facts.own.status.slot(ARCHIVE_SLOT)?.keeps_from?;
    let is_due = facts.own.server.archives && !facts.is_rearchived;
    (is_due && from <= facts.own.wal.history.fork()).then_some(from)
}

/// A standby marks each segment as archived when it has received it. So what the old primary had
/// yet to archive would never get there, and a restore would end at the gap without an error.
pub(super) fn rearchive(facts: &Facts, known: &Known) -> Option<Step> {
    let from = unarchived_before_fork(facts).filter(|_| known.jobs.may_begin(Job::Rearchive))?;
    let (size, history) = (facts.own.server.segment_size, &facts.own.wal.history);
    let segments = history.segments(size, size.number_of(from), size.number_of(history.fork()));
    Some(Step::Rearchive(
        segments,
        history.ancestors_since(size.start_of(from)),
    ))
}
