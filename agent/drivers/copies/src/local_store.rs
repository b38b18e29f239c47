//! A storage node's directory. Every function here blocks, and reads the disk anew.
//!
//! | path | content |
//! |---|---|
//! | `items/XX/NAME/VERSION-SUM` | a file |
//! | `NAME.git/tenure/VERSION-SUM` | the refs of a repository; its `packed-refs` and `HEAD` are derived from this |
//! | `.tenure/directory` | the directory's id, and the era of the catalog that it belongs to |
//! | `.tenure/service` | the name of the service whose items these are |
//! | `.tenure/work/WRITE/` | an upload or a fetch under way |
//! | `.tenure/trash/` | copies that were removed or replaced |
//! | `.tenure/hooks/` | the hooks through which `git receive-pack` asks this process |
//!
//! A version that is only staged, or that is damaged, has that word as a suffix. Staging is
//! durable. A commit need not be, because the catalog repeats it.

mod locked_item;
mod range;
mod reader;
#[cfg(test)]
mod tests;
mod trash;

pub(crate) use locked_item::{Disposal, LockedItem, Remains};
pub(crate) use range::ByteRange;
pub(crate) use reader::VersionReader;

use crate::disk::{absent_ok, delete, make_directory, names, sync, write_durably};
use crate::error::at;
use crate::item::{OWN_DIRECTORY, StoredVersion, Sum, VersionId, escape, sum, unescape};
use crate::{Error, ErrorKind, ItemKind, git, random};
use parking_lot::{Condvar, Mutex};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufRead, Write},
    path::{Path, PathBuf},
    time::Duration,
};
use tenure_core::copies::ItemName;
use tenure_core::values::{Era, ServiceName};

/// How long data that nobody seems to need are kept.
pub(crate) const WEEK: Duration = Duration::from_secs(7 * 86_400);
/// A gateway that has died leaves its upload behind.
pub(crate) const UPLOADS_KEPT: Duration = Duration::from_secs(86_400);
/// The name of a file or of a list of refs, in the directory of a write.
const DATA_FILE: &str = "data";
const SUM_FILE: &str = "sum";
/// The directory of a repository that has the versions of its refs.
const REFS_DIRECTORY: &str = "tenure";
/// The disk starts on an upload after each this many bytes. Otherwise it would idle until the final
/// sync.
const WRITE_BACK_EVERY: u64 = 4 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum VersionState {
    Staged,
    Damaged,
    Current,
}

/// One version of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    pub(crate) id: VersionId,
    pub(crate) state: VersionState,
}

/// The content of `.tenure/directory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DirectoryMarker {
    pub(crate) id: u64,
    pub(crate) era: Era,
}

impl DirectoryMarker {
    fn parse(text: &str) -> Option<Self> {
        let (id, era) = text.trim().split_once(' ')?;
        Some(Self {
            id: id.parse().ok()?,
            era: Era(era.parse().ok()?),
        })
    }
}

pub(crate) struct LocalStore {
    pub(crate) kind: ItemKind,
    pub(crate) directory: PathBuf,
    pub(crate) keep_trash: Duration,
    pub(crate) chunk_hashes: range::ChunkHashes,
    /// One repack at a time is enough, and none may run beside a prune.
    pub(crate) repacking: Mutex<()>,
    locked: Mutex<BTreeSet<ItemName>>,
    unlocked: Condvar,
}

impl LocalStore {
    pub(crate) fn new(kind: ItemKind, directory: PathBuf) -> Self {
        Self {
            kind,
            directory,
            keep_trash: WEEK,
            chunk_hashes: range::ChunkHashes::default(),
            repacking: Mutex::default(),
            locked: Mutex::default(),
            unlocked: Condvar::new(),
        }
    }

    /// A path below `.tenure`.
    fn own_path(&self, name: &str) -> PathBuf {
        self.directory.join(OWN_DIRECTORY).join(name)
    }

    /// None if no storage node has used this directory yet.
    pub(crate) fn marker(&self) -> Result<Option<DirectoryMarker>, Error> {
        let read = fs::read_to_string(self.own_path("directory"));
        let text = absent_ok(read).map_err(at(&self.directory))?;
        Ok(text.as_deref().and_then(DirectoryMarker::parse))
    }

    /// Fails if a new disk has appeared since the last check. Call this before storing an item,
    /// because a directory with items but without a marker would count as another cluster's.
    pub(crate) fn bound_marker(&self) -> Result<DirectoryMarker, Error> {
        self.marker()?.ok_or_else(|| {
            ErrorKind::Unavailable.error("the data directory has just been replaced")
        })
    }

    /// The service that the directory was first bound to. None if there is none yet.
    pub(crate) fn service(&self) -> Result<Option<ServiceName>, Error> {
        let read = fs::read_to_string(self.own_path("service"));
        let text = absent_ok(read).map_err(at(&self.directory))?;
        Ok(text.and_then(|text| text.strip_suffix('\n')?.parse().ok()))
    }

