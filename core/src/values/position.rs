//! Positions: how much of a service's writes an instance has, and how two instances compare.
//!
//! A position is known, empty or unknown. A known position consists of a history of writes, an
//! offset in that history, and its ancestry: the earlier histories, each with the offset at which
//! the next one branched off. The history alone would say little, because a Redis replica adopts
//! the replication id of its new primary as soon as it attaches, however far behind it is.

use crate::values::TextError;
use crate::values::limits::{ANCESTRY_MAX, HISTORY_ID_BYTES_MAX};
use crate::values::stored::validated;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::{fmt, iter, sync::Arc};

/// The name of a history of writes, such as a replication id of Redis. One primary writes each
/// history, so instances in the same history have prefixes of one another's data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct HistoryId(Arc<str>);

validated!(HistoryId);

impl HistoryId {
    /// Takes up to 64 bytes without control characters.
    ///
    /// # Errors
    /// [`TextError`] if the text is longer or has a control character. A retry cannot help.
    pub fn new(text: &str) -> Result<Self, TextError> {
        crate::values::text::check(text, HISTORY_ID_BYTES_MAX).map(|()| Self(text.into()))
    }

    /// The history that the primary of an epoch writes, for stores that name their histories so.
    #[must_use]
    pub fn of_epoch(epoch: crate::values::Epoch) -> Self {
        Self(format!("epoch {epoch}").into())
    }

    /// The epoch, if the name is one of [`Self::of_epoch`], or begins with one and a space.
    pub(crate) fn epoch(&self) -> Option<crate::values::Epoch> {
        let number = self.0.strip_prefix("epoch ")?.split(' ').next()?;
        number.parse().ok().map(crate::values::Epoch)
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl TryFrom<String> for HistoryId {
    type Error = TextError;
    fn try_from(text: String) -> Result<Self, TextError> {
        Self::new(&text)
    }
}

impl From<HistoryId> for String {
    fn from(history: HistoryId) -> String {
        history.as_str().to_owned()
    }
}

/// A history from which a later one has branched off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Ancestor {
    /// The earlier history.
    #[n(0)] pub history: HistoryId,
    /// Both histories have the same writes up to this offset. A primary reports the exact offset,
    /// because it began the later history there. A replica may report a lower one: Redis names the
    /// offset at which the replica attached.
    #[n(1)] pub until: u64,
}

/// How much of a service's writes an instance has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Position {
    /// The instance cannot tell. It may have more than any other, so this never counts in a proof.
    #[default]
    #[n(0)] Unknown,
    /// The instance has no data.
    #[n(1)] Empty,
    /// The instance has the writes of a history up to an offset.
    #[n(2)] Known {
        /// The history that the instance writes or receives. A replica may name it before it has
        /// caught up.
        #[n(0)] history: HistoryId,
        /// The offset, in the store's unit: bytes or transactions. It continues across the
        /// histories of the ancestry.
        #[n(1)] offset: u64,
        /// The history from which `history` has branched off, then the parent of that one, and so
        /// on; 4 at most.
        #[n(2)] ancestry: Vec<Ancestor>,
    },
}

/// How the data of one instance relate to those of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// The other instance has all that this one has, and more.
    Behind,
    /// Both have the same writes.
    Equal,
    /// This instance has all that the other one has, and more.
    Ahead,
    /// Each goes beyond the last offset that they are known to share.
    Diverged,
    /// One position is unknown, or the two name no common history.
    NotComparable,
}

impl Position {
    /// A position in a history whose ancestors are not known.
    #[must_use]
    pub fn at(history: HistoryId, offset: u64) -> Self {
        Self::descended(history, offset, [])
    }

    /// A position with its ancestry, the parent first. Only the first [`ANCESTRY_MAX`] ancestors
    /// are kept.
    #[must_use]
    pub fn descended(
        history: HistoryId,
        offset: u64,
        ancestry: impl IntoIterator<Item = Ancestor>,
    ) -> Self {
        Self::Known {
            history,
            offset,
            ancestry: ancestry.into_iter().take(ANCESTRY_MAX).collect(),
        }
    }

