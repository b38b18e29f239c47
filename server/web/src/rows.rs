//! The latest JSON of each record, in the order of their changes, and its readers.
//!
//! All streams share the rows. A stream owns only a cursor, so a slow one costs the others nothing
//! (promise 8). A stream of some services neither reads the rows of others, nor wakes for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Instant,
};
use tenure_client::ops::OpsError;
use tenure_core::values::ServiceName;
use tokio::sync::Notify;

/// How many removals are kept for readers that are behind.
const REMOVALS_MAX: usize = 10_000;
/// A reader takes at most this many rows at a time.
const PORTION_ROWS: usize = 32;

/// Which readers with a service filter get a row. A reader without a filter gets every row.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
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
    /// The numbers of the rows of each audience.
    audiences: BTreeSet<(Audience, u64)>,
    removals: BTreeSet<u64>,
    /// The readers that wait for each audience. Those without a filter wait for `NoOthers`.
    listeners: BTreeMap<Audience, Vec<Weak<Notify>>>,
    /// The audiences of the rows that were put since the last [`Self::announce`].
    news: BTreeSet<Audience>,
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
            listeners: std::mem::take(&mut self.listeners),
            news: [Audience::All].into(),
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
            self.remove(old);
        }
        if row.is_removed {
            self.removals.insert(self.last);
        }
        self.audiences.insert((row.audience.clone(), self.last));
        self.news.insert(row.audience.clone());
        self.rows
            .insert(self.last, (self.revision.unwrap_or(0), row));
        if self.removals.len() > REMOVALS_MAX
            && let Some(&number) = self.removals.first()
            && let Some((revision, row)) = self.remove(number)
        {
            self.numbers.remove(&row.key);
            self.floor = Mark { number, revision };
        }
    }

    fn remove(&mut self, number: u64) -> Option<(u64, Row)> {
        let (revision, row) = self.rows.remove(&number)?;
        self.removals.remove(&number);
        self.audiences.remove(&(row.audience.clone(), number));
        Some((revision, row))
    }

    /// Wakes the readers of the rows that were put.
    pub(super) fn announce(&mut self) {
        let mut news = std::mem::take(&mut self.news);
        if news.contains(&Audience::All) {
            news.extend(self.listeners.keys().cloned());
        } else if !news.is_empty() {
            news.insert(Audience::NoOthers);
        }
        let listeners = news
            .iter()
            .filter_map(|audience| self.listeners.get(audience));
        for bell in listeners.flatten().filter_map(Weak::upgrade) {
            bell.notify_one();
        }
    }

    /// Has a reader woken for its rows, for as long as it exists.
    pub(super) fn listen(&mut self, reader: &Reader) {
        let services = reader.services.iter().cloned().map(Audience::Service);
        let unfiltered = reader.services.is_empty().then_some(Audience::NoOthers);
        for audience in services.chain(unfiltered) {
            let listeners = self.listeners.entry(audience).or_default();
            listeners.push(Arc::downgrade(&reader.bell));
        }
    }

    /// Forgets the readers that have ended.
    pub(super) fn sweep(&mut self) {
        self.listeners.retain(|_, listeners| {
            listeners.retain(|bell| bell.strong_count() > 0);
            !listeners.is_empty()
        });
    }

    /// The numbers of the first rows after `read` that a reader of these services gets.
    fn following(&self, read: u64, services: &BTreeSet<ServiceName>) -> Vec<u64> {
        if services.is_empty() {
            let all = self.rows.range(read + 1..).map(|(number, _)| *number);
            return all.take(PORTION_ROWS).collect();
        }
        let audiences = services.iter().cloned().map(Audience::Service);
        let of_each = audiences.chain([Audience::All]).flat_map(|audience| {
            let own = self
                .audiences
                .range((audience.clone(), read + 1)..=(audience, u64::MAX));
            own.map(|(_, number)| *number).take(PORTION_ROWS)
        });
        let mut numbers = Vec::from_iter(of_each);
        numbers.sort_unstable();
        numbers.truncate(PORTION_ROWS);
        numbers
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
    /// Rings when there are new rows for this reader.
    pub(super) bell: Arc<Notify>,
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
            bell: Arc::default(),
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
        loop {
            let numbers = rows.following(self.read, &self.services);
            for number in &numbers {
                text += &self.event(*number, rows).unwrap_or_default();
                self.read = *number;
            }
            self.owes_progress |= !text.is_empty();
            if numbers.len() < PORTION_ROWS {
                break;
            }
            if !text.is_empty() {
                return text;
            }
        }
        // Otherwise the removals of other services would make this reader start over.
        self.read = rows.last;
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

    /// None for a removal that is older than the reader's snapshot.
    fn event(&self, number: u64, rows: &Rows) -> Option<String> {
        let (changed, row) = rows.rows.get(&number)?;
        let (what, revision) = match (number <= self.snapshot.number, row.is_removed) {
            (true, true) => return None,
            (true, false) => ("present", self.snapshot.revision),
            (false, true) => ("removed", *changed),
            (false, false) => ("changed", *changed),
        };
        let rest = row.json.strip_prefix('{')?;
        Some(format!(
            "data: {{\"revision\":{revision},\"what\":\"{what}\",{rest}\n\n"
        ))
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
    fn a_reader_of_one_service_is_woken_only_by_its_rows() {
        use futures::FutureExt as _;
        let name = |text| ServiceName::new(text).unwrap();
        let mut rows = at_revision_10();
        rows.announce();
        let mut reader = Reader::new(&rows, [name("web")].into(), Some(10));
        rows.listen(&reader);
        for (service, is_for_it) in [("other", false), ("web", true)] {
            rows.put(Row {
                key: service.to_owned(),
                audience: Audience::Service(name(service)),
                json: format!("{{\"key\":\"{service}\"}}"),
                is_removed: false,
            });
            rows.announce();
            assert_eq!(reader.bell.notified().now_or_never().is_some(), is_for_it);
            assert_eq!(reader.portion(&rows).contains(service), is_for_it);
        }
        drop(reader);
        rows.sweep();
        assert!(rows.listeners.is_empty());
    }

    #[test]
    fn a_long_snapshot_gets_its_id_at_the_end() {
        let mut rows = at_revision_10();
        (0..1_000).for_each(|key| change(&mut rows, key, false));
        let mut reader = after(&rows, 0);
        let first = reader.portion(&rows);
        assert!(!first.contains("progress"));
        change(&mut rows, 0, true);
        let rest = std::iter::repeat_with(|| reader.portion(&rows));
        let all = first + &String::from_iter(rest.take_while(|text| !text.is_empty()));
        assert_eq!(all.matches("present").count(), 1_000);
        assert!(all.contains("removed") && all.contains("id: 1011"));
        assert_eq!(reader.portion(&rows), "");
    }
}
