//! Checkpoints. Each writes only what changed, and a crash at any moment leaves the old image or
//! the new one.
//!
//! 1. Write the changes to the journal; sync.
//! 2. Replace the meta by the new one, which names the number of journal pieces; sync. From here on
//!    the checkpoint counts: the next start completes it.
//! 3. Apply the journal to the rows and read them back; sync. Applying it twice is harmless,
//!    because the journal holds values, not differences.
//! 4. Write the meta again, without a journal; sync. The journal is not needed any more.
//!
//! Each sync makes the next step safe. The database only has to keep what was flushed and synced.
//! Its own atomic batches are not used: they hold back all later writes until they are sealed, and
//! they are untested beyond one segment.

use tenure_core::state::{Key, Record};
use tenure_core::values::Revision;

use super::db::Db;
use super::part::{self, Tally};
use super::{Entries, Image, ImageError, JOURNAL, META, push, rows};
use crate::format::{Meta, Pending, encode_key};
use crate::types::{LogId, StoredMembership};

/// Approximate size of one piece of the journal, in bytes.
const PIECE_BYTES: usize = 24 * 1024;

/// What changed since the last checkpoint, as of one log entry.
#[derive(Debug, Default)]
pub struct Changes {
    /// The last entry applied.
    pub applied: Option<LogId>,
    /// The state's revision.
    pub revision: Revision,
    /// The last membership applied.
    pub membership: StoredMembership,
    /// The records under all changed keys. `None` for a deleted record.
    pub rows: Vec<(Key, Option<Record>)>,
}

impl Changes {
    pub(super) fn are_none_since(&self, old: &Meta) -> bool {
        self.rows.is_empty() && self.applied == old.applied && self.membership == old.membership
    }
}

/// Steps of a checkpoint or an adoption. After each step everything before it is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckpointStep {
    /// The changes are in the journal.
    Journal,
    /// The checkpoint counts.
    Pending,
    /// The rows are changed.
    Rows,
    /// The journal is not needed any more.
    Meta,
    /// The received rows are complete.
    Staged,
}

/// Writes the changes on top of `base`, which already has the numbers of the new checkpoint.
pub(super) fn write(image: &Image, base: Meta, changes: &Changes) -> Result<Meta, ImageError> {
    let db = &image.db;
    let (tally, pieces) = write_journal(db, &base, changes)?;
    let meta = Meta {
        applied: changes.applied,
        revision: changes.revision,
        membership: changes.membership.clone(),
        parts: tally.parts,
        sum: tally.sum,
        ..base
    };
    db.make_durable()?;
    image.reached(CheckpointStep::Journal);
    let pending = Pending { meta, pieces };
    db.put(META, pending.encode())?;
    db.make_durable()?;
    image.reached(CheckpointStep::Pending);
    carry_out(db, &pending)?;
    db.make_durable()?;
    image.reached(CheckpointStep::Rows);
    conclude(db, &pending.meta)?;
    image.reached(CheckpointStep::Meta);
    clear_journal(db)?;
    Ok(pending.meta)
}

/// Completes a checkpoint that already counts. Returns the image's meta.
pub(super) fn recover(db: &Db) -> Result<Option<Meta>, ImageError> {
    let stored = read_meta(db)?;
    if let Some(pending) = stored.as_ref().filter(|stored| stored.pieces > 0) {
        carry_out(db, pending)?;
        db.make_durable()?;
        conclude(db, &pending.meta)?;
    }
    clear_journal(db)?;
    Ok(stored.map(|stored| stored.meta))
}

/// The meta, and the number of journal pieces that the rows may lack.
pub(super) fn read_meta(db: &Db) -> Result<Option<Pending>, ImageError> {
    let decode = |bytes: sled::IVec| Pending::decode(&bytes);
    let stored = db.get(META)?.map(decode).transpose();
    stored.map_err(|e| db.damaged("its metadata", e.to_string()))
}

/// Makes `meta` durable for rows that need no journal.
pub(super) fn conclude(db: &Db, meta: &Meta) -> Result<(), ImageError> {
    let (meta, pieces) = (meta.clone(), 0);
    db.put(META, Pending { meta, pieces }.encode())?;
    db.make_durable()
}

