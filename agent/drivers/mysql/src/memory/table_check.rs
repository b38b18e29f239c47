//! Compares a replica's tables with its primary's, once after each attach and each start of the
//! agent. A replica that lacks a table has no position, so it is never promoted. That needs neither
//! the privileges nor the time of `compare/`.
//!
//! Two servers cannot be listed at the same transaction. So a table counts as missing only if the
//! primary has had it in several listings, and the replica has lacked it each time after it had
//! applied all that the primary had logged at the listing before. The comparison goes on while a
//! table is missing, so a false alarm ends by itself. It never causes a rebuild.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_client::store::StoreError;

use crate::answers::MissingTables;
use crate::facts::TableCheck;
use crate::facts::gtid::Gtids;
use crate::facts::tables::list;

/// In how many listings in a row a table must be missing.
const LISTINGS: u32 = 4;
const BETWEEN_LISTINGS: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The pause after an alarm. A listing opens every table of the primary.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The tables that a replica has lacked in each of some listings.
#[derive(Debug, Clone)]
struct Suspects {
    names: BTreeSet<String>,
    listings: u32,
    /// What the replica must have applied before the next listing.
    after: Gtids,
}

/// The comparison with one primary.
#[derive(Debug, Clone, Default)]
pub(super) struct TableComparison {
    suspects: Option<Suspects>,
    pause: Duration,
    has_passed: bool,
    /// Why the latest listing has failed.
    pub(super) failure: Option<StoreError>,
}

impl TableComparison {
    /// Takes in a listing that has ended. Returns the result of the comparison, if that gives one.
    pub(super) fn add(&mut self, listed: Result<MissingTables, StoreError>) -> Option<TableCheck> {
        self.failure = listed.as_ref().err().cloned();
        let Ok(MissingTables { names, after }) = listed else {
            self.pause = RETRY_AFTER;
            return None;
        };
        let mut found = Suspects {
            names,
            listings: 1,
            after,
        };
        if let Some(earlier) = self.suspects.take() {
            found.names = &found.names & &earlier.names;
            found.listings += earlier.listings;
        }
        let Some(names) = list(found.names.iter().cloned()) else {
            self.has_passed = true;
            return Some(TableCheck::Passed);
        };
        if found.listings < LISTINGS {
            self.pause = BETWEEN_LISTINGS;
            self.suspects = Some(found);
            return None;
        }
        self.pause = AGAIN_AFTER;
        Some(TableCheck::Lacks(names))
    }

    /// The pause before the next listing. None if none is due at a replica that has applied this.
    pub(super) fn next_listing(&self, applied: &Gtids) -> Option<Duration> {
        let suspects = self.suspects.as_ref();
        let has_caught_up = suspects.is_none_or(|suspects| applied.has_all_of(&suspects.after));
        (has_caught_up && !self.has_passed).then_some(self.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;

    fn at(number: u64) -> Gtids {
        Gtids::read(Dialect::MariaDb, &format!("0-1-{number}")).unwrap()
    }

    fn lacking(names: &[&str]) -> Result<MissingTables, StoreError> {
        Ok(MissingTables {
            names: names.iter().copied().map(str::to_owned).collect(),
            after: at(9),
        })
    }

    #[test]
    fn tables_that_are_still_on_their_way_raise_no_alarm() {
        let mut comparison = TableComparison::default();
        assert_eq!(comparison.add(lacking(&["app.new"])), None);
        assert!(
            comparison.next_listing(&at(8)).is_none() && comparison.next_listing(&at(9)).is_some()
        );
        let result = comparison.add(lacking(&["app.newer"]));
        assert_eq!(result, Some(TableCheck::Passed));
        assert!(comparison.next_listing(&at(9)).is_none());
    }

    #[test]
    fn an_alarm_lasts_only_while_a_table_is_missing() {
        let mut comparison = TableComparison::default();
        for _ in 1..LISTINGS {
            assert_eq!(comparison.add(lacking(&["app.old", "app.new"])), None);
        }
        let result = comparison.add(lacking(&["app.old"]));
        assert_eq!(result, Some(TableCheck::Lacks("app.old".to_owned())));
        assert!(comparison.next_listing(&at(9)).is_some());
        assert_eq!(comparison.add(lacking(&["app.other"])), None);
        assert_eq!(comparison.add(lacking(&[])), Some(TableCheck::Passed));
    }
}
