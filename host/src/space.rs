//! How full a file system is.

use std::io;
use std::path::Path;

use rustix::fs::StatVfs;

/// The free bytes and all bytes of the file system that holds `path`, counted as `df` does for its
/// percentage.
///
/// Free blocks are of no use without inodes. So if a smaller share of the inodes is free, only that
/// share counts as free.
///
/// # Errors
/// The system's error. A retry is safe.
pub fn free_and_total(path: &Path) -> io::Result<(u64, u64)> {
    Ok(bytes_of(&rustix::fs::statvfs(path)?))
}

fn bytes_of(disk: &StatVfs) -> (u64, u64) {
    let total = disk
        .f_blocks
        .saturating_sub(disk.f_bfree)
        .saturating_add(disk.f_bavail);
    // Some file systems, such as Btrfs, have no fixed number of inodes, and report 0.
    let by_inodes =
        (u128::from(total) * u128::from(disk.f_favail)).checked_div(disk.f_files.into());
    let by_inodes = by_inodes
        .and_then(|bytes| bytes.try_into().ok())
        .unwrap_or(u64::MAX);
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    (bytes(disk.f_bavail.min(by_inodes)), bytes(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcer_of_blocks_and_inodes_counts() {
        let mut disk = rustix::fs::statvfs("/").unwrap();
        (disk.f_frsize, disk.f_blocks, disk.f_bfree, disk.f_bavail) = (10, 105, 55, 50);
        for (inodes, free_inodes, free_bytes) in
            [(20, 20, 500), (20, 1, 50), (20, 0, 0), (0, 0, 500)]
        {
            (disk.f_files, disk.f_favail) = (inodes, free_inodes);
            assert_eq!(bytes_of(&disk), (free_bytes, 1_000));
        }
    }
}
