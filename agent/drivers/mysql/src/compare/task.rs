//! Takes the ledger's steps, one after the other, and pauses so that the applications notice
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::Fellows;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::definitions::{self, Filter};
use super::ledger::{Cursor, Discovery, Found, Job, Subject};
use super::pair::{Halt, Pair};
use super::suspects::{Cells, Verdict};
use super::table::{Key, Shape, TableName};
use super::{Shared, wall_clock};
use crate::connection::Connector;
use crate::settings::Settings;
use crate::sql::Query;
use crate::sql::compare::{self as sql, Rows};

/// The two servers together read for one part in this many of the time.
const SHARE: u32 = 40;
/// After a rest, they may read this long without a pause.
const BURST: Duration = Duration::from_millis(400);
/// Definitions would wait for too long after one long read.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long the read of one chunk should take, in the background and for an operator.
const CHUNK_TAKES: [Duration; 2] = [Duration::from_millis(30), Duration::from_millis(100)];
const CHUNK_MAX: u64 = 1 << 20;
/// A chunk is compared row by row once it has at most this many rows, and this many values.
const PIECE_ROWS: u64 = 1_000;
const PIECE_VALUES: u64 = 20_000;
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The pause between the comparison that has found a difference and the one that confirms it.
const CONFIRM_AFTER: Duration = Duration::from_millis(500);

pub(super) struct Task {
    pub(super) shared: Arc<Shared>,
    pub(super) settings: Arc<Settings>,
    pub(super) primary: Connector,
    pub(super) own: Connector,
    pub(super) fellows: watch::Receiver<Fellows>,
}

impl Task {
    /// Runs until its future is dropped.
    pub(super) async fn run(self) {
        let (mut pair, mut free_at) = (None, Instant::now());
        loop {
            let next = self.shared.ledger.lock().next(Instant::now(), wall_clock());
            let job = match next {
                Ok(job) => job,
                Err(due) => {
                    tokio::select! {
                        () = sleep_until(due) => {}
                        () = self.shared.news.notified() => {}
                    }
                    continue;
                }
            };
            let found = self.step(&job, &mut pair).await;
            let work = pair.as_mut().map_or_default(Pair::take_work);
            let is_broken = matches!(found, Err(Halt::Postponed(_) | Halt::Refused(_)));
            self.note(&job, found, work);
            if let Some(pair) = pair.take_if(|_| is_broken) {
                pair.close().await;
            }
            let now = Instant::now();
            let (credit, debt) = (
                BURST * SHARE,
                if job.is_ordered || job.is_urgent {
                    Duration::ZERO
                } else {
                    work * SHARE
                },
            );
            free_at = (free_at.max(now) + debt).min(now + credit + PAUSE_MAX);
            let pause = (free_at - now).saturating_sub(credit);
            if is_broken {
                sleep(AGAIN_AFTER).await;
            } else if !self.shared.ledger.lock().is_hurried(now) {
                let _order_ends_it = timeout(pause, self.shared.news.notified()).await;
            }
        }
    }

    fn note(&self, job: &Job, found: Result<Found, Halt>, work: Duration) {
        let mut ledger = self.shared.ledger.lock();
        let found = match (found, &job.subject) {
            (Ok(found), _) => found,
            (Err(Halt::Postponed(why)), _) => Found::Postponed(why),
            (Err(Halt::Failed(why)), Subject::Rows(table)) => {
                Found::Failed(format!("the rows of {table} cannot be compared ({why})"))
            }
            (Err(Halt::Failed(why)), Subject::Schemas | Subject::Definitions(_)) => {
                Found::Failed(format!("the definitions cannot be compared ({why})"))
            }
            (Err(why @ Halt::Refused(_)), _) => {
                ledger.refused = Some(why.to_string());
                return ledger.give_up(&why.to_string());
            }
        };
        ledger.note(job, found, work, Instant::now());
    }

