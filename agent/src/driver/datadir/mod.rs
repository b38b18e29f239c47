//! Replaces a database's data directory with a backup of its primary.
//!
//! The backup first arrives in a directory beside the data ([`receive_backup`]). Once the server is
//! stopped, two renames set the old data aside and put the backup in their place ([`swap_in`]).
//!
//! This may run as root in directories of the database's user, so every path there is [`Pinned`].

mod stream;

pub use stream::{RateLimit, StreamEnd, pour};

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::pinned::Pinned;
use tokio::process::ChildStdin;

use super::disk::on_disk;
use super::process::{Owner, RunningProgram, failed};

/// The ending of the directory in which a backup arrives.
pub const NEW: &str = "tenure-copy";

/// Where a server has its files, and which programs make a data directory of a backup.
pub trait DataLayout: Serialize + DeserializeOwned + PartialEq + Send + Sync + 'static {
    /// The data directory.
    fn datadir(&self) -> &Path;

    /// The program that unpacks a backup from its input into the empty directory `copy`.
    fn unpack_program(copy: &Path) -> Vec<String>;

    /// The program that then makes `copy` fit for a start of the server, or checks that it is.
    fn prepare_program(copy: &Path) -> Vec<String>;

    /// Deals with the files outside the data directory that belong to the old data, just after the
    /// swap. This may run as root, so it must touch only files that `owner` owns.
    ///
    /// # Errors
    /// The system's error.
    fn finish_swap(
        &self,
        owner: Owner,
        aside: Aside,
        access: &WriteAccess,
    ) -> Result<(), StoreError>;
}

/// A place beside the data directory for the data that a copy replaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aside {
    /// The place of the instance's own data.
    #[default]
    Old,
    /// The place of a copy that did not work. Promise 11: the data that it has replaced may be the
    /// only record of some transactions, so the next try must leave them alone.
    Rejected,
    /// The place of data with tables that the primary lacked. Only an operator removes those.
    Kept,
}

impl Aside {
    /// How the names of the directories end.
    #[must_use]
    pub fn ending(self) -> &'static str {
        match self {
            Self::Old => "tenure-old",
            Self::Rejected => "tenure-rejected",
            Self::Kept => "tenure-kept",
        }
    }

    /// The places that a copy empties before it begins. Otherwise the disk would need room for the
    /// data once more.
    #[must_use]
    pub fn emptied(self) -> &'static [Self] {
        match self {
            Self::Old | Self::Kept => &[Self::Old, Self::Rejected],
            Self::Rejected => &[Self::Rejected],
        }
    }
}

/// A directory beside the data, on the same file system.
#[must_use]
pub fn beside(datadir: &Path, ending: &str) -> PathBuf {
    let name = datadir.file_name().unwrap_or_default().to_string_lossy();
    datadir.with_file_name(format!("{name}.{ending}"))
}

/// Unpacks the stream that `feed` writes into a directory beside the data, and prepares it for a
/// start. The programs run as the owner of the data, because the stream comes from another machine.
///
/// # Errors
/// Why no backup is ready. The data are untouched, and a retry is safe.
pub async fn receive_backup<L: DataLayout, F: Future<Output = Result<StreamEnd, StoreError>>>(
    layout: &L,
    owner: Owner,
    aside: Aside,
    feed: impl FnOnce(ChildStdin) -> F,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let datadir = layout.datadir();
    let copy = beside(datadir, NEW);
    let empty_copy = || {
        let (copy, access) = (copy.clone(), access.clone());
        on_disk(move || make_empty(&copy, owner, &access))
    };
    empty_copy().await?;
    for aside in aside.emptied() {
        let (old, access) = (beside(datadir, aside.ending()), access.clone());
        on_disk(move || remove(&old, &access)).await?;
    }
    let (unpack, prepare) = (L::unpack_program(&copy), L::prepare_program(&copy));
    let receiving = async {
        let mut sink = RunningProgram::spawn(&unpack, Stdio::piped(), &[], Some(owner))?;
        let end = feed(sink.input()?).await?;
        // If the stream was refused, only that program knows the cause, such as a full disk.
        sink.finish().await?;
        if end == StreamEnd::Refused {
            return Err(failed(&unpack, "it ended before the backup did"));
        }
        RunningProgram::spawn(&prepare, Stdio::null(), &[], Some(owner))?
            .finish()
            .await
    };
    let received = receiving.await;
    // Half a backup may have filled the disk on which the instance still runs.
    if received.is_err()
        && let Err(error) = empty_copy().await
    {
        tracing::warn!("{error}");
    }
    received
}

