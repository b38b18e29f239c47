//! Writes to a disk all the time, so that one which hangs or fails shows before it is needed.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::sync::watch;

const EVERY: Duration = Duration::from_secs(1);
/// A write that takes this long counts as hanging.
const HANGS_AFTER: Duration = Duration::from_secs(3);

/// The test writes to one directory. They run on a thread of their own, which ends after this value
/// is dropped.
#[derive(Debug)]
pub struct DiskProbe(watch::Receiver<Progress>);

#[derive(Debug, Default)]
struct Progress {
    /// When the write began that has not ended yet.
    began: Option<Instant>,
    /// Why the latest write that ended has failed.
    error: Option<String>,
}

impl DiskProbe {
    /// Begins to write and sync one byte each second. It leaves no file in the directory.
    #[must_use]
    pub fn start(directory: PathBuf) -> Self {
        Self::with(move || write(&directory))
    }

    fn with(write: impl Fn() -> io::Result<()> + Send + 'static) -> Self {
        let (progress, seen) = watch::channel(Progress::default());
        let unstarted = progress.clone();
        let run = move || {
            while !progress.is_closed() {
                progress.send_modify(|progress| progress.began = Some(Instant::now()));
                let error = write().err().map(|error| error.to_string());
                progress.send_replace(Progress { began: None, error });
                std::thread::sleep(EVERY);
            }
        };
        if let Err(why) = std::thread::Builder::new()
            .name("disk-probe".to_owned())
            .spawn(run)
        {
            unstarted.send_modify(|progress| {
                progress.error = Some(format!("its thread cannot start: {why}"))
            });
        }
        Self(seen)
    }

    /// Why the disk takes no writes now. None if it does. Never waits for the disk.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.error_at(Instant::now())
    }

    fn error_at(&self, now: Instant) -> Option<String> {
        let progress = self.0.borrow();
        match progress.began.map(|began| now.duration_since(began)) {
            Some(waited) if waited >= HANGS_AFTER => {
                Some(format!("it has hung for {} s", waited.as_secs()))
            }
            Some(_) | None => progress.error.clone(),
        }
    }
}

fn write(directory: &Path) -> io::Result<()> {
    let unnamed = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = match rustix::fs::open(directory, unnamed, Mode::WUSR) {
        Err(Errno::OPNOTSUPP) => return File::open(directory)?.sync_all(),
        opened => File::from(opened?),
    };
    file.write_all(&[0])?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first error that the probe would report if it were asked `ahead` from now.
    fn first_error(probe: &DiskProbe, ahead: Duration) -> String {
        let look = |_| {
            std::thread::sleep(Duration::from_millis(50));
            probe.error_at(Instant::now() + ahead)
        };
        (0..1_000).find_map(look).expect("an error")
    }

    #[test]
    fn a_disk_that_fails_or_hangs_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path()).unwrap();
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        let missing = DiskProbe::start(directory.path().join("missing"));
        assert!(first_error(&missing, Duration::ZERO).contains("No such file"));

        let (_release, released) = std::sync::mpsc::channel::<()>();
        let hanging = DiskProbe::with(move || released.recv().map_err(io::Error::other));
        assert!(first_error(&hanging, HANGS_AFTER).contains("hung"));
    }
}
