//! Writes files so that a crash leaves either the old or the new content.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use crate::pinned::Guarded;

/// Replaces a file by one that only its owner can read, and makes missing directories. A file of
/// root with the mode 0640 stays readable for its group. The new file is durable when this returns.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    create_private_directory(directory(path))?;
    let guarded = Guarded::new(path)?;
    let path = guarded.path();
    let new = path.with_added_extension("new");
    // A planted file or link at this path must not receive a secret.
    let _missing = fs::remove_file(&new);
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    // Root may renew the file of another user, who must still be able to read it.
    if let (Ok(old), true) = (fs::metadata(path), rustix::process::geteuid().is_root()) {
        let is_for_group = old.uid() == 0 && old.mode() & 0o777 == 0o640;
        fchown(&file, Some(old.uid()), is_for_group.then_some(old.gid()))?;
        if is_for_group {
            file.set_permissions(old.permissions())?;
        }
    }
    file.write_all(bytes)?;
    rename(&file, &new, path)
}

/// Makes `file`, which was written at `from`, durable under the name `to` in the same directory.
///
/// # Errors
/// The system's error. The file may have either name then.
pub fn rename(file: &File, from: &Path, to: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(from, to)?;
    // Without this sync, a power cut could undo the rename.
    File::open(directory(to))?.sync_all()
}

fn directory(path: &Path) -> &Path {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    directory.unwrap_or(Path::new("."))
}

/// Creates a directory and its missing parents. Only this user may enter them, because they can
/// hold clients' data.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // One at a time, or root would create them behind a link of another user.
    if let Some(parent) = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        create_private_directory(parent)?;
    }
    let guarded = Guarded::new(path)?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(guarded.path())
}
