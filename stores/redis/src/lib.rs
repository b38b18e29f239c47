//! The driver of Redis. It makes an instance follow a primary, take writes, refuse writes and pause.
//!
//! `read/` reads the instance into the values of `facts/`, `plan/` chooses each step from those, and `run/` takes it.
//! `commands.rs` has every command that is ever sent.
//!
//! # How it works
//!
//! * **Fence.** The driver sets `min-replicas-to-write` to the largest number that Redis accepts. Redis then
//!   refuses every client's write with `NOREPLICAS`. A replica keeps this setting, so making it a primary by
//!   hand does not make it take writes. Only a promotion by the agent lifts the fence.
//! * **Nowhere.** Outside a switchover, a fence also makes the instance a replica of an address where nothing
//!   listens. No replica can attach to it then. Redis also disconnects clients that wait for an
//!   acknowledgement.
//! * **Switchover.** Most applications end at an error, but connect again after a close. So writers stay paused at the
//!   old primary until their connections end, and at the new one until it has its replicas (`facts::Pause`).
//! * **Position.** A position is a replication id, an offset, and the previous id. A detached replica keeps them, because
//!   it becomes a replica of nowhere. `REPLICAOF NO ONE` would give it a new replication id.
//! * **Addresses.** Each replica announces the address that the service has for it (`replica-announce-ip` and
//!   `replica-announce-port`). So the primary's `INFO` tells the agent which replicas are attached.
//! * **Accounts.** Each replica logs in at its primary with its own account. So the agent can lock out a
//!   single replica. An account works for one run of the primary's process. The replica keeps the login only
//!   until its link is up. So replicas attach to a restarted primary only after the agents at both ends have
//!   checked it (`facts/account.rs`, `plan/rejoin.rs`).
//! * **Acknowledgements.** Barriers and test writes count a replica by its account alone (`read/acknowledgers.rs`).
//! * **Configuration file.** The driver writes the fence into Redis's configuration file, unless
//!   `on_restart = "leave"`. An instance that is started without its agent then takes no writes.
//! * **Restart.** Each Redis process has a random run id. A new run id means that the instance was restarted
//!   and may have lost acknowledged writes. The driver fences it before it reports anything about it. The
//!   driver promotes or measures an instance only if its run id is the one that was seen last.
//! * **Loss.** A replica also counts as restarted if its position goes back or leaves its history (`facts/received.rs`).

mod barrier;
mod commands;
mod connection;
mod facts;
#[cfg(test)]
mod garbage;
mod plan;
mod read;
mod run;
mod settings;
mod tools;

use std::sync::{Arc, atomic::AtomicU32};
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

use connection::Connector;
use connection::connections::Connections;
use facts::members::Members;
use facts::notes::{Fork, Notes, Role};
use facts::received::Received;
use facts::tail::Tail;
use facts::{Facts, Pause};
use plan::Step;
use read::checks::Checks;
use read::old_clients::OldClients;
use read::restart::RestartFence;
use read::resync::Resync;
use run::probe::KeyWriter;
use run::relink::Relinking;
use settings::Settings;
use tools::inspect;
pub use tools::manual::settings_table;
use tools::release::Release;
pub use tools::sentinels::{AskSentinelError, SentinelView, ask_sentinel};

/// The driver `redis`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: "redis",
    barriers: Some(barrier::barriers),
    needs_agent: false,
    make: |instance, table| Ok(Box::new(Reconciler::new(Redis::parse(instance, table)?))),
};

/// How long an instance may be silent while its process is busy. Redis runs one command after the other,
/// and `FLUSHALL` takes a minute for 100 million keys. A failover would not help, because the new primary has
/// to run the same command.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// One instance of Redis.
struct Redis {
    instance: InstanceAt,
    settings: Settings,
    connections: Connections,
    supervisor: Supervisor,
    journal: Journal<Notes>,
    /// As primary: the replicas that may be attached. None until the core names them.
    members: Option<Members>,
    /// How many replicas the probe waits for. It runs in its own task.
    probe_acks: Arc<AtomicU32>,
    received: Received,
    /// The goal is an offset.
    recovery: RestartRecovery<u64>,
    saving: TailSaver<Fork, Tail>,
    resync: Resync,
    restart: RestartFence,
    /// At a former primary: the state for ending the clients' connections. None elsewhere.
    old_clients: Option<OldClients>,
    /// After a promotion: the fence of the primary before.
    deposing: Option<Deposing>,
    /// The pause that the agent has begun and not ended, and when.
    paused: Option<(Pause, Instant)>,
    checks: Checks,
    relinking: Relinking,
}

