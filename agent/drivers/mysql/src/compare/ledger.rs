//! What has been compared when and with which result, and what comes next. It does no IO.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::records::{Sameness, Verification};
use tenure_core::values::grammar::counted;
use tenure_core::values::{Note, Timestamp};
use tokio::time::Instant;

use super::definitions::Defined;
use super::table::{Key, Shape, TableName};
use crate::facts::tables::list;

/// Definitions rest this many times as long as their comparison took, within these bounds.
const DEFINITIONS_FACTOR: u32 = 200;
const DEFINITIONS_REST: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(600)];
/// The same for rows. The work beyond [`SMALL_WORK`] counts for more, because the rows of a large
/// table push those of the applications out of the server's cache.
const SMALL_FACTOR: u32 = 50;
const LARGE_FACTOR: u32 = 1_000;
const SMALL_WORK: Duration = Duration::from_secs(1);
const ROWS_REST: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(86_400)];
/// The pause before a subject is tried again.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// A read fails once or twice when its table is dropped or changed meanwhile.
const FAILURES_MAX: u8 = 3;
/// A switchover has the definitions compared anew only if that takes at most this long. It would
/// otherwise run out of time again and again.
const DEFINITIONS_WITHIN: Duration = Duration::from_secs(2);

/// Something that is compared as a whole.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Subject {
    /// Which schemas there are.
    Schemas,
    Definitions(String),
    Rows(TableName),
}

impl Subject {
    fn schema(&self) -> Option<&String> {
        match self {
            Self::Schemas => None,
            Self::Definitions(schema) | Self::Rows(TableName { schema, .. }) => Some(schema),
        }
    }

    fn is_rows(&self) -> bool {
        matches!(self, Self::Rows(_))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Schemas => f.write_str("the definitions"),
            Self::Definitions(schema) => write!(f, "the definitions in {schema}"),
            Self::Rows(table) => write!(f, "the rows of {table}"),
        }
    }
}

/// How much reason there is to expect a difference. More goes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Doubt {
    #[default]
    None,
    OfServer,
    OfTable,
    /// It may have changed, and nothing of it has been compared since.
    Changed,
    /// Nothing of it has been compared since the adoption.
    Unknown,
}

impl Doubt {
    /// Whether a switchover waits for the next step. For a table that is only the first chunk,
    /// which shows what has hit all rows. The whole table could take hours.
    fn is_urgent(self) -> bool {
        self >= Self::Changed
    }
}

/// The part of an [`Entry`] that outlasts the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// [`Defined::digest`] at the primary.
    definition: String,
    lacks_rollback: bool,
    doubt: Doubt,
    /// When the latest comparison began that found no difference.
    equal_at: Option<Timestamp>,
    difference: Option<String>,
}

#[derive(Debug, Default)]
struct Entry {
    record: Record,
    /// None at once.
    due: Option<Instant>,
    /// It changes when the comparison must begin anew, which makes the step under way void.
    attempt: u64,
    began: Option<Timestamp>,
    cursor: Option<Cursor>,
    work: Duration,
    /// The work of the latest whole comparison.
    took: Duration,
    /// Whether some value before the cursor has changed too often to be compared.
    has_gaps: bool,
    /// Whether another replica had the primary's data where the difference is.
    is_outvoted: bool,
    /// Whether the running verification waits for it.
    is_ordered: bool,
    failures: u8,
    failure: Option<String>,
}

/// How far the rows of a table have been found equal.
#[derive(Debug, Clone)]
pub(super) struct Cursor {
    pub(super) shape: Arc<Shape>,
    pub(super) after: Option<Key>,
    /// How many rows the next chunk has.
    pub(super) chunk: u64,
}

/// The JSON of the file `SERVICE.comparison`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    run: u64,
    records: Vec<(Subject, Record)>,
}

