//! The names in a directory and below it, and which of them a power cut leaves.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use super::Fate;
use tenure_dice::Dice;

/// A directory, whatever its name is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryId(usize);

/// A file, whatever its name is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(pub usize);

/// The target of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The name refers to this directory.
    Directory(DirectoryId),
    /// The name refers to this file.
    File(FileId),
}

const ROOT: DirectoryId = DirectoryId(0);

type Name = Vec<u8>;

/// Every directory with the names in it, reachable or not.
#[derive(Clone, Debug, Default)]
struct Tree(BTreeMap<DirectoryId, BTreeMap<Name, Entry>>);

impl Tree {
    fn apply(&mut self, change: &NameChange) {
        for (directory, name, entry) in &change.0 {
            let names = self.0.entry(*directory).or_default();
            match entry {
                Some(entry) => drop(names.insert(name.clone(), *entry)),
                None => drop(names.remove(name)),
            }
        }
    }

    fn find(&self, path: &[u8]) -> Option<Entry> {
        let mut at = Entry::Directory(ROOT);
        for name in path
            .split(|byte| *byte == b'/')
            .filter(|name| !name.is_empty())
        {
            let Entry::Directory(directory) = at else {
                return None;
            };
            at = *self.0.get(&directory)?.get(name)?;
        }
        Some(at)
    }

    fn walk(&self, directory: DirectoryId, path: &Path, found: &mut Vec<(PathBuf, Entry)>) {
        for (name, entry) in self.0.get(&directory).into_iter().flatten() {
            let path = path.join(String::from_utf8_lossy(name).as_ref());
            found.push((path.clone(), *entry));
            if let Entry::Directory(directory) = entry {
                self.walk(*directory, &path, found);
            }
        }
    }
}

/// An atomic change of one or more names.
#[derive(Clone, Debug)]
struct NameChange(Vec<(DirectoryId, Name, Option<Entry>)>);

/// The names as the program sees them, as of the last syncs, and the changes in between.
#[derive(Clone, Debug, Default)]
pub struct Names {
    live: Tree,
    synced: Tree,
    changes: Vec<NameChange>,
    directories: usize,
}

impl Names {
    /// Resolves `path` as the running program sees it.
    #[must_use]
    pub fn find(&self, path: &[u8]) -> Option<Entry> {
        self.live.find(path)
    }

    /// The program created a file at `path`.
    ///
    /// # Errors
    /// When the parent directory does not exist.
    pub fn add_file(&mut self, path: &[u8], file: FileId) -> io::Result<()> {
        let (directory, name) = self.place(path)?;
        self.change(vec![(directory, name, Some(Entry::File(file)))]);
        Ok(())
    }

    /// The program created a directory.
    ///
    /// # Errors
    /// When the parent directory does not exist.
    pub fn add_directory(&mut self, path: &[u8]) -> io::Result<()> {
        let (directory, name) = self.place(path)?;
        self.directories += 1;
        let made = Entry::Directory(DirectoryId(self.directories));
        self.change(vec![(directory, name, Some(made))]);
        Ok(())
    }

    /// The program removed `path`.
    ///
    /// # Errors
    /// When the parent directory does not exist.
    pub fn remove(&mut self, path: &[u8]) -> io::Result<()> {
        let (directory, name) = self.place(path)?;
        self.change(vec![(directory, name, None)]);
        Ok(())
    }

    /// The program renamed `from` to `to`.
    ///
    /// # Errors
    /// When `from` or the directory of either does not exist.
    pub fn rename(&mut self, from: &[u8], to: &[u8]) -> io::Result<()> {
        let entry = self.find(from).ok_or_else(|| unknown(from))?;
        let (old_directory, old_name) = self.place(from)?;
        let (new_directory, new_name) = self.place(to)?;
        self.change(vec![
            (old_directory, old_name, None),
            (new_directory, new_name, Some(entry)),
        ]);
        Ok(())
    }

    /// A sync of the directory `path` returned.
    ///
    /// # Errors
    /// When there is no such directory.
    pub fn sync(&mut self, path: &[u8]) -> io::Result<()> {
        let Some(Entry::Directory(directory)) = self.find(path) else {
            return Err(unknown(path));
        };
        // A durable change makes its prerequisites durable. For a rename, that is the creation of
        // the renamed file.
        let mut directories = BTreeSet::from([directory]);
        let mut durable = Vec::new();
        for (at, change) in self.changes.iter().enumerate().rev() {
            if change
                .0
                .iter()
                .any(|(directory, ..)| directories.contains(directory))
            {
                directories.extend(change.0.iter().map(|(directory, ..)| *directory));
                durable.push(at);
            }
        }
        for at in durable.iter().rev() {
            self.synced.apply(&self.changes[*at]);
        }
        for at in durable {
            self.changes.remove(at);
        }
        Ok(())
    }