    async fn step(&self, job: &Job, pair: &mut Option<Pair>) -> Result<Found, Halt> {
        let pair = match pair {
            Some(pair) => pair,
            None => pair.insert(Pair::open(&self.primary, &self.own).await?),
        };
        match &job.subject {
            Subject::Schemas => self.schemas(job, pair).await,
            Subject::Definitions(schema) => self.definitions(job, schema, pair).await,
            Subject::Rows(table) => self.rows(job, table, pair).await,
        }
    }

    async fn schemas(&self, job: &Job, pair: &mut Pair) -> Result<Found, Halt> {
        let both = [
            pair.primary.read(&sql::schemas()).await?,
            pair.replica.read(&sql::schemas()).await?,
        ];
        let names = both
            .iter()
            .flatten()
            .flatten()
            .map(|row| row.text("name").to_owned());
        let schemas = BTreeSet::from_iter(names.filter(|schema| !self.settings.leaves_out(schema)));
        let mut sizes = BTreeMap::new();
        if job.is_ordered {
            for row in pair.replica.read(&sql::sizes()).await?.concat() {
                let (schema, name) = (row.text("db").to_owned(), row.text("name").to_owned());
                sizes.insert(TableName { schema, name }, row.number("size").unwrap_or(0));
            }
        }
        self.shared
            .ledger
            .lock()
            .discover(job, Discovery::Schemas(schemas, sizes));
        Ok(Found::Equal { restless: 0 })
    }

    async fn definitions(&self, job: &Job, schema: &str, pair: &mut Pair) -> Result<Found, Halt> {
        let filter = Filter {
            settings: &self.settings,
            schema,
            is_same_series: pair.is_same_series(),
        };
        let query = sql::definitions(pair.dialect(), schema);
        let theirs = pair.primary.cells(&query).await?;
        let tables = Discovery::Tables(schema.to_owned(), filter.tables(&theirs));
        self.shared.ledger.lock().discover(job, tables);
        let view = |all: &Cells| filter.apply(all);
        Ok(match self.judge(pair, &query, &theirs, &view).await? {
            Verdict::Equal { restless } => Found::Equal { restless },
            // It may be a change that an operator makes at one server after the other.
            Verdict::Differs(places) => Found::Differs {
                what: definitions::describe(schema, &places),
                cursor: None,
                is_outvoted: false,
            },
        })
    }

    /// Compares one chunk. One that does not agree at once gets smaller, until it is compared row
    /// by row.
    async fn rows(&self, job: &Job, table: &TableName, pair: &mut Pair) -> Result<Found, Halt> {
        let cursor = match job.cursor.clone() {
            Some(cursor) => cursor,
            None => first_cursor(table, pair).await?,
        };
        let (shape, after) = (&*cursor.shape, cursor.after.as_ref());
        let rest = Rows {
            shape,
            after,
            up_to: None,
        };
        let end = boundary(rest, cursor.chunk, pair).await?;
        let rows = Rows {
            up_to: end.as_ref(),
            ..rest
        };
        let (began, piece) = (Instant::now(), piece(shape));
        let (chunk, restless) = if !shape.key.is_empty() && pair.agree(&rows.sum()).await? {
            let takes = CHUNK_TAKES[usize::from(job.is_ordered)];
            (resized(cursor.chunk, began.elapsed(), takes), 0)
        } else if cursor.chunk > piece {
            pair.catch_up().await?;
            let cursor = Cursor {
                chunk: piece.max(cursor.chunk / 8),
                ..cursor.clone()
            };
            return Ok(Found::Further {
                cursor,
                rows: 0,
                restless: 0,
            });
        } else {
            // Rows that have come since the boundary was read need room too.
            let query = if shape.key.is_empty() {
                rows.groups()
            } else {
                rows.each(2 * piece)
            };
            let theirs = pair.primary.cells(&query).await?;
            match self.judge(pair, &query, &theirs, &Cells::clone).await? {
                Verdict::Equal { restless } => (cursor.chunk, restless),
                Verdict::Differs(places) => {
                    let is_outvoted = self.is_outvoted(job, &query).await;
                    let (what, cursor) = (shape.describe(&places), Some(cursor.clone()));
                    return Ok(Found::Differs {
                        what,
                        cursor,
                        is_outvoted,
                    });
                }
            }
        };
        Ok(match end {
            None => Found::Equal { restless },
            Some(end) => Found::Further {
                rows: cursor.chunk,
                cursor: Cursor {
                    after: Some(end),
                    chunk,
                    ..cursor
                },
                restless,
            },
        })
    }

