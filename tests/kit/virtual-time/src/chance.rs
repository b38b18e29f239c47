//! Replaces the operating system's random numbers for a simulation's thread.
//!
//! This module overrides `getrandom` of the C library, so election timeouts, pauses, identifiers
//! and the order of hash maps all follow a seed. Other threads keep the real numbers.

// Overriding the C library needs `unsafe`. Only tests link this crate.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_uint, c_void};
use std::sync::atomic::{AtomicU64, Ordering};

use libc::{size_t, ssize_t};
use tenure_dice::Dice;

thread_local! {
    static DICE: Cell<Option<Dice>> = const { Cell::new(None) };
}

/// The seed of the next thread without one. 0 leaves such threads the real numbers.
static BESIDE: AtomicU64 = AtomicU64::new(0);

/// Switches this thread to random numbers from `seed`, for the rest of its life.
pub fn begin(seed: u64) {
    DICE.set(Some(Dice::new(seed)));
}

/// As [`begin`], and gives each other thread of this process a sequence of its own.
pub fn begin_everywhere(seed: u64) {
    begin(seed);
    BESIDE.store(seed | 1, Ordering::Relaxed);
}

/// Whether [`begin_everywhere`] was called.
#[must_use]
pub fn is_everywhere() -> bool {
    BESIDE.load(Ordering::Relaxed) != 0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(into: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    let beside = || Dice::new(BESIDE.fetch_add(0x5851_f42d_4c95_7f2e, Ordering::Relaxed));
    let Some(mut dice) = DICE.take().or_else(|| is_everywhere().then(beside)) else {
        // SAFETY: the same call, bypassing the C library.
        return unsafe { libc::syscall(libc::SYS_getrandom, into, length, flags) as ssize_t };
    };
    for at in 0..length {
        // SAFETY: the caller passes a buffer of `length` bytes.
        unsafe { into.cast::<u8>().add(at).write((dice.number() >> 32) as u8) };
    }
    DICE.set(Some(dice));
    ssize_t::try_from(length).unwrap_or(ssize_t::MAX)
}
