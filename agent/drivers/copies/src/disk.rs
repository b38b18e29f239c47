//! Operations on files and directories. Every function here blocks.

use crate::{
    Error,
    error::{at, is_damage},
};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};
use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::{Path, PathBuf},
};

/// A file or a repository that was found below a directory.
pub(crate) struct FoundPath {
    /// Its path from that directory.
    pub(crate) relative_path: String,
    /// The file, or the git directory of the repository.
    pub(crate) source: PathBuf,
}

pub(crate) fn absent_ok<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The names in a directory. None if it does not exist.
pub(crate) fn names(directory: &Path) -> Result<Vec<String>, Error> {
    let Some(entries) = absent_ok(fs::read_dir(directory)).map_err(at(directory))? else {
        return Ok(Vec::new());
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(at(directory))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// All that is below a directory and is no directory.
pub(crate) fn files_below(top: &Path) -> Result<Vec<FoundPath>, Error> {
    let mut found = Vec::new();
    let mut to_visit = names(top)?;
    while let Some(relative_path) = to_visit.pop() {
        let source = top.join(&relative_path);
        if source.is_dir() && !source.is_symlink() {
            for name in names(&source)? {
                to_visit.push(format!("{relative_path}/{name}"));
            }
        } else {
            found.push(FoundPath {
                relative_path,
                source,
            });
        }
    }
    Ok(found)
}

pub(crate) fn delete(directory: &Path) -> Result<(), Error> {
    absent_ok(fs::remove_dir_all(directory)).map_err(at(directory))?;
    Ok(())
}

pub(crate) fn sync(path: &Path) -> Result<(), Error> {
    let file = File::open(path).map_err(at(path))?;
    file.sync_all().map_err(at(path))
}

pub(crate) fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    fs::write(path, bytes).map_err(at(path))?;
    sync(path)
}

/// Makes a directory and its parents, durably.
pub(crate) fn make_directory(directory: &Path) -> Result<(), Error> {
    let Some(parent) = directory.parent() else {
        return Ok(());
    };
    if directory.is_dir() {
        return Ok(());
    }
    make_directory(parent)?;
    fs::create_dir_all(directory).map_err(at(directory))?;
    sync(parent)
}

/// Deletes a directory, however the work in it ends.
pub(crate) struct DeleteOnDrop(pub(crate) PathBuf);

impl Drop for DeleteOnDrop {
    fn drop(&mut self) {
        // A later sweep tries again.
        let _stays = delete(&self.0);
    }
}

/// Removes a file. Freeing the blocks of a large one takes seconds on some disks, so another thread
/// waits for that.
pub(crate) fn remove_without_waiting(path: &Path) -> Result<(), Error> {
    const LARGE: u64 = 8 << 20;
    let is_large = |file: &File| {
        file.metadata()
            .is_ok_and(|metadata| metadata.len() >= LARGE)
    };
    let kept_open = File::open(path).ok().filter(is_large);
    fs::remove_file(path).map_err(at(path))?;
    if let Some(file) = kept_open {
        let _closed_here_otherwise = std::thread::Builder::new().spawn(move || drop(file));
    }
    Ok(())
}

/// Opens a file or a directory in a tree that somebody else may be changing. None if any part of
/// the absolute path is a symbolic link. A check before the opening would leave time to put one
/// there.
pub(crate) fn open_without_links(path: &Path) -> Result<Option<File>, Error> {
    // Without NONBLOCK, a named pipe would wait for a writer.
    let flags =
        OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::LOOP) => return Ok(None),
        opened => File::from(opened.map_err(|why| at(path)(why.into()))?),
    };
    let opened = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).map_err(at(path))?;
    Ok((opened == path).then_some(file))
}

/// Reads a file on a failing disk. It gives zeros for each block that is lost, and goes on after
/// it.
pub(crate) struct PastBadBlocks<F> {
    file: F,
    offset: u64,
}

impl<F> PastBadBlocks<F> {
    pub(crate) fn new(file: F) -> Self {
        Self { file, offset: 0 }
    }
}

impl<F: FileExt> io::Read for PastBadBlocks<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        const BLOCK: u64 = 4_096;
        let count = match self.file.read_at(into, self.offset) {
            Err(error) if is_damage(&error) => {
                let lost = into.len().min((BLOCK - self.offset % BLOCK) as usize);
                into[..lost].fill(0);
                lost
            }
            read => read?,
        };
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn no_link_in_any_part_of_a_path_is_followed() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        fs::write(top.join("file"), "").unwrap();
        std::os::unix::fs::symlink(&top, top.join("link")).unwrap();
        let opens = |path| open_without_links(&top.join(path)).unwrap().is_some();
        assert_eq!(
            ["file", "link", "link/file"].map(opens),
            [true, false, false]
        );
    }

    /// A file of ones whose second block fails in this way.
    struct Failing(Errno);

    impl FileExt for Failing {
        fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
            match offset / 4_096 {
                1 => Err(self.0.into()),
                _ => [1].as_slice().read(into),
            }
        }

        fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
            Err(Errno::ROFS.into())
        }
    }

    #[test]
    fn only_a_lost_block_is_read_as_zeros() {
        let mut bytes = vec![7; 3 * 4_096];
        PastBadBlocks::new(Failing(Errno::NOMEM))
            .read_exact(&mut bytes)
            .unwrap_err();
        PastBadBlocks::new(Failing(Errno::IO))
            .read_exact(&mut bytes)
            .unwrap();
        assert_eq!(bytes, [[1; 4_096], [0; 4_096], [1; 4_096]].concat());
    }
}
