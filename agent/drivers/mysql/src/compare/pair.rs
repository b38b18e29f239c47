//! The connections to a primary and to one replica, and the reads that keep them in step.

use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tokio::time::{Instant, sleep};

use super::source;
use super::suspects::{Cells, Suspects, Verdict};
use crate::connection::{Connection, Connector};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::row::{ResultSets, Row};
use crate::sql::{self, Query};

/// A table without a key is read in one statement.
const READ_WITHIN: Duration = Duration::from_secs(6 * 3_600);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A read that takes this long looks this often whether it holds somebody up.
const YIELDS_AFTER: Duration = Duration::from_millis(200);
/// How long the comparison waits for the replica, or for the primary's next test write.
const IN_STEP_WITHIN: Duration = Duration::from_secs(10);
/// How often both servers are read at once in each window, if a value keeps changing.
const SAMPLES: u8 = 8;
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// The errors of a read that has waited for a lock, was ended, or met a shutdown.
const PASSING: [u16; 6] = [1205, 1213, 1317, 1927, 1053, 3024];

/// Why a step has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum Halt {
    /// A server has refused a read.
    #[error("{0}")]
    Failed(String),
    /// It will pass. The connections must not be used again.
    #[error("{0}")]
    Postponed(String),
    /// No step can work before an operator has changed the agent's account.
    #[error(
        "the data are not compared with the primary's, because {0}. Run `tenure adopt` again on each machine"
    )]
    Refused(String),
}

/// One server.
pub(super) struct Side {
    connector: Connector,
    connection: Connection,
    /// The first two numbers of its version.
    series: Vec<String>,
    /// How long its reads have taken.
    work: Duration,
}

/// Ends a read at the server if it is dropped before the answer.
struct Unanswered(Option<(Connector, u32)>);

impl Drop for Unanswered {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Handle::try_current().ok();
        if let Some(((connector, id), runtime)) = self.0.take().zip(runtime) {
            runtime.spawn(async move {
                let mut connection = connector.open().await.ok()?;
                let _may_have_ended = connection
                    .query(&sql::compare::end_own_read(id), ANSWER_WITHIN)
                    .await;
                connection.close().await;
                Some(())
            });
        }
    }
}

/// Returns once a statement waits for a table, or the server no longer answers.
async fn until_in_the_way(connector: &Connector) -> Result<(), ConnectionError> {
    sleep(YIELDS_AFTER).await;
    let mut connection = connector.open().await?;
    let waiting = sql::compare::waits_for_a_table();
    while connection
        .query(&waiting, ANSWER_WITHIN)
        .await?
        .concat()
        .is_empty()
    {
        sleep(YIELDS_AFTER).await;
    }
    connection.close().await;
    Ok(())
}

fn halt(connector: &Connector, error: &ConnectionError) -> Halt {
    let why = format!("{}: {error}", connector.endpoint);
    match error {
        ConnectionError::Server { code, .. } if !PASSING.contains(code) => Halt::Failed(why),
        ConnectionError::Server { .. }
        | ConnectionError::Refused
        | ConnectionError::Unreachable(_)
        | ConnectionError::Timeout(_)
        | ConnectionError::Denied(_) => Halt::Postponed(why),
    }
}

impl Side {
    pub(super) async fn open(connector: Connector) -> Result<Self, Halt> {
        let opened = connector.open().await;
        let connection = opened.map_err(|why| match why {
            ConnectionError::Denied(_) => {
                Halt::Refused(format!("{} refuses the agent ({why})", connector.endpoint))
            }
            ConnectionError::Refused
            | ConnectionError::Unreachable(_)
            | ConnectionError::Timeout(_)
            | ConnectionError::Server { .. } => {
                Halt::Postponed(format!("{}: {why}", connector.endpoint))
            }
        })?;
        let mut side = Self {
            connector,
            connection,
            series: Vec::new(),
            work: Duration::ZERO,
        };
        let said = side.ask(&sql::compare::begin(), ANSWER_WITHIN).await?;
        if !said.is_on("allowed") {
            side.connection.close().await;
            let (lacked, server) = (sql::COMPARES.privileges, side.connector.endpoint);
            return Err(Halt::Refused(format!(
                "the agent's account lacks {lacked} on {server}"
            )));
        }
        side.series = said
            .text("version")
            .split('.')
            .take(2)
            .map(str::to_owned)
            .collect();
        Ok(side)
    }

    /// The first row of the answer to a question that reads no table of an application.
    async fn ask(&mut self, query: &Query, within: Duration) -> Result<Row, Halt> {
        let answers = self.connection.query(query, within).await;
        let answers = answers
            .map_err(|why| Halt::Postponed(format!("{}: {why}", self.connector.endpoint)))?;
        Ok(answers.into_iter().flatten().next().unwrap_or_default())
    }

    /// A read keeps a change of its table waiting, and all other statements behind that. So it
    /// gives way.
    pub(super) async fn read(&mut self, query: &Query) -> Result<ResultSets, Halt> {
        let (began, connector) = (Instant::now(), &self.connector);
        let mut unanswered = Unanswered(Some((connector.clone(), self.connection.id())));
        let answers = tokio::select! {
            answers = self.connection.query(query, READ_WITHIN) => answers,
            ended = until_in_the_way(connector) => {
                self.work += began.elapsed();
                return Err(Halt::Postponed(match ended {
                    Ok(()) => format!("a statement waits for a table at {}", connector.endpoint),
                    Err(why) => format!("{}: {why}", connector.endpoint),
                }));
            }
        };
        unanswered.0 = None;
        self.work += began.elapsed();
        answers.map_err(|why| halt(connector, &why))
    }

