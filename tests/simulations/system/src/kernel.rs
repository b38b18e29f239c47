//! Gives each host a wall clock, and replaces the operating system's random numbers.
//!
//! This module overrides the C library's functions, so the code under test is the production code.
//! A thread that never called [`begin`] keeps the real ones.

// Overriding the C library needs `unsafe`. This program is only a test.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_uint, c_void};
use std::sync::atomic::{AtomicU64, Ordering};

use libc::{size_t, ssize_t};
use tenure_dice::Dice;
use tenure_virtual_time::clock;
pub use tenure_virtual_time::clock::{elapsed, set_elapsed};
use tokio::runtime::{self, Handle};

use crate::hosts::NODES;
use crate::servers::SERVERS;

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

    /// Lets the host's present process read this clock.
    fn show(&self) {
        if let Some(runtime) = self.runtime.get() {
            clock::set_wall_ahead(runtime, self.years_wrong.get() * YEAR_SECONDS);
        }
    }
}

thread_local! {
    static WALL_CLOCKS: [WallClock; SERVERS + NODES] = const { [const { WallClock::right() }; SERVERS + NODES] };
    static DICE: Cell<Option<Dice>> = const { Cell::new(None) };
}

/// The random state for other threads. 0 while no simulation runs.
static BESIDE: AtomicU64 = AtomicU64::new(0);

/// Switches this thread to simulated clocks, and to random numbers from `seed`.
pub fn begin(seed: u64) {
    let chance = seed ^ 0x7e17_0e51_0a11_0c8d;
    DICE.set(Some(Dice::new(chance)));
    BESIDE.store(chance | 1, Ordering::Relaxed);
    clock::begin();
}

/// Gives the calling runtime the wall clock of `host`. Each start of a host has a new runtime.
pub fn boot(host: usize) {
    WALL_CLOCKS.with(|clocks| {
        clocks[host].runtime.set(Some(Handle::current().id()));
        clocks[host].show();
    });
}

/// Makes the wall clock of `host` wrong by `years`. Its other clocks are not affected.
pub fn set_wall_clock(host: usize, years: i64) {
    WALL_CLOCKS.with(|clocks| {
        clocks[host].years_wrong.set(years);
        clocks[host].show();
    });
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
