//! Operations on files and directories. Every function here blocks.

use crate::{Error, error::at};
use std::{
    fs::{self, File},
    io,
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
