//! The driver of MariaDB and MySQL: how the agent promotes, fences, pauses and attaches an
//! instance.
//!
//! `read/` asks the instance, and `memory.rs` turns its `answers.rs` into `facts/`. `plan/` chooses
//! each step from those, and `run/` takes it. Only `read/`, `run/`, `compare/` and this file do IO.
//! `sql.rs` has every statement that the agent sends. `plan/rejoin.rs` tells what happens to an
//! instance that returns with writes of its own. `compare/` checks beside all that whether equal
//! GTIDs mean equal data.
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
mod compare;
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

use tenure_agent::driver::clients::Poolers;
use tenure_agent::driver::helper::Donor;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::process::pid::LocalProcess;
use tenure_agent::driver::shell::{self, Database, DriverMemory as _, Machine, Shell, Tasks};
use tenure_agent::driver::{
    Driver, DriverKind, InstanceAt, Journal, LongStep, ProxyBarriers, SettingsError,
};
use tenure_client::store::{Purpose, StoreError, WriteAccess};
use tenure_core::failover::store::{FenceKind, Observation};
use tenure_core::values::Endpoint;

use compare::Comparer;
use connection::Connections;
use facts::gtid::Gtids;
use facts::status::Status;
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
    shell: Shell<Memory>,
    connections: Connections,
    /// As [`Effect::HoldProcess`].
    held_process: Option<LocalProcess>,
    logins: checks::Logins,
    pause: Option<pause::Pause>,
    /// The work of each [`Task`].
    saving: LongStep<TailKey, Tail>,
    keeping: LongStep<Gtids, PathBuf>,
    copier: LongStep<Endpoint, ()>,
    restarter: LongStep<(), ()>,
    lister: tables::Lister,
    comparer: Comparer,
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
    Ok(shell::driver(
        Mysql::new(instance, settings, journal),
        intents,
    ))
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
        let poolers = Vec::from_iter(settings.pooler.clone());
        supervisor.clients.poolers =
            Poolers::new(poolers, settings.pause_within, notes.is_resume_due);
        let settings = Arc::new(settings);
        let comparer = Comparer::new(&instance, Arc::clone(&settings), supervisor.fellows());
        let memory = Memory::new(Arc::clone(&settings), &instance.endpoint, notes.clone());
        let seconds = Duration::from_secs;
        Self {
            instance,
            settings,
            shell: Shell::new(memory, journal, supervisor),
            connections,
            held_process: None,
            logins: checks::Logins::default(),
            pause: None,
            saving: LongStep::new(seconds(1), seconds(10)),
            keeping: LongStep::new(seconds(1), seconds(10)),
            copier: LongStep::new(seconds(10), seconds(300)),
            restarter: LongStep::new(Duration::ZERO, Duration::ZERO),
            lister: tables::Lister::default(),
            comparer,
            copied_tables: None,
            primary_reader: primary_gtids::PrimaryReader::default(),
            donor: None,
        }
    }

    fn carry_out_one(&mut self, effect: Effect) {
        let connections = &mut self.connections;
        match effect {
            Effect::UseNewProcess => {
                let process = self.shell.memory().notes().runs.process();
                connections.process = process.map(str::to_owned);
                self.logins = checks::Logins::default();
            }
            Effect::WatchProcess => self.shell.supervisor().watch(connections.local_process()),
            Effect::HoldProcess => self.held_process = connections.local_process(),
            Effect::TestWrites(epoch) => self.shell.supervisor().keep_probing(epoch),
            Effect::ExplainWait(connection, wait) => {
                self.shell.supervisor().probe().waits_for(connection, wait);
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
            Effect::CompareForSwitchover => self.comparer.prepare_switchover(),
            Effect::Forget(Task::Saving) => self.saving.forget(),
            Effect::Forget(Task::Keeping) => self.keeping.forget(),
            Effect::Forget(Task::Copying) => self.copier.forget(),
            Effect::Forget(Task::Listing) => self.lister = tables::Lister::default(),
            Effect::Forget(Task::Comparing) => self.comparer.forget(),
            Effect::Inform(news) => tracing::info!("{news}"),
            Effect::Warn(warning) => tracing::warn!("{warning}"),
        }
    }
}

impl Tasks for Mysql {
    type Memory = Memory;
    type Host = Machine<Notes>;

    fn shell(&mut self) -> &mut Shell<Memory> {
        &mut self.shell
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            self.carry_out_one(effect);
        }
    }
}

impl Database for Mysql {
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

    async fn take(
        &mut self,
        step: &Step,
        reading: &Reading,
        (): (),
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        match reading.running() {
            Some(facts) => self.take_at_running(step, facts, access).await,
            None => self.take_at_stopped(step, access).await,
        }
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<Option<Status>, StoreError> {
        self.fence_or_kill(kind == FenceKind::Switchover, access)
            .await
    }

    fn complete(&mut self, reading: &Reading, seen: &mut Observation) {
        let supervisor = self.shell.supervisor();
        if reading.running().is_some() {
            let watching = self.connections.watching.as_ref();
            supervisor.position = seen.position.clone();
            supervisor.saw(seen, watching.and_then(|conn| conn.id));
            supervisor.readiness.report(seen);
        } else {
            supervisor.saw(seen, None);
        }
        supervisor.clients.report(seen);
        let may_be_paused = supervisor.clients.poolers.may_be_paused();
        self.comparer.report(reading.running(), seen);
        let outvoted = self.comparer.outvoted();
        self.remember(|memory, _| {
            memory.note_poolers(may_be_paused);
            memory.note_outvoted(outvoted);
        });
    }

    fn verify(&mut self) -> Result<(), StoreError> {
        self.comparer.verify()
    }

    fn maintained(&mut self) {
        self.comparer.maintained();
    }

    async fn restart(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        self.begin_restart(access)
    }

    async fn answers(&mut self, primary: &Endpoint) -> bool {
        self.connections.answers(primary).await
    }
}
