//! Paths through directories of other users.
//!
//! A database's user can replace anything in its own directories with a symbolic link, at any
//! moment. Root would then read or change whatever the link names. So a path is resolved here one
//! directory at a time, and the last directory stays open.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Gid, Mode, OFlags, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// As in Linux.
const LINKS_MAX: usize = 40;

/// A name in an open directory. The name need not exist.
#[derive(Debug)]
pub struct Pinned {
    directory: File,
    name: OsString,
}

impl Pinned {
    /// Resolves a path. Root follows a link only if no other user can have made it.
    ///
    /// # Errors
    /// `PermissionDenied` for any other link, or the system's error. A retry is safe.
    pub fn resolve(path: &Path) -> io::Result<Self> {
        let names = |path: &Path| Vec::from_iter(path.iter().rev().map(OsStr::to_owned));
        let mut rest = names(&std::path::absolute(path)?);
        let (mut directory, mut links) = (handle(Path::new("/"))?, 0);
        while let Some(name) = rest.pop() {
            let here = Self { directory, name };
            let entry = match handle(&here.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && rest.is_empty() => {
                    return Ok(here);
                }
                entry => entry?,
            };
            let found = entry.metadata()?;
            if !found.is_symlink() {
                if rest.is_empty() {
                    return Ok(here);
                }
                directory = entry;
                continue;
            }
            links += 1;
            if links > LINKS_MAX {
                break;
            }
            if !may_follow(&found, &here.directory.metadata()?) {
                let why = format!(
                    "{} is a symbolic link that the user {} controls, and root does not follow it. If \
                     you have made it yourself, give the link to root with `chown -h`",
                    here.name.display(),
                    found.uid()
                );
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
            }
            // The name may be another link by now, so this reads the one that was checked.
            let target = rustix::fs::readlinkat(&entry, "", Vec::new())?;
            let target: &OsStr = std::os::unix::ffi::OsStrExt::from_bytes(target.as_bytes());
            rest.extend(names(Path::new(target)));
            directory = here.directory;
        }
        Err(rustix::io::Errno::LOOP.into())
    }

    /// Resolves only the directories of a path. The name itself may be a link.
    ///
    /// # Errors
    /// As for [`Self::resolve`].
    pub fn entry(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let (parent, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or(io::ErrorKind::InvalidInput)?;
        let directory = handle(&Self::resolve(parent)?.path())?;
        if !directory.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(Self {
            directory,
            name: name.to_owned(),
        })
    }

    /// A path to the name through the open directory. It is valid in this process while this value
    /// lives. Use it only with calls that do not follow a link at its end, such as those that
    /// rename, remove or create.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.directory().join(&self.name)
    }

    /// Such a path to the directory itself.
    #[must_use]
    pub fn directory(&self) -> PathBuf {
        format!("/proc/self/fd/{}/.", self.directory.as_raw_fd()).into()
    }

    /// Opens a regular file.
    ///
    /// # Errors
    /// The system's error, also if the name is a link or a pipe by now. A retry is safe.
    pub fn open(&self, options: &mut OpenOptions) -> io::Result<File> {
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let file = options
            .custom_flags(flags.bits().cast_signed())
            .open(self.path())?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok(file)
    }

