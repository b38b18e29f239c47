//! The history that the data belongs to. Each new primary first writes a row for its epoch, and the row is
//! replicated like any other write.
//!
//! GTIDs alone do not identify a history. An old primary with transactions of its own may have as many as its
//! successor. So a position names the latest epoch in the data, and the number of transactions
//! ([`super::gtid`]). Two instances with the same epoch hold prefixes of what one primary wrote.

use tenure_core::{Ancestor, Epoch, HistoryId, Position};

use super::connection::Row;
use super::gtid::Gtids;

/// The schema of the agent's own tables.
pub(crate) const SCHEMA: &str = "tenure";

/// How many changes of primary are kept.
const KEPT: u64 = 200;

/// Reads the lineage, the latest change first.
pub(crate) const READ: &str =
    "SELECT epoch, began, gtids FROM tenure.epochs ORDER BY epoch DESC LIMIT 200";

/// Creates the agent's tables. They are replicated like any others.
pub(crate) const TABLES: &str = "CREATE DATABASE IF NOT EXISTS tenure; \
     CREATE TABLE IF NOT EXISTS tenure.epochs (epoch BIGINT UNSIGNED PRIMARY KEY, \
     began BIGINT UNSIGNED NOT NULL, gtids TEXT NOT NULL, \
     at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4; \
     CREATE TABLE IF NOT EXISTS tenure.progress (id TINYINT PRIMARY KEY, \
     epoch BIGINT UNSIGNED NOT NULL, written BIGINT UNSIGNED NOT NULL) ENGINE=InnoDB";

/// One change of primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) epoch: u64,
    /// How many transactions the new primary had before it recorded this change.
    pub(crate) began: u64,
    /// The GTIDs that the new primary had before it recorded this change.
    pub(crate) gtids: String,
}

/// The changes of primary that the data records, the latest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Lineage(Vec<Change>);

impl Lineage {
    pub(crate) fn read(rows: &[Row]) -> Self {
        let change = |row: &Row| {
            Some(Change {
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
        let history = |change: &Change| HistoryId::of_epoch(Epoch(change.epoch));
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
    pub(crate) fn changes(&self) -> &[Change] {
        &self.0
    }

    /// The change that ended an epoch. None if the epoch is the latest one.
    pub(crate) fn end_of(&self, epoch: u64) -> Option<&Change> {
        let later = self.0.iter().filter(|change| change.epoch > epoch);
        later.min_by_key(|change| change.epoch)
    }

    pub(crate) fn has(&self, epoch: u64) -> bool {
        self.0.iter().any(|change| change.epoch == epoch)
    }
}

/// The first write of a new primary. A repeated promotion leaves the row of its epoch as it is.
pub(crate) fn written_by(epoch: Epoch, gtids: &Gtids) -> String {
    let (began, oldest) = (gtids.count(), epoch.0.saturating_sub(KEPT));
    format!(
        "BEGIN; INSERT INTO tenure.epochs (epoch, began, gtids) VALUES ({epoch}, {began}, '{gtids}') \
         ON DUPLICATE KEY UPDATE epoch = epoch; \
         DELETE FROM tenure.epochs WHERE epoch < {oldest}; \
         INSERT INTO tenure.progress (id, epoch, written) VALUES (1, {epoch}, 0) \
         ON DUPLICATE KEY UPDATE epoch = {epoch}, written = written + 1; COMMIT"
    )
}

/// An instance's history: everything that the agent needs to compare the instance with a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DataSet {
    /// The instance's `server_id`.
    pub(crate) server: u32,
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
    pub(in super::super) fn holding(
        dialect: Dialect,
        epochs: &[(u64, &str)],
        gtids: &str,
        written: &str,
    ) -> DataSet {
        let read = |text: &str| Gtids::read(dialect, text).unwrap();
        let change = |(epoch, gtids): &(u64, &str)| Change {
            epoch: *epoch,
            began: read(gtids).count(),
            gtids: (*gtids).to_owned(),
        };
        DataSet {
            server: 2,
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
