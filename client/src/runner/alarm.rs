//! The alarm that wakes the runner when a lease ends.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_core::values::Moment;

use crate::clock::now;

/// Rings at a time of the clock of leases. A timer of the tokio runtime stops while the machine
/// sleeps, so it would ring too late after that. This alarm rings as soon as the machine wakes.
#[derive(Debug)]
pub(crate) struct Alarm(Kind);

#[derive(Debug)]
enum Kind {
    #[cfg(target_os = "linux")]
    Kernel(kernel::Timer),
    /// For simulations and for systems without such a timer: when to ring by the runtime's time, in
    /// microseconds.
    Runtime(AtomicU64),
}

/// The alarm is not set.
const NEVER: u64 = u64::MAX;

impl Alarm {
    /// Makes an alarm that is not set yet. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The system's error if it provides no timer.
    pub(crate) fn new() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if !tenure_proto::net::is_simulated() {
            return Ok(Self(Kind::Kernel(kernel::Timer::new()?)));
        }
        Ok(Self(Kind::Runtime(AtomicU64::new(NEVER))))
    }

    /// Sets the time to ring, in place of an earlier one. The alarm rings at once if that time has
    /// passed.
    ///
    /// # Errors
    /// The system's error. A retry does not help.
    pub(crate) fn set(&self, at: Moment) -> io::Result<()> {
        match &self.0 {
            #[cfg(target_os = "linux")]
            Kind::Kernel(timer) => timer.set(at)?,
            Kind::Runtime(due) => due.store(at.0, Ordering::Relaxed),
        }
        Ok(())
    }

    /// Waits until the alarm rings. May be cancelled and called again.
    ///
    /// # Errors
    /// The system's error. A retry does not help.
    pub(crate) async fn rings(&self) -> io::Result<()> {
        match &self.0 {
            #[cfg(target_os = "linux")]
            Kind::Kernel(timer) => timer.rings().await,
            Kind::Runtime(due) => rings_at(due).await,
        }
    }
}

#[cfg(target_os = "linux")]
mod kernel {
    use std::io;
    use std::os::fd::OwnedFd;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tenure_core::values::Moment;
    use tokio::io::{Interest, unix::AsyncFd};

    #[derive(Debug)]
    pub(super) struct Timer(AsyncFd<OwnedFd>);

    impl Timer {
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
            #[expect(
                deprecated,
                reason = "unsound for what changes or closes its descriptor; an OwnedFd does neither"
            )]
            let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
            Ok(Self(timer))
        }

        pub(super) fn set(&self, at: Moment) -> io::Result<()> {
            // The value 0 would switch the timer off.
            let micros = at.0.max(1);
            let setting = Itimerspec {
                it_interval: Timespec {
                    tv_sec: 0,
                    tv_nsec: 0,
                },
                it_value: Timespec {
                    tv_sec: i64::try_from(micros / 1_000_000).unwrap_or(i64::MAX),
                    tv_nsec: i64::try_from(micros % 1_000_000 * 1_000).unwrap_or(0),
                },
            };
            timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &setting)?;
            Ok(())
        }

        pub(super) async fn rings(&self) -> io::Result<()> {
            loop {
                let mut ready = self.0.readable().await?;
                let mut count = [0; 8];
                let read = ready.try_io(|timer| Ok(rustix::io::read(timer.get_ref(), &mut count)?));
                match read {
                    Ok(read) => return read.map(drop),
                    // The alarm was set again after it had rung.
                    Err(_would_block) => {}
                }
            }
        }
    }
}

/// Waits until the time that is set now. That time must not change during the wait.
async fn rings_at(due: &AtomicU64) -> io::Result<()> {
    let at = due.load(Ordering::Relaxed);
    if at == NEVER {
        return std::future::pending().await;
    }
    tokio::time::sleep(Duration::from_micros(at.saturating_sub(now().0))).await;
    due.store(NEVER, Ordering::Relaxed);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::values::Millis;

    const BOUND: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn the_alarm_rings_when_it_is_due_and_not_before() {
        let alarm = Alarm::new().unwrap();
        let due = now().after(Millis(20));
        alarm.set(due).unwrap();
        let rung = tokio::time::timeout(BOUND, alarm.rings()).await;
        rung.expect("it rings").unwrap();
        assert!(now() >= due);
        alarm.set(now().after(Millis(3_600_000))).unwrap();
        alarm.set(Moment(0)).unwrap();
        let rung = tokio::time::timeout(BOUND, alarm.rings()).await;
        rung.expect("an alarm in the past rings at once").unwrap();
    }

    #[tokio::test]
    async fn a_later_setting_replaces_an_earlier_one() {
        let alarm = Alarm::new().unwrap();
        alarm.set(Moment(0)).unwrap();
        let due = now().after(Millis(30));
        alarm.set(due).unwrap();
        let rung = tokio::time::timeout(BOUND, alarm.rings()).await;
        rung.expect("it rings").unwrap();
        assert!(now() >= due);
    }
}