/// One step of the comparison.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) subject: Subject,
    pub(super) cursor: Option<Cursor>,
    /// Whether an operator waits for it.
    pub(super) is_ordered: bool,
    /// Whether a switchover would wait for it.
    pub(super) is_urgent: bool,
    /// When the subject was last found equal.
    pub(super) equal_at: Option<Timestamp>,
    attempt: u64,
}

/// What a step has learnt about the other subjects.
#[derive(Debug)]
pub(super) enum Discovery {
    /// With the rows of each table, if an operator waits.
    Schemas(BTreeSet<String>, BTreeMap<TableName, u64>),
    Tables(String, BTreeMap<String, Defined>),
}

/// The result of a step.
#[derive(Debug)]
pub(super) enum Found {
    /// The subject's end is reached. So many values changed too often to be compared.
    Equal { restless: u32 },
    /// So many more rows are equal.
    Further {
        cursor: Cursor,
        rows: u64,
        restless: u32,
    },
    Differs {
        what: String,
        cursor: Option<Cursor>,
        is_outvoted: bool,
    },
    /// A server has refused a read.
    Failed(String),
    /// Something passing is in the way, such as lag.
    Postponed(String),
}

/// An operator's order to compare everything.
#[derive(Debug)]
struct Order {
    began: Timestamp,
    /// About how many rows there are, and how many of each table are left.
    rows: u64,
    left: BTreeMap<TableName, u64>,
    restless: u32,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Subject, Entry>,
    /// The run of the server's process at the latest observation.
    run: u64,
    order: Option<Order>,
    /// What has kept the latest step from its end.
    postponed: Option<String>,
    /// Why no step can work before an operator has done something.
    pub(super) refused: Option<String>,
    was_rows: bool,
    /// Whether a doubt or a difference has arisen or gone since the latest [`Self::saved`].
    pub(super) has_news: bool,
}

impl Entry {
    fn begin_anew(&mut self) {
        (self.due, self.began, self.cursor) = (None, None, None);
        (self.has_gaps, self.is_outvoted) = (false, false);
        (self.attempt, self.work, self.failures) = (self.attempt + 1, Duration::ZERO, 0);
    }

    fn doubt(&mut self, doubt: Doubt) {
        self.record.doubt = self.record.doubt.max(doubt);
        self.begin_anew();
    }

    fn rest(&mut self, subject: &Subject, now: Instant) {
        let work = std::mem::take(&mut self.work);
        let (rest, [least, most]) = match subject.is_rows() {
            true => (
                work * SMALL_FACTOR + work.saturating_sub(SMALL_WORK) * LARGE_FACTOR,
                ROWS_REST,
            ),
            false => (work * DEFINITIONS_FACTOR, DEFINITIONS_REST),
        };
        (self.due, self.took) = (Some(now + rest.clamp(least, most)), work);
        (self.record.doubt, self.is_ordered) = (Doubt::None, false);
    }
}

impl Ledger {
    pub(super) fn new(saved: Saved) -> Self {
        let entry = |(subject, record)| {
            (
                subject,
                Entry {
                    record,
                    ..Entry::default()
                },
            )
        };
        let mut entries = BTreeMap::from_iter(saved.records.into_iter().map(entry));
        entries.entry(Subject::Schemas).or_insert_with(|| {
            let mut first = Entry::default();
            first.doubt(Doubt::Unknown);
            first
        });
        Self {
            entries,
            run: saved.run,
            ..Self::default()
        }
    }

    pub(super) fn saved(&mut self) -> Saved {
        self.has_news = false;
        let records = self
            .entries
            .iter()
            .map(|(subject, entry)| (subject.clone(), entry.record.clone()));
        Saved {
            run: self.run,
            records: records.collect(),
        }
    }

    // ----- Reasons for doubt -----

    /// Lets everything be compared again soon, and first the tables that `is_suspect` picks.
    fn doubt(&mut self, is_suspect: impl Fn(&TableName, &Record) -> bool) {
        self.has_news = true;
        for (subject, entry) in &mut self.entries {
            match subject {
                Subject::Rows(table) if is_suspect(table, &entry.record) => {
                    entry.doubt(Doubt::OfTable)
                }
                Subject::Schemas | Subject::Definitions(_) | Subject::Rows(_) => {
                    entry.doubt(Doubt::OfServer)
                }
            }
        }
    }

