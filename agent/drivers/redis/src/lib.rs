//! The driver of Redis. It makes an instance follow a primary, take writes, refuse writes and
//! pause.
//!
//! `read/` reads the instance into the values of `facts/`, `plan/` chooses each step from those,
//! and `run/` takes it. `commands.rs` has every command that is ever sent. `plan/rejoin.rs` says
//! what happens to an instance that returns with writes of its own.
//!
//! # How it works
//!
//! * **Fence.** The driver sets `min-replicas-to-write` to the largest number that Redis accepts.
//!   Redis then refuses every client's write with `NOREPLICAS`. A replica keeps this setting, so
//!   making it a primary by hand does not make it take writes. Only a promotion by the agent lifts
//!   the fence.
//! * **Nowhere.** Outside a switchover, a fence also makes the instance a replica of an address
//!   where nothing listens. No replica can attach to it then. Redis also disconnects clients that
//!   wait for an acknowledgement.
//! * **Switchover.** Most applications end at an error, but connect again after a close. So writers
//!   stay paused at the old primary until their connections end, and at the new one until it has
//!   its replicas (`facts::Pause`).
//! * **Position.** A position is a replication id, an offset, and the previous id. A detached
//!   replica keeps them, because it becomes a replica of nowhere. `REPLICAOF NO ONE` would give it
//!   a new replication id.
//! * **Addresses.** Each replica announces the address that the service has for it
//!   (`replica-announce-ip` and `replica-announce-port`). So the primary's `INFO` tells the agent
//!   which replicas are attached.
//! * **Accounts.** Each replica logs in at its primary with its own account. So the agent can lock
//!   out a single replica. An account works for one run of the primary's process. The replica keeps
//!   the login only until its link is up. So replicas attach to a restarted primary only after the
//!   agents at both ends have checked it (`facts/account.rs`, `plan/rejoin.rs`).
//! * **Acknowledgements.** Barriers and test writes count a replica by its account alone
//!   (`read/acknowledgers.rs`). The primary shows the proxies how many they need (`facts/acks.rs`).
//! * **Configuration file.** The driver keeps the fence in a file that Redis's configuration
//!   includes, unless `on_restart = "leave"`. An instance that is started without its agent then
//!   takes no writes.
//! * **Restart.** Each Redis process has a random run id. A new run id means that the instance was
//!   restarted and may have lost acknowledged writes. The driver fences it before it reports
//!   anything about it. The driver promotes or measures an instance only if its run id is the one
//!   that was seen last. `facts/synced.rs` says when the data keep their identity.
//! * **Loss.** An instance also counts as restarted when a full resync begins, and if its position
//!   goes back or leaves its history (`facts/received.rs`).

mod commands;
mod connection;
mod facts;
#[cfg(test)]
mod garbage;
#[cfg(test)]
mod model;
mod plan;
mod proxy;
mod read;
#[cfg(test)]
mod released;
mod run;
mod settings;
#[cfg(test)]
mod test_server;
mod tools;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tenure_agent::driver::former_primary::OldClients;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::{Driver, DriverKind, InstanceAt, Journal, LongStep, SettingsError};
use tenure_client::store::{
    Aspect, Attempt, FenceKind, FenceResult, Goal, Next, Observation, Purpose, Reconciler, Repairs,
    Store, StoreError, StoreRequest, Upkeep, WriteAccess,
};
use tenure_core::{Endpoint, Epoch};
use tokio::time::Instant;

use connection::Connector;
use connection::connections::Connections;
use facts::info::Process;
use facts::members::Members;
use facts::notes::{Fork, Notes, Rebuild};
use facts::received::Received;
use facts::tail::{DataMatch, DataPair, SaveOutcome};
use facts::{Facts, Found, Pause};
use plan::Step;
use read::checks::Checks;
use read::config_file::FileWatch;
use read::resync::Resync;
use read::stream::StreamWatch;
use run::probe::KeyWriter;
use run::relink;
use settings::Settings;
pub use tools::manual::settings_table;
pub use tools::sentinels::{AskSentinelError, SentinelView, ask_sentinel};

/// The driver `redis`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: "redis",
    barriers: Some(proxy::barrier::barriers),
    needs_agent: false,
    connects_to_others: true,
    make,
    tools: Some(tools::make),
    machine: Some(&tools::machine::MACHINE),
};

/// How long an instance may be silent while its process is busy. Redis runs one command after the
/// other, and `FLUSHALL` takes a minute for 100 million keys. A failover would not help, because
/// the new primary has to run the same command.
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
    /// How many writes the probe has sent.
    test_writes: Arc<AtomicU64>,
    /// The only process to which the probe writes.
    probed_process: Arc<AtomicU64>,
    received: Received,
    saving: LongStep<Fork, SaveOutcome>,
    comparing: LongStep<DataPair, DataMatch>,
    /// Since when a failed save, here or at the primary, has kept the agent from asking for another
    /// one.
    save_avoided_since: Option<Instant>,
    resync: Resync,
    stream: StreamWatch,
    /// The run whose data the present process has loaded, if that run synced each write.
    continued: Option<u64>,
    /// Whether the latest reading calls for the test write in the next. None if the agent has not
    /// read this process, or has been locked out of it since.
    needs_test_write: Option<bool>,
    config_file: FileWatch,
    old_clients: OldClients,
    /// The pause that the agent has begun and not ended, and when.
    paused: Option<(Pause, Instant)>,
    checks: Checks,
    relinking: LongStep<(), ()>,
    /// Whether the latest step has run the start program.
    has_just_started: bool,
}

