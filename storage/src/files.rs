//! Waits for a free file descriptor when the process has reached its limit. Descriptors become free
//! when connections close.
//!
//! Without this, a burst of connections would close the log or the image for good.

use std::fs::File;
use std::io;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::io::Errno;

/// How long an operation waits for a free file descriptor.
const WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);
/// Files that a checkpoint opens at once, and some to spare. Files that are open all the time do
/// not count.
const CHECKPOINT_FILES: usize = 8;

fn is_exhausted(error: &io::Error) -> bool {
    let errno = error.raw_os_error();
    errno == Some(Errno::MFILE.raw_os_error()) || errno == Some(Errno::NFILE.raw_os_error())
}

/// Runs an operation that opens a file. Repeats it while no file is free, so it must have no effect
/// when it fails.
pub(crate) fn wait_for_free_file<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let begun = Instant::now();
    let mut logged = false;
    loop {
        match open() {
            Err(error) if is_exhausted(&error) && begun.elapsed() < WITHIN => {
                if !logged {
                    logged = true;
                    tracing::warn!(%error, "too many files are open; waiting for a free file descriptor. If this \
                        recurs, raise `LimitNOFILE` in the server's systemd unit");
                }
                thread::sleep(PAUSE);
            }
            other => return other,
        }
    }
}

/// Whether enough files are free for a checkpoint. A checkpoint cannot be repeated once it has
/// begun.
pub(crate) fn enough_are_free(directory: &Path) -> bool {
    let opened: io::Result<Vec<File>> = (0..CHECKPOINT_FILES)
        .map(|_| File::open(directory))
        .collect();
    // The checkpoint itself reports any other error.
    opened.map_or_else(|error| !is_exhausted(&error), |_| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_file_descriptors_is_retried() {
        let mut tried = 0;
        let opened = wait_for_free_file(|| {
            tried += 1;
            match tried {
                1 => Err(Errno::MFILE.into()),
                2 => Err(Errno::NFILE.into()),
                _ => Ok("open"),
            }
        });
        assert_eq!(
            (opened.expect("the third attempt succeeds"), tried),
            ("open", 3)
        );
        let refused =
            wait_for_free_file(|| Err::<(), _>(Errno::ACCESS.into())).expect_err("at once");
        assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
    }
}
