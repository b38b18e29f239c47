//! Tries to open the image in a separate process, which may crash.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::db::{self, Db};
use super::{ImageError, checkpoint, load};
use crate::error::DiskError;

/// How many characters of the probe's standard error the report quotes.
const QUOTED_CHARS: usize = 400;

/// How to test whether the image can be opened. Some damage makes the database crash its process.
/// The server must survive that, and say what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageProbe {
    /// Runs a program with these arguments, and the image's directory as the last one. The program
    /// calls [`probe_image`], and exits with 0 on success.
    Command {
        /// The program.
        program: PathBuf,
        /// Its arguments before the directory.
        args: Vec<OsString>,
    },
    /// No probe: damage may crash this process.
    None,
}

impl ImageProbe {
    pub(super) fn run(&self, directory: &Path) -> Result<(), ImageError> {
        let (program, args) = match self {
            Self::None => return Ok(()),
            Self::Command { program, args } => (program, args),
        };
        let output = Command::new(program)
            .args(args)
            .arg(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .output()
            .map_err(|e| DiskError::new("run", program, e))?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let quoted: String = stderr.trim().chars().take(QUOTED_CHARS).collect();
        Err(ImageError::Damaged {
            path: directory.to_owned(),
            subject: "a test process could not open it".to_owned(),
            what: format!(
                "the process ended with {} and printed \"{quoted}\"",
                output.status
            ),
        })
    }
}

/// Opens the image in `directory` and reads all of it. Run this in a separate process: damage may
/// crash it.
///
/// # Errors
/// [`ImageError`] when the image is damaged in a way that does not crash the process.
pub fn probe_image(directory: &Path) -> Result<(), ImageError> {
    if !db::exists(directory) {
        return Ok(());
    }
    let db = Db::open(directory)?;
    if let Some(stored) = checkpoint::read_meta(&db)? {
        load::each_part(&db, stored.meta.tree, |_, _, _| Ok(true))?;
    }
    Ok(())
}
