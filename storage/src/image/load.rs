//! Reads the rows.

use tenure_core::state::State;
use tenure_core::values::LogIndex;

use super::db::Db;
use super::part::{self, Joiner, Opened, Tally};
use super::{ImageError, rows};
use crate::format::Meta;

/// Passes the parts of a tree to `take`, in key order, until it returns false. Checks each one.
/// Returns their number and the sum of their checksums.
pub(super) fn each_part(
    db: &Db,
    tree: u64,
    mut take: impl FnMut(&[u8], &[u8], Opened<'_>) -> Result<bool, ImageError>,
) -> Result<Tally, ImageError> {
    let mut tally = Tally::default();
    for found in db.tree(&rows(tree))?.iter() {
        let (key, value) = found.map_err(|e| db.failed("read", &e))?;
        let opened = part::open(&key, &value);
        let opened = opened.map_err(|what| db.damaged(part::describe(&key), what))?;
        tally.add(opened.crc);
        if !take(&key, &value, opened)? {
            break;
        }
    }
    Ok(tally)
}

/// Reads the state from the rows of `meta`. Refuses missing and extra rows.
pub(super) fn state(db: &Db, meta: &Meta) -> Result<State, ImageError> {
    let mut state = State::default();
    let mut joiner = Joiner::default();
    let tally = each_part(db, meta.tree, |key, _, opened| {
        let joined = joiner.take(key, &opened);
        if let Some(record) = joined.map_err(|what| db.damaged(part::describe(key), what))? {
            state.put(record);
        }
        Ok(true)
    })?;
    if !joiner.is_done() {
        return Err(db.damaged("its last row", "it is incomplete"));
    }
    check(db, meta, tally)?;
    let applied = meta.applied.map_or(0, |id| id.index);
    state.resume_at(LogIndex(applied), meta.revision);
    Ok(state)
}

/// Refuses rows that differ from the count and the sum in `meta`.
pub(super) fn check(db: &Db, meta: &Meta, found: Tally) -> Result<(), ImageError> {
    let expected = Tally {
        parts: meta.parts,
        sum: meta.sum,
    };
    if found == expected {
        return Ok(());
    }
    let what = format!(
        "expected {} parts with sum {:x}, found {} with sum {:x}",
        expected.parts, expected.sum, found.parts, found.sum
    );
    Err(db.damaged(format!("checkpoint {}", meta.checkpoint), what))
}
