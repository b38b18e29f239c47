//! Writes the files that only their writer may change.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use tenure_host::pinned::{self, Pinned};

use crate::exit::CommandError;

pub const PUBLIC: u32 = 0o644;
pub const PRIVATE: u32 = 0o600;

/// Writes a file that only this user may change, also in place of one that was given to another.
/// Returns whether the file had to change.
pub fn write_own(path: &Path, text: &str, mode: u32) -> Result<bool, CommandError> {
    let user = rustix::process::geteuid().as_raw();
    let is_own = path
        .symlink_metadata()
        .is_ok_and(|found| found.uid() == user && found.mode() & 0o022 == 0);
    if is_own && pinned::read_text(path, 1 << 20).is_ok_and(|present| present == text) {
        return Ok(false);
    }
    let write = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let pinned = Pinned::entry(path)?;
        if !is_own {
            // Its successor would get the same owner.
            let _missing = fs::remove_file(pinned.path());
        }
        tenure_host::durable::write(&pinned.path(), text.as_bytes())?;
        pinned
            .open(File::options().read(true))?
            .set_permissions(Permissions::from_mode(mode))
    };
    write()
        .map(|()| true)
        .map_err(|why| CommandError::local(format!("cannot write {}: {why}", path.display())))
}
