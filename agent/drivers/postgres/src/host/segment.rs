//! Completes the first segment of a timeline that a standby has received only in part.
//!
//! A timeline forks in the middle of a segment, and its file for that segment repeats the WAL
//! before the fork. A standby gets that file by streaming it from its beginning, and PostgreSQL
//! prefers it to the parent's file from the first byte on. If the stream ends before the fork, the
//! file therefore hides WAL that the standby has acknowledged. A promotion then fails with a PANIC,
//! and after a restart the standby lacks those commits and exits whenever it tries to stream.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tenure_client::store::{StoreError, WriteAccess};

use crate::facts::history::History;
use crate::facts::wal::{Lsn, SegmentSize, history_file};

/// Each page of WAL has its own LSN in its header, at this offset.
const PAGE_ADDRESS_AT: u64 = 8;
/// The header of a segment's first page has the size of a page at this offset.
const PAGE_SIZE_AT: u64 = 36;

/// Copies the WAL before the latest fork from the parent's file, if the later timeline's file lacks
/// any of it. The server may be running, because its receiver would write the same bytes.
pub(super) fn complete(datadir: &Path, _: &WriteAccess) -> Result<(), StoreError> {
    let wal = datadir.join("pg_wal");
    match complete_in(&wal) {
        // Without one of the files, nothing is hidden.
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(()),
        ended => ended.map_err(|why| StoreError::file("cannot complete a segment in", &wal, why)),
    }
}

fn complete_in(wal: &Path) -> io::Result<()> {
    let Some((timeline, size)) = newest_segment(wal)? else {
        return Ok(());
    };
    // The name of a restore point in that file may have any encoding.
    let text = fs::read(wal.join(history_file(timeline)))?;
    let Some(history) = History::parse("", timeline, &String::from_utf8_lossy(&text)) else {
        return Ok(());
    };
    let fork = history.fork();
    let path_of = |timeline| wal.join(size.file_name(timeline, size.number_of(fork)));
    let mut parents = history.reaching_fork().map(path_of);
    let Some(parent) = parents.find(|path| path.exists()) else {
        return Ok(());
    };
    let parent = File::open(parent)?;
    let mut child = File::options()
        .read(true)
        .write(true)
        .open(path_of(timeline))?;

    let start = size.start_of(fork);
    let length = fork.beyond(start);
    let has_page =
        |file: &File, offset: u64| page_address(file, offset) == Some(Lsn(start.0 + offset));
    let Some(page_size) = page_size(&parent) else {
        return Ok(());
    };
    let pages = || (0..length).step_by(page_size);
    if !pages().all(|at| has_page(&parent, at)) {
        return Ok(());
    }
    // A power cut can tear a page behind its header. A file that the server has closed is whole,
    // and may have more than a parent that lags.
    let name = size.file_name(timeline, size.number_of(fork));
    let has_mark = |mark| wal.join(format!("archive_status/{name}.{mark}")).exists();
    let is_whole = pages().all(|at| has_page(&child, at))
        && (has_mark("done")
            || has_mark("ready")
            || start_of(&child, length)? == start_of(&parent, length)?);
    if is_whole {
        return Ok(());
    }
    // What the parent has beyond the fork is no part of the later timeline.
    io::copy(&mut parent.take(length), &mut child)?;
    child.sync_data()
}

fn start_of(file: &File, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// The highest timeline of which there is a segment, and the size of such a file.
fn newest_segment(wal: &Path) -> io::Result<Option<(u32, SegmentSize)>> {
    let segment = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let name = name.to_str().filter(|name| name.len() == 24)?;
        let timeline = u32::from_str_radix(name.get(..8)?, 16).ok()?;
        let size = SegmentSize::try_from(entry.metadata().ok()?.len()).ok()?;
        Some((timeline, size))
    };
    let segments = fs::read_dir(wal)?.flatten().filter_map(segment);
    Ok(segments.max_by_key(|(timeline, _)| *timeline))
}

