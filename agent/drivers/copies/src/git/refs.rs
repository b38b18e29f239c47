//! The refs of a repository, and what a push does to them.

use crate::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tenure_core::values::Timestamp;

/// The object id that stands for a missing ref.
pub(crate) const ZERO: &str = "0000000000000000000000000000000000000000";
pub(crate) const BRANCHES: &str = "refs/heads/";
/// In a [`RefChange`], the name of the default branch's pointer.
pub(crate) const HEAD: &str = "HEAD";
/// A push leaves the log after this many later pushes, or after this many later changes of refs
/// that existed.
const LOGGED_PUSHES_MAX: usize = 1_000;
const LOGGED_CHANGES_MAX: usize = 20_000;
/// The longest text of a [`Refs`]. Storage nodes could not send each other a much longer one.
const TEXT_BYTES_MAX: usize = 96 << 20;

/// All refs, and their log. Their text is what the catalog's checksum covers, so each copy has the
/// same log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refs {
    /// The branch that a clone checks out. It need not exist.
    pub(crate) head: String,
    /// Object ids by the ref's name.
    pub(crate) all: BTreeMap<String, String>,
    /// The oldest push first.
    pub(crate) log: Vec<LoggedPush>,
    /// The latest version at which an operator has ordered the unreachable objects deleted; 0 if
    /// none.
    pub(crate) pruned_at: u64,
    /// The first version. It tells this repository from a removed one of the same name.
    pub(crate) created_at: u64,
}

/// The change of one ref.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefChange {
    /// The full name of the ref. For `HEAD`, the two values are names of branches.
    pub name: String,
    /// The object id before the change; all zeros if the ref is new.
    pub old: String,
    /// The object id after the change; all zeros if the ref is deleted.
    pub new: String,
}

/// One entry in the log of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedPush {
    /// The version of the repository that the push has made.
    pub version: u64,
    /// The wall clock of the machine that took the push.
    #[serde(rename = "at_ms")]
    pub at: Timestamp,
    /// The name in the client's certificate, or else its address. What the client says of itself
    /// follows in brackets.
    pub by: String,
    /// Empty if the repository was pruned.
    pub changes: Vec<RefChange>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Push {
    pub(crate) at: Timestamp,
    pub(crate) by: String,
    pub(crate) changes: Vec<RefChange>,
    /// Whether the log is cleared, and the unreachable objects are to be deleted.
    pub(crate) prunes: bool,
}

impl Push {
    pub(crate) fn new(by: String, changes: Vec<RefChange>) -> Self {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            at: Timestamp(now.as_millis().try_into().unwrap_or(u64::MAX)),
            by,
            changes,
            prunes: false,
        }
    }
}

impl RefChange {
    /// Reads `OLD NEW NAME`, as git tells a hook.
    pub(super) fn parse(line: &[u8]) -> Result<Self, Error> {
        let text = str::from_utf8(line).map_err(|_| not_utf8(line))?;
        match Vec::from_iter(text.splitn(3, ' '))[..] {
            // As in git, a name directly below `refs/` can only be deleted.
            [old, new, name] if is_name(name) && (new == ZERO || name.matches('/').count() > 1) => {
                Ok(Self {
                    name: name.to_owned(),
                    old: old.to_owned(),
                    new: new.to_owned(),
                })
            }
            _ => {
                Err(ErrorKind::Invalid
                    .error("a name in the push is not a valid ref, or is too long"))
            }
        }
    }

    pub(crate) fn reversed(&self) -> Self {
        Self {
            name: self.name.clone(),
            old: self.new.clone(),
            new: self.old.clone(),
        }
    }
}

/// The error for a line that ends with the name of a ref.
fn not_utf8(line: &[u8]) -> Error {
    let name = line.rsplit(|byte| *byte == b' ').next().unwrap_or_default();
    let shown = name.get(..200).unwrap_or(name).escape_ascii();
    ErrorKind::Invalid.error(format!(
        "the name of the ref {shown} is not UTF-8. Rename or delete that ref"
    ))
}

impl Default for Refs {
    fn default() -> Self {
        Self {
            head: format!("{BRANCHES}main"),
            all: BTreeMap::new(),
            log: Vec::new(),
            pruned_at: 0,
            created_at: 0,
        }
    }
}

impl Refs {
    /// The content of `HEAD`, the lines of `packed-refs`, and the lines that begin with `#`, which
    /// only Tenure reads.
    pub(crate) fn text(&self) -> Result<Vec<u8>, Error> {
        let mut text = format!("ref: {}\n", self.head);
        for (name, id) in &self.all {
            text.extend([id, " ", name, "\n"]);
        }
        text.push_str(&format!(
            "#created {}\n#pruned {}\n",
            self.created_at, self.pruned_at
        ));
        for push in &self.log {
            text.extend(["#log ", &serde_json::to_string(push)?, "\n"]);
        }
        if text.len() > TEXT_BYTES_MAX {
            return Err(ErrorKind::Invalid.error("the refs and their log would take more than 96 MiB. Push fewer refs at a time, or delete some"));
        }
        Ok(text.into_bytes())
    }

    /// What a [`RefChange`] of this name would have as its old value.
    pub(crate) fn value(&self, name: &str) -> &str {
        match name {
            HEAD => &self.head,
            _ => self.all.get(name).map_or(ZERO, String::as_str),
        }
    }

