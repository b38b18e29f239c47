//! The embedded database, sled, with workarounds for three problems.
//!
//! - **Sync.** Sled's `flush()` hands the bytes to the kernel and starts to write them. It asks for
//!   no barrier, and does not make the file's size and extents durable. So this module keeps its
//!   own descriptor on the same file, and calls `fdatasync` after each `flush()`.
//! - **Large nodes.** Sled stores nodes above a quarter of a segment in separate files, which are
//!   never synced. Segments of 8 MiB and parts of 32 KiB keep every node below that.
//! - **Hanging flush.** Sled permits segments of 16 MiB, and its buffers are as long as a segment.
//!   But it counts the bytes of a buffer in 24 bits. A message that ends with the segment's last
//!   byte overflows this count into the count of the buffer's writers. Then the buffer is never
//!   written, and the next flush or read hangs forever.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::ImageError;
use crate::directory::sync_directory;
use crate::error::DiskError;

const SEGMENT_BYTES: usize = 8 << 20;
const _: () = assert!(
    SEGMENT_BYTES < 1 << 24,
    "a buffer that is full to its last byte must be counted in 24 bits"
);
const CACHE_BYTES: u64 = 64 << 20;
pub(super) const FILE: &str = "db";
const CONF: &str = "conf";

/// An open database.
pub struct Db {
    sled: sled::Db,
    file: File,
    path: PathBuf,
}

/// Whether the directory has a database.
pub fn exists(directory: &Path) -> bool {
    directory.join(FILE).exists() || directory.join(CONF).exists()
}

impl Db {
    /// Opens the database in `directory`. Creates a durable one when there is none.
    pub fn open(directory: &Path) -> Result<Self, ImageError> {
        let fresh = !exists(directory);
        let sled = sled::Config::new()
            .path(directory)
            .segment_size(SEGMENT_BYTES)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .open()
            .map_err(|e| failed("open", directory, &e))?;
        let path = directory.join(FILE);
        let file = File::options()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(|e| DiskError::new("open", &path, e))?;
        let db = Self {
            sled,
            file,
            path: directory.to_owned(),
        };
        if fresh {
            db.make_durable()?;
            sync_creation(directory)?;
        }
        Ok(db)
    }

    /// The database's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Makes everything durable that was written before.
    pub fn make_durable(&self) -> Result<(), ImageError> {
        self.sled
            .flush()
            .map_err(|e| failed("flush", &self.path, &e))?;
        self.file
            .sync_data()
            .map_err(|e| DiskError::new("sync", &self.path.join(FILE), e).into())
    }

    /// A tree. Creates it when it does not exist.
    pub fn tree(&self, name: &str) -> Result<sled::Tree, ImageError> {
        self.sled
            .open_tree(name)
            .map_err(|e| failed("open a tree of", &self.path, &e))
    }

    /// Removes a tree with its content.
    pub fn drop_tree(&self, name: &[u8]) -> Result<(), ImageError> {
        self.sled
            .drop_tree(name)
            .map(drop)
            .map_err(|e| failed("drop a tree of", &self.path, &e))
    }

    /// Names of all trees.
    pub fn tree_names(&self) -> Vec<sled::IVec> {
        self.sled.tree_names()
    }

    /// Reads one value of the default tree.
    pub fn get(&self, key: &str) -> Result<Option<sled::IVec>, ImageError> {
        self.sled
            .get(key)
            .map_err(|e| failed("read", &self.path, &e))
    }

    /// Sets one value of the default tree.
    pub fn put(&self, key: &str, value: Vec<u8>) -> Result<(), ImageError> {
        self.sled
            .insert(key, value)
            .map(drop)
            .map_err(|e| failed("write", &self.path, &e))
    }

    /// An error of the database, with the image's path.
    pub fn failed(&self, what: &'static str, error: &sled::Error) -> ImageError {
        failed(what, &self.path, error)
    }

    /// An error for a part of the image that is not what was written.
    pub fn damaged(&self, subject: impl Into<String>, what: impl Into<String>) -> ImageError {
        ImageError::Damaged {
            path: self.path.clone(),
            subject: subject.into(),
            what: what.into(),
        }
    }
}

fn failed(what: &'static str, path: &Path, error: &sled::Error) -> ImageError {
    ImageError::Database {
        what,
        path: path.to_owned(),
        why: error.to_string(),
    }
}

fn sync_creation(directory: &Path) -> Result<(), ImageError> {
    for name in [CONF, FILE] {
        let path = directory.join(name);
        if path.exists() {
            File::open(&path)
                .and_then(|file| file.sync_all())
                .map_err(|e| DiskError::new("sync", &path, e))?;
        }
    }
    sync_directory(directory)?;
    if let Some(parent) = directory.parent() {
        sync_directory(parent)?;
    }
    Ok(())
}

/// Renames a damaged image, so that it can be examined, and creates an empty directory in its
/// place. Returns the new path, or `None` when there was no image.
pub fn set_aside(directory: &Path) -> Result<Option<PathBuf>, DiskError> {
    let aside = if directory.exists() {
        let aside = (1u32..)
            .map(|n| directory.with_extension(format!("damaged-{n}")))
            .find(|path| !path.exists())
            .expect("not all numbers are taken");
        fs::rename(directory, &aside).map_err(|e| DiskError::new("rename", directory, e))?;
        Some(aside)
    } else {
        None
    };
    fs::create_dir(directory).map_err(|e| DiskError::new("create directory", directory, e))?;
    if let Some(parent) = directory.parent() {
        sync_directory(parent)?;
    }
    Ok(aside)
}
