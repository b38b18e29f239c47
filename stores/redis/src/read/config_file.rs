//! Reads Redis's configuration file, to see whether it has the fence. Without it, an instance that is started without
//! its agent takes writes.
//!
//! `CONFIG REWRITE` or an operator can remove the agent's lines again. So each observation of the instance checks whether
//! the file has changed.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_agent::driver::process::pid::LocalProcess;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::facts::{ConfigFile, FENCED, NOWHERE, Restart};
use crate::settings::OnRestart;

/// How long the agent waits before it tries again to change the file.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The parameter that refuses every write when it is [`FENCED`].
const FENCE: &str = "min-replicas-to-write";

/// Why the agent's lines are not in the file, or cannot be taken out. The text follows the file's name in a sentence.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("does not exist")]
    Missing,
    #[error("cannot be read, because the agent does not see the Redis process")]
    ProcessUnseen,
    #[error("cannot be read ({0})")]
    Unreadable(#[source] io::Error),
    #[error("is larger than {FILE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("cannot be changed ({0})")]
    Unchangeable(#[source] io::Error),
    #[error("is not edited under on_restart = \"leave\"")]
    LeftAlone,
    #[error("needs masterauth but is world-readable (run chmod o-r on it)")]
    WorldReadable,
}

/// What differs when a file has changed. The times are in seconds and nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileStamp {
    inode: u64,
    length: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileStamp {
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let about = std::fs::metadata(path).ok()?;
        Some(Self {
            inode: about.ino(),
            length: about.len(),
            modified: (about.mtime(), about.mtime_nsec()),
            changed: (about.ctime(), about.ctime_nsec()),
        })
    }
}

/// The result of reading the file.
#[derive(Debug, Clone)]
pub(crate) struct FileCheck {
    pub(crate) restart: Restart,
    pub(crate) is_edit_due: bool,
    stamp: Option<FileStamp>,
    at: Instant,
}

impl FileCheck {
    pub(crate) fn now(restart: Restart, stamp: Option<FileStamp>) -> Self {
        Self {
            restart,
            is_edit_due: false,
            stamp,
            at: Instant::now(),
        }
    }

    pub(crate) fn failed(why: &FileError, stamp: Option<FileStamp>) -> Self {
        Self::now(Restart::Unfenced(why.to_string()), stamp)
    }
}

/// The latest result, and the check that is running. A check runs in the background, so that a slow disk
/// never delays the agent.
#[derive(Debug)]
pub(crate) struct FileWatch {
    on_restart: OnRestart,
    known: FileCheck,
    looking: Option<JoinHandle<FileCheck>>,
}

impl FileWatch {
    pub(crate) fn new(on_restart: OnRestart) -> Self {
        // An edit reads the file first. So the first one need not wait for a check.
        let known = FileCheck {
            is_edit_due: on_restart == OnRestart::Fence,
            ..FileCheck::now(Restart::Unknown, None)
        };
        Self {
            on_restart,
            known,
            looking: None,
        }
    }

    /// Returns the latest result, and starts another check of the file that the process was started with.
    /// Must be called within a tokio runtime.
    pub(crate) async fn look(&mut self, process: Option<&LocalProcess>, file: &str) -> ConfigFile {
        if let Some(looking) = self.looking.take_if(|looking| looking.is_finished()) {
            self.known = looking
                .await
                .unwrap_or(FileCheck::now(Restart::Unknown, None));
        }
        if self.looking.is_none() {
            let path = path(process, file);
            let on_restart = self.on_restart;
            let known = self.known.clone();
            self.looking = Some(tokio::task::spawn_blocking(move || match path {
                Ok(path) => look_at(&path, on_restart, Some(known)),
                Err(why) => FileCheck::failed(&why, None),
            }));
        }
        ConfigFile {
            restart: self.known.restart.clone(),
            is_edit_due: self.known.is_edit_due,
            is_rewrite_due: false,
        }
    }

    /// Takes the result of an edit that has begun as that of the next check.
    pub(crate) fn await_edit(&mut self, edit: JoinHandle<FileCheck>) {
        self.known.is_edit_due = false;
        self.looking = Some(edit);
    }

    /// Whether the agent has read the file since `at`. Only a read after Redis's own write shows whether an operator
    /// has replaced the file.
    pub(crate) fn was_read_since(&self, at: Instant) -> bool {
        self.known.stamp.is_some() && self.known.at >= at
    }
}

