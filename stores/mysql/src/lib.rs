//! The driver of MariaDB and MySQL: how the agent promotes, fences, pauses and attaches an instance.
//!
//! `read/` reads the instance into `facts/`, `plan/` chooses each step from those, and `run/` takes it. `sql.rs` has every
//! statement that the agent sends.
//!
//! # What it relies on
//!
//! * The fence is `read_only` (MySQL: `super_read_only`). Setting it waits for running commits and blocks new
//!   ones. The agent ends connections that delay it. Writers' accounts must have neither `SUPER` nor `READ
//!   ONLY ADMIN` (MySQL: `CONNECTION ADMIN`), because these rights write past the fence.
//! * The server's configuration file sets `read_only`. So a restarted server takes no writes until the agent
//!   promotes it.
//! * A position is the epoch written into the data, and the number of transactions (`lineage`, `gtid`). A
//!   replica counts all transactions that it received, because it acknowledged them. It applies them before
//!   it takes writes. Before it follows another primary, it applies them or counts as a new store (`plan`).
//!   It also counts as a new store if anybody else makes it discard them (`relay_log`).
//! * With `write_acks`, commits wait for replicas: semi-synchronous replication at `AFTER_SYNC`. The timeout
//!   is the longest possible, so commits never fall back to no wait. The agent sets this before it lets
//!   writes in, and keeps it while the primary takes writes. Only an adopted primary starts to wait later
//!   (`plan`). The agent ends a wait only by disconnecting the clients (`fence`, `ack_waits`).
//! * To stop a replica from acknowledging, the primary locks its account and ends its connection (`accounts`).
//!   Only then does Tenure's log say that this replica does not count. Only after that may fewer replicas
//!   acknowledge a commit.
//! * A server that recovers from a crash with `rpl_semi_sync_slave_enabled` set discards transactions. These
//!   are the ones that no replica had acknowledged, and nothing saves them. So the agent sets this variable
//!   only while the server runs.
//! * The driver fences a restarted server before it reports anything about it. A restarted primary that keeps
//!   its commits counts as the same store. A restarted replica counts as a new store, because it may have
//!   lost what it had received.

mod connection;
mod facts;
mod inspect;
mod plan;
mod read;
mod release;
mod run;
mod settings;
mod sql;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::reconcile::{
    Attempt, Journal, Next, ReconciledStore, Reconciler, Repair, StoreGoal,
};
use tenure_agent::driver::store::{Deposing, ProbeWriter, RestartRecovery, Supervisor, TailSaver};
use tenure_agent::driver::{
    DriverError, DriverKind, Inspection, InstanceAt, PresenceWatch, SettingsError,
};
use tenure_core::agent::Observation;
use tenure_core::{Endpoint, Epoch, Position};
use tokio::time::Instant;

use connection::Connections;
use facts::gtid::Gtids;
pub use facts::variables::settings_table;
use facts::{Facts, Notes, Tail, TailKey};
use plan::Step;
use read::{ack_waits, checks, primary_gtids};
use run::{pause, probe, reclone};
use settings::Settings;

/// The driver `mysql`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: "mysql",
    barriers: None,
    needs_agent: false,
    make: |instance, table| Ok(Box::new(Reconciler::new(Mysql::parse(instance, table)?))),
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
    /// At a former primary: the successor's epoch, and when the agent must still end the clients' connections.
    successor: Option<(Epoch, Vec<Instant>)>,
    /// After a promotion: the fence of the primary before.
    deposing: Option<Deposing>,
    earlier: read::Earlier,
    recovery: RestartRecovery<Gtids>,
    /// Saves the transactions that only this instance has.
    saving: TailSaver<TailKey, Tail>,
    /// Keeps the logs of an instance that has these transactions.
    keeping: TailSaver<Gtids, PathBuf>,
    copier: reclone::Copier,
    primary_reader: primary_gtids::PrimaryReader,
    checks: checks::Checks,
}

impl Mysql {
    fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let settings = Settings::parse(&instance, table)?;
        let journal = Journal::<Notes>::of(&instance);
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
        Ok(Self {
            instance,
            settings: Arc::new(settings),
            connections,
            supervisor,
            members: None,
            pause: None,
            waits: ack_waits::AckWaits::default(),
            successor: None,
            deposing: None,
            earlier: read::Earlier::default(),
            recovery: RestartRecovery::after(notes.complete_run),
            saving: TailSaver::new("transactions"),
            keeping: TailSaver::new("logs"),
            copier: reclone::Copier::default(),
            primary_reader: primary_gtids::PrimaryReader::default(),
            checks: checks::Checks::default(),
            journal,
        })
    }
}

impl ReconciledStore for Mysql {
    type Facts = Facts;
    type Step = Step;
    type Notes = Notes;

    async fn read(&mut self, goal: &StoreGoal) -> Result<Facts, DriverError> {
        self.read_for(goal).await
    }

    fn next_step(facts: &Facts, goal: &StoreGoal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::next_step(facts, goal, attempt)
    }

    async fn run(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        self.take(step, facts).await
    }

    fn notices(step: &Step, facts: &Facts) -> Vec<String> {
        if matches!(step, Step::EndConnections(_)) {
            plan::detached(facts)
        } else {
            Vec::new()
        }
    }

    fn ended(&mut self, goal: &StoreGoal, result: Result<&Facts, &DriverError>) {
        let (StoreGoal::Primary { epoch, .. } | StoreGoal::Replica { epoch, .. }) = goal else {
            return;
        };
        self.checks.failed = result.err().map(|error| (error.clone(), Instant::now()));
        if result.is_err() {
            return;
        }
        self.supervisor.fence_due = false;
        self.saving.forget();
        self.keeping.forget();
        self.journal.close();
        self.journal.note(|notes| notes.rejoin = Default::default());
        if matches!(goal, StoreGoal::Primary { .. }) {
            self.checks.promoted_at = Some(Instant::now());
            self.supervisor.probe().turn(Some(*epoch));
        }
    }

    async fn fence(&mut self, orderly: bool) -> Result<Position, DriverError> {
        self.fence_or_kill(orderly).await
    }

    async fn sees(&mut self, primary: &Endpoint) -> Result<bool, DriverError> {
        Ok(self.connections.answers(primary).await)
    }

    async fn look(&mut self, in_maintenance: bool) -> Result<Facts, Box<Observation>> {
        self.look_at(in_maintenance).await
    }

    fn repairs(facts: &Facts) -> Vec<Repair<Step>> {
        plan::repairs(facts)
    }

    async fn report(&mut self, facts: Facts, in_maintenance: bool) -> Observation {
        self.observation(&facts, in_maintenance).await
    }

    async fn release(&mut self) -> Result<Vec<String>, DriverError> {
        release::give_back(&mut self.connections, self.journal.notes().former).await
    }

    async fn inspect(&mut self, other: Option<&Endpoint>) -> Option<Inspection> {
        Some(inspect::inspect(&self.settings, other).await)
    }

    async fn test_write(&mut self, at: &Endpoint, epoch: Epoch, _acks: u32) -> Option<bool> {
        let connector = self
            .connections
            .connector
            .to(at)
            .by(self.settings.probe_login());
        Some(probe::RowWriter(connector).write_once(epoch).await)
    }

    fn journal(&mut self) -> &mut Journal<Notes> {
        &mut self.journal
    }

    fn supervisor(&mut self) -> Option<&mut Supervisor> {
        Some(&mut self.supervisor)
    }

    fn presence(&mut self) -> PresenceWatch {
        self.supervisor.presence()
    }
}
