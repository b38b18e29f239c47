//! A storage node's directory. Every function here blocks, and reads the disk anew.
//!
//! | path | holds |
//! |---|---|
//! | `items/XX/NAME/VERSION-SUM` | a file |
//! | `NAME.git/tenure/VERSION-SUM` | the refs of a repository; its `packed-refs` and `HEAD` are derived from this |
//! | `.tenure/directory` | the directory's id, and the era of the catalog that it belongs to |
//! | `.tenure/work/WRITE/` | an upload or a fetch under way |
//! | `.tenure/trash/` | copies that were replaced although they may have data of their own, for a week |
//!
//! A version that is only staged, or that is damaged, has that word as a suffix. Staging is durable. A commit need not
//! be, because the catalog repeats it.

#[cfg(test)]
mod tests;

use crate::{
    Error, ErrorKind, ItemKind,
    error::at,
    git::{self, Push, Refs},
    item::{Id, OWN, Sum, flat, sum},
    link::{StoredVersion, Write},
    lock, random,
    stream::CHUNK,
};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead, Read, Write as _},
    path::{Path, PathBuf},
    sync::{Condvar, Mutex, PoisonError},
    time::{Duration, SystemTime},
};
use tenure_core::{Era, copies::ItemName};

/// How long data that nobody seems to need are kept.
pub(crate) const WEEK: Duration = Duration::from_secs(7 * 86_400);
/// A gateway that has died leaves its upload behind.
const WORK_KEPT: Duration = Duration::from_secs(86_400);
/// The name of a file or of a list of refs, in the directory of a write.
const DATA: &str = "data";
const SUM: &str = "sum";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Staged,
    Damaged,
    Current,
}

/// One version of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    pub(crate) id: Id,
    pub(crate) stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) id: u64,
    pub(crate) era: Era,
}

pub(crate) struct LocalStore {
    pub(crate) kind: ItemKind,
    pub(crate) directory: PathBuf,
    locked: Mutex<BTreeSet<ItemName>>,
    unlocked: Condvar,
}

/// Reads a version chunk by chunk, up to an empty one. It fails in place of the last chunk if the checksum differs.
pub(crate) type Chunks = Box<dyn FnMut() -> Result<Vec<u8>, Error> + Send>;

/// The sole access to one item.
pub(crate) struct Locked<'a> {
    local_store: &'a LocalStore,
    pub(crate) name: &'a ItemName,
    /// The repository, or the directory of a file's versions.
    pub(crate) root: PathBuf,
    versions: PathBuf,
}

impl LocalStore {
    pub(crate) fn new(kind: ItemKind, directory: PathBuf) -> Self {
        Self {
            kind,
            directory,
            locked: Mutex::default(),
            unlocked: Condvar::new(),
        }
    }

    fn own(&self, name: &str) -> PathBuf {
        self.directory.join(OWN).join(name)
    }

    /// None if no storage node has used this directory yet.
    pub(crate) fn marker(&self) -> Result<Option<Marker>, Error> {
        let text =
            absent_ok(fs::read_to_string(self.own("directory"))).map_err(at(&self.directory))?;
        Ok(text.and_then(|text| {
            let (id, era) = text.trim().split_once(' ')?;
            let (id, era) = (id.parse().ok()?, Era(era.parse().ok()?));
            Some(Marker { id, era })
        }))
    }

    /// Binds the directory to an era. It keeps its id, if it has one.
    pub(crate) fn mark(&self, era: Era) -> Result<Marker, Error> {
        let id = self.marker()?.map_or(random()?.max(1), |it| it.id);
        let (new, own) = (self.own("directory.new"), self.directory.join(OWN));
        make_directory(&own)?;
        write_durably(&new, format!("{id} {}\n", era.0).as_bytes())?;
        fs::rename(&new, self.own("directory")).map_err(at(&new))?;
        sync(&own).map(|()| Marker { id, era })
    }

