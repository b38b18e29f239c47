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
//! * With `write_acks`, commits wait for replicas: semi-synchronous replication at `AFTER_SYNC`. The timeout
//!   is the longest possible, so commits never fall back to no wait. The agent sets this before it lets
//!   writes in, and keeps it while the primary takes writes. Only an adopted primary starts to wait later
//!   (`adopt`).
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
mod acting;
mod adopt;
mod copy;
mod dialect;
mod events;
mod exit;
mod fence;
mod filtered;
mod fit;
mod follow;
mod gtid;
mod harmless;
mod line;
mod lineage;
mod memory;
mod observe;
mod pause;
mod permit;
mod probe;
mod process;
mod reclone;
mod rejoin;
mod roles;
mod room;
mod scheduled;
mod semisync;
mod settings;
mod setup;
mod shown;
mod sight;
mod status;
mod strays;
mod stuck;
mod swap;
mod tail;
mod upkeep;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;

use tenure_core::agent::{Action, Feat, Observation};
use tenure_core::{Endpoint, Epoch, ServiceName};
use tokio::time::Instant;

use super::store::{Keeper, Saving, Sight, Supervisor};
use super::{ConfigError, Doing, Driver, DriverError, InstanceAt, PresenceWatch};
use acting::Acting;
use adopt::Adoption;
use dialect::Dialect;
use follow::{Source, Verdict};
use line::{Answers, Dial, Line, Trouble, ask};
use memory::{Given, Memory};
use pause::Pause;
use probe::RowWriter;
use process::is_same;
use reclone::Copying;
use settings::Settings;
use stuck::Stuck;
use upkeep::Upkeep;
use waits::Waits;

/// The driver of one instance of MariaDB or MySQL.
pub(super) struct Mysql {
    service: ServiceName,
    /// The address that clients and the other instances use.
    announced: Endpoint,
    settings: Arc<Settings>,
    dial: Dial,
    /// Observations and actions have separate connections. So a fence never waits for a query of an
    /// observation.
    watching: Option<Line>,
    acting: Acting,
    /// The connection to the primary that the agent asked last.
    beyond: Option<(Endpoint, Line)>,
    supervisor: Supervisor,
    memory: Keeper<Memory>,
    saving: Saving<tail::Wanted, tail::Tail>,
    /// Of the server that answered last.
    dialect: Option<Dialect>,
    version: String,
    /// The run of the server that the agent saw last, and the number by which the core knows its data.
    process: Option<String>,
    number: u64,
    /// Whether the agent has looked for the process of that run.
    sought: bool,
    /// The role that the agent gave the instance last.
    given: Option<Given>,
    /// Whether accounts and plug-ins are in place in this run of the server.
    prepared: bool,
    has_tables: bool,
    /// The server started with `rpl_semi_sync_slave_enabled` set, which can discard transactions.
    careless: bool,
    epoch: Epoch,
    /// The primary that the instance follows.
    source: Option<Source>,
    /// The accounts of replicas that may be attached. None until the leader has named them.
    permits: Option<BTreeSet<String>>,
    pause: Option<Pause>,
    /// Set while the agent takes over a primary that already takes writes.
    adoption: Option<Adoption>,
    /// Why commits did not wait for replicas, and when the agent saw that.
    gap: Option<(String, Instant)>,
    /// How the data compared with the primary's, before a copy replaced it.
    verdict: Option<Verdict>,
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
    /// The replication filter that left transactions out of the data.
    lacks: Option<String>,
    /// The transactions that were applied at the previous look.
    done_before: Option<gtid::Gtids>,
    /// The replicas that were detached because they are not members, and when.
    detached: Option<(String, Instant)>,
    /// The replicas that were registered when the agent last listed the connections, and when that was.
    listed: Option<((u64, line::Answers), Instant)>,
    /// The error at which replication keeps stopping.
    stuck: Option<Stuck>,
    waits: Waits,
    last: Last,
}

/// What the latest answered observation saw.
#[derive(Debug, Default)]
struct Last {
    datadir: String,
    server_id: u64,
}