    /// After a maintenance, and at another primary.
    pub(super) fn doubt_all(&mut self) {
        self.doubt(|_, _| false);
    }

    /// Lets the definitions be compared at once, and then each table whose definition has changed.
    pub(super) fn doubt_definitions(&mut self) {
        let all = self.entries.iter_mut();
        let all = Vec::from_iter(all.filter(|(subject, _)| !subject.is_rows()));
        if all.iter().map(|(_, entry)| entry.took).sum::<Duration>() <= DEFINITIONS_WITHIN {
            all.into_iter()
                .for_each(|(_, entry)| entry.doubt(Doubt::Changed));
        }
    }

    pub(super) fn note_replication_error(&mut self, error: &str) {
        self.doubt(|table, _| error.contains(&table.name));
    }

    /// Another run may follow a crash.
    pub(super) fn note_run(&mut self, run: u64) {
        if std::mem::replace(&mut self.run, run) != run {
            self.doubt(|_, record| record.lacks_rollback);
        }
    }

    /// Forgets all results, because the data have been replaced, or are the reference now.
    pub(super) fn forget(&mut self) {
        *self = Self {
            entries: [(Subject::Schemas, Entry::default())].into(),
            has_news: true,
            ..Self::default()
        };
    }

    pub(super) fn is_forgotten(&self) -> bool {
        self.is_empty() && !self.is_unknown()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.len() == 1
    }

    // ----- An operator's order -----

    pub(super) fn verify(&mut self, began: Timestamp) {
        for entry in self.entries.values_mut() {
            entry.begin_anew();
            entry.is_ordered = true;
        }
        (self.postponed, self.refused) = (None, None);
        self.order = Some(Order {
            began,
            rows: 0,
            left: BTreeMap::new(),
            restless: 0,
        });
    }

    /// Ends the wait of an operator, because nothing can be compared.
    pub(super) fn give_up(&mut self, why: &str) {
        self.entries
            .values_mut()
            .for_each(|entry| entry.is_ordered = false);
        self.postponed = Some(why.to_owned());
    }

    pub(super) fn is_verifying(&self) -> bool {
        self.entries.values().any(|entry| entry.is_ordered)
    }

    // ----- The steps -----

    /// The next step, or else when one is due. Definitions and rows take turns, so that many of one
    /// kind do not keep the other waiting.
    pub(super) fn next(&mut self, now: Instant, wall: Timestamp) -> Result<Job, Instant> {
        let (was_rows, soonest) = (
            self.was_rows,
            self.entries.values().filter_map(|entry| entry.due).min(),
        );
        let due = self
            .entries
            .iter_mut()
            .filter(|(_, entry)| entry.due.is_none_or(|due| due <= now));
        let first = due.min_by_key(|(subject, entry)| {
            let urgency = Reverse((entry.is_ordered, entry.record.doubt));
            (
                !entry.record.doubt.is_urgent(),
                subject.is_rows() == was_rows,
                urgency,
                entry.cursor.is_none(),
                entry.due,
                entry.record.equal_at,
            )
        });
        let (subject, entry) = first.ok_or(soonest.unwrap_or(now))?;
        self.was_rows = subject.is_rows();
        entry.began.get_or_insert(wall);
        Ok(Job {
            subject: subject.clone(),
            cursor: entry.cursor.clone(),
            is_ordered: entry.is_ordered,
            is_urgent: entry.record.doubt.is_urgent(),
            equal_at: entry.record.equal_at,
            attempt: entry.attempt,
        })
    }

