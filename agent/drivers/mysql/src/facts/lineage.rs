//! The history that the data belongs to. Each new primary first writes a row for its epoch, and the
//! row is replicated like any other write.
//!
//! GTIDs alone do not identify a history. An old primary with transactions of its own may have as
//! many as its successor. So a position names the latest epoch in the data, and the number of
//! transactions ([`super::gtid`]). Two instances with the same epoch hold prefixes of what one
//! primary wrote.

use tenure_core::values::{Ancestor, Epoch, HistoryId, Position};

use super::gtid::Gtids;
use super::row::Row;

/// The schema of the agent's own tables.
pub(crate) const SCHEMA: &str = "tenure";

/// One change of primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EpochChange {
    pub(crate) epoch: u64,
    /// How many transactions the new primary had before it recorded this change.
    pub(crate) began: u64,
    /// The GTIDs that the new primary had before it recorded this change.
    pub(crate) gtids: String,
}

/// The changes of primary that the data records, the latest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Lineage(Vec<EpochChange>);

impl Lineage {
    pub(crate) fn read(rows: &[Row]) -> Self {
        let change = |row: &Row| {
            Some(EpochChange {
                epoch: row.number("epoch")?,
                began: row.number("began")?,
                gtids: row.text("gtids").to_owned(),
            })
        };
        Self(rows.iter().filter_map(change).collect())
    }

    pub(crate) fn epoch(&self) -> Option<u64> {
        self.0.first().map(|change| change.epoch)
    }

    /// The position of an instance that has this lineage and these transactions.
    pub(crate) fn position(&self, gtids: &Gtids) -> Position {
        let history = |change: &EpochChange| HistoryId::of_epoch(Epoch(change.epoch));
        let Some(latest) = self.0.first() else {
            return Position::Unknown;
        };
        let children_and_parents = self.0.iter().zip(&self.0[1..]);
        let ancestry = children_and_parents.map(|(child, parent)| Ancestor {
            history: history(parent),
            until: child.began,
        });
        Position::descended(history(latest), gtids.count(), ancestry)
    }

    /// The changes of primary, the latest first.
    pub(crate) fn changes(&self) -> &[EpochChange] {
        &self.0
    }

    /// The change that ended an epoch. None if the epoch is the latest one.
    pub(crate) fn end_of(&self, epoch: u64) -> Option<&EpochChange> {
        let later = self.0.iter().filter(|change| change.epoch > epoch);
        later.min_by_key(|change| change.epoch)
    }

    /// The lineage of an instance that has only the first `count` transactions of this history.
    pub(crate) fn within(&self, count: u64) -> Self {
        let changes = self.0.iter().filter(|change| change.began < count);
        Self(changes.cloned().collect())
    }

    pub(crate) fn has(&self, epoch: u64) -> bool {
        self.0.iter().any(|change| change.epoch == epoch)
    }
}

/// An instance's history: everything that the agent needs to compare the instance with a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DataSet {
    /// The instance's `server_id`.
    pub(crate) server: u32,
    /// How GTIDs name the instance: its `server_uuid` in MySQL, and else its `server_id`.
    pub(crate) author: String,
    pub(crate) lineage: Lineage,
    pub(crate) gtids: Gtids,
    /// Every GTID that the instance's binary log has ever contained, in the dialect's format.
    pub(crate) written: String,
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::dialect::Dialect;
    use super::*;

    /// Builds a data set for tests, with `server_id` 2.
    pub(crate) fn holding(
        dialect: Dialect,
        epochs: &[(u64, &str)],
        gtids: &str,
        written: &str,
    ) -> DataSet {
        let read = |text: &str| Gtids::read(dialect, text).unwrap();
        let change = |(epoch, gtids): &(u64, &str)| EpochChange {
            epoch: *epoch,
            began: read(gtids).count(),
            gtids: (*gtids).to_owned(),
        };
        DataSet {
            server: 2,
            author: "2".to_owned(),
            lineage: Lineage(epochs.iter().rev().map(change).collect()),
            gtids: read(gtids),
            written: written.to_owned(),
        }
    }

    #[test]
    fn a_position_is_of_the_latest_epoch() {
        let own = holding(Dialect::MariaDb, &[(1, ""), (4, "0-1-3")], "0-2-9", "");
        let parent = Ancestor {
            history: HistoryId::of_epoch(Epoch(1)),
            until: 3,
        };
        let expected = Position::descended(HistoryId::of_epoch(Epoch(4)), 9, [parent]);
        assert_eq!(own.lineage.position(&own.gtids), expected);
        assert_eq!(Lineage::default().position(&own.gtids), Position::Unknown);
    }
}
