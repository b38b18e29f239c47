//! The right to act as primary, and its end.

use crate::clock;
use std::time::Duration;
use tenure_core::values::{Epoch, Millis, Moment};
use tokio::sync::watch;

/// Tells whether this instance may act as primary. All clones tell the same.
///
/// A check covers only the moment of the call: the process may freeze right after it. So send the
/// [epoch](Self::epoch) with each request, and let the receiver refuse an epoch below the highest
/// that it has seen.
#[derive(Debug, Clone)]
pub struct Validity {
    epoch: Epoch,
    /// Readers and the writer read the clock while they hold this lock. So no renewal follows an
    /// answer of "expired".
    term: watch::Sender<Term>,
}

#[derive(Debug)]
struct Term {
    until: Moment,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Active,
    /// The holder was asked to stop. The lease is still renewed, but not beyond this moment.
    WindingDown(Moment),
    Revoked,
}

impl Term {
    /// Zero once the holder must stop.
    fn valid_for(&self) -> Duration {
        match self.stage {
            Stage::Active => clock::until(self.until),
            Stage::WindingDown(_) | Stage::Revoked => Duration::ZERO,
        }
    }

    fn is_renewable(&self) -> bool {
        self.stage != Stage::Revoked && !clock::until(self.until).is_zero()
    }
}

impl Validity {
    pub(crate) fn new(epoch: Epoch, until: Moment) -> Self {
        let term = watch::Sender::new(Term {
            until,
            stage: Stage::Active,
        });
        Self { epoch, term }
    }

    /// The fencing token. Each later primary of the service has a higher one.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether the instance may act as primary now. Once false, it stays false.
    ///
    /// This reads the clock and needs no other thread. So it is right also just after the process
    /// was stopped, or the machine slept.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.term.borrow().valid_for().is_zero()
    }

    /// The time after which a successor may begin without waiting for this instance. Each renewal
    /// raises it, to 1 s by default. In a planned move the renewals go on after
    /// [`lost`](Self::lost), for up to the service's `stop_timeout`. So work may be finished for as
    /// long as this is not zero.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        clock::until(self.term.borrow().until)
    }

    /// Waits until [`is_valid`](Self::is_valid) is false: the role is to move, or nobody has
    /// renewed the lease. You may drop the future and call again. It needs a Tokio runtime.
    pub async fn lost(&self) {
        let mut term = self.term.subscribe();
        loop {
            let left = term.borrow_and_update().valid_for();
            if left.is_zero() {
                return;
            }
            drop(tokio::time::timeout(left, term.changed()).await);
        }
    }

    pub(crate) fn renew(&self, until: Moment) {
        self.term.send_if_modified(|term| {
            let earlier = term.until;
            if term.is_renewable() {
                term.until = match term.stage {
                    Stage::WindingDown(limit) => until.min(limit),
                    Stage::Active | Stage::Revoked => until,
                };
            }
            // A waiter checks again at the earlier end, so a renewal need not wake it. But a
            // restore of the servers can shorten the lease, and the waiter would then sleep past
            // its end.
            term.until < earlier || term.valid_for().is_zero()
        });
    }

    pub(crate) fn revoke(&self) {
        self.term.send_if_modified(|term| {
            std::mem::replace(&mut term.stage, Stage::Revoked) != Stage::Revoked
        });
    }

    /// Asks the holder to stop within this time. A second request does not prolong it.
    pub(crate) fn wind_down(&self, within: Millis) {
        self.term.send_modify(|term| {
            if term.stage == Stage::Active {
                // The time that remains was promised already.
                term.stage = Stage::WindingDown(clock::now().after(within).max(term.until));
            }
        });
    }

    /// Whether the lease is valid, or its holder is winding down in time.
    pub(crate) fn is_renewable(&self) -> bool {
        self.term.borrow().is_renewable()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::Millis;

    #[tokio::test]
    async fn a_lease_ends_by_the_clock_alone_and_no_renewal_brings_it_back() {
        let lease = Validity::new(Epoch(1), clock::now().after(Millis(5)));
        lease.lost().await;
        lease.renew(clock::now().after(Millis(3_600_000)));
        assert_eq!(
            (lease.is_valid(), lease.remaining()),
            (false, Duration::ZERO)
        );
    }

    #[tokio::test]
    async fn a_waiter_notices_the_end_of_a_lease_that_was_shortened() {
        let lease = Validity::new(Epoch(1), clock::now().after(Millis(3_600_000)));
        let waiter = tokio::spawn({
            let lease = lease.clone();
            async move { lease.lost().await }
        });
        tokio::task::yield_now().await;
        lease.renew(clock::now().after(Millis(100)));
        let noticed = tokio::time::timeout(Duration::from_secs(10), waiter).await;
        assert!(noticed.is_ok() && !lease.is_valid());
    }

    #[tokio::test]
    async fn a_revoked_lease_leaves_its_rest_to_wind_down() {
        let lease = Validity::new(Epoch(1), clock::now().after(Millis(3_600_000)));
        assert!(lease.is_valid());
        tokio::join!(biased; lease.lost(), async { lease.revoke() });
        assert!(!lease.is_valid() && !lease.remaining().is_zero());
    }
}
