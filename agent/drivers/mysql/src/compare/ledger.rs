//! What has been compared when and with which result, and what comes next. It does no IO.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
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

/// How much reason there is to expect a difference. More goes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Doubt {
    #[default]
    None,
    OfServer,
    OfTable,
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
        self.due = Some(now + rest.clamp(least, most));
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
        entries.entry(Subject::Schemas).or_default();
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
        *self = Self::new(Saved::default());
        self.has_news = true;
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
            equal_at: entry.record.equal_at,
            attempt: entry.attempt,
        })
    }

    pub(super) fn discover(&mut self, job: &Job, discovery: Discovery) {
        // What is new did not exist when this subject was last found equal.
        let equal_at = self
            .entries
            .get(&job.subject)
            .and_then(|entry| entry.record.equal_at);
        let new = |definition: String| Entry {
            record: Record {
                definition,
                doubt: Doubt::OfServer,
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
                        entry.doubt(Doubt::OfTable);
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
                restless: order.restless,
            }
        });
        Sameness {
            equal_at: equal_at.flatten().filter(|_| differs.is_none()),
            differs: differs.as_deref().map(Note::truncated),
            obstacle: obstacle.as_deref().map(Note::truncated),
            verification,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EQUAL: Found = Found::Equal { restless: 0 };

    /// Takes every step that is due. The tables `a` and `b` are defined as `digests` says, and
    /// `of_b` is the result for the rows of `b`. Returns the tables in the order of their steps.
    fn run(ledger: &mut Ledger, at: u64, digests: [&str; 2], of_b: impl Fn() -> Found) -> String {
        let (now, mut order) = (Instant::now() + Duration::from_secs(at), String::new());
        while let Ok(job) = ledger.next(now, Timestamp(at)) {
            let defined = |(name, digest): (&str, &str)| {
                let digest = digest.to_owned();
                (
                    name.to_owned(),
                    Defined {
                        digest,
                        rolls_back: true,
                    },
                )
            };
            let tables = ["a", "b"].into_iter().zip(digests).map(defined).collect();
            let mut found = EQUAL;
            match &job.subject {
                Subject::Schemas => ledger.discover(
                    &job,
                    Discovery::Schemas(["app".to_owned()].into(), BTreeMap::new()),
                ),
                Subject::Definitions(schema) => {
                    ledger.discover(&job, Discovery::Tables(schema.clone(), tables))
                }
                Subject::Rows(table) => {
                    order += &table.name;
                    found = if table.name == "b" { of_b() } else { EQUAL };
                }
            }
            ledger.note(&job, found, Duration::ZERO, now);
        }
        order
    }

    fn compared() -> Ledger {
        let mut ledger = Ledger::new(Saved::default());
        assert_eq!(ledger.sameness().equal_at, None);
        assert_eq!(run(&mut ledger, 0, ["1", "1"], || EQUAL), "ab");
        assert_eq!(ledger.sameness().equal_at, Some(Timestamp(0)));
        ledger
    }

    fn restarted(ledger: &mut Ledger) -> Ledger {
        let json = serde_json::to_string(&ledger.saved()).unwrap();
        Ledger::new(serde_json::from_str(&json).unwrap())
    }

    fn differs(is_outvoted: bool) -> Found {
        let what = "the rows of app.b".to_owned();
        Found::Differs {
            what,
            cursor: None,
            is_outvoted,
        }
    }

    #[test]
    fn a_table_whose_definition_has_changed_does_not_wait_for_its_turn() {
        let mut ledger = compared();
        assert_eq!(run(&mut ledger, 6, ["1", "1"], || EQUAL), "");
        assert_eq!(run(&mut ledger, 12, ["1", "2"], || EQUAL), "b");
    }

    #[test]
    fn a_doubt_and_a_difference_survive_a_restart() {
        let mut ledger = compared();
        ledger.note_replication_error("no such row in b");
        let mut ledger = restarted(&mut ledger);
        assert_eq!(run(&mut ledger, 1, ["1", "1"], || differs(true)), "ba");
        assert!(ledger.outvoted().is_some());
        let mut ledger = restarted(&mut ledger);
        assert_eq!(
            (ledger.sameness().differs.is_some(), ledger.outvoted()),
            (true, None)
        );
        run(&mut ledger, 2, ["1", "1"], || EQUAL);
        assert_eq!(ledger.sameness().differs, None);
    }

    #[test]
    fn a_value_that_changes_too_often_is_not_taken_for_equal() {
        let mut ledger = compared();
        run(&mut ledger, 20, ["1", "1"], || differs(false));
        ledger.verify(Timestamp(21));
        run(&mut ledger, 21, ["1", "1"], || Found::Equal { restless: 1 });
        let found = ledger.sameness();
        assert!(
            found.differs.is_some() && found.obstacle.is_some(),
            "{found:?}"
        );

        let mut ledger = compared();
        run(&mut ledger, 20, ["1", "1"], || Found::Equal { restless: 1 });
        assert_eq!(ledger.sameness().equal_at, Some(Timestamp(0)));
    }

    #[test]
    fn a_table_that_cannot_be_read_ends_a_verification_with_its_name() {
        let mut ledger = compared();
        ledger.verify(Timestamp(1));
        for at in [1, 4, 7] {
            assert!(ledger.is_verifying() && ledger.warning().is_none());
            run(&mut ledger, at, ["1", "1"], || {
                Found::Failed("app.b is corrupt".to_owned())
            });
        }
        let found = ledger.sameness();
        assert_eq!(found.verification.map(|ordered| ordered.percent), Some(100));
        assert_eq!(found.obstacle, Some(Note::truncated("app.b is corrupt")));
        assert_eq!(found.equal_at, Some(Timestamp(0)));
    }
}