    pub(crate) fn write_service(&self, service: &ServiceName) -> Result<(), Error> {
        make_directory(&self.directory.join(OWN_DIRECTORY))?;
        write_durably(&self.own_path("service"), format!("{service}\n").as_bytes())
    }

    /// Binds the directory to an era. It keeps its id, if it has one.
    pub(crate) fn write_marker(&self, era: Era) -> Result<DirectoryMarker, Error> {
        let id = match self.marker()? {
            Some(marker) => marker.id,
            None => random()?.max(1),
        };
        let own_directory = self.directory.join(OWN_DIRECTORY);
        let temporary = self.own_path("directory.new");
        make_directory(&own_directory)?;
        write_durably(&temporary, format!("{id} {}\n", era.0).as_bytes())?;
        fs::rename(&temporary, self.own_path("directory")).map_err(at(&temporary))?;
        sync(&own_directory)?;
        Ok(DirectoryMarker { id, era })
    }

    /// Fails if the directory is gone. A new one would fill the disk below a mount point, and be
    /// hidden by the next mount.
    pub(crate) fn is_empty(&self) -> Result<bool, Error> {
        if !self.directory.is_dir() {
            return Err(ErrorKind::Unavailable.error(format!(
                "the data directory {} does not exist. Mount its disk, or create the directory if the disk is new",
                self.directory.display()
            )));
        }
        let entries = names(&self.directory)?;
        Ok(entries
            .iter()
            .all(|entry| entry == OWN_DIRECTORY || entry == "lost+found"))
    }

