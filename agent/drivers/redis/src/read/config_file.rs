//! Checks that Redis would start fenced. Otherwise an instance that is started without its agent
//! takes writes.
//!
//! The fence is in a file of the agent's own, beside Redis's configuration, which must include it.
//! That configuration belongs to the operator, so the agent checks every second that the line is
//! still there.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_agent::driver::FenceStage;
use tenure_agent::driver::health::Every;
use tenure_host::pinned::{self, Pinned};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::facts::{ConfigFile, FENCED, NOWHERE, Restart};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the agent waits before it tries again to write its file.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Why Redis may start without the fence.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("Redis has no configuration file. Start it with one")]
    Missing,
    #[error(
        "the agent does not see Redis's files. Put the fence into its configuration yourself, and set \
         on_restart = \"leave\" (see docs/reference/redis.md)"
    )]
    Elsewhere,
    #[error("{} cannot be read ({}). Run `tenure adopt` as root, which gives the agent the rights", .0.display(), .1)]
    Unreadable(PathBuf, #[source] io::Error),
    #[error("the agent cannot write {} ({}). Run `tenure adopt` as root, which gives it the rights", .0.display(), .1)]
    NotOwn(PathBuf, #[source] io::Error),
    #[error("{} cannot be changed ({})", .0.display(), .1)]
    Unchangeable(PathBuf, #[source] io::Error),
    #[error(
        "Redis names {} as its configuration, but does not own that file. If it is the right one, end it with the line \
         `{}`, and run `tenure adopt` before Redis restarts",
        .0.file.display(), .0.include_line()
    )]
    Foreign(Place),
    #[error(
        "Redis names {} as its configuration, but `tenure adopt` has recorded another file or owner. If it is the \
         right one, run `tenure adopt` again",
        .0.display()
    )]
    NotAdopted(PathBuf),
    #[error("{} lacks the fence, and the agent has not written it again. Check its disk, and run `tenure adopt` as root", .0.display())]
    Empty(PathBuf),
    #[error("{} does not end with the line `{}`. Put it there, and into any template (see docs/guides/redis.md)", .0.file.display(), .0.include_line())]
    NotIncluded(Place),
}

/// Where Redis's configuration is.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    /// As Redis names it.
    pub(crate) file: PathBuf,
    /// None if Redis does not run on this machine.
    pub(crate) process: Option<i32>,
    /// The port at which Redis has named both.
    pub(crate) port: u16,
}

impl Place {
    /// The agent's own file. Its name must not end in `.conf`, or an `include` of a pattern would
    /// read it too early.
    pub(crate) fn fence_file(&self) -> PathBuf {
        self.file.with_added_extension("tenure")
    }

    pub(crate) fn include_line(&self) -> String {
        format!("include {}", quoted(&self.fence_file().to_string_lossy()))
    }

    /// The bytes of Redis's configuration. Its comments may be in any encoding.
    pub(crate) fn read(&self) -> Result<Vec<u8>, FileError> {
        let inner = self
            .file
            .strip_prefix("/")
            .map_err(|_| FileError::Missing)?;
        let process = self.process.ok_or(FileError::Elsewhere)?;
        // In a container the same path is another file.
        let identity = |path: &Path| {
            path.parent()?
                .metadata()
                .ok()
                .map(|metadata| (metadata.dev(), metadata.ino()))
        };
        let its_own = identity(&Path::new(&format!("/proc/{process}/root")).join(inner));
        if its_own.is_some() && its_own != identity(&self.file) {
            return Err(FileError::Elsewhere);
        }
        read(&self.file).map_err(|why| FileError::Unreadable(self.file.clone(), why))
    }

    pub(crate) fn is_include(&self, line: &str) -> bool {
        directive(line)
            .is_some_and(|(key, value)| key == "include" && Path::new(value) == self.fence_file())
    }

    /// Whether the configuration includes the agent's file, and nothing after that line undoes it.
    ///
    /// `CONFIG REWRITE` appends the present settings. A primary then still starts as a replica of
    /// nowhere, and a replica with a login that no primary accepts.
    pub(crate) fn is_included_in(&self, configuration: &[u8]) -> bool {
        let text = String::from_utf8_lossy(configuration);
        let mut later = Vec::new();
        for line in text.lines().rev() {
            if self.is_include(line) {
                let sets = |name| later.iter().any(|(key, _)| key == name);
                let is_locked_out = || {
                    last_value(&text, "masteruser").is_some_and(|user| user.starts_with("tenure-"))
                };
                let is = |name, words: &[&str]| {
                    let value = last_value(&text, name)
                        .unwrap_or_default()
                        .to_ascii_lowercase();
                    let found = value.split_whitespace();
                    found
                        .map(|word| word.trim_matches(['"', '\'']))
                        .eq(words.iter().copied())
                };
                let is_writable = || !is("replica-read-only", &["yes"]);
                return !(sets("include")
                    || (sets("replicaof")
                        && (is("replicaof", &["no", "one"]) || !is_locked_out()))
                    || (sets("replica-read-only") && is_writable()));
            }
            later.extend(directive(line));
        }
        false
    }

    pub(crate) fn has_fence(&self) -> bool {
        read(&self.fence_file()).is_ok_and(|bytes| bytes == fence().as_bytes())
    }

