//! The driver of PostgreSQL 15 to 19: how the agent promotes, fences and attaches a server.
//!
//! `read.rs` asks the server, and `memory.rs` turns the answers into `facts/`. `plan/` chooses each
//! step from those, and `run/` takes it. `sql/` has every statement that the agent sends, and
//! `host/` all that it does past the server.
//!
//! # What it relies on
//!
//! * **The fence ends all processes** (`host/processes.rs`), because no setting makes a primary
//!   refuse every write. The server then starts as a standby of nobody. `standby.signal` exists at
//!   all times, which a running primary ignores, so any restart is a fence too. The agent tries all
//!   of this every few seconds (`host/trial.rs`).
//! * So a server is promoted at most once in an epoch, and each epoch has one timeline. **A
//!   position is that timeline and an LSN** (`facts/history.rs`). A standby counts the WAL that it
//!   has received, because it has acknowledged it, and replays it before it takes writes. After a
//!   start it has no position until it has replayed the WAL that it has, which a partly received
//!   segment can hide from it (`host/segment.rs`).
//! * **Commits wait for a quorum** of the members: `synchronous_standby_names = 'ANY n (…)'`. Only
//!   a standby whose agent has compared it with this very primary has a name from that list
//!   (`facts/names.rs`). The list is in force before a promotion, and is empty only if no commit is
//!   meant to wait.
//! * **No client can end that wait,** because each session loads the library in `guard/`. Where it
//!   cannot, the proxies send barriers instead (`tools/protect.rs`).
//! * Each process is a new run. A primary that syncs each commit continues its earlier run if it
//!   comes back with a position that it had a few seconds before.
//! * Every instance keeps the WAL that the others and the archive need (`plan/slots.rs`).
//!   `facts/left_behind.rs` lists what a move loses all the same.

mod admission;
mod barrier;
mod connection;
mod conninfo;
mod data_files;
mod facts;
mod host;
mod machine;
mod memory;
#[cfg(test)]
mod model;
mod pgbouncer;
mod plan;
mod read;
#[cfg(test)]
mod released;
mod run;
mod settings;
mod sql;
mod tools;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::clients::Poolers;
use tenure_agent::driver::health::Every;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::shell::{self, Database, DriverMemory as _, Machine, Shell, Tasks};
use tenure_agent::driver::{
    Driver, DriverKind, InstanceAt, Journal, LongStep, ProxyBarriers, SettingsError,
};
use tenure_client::store::{Purpose, StoreError, WriteAccess};
use tenure_core::failover::store::{Observation, StoreRequest};
use tenure_core::records::Unfit;
use tenure_core::values::{Endpoint, Millis};
use tokio::sync::Notify;

use connection::{Connection, Connector, Session};
use facts::jobs::{Job, JobOutput};
use facts::{Notes, Reading};
use host::ExitProof;
use memory::{FenceOrder, Memory, Stopped, Wishes};
use plan::Step;
use read::{Own, PrimaryWatch};
use settings::Settings;

/// The driver `postgres`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: machine::DRIVER,
    barriers: ProxyBarriers::Optional(barrier::barriers),
    needs_agent: false,
    connects_to_others: true,
    make,
    tools: Some(tools::make),
    machine: Some(&machine::MACHINE),
};

/// How long a server may be silent while its postmaster is busy, as in a storm of connections.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// One server: the [`Memory`], and the connections and tasks around it.
struct Postgres {
    settings: Arc<Settings>,
    shell: Shell<Memory>,
    connector: Connector,
    own: Option<Own>,
    /// The connection to the primary that the instance is being attached to.
    upstream: Option<(Endpoint, Connection)>,
    primary_watch: Option<PrimaryWatch>,
    /// None until the server has answered.
    data_watch: Option<data_files::DataWatch>,
    upkeep: Every,
    /// A clone of the one that the supervisor's probe uses.
    writer: run::probe::MessageWriter,
    exit: ExitProof,
    jobs: BTreeMap<Job, LongStep<(), JobOutput>>,
    job_ended: Arc<Notify>,
}

