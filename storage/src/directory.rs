//! A server's data directory. It belongs to one server, and only one process can have it open.
//!
//! ```text
//! identity   whose directory this is; written last, so a directory with it is complete
//! past       each start of the server, and the log positions seen of other servers
//! log/       the write-ahead log
//! image/     state, snapshots and history
//! access/    the server's keys
//! has-key    shows that the server needs those keys
//! out        why the server is no longer part of its cluster
//! ```

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{DiskError, OpenError};
use crate::files::wait_for_free_file;
use crate::wal::disk::RealDisk;
use crate::wal::segment;

mod access;
mod file;
mod history;
mod identity;
pub(crate) mod replacement;

pub(crate) use file::FileKind;
pub use history::{DirectoryHistory, Reached, Seen, accept_directory};
use identity::FILE as IDENTITY;

const LOG: &str = "log";
const IMAGE: &str = "image";
pub(crate) const KEYS: &str = "access";
/// The name of the file that shows that the server has run with a key of its own.
pub const KEY_MARK: &str = "has-key";
/// The name of the file that says why the server is no longer part of its cluster.
pub const OUT_MARK: &str = "out";
/// What a restore replaces, if it brings a new one.
pub(crate) const REPLACED: [&str; 4] = [KEYS, LOG, IMAGE, IDENTITY.name];
/// What describes only the server from before a restore.
pub(crate) const OUTDATED: [&str; 3] = [history::FILE.name, KEY_MARK, OUT_MARK];

/// The server that a directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryOwner {
    /// The cluster's name.
    pub cluster: String,
    /// The server's id.
    pub server: u64,
}

/// An open data directory. It stays locked until the last clone is dropped.
#[derive(Debug, Clone)]
pub struct DataDirectory {
    path: PathBuf,
    identity: DirectoryOwner,
    directory_id: u128,
    _lock: Arc<DirectoryLock>,
}

impl DataDirectory {
    /// Opens the directory of `identity`. Creates it when it is missing or empty, and finishes an
    /// interrupted restore.
    ///
    /// # Errors
    ///
    /// Refuses any other directory before it writes a byte. The directory must be empty, or belong
    /// to exactly this cluster and server. See [`OpenError`] for when a retry helps.
    pub fn open(
        path: impl AsRef<Path>,
        identity: DirectoryOwner,
    ) -> Result<DataDirectory, OpenError> {
        let path = path.as_ref();
        create_directories(path)?;
        let lock = lock_directory(path)?;
        replacement::finish_locked(path)?;
        let stored = match IDENTITY.read(path)? {
            Some(stored) => {
                identity::check(&path.join(IDENTITY.name), &stored, &identity)?;
                check_present(&path.join(LOG))?;
                stored
            }
            None => create(path, &identity)?,
        };
        access::restrict(path)?;
        Ok(DataDirectory {
            path: path.to_owned(),
            identity,
            directory_id: stored.directory_id,
            _lock: Arc::new(lock),
        })
    }

    /// Opens the directory of whichever server it belongs to. Creates nothing.
    pub(crate) fn open_any(path: &Path) -> Result<DataDirectory, OpenError> {
        let missing = || OpenError::Missing {
            path: path.join(IDENTITY.name),
        };
        let identity::Stored {
            cluster, server, ..
        } = IDENTITY.read(path)?.ok_or_else(missing)?;
        Self::open(path, DirectoryOwner { cluster, server })
    }

    /// The directory's path, as given.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The server that the directory belongs to.
    pub fn identity(&self) -> &DirectoryOwner {
        &self.identity
    }

    /// A random id from the creation of the directory. Files with another id were not written here.
    pub fn directory_id(&self) -> u128 {
        self.directory_id
    }

    /// The directory of the write-ahead log.
    pub fn log_dir(&self) -> PathBuf {
        self.path.join(LOG)
    }

    /// The directory of the state's image, the snapshots and the history.
    pub fn image_dir(&self) -> PathBuf {
        self.path.join(IMAGE)
    }
}

/// Makes a directory's listing durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), DiskError> {
    wait_for_free_file(|| File::open(path))
        .and_then(|dir| dir.sync_all())
        .map_err(|e| DiskError::new("sync directory", path, e))
}

pub(crate) fn create_directories(path: &Path) -> Result<(), OpenError> {
    let missing: Vec<&Path> = path
        .ancestors()
        .take_while(|p| !p.as_os_str().is_empty() && !p.exists())
        .collect();
    for directory in missing.into_iter().rev() {
        let mut new = fs::DirBuilder::new();
        if directory == path {
            new.mode(access::DIRECTORY);
        }
        new.create(directory)
            .map_err(|e| DiskError::new("create directory", directory, e))?;
        sync_directory(parent(directory))?;
    }
    Ok(())
}

pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(p) if !p.as_os_str().is_empty() => p,
        Some(_) | None => Path::new("."),
    }
}

/// An exclusive lock on a directory, which ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread has just forked has a copy of the
        // descriptor until its `exec`. If this call fails, the lock ends with the last descriptor.
        let _ = self.0.unlock();
    }
}

/// Locks the directory itself, because that writes nothing.
#[expect(clippy::disallowed_methods, reason = "`DirectoryLock` unlocks")]
pub(crate) fn lock_directory(path: &Path) -> Result<DirectoryLock, OpenError> {
    let dir = File::open(path).map_err(|e| DiskError::new("open directory", path, e))?;
    match dir.try_lock() {
        Ok(()) => Ok(DirectoryLock(dir)),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse {
            path: path.to_owned(),
        }),
        Err(TryLockError::Error(e)) => Err(DiskError::new("lock directory", path, e).into()),
    }
}

fn check_present(path: &Path) -> Result<(), OpenError> {
    if path.is_dir() {
        return Ok(());
    }
    Err(OpenError::Missing {
        path: path.to_owned(),
    })
}

/// Creates the content of a directory. The identity gets its name last. So a directory without one
/// was never used, and holds only what an interrupted creation leaves.
fn create(path: &Path, identity: &DirectoryOwner) -> Result<identity::Stored, OpenError> {
    check_unused(path)?;
    let body = identity::Stored {
        cluster: identity.cluster.clone(),
        server: identity.server,
        directory_id: random_id(path)?,
    };
    for directory in [path.join(LOG), path.join(IMAGE)] {
        if !directory.is_dir() {
            fs::create_dir(&directory)
                .map_err(|e| DiskError::new("create directory", &directory, e))?;
        }
    }
    segment::create(&RealDisk, &path.join(LOG), body.directory_id)?;
    Ok(IDENTITY.write(path, |_| Ok(body))?)
}

fn random_id(path: &Path) -> Result<u128, OpenError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| {
        DiskError::new(
            "generate a random id for",
            path,
            io::Error::other(e.to_string()),
        )
    })?;
    Ok(u128::from_le_bytes(bytes))
}

fn check_unused(path: &Path) -> Result<(), OpenError> {
    for name in names_in(path)? {
        let unused = match name.as_str() {
            name if name == IDENTITY.new => true,
            // `tenure init` and `tenure join` put the server's keys there before its first start.
            KEYS | KEY_MARK => true,
            // The directory may be the root of a disk of its own.
            "lost+found" => true,
            // `tenure join --again` has set an earlier server aside.
            name if name.starts_with(replacement::KEPT) => true,
            LOG => is_unused_log(&path.join(&name))?,
            IMAGE => names_in(&path.join(&name))?.is_empty(),
            _ => false,
        };
        if !unused {
            return Err(OpenError::NotOurs {
                path: path.to_owned(),
                found: name,
            });
        }
    }
    Ok(())
}

