//! Leases that no cluster has granted. They are only for `tenure-test-support`, and may change in
//! any version.

use super::Validity;
use crate::clock;
use tenure_core::values::{Epoch, Millis};

const DAY: Millis = Millis(24 * 3_600_000);

/// A lease that outlasts any test.
#[must_use]
pub fn grant(epoch: Epoch) -> Validity {
    Validity::new(epoch, clock::now().after(DAY))
}

/// Lets a lease run out now.
pub fn expire(lease: &Validity) {
    lease.renew(clock::now());
}
