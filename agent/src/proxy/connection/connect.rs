//! Finds an instance for a connection.

use std::future::poll_fn;
use std::time::Duration;

use tenure_core::failover::vouching::Discrepancy;
use tenure_core::records::InstanceRole;
use tenure_core::values::Endpoint;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{AGAIN_AFTER, Proxy, Stage};
use crate::driver::net::ConnectionError;
use crate::driver::{SettingsError, Unconfirmed};
use crate::proxy::relay::{Downstream, Upstream};
use crate::proxy::routes::{Durability, Routes};

/// The timeout for connecting to one instance. After it, the proxy tries the next instance.
pub(super) const CONNECT_WITHIN: Duration = Duration::from_millis(500);

/// Why a connection cannot be forwarded to an instance.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("connections_max ({0}) is reached")]
    Full(u64),
    #[error("no {0} is available")]
    NoInstance(InstanceRole),
    #[error(
        "the durable proxy cannot check that writes are replicated, because no agent has reported which kind of store \
         the primary is. Start the primary's agent, or set durable = false, with which a failover can lose writes"
    )]
    NoBarrier,
    #[error(
        "a durable proxy needs the driver {0}, which this program lacks. Add the driver, or set durable = false, with \
         which a failover can lose writes"
    )]
    NoDriver(String),
    #[error("the proxy's settings allow no barrier: {0}")]
    Settings(#[source] SettingsError),
    #[error("{0}: {1}")]
    Unreachable(Endpoint, #[source] ConnectionError),
    #[error("{0}: {1}")]
    Unconfirmed(Endpoint, #[source] Unconfirmed),
    #[error("{0} lost its role or its health")]
    Dropped(Endpoint),
    #[error("the primary {0} is being moved")]
    Switching(Endpoint),
    #[error("no instance responds")]
    Silence,
    #[error("the agents have not said yet whether {0} has the service's data")]
    Unasked(Endpoint),
    #[error(
        "{0} went away, and no agent has vouched since then that it has the service's data. Start the agent of that \
         instance, and let this machine reach its port for pledges"
    )]
    Away(Endpoint),
    #[error("{} is not served, because {}", .0, reason(*.1))]
    Denied(Endpoint, Discrepancy),
}

fn reason(discrepancy: Discrepancy) -> &'static str {
    match discrepancy {
        Discrepancy::Exited => "its agent saw its process exit",
        Discrepancy::OtherIdentity => "its agent says that it was restarted, or has other data",
        Discrepancy::LacksWrites => {
            "it lacks writes that a replica has. Its machine or its data may have been replaced"
        }
        Discrepancy::RefusesLogin => {
            "it refuses the login that a replica accepts. Its machine or its data may have been replaced"
        }
    }
}

impl Proxy {
    /// None if the client has gone, the proxy is draining, or no instance has turned up in time.
    pub(super) async fn wait_for_instance(
        &self,
        client: &mut Downstream,
        number: usize,
        stage: &mut watch::Receiver<Stage>,
    ) -> Option<Upstream> {
        let (began, mut obstacle) = (Instant::now(), None);
        let upstream = tokio::select! {
            upstream = self.connect(number, &mut obstacle) => Some(upstream),
            () = self.until_wait_is_over() => None,
            () = poll_fn(|context| client.poll_gone(context)) => {
                // A request that is discarded must be counted.
                client.has_requests().then_some(())?;
                None
            }
            _ = stage.wait_for(|stage| *stage != Stage::Serving) => return None,
        };
        let mut counters = self.counters.lock();
        if obstacle.is_some() {
            counters.waits.observe(began.elapsed());
        }
        if upstream.is_none() {
            self.note_failure(
                &mut counters.timed_out,
                &obstacle.unwrap_or(Obstacle::Silence),
            );
        }
        upstream
    }

    /// Returns after `wait`, unless the primary only waits for its replicas. A reset would not help
    /// its client then.
    async fn until_wait_is_over(&self) {
        loop {
            sleep(self.config.wait).await;
            let latest = self.output_commit.lock();
            let is_lagging = latest.as_ref().is_some_and(|latest| {
                matches!(latest.commit.error(), Unconfirmed::Lagging(_))
                    && !self.routes.borrow().drops(&latest.primary, true)
            });
            if !is_lagging {
                return;
            }
        }
    }

    pub(super) fn without_target(&self, routes: &Routes) -> Obstacle {
        if routes.lacks_barrier {
            Obstacle::NoBarrier
        } else {
            Obstacle::NoInstance(self.config.role)
        }
    }

    /// Tries the targets until one accepts. `obstacle` says why the connection has to wait.
    pub(super) async fn connect(&self, number: usize, obstacle: &mut Option<Obstacle>) -> Upstream {
        let (mut routes, mut tried) = (self.routes.clone(), 0);
        loop {
            if routes.has_changed().unwrap_or(false) {
                tried = 0;
            }
            let (target, durability) = {
                let routes = routes.borrow_and_update();
                (
                    routes.targets(number).nth(tried).cloned(),
                    routes.durability.clone(),
                )
            };
            let Some(target) = target else {
                if tried == 0 {
                    *obstacle = Some(self.without_target(&routes.borrow()));
                }
                tokio::select! {
                    Ok(()) = routes.changed() => {}
                    () = sleep(AGAIN_AFTER) => {}
                }
                tried = 0;
                continue;
            };
            let connected = tokio::select! {
                // Only this one knows why an instance that is dropped already is not served.
                biased;
                connected = self.connect_to(&target, durability.as_ref(), obstacle) => connected,
                () = self.dropped(&target, durability.is_some()) => Err(Obstacle::Dropped(target.clone())),
            };
            match connected {
                Ok(upstream) => return upstream,
                Err(why) => *obstacle = Some(why),
            }
            tried += 1;
        }
    }

    /// A barrier before the connection and one after an answer are of the same data. So the answer
    /// is of those data too.
    async fn connect_to(
        &self,
        target: &Endpoint,
        durability: Option<&Durability>,
        obstacle: &mut Option<Obstacle>,
    ) -> Result<Upstream, Obstacle> {
        let switching = || Obstacle::Switching(target.clone());
        if self.gate.is_closed(target) {
            return Err(switching());
        }
        let output_commit = match durability {
            Some(durability) => Some(
                self.passed_output_commit(target, durability, obstacle)
                    .await?,
            ),
            None => self.require_voucher(target).map(|()| None)?,
        };
        let stream = self.dialer.connect(target, CONNECT_WITHIN).await;
        let stream = stream.map_err(|why| {
            self.suspect();
            Obstacle::Unreachable(target.clone(), why)
        })?;
        let dialer = self.dialer.clone();
        let upstream = Upstream::new(target.clone(), stream, output_commit, dialer, &self.gate);
        let upstream = upstream.ok_or_else(switching)?;
        // The instance may have gone away while the proxy was connecting.
        if durability.is_none() {
            self.require_voucher(target)?;
        }
        Ok(upstream)
    }
}
