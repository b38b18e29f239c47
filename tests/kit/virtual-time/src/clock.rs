//! Replaces the operating system's clocks for a simulation's thread.
//!
//! This module overrides `clock_gettime` of the C library, so the code under test reads its clocks
//! as it does in production. Within a tokio runtime, whose clock must be paused, every clock
//! follows that runtime. A thread that has not called [`begin`] keeps the real clocks.

// Overriding the C library needs `unsafe`. Only tests link this crate.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use libc::{clockid_t, timespec};
use tokio::runtime::{self, Handle};

/// The start values of the monotonic clock and the wall clock.
const BEGIN: Duration = Duration::from_secs(100_000);
const WALL: Duration = Duration::from_secs(1_800_000_000);

thread_local! {
    /// The time that the clocks show outside any runtime. None on a thread with real clocks.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Outside a runtime, tokio's clock reads the system's, which would ask tokio again.
    static IS_ASKING_TOKIO: Cell<bool> = const { Cell::new(false) };
    /// By how many seconds the wall clock is ahead within each runtime where it is wrong.
    static WALL_AHEAD: RefCell<Vec<(runtime::Id, i64)>> = const { RefCell::new(Vec::new()) };
}

/// Switches this thread to simulated clocks, for the rest of its life.
pub fn begin() {
    ELAPSED.set(Some(Duration::ZERO));
    ORIGIN.set(Some(Instant::now()));
}

/// Sets the time since [`begin`] that this thread's clocks show outside any runtime.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(Some(elapsed));
}

/// The simulated time since [`begin`], by the clock of the calling runtime. None on a thread with
/// real clocks.
#[must_use]
pub fn elapsed() -> Option<Duration> {
    let outside = ELAPSED.get()?;
    let Some(origin) = ORIGIN.get() else {
        return Some(outside);
    };
    if IS_ASKING_TOKIO.replace(true) {
        return Some(outside);
    }
    let now = tokio::time::Instant::now().into_std();
    IS_ASKING_TOKIO.set(false);
    Some(now.saturating_duration_since(origin))
}

/// Puts the wall clock within one runtime this many seconds ahead, or behind if the number is
/// negative. Its other clocks are not affected.
pub fn set_wall_ahead(runtime: runtime::Id, seconds: i64) {
    WALL_AHEAD.with_borrow_mut(|wrong| {
        wrong.retain(|(other, _)| *other != runtime);
        wrong.push((runtime, seconds));
    });
}

fn wall_ahead() -> Option<i64> {
    let own = Handle::try_current().ok()?.id();
    let ahead = WALL_AHEAD.try_with(|wrong| {
        let wrong = wrong.borrow();
        let found = wrong.iter().find(|(runtime, _)| *runtime == own);
        found.map(|(_, seconds)| *seconds)
    });
    ahead.ok().flatten()
}

/// What a clock shows. None if the system must answer.
fn read(clock: clockid_t) -> Option<Duration> {
    ELAPSED.get()?;
    match clock {
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_BOOTTIME => Some(BEGIN + elapsed()?),
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            let ahead = wall_ahead().unwrap_or(0);
            let at_begin = Duration::from_secs(WALL.as_secs().saturating_add_signed(ahead));
            Some(at_begin + elapsed()?)
        }
        _ => None,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, into: *mut timespec) -> c_int {
    type Hidden = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
    static HIDDEN: OnceLock<Hidden> = OnceLock::new();
    let Some(time) = read(clock) else {
        // SAFETY: the C library has a function with this name and this signature.
        let hidden = HIDDEN.get_or_init(|| unsafe {
            let found = libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr());
            std::mem::transmute::<*mut c_void, Hidden>(found)
        });
        // SAFETY: same contract, same arguments.
        return unsafe { hidden(clock, into) };
    };
    let time = timespec {
        tv_sec: libc::time_t::try_from(time.as_secs()).unwrap_or(0),
        tv_nsec: libc::c_long::from(time.subsec_nanos().cast_signed()),
    };
    // SAFETY: the caller passes a valid pointer to a `timespec`.
    unsafe { into.write(time) };
    0
}
