//! Saves a tail in the background: the writes that no other instance has. An action that waits for the tail
//! may be cancelled and repeated, and the save continues.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::super::error::DriverError;

/// The save that is running, and the tail that was saved last. `W` says which tail is wanted, `T` describes
/// the saved one.
#[derive(Debug)]
pub struct TailSaver<W, T> {
    /// The store's word for what a tail consists of, such as "writes".
    unit: &'static str,
    running: Option<Running<W, T>>,
    done: Option<(W, T)>,
}

#[derive(Debug)]
struct Running<W, T> {
    wanted: W,
    bytes: Arc<AtomicU64>,
    task: JoinHandle<Result<T, DriverError>>,
}

impl<W, T> Drop for Running<W, T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<W: Clone + PartialEq, T: Clone> TailSaver<W, T> {
    /// `unit` is the store's word for what a tail consists of.
    pub fn new(unit: &'static str) -> Self {
        Self {
            unit,
            running: None,
            done: None,
        }
    }

    /// Forgets the saved tail, because a promoted instance gets new writes.
    pub fn forget(&mut self) {
        self.running = None;
        self.done = None;
    }

    /// The tail that was saved last, and which one was wanted.
    pub fn saved(&self) -> Option<(W, T)> {
        self.done.clone()
    }

    /// Returns the tail once it is saved. If no save of it is running, `spawn` starts one that counts its
    /// bytes.
    ///
    /// # Errors
    /// [`DriverError::UnderWay`] if the save takes longer than `time_limit`; a retry waits for the same save.
    /// Any other error says why the save failed; a retry starts a new one.
    pub async fn tail(
        &mut self,
        wanted: W,
        time_limit: Duration,
        spawn: impl FnOnce(W, Arc<AtomicU64>) -> JoinHandle<Result<T, DriverError>>,
    ) -> Result<T, DriverError> {
        if let Some((_, tail)) = self.done.as_ref().filter(|(done, _)| *done == wanted) {
            return Ok(tail.clone());
        }
        self.running.take_if(|running| running.wanted != wanted);
        let running = self.running.get_or_insert_with(|| {
            let bytes = Arc::default();
            Running {
                wanted: wanted.clone(),
                task: spawn(wanted.clone(), Arc::clone(&bytes)),
                bytes,
            }
        });
        let unit = self.unit;
        let Ok(ended) = timeout(time_limit, &mut running.task).await else {
            let bytes = running.bytes.load(Ordering::Relaxed);
            let what = format!(
                "the agent is saving the {unit} that exist only on this instance ({} so far)",
                tenure_core::wording::size(bytes)
            );
            return Err(DriverError::UnderWay { what });
        };
        self.running = None;
        let tail = ended.map_err(|error| DriverError::Local {
            what: format!("cannot save the {unit} that exist only on this instance"),
            why: error.to_string(),
        })??;
        self.done = Some((wanted, tail.clone()));
        Ok(tail)
    }
}
