//! The directories into which steps write.

use std::path::Path;

use rustix::fs::StatVfs;
use rustix::process::Uid;
use tenure_client::store::{StoreError, WriteAccess};

/// How many bytes the agent may still write under this path, for [`Precondition::FreeSpace`]. If
/// the path does not exist yet, its nearest existing parent counts. None if that cannot be
/// measured.
///
/// A file system that reports no blocks at all, as many do under FUSE, has no known limit. The
/// result is then `u64::MAX`: the step is tried, and fails by itself if there is no room. Otherwise
/// it could never be taken there.
///
/// [`Precondition::FreeSpace`]: tenure_core::failover::store::Precondition::FreeSpace
pub async fn free_space(path: &Path) -> Option<u64> {
    let path = path.to_owned();
    // A disk that hangs must not stop the thread that fences.
    let measured = tokio::task::spawn_blocking(move || {
        // The last parent of a relative path is the empty path, which does not exist.
        let path = std::path::absolute(path).ok()?;
        let existing = path.ancestors().find(|ancestor| ancestor.exists())?;
        let disk = rustix::fs::statvfs(existing).ok()?;
        Some(usable_bytes(&disk, rustix::process::geteuid()))
    });
    let measured = tokio::time::timeout(std::time::Duration::from_secs(1), measured);
    measured.await.ok()?.ok()?
}

fn usable_bytes(disk: &StatVfs, user: Uid) -> u64 {
    if disk.f_blocks == 0 {
        return u64::MAX;
    }
    // Root may also write to the reserved blocks.
    let blocks = if user.is_root() {
        disk.f_bfree
    } else {
        disk.f_bavail
    };
    blocks.saturating_mul(disk.f_frsize)
}

/// The part of a step that creates a directory for its files. Only the agent's user may enter it.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn create_private_directory(path: &Path, _: &WriteAccess) -> std::io::Result<()> {
    tenure_host::durable::create_private_directory(path)
}

/// Runs work on files beside the thread that fences.
///
/// # Errors
/// That of `work`.
pub async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(std::io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_relative_directory_is_measured_before_it_exists() {
        assert!(free_space(Path::new("not-made-yet/tails")).await.is_some());
    }

    #[test]
    fn reserved_blocks_count_for_root_and_a_disk_without_blocks_has_no_limit() {
        let other = Uid::from_raw(1_000);
        let mut disk = rustix::fs::statvfs("/").unwrap();
        disk.f_frsize = 512;
        disk.f_blocks = 100;
        disk.f_bfree = 2;
        disk.f_bavail = 0;
        assert_eq!(usable_bytes(&disk, Uid::ROOT), 1_024);
        assert_eq!(usable_bytes(&disk, other), 0);
        disk.f_blocks = 0;
        disk.f_bfree = 0;
        assert_eq!(usable_bytes(&disk, other), u64::MAX);
    }
}
