//! The driver of MariaDB and MySQL: how the agent promotes, fences, pauses and attaches an instance.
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
//!   it takes writes. Before it follows another primary, it applies them or counts as a new store (`follow`).
//!   It also counts as a new store if anybody else makes it discard them (`relay_log`).
//! * With `write_acks`, commits wait for replicas: semi-synchronous replication at `AFTER_SYNC`. The timeout
//!   is the longest possible, so commits never fall back to no wait. The agent sets this before it lets
//!   writes in, and keeps it while the primary takes writes. Only an adopted primary starts to wait later
//!   (`adopt`). The agent ends a wait only by disconnecting the clients (`fence`, `lost_acks`).
//! * To stop a replica from acknowledging, the primary locks its account and ends its connection (`permit`).
//!   Only then does Tenure's log say that this replica does not count. Only after that may fewer replicas
//!   acknowledge a commit.
//! * A server that recovers from a crash with `rpl_semi_sync_slave_enabled` set discards transactions. These
//!   are the ones that no replica had acknowledged, and nothing saves them. So the agent sets this variable
//!   only while the server runs.
//! * The driver fences a restarted server before it reports anything about it. A restarted primary that keeps
//!   its commits counts as the same store. A restarted replica counts as a new store, because it may have
//!   lost what it had received.

mod accounts;
mod ack_waits;
mod action_connection;
mod adopt;
mod binlog;
mod commit_group;
mod comparison;
mod connection;
mod connection_limit;
mod copy;
mod dialect;
mod divergence;
mod errant;
mod exit;
mod fence;
mod filtered;
mod follow;
mod gtid;
mod harmless;
mod last_seen;
mod lineage;
mod lost_acks;
mod observe;
mod pause;
mod permit;
mod probe;
mod process;
mod receiver;
mod reclone;
mod rejoin;
mod relay_log;
mod report;
mod roles;
mod saved_role;
mod scheduled_events;
mod semisync;
mod settings;
mod setup;
mod status;
mod stuck;
mod swap;
mod tail;
mod tls;
mod upkeep;

use std::sync::Arc;

use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{Endpoint, Epoch, ServiceName};
use tokio::time::Instant;

use super::store::{LastSeen, Recovery, StateFile, Supervisor, TailSaver, TlsCheck, Verdict};
use super::{ConfigError, Driver, DriverError, DriverFuture, InstanceAt, PresenceWatch};
use ack_waits::AckWaits;
use action_connection::ActionConnection;
use adopt::Adoption;
use connection::{Answers, Connection, Connector, StoreError, ask};
use dialect::Dialect;
use follow::Source;
use pause::Pause;
use probe::RowWriter;
use process::is_same;
use reclone::Copying;
use relay_log::RelayLog;
use saved_role::{AssignedRole, SavedRole};
use settings::Settings;
use stuck::Stuck;
use upkeep::Upkeep;

