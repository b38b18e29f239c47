//! The files of one node. Each version of each item is one file with a checksum. A crash never leaves half a
//! file.
//!
//! A new version does not replace the old one. The cluster decides which version an item has. Until then
//! readers get the old version, so a failed write disturbs no reader.

mod error;
mod folder;
mod inventory;
mod record;
mod sum;

pub use error::FileError;
pub use inventory::{ListedItem, StoredVersion};
pub use sum::Sum;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use folder::{entries, sync_folder};
use inventory::{Inventory, StoredItem};
use record::{Header, HeaderFault};

/// Largest data of one item, in bytes.
pub const DATA_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Versions of one item that a node stores at the same time.
const VERSIONS_MAX: usize = 16;

/// Number of locks. Each item belongs to one of them.
const LANES: usize = 64;

const DATA: &str = "data";
const UNFINISHED: &str = "unfinished";
const DAMAGED: &str = "damaged";

/// The files of one node, in its data folder. Calls that read or write files block the thread.
#[derive(Debug)]
pub struct Files {
    folder: PathBuf,
    inventory: Mutex<Inventory>,
    /// Locked while an item's files and its inventory may differ.
    lanes: Vec<RwLock<()>>,
    next: AtomicU64,
}

impl Files {
    /// Opens a folder, or creates it. Removes files that a crash left unfinished. Sets files with a damaged
    /// header aside.
    ///
    /// # Errors
    /// [`FileError::Disk`].
    pub fn open(folder: &Path) -> Result<Self, FileError> {
        let files = Self {
            folder: folder.to_path_buf(),
            inventory: Mutex::default(),
            lanes: (0..LANES).map(|_| RwLock::default()).collect(),
            next: AtomicU64::new(0),
        };
        let unfinished = folder.join(UNFINISHED);
        match fs::remove_dir_all(&unfinished) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => {
                return Err(FileError::disk("remove", &unfinished)(why));
            }
            Ok(()) | Err(_) => {}
        }
        for part in [DATA, UNFINISHED, DAMAGED] {
            let path = folder.join(part);
            fs::create_dir_all(&path).map_err(FileError::disk("make", &path))?;
        }
        sync_folder(folder)?;
        files.read_headers()?;
        Ok(files)
    }

    /// Fills the inventory from the headers of all files.
    fn read_headers(&self) -> Result<(), FileError> {
        let data = self.folder.join(DATA);
        for subfolder in entries(&data)? {
            for path in entries(&subfolder)? {
                let file = File::open(&path).map_err(FileError::disk("open", &path))?;
                let length = file.metadata().map_err(FileError::disk("look at", &path))?;
                match Header::read(&mut io::BufReader::new(file), length.len()) {
                    Ok(header) => self.note(&header.item, header.version, Some(header.held)),
                    Err(HeaderFault::Disk(why)) => {
                        return Err(FileError::disk("read", &path)(why));
                    }
                    Err(HeaderFault::Damaged(why)) => {
                        tracing::error!(path = %path.display(), why, "a damaged file was set aside");
                        self.set_aside(&path)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Stores a version of an item. The version is durable when this returns `Ok`. Storing the same data
    /// again is harmless. With `force`, the data replace other data under the same version.
    ///
    /// # Errors
    /// [`FileError::Taken`], [`FileError::TooMany`], [`FileError::Disk`].
    pub fn keep(
        &self,
        item: &str,
        version: u64,
        data: &[u8],
        force: bool,
    ) -> Result<Sum, FileError> {
        let sum = Sum::of(data);
        let size = u64::try_from(data.len()).unwrap_or(u64::MAX);
        let held = StoredVersion { sum, size };
        let _lock = self.write_lock(item);
        let is_new = self.may_keep(item, version, held, force)?;
        if is_new {
            let header = Header {
                item: item.to_owned(),
                version,
                held,
            };
            self.write(&header, data)?;
        }
        self.note(item, version, is_new.then_some(held));
        Ok(sum)
    }

    /// Protects a stored version from a sweep that has begun, as [`Files::keep`] does: see
    /// [`Files::remove_unless_kept`].
    ///
    /// # Errors
    /// [`FileError::Absent`] when the version is not stored.
    pub fn mark(&self, item: &str, version: u64) -> Result<(), FileError> {
        let _lock = self.write_lock(item);
        if self.held(item, version).is_none() {
            let item = item.to_owned();
            return Err(FileError::Absent { item, version });
        }
        self.note(item, version, None);
        Ok(())
    }

    /// Whether the version must be written.
    fn may_keep(
        &self,
        item: &str,
        version: u64,
        held: StoredVersion,
        force: bool,
    ) -> Result<bool, FileError> {
        let inventory = self.lock();
        let versions = inventory.get(item).map(|stored| &stored.versions);
        match versions.and_then(|versions| versions.get(&version)) {
            Some(there) if *there == held => return Ok(false),
            Some(_) if !force => {
                let item = item.to_owned();
                return Err(FileError::Taken { item, version });
            }
            Some(_) => return Ok(true),
            None => {}
        }
        let count = versions.map_or(0, BTreeMap::len);
        if count >= VERSIONS_MAX {
            let item = item.to_owned();
            return Err(FileError::TooMany { item, count });
        }
        Ok(true)
    }

    /// Writes a new file, makes it durable, and renames it last. So a crash leaves no half file in its place.
    fn write(&self, header: &Header, data: &[u8]) -> Result<(), FileError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let beside = self.folder.join(UNFINISHED).join(number.to_string());
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .open(&beside);
        let mut file = file.map_err(FileError::disk("make", &beside))?;
        let written = file
            .write_all(&header.bytes())
            .and_then(|()| file.write_all(data))
            .and_then(|()| file.sync_data());
        written.map_err(FileError::disk("write", &beside))?;
        let path = self.path(&header.item, header.version);
        let subfolder = path.parent().unwrap_or(&self.folder);
        if !subfolder.is_dir() {
            fs::create_dir_all(subfolder).map_err(FileError::disk("make", subfolder))?;
            sync_folder(&self.folder.join(DATA))?;
        }
        fs::rename(&beside, &path).map_err(FileError::disk("rename to", &path))?;
        sync_folder(subfolder)
    }

    /// Reads a version and compares it with its checksum. Sets a damaged file aside: the version is lost
    /// then.
    ///
    /// # Errors
    /// [`FileError::Absent`], [`FileError::Damaged`], [`FileError::Disk`].
    pub fn read(&self, item: &str, version: u64) -> Result<(StoredVersion, Vec<u8>), FileError> {
        let absent = || FileError::Absent {
            item: item.to_owned(),
            version,
        };
        let path = self.path(item, version);
        let read = {
            let _lock = self.read_lock(item);
            let held = self.held(item, version).ok_or_else(absent)?;
            fs::read(&path).map(|bytes| (held, record::data(bytes)))
        };
        let (held, data) = read.map_err(FileError::disk("read", &path))?;
        let found = Sum::of(&data);
        if found == held.sum {
            return Ok((held, data));
        }
        let _lock = self.write_lock(item);
        // Another call may have replaced the file meanwhile.
        if self.held(item, version) == Some(held) {
            self.forget(item, version);
            self.set_aside(&path)?;
        }
        Err(FileError::Damaged {
            item: item.to_owned(),
            version,
            found,
            expected: held.sum,
        })
    }

    /// Checksum and size of a stored version, without reading the file.
    #[must_use]
    pub fn held(&self, item: &str, version: u64) -> Option<StoredVersion> {
        self.lock().get(item)?.versions.get(&version).copied()
    }

    /// The latest stored version of an item.
    #[must_use]
    pub fn latest(&self, item: &str) -> Option<u64> {
        Some(*self.lock().get(item)?.versions.last_key_value()?.0)
    }

    /// Deletes all versions of an item before `version`.
    ///
    /// # Errors
    /// [`FileError::Disk`]. The next call deletes the rest.
    pub fn settle(&self, item: &str, version: u64) -> Result<(), FileError> {
        self.delete_if(item, |there| there < version)
    }

    /// Deletes all versions of an item up to and including `up_to`.
    ///
    /// # Errors
    /// [`FileError::Disk`]. The next call deletes the rest.
    pub fn remove(&self, item: &str, up_to: u64) -> Result<(), FileError> {
        self.delete_if(item, |there| there <= up_to)
    }

    /// Deletes all versions of an item, unless the item was stored again since the inventory returned `mark`.
    /// Returns whether the versions are gone.
    ///
    /// # Errors
    /// [`FileError::Disk`]. The next call deletes the rest.
    pub fn remove_unless_kept(&self, item: &str, mark: u64) -> Result<bool, FileError> {
        let _lock = self.write_lock(item);
        let now = self.lock().get(item).map(|stored| stored.mark);
        if now != Some(mark) {
            return Ok(false);
        }
        self.delete_locked(item, |_| true).map(|()| true)
    }

    fn delete_if(&self, item: &str, matches: impl Fn(u64) -> bool) -> Result<(), FileError> {
        let _lock = self.write_lock(item);
        self.delete_locked(item, matches)
    }

    /// The caller must have locked the item.
    fn delete_locked(&self, item: &str, matches: impl Fn(u64) -> bool) -> Result<(), FileError> {
        let there: Vec<u64> = match self.lock().get(item) {
            Some(stored) => {
                let versions = stored.versions.keys().copied();
                versions.filter(|version| matches(*version)).collect()
            }
            None => return Ok(()),
        };
        for version in there {
            // Change the inventory first. It must never list a version that is gone.
            self.forget(item, version);
            let path = self.path(item, version);
            match fs::remove_file(&path) {
                Err(why) if why.kind() != io::ErrorKind::NotFound => {
                    return Err(FileError::disk("remove", &path)(why));
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// The stored items after the name `after`, in the order of their names, at most `most`.
    #[must_use]
    pub fn page(&self, after: Option<&str>, most: usize) -> Vec<ListedItem> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = after.map_or(Unbounded, Excluded);
        let inventory = self.lock();
        let items = inventory.range::<str, _>((from, Unbounded)).take(most);
        let listed = |(item, stored): (&String, &StoredItem)| ListedItem {
            item: item.clone(),
            latest: stored.versions.keys().next_back().copied().unwrap_or(0),
            mark: stored.mark,
        };
        items.map(listed).collect()
    }

    /// The number of stored items, and their total size in bytes.
    #[must_use]
    pub fn total(&self) -> (usize, u64) {
        let inventory = self.lock();
        let sizes = inventory
            .values()
            .flat_map(|stored| stored.versions.values());
        (inventory.len(), sizes.map(|held| held.size).sum())
    }

    /// The data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn lock(&self) -> MutexGuard<'_, Inventory> {
        self.inventory
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn lane(&self, item: &str) -> Option<&RwLock<()>> {
        let sum = Sum::of(item.as_bytes());
        let first = sum.as_bytes().first().copied().unwrap_or_default();
        self.lanes.get(usize::from(first) % LANES)
    }

    fn write_lock(&self, item: &str) -> Option<RwLockWriteGuard<'_, ()>> {
        let lane = self.lane(item)?;
        Some(lane.write().unwrap_or_else(PoisonError::into_inner))
    }

    fn read_lock(&self, item: &str) -> Option<RwLockReadGuard<'_, ()>> {
        let lane = self.lane(item)?;
        Some(lane.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn note(&self, item: &str, version: u64, held: Option<StoredVersion>) {
        let mark = self.next.fetch_add(1, Ordering::Relaxed);
        let mut inventory = self.lock();
        let stored = inventory.entry(item.to_owned()).or_default();
        stored.mark = mark;
        if let Some(held) = held {
            stored.versions.insert(version, held);
        }
    }

    fn forget(&self, item: &str, version: u64) {
        let mut inventory = self.lock();
        if let Some(stored) = inventory.get_mut(item) {
            stored.versions.remove(&version);
            if stored.versions.is_empty() {
                inventory.remove(item);
            }
        }
    }

    fn set_aside(&self, path: &Path) -> Result<(), FileError> {
        let name = path.file_name().unwrap_or_default();
        let aside = self.folder.join(DAMAGED).join(name);
        fs::rename(path, &aside).map_err(FileError::disk("set aside", path))
    }

    /// An item's name may have characters that a file name cannot have. So files are named after its
    /// checksum.
    fn path(&self, item: &str, version: u64) -> PathBuf {
        let name = Sum::of(item.as_bytes()).to_string();
        let subfolder = name.get(..2).unwrap_or_default();
        let data = self.folder.join(DATA);
        data.join(subfolder).join(format!("{name}.{version}"))
    }
}

#[cfg(test)]
mod tests;
