//! Holds back the signals that would end a commit's wait for the standbys. `SIGQUIT` still ends the
//! session, without an answer, so a fence works as before.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::server::{self, ProcDiePending, QueryCancelPending};

const BOTH: [c_int; 2] = [libc::SIGINT, libc::SIGTERM];

static ARE_HELD: AtomicBool = AtomicBool::new(false);

pub(crate) fn hold() {
    mask(libc::SIG_BLOCK, &BOTH);
    ARE_HELD.store(true, Ordering::Relaxed);
    // A signal that has arrived just before would end the wait too.
    take_back(&raw mut QueryCancelPending, libc::SIGINT);
    take_back(&raw mut ProcDiePending, libc::SIGTERM);
}

pub(crate) fn release() {
    if !ARE_HELD.swap(false, Ordering::Relaxed) {
        return;
    }
    mask(libc::SIG_UNBLOCK, &BOTH);
    let is_cancelled = &raw mut QueryCancelPending;
    // The wait would have used the request up. Left pending, it could turn the answer to a commit
    // that has succeeded into an error, and the client would write twice.
    // SAFETY: the flag is a `volatile sig_atomic_t` of this process.
    unsafe {
        if is_cancelled.read_volatile() != 0 && server::commits_wait() {
            is_cancelled.write_volatile(0);
        }
    }
}

/// Holds back only a cancel, after which the process would go on as if the wait had succeeded.
pub(crate) fn without_cancel(wait: impl FnOnce()) {
    mask(libc::SIG_BLOCK, &[libc::SIGINT]);
    take_back(&raw mut QueryCancelPending, libc::SIGINT);
    wait();
    mask(libc::SIG_UNBLOCK, &[libc::SIGINT]);
}

/// Turns the flag that a signal's handler has set into a pending signal again.
fn take_back(flag: *mut c_int, signal: c_int) {
    // SAFETY: the flag is a `volatile sig_atomic_t` of this process, and its signal is blocked.
    unsafe {
        if flag.read_volatile() != 0 {
            flag.write_volatile(0);
            libc::raise(signal);
        }
    }
}

fn mask(how: c_int, which: &[c_int]) {
    let mut signals = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: `sigemptyset` initializes the set.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        for signal in which {
            libc::sigaddset(signals.as_mut_ptr(), *signal);
        }
        libc::sigprocmask(how, signals.as_ptr(), null_mut());
    }
}