/// The driver of one instance of MariaDB or MySQL.
pub(super) struct Mysql {
    service: ServiceName,
    /// The address that clients and the other instances use.
    announced: Endpoint,
    settings: Arc<Settings>,
    connector: Connector,
    /// Observations and actions have separate connections. So a fence never waits for a query of an
    /// observation.
    watching: Option<Connection>,
    acting: ActionConnection,
    /// The connection to the other instance that the agent asked last.
    to_primary: Option<(Endpoint, Connection)>,
    supervisor: Supervisor,
    memory: StateFile<SavedRole>,
    saving: TailSaver<tail::TailSpec, tail::Tail>,
    /// MariaDB or MySQL, as the server that answered last reported.
    dialect: Option<Dialect>,
    version: String,
    /// Identifies the server process that the agent saw last. `number` identifies that server's data in reports to the
    /// core.
    process: Option<String>,
    number: u64,
    /// Whether the agent has already searched this machine for the server's process.
    sought: bool,
    /// The role that the agent gave the instance last.
    assigned: Option<AssignedRole>,
    /// Whether accounts and plug-ins are in place in this run of the server.
    prepared: bool,
    has_tables: bool,
    /// The server started with `rpl_semi_sync_slave_enabled` set, which can discard transactions.
    careless: bool,
    epoch: Epoch,
    /// The primary that the instance follows.
    source: Option<Source>,
    relay_log: RelayLog,
    recovery: Recovery<gtid::Gtids>,
    /// The replicas that may be attached. None until the leader has named them.
    permits: Option<Vec<Endpoint>>,
    /// At a former primary: the successor's epoch, and when the agent must still end the clients' connections.
    successor: Option<(Epoch, Vec<Instant>)>,
    pause: Option<Pause>,
    /// Set while the agent takes over a primary that already takes writes.
    adoption: Option<Adoption>,
    /// Why commits did not wait for replicas, and when the agent saw that.
    gap: Option<(String, Instant)>,
    verdict: Verdict,
    /// The running copy of all data, why the latest copy failed, and when the next one may start.
    copying: Option<Copying>,
    copy_failed: String,
    copy_after: Option<Instant>,
    /// Why the instance could not take the role that it was given.
    undone: Option<String>,
    /// Since when the instance cannot follow until an operator acts.
    held_since: Option<Instant>,
    /// What the latest check of accounts, settings and events found.
    upkeep: Upkeep,
    tls_check: TlsCheck,
    /// The replication filter that left transactions out of the data.
    lacks: Option<String>,
    /// The transactions that were applied at the previous observation.
    done_before: Option<gtid::Gtids>,
    /// The replicas that were detached because they are not members, and when.
    detached: Option<(String, Instant)>,
    /// The replicas that were registered when the agent last listed the connections, and when that was.
    listed: Option<((u64, connection::Answers), Instant)>,
    /// The error at which replication keeps stopping.
    stuck: Option<Stuck>,
    waits: AckWaits,
    last: Last,
}

/// Values from the latest successful observation.
#[derive(Debug, Default)]
struct Last {
    datadir: String,
    server_id: u64,
}

impl Mysql {
    /// Reads the settings. The driver connects at its first call.
    pub(super) fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, ConfigError> {
        let settings = Settings::parse(&instance, table)?;
        let memory = StateFile::<SavedRole>::new(&instance.folder, &instance.service, "mysql");
        let known = memory.latest().cloned();
        let connector = Connector::new(&settings);
        let mut supervisor = Supervisor::new(
            settings.endpoint.clone(),
            settings.connect_within,
            settings.process.clone(),
            LastSeen::new(&instance.folder, &instance.service, last_seen::PATIENCE),
            connector.clone(),
            RowWriter(connector.by(Self::probe_login(&settings))),
        );
        supervisor.managed = known.as_ref().is_some_and(|known| known.assigned.is_some());
        Ok(Self {
            connector,
            supervisor,
            announced: instance.endpoint,
            watching: None,
            acting: ActionConnection::default(),
            to_primary: None,
            memory,
            saving: TailSaver::new("transactions"),
            dialect: None,
            version: String::new(),
            assigned: known.as_ref().and_then(|known| known.assigned),
            number: known.as_ref().map_or(0, |known| known.number),
            process: known.as_ref().map(|known| known.run.clone()),
            sought: false,
            prepared: false,
            has_tables: false,
            careless: false,
            epoch: Epoch(0),
            source: None,
            relay_log: RelayLog::default(),
            recovery: Recovery::after(known.as_ref().map_or(0, |known| known.number)),
            permits: None,
            successor: None,
            pause: None,
            adoption: None,
            gap: None,
            verdict: Verdict(known.and_then(|known| known.verdict)),
            copying: None,
            copy_failed: String::new(),
            copy_after: None,
            undone: None,
            held_since: None,
            upkeep: Upkeep::default(),
            tls_check: TlsCheck::default(),
            lacks: filtered::noted(&settings, &instance.service),
            done_before: None,
            detached: None,
            listed: None,
            stuck: None,
            waits: AckWaits::default(),
            last: Last::default(),
            service: instance.service,
            settings: Arc::new(settings),
        })
    }

    /// The core's number for the process that was seen last; 0 if there was none.
    fn run_number(&self) -> u64 {
        self.process.as_ref().map_or(0, |_| self.number)
    }

