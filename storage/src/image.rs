//! The state's image on disk: the rows of all records as of one log entry, in an embedded database.
//!
//! At a checkpoint, the server writes the records that have changed since the previous checkpoint
//! into this sled database, and reads them back. Only then may the log be purged up to that point.
//! A checkpoint is due after a certain number of entries, or when the log exceeds its budget in
//! bytes (`server/src/consensus/space.rs`). The image is also the snapshot that is sent to a
//! follower, so it does not change during a transfer.
//!
//! What is durable after which call:
//!
//! - [`Image::checkpoint`]: all rows as of the entry that the returned meta names. They were read
//!   back and checked. A crash before the end leaves the image of the previous checkpoint.
//! - `Image::adopt`: the received rows, which replace all others. A crash before the end leaves the
//!   old rows.
//! - All other calls make nothing durable.
//!
//! A checkpoint must be all or nothing. If rows were newer than the entry that the image names, a
//! restart would apply entries to them twice. So rows change only after all changes are in a synced
//! journal: see the submodule `checkpoint`.
//!
//! Only one writer works at a time. An error while writing closes the image for good. After a
//! failed sync the content of the disk is unknown, and a retry would hide that.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};
use tenure_core::state::State;

mod checkpoint;
mod db;
mod entries;
mod error;
mod load;
mod lock;
mod mark;
pub(crate) mod part;
mod probe;
mod ready;
mod stage;
#[cfg(test)]
mod tests;

pub use checkpoint::Changes;
pub(crate) use db::set_aside;
pub(crate) use entries::{Entries, push};
pub use error::ImageError;
pub(crate) use lock::ReadGuard;
pub use probe::{ImageProbe, probe_image};
pub(crate) use stage::Stage;

use crate::format::Meta;
use checkpoint::CheckpointStep;
use db::Db;
use lock::ImageLock;

const META: &str = "meta";
const OWNER: &str = "owner";
const JOURNAL: &str = "journal";
const ROWS: &str = "rows-";

/// An open image. Its calls block the thread that makes them.
pub struct Image {
    db: Db,
    /// Keeps readers of the rows and the writer apart.
    pub(crate) lock: ImageLock,
    meta: Mutex<Option<Meta>>,
    writer: Mutex<Writer>,
    #[cfg(test)]
    pub(crate) steps: tests::Steps,
}

/// Shows which image this is, not its content.
impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let checkpoint = self.meta().map(|meta| meta.checkpoint);
        f.debug_struct("Image")
            .field("path", &self.db.path())
            .field("checkpoint", &checkpoint)
            .finish_non_exhaustive()
    }
}

/// State that only the writer uses.
#[derive(Debug)]
struct Writer {
    poisoned: Option<String>,
    next_tree: u64,
    /// Trees that are not used any more. They are dropped when no reader can be in them.
    garbage: BTreeSet<u64>,
}

fn rows(tree: u64) -> String {
    format!("{ROWS}{tree}")
}

impl Image {
    /// Opens the image in `directory`, which must exist. Creates the image when the directory is
    /// empty. Completes a checkpoint whose journal is complete, and discards any other journal.
    ///
    /// # Errors
    /// See [`ImageError`]; [`ImageError::is_damage`] tells whether a rebuild would help.
    pub fn open(directory: &Path, store: u128, trial: &ImageProbe) -> Result<Self, ImageError> {
        ready::prepare(directory)?;
        let db = if db::exists(directory) {
            trial.run(directory)?;
            let db = Db::open(directory)?;
            check_owner(&db, store)?;
            db
        } else {
            let db = Db::open(directory)?;
            db.put(OWNER, store.to_le_bytes().to_vec())?;
            db.make_durable()?;
            db
        };
        let meta = checkpoint::recover(&db)?;
        mark::check(directory, meta.as_ref().map_or(0, |meta| meta.checkpoint))?;
        let trees = tree_numbers(&db);
        let current = meta.as_ref().map(|meta| meta.tree);
        let image = Self {
            lock: ImageLock::default(),
            writer: Mutex::new(Writer {
                poisoned: None,
                next_tree: trees.last().map_or(1, |last| last + 1),
                garbage: trees
                    .into_iter()
                    .filter(|tree| Some(*tree) != current)
                    .collect(),
            }),
            meta: Mutex::new(meta),
            db,
            #[cfg(test)]
            steps: tests::Steps::default(),
        };
        image.writer().sweep(&image.db)?;
        Ok(image)
    }

    /// The image's directory.
    pub(crate) fn path(&self) -> &Path {
        self.db.path()
    }

    /// The meta of the last checkpoint. `None` before the first one.
    pub fn meta(&self) -> Option<Meta> {
        self.meta.lock().clone()
    }