    /// Fails if the disk takes no write, or runs no hook. A full disk still serves reads, so that
    /// is no failure.
    pub(crate) fn probe(&self) -> Result<(), Error> {
        let path = self.own_path("probe");
        let written = fs::write(&path, "probe\n")
            .map_err(at(&path))
            .and_then(|()| match self.kind {
                ItemKind::Git => git::install_hooks(&self.hooks_directory()),
                ItemKind::Files => Ok(()),
            });
        match written {
            Err(error) if error.kind != ErrorKind::Full => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The free bytes and all bytes. None if the disk does not tell.
    pub(crate) fn space(&self) -> Option<(u64, u64)> {
        tenure_host::space::free_and_total(&self.directory).ok()
    }

    pub(crate) fn is_nearly_full(&self) -> bool {
        self.space()
            .is_some_and(|(free, total)| tenure_core::copies::is_disk_low(free, total))
    }

    pub(crate) fn hooks_directory(&self) -> PathBuf {
        self.own_path("hooks")
    }

    fn versions_directory(&self, root: &Path) -> PathBuf {
        match self.kind {
            ItemKind::Git => root.join(REFS_DIRECTORY),
            ItemKind::Files => root.to_owned(),
        }
    }

    pub(crate) fn work_directory(&self, write_id: u64) -> PathBuf {
        self.own_path("work").join(format!("{write_id:016x}"))
    }

    /// The directories of all writes and pushes that are under way, or were when a process ended.
    pub(crate) fn work_directories(&self) -> Vec<PathBuf> {
        let work = self.own_path("work");
        let names = names(&work).unwrap_or_default();
        names.into_iter().map(|name| work.join(name)).collect()
    }

    /// Deletes the uploads that are older than `uploads_kept`, and old trash.
    pub(crate) fn clean_up(&self, uploads_kept: Duration) -> Result<(), Error> {
        delete_older_than(&self.own_path("work"), uploads_kept)?;
        delete_older_than(&self.own_path("trash"), self.keep_trash)
    }

    /// Waits for the sole access to an item.
    pub(crate) fn lock<'a>(&'a self, name: &'a ItemName) -> Result<LockedItem<'a>, Error> {
        self.kind.check(name)?;
        let root = match self.kind {
            ItemKind::Git => self.directory.join(format!("{name}.git")),
            ItemKind::Files => {
                let hash = blake3::hash(name.as_str().as_bytes()).to_hex();
                self.directory
                    .join("items")
                    .join(&hash[..2])
                    .join(escape(name))
            }
        };
        let versions_directory = self.versions_directory(&root);
        let mut locked = self.locked.lock();
        self.unlocked
            .wait_while(&mut locked, |locked| locked.contains(name));
        locked.insert(name.clone());
        Ok(LockedItem {
            local_store: self,
            name,
            root,
            versions_directory,
        })
    }

    /// The names of all items, and of repositories that somebody else has put here.
    pub(crate) fn items(&self) -> Result<Vec<ItemName>, Error> {
        let mut found = Vec::new();
        match self.kind {
            ItemKind::Git => {
                for repository in git::repositories(&self.directory, git::Nested::Skip)? {
                    found.push(repository.relative_path);
                }
            }
            ItemKind::Files => {
                let top = self.directory.join("items");
                for hash_prefix in names(&top)? {
                    for escaped in names(&top.join(hash_prefix))? {
                        found.push(unescape(&escaped));
                    }
                }
            }
        }
        Ok(found
            .iter()
            .filter_map(|name| self.kind.name(name).ok())
            .collect())
    }

    /// Stores a file, or a list of refs, in the directory of a write. Returns its checksum.
    pub(crate) fn receive(&self, write_id: u64, data: &mut dyn BufRead) -> Result<Sum, Error> {
        let work = self.work_directory(write_id);
        fs::create_dir_all(&work).map_err(at(&work))?;
        // An earlier attempt has staged that file, so it must not be overwritten.
        absent_ok(fs::remove_file(work.join(DATA_FILE)))?;
        let mut file = File::create_new(work.join(DATA_FILE))?;
        let mut hasher = blake3::Hasher::new();
        let mut written_back = 0;
        loop {
            let chunk = data.fill_buf()?;
            if chunk.is_empty() {
                break;
            }
            hasher.update(chunk);
            file.write_all(chunk)?;
            let count = chunk.len();
            data.consume(count);
            if hasher.count() - written_back >= WRITE_BACK_EVERY {
                // For dirty pages, Linux takes this advice as the order to start writing them.
                let _only_advice =
                    rustix::fs::fadvise(&file, written_back, None, rustix::fs::Advice::DontNeed);
                written_back = hasher.count();
            }
        }
        file.sync_data()?;
        let sum = sum(hasher.finalize());
        fs::write(work.join(SUM_FILE), sum)?;
        Ok(sum)
    }

    /// Stores a pack in the directory of a write. With `base`, the pack may build on the objects of
    /// that version.
    pub(crate) fn receive_pack(
        &self,
        name: &ItemName,
        write_id: u64,
        base: Option<VersionId>,
        pack: impl BufRead + Send + 'static,
    ) -> Result<(), Error> {
        let item = self.lock(name)?;
        let work = self.work_directory(write_id);
        if base.is_some() {
            item.current(base)?;
            git::prepare(&work, Some(&item.root))?;
        } else {
            git::prepare(&work, None)?;
        }
        drop(item);
        git::index_pack(&work, pack)
    }

    /// Opens the current version, which is `wanted` or a later one.
    pub(crate) fn open(&self, name: &ItemName, wanted: VersionId) -> Result<VersionReader, Error> {
        let item = self.lock(name)?;
        let version = item.current(Some(wanted))?;
        item.open(version)
    }

    /// Reads a whole copy. Returns it if it is sound, and is the version `wanted` or a later one. A
    /// copy that was found damaged gets another chance, because the fault may have passed.
    pub(crate) fn verify(
        &self,
        name: &ItemName,
        wanted: u64,
        id: Option<VersionId>,
    ) -> Result<Option<StoredVersion>, Error> {
        let item = self.lock(name)?;
        if let Some(id) = id {
            item.commit(id)?;
        }
        let fits = |version: &Version| match version.state {
            VersionState::Current => {
                version.id.version >= wanted && id.is_none_or(|id| version.id.covers(id))
            }
            VersionState::Damaged => Some(version.id) == id,
            VersionState::Staged => false,
        };
        let Some(version) = item.versions()?.into_iter().rfind(fits) else {
            return Ok(None);
        };
        let root = item.root.clone();
        let reader = item.apply_refs(version).and_then(|()| item.open(version));
        let stored = item.stored(version);
        drop(item);

        let refs = reader.and_then(|reader| match self.kind {
            ItemKind::Git => git::Refs::parse(&reader.read_to_end()?).map(Some),
            ItemKind::Files => reader.check_to_end().map(|()| None),
        });
        let check_objects = || match &refs {
            Ok(Some(refs)) => git::check_objects(&root, refs),
            Ok(None) => Ok(()),
            Err(error) => Err(error.clone()),
        };
        let mut checked = check_objects();

        let item = self.lock(name)?;
        if checked.is_err() && refs.is_ok() {
            // A prune or a repair during the check can make it fail. The lock keeps them away from
            // the second try.
            checked = match item.latest()? {
                Some(now) => item
                    .refs(now)
                    .and_then(|refs| git::check_objects(&root, &refs)),
                None => check_objects(),
            };
        }
        match checked {
            Ok(()) => {
                item.end_quarantine(version)?;
                stored.map(Some)
            }
            Err(error) if error.kind == ErrorKind::Damaged => {
                item.quarantine(version.id, &error)?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// The text of the refs of a version, if the repository has it intact in any state.
pub(crate) fn read_list_of_refs(repository: &Path, id: VersionId) -> Option<Vec<u8>> {
    [
        VersionState::Current,
        VersionState::Damaged,
        VersionState::Staged,
    ]
    .into_iter()
    .find_map(|state| {
        let path = repository
            .join(REFS_DIRECTORY)
            .join(Version { id, state }.file_name());
        VersionReader::open(path, id)
            .and_then(VersionReader::read_to_end)
            .ok()
    })
}

fn delete_older_than(directory: &Path, age: Duration) -> Result<(), Error> {
    for name in names(directory)? {
        let path = directory.join(name);
        let modified = fs::metadata(&path).and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|modified| modified.elapsed().unwrap_or_default() >= age) {
            delete(&path)?;
        }
    }
    Ok(())
}
