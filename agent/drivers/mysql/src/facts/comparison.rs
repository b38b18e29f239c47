//! Compares the data of an instance with a primary's, and finds where their histories fork.

use tenure_core::records::Rejoin;

use super::dialect::Dialect;
use super::errant::ErrantTransactions;
use super::gtid::{BinlogState, Gtids};
use super::lineage::DataSet;

/// How an instance's data compares with a primary's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Comparison {
    pub(crate) rejoin: Rejoin,
    /// The point up to which both histories are the same.
    pub(crate) fork: Gtids,
    /// The transactions that only this instance has; empty if there are none.
    pub(crate) own: Gtids,
    /// How to recognise transactions that a MariaDB replica logged by itself, if it has any.
    pub(crate) strays: Option<ErrantTransactions>,
}

/// Compares an instance with a primary. None if they have nothing in common.
pub(crate) fn compare(dialect: Dialect, own: &DataSet, theirs: &DataSet) -> Option<Comparison> {
    match dialect {
        Dialect::MySql => Some(by_sets(own, theirs)),
        Dialect::MariaDb => {
            let strays = ErrantTransactions::beyond(theirs, own.server);
            let logged = strays.among(&BinlogState::read(&own.written).unwrap_or_default());
            let is_clean = logged.is_empty() && !has_strays(own, theirs);
            let fork = match by_epochs(own, theirs) {
                Some(fork) if is_clean => fork,
                by_epochs => {
                    let by_epochs = by_epochs.or_else(|| before_unshared_epochs(own, theirs));
                    let own = BinlogState::read(&own.written)?;
                    let theirs = BinlogState::read(&theirs.written)?;
                    let by_logs = own.shared_with(&theirs);
                    let earlier = by_epochs.filter(|fork| fork.count() < by_logs.count());
                    earlier.unwrap_or(by_logs)
                }
            };
            let apart = fork.is_empty() && !own.gtids.is_empty();
            let found = (!apart).then(|| compare_sets(own, theirs, fork))?;
            Some(if logged.is_empty() {
                found
            } else {
                Comparison {
                    rejoin: if found.own.is_empty() {
                        Rejoin::Diverged
                    } else {
                        found.rejoin
                    },
                    own: found.own.with(&logged),
                    strays: Some(strays),
                    ..found
                }
            })
        }
    }
}

/// Compares two MySQL instances by their GTID sets. These sets name every transaction, unless a
/// GTID was used twice.
fn by_sets(own: &DataSet, theirs: &DataSet) -> Comparison {
    let reliable = before_reuse(own, theirs);
    let alone = own
        .gtids
        .without(reliable.as_ref().unwrap_or(&theirs.gtids));
    let fork = own.gtids.without(&alone);
    Comparison {
        own: alone,
        ..compare_sets(own, theirs, fork)
    }
}

/// The primary's transactions before the first epoch whose GTIDs stand for other transactions at
/// the instance. None if there is no such epoch.
///
/// A server that has lost its latest transactions, by a rewind, a copy or a restore, uses their
/// GTIDs again when it becomes primary. An instance that still has the lost ones would skip the new
/// ones without any error. The first of those is the row of the epoch. So such an instance has the
/// GTID of a row that it lacks.
fn before_reuse(own: &DataSet, theirs: &DataSet) -> Option<Gtids> {
    // Before an adoption, clients write between the agent's reading and its row.
    own.lineage.epoch()?;
    let changes = theirs.lineage.changes().iter();
    let mut reused = None;
    let mut end = theirs.gtids.clone();
    for change in changes.take_while(|change| !own.lineage.has(change.epoch)) {
        let beginning = Gtids::read(Dialect::MySql, &change.gtids)?;
        let mut added = end.without(&beginning);
        // An epoch may also have empty transactions with the GTIDs of others. Only the latest one
        // has a known author, so in an earlier one the first GTID of any source may be that of the
        // row.
        if Some(change.epoch) == theirs.lineage.epoch() {
            added = added.written_by(&theirs.author);
        }
        let firsts = added.first_of_each_source();
        if firsts.without(&own.gtids).count() < firsts.count() {
            reused = Some(beginning.clone());
        }
        end = beginning;
    }
    reused
}

