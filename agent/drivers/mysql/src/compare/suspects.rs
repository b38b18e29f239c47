//! Tells a real difference from a write that is under way.
//!
//! No reading of a replica is at the same point of the stream as one of its primary, unless a lock
//! or a stop of replication makes it so. So the replica's reading lies *between* two of the
//! primary. A value that both of those show is the value at the replica's point too, unless it has
//! changed and changed back. That is why only several such windows in a row with the same two
//! values count.

use std::collections::BTreeMap;

/// The digests of some things by their names. Each digest has checksums, separated by commas.
pub(super) type Cells = BTreeMap<String, String>;

/// In how many windows in a row a value must differ in the same way.
const STEADY_FOR: u8 = 5;
/// After this many changes at either end, a value is given up.
const CHANGES_MAX: u8 = 3;

/// One checksum: the name of its cell, and its place in the digest.
pub(super) type Place = (String, usize);

/// The checksums that have not been seen equal yet.
#[derive(Debug)]
pub(super) struct Suspects {
    open: BTreeMap<Place, Suspect>,
    restless: u32,
}

#[derive(Debug, Default)]
struct Suspect {
    /// The primary's checksum and the replica's in the latest steady window.
    seen: Option<[Option<String>; 2]>,
    steady_for: u8,
    changes: u8,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No difference was found. So many values have changed too often to tell.
    Equal {
        restless: u32,
    },
    Differs(Vec<Place>),
}

fn checksum<'a>(cells: &'a Cells, (name, at): &Place) -> Option<&'a str> {
    cells.get(name)?.split(',').nth(*at)
}

impl Suspects {
    /// All in which two readings differ.
    pub(super) fn between(theirs: &Cells, own: &Cells) -> Self {
        let unequal = theirs
            .iter()
            .chain(own)
            .filter(|(name, _)| theirs.get(*name) != own.get(*name));
        let places = unequal
            .flat_map(|(name, digest)| (0..digest.split(',').count()).map(|at| (name.clone(), at)));
        let places = places.filter(|place| checksum(theirs, place) != checksum(own, place));
        Self {
            open: places.map(|place| (place, Suspect::default())).collect(),
            restless: 0,
        }
    }

    /// Clears those that are equal in two readings.
    pub(super) fn clear(&mut self, theirs: &Cells, own: &Cells) {
        self.open
            .retain(|place, _| checksum(theirs, place) != checksum(own, place));
    }

    /// Takes in a window. `own` has all that `before` has, and `after` all that `own` has.
    pub(super) fn add(&mut self, before: &Cells, own: &Cells, after: &Cells) {
        self.clear(after, own);
        self.open.retain(|place, suspect| {
            let now = [before, own].map(|cells| checksum(cells, place).map(str::to_owned));
            let is_steady = checksum(before, place) == checksum(after, place)
                && suspect.seen.as_ref().is_none_or(|seen| *seen == now);
            match is_steady {
                true => (suspect.seen, suspect.steady_for) = (Some(now), suspect.steady_for + 1),
                false => {
                    (suspect.seen, suspect.steady_for, suspect.changes) =
                        (None, 0, suspect.changes + 1)
                }
            }
            self.restless += u32::from(suspect.changes == CHANGES_MAX);
            suspect.changes < CHANGES_MAX
        });
    }

    pub(super) fn has_changing(&self) -> bool {
        self.open.values().any(|suspect| suspect.changes > 0)
    }

    /// None while another window is needed.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        if self.open.is_empty() {
            return Some(Verdict::Equal {
                restless: self.restless,
            });
        }
        let steady = self
            .open
            .iter()
            .filter(|(_, suspect)| suspect.steady_for >= STEADY_FOR);
        let steady = Vec::from_iter(steady.map(|(place, _)| place.clone()));
        (!steady.is_empty()).then_some(Verdict::Differs(steady))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(digest: &str) -> Cells {
        let present = (!digest.is_empty()).then(|| ("7".to_owned(), digest.to_owned()));
        Cells::from_iter(present)
    }

    /// The verdict on one row, whose digest at the primary and at the replica is given for each
    /// window.
    fn verdict(theirs: impl Fn(u32) -> String, own: impl Fn(u32) -> String) -> Verdict {
        let mut suspects = Suspects::between(&row(&theirs(0)), &row(&own(0)));
        for window in 1..100 {
            let (before, own) = (row(&theirs(window)), row(&own(window)));
            suspects.clear(&before, &own);
            suspects.add(&before, &own, &row(&theirs(window + 1)));
            if let Some(verdict) = suspects.verdict() {
                return verdict;
            }
        }
        panic!("no verdict");
    }

    #[test]
    fn a_row_that_stays_different_or_missing_differs() {
        let second = Verdict::Differs(vec![("7".to_owned(), 1)]);
        assert_eq!(verdict(|_| "1,2".into(), |_| "1,3".into()), second);
        let whole = Verdict::Differs(vec![("7".to_owned(), 0)]);
        assert_eq!(verdict(|_| "1".into(), |_| String::new()), whole);
        assert_eq!(verdict(|_| String::new(), |_| "1".into()), whole);
    }

    #[test]
    fn a_counter_is_no_difference_and_hides_none_in_its_row() {
        let (theirs, own) = (|at| 2 * at, |at| 2 * at + 1);
        let alike = verdict(
            |at| format!("1,{}", theirs(at)),
            |at| format!("1,{}", own(at)),
        );
        assert_eq!(alike, Verdict::Equal { restless: 1 });
        let unlike = verdict(
            |at| format!("1,{}", theirs(at)),
            |at| format!("9,{}", own(at)),
        );
        assert_eq!(unlike, Verdict::Differs(vec![("7".to_owned(), 0)]));
    }

    #[test]
    fn a_value_that_changes_and_changes_back_is_cleared_by_one_equal_reading() {
        let own = |at| {
            if at == u32::from(STEADY_FOR) {
                "1"
            } else {
                "2"
            }
            .to_owned()
        };
        assert_eq!(verdict(|_| "1".into(), own), Verdict::Equal { restless: 0 });
    }
}
