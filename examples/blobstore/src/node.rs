//! One node: its files, its place in the cluster, and its load.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tenure_client::Copies;
use tenure_client::copies::ItemName;
use tenure_client::{NodeId, Zone};
use tokio::sync::{Mutex, MutexGuard, mpsc};

use crate::files::{FileError, Files, Sum};

/// Number of locks. Each item belongs to one of them.
const LANES: usize = 64;
/// Connections that the node serves at the same time. Others wait.
pub const CONNECTIONS_MAX: usize = 512;

/// One node of the store.
#[derive(Debug)]
pub struct Node {
    files: Arc<Files>,
    /// The client for the service's items and copies.
    pub copies: Copies,
    /// This node's id.
    pub id: NodeId,
    /// This node's failure domain.
    pub zone: Option<Zone>,
    /// Takes the items whose copy here was found damaged.
    pub damaged: mpsc::Sender<ItemName>,
    busy: AtomicUsize,
    lanes: Vec<Mutex<()>>,
}

/// A guard that counts one request as running, until the guard is dropped.
#[derive(Debug)]
pub struct Busy<'a>(&'a Node);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Node {
    /// A node with these files.
    #[must_use]
    pub fn new(
        files: Files,
        copies: Copies,
        id: NodeId,
        zone: Option<Zone>,
        damaged: mpsc::Sender<ItemName>,
    ) -> Self {
        Self {
            files: Arc::new(files),
            copies,
            id,
            zone,
            damaged,
            busy: AtomicUsize::new(0),
            lanes: (0..LANES).map(|_| Mutex::default()).collect(),
        }
    }

    /// The node's files. Call only methods that do not touch the disk.
    #[must_use]
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// Runs work that waits for the disk, on a thread where blocking is allowed.
    ///
    /// # Errors
    /// The error of the work.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        what: impl FnOnce(&Files) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, FileError> {
        let files = self.files.clone();
        let folder = files.folder().to_path_buf();
        let done = tokio::task::spawn_blocking(move || what(&files)).await;
        done.unwrap_or_else(|why| {
            Err(FileError::Disk {
                what: "use",
                path: folder,
                source: io::Error::other(why),
            })
        })
    }

    /// Locks an item, so that its orders run one after the other.
    pub async fn in_turn(&self, item: &ItemName) -> Option<MutexGuard<'_, ()>> {
        let sum = Sum::of(item.as_str().as_bytes());
        let first = sum.as_bytes().first().copied().unwrap_or_default();
        let lane = self.lanes.get(usize::from(first) % LANES)?;
        Some(lane.lock().await)
    }

    /// Counts a request until the result is dropped.
    #[must_use]
    pub fn begin(&self) -> Busy<'_> {
        self.busy.fetch_add(1, Ordering::Relaxed);
        Busy(self)
    }

    /// Number of requests that are being served.
    #[must_use]
    pub fn busy(&self) -> usize {
        self.busy.load(Ordering::Relaxed)
    }
}

/// The random number of a data folder. The first start writes it into the folder.
///
/// A new folder has another number. So the cluster notices that a node has lost its data.
///
/// # Errors
/// An error of the disk, or a file that does not contain such a number.
pub fn folder_number(folder: &Path) -> io::Result<u64> {
    let path = folder.join("folder");
    match std::fs::read_to_string(&path) {
        Ok(text) => {
            let number = u64::from_str_radix(text.trim(), 16).ok();
            let number = number.filter(|number| *number > 0);
            return number.ok_or_else(|| {
                let why = format!("{} does not contain the folder's number", path.display());
                io::Error::new(io::ErrorKind::InvalidData, why)
            });
        }
        Err(why) if why.kind() == io::ErrorKind::NotFound => {}
        Err(why) => return Err(why),
    }
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|why| io::Error::other(why.to_string()))?;
    let number = u64::from_le_bytes(bytes).max(1);
    std::fs::create_dir_all(folder)?;
    let beside = folder.join("folder.new");
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .open(&beside)?;
    writeln!(file, "{number:016x}")?;
    file.sync_all()?;
    std::fs::rename(&beside, &path)?;
    std::fs::File::open(folder)?.sync_all()?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_folder_keeps_its_own_number() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let number = folder_number(one.path()).unwrap();
        assert_eq!(folder_number(one.path()).unwrap(), number);
        assert_ne!(folder_number(other.path()).unwrap(), number);
        std::fs::write(one.path().join("folder"), "0").unwrap();
        assert!(folder_number(one.path()).is_err());
    }
}
