//! Files that hold a secret.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Only this many bytes of a file are read.
const BYTES_MAX: u64 = 1 << 20;

/// Reads a file that other users cannot read or write. If root owns the file, the group may read
/// it: containers need that.
///
/// # Errors
/// The system's error, or `PermissionDenied` with the `chmod` that helps. Each names the file.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let read = || {
        let file = crate::pinned::open_guarded(path)?;
        let found = file.metadata()?;
        let forbidden = if found.uid() == 0 { 0o037 } else { 0o077 };
        if found.mode() & forbidden != 0 {
            let why = format!(
                "other users have access to this secret. Run `chmod 600 {}`",
                path.display()
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        let mut bytes = Vec::new();
        file.take(BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    read().map_err(|error| named(path, &error))
}

/// Reads a passphrase: the text of a secret file, without the line break at its end.
///
/// # Errors
/// As for [`read`]. Also if the file is empty, or has no text.
pub fn passphrase(path: &Path) -> io::Result<String> {
    let text = String::from_utf8(read(path)?).unwrap_or_default();
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(named(
            path,
            &io::Error::other(
                "the file is empty or is not UTF-8 text. Write the passphrase into it",
            ),
        )),
        passphrase => Ok(passphrase.to_owned()),
    }
}

/// Describes a mistake in a file that may hold secrets: the line, its key, and the parser's
/// `message` without values. `at` is the byte offset of the mistake in `text`.
///
/// The parser's own description quotes the line. Errors go to the journal, which more people read
/// than the file.
#[must_use]
pub fn mistake(text: &str, at: Option<usize>, message: &str) -> String {
    let message = without_values(message);
    let Some(before) = at.and_then(|at| text.get(..at)) else {
        return message;
    };
    let number = before.matches('\n').count();
    let key = text
        .lines()
        .nth(number)
        .and_then(|line| line.split_once(" =").or(line.split_once('=')));
    let is_key = |key: &&str| {
        !key.is_empty()
            && key
                .chars()
                .all(|character| character.is_ascii_lowercase() || "._".contains(character))
    };
    match key.map(|(key, _)| key.trim()).filter(is_key) {
        Some(key) => format!("line {}, key {key}: {message}", number + 1),
        None => format!("line {}: {message}", number + 1),
    }
}

/// Takes the values out of a message of serde, such as `invalid type: string "x", expected u64`.
#[must_use]
pub fn without_values(message: &str) -> String {
    let message = message.trim_end().replace('\n', " ");
    let quotes = ["invalid type: ", "invalid value: ", "unknown variant "];
    let quoting = quotes.iter().find_map(|quote| message.find(quote));
    let value = quoting.and_then(|from| Some(from + message[from..].find(['"', '`'])?));
    match value.zip(message.rfind(", expected")) {
        Some((from, to)) if from < to => {
            format!("{}{}", message[..from].trim_end(), &message[to..])
        }
        Some(_) | None => message,
    }
}

/// Replaces a file with [`crate::durable::write`].
///
/// # Errors
/// The system's error, with the file's name. A retry is safe.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    crate::durable::write(path, bytes).map_err(|error| named(path, &error))
}

/// The path with one more extension.
#[must_use]
pub fn beside(path: &Path, extension: &str) -> PathBuf {
    path.with_added_extension(extension)
}

/// The same error with the name of the file in front of its text.
#[must_use]
pub fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_replaced_file_stays_open_to_the_group_only_if_root_owns_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for before in [0o640, 0o644] {
            fs::set_permissions(&file, fs::Permissions::from_mode(before)).unwrap();
            write(file.path(), b"next").unwrap();
            let found = fs::metadata(&file).unwrap();
            let is_shared = found.uid() == 0 && before == 0o640;
            assert_eq!(found.mode() & 0o777, if is_shared { 0o640 } else { 0o600 });
        }
    }
}
