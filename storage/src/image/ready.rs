//! Prepares an image for opening, however the last process ended.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

use super::db::FILE;
use crate::error::DiskError;

/// How long an earlier database of this process may take to release its file.
const RELEASE: Duration = Duration::from_secs(10);
/// The end of the name of a table that the database did not finish writing.
const UNFINISHED: &str = "generating";

/// Prepares the image in `directory` for the database, which has three problems:
///
/// - It takes a half-written table of its pages for damage, and refuses to open. This function
///   removes such a table. The database then reads its log instead.
/// - When it opens, it syncs that table, but not the log that the table refers to. That log may be
///   only in the kernel's memory. This function syncs it.
/// - It releases its file some time after it was dropped, on its own thread. This function waits
///   for that.
pub fn prepare(directory: &Path) -> Result<(), DiskError> {
    let listing = |e| DiskError::new("list directory", directory, e);
    for entry in fs::read_dir(directory).map_err(listing)? {
        let path = entry.map_err(listing)?.path();
        if path.extension().is_some_and(|ending| ending == UNFINISHED) {
            fs::remove_file(&path).map_err(|e| DiskError::new("remove", &path, e))?;
        }
    }
    let path = directory.join(FILE);
    if path.exists() {
        let file = File::open(&path).map_err(|e| DiskError::new("open", &path, e))?;
        wait_until_released(&file, &path)?;
        file.sync_all()
            .map_err(|e| DiskError::new("sync", &path, e))?;
    }
    Ok(())
}

/// Waits until the file is free. The directory is locked, so only an earlier database of this
/// process can hold the file.
#[expect(clippy::disallowed_methods, reason = "it unlocks at once")]
fn wait_until_released(file: &File, path: &Path) -> Result<(), DiskError> {
    let started = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => {
                return file.unlock().map_err(|e| DiskError::new("unlock", path, e));
            }
            Err(TryLockError::WouldBlock) if started.elapsed() < RELEASE => {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(error) => return Err(DiskError::new("lock", path, error.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_half_written_table_of_the_database_is_removed() {
        let temp = tempfile::tempdir().expect("temp");
        let (whole, half) = (
            temp.path().join("snap.00000000000000C4"),
            temp.path().join("snap.0000000000000152.generating"),
        );
        for path in [&whole, &half] {
            fs::write(path, b"table").expect("write");
        }
        prepare(temp.path()).expect("ready");
        assert!(whole.exists() && !half.exists());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "it locks as the database does")]
    fn opening_waits_for_a_locked_file() {
        let temp = tempfile::tempdir().expect("temp");
        let path = temp.path().join(FILE);
        let storage_node = File::create(&path).expect("create");
        storage_node.lock().expect("lock");
        let directory = temp.path().to_owned();
        let waiting = std::thread::spawn(move || prepare(&directory));
        storage_node.unlock().expect("unlock");
        waiting.join().expect("no panic").expect("ready");
    }
}
