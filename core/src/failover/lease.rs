//! Lease arithmetic. Two primaries could take writes at once if a lease ended at the granter first.
//! So the holder always stops first.
//!
//! Both sides count the same duration, each on its own clock. The holder starts when it sends the
//! request, before the granter knows of it. The granter starts when it sends the grant, and adds
//! the allowed clock drift.
//!
//! A service has the cluster's lease unless its policy sets another. The log remembers the longest
//! one that its primary may hold (`Assignment::lease_limit`). A roll call, a join, a node that has
//! just booted and a new leader all wait for that lease, so none of them needs to know which policy
//! was in force when a grant was made.
//!
//! Gray and Cheriton, "Leases: an efficient fault-tolerant mechanism for distributed file cache
//! consistency" (SOSP 1989), with the drift counted on the granter's side alone.

use crate::values::{Millis, Moment};

/// Moments are truncated to milliseconds. This allows 1 ms for each side.
const ROUNDING: Millis = Millis(2);

/// When the holder must stop. `sent` is when it sent the message that the grant answers.
#[must_use]
pub fn leaseholder_until(sent: Moment, lease: Millis) -> Moment {
    sent.after(lease)
}

/// Until when the granter must assume that the holder still acts. `spoke` is when the granter sent
/// the grant. The drift is added because the holder's clock may be slower.
#[must_use]
pub fn granter_until(spoke: Moment, lease: Millis, drift_permille: u32) -> Moment {
    spoke.after(cautious(lease, drift_permille))
}

/// The longest time that a duration of another clock can take on this clock.
#[must_use]
pub fn cautious(lease: Millis, drift_permille: u32) -> Millis {
    let drift = lease
        .0
        .saturating_mul(drift_permille.into())
        .div_ceil(1_000);
    lease.plus(Millis(drift)).plus(ROUNDING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_granter_alone_adds_drift_and_rounding() {
        let (begun, lease) = (Moment(5), Millis(1_001));
        assert_eq!(leaseholder_until(begun, lease), Moment(1_001_005));
        assert_eq!(cautious(lease, 0), Millis(1_003));
        // The drift is 1.001 ms, and counts as 2 ms.
        assert_eq!(cautious(lease, 1), Millis(1_005));
        assert_eq!(granter_until(begun, lease, 1), Moment(1_005_005));
    }

    #[test]
    fn the_holder_stops_first_at_every_rate_within_the_drift() {
        let lease = Millis(1_000);
        for permille in [0u64, 1, 10, 100] {
            let drift = u32::try_from(permille).unwrap();
            // The holder's clock is slower by the whole drift: its second lasts longer.
            let holder_real = leaseholder_until(Moment(0), lease).0 * (1_000 + permille) / 1_000;
            let granter_real = granter_until(Moment(0), lease, drift).0;
            assert!(holder_real < granter_real, "{permille}");
        }
    }
}
