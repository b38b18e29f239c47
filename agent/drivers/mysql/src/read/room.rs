//! Measures the disk space for the steps of a rejoin.
//!
//! Each need is the least that its step writes. A guess that is too high would keep an instance out
//! for no reason.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_agent::driver::datadir::{NEW, beside};
use tenure_agent::driver::disk::free_space;
use tenure_client::store::StoreError;
use tenure_core::failover::store::Precondition;
use tenure_core::values::Endpoint;
use tokio::time::timeout;

use super::copy_record::next_aside;
use crate::answers::CopySize;
use crate::connection::{Connections, Connector};
use crate::facts::row::{Row, rows};
use crate::facts::{CopyMethod, Facts, Room};
use crate::sql;

/// Where no hard link is possible, the agent copies the newest binary logs up to this many bytes.
pub(crate) const COPIED_BYTES_MAX: u64 = 1 << 30;
/// Only reading a tail shows its size. Most have a few transactions.
const TAIL_BYTES_MIN: u64 = 1 << 20;
/// How long it may take to add up the sizes of files.
const MEASURED_WITHIN: Duration = Duration::from_secs(10);

/// The binary logs of an instance. Only an agent on the same machine can read them.
pub(crate) struct BinaryLogs {
    /// The oldest first.
    pub(crate) paths: Vec<PathBuf>,
    bytes: u64,
}

pub(crate) async fn binary_logs(connections: &mut Connections) -> Result<BinaryLogs, StoreError> {
    let answers = connections
        .read("listing the binary logs", &sql::binary_logs())
        .await?;
    let base = Path::new(rows(&answers, 1).first().map_or("", |row| row.text("base")));
    let logs = rows(&answers, 0);
    Ok(BinaryLogs {
        paths: logs
            .iter()
            .map(|row| base.with_file_name(row.text("log_name")))
            .collect(),
        bytes: logs.iter().filter_map(|row| row.number("file_size")).sum(),
    })
}

/// The room for a tail and for the binary logs in `save_dir`.
pub(super) async fn for_saving(
    connections: &mut Connections,
    save_dir: &Path,
) -> Result<Room, StoreError> {
    let logs = binary_logs(connections).await?;
    let free = free_space(save_dir).await;
    let needing = |needed| Precondition::FreeSpace {
        directory: save_dir.display().to_string(),
        needed,
        free,
    };
    let directory = save_dir.to_owned();
    let must_copy = on_disk(move || {
        let log = logs.paths.last()?.metadata().ok()?;
        let directory = directory
            .ancestors()
            .find_map(|path| path.metadata().ok())?;
        Some(log.dev() != directory.dev())
    });
    let must_copy = must_copy.await == Some(true);
    Ok(Room {
        for_tail: Some(needing(TAIL_BYTES_MIN)),
        for_logs: must_copy.then(|| needing(logs.bytes.min(COPIED_BYTES_MAX))),
        ..Room::default()
    })
}

/// The size of a copy of all data, unless it is `known`, and the room for it. The instance must run
/// on this machine.
pub(super) async fn for_copy(
    facts: &Facts,
    known: Option<CopySize>,
    own: &Connector,
    primary: &Endpoint,
) -> (CopySize, Option<Precondition>) {
    let size = match known {
        Some(size) => size,
        None => measure_copy(facts, own, primary).await,
    };
    let datadir = Path::new(facts.own.values.text("datadir"));
    let directory = match facts.settings.copy_method {
        CopyMethod::Program => return (size, None),
        CopyMethod::ClonePlugin => datadir,
        CopyMethod::MariadbBackup => datadir.parent().unwrap_or(datadir),
    };
    let room = Precondition::FreeSpace {
        directory: directory.display().to_string(),
        needed: size.needed,
        free: free_space(directory).await,
    };
    (size, Some(room))
}

async fn measure_copy(facts: &Facts, own: &Connector, primary: &Endpoint) -> CopySize {
    let theirs = data_size(&own.to(primary)).await.unwrap_or_default();
    let freed = match facts.settings.copy_method {
        CopyMethod::Program => None,
        // A clone drops the present data first.
        CopyMethod::ClonePlugin => data_size(own).await.and_then(|row| row.number("allocated")),
        // The step first removes what earlier copies have left.
        CopyMethod::MariadbBackup => {
            let datadir = Path::new(facts.own.values.text("datadir"));
            let endings = next_aside(facts)
                .emptied()
                .iter()
                .map(|aside| aside.ending());
            let left = Vec::from_iter(endings.chain([NEW]).map(|ending| beside(datadir, ending)));
            on_disk(move || Some(left.iter().map(|path| bytes_under(path)).sum())).await
        }
    };
    let sizes = theirs.number("allocated").zip(freed);
    CopySize {
        transferred: theirs.number("bytes").unwrap_or(0),
        needed: sizes.map_or(0, |(copy, freed)| copy.saturating_sub(freed)),
    }
}

async fn data_size(server: &Connector) -> Option<Row> {
    let mut conn = server.open().await.ok()?;
    let query = sql::data_size(conn.dialect);
    let answers = conn.query(&query, MEASURED_WITHIN).await.ok()?;
    conn.close().await;
    rows(&answers, 0).first().cloned()
}

/// A disk that hangs must not stop the thread that fences.
async fn on_disk<T: Send + 'static>(
    measure: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    let measuring = timeout(MEASURED_WITHIN, tokio::task::spawn_blocking(measure));
    measuring.await.ok()?.ok()?
}

/// The size of a file, or of all files in a directory. It follows no link.
fn bytes_under(path: &Path) -> u64 {
    let Ok(found) = fs::symlink_metadata(path) else {
        return 0;
    };
    if !found.is_dir() {
        return found.len();
    }
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| bytes_under(&entry.path())).sum()
}
