//! Names the files with writes that were set aside, and limits the room that they take.

use std::path::Path;

use tenure_client::store::WriteAccess;
use tenure_core::values::{Epoch, ServiceName};

/// The default of the drivers' setting `saved_bytes_max`.
pub const SAVED_BYTES_MAX: u64 = 1 << 30;
/// Many small files would be a limit of their own.
const SAVED_FILES_MAX: usize = 100;

fn prefix(service: &ServiceName) -> String {
    format!("{service}.epoch-")
}

/// The name of a file with writes that the primary of `epoch` lacks. `ending` must tell it from any
/// other such file. Only files with such a name are ever deleted by [`prune_saved`].
#[must_use]
pub fn saved_name(service: &ServiceName, epoch: Epoch, ending: &str) -> String {
    format!("{}{epoch}.{ending}", prefix(service))
}

/// Deletes a service's oldest saved writes, until the rest have at most `bytes_max`. Promise 11:
/// `newest` stays, however large it is.
pub fn prune_saved(newest: &Path, service: &ServiceName, bytes_max: u64, _: &WriteAccess) {
    let prefix = prefix(service);
    let entries = newest
        .parent()
        .and_then(|directory| directory.read_dir().ok());
    let about = |entry: std::fs::DirEntry| {
        let found = entry
            .metadata()
            .ok()
            .filter(|_| entry.file_name().to_string_lossy().starts_with(&prefix))?;
        Some((
            entry.path() == newest,
            found.modified().ok()?,
            entry.path(),
            found.len(),
        ))
    };
    let mut saved = Vec::from_iter(entries.into_iter().flatten().flatten().filter_map(about));
    saved.sort();
    let mut total = 0_u64;
    for (newer, (is_newest, _, path, bytes)) in saved.into_iter().rev().enumerate() {
        total = total.saturating_add(bytes);
        if !is_newest
            && (total > bytes_max || newer >= SAVED_FILES_MAX)
            && std::fs::remove_file(&path).is_ok()
        {
            tracing::info!(file = %path.display(), "deleted old saved writes, to stay within saved_bytes_max");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_saved_writes_go_first_and_the_newest_always_stay() {
        let directory = tempfile::tempdir().unwrap();
        let files = ["other.epoch-1", "db.epoch-1", "db.epoch-2", "db.epoch-3"]
            .map(|name| directory.path().join(name));
        files
            .iter()
            .for_each(|file| std::fs::write(file, [0; 10]).unwrap());
        for (bytes_max, left) in [
            (25, [true, false, true, true]),
            (5, [true, false, false, true]),
        ] {
            prune_saved(
                &files[3],
                &"db".parse().unwrap(),
                bytes_max,
                &WriteAccess::for_operator(),
            );
            assert_eq!(files.each_ref().map(|file| file.exists()), left);
        }
    }
}
