//! Reads the position that a copy tool has left in a data directory.

use std::fs;
use std::path::Path;

use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;

/// The files in which copy tools record the position of a copy.
pub(crate) const COPY_SAYS: [&str; 2] = ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"];

/// The position that the copy tool has recorded in a data directory.
pub(crate) fn copied_up_to(datadir: &Path) -> Option<Gtids> {
    COPY_SAYS.iter().find_map(|name| {
        let text = fs::read_to_string(datadir.join(name)).ok()?;
        Gtids::read(Dialect::MariaDb, text.split_whitespace().nth(2)?).filter(|it| !it.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_of_a_copy_is_read_from_its_files() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(copied_up_to(directory.path()), None);
        let path = directory.path().join("xtrabackup_binlog_info");
        std::fs::write(&path, "binlog.000003\t4711\t0-2-99\n").unwrap();
        assert_eq!(
            copied_up_to(directory.path()).unwrap().to_string(),
            "0-2-99"
        );
        std::fs::write(&path, "binlog.000003\t4711\t\n").unwrap();
        assert_eq!(copied_up_to(directory.path()), None);
    }
}
