//! Copies that were removed or replaced. Each lies in `.tenure/trash/NANOSECONDS/`, under its
//! escaped name.

use super::{
    DATA_FILE, LocalStore, LockedItem, Version, VersionReader, VersionState,
    locked_item::versions_in,
};
use crate::disk::{DeleteOnDrop, delete, make_directory, names, sync};
use crate::error::at;
use crate::item::{StoredVersion, VersionId, escape, unescape};
use crate::peer::TrashEntry;
use crate::{Error, ErrorKind, ItemKind, git};
use std::{fs, path::PathBuf, time::SystemTime};
use tenure_core::copies::ItemName;
use tenure_core::values::Timestamp;

/// One copy in the trash.
struct TrashedCopy {
    name: ItemName,
    /// The directory that has only this copy.
    bin: PathBuf,
    root: PathBuf,
    since: Timestamp,
}

impl LocalStore {
    fn trashed_copies(&self) -> Result<Vec<TrashedCopy>, Error> {
        let top = self.own_path("trash");
        let mut found = Vec::new();
        for nanoseconds in names(&top)? {
            let bin = top.join(&nanoseconds);
            let since = Timestamp(nanoseconds.parse::<u64>().unwrap_or_default() / 1_000_000);
            for escaped in names(&bin)? {
                if let Ok(name) = self.kind.name(&unescape(&escaped)) {
                    found.push(TrashedCopy {
                        name,
                        root: bin.join(escaped),
                        bin: bin.clone(),
                        since,
                    });
                }
            }
        }
        Ok(found)
    }

    /// None if the copy is damaged, or no write of it has ever taken effect.
    fn restorable_version(&self, copy: &TrashedCopy) -> Result<Option<Version>, Error> {
        let mut versions = versions_in(&self.versions_directory(&copy.root))?.into_iter();
        Ok(versions.rfind(|version| version.state == VersionState::Current))
    }

    /// The copies that can be restored.
    pub(crate) fn trash(&self) -> Result<Vec<TrashEntry>, Error> {
        let mut entries = Vec::new();
        for copy in self.trashed_copies()? {
            let Some(version) = self.restorable_version(&copy)? else {
                continue;
            };
            let size = match self.kind {
                ItemKind::Git => git::size(&copy.root)?,
                ItemKind::Files => fs::metadata(copy.root.join(version.file_name()))
                    .map_or(0, |metadata| metadata.len()),
            };
            entries.push(TrashEntry {
                name: copy.name,
                id: version.id,
                size,
                since: copy.since,
            });
        }
        Ok(entries)
    }

    /// Deletes the copies of one item, or all.
    pub(crate) fn empty_trash(&self, only: Option<&ItemName>) -> Result<(), Error> {
        let mut copies = self
            .trashed_copies()?
            .into_iter()
            .filter(|copy| only.is_none_or(|name| copy.name == *name));
        copies.try_for_each(|copy| delete(&copy.bin))
    }
}

impl LockedItem<'_> {
    /// A new place for this item in the trash.
    fn place_in_trash(&self) -> Result<PathBuf, Error> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let bin = self
            .local_store
            .own_path("trash")
            .join(now.as_nanos().to_string());
        make_directory(&bin)?;
        tracing::info!(item = %self.name, to = %bin.display(), "moving a copy to the trash");
        let suffix = if self.is_git() { ".git" } else { "" };
        Ok(bin.join(escape(self.name) + suffix))
    }

    pub(crate) fn move_to_trash(&self) -> Result<(), Error> {
        fs::rename(&self.root, self.place_in_trash()?).map_err(at(&self.root))
    }

    /// Keeps a version of a removed item whose directory must stay, because a later write may need
    /// it.
    pub(super) fn link_into_trash(&self, version: Version) -> Result<(), Error> {
        let root = self.place_in_trash()?;
        if self.is_git() {
            let _packs_stay = self.local_store.repacking.lock();
            git::create(&root)?;
            git::link_packs(&self.root, &root)?;
            git::pack_loose_objects(&self.root, &root)?;
        }
        let directory = self.local_store.versions_directory(&root);
        make_directory(&directory)?;
        fs::hard_link(self.path(version), directory.join(version.file_name()))
            .map_err(at(&directory))?;
        sync(&directory)
    }

    /// Checks a copy in the trash, and stages it under a new version. Its files are linked, so this
    /// takes no space, and leaves the trash as it is.
    pub(crate) fn restore(&self, id: VersionId, version: u64) -> Result<StoredVersion, Error> {
        if self.latest()?.is_some() {
            return Err(ErrorKind::Raced.error(format!(
                "{} is being written, so it was not restored",
                self.name
            )));
        }
        let file_name = Version {
            id,
            state: VersionState::Current,
        }
        .file_name();
        let data_of = |copy: &TrashedCopy| {
            self.local_store
                .versions_directory(&copy.root)
                .join(&file_name)
        };
        let mut copies = self.local_store.trashed_copies()?.into_iter();
        let Some(copy) = copies.find(|copy| copy.name == *self.name && data_of(copy).exists())
        else {
            return Err(ErrorKind::Absent.error(format!(
                "version {} of {} is not in the trash",
                id.version, self.name
            )));
        };
        let work = DeleteOnDrop(self.local_store.work_directory(crate::random()?));
        fs::create_dir_all(&work.0)?;
        let reader = VersionReader::open(data_of(&copy), id)?;
        if self.is_git() {
            let refs = git::Refs::parse(&reader.read_to_end()?)?;
            git::check_objects(&copy.root, &refs)?;
            git::prepare(&work.0, None)?;
            git::link_packs(&copy.root, &work.0)?;
            git::pack_loose_objects(&copy.root, &work.0)?;
            self.take_objects(&work.0, None, &refs, version)?;
        } else {
            reader.check_to_end()?;
        }
        fs::hard_link(data_of(&copy), work.0.join(DATA_FILE))?;
        self.link_as_staged(&work.0, VersionId { version, ..id })
    }
}
