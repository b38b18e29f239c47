//! Gives each host a wall clock, and each run the same process id.
//!
//! This module overrides the C library's functions, so the code under test is the production code.
//! A thread that never called [`begin`] keeps the real ones.

// Overriding the C library needs `unsafe`. This program is only a test.
#![allow(unsafe_code)]

use std::cell::Cell;

pub use tenure_virtual_time::clock::{elapsed, set_elapsed};
use tenure_virtual_time::{chance, clock};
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
}

/// Switches this thread to simulated clocks, and to random numbers from `seed`.
pub fn begin(seed: u64) {
    chance::begin_everywhere(seed ^ 0x7e17_0e51_0a11_0c8d);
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

/// Servers send their process id, so it must be the same in every run.
#[unsafe(no_mangle)]
extern "C" fn getpid() -> libc::pid_t {
    if !chance::is_everywhere() {
        // SAFETY: the same call, bypassing the C library.
        return unsafe { libc::syscall(libc::SYS_getpid) as libc::pid_t };
    }
    4_711
}
