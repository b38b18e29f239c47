//! The files of the log: their names, and how a new one begins.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Disk, DiskFile};
use super::frame::{self, BATCH_HEAD, BatchHead, SEGMENT_HEAD, SegmentHead};
use super::record::{Checkpoint, WalRecord, encode_state};
use crate::error::DiskError;

/// The end of an unfinished segment's file name.
pub const SEGMENT_NEW: &str = ".wal.new";
const SEGMENT: &str = ".wal";
const DIGITS: usize = 20;
/// The highest number of a segment, reached after 32 PiB of log. Adding one never overflows.
const MAX_NUMBER: u32 = u32::MAX / 2;

/// The file of segment `number`.
pub fn segment_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:0DIGITS$}{SEGMENT}"))
}

/// The number in a segment's file name; `None` when it is not one.
pub fn number_in(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(SEGMENT)?;
    let well_formed = digits.len() == DIGITS && digits.bytes().all(|b| b.is_ascii_digit());
    let number = digits.parse().ok()?;
    (well_formed && (1..=MAX_NUMBER).contains(&number)).then_some(number)
}

/// A new segment.
#[derive(Debug)]
pub struct NewSegment {
    /// The file, open for writing.
    pub file: Arc<dyn DiskFile>,
    /// The offset of its next batch.
    pub end: u64,
}

/// Begins segment `number` with a batch that repeats `state`. The file gets its final name last, so
/// the segment is complete and durable when this returns.
///
/// # Errors
///
/// An error of the operating system. A retry is safe as long as the segment was not written to.
pub fn begin(
    disk: &dyn Disk,
    dir: &Path,
    head: SegmentHead,
    number: u32,
    state: Checkpoint,
) -> Result<NewSegment, DiskError> {
    let path = segment_path(dir, number);
    let new = dir.join(format!("{number:0DIGITS$}{SEGMENT_NEW}"));
    let bytes = first_bytes(head, state);
    let write = || {
        let file = disk.create(&new)?;
        file.write_at(&bytes, 0)?;
        file.sync()?;
        disk.rename(&new, &path)?;
        disk.sync_directory(dir)?;
        Ok(file)
    };
    let file = write().map_err(|e| DiskError::new("begin", &path, e))?;
    Ok(NewSegment {
        file,
        end: bytes.len() as u64,
    })
}

fn first_bytes(head: SegmentHead, state: Checkpoint) -> Vec<u8> {
    let seed = frame::seed(head.store);
    let mut body = Vec::new();
    encode_state(&mut body, &WalRecord::Checkpoint(state));
    let batch = BatchHead::of(&body, head.first_seq, head.first_seq - 1, seed);
    let mut bytes = Vec::with_capacity(SEGMENT_HEAD + BATCH_HEAD + body.len());
    bytes.extend_from_slice(&head.encode());
    bytes.extend_from_slice(&batch.encode(seed));
    bytes.extend_from_slice(&body);
    bytes
}

/// Begins an empty log.
///
/// # Errors
///
/// An error of the operating system. A retry is safe.
pub fn create(disk: &dyn Disk, dir: &Path, store: u128) -> Result<(), DiskError> {
    let head = SegmentHead {
        store,
        number: 1,
        first_seq: 1,
    };
    begin(disk, dir, head, 1, Checkpoint::default()).map(|_| ())
}

/// Whether an interrupted creation of an empty log can leave a file with this name and size in
/// bytes.
pub fn is_unused(name: &str, size: u64) -> bool {
    let head = SegmentHead {
        store: 0,
        number: 1,
        first_seq: 1,
    };
    let fresh = first_bytes(head, Checkpoint::default()).len() as u64;
    name.ends_with(SEGMENT_NEW) || (number_in(name) == Some(1) && size <= fresh)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_recognised() {
        let path = segment_path(Path::new("log"), 7);
        let name = path.file_name().and_then(|n| n.to_str()).expect("name");
        let cases = [
            (name, Some(7)),
            ("00000000000000000000.wal", None),
            ("7.wal", None),
            ("00000000000000000007.wal.new", None),
            ("+0000000000000000007.wal", None),
            ("00000000009999999999.wal", None),
        ];
        for (name, number) in cases {
            assert_eq!(number_in(name), number, "{name}");
        }
    }
}