impl Mysql {
    /// Reads the settings. The driver connects at its first call.
    pub(super) fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, ConfigError> {
        let settings = Settings::parse(&instance, table)?;
        let memory = Keeper::<Memory>::new(&instance.folder, &instance.service);
        let known = memory.latest().cloned();
        let dial = Dial::new(&settings);
        let mut supervisor = Supervisor::new(
            settings.endpoint.clone(),
            settings.connect_within,
            settings.process.clone(),
            Sight::new(&instance.folder, &instance.service, sight::PATIENCE),
            dial.clone(),
            RowWriter(dial.by(Self::probe_login(&settings))),
        );
        supervisor.managed = known.as_ref().is_some_and(|known| known.given.is_some());
        Ok(Self {
            dial,
            supervisor,
            announced: instance.endpoint,
            watching: None,
            acting: Acting::default(),
            beyond: None,
            memory,
            saving: Saving::new("transactions"),
            dialect: None,
            version: String::new(),
            given: known.as_ref().and_then(|known| known.given),
            number: known.as_ref().map_or(0, |known| known.number),
            process: known.as_ref().map(|known| known.run.clone()),
            sought: false,
            prepared: false,
            has_tables: false,
            careless: false,
            epoch: Epoch(0),
            source: None,
            permits: None,
            pause: None,
            adoption: None,
            gap: None,
            verdict: known.and_then(|known| known.verdict),
            copying: None,
            copy_failed: String::new(),
            copy_after: None,
            undone: None,
            held_since: None,
            upkeep: Upkeep::default(),
            lacks: filtered::noted(&settings, &instance.service),
            done_before: None,
            detached: None,
            listed: None,
            stuck: None,
            waits: Waits::default(),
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
        let line = self.acting.line(&self.dial).await;
        let line = line
            .map_err(|trouble| trouble.about(&self.dial.endpoint, "the query for its version"))?;
        let (dialect, version) = (line.dialect, line.version.clone());
        self.version = version;
        self.dialect = Some(dialect);
        Ok(dialect)
    }

    /// The run of the server that answered the latest action.
    fn acting_run(&self) -> Option<String> {
        self.acting.run()
    }

    /// Sends statements on the connection for actions. `what` names their purpose in errors. Fails if the
    /// server has restarted since the latest look.
    async fn told(&mut self, what: &str, text: &str) -> Result<Answers, DriverError> {
        let within = self.settings.answer_within;
        let began = Instant::now();
        let answered = self.acting.ask(&self.dial, text, within).await;
        tracing::debug!(what, took_us = began.elapsed().as_micros(), "asked");
        let answers = answered.map_err(|trouble| trouble.about(&self.dial.endpoint, what))?;
        match (&self.process, self.acting.run()) {
            (Some(seen), Some(there)) if !is_same(seen, &there) => Err(DriverError::Refused {
                what: what.to_owned(),
                answer: "the server was restarted since the agent last looked at it".to_owned(),
            }),
            (Some(_) | None, _) => Ok(answers),
        }
    }

    /// Sends statements to the process that answered last, and never to a restarted one.
    async fn told_the_same(&mut self, what: &str, text: &str) -> Result<Answers, DriverError> {
        let within = self.settings.answer_within;
        let began = Instant::now();
        let answered = self.acting.ask_the_same(text, within).await;
        tracing::debug!(what, took_us = began.elapsed().as_micros(), "asked");
        answered.map_err(|trouble| trouble.about(&self.dial.endpoint, what))
    }

    /// Saves the role of the present run, for an agent that restarts.
    fn remember(&mut self, given: Given) {
        self.given = Some(given);
        self.keep_in_mind();
    }

    fn keep_in_mind(&mut self) {
        if let Some(run) = self.process.clone() {
            self.memory.keep(Memory {
                given: self.given,
                run,
                number: self.number.max(1),
                verdict: self.verdict.clone(),
            });
        }
    }

    fn was_primary(&self) -> bool {
        self.given.is_some_and(Given::is_primary)
    }

    async fn carry_out(&mut self, action: Action) -> Result<Feat, DriverError> {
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
            Action::Probe { primary } => Ok(Feat::Sees(self.sees(&primary).await)),
        }
    }
}

impl Driver for Mysql {
    fn observe(&mut self) -> Doing<'_, Observation> {
        Box::pin(self.looks())
    }

    fn act(&mut self, action: Action) -> Doing<'_, Result<Feat, DriverError>> {
        Box::pin(self.does(action))
    }

    fn presence(&mut self) -> PresenceWatch {
        self.supervisor.presence()
    }
}
