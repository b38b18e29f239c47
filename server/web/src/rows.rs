//! The latest JSON of each record, in the order of their changes, and its readers.
//!
//! All streams share the rows. A stream owns only a cursor, so a slow one costs the others nothing
//! (promise 8).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};
use tenure_client::ops::OpsError;
use tenure_core::values::ServiceName;

/// How many removals are kept for readers that are behind.
const REMOVALS_MAX: usize = 10_000;
/// A reader takes rows until it has this many bytes.
const PORTION_BYTES: usize = 32 << 10;

/// Which readers with a service filter get a row. A reader without a filter gets every row.
#[derive(PartialEq)]
pub(super) enum Audience {
    NoOthers,
    Service(ServiceName),
    All,
}

#[derive(PartialEq)]
pub(super) struct Row {
    pub(super) key: String,
    pub(super) audience: Audience,
    /// A JSON object with `kind`, `key` and `record`.
    pub(super) json: String,
    pub(super) is_removed: bool,
}

/// A place in the rows: the number of a row, and the revision at that time.
#[derive(Default, Clone, Copy)]
struct Mark {
    number: u64,
    revision: u64,
}

#[derive(Default)]
pub(super) struct Rows {
    /// Each row with its revision, by number.
    rows: BTreeMap<u64, (u64, Row)>,
    numbers: BTreeMap<String, u64>,
    removals: BTreeSet<u64>,
    /// A reader before this place has missed removals, and starts over.
    floor: Mark,
    last: u64,
    /// The rows are complete up to this revision. None before the first snapshot.
    pub(super) revision: Option<u64>,
    /// When the rows were last known to be current.
    pub(super) current_at: Option<Instant>,
    /// Why no more rows will come.
    pub(super) ended: Option<OpsError>,
}

impl Rows {
    /// Forgets all rows, because a snapshot at `revision` follows.
    pub(super) fn reset(&mut self, revision: u64) {
        let number = self.last + 1;
        *self = Self {
            floor: Mark { number, revision },
            last: number,
            revision: Some(revision),
            current_at: self.current_at,
            ..Self::default()
        };
    }

    pub(super) fn has(&self, row: &Row) -> bool {
        let known = self.numbers.get(&row.key).and_then(|at| self.rows.get(at));
        known.is_some_and(|(_, known)| known == row)
    }

    /// Replaces the row with the same key.
    pub(super) fn put(&mut self, row: Row) {
        self.last += 1;
        if let Some(old) = self.numbers.insert(row.key.clone(), self.last) {
            self.rows.remove(&old);
            self.removals.remove(&old);
        }
        if row.is_removed {
            self.removals.insert(self.last);
        }
        self.rows
            .insert(self.last, (self.revision.unwrap_or(0), row));
        if self.removals.len() > REMOVALS_MAX
            && let Some(number) = self.removals.pop_first()
            && let Some((revision, row)) = self.rows.remove(&number)
        {
            self.numbers.remove(&row.key);
            self.floor = Mark { number, revision };
        }
    }
}

/// The cursor of one stream.
pub(super) struct Reader {
    services: BTreeSet<ServiceName>,
    /// The number of the last row that was read.
    read: u64,
    /// The rows up to this mark form the reader's snapshot.
    snapshot: Mark,
    owes_progress: bool,
}

impl Reader {
    /// Resumes after a revision if the rows allow it. Otherwise the reader starts with `reset`.
    pub(super) fn new(rows: &Rows, services: BTreeSet<ServiceName>, after: Option<u64>) -> Self {
        let after =
            after.filter(|after| rows.floor.revision <= *after && Some(*after) <= rows.revision);
        let read = after.map_or(0, |after| {
            let seen = rows.rows.iter().rfind(|(_, (at, _))| *at <= after);
            seen.map_or(0, |(number, _)| *number).max(rows.floor.number)
        });
        Self {
            services,
            read,
            snapshot: Mark::default(),
            owes_progress: true,
        }
    }

    /// Makes the next portion end with `progress`, even if nothing has changed.
    pub(super) fn ask_progress(&mut self) {
        self.owes_progress = true;
    }