    /// Fails if the directory is gone. A new one would fill the disk below a mount point, and be hidden by the next mount.
    pub(crate) fn is_empty(&self) -> Result<bool, Error> {
        if !self.directory.is_dir() {
            return Err(ErrorKind::Unavailable.of(format!(
                "{} is gone: mount its disk, or make the directory on a new one",
                self.directory.display()
            )));
        }
        Ok(names(&self.directory)?
            .iter()
            .all(|it| it == OWN || it == "lost+found"))
    }

    /// Fails if the disk takes no write. A full disk still serves reads, so that is no failure.
    pub(crate) fn probe(&self) -> Result<(), Error> {
        let path = self.own("probe");
        match fs::write(&path, "probe\n").map_err(at(&path)) {
            Err(why) if why.cause != ErrorKind::Full => Err(why),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(crate) fn work(&self, write: u64) -> PathBuf {
        self.own("work").join(format!("{write:016x}"))
    }

    /// Deletes the uploads of dead writers, and old trash. At a start, every upload is dead.
    pub(crate) fn tidy(&self, is_start: bool) -> Result<(), Error> {
        let work = if is_start { Duration::ZERO } else { WORK_KEPT };
        for (directory, kept) in [(self.own("work"), work), (self.own("trash"), WEEK)] {
            for path in names(&directory)?.iter().map(|it| directory.join(it)) {
                let changed = fs::metadata(&path).and_then(|it| it.modified());
                if changed.is_ok_and(|it| it.elapsed().unwrap_or_default() >= kept) {
                    delete(&path)?;
                }
            }
        }
        Ok(())
    }

    /// Waits for the sole access to an item.
    pub(crate) fn lock<'a>(&'a self, name: &'a ItemName) -> Result<Locked<'a>, Error> {
        self.kind.check(name)?;
        let root = match self.kind {
            ItemKind::Git => self.directory.join(format!("{name}.git")),
            ItemKind::Files => {
                let part = blake3::hash(name.as_str().as_bytes()).to_hex();
                self.directory
                    .join("items")
                    .join(&part[..2])
                    .join(flat(name))
            }
        };
        let versions = match self.kind {
            ItemKind::Git => root.join("tenure"),
            ItemKind::Files => root.clone(),
        };
        let free = self
            .unlocked
            .wait_while(lock(&self.locked), |it| it.contains(name));
        free.unwrap_or_else(PoisonError::into_inner)
            .insert(name.clone());
        Ok(Locked {
            local_store: self,
            name,
            root,
            versions,
        })
    }

    /// The names of all items, and of repositories that somebody else has put here.
    pub(crate) fn items(&self) -> Result<Vec<ItemName>, Error> {
        let mut found = Vec::new();
        if self.kind == ItemKind::Git {
            found.extend(
                git::repositories(&self.directory, false)?
                    .into_iter()
                    .map(|it| it.0),
            );
        } else {
            let all = self.directory.join("items");
            for part in names(&all)? {
                let flat = names(&all.join(part))?.into_iter();
                found.extend(flat.map(|it| it.replace("%2F", "/").replace("%25", "%")));
            }
        }
        Ok(found.iter().flat_map(|it| self.kind.name(it)).collect())
    }

    /// Stores a file, or a list of refs, in the directory of a write. Returns its checksum.
    pub(crate) fn receive(&self, write: u64, data: &mut dyn BufRead) -> Result<Sum, Error> {
        let work = self.work(write);
        fs::create_dir_all(&work).map_err(at(&work))?;
        // An earlier attempt has staged that file, so it must not be overwritten.
        absent_ok(fs::remove_file(work.join(DATA)))?;
        let (mut file, mut hasher) = (File::create_new(work.join(DATA))?, blake3::Hasher::new());
        while let chunk @ [_, ..] = data.fill_buf()? {
            hasher.update(chunk);
            file.write_all(chunk)?;
            let count = chunk.len();
            data.consume(count);
        }
        file.sync_data()?;
        let sum = sum(hasher.finalize());
        fs::write(work.join(SUM), sum)?;
        Ok(sum)
    }

    /// Stores a pack in the directory of a write. With `base`, the pack may build on the objects of that version.
    pub(crate) fn receive_pack(
        &self,
        name: &ItemName,
        write: u64,
        base: Option<Id>,
        pack: impl BufRead + Send + 'static,
    ) -> Result<(), Error> {
        let (item, work) = (self.lock(name)?, self.work(write));
        base.map(|it| item.current(Some(it))).transpose()?;
        git::prepare(&work, base.map(|_| item.root.as_path()))?;
        drop(item);
        git::index_pack(&work, pack)
    }

    /// Opens the current version, and returns its size.
    pub(crate) fn open(&self, name: &ItemName, wanted: Id) -> Result<(Id, u64, Chunks), Error> {
        let item = self.lock(name)?;
        let version = item.current(Some(wanted))?;
        let (size, next) = item.open(version)?;
        Ok((version.id, size, next))
    }

    /// Reads a whole copy. Returns it if it is sound, and is the version `wanted` or a later one. A copy that was found
    /// damaged gets another chance, because the fault may have passed.
    pub(crate) fn verify(
        &self,
        name: &ItemName,
        wanted: u64,
        id: Option<Id>,
    ) -> Result<Option<StoredVersion>, Error> {
        let item = self.lock(name)?;
        id.map(|it| item.commit(it)).transpose()?;
        let fits = |it: &Version| match it.stage {
            Stage::Current => it.id.version >= wanted && id.is_none_or(|id| it.id.covers(id)),
            Stage::Damaged => Some(it.id) == id,
            Stage::Staged => false,
        };
        let Some(version) = item.all()?.into_iter().rfind(fits) else {
            return Ok(None);
        };
        let (root, opened) = (
            item.root.clone(),
            item.derive(version).and_then(|()| item.open(version)),
        );
        let stored = item.stored(version);
        drop(item);
        let read = opened.and_then(|(_, mut next)| {
            while !next()?.is_empty() {}
            Ok(())
        });
        let is_git = self.kind == ItemKind::Git;
        let is_unsure = read.is_ok() && is_git && git::fsck(&root).is_err();
        let item = self.lock(name)?;
        // A push or a repack during `git fsck` can make it fail. The lock keeps pushes away from the second try.
        let read = if is_unsure { git::fsck(&root) } else { read };
        match read {
            Ok(()) => item.restore(version).and(stored.map(Some)),
            Err(why) if why.cause == ErrorKind::Damaged => {
                item.quarantine(version.id, &why).map(|()| None)
            }
            Err(why) => Err(why),
        }
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        lock(&self.local_store.locked).remove(self.name);
        self.local_store.unlocked.notify_all();
    }
}

impl Locked<'_> {
    fn is_git(&self) -> bool {
        self.local_store.kind == ItemKind::Git
    }

    fn path(&self, Version { id, stage }: Version) -> PathBuf {
        self.versions.join(match stage {
            Stage::Current => id.to_string(),
            Stage::Staged => format!("{id}.staged"),
            Stage::Damaged => format!("{id}.damaged"),
        })
    }

    /// All versions, the lowest first.
    pub(crate) fn all(&self) -> Result<Vec<Version>, Error> {
        let parse = |name: &String| {
            let (id, stage) = match name.split_once('.') {
                None => (name.as_str(), Stage::Current),
                Some((id, "staged")) => (id, Stage::Staged),
                Some((id, "damaged")) => (id, Stage::Damaged),
                Some(_) => return None,
            };
            id.parse().ok().map(|id| Version { id, stage })
        };
        let mut all = Vec::from_iter(names(&self.versions)?.iter().filter_map(parse));
        all.sort_unstable();
        Ok(all)
    }

    pub(crate) fn latest(&self) -> Result<Option<Version>, Error> {
        Ok(self
            .all()?
            .into_iter()
            .rfind(|it| it.stage == Stage::Current))
    }

    fn turn(&self, version: Version, stage: Stage) -> Result<(), Error> {
        let (from, to) = (self.path(version), self.path(Version { stage, ..version }));
        fs::rename(&from, to).map_err(at(&from))
    }

    /// Makes a staged version the current one, and deletes those that it replaces. The catalog must have it.
    pub(crate) fn commit(&self, id: Id) -> Result<(), Error> {
        let (stage, all) = (Stage::Staged, self.all()?);
        if !all.contains(&Version { id, stage }) {
            return Ok(());
        }
        let current = Version {
            id,
            stage: Stage::Current,
        };
        self.turn(Version { id, stage }, current.stage)?;
        let last = self.latest()?.unwrap_or(current);
        let keep = if last.id.version > id.version {
            last
        } else {
            current
        };
        for old in self.all()? {
            if old != keep && old.id.version <= keep.id.version {
                fs::remove_file(self.path(old))?;
            }
        }
        Ok(())
    }

    /// The current version, ready to be read. It is `wanted` or a later one.
    pub(crate) fn current(&self, wanted: Option<Id>) -> Result<Version, Error> {
        wanted.map(|it| self.commit(it)).transpose()?;
        let found = self
            .latest()?
            .filter(|it| wanted.is_none_or(|id| it.id.covers(id)));
        let absent =
            || ErrorKind::Absent.of(format!("it has no sound and current copy of {}", self.name));
        let version = found.ok_or_else(absent)?;
        self.derive(version)
            .or_else(|why| match why.cause == ErrorKind::Damaged {
                true => self.quarantine(version.id, &why).and(Err(why)),
                false => Err(why),
            })?;
        Ok(version)
    }

    /// Gives a repository the refs of this version.
    fn derive(&self, version: Version) -> Result<(), Error> {
        match self.is_git() {
            true => git::check_loose_refs(&self.root)
                .and_then(|()| git::set_refs(&self.root, &self.refs(version)?)),
            false => Ok(()),
        }
    }

    pub(crate) fn refs(&self, version: Version) -> Result<Refs, Error> {
        let (mut next, mut text) = (self.open(version)?.1, Vec::new());
        while let chunk @ [_, ..] = next()?.as_slice() {
            text.extend_from_slice(chunk);
        }
        Refs::parse(&text)
    }

    fn open(&self, version: Version) -> Result<(u64, Chunks), Error> {
        let (path, mut hasher) = (self.path(version), blake3::Hasher::new());
        let damaged = {
            let path = path.clone();
            move |why: String| ErrorKind::Damaged.of(format!("{}: {why}", path.display()))
        };
        let file = File::open(&path).map_err(|why| damaged(why.to_string()))?;
        let size = file.metadata()?.len();
        let next = move || {
            let left = size.saturating_sub(hasher.count()).min(CHUNK as u64);
            let mut chunk = vec![0; usize::try_from(left).unwrap_or(CHUNK)];
            (&file)
                .read_exact(&mut chunk)
                .map_err(|why| damaged(why.to_string()))?;
            hasher.update(&chunk);
            match hasher.count() < size || sum(hasher.finalize()) == version.id.sum {
                true => Ok(chunk),
                false => Err(damaged("the data differ from their checksum".to_owned())),
            }
        };
        Ok((size, Box::new(next)))
    }

    pub(crate) fn size(&self, version: Version) -> Result<u64, Error> {
        match self.is_git() {
            true => git::size(&self.root),
            false => Ok(fs::metadata(self.path(version)).map_or(0, |it| it.len())),
        }
    }

    fn stored(&self, version: Version) -> Result<StoredVersion, Error> {
        let size = self.size(version)?;
        let gone = || ErrorKind::Unavailable.of("its directory has just been replaced");
        let directory = self.local_store.marker()?.ok_or_else(gone)?.id;
        Ok(StoredVersion {
            id: version.id,
            size,
            directory,
        })
    }

    /// Marks a version as damaged. All versions of a repository share their objects, and so their fate.
    pub(crate) fn quarantine(&self, id: Id, why: &Error) -> Result<(), Error> {
        tracing::warn!(item = %self.name, %why, "a copy is damaged");
        let mut all = self
            .all()?
            .into_iter()
            .filter(|it| self.is_git() || it.id == id);
        all.try_for_each(|it| self.turn(it, Stage::Damaged))
    }

    fn restore(&self, version: Version) -> Result<(), Error> {
        if version.stage == Stage::Damaged && self.all()?.contains(&version) {
            self.turn(version, Stage::Staged)?;
            self.commit(version.id)?;
        }
        Ok(())
    }

    /// Stages an upload. A repository must be at the write's base, and the push must fit its refs.
    pub(crate) fn stage(&self, write: Write, push: Option<&Push>) -> Result<StoredVersion, Error> {
        let (work, version) = (self.local_store.work(write.write), write.version);
        write.base.map(|it| self.commit(it)).transpose()?;
        if self.latest()?.is_some_and(|it| it.id.version >= version) {
            return Err(
                ErrorKind::Raced.of(format!("other writes to {} keep coming first", self.name))
            );
        }
        let sum = match push {
            None => fs::read(work.join(SUM))
                .ok()
                .and_then(|it| it.try_into().ok()),
            Some(push) => {
                let base = write.base.map(|it| self.current(Some(it))).transpose()?;
                let before = base
                    .map(|it| self.refs(it))
                    .transpose()?
                    .unwrap_or_default();
                let after = before.after(push)?;
                self.take_objects(&work, base.map(|_| &before), &after)?;
                Some(
                    self.local_store
                        .receive(write.write, &mut after.text().as_slice())?,
                )
            }
        };
        let sum = sum.ok_or_else(|| ErrorKind::Unavailable.of("it has lost the upload"))?;
        self.link(
            &work,
            Id {
                version,
                sum,
                write: write.write,
            },
        )
    }

    /// Makes a fetched version the current one. With `base`, its pack builds on this repository's objects.
    pub(crate) fn install(
        &self,
        write: u64,
        id: Id,
        base: Option<Id>,
    ) -> Result<StoredVersion, Error> {
        let work = self.local_store.work(write);
        if self.is_git() && self.latest()?.is_none_or(|it| !it.id.covers(id)) {
            let before = base
                .map(|it| self.refs(self.current(Some(it))?))
                .transpose()?;
            self.take_objects(
                &work,
                before.as_ref(),
                &Refs::parse(&fs::read(work.join(DATA))?)?,
            )?;
        }
        self.link(&work, id)?;
        self.stored(self.current(Some(id))?)
    }

    /// Moves the objects of a write into the repository, if they are complete. Without `before`, the write brings a whole
    /// repository.
    fn take_objects(&self, work: &Path, before: Option<&Refs>, after: &Refs) -> Result<(), Error> {
        git::prepare(work, before.map(|_| self.root.as_path()))?;
        git::check(work, before, after)?;
        let all = self.all()?;
        // A repository that is only staged belongs to a first push, which may still win.
        let is_rival = !all.is_empty() && all.iter().all(|it| it.stage == Stage::Staged);
        if before.is_none() && !is_rival && self.root.exists() {
            self.set_aside()?;
        }
        if before.is_none() {
            git::create(&self.root)?;
        }
        git::link_packs(work, &self.root)
    }

    fn link(&self, work: &Path, id: Id) -> Result<StoredVersion, Error> {
        let version = Version {
            id,
            stage: Stage::Staged,
        };
        make_directory(&self.versions)?;
        match fs::hard_link(work.join(DATA), self.path(version)) {
            Err(why) if why.kind() != io::ErrorKind::AlreadyExists => Err(at(&self.versions)(why)),
            Ok(()) | Err(_) => sync(&self.versions).and_then(|()| self.stored(version)),
        }
    }

    /// Stages what the disk has now under a new version, whatever its checksum was.
    pub(crate) fn relabel(&self, version: u64, write: u64) -> Result<StoredVersion, Error> {
        let absent = || ErrorKind::Absent.of(format!("it has nothing of {}", self.name));
        let best = self
            .all()?
            .into_iter()
            .max_by_key(|it| (it.stage != Stage::Staged, it.id));
        let sum = if self.is_git() {
            self.root.exists().then_some(()).ok_or_else(absent)?;
            // A power cut may have emptied `packed-refs`. Refs that somebody has set by hand count on top of it.
            best.and_then(|it| self.refs(it).ok())
                .map(|it| git::set_refs(&self.root, &it))
                .transpose()?;
            git::fsck(&self.root)?;
            git::check_loose_refs(&self.root).or_else(|_| git::pack_refs(&self.root))?;
            self.local_store
                .receive(write, &mut git::read_refs(&self.root)?.text().as_slice())?
        } else {
            let file = File::open(self.path(best.ok_or_else(absent)?))?;
            self.local_store
                .receive(write, &mut io::BufReader::with_capacity(CHUNK, file))?
        };
        self.link(
            &self.local_store.work(write),
            Id {
                version,
                sum,
                write,
            },
        )
    }

    /// Deletes the versions up to this one. Returns a later one, if there is any.
    pub(crate) fn drop_up_to(&self, version: u64) -> Result<Option<StoredVersion>, Error> {
        let all = self.all()?;
        let later = all.last().filter(|it| it.id.version > version);
        if later.is_none() && self.versions.exists() {
            // A crash in the middle of a deletion must leave no half of a repository.
            let work = self.local_store.work(random()?);
            let moved = fs::create_dir_all(self.local_store.own("work"))
                .and_then(|()| fs::rename(&self.root, &work));
            return delete(if moved.is_ok() { &work } else { &self.root }).map(|()| None);
        }
        for old in all.iter().filter(|it| it.id.version <= version) {
            fs::remove_file(self.path(*old))?;
        }
        later.map(|it| self.stored(*it)).transpose()
    }

    pub(crate) fn set_aside(&self) -> Result<(), Error> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let trash = self
            .local_store
            .own("trash")
            .join(now.as_nanos().to_string());
        make_directory(&trash)?;
        tracing::warn!(item = %self.name, to = %trash.display(), "a copy is replaced; the old one is kept for a week");
        fs::rename(
            &self.root,
            trash.join(flat(self.name) + if self.is_git() { ".git" } else { "" }),
        )
        .map_err(at(&self.root))
    }

