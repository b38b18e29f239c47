//! The history that the data belongs to. Each new primary first writes a row for its epoch, and the row is
//! replicated like any other write.
//!
//! GTIDs alone do not identify a history. An old primary with transactions of its own may have as many as its
//! successor. So a position names the latest epoch in the data, and the number of transactions
//! ([`super::gtid`]). Two instances with the same epoch hold prefixes of what one primary wrote.

use tenure_core::{Epoch, Note, Position, Rejoin};

use super::connection::Row;
use super::dialect::Dialect;
use super::errant::ErrantTransactions;
use super::gtid::{BinlogState, Gtids};

/// The schema of the agent's own tables.
pub(super) const SCHEMA: &str = "tenure";

/// How many changes of primary are kept.
const KEPT: u64 = 200;

/// Reads the lineage, the latest change first.
pub(super) const READ: &str =
    "SELECT epoch, began, gtids FROM tenure.epochs ORDER BY epoch DESC LIMIT 200";

/// One change of primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) epoch: u64,
    /// How many transactions the new primary had before it wrote this.
    pub(super) began: u64,
    /// The same transactions as GTIDs.
    pub(super) gtids: String,
}

/// The changes of primary that the data records, the latest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Lineage(Vec<Change>);

impl Lineage {
    pub(super) fn read(rows: &[Row]) -> Self {
        let change = |row: &Row| {
            Some(Change {
                epoch: row.number("epoch")?,
                began: row.number("began")?,
                gtids: row.text("gtids").to_owned(),
            })
        };
        Self(rows.iter().filter_map(change).collect())
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        self.0.first().map(|change| change.epoch)
    }

    /// The position of an instance that has this lineage and these transactions.
    pub(super) fn position(&self, gtids: &Gtids) -> Option<Position> {
        position(self.epoch()?, gtids)
    }

    /// The changes of primary, the latest first.
    pub(super) fn changes(&self) -> &[Change] {
        &self.0
    }

    /// The change that ended an epoch. None if the epoch is the latest one.
    fn end_of(&self, epoch: u64) -> Option<&Change> {
        let later = self.0.iter().filter(|change| change.epoch > epoch);
        later.min_by_key(|change| change.epoch)
    }

    fn has(&self, epoch: u64) -> bool {
        self.0.iter().any(|change| change.epoch == epoch)
    }
}

/// A position in the history of an epoch.
pub(super) fn position(epoch: u64, gtids: &Gtids) -> Option<Position> {
    Some(Position {
        history: Note::new(&format!("epoch {epoch}")).ok()?,
        offset: gtids.count(),
    })
}

/// The first write of a new primary. A repeated promotion leaves the row of its epoch as it is.
pub(super) fn written_by(epoch: Epoch, gtids: &Gtids) -> String {
    let (began, oldest) = (gtids.count(), epoch.0.saturating_sub(KEPT));
    format!(
        "BEGIN; INSERT INTO tenure.epochs (epoch, began, gtids) VALUES ({epoch}, {began}, '{gtids}') \
         ON DUPLICATE KEY UPDATE epoch = epoch; \
         DELETE FROM tenure.epochs WHERE epoch < {oldest}; \
         INSERT INTO tenure.progress (id, epoch, written) VALUES (1, {epoch}, 0) \
         ON DUPLICATE KEY UPDATE epoch = {epoch}, written = written + 1; COMMIT"
    )
}

/// The data of an instance, as far as a comparison needs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DataSet {
    /// The instance's `server_id`.
    pub(super) server: u32,
    pub(super) lineage: Lineage,
    pub(super) gtids: Gtids,
    /// Everything that its binary log has ever contained, in the dialect's format.
    pub(super) written: String,
}

/// How an instance's data compares with a primary's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Comparison {
    pub(super) rejoin: Rejoin,
    /// The point up to which both histories are the same.
    pub(super) fork: Gtids,
    /// The transactions that only this instance has; empty if there are none.
    pub(super) own: Gtids,
    /// How to recognise transactions that a MariaDB replica logged by itself, if it has any.
    pub(super) strays: Option<ErrantTransactions>,
}