fn make(instance: InstanceAt, table: toml::Table) -> Result<Driver, SettingsError> {
    let settings = Arc::new(Settings::parse(instance, table)?);
    let (journal, intents) = Journal::<Notes>::open(&settings.instance);
    let (notes, connector) = (journal.notes().clone(), Connector::new(&settings));
    let exit = ExitProof::new(connector.clone());
    exit.watch(notes.postmaster.as_ref(), false);
    let writer = run::probe::MessageWriter::new(connector.clone());
    let mut supervisor = Supervisor::new(
        &settings.instance,
        connector.endpoint.clone(),
        settings.common.process.clone(),
        TIME_LIMIT,
        exit.clone(),
        writer.clone(),
    );
    supervisor.clients.poolers = Poolers::new(
        settings.poolers.clone(),
        settings.pause_within,
        notes.is_resume_due,
    );
    let memory = Memory::new(Arc::clone(&settings), notes);
    let postgres = Postgres {
        settings,
        shell: Shell::new(memory, journal, supervisor),
        connector,
        own: None,
        upstream: None,
        primary_watch: None,
        data_watch: None,
        upkeep: Every::default(),
        writer,
        exit,
        jobs: BTreeMap::new(),
        job_ended: Arc::default(),
    };
    Ok(shell::driver(postgres, intents))
}

impl Tasks for Postgres {
    type Memory = Memory;
    type Host = Machine<Notes>;

    fn shell(&mut self) -> &mut Shell<Memory> {
        &mut self.shell
    }

    fn carry_out(&mut self, wishes: Wishes) {
        let known = self.shell.memory().known();
        self.jobs.retain(|job, _| known.jobs.is_running(*job));
        self.exit
            .watch(known.notes.postmaster.as_ref(), wishes.is_exit_planned);
        self.shell.supervisor().keep_probing(wishes.probe);
        if self.primary_watch.as_ref().map(|watch| &watch.endpoint) != wishes.watch.as_ref() {
            self.primary_watch = wishes
                .watch
                .map(|primary| PrimaryWatch::start(self.connector.to(&primary)));
        }
    }
}

impl Database for Postgres {
    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Reading, StoreError> {
        let answers = self.ask(purpose).await?;
        Ok(self.remember(|memory, now| memory.interpret(answers, now)))
    }

    async fn take(
        &mut self,
        step: &Step,
        reading: &Reading,
        (): (),
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.run_step(step, reading.facts(), access).await
    }

    async fn fence(
        &mut self,
        order: FenceOrder,
        access: &WriteAccess,
    ) -> Result<Stopped, StoreError> {
        self.fence_server(order, access).await
    }

    fn complete(&mut self, reading: &Reading, seen: &mut Observation) {
        // The leader would otherwise take the WAL of older sessions as a sign of life.
        if seen.stalled > Millis(0) && self.writer.is_refused() {
            seen.facts.unfit = Some(Unfit::Writes);
        }
        let postmaster = self.shell.memory().notes().postmaster.as_ref();
        let process = postmaster.map(|postmaster| postmaster.pid);
        let supervisor = self.shell.supervisor();
        if reading.facts().is_some() {
            supervisor.position = seen.position.clone();
        }
        supervisor.saw(seen, process);
        supervisor.clients.report(seen);
        let may_be_paused = supervisor.clients.poolers.may_be_paused();
        self.remember(|memory, _| memory.note_poolers(may_be_paused));
    }

    async fn answers(&mut self, primary: &Endpoint) -> bool {
        let opened = self.connector.to(primary).open(Session::Other).await;
        opened.err().is_none_or(|why| why.is_answer())
    }

    fn chosen(&mut self) {
        self.remember(|memory, _| memory.note_chosen());
    }

    async fn restart(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        // The operator may have changed the files a moment ago.
        self.upkeep = Every::default();
        let reading = self.read(Purpose::Observation).await?;
        let step = self.shell.memory().restart_step(&reading)?;
        shell::run(self, &step, &reading, access).await
    }

    async fn changed(&mut self) {
        self.job_ended.notified().await;
    }

    fn concluded(&mut self, _: &StoreRequest, error: Option<&StoreError>) {
        if error.is_none() {
            self.upstream = None;
        }
    }
}
