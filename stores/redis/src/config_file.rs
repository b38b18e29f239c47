//! Writes the fence into Redis's configuration file. Without it, an instance that is started without its
//! agent takes writes.
//!
//! The last line on a parameter wins, so the agent adds the missing lines at the end. `CONFIG REWRITE` or an
//! operator can remove them again. So each observation of the instance checks whether the file has changed.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::account::PREFIX;
use super::{FENCED, NOWHERE};
use tenure_agent::driver::pid::LocalProcess;

/// How long the agent waits before it tries again to change the file.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The parameter that refuses every write when it is [`FENCED`].
const FENCE: &str = "min-replicas-to-write";

const HEADING: &str = "# By the agent of Tenure: without its agent, this instance takes no writes.";

/// How the instance will start if it is started without its agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Restart {
    /// It takes no writes until its agent promotes it.
    Fenced,
    /// It takes writes at once. The text says why, and follows the name of the configuration file in a
    /// sentence.
    Unfenced(String),
    /// The same, and `CONFIG REWRITE` would corrupt the file. It replaces a link, and repeats the users of an included
    /// file, after which Redis does not start.
    Fragile(String),
    /// The agent has not read the file yet.
    Unknown,
}

impl Restart {
    /// The value of the instance's attribute `restart`.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Unfenced(_) | Self::Fragile(_) => "unfenced",
            Self::Unknown => "unknown",
        }
    }
}

/// A file's inode, length and times of change. They differ when the file has changed.
type FileStamp = (u64, u64, i64, i64, i64, i64);

/// The result of reading the file.
#[derive(Debug, Clone)]
struct FileCheck {
    restart: Restart,
    sign: Option<FileStamp>,
    at: Instant,
}

/// The latest result, and the check that is running. A check runs in the background, so that a slow disk
/// never delays the agent.
#[derive(Debug)]
pub(crate) struct ConfigFile {
    writes: bool,
    known: Option<FileCheck>,
    looking: Option<JoinHandle<FileCheck>>,
}

impl ConfigFile {
    /// `writes`: whether the agent appends missing lines.
    pub(crate) fn new(writes: bool) -> Self {
        Self {
            writes,
            known: None,
            looking: None,
        }
    }

    /// Returns the latest result, and starts another check of the file that the process was started with.
    /// Must be called within a tokio runtime.
    pub(crate) async fn look(&mut self, process: Option<&LocalProcess>, file: &str) -> Restart {
        if let Some(looking) = self.looking.take_if(|looking| looking.is_finished()) {
            self.known = looking.await.ok();
        }
        if self.looking.is_none() {
            let path = path(process, file);
            let (writes, known) = (self.writes, self.known.clone());
            let looking = tokio::task::spawn_blocking(move || match path {
                Ok(path) => look_at(&path, writes, known),
                Err(why) => FileCheck::now(Restart::Unfenced(why), None),
            });
            self.looking = Some(looking);
        }
        let known = self.known.as_ref();
        known.map_or(Restart::Unknown, |known| known.restart.clone())
    }

    /// Whether the agent has read the file since `at`. Only a read after Redis's own write shows whether an operator
    /// has replaced the file.
    pub(crate) fn was_read_since(&self, at: Instant) -> bool {
        let read = self.known.as_ref().filter(|known| known.sign.is_some());
        read.is_some_and(|known| known.at >= at)
    }
}

impl FileCheck {
    fn now(restart: Restart, sign: Option<FileStamp>) -> Self {
        Self {
            restart,
            sign,
            at: Instant::now(),
        }
    }
}

/// The path to the file through the process's own root directory, because Redis may run in a container.
fn path(process: Option<&LocalProcess>, file: &str) -> Result<PathBuf, String> {
    if file.is_empty() {
        return Err("does not exist".to_owned());
    }
    let process =
        process.ok_or("cannot be read, because the agent does not see the Redis process")?;
    let inner = Path::new(file).strip_prefix("/").unwrap_or(Path::new(file));
    Ok(PathBuf::from(format!("/proc/{}/root", process.id)).join(inner))
}

fn sign_of(path: &Path) -> Option<FileStamp> {
    let about = std::fs::metadata(path).ok()?;
    Some((
        about.ino(),
        about.len(),
        about.mtime(),
        about.mtime_nsec(),
        about.ctime(),
        about.ctime_nsec(),
    ))
}

