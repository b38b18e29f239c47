//! Makes one sound repository from the objects of damaged ones. Every function here blocks.
//!
//! The damaged copies of each pack are joined first. If git then misses an object in one pack, it
//! tries every other pack that has it. So all packs go into one repository, and git packs them
//! anew.

mod pack;
#[cfg(test)]
mod tests;

use super::objects::{check_loose, check_trailer};
use super::program::loose_objects;
use super::{PACKS, RefChange, Refs, ZERO, git, index_pack, prepare, run, run_with};
use crate::{Error, ErrorKind, disk::names};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufReader, Cursor, Write},
    path::{Path, PathBuf},
};

/// The options for a pack that only shows whether its objects can be read.
const UNCOMPRESSED: &[&str] = &["--window=0", "--compression=0"];

/// A scratch repository with all that may still be read of some copies.
pub(crate) struct Salvage {
    pool: PathBuf,
}

/// Whether a check has passed. An error that is no evidence of damage stays an error.
fn passes(check: Result<(), Error>) -> Result<bool, Error> {
    match check {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// The first of these files that exists and has the right hash.
fn first_sound(paths: impl Iterator<Item = PathBuf>) -> Result<Option<PathBuf>, Error> {
    for path in paths.filter(|path| path.is_file()) {
        if passes(check_trailer(&path))? {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

impl Salvage {
    /// Links the objects of repositories on this disk into the new directory `pool`.
    pub(crate) fn of(copies: &[PathBuf], pool: PathBuf) -> Result<Self, Error> {
        prepare(&pool, None)?;
        let mut packs = BTreeSet::new();
        for copy in copies {
            let files = names(&copy.join(PACKS))?.into_iter();
            packs.extend(files.filter(|name| name.starts_with("pack-") && name.ends_with(".pack")));
            for (id, path) in loose_objects(copy)? {
                let directory = pool.join("objects").join(&id[..2]);
                if !directory.join(&id[2..]).exists() && passes(check_loose(&id, &path))? {
                    fs::create_dir_all(&directory)?;
                    fs::hard_link(path, directory.join(&id[2..]))?;
                }
            }
        }
        let salvage = Self { pool };
        for name in packs {
            salvage.add_pack(copies, &name)?;
        }
        Ok(salvage)
    }

    /// A pack is named after its content. So the index of any copy fits, and one sound copy makes
    /// the others needless.
    fn add_pack(&self, copies: &[PathBuf], name: &str) -> Result<(), Error> {
        let all = || copies.iter().map(|copy| copy.join(PACKS).join(name));
        let index = first_sound(all().map(|path| path.with_extension("idx")))?;
        let pack = self.pool.join(PACKS).join(name);
        let own_index = pack.with_extension("idx");
        if let Some(index) = &index {
            fs::hard_link(index, &own_index)?;
        }
        match (first_sound(all())?, index) {
            (Some(sound), Some(_)) => Ok(fs::hard_link(sound, pack)?),
            (Some(sound), None) => {
                fs::hard_link(sound, &pack)?;
                let mut command = git(&self.pool, &["index-pack"]);
                command.arg(pack);
                run(command, String::new(), ErrorKind::Damaged).map(drop)
            }
            (None, Some(_)) => {
                let damaged = Vec::from_iter(all().filter(|path| path.is_file()));
                pack::join_copies(&self.pool, &own_index, &damaged)
            }
            (None, None) => Ok(()),
        }
    }

    fn pack<'a>(
        &self,
        tips: impl IntoIterator<Item = &'a String>,
        options: &[&str],
        output: &mut dyn Write,
    ) -> Result<(), Error> {
        // Git would otherwise copy the stored bytes unchecked, and would stream a large file
        // without trying another pack.
        let words = [
            "-c",
            "core.bigFileThreshold=64g",
            "pack-objects",
            "--no-reuse-object",
            "--revs",
            "--stdout",
            "--delta-base-offset",
            "--quiet",
        ];
        let tips: String = tips.into_iter().map(|id| format!("{id}\n")).collect();
        run_with(
            git(&self.pool, &[&words, options].concat()),
            Cursor::new(tips),
            output,
            ErrorKind::Damaged,
        )
    }

    /// Stores all that the refs lead to in the directory of a write, and each commit of their log
    /// that can be read.
    pub(crate) fn extract(&self, refs: &Refs, work: &Path) -> Result<(), Error> {
        let file = self.pool.join("salvaged");
        let with_log = || refs.all.values().chain(refs.former_tips());
        if !passes(self.pack(with_log(), &[], &mut File::create(&file)?))? {
            // The search of the log is slow, and would be in vain if a ref itself is lost.
            self.pack(refs.all.values(), UNCOMPRESSED, &mut io::sink())?;
            let lost = self.unreadable(refs.former_tips().collect())?;
            let readable = with_log().filter(|id| !lost.contains(id));
            self.pack(readable, &[], &mut File::create(&file)?)?;
        }
        prepare(work, None)?;
        index_pack(work, BufReader::new(File::open(file)?))
    }

    /// The changes that set each unreadable ref back to its latest readable value in the log, or
    /// else delete it.
    pub(crate) fn retreat(&self, refs: &Refs) -> Result<Vec<RefChange>, Error> {
        let unreadable = self.unreadable(refs.all.values().collect())?;
        let mut changes = Vec::new();
        for (name, id) in refs.all.iter().filter(|(_, id)| unreadable.contains(id)) {
            let mut new = ZERO.to_owned();
            let logged = refs.log.iter().rev().flat_map(|push| &push.changes);
            for earlier in logged
                .filter(|change| change.name == *name && change.old != ZERO)
                .map(|change| &change.old)
            {
                if !unreadable.contains(earlier) && self.unreadable([earlier].into())?.is_empty() {
                    new.clone_from(earlier);
                    break;
                }
            }
            changes.push(RefChange {
                name: name.clone(),
                old: id.clone(),
                new,
            });
        }
        Ok(changes)
    }

    /// Those of the tips that lead to damage, found by bisection.
    fn unreadable<'a>(&self, tips: BTreeSet<&'a String>) -> Result<BTreeSet<&'a String>, Error> {
        let all = Vec::from_iter(tips);
        let (mut to_try, mut found) = (vec![all.as_slice()], BTreeSet::new());
        while let Some(part) = to_try.pop() {
            match part {
                [] => {}
                _ if passes(self.pack(part.iter().copied(), UNCOMPRESSED, &mut io::sink()))? => {}
                [tip] => found.extend([*tip]),
                _ => to_try.extend(<[_; 2]>::from(part.split_at(part.len() / 2))),
            }
        }
        Ok(found)
    }
}
