//! Decides whether an instance may get a new connection: by an agent's voucher, and at a durable
//! proxy by a barrier too.

use std::sync::Arc;

use tenure_core::failover::vouching::Trust;
use tenure_core::values::{Endpoint, Epoch};
use tokio::time::timeout;

use super::connect::Obstacle;
use super::{AGAIN_AFTER, Proxy};
use crate::driver::{Barriers, LentLogin, Unconfirmed};
use crate::proxy::output_commit::{BarrierState, OutputCommit};
use crate::proxy::routes::Durability;

/// An output commit, and its primary.
pub(super) struct LatestCommit {
    pub(super) primary: Endpoint,
    pub(super) commit: Arc<OutputCommit>,
    /// The login of its barriers, if that is not the proxy's own.
    lent: Option<LentLogin>,
    /// Whether a barrier was confirmed while the primary was vouched for. Each later barrier shows
    /// that the data are still those.
    is_vouched: bool,
    /// That of the primary's claim, at the latest connection or test.
    reported_in: Option<Epoch>,
}

impl Proxy {
    /// Fails unless whatever answers at this address may be served.
    pub(super) fn require_voucher(&self, target: &Endpoint) -> Result<(), Obstacle> {
        match self.routes.borrow().trust(target) {
            Trust::Served => Ok(()),
            Trust::Unasked => Err(Obstacle::Unasked(target.clone())),
            Trust::Away => Err(Obstacle::Away(target.clone())),
            Trust::Denied(why) => Err(Obstacle::Denied(target.clone(), why)),
        }
    }

    /// Waits until a recent barrier shows that the primary can confirm answers, and has the data
    /// for which an agent has vouched.
    pub(super) async fn passed_output_commit(
        &self,
        target: &Endpoint,
        durability: &Durability,
        obstacle: &mut Option<Obstacle>,
    ) -> Result<Arc<OutputCommit>, Obstacle> {
        let output_commit = self.output_commit_at(target, durability)?;
        if !output_commit.is_ready() {
            let unconfirmed = || {
                let why = output_commit.error();
                if let Unconfirmed::LoginDenied(_) = why {
                    self.login_denied.notify_waiters();
                }
                Obstacle::Unconfirmed(target.clone(), why)
            };
            let mut passing = std::pin::pin!(output_commit.pass());
            loop {
                match timeout(AGAIN_AFTER, &mut passing).await {
                    Ok(Some(())) => break,
                    Ok(None) => return Err(unconfirmed()),
                    Err(_) => *obstacle = Some(unconfirmed()),
                }
            }
        }
        self.bind(target, &output_commit)?;
        Ok(output_commit)
    }

    pub(super) fn barriers_of(&self, durability: &Durability) -> Result<Barriers, Obstacle> {
        let source = self.barriers.get(durability.driver.as_str());
        let source = source.ok_or_else(|| Obstacle::NoDriver(durability.driver.clone()))?;
        let barriers = source.with(durability.lent.as_ref());
        barriers.map_err(Obstacle::Settings)
    }

    /// The output commit for new connections. Only an instance that is vouched for gets a new one.
    pub(super) fn output_commit_at(
        &self,
        target: &Endpoint,
        durability: &Durability,
    ) -> Result<Arc<OutputCommit>, Obstacle> {
        let mut slot = self.output_commit.lock();
        let is_current = |latest: &&mut LatestCommit| {
            latest.primary == *target && latest.lent == durability.lent
        };
        if let Some(latest) = slot.as_mut().filter(is_current) {
            if latest.commit.condition().borrow().barriers != BarrierState::Ended {
                return match self.require_voucher(target) {
                    Err(why @ Obstacle::Denied(..)) => Err(why),
                    Err(why) if !latest.is_vouched => Err(why),
                    Ok(()) | Err(_) => Ok(latest.commit.clone()),
                };
            }
            // A barrier has found other data. That is news unless the log has reported the restart.
            if std::mem::take(&mut latest.is_vouched)
                && latest.reported_in == self.reported_in(target)
            {
                self.change_trust(target, Trust::after_absence);
            }
        }
        self.require_voucher(target)?;
        let barriers = self.barriers_of(durability)?;
        let commit = Arc::new(OutputCommit::new(
            || barriers(target),
            self.routes.clone(),
            durability.lent.is_some().then(|| durability.clone()),
            self.config.wait,
        ));
        *slot = Some(LatestCommit {
            primary: target.clone(),
            commit: commit.clone(),
            lent: durability.lent.clone(),
            is_vouched: false,
            reported_in: None,
        });
        Ok(commit)
    }

    /// Joins a confirmed barrier with a voucher. The first barrier binds itself to whatever has
    /// answered, so it needs one. Each later barrier is one.
    fn bind(&self, target: &Endpoint, commit: &Arc<OutputCommit>) -> Result<(), Obstacle> {
        let mut slot = self.output_commit.lock();
        let is_it = |latest: &&mut LatestCommit| Arc::ptr_eq(&latest.commit, commit);
        let latest = slot.as_mut().filter(is_it);
        let latest = latest.ok_or_else(|| Obstacle::Dropped(target.clone()))?;
        match self.require_voucher(target) {
            Ok(()) => {}
            Err(Obstacle::Away(_)) if latest.is_vouched => {
                self.change_trust(target, |trust| match trust {
                    Trust::Away => Trust::Served,
                    Trust::Unasked | Trust::Served | Trust::Denied(_) => trust,
                });
            }
            Err(why) => return Err(why),
        }
        (latest.is_vouched, latest.reported_in) = (true, self.reported_in(target));
        Ok(())
    }

    fn reported_in(&self, target: &Endpoint) -> Option<Epoch> {
        self.routes.borrow().claims.get(target)?.reported_in
    }

    fn change_trust(&self, target: &Endpoint, change: impl FnOnce(Trust) -> Trust) {
        if let Some(vouchers) = self.vouchers.upgrade() {
            vouchers.update(target, |claim| change(claim.trust));
        }
    }
}
