//! The versions of one item, and the steps that change them.

use super::{DATA_FILE, LocalStore, SUM_FILE, Version, VersionReader, VersionState};
use crate::disk::{DeleteOnDrop, delete, make_directory, names, remove_without_waiting, sync};
use crate::error::at;
use crate::git::{self, Push, Refs, Salvage};
use crate::item::{StoredVersion, Sum, VersionId};
use crate::peer::WriteAttempt;
use crate::stream::CHUNK;
use crate::{Error, ErrorKind, ItemKind, random};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use tenure_core::copies::ItemName;

/// The file of a repository that has the [`Refs::pruned_at`] for which this copy was pruned.
const PRUNED_FILE: &str = "tenure-pruned";

/// What becomes of a copy that is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    Delete,
    Trash,
}

/// What is left of a damaged repository on all storage nodes.
pub(crate) struct Remains {
    /// The directories of the copies, on this node's disk.
    pub(crate) copies: Vec<PathBuf>,
    /// Why a copy is missing or incomplete here. It may have what the others lack.
    pub(crate) left_out: Option<Error>,
}

/// The sole access to one item.
pub(crate) struct LockedItem<'a> {
    pub(super) local_store: &'a LocalStore,
    pub(crate) name: &'a ItemName,
    /// The repository, or the directory of a file's versions.
    pub(crate) root: PathBuf,
    pub(super) versions_directory: PathBuf,
}

impl Drop for LockedItem<'_> {
    fn drop(&mut self) {
        self.local_store.locked.lock().remove(self.name);
        self.local_store.unlocked.notify_all();
    }
}

impl Version {
    pub(super) fn file_name(self) -> String {
        let id = self.id;
        match self.state {
            VersionState::Current => id.to_string(),
            VersionState::Staged => format!("{id}.staged"),
            VersionState::Damaged => format!("{id}.damaged"),
        }
    }

    fn from_file_name(name: &str) -> Option<Self> {
        let (id, state) = match name.split_once('.') {
            None => (name, VersionState::Current),
            Some((id, "staged")) => (id, VersionState::Staged),
            Some((id, "damaged")) => (id, VersionState::Damaged),
            Some(_) => return None,
        };
        Some(Self {
            id: id.parse().ok()?,
            state,
        })
    }
}