    /// Does `work` on this entry with only the rights of the user and the group of `owner`, so that
    /// whatever that user swaps in meanwhile gains nothing. Root keeps its rights in a directory
    /// that only root can change, where nothing can be swapped. Other users keep theirs everywhere.
    ///
    /// # Errors
    /// That of `work`, or the system's error if it refuses the change of user.
    pub fn as_owner<T: Send>(
        &self,
        owner: &Metadata,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        if !is_root() || owner.uid() == 0 || only_root_writes(&self.directory.metadata()?) {
            return work();
        }
        // Linux keeps these ids for each thread. The real ones stay, or the user could send
        // signals.
        let as_user = || {
            set_thread_groups(&[])?;
            set_thread_res_gid(None, Gid::from_raw(owner.gid()), None)?;
            set_thread_res_uid(None, Uid::from_raw(owner.uid()), None)?;
            work()
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, as_user)?;
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// A path to a name, whose directories no other user can redirect while this value lives.
#[derive(Debug)]
pub struct Guarded {
    path: PathBuf,
    _directory: Option<Pinned>,
}

impl Guarded {
    /// Pins the directory if this is root and another user can change the way to it, as the agent's
    /// user can in its state directory. Otherwise the path stays as it is.
    ///
    /// # Errors
    /// As for [`Pinned::entry`].
    pub fn new(path: &Path) -> io::Result<Self> {
        let pinned = is_exposed(path).then(|| Pinned::entry(path)).transpose()?;
        Ok(Self {
            path: pinned
                .as_ref()
                .map_or_else(|| path.to_owned(), Pinned::path),
            _directory: pinned,
        })
    }

    /// As [`Pinned::path`].
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Opens a file for reading: with [`open`] if this is root and another user can change the way to
/// it, and otherwise as any program does, so that it may be a pipe.
///
/// # Errors
/// As for [`open`].
pub fn open_guarded(path: &Path) -> io::Result<File> {
    if is_exposed(path) {
        open(path)
    } else {
        File::open(path)
    }
}

/// Whether this is root, and another user can change what the path leads to.
fn is_exposed(path: &Path) -> bool {
    let is_safe = |path: PathBuf| path.parent().is_none_or(is_roots_alone);
    is_root() && !std::path::absolute(path).is_ok_and(is_safe)
}

/// Whether only root can change this file or directory, and every directory and link on the way to
/// it. False if it does not exist.
#[must_use]
pub fn is_roots_alone(path: &Path) -> bool {
    std::path::absolute(path).is_ok_and(|path| is_roots_within(&path, LINKS_MAX))
}

fn is_roots_within(path: &Path, links_left: usize) -> bool {
    let is_roots = |step: &Path| {
        let found = step
            .symlink_metadata()
            .ok()
            .filter(|found| found.uid() == 0)?;
        if found.is_symlink() {
            let target = step.parent()?.join(fs::read_link(step).ok()?);
            return Some(is_roots_within(&target, links_left.checked_sub(1)?));
        }
        // In a directory such as /tmp, nobody else can replace the next step, which is root's.
        let is_sticky = found.is_dir() && Mode::from_raw_mode(found.mode()).contains(Mode::SVTX);
        Some(only_root_writes(&found) || (is_sticky && step != path))
    };
    // From the top, because only then can no step change after it was checked.
    let steps = Vec::from_iter(path.ancestors());
    steps
        .into_iter()
        .rev()
        .all(|step| is_roots(step) == Some(true))
}

/// Opens a regular file for reading.
///
/// # Errors
/// As for [`Pinned::resolve`] and [`Pinned::open`].
pub fn open(path: &Path) -> io::Result<File> {
    Pinned::resolve(path)?.open(File::options().read(true))
}

/// Reads at most `bytes_max` bytes of a regular file as text. Bytes that are not UTF-8 are
/// replaced.
///
/// # Errors
/// As for [`open`].
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    use io::Read as _;
    let mut bytes = Vec::new();
    open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Opens any kind of entry, even a link, without the right to read it.
fn handle(path: &Path) -> io::Result<File> {
    // With musl, `OpenOptions` takes `O_PATH` for an access mode, and drops it.
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, rustix::fs::Mode::empty())?.into())
}

fn may_follow(link: &Metadata, directory: &Metadata) -> bool {
    !is_root() || link.uid() == 0 || only_root_writes(directory)
}

fn only_root_writes(entry: &Metadata) -> bool {
    entry.uid() == 0 && entry.mode() & 0o022 == 0
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{lchown, symlink};

    #[test]
    fn a_socket_can_be_pinned_although_it_cannot_be_opened() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let pinned = Pinned::resolve(&path).unwrap();
        std::os::unix::net::UnixStream::connect(pinned.path()).unwrap();
    }

    #[test]
    fn a_link_that_appears_after_the_check_leads_nowhere() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        for name in ["data", "secret"] {
            fs::create_dir(at(name)).unwrap();
            fs::write(at(name).join("file"), name).unwrap();
        }
        symlink("data/../data", at("own")).unwrap();
        let pinned = Pinned::resolve(&at("own/file")).unwrap();
        let read = || io::read_to_string(pinned.open(File::options().read(true))?);
        fs::rename(at("data"), at("moved")).unwrap();
        symlink(at("secret"), at("data")).unwrap();
        assert_eq!(read().unwrap(), "data");
        fs::remove_file(at("moved/file")).unwrap();
        symlink(at("secret/file"), at("moved/file")).unwrap();
        assert!(read().is_err());

        symlink("loop", at("loop")).unwrap();
        assert!(open(&at("loop")).is_err());
    }

    #[test]
    #[ignore = "needs root"]
    fn root_follows_no_link_of_another_user() {
        let top = tempfile::tempdir().unwrap();
        let link = top.path().join("link");
        symlink("/etc", &link).unwrap();
        assert!(open(&link.join("passwd")).is_ok());
        for path in [top.path(), &link] {
            lchown(path, Some(65_534), None).unwrap();
        }
        let refused = open(&link.join("passwd")).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    #[ignore = "needs root"]
    fn work_in_the_directory_of_another_user_has_only_that_users_rights() {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join("roots");
        fs::write(&file, "").unwrap();
        assert!(is_roots_alone(&file));
        lchown(top.path(), Some(65_534), Some(65_534)).unwrap();
        assert!(!is_roots_alone(&file));
        let pinned = Pinned::entry(&file).unwrap();
        let write = || pinned.open(File::options().write(true));
        let refused = pinned.as_owner(&top.path().metadata().unwrap(), write);
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        assert!(write().is_ok());
    }
}