fn look_at(path: &Path, writes: bool, known: Option<FileCheck>) -> FileCheck {
    let before = sign_of(path);
    if let Some(known) = known
        && known.sign.is_some()
        && known.sign == before
        && (known.restart == Restart::Fenced || known.at.elapsed() < AGAIN_AFTER)
    {
        return known;
    }
    match check(path, writes) {
        // An operator may have replaced the file during the append. Without a stamp, the next check reads it
        // again.
        Ok((restart, appended)) => FileCheck::now(restart, before.filter(|_| !appended)),
        Err(error) => FileCheck::now(
            Restart::Unfenced(format!("cannot be read ({error})")),
            before,
        ),
    }
}

/// How the instance will start with this file, and whether the agent has appended lines to it.
fn check(path: &Path, writes: bool) -> io::Result<(Restart, bool)> {
    // Comments may be in any encoding, so the file may not be valid UTF-8.
    let mut bytes = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let why = format!("is larger than {FILE_BYTES_MAX} bytes");
        return Ok((Restart::Unfenced(why), false));
    }
    let text = String::from_utf8_lossy(&bytes);
    let missing: Vec<String> = wanted().filter(|line| !says(&text, line)).collect();
    if missing.is_empty() {
        return Ok((Restart::Fenced, false));
    }
    let why = match writes.then(|| append(path, &bytes, &missing)) {
        Some(Ok(())) => return Ok((Restart::Fenced, true)),
        Some(Err(error)) => format!("cannot be changed ({error})"),
        None => "is not edited under on_restart = \"leave\"".to_owned(),
    };
    // The fence alone is enough. Redis itself may have written it.
    if refuses_writes(&text) {
        return Ok((Restart::Fenced, false));
    }
    let includes = |line| words(line).first().is_some_and(|it| it == "include");
    match path.is_symlink() || text.lines().any(includes) {
        true => Ok((Restart::Fragile(why), false)),
        false => Ok((Restart::Unfenced(why), false)),
    }
}

fn append(path: &Path, old: &[u8], missing: &[String]) -> io::Result<()> {
    let block = format!("\n{HEADING}\n{}\n", missing.join("\n"));
    replace(path, old, &[old, block.as_bytes()].concat())
}

/// Takes the agent's lines out of the file, and makes it name this primary and these settings. The error follows the
/// file's name in a sentence.
pub(crate) fn clean(
    process: Option<&LocalProcess>,
    file: &str,
    primary: Option<(&str, u16)>,
    settings: &BTreeMap<&str, String>,
) -> Result<(), String> {
    let path = path(process, file)?;
    let old = std::fs::read(&path).map_err(|why| format!("cannot be read ({why})"))?;
    let new = cleaned(&old, primary, settings);
    let has_secret = |text: &[u8]| last_word(&String::from_utf8_lossy(text), "masterauth");
    let is_public = std::fs::metadata(&path).is_ok_and(|it| it.mode() & 0o004 != 0);
    if is_public && has_secret(&new).is_some_and(|it| Some(it) != has_secret(&old)) {
        return Err("needs masterauth but is world-readable (run chmod o-r on it)".to_owned());
    }
    match new == old {
        true => Ok(()),
        false => replace(&path, &old, &new).map_err(|why| format!("cannot be changed ({why})")),
    }
}

fn cleaned(old: &[u8], primary: Option<(&str, u16)>, settings: &BTreeMap<&str, String>) -> Vec<u8> {
    let mut wanted: BTreeMap<&str, Option<String>> = BTreeMap::new();
    wanted.insert(
        "replicaof",
        primary.map(|(host, port)| format!("{host} {port}")),
    );
    wanted.extend(
        settings
            .iter()
            .map(|(name, value)| (*name, (!value.is_empty()).then(|| quoted(value)))),
    );
    let (mut kept, mut found, mut in_block) = (Vec::<&[u8]>::new(), Vec::new(), false);
    for line in old.split_inclusive(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(line);
        let (key, value) = text
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or_default();
        let key = key.to_ascii_lowercase().replace("slave", "replica");
        in_block =
            text.trim() == HEADING || (in_block && self::wanted().any(|it| it == text.trim()));
        if text.trim() == HEADING {
            kept.pop_if(|it| it.trim_ascii().is_empty());
        }
        let bare = |it: &str| it.trim().trim_matches(['"', '\'']).to_owned();
        // `CONFIG REWRITE` moves the agent's values out of its block, and saves the replicas' accounts.
        let is_right = wanted
            .get(key.as_str())
            .is_none_or(|it| it.as_deref().map(bare) == Some(bare(value)));
        if !in_block && is_right && !(key == "user" && value.starts_with(PREFIX)) {
            kept.push(line);
            found.push(key);
        }
    }
    let mut new = kept.concat();
    let is_default = |name: &str| super::release::is_default(name, settings);
    for (name, value) in wanted
        .iter()
        .filter(|(name, _)| !found.iter().any(|it| it == *name) && !is_default(name))
    {
        let gap = if new.is_empty() || new.ends_with(b"\n") {
            ""
        } else {
            "\n"
        };
        new.extend(
            value
                .iter()
                .flat_map(|value| format!("{gap}{name} {value}\n").into_bytes()),
        );
    }
    new
}

