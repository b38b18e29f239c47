//! The right to act as primary, and its end.

use crate::clock;
use std::time::Duration;
use tenure_core::{Epoch, Moment};
use tokio::sync::watch;

/// Tells whether this instance may act as primary. All clones tell the same.
///
/// A check covers only the moment of the call: the process may freeze right after it. So send the
/// [epoch](Self::epoch) with each request, and let the receiver refuse an epoch below the highest that it has seen.
#[derive(Debug, Clone)]
pub struct Validity {
    epoch: Epoch,
    /// Readers and the writer read the clock while they hold this lock. So no renewal follows an answer of "expired".
    term: watch::Sender<Term>,
}

#[derive(Debug)]
struct Term {
    until: Moment,
    is_revoked: bool,
}

impl Term {
    /// Zero once the lease is over.
    fn valid_for(&self) -> Duration {
        match self.is_revoked {
            true => Duration::ZERO,
            false => clock::until(self.until),
        }
    }
}

impl Validity {
    pub(crate) fn new(epoch: Epoch, until: Moment) -> Self {
        let is_revoked = false;
        let term = watch::Sender::new(Term { until, is_revoked });
        Self { epoch, term }
    }

    /// The fencing token. Each later primary of the service has a higher one.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether the instance may act as primary now. Once false, it stays false.
    ///
    /// This reads the clock and needs no other thread. So it is right also just after the process was stopped, or
    /// the machine slept.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.term.borrow().valid_for().is_zero()
    }

    /// The time after which a successor may begin without waiting for this instance. Each renewal raises it, to
    /// 1 s by default. After [`lost`](Self::lost) it is the time that is left to wind down, and may be zero.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        clock::until(self.term.borrow().until)
    }

    /// Waits until [`is_valid`](Self::is_valid) is false: the role is to move, or nobody has renewed the lease.
    /// You may drop the future and call again. It needs a Tokio runtime.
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
            if !term.valid_for().is_zero() {
                term.until = until;
            }
            // A waiter checks again at the earlier end, so a renewal need not wake it.
            term.valid_for().is_zero()
        });
    }

    pub(crate) fn revoke(&self) {
        self.term
            .send_if_modified(|term| !std::mem::replace(&mut term.is_revoked, true));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::Millis;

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
    async fn a_revoked_lease_leaves_its_rest_to_wind_down() {
        let lease = Validity::new(Epoch(1), clock::now().after(Millis(3_600_000)));
        assert!(lease.is_valid());
        tokio::join!(biased; lease.lost(), async { lease.revoke() });
        assert!(!lease.is_valid() && !lease.remaining().is_zero());
    }
}
