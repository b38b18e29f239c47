//! Reads a repository that somebody else may have prepared. Every function here blocks.
//!
//! Its configuration can name programs, and its links can point to any file. So git runs as the repository's owner, who
//! gains nothing by either.

use super::{Refs, git, pack_command, read_refs_with, run_with};
use crate::{Error, ErrorKind, error::at};
use std::{
    io::{Cursor, Write},
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

/// The group `nogroup`. The directory's own group may be one that its owner is not in, such as that of root.
const NO_GROUP: u32 = 65_534;

pub(crate) struct ForeignRepository {
    path: PathBuf,
    /// None if that is the user of this process.
    owner: Option<u32>,
}

impl ForeignRepository {
    /// `path` is a git directory below a canonical path.
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        if path.canonicalize().map_err(at(path))? != path {
            return Err(ErrorKind::Invalid.error("this is a symbolic link, so it was skipped. Adopt the directory that it points into"));
        }
        let own = rustix::process::geteuid();
        let owner =
            Some(path.symlink_metadata().map_err(at(path))?.uid()).filter(|it| *it != own.as_raw());
        if let Some(owner) = owner.filter(|_| !own.is_root()) {
            return Err(ErrorKind::Denied.error(format!(
                "the repository belongs to another user (uid {owner}), so git does not trust it. Run the command as that user, or as root"
            )));
        }
        Ok(Self {
            path: path.to_owned(),
            owner,
        })
    }

    fn as_owner(&self, mut command: Command) -> Command {
        if let Some(owner) = self.owner {
            command.uid(owner).gid(NO_GROUP).current_dir("/");
        }
        command
    }

    pub(crate) fn refs(&self) -> Result<Refs, Error> {
        read_refs_with(|words| self.as_owner(git(&self.path, words))).map_err(|error| match self.owner {
            Some(owner) => error.reword(|why| format!("{why}. Git ran as the repository's owner (uid {owner}), who must be able to read it")),
            None => error,
        })
    }

    /// Writes a pack with all that the refs lead to.
    pub(crate) fn pack(&self, refs: &Refs, output: &mut dyn Write) -> Result<(), Error> {
        let tips: String = refs.all.values().map(|id| format!("{id}\n")).collect();
        run_with(
            self.as_owner(pack_command(&self.path)),
            Cursor::new(tips),
            output,
            ErrorKind::Invalid,
        )
    }
}