    /// The next server-sent events. Empty when there is nothing to say.
    pub(super) fn portion(&mut self, rows: &Rows) -> String {
        let (mut text, revision) = (String::new(), rows.revision.unwrap_or(0));
        if self.read.max(self.snapshot.number) < rows.floor.number {
            // The empty id keeps a browser from resuming with half a snapshot.
            text.push_str("event: reset\nid:\ndata: {}\n\n");
            let number = rows.last;
            (self.read, self.snapshot) = (0, Mark { number, revision });
            self.owes_progress = true;
        }
        for (number, (changed, row)) in rows.rows.range(self.read + 1..) {
            if text.len() >= PORTION_BYTES {
                return text;
            }
            self.read = *number;
            let (what, revision) = match (*number <= self.snapshot.number, row.is_removed) {
                (true, true) => continue,
                (true, false) => ("present", self.snapshot.revision),
                (false, true) => ("removed", *changed),
                (false, false) => ("changed", *changed),
            };
            if self.wants(row) {
                let rest = row.json.strip_prefix('{').unwrap_or("}");
                text += &format!("data: {{\"revision\":{revision},\"what\":\"{what}\",{rest}\n\n");
                self.owes_progress = true;
            }
        }
        if std::mem::take(&mut self.owes_progress) {
            let age = rows
                .current_at
                .map(|at| at.elapsed().as_millis().to_string());
            let age = age.as_deref().unwrap_or("null");
            let data = format!("{{\"revision\":{revision},\"age_ms\":{age}}}");
            text += &format!("event: progress\nid: {revision}\ndata: {data}\n\n");
        }
        text
    }

    fn wants(&self, row: &Row) -> bool {
        self.services.is_empty()
            || match &row.audience {
                Audience::NoOthers => false,
                Audience::Service(name) => self.services.contains(name),
                Audience::All => true,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(rows: &mut Rows, key: usize, is_removed: bool) {
        rows.revision = rows.revision.map(|revision| revision + 1);
        rows.put(Row {
            key: key.to_string(),
            audience: Audience::All,
            json: format!("{{\"key\":{key}}}"),
            is_removed,
        });
    }

    fn at_revision_10() -> Rows {
        let mut rows = Rows::default();
        rows.reset(10);
        rows
    }

    fn after(rows: &Rows, revision: u64) -> Reader {
        Reader::new(rows, BTreeSet::new(), Some(revision))
    }

    #[test]
    fn a_reader_resumes_only_at_a_revision_that_the_rows_cover() {
        let mut rows = at_revision_10();
        for (key, is_removed) in [(1, false), (2, false), (2, true)] {
            change(&mut rows, key, is_removed);
        }
        let count = |revision| {
            let text = after(&rows, revision).portion(&rows);
            ["reset", "present", "changed", "removed"].map(|event| text.matches(event).count())
        };
        assert_eq!(count(9), [1, 1, 0, 0]);
        assert_eq!(count(10), [0, 0, 1, 1]);
        assert_eq!(count(11), [0, 0, 0, 1]);
        assert_eq!(count(13), [0, 0, 0, 0]);
        assert_eq!(count(14), [1, 1, 0, 0]);
    }

    #[test]
    fn a_reader_that_missed_a_removal_starts_over_and_no_other_does() {
        let mut rows = at_revision_10();
        let (mut slow, mut fast) = (after(&rows, 10), after(&rows, 10));
        for key in 0..=REMOVALS_MAX {
            change(&mut rows, key, true);
            assert!(fast.portion(&rows).starts_with("data: "));
        }
        assert_eq!(rows.numbers.len(), REMOVALS_MAX);
        assert!(slow.portion(&rows).starts_with("event: reset"));
        rows.reset(20_000);
        assert!(fast.portion(&rows).starts_with("event: reset"));
    }

    #[test]
    fn a_long_snapshot_gets_its_id_at_the_end() {
        let mut rows = at_revision_10();
        (0..1_000).for_each(|key| change(&mut rows, key, false));
        let mut reader = after(&rows, 0);
        let first = reader.portion(&rows);
        assert!(!first.contains("progress"));
        change(&mut rows, 0, true);
        let all = first + &reader.portion(&rows);
        assert_eq!(all.matches("present").count(), 1_000);
        assert!(all.contains("removed") && all.contains("id: 1011"));
        assert_eq!(reader.portion(&rows), "");
    }
}
