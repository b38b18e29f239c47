//! How a former primary has come back. Its agent reports that, and the receipt keeps it.

use crate::values::{Epoch, Note};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// How a former primary rejoined as a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Returned {
    /// The epoch of the primary that the former primary follows now.
    #[n(0)] pub epoch: Epoch,
    /// How the former primary's history compares with its successor's.
    #[n(1)] pub rejoin: Rejoin,
    /// Where the writes that only the former primary had were saved, or why they were not saved.
    #[n(2)] pub tail: Note,
}

impl Rejoin {
    /// Whether positions have shown writes that the successor lacks. Data that could not be
    /// compared are no evidence of that.
    #[must_use]
    pub fn shows_lost_writes(self) -> bool {
        matches!(self, Self::Ahead | Self::Diverged)
    }
}

impl Returned {
    /// Whether the former primary had, or may have had, writes that its successor lacks.
    #[must_use]
    pub fn has_extra_writes(&self) -> bool {
        matches!(
            self.rejoin,
            Rejoin::Ahead | Rejoin::Diverged | Rejoin::NotCompared
        )
    }
}

/// How the history of a former primary compares with that of its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Rejoin {
    /// The two histories are the same.
    #[n(0)] Identical,
    /// The former primary lacks the successor's latest writes.
    #[n(1)] Behind,
    /// The former primary has more than its successor began with, and the successor has written
    /// nothing yet.
    #[n(2)] Ahead,
    /// Each has writes that the other lacks.
    #[n(3)] Diverged,
    /// The two could not be compared, so the former primary may have had writes of its own.
    #[n(4)] NotCompared,
}
