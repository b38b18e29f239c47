//! What a change of primary cannot carry: unlogged tables, slots, and WAL that is not archived.

use std::collections::BTreeSet;

use tenure_core::records::{LeftBehind, Uncarried};
use tenure_core::values::{Note, grammar};

use super::Known;
use super::names::ARCHIVE_SLOT;
use super::snapshot::{Retention, Slot, Snapshot};
use super::wal::Lsn;

/// A phrase names this many things, and counts the rest.
const NAMED_MAX: usize = 5;
/// A checkpoint invalidates a slot by whole segments, and more WAL may come before the fence.
const SPARE_SEGMENTS: u64 = 2;

/// A phrase such as "the slots a and b". None without any name.
pub(crate) fn phrase(noun: &str, names: impl IntoIterator<Item = String>) -> Option<String> {
    let mut names = Vec::from_iter(names);
    let (count, plural) = (names.len(), if names.len() > 1 { "s" } else { "" });
    names.truncate(NAMED_MAX);
    names.extend((count > NAMED_MAX).then(|| format!("{} more", count - NAMED_MAX)));
    (count > 0).then(|| format!("the {noun}{plural} {}", grammar::listed(&names)))
}

fn list(entries: [(Uncarried, Option<String>); 3]) -> LeftBehind {
    let entry = |(kind, what): (_, Option<String>)| Some((kind, Note::truncated(&what?)));
    entries.into_iter().filter_map(entry).collect()
}

fn unarchived(from: Lsn) -> String {
    format!("the unarchived WAL from {from} on")
}

/// The slots of a primary that no standby has. A logical one is never made again, because its
/// consumer would skip changes without noticing.
///
/// An idle physical slot from before the adoption matters only if it keeps dead rows.
pub(crate) fn lost_slots(own: &Snapshot, known: &Known) -> BTreeSet<String> {
    let is_lost = |slot: &&Slot| match slot.is_logical {
        true => !slot.fails_over,
        false => {
            let is_kept = slot.is_of_agent() || known.settings.slots.contains(&slot.name);
            let is_awaited =
                slot.keeps_from.is_some() && !known.notes.older_slots.contains(&slot.name);
            known.notes.is_managed()
                && !is_kept
                && (slot.is_active || slot.keeps_rows || is_awaited)
        }
    };
    let lasting = own.status.slots.iter().filter(|slot| !slot.is_temporary);
    lasting
        .filter(is_lost)
        .map(|slot| slot.name.clone())
        .collect()
}

/// `unlogged` is as in [`DataFiles`](super::files::DataFiles).
pub(crate) fn of_primary(
    own: &Snapshot,
    known: &Known,
    retention: Option<&Retention>,
    unlogged: Option<&String>,
) -> LeftBehind {
    // The standbys keep unarchived WAL only as long as the archive's slot does.
    let size = own.server.segment_size;
    let is_unprotected = |from: &Lsn| {
        let bytes = own.wal.end().beyond(*from) + SPARE_SEGMENTS * u64::from(size);
        let slot = own.status.slot(ARCHIVE_SLOT);
        let has_passed = |slot: &Slot| {
            slot.keeps_from
                .is_none_or(|kept| size.start_of(kept) > *from)
        };
        (own.status.limits_slot_wal && bytes > own.status.slot_wal_bytes)
            || slot.is_some_and(has_passed)
    };
    let waiting = retention.and_then(|retention| retention.unarchived);
    let waiting = waiting
        .filter(|_| own.server.archives)
        .filter(is_unprotected);
    list([
        (Uncarried::UnloggedTables, unlogged.cloned()),
        (Uncarried::Slots, phrase("slot", lost_slots(own, known))),
        (Uncarried::UnarchivedWal, waiting.map(unarchived)),
    ])
}

/// What this standby lacks of the things that a successor should have.
pub(crate) fn of_standby(
    own: &Snapshot,
    retention: Option<&Retention>,
    primary: &Snapshot,
) -> LeftBehind {
    let is_usable = |copy: &Slot| copy.is_synced && !copy.is_temporary && copy.keeps_from.is_some();
    let is_missing =
        |slot: &&Slot| slot.fails_over && !own.status.slot(&slot.name).is_some_and(is_usable);
    let missing = primary.status.slots.iter().filter(is_missing);
    let missing = phrase("slot", missing.map(|slot| slot.name.clone()));
    let until_copied =
        |slots| format!("{slots}, which PostgreSQL copies only once the consumer has moved on");
    let waiting = primary
        .retention
        .as_ref()
        .and_then(|theirs| theirs.unarchived);
    let is_lacking =
        |from: &Lsn| primary.server.archives && retention.is_some_and(|own| own.oldest > *from);
    list([
        (Uncarried::UnloggedTables, None),
        (Uncarried::Slots, missing.map(until_copied)),
        (
            Uncarried::UnarchivedWal,
            waiting.filter(is_lacking).map(unarchived),
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::phrase;

    #[test]
    fn a_phrase_stays_short() {
        let of = |count| phrase("slot", (0..count).map(|number: u32| format!("s{number}")));
        assert_eq!(of(0), None);
        assert_eq!(of(1).unwrap(), "the slot s0");
        assert_eq!(
            of(900).unwrap(),
            "the slots s0, s1, s2, s3, s4 and 895 more"
        );
    }
}