    pub(super) async fn cells(&mut self, query: &Query) -> Result<Cells, Halt> {
        let mut cells = Cells::new();
        for row in self.read(query).await?.into_iter().flatten() {
            let (name, digest) = (row.text("cell"), row.text("digest"));
            let digest = match row.text("source") {
                "" => digest.to_owned(),
                text => source::add_digest(cells.get(name), name, digest, text),
            };
            cells.insert(name.to_owned(), digest);
        }
        Ok(cells)
    }

    /// For how long the server has been running.
    pub(super) async fn uptime(&mut self) -> Result<Duration, Halt> {
        let said = self.ask(&sql::compare::uptime(), ANSWER_WITHIN).await?;
        Ok(Duration::from_secs(said.number("value").unwrap_or(0)))
    }

    async fn test_write(&mut self) -> Result<(Option<u64>, Option<u64>), Halt> {
        let row = self.ask(&sql::read_test_write(), ANSWER_WITHIN).await?;
        Ok((row.number("epoch"), row.number("written")))
    }
}

pub(super) struct Pair {
    pub(super) primary: Side,
    pub(super) replica: Side,
}

impl Pair {
    pub(super) async fn open(primary: &Connector, replica: &Connector) -> Result<Self, Halt> {
        Ok(Self {
            replica: Side::open(replica.clone()).await?,
            primary: Side::open(primary.clone()).await?,
        })
    }

    pub(super) async fn close(self) {
        tokio::join!(
            self.primary.connection.close(),
            self.replica.connection.close()
        );
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.primary.connection.dialect
    }

    pub(super) fn is_same_series(&self) -> bool {
        self.primary.series == self.replica.series
    }

    /// How long both together have read since the latest call.
    pub(super) fn take_work(&mut self) -> Duration {
        std::mem::take(&mut self.primary.work) + std::mem::take(&mut self.replica.work)
    }

    /// Whether both give the same answer now. A no may be due to a write that is under way.
    pub(super) async fn agree(&mut self, query: &Query) -> Result<bool, Halt> {
        match tokio::join!(self.primary.cells(query), self.replica.cells(query)) {
            (Err(why), _) | (_, Err(why @ (Halt::Postponed(_) | Halt::Refused(_)))) => Err(why),
            // The replica may not have applied a change of the table yet.
            (Ok(theirs), own) => Ok(own.is_ok_and(|own| own == theirs)),
        }
    }

    /// Waits until the replica has applied all that the primary has logged by now.
    pub(super) async fn catch_up(&mut self) -> Result<(), Halt> {
        let (dialect, behind) = (self.dialect(), || {
            Halt::Postponed("the replica is too far behind".to_owned())
        });
        let logged = self
            .primary
            .ask(&sql::compare::logged(dialect), ANSWER_WITHIN)
            .await?;
        let logged = Gtids::read(dialect, logged.text("done")).ok_or_else(behind)?;
        let waiting = sql::await_applied(dialect, &logged, IN_STEP_WITHIN);
        let said = self
            .replica
            .ask(&waiting, IN_STEP_WITHIN + ANSWER_WITHIN)
            .await?;
        (said.first() == "0").then_some(()).ok_or_else(behind)
    }

    /// Waits until the primary shows all that the replica has applied by now. A replica applies a
    /// commit that still waits for its acknowledgement, and no GTID tells when that has ended. But
    /// commits become visible in their order, so the next test write does.
    async fn overtake(&mut self) -> Result<(), Halt> {
        let (applied, until) = (
            self.replica.test_write().await?,
            Instant::now() + IN_STEP_WITHIN,
        );
        while self.primary.test_write().await? <= applied {
            if Instant::now() >= until {
                return Err(Halt::Postponed(
                    "the primary makes no test writes".to_owned(),
                ));
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// As [`Self::settle`], and closes the connections.
    pub(super) async fn settle_once(
        mut self,
        query: &Query,
        view: &(dyn Fn(&Cells) -> Cells + Sync),
    ) -> Result<Verdict, Halt> {
        let first = self.primary.cells(query).await?;
        let verdict = self.settle(query, &first, view).await;
        self.close().await;
        verdict
    }

    /// Clears the values that keep changing. Readings at the same moment are likely to be equal.
    async fn sample(
        &mut self,
        query: &Query,
        suspects: &mut Suspects,
        view: &(dyn Fn(&Cells) -> Cells + Sync),
    ) -> Result<(), Halt> {
        for _ in 0..SAMPLES {
            if !suspects.has_changing() {
                break;
            }
            let (theirs, own) = tokio::join!(self.primary.cells(query), self.replica.cells(query));
            suspects.clear(&view(&theirs?), &view(&own?));
        }
        Ok(())
    }

    /// Compares the cells of a query, as far as `view` keeps them. `first` is the primary's answer.
    pub(super) async fn settle(
        &mut self,
        query: &Query,
        first: &Cells,
        view: &(dyn Fn(&Cells) -> Cells + Sync),
    ) -> Result<Verdict, Halt> {
        self.catch_up().await?;
        let mut suspects =
            Suspects::between(&view(first), &view(&self.replica.cells(query).await?));
        if let Some(verdict) = suspects.verdict() {
            return Ok(verdict);
        }
        let mut before = view(&self.primary.cells(query).await?);
        loop {
            self.catch_up().await?;
            let own = view(&self.replica.cells(query).await?);
            suspects.clear(&before, &own);
            if suspects.verdict().is_none() {
                self.overtake().await?;
                let after = view(&self.primary.cells(query).await?);
                suspects.add(&before, &own, &after);
                self.sample(query, &mut suspects, view).await?;
                before = after;
            }
            if let Some(verdict) = suspects.verdict() {
                return Ok(verdict);
            }
        }
    }
}
