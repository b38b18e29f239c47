//! The directories into which steps write.

use std::path::Path;

use tenure_client::store::WriteAccess;

/// How many bytes the agent may still write under this path, for [`Precondition::FreeSpace`]. If the path does not exist
/// yet, its nearest existing parent counts. None if that cannot be measured.
///
/// [`Precondition::FreeSpace`]: tenure_core::store::Precondition::FreeSpace
pub async fn free_space(path: &Path) -> Option<u64> {
    let path = path.to_owned();
    // A disk that hangs must not stop the thread that fences.
    let measured = tokio::task::spawn_blocking(move || {
        let existing = path.ancestors().find(|it| it.exists())?;
        let disk = rustix::fs::statvfs(existing).ok()?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    });
    let measured = tokio::time::timeout(std::time::Duration::from_secs(1), measured);
    measured.await.ok()?.ok()?
}

/// The part of a step that creates a directory for its files. Only the agent's user may enter it.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn create_private_directory(path: &Path, _: &WriteAccess) -> std::io::Result<()> {
    tenure_host::durable::create_private_directory(path)
}
