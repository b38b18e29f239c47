//! Raw system calls. This crate overrides the C library's functions, so calling those would
//! recurse.

use std::ffi::CStr;

use libc::{c_int, c_long};

/// Makes a system call. On failure it sets `errno` and returns -1, like the C library.
macro_rules! call {
    ($number:expr $(, $argument:expr)*) => {
        // SAFETY: the arguments are those that our own caller gave for the same call, or buffers
        // that outlive it.
        unsafe { libc::syscall($number $(, $argument)*) }
    };
}
pub(crate) use call;

/// The `fstat` of an open file.
pub(crate) fn stat(fd: c_int) -> Option<libc::stat> {
    // SAFETY: `stat` has only integers, so all zeros is a valid value.
    let mut stat: libc::stat = unsafe { std::mem::zeroed() };
    // The layout the kernel fills in is that of `struct stat` on 64-bit Linux.
    let answer = call!(libc::SYS_fstat, fd, &raw mut stat);
    (answer == 0).then_some(stat)
}

/// Whether `path` names something.
pub(crate) fn exists(directory: c_int, path: &CStr) -> bool {
    call!(libc::SYS_faccessat, directory, path.as_ptr(), libc::F_OK) == 0
}

/// The path by which the kernel knows the open file `fd`, or the current directory for `AT_FDCWD`.
pub(crate) fn path_of(fd: c_int) -> Option<Vec<u8>> {
    let link = if fd == libc::AT_FDCWD {
        "/proc/self/cwd\0".to_owned()
    } else {
        format!("/proc/self/fd/{fd}\0")
    };
    let mut path = vec![0_u8; libc::PATH_MAX as usize];
    let length = call!(
        libc::SYS_readlinkat,
        libc::AT_FDCWD,
        link.as_ptr(),
        path.as_mut_ptr(),
        path.len()
    );
    path.truncate(usize::try_from(length).ok()?);
    Some(path)
}

/// `fcntl(F_GETFL)`.
pub(crate) fn flags(fd: c_int) -> c_long {
    call!(libc::SYS_fcntl, fd, libc::F_GETFL)
}

/// Where the next `write` to `fd` would go, ignoring `O_APPEND`.
pub(crate) fn cursor(fd: c_int) -> u64 {
    u64::try_from(call!(libc::SYS_lseek, fd, 0, libc::SEEK_CUR)).unwrap_or(0)
}

/// Reads `length` bytes at `offset`; the file must be open for reading.
pub(crate) fn read_at(fd: c_int, offset: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0_u8; length];
    let read = call!(libc::SYS_pread64, fd, bytes.as_mut_ptr(), length, offset);
    if usize::try_from(read) != Ok(length) {
        give_up("cannot read back what was copied");
    }
    bytes
}

/// Exits the process. Otherwise a trace with a gap would let tests pass for the wrong reason.
pub(crate) fn give_up(why: &str) -> ! {
    let message = format!("recorder: {why}\n");
    call!(libc::SYS_write, 2, message.as_ptr(), message.len());
    std::process::abort()
}