/// Puts the prepared backup in the place of a stopped server's data.
///
/// # Errors
/// The system's error. Read the directories before a retry, because the swap may have happened.
pub fn swap_in(
    layout: &impl DataLayout,
    owner: Owner,
    aside: Aside,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let datadir = layout.datadir();
    replace(datadir, &beside(datadir, NEW), aside, access)?;
    layout.finish_swap(owner, aside, access)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(Pinned::entry(from)?.path(), Pinned::entry(to)?.path())
}

/// Removes a directory with all that is in it, if it exists.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn remove(directory: &Path, _: &WriteAccess) -> Result<(), StoreError> {
    match Pinned::entry(directory).and_then(|pinned| fs::remove_dir_all(pinned.path())) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::file("cannot remove", directory, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Leaves an empty directory for a backup. An existing one stays, because it shows a restarted
/// agent that no swap has happened.
fn make_empty(directory: &Path, owner: Owner, _: &WriteAccess) -> Result<(), StoreError> {
    let empty = || -> io::Result<()> {
        let own = Pinned::entry(directory)?;
        // What a link points to is not the agent's to delete.
        if own.path().is_symlink() {
            fs::remove_file(own.path())?;
        }
        fs::create_dir_all(own.path())?;
        let inside = Pinned::entry(&directory.join(NEW))?;
        chown(inside.directory(), Some(owner.user), Some(owner.group))?;
        fs::set_permissions(
            inside.directory(),
            fs::Permissions::from_mode(owner.mode & 0o777),
        )?;
        for entry in fs::read_dir(inside.directory())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    };
    empty().map_err(|error| StoreError::file("cannot make an empty directory at", directory, error))
}

/// Puts the old data back if an agent has ended between the two renames of [`swap_in`].
///
/// # Errors
/// The system's error. A retry is safe.
pub fn undo_half_a_swap(datadir: &Path, aside: Aside, _: &WriteAccess) -> Result<(), StoreError> {
    rename(&beside(datadir, aside.ending()), datadir)
        .map_err(|error| StoreError::file("cannot put the old data back at", datadir, error))?;
    tracing::warn!(datadir = %datadir.display(), "a copy from the primary was interrupted, so the agent put the old data directory back. No action is needed, because the agent copies again if the instance still needs it");
    Ok(())
}

/// Replaces the data with the copy. Promise 11: the old data stay beside it until the next rebuild
/// begins.
fn replace(datadir: &Path, copy: &Path, aside: Aside, _: &WriteAccess) -> Result<(), StoreError> {
    let old = beside(datadir, aside.ending());
    let moved = rename(datadir, &old).and_then(|()| rename(copy, datadir));
    moved.map_err(|error| {
        // The copy could not take its place, so put the old data back.
        let _ = rename(&old, datadir);
        StoreError::file(
            "cannot replace the data directory (which must not be a mount point)",
            datadir,
            error,
        )
    })?;
    // Without this sync, a power cut could undo the renames.
    let parent = datadir.parent().unwrap_or(datadir);
    let synced =
        Pinned::entry(datadir).and_then(|pinned| fs::File::open(pinned.directory())?.sync_all());
    synced.map_err(|error| StoreError::file("cannot sync", parent, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_replaces_the_data() {
        let directory = tempfile::tempdir().unwrap();
        let datadir = directory.path().join("data");
        let copy = beside(&datadir, "tenure-copy");
        for (path, text) in [(&datadir, "old"), (&copy, "new")] {
            fs::create_dir(path).unwrap();
            fs::write(path.join("f"), text).unwrap();
        }
        replace(&datadir, &copy, Aside::Old, &WriteAccess::for_operator()).unwrap();
        assert_eq!(fs::read_to_string(datadir.join("f")).unwrap(), "new");
        assert_eq!(
            fs::read_to_string(beside(&datadir, "tenure-old").join("f")).unwrap(),
            "old"
        );
        fs::rename(&datadir, &copy).unwrap();
        undo_half_a_swap(&datadir, Aside::Old, &WriteAccess::for_operator()).unwrap();
        assert_eq!(fs::read_to_string(datadir.join("f")).unwrap(), "old");
    }
}