/// The path to the file through the process's own root directory, because Redis may run in a container.
pub(crate) fn path(process: Option<&LocalProcess>, file: &str) -> Result<PathBuf, FileError> {
    if file.is_empty() {
        return Err(FileError::Missing);
    }
    let process = process.ok_or(FileError::ProcessUnseen)?;
    let inner = Path::new(file).strip_prefix("/").unwrap_or(Path::new(file));
    Ok(PathBuf::from(format!("/proc/{}/root", process.id)).join(inner))
}

pub(crate) fn look_at(path: &Path, on_restart: OnRestart, known: Option<FileCheck>) -> FileCheck {
    let stamp = FileStamp::of(path);
    let known = known.filter(|it| it.stamp.is_some() && it.stamp == stamp);
    if let Some(known) = &known
        && (known.restart == Restart::Fenced || known.at.elapsed() < AGAIN_AFTER)
    {
        return known.clone();
    }
    let content = match Content::read(path) {
        Ok(content) => content,
        Err(why) => return FileCheck::failed(&why, stamp),
    };
    if content.missing_lines().is_empty() {
        return FileCheck::now(Restart::Fenced, stamp);
    }
    if on_restart == OnRestart::Leave {
        return FileCheck::now(content.unedited(&FileError::LeftAlone), stamp);
    }
    // Until the edit has been tried, the result of the previous attempt on the same file stands.
    let restart = if refuses_writes(&content.text) {
        Restart::Fenced
    } else {
        known.map_or(Restart::Unknown, |it| it.restart)
    };
    FileCheck {
        is_edit_due: true,
        ..FileCheck::now(restart, stamp)
    }
}

/// What the file contains.
pub(crate) struct Content {
    /// Comments may be in any encoding, so the file may not be valid UTF-8.
    pub(crate) bytes: Vec<u8>,
    text: String,
    is_link: bool,
}

impl Content {
    pub(crate) fn read(path: &Path) -> Result<Self, FileError> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(FileError::Unreadable)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        Ok(Self {
            text: String::from_utf8_lossy(&bytes).into_owned(),
            bytes,
            is_link: path.is_symlink(),
        })
    }

    pub(crate) fn missing_lines(&self) -> Vec<String> {
        wanted().filter(|line| !says(&self.text, line)).collect()
    }

    /// How the instance will start if the missing lines stay missing, for the reason `why`.
    pub(crate) fn unedited(&self, why: &FileError) -> Restart {
        // The fence alone is enough. Redis itself may have written it.
        if refuses_writes(&self.text) {
            return Restart::Fenced;
        }
        let includes = |line| words(line).first().is_some_and(|it| it == "include");
        if self.is_link || self.text.lines().any(includes) {
            return Restart::Fragile(why.to_string());
        }
        Restart::Unfenced(why.to_string())
    }
}

/// The lines that the file needs.
pub(crate) fn wanted() -> impl Iterator<Item = String> {
    [
        format!("replicaof {} {}", NOWHERE.0, NOWHERE.1),
        "replica-read-only yes".to_owned(),
        "min-replicas-max-lag 10".to_owned(),
        format!("{FENCE} {FENCED}"),
    ]
    .into_iter()
}

/// Whether `wanted` is the last line that sets its parameter. A later `include` makes this false, because the agent
/// does not read included files.
fn says(text: &str, wanted: &str) -> bool {
    let wanted = words(wanted);
    let key = wanted.first().map(String::as_str).unwrap_or_default();
    last_word(text, key) == Some(wanted)
}

pub(crate) fn refuses_writes(text: &str) -> bool {
    // `CONFIG REWRITE` leaves out a parameter that has its default. The default lag is 10 seconds.
    let lag = last_word(text, "min-replicas-max-lag");
    let checked = lag.is_none_or(|lag| lag.get(1).is_some_and(|lag| lag != "0"));
    checked && says(text, &format!("{FENCE} {FENCED}"))
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace()
        .map(str::to_ascii_lowercase)
        .collect()
}

/// The last line that sets this parameter or includes another file.
pub(crate) fn last_word(text: &str, key: &str) -> Option<Vec<String>> {
    text.lines().rev().map(words).find(|line| {
        let found = line.first().map(|key| key.replace("slave", "replica"));
        found.is_some_and(|found| found == key || found == "include")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_that_redis_wrote_itself_is_enough() {
        for (text, enough) in [
            ("min-replicas-to-write 2147483647\n", true),
            (
                "min-replicas-to-write 2147483647\nmin-replicas-max-lag 0\n",
                false,
            ),
            (
                "min-replicas-to-write 2147483647\nmin-replicas-to-write 1\n",
                false,
            ),
            ("port 6379\n", false),
        ] {
            assert_eq!(refuses_writes(text), enough, "{text:?}");
        }
    }
}