impl Redis {
    fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let settings = Settings::parse(&instance, table)?;
        let journal = Journal::<Notes>::of(&instance);
        let notes = journal.notes();
        let connector = Connector::new(&settings);
        let probe_acks = Arc::new(AtomicU32::new(
            notes.as_primary().map_or(0, |(_, acks)| acks),
        ));
        let writer = KeyWriter::new(
            connector.clone(),
            &instance.service,
            &settings,
            probe_acks.clone(),
        );

        let mut supervisor = Supervisor::new(
            &instance,
            settings.endpoint.clone(),
            settings.process.clone(),
            TIME_LIMIT,
            connector.clone(),
            writer,
        );
        supervisor.managed = notes.role.is_some();
        Ok(Self {
            connections: Connections::new(connector, settings.answer_within),
            supervisor,
            members: None,
            probe_acks,
            received: notes.received.clone(),
            recovery: RestartRecovery::after(notes.complete_run),
            saving: TailSaver::new("writes"),
            resync: Resync::default(),
            restart: RestartFence::new(settings.on_restart),
            old_clients: None,
            deposing: None,
            paused: None,
            checks: Checks::default(),
            relinking: Relinking::default(),
            journal,
            instance,
            settings,
        })
    }
}

impl ReconciledStore for Redis {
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

    fn ended(&mut self, goal: &StoreGoal, result: Result<&Facts, &DriverError>) {
        let Ok(facts) = result else {
            return;
        };
        match goal {
            StoreGoal::Primary { epoch, .. } => {
                self.supervisor.fence_due = false;
                self.supervisor.probe().turn(Some(*epoch));
            }
            StoreGoal::Replica { epoch, primary } => {
                self.supervisor.fence_due = false;
                // Without the primary's run id the agent could not notice later that the primary was restarted.
                let followed = facts
                    .primary
                    .as_ref()
                    .map(|it| it.followed(*epoch, primary));
                self.journal.note(|notes| {
                    notes.rejoin = Default::default();
                    if !notes.follows(*epoch, primary) {
                        notes.followed = followed;
                    }
                    if facts.own.is_linked() {
                        notes.role = Some(Role::Replica);
                        notes.fork = None;
                    }
                });
            }
            StoreGoal::Members(_)
            | StoreGoal::Paused(_)
            | StoreGoal::Resumed
            | StoreGoal::Detached
            | StoreGoal::Measured => {}
        }
    }

    async fn fence(&mut self, orderly: bool) -> Result<Position, DriverError> {
        self.fence_or_kill(orderly).await
    }

    /// A process that was stopped still accepts connections, so only an answer counts. An error is an answer
    /// too. The answer of a restarted primary does not count: it takes no writes without its agent.
    async fn sees(&mut self, primary: &Endpoint) -> Result<bool, DriverError> {
        let followed = self.journal.notes().followed.as_ref();
        let run = followed
            .filter(|it| it.primary == *primary)
            .map(|it| it.run.as_str());
        Ok(self.connections.answers(primary, run).await)
    }

    async fn look(&mut self, _: bool) -> Result<Facts, Box<Observation>> {
        self.look_at().await
    }

    fn repairs(facts: &Facts) -> Vec<Repair<Step>> {
        plan::repairs(facts)
    }

    async fn report(&mut self, facts: Facts, _: bool) -> Observation {
        self.observation(&facts).await
    }

    async fn release(&mut self) -> Result<Vec<String>, DriverError> {
        let release = Release {
            instance: &self.instance,
            settings: &self.settings,
            former: &self.journal.notes().former,
            connections: &mut self.connections,
        };
        release.run().await
    }

    async fn inspect(&mut self, other: Option<&Endpoint>) -> Option<Inspection> {
        let mut connector = self
            .connections
            .connector
            .to(other.unwrap_or(&self.settings.endpoint));
        connector.within = inspect::WITHIN;
        let user = self.settings.login.username.as_deref().unwrap_or("default");
        Some(inspect::inspect(&connector, user, other.is_none()).await)
    }

    async fn test_write(&mut self, at: &Endpoint, epoch: Epoch, acks: u32) -> Option<bool> {
        let connector = self.connections.connector.to(at);
        let acks = Arc::new(acks.into());
        Some(
            KeyWriter::new(connector, &self.instance.service, &self.settings, acks)
                .write_once(epoch)
                .await,
        )
    }

    fn look_again_within(&self) -> Option<Duration> {
        let (pause, since) = self.paused?;
        (pause == Pause::WaitingForReplicas).then(|| since.elapsed() / 8)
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
