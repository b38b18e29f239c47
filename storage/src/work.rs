//! Runs work that waits for a disk, on threads beside those of the runtime.
//!
//! In a simulation of the whole system the work runs at once, on the caller's thread. A separate
//! thread would end at random moments of the simulated time.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, block_in_place, spawn_blocking};

static SIMULATED: AtomicBool = AtomicBool::new(false);

/// Makes this process run all disk work on the caller's thread from now on. For simulations.
pub fn simulate() {
    SIMULATED.store(true, Ordering::Relaxed);
}

/// Whether disk work runs on the caller's thread.
pub(crate) fn is_simulated() -> bool {
    SIMULATED.load(Ordering::Relaxed)
}

/// Runs work that waits for a disk, without blocking the caller's thread. Must be called within a
/// runtime.
///
/// # Errors
/// The work panicked, or the runtime is ending.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if is_simulated() {
        return Ok(work());
    }
    spawn_blocking(work).await
}

/// Runs work that may take long on the caller's thread. The runtime moves its other tasks to
/// another thread. Otherwise consensus, which has one thread, would send no heartbeats meanwhile.
pub(crate) fn aside<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        block_in_place(work)
    } else {
        work()
    }
}
