//! Asks the server, its primary and the jobs for what a reading needs.

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::Wait;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_agent::driver::shell::{DriverMemory as _, Tasks as _};
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::Presence;
use tenure_core::failover::store::Aspect;
use tenure_core::values::{Endpoint, Millis};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::Postgres;
use crate::connection::{Connection, Connector, Depth, Error, Session};
use crate::data_files::{DataWatch, unlogged_now};
use crate::facts::jobs::{Job, JobOutput};
use crate::facts::snapshot::Snapshot;
use crate::facts::{Postmaster, ServerState};
use crate::host::find_postmaster;
use crate::memory::{Answers, RunningAnswer};
use crate::sql;

/// How often the agent looks at the files in `pg_wal` and at the configuration, and a standby's
/// agent at the primary.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);

pub(crate) const NOT_LOCAL: &str = "the server's processes are not visible here, so the agent could not fence it. Run the agent \
    on the server's machine, and in the same PID and IPC namespaces";

/// The connection for readings and steps. A call takes it out of the driver and puts it back, so
/// that it is closed if the call is cancelled.
pub(crate) struct Own {
    pub(crate) connection: Connection,
    /// None until the first reading.
    postmaster: Option<Postmaster>,
}

/// Reads a primary in the background, so that one which hangs delays no observation.
pub(crate) struct PrimaryWatch {
    pub(crate) endpoint: Endpoint,
    latest: watch::Receiver<Option<Snapshot>>,
    _task: JoinSet<()>,
}

impl PrimaryWatch {
    pub(crate) fn start(connector: Connector) -> Self {
        let (endpoint, (publish, latest)) = (connector.endpoint.clone(), watch::channel(None));
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connection = None;
            loop {
                // The first reading waits too, because writers wait for the processor in a
                // failover.
                sleep(UPKEEP_EVERY).await;
                publish.send_replace(read_primary(&connector, &mut connection).await.ok());
            }
        });
        Self {
            endpoint,
            latest,
            _task: task,
        }
    }

    /// The reading that has come since the last call.
    fn news(&mut self) -> Option<Snapshot> {
        let latest = self.latest.borrow_and_update();
        latest.has_changed().then(|| latest.clone()).flatten()
    }
}

async fn read_primary(
    connector: &Connector,
    kept: &mut Option<Connection>,
) -> Result<Snapshot, Error> {
    let mut connection = match kept.take().filter(Connection::is_open) {
        Some(connection) => connection,
        None => connector.open(Session::Other).await?,
    };
    let snapshot = connection.snapshot(Depth::WithRetention).await?;
    *kept = Some(connection);
    Ok(snapshot)
}