/// A page that was never written is empty, or has an earlier address if the file was recycled.
fn page_address(file: &File, offset: u64) -> Option<Lsn> {
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, offset + PAGE_ADDRESS_AT)
        .ok()?;
    Some(Lsn(u64::from_ne_bytes(bytes)))
}

/// None unless it is one of the sizes with which PostgreSQL can be built.
fn page_size(file: &File) -> Option<usize> {
    let mut bytes = [0; 4];
    file.read_exact_at(&mut bytes, PAGE_SIZE_AT).ok()?;
    let size = usize::try_from(u32::from_ne_bytes(bytes)).ok()?;
    (size.is_power_of_two() && (1 << 10..=1 << 16).contains(&size)).then_some(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 1 << 20;
    const PAGE: usize = 8192;
    /// Where the histories below fork, within segment 5.
    const FORK: usize = 0x8_0100;
    const ONE_FORK: &str = "1\t0/580100\tno recovery target specified\n";

    /// Segment `number` with WAL up to `end`, whose records consist of the byte `fill`.
    fn segment(number: usize, end: usize, fill: u8) -> Vec<u8> {
        let mut bytes = vec![fill; SIZE];
        for at in (0..SIZE).step_by(PAGE) {
            let address = u64::try_from(number * SIZE + at).unwrap();
            bytes[at + 8..at + 16].copy_from_slice(&address.to_ne_bytes());
        }
        bytes[36..40].copy_from_slice(&8192_u32.to_ne_bytes());
        bytes[end..].fill(0);
        bytes
    }

    /// The file of the timeline at the end of `history`, after the repair. A full one is closed.
    fn completed(history: &str, first: &[u8], last: &[u8]) -> Vec<u8> {
        let wal = tempfile::tempdir().unwrap();
        let timeline = u32::try_from(history.lines().count()).unwrap() + 1;
        let size = SegmentSize::try_from(1 << 20).unwrap();
        let path_of = |timeline| wal.path().join(size.file_name(timeline, 5));
        fs::write(wal.path().join(history_file(timeline)), history).unwrap();
        fs::write(path_of(1), first).unwrap();
        fs::write(path_of(timeline), last).unwrap();
        if last.last() != Some(&0) {
            let marks = wal.path().join("archive_status");
            fs::create_dir(&marks).unwrap();
            fs::write(marks.join(size.file_name(timeline, 5) + ".done"), "").unwrap();
        }
        complete_in(wal.path()).unwrap();
        fs::read(path_of(timeline)).unwrap()
    }

    #[test]
    fn a_partial_file_gets_the_wal_up_to_the_fork_and_no_more() {
        let parent = segment(5, SIZE, 1);
        let mut with_hole = segment(5, FORK, 1);
        with_hole[PAGE..2 * PAGE].fill(0);
        let mut recycled = segment(2, FORK, 7);
        recycled[..PAGE].copy_from_slice(&parent[..PAGE]);
        let torn = segment(5, FORK - 100, 1);
        for child in [
            segment(5, 0, 1),
            segment(5, PAGE, 1),
            with_hole,
            recycled,
            torn,
        ] {
            assert!(completed(ONE_FORK, &parent, &child) == segment(5, FORK, 1));
        }
    }

    /// A file from the archive is complete, although the standby may lag on the parent.
    #[test]
    fn a_file_is_left_alone_unless_its_parent_has_more() {
        for (parent_ends, child_ends) in [(FORK - 100, SIZE), (PAGE, SIZE), (PAGE, 2 * PAGE)] {
            let child = segment(5, child_ends, 1);
            assert!(completed(ONE_FORK, &segment(5, parent_ends, 1), &child) == child);
        }
    }

    #[test]
    fn an_earlier_ancestor_serves_only_if_the_history_follows_it_up_to_the_fork() {
        let (first, last) = (segment(5, SIZE, 1), segment(5, PAGE, 1));
        let history = format!("{ONE_FORK}2\t0/580100\tnothing was written\n");
        assert!(completed(&history, &first, &last) == segment(5, FORK, 1));
        let history = format!("{ONE_FORK}2\t0/590000\tsomething was written\n");
        assert!(completed(&history, &first, &last) == last);
    }
}
