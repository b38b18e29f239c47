//! The threads of one server.

use std::time::Duration;

use tenure_proto::net;
use tokio::runtime::{Builder, Handle, Runtime};

use super::StartError;

/// One runtime of a server. Dropping it ends its tasks without waiting for them. So it may be
/// dropped where a thread must not block.
pub(super) struct Threads {
    handle: Handle,
    /// None in a simulation: there the server runs on the one runtime with the simulated time.
    runtime: Option<Runtime>,
}

impl Threads {
    pub(super) fn new(what: &str, server: u64, count: usize) -> Result<Threads, StartError> {
        if net::is_simulated() {
            let handle = Handle::current();
            return Ok(Threads {
                handle,
                runtime: None,
            });
        }
        Builder::new_multi_thread()
            .worker_threads(count)
            .thread_name(format!("{what}-{server}"))
            .enable_all()
            .build()
            .map(|runtime| Threads {
                handle: runtime.handle().clone(),
                runtime: Some(runtime),
            })
            .map_err(|error| StartError::Consensus(format!("cannot start its threads ({error})")))
    }

    pub(super) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Ends all tasks and waits for them, at most for `time_limit`.
    pub(super) async fn end(mut self, time_limit: Duration) {
        if let Some(runtime) = self.runtime.take() {
            let ending = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(time_limit));
            // After a panic here the rest of the server must still end.
            let _ended = ending.await;
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