fn is_unused_log(path: &Path) -> Result<bool, OpenError> {
    for name in names_in(path)? {
        let file = path.join(&name);
        let size = fs::metadata(&file)
            .map_err(|e| DiskError::new("read", &file, e))?
            .len();
        if !segment::is_unused(&name, size) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn names_in(path: &Path) -> Result<Vec<String>, OpenError> {
    let failed = |e| DiskError::new("list directory", path, e);
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mine() -> DirectoryOwner {
        DirectoryOwner {
            cluster: "prod-1".into(),
            server: 3,
        }
    }

    fn snapshot_of(path: &Path) -> Vec<(String, Vec<u8>)> {
        names_in(path)
            .expect("list")
            .into_iter()
            .map(|name| {
                let bytes = fs::read(path.join(&name)).unwrap_or_default();
                (name, bytes)
            })
            .collect()
    }

    #[test]
    fn the_root_of_a_fresh_disk_is_accepted() {
        let temp = tempfile::tempdir().expect("temp");
        fs::create_dir(temp.path().join("lost+found")).expect("created");
        DataDirectory::open(temp.path(), mine()).expect("open");
        assert!(temp.path().join("lost+found").is_dir());
    }

    #[test]
    fn a_new_directory_is_created_and_reopened_as_the_same_store() {
        let temp = tempfile::tempdir().expect("temp");
        let path = temp.path().join("a/b");
        let first = DataDirectory::open(&path, mine()).expect("create");
        let directory_id = first.directory_id();
        drop(first);
        let again = DataDirectory::open(&path, mine()).expect("reopen");
        assert_eq!(again.directory_id(), directory_id);
        assert!(again.log_dir().is_dir() && again.image_dir().is_dir());
    }

    #[test]
    fn a_second_server_is_locked_out_until_the_first_closes_the_directory() {
        let temp = tempfile::tempdir().expect("temp");
        let first = DataDirectory::open(temp.path(), mine()).expect("create");
        let clone = first.clone();
        drop(first);
        let refused = DataDirectory::open(temp.path(), mine()).expect_err("locked");
        assert!(matches!(refused, OpenError::InUse { .. }), "{refused}");
        drop(clone);
        DataDirectory::open(temp.path(), mine()).expect("free again");
    }

    /// A child process has a copy of every descriptor between its `fork` and its `exec`.
    #[test]
    fn a_closed_directory_is_free_while_another_thread_starts_programs() {
        let temp = tempfile::tempdir().expect("temp");
        let starting = std::thread::spawn(|| {
            for _ in 0..200 {
                std::process::Command::new("true").status().expect("true");
            }
        });
        while !starting.is_finished() {
            drop(DataDirectory::open(temp.path(), mine()).expect("free"));
        }
        starting.join().expect("no panic");
    }

    #[test]
    fn an_interrupted_creation_is_completed() {
        let temp = tempfile::tempdir().expect("temp");
        fs::create_dir(temp.path().join(LOG)).expect("log");
        fs::write(temp.path().join(IDENTITY.new), b"TENU").expect("torn");
        DataDirectory::open(temp.path(), mine()).expect("created");
    }

    #[test]
    fn directories_of_others_are_refused_and_left_alone() {
        let temp = tempfile::tempdir().expect("temp");
        drop(DataDirectory::open(temp.path(), mine()).expect("create"));
        let good = fs::read(temp.path().join(IDENTITY.name)).expect("identity");
        let changed = |at: usize, byte: u8| {
            let mut bytes = good.clone();
            bytes[at] = byte;
            bytes
        };
        let cases: Vec<(&str, DirectoryOwner, Vec<u8>, &str)> = vec![
            (
                "cluster",
                DirectoryOwner {
                    cluster: "x".into(),
                    server: 3,
                },
                good.clone(),
                "belongs to cluster",
            ),
            (
                "server",
                DirectoryOwner {
                    cluster: "prod-1".into(),
                    server: 4,
                },
                good.clone(),
                "belongs to server 3",
            ),
            (
                "magic",
                mine(),
                changed(0, b'X'),
                "was not written by Tenure",
            ),
            (
                "version",
                mine(),
                changed(8, 1),
                "format version 1 (at byte 8)",
            ),
            ("longer", mine(), changed(11, 1), "damaged at byte 10"),
            ("shorter", mine(), changed(10, 0), "damaged at byte 14"),
            (
                "checksum",
                mine(),
                changed(14, good[14] ^ 1),
                "damaged at byte 14",
            ),
            (
                "body",
                mine(),
                changed(20, good[20] ^ 1),
                "damaged at byte 14",
            ),
            ("short", mine(), good[..10].to_vec(), "truncated to 10 of"),
            ("empty", mine(), Vec::new(), "truncated to 0 of"),
        ];
        for (name, identity, bytes, says) in cases {
            fs::write(temp.path().join(IDENTITY.name), bytes).expect("write");
            let before = snapshot_of(temp.path());
            let refused = DataDirectory::open(temp.path(), identity).expect_err(name);
            assert!(refused.to_string().contains(says), "{name}: {refused}");
            assert_eq!(snapshot_of(temp.path()), before, "{name}");
        }
    }

    #[test]
    fn a_directory_with_other_files_is_refused() {
        let temp = tempfile::tempdir().expect("temp");
        fs::write(temp.path().join("notes.txt"), b"mine").expect("write");
        let refused = DataDirectory::open(temp.path(), mine()).expect_err("not ours");
        assert!(refused.to_string().contains("notes.txt"), "{refused}");
        assert_eq!(names_in(temp.path()).expect("list"), ["notes.txt"]);
    }

    #[test]
    fn a_directory_without_its_log_is_refused() {
        let temp = tempfile::tempdir().expect("temp");
        drop(DataDirectory::open(temp.path(), mine()).expect("create"));
        fs::remove_dir_all(temp.path().join(LOG)).expect("remove");
        let refused = DataDirectory::open(temp.path(), mine()).expect_err("no log");
        assert!(matches!(refused, OpenError::Missing { .. }), "{refused}");
    }
}