    /// Whether the next step is taken without a pause.
    pub(super) fn is_hurried(&self, now: Instant) -> bool {
        self.entries.values().any(|entry| {
            let is_due = entry.due.is_none_or(|due| due <= now);
            entry.is_ordered || (is_due && entry.record.doubt.is_urgent())
        })
    }

    pub(super) fn discover(&mut self, job: &Job, discovery: Discovery) {
        let around = self.entries.get(&job.subject).map(|entry| &entry.record);
        // What is new did not exist when this subject was last found equal.
        let equal_at = around.and_then(|record| record.equal_at);
        // A former primary finds all its tables anew, and a switchover must not wait for each.
        let doubt = match around.map(|record| record.doubt) {
            Some(Doubt::Unknown) => Doubt::Unknown,
            Some(Doubt::Changed) if equal_at.is_some() || job.subject == Subject::Schemas => {
                Doubt::Changed
            }
            Some(_) | None => Doubt::OfServer,
        };
        let new = |definition: String| Entry {
            record: Record {
                definition,
                doubt,
                equal_at,
                ..Record::default()
            },
            is_ordered: job.is_ordered,
            ..Entry::default()
        };
        match discovery {
            Discovery::Schemas(schemas, sizes) => {
                self.entries.retain(|subject, _| {
                    subject
                        .schema()
                        .is_none_or(|schema| schemas.contains(schema))
                });
                for schema in schemas {
                    self.entries
                        .entry(Subject::Definitions(schema))
                        .or_insert_with(|| new(String::new()));
                }
                if let Some(order) = self.order.as_mut().filter(|_| job.is_ordered) {
                    (order.rows, order.left) = (sizes.values().sum(), sizes);
                }
            }
            Discovery::Tables(schema, tables) => {
                self.entries.retain(|subject, _| {
                    !matches!(subject, Subject::Rows(table) if table.schema == schema && !tables.contains_key(&table.name))
                });
                for (name, defined) in tables {
                    let subject = Subject::Rows(TableName {
                        schema: schema.clone(),
                        name,
                    });
                    let entry = self
                        .entries
                        .entry(subject)
                        .or_insert_with(|| new(defined.digest.clone()));
                    entry.record.lacks_rollback = !defined.rolls_back;
                    if entry.record.definition != defined.digest {
                        entry.record.definition = defined.digest;
                        entry.doubt(Doubt::Changed);
                        self.has_news = true;
                    }
                }
            }
        }
    }

    /// Takes in the result of a step that has kept the servers busy for `work`.
    pub(super) fn note(&mut self, job: &Job, found: Found, work: Duration, now: Instant) {
        let entry = self.entries.get_mut(&job.subject);
        let Some(entry) = entry.filter(|entry| entry.attempt == job.attempt) else {
            return;
        };
        entry.work += work;
        let (mut rows_done, mut restless_values, known) =
            (u64::MAX, 0, entry.record.difference.clone());
        if !matches!(found, Found::Failed(_) | Found::Postponed(_)) {
            (entry.failures, entry.failure, self.refused) = (0, None, None);
        }
        self.postponed = None;
        match found {
            Found::Equal { restless } => {
                let began = entry.began.take();
                // The difference may be in a value that could not be compared.
                if !std::mem::take(&mut entry.has_gaps) && restless == 0 {
                    (entry.record.equal_at, entry.record.difference) = (began, None);
                }
                (entry.cursor, entry.is_outvoted, restless_values) = (None, false, restless);
                entry.rest(&job.subject, now);
            }
            Found::Further {
                cursor,
                rows,
                restless,
            } => {
                (entry.cursor, rows_done, restless_values) = (Some(cursor), rows, restless);
                entry.has_gaps |= restless > 0;
                if rows > 0 {
                    entry.record.doubt = entry.record.doubt.min(Doubt::OfTable);
                }
            }
            // The next comparison begins at the difference, so that a repair shows soon.
            Found::Differs {
                what,
                cursor,
                is_outvoted,
            } => {
                (entry.record.difference, entry.cursor, entry.is_outvoted) =
                    (Some(what), cursor, is_outvoted);
                entry.work = work;
                entry.rest(&job.subject, now);
            }
            Found::Failed(why) => {
                (entry.cursor, entry.due) = (None, Some(now + AGAIN_AFTER));
                entry.failures = entry.failures.saturating_add(1);
                if entry.failures >= FAILURES_MAX {
                    entry.failure = Some(why);
                    entry.rest(&job.subject, now);
                }
            }
            Found::Postponed(why) => {
                (entry.due, self.postponed, rows_done) = (Some(now + AGAIN_AFTER), Some(why), 0)
            }
        }
        self.has_news |= entry.record.difference != known;
        // A restarted agent would otherwise warn of a first comparison that has ended.
        self.has_news |= job.is_urgent && !entry.record.doubt.is_urgent();
        let has_failed = entry.failures > 0;
        if let Subject::Rows(table) = &job.subject {
            self.count(
                table,
                rows_done,
                restless_values * u32::from(job.is_ordered),
            );
            let definitions = self
                .entries
                .get_mut(&Subject::Definitions(table.schema.clone()));
            if let Some(definitions) = definitions.filter(|_| has_failed) {
                definitions.due = None;
            }
        }
    }

