//! Replaces the operating system's clocks and random numbers for the simulation's thread.
//!
//! This module overrides the C library's functions, so the code under test is the production code.
//! A thread that never called [`begin`] keeps the real ones.

// Overriding the C library needs `unsafe`. This program is only a test.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_uint, c_void};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use libc::{clockid_t, size_t, ssize_t, timespec};
use tenure_dice::Dice;
use tokio::runtime::{self, Handle};

use crate::hosts::NODES;
use crate::servers::SERVERS;

/// The start values of the monotonic clock and the wall clock.
const BEGIN: Duration = Duration::from_secs(100_000);
const WALL: Duration = Duration::from_secs(1_800_000_000);
const YEAR_SECONDS: i64 = 365 * 86_400;

/// The wall clock of a server or a node.
struct WallClock {
    /// The runtime of the host's present process, by which a caller of the C library is recognized.
    runtime: Cell<Option<runtime::Id>>,
    years_wrong: Cell<i64>,
}

impl WallClock {
    const fn right() -> Self {
        Self {
            runtime: Cell::new(None),
            years_wrong: Cell::new(0),
        }
    }
}

thread_local! {
    static WALL_CLOCKS: [WallClock; SERVERS + NODES] = const { [const { WallClock::right() }; SERVERS + NODES] };
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
    static LOOKING: Cell<bool> = const { Cell::new(false) };
    static DICE: Cell<Option<Dice>> = const { Cell::new(None) };
}

/// The random state for other threads. 0 while no simulation runs.
static BESIDE: AtomicU64 = AtomicU64::new(0);

/// Switches this thread to simulated clocks, and to random numbers from `seed`.
pub fn begin(seed: u64) {
    let chance = seed ^ 0x7e17_0e51_0a11_0c8d;
    DICE.set(Some(Dice::new(chance)));
    BESIDE.store(chance | 1, Ordering::Relaxed);
    ELAPSED.set(Some(Duration::ZERO));
    ORIGIN.set(Some(Instant::now()));
}

/// Sets the time that this thread's clocks show outside any host's runtime.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(Some(elapsed));
}

/// The elapsed simulated time, by the clock of the calling host.
pub fn elapsed() -> Option<Duration> {
    let outside = ELAPSED.get()?;
    let origin = ORIGIN.get()?;
    if LOOKING.replace(true) {
        return Some(outside);
    }
    // Within a host this is the time of its runtime, which goes on between two steps of the
    // simulation.
    let now = tokio::time::Instant::now().into_std();
    LOOKING.set(false);
    Some(now.saturating_duration_since(origin))
}

/// Gives the calling runtime the wall clock of `host`. Each start of a host has a new runtime.
pub fn boot(host: usize) {
    WALL_CLOCKS.with(|clocks| clocks[host].runtime.set(Some(Handle::current().id())));
}

/// Makes the wall clock of `host` wrong by `years`. Its other clocks are not affected.
pub fn set_wall_clock(host: usize, years: i64) {
    WALL_CLOCKS.with(|clocks| clocks[host].years_wrong.set(years));
}

/// When the run began, by the wall clock of the calling host.
fn wall_at_begin() -> Duration {
    let Ok(runtime) = Handle::try_current() else {
        return WALL;
    };
    let years = WALL_CLOCKS.with(|clocks| {
        let own = clocks
            .iter()
            .find(|clock| clock.runtime.get() == Some(runtime.id()));
        own.map_or(0, |clock| clock.years_wrong.get())
    });
    Duration::from_secs(WALL.as_secs().saturating_add_signed(years * YEAR_SECONDS))
}

fn simulated(clock: clockid_t) -> Option<Duration> {
    ELAPSED.get()?;
    match clock {
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_BOOTTIME => Some(BEGIN + since_begin()),
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(wall_at_begin() + since_begin()),
        _ => None,
    }
}

fn since_begin() -> Duration {
    elapsed().or_else(|| ELAPSED.get()).unwrap_or_default()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, into: *mut timespec) -> c_int {
    match simulated(clock) {
        Some(time) => {
            let time = timespec {
                tv_sec: libc::time_t::try_from(time.as_secs()).unwrap_or(0),
                tv_nsec: libc::c_long::from(time.subsec_nanos() as i32),
            };
            // SAFETY: the caller passes a valid pointer to a `timespec`.
            unsafe { into.write(time) };
            0
        }
        // SAFETY: the same call, bypassing the C library.
        None => unsafe { libc::syscall(libc::SYS_clock_gettime, clock, into) as c_int },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(into: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if BESIDE.load(Ordering::Relaxed) == 0 {
        // SAFETY: the same call, bypassing the C library.
        return unsafe { libc::syscall(libc::SYS_getrandom, into, length, flags) as ssize_t };
    }
    for at in 0..length {
        // SAFETY: the caller passes a buffer of `length` bytes.
        unsafe { into.cast::<u8>().add(at).write((number() >> 32) as u8) };
    }
    ssize_t::try_from(length).unwrap_or(ssize_t::MAX)
}

/// Servers send their process id, so it must be the same in every run.
#[unsafe(no_mangle)]
extern "C" fn getpid() -> libc::pid_t {
    if BESIDE.load(Ordering::Relaxed) == 0 {
        // SAFETY: the same call, bypassing the C library.
        return unsafe { libc::syscall(libc::SYS_getpid) as libc::pid_t };
    }
    4_711
}

/// The next random number. Each thread has its own sequence.
fn number() -> u64 {
    let seed = || BESIDE.fetch_add(0x5851_f42d_4c95_7f2e, Ordering::Relaxed);
    let mut dice = DICE.take().unwrap_or_else(|| Dice::new(seed()));
    let number = dice.number();
    DICE.set(Some(dice));
    number
}
