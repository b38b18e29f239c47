//! Limits how many requests of `curl` and `git` run at once. The others wait for their turn.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The requests share the agent's file descriptors.
const REQUESTS_MAX: usize = 512;
/// Without a lower limit for each caller, the slow uploads of one would stop all others.
const REQUESTS_PER_CALLER_MAX: usize = 256;

pub(super) struct Turns {
    of_all: Semaphore,
    /// By the name in the caller's certificate, or else by its address.
    of_caller: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// The right to run one request, until this is dropped.
pub(super) struct Turn<'a> {
    _of_caller: OwnedSemaphorePermit,
    _of_all: SemaphorePermit<'a>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self {
            of_all: Semaphore::new(REQUESTS_MAX),
            of_caller: Mutex::default(),
        }
    }

    pub(super) async fn wait(&self, caller: String) -> Result<Turn<'_>, AcquireError> {
        Ok(Turn {
            _of_caller: self.share_of(caller).acquire_owned().await?,
            _of_all: self.of_all.acquire().await?,
        })
    }

    fn share_of(&self, caller: String) -> Arc<Semaphore> {
        let mut shares = self.of_caller.lock();
        // Each request that runs or waits has a reference. Without this line, the map would grow
        // with each new caller.
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let unused = || Arc::new(Semaphore::new(REQUESTS_PER_CALLER_MAX));
        shares.entry(caller).or_insert_with(unused).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn one_caller_leaves_room_for_the_others() {
        let turns = Turns::new();
        let turn = |caller: &str| turns.wait(caller.to_owned()).now_or_never();
        let taken = Vec::from_iter((0..REQUESTS_MAX).map_while(|_| turn("greedy")));
        assert_eq!(taken.len(), REQUESTS_PER_CALLER_MAX);
        assert!(turn("other").is_some());

        drop(taken);
        assert!(turn("greedy").is_some());
        assert_eq!(turns.of_caller.lock().len(), 1);
    }
}
