//! Makes a proxy durable while the primary's agent asks for that, with the login that it lends.
//!
//! The proxy first tries that login. A rule of the database that keeps it out must not stop the
//! applications, so the proxy then serves as before, and the agent names its clients in the health.
//! A reply that already waits for a barrier leaves only with one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::Proxy;
use super::connect::Obstacle;
use crate::driver::{BarrierOffer, Unconfirmed};
use crate::proxy::relay::Upstream;
use crate::proxy::routes::{Durability, Routes};

/// The pause after a failed trial doubles from the first to the second. The database logs each.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];

impl Proxy {
    /// Runs until its future is dropped.
    pub(in crate::proxy) async fn follow_offers(
        self: Arc<Self>,
        mut offers: watch::Receiver<BarrierOffer>,
        routes: watch::Sender<Routes>,
    ) {
        loop {
            let offer = offers.borrow_and_update().clone();
            let obeying = async {
                self.accept(offer, &routes).await;
                self.serve_through_denials(&routes).await;
            };
            tokio::select! {
                () = obeying => {}
                changed = offers.changed() => if changed.is_err() {
                    return;
                }
            }
        }
    }

    /// A login that has passed its trial can be denied later, such as by the next primary.
    async fn serve_through_denials(&self, routes: &watch::Sender<Routes>) {
        loop {
            self.login_denied.notified().await;
            let borrowed = routes.borrow().borrowed().cloned();
            if borrowed.is_some() {
                self.switch_to(None, routes).await;
                self.switch_to(borrowed, routes).await;
            }
        }
    }

    async fn accept(&self, offer: BarrierOffer, routes: &watch::Sender<Routes>) {
        let wanted = match offer {
            BarrierOffer::Unknown => return,
            BarrierOffer::NotNeeded => None,
            BarrierOffer::Lent { driver, login } => Some(Durability {
                driver,
                instances: Vec::new(),
                lent: Some(login),
            }),
        };
        self.switch_to(wanted, routes).await;
    }

    async fn switch_to(&self, wanted: Option<Durability>, routes: &watch::Sender<Routes>) {
        let is_due = |routes: &Routes| {
            let is_of_log = routes.durability.is_some() && routes.borrowed().is_none();
            !is_of_log && !routes.is_final && routes.durability != wanted
        };
        if let Some(durability) = wanted.as_ref().filter(|_| is_due(&routes.borrow())) {
            self.until_barrier_works(durability).await;
        }
        let has_changed = routes.send_if_modified(|routes| {
            let is_due = is_due(routes);
            if is_due {
                routes.durability.clone_from(&wanted);
            }
            is_due
        });
        if has_changed {
            // Its barriers would go on for nobody, and its error count against the next trial.
            self.output_commit.lock().take_if(|_| wanted.is_none());
            let (service, is_durable) = (&self.config.service, wanted.is_some());
            tracing::info!(%service, is_durable, "the proxy has changed whether replies wait for a barrier");
        }
    }

    async fn until_barrier_works(&self, durability: &Durability) {
        let ([mut pause, longest], mut logged) = (PAUSES, None);
        while let Err(why) = self.try_barrier(durability).await {
            let why = why.to_string();
            if pause == longest && logged.as_ref() != Some(&why) {
                tracing::warn!(service = %self.config.service, "the proxy is not durable, so a failover can lose a \
                    commit that was cancelled ({why}). It keeps trying");
                logged = Some(why);
            }
            sleep(pause).await;
            pause = longest.min(pause * 2);
        }
    }

    async fn try_barrier(&self, durability: &Durability) -> Result<(), Obstacle> {
        let target = self.routes.borrow().kept.first().cloned();
        let target = target.ok_or(Obstacle::NoInstance(self.config.role))?;
        self.require_voucher(&target)?;
        let mut barrier = self.barriers_of(durability)?(&target);
        match barrier.confirm(&durability.instances).await {
            // While the replicas lag, the clients need the barriers most.
            Ok(()) | Err(Unconfirmed::Lagging(_)) => Ok(()),
            Err(why) => Err(Obstacle::Unconfirmed(target, why)),
        }
    }

    /// Makes the replies of an open connection wait too. Such barriers need no session, so its
    /// client notices nothing.
    pub(super) fn cover(&self, upstream: &mut Upstream) {
        let borrowed = self.routes.borrow().borrowed().cloned();
        if let Some(durability) = borrowed
            && let Ok(commit) = self.output_commit_at(&upstream.target, &durability)
        {
            upstream.join(commit);
        }
    }
}