impl LockedItem<'_> {
    pub(super) fn is_git(&self) -> bool {
        self.local_store.kind == ItemKind::Git
    }

    pub(super) fn path(&self, version: Version) -> PathBuf {
        self.versions_directory.join(version.file_name())
    }

    /// All versions, the lowest first.
    pub(crate) fn versions(&self) -> Result<Vec<Version>, Error> {
        versions_in(&self.versions_directory)
    }

    /// The highest version that is committed and not damaged.
    pub(crate) fn latest(&self) -> Result<Option<Version>, Error> {
        let mut versions = self.versions()?.into_iter();
        Ok(versions.rfind(|version| version.state == VersionState::Current))
    }

    pub(super) fn set_state(&self, version: Version, state: VersionState) -> Result<(), Error> {
        let from = self.path(version);
        let to = self.path(Version { state, ..version });
        fs::rename(&from, to).map_err(at(&from))
    }

    /// Makes a staged version the current one, and deletes those that it replaces. The catalog must
    /// have it.
    pub(crate) fn commit(&self, id: VersionId) -> Result<(), Error> {
        let staged = Version {
            id,
            state: VersionState::Staged,
        };
        if !self.versions()?.contains(&staged) {
            return Ok(());
        }
        self.set_state(staged, VersionState::Current)?;
        let kept = match self.latest()? {
            Some(later) if later.id.version > id.version => later,
            Some(_) | None => Version {
                id,
                state: VersionState::Current,
            },
        };
        for other in self.versions()? {
            if other != kept && other.id.version <= kept.id.version {
                // A removal leaves a gap in the versions. If the name is used again soon, no order
                // to drop ever comes.
                let may_be_removed = other.id.version.saturating_add(1) < kept.id.version;
                if may_be_removed && other.state == VersionState::Current && !self.is_git() {
                    self.link_into_trash(other)?;
                }
                remove_without_waiting(&self.path(other))?;
            }
        }
        Ok(())
    }

    /// The current version, ready to be read. It is `wanted` or a later one.
    pub(crate) fn current(&self, wanted: Option<VersionId>) -> Result<Version, Error> {
        if let Some(wanted) = wanted {
            self.commit(wanted)?;
        }
        let is_recent_enough = |version: &Version| wanted.is_none_or(|id| version.id.covers(id));
        let Some(version) = self.latest()?.filter(is_recent_enough) else {
            return Err(ErrorKind::Absent.error(format!(
                "the copy of {} is missing, out of date or damaged",
                self.name
            )));
        };
        if let Err(error) = self.apply_refs(version) {
            if error.kind == ErrorKind::Damaged {
                self.quarantine(version.id, &error)?;
            }
            return Err(error);
        }
        Ok(version)
    }

    /// Gives a repository the refs of this version.
    pub(super) fn apply_refs(&self, version: Version) -> Result<(), Error> {
        if !self.is_git() {
            return Ok(());
        }
        git::check_loose_refs(&self.root)?;
        git::set_refs(&self.root, &self.open(version)?.read_to_end()?)
    }

    /// Makes a damaged repository ready to be read. Its clients check each object, and may need
    /// none of the bad ones.
    pub(crate) fn serve_damaged(&self, id: VersionId) -> Result<(), Error> {
        self.apply_refs(Version {
            id,
            state: VersionState::Damaged,
        })
    }

    /// Deletes the unreachable objects of a repository, if an operator has ordered that since it
    /// was last done here.
    pub(crate) fn prune_if_due(&self) -> Result<(), Error> {
        let Some(latest) = self.latest()?.filter(|_| self.is_git()) else {
            return Ok(());
        };
        let (ordered, marker) = (self.refs(latest)?.pruned_at, self.root.join(PRUNED_FILE));
        if ordered == 0 || fs::read_to_string(&marker).is_ok_and(|text| text == ordered.to_string())
        {
            return Ok(());
        }
        self.apply_refs(latest)?;
        let mut tips = String::new();
        // A staged push may have taken effect already.
        for version in self
            .versions()?
            .into_iter()
            .filter(|version| *version == latest || version.id.version > latest.id.version)
        {
            tips.push_str(&git::tips(&self.refs(version)?, None));
        }
        let _alone = self.local_store.repacking.lock();
        let work = DeleteOnDrop(self.local_store.work_directory(random()?));
        git::prune(&self.root, &tips, &work.0)?;
        fs::write(&marker, ordered.to_string()).map_err(at(&marker))
    }

    pub(crate) fn refs(&self, version: Version) -> Result<Refs, Error> {
        Refs::parse(&self.open(version)?.read_to_end()?)
    }

    /// The refs that a write builds on. None if it has no base.
    fn base_refs(&self, base: Option<VersionId>) -> Result<Option<Refs>, Error> {
        if base.is_none() {
            return Ok(None);
        }
        let version = self.current(base)?;
        self.refs(version).map(Some)
    }

    pub(super) fn open(&self, version: Version) -> Result<VersionReader, Error> {
        VersionReader::open(self.path(version), version.id)
    }

    pub(crate) fn size(&self, version: Version) -> Result<u64, Error> {
        if self.is_git() {
            git::size(&self.root)
        } else {
            Ok(fs::metadata(self.path(version)).map_or(0, |metadata| metadata.len()))
        }
    }

    pub(super) fn stored(&self, version: Version) -> Result<StoredVersion, Error> {
        Ok(StoredVersion {
            id: version.id,
            size: self.size(version)?,
            directory: self.local_store.bound_marker()?.id,
        })
    }

    /// Marks a version as damaged. All versions of a repository share their objects, and so their
    /// fate.
    pub(crate) fn quarantine(&self, id: VersionId, why: &Error) -> Result<(), Error> {
        tracing::warn!(item = %self.name, %why, "the copy on this node is damaged, and has been quarantined. Tenure \
            replaces it if another storage node has an intact copy. Check this disk");
        for version in self.versions()? {
            if self.is_git() || version.id == id {
                self.set_state(version, VersionState::Damaged)?;
            }
        }
        Ok(())
    }

    pub(super) fn end_quarantine(&self, version: Version) -> Result<(), Error> {
        if version.state == VersionState::Damaged && self.versions()?.contains(&version) {
            self.set_state(version, VersionState::Staged)?;
            self.commit(version.id)?;
        }
        Ok(())
    }

    /// Stages an upload. A repository must be at the write's base, and the push must fit its refs.
    pub(crate) fn stage(
        &self,
        attempt: &WriteAttempt,
        push: Option<&Push>,
    ) -> Result<StoredVersion, Error> {
        self.local_store.bound_marker()?;
        let work = self.local_store.work_directory(attempt.write_id);
        if let Some(base) = attempt.base {
            self.commit(base)?;
        }
        if self
            .latest()?
            .is_some_and(|latest| latest.id.version >= attempt.version)
        {
            return Err(ErrorKind::Raced.error(format!(
                "concurrent writes to {} keep overtaking this one. Try again",
                self.name
            )));
        }
        let sum = match push {
            None => uploaded_sum(&work)?,
            Some(push) => self.apply_push(attempt, push)?,
        };
        let id = VersionId {
            version: attempt.version,
            sum,
            write_id: attempt.write_id,
        };
        self.link_as_staged(&work, id)
    }

    /// Takes the objects of a push, and stores the new list of refs in the directory of the write.
    /// Returns its checksum.
    fn apply_push(&self, attempt: &WriteAttempt, push: &Push) -> Result<Sum, Error> {
        let work = self.local_store.work_directory(attempt.write_id);
        let before = self.base_refs(attempt.base)?;
        let after = match &before {
            Some(refs) => refs.after(push, attempt.version)?,
            None => Refs {
                created_at: attempt.version,
                ..Refs::default()
            }
            .after(push, attempt.version)?,
        };
        self.take_objects(&work, before.as_ref(), &after, attempt.version)?;
        self.local_store
            .receive(attempt.write_id, &mut after.text()?.as_slice())
    }

    /// Makes a fetched version the current one. With `base`, its pack builds on this repository's
    /// objects.
    pub(crate) fn install(
        &self,
        write_id: u64,
        id: VersionId,
        base: Option<VersionId>,
    ) -> Result<StoredVersion, Error> {
        self.local_store.bound_marker()?;
        let work = self.local_store.work_directory(write_id);
        // The push of this version may have been staged here during the fetch, and must not go to
        // the trash.
        if self.is_git() {
            self.commit(id)?;
        }
        if self.is_git() && self.latest()?.is_none_or(|latest| !latest.id.covers(id)) {
            let before = self.base_refs(base)?;
            let after = Refs::parse(&fs::read(work.join(DATA_FILE))?)?;
            self.take_objects(&work, before.as_ref(), &after, id.version.saturating_add(1))?;
        }
        self.link_as_staged(&work, id)?;
        self.stored(self.current(Some(id))?)
    }

    /// Moves the objects of a write into the repository, if they are complete. Without `before`,
    /// the write brings a whole repository. `next_version` is the lowest version that the catalog
    /// can still accept.
    pub(super) fn take_objects(
        &self,
        work: &Path,
        before: Option<&Refs>,
        after: &Refs,
        next_version: u64,
    ) -> Result<(), Error> {
        git::prepare(work, before.map(|_| self.root.as_path()))?;
        git::check(work, before, after)?;
        let versions = self.versions()?;
        if before.is_none() {
            // A repository that is only staged may belong to a first push that is under way. Any
            // other is a leftover, whose packs nobody has verified.
            let may_still_win = versions
                .iter()
                .all(|version| version.state == VersionState::Staged)
                && versions
                    .iter()
                    .any(|version| version.id.version >= next_version);
            if self.root.exists() && (!may_still_win || self.has_damaged_objects()?) {
                self.move_to_trash()?;
            }
            git::create(&self.root)?;
        }
        git::link_packs(work, &self.root)
    }

    /// Reads the objects of a staged repository. Its write may have failed long ago, and no
    /// schedule verifies it.
    fn has_damaged_objects(&self) -> Result<bool, Error> {
        // Git could not open a repository that has lost its `HEAD`, and every repair would fail.
        git::create(&self.root)?;
        match git::check_objects(&self.root, &Refs::default()) {
            Ok(()) => Ok(false),
            Err(error) if error.kind == ErrorKind::Damaged => Ok(true),
            Err(error) => Err(error),
        }
    }

    pub(super) fn link_as_staged(
        &self,
        work: &Path,
        id: VersionId,
    ) -> Result<StoredVersion, Error> {
        let version = Version {
            id,
            state: VersionState::Staged,
        };
        make_directory(&self.versions_directory)?;
        if let Err(error) = fs::hard_link(work.join(DATA_FILE), self.path(version))
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(at(&self.versions_directory)(error));
        }
        sync(&self.versions_directory)?;
        self.stored(version)
    }

    /// Stages what the disk has now under a new version, whatever its checksum was. A damaged
    /// repository is made anew from the objects in `remains`, and is an error without them.
    pub(crate) fn relabel(
        &self,
        version: u64,
        write_id: u64,
        remains: Option<&Remains>,
    ) -> Result<StoredVersion, Error> {
        let absent = || ErrorKind::Absent.error(format!("there is no copy of {}", self.name));
        let versions = self.versions()?.into_iter();
        let best =
            versions.max_by_key(|version| (version.state != VersionState::Staged, version.id));
        let sum = if self.is_git() {
            if !self.root.exists() {
                return Err(absent());
            }
            let mut refs = self.recover_refs(best)?;
            match git::check_objects(&self.root, &refs) {
                Err(error) if error.kind == ErrorKind::Damaged => {
                    refs = self.keep_readable(&refs, version, write_id, remains.ok_or(error)?)?
                }
                checked => checked?,
            }
            self.local_store
                .receive(write_id, &mut refs.text()?.as_slice())?
        } else {
            let file = File::open(self.path(best.ok_or_else(absent)?))?;
            self.local_store
                .receive(write_id, &mut io::BufReader::with_capacity(CHUNK, file))?
        };
        let work = self.local_store.work_directory(write_id);
        self.link_as_staged(
            &work,
            VersionId {
                version,
                sum,
                write_id,
            },
        )
    }

    /// The refs that the repository has now.
    fn recover_refs(&self, best: Option<Version>) -> Result<Refs, Error> {
        // A power cut may have emptied `packed-refs`. Refs that somebody has set by hand count on
        // top of it.
        let listed = best.and_then(|best| self.refs(best).ok());
        if let Some(refs) = &listed {
            git::set_refs(&self.root, &refs.text()?)?;
        }
        if git::check_loose_refs(&self.root).is_err() {
            make_directory(&self.root.join("refs"))?;
            git::pack_refs(&self.root)?;
        } else if let Some(refs) = listed {
            return Ok(refs);
        }
        let Refs { head, all, .. } = git::read_refs(&self.root)?;
        Ok(Refs {
            head,
            all,
            ..listed.unwrap_or_default()
        })
    }

    /// Replaces a damaged repository by its readable part. The log says which refs had to be set
    /// back for that.
    fn keep_readable(
        &self,
        refs: &Refs,
        version: u64,
        write_id: u64,
        remains: &Remains,
    ) -> Result<Refs, Error> {
        let work = self.local_store.work_directory(write_id);
        let salvage = Salvage::of(&remains.copies, work.join("pool"))?;
        let retreat = Push::new("tenure copies accept".to_owned(), salvage.retreat(refs)?);
        if let (Some(lost), Some(why)) = (retreat.changes.first(), &remains.left_out) {
            return Err(ErrorKind::Unexpected.error(format!(
                "{} is damaged, but another copy may have what it needs, so nothing was changed; {why}. \
                 Try again when that node is back, or give its copy up with --accept-loss",
                lost.name
            )));
        }
        let readable = refs.with_unchecked(&retreat, version);
        if readable.all.is_empty() && !refs.all.is_empty() {
            return Err(ErrorKind::Damaged.error(format!(
                "no ref of {} has a complete history. Remove the repository and push it again from a clone", self.name
            )));
        }
        salvage.extract(&readable, &work)?;
        self.take_objects(&work, None, &readable, version)?;
        Ok(readable)
    }

    /// Drops the versions up to this one. Returns a later one, if there is any.
    pub(crate) fn drop_up_to(
        &self,
        version: u64,
        disposal: Disposal,
    ) -> Result<Option<StoredVersion>, Error> {
        let versions = self.versions()?;
        let later = versions.last().filter(|last| last.id.version > version);
        if later.is_none() && self.versions_directory.exists() {
            match disposal {
                Disposal::Delete => self.delete_whole_item()?,
                Disposal::Trash => self.move_to_trash()?,
            }
            return Ok(None);
        }
        // The later version may be a write that was staged, and has never taken effect.
        if disposal == Disposal::Trash
            && let Some(last) = self.latest()?.filter(|latest| latest.id.version <= version)
        {
            self.link_into_trash(last)?;
        }
        for old in versions.iter().filter(|old| old.id.version <= version) {
            fs::remove_file(self.path(*old))?;
        }
        later.map(|later| self.stored(*later)).transpose()
    }

    fn delete_whole_item(&self) -> Result<(), Error> {
        // A crash in the middle of a deletion must leave no half of a repository.
        let work = self.local_store.work_directory(random()?);
        let moved = fs::create_dir_all(self.local_store.own_path("work"))
            .and_then(|()| fs::rename(&self.root, &work));
        delete(if moved.is_ok() { &work } else { &self.root })
    }

    /// Deletes the directory of a write. The lock keeps this from a write that is being staged.
    pub(crate) fn end_write(&self, write_id: u64) -> Result<(), Error> {
        delete(&self.local_store.work_directory(write_id))
    }
}

/// The versions in a directory, the lowest first.
pub(super) fn versions_in(directory: &Path) -> Result<Vec<Version>, Error> {
    let mut versions = Vec::from_iter(
        names(directory)?
            .iter()
            .filter_map(|name| Version::from_file_name(name)),
    );
    versions.sort_unstable();
    Ok(versions)
}

/// The checksum of the file that was uploaded into the directory of a write.
fn uploaded_sum(work: &Path) -> Result<Sum, Error> {
    let lost = || {
        ErrorKind::Unavailable
            .error("the uploaded data are gone, as happens when the agent restarts during a write. Try again")
    };
    let bytes = fs::read(work.join(SUM_FILE)).map_err(|source| lost().with_source(source))?;
    bytes.try_into().map_err(|_| lost())
}