    fn count(&mut self, table: &TableName, rows: u64, restless: u32) {
        let Some(order) = &mut self.order else {
            return;
        };
        order.restless = order.restless.saturating_add(restless);
        if let Some(left) = order.left.get_mut(table) {
            *left = left.saturating_sub(rows);
        }
    }

    // ----- The results -----

    fn differences(&self) -> Option<String> {
        list(
            self.entries
                .values()
                .filter_map(|entry| entry.record.difference.clone()),
        )
    }

    /// The differences, if another replica had the primary's data in each.
    pub(super) fn outvoted(&self) -> Option<String> {
        let mut differing = self
            .entries
            .values()
            .filter(|entry| entry.record.difference.is_some());
        self.differences()
            .filter(|_| differing.all(|entry| entry.is_outvoted))
    }

    /// What needs an operator. A read that fails because a definition differs does not.
    pub(super) fn warning(&self) -> Option<String> {
        let failure = self
            .entries
            .values()
            .find_map(|entry| entry.failure.clone());
        self.refused
            .clone()
            .or(failure.filter(|_| self.differences().is_none()))
    }

    /// Something for which a switchover must wait.
    pub(super) fn awaited(&self) -> Option<String> {
        let mut all = self.entries.iter();
        let (subject, _) = all.find(|(_, entry)| entry.record.doubt.is_urgent())?;
        Some(subject.to_string())
    }

    pub(super) fn is_unknown(&self) -> bool {
        let mut all = self.entries.values();
        all.any(|entry| entry.record.doubt == Doubt::Unknown)
    }

    pub(super) fn sameness(&self) -> Sameness {
        let differs = self.differences();
        let equal_at = self
            .entries
            .values()
            .map(|entry| entry.record.equal_at)
            .min();
        let restless = self.order.as_ref().map_or(0, |order| order.restless);
        let gaps = (restless > 0).then(|| {
            format!(
                "{} changed too often to be compared",
                counted(restless, "value")
            )
        });
        let obstacle = self.warning().or(self.postponed.clone()).or(gaps);
        let verification = self.order.as_ref().map(|order| {
            let done = order.rows - order.left.values().sum::<u64>();
            let percent = done.saturating_mul(99).checked_div(order.rows).unwrap_or(0);
            Verification {
                began: order.began,
                percent: match self.is_verifying() {
                    true => u32::try_from(percent).unwrap_or(99),
                    false => 100,
                },
            }
        });
        Sameness {
            equal_at: equal_at.flatten().filter(|_| differs.is_none()),
            differs: differs.as_deref().map(Note::truncated),
            obstacle: obstacle.as_deref().map(Note::truncated),
            verification,
            ..Sameness::default()
        }
    }
}

#[cfg(test)]
mod tests;
