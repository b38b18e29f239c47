//! Only the owner may read a data directory: log and image hold everything that clients stored.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::{IDENTITY, IMAGE, LOG};
use crate::error::{DiskError, OpenError};

/// The mode of directories.
pub(super) const DIRECTORY: u32 = 0o700;
/// The rights of the group and of all others.
const OTHERS: u32 = 0o077;

/// Removes the rights of all other users from a data directory and from the server's files in it.
///
/// # Errors
/// [`OpenError::Exposed`] when another user owns one of the files.
pub(super) fn restrict(directory: &Path) -> Result<(), OpenError> {
    match restrict_one(directory) {
        // A mounted volume may belong to another user, so ignore that error. The files in it are
        // the server's own.
        Err(OpenError::Exposed { .. }) => {}
        other => other?,
    }
    restrict_one(&directory.join(IDENTITY.name))?;
    for part in [LOG, IMAGE] {
        restrict_all(&directory.join(part))?;
    }
    Ok(())
}

fn restrict_all(path: &Path) -> Result<(), OpenError> {
    restrict_one(path)?;
    if !path.is_dir() {
        return Ok(());
    }
    let failed = |e| DiskError::new("list directory", path, e);
    for entry in fs::read_dir(path).map_err(failed)? {
        restrict_all(&entry.map_err(failed)?.path())?;
    }
    Ok(())
}

fn restrict_one(path: &Path) -> Result<(), OpenError> {
    let restricted = fs::symlink_metadata(path).and_then(|found| {
        let mode = found.permissions().mode();
        if mode & OTHERS == 0 || found.is_symlink() {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(mode & 0o7777 & !OTHERS))
    });
    match restricted {
        // The server rebuilds a missing image from the log.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => Err(OpenError::Exposed {
            path: path.to_owned(),
        }),
        other => Ok(other.map_err(|e| DiskError::new("restrict the permissions of", path, e))?),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DataDirectory, DirectoryOwner};
    use super::*;

    fn exposed(path: &Path, found: &mut Vec<String>) {
        let mode = fs::metadata(path).expect("mode").permissions().mode();
        if mode & OTHERS != 0 {
            found.push(format!("{} {mode:o}", path.display()));
        }
        if path.is_dir() {
            for entry in fs::read_dir(path).expect("list") {
                exposed(&entry.expect("entry").path(), found);
            }
        }
    }

    #[test]
    fn nobody_but_the_owner_reads_a_data_directory() {
        let temp = tempfile::tempdir().expect("temp");
        let path = temp.path().join("data");
        let identity = DirectoryOwner {
            cluster: "prod-1".into(),
            server: 3,
        };
        drop(DataDirectory::open(&path, identity.clone()).expect("create"));
        let mut found = Vec::new();
        exposed(&path, &mut found);
        assert_eq!(found, Vec::<String>::new(), "a new directory");
        fs::write(path.join(IMAGE).join("db"), b"x").expect("write");
        for (name, mode) in [
            ("", 0o755),
            (LOG, 0o755),
            (IMAGE, 0o750),
            ("image/db", 0o644),
        ] {
            let permissions = Permissions::from_mode(mode);
            fs::set_permissions(path.join(name), permissions).expect("opened");
        }
        drop(DataDirectory::open(&path, identity).expect("open"));
        exposed(&path, &mut found);
        assert_eq!(found, Vec::<String>::new(), "a directory that was there");
    }
}