    /// Reads the whole state, and checks that no part of it is missing or wrong.
    ///
    /// # Errors
    /// [`ImageError::Damaged`] names the part.
    pub fn load(&self) -> Result<State, ImageError> {
        match self.meta() {
            None => Ok(State::default()),
            Some(meta) => load::state(&self.db, &meta),
        }
    }

    /// Makes the changes that `collect` returns durable. Calls `collect` only when no reader has
    /// the rows pinned any more.
    ///
    /// # Errors
    /// After any error the image is closed: every later call answers [`ImageError::Poisoned`].
    pub fn checkpoint(&self, collect: impl FnOnce() -> Changes) -> Result<Meta, ImageError> {
        let _writing = self.lock.write();
        self.written(|writer| {
            writer.sweep(&self.db)?;
            let old = self.meta();
            let changes = collect();
            if let Some(old) = old.as_ref().filter(|old| changes.are_none_since(old)) {
                return Ok(old.clone());
            }
            let (tree, number) = match &old {
                Some(old) => (old.tree, old.checkpoint + 1),
                None => (writer.take_tree(), 1),
            };
            let base = Meta {
                tree,
                checkpoint: number,
                ..old.unwrap_or_default()
            };
            let meta = checkpoint::write(self, base, &changes)?;
            self.set_meta(&meta)?;
            Ok(meta)
        })
    }

    /// Passes the stored parts of the rows that `meta` describes to `take`, in key order, until it
    /// returns false. Refuses rows that differ from the count and the sum in `meta`. The caller
    /// must hold a pin.
    pub(crate) fn each_part(
        &self,
        meta: &Meta,
        mut take: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), ImageError> {
        let mut wanted = true;
        let tally = load::each_part(&self.db, meta.tree, |key, value, _| {
            wanted = take(key, value);
            Ok(wanted)
        })?;
        if !wanted {
            return Ok(());
        }
        load::check(&self.db, meta, tally)
    }

    /// Lets tests look at the disk between two steps.
    fn reached(&self, step: CheckpointStep) {
        #[cfg(test)]
        self.steps.reached(step);
        #[cfg(not(test))]
        let _ = step;
    }

    /// When the last checkpoint became durable.
    pub(crate) fn written_at(&self) -> Option<std::time::SystemTime> {
        mark::time(self.db.path())
    }

    /// Makes a durable checkpoint the current one. Also records its number outside the database, so
    /// that its loss is noticed.
    fn set_meta(&self, meta: &Meta) -> Result<(), ImageError> {
        mark::remember(self.db.path(), meta.checkpoint)?;
        *self.meta.lock() = Some(meta.clone());
        Ok(())
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock()
    }

    /// Runs a write, and closes the image when it fails.
    fn written<T>(
        &self,
        write: impl FnOnce(&mut Writer) -> Result<T, ImageError>,
    ) -> Result<T, ImageError> {
        let mut writer = self.writer();
        if let Some(why) = &writer.poisoned {
            return Err(ImageError::Poisoned(why.clone()));
        }
        let result = write(&mut writer);
        if let Err(error) = &result {
            writer.poisoned = Some(error.to_string());
        }
        result
    }
}

impl Writer {
    fn take_tree(&mut self) -> u64 {
        let tree = self.next_tree;
        self.next_tree += 1;
        tree
    }

    /// Drops trees that are not used any more.
    fn sweep(&mut self, db: &Db) -> Result<(), ImageError> {
        while let Some(tree) = self.garbage.pop_first() {
            db.drop_tree(rows(tree).as_bytes())?;
        }
        Ok(())
    }
}

/// Checks that the image was written in this data directory.
///
/// The database silently forgets everything after the first damaged byte. If it has forgotten its
/// owner, it has forgotten everything.
fn check_owner(db: &Db, store: u128) -> Result<(), ImageError> {
    let found = db
        .get(OWNER)?
        .ok_or_else(|| db.damaged("its owner", "it is missing, and so are all later data"))?;
    let bytes = <[u8; 16]>::try_from(found.as_ref())
        .map_err(|_| db.damaged("its owner", format!("it has {} bytes", found.len())))?;
    let found = u128::from_le_bytes(bytes);
    if found == store {
        return Ok(());
    }
    Err(ImageError::Foreign {
        path: db.path().to_owned(),
        found,
        expected: store,
    })
}

fn tree_numbers(db: &Db) -> BTreeSet<u64> {
    let number = |name: sled::IVec| {
        std::str::from_utf8(&name)
            .ok()?
            .strip_prefix(ROWS)?
            .parse()
            .ok()
    };
    db.tree_names().into_iter().filter_map(number).collect()
}
