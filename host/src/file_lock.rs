//! An exclusive lock on a file or a directory.

use std::fs::{File, TryLockError};

/// An exclusive `flock`, which ends when this value is dropped.
///
/// Closing the file is not enough to end the lock. A child process that another thread has just
/// forked has a copy of the descriptor until its `exec`, and the lock would last that long.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks `file` without waiting.
    ///
    /// # Errors
    /// [`TryLockError::WouldBlock`] if somebody else has the lock. A retry is safe.
    #[expect(clippy::disallowed_methods, reason = "`drop` unlocks")]
    pub fn acquire(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // If this fails, the lock ends when the last descriptor is closed.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_ends_although_a_copy_of_its_descriptor_is_still_open() {
        let directory = tempfile::tempdir().unwrap();
        let open = || File::open(directory.path()).unwrap();
        let file = open();
        let _inherited = file.try_clone().unwrap();
        let lock = FileLock::acquire(file).unwrap();
        let second = FileLock::acquire(open());
        assert!(matches!(second, Err(TryLockError::WouldBlock)));
        drop(lock);
        FileLock::acquire(open()).unwrap();
    }
}