/// Compares an instance with a primary. None if they have nothing in common.
pub(super) fn compare(dialect: Dialect, own: &DataSet, theirs: &DataSet) -> Option<Comparison> {
    match dialect {
        Dialect::MySql => Some(by_sets(own, theirs)),
        Dialect::MariaDb => {
            let strays = ErrantTransactions::beyond(theirs, own.server);
            let logged = strays.among(&BinlogState::read(&own.written).unwrap_or_default());
            let is_clean = logged.is_empty() && !has_strays(own, theirs);
            let fork = match by_epochs(own, theirs) {
                Some(fork) if is_clean => fork,
                by_epochs => {
                    let (own, theirs) = (
                        BinlogState::read(&own.written)?,
                        BinlogState::read(&theirs.written)?,
                    );
                    let by_logs = own.shared_with(&theirs);
                    let earlier = by_epochs.filter(|fork| fork.count() < by_logs.count());
                    earlier.unwrap_or(by_logs)
                }
            };
            let apart = fork.is_empty() && !own.gtids.is_empty();
            let found = (!apart).then(|| verdict(own, theirs, fork))?;
            Some(match logged.is_empty() {
                true => found,
                false => Comparison {
                    rejoin: match found.own.is_empty() {
                        true => Rejoin::Diverged,
                        false => found.rejoin,
                    },
                    own: found.own.with(&logged),
                    strays: Some(strays),
                    ..found
                },
            })
        }
    }
}

/// MySQL's sets name each transaction, so they are enough for a comparison.
fn by_sets(own: &DataSet, theirs: &DataSet) -> Comparison {
    let alone = own.gtids.without(&theirs.gtids);
    let fork = own.gtids.without(&alone);
    Comparison {
        own: alone,
        ..verdict(own, theirs, fork)
    }
}

/// The point up to which two histories are the same, by the latest epoch that both record. In each history
/// this epoch ends where the next one began, or at the latest transaction. The earlier of the two ends
/// counts.
fn by_epochs(own: &DataSet, theirs: &DataSet) -> Option<Gtids> {
    let shared = own.lineage.0.iter().map(|change| change.epoch);
    let epoch = shared.filter(|epoch| theirs.lineage.has(*epoch)).max()?;
    let end = |it: &DataSet| match it.lineage.end_of(epoch) {
        Some(change) => Gtids::read(Dialect::MariaDb, &change.gtids),
        None => Some(it.gtids.clone()),
    };
    let (ours, others) = (end(own)?, end(theirs)?);
    Some(if ours.count() <= others.count() {
        ours
    } else {
        others
    })
}

/// Whether the instance's latest transaction of some domain is one that the primary never had.
///
/// `FLUSH PRIVILEGES` on a replica logs such a transaction. It takes the number of the primary's next
/// transaction. So by numbers and epochs alone, the replica only seems to be behind. The primary knows a
/// transaction if its log names it, or if an epoch ended with it. The epochs are needed because the log of a
/// copied server is empty at first.
fn has_strays(own: &DataSet, theirs: &DataSet) -> bool {
    let (Gtids::Latest(latest), Some(written)) = (&own.gtids, BinlogState::read(&theirs.written))
    else {
        return false;
    };
    if written == BinlogState::default() {
        return false;
    }
    let ends = theirs.lineage.0.iter();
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

fn verdict(own: &DataSet, theirs: &DataSet, fork: Gtids) -> Comparison {
    let more = |it: &DataSet| it.gtids.count() > fork.count();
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
pub(super) mod tests {
    use super::*;
    use Rejoin::{Ahead, Behind, Diverged, Identical};

    /// What server 2 has.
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

    /// Only this instance has 0-1-105 to 0-1-110. Server 1 became primary again later, and wrote up to
    /// 0-1-130. So by sequence numbers and servers alone, the instance only seems to be behind.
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

    #[test]
    fn a_position_is_of_the_latest_epoch() {
        let own = holding(Dialect::MariaDb, &[(1, ""), (4, "0-1-3")], "0-2-9", "");
        let at = own.lineage.position(&own.gtids).unwrap();
        assert_eq!((at.history.as_str(), at.offset), ("epoch 4", 9));
        assert_eq!(Lineage::default().position(&own.gtids), None);
    }
}
