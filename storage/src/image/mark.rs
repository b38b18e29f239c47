//! The number of the last checkpoint, in a file outside the database.
//!
//! Some damage makes the database silently forget everything that came later, even what it writes
//! from then on. This number reveals that. It is written after the checkpoint is durable, so after
//! a crash it is never ahead of the database.

use std::path::Path;
use tenure_host::frame::Frame;

use super::ImageError;
use crate::directory::FileKind;
use crate::error::{DiskError, OpenError};

const FILE: FileKind = FileKind {
    name: "checkpoint",
    new: "checkpoint.new",
    frame: Frame {
        magic: *b"TENUREIM",
        version: 1,
    },
};

/// Records that `checkpoint` is durable. The record itself is durable when this returns.
pub fn remember(directory: &Path, checkpoint: u64) -> Result<(), DiskError> {
    FILE.write(directory, |_| Ok(checkpoint)).map(drop)
}

/// When the last checkpoint became durable.
pub fn time(directory: &Path) -> Option<std::time::SystemTime> {
    directory.join(FILE.name).metadata().ok()?.modified().ok()
}

/// Refuses an image at checkpoint `found` when a later checkpoint was durable.
pub fn check(directory: &Path, found: u64) -> Result<(), ImageError> {
    let damaged = |subject: String, what: String| ImageError::Damaged {
        path: directory.to_owned(),
        subject,
        what,
    };
    let last: u64 = match FILE.read(directory) {
        Ok(last) => last.unwrap_or(0),
        Err(OpenError::Disk(error)) => return Err(error.into()),
        Err(_) => {
            let what = "its bytes differ from what was written, or another version wrote them";
            return Err(damaged(format!("the file {}", FILE.name), what.to_owned()));
        }
    };
    if found >= last {
        return Ok(());
    }
    let what =
        format!("it was durable, but the database has lost everything after checkpoint {found}");
    Err(damaged(format!("checkpoint {last}"), what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn an_image_behind_its_mark_is_damaged() {
        let temp = tempfile::tempdir().expect("temp");
        check(temp.path(), 0).expect("there is no mark yet");
        remember(temp.path(), 7).expect("remember");
        check(temp.path(), 7).expect("at the mark");
        check(temp.path(), 8).expect("a crash came before the mark");
        let refused = check(temp.path(), 6).expect_err("behind");
        assert!(refused.is_damage(), "{refused}");
        assert!(refused.to_string().contains("checkpoint 7"), "{refused}");
    }

    #[test]
    fn a_damaged_mark_is_damage_of_the_image() {
        let temp = tempfile::tempdir().expect("temp");
        remember(temp.path(), 7).expect("remember");
        let path = temp.path().join(FILE.name);
        let good = fs::read(&path).expect("read");
        let refused = |bytes: &[u8]| {
            fs::write(&path, bytes).expect("write");
            check(temp.path(), 7).expect_err("damaged").is_damage()
        };
        for at in 0..good.len() {
            let mut bytes = good.clone();
            bytes[at] ^= 1;
            assert!(refused(&bytes), "byte {at}");
        }
        assert!(refused(&good[..10]), "a short file");
    }
}
