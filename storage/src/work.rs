//! Runs work that waits for a disk, on threads beside those of the runtime.
//!
//! In a simulation of the whole system the work runs at once, on the caller's thread. A separate
//! thread would end at random moments of the simulated time. A simulation can also
//! [`stall`] the disk under a log, whose writes then stay in their queue until [`resume`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, block_in_place, spawn_blocking};

/// The writes that wait for a stalled disk.
type Waiting = Vec<Box<dyn FnOnce()>>;

thread_local! {
    static SIMULATED: Cell<bool> = const { Cell::new(false) };
    /// The directories that the simulation on this thread has stalled.
    static STALLED: RefCell<BTreeMap<PathBuf, Waiting>> = const { RefCell::new(BTreeMap::new()) };
}

/// Makes this thread do its disk work itself from now on. For simulations.
pub fn simulate() {
    SIMULATED.set(true);
}

/// Whether disk work runs on the caller's thread.
pub(crate) fn is_simulated() -> bool {
    SIMULATED.get()
}

/// Stalls the log of a data directory, if this thread writes it. For simulations.
pub fn stall(directory: &Path) {
    STALLED.with_borrow_mut(|stalled| {
        stalled.entry(directory.to_owned()).or_default();
    });
}

/// Ends a [`stall`], and does the writes that have waited.
pub fn resume(directory: &Path) {
    let waiting = STALLED.with_borrow_mut(|stalled| stalled.remove(directory));
    waiting.into_iter().flatten().for_each(|write| write());
}

/// Runs `write` at once, or when the stall of the disk under `path` ends.
pub(crate) fn after_stall(path: &Path, write: impl FnOnce() + 'static) {
    STALLED.with_borrow_mut(|stalled| {
        let mut stalled = stalled.iter_mut();
        match stalled.find(|(directory, _)| path.starts_with(directory)) {
            Some((_, waiting)) => waiting.push(Box::new(write)),
            None => write(),
        }
    });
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