fn make(instance: InstanceAt, table: toml::Table) -> Result<Driver, SettingsError> {
    let settings = Settings::parse(&instance, table)?;
    let (journal, intents) = Journal::open(&instance);
    let redis = Redis::new(instance, settings, journal);
    let run = redis.journal.notes().reported_run;
    let presence = redis.supervisor.presence();
    Ok(Driver {
        probe_times: Some(redis.supervisor.probe_times()),
        reconciler: Reconciler::new(redis)
            .after_run(run)
            .with_log(intents)
            .with_presence(presence),
        copies: None,
    })
}

impl Redis {
    fn new(instance: InstanceAt, settings: Settings, journal: Journal<Notes>) -> Self {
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
        let (test_writes, probed_process) = (writer.sent.clone(), writer.process.clone());
        if let Some(run) = notes.as_primary().and(notes.run.as_deref()) {
            probed_process.store(Process::number(run), Ordering::Relaxed);
        }
        let mut supervisor = Supervisor::new(
            &instance,
            settings.endpoint.clone(),
            settings.process.clone(),
            TIME_LIMIT,
            connector.clone(),
            writer,
        );
        supervisor.managed = notes.role.is_some();
        Self {
            connections: Connections::new(connector, settings.answer_within),
            supervisor,
            members: None,
            probe_acks,
            test_writes,
            probed_process,
            received: notes.received.clone(),
            saving: LongStep::new(Duration::from_secs(1), Duration::from_secs(60)),
            comparing: LongStep::new(Duration::from_secs(1), Duration::from_secs(60)),
            save_avoided_since: None,
            resync: Resync::default(),
            stream: StreamWatch::default(),
            continued: None,
            needs_test_write: None,
            config_file: FileWatch::default(),
            old_clients: OldClients::default(),
            paused: None,
            checks: Checks::default(),
            relinking: LongStep::new(relink::TRY_EVERY, relink::TRY_EVERY),
            has_just_started: false,
            journal,
            instance,
            settings,
        }
    }

    /// Forgets what was saved or compared, because the data may have changed since.
    fn forget_tail(&mut self) {
        self.saving.forget();
        self.comparing.forget();
    }

    fn note_following(&mut self, epoch: Epoch, primary: &Endpoint, facts: &Facts) {
        self.supervisor.fence_due = false;
        self.journal
            .note(|notes| facts.note_following(notes, epoch, primary));
    }
}

impl Store for Redis {
    type Facts = Found;
    type Step = Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Found, StoreError> {
        match purpose {
            Purpose::Observation => Ok(self.observe().await),
            Purpose::Goal(goal, aspect) => {
                Ok(Found::Running(Box::new(self.read_for(goal, aspect).await?)))
            }
        }
    }

    fn plan(found: &Found, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        plan::plan(found, goal, attempt)
    }

    async fn run(
        &mut self,
        step: &Step,
        found: &Found,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.take(step, found, access).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<FenceResult, StoreError> {
        self.fence_or_kill(kind, access).await.map(FenceResult::At)
    }

    fn run_number(&self, _: &Found) -> u64 {
        self.latest_run()
    }

    fn report(&mut self, found: Found) -> Observation {
        self.report_of(found)
    }

    fn repairs(found: &Found, _: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(found)
    }

    /// A process that was stopped still accepts connections, so only an answer counts. An error is
    /// an answer too. The answer of a restarted primary does not count: it takes no writes without
    /// its agent.
    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        let followed = self.journal.notes().followed.as_ref();
        let run = followed
            .filter(|followed| followed.primary == *primary)
            .map(|followed| followed.run.as_str());
        Ok(Some(self.connections.answers(primary, run).await))
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.received.give_up();
        self.journal
            .note(|notes| notes.rebuild = Some(Rebuild::Ordered(epoch)));
        Ok(())
    }

    /// While writers wait for the replicas of a new primary, only an observation shows that those
    /// have attached.
    async fn changed(&mut self) {
        match self.paused {
            Some((Pause::WaitingForReplicas | Pause::Adoption, since)) => {
                tokio::time::sleep(since.elapsed() / 8).await
            }
            Some((Pause::SwitchoverFence, _)) | None => std::future::pending().await,
        }
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.supervisor.accept(request).await
    }

    fn concluded(&mut self, request: &StoreRequest, outcome: Result<Option<&Found>, &StoreError>) {
        let Ok(found) = outcome else {
            return;
        };
        self.supervisor.fulfilled(request);
        let (
            StoreRequest::Reach {
                goal,
                aspect: Aspect::Role,
            },
            Some(Found::Running(facts)),
        ) = (request, found)
        else {
            return;
        };
        match goal {
            Goal::Primary(goal) => {
                self.supervisor.fence_due = false;
                self.supervisor.probe().turn(Some(goal.epoch));
            }
            Goal::Replica { epoch, primary, .. } => self.note_following(*epoch, primary, facts),
            Goal::Idle => {}
        }
    }
}
