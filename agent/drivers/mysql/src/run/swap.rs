//! Files for a copy of the data: the options of the copy tool, the exchange of directories, and
//! what is kept.
//!
//! This may run as root in directories of the database's user, so every path there is [`Pinned`].

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use tenure_agent::driver::disk::create_private_directory;
use tenure_agent::driver::net::host_and_port;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::Endpoint;
use tenure_host::pinned::Pinned;

use crate::connection::tls;
use crate::facts::Aside;
use crate::helper;
use crate::layout::Layout;
use crate::read::copy_record::{COPY_SAYS, NEW, beside};
use crate::read::room::COPIED_BYTES_MAX;
use crate::settings::{Helper, Settings};

const KEPT_DIRECTORIES: usize = 3;

/// A file of options with a password. Dropping this removes the file.
pub(crate) struct Options {
    pub(crate) path: PathBuf,
}

impl Drop for Options {
    fn drop(&mut self) {
        // The file may be gone already.
        let _ = fs::remove_file(&self.path);
    }
}

impl Options {
    pub(crate) fn write(
        settings: &Settings,
        primary: &Endpoint,
        access: &WriteAccess,
    ) -> Result<Self, StoreError> {
        let (host, port) = host_and_port(primary);
        let secret = settings.login.secret().unwrap_or_default();
        let secret = secret.replace('\\', "\\\\").replace('"', "\\\"");
        let mut text = format!(
            "[mariadb-backup]\nhost={host}\nport={port}\nprotocol=tcp\nuser={}\npassword=\"{secret}\"\n",
            settings.login.username
        );
        text.extend(settings.tls.as_ref().map(tls::backup_options));
        let path = settings.save_dir.join("backup.cnf");
        let write = || -> io::Result<()> {
            create_private_directory(&settings.save_dir, access)?;
            let mut options = fs::File::options();
            let mut file = options
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&path)?;
            file.write_all(text.as_bytes())
        };
        write().map_err(|error| StoreError::file("cannot write", &path, error))?;
        Ok(Self { path })
    }
}

/// To whom a directory belongs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Owner {
    pub(crate) user: u32,
    pub(crate) group: u32,
    mode: u32,
}

impl Owner {
    pub(crate) fn of(directory: &Path) -> Result<Self, StoreError> {
        let found = Pinned::resolve(directory).and_then(|pinned| pinned.path().symlink_metadata());
        let found = found
            .map_err(|error| StoreError::file("cannot read the owner of", directory, error))?;
        Ok(Self {
            user: found.uid(),
            group: found.gid(),
            mode: found.mode(),
        })
    }
}

impl Layout {
    /// Puts the prepared backup in the place of a stopped server's data.
    pub(crate) fn swap_in(
        &self,
        owner: Owner,
        aside: Aside,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        replace(&self.datadir, &beside(&self.datadir, NEW), aside, access)?;
        if !self.logs.starts_with(&self.datadir) {
            set_logs_aside(&self.logs, owner, aside, access)?;
        }
        remove_log_index(&self.log_index, owner, access)
    }
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(Pinned::entry(from)?.path(), Pinned::entry(to)?.path())
}

/// The server names its own files. It must not get root to touch those of another user.
fn belongs_to(path: &Path, owner: Owner) -> bool {
    path.symlink_metadata()
        .is_ok_and(|metadata| metadata.uid() == owner.user)
}

pub(crate) fn remove(directory: &Path, _: &WriteAccess) -> Result<(), StoreError> {
    match Pinned::entry(directory).and_then(|pinned| fs::remove_dir_all(pinned.path())) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::file("cannot remove", directory, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Leaves an empty directory for a backup. An existing one stays, because it shows a restarted
/// agent that no swap has happened.
pub(crate) fn make_empty(
    directory: &Path,
    owner: Owner,
    _: &WriteAccess,
) -> Result<(), StoreError> {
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

/// Puts the old data back if an agent has ended between the two renames of [`replace`].
pub(crate) fn undo_half_a_swap(
    datadir: &Path,
    aside: Aside,
    _: &WriteAccess,
) -> Result<(), StoreError> {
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

/// Moves binary logs that lie outside the data directory into a directory such as
/// `BASE-tenure-old`. The copy would otherwise start with the GTIDs of the old data. `base` is
/// `log_bin_basename`.
fn set_logs_aside(
    base: &Path,
    owner: Owner,
    aside: Aside,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let name = base.file_name().unwrap_or_default().to_string_lossy();
    let old = base.with_file_name(format!("{name}-{}", aside.ending()));
    let prefix = format!("{name}.");
    remove(&old, access)?;
    let set_aside = || -> io::Result<()> {
        let pinned = Pinned::entry(&old)?;
        fs::create_dir(pinned.path())?;
        for entry in fs::read_dir(pinned.directory())? {
            let file = entry?.file_name();
            let log = pinned.directory().join(&file);
            let ending = file.to_str().and_then(|name| name.strip_prefix(&prefix));
            if ending.is_some_and(|ending| ending == "state" || ending.parse::<u32>().is_ok())
                && belongs_to(&log, owner)
            {
                fs::rename(log, Pinned::entry(&old.join(&file))?.path())?;
            }
        }
        Ok(())
    };
    set_aside().map_err(|error| StoreError::file("cannot move the old binary logs to", &old, error))
}

/// Deletes the list of the old binary logs. The server does not start while it names a file that is
/// gone.
fn remove_log_index(index: &Path, owner: Owner, _: &WriteAccess) -> Result<(), StoreError> {
    let remove = |pinned: Pinned| {
        if belongs_to(&pinned.path(), owner) {
            fs::remove_file(pinned.path())
        } else {
            Ok(())
        }
    };
    match Pinned::entry(index).and_then(remove) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::file("cannot remove", index, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Promise 11: keeps log files that the server is about to delete, in a new directory
/// `PREFIX-SECONDS`. Deletes all but the latest [`KEPT_DIRECTORIES`] of these directories.
///
/// A hard link costs nothing. Where none is possible, this copies the newest files up to
/// [`COPIED_BYTES_MAX`].
pub(crate) fn keep_logs(
    logs: &[PathBuf],
    helper: Option<&Helper>,
    save_dir: &Path,
    prefix: &str,
    access: &WriteAccess,
) -> io::Result<PathBuf> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let directory = save_dir.join(format!("{prefix}-{}", now.as_secs()));
    create_private_directory(&directory, access)?;
    let mut copied = 0;
    for log in logs.iter().rev() {
        let to = directory.join(log.file_name().unwrap_or_default());
        // A copy onto a link of the same file would empty it.
        let _missing = fs::remove_file(&to);
        let linked = Pinned::resolve(log).and_then(|pinned| fs::hard_link(pinned.path(), &to));
        if linked.is_err() && copied < COPIED_BYTES_MAX {
            copied += io::copy(&mut helper::open(helper, log)?, &mut fs::File::create(&to)?)?;
        }
    }
    let all = fs::read_dir(save_dir)?
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut all: Vec<PathBuf> = all.map(|entry| entry.path()).collect();
    all.sort();
    all.iter()
        .rev()
        .skip(KEPT_DIRECTORIES)
        .try_for_each(fs::remove_dir_all)?;
    Ok(directory)
}

/// Deletes the copy tool's record of the position. If the log is deleted later, it would give an
/// outdated position.
pub(crate) fn forget_copy(datadir: &Path, _: &WriteAccess) {
    for name in COPY_SAYS {
        let _missing =
            Pinned::entry(&datadir.join(name)).and_then(|pinned| fs::remove_file(pinned.path()));
    }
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