fn clear_journal(db: &Db) -> Result<(), ImageError> {
    let journal = db.tree(JOURNAL)?;
    journal.clear().map_err(|e| db.failed("write", &e))
}

struct Journal<'a> {
    db: &'a Db,
    tree: sled::Tree,
    piece: Vec<u8>,
    pieces: u64,
    tally: Tally,
}

impl Journal<'_> {
    fn change(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), ImageError> {
        push(&mut self.piece, key, value);
        if self.piece.len() >= PIECE_BYTES {
            self.end_piece()?;
        }
        Ok(())
    }

    fn end_piece(&mut self) -> Result<(), ImageError> {
        let mut value = crc32c::crc32c(&self.piece).to_le_bytes().to_vec();
        value.append(&mut self.piece);
        self.tree
            .insert(self.pieces.to_be_bytes(), value)
            .map_err(|e| self.db.failed("write", &e))?;
        self.pieces += 1;
        Ok(())
    }
}

/// Writes to the journal how the rows must change. Returns the tally of the resulting rows, and the
/// number of journal pieces.
fn write_journal(db: &Db, base: &Meta, changes: &Changes) -> Result<(Tally, u64), ImageError> {
    let tree = db.tree(&rows(base.tree))?;
    let mut journal = Journal {
        db,
        tree: db.tree(JOURNAL)?,
        piece: Vec::new(),
        pieces: 0,
        tally: Tally {
            parts: base.parts,
            sum: base.sum,
        },
    };
    for (key, record) in &changes.rows {
        write_row(db, &tree, &mut journal, key, record.as_ref())?;
    }
    if !journal.piece.is_empty() {
        journal.end_piece()?;
    }
    Ok((journal.tally, journal.pieces))
}

fn write_row(
    db: &Db,
    tree: &sled::Tree,
    journal: &mut Journal<'_>,
    key: &Key,
    record: Option<&Record>,
) -> Result<(), ImageError> {
    let new = record.map_or_else(Vec::new, |record| part::split(key, record));
    for found in tree.scan_prefix(encode_key(key)) {
        let (old, value) = found.map_err(|e| db.failed("read", &e))?;
        let opened = part::open(&old, &value).map_err(|e| db.damaged(part::describe(&old), e))?;
        journal.tally.remove(opened.crc);
        if !new.iter().any(|part| part.key == *old) {
            journal.change(&old, None)?;
        }
    }
    for part in &new {
        let opened = part::open(&part.key, &part.value)
            .map_err(|e| db.damaged(part::describe(&part.key), e))?;
        journal.tally.add(opened.crc);
        journal.change(&part.key, Some(&part.value))?;
    }
    Ok(())
}

/// Applies the journal to the rows, and reads every change back.
fn carry_out(db: &Db, pending: &Pending) -> Result<(), ImageError> {
    let tree = db.tree(&rows(pending.meta.tree))?;
    each_change(db, pending, |key, value| {
        match value {
            Some(value) => tree.insert(key, value),
            None => tree.remove(key),
        }
        .map(drop)
        .map_err(|e| db.failed("write", &e))
    })?;
    each_change(db, pending, |key, value| {
        let found = tree.get(key).map_err(|e| db.failed("read back", &e))?;
        if found.as_deref() == value {
            return Ok(());
        }
        Err(db.damaged(
            part::describe(key),
            "it could not be read back after the write",
        ))
    })
}

fn each_change(
    db: &Db,
    pending: &Pending,
    mut carry_out: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), ImageError>,
) -> Result<(), ImageError> {
    let journal = db.tree(JOURNAL)?;
    for number in 0..pending.pieces {
        let damaged = |what: String| db.damaged(format!("piece {number} of its journal"), what);
        let stored = journal
            .get(number.to_be_bytes())
            .map_err(|e| db.failed("read", &e))?
            .ok_or_else(|| damaged("it is missing".to_owned()))?;
        let (crc, piece) = stored
            .split_first_chunk::<4>()
            .ok_or_else(|| damaged(format!("it has only {} bytes", stored.len())))?;
        if u32::from_le_bytes(*crc) != crc32c::crc32c(piece) {
            return Err(damaged("its checksum is wrong".to_owned()));
        }
        for change in Entries(piece) {
            let (key, value) = change.map_err(damaged)?;
            carry_out(key, value)?;
        }
    }
    Ok(())
}
