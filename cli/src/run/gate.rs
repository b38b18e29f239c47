//! The gate of a warm standby: a named pipe from which the program reads its epoch.
//!
//! The program says that it is ready by opening the pipe, and can say nothing else. That it has
//! stopped is still proven by the end of its processes, and never by its own word.

use super::{Stop, backstop::Tripwire};
use crate::exit::CommandError;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use rustix::io::Errno;
use std::os::unix::fs::PermissionsExt;
use std::{fs::Permissions, io, os::fd::OwnedFd, path::PathBuf};
use tempfile::TempDir;
use tenure_core::values::Epoch;

/// Dropping a gate ends the pipe without an epoch, so kill the program first.
pub struct Gate {
    directory: TempDir,
    /// None until the program has opened its end.
    writer: Option<OwnedFd>,
}

impl Gate {
    /// Makes a pipe that only this user can reach.
    pub fn new() -> Result<Self, Stop> {
        let make = || {
            let gate = Self {
                directory: tempfile::Builder::new()
                    .prefix("tenure-run-")
                    .permissions(Permissions::from_mode(0o700))
                    .tempdir()?,
                writer: None,
            };
            mkfifoat(CWD, gate.path(), Mode::RUSR | Mode::WUSR)?;
            io::Result::Ok(gate)
        };
        make().map_err(|why| {
            CommandError::local(format!(
                "cannot make the named pipe for --warm in {}: {why}. Set TMPDIR to a writable directory",
                std::env::temp_dir().display()
            ))
            .into()
        })
    }

    pub fn path(&self) -> PathBuf {
        self.directory.path().join("gate")
    }

    /// Whether the program has the pipe open now.
    pub fn is_awaited(&mut self, tripwire: &mut Tripwire) -> io::Result<bool> {
        let writer = match &self.writer {
            Some(writer) => writer,
            None => {
                let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
                match open(self.path(), flags, Mode::empty()) {
                    Ok(writer) => self.writer.insert(tripwire.enclose(writer)?),
                    Err(Errno::NXIO) => return Ok(false),
                    Err(why) => return Err(why.into()),
                }
            }
        };
        // The writer stays open even without a reader. Closing it could end a read that has just
        // begun.
        let mut asked = [PollFd::new(writer, PollFlags::OUT)];
        rustix::io::retry_on_intr(|| poll(&mut asked, Some(&Timespec::default())))?;
        Ok(!asked[0].revents().contains(PollFlags::ERR))
    }

    /// Sends the epoch. The program sees the end of the text when the gate is dropped.
    pub fn admit(&self, epoch: Epoch) -> io::Result<()> {
        let writer = self.writer.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        // A pipe takes so few bytes as a whole.
        rustix::io::write(writer, format!("{epoch}\n").as_bytes())?;
        Ok(())
    }
}
