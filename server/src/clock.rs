//! The clocks of a server. The controller's clock counts microseconds of CLOCK_BOOTTIME, which
//! keeps running while the machine sleeps.
//!
//! Consensus uses a clock that stops during sleep. This module converts its instants to moments. A
//! moment may come out too early, but never too late: that would make this leader's lease look
//! longer than it is.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use tenure_core::values::{Moment, Timestamp};

/// The machine counts as having slept when the clocks differ by this many more microseconds than
/// before.
const SLEPT: u64 = 10_000;

/// The result of the last comparison of the two clocks.
pub(crate) struct Clock {
    origin: Instant,
    /// How far CLOCK_BOOTTIME was ahead of the other clock, in microseconds. Never more than the
    /// real difference.
    ahead: u64,
    /// The earliest instant that can be converted, in microseconds after `origin`.
    /// Before that instant, the machine slept for an unknown time.
    trusted: u64,
}

fn micros(of: std::time::Duration) -> u64 {
    u64::try_from(of.as_micros()).unwrap_or(u64::MAX)
}

/// The current time on the controller's clock.
pub(crate) fn now() -> Moment {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let micros = u64::try_from(time.tv_nsec / 1_000).unwrap_or(0);
    Moment(seconds.saturating_mul(1_000_000).saturating_add(micros))
}

/// The wall clock: for times that operators set, the expiry of join tokens and users, key ages, and
/// the history.
pub(crate) fn wall() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let millis = since.unwrap_or_default().as_millis();
    Timestamp(u64::try_from(millis).unwrap_or(u64::MAX))
}

impl Clock {
    pub(crate) fn new() -> Clock {
        let origin = Instant::now();
        let mut clock = Clock {
            origin,
            ahead: 0,
            trusted: 0,
        };
        clock.compare(now(), origin.elapsed());
        clock
    }

    /// Converts an instant of consensus' clock. None when the machine has slept since, or may have.
    pub(crate) fn moment(&mut self, at: Instant) -> Option<Moment> {
        self.compare(now(), self.origin.elapsed());
        self.convert(at.checked_duration_since(self.origin)?)
    }

    /// Read `going_on` first. If this thread pauses between the two readings, the clocks seem
    /// closer than they are. Moments then come out too early, which is safe.
    fn compare(&mut self, going_on: Moment, standing_still: std::time::Duration) {
        let standing_still = micros(standing_still);
        let ahead = going_on.0.saturating_sub(standing_still);
        if ahead > self.ahead.saturating_add(SLEPT) {
            self.ahead = ahead;
            self.trusted = standing_still;
        }
    }

    fn convert(&self, at: std::time::Duration) -> Option<Moment> {
        let at = micros(at);
        (at >= self.trusted).then(|| Moment(self.ahead.saturating_add(at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn clock() -> Clock {
        let mut clock = Clock {
            origin: Instant::now(),
            ahead: 0,
            trusted: 0,
        };
        clock.compare(Moment(500_000), at(0));
        clock
    }

    #[test]
    fn conversion_keeps_the_age_of_a_moment() {
        let mut clock = clock();
        clock.compare(Moment(1_500_000), at(1_000));
        assert_eq!(clock.convert(at(970)), Some(Moment(1_470_000)));
    }

    #[test]
    fn an_instant_from_before_a_suspend_is_not_converted() {
        let mut clock = clock();
        clock.compare(Moment(1_500_000), at(1_000));
        // Three seconds of sleep.
        clock.compare(Moment(4_600_000), at(1_100));
        assert_eq!(clock.convert(at(1_050)), None);
        assert_eq!(clock.convert(at(1_100)), Some(Moment(4_600_000)));
    }

    #[test]
    fn a_stall_between_two_clock_reads_makes_moments_earlier() {
        let mut clock = clock();
        // The second clock was read 200 ms late, so the comparison changes nothing.
        clock.compare(Moment(1_500_000), at(1_200));
        assert_eq!(clock.convert(at(1_000)), Some(Moment(1_500_000)));
        let mut hasty = Clock {
            origin: Instant::now(),
            ahead: 0,
            trusted: 0,
        };
        hasty.compare(Moment(500_000), at(200));
        assert_eq!(hasty.convert(at(200)), Some(Moment(500_000)));
    }

    #[test]
    fn the_clocks_of_this_machine_agree() {
        let mut clock = Clock::new();
        let before = now();
        let moment = clock.moment(Instant::now()).expect("did not sleep");
        assert!(moment <= now());
        assert!(
            moment.0.saturating_add(SLEPT) >= before.0,
            "{moment:?} {before:?}"
        );
    }
}
