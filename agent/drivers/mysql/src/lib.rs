//! The driver of MariaDB and MySQL: how the agent promotes, fences, pauses and attaches an
//! instance.
//!
//! `read/` asks the instance, and `memory.rs` turns its `answers.rs` into `facts/`. `plan/` chooses
//! each step from those, and `run/` takes it. Only `read/`, `run/` and this file do IO. `sql.rs`
//! has every statement that the agent sends. `plan/rejoin.rs` tells what happens to an instance
//! that returns with writes of its own.
//!
//! # What it relies on
//!
//! * The fence is `read_only` (MySQL: `super_read_only`). Setting it waits for running commits and
//!   blocks new ones. The agent ends connections that delay it. Writers' accounts must have neither
//!   `SUPER` nor `READ ONLY ADMIN` (MySQL: `CONNECTION ADMIN`), because these rights write past the
//!   fence.
//! * The server's configuration file sets `read_only`. So a restarted server takes no writes until
//!   the agent promotes it. The agent asks the server's program about that every few seconds
//!   (`restart`).
//! * A position is the epoch written into the data, and the number of transactions (`lineage`,
//!   `gtid`). A replica counts all transactions that it received, because it acknowledged them. It
//!   applies them before it takes writes. Before it follows another primary, it applies them or
//!   begins a new run (`plan`). It also begins one if anybody else makes it discard them
//!   (`relay_log`).
//! * Commits wait for the acknowledgements in force: semi-synchronous replication at `AFTER_SYNC`.
//!   The timeout is the longest possible, so commits never fall back to no wait. The agent sets
//!   this before it lets writes in, and changes the number on a serving primary when the leader
//!   says so (`plan`). Otherwise it ends a wait only by disconnecting the clients (`fence`,
//!   `ack_waits`).
//! * In MariaDB any client can end that wait for others, so its proxies send barriers (`barrier`,
//!   `protect`).
//! * To stop a replica from acknowledging, the primary locks its account and ends its connection
//!   (`accounts`). Only then does Tenure's log say that this replica does not count. Only after
//!   that may fewer replicas acknowledge a commit.
//! * A server that recovers from a crash with `rpl_semi_sync_slave_enabled` set discards
//!   transactions. These are the ones that no replica had acknowledged, and nothing saves them. So
//!   the agent sets this variable only while the server runs.
//! * The driver fences a restarted server before it reports anything about it. Each process is a
//!   new run. A primary that synced each commit continues its earlier run, so its data keep their
//!   identity. A replica never does, because it acknowledges what is only in its relay log.
//! * A replica begins a copy of all data only as a reader, so that the leader decides when the
//!   primary can do without it (`plan`).

mod answers;
mod barrier;
mod connection;
mod facts;
mod inspect;
mod layout;
mod machine;
mod memory;
#[cfg(test)]
mod model;
mod plan;
mod protect;
mod read;
mod release;
#[cfg(test)]
mod released;
mod restart;
mod run;
mod settings;
mod sql;
mod tools;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::helper::Donor;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_agent::driver::{
    Driver, DriverKind, InstanceAt, Journal, LongStep, ProxyBarriers, SettingsError,
};
use tenure_client::store::{FenceResult, Purpose, Reconciler, Store, StoreError, WriteAccess};
use tenure_core::failover::store::{
    Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::values::{Endpoint, Epoch, Moment};
use tokio::time::Instant;

use connection::Connections;
use facts::gtid::Gtids;
pub use facts::variables::settings_table;
use facts::{Notes, Reading, Tail, TailKey};
use memory::{Effect, Memory, Task};
use plan::Step;
use read::{checks, primary_gtids, tables};
use run::{pause, probe};
use settings::Settings;

/// The driver `mysql`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: machine::DRIVER,
    barriers: ProxyBarriers::Lent(barrier::barriers),
    needs_agent: false,
    connects_to_others: true,
    make,
    tools: Some(tools::make),
    machine: Some(&machine::MACHINE),
};

/// How long a server may be silent while its process is busy. One long statement does not silence a
/// server, because its statements run side by side. So a silent, busy server is short of CPU.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// One instance of MariaDB or MySQL: the [`Memory`], and the connections and tasks around it.
struct Mysql {
    instance: InstanceAt,
    settings: Arc<Settings>,
    /// Change it only through [`Self::remember`].
    memory: Memory,
    /// The origin of the memory's time.
    began: Instant,
    journal: Journal<Notes>,
    connections: Connections,
    supervisor: Supervisor,
    /// As [`Effect::HoldProcess`].
    held_process: Option<LocalProcess>,
    logins: checks::Logins,
    pause: Option<pause::Pause>,
    /// The work of each [`Task`].
    saving: LongStep<TailKey, Tail>,
    keeping: LongStep<Gtids, PathBuf>,
    copier: LongStep<Endpoint, ()>,
    lister: tables::Lister,
    /// The primary's tables when the latest copy began. None before the first copy of this agent
    /// process.
    copied_tables: Option<tables::Tables>,
    primary_reader: primary_gtids::PrimaryReader,
    /// Sends backups to other agents, from the first report on.
    donor: Option<Donor>,
}

fn make(instance: InstanceAt, table: toml::Table) -> Result<Driver, SettingsError> {
    let settings = Settings::parse(&instance, table)?;
    let (journal, intents) = Journal::open(&instance);
    let store = Mysql::new(instance, settings, journal);
    let run = store.journal.notes().reported_run;
    let presence = store.supervisor.presence();
    let probe_times = Some(store.supervisor.probe_times());
    Ok(Driver {
        reconciler: Reconciler::new(store)
            .after_run(run)
            .with_log(intents)
            .with_presence(presence),
        copies: None,
        probe_times,
    })
}