    /// A difference counts only if a second comparison finds it too. That one has connections of
    /// its own, because a session keeps the privileges with which it has begun.
    async fn judge(
        &self,
        pair: &mut Pair,
        query: &Query,
        theirs: &Cells,
        view: &(dyn Fn(&Cells) -> Cells + Sync),
    ) -> Result<Verdict, Halt> {
        let suspected = match pair.settle(query, theirs, view).await? {
            equal @ Verdict::Equal { .. } => return Ok(equal),
            Verdict::Differs(places) => BTreeSet::from_iter(places),
        };
        sleep(CONFIRM_AFTER).await;
        let anew = Pair::open(&self.primary, &self.own).await?;
        let mut places = match anew.settle_once(query, view).await? {
            Verdict::Equal { .. } => Vec::new(),
            Verdict::Differs(places) => places,
        };
        places.retain(|place| suspected.contains(place));
        if places.is_empty() {
            return Err(Halt::Postponed("a difference was not confirmed".to_owned()));
        }
        Ok(Verdict::Differs(places))
    }

    /// Whether another replica has the primary's rows. A copy of a damaged primary would have them
    /// too, so it must have been running since this replica was last equal.
    async fn is_outvoted(&self, job: &Job, query: &Query) -> bool {
        let Some(equal_at) = job.equal_at else {
            return false;
        };
        let witnesses = self.fellows.borrow().witnesses.clone();
        for witness in witnesses {
            let agreeing = async {
                let mut pair = Pair::open(&self.primary, &self.own.to(&witness)).await?;
                let since = Duration::from_millis(wall_clock().0.saturating_sub(equal_at.0));
                let is_independent = pair.replica.uptime().await? > since;
                let verdict = pair.settle_once(query, &Cells::clone).await?;
                Ok::<_, Halt>(is_independent && verdict == Verdict::Equal { restless: 0 })
            };
            if agreeing.await.is_ok_and(|agrees| agrees) {
                return true;
            }
        }
        false
    }
}

async fn first_cursor(table: &TableName, pair: &mut Pair) -> Result<Cursor, Halt> {
    let shape = Shape::read(table, &pair.primary.read(&sql::shape(table)).await?);
    let shape = shape.ok_or_else(|| Halt::Failed("the primary shows no columns".to_owned()))?;
    Ok(Cursor {
        chunk: piece(&shape),
        shape: Arc::new(shape),
        after: None,
    })
}

/// The key at which a chunk ends. None if it takes the rest of the table.
async fn boundary(rest: Rows<'_>, count: u64, pair: &mut Pair) -> Result<Option<Key>, Halt> {
    if rest.shape.key.is_empty() {
        return Ok(None);
    }
    let last = pair.primary.read(&rest.boundary(count)).await?.concat();
    let key = |text| Key::read(text).ok_or_else(|| Halt::Failed("a key cannot be read".to_owned()));
    last.first()
        .map(|row| key(row.text("boundary")))
        .transpose()
}

fn piece(shape: &Shape) -> u64 {
    (PIECE_VALUES / shape.columns.len() as u64).min(PIECE_ROWS)
}

/// The size of the next chunk, which at most doubles.
fn resized(chunk: u64, took: Duration, takes: Duration) -> u64 {
    let fitting = u128::from(chunk) * takes.as_micros() / took.as_micros().max(1);
    u64::try_from(fitting)
        .unwrap_or(u64::MAX)
        .clamp(10, CHUNK_MAX.min(2 * chunk).max(10))
}
