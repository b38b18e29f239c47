//! The driver of MariaDB and MySQL: how the agent promotes, fences, pauses and attaches an
//! instance.
//!
//! `read/` reads the instance into `facts/`, `plan/` chooses each step from those, and `run/` takes
//! it. `sql.rs` has every statement that the agent sends. `plan/rejoin.rs` tells what happens to an
//! instance that returns with writes of its own.
//!
//! # What it relies on
//!
//! * The fence is `read_only` (MySQL: `super_read_only`). Setting it waits for running commits and
//!   blocks new ones. The agent ends connections that delay it. Writers' accounts must have neither
//!   `SUPER` nor `READ ONLY ADMIN` (MySQL: `CONNECTION ADMIN`), because these rights write past the
//!   fence.
//! * The server's configuration file sets `read_only`. So a restarted server takes no writes until
//!   the agent promotes it.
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

mod connection;
mod facts;
mod inspect;
mod layout;
mod machine;
#[cfg(test)]
mod model;
mod plan;
mod read;
mod release;
#[cfg(test)]
mod released;
mod run;
mod settings;
mod sql;
mod tools;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::helper::Donor;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::{Driver, DriverKind, InstanceAt, Journal, LongStep, SettingsError};
use tenure_client::store::{FenceResult, Purpose, Reconciler, Store, StoreError, WriteAccess};
use tenure_core::store::{
    Aspect, Attempt, FenceKind, Goal, Next, Observation, Repairs, StoreRequest, Upkeep,
};
use tenure_core::{Endpoint, Epoch};
use tokio::time::Instant;

use connection::Connections;
use facts::dialect::Dialect;
use facts::gtid::Gtids;
pub use facts::variables::settings_table;
use facts::{Notes, Predecessor, Reading, Tail, TailKey};
use plan::Step;
use read::{ack_waits, checks, connection_limit, copy_progress, primary_gtids, tables};
use run::{pause, probe};
use settings::Settings;

/// The driver `mysql`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: machine::DRIVER,
    barriers: None,
    needs_agent: false,
    connects_to_others: true,
    make,
    tools: Some(tools::make),
    machine: Some(&machine::MACHINE),
};

/// How long a server may be silent while its process is busy. One long statement does not silence a
/// server, because its statements run side by side. So a silent, busy server is short of CPU.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// One instance of MariaDB or MySQL.
struct Mysql {
    instance: InstanceAt,
    settings: Arc<Settings>,
    connections: Connections,
    supervisor: Supervisor,
    journal: Journal<Notes>,
    /// As primary: the replicas that may be attached. None until the core names them.
    members: Option<Vec<Endpoint>>,
    pause: Option<pause::Pause>,
    waits: ack_waits::AckWaits,
    old_clients: Option<read::OldClients>,
    /// After a promotion: the fence of the primary before. It ends when this instance loses its
    /// role, because the former primary may then get the role back.
    deposing: LongStep<Predecessor, ()>,
    limit: connection_limit::LimitWatch,
    earlier: read::Earlier,
    /// Saves the transactions that only this instance has.
    saving: LongStep<TailKey, Tail>,
    /// Keeps the logs of an instance that has these transactions.
    keeping: LongStep<Gtids, PathBuf>,
    /// Copies all data from this primary.
    copier: LongStep<Endpoint, ()>,
    copying: Option<copy_progress::Copying>,
    /// As [`facts::CopyFacts::has_ended`].
    has_copy_ended: bool,
    /// The primary's tables when the latest copy began. None before the first copy of this agent
    /// process.
    copied_tables: Option<tables::Tables>,
    primary_reader: primary_gtids::PrimaryReader,
    checks: checks::Checks,
    /// Sends backups to other agents, from the first observation on.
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
        let connections = Connections::new(&settings, notes.process.clone());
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
        supervisor.managed = notes.role.is_some();
        let seconds = Duration::from_secs;
        Self {
            instance,
            settings: Arc::new(settings),
            connections,
            supervisor,
            members: None,
            pause: None,
            waits: ack_waits::AckWaits::default(),
            old_clients: None,
            deposing: LongStep::new(Duration::from_millis(250), seconds(2)),
            limit: connection_limit::LimitWatch::default(),
            earlier: read::Earlier::default(),
            saving: LongStep::new(seconds(1), seconds(10)),
            keeping: LongStep::new(seconds(1), seconds(10)),
            copier: LongStep::new(seconds(10), seconds(300)),
            copying: None,
            has_copy_ended: false,
            copied_tables: None,
            primary_reader: primary_gtids::PrimaryReader::default(),
            checks: checks::Checks::default(),
            donor: None,
            journal,
        }
    }
}

impl Store for Mysql {
    type Facts = Reading;
    type Step = Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Reading, StoreError> {
        match purpose {
            Purpose::Observation => Ok(self.observe().await),
            Purpose::Goal(goal, aspect) => self.read_for(goal, aspect).await,
        }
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
        self.journal.notes().run
    }

    fn report(&mut self, reading: Reading) -> Observation {
        self.observation(reading)
    }

    fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(reading, upkeep)
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        Ok(Some(self.connections.answers(primary).await))
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        let dialect = self.connections.watching.as_ref().map(|conn| conn.dialect);
        if dialect == Some(Dialect::MariaDb)
            && self.settings.reclone.is_none()
            && self.settings.helper.is_none()
            && self.settings.process.start.is_none()
        {
            let why = "the agent cannot replace the data, because it could not restart the instance. Set `start` or `reclone`";
            return Err(StoreError::Blocked(why.to_owned()));
        }
        self.checks.failed = None;
        self.journal.note(|notes| notes.order_rebuild(epoch));
        Ok(())
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.supervisor.accept(request).await
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Reading>, &StoreError>,
    ) {
        if outcome.is_ok() {
            self.supervisor.fulfilled(request);
        }
        let StoreRequest::Reach {
            goal: Goal::Primary(_) | Goal::Replica { .. },
            aspect: Aspect::Role,
        } = request
        else {
            return;
        };
        self.checks.failed = outcome.err().map(|error| (error.clone(), Instant::now()));
        if outcome.is_err() {
            return;
        }
        self.supervisor.fence_due = false;
        self.saving.forget();
        self.keeping.forget();
        self.journal.note(Notes::role_reached);
        if let Some(goal) = request.promotion() {
            self.checks.promoted_at = Some(Instant::now());
            self.supervisor.probe().turn(Some(goal.epoch));
        }
    }
}
