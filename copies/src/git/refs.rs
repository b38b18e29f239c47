//! The refs of a repository, and what a push does to them.

use crate::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The object id that stands for a missing ref.
pub(crate) const ZERO: &str = "0000000000000000000000000000000000000000";
pub(crate) const BRANCHES: &str = "refs/heads/";

/// All refs. Their text is what the catalog's checksum covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refs {
    /// The branch that a clone checks out. It need not exist.
    pub(crate) head: String,
    /// Object ids by the ref's name.
    pub(crate) all: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) name: String,
    pub(crate) old: String,
    pub(crate) new: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Push {
    pub(crate) changes: Vec<Change>,
    /// None keeps the head while its branch exists.
    pub(crate) head: Option<String>,
}

impl Default for Refs {
    fn default() -> Self {
        Self {
            head: format!("{BRANCHES}main"),
            all: BTreeMap::new(),
        }
    }
}

impl Refs {
    /// The content of `HEAD`, followed by the lines of `packed-refs`.
    pub(crate) fn text(&self) -> Vec<u8> {
        format!("ref: {}\n{}", self.head, self.lines()).into_bytes()
    }

    pub(crate) fn lines(&self) -> String {
        self.all
            .iter()
            .map(|(name, id)| format!("{id} {name}\n"))
            .collect()
    }

    pub(crate) fn parse(text: &[u8]) -> Result<Self, Error> {
        Self::try_parse(text).ok_or_else(|| {
            ErrorKind::Invalid.error(
                "the refs cannot be read. Tenure supports only valid ref names in UTF-8, and \
             SHA-1 object ids. Check the repository for other names or ids",
            )
        })
    }

    fn try_parse(text: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(text).ok()?.split_terminator('\n');
        let head = lines.next()?.strip_prefix("ref: ")?;
        if !is_name(head) {
            return None;
        }
        let mut all = BTreeMap::new();
        for line in lines {
            let (id, name) = line.split_once(' ')?;
            if !(is_id(id) && is_name(name)) {
                return None;
            }
            all.insert(name.to_owned(), id.to_owned());
        }
        Some(Self {
            head: head.to_owned(),
            all,
        })
    }

    /// The refs after a push. It applies as a whole or not at all. A change that has already happened is no conflict,
    /// so a push may be repeated.
    pub(crate) fn after(&self, push: &Push) -> Result<Self, Error> {
        let mut after = self.clone();
        for Change { name, old, new } in &push.changes {
            if !(is_name(name) && is_id(new)) {
                return Err(ErrorKind::Invalid.error(format!("{name:?} is not a valid ref")));
            }
            let now = self.all.get(name).map_or(ZERO, String::as_str);
            if now != old && now != new {
                return Err(ErrorKind::Invalid.error(format!(
                    "another push has changed {name}, so fetch first and then push again"
                )));
            }
            if new == ZERO {
                after.all.remove(name);
            } else {
                after.all.insert(name.clone(), new.clone());
            }
        }
        for name in after.all.keys() {
            let mut directories = name.match_indices('/').map(|(at, _)| &name[..at]);
            if let Some(other) = directories.find(|it| after.all.contains_key(*it)) {
                return Err(ErrorKind::Invalid
                    .error(format!("the refs {other} and {name} cannot both exist")));
            }
        }
        let usual = [
            self.head.clone(),
            format!("{BRANCHES}main"),
            format!("{BRANCHES}master"),
        ];
        let branches = after.all.keys().filter(|it| it.starts_with(BRANCHES));
        let existing = usual
            .iter()
            .chain(branches)
            .find(|it| after.all.contains_key(*it));
        let asked = push.head.as_ref().filter(|it| is_name(it));
        after.head = asked.or(existing).unwrap_or(&self.head).clone();
        Ok(after)
    }
}

pub(crate) fn is_id(text: &str) -> bool {
    text.len() == ZERO.len()
        && text
            .bytes()
            .all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}

/// The rules of `git check-ref-format`. Each part must also fit a file name, or a clone could not store the ref.
fn is_name(text: &str) -> bool {
    let is_part =
        |it: &str| (1..=250).contains(&it.len()) && !it.starts_with('.') && !it.ends_with(".lock");
    text.starts_with("refs/")
        && text.len() <= 1_000
        && text.split('/').all(is_part)
        && !text.contains(|it: char| it.is_ascii_control() || " ~^:?*[\\".contains(it))
        && !(text.contains("..") || text.contains("@{") || text.ends_with('.'))
}