impl Postgres {
    /// Opens the connection for steps. No earlier one can change anything after this.
    async fn claim(&self) -> Result<Own, Error> {
        let connection = self.connector.open(Session::Steps).await?;
        let (began, within) = (Instant::now(), self.connector.answer_within);
        while connection.ask::<u64>(&sql::end_earlier_steps()).await? > 0 {
            if began.elapsed() >= within {
                return Err(ConnectionError::Timeout(within).into());
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(Own {
            connection,
            postmaster: None,
        })
    }

    async fn read_own(&mut self, depth: Depth) -> Result<(Snapshot, Postmaster), Error> {
        let mut kept = self.own.take().filter(|own| own.connection.is_open());
        let read = match &mut kept {
            Some(own) => Some(own.connection.snapshot(depth).await),
            None => None,
        };
        let (mut own, snapshot) = match kept.zip(read) {
            // Anybody may end a session. Only a new one shows whether the server is gone.
            None | Some((_, Err(Error::Connection(ConnectionError::Unreachable(_))))) => {
                let mut own = self.claim().await?;
                // This may be a new process, whose first report must show a pending restart.
                let snapshot = own.connection.snapshot(Depth::Whole).await?;
                (own, snapshot)
            }
            Some((own, snapshot)) => (own, snapshot?),
        };
        let postmaster = match own.postmaster.clone() {
            Some(postmaster) => postmaster,
            None => {
                let found =
                    find_postmaster(&snapshot.server).ok_or_else(|| ConnectionError::Server {
                        code: 0,
                        message: NOT_LOCAL.to_owned(),
                    })?;
                self.shell.supervisor().watch(LocalProcess::open(found.pid));
                own.postmaster.insert(found).clone()
            }
        };
        self.own = Some(own);
        Ok((snapshot, postmaster))
    }

    /// Takes the results of the jobs that have ended.
    fn ended_jobs(&mut self) -> Vec<(Job, Result<JobOutput, StoreError>)> {
        let mut ended = Vec::new();
        self.jobs.retain(|job, task| match task.state() {
            LongStepState::Running { .. } => true,
            LongStepState::Idle => false,
            LongStepState::Done { output, .. } => {
                ended.push((*job, Ok(output)));
                false
            }
            LongStepState::Failed { error, .. } => {
                ended.push((*job, Err(error)));
                false
            }
        });
        ended
    }

    pub(crate) async fn ask(&mut self, purpose: Purpose<'_>) -> Result<Answers, StoreError> {
        // This starts the watch for the exit.
        self.shell.supervisor().probe();
        // A job's end must not be paired with a reading from before it. It is noted at once,
        // because this call may be cancelled.
        let ended = self.ended_jobs();
        self.remember(|memory, now| memory.jobs_ended(ended, now));
        let is_last_look = matches!(purpose, Purpose::Goal(_, Aspect::Pause))
            && self.shell.memory().is_last_look_due();
        if is_last_look {
            self.look_for_unlogged().await;
        }
        let depth = match purpose {
            Purpose::Observation if self.upkeep.is_due(UPKEEP_EVERY) => Depth::Whole,
            Purpose::Goal(..) if is_last_look => Depth::WithRetention,
            Purpose::Observation | Purpose::Goal(..) => Depth::Usual,
        };
        let (mut own, mut postmaster) = match (self.read_own(depth).await, purpose) {
            (Ok(read), _) => read,
            (Err(error @ Error::Connection(_)), Purpose::Goal(..)) => {
                return Err(error.about(&self.connector.endpoint, "reading its state"));
            }
            (Err(error), _) => {
                let state = self.without_answer(error).await;
                let primary = self.primary_watch.as_mut().and_then(PrimaryWatch::news);
                return Ok(Answers::Other(state, primary.map(Box::new)));
            }
        };
        self.shell.supervisor().note_running();
        let primary = match purpose {
            Purpose::Observation => self
                .primary_watch
                .as_mut()
                .and_then(PrimaryWatch::news)
                .map(Ok),
            Purpose::Goal(goal, aspect) => {
                match self.shell.memory().primary_to_read(&own, goal, aspect) {
                    Some(primary) => {
                        let read = self.read_own(Depth::WithRetention).await;
                        (own, postmaster) = read.map_err(|why| {
                            why.about(&self.connector.endpoint, "reading its state")
                        })?;
                        Some(self.read_primary(primary).await)
                    }
                    None => None,
                }
            }
        };
        self.explain_wait(&own);
        self.hear_of_data_files();
        Ok(Answers::Running(Box::new(RunningAnswer {
            own,
            postmaster,
            primary,
            probe: self.shell.supervisor().probe().status(),
            deposal_due: self.shell.supervisor().deposer.due(),
        })))
    }

    /// A table that has got its rows since the latest look would otherwise be emptied unasked.
    async fn look_for_unlogged(&mut self) {
        // A stuck primary is replaced whatever that loses, and would only delay this.
        if self.shell.supervisor().probe().status().stalled == Millis(0) {
            let unlogged = unlogged_now(&self.connector).await;
            self.remember(|memory, _| memory.hear_last_look(unlogged));
        }
    }

    fn hear_of_data_files(&mut self) {
        let start = || DataWatch::start(self.connector.clone());
        if let Some(found) = self.data_watch.get_or_insert_with(start).news() {
            self.remember(|memory, _| memory.hear_of_data_files(found));
        }
    }

    async fn read_primary(&mut self, primary: &Endpoint) -> Result<Snapshot, String> {
        let mut kept = self
            .upstream
            .take()
            .filter(|(to, _)| to == primary)
            .map(|(_, kept)| kept);
        let read = read_primary(&self.connector.to(primary), &mut kept).await;
        self.upstream = kept.map(|kept| (primary.clone(), kept));
        read.map_err(|why| format!("the primary {primary} cannot be read ({why})"))
    }

    /// A commit that waits for standbys is on the primary's disk, so the primary is not to blame.
    fn explain_wait(&mut self, own: &Snapshot) {
        let probe = self.shell.supervisor().probe();
        if let Some(pid) = probe
            .overdue()
            .filter(|pid| own.status.waiting_probes.contains(pid))
        {
            let wait = Wait {
                why: "commits wait for a standby to acknowledge them".to_owned(),
                excused: Duration::MAX,
            };
            probe.waits_for(pid, wait);
        }
    }

    async fn without_answer(&mut self, error: Error) -> ServerState {
        let run = self.shell.memory().run_number();
        let supervisor = self.shell.supervisor();
        let error = match error {
            Error::NotOpen(_) if !self.exit.has_postmaster() => {
                supervisor.note_running();
                return ServerState::Starting;
            }
            error @ (Error::NotOpen(_) | Error::Statement { .. } | Error::Connection(_)) => {
                error.into()
            }
        };
        match &error {
            ConnectionError::Refused if self.exit.is_gone_soon().await => {
                supervisor.note_refusal().await;
                ServerState::Stopped(Box::new(supervisor.exited()))
            }
            ConnectionError::Refused if !self.exit.has_postmaster() => {
                let why = "the postmaster is gone, but another process of the server still runs";
                ServerState::Orphaned(Box::new(supervisor.unanswered(run, Presence::Unknown, why)))
            }
            ConnectionError::Denied(_)
            | ConnectionError::Refused
            | ConnectionError::Unreachable(_)
            | ConnectionError::Timeout(_)
            | ConnectionError::Server { .. } => {
                ServerState::Unanswered(Box::new(supervisor.unseen(run, &error)))
            }
        }
    }
}
