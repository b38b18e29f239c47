//! Hands WAL of earlier timelines to the archiver.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tenure_client::store::{StoreError, WriteAccess};

use crate::facts::history::without_last_comments;
use crate::facts::wal::{SegmentRange, SegmentSize, history_file};

/// Marks those of the files as ready that `pg_wal` has.
pub(super) fn hand_over(
    datadir: &Path,
    size: SegmentSize,
    segments: &[SegmentRange],
    histories: &[u32],
    _: &WriteAccess,
) -> Result<(), StoreError> {
    let (wal, marks) = (
        datadir.join("pg_wal"),
        datadir.join("pg_wal/archive_status"),
    );
    let mark = |name: &str| match fs::rename(
        marks.join(format!("{name}.done")),
        marks.join(format!("{name}.ready")),
    ) {
        _ if !wal.join(name).exists() => Ok(()),
        Err(why) if why.kind() == io::ErrorKind::NotFound => {
            File::create(marks.join(format!("{name}.ready"))).map(drop)
        }
        renamed => renamed,
    };
    let mark_all = || {
        for name in histories.iter().map(|timeline| history_file(*timeline)) {
            restore_history(&wal.join(&name))?;
            mark(&name)?;
        }
        for name in segments.iter().flat_map(|range| range.file_names(size)) {
            mark(&name)?;
        }
        File::open(&marks)?.sync_all()
    };
    mark_all().map_err(|why| StoreError::file("cannot mark files as ready in", &marks, why))
}

/// Takes off the comment that has named the next timeline. The archive may have this file already,
/// and would refuse other contents for ever.
fn restore_history(file: &Path) -> io::Result<()> {
    let text = match fs::read_to_string(file) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text?,
    };
    let file = File::options().write(true).open(file)?;
    file.set_len(without_last_comments(&text).len() as u64)?;
    file.sync_all()
}