/// The latest point at which two histories of MariaDB can have forked, if each has epochs and they
/// share none.
///
/// A server with a new data directory counts from 1 again, under its old `server_id`. So by the
/// logs alone, an instance with its earlier transactions would only seem to be behind.
fn before_unshared_epochs(own: &DataSet, theirs: &DataSet) -> Option<Gtids> {
    own.lineage.epoch()?;
    let oldest = theirs.lineage.changes().last()?;
    // The agent reads only the primary's latest epochs, so older ones prove nothing.
    let unshared = own.lineage.end_of(oldest.epoch);
    let first = unshared
        .filter(|change| change.began < oldest.began)
        .unwrap_or(oldest);
    Gtids::read(Dialect::MariaDb, &first.gtids)
}

/// The point up to which two histories are the same, by the latest epoch that both record. In each
/// history this epoch ends where the next one began, or at the latest transaction. The earlier of
/// the two ends counts.
fn by_epochs(own: &DataSet, theirs: &DataSet) -> Option<Gtids> {
    let shared = own.lineage.changes().iter().map(|change| change.epoch);
    let epoch = shared.filter(|epoch| theirs.lineage.has(*epoch)).max()?;
    let end = |data_set: &DataSet| match data_set.lineage.end_of(epoch) {
        Some(change) => Gtids::read(Dialect::MariaDb, &change.gtids),
        None => Some(data_set.gtids.clone()),
    };
    let ours = end(own)?;
    let others = end(theirs)?;
    Some(if ours.count() <= others.count() {
        ours
    } else {
        others
    })
}

/// Whether the instance's latest transaction of some domain is one that the primary never had.
///
/// `FLUSH PRIVILEGES` on a replica logs such a transaction. It takes the number of the primary's
/// next transaction. So by numbers and epochs alone, the replica only seems to be behind. The
/// primary knows a transaction if its log names it, or if an epoch ended with it. The epochs are
/// needed because the log of a copied server is empty at first.
fn has_strays(own: &DataSet, theirs: &DataSet) -> bool {
    let (Gtids::Latest(latest), Some(written)) = (&own.gtids, BinlogState::read(&theirs.written))
    else {
        return false;
    };
    if written == BinlogState::default() {
        return false;
    }
    let ends = theirs.lineage.changes().iter();
    let ends = ends.filter_map(|change| Gtids::read(Dialect::MariaDb, &change.gtids));
    let ends: Vec<Gtids> = ends.collect();
    latest.iter().any(|(domain, (server, sequence))| {
        let ended = |end: &Gtids| {
            let Gtids::Latest(end) = end else {
                return false;
            };
            let last = end.get(domain);
            last.is_some_and(|(by, last)| by == server && last >= sequence)
        };
        !written.has(*domain, *server, *sequence) && !ends.iter().any(ended)
    })
}

