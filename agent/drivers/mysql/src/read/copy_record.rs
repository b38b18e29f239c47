//! Reads what a copy has left in a data directory, and beside it.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use tenure_agent::driver::datadir::{NEW, beside};
use tenure_agent::driver::helper::{self, Helper};

use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::{Aside, CopyNote, Facts};
use crate::layout::COPY_SAYS;

/// Whether an agent has ended between the two renames that replace the data directory.
pub(super) fn is_half_swapped(copy: &CopyNote) -> bool {
    !copy.datadir.exists() && beside(&copy.datadir, copy.aside.ending()).exists()
}

/// Whether the directory of a backup is still beside the data, so that no swap has happened.
pub(super) fn has_backup_beside(copy: &CopyNote) -> bool {
    beside(&copy.datadir, NEW).exists()
}

/// Where a rebuild keeps data with tables that the primary lacks.
pub(crate) fn kept_data(facts: &Facts) -> PathBuf {
    beside(
        Path::new(facts.own.values.text("datadir")),
        Aside::Kept.ending(),
    )
}

/// Where the next swap puts the present data.
pub(crate) fn next_aside(facts: &Facts) -> Aside {
    let datadir = Path::new(facts.own.values.text("datadir"));
    if facts.notes.is_on_trial && beside(datadir, Aside::Old.ending()).exists() {
        Aside::Rejected
    } else {
        Aside::Old
    }
}

/// The position that the copy tool has recorded in a data directory.
pub(crate) fn copied_up_to(helper: Option<&Helper>, datadir: &Path) -> Option<Gtids> {
    COPY_SAYS.iter().find_map(|name| {
        let text = io::read_to_string(
            helper::open(helper, &datadir.join(name))
                .ok()?
                .take(1 << 20),
        )
        .ok()?;
        Gtids::read(Dialect::MariaDb, text.split_whitespace().nth(2)?)
            .filter(|gtids| !gtids.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_of_a_copy_is_read_from_its_files() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(copied_up_to(None, directory.path()), None);
        let path = directory.path().join("xtrabackup_binlog_info");
        std::fs::write(&path, "binlog.000003\t4711\t0-2-99\n").unwrap();
        assert_eq!(
            copied_up_to(None, directory.path()).unwrap().to_string(),
            "0-2-99"
        );
        std::fs::write(&path, "binlog.000003\t4711\t\n").unwrap();
        assert_eq!(copied_up_to(None, directory.path()), None);
    }
}
