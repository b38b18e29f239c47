//! Tests the way that a client's request would take. The primary's own test write may succeed while
//! a proxy serves nobody.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::values::Endpoint;
use tokio::time::{Instant, sleep, timeout};

use super::Proxy;
use super::connect::{CONNECT_WITHIN, Obstacle};
use crate::driver::net::knock;
use crate::proxy::report::{ProxyReport, REPORTED_AFTER};
use crate::proxy::routes::Durability;

/// The pause between two tests, and the time for a barrier.
const EVERY: Duration = Duration::from_millis(700);
/// A proxy to the primary also tries the instances that could replace it, in every test of this
/// many.
const STANDBYS_EVERY: u64 = 4;

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Tested {
    confirmed_at: Option<Instant>,
    /// Since when all tests have failed, and why the latest one has.
    failure: Option<(Instant, Obstacle)>,
    unreachable: Vec<Endpoint>,
}

impl Proxy {
    pub(in crate::proxy) fn report(&self) -> ProxyReport {
        let tested = self.tested.lock();
        let failure = tested
            .failure
            .as_ref()
            .filter(|(since, _)| since.elapsed() >= REPORTED_AFTER);
        ProxyReport {
            counters: self.counters.lock().clone(),
            confirmed_ms: tested.confirmed_at.map(|at| at.elapsed().into()),
            error: failure.map(|(_, why)| why.to_string()),
            unreachable: tested.unreachable.clone(),
            ..ProxyReport::new(&self.config)
        }
    }

    /// Runs until its future is dropped.
    pub(in crate::proxy) async fn keep_testing(self: Arc<Self>) {
        for round in 0..u64::MAX {
            sleep(EVERY).await;
            // The test may fail before its barrier. Only failing barriers tell idle connections
            // that the proxy is cut off.
            if let Some(latest) = &*self.output_commit.lock() {
                latest.commit.ask();
            }
            let result = self.test().await;
            self.note(result);
            if round % STANDBYS_EVERY == 0 {
                let standbys = self.routes.borrow().standbys.clone();
                let closed = join_all(standbys.into_iter().map(if_closed)).await;
                self.tested.lock().unreachable = closed.into_iter().flatten().collect();
            }
        }
    }

    fn note(&self, result: Result<(), Obstacle>) {
        let (mut tested, now) = (self.tested.lock(), Instant::now());
        let since = tested.failure.take().map_or(now, |(since, _)| since);
        match result {
            Ok(()) => tested.confirmed_at = Some(now),
            Err(why) => tested.failure = Some((since, why)),
        }
    }

    async fn test(&self) -> Result<(), Obstacle> {
        let most = self.config.connections_max;
        if self.counters.lock().connections >= most {
            return Err(Obstacle::Full(most));
        }
        let routes = self.routes.borrow().clone();
        let mut error = self.without_target(&routes);
        for target in routes.groups.iter().flatten() {
            match self.test_target(target, routes.durability.as_ref()).await {
                Ok(()) => return Ok(()),
                Err(why) => error = why,
            }
        }
        Err(error)
    }

    async fn test_target(
        &self,
        target: &Endpoint,
        durability: Option<&Durability>,
    ) -> Result<(), Obstacle> {
        let knocked = knock(target, Instant::now() + CONNECT_WITHIN).await;
        knocked.map_err(|why| Obstacle::Unreachable(target.clone(), why))?;
        let Some(durability) = durability else {
            return self.require_voucher(target);
        };
        let mut obstacle = None;
        let passed = timeout(
            EVERY,
            self.passed_output_commit(target, durability, &mut obstacle),
        )
        .await;
        match passed {
            Ok(passed) => passed.map(drop),
            Err(_) => Err(obstacle.unwrap_or(Obstacle::Silence)),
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
