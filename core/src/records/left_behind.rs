//! What a move of the primary cannot carry, and an operator's consent to give it up.

use crate::values::Note;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::{fmt, str::FromStr};

/// A kind of thing that only the present primary has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Uncarried {
    /// Rows that the store does not replicate.
    #[n(0)] UnloggedTables,
    /// The places up to which consumers have read the store's log.
    #[n(1)] Slots,
    /// A part of the log that has not reached the archive, and that the successor lacks.
    #[n(2)] UnarchivedWal,
}

/// What an instance says would be lost, each as a phrase such as "the unlogged table app.cache".
///
/// A primary lists what any move would lose. A replica lists what would be lost besides if it took
/// over.
pub type LeftBehind = BTreeMap<Uncarried, Note>;

impl Uncarried {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::UnloggedTables, Self::Slots, Self::UnarchivedWal];

    /// The name in commands, policies and the protocol.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::UnloggedTables => "unlogged_tables",
            Self::Slots => "slots",
            Self::UnarchivedWal => "unarchived_wal",
        }
    }

    /// The kind with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether a primary that restarts and keeps its role still has it.
    #[must_use]
    pub fn survives_restart(self) -> bool {
        self != Self::UnloggedTables
    }

    /// Whether its loss breaks the restore of older backups. No policy can accept that in advance,
    /// and it stays a finding until an operator has reviewed it.
    #[must_use]
    pub fn breaks_restores(self) -> bool {
        self == Self::UnarchivedWal
    }
}

/// The kinds that an operator has agreed to lose. As text, their names are separated by commas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(with = "String"))]
#[serde(try_from = "String", into = "String")]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Discard(#[n(0)] u32);

impl Discard {
    /// Whether this kind may be lost.
    #[must_use]
    pub fn has(self, kind: Uncarried) -> bool {
        self.0 & (1 << kind as u32) != 0
    }

    /// The kinds that may be lost.
    pub fn kinds(self) -> impl Iterator<Item = Uncarried> {
        let all = Uncarried::ALL.into_iter();
        all.filter(move |kind| self.has(*kind))
    }
}

impl FromIterator<Uncarried> for Discard {
    fn from_iter<I: IntoIterator<Item = Uncarried>>(kinds: I) -> Self {
        let bits = kinds.into_iter().map(|kind| 1_u32 << kind as u32);
        Self(bits.fold(0, |all, bit| all | bit))
    }
}

impl fmt::Display for Discard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&Vec::from_iter(self.kinds().map(Uncarried::name)).join(","))
    }
}

/// A word that names no [`Uncarried`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscardError(pub(crate) String);

impl std::error::Error for DiscardError {}

impl FromStr for Discard {
    type Err = DiscardError;

    fn from_str(text: &str) -> Result<Self, DiscardError> {
        let names = text.split(',').map(str::trim);
        names
            .filter(|name| !name.is_empty())
            .map(|name| Uncarried::named(name).ok_or_else(|| DiscardError(name.to_owned())))
            .collect()
    }
}

impl TryFrom<String> for Discard {
    type Error = DiscardError;

    fn try_from(text: String) -> Result<Self, DiscardError> {
        text.parse()
    }
}

impl From<Discard> for String {
    fn from(discard: Discard) -> Self {
        discard.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_people_type_it() {
        for text in [
            "unlogged_tables,slots",
            " slots, unlogged_tables,",
            "slots,slots,unlogged_tables",
        ] {
            let discard: Discard = text.parse().unwrap();
            assert_eq!(discard.to_string(), "unlogged_tables,slots");
        }
        assert_eq!("".parse(), Ok(Discard::default()));
        assert_eq!(
            "slots,all".parse::<Discard>(),
            Err(DiscardError("all".to_owned()))
        );
    }
}
