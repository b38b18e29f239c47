//! The clock of leases. It never goes back, and it keeps counting while the machine sleeps.

use rustix::time::{ClockId, clock_gettime};
use tenure_core::values::Moment;

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// On macOS, this clock counts the time of sleep.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The present time.
#[must_use]
pub fn now() -> Moment {
    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let micros = u64::try_from(time.tv_nsec).unwrap_or(0) / 1_000;
    Moment(seconds.saturating_mul(1_000_000).saturating_add(micros))
}

/// The time until a moment. 0 if it has passed.
pub(crate) fn until(moment: Moment) -> std::time::Duration {
    std::time::Duration::from_micros(moment.0.saturating_sub(now().0))
}