    /// Deletes the directory of a write. The lock keeps this from a write that is being staged.
    pub(crate) fn end(&self, write: u64) -> Result<(), Error> {
        delete(&self.local_store.work(write))
    }
}

fn absent_ok<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The names in a directory. None if it does not exist.
pub(crate) fn names(directory: &Path) -> Result<Vec<String>, Error> {
    let entries = absent_ok(fs::read_dir(directory))
        .map_err(at(directory))?
        .into_iter()
        .flatten();
    let names = entries.map(|it| it.map(|it| it.file_name().to_string_lossy().into_owned()));
    names.collect::<io::Result<_>>().map_err(at(directory))
}

pub(crate) fn delete(directory: &Path) -> Result<(), Error> {
    absent_ok(fs::remove_dir_all(directory))
        .map(drop)
        .map_err(at(directory))
}

pub(crate) fn sync(path: &Path) -> Result<(), Error> {
    File::open(path)
        .and_then(|it| it.sync_all())
        .map_err(at(path))
}

pub(crate) fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    fs::write(path, bytes).map_err(at(path))?;
    sync(path)
}

/// Makes a directory and its parents, durably.
pub(crate) fn make_directory(directory: &Path) -> Result<(), Error> {
    let Some(parent) = directory.parent().filter(|_| !directory.is_dir()) else {
        return Ok(());
    };
    make_directory(parent)?;
    fs::create_dir_all(directory).map_err(at(directory))?;
    sync(parent)
}
