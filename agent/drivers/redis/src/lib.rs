//! The driver of Redis. It makes an instance follow a primary, take writes, refuse writes and
//! pause.
//!
//! `memory` says what to ask, `read/` asks it, and `memory` makes the values of `facts/` from the
//! answers. `plan/` chooses each step from those, and `run/` takes it. Only `read/` and `run/` do
//! IO. `commands.rs` has every command that is ever sent. `plan/rejoin.rs` says what happens to an
//! instance that returns with writes of its own.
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
mod memory;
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

use std::time::Duration;

use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::process::Supervisor;
use tenure_agent::driver::{
    Driver, DriverKind, InstanceAt, Journal, LongStep, ProxyBarriers, SettingsError,
};
use tenure_client::clock;
use tenure_client::store::{
    Attempt, FenceKind, FenceResult, Goal, Next, Observation, Purpose, Reconciler, Repairs, Store,
    StoreError, StoreRequest, Upkeep, WriteAccess,
};
use tenure_core::values::{Endpoint, Epoch, Millis};

use connection::Connector;
use connection::connections::Connections;
use facts::notes::{Fork, Notes};
use facts::tail::{DataMatch, DataPair, SaveOutcome};
use facts::{Found, PlanSettings};
use memory::{Effect, Memory};
use plan::Step;
use read::checks::Checks;
use run::probe::{KeyWriter, ProbeTarget};
use run::relink;
use settings::Settings;
pub use tools::manual::settings_table;
pub use tools::sentinels::{AskSentinelError, SentinelView, ask_sentinel};

/// The driver `redis`, for [`AgentConfig::with_stores`](tenure_agent::AgentConfig::with_stores).
pub const KIND: DriverKind = DriverKind {
    name: "redis",
    barriers: ProxyBarriers::Usual(proxy::barrier::barriers),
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

/// One instance of Redis: the connections, files and tasks around the driver's [`Memory`].
struct Redis {
    instance: InstanceAt,
    settings: Settings,
    memory: Memory,
    journal: Journal<Notes>,
    connections: Connections,
    supervisor: Supervisor,
    probe: ProbeTarget,
    checks: Checks,
    saving: LongStep<Fork, SaveOutcome>,
    comparing: LongStep<DataPair, DataMatch>,
    relinking: LongStep<(), ()>,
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
        let plan_settings = PlanSettings {
            endpoint: settings.endpoint.clone(),
            announced: host_and_port(&instance.endpoint),
            shared_user: settings.replication.username.clone(),
            max_lag_s: settings.min_replicas_max_lag,
            link_within: settings.link_within,
            on_diverged: settings.on_diverged,
            save_dir: settings.save_dir.display().to_string(),
        };
        let memory = Memory::new(plan_settings, journal.notes().clone());
        let connector = Connector::new(&settings);
        let probe = ProbeTarget::default();
        let writer = KeyWriter::new(
            connector.clone(),
            &instance.service,
            &settings,
            probe.clone(),
        );
        let mut supervisor = Supervisor::new(
            &instance,
            settings.endpoint.clone(),
            settings.process.clone(),
            TIME_LIMIT,
            connector.clone(),
            writer,
        );
        supervisor.managed = memory.is_managed();
        Self {
            connections: Connections::new(connector, settings.answer_within),
            checks: Checks::default(),
            saving: LongStep::new(Duration::from_secs(1), Duration::from_secs(60)),
            comparing: LongStep::new(Duration::from_secs(1), Duration::from_secs(60)),
            relinking: LongStep::new(relink::TRY_EVERY, relink::TRY_EVERY),
            instance,
            settings,
            memory,
            journal,
            supervisor,
            probe,
        }
    }

    /// Changes the memory, saves its notes, and carries out its effects. Every change goes through
    /// here, and nothing can cancel it halfway.
    fn update<T>(&mut self, change: impl FnOnce(&mut Memory) -> T) -> T {
        let result = change(&mut self.memory);
        if self.journal.notes() != self.memory.notes() {
            self.journal
                .note(|notes| notes.clone_from(self.memory.notes()));
        }
        for effect in self.memory.take_effects() {
            match effect {
                Effect::AimProbe { process, acks } => self.probe.aim(process, acks),
                Effect::TurnProbe(epoch) => self.supervisor.probe().turn(epoch),
                Effect::ResetProbe => self.supervisor.probe().reset(),
                Effect::WatchProcess => self.supervisor.watch(self.checks.to_watch.take()),
                Effect::ForgetTail => {
                    self.saving.forget();
                    self.comparing.forget();
                }
            }
        }
        result
    }
}

impl Store for Redis {
    type Facts = Found;
    type Step = Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Found, StoreError> {
        let mut answers = match purpose {
            Purpose::Observation => {
                let question = self.memory.observation_question();
                match self.query_for_observation(question).await {
                    Ok(answers) => answers,
                    Err(silence) => {
                        return Ok(self.update(|memory| memory.interpret_silence(silence)));
                    }
                }
            }
            Purpose::Goal(goal, aspect) => {
                self.query_for_goal(Memory::goal_question(goal, aspect))
                    .await?
            }
        };
        let now = clock::now();
        self.complete(purpose, &mut answers, now).await;
        let facts = self.update(|memory| memory.interpret(purpose, answers, now))?;
        Ok(Found::Running(Box::new(facts)))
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
        self.memory.run_number()
    }

    /// The supervisor adds what it knows of any store: a long command, and the agent's readiness.
    fn report(&mut self, found: Found) -> Observation {
        let facts = match found {
            Found::Running(facts) => facts,
            Found::Stopped(_, seen) | Found::Unanswered(seen) => {
                self.supervisor.saw(&seen, None);
                return *seen;
            }
        };
        let mut seen = self.update(|memory| memory.report(&facts, clock::now()));
        self.supervisor.position = seen.position.clone();
        if let Some(busy) = self.supervisor.saw(&seen, self.checks.process) {
            // The probe's write has waited for the same command.
            self.supervisor.probe().reset();
            seen.stalled = Millis(0);
            self.checks.was_busy = Some(busy);
        }
        self.supervisor.readiness.report(&mut seen);
        seen
    }

    fn repairs(found: &Found, _: Upkeep<'_>) -> Repairs<Step> {
        plan::repairs(found)
    }

    /// A process that was stopped still accepts connections, so only an answer counts. An error is
    /// an answer too. The answer of a restarted primary does not count: it takes no writes without
    /// its agent.
    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        let run = self.memory.run_of(primary);
        Ok(Some(self.connections.answers(primary, run).await))
    }

    fn rebuild(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.update(|memory| memory.rebuild(epoch));
        Ok(())
    }

    async fn changed(&mut self) {
        self.await_replicas().await;
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.supervisor.accept(request).await?;
        if let StoreRequest::Reach { goal, aspect } = request {
            self.update(|memory| memory.accept(goal, *aspect));
        }
        Ok(())
    }

    fn concluded(&mut self, request: &StoreRequest, outcome: Result<Option<&Found>, &StoreError>) {
        if let Ok(found) = outcome {
            self.supervisor.fulfilled(request);
            self.update(|memory| memory.fulfilled(request, found.and_then(Found::running)));
        }
    }
}
