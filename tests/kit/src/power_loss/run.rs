//! Running a program with the recorder preloaded.

use std::{
    fs, io,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tempfile::TempDir;

use super::{
    Treatment,
    disk::Disk,
    image::Image,
    trace::{self, Record},
};

/// A program's trace, and its final directory.
#[derive(Debug)]
pub struct Traced {
    /// The program's operations on the directory and its marks, in order.
    pub trace: Vec<Record>,
    /// The number of records when the last process started.
    pub restart: usize,
    /// The directory's contents after the program's exit.
    pub directory: Image,
}

/// Runs `program` on a fresh directory that holds `before`. The last two arguments are the
/// directory and the marks file.
///
/// # Errors
/// When the program cannot start or fails. Also when its directory differs from the replayed trace:
/// the recorder then missed a call, and the trace is useless.
pub fn traced(program: &Path, arguments: &[&str], before: &Image) -> io::Result<Traced> {
    let place = Place::new(before)?;
    let output = place.command(program, arguments)?.output()?;
    succeeded(&format!("{} {arguments:?}", program.display()), &output)?;
    place.read(before, 0)
}

/// Runs `program` on an empty directory with `arguments` until it has made `records` records, kills
/// it, and runs it again with `then`.
///
/// # Errors
/// As [`traced`], and when the program ended before it was killed.
pub fn traced_twice(
    program: &Path,
    arguments: &[&str],
    records: usize,
    then: &[&str],
) -> io::Result<Traced> {
    let place = Place::new(&Image::default())?;
    let mut first = place.command(program, arguments)?;
    let output = first
        .env("TENURE_RECORDER_KILL_AFTER", records.to_string())
        .output()?;
    if output.status.signal() != Some(9) {
        let text =
            format!("{arguments:?} should have been killed after {records} records: {output:?}");
        return Err(io::Error::other(text));
    }
    let restart = trace::read(&place.trace)?.len();
    let output = place.command(program, then)?.output()?;
    succeeded(&format!("{} {then:?}", program.display()), &output)?;
    place.read(&Image::default(), restart)
}

/// Where a program is traced.
struct Place {
    directory: PathBuf,
    marks: PathBuf,
    trace: PathBuf,
    _scratch: TempDir,
}

impl Place {
    fn new(before: &Image) -> io::Result<Self> {
        let scratch = scratch()?;
        let base = scratch.path().canonicalize()?;
        let (directory, marks, trace) = (
            base.join("directory"),
            base.join("marks"),
            base.join("trace"),
        );
        fs::create_dir(&directory)?;
        before.write(&directory)?;
        Ok(Self {
            directory,
            marks,
            trace,
            _scratch: scratch,
        })
    }

    fn command(&self, program: &Path, arguments: &[&str]) -> io::Result<Command> {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .arg(&self.directory)
            .arg(&self.marks);
        command
            .env("LD_PRELOAD", crate::cluster::binary::recorder()?)
            .env("TENURE_RECORDER_DIRECTORY", &self.directory);
        command
            .env("TENURE_RECORDER_MARKS", &self.marks)
            .env("TENURE_RECORDER_TRACE", &self.trace);
        command.env("TENURE_RECORDER_SYNC_MICROS", "500");
        Ok(command)
    }

    fn read(&self, before: &Image, restart: usize) -> io::Result<Traced> {
        let (trace, directory) = (trace::read(&self.trace)?, Image::read(&self.directory)?);
        let mut disk = Disk::from_image(before)?;
        for record in &trace {
            disk.apply(record)?;
        }
        match disk.after_cut(Treatment::KEPT).difference(&directory) {
            None => Ok(Traced {
                trace,
                restart,
                directory,
            }),
            Some(what) => {
                let text = format!(
                    "the replayed trace differs from the real directory, so the recorder missed a call: {what}"
                );
                Err(io::Error::other(text))
            }
        }
    }
}

/// A directory for images, in memory if possible, because tests write and delete thousands.
///
/// # Errors
/// When it cannot be made.
pub fn scratch() -> io::Result<TempDir> {
    let memory = Path::new("/dev/shm");
    tempfile::Builder::new()
        .prefix("tenure-power-loss-")
        .tempdir_in(memory)
        .or_else(|_| tempfile::tempdir())
}

fn succeeded(what: &str, output: &Output) -> io::Result<()> {
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "{what} ended with {}:\n{said}",
        output.status
    )))
}
