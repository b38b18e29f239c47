//! Finds *strays*: errant transactions that a MariaDB replica logged by itself, wherever they are
//! in its log.
//!
//! Without this, a replica could lack acknowledged writes and nobody would notice.
//! `FLUSH PRIVILEGES` on a replica takes the number of the primary's next transaction. MariaDB then
//! refuses that transaction. But workers that apply in parallel may already commit the ones after
//! it. By its numbers the replica is up to date, and it never receives the refused transaction
//! again.

use std::collections::{BTreeMap, BTreeSet};

use super::dialect::Dialect;
use super::gtid::{BinlogState, Gtids};
use super::lineage::DataSet;
use super::status::Status;

/// What a primary knows of the transactions that one of its replicas wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ErrantTransactions {
    /// The replica's `server_id`.
    server: u32,
    /// By domain: the replica's latest sequence number that the primary knows. Later transactions
    /// of the replica are errant ("strays").
    known: BTreeMap<u32, u64>,
}

impl ErrantTransactions {
    /// Collects which transactions of the replica `server` the primary's data (`theirs`) contain.
    pub(crate) fn beyond(theirs: &DataSet, server: u32) -> Self {
        let mut known = BTreeMap::new();
        let mut knows = |domain: u32, sequence: u64| {
            let latest = known.entry(domain).or_insert(0);
            *latest = sequence.max(*latest);
        };
        let written = BinlogState::read(&theirs.written).unwrap_or_default();
        for (domain, sequence) in written.of(server) {
            knows(domain, sequence);
        }
        // The log of a copied server does not name what a former primary wrote, but the epochs do.
        // Everything up to the first known epoch was compared when that epoch began.
        for (at, change) in theirs.lineage.changes().iter().rev().enumerate() {
            let Some(Gtids::Latest(end)) = Gtids::read(Dialect::MariaDb, &change.gtids) else {
                continue;
            };
            let ends = end.iter().filter(|(_, (by, _))| at == 0 || *by == server);
            ends.for_each(|(domain, (_, sequence))| knows(*domain, *sequence));
        }
        Self { server, known }
    }

    /// The latest errant transaction of each domain in a log.
    pub(crate) fn among(&self, written: &BinlogState) -> Gtids {
        let latest = written.of(self.server);
        let strays = latest.filter(|(domain, sequence)| self.is_one(*domain, *sequence));
        Gtids::Latest(
            strays
                .map(|(domain, sequence)| (domain, (self.server, sequence)))
                .collect(),
        )
    }

    fn is_one(&self, domain: u32, sequence: u64) -> bool {
        sequence > self.known.get(&domain).copied().unwrap_or(0)
    }
}

/// The transactions that a replica has and its primary lacks. Read the replica first.
///
/// The first epoch counts all that came before it as shared. So this must be asked before an
/// adoption.
pub(crate) fn before_adoption(own: &Status, primary: &Status) -> Option<Gtids> {
    let alone = match own.dialect {
        Dialect::MySql => own.replication.done.without(&primary.data().gtids),
        Dialect::MariaDb => ErrantTransactions::beyond(&primary.data(), own.server_id())
            .among(&BinlogState::read(own.values.text("written"))?),
    };
    (!alone.is_empty()).then_some(alone)
}

/// The start of a finding on the result of [`before_adoption`].
pub(crate) fn described(errant: &Gtids) -> String {
    format!(
        "this replica has errant transactions that its primary lacks ({errant}), so its rows may differ"
    )
}

/// Follows a log from its beginning, and notices whether transactions of the primary are missing.
#[derive(Debug, Default)]
pub(crate) struct Search {
    /// The domains in which an errant transaction was found.
    found: BTreeSet<u32>,
    /// Whether the log continues after an errant transaction. Then the log lacks the primary's
    /// transaction with the same number.
    pub(crate) has_gap: bool,
}

impl Search {
    /// Takes the next transaction of the log. True if that transaction is errant.
    pub(crate) fn takes(&mut self, strays: &ErrantTransactions, next: &Gtids) -> bool {
        let Gtids::Latest(next) = next else {
            return false;
        };
        let mut is_stray = false;
        for (domain, (server, sequence)) in next {
            if *server == strays.server && strays.is_one(*domain, *sequence) {
                self.found.insert(*domain);
                is_stray = true;
            } else if self.found.contains(domain) {
                self.has_gap = true;
            }
        }
        is_stray
    }
}

#[cfg(test)]
mod tests {
    use super::super::lineage::tests::holding;
    use super::*;

    fn strays(epochs: &[(u64, &str)], theirs: &str, own: &str) -> String {
        let theirs = holding(Dialect::MariaDb, epochs, "0-1-200", theirs);
        let found = ErrantTransactions::beyond(&theirs, 2).among(&BinlogState::read(own).unwrap());
        found.to_string()
    }

    #[test]
    fn only_what_the_primary_never_had_is_a_stray() {
        let first = [(1, "0-1-3")];
        let table = [
            ("0-1-200", "0-1-113", ""),
            ("0-1-200", "0-2-110,0-1-113", "0-2-110"),
            ("0-2-110,0-1-200", "0-2-110,0-1-113", ""),
            // It was logged before an agent managed the service.
            ("0-1-200", "0-2-3,0-1-113", ""),
            ("0-1-200", "0-1-113,5-2-1", "5-2-1"),
        ];
        for (theirs, own, found) in table {
            assert_eq!(strays(&first, theirs, own), found, "{theirs} and {own}");
        }
        let later = [(1, "0-1-3"), (2, "0-1-50"), (3, "0-2-110")];
        assert_eq!(strays(&later, "0-1-200", "0-2-110,0-1-113"), "");
        assert_eq!(strays(&later, "0-1-200", "0-2-111,0-1-113"), "0-2-111");
    }

    #[test]
    fn a_log_that_goes_on_after_a_stray_has_a_gap() {
        let theirs = holding(Dialect::MariaDb, &[(1, "0-1-3")], "0-1-200", "0-1-200");
        let strays = ErrantTransactions::beyond(&theirs, 2);
        let table = [
            (vec!["0-1-109", "0-1-110"], false),
            (vec!["0-1-109", "0-2-110", "0-2-111"], false),
            (vec!["0-1-109", "0-2-110", "0-1-112", "0-2-113"], true),
            (vec!["0-2-110", "5-1-7"], false),
        ];
        for (log, has_gap) in table {
            let mut search = Search::default();
            for next in &log {
                let next = Gtids::read(Dialect::MariaDb, next).unwrap();
                search.takes(&strays, &next);
            }
            assert_eq!(search.has_gap, has_gap, "{log:?}");
        }
    }
}
