//! Rows that are being received, apart from the rows in use.

use std::sync::Arc;

use tenure_core::state::State;

use super::checkpoint::{self, CheckpointStep};
use super::part::{self, Tally};
use super::{Image, ImageError, load, rows};
use crate::format::Meta;

/// A separate tree for received rows. Dropping the stage discards them.
#[derive(Debug)]
pub(crate) struct Stage {
    image: Arc<Image>,
    tree: u64,
    /// The tree itself, once it has a part.
    parts: Option<sled::Tree>,
    tally: Tally,
    last: Vec<u8>,
    adopted: bool,
}

impl Image {
    /// A new, empty stage.
    pub(crate) fn stage(self: &Arc<Self>) -> Stage {
        Stage {
            image: self.clone(),
            tree: self.writer().take_tree(),
            parts: None,
            tally: Tally::default(),
            last: Vec::new(),
            adopted: false,
        }
    }

    /// Replaces all rows by the staged ones. Reads and checks them, makes them durable, and passes
    /// the state to `install`. No other writer runs during `install`, so the next writer sees image
    /// and state change together.
    ///
    /// # Errors
    /// After any error the image is closed, and `install` did not run. The disk then has the old
    /// rows or the new ones.
    pub(crate) fn adopt(
        &self,
        mut stage: Stage,
        meta: &Meta,
        install: impl FnOnce(State),
    ) -> Result<(), ImageError> {
        self.written(|writer| {
            let old = self.meta();
            let new = Meta {
                tree: stage.tree,
                checkpoint: old.as_ref().map_or(0, |old| old.checkpoint) + 1,
                ..meta.clone()
            };
            let state = load::state(&self.db, &new)?;
            self.db.make_durable()?;
            self.reached(CheckpointStep::Staged);
            checkpoint::conclude(&self.db, &new)?;
            self.reached(CheckpointStep::Meta);
            stage.adopted = true;
            self.set_meta(&new)?;
            install(state);
            // A reader may still use the old rows. The next checkpoint drops them when there is
            // none.
            writer.garbage.extend(old.map(|old| old.tree));
            Ok(())
        })
    }
}

impl Stage {
    /// Adds a part. Parts must come in key order.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImageError> {
        let refused = |what: String| self.image.db.damaged(part::describe(key), what);
        let opened = part::open(key, value).map_err(refused)?;
        if key <= self.last.as_slice() {
            return Err(refused("it does not come after the part before it".into()));
        }
        self.tally.add(opened.crc);
        self.last = key.to_vec();
        let (image, tree) = (&self.image, self.tree);
        let parts = &mut self.parts;
        image.written(|_| {
            let parts = match parts {
                Some(parts) => parts,
                None => parts.insert(image.db.tree(&rows(tree))?),
            };
            let put = parts.insert(key, value);
            put.map(drop).map_err(|e| image.db.failed("write", &e))
        })
    }

    /// Refuses rows that differ from the count and the sum in `meta`.
    pub(crate) fn check(&self, meta: &Meta) -> Result<(), ImageError> {
        load::check(&self.image.db, meta, self.tally)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if !self.adopted {
            self.image.writer().garbage.insert(self.tree);
        }
    }
}
