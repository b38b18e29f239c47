//! Moves the content that a restore has committed into place, by steps that can be repeated.

use std::fs;
use std::path::{Path, PathBuf};

use super::{OUTDATED, REPLACED, create_directories, parent, sync_directory};
use crate::error::{DiskError, OpenError};

/// The subdirectory with the new content.
pub(crate) const COMMITTED: &str = "restored";
/// Begins the names of the subdirectories with earlier content.
pub(super) const KEPT: &str = "before-restore-";
/// Collects the old content, inside [`COMMITTED`].
const EARLIER: &str = "earlier";

/// The directory in which the next restore of the data directory at `path` keeps its earlier
/// content.
#[must_use]
pub fn restore_keeps_in(path: &Path) -> PathBuf {
    let mut all = (1_u64..).map(|number| path.join(format!("{KEPT}{number}")));
    all.find(|path| !path.exists())
        .expect("a directory has fewer entries than there are numbers")
}

/// Moves the log, the state and the keys of a stopped server to [`restore_keeps_in`], so that a new
/// server can use the directory. Returns that path.
///
/// # Errors
/// The directory is in use, or the disk fails. A retry is safe.
pub fn set_aside(path: &Path) -> Result<PathBuf, OpenError> {
    let _lock = super::lock_directory(path)?;
    finish_locked(path)?;
    let kept = restore_keeps_in(path);
    for name in REPLACED.into_iter().chain(OUTDATED) {
        move_if_present(&path.join(name), &kept.join(name))?;
    }
    Ok(kept)
}

/// As [`finish_restore`](crate::finish_restore), for a caller that holds the directory's lock.
pub(crate) fn finish_locked(path: &Path) -> Result<(), OpenError> {
    let new = path.join(COMMITTED);
    if !new.exists() {
        return Ok(());
    }
    let earlier = new.join(EARLIER);
    for name in OUTDATED {
        move_if_present(&path.join(name), &earlier.join(name))?;
    }
    for name in REPLACED.into_iter().filter(|name| new.join(name).exists()) {
        move_if_present(&path.join(name), &earlier.join(name))?;
        move_if_present(&new.join(name), &path.join(name))?;
    }
    move_if_present(&earlier, &restore_keeps_in(path))?;
    fs::remove_dir(&new).map_err(|why| DiskError::new("remove directory", &new, why))?;
    Ok(sync_directory(path)?)
}

pub(crate) fn move_if_present(from: &Path, to: &Path) -> Result<(), OpenError> {
    if !from.exists() {
        return Ok(());
    }
    create_directories(parent(to))?;
    fs::rename(from, to).map_err(|why| DiskError::new("rename", from, why))?;
    sync_directory(parent(to))?;
    Ok(sync_directory(parent(from))?)
}
