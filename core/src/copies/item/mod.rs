//! The name of an item, the checksum of its data, and the states of items and copies.

mod parse;

use crate::values::stored::validated;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Longest name of an item, in bytes.
pub const ITEM_NAME_BYTES_MAX: usize = 255;
/// Longest checksum, in bytes: SHA-256 fits.
pub const CHECKSUM_BYTES_MAX: usize = 32;
/// Most copies of one item, including those that are being dropped. This is twice what a policy may
/// ask for.
pub const COPIES_MAX: usize = 32;
/// Most copies that may be wanted of one item.
pub const WANTED_MAX: u8 = 16;
/// Most items in one request that reports, verifies or locates items.
pub const ITEMS_PER_REQUEST_MAX: usize = 4_096;

/// Name of an item, unique in its service: 1 to [`ITEM_NAME_BYTES_MAX`] bytes of UTF-8 without
/// control characters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ItemName(Box<str>);

validated!(ItemName);

impl From<ItemName> for String {
    fn from(name: ItemName) -> Self {
        name.0.into()
    }
}

impl ItemName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ItemName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A checksum that the service computes over an item's data. Equal checksums at equal versions mean
/// equal data. The service chooses the length, which is the same for all versions of an item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checksum {
    length: u8,
    bytes: [u8; CHECKSUM_BYTES_MAX],
}

validated!(Checksum, as_bytes, bytes, bytes);

impl Checksum {
    /// The bytes of the checksum.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..usize::from(self.length)).unwrap_or(&[])
    }
}

impl fmt::Debug for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_bytes()
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// How fresh a copy is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum CopyState {
    /// The copy has the item's current version, and counts towards the wanted number.
    #[n(0)] InSync,
    /// The copy was assigned, and has no data yet.
    #[n(1)] Syncing,
    /// The copy has an earlier version because it missed a write, or its checksum differs.
    #[n(2)] Stale,
    /// The copy's node drains. The copy has the current version and is still read, but no longer
    /// counts.
    #[n(3)] Leaving,
    /// The copy is being dropped, and is neither read nor written. The catalog forgets the copy
    /// when its node reports the deletion.
    #[n(4)] Dropping,
}

impl fmt::Display for CopyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::InSync => "in sync",
            Self::Syncing => "syncing",
            Self::Stale => "stale",
            Self::Leaving => "leaving",
            Self::Dropping => "dropping",
        })
    }
}

/// The stage of an item between its placement and its removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Stage {
    /// The item was placed and has no data yet. Its version is above those of all removed items.
    #[default]
    #[n(0)] Vacant,
    /// The item has data.
    #[n(1)] Written,
    /// The item was removed. The catalog forgets it once its nodes have deleted their copies.
    #[n(2)] Removed,
}

/// A short handle of an item, for plans and running transfers. It is valid in this process, for
/// this catalog, until the item is removed. It is never stored or sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemId(pub(crate) u32);
