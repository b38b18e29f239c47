//! Has the kernel kill the program when no process of Tenure can: the keeper is stopped, or both
//! are dead.
//!
//! A [`Timer`] kills the keeper before the lease ends. Its death closes the pipe of a [`Tripwire`],
//! which sends SIGKILL to the program's process group.

#![expect(
    unsafe_code,
    reason = "rustix has no POSIX timers, F_SETSIG or signal masks"
)]

use rustix::time::{ClockId, clock_gettime};
use std::os::{
    fd::{AsRawFd, OwnedFd},
    unix::process::CommandExt,
};
use std::{io, process::Command, ptr, time::Duration};

/// From `fcntl.h`. The crate `libc` has it only for some targets.
const F_SETSIG: libc::c_int = 10;

fn check(result: libc::c_int) -> io::Result<()> {
    if result == -1 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// A process inherits the blocked signals of its caller. With SIGCHLD among them, it would never
/// notice an exit.
pub fn unblock_signals() -> io::Result<()> {
    // SAFETY: all zeros is a valid `sigset_t`, and the pointer outlives both calls.
    unsafe {
        let mut none: libc::sigset_t = std::mem::zeroed();
        check(libc::sigemptyset(&raw mut none))?;
        check(libc::sigprocmask(
            libc::SIG_SETMASK,
            &raw const none,
            ptr::null_mut(),
        ))
    }
}

/// A pipe that sends SIGKILL to a process group when it closes. See `O_ASYNC` in fcntl(2).
pub struct Tripwire([OwnedFd; 2]);

impl Tripwire {
    /// Makes the command start a process group, which dies when the result is dropped or this
    /// process ends.
    pub fn around(command: &mut Command) -> io::Result<Self> {
        let ends = <[OwnedFd; 2]>::from(rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?);
        let raw = [ends[0].as_raw_fd(), ends[1].as_raw_fd()];
        // The child does this before `exec`, so the program never runs unguarded. Whichever end
        // closes first signals the owner of the other.
        let arm = move || {
            raw.into_iter().try_for_each(|end| {
                // SAFETY: these calls take no pointer.
                unsafe {
                    check(libc::fcntl(end, libc::F_SETOWN, -libc::getpid()))?;
                    check(libc::fcntl(end, F_SETSIG, libc::SIGKILL))?;
                    check(libc::fcntl(end, libc::F_SETFL, libc::O_ASYNC))
                }
            })
        };
        // SAFETY: `arm` allocates nothing, and makes only calls that are safe after a fork.
        unsafe { command.process_group(0).pre_exec(arm) };
        Ok(Self(ends))
    }

    /// Renumbers a file so that the group is killed before the death of this process closes it.
    /// Otherwise a program that reads from it would see its end, and could run on for a moment.
    ///
    /// The kernel closes files in the order of their numbers, rising or falling. So the file gets a
    /// number between those of the two ends.
    pub fn enclose(&mut self, file: OwnedFd) -> io::Result<OwnedFd> {
        let above = |file: &OwnedFd, lower: &OwnedFd| {
            rustix::io::fcntl_dupfd_cloexec(file, lower.as_raw_fd() + 1)
        };
        let enclosed = above(&file, &self.0[0])?;
        self.0[1] = above(&self.0[1], &enclosed)?;
        Ok(enclosed)
    }
}

/// Sends SIGKILL to this process, also while it is stopped. Dropping it disarms it.
pub struct Timer(libc::timer_t);

impl Timer {
    pub fn new() -> io::Result<Self> {
        let mut id = ptr::null_mut();
        // SAFETY: all zeros is a valid `sigevent`, and both pointers outlive the call.
        unsafe {
            let mut event: libc::sigevent = std::mem::zeroed();
            (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_SIGNAL, libc::SIGKILL);
            check(libc::timer_create(
                libc::CLOCK_BOOTTIME,
                &raw mut event,
                &raw mut id,
            ))?;
        }
        Ok(Self(id))
    }

    /// Fires after the time that `left` returns. The clock is read first, so a freeze in between
    /// cannot delay it.
    pub fn set(&self, left: impl FnOnce() -> Duration) -> io::Result<()> {
        let at = Duration::try_from(clock_gettime(ClockId::Boottime)).map_err(io::Error::other)?
            + left();
        // SAFETY: all zeros is a valid `itimerspec`, the timer exists, and the pointer outlives the
        // call.
        unsafe {
            let mut setting: libc::itimerspec = std::mem::zeroed();
            setting.it_value.tv_sec = at.as_secs().try_into().map_err(io::Error::other)?;
            setting.it_value.tv_nsec = at.subsec_nanos() as _;
            check(libc::timer_settime(
                self.0,
                libc::TIMER_ABSTIME,
                &raw const setting,
                ptr::null_mut(),
            ))
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and nothing uses it afterwards.
        unsafe { libc::timer_delete(self.0) };
    }
}
