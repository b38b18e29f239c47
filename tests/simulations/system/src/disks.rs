//! Disks that are full or hang, and restores that are killed. This module overrides functions of
//! the C library, in front of the recorder.
//!
//! **A disk in trouble** affects only the files of one server's image. Its log keeps working,
//! because a server may rightly stop when it cannot write its log. It may also stop when a
//! checkpoint fails, so runs with such disks have neither checkpoints nor snapshots. Whatever
//! touches the image of a running server then does so for the backup.
//!
//! Disk work runs inline, so a real hang would stop the whole simulation. Instead, a read, write or
//! sync of the image counts as a backup that never ends. The model does not cover a backup that
//! waits for a lock which a hung checkpoint or log write holds, or one that only opens files or
//! reads their metadata.
//!
//! **A killed restore** completes a number of steps. A step creates a directory, renames something
//! or removes it. Every later step fails, so the restore cannot tidy up. As with any kill, unsynced
//! writes survive.

// Overriding the C library needs `unsafe`. This program is only a test.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::OnceLock;

use libc::{mode_t, off_t, size_t, ssize_t};
use parking_lot::Mutex;

/// What is wrong with a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Writes fail with `ENOSPC`.
    Full,
    /// No access would ever return.
    Hung,
}

/// The directory of the image that is in trouble. All threads share it, because the database writes
/// on its own threads.
static TROUBLED: Mutex<Option<(PathBuf, Trouble)>> = Mutex::new(None);

thread_local! {
    static HANGS: Cell<bool> = const { Cell::new(false) };
    /// The steps until the kill, while the code of a doomed restore runs.
    static STEPS_LEFT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Puts the image in a data directory into trouble.
pub fn afflict(directory: &Path, trouble: Trouble) {
    *TROUBLED.lock() = Some((directory.join("image"), trouble));
}

/// Ends the trouble of a data directory, if it has any.
pub fn repair(directory: &Path) {
    TROUBLED
        .lock()
        .take_if(|(image, _)| image.starts_with(directory));
}

/// Whether this thread has touched a disk that hangs.
pub fn hangs() -> bool {
    HANGS.get()
}

/// Runs `work`, and lets only its first `steps` steps succeed. Other tasks are not affected.
pub async fn killed_after<T>(steps: u64, work: impl Future<Output = T>) -> T {
    let (mut work, mut left) = (pin!(work), Some(steps));
    poll_fn(|context| {
        STEPS_LEFT.set(left);
        let polled = work.as_mut().poll(context);
        left = STEPS_LEFT.take();
        polled
    })
    .await
}

/// The error of a step, if it comes after the kill.
fn step() -> Option<c_int> {
    let left = STEPS_LEFT.get()?;
    STEPS_LEFT.set(Some(left.saturating_sub(1)));
    (left == 0).then_some(libc::EIO)
}

/// Notes an access to an open file. Returns its error, which is `if_full` on a full disk.
fn access(fd: c_int, if_full: Option<c_int>) -> Option<c_int> {
    let (image, trouble) = TROUBLED.lock().clone()?;
    let file = std::fs::read_link(format!("/proc/self/fd/{fd}")).ok()?;
    if !file.starts_with(image) {
        return None;
    }
    match trouble {
        Trouble::Full => if_full,
        Trouble::Hung => {
            HANGS.set(true);
            None
        }
    }
}

/// Overrides functions. Each fails with the error of its expression, or else calls the function
/// that it hides.
macro_rules! overrides {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty = $error:expr;)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            type Hidden = unsafe extern "C" fn($($type),*) -> $result;
            static HIDDEN: OnceLock<Hidden> = OnceLock::new();
            if let Some(error) = $error {
                // SAFETY: each thread has its own `errno`, which is always valid.
                unsafe { libc::__errno_location().write(error) };
                return -1;
            }
            let name = concat!(stringify!($name), "\0").as_ptr().cast();
            // SAFETY: the C library has a function with this name and this signature.
            let hidden = HIDDEN.get_or_init(|| unsafe {
                std::mem::transmute::<*mut c_void, Hidden>(libc::dlsym(libc::RTLD_NEXT, name))
            });
            // SAFETY: same contract, same arguments.
            unsafe { hidden($($argument),*) }
        }
    )*};
}

overrides! {
    fn write(fd: c_int, from: *const c_void, count: size_t) -> ssize_t = access(fd, Some(libc::ENOSPC));
    fn pwrite64(fd: c_int, from: *const c_void, count: size_t, at: off_t) -> ssize_t = access(fd, Some(libc::ENOSPC));
    fn read(fd: c_int, into: *mut c_void, count: size_t) -> ssize_t = access(fd, None);
    fn pread64(fd: c_int, into: *mut c_void, count: size_t, at: off_t) -> ssize_t = access(fd, None);
    fn fsync(fd: c_int) -> c_int = access(fd, None);
    fn fdatasync(fd: c_int) -> c_int = access(fd, None);
    fn mkdir(path: *const c_char, mode: mode_t) -> c_int = step();
    fn rename(from: *const c_char, to: *const c_char) -> c_int = step();
    // The recorder turns `unlink` and `rmdir` into this call.
    fn unlinkat(directory: c_int, path: *const c_char, flags: c_int) -> c_int = step();
}
