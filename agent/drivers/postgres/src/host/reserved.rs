//! The empty history files that reserve the numbers of the archive's other timelines.
//!
//! `run/timelines.rs` says why a primary has them. Its standbys get them when they attach.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use tenure_client::store::{StoreError, WriteAccess};

/// The name of each history file, in the order of their numbers, and whether it is empty.
fn histories(wal: &Path) -> io::Result<BTreeMap<String, bool>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(wal)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name
            .strip_suffix(".history")
            .is_some_and(|number| number.len() == 8)
        {
            found.insert(name, entry.metadata()?.len() == 0);
        }
    }
    Ok(found)
}

/// Whether no real timeline follows the last one, as after a crash in a promotion. A server that
/// starts takes that number for its target, and never opens.
pub(super) fn is_last(datadir: &Path) -> bool {
    let found = histories(&datadir.join("pg_wal")).unwrap_or_default();
    found
        .last_key_value()
        .is_some_and(|(_, is_empty)| *is_empty)
}

/// Removes those that no real timeline follows.
pub(super) fn remove_last(datadir: &Path, _: &WriteAccess) -> Result<(), StoreError> {
    let wal = datadir.join("pg_wal");
    remove_last_in(&wal)
        .map_err(|why| StoreError::file("cannot remove a history file in", &wal, why))
}

fn remove_last_in(wal: &Path) -> io::Result<()> {
    let newest_first = histories(wal)?.into_iter().rev();
    for (name, _) in newest_first.take_while(|(_, is_empty)| *is_empty) {
        fs::remove_file(wal.join(name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_stays_reserved_only_below_a_real_timeline() {
        let wal = tempfile::tempdir().unwrap();
        for (number, text) in [(2, ""), (3, "1\t0/50\n"), (4, ""), (10, "")] {
            fs::write(wal.path().join(format!("{number:08X}.history")), text).unwrap();
        }
        remove_last_in(wal.path()).unwrap();
        let left = Vec::from_iter(histories(wal.path()).unwrap().into_keys());
        assert_eq!(left, ["00000002.history", "00000003.history"]);
    }
}