    /// The history of a known position.
    #[must_use]
    pub fn history(&self) -> Option<&HistoryId> {
        match self {
            Self::Known { history, .. } => Some(history),
            Self::Unknown | Self::Empty => None,
        }
    }

    /// The offset of a known position. Use [`Self::compare`] to find out which of two instances has
    /// more.
    #[must_use]
    pub fn offset(&self) -> Option<u64> {
        match self {
            Self::Known { offset, .. } => Some(*offset),
            Self::Unknown | Self::Empty => None,
        }
    }

    /// The ancestry of a known position, the parent first. Other positions have none.
    #[must_use]
    pub fn ancestry(&self) -> &[Ancestor] {
        match self {
            Self::Known { ancestry, .. } => ancestry,
            Self::Unknown | Self::Empty => &[],
        }
    }

    /// Compares the data at this position with those at `other`.
    ///
    /// ```
    /// use tenure_core::values::{Ancestor, Comparison, HistoryId, Position};
    ///
    /// let (old, new) = (HistoryId::new("old")?, HistoryId::new("new")?);
    /// let parent = Ancestor { history: old.clone(), until: 472 };
    /// let lagging = Position::descended(new, 472, [parent]);
    /// assert_eq!(lagging.compare(&Position::at(old, 426_912)), Comparison::Behind);
    /// assert_eq!(lagging.compare(&Position::Unknown), Comparison::NotComparable);
    /// # Ok::<(), tenure_core::values::TextError>(())
    /// ```
    #[must_use]
    pub fn compare(&self, other: &Self) -> Comparison {
        let (own, theirs) = match (self, other) {
            (Self::Unknown, _) | (_, Self::Unknown) => return Comparison::NotComparable,
            (Self::Empty, Self::Empty) => return Comparison::Equal,
            (Self::Empty, Self::Known { .. }) => return Comparison::Behind,
            (Self::Known { .. }, Self::Empty) => return Comparison::Ahead,
            (Self::Known { offset: own, .. }, Self::Known { offset: theirs, .. }) => {
                (*own, *theirs)
            }
        };
        let Some(shared) = self.shared_with(other) else {
            return Comparison::NotComparable;
        };
        match (own > shared, theirs > shared) {
            (false, false) => Comparison::Equal,
            (false, true) => Comparison::Behind,
            (true, false) => Comparison::Ahead,
            (true, true) => Comparison::Diverged,
        }
    }

