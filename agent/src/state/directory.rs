//! The agent's directory. Only one agent can use it at a time, and each write replaces a whole
//! file.

use std::fs::{self, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tenure_host::file_lock::FileLock;

use super::StateError;

/// The agent's directory. No other agent can use it while this exists.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    _lock: FileLock,
}

impl Directory {
    /// Opens the directory. Creates it if it is missing.
    ///
    /// # Errors
    /// [`StateError`] if the directory cannot be created, or if another agent uses it.
    pub(crate) fn open(path: &Path) -> Result<Self, StateError> {
        tenure_host::durable::create_private_directory(path)
            .map_err(|why| StateError::disk("create the directory", path, why))?;
        restrict(path)?;
        let lock = path.join("lock");
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&lock)
            .map_err(|why| StateError::disk("open", &lock, why))?;
        Self::locked(path, file)
    }

    /// Takes the lock without changing anything, as root must in another user's directory. None if
    /// no agent has run.
    pub(crate) fn lock_out(path: &Path) -> Result<Option<Self>, StateError> {
        match tenure_host::pinned::open(&path.join("lock")) {
            Ok(file) => Self::locked(path, file).map(Some),
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(StateError::disk("lock", path, why)),
        }
    }

    fn locked(path: &Path, file: fs::File) -> Result<Self, StateError> {
        match FileLock::acquire(file) {
            Ok(locked) => Ok(Self {
                path: path.to_owned(),
                _lock: locked,
            }),
            Err(TryLockError::WouldBlock) => Err(StateError::InUse {
                path: path.to_owned(),
            }),
            Err(TryLockError::Error(why)) => Err(StateError::disk("lock", path, why)),
        }
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The bytes of a file; None when there is none.
    pub(super) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StateError> {
        let path = self.file(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(StateError::disk("read", &path, why)),
        }
    }

    /// Replaces a file. After a crash at any time, either the old or the new file is there. The new
    /// file is durable when this returns.
    pub(super) fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), StateError> {
        let path = self.file(name);
        tenure_host::durable::write(&path, bytes)
            .map_err(|why| StateError::disk("write", &path, why))
    }
}

/// Removes the rights of all users but the owner from the directory and everything in it. The
/// directory holds passwords, and data that were saved from a store.
///
/// # Errors
/// [`StateError::Exposed`] if another user owns a file.
fn restrict(path: &Path) -> Result<(), StateError> {
    let failed = |why| StateError::disk("restrict the permissions of", path, why);
    let found = match fs::symlink_metadata(path) {
        // The proxy process renames its files meanwhile.
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(failed)?,
    };
    if found.is_symlink() {
        return Ok(());
    }
    let mode = found.permissions().mode();
    if mode & 0o077 != 0 {
        let restricted = fs::set_permissions(path, Permissions::from_mode(mode & 0o7700));
        match restricted {
            Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {
                let path = path.to_owned();
                return Err(StateError::Exposed { path });
            }
            other => other.map_err(failed)?,
        }
    }
    if found.is_dir() {
        for entry in fs::read_dir(path).map_err(failed)? {
            restrict(&entry.map_err(failed)?.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_but_the_owner_reads_the_directory() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("state");
        let mode = |name: &str| {
            let found = fs::metadata(path.join(name)).unwrap();
            found.permissions().mode() & 0o777
        };
        let directory = Directory::open(&path).unwrap();
        directory.replace("kept", b"x").unwrap();
        assert_eq!(
            [mode(""), mode("lock"), mode("kept")],
            [0o700, 0o600, 0o600]
        );
        drop(directory);
        fs::create_dir(path.join("services")).unwrap();
        fs::write(path.join("services/tail"), b"x").unwrap();
        for (name, open) in [("", 0o755), ("services", 0o755), ("services/tail", 0o644)] {
            fs::set_permissions(path.join(name), Permissions::from_mode(open)).unwrap();
        }
        let _directory = Directory::open(&path).unwrap();
        let modes = [mode(""), mode("services"), mode("services/tail")];
        assert_eq!(modes, [0o700, 0o700, 0o600]);
    }

    #[test]
    fn one_agent_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b");
        let wrote_in = Directory::open(&path).unwrap();
        assert_eq!(
            Directory::open(&path).unwrap_err(),
            StateError::InUse { path: path.clone() }
        );
        drop(wrote_in);
        let again = Directory::open(&path).unwrap();
        again.replace("x", b"one").unwrap();
        again.replace("x", b"two").unwrap();
        assert_eq!(again.read("x").unwrap().unwrap(), b"two");
        assert_eq!(again.read("y").unwrap(), None);
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "x").unwrap();
        let error = Directory::open(&file.join("state"))
            .unwrap_err()
            .to_string();
        assert!(error.starts_with("cannot create the directory "), "{error}");
    }
}