    /// Whether the instance is MariaDB or MySQL. Asks it only once.
    async fn dialect(&mut self) -> Result<Dialect, DriverError> {
        if let Some(dialect) = self.dialect {
            return Ok(dialect);
        }
        let conn = self.acting.open(&self.connector).await;
        let conn = conn.map_err(|trouble| {
            trouble.about(&self.connector.endpoint, "the query for its version")
        })?;
        let (dialect, version) = (conn.dialect, conn.version.clone());
        self.version = version;
        self.dialect = Some(dialect);
        Ok(dialect)
    }

    /// The run of the server that answered the latest action.
    fn acting_run(&self) -> Option<String> {
        self.acting.run()
    }

    /// Sends statements on the connection for actions. `what` names their purpose in errors. Fails if the
    /// server has restarted since the latest observation.
    async fn send(&mut self, what: &str, text: &str) -> Result<Answers, DriverError> {
        let within = self.settings.answer_within;
        let began = Instant::now();
        let answered = self.acting.ask(&self.connector, text, within).await;
        tracing::debug!(what, took_us = began.elapsed().as_micros(), "asked");
        let answers = answered.map_err(|trouble| trouble.about(&self.connector.endpoint, what))?;
        match (&self.process, self.acting.run()) {
            (Some(seen), Some(there)) if !is_same(seen, &there) => Err(DriverError::Refused {
                what: what.to_owned(),
                answer: "the server was restarted since the agent last looked at it".to_owned(),
            }),
            (Some(_) | None, _) => Ok(answers),
        }
    }

    /// Sends statements to the process that answered last, and never to a restarted one.
    async fn send_to_same_process(
        &mut self,
        what: &str,
        text: &str,
    ) -> Result<Answers, DriverError> {
        let within = self.settings.answer_within;
        let began = Instant::now();
        let answered = self.acting.ask_same_process(text, within).await;
        tracing::debug!(what, took_us = began.elapsed().as_micros(), "asked");
        answered.map_err(|trouble| trouble.about(&self.connector.endpoint, what))
    }

    /// Gives the data a new number. The core then treats the instance as restarted.
    fn take_next_number(&mut self) {
        self.number = self.number.wrapping_add(1).max(1);
    }

    /// Saves the role of the present server process, so that a restarted agent still knows the role.
    fn remember(&mut self, assigned: AssignedRole) {
        self.assigned = Some(assigned);
        self.save_role();
    }

    fn save_role(&mut self) {
        if let Some(run) = self.process.clone() {
            self.memory.keep(SavedRole {
                assigned: self.assigned,
                run,
                number: self.number.max(1),
                verdict: self.verdict.0.clone(),
            });
        }
    }

    fn was_primary(&self) -> bool {
        self.assigned.is_some_and(AssignedRole::is_primary)
    }

    async fn carry_out(&mut self, action: Action) -> Result<ActionResult, DriverError> {
        self.supervisor.action_begins(&action);
        match action {
            Action::Promote {
                epoch,
                write_acks,
                strict,
            } => {
                let acks = if strict { write_acks } else { 0 };
                let promoted = self.promote(epoch, acks).await;
                self.undone = promoted.as_ref().err().map(ToString::to_string);
                promoted
            }
            Action::Follow { epoch, primary } => self.follow(epoch, primary).await,
            Action::Fence { orderly } => self.fence(orderly).await,
            Action::Detach => self.detach().await,
            Action::Quiesce { lasting } => self.quiesce(lasting).await,
            Action::Resume => self.resume().await,
            Action::Permit { members } => self.permit(members.values()).await,
            Action::Measure => self.measure().await,
            Action::Probe { primary } => Ok(ActionResult::Sees(self.sees(&primary).await)),
        }
    }
}

impl Driver for Mysql {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(self.observe_instance())
    }

    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(self.perform(action))
    }

    fn probe_times(&mut self) -> Option<super::ProbeTimes> {
        Some(self.supervisor.probe().times.clone())
    }

    fn presence(&mut self) -> PresenceWatch {
        self.supervisor.presence()
    }
}