    /// Everything so far is on the disk: the state in which a machine starts.
    pub fn sync_all(&mut self) {
        self.synced = self.live.clone();
        self.changes.clear();
    }

    /// Every path that exists after a power cut, with its target.
    #[must_use]
    pub fn after_cut(&self, fate: Fate) -> Vec<(PathBuf, Entry)> {
        let kept = match fate {
            Fate::Dropped => 0,
            Fate::Kept => self.changes.len(),
            Fate::Partial(seed) => Dice::new(seed).up_to(self.changes.len()),
        };
        let mut tree = self.synced.clone();
        for change in &self.changes[..kept] {
            tree.apply(change);
        }
        let mut found = Vec::new();
        tree.walk(ROOT, Path::new(""), &mut found);
        found
    }

    fn change(&mut self, edits: Vec<(DirectoryId, Name, Option<Entry>)>) {
        let change = NameChange(edits);
        self.live.apply(&change);
        self.changes.push(change);
    }

    /// The directory that `path` is in, and the last part of it.
    fn place(&self, path: &[u8]) -> io::Result<(DirectoryId, Name)> {
        let cut = path.iter().rposition(|byte| *byte == b'/');
        let (directory, name) = cut.map_or((&b""[..], path), |at| (&path[..at], &path[at + 1..]));
        match self.find(directory) {
            Some(Entry::Directory(id)) => Ok((id, name.to_vec())),
            Some(Entry::File(_)) | None => Err(unknown(directory)),
        }
    }
}

fn unknown(path: &[u8]) -> io::Error {
    let path = String::from_utf8_lossy(path);
    io::Error::other(format!(
        "the trace uses {path:?} but never creates it: the recorder missed a call"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(names: &Names, fate: Fate) -> Vec<String> {
        names
            .after_cut(fate)
            .into_iter()
            .map(|(path, _)| path.display().to_string())
            .collect()
    }

    #[test]
    fn a_name_is_durable_after_its_directory_was_synced_and_not_before() {
        let mut names = Names::default();
        names.add_directory(b"log").unwrap();
        names.add_file(b"log/1", FileId(1)).unwrap();
        assert_eq!(paths(&names, Fate::Dropped), [""; 0]);
        names.sync(b"log").unwrap();
        assert_eq!(
            paths(&names, Fate::Dropped),
            [""; 0],
            "the directory itself has no durable name yet"
        );
        names.sync(b"").unwrap();
        assert_eq!(paths(&names, Fate::Dropped), ["log", "log/1"]);
        names.rename(b"log/1", b"log/2").unwrap();
        assert_eq!(paths(&names, Fate::Dropped), ["log", "log/1"]);
        assert_eq!(paths(&names, Fate::Kept), ["log", "log/2"]);
        names.remove(b"log/2").unwrap();
        names.sync(b"log").unwrap();
        assert_eq!(paths(&names, Fate::Dropped), ["log"]);
    }

    #[test]
    fn a_durable_rename_makes_the_creation_of_its_file_durable() {
        let mut names = Names::default();
        names.add_directory(b"a").unwrap();
        names.add_directory(b"b").unwrap();
        names.sync(b"").unwrap();
        names.add_file(b"a/x", FileId(1)).unwrap();
        names.rename(b"a/x", b"b/x").unwrap();
        names.sync(b"b").unwrap();
        names.sync(b"a").unwrap();
        assert_eq!(paths(&names, Fate::Dropped), ["a", "b", "b/x"]);
    }

    #[test]
    fn a_partial_cut_keeps_a_prefix_of_the_name_changes() {
        let mut names = Names::default();
        for file in 0..4 {
            names
                .add_file(format!("{file}").as_bytes(), FileId(file))
                .unwrap();
        }
        let mut lengths = BTreeSet::new();
        for seed in 0..100 {
            let found = paths(&names, Fate::Partial(seed));
            assert_eq!(found, ["0", "1", "2", "3"][..found.len()]);
            lengths.insert(found.len());
        }
        assert_eq!(lengths.len(), 5);
    }
}
