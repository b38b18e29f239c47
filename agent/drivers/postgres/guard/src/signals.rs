//! Holds back the signals that would end a commit's wait for the standbys. `SIGQUIT` still ends the
//! session, without an answer, so a fence works as before.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::server::{self, ProcDiePending, QueryCancelPending};
use crate::termination;

static ARE_HELD: AtomicBool = AtomicBool::new(false);

pub(crate) fn hold() {
    if ARE_HELD.swap(true, Ordering::Relaxed) {
        return;
    }
    mask_cancel(libc::SIG_BLOCK);
    termination::put_off();
    // A signal that has arrived just before would end the wait too.
    take_back(&raw mut QueryCancelPending, libc::SIGINT);
    // SAFETY: the flag is a `volatile sig_atomic_t` of this process. Nothing is committed yet, so
    // the server may end the session here.
    unsafe {
        if (&raw const ProcDiePending).read_volatile() != 0 {
            server::ProcessInterrupts();
        }
    }
    take_back(&raw mut ProcDiePending, libc::SIGTERM);
}

pub(crate) fn release() {
    if !ARE_HELD.swap(false, Ordering::Relaxed) {
        return;
    }
    termination::allow();
    mask_cancel(libc::SIG_UNBLOCK);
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
    mask_cancel(libc::SIG_BLOCK);
    take_back(&raw mut QueryCancelPending, libc::SIGINT);
    wait();
    mask_cancel(libc::SIG_UNBLOCK);
}

/// Turns the flag that a signal's handler has set into a pending signal again.
fn take_back(flag: *mut c_int, signal: c_int) {
    // SAFETY: the flag is a `volatile sig_atomic_t` of this process, and its signal is held.
    unsafe {
        if flag.read_volatile() != 0 {
            flag.write_volatile(0);
            libc::raise(signal);
        }
    }
}

fn mask_cancel(how: c_int) {
    let mut signals = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: `sigemptyset` initializes the set.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        libc::sigaddset(signals.as_mut_ptr(), libc::SIGINT);
        libc::sigprocmask(how, signals.as_ptr(), null_mut());
    }
}