    /// Whether the agent can make Redis start fenced, or has done so.
    pub(crate) fn try_fence(&self, stage: FenceStage) -> Result<(), FileError> {
        let (configuration, file) = (self.read()?, self.fence_file());
        let is_included = self.is_included_in(&configuration);
        if is_included && !self.has_fence() {
            Pinned::entry(&file)
                .and_then(|pinned| pinned.open(File::options().write(true)))
                .map_err(|why| FileError::NotOwn(file.clone(), why))?;
        }
        match stage {
            FenceStage::Managed if !is_included => Err(FileError::NotIncluded(self.clone())),
            FenceStage::Managed => self.check(),
            FenceStage::BeforeRole if is_included => Ok(()),
            // An agent that may write the configuration adds the line when it gives the first role.
            FenceStage::BeforeRole => Pinned::resolve(&self.file)
                .and_then(|pinned| pinned.open(File::options().append(true)))
                .map(drop)
                .map_err(|_| FileError::NotIncluded(self.clone())),
        }
    }

    pub(crate) fn check(&self) -> Result<(), FileError> {
        let configuration = self.read()?;
        if !self.has_fence() {
            return Err(FileError::Empty(self.fence_file()));
        }
        if !self.is_included_in(&configuration) {
            return Err(FileError::NotIncluded(self.clone()));
        }
        Ok(())
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pinned::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

/// The text of the agent's file while it manages the instance.
pub(crate) fn fence() -> String {
    let (host, port) = NOWHERE;
    format!(
        "# Tenure's agent owns this file. After a start, Redis takes no writes until the agent allows them.\n\
         replicaof {host} {port}\nreplica-read-only yes\nmin-replicas-max-lag 10\nmin-replicas-to-write {FENCED}\n"
    )
}

/// The parameter of a line under its present name, and its value without quotes. None for a
/// comment.
pub(crate) fn directive(line: &str) -> Option<(String, &str)> {
    let line = Some(line.trim()).filter(|line| !line.starts_with('#'))?;
    let (key, value) = line.split_once(char::is_whitespace)?;
    let key = key
        .to_ascii_lowercase()
        .replace("slave", "replica")
        .replace("primary", "master");
    Some((key, value.trim().trim_matches(['"', '\''])))
}

pub(crate) fn last_value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, value) = text
        .lines()
        .rev()
        .filter_map(directive)
        .find(|(key, _)| key == name)?;
    Some(value)
}

/// A value as one word of the file.
pub(crate) fn quoted(value: &str) -> String {
    if !value.is_empty()
        && value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte))
    {
        return value.to_owned();
    }
    // Redis names both the file and the value. The line must be harmless even if a shell reads it.
    let escaped = value.as_bytes().escape_ascii().to_string();
    format!(
        "\"{}\"",
        escaped.replace('$', "\\x24").replace('`', "\\x60")
    )
}

/// The latest result, and the check that is running. A check runs in the background, so that a slow
/// disk never delays the agent.
#[derive(Debug, Default)]
pub(crate) struct FileWatch {
    known: Restart,
    looks: Every,
    looking: Option<JoinHandle<Result<(), FileError>>>,
    edited_at: Option<Instant>,
}

impl FileWatch {
    /// Returns the latest result, and starts another check when that is due. Must be called within
    /// a tokio runtime.
    pub(crate) async fn look(&mut self, place: Place) -> ConfigFile {
        if let Some(looking) = self.looking.take_if(|task| task.is_finished()) {
            match looking.await {
                Ok(Ok(())) => (self.known, self.edited_at) = (Restart::Fenced, None),
                Ok(Err(_)) => self.known = Restart::Unfenced,
                Err(_) => self.known = Restart::Unknown,
            }
        }
        let is_edit_due = self.looking.is_none()
            && self.known != Restart::Fenced
            && self.edited_at.is_none_or(|at| at.elapsed() >= AGAIN_AFTER);
        if !is_edit_due && self.looking.is_none() && self.looks.is_due(LOOK_EVERY) {
            self.looking = Some(tokio::task::spawn_blocking(move || place.check()));
        }
        ConfigFile {
            restart: self.known.clone(),
            is_edit_due,
        }
    }

    /// The latest result, without another check.
    pub(crate) fn latest(&self) -> ConfigFile {
        ConfigFile {
            restart: self.known.clone(),
            is_edit_due: false,
        }
    }

    /// Takes the result of an edit that has begun as that of the next check.
    pub(crate) fn await_edit(&mut self, edit: JoinHandle<Result<(), FileError>>) {
        self.edited_at = Some(Instant::now());
        self.looking = Some(edit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_line_that_lets_writes_in_is_noticed_in_any_spelling() {
        let place = Place {
            file: "/etc/redis/redis.conf".into(),
            process: None,
            port: 0,
        };
        for (later, is_fenced) in [
            ("", true),
            ("replicaof 10.0.0.1 6379\nmasteruser tenure-a", true),
            ("replica-read-only YES", true),
            ("replicaof 10.0.0.1 6379", false),
            ("masteruser tenure-a\nSLAVEOF No \"One\"", false),
            ("replica-read-only No", false),
        ] {
            let text = format!("{}\n{later}\n", place.include_line());
            assert_eq!(place.is_included_in(text.as_bytes()), is_fenced, "{later}");
        }
    }
}
