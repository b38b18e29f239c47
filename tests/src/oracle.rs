//! The oracle of promise 10 for real stores. Writers are the prober: they share no code with the health.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_client::Client;
use tenure_core::{ServiceName, Severity};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How often the oracle compares the health with the writers.
const EVERY: Duration = Duration::from_millis(500);
/// How long the two may disagree.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);

/// Compares the leader's health of a service with what its writers see. Dropping it panics if they have disagreed.
#[derive(Debug)]
pub struct Oracle {
    wrong: Arc<Mutex<Option<String>>>,
    _task: JoinSet<()>,
}

impl Oracle {
    /// Starts to compare. `acknowledged` counts the writes that were confirmed to the writers.
    #[must_use]
    pub fn start(
        client: &Client,
        service: &ServiceName,
        acknowledged: watch::Receiver<u64>,
    ) -> Self {
        let (wrong, mut task) = (Arc::new(Mutex::new(None)), JoinSet::new());
        let (client, service, found) = (client.clone(), service.clone(), wrong.clone());
        task.spawn(async move {
            let what = first_disagreement(&client, &service, acknowledged).await;
            *found.lock() = Some(what);
        });
        Self { wrong, _task: task }
    }
}

impl Drop for Oracle {
    fn drop(&mut self) {
        if let Some(what) = self.wrong.lock().take()
            && !std::thread::panicking()
        {
            panic!("for more than {SETTLES_WITHIN:?}, {what}");
        }
    }
}

async fn first_disagreement(
    client: &Client,
    service: &ServiceName,
    acknowledged: watch::Receiver<u64>,
) -> String {
    let mut agreed = Instant::now();
    loop {
        let before = *acknowledged.borrow();
        sleep(EVERY).await;
        let works = *acknowledged.borrow() > before;
        // Without a leader there is no health, and every surface says so.
        let found = timeout(EVERY, client.admin().findings(service)).await;
        let found = found.ok().and_then(Result::ok);
        match (works, found.as_ref().map(Severity::worst)) {
            (true, Some(Severity::Critical)) | (false, Some(Severity::Ok | Severity::Warning)) => {
                if agreed.elapsed() > SETTLES_WITHIN {
                    let writes = if works { "succeed" } else { "fail" };
                    return format!("writes {writes}, but the health is {found:?}");
                }
            }
            _ => agreed = Instant::now(),
        }
    }
}
