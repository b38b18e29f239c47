//! Reads a repository that somebody else may have prepared. Every function here blocks.
//!
//! Its configuration can name programs, and its links can point to any file. So git runs as the
//! repository's owner, who gains nothing by either.

use super::{Refs, git, pack_command, read_refs_with, run, run_with};
use crate::{Error, ErrorKind, disk::open_without_links, error::at};
use std::{
    ffi::OsStr,
    io::{Cursor, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The group `nogroup`. The directory's own group may be one that its owner is not in, such as that
/// of root.
const NO_GROUP: u32 = 65_534;

pub(crate) struct ForeignRepository {
    path: PathBuf,
    /// None if that is the user of this process.
    owner: Option<u32>,
}

impl ForeignRepository {
    /// `path` is a git directory below a canonical path.
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        let Some(directory) = open_without_links(path)? else {
            return Err(ErrorKind::Invalid.error("this is a symbolic link, so it was skipped. Adopt the directory that it points into"));
        };
        let own = rustix::process::geteuid();
        let owner = Some(directory.metadata().map_err(at(path))?.uid())
            .filter(|owner| *owner != own.as_raw());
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
        let git = |words: &[&str]| self.as_owner(git(&self.path, words));
        let refs = self
            .ensure_refs_are_readable()
            .and_then(|()| read_refs_with(git));
        refs.map_err(|error| match self.owner {
            Some(owner) => error.reword(|why| format!("{why}. Git ran as the repository's owner (uid {owner}), who must be able to read it")),
            None => error,
        })
    }

    /// Git leaves the refs of a directory that it cannot open out, without even a warning.
    fn ensure_refs_are_readable(&self) -> Result<(), Error> {
        let locate = git(
            &self.path,
            &["rev-parse", "--path-format=absolute", "--git-path", "refs"],
        );
        let directory = run(self.as_owner(locate), String::new(), ErrorKind::Invalid)?;
        let mut find = self.as_owner(Command::new("find"));
        // The owner can read the environment, which may have secrets.
        find.env_clear().env("PATH", "/usr/bin:/bin");
        find.arg("-H")
            .arg(OsStr::from_bytes(directory.trim_ascii_end()));
        find.args(["-type", "f", "-exec", "head", "-c1", "{}", "+"]);
        let ended = find.stdout(Stdio::null()).output()?;
        if ended.status.success() {
            return Ok(());
        }
        let errors = String::from_utf8_lossy(&ended.stderr);
        let first = errors.lines().next().unwrap_or_default();
        Err(ErrorKind::Denied.error(format!("not all refs can be read ({first})")))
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