impl Mysql {
    fn new(instance: InstanceAt, settings: Settings, journal: Journal<Notes>) -> Self {
        let notes = journal.notes();
        let connections = Connections::new(&settings, notes.runs.process().map(str::to_owned));
        let writer = probe::RowWriter(connections.connector.by(settings.probe_login()));
        let endpoint = settings.endpoint.clone();
        let process = settings.process.clone();
        let mut supervisor = Supervisor::new(
            &instance,
            endpoint,
            process,
            TIME_LIMIT,
            connections.connector.clone(),
            writer,
        );
        let settings = Arc::new(settings);
        let memory = Memory::new(Arc::clone(&settings), &instance.endpoint, notes.clone());
        supervisor.managed = memory.is_managed();
        let seconds = Duration::from_secs;
        Self {
            instance,
            settings,
            memory,
            began: Instant::now(),
            journal,
            connections,
            supervisor,
            held_process: None,
            logins: checks::Logins::default(),
            pause: None,
            saving: LongStep::new(seconds(1), seconds(10)),
            keeping: LongStep::new(seconds(1), seconds(10)),
            copier: LongStep::new(seconds(10), seconds(300)),
            lister: tables::Lister::default(),
            copied_tables: None,
            primary_reader: primary_gtids::PrimaryReader::default(),
            donor: None,
        }
    }

    /// Changes the memory at the present time, saves its notes, and carries out its effects.
    fn remember<T>(&mut self, change: impl FnOnce(&mut Memory, Moment) -> T) -> T {
        let now = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let result = change(&mut self.memory, Moment(now));
        let notes = self.memory.notes();
        if self.journal.notes() != notes {
            self.journal.note(|saved| saved.clone_from(notes));
        }
        for effect in self.memory.take_effects() {
            self.carry_out(effect);
        }
        result
    }

    fn carry_out(&mut self, effect: Effect) {
        let connections = &mut self.connections;
        match effect {
            Effect::UseNewProcess => {
                connections.process = self.memory.notes().runs.process().map(str::to_owned);
                self.logins = checks::Logins::default();
            }
            Effect::WatchProcess => self.supervisor.watch(connections.local_process()),
            Effect::HoldProcess => self.held_process = connections.local_process(),
            Effect::TestWrites(epoch) => self.supervisor.keep_probing(epoch),
            Effect::ExplainWait(connection, wait) => {
                self.supervisor.probe().waits_for(connection, wait);
            }
            Effect::OpenCopyPort if self.donor.is_some() => {}
            Effect::OpenCopyPort => self.donor = self.settings.start_donor(&self.instance.endpoint),
            Effect::ReadPrimaryGtids(primary) => {
                let primary = connections.connector.to(&primary);
                self.primary_reader.start(primary, connections.within);
            }
            Effect::ListTables { primary, pause } => {
                self.lister = tables::Lister::start(&connections.connector, &primary, pause);
            }
            Effect::Forget(Task::Saving) => self.saving.forget(),
            Effect::Forget(Task::Keeping) => self.keeping.forget(),
            Effect::Forget(Task::Copying) => self.copier.forget(),
            Effect::Forget(Task::Listing) => self.lister = tables::Lister::default(),
            Effect::Inform(news) => tracing::info!("{news}"),
            Effect::Warn(warning) => tracing::warn!("{warning}"),
        }
    }
}

impl Store for Mysql {
    type Facts = Reading;
    type Step = Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Reading, StoreError> {
        let answers = match purpose {
            Purpose::Observation => self.query_for_observation().await,
            Purpose::Goal(goal, aspect) => self.query_for_goal(goal, aspect).await?,
        };
        let mut inquiry = self.remember(|memory, now| memory.interpret(answers, now));
        while let Some((question, facts)) = inquiry.next_question() {
            let answer = self.answer(question, facts).await;
            self.remember(|memory, now| inquiry.hear(memory, answer, now))?;
        }
        Ok(inquiry.into_reading())
    }

    fn plan(reading: &Reading, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::plan(reading, goal, attempt)
    }

    async fn run(
        &mut self,
        step: &Step,
        reading: &Reading,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.run_step(step, reading, access).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<FenceResult, StoreError> {
        let fenced = self.fence_or_kill(kind == FenceKind::Switchover, access);
        fenced.await.map(FenceResult::At)
    }

    fn run_number(&self, _: &Reading) -> u64 {
        self.memory.notes().runs.number()
    }

    fn report(&mut self, reading: Reading) -> Observation {
        let mut seen = self.remember(|memory, now| memory.report(&reading, now));
        let watching = self.connections.watching.as_ref();
        let process = watching.and_then(|conn| conn.id);
        if let Reading::Running(_) = reading {
            self.supervisor.position = seen.position.clone();
            self.supervisor.saw(&seen, process);
            self.supervisor.readiness.report(&mut seen);
        } else {
            self.supervisor.saw(&seen, None);
        }
        seen
    }

    fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(reading, upkeep)
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        Ok(Some(self.connections.answers(primary).await))
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        let dialect = self.connections.watching.as_ref().map(|conn| conn.dialect);
        self.remember(|memory, _| memory.rebuild(epoch, dialect))
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.supervisor.accept(request).await?;
        if let StoreRequest::Reach { goal, aspect } = request {
            self.remember(|memory, now| memory.accept(goal, *aspect, now));
        }
        Ok(())
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Reading>, &StoreError>,
    ) {
        if outcome.is_ok() {
            self.supervisor.fulfilled(request);
        }
        self.remember(|memory, now| memory.concluded(request, outcome.err(), now));
    }
}
