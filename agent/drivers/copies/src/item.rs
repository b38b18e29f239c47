//! The names of items, and of their versions.

use crate::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};
use tenure_core::copies::{Checksum, ItemName};

/// File systems allow 255 bytes in a name, and a repository's directory adds `.git`.
const NAME_BYTES_MAX: usize = 250;
/// The directory with the storage node's own files.
pub(crate) const OWN_DIRECTORY: &str = ".tenure";

/// What the storage nodes of a service store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemKind {
    /// Files, each written as a whole.
    Files,
    /// Git repositories.
    Git,
}

impl ItemKind {
    /// The attribute by which a storage node tells its kind.
    pub(crate) const ATTRIBUTE: &str = "holds";

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Git => "repositories",
        }
    }

    /// The item that a user means by this text. The name of a repository loses a final `.git`.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] unless the text is a relative path that stays inside its directory,
    /// and is no option.
    pub fn name(self, text: &str) -> Result<ItemName, Error> {
        let bare = text.strip_suffix(".git").filter(|_| self == Self::Git);
        let name = ItemName::new(bare.unwrap_or(text)).map_err(|source| {
            ErrorKind::Invalid
                .caused_by(source)
                .reword(|why| format!("{why} (the name is {text:?})"))
        })?;
        self.check(&name)?;
        Ok(name)
    }

    pub(crate) fn check(self, name: &ItemName) -> Result<(), Error> {
        let text = name.as_str();
        let has_part = |matches: fn(&str) -> bool| text.split('/').any(matches);
        let problem = if has_part(|part| matches!(part, "" | "." | "..")) {
            "a part between slashes is empty, `.` or `..`"
        } else if text.starts_with('-') {
            "it begins with `-`"
        } else if escape(name).len() > NAME_BYTES_MAX {
            "it has more than 250 bytes, where each `/` and `%` counts as three"
        } else if self == Self::Git
            && has_part(|part| part == OWN_DIRECTORY || part.ends_with(".git"))
        {
            "a part between slashes is `.tenure` or ends in `.git`"
        } else {
            return Ok(());
        };
        Err(ErrorKind::Invalid.error(format!(
            "{text:?} is not a valid item name, because {problem}. Use a name such as team/report"
        )))
    }
}

/// An item's name as one name of a file system.
pub(crate) fn escape(name: &ItemName) -> String {
    name.as_str().replace('%', "%25").replace('/', "%2F")
}

/// The reverse of [`escape`].
pub(crate) fn unescape(file_name: &str) -> String {
    file_name.replace("%2F", "/").replace("%25", "%")
}

/// The first 24 bytes of a BLAKE3 hash.
pub(crate) type Sum = [u8; 24];

pub(crate) fn sum(hash: blake3::Hash) -> Sum {
    std::array::from_fn(|at| hash.as_bytes()[at])
}

/// One write of an item. Two writers may choose the same version, and even send the same data. So
/// the catalog's checksum is the hash of the data, followed by the random number of the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct VersionId {
    pub(crate) version: u64,
    pub(crate) sum: Sum,
    pub(crate) write_id: u64,
}

impl VersionId {
    /// None for an item without data, and for the checksum of another kind of storage node.
    pub(crate) fn of(version: u64, checksum: Option<Checksum>) -> Option<Self> {
        let checksum = checksum?;
        let (sum, write_id) = checksum.as_bytes().split_first_chunk()?;
        let write_id = u64::from_be_bytes(write_id.try_into().ok()?);
        Some(Self {
            version,
            sum: *sum,
            write_id,
        })
    }

    pub(crate) fn checksum(&self) -> Option<Checksum> {
        Checksum::new(&[&self.sum[..], &self.write_id.to_be_bytes()].concat()).ok()
    }

    pub(crate) fn hash(&self) -> String {
        self.sum.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Whether a reader who asks for `wanted` may get this instead.
    pub(crate) fn covers(&self, wanted: Self) -> bool {
        *self == wanted || self.version > wanted.version
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}{:016x}", self.version, self.hash(), self.write_id)
    }
}

impl FromStr for VersionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parsed = text.split_once('-').and_then(|(version, sum)| {
            let bytes = blake3::Hash::from_hex(sum).ok()?;
            Self::of(version.parse().ok()?, Checksum::new(bytes.as_bytes()).ok())
        });
        parsed.ok_or_else(|| {
            ErrorKind::Invalid.error(format!(
                "{text:?} is not a version id of the form VERSION-CHECKSUM"
            ))
        })
    }
}

impl TryFrom<String> for VersionId {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl From<VersionId> for String {
    fn from(id: VersionId) -> Self {
        id.to_string()
    }
}

/// A version on a disk.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    pub(crate) id: VersionId,
    pub(crate) size: u64,
    pub(crate) directory: u64,
}
