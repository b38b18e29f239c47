//! Compares a replica's tables with its primary's, once after each attach and each start of the
//! agent.
//!
//! Two servers cannot be listed at the same transaction. So a table counts as missing only if the
//! primary has had it in several listings, and the replica has lacked it each time after it had
//! applied all that the primary had logged at the listing before. The comparison goes on while a
//! table is missing, so a false alarm ends by itself. It never causes a rebuild.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_client::store::StoreError;
use tenure_core::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::tables::{Tables, list};
use crate::connection::Connector;
use crate::facts::TableCheck;
use crate::facts::gtid::Gtids;

/// In how many listings in a row a table must be missing.
const LISTINGS: u32 = 4;
const BETWEEN_LISTINGS: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The pause after an alarm. A listing opens every table of the primary.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The tables that a replica has lacked in each of some listings.
#[derive(Debug)]
struct Suspects {
    names: BTreeSet<String>,
    listings: u32,
    /// What the replica must have applied before the next listing.
    after: Gtids,
}

/// The comparison with one primary. It lists in the background, so a primary that hangs delays no
/// failover.
#[derive(Debug, Default)]
pub(crate) struct TableComparison {
    listing: Option<JoinHandle<Result<Suspects, StoreError>>>,
    suspects: Option<Suspects>,
    pause: Duration,
    has_passed: bool,
    /// Why the latest listing has failed.
    pub(super) failure: Option<StoreError>,
}

impl Drop for TableComparison {
    fn drop(&mut self) {
        self.listing.iter().for_each(JoinHandle::abort);
    }
}

impl TableComparison {
    /// Takes in a listing that has ended. Returns the result of the comparison, if that gives one.
    pub(super) async fn finished(&mut self) -> Option<TableCheck> {
        let listing = self.listing.as_mut().filter(|task| task.is_finished())?;
        let ended = listing.await;
        self.listing = None;
        match ended.unwrap_or_else(|error| Err(std::io::Error::other(error).into())) {
            Ok(found) => self.add(found),
            Err(error) => {
                self.failure = Some(error);
                self.pause = RETRY_AFTER;
                None
            }
        }
    }

    fn add(&mut self, mut found: Suspects) -> Option<TableCheck> {
        self.failure = None;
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

    fn is_due(&self, applied: &Gtids) -> bool {
        let suspects = self.suspects.as_ref();
        let has_caught_up = suspects.is_none_or(|suspects| applied.has_all_of(&suspects.after));
        has_caught_up && !self.has_passed && self.listing.is_none()
    }

    /// Begins the next listing, if one is due.
    pub(super) fn go_on(&mut self, applied: &Gtids, own: &Connector, primary: &Endpoint) {
        if !self.is_due(applied) {
            return;
        }
        let (pause, primary, own) = (self.pause, own.to(primary), own.clone());
        self.listing = Some(tokio::spawn(async move {
            sleep(pause).await;
            let own = Tables::of(&own).await?;
            let theirs = Tables::of(&primary).await?;
            Ok(Suspects {
                names: theirs.beyond(&own),
                listings: 1,
                after: theirs.done,
            })
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::dialect::Dialect;

    fn at(number: u64) -> Gtids {
        Gtids::read(Dialect::MariaDb, &format!("0-1-{number}")).unwrap()
    }

    fn lacking(names: &[&str]) -> Suspects {
        Suspects {
            names: names.iter().copied().map(str::to_owned).collect(),
            listings: 1,
            after: at(9),
        }
    }

    #[test]
    fn tables_that_are_still_on_their_way_raise_no_alarm() {
        let mut comparison = TableComparison::default();
        assert_eq!(comparison.add(lacking(&["app.new"])), None);
        assert!(!comparison.is_due(&at(8)) && comparison.is_due(&at(9)));
        let result = comparison.add(lacking(&["app.newer"]));
        assert_eq!(result, Some(TableCheck::Passed));
        assert!(!comparison.is_due(&at(9)));
    }

    #[test]
    fn an_alarm_lasts_only_while_a_table_is_missing() {
        let mut comparison = TableComparison::default();
        for _ in 1..LISTINGS {
            assert_eq!(comparison.add(lacking(&["app.old", "app.new"])), None);
        }
        let result = comparison.add(lacking(&["app.old"]));
        assert_eq!(result, Some(TableCheck::Lacks("app.old".to_owned())));
        assert!(comparison.is_due(&at(9)));
        assert_eq!(comparison.add(lacking(&["app.other"])), None);
        assert_eq!(comparison.add(lacking(&[])), Some(TableCheck::Passed));
    }
}
