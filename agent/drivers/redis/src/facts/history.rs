//! Compares two data sets by the histories that they belong to.

use tenure_core::records::Rejoin;

use super::info::HistoryPosition;

/// How an instance's data compare with those of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Comparison {
    pub(crate) rejoin: Rejoin,
    /// The last offset up to which both are the same.
    pub(crate) fork: u64,
}

/// The last offset up to which the data follow this history. None if they do not belong to it.
pub(crate) fn reach(track: &HistoryPosition, history: &str) -> Option<u64> {
    if track.history == history {
        return Some(track.offset);
    }
    let (before, upto) = track.before.as_ref()?;
    (before == history).then_some(*upto)
}

/// Compares `own` with `theirs`; None when they have no history in common.
pub(crate) fn compare(own: &HistoryPosition, theirs: &HistoryPosition) -> Option<Comparison> {
    let before = own.before.as_ref().map(|(history, _)| history.as_str());
    let histories = [Some(own.history.as_str()), before];
    let shared = histories
        .into_iter()
        .flatten()
        .filter_map(|history| Some(reach(own, history)?.min(reach(theirs, history)?)));
    // A replication id can be inherited without any data. So the fork is never after the offset of
    // either side.
    let fork = shared.max()?.min(own.offset).min(theirs.offset);
    let rejoin = match (own.offset > fork, theirs.offset > fork) {
        (false, false) => Rejoin::Identical,
        (false, true) => Rejoin::Behind,
        (true, false) => Rejoin::Ahead,
        (true, true) => Rejoin::Diverged,
    };
    Some(Comparison { rejoin, fork })
}

/// Whether a primary has lost data that its replica still has. A restarted primary may have lost
/// anything. Without a restart, this happens only if the whole machine was rolled back to a
/// snapshot.
pub(crate) fn has_lost(own: &HistoryPosition, theirs: &HistoryPosition, restarted: bool) -> bool {
    match compare(own, theirs) {
        Some(found) if restarted => own.offset > found.fork,
        Some(_) => own.history == theirs.history && own.offset > theirs.offset,
        None => restarted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn track(history: &str, offset: u64, before: Option<(&str, u64)>) -> HistoryPosition {
        HistoryPosition {
            history: history.to_owned(),
            offset,
            before: before.map(|(history, upto)| (history.to_owned(), upto)),
        }
    }

    /// A test case: the instance's data, the primary's data, and the expected result. Each data set
    /// has a history, an offset and a previous history.
    type Case<'a> = (
        (&'a str, u64, Option<(&'a str, u64)>),
        (&'a str, u64, Option<(&'a str, u64)>),
        Option<(Rejoin, u64)>,
    );

    fn assert_all(table: &[Case<'_>]) {
        for (own, theirs, expected) in table {
            let found = compare(
                &track(own.0, own.1, own.2),
                &track(theirs.0, theirs.1, theirs.2),
            );
            let found = found.map(|comparison| (comparison.rejoin, comparison.fork));
            assert_eq!(found, *expected, "{own:?} {theirs:?}");
        }
    }

    #[test]
    fn histories_compare_with_a_successor_and_without_a_promotion() {
        use Rejoin::{Ahead, Behind, Diverged, Identical};
        let promoted = Some(("a", 50));
        assert_all(&[
            (("a", 50, None), ("b", 50, promoted), Some((Identical, 50))),
            (("a", 50, None), ("b", 90, promoted), Some((Behind, 50))),
            (("a", 40, None), ("b", 50, promoted), Some((Behind, 40))),
            (("a", 70, None), ("b", 50, promoted), Some((Ahead, 50))),
            (("a", 70, None), ("b", 90, promoted), Some((Diverged, 50))),
            (("a", 50, None), ("a", 50, None), Some((Identical, 50))),
            (("a", 50, None), ("a", 51, None), Some((Behind, 50))),
            (("a", 51, None), ("a", 50, None), Some((Ahead, 50))),
        ]);
    }

    #[test]
    fn histories_compare_after_promotions_on_one_or_both_sides() {
        use Rejoin::{Ahead, Behind, Diverged};
        let promoted = Some(("a", 50));
        let later = Some(("a", 60));
        assert_all(&[
            (("b", 50, promoted), ("a", 60, None), Some((Behind, 50))),
            (("b", 55, promoted), ("a", 50, None), Some((Ahead, 50))),
            (("b", 55, promoted), ("a", 60, None), Some((Diverged, 50))),
            (("b", 50, promoted), ("c", 70, later), Some((Behind, 50))),
            (("b", 60, later), ("c", 50, promoted), Some((Ahead, 50))),
            (("b", 65, later), ("c", 70, promoted), Some((Diverged, 50))),
            (("a", 50, None), ("c", 50, Some(("b", 50))), None),
        ]);
    }

    #[test]
    fn a_primary_has_less_than_its_replica_only_when_it_lost_something() {
        let loaded = Some(("a", 40));
        for (own, theirs, restarted, lost) in [
            (("a", 50, None), ("a", 50, None), false, false),
            (("a", 50, None), ("a", 90, None), false, false),
            (("a", 50, None), ("a", 40, None), false, true),
            // The replica was written to by hand.
            (("b", 60, Some(("a", 50))), ("a", 55, None), false, false),
            (("a", 50, None), ("b", 1, None), true, true),
            (("a", 50, None), ("b", 60, loaded), true, true),
            (("a", 40, None), ("b", 60, loaded), true, false),
        ] {
            let (own, theirs) = (
                track(own.0, own.1, own.2),
                track(theirs.0, theirs.1, theirs.2),
            );
            assert_eq!(
                has_lost(&own, &theirs, restarted),
                lost,
                "{own:?} {theirs:?}"
            );
        }
    }
}