fn compare_sets(own: &DataSet, theirs: &DataSet, fork: Gtids) -> Comparison {
    let more = |data_set: &DataSet| data_set.gtids.count() > fork.count();
    let rejoin = match (more(own), more(theirs)) {
        (false, false) => Rejoin::Identical,
        (false, true) => Rejoin::Behind,
        (true, false) => Rejoin::Ahead,
        (true, true) => Rejoin::Diverged,
    };
    let alone = own.gtids.without(&fork);
    Comparison {
        rejoin,
        fork,
        own: alone,
        strays: None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::lineage::tests::holding;
    use super::*;
    use Rejoin::{Ahead, Behind, Diverged, Identical};

    fn compared(own: &DataSet, theirs: &DataSet) -> Option<(Rejoin, String)> {
        let found = compare(Dialect::MariaDb, own, theirs)?;
        Some((found.rejoin, found.fork.to_string()))
    }

    #[test]
    fn an_old_primary_is_compared_with_its_successor() {
        let one = |gtids| holding(Dialect::MariaDb, &[(1, "")], gtids, "");
        let two = |gtids| holding(Dialect::MariaDb, &[(1, ""), (2, "0-1-50")], gtids, "");
        let table = [
            (one("0-1-50"), two("0-2-50"), Identical, "0-1-50"),
            (one("0-1-50"), two("0-2-90"), Behind, "0-1-50"),
            (one("0-1-40"), two("0-2-90"), Behind, "0-1-40"),
            (one("0-1-70"), two("0-2-90"), Diverged, "0-1-50"),
            (one("0-1-70"), one("0-1-60"), Ahead, "0-1-60"),
            (one("0-1-60"), one("0-1-60"), Identical, "0-1-60"),
        ];
        for (own, theirs, rejoin, fork) in table {
            assert_eq!(
                compared(&own, &theirs),
                Some((rejoin, fork.to_owned())),
                "{own:?}"
            );
        }
    }

    /// Only this instance has 0-1-105 to 0-1-110. Server 1 became primary again later, and wrote up
    /// to 0-1-130. So by sequence numbers and servers alone, the instance only seems to be behind.
    #[test]
    fn a_tail_is_seen_although_its_server_went_on_to_write_more() {
        let state = "0-1-130,0-2-120";
        let own = holding(Dialect::MariaDb, &[(1, "")], "0-1-110", "0-1-110");
        let theirs = [(1, ""), (2, "0-1-104"), (3, "0-2-120")];
        let theirs = holding(Dialect::MariaDb, &theirs, "0-1-130", state);
        assert_eq!(
            compared(&own, &theirs),
            Some((Diverged, "0-1-104".to_owned()))
        );
    }

    /// Server 2 follows server 1, and has logged a transaction of its own.
    #[test]
    fn a_transaction_that_a_replica_logged_by_itself_is_seen_whatever_the_primary_wrote_since() {
        let epochs = [(1, "")];
        let replica = |gtids, written| holding(Dialect::MariaDb, &epochs, gtids, written);
        let fork = Some((Diverged, "0-1-100".to_owned()));
        let own = replica("0-2-101", "0-1-100,0-2-101");
        for latest in ["0-1-101", "0-1-150"] {
            assert_eq!(compared(&own, &replica(latest, latest)), fork, "{latest}");
        }
        let idle = replica("0-1-100", "0-1-100");
        assert_eq!(compared(&own, &idle), Some((Ahead, "0-1-100".to_owned())));
        // Another replica has become primary since.
        let two = [(1, ""), (2, "0-1-120")];
        let next = holding(Dialect::MariaDb, &two, "0-3-150", "0-1-120,0-3-150");
        assert_eq!(compared(&own, &next), fork);
        // The log of a copied server does not name what a former primary wrote, but the epochs do.
        let former = replica("0-2-101", "0-1-100,0-2-101");
        let two = [(1, ""), (2, "0-2-110")];
        let copied = holding(Dialect::MariaDb, &two, "0-3-150", "0-3-150");
        assert_eq!(
            compared(&former, &copied),
            Some((Behind, "0-2-101".to_owned()))
        );
    }

    #[test]
    fn without_a_shared_epoch_the_logs_are_compared() {
        let own = holding(Dialect::MariaDb, &[], "0-1-60", "0-1-60");
        let theirs = holding(
            Dialect::MariaDb,
            &[(1, "0-1-50")],
            "0-2-55",
            "0-1-50,0-2-55",
        );
        assert_eq!(
            compared(&own, &theirs),
            Some((Diverged, "0-1-50".to_owned()))
        );
        let other = holding(Dialect::MariaDb, &[(1, "")], "0-7-5", "0-7-5");
        assert_eq!(compared(&own, &other), None);
        let empty = holding(Dialect::MariaDb, &[], "", "");
        assert_eq!(compared(&empty, &other), Some((Behind, String::new())));
    }

    /// Server 1 has got a new data directory, and was promoted with it.
    #[test]
    fn histories_without_a_shared_epoch_fork_before_their_epochs() {
        let data = |epochs, gtids| holding(Dialect::MariaDb, epochs, gtids, gtids);
        let first = data(&[(1, "0-1-3")], "0-1-20");
        let anew = data(&[(4, "0-1-3")], "0-1-90");
        assert_eq!(
            compared(&first, &anew),
            Some((Diverged, "0-1-3".to_owned()))
        );
        // The primary has only deleted its oldest rows.
        let pruned = data(&[(3, "0-1-70")], "0-1-90");
        assert_eq!(
            compared(&first, &pruned),
            Some((Behind, "0-1-20".to_owned()))
        );
        assert_eq!(
            compared(&anew, &pruned),
            Some((Diverged, "0-1-3".to_owned()))
        );
    }

    /// The primary `A` has lost its transactions after 50, and has begun epoch 2 with the GTID 51.
    #[test]
    fn gtids_that_were_used_twice_are_errant() {
        let a = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let b = "4e11fa47-71ca-11e1-9e33-c80aa9429562";
        let named = |text: &str| text.replace('A', a).replace('B', b);
        let data = |epochs: &[(u64, &str)], gtids: &str, author: &str| DataSet {
            author: named(author),
            ..holding(Dialect::MySql, epochs, &named(gtids), "")
        };
        let fifty = named("A:1-50");
        let ninety = named("A:1-90");
        let one = [(1, "")];
        let two = [(1, ""), (2, fifty.as_str())];
        let three = [(1, ""), (2, fifty.as_str()), (3, ninety.as_str())];
        let with_empty = named("A:1-90,B:1");
        let after_empty_commit = [(1, ""), (2, fifty.as_str()), (3, with_empty.as_str())];
        let table = [
            (
                data(&one, "A:1-60", ""),
                data(&after_empty_commit, "A:1-90,B:1-9", "B"),
                "A:51-60",
            ),
            (
                data(&one, "A:1-60", ""),
                data(&two, "A:1-90", "A"),
                "A:51-60",
            ),
            (
                data(&one, "A:1-60", ""),
                data(&two, "A:1-55", "A"),
                "A:51-60",
            ),
            (
                data(&one, "A:1-60", ""),
                data(&two, "A:1-90,B:1", "A"),
                "A:51-60",
            ),
            (
                data(&one, "A:1-60", ""),
                data(&three, "A:1-90,B:1-9", "B"),
                "A:51-60",
            ),
            // It lacks the GTID of the row, or it has the row.
            (data(&one, "A:1-50", ""), data(&two, "A:1-90", "A"), ""),
            (data(&two, "A:1-60", ""), data(&two, "A:1-90", "A"), ""),
            // The successor `B` has committed the last ten as empty transactions.
            (
                data(&one, "A:1-60", ""),
                data(&two, "A:1-60,B:1-9", "B"),
                "",
            ),
        ];
        for (own, theirs, errant) in table {
            let found = compare(Dialect::MySql, &own, &theirs).unwrap();
            assert_eq!(
                found.own.to_string(),
                named(errant),
                "{own:?} and {theirs:?}"
            );
        }
    }

    #[test]
    fn gtid_sets_identify_errant_transactions() {
        let a = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let b = "4e11fa47-71ca-11e1-9e33-c80aa9429562";
        let own = holding(Dialect::MySql, &[], &format!("{a}:1-50,{b}:1-2"), "");
        let theirs = holding(Dialect::MySql, &[], &format!("{a}:1-60"), "");
        let found = compare(Dialect::MySql, &own, &theirs).unwrap();
        assert_eq!(
            (found.rejoin, found.own.to_string()),
            (Diverged, format!("{b}:1-2"))
        );
        assert_eq!(found.fork.to_string(), format!("{a}:1-50"));
    }
}