    /// Whether an instance at this position is known to have every write of one at `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        matches!(self.compare(other), Comparison::Equal | Comparison::Ahead)
    }

    /// The offset up to which both positions are known to have the same writes. None without a
    /// common history.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Option<u64> {
        let shared = self.shares().filter_map(|(history, own)| {
            let (_, theirs) = other.shares().find(|(other, _)| *other == history)?;
            Some(own.min(theirs))
        });
        shared.max()
    }

    /// Whether both positions are known, and have no history in common.
    #[must_use]
    pub fn is_unrelated_to(&self, other: &Self) -> bool {
        self.history().is_some() && other.history().is_some() && self.shared_with(other).is_none()
    }

    /// How much of `other` an instance at this position lacks, in the unit of offsets. None without
    /// a common history.
    #[must_use]
    pub fn lacks_of(&self, other: &Self) -> Option<u64> {
        Some(other.offset()?.saturating_sub(self.shared_with(other)?))
    }

    /// Whether this position has followed one of the histories of `other` beyond the offset of
    /// `other`.
    pub(crate) fn goes_beyond(&self, other: &Self) -> bool {
        self.shares()
            .any(|(history, until)| other.names(history) && Some(until) > other.offset())
    }

    /// Each history of this position, with the offset up to which the data follow it.
    fn shares(&self) -> impl Iterator<Item = (&HistoryId, u64)> {
        let own = self.history().zip(self.offset());
        let ancestors = self
            .ancestry()
            .iter()
            .map(|ancestor| (&ancestor.history, ancestor.until));
        own.into_iter()
            .chain(ancestors)
            .scan(u64::MAX, |least, (history, until)| {
                *least = until.min(*least);
                Some((history, *least))
            })
    }

    /// The part of this position that lies in the history of `primary`, with the primary's exact
    /// ancestry.
    ///
    /// The primary has every acknowledged write. So what an instance has beyond the offset at which
    /// the primary left a history was never acknowledged, and no successor needs it. A position in
    /// any other history stays as it is.
    pub(crate) fn seen_from(&self, primary: &Self) -> Self {
        let Self::Known {
            history,
            offset,
            ancestry,
        } = self
        else {
            return self.clone();
        };
        let lineage = primary.ancestry().iter().map(|ancestor| &ancestor.history);
        let mut lineage = primary.history().into_iter().chain(lineage);
        let Some(generation) = lineage.position(|other| other == history) else {
            return self.clone();
        };
        let (later, earlier) = primary.ancestry().split_at(generation);
        let forks = later.iter().map(|ancestor| ancestor.until);
        let offset = forks.fold(*offset, Ord::min);
        let ancestry = if earlier.is_empty() {
            ancestry
        } else {
            earlier
        };
        Self::descended(history.clone(), offset, ancestry.iter().cloned())
    }

    /// This position, with the ancestors that an earlier position of the same primary has named.
    /// Redis names only one.
    ///
    /// If there are too many, the oldest for which `is_in_use` is false is dropped. A primary that
    /// is cut off begins a history whenever it resumes, and its replicas would otherwise soon have
    /// none in common with it.
    pub(crate) fn continuing(
        &self,
        earlier: &Self,
        is_in_use: impl Fn(&HistoryId) -> bool,
    ) -> Self {
        let Self::Known {
            history,
            offset,
            ancestry,
        } = self
        else {
            return self.clone();
        };
        let oldest = ancestry
            .last()
            .map_or(history, |ancestor| &ancestor.history);
        let histories = earlier.history().into_iter();
        let mut histories =
            histories.chain(earlier.ancestry().iter().map(|ancestor| &ancestor.history));
        let known = histories.position(|history| history == oldest);
        let older = earlier.ancestry().iter().skip(known.unwrap_or(usize::MAX));
        let mut older: Vec<Ancestor> = older.cloned().collect();
        while ancestry.len().saturating_add(older.len()) > ANCESTRY_MAX
            && let Some(at) = older
                .iter()
                .rposition(|ancestor| !is_in_use(&ancestor.history))
        {
            let dropped = older.remove(at);
            // The data follow an older history no further than they follow the dropped one.
            if let Some(next) = older.get_mut(at) {
                next.until = next.until.min(dropped.until);
            }
        }
        let ancestry = iter::chain(ancestry.iter().cloned(), older);
        Self::descended(history.clone(), *offset, ancestry)
    }

    /// The newest of this position's histories that `other` names too.
    pub(crate) fn newest_shared(&self, other: &Self) -> Option<&HistoryId> {
        let mut histories = self.shares().map(|(history, _)| history);
        histories.find(|history| other.names(history))
    }

    /// Whether this is the position's own history, or one of its ancestors.
    fn names(&self, history: &HistoryId) -> bool {
        self.shares().any(|(own, _)| own == history)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Reads a position such as `b:90 a:50`: history `b` at offset 90, which has left `a` at
    /// offset 50.
    pub(crate) fn position(text: &str) -> Position {
        let point = |text: &str| {
            let (history, until) = text.split_once(':').expect("HISTORY:OFFSET");
            Ancestor {
                history: HistoryId::new(history).expect("a short name"),
                until: until.parse().expect("a number"),
            }
        };
        match text {
            "unknown" => Position::Unknown,
            "empty" => Position::Empty,
            _ => {
                let mut points = text.split(' ').map(point);
                let own = points.next().expect("one point");
                Position::descended(own.history, own.until, points)
            }
        }
    }

    #[test]
    fn positions_compare_through_their_ancestry() {
        use Comparison::{Ahead, Behind, Diverged, Equal, NotComparable};
        let rows = [
            ("a:50", "a:50", Equal),
            ("a:49", "a:50", Behind),
            ("a:50", "b:50 a:50", Equal),
            ("a:40", "b:90 a:50", Behind),
            ("a:70", "b:90 a:50", Diverged),
            // The new history says nothing about how far the replica has come.
            ("b:20 a:50", "a:40", Behind),
            ("b:60 a:50", "c:60 a:50", Diverged),
            ("b:50 a:50", "c:70 a:60", Behind),
            ("a:30", "c:90 b:60 a:50", Behind),
            // `c` has left `b` before `b` had all that it shares with `a`.
            ("a:45", "c:90 b:40 a:50", Diverged),
            ("a:0", "b:0", NotComparable),
            ("empty", "a:0", Behind),
            ("empty", "empty", Equal),
            ("unknown", "unknown", NotComparable),
            ("unknown", "empty", NotComparable),
            ("unknown", "a:50", NotComparable),
        ];
        for (own, other, expected) in rows {
            let (first, second) = (position(own), position(other));
            assert_eq!(first.compare(&second), expected, "{own} with {other}");
            let mirrored = if expected == Behind { Ahead } else { expected };
            assert_eq!(second.compare(&first), mirrored, "{other} with {own}");
        }
    }

    #[test]
    fn a_primary_knows_where_its_history_began() {
        let primary = position("c:90 b:60 a:50");
        let rows = [
            ("c:70 b:10", "c:70 b:60 a:50"),
            ("c:95", "c:95 b:60 a:50"),
            ("b:65 a:10", "b:60 a:50"),
            ("a:55 z:5", "a:50 z:5"),
            ("d:99 c:80", "d:99 c:80"),
            ("unknown", "unknown"),
        ];
        for (own, expected) in rows {
            assert_eq!(position(own).seen_from(&primary), position(expected));
        }
    }

    #[test]
    fn earlier_reports_extend_the_ancestry_only_along_one_chain() {
        let rows = [
            ("c:90 b:60", "b:55 a:50", "c:90 b:60 a:50"),
            ("c:95 b:60", "c:90 b:60 a:50", "c:95 b:60 a:50"),
            ("d:95 c:92", "b:55 a:50", "d:95 c:92"),
            ("c:90 b:60", "unknown", "c:90 b:60"),
            ("f:9 e:8", "e:7 d:6 c:5 b:4 a:3", "f:9 e:8 d:6 c:5 b:4"),
        ];
        for (own, earlier, expected) in rows {
            let continued = position(own).continuing(&position(earlier), |_| false);
            assert_eq!(continued, position(expected));
        }
    }

    #[test]
    fn a_long_ancestry_keeps_the_histories_that_replicas_name() {
        let full = "e:7 d:6 c:5 b:4 a:3";
        let rows = [
            (full, "a:2", "f:9 e:8 d:6 c:5 a:3"),
            (full, "x:2 a:2", "f:9 e:8 d:6 c:5 a:3"),
            (full, "b:4 a:3", "f:9 e:8 d:6 c:5 b:4"),
            (full, "d:6 c:5 b:4 a:3", "f:9 e:8 d:6 c:5 b:4"),
            ("e:7 d:6 c:5 b:2 a:3", "a:3", "f:9 e:8 d:6 c:5 a:2"),
        ];
        for (earlier, replica, expected) in rows {
            let (earlier, replica) = (position(earlier), position(replica));
            let is_in_use = |history: &HistoryId| replica.newest_shared(&earlier) == Some(history);
            let continued = position("f:9 e:8").continuing(&earlier, is_in_use);
            assert_eq!(continued, position(expected));
        }
    }
}
