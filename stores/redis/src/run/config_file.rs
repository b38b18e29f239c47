//! Writes the fence into Redis's configuration file, and takes it out again at a release.
//!
//! The last line on a parameter wins, so the agent adds the missing lines at the end.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use redis::Value;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_client::store::WriteAccess;
use tokio::task::JoinHandle;

use crate::commands::{self, REWRITE_IN_TRANSACTION, REWRITE_TRANSACTION};
use crate::connection::answer::{shown, text};
use crate::connection::connections::Connections;
use crate::facts::Restart;
use crate::facts::account::PREFIX;
use crate::facts::notes::CHANGED;
use crate::read::config_file::{Content, FileCheck, FileError, FileStamp, last_word, path, wanted};
use crate::read::restart::RewriteError;

const HEADING: &str = "# By the agent of Tenure: without its agent, this instance takes no writes.";

/// Adds the missing lines in the background, so that a slow disk never delays the agent.
pub(super) fn begin_edit(
    process: Option<&LocalProcess>,
    file: &str,
    access: &WriteAccess,
) -> JoinHandle<FileCheck> {
    let path = path(process, file);
    let access = access.clone();
    tokio::task::spawn_blocking(move || match path {
        Ok(path) => add_missing_lines(&path, &access),
        Err(why) => FileCheck::failed(&why, None),
    })
}

fn add_missing_lines(path: &Path, access: &WriteAccess) -> FileCheck {
    let stamp = FileStamp::of(path);
    let content = match Content::read(path) {
        Ok(content) => content,
        Err(why) => return FileCheck::failed(&why, stamp),
    };
    let missing = content.missing_lines();
    if missing.is_empty() {
        return FileCheck::now(Restart::Fenced, stamp);
    }
    let block = format!("\n{HEADING}\n{}\n", missing.join("\n"));
    match replace(
        path,
        &content.bytes,
        &[&content.bytes, block.as_bytes()].concat(),
        access,
    ) {
        // An operator may have replaced the file during the append. Without a stamp, the next check reads it again.
        Ok(()) => FileCheck::now(Restart::Fenced, None),
        Err(error) => FileCheck::now(content.unedited(&FileError::Unchangeable(error)), stamp),
    }
}

/// Makes Redis write the fence into the file, for when the agent cannot.
pub(super) async fn rewrite(
    connections: &mut Connections,
    access: &WriteAccess,
) -> Result<(), RewriteError> {
    // Read this setting again: an earlier step may have repaired it since the facts were read.
    let setting = commands::get_parameter("min-replicas-to-write");
    let acks = connections
        .query_after_steps(&setting)
        .await?
        .parameter(0)?;
    let answers = connections
        .execute(&commands::write_fence_into_file(&acks), access)
        .await?;
    let done = answers.get(REWRITE_TRANSACTION)?;
    match done
        .as_sequence()
        .and_then(|all| all.get(REWRITE_IN_TRANSACTION))
    {
        Some(Value::ServerError(error)) => Err(RewriteError::Refused(error.into())),
        Some(answer) if text(answer).as_deref() == Some("OK") => Ok(()),
        other => Err(RewriteError::Unexpected(shown(other))),
    }
}

/// Takes the agent's lines out of the file, and makes it name this primary and these settings.
pub(crate) fn clean(
    process: Option<&LocalProcess>,
    file: &str,
    primary: Option<(&str, u16)>,
    settings: &BTreeMap<&str, String>,
    access: &WriteAccess,
) -> Result<(), FileError> {
    let path = path(process, file)?;
    let old = std::fs::read(&path).map_err(FileError::Unreadable)?;
    let new = cleaned(&old, primary, settings);
    let has_secret = |text: &[u8]| last_word(&String::from_utf8_lossy(text), "masterauth");
    let is_public = std::fs::metadata(&path).is_ok_and(|it| it.mode() & 0o004 != 0);
    if is_public && has_secret(&new).is_some_and(|it| Some(it) != has_secret(&old)) {
        return Err(FileError::WorldReadable);
    }
    if new == old {
        return Ok(());
    }
    replace(&path, &old, &new, access).map_err(FileError::Unchangeable)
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
    let mut kept = Vec::<&[u8]>::new();
    let mut found = Vec::new();
    let mut in_block = false;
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
    let is_default = |name: &str| {
        settings
            .get(name)
            .is_some_and(|value| CHANGED.contains(&(name, value)))
    };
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
    if value.bytes().all(|it| it.is_ascii_alphanumeric()) {
        return value.to_owned();
    }
    format!("\"{}\"", value.as_bytes().escape_ascii())
}

/// Replaces the file as a whole. An append to a full disk would leave half a line, and Redis would not start again.
fn replace(path: &Path, old: &[u8], content: &[u8], _: &WriteAccess) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::config_file::{look_at, refuses_writes};
    use crate::settings::OnRestart;

    fn left_alone(path: &Path) -> Restart {
        look_at(path, OnRestart::Leave, None).restart
    }

    #[test]
    fn missing_lines_are_appended_once_in_a_file_of_any_encoding() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("redis.conf");
        let own =
            b"port 6379\n# f\xfcr die G\xe4ste\nreplicaof 10.0.0.1 6379\nMin-Slaves-To-Write 1";
        std::fs::write(&path, own).unwrap();
        assert!(matches!(left_alone(&path), Restart::Unfenced(why) if why.contains("on_restart")));
        assert!(look_at(&path, OnRestart::Fence, None).is_edit_due);
        assert_eq!(std::fs::read(&path).unwrap(), own);
        assert_eq!(
            add_missing_lines(&path, &WriteAccess::for_operator()).restart,
            Restart::Fenced
        );
        let text = std::fs::read(&path).unwrap();
        assert!(text.starts_with(own), "{text:?}");
        assert!(String::from_utf8_lossy(&text).contains("\nreplicaof 127.0.0.1 1\n"));
        assert!(!look_at(&path, OnRestart::Fence, None).is_edit_due);
        assert_eq!(
            add_missing_lines(&path, &WriteAccess::for_operator()).restart,
            Restart::Fenced
        );
        assert_eq!(std::fs::read(&path).unwrap(), text);
        let included = [&text[..], b"include other.conf\n"].concat();
        std::fs::write(&path, included).unwrap();
        let is_fragile = |path| matches!(left_alone(path), Restart::Fragile(_));
        assert!(is_fragile(&path));
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        std::fs::write(&path, own).unwrap();
        assert!(is_fragile(&link));
        let missing =
            add_missing_lines(&directory.path().join("none"), &WriteAccess::for_operator()).restart;
        assert!(matches!(missing, Restart::Unfenced(why) if why.starts_with("cannot be read")));
    }

    #[test]
    fn a_file_that_changed_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("redis.conf");
        std::fs::write(&path, "port 6379\n").unwrap();
        add_missing_lines(&path, &WriteAccess::for_operator());
        let first = look_at(&path, OnRestart::Fence, None);
        assert_eq!(first.restart, Restart::Fenced);
        std::fs::write(&path, "port 6379\nmin-replicas-to-write 1\n").unwrap();
        assert!(look_at(&path, OnRestart::Fence, Some(first)).is_edit_due);
        assert_eq!(
            add_missing_lines(&path, &WriteAccess::for_operator()).restart,
            Restart::Fenced
        );
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(refuses_writes(&text), "{text}");
    }
}
