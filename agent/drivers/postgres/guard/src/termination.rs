//! Puts a `SIGTERM` off until the commit has ended, but lets a fast shutdown finish.
//!
//! The postmaster admits no standby during a shutdown, so a commit that waits for one would keep
//! the server, and its machine, from stopping. Such a session ends a moment later, without an
//! answer. By then every other session has its own signal, and shows the rows to nobody.

use std::ffi::{c_int, c_void};
use std::mem::zeroed;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, Ordering};

/// How long a commit may go on waiting once the server shuts down, in seconds.
const ENDS_AFTER: libc::time_t = 2;

static IS_DUE: AtomicBool = AtomicBool::new(false);
/// What the server does at the signal.
// SAFETY: all zeros are the default action.
static mut OF_SERVER: libc::sigaction = unsafe { zeroed() };
/// Sends the signal again. None before the session's first commit, or if the system has none left.
static mut TIMER: Option<libc::timer_t> = None;

/// Each call needs one of [`allow`] before the next.
pub(crate) fn put_off() {
    // SAFETY: a session has one thread, and the handler is not installed while the statics change.
    unsafe {
        if { TIMER }.is_none() {
            let (mut event, mut timer): (libc::sigevent, libc::timer_t) = (zeroed(), null_mut());
            (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_SIGNAL, libc::SIGTERM);
            let made = libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer);
            TIMER = (made == 0).then_some(timer);
        }
        let mut own: libc::sigaction = zeroed();
        own.sa_sigaction = on_signal as *const () as libc::sighandler_t;
        own.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
        libc::sigaction(libc::SIGTERM, &raw const own, &raw mut OF_SERVER);
    }
}

/// Gives the server its handler back, and the signal if one has come.
pub(crate) fn allow() {
    // SAFETY: `put_off` has saved that action. Both calls may be made in a handler.
    unsafe {
        libc::sigaction(libc::SIGTERM, &raw const OF_SERVER, null_mut());
        if IS_DUE.swap(false, Ordering::Relaxed) {
            libc::raise(libc::SIGTERM);
        }
    }
}

extern "C" fn on_signal(_: c_int, about: *mut libc::siginfo_t, _: *mut c_void) {
    IS_DUE.store(true, Ordering::Relaxed);
    // SAFETY: the kernel passes a valid `about`, and these calls may be made in a handler.
    unsafe {
        if (*about).si_code == libc::SI_TIMER {
            allow();
        } else if let Some(timer) = TIMER
            && (*about).si_pid() == libc::getppid()
        {
            let mut when: libc::itimerspec = zeroed();
            when.it_value.tv_sec = ENDS_AFTER;
            libc::timer_settime(timer, 0, &raw const when, null_mut());
        }
    }
}
