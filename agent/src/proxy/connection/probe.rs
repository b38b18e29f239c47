//! Tests the way that a client's request would take. The primary's own test write may succeed while a proxy serves nobody.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{Endpoint, Note, ProxyStatus};
use tokio::time::{Instant, sleep, timeout};

use super::{CONNECT_WITHIN, Counters, NO_BARRIER, Proxy};
use crate::driver::net::knock;

/// The pause between two tests, and the time for a barrier.
const EVERY: Duration = Duration::from_millis(700);
/// How long the tests must fail before that is reported. Clients wait through a shorter failure.
const REPORTED_AFTER: Duration = Duration::from_millis(1_500);
/// A proxy to the primary also tries the instances that could replace it, in every test of this many.
const STANDBYS_EVERY: u64 = 4;

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Tested {
    confirmed_at: Option<Instant>,
    /// Since when all tests have failed, and why the latest one has.
    failure: Option<(Instant, String)>,
    unreachable: Vec<Endpoint>,
}

impl Counters {
    pub(crate) fn status(&self) -> ProxyStatus {
        let tested = self.tested.lock();
        let failure = tested
            .failure
            .as_ref()
            .filter(|(since, _)| since.elapsed() >= REPORTED_AFTER);
        ProxyStatus {
            service: self.service.clone(),
            role: self.role,
            listen: Note::truncated(&self.listen),
            confirmed: tested.confirmed_at.map(|at| at.elapsed().into()),
            error: failure.map(|(_, why)| Note::truncated(why)),
            unreachable: tested.unreachable.clone(),
        }
    }
}

impl Proxy {
    /// Runs until its future is dropped.
    pub(in crate::proxy) async fn keep_testing(self: Arc<Self>) {
        for round in 0..u64::MAX {
            sleep(EVERY).await;
            // A barrier would hang in the pause of a switchover.
            if self
                .output_commit
                .lock()
                .as_ref()
                .is_some_and(|(_, it)| it.expects_pause())
            {
                continue;
            }
            let result = self.test().await;
            self.note(result);
            if round % STANDBYS_EVERY == 0 {
                let standbys = self.routes.borrow().standbys.clone();
                let closed = join_all(standbys.into_iter().map(if_closed)).await;
                self.counters.tested.lock().unreachable = closed.into_iter().flatten().collect();
            }
        }
    }

    fn note(&self, result: Result<(), String>) {
        let (mut tested, now) = (self.counters.tested.lock(), Instant::now());
        let since = tested.failure.take().map_or(now, |(since, _)| since);
        match result {
            Ok(()) => tested.confirmed_at = Some(now),
            Err(why) => tested.failure = Some((since, why)),
        }
    }

    async fn test(&self) -> Result<(), String> {
        let most = self.config.connections_max;
        if self.counters.connections.load(Relaxed) >= most {
            return Err(format!("connections_max ({most}) is reached"));
        }
        let routes = self.routes.borrow().clone();
        let mut error = match routes.lacks_barrier {
            true => NO_BARRIER.to_owned(),
            false => format!("it knows of no {}", self.config.role),
        };
        let driver = routes.durability.as_ref().map(|it| it.driver.as_str());
        for target in routes.groups.iter().flatten() {
            match self.test_target(target, driver).await {
                Ok(()) => return Ok(()),
                Err(why) => error = why,
            }
        }
        Err(error)
    }

    async fn test_target(&self, target: &Endpoint, driver: Option<&str>) -> Result<(), String> {
        let knocked = knock(target, Instant::now() + CONNECT_WITHIN).await;
        knocked.map_err(|why| format!("{target}: {why}"))?;
        let Some(driver) = driver else {
            return Ok(());
        };
        let mut obstacle = None;
        let passed = timeout(
            EVERY,
            self.passed_output_commit(target, driver, &mut obstacle),
        )
        .await;
        match passed {
            Ok(passed) => passed.map(drop).map_err(|why| why.to_string()),
            Err(_) => Err(obstacle.unwrap_or_else(|| format!("{target} does not respond"))),
        }
    }
}

/// One lost packet is no fault, so this tries twice.
async fn if_closed(standby: Endpoint) -> Option<Endpoint> {
    for _ in 0..2 {
        knock(&standby, Instant::now() + CONNECT_WITHIN)
            .await
            .err()?;
    }
    Some(standby)
}