    /// The objects that undoing a push of the log would need.
    pub(crate) fn former_tips(&self) -> impl Iterator<Item = &String> {
        let changes = self.log.iter().flat_map(|push| &push.changes);
        changes
            .map(|change| &change.old)
            .filter(|id| is_id(id) && *id != ZERO)
    }

    pub(crate) fn parse(text: &[u8]) -> Result<Self, Error> {
        let mut lines = text.split(|byte| *byte == b'\n');
        if let Some(line) = lines.find(|line| str::from_utf8(line).is_err()) {
            return Err(not_utf8(line));
        }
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
        let mut refs = Self {
            head: head.to_owned(),
            ..Self::default()
        };
        for line in lines {
            match line.split_once(' ')? {
                ("#created", version) => refs.created_at = version.parse().ok()?,
                ("#pruned", version) => refs.pruned_at = version.parse().ok()?,
                ("#log", json) => refs.log.push(serde_json::from_str(json).ok()?),
                (id, name) if is_id(id) && is_name(name) => {
                    drop(refs.all.insert(name.to_owned(), id.to_owned()))
                }
                _ => return None,
            }
        }
        Some(refs)
    }

    /// The refs after a push that makes this version. It applies as a whole or not at all. A change
    /// that has already happened is no conflict, so a push may be repeated.
    pub(crate) fn after(&self, push: &Push, version: u64) -> Result<Self, Error> {
        let invalid = |why: String| Err(ErrorKind::Invalid.error(why));
        let mut names = BTreeSet::new();
        for RefChange { name, old, new } in &push.changes {
            let is_valid = if name == HEAD {
                is_name(new)
            } else {
                is_name(name) && is_id(new)
            };
            if !is_valid || !names.insert(name.as_str()) {
                return invalid(format!("{name:?} is not a valid ref, or is named twice"));
            }
            if ![old.as_str(), new].contains(&self.value(name)) {
                return invalid(format!(
                    "another push has changed {name}, so fetch first and then push again"
                ));
            }
        }
        let after = self.with_unchecked(push, version);
        if self.all.contains_key(&self.head) && !after.all.contains_key(&self.head) {
            return invalid(format!(
                "{} is the default branch, and cannot be deleted. First choose another with `tenure copies default-branch`",
                self.head
            ));
        }
        if after.head != self.head && !self.all.is_empty() && !after.all.contains_key(&after.head) {
            return invalid(format!(
                "{} does not exist, so it cannot be the default branch",
                after.head
            ));
        }
        for name in after.all.keys() {
            let mut directories = name.match_indices('/').map(|(at, _)| &name[..at]);
            if let Some(other) = directories.find(|directory| after.all.contains_key(*directory)) {
                return invalid(format!("the refs {other} and {name} cannot both exist"));
            }
        }
        Ok(after)
    }

    /// Like [`Self::after`], without the checks.
    pub(crate) fn with_unchecked(&self, push: &Push, version: u64) -> Self {
        let mut after = self.clone();
        let changes = Vec::from_iter(
            push.changes
                .iter()
                .filter(|change| self.value(&change.name) != change.new)
                .cloned(),
        );
        for RefChange { name, new, .. } in &changes {
            match (name.as_str(), new.as_str()) {
                (HEAD, _) => after.head.clone_from(new),
                (_, ZERO) => drop(after.all.remove(name)),
                _ => drop(after.all.insert(name.clone(), new.clone())),
            }
        }
        if push.changes.iter().all(|change| change.name != HEAD) {
            after.choose_head();
        }
        if push.prunes {
            (after.log, after.pruned_at) = (Vec::new(), version);
        }
        if push.prunes || !changes.is_empty() {
            after.record(LoggedPush {
                version,
                at: push.at,
                by: push.by.clone(),
                changes,
            });
        }
        after
    }

    /// Without a default branch that exists, a clone would check nothing out.
    fn choose_head(&mut self) {
        let usual = [
            self.head.clone(),
            format!("{BRANCHES}main"),
            format!("{BRANCHES}master"),
        ];
        let branches = self.all.keys().filter(|name| name.starts_with(BRANCHES));
        if let Some(existing) = usual
            .iter()
            .chain(branches)
            .find(|branch| self.all.contains_key(*branch))
        {
            self.head.clone_from(existing);
        }
    }

    fn record(&mut self, push: LoggedPush) {
        self.log.push(push);
        let (mut kept, mut later_changes) = (0, 0);
        for push in self.log.iter().rev().take(LOGGED_PUSHES_MAX) {
            kept += usize::from(later_changes < LOGGED_CHANGES_MAX);
            later_changes += push
                .changes
                .iter()
                .filter(|change| change.old != ZERO)
                .count();
        }
        self.log.drain(..self.log.len() - kept);
    }
}

pub(crate) fn is_id(text: &str) -> bool {
    text.len() == ZERO.len()
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The rules of `git check-ref-format`. Each part must also fit a file name, or a clone could not
/// store the ref.
fn is_name(text: &str) -> bool {
    let is_part = |part: &str| {
        (1..=250).contains(&part.len()) && !part.starts_with('.') && !part.ends_with(".lock")
    };
    text.starts_with("refs/")
        && text.len() <= 1_000
        && text.split('/').all(is_part)
        && !text.contains(|character: char| {
            character.is_ascii_control() || " ~^:?*[\\".contains(character)
        })
        && !(text.contains("..") || text.contains("@{") || text.ends_with('.'))
}