/// A value as one word of the file.
fn quoted(value: &str) -> String {
    match value.bytes().all(|it| it.is_ascii_alphanumeric()) {
        true => value.to_owned(),
        false => format!("\"{}\"", value.as_bytes().escape_ascii()),
    }
}

/// Replaces the file as a whole. An append to a full disk would leave half a line, and Redis would not start again.
fn replace(path: &Path, old: &[u8], content: &[u8]) -> io::Result<()> {
    let about = std::fs::symlink_metadata(path)?;
    if !about.is_file() {
        return Err(io::Error::other("it is a symbolic link"));
    }
    // The right to write the directory must not replace the right to write the file.
    OpenOptions::new().append(true).open(path)?;
    let new = path.with_added_extension("tenure-new");
    let _missing = std::fs::remove_file(&new);
    let replace = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new)?;
        fchown(&file, Some(about.uid()), Some(about.gid()))?;
        file.set_permissions(about.permissions())?;
        file.write_all(content)?;
        file.sync_all()?;
        if std::fs::read(path)? != old {
            return Err(io::Error::other("another program has just changed it"));
        }
        tenure_host::durable::rename(&file, &new, path)
    };
    replace().inspect_err(|_| drop(std::fs::remove_file(&new)))
}

/// The lines that the file needs.
fn wanted() -> impl Iterator<Item = String> {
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

fn refuses_writes(text: &str) -> bool {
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
fn last_word(text: &str, key: &str) -> Option<Vec<String>> {
    text.lines().rev().map(words).find(|line| {
        let found = line.first().map(|key| key.replace("slave", "replica"));
        found.is_some_and(|found| found == key || found == "include")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unfenced(checked: io::Result<(Restart, bool)>) -> String {
        match checked.unwrap() {
            (Restart::Unfenced(why), false) => why,
            other => panic!("expected an unfenced file, found {other:?}"),
        }
    }

    #[test]
    fn missing_lines_are_appended_once_in_a_file_of_any_encoding() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("redis.conf");
        let own =
            b"port 6379\n# f\xfcr die G\xe4ste\nreplicaof 10.0.0.1 6379\nMin-Slaves-To-Write 1";
        std::fs::write(&path, own).unwrap();
        assert!(unfenced(check(&path, false)).contains("on_restart"));
        assert_eq!(std::fs::read(&path).unwrap(), own);
        assert_eq!(check(&path, true).unwrap(), (Restart::Fenced, true));
        let text = std::fs::read(&path).unwrap();
        assert!(text.starts_with(own), "{text:?}");
        assert!(String::from_utf8_lossy(&text).contains("\nreplicaof 127.0.0.1 1\n"));
        assert_eq!(check(&path, true).unwrap(), (Restart::Fenced, false));
        assert_eq!(std::fs::read(&path).unwrap(), text);
        let included = [&text[..], b"include other.conf\n"].concat();
        std::fs::write(&path, included).unwrap();
        let is_fragile = |path| matches!(check(path, false), Ok((Restart::Fragile(_), _)));
        assert!(is_fragile(&path));
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        std::fs::write(&path, own).unwrap();
        assert!(is_fragile(&link));
        assert!(check(&directory.path().join("none"), true).is_err());
    }

    #[test]
    fn a_file_that_changed_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("redis.conf");
        std::fs::write(&path, "port 6379\n").unwrap();
        let first = look_at(&path, true, None);
        assert_eq!(first.restart, Restart::Fenced);
        std::fs::write(&path, "port 6379\nmin-replicas-to-write 1\n").unwrap();
        assert_eq!(look_at(&path, true, Some(first)).restart, Restart::Fenced);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(refuses_writes(&text), "{text}");
    }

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
