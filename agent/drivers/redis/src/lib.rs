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
use tenure_agent::driver::shell::{self, Database, Machine, Shell, Tasks};
use tenure_agent::driver::{
    Driver, DriverKind, InstanceAt, Journal, LongStep, ProxyBarriers, SettingsError,
};
use tenure_client::store::{FenceKind, Observation, Purpose, StoreError, WriteAccess};
use tenure_core::values::{Endpoint, Millis};

use commands::Change;
use connection::Connector;
use connection::connections::Connections;
use facts::info::Replication;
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
pub use tools::words::configuration_words;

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
    shell: Shell<Memory>,
    connections: Connections,
    /// The commands with which the step that was just prepared must begin.
    prepared: Change,
    probe: ProbeTarget,
    checks: Checks,
    saving: LongStep<Fork, SaveOutcome>,
    comparing: LongStep<DataPair, DataMatch>,
    relinking: LongStep<(), ()>,
}

fn make(instance: InstanceAt, table: toml::Table) -> Result<Driver, SettingsError> {
    let settings = Settings::parse(&instance, table)?;
    let (journal, intents) = Journal::open(&instance);
    Ok(shell::driver(
        Redis::new(instance, settings, journal),
        intents,
    ))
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
        let supervisor = Supervisor::new(
            &instance,
            settings.endpoint.clone(),
            settings.process.clone(),
            TIME_LIMIT,
            connector.clone(),
            writer,
        );
        Self {
            connections: Connections::new(connector, settings.answer_within),
            checks: Checks::default(),
            saving: LongStep::new(Duration::from_secs(1), Duration::from_secs(60)),
            comparing: LongStep::new(Duration::from_secs(1), Duration::from_secs(60)),
            relinking: LongStep::new(relink::TRY_EVERY, relink::TRY_EVERY),
            instance,
            settings,
            shell: Shell::new(memory, journal, supervisor),
            prepared: Change::default(),
            probe,
        }
    }
}

impl Tasks for Redis {
    type Memory = Memory;
    type Host = Machine<Notes>;

    fn shell(&mut self) -> &mut Shell<Memory> {
        &mut self.shell
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        let supervisor = self.shell.supervisor();
        for effect in effects {
            match effect {
                Effect::AimProbe { process, acks } => self.probe.aim(process, acks),
                Effect::TurnProbe(epoch) => supervisor.probe().turn(epoch),
                Effect::ResetProbe => supervisor.probe().reset(),
                Effect::WatchProcess => supervisor.watch(self.checks.to_watch.take()),
                Effect::ForgetTail => {
                    self.saving.forget();
                    self.comparing.forget();
                }
            }
        }
    }
}

impl Database for Redis {
    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Found, StoreError> {
        let mut answers = match purpose {
            Purpose::Observation => {
                let question = self.shell.memory().observation_question();
                match self.query_for_observation(question).await {
                    Ok(answers) => answers,
                    Err(silence) => {
                        return Ok(self.remember(|memory, _| memory.interpret_silence(silence)));
                    }
                }
            }
            Purpose::Goal(goal, aspect) => {
                self.query_for_goal(Memory::goal_question(goal, aspect))
                    .await?
            }
        };
        // At a later time, the memory would miss the answers to questions that have become due.
        let asked_at = self.shell.now();
        self.ask_further(purpose, &mut answers, asked_at).await;
        let facts = self.remember(|memory, _| memory.interpret(purpose, answers, asked_at))?;
        Ok(Found::Running(Box::new(facts)))
    }

    async fn prepare(
        &mut self,
        step: &Step,
        found: &Found,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if let Some(facts) = found.running() {
            self.prepared = self.prepare_elsewhere(step, facts, access).await?;
        }
        Ok(())
    }

    async fn take(
        &mut self,
        step: &Step,
        found: &Found,
        commands: Change,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if *step == Step::Start {
            self.shell.supervisor().start(access);
        }
        // Every other step is planned from an answer of Redis.
        let Some(facts) = found.running() else {
            return Ok(());
        };
        let change = std::mem::take(&mut self.prepared).and(commands);
        self.perform(step, &change, facts, access).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<Option<Replication>, StoreError> {
        self.fence_or_kill(kind, access).await
    }

    /// The supervisor adds what it knows of any store: a long command, and the agent's readiness.
    fn complete(&mut self, found: &Found, seen: &mut Observation) {
        let supervisor = self.shell.supervisor();
        if found.running().is_none() {
            supervisor.saw(seen, None);
            return;
        }
        supervisor.position = seen.position.clone();
        if let Some(busy) = supervisor.saw(seen, self.checks.process) {
            // The probe's write has waited for the same command.
            supervisor.probe().reset();
            seen.stalled = Millis(0);
            self.checks.was_busy = Some(busy);
        }
        supervisor.readiness.report(seen);
    }

    async fn restart(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        self.shut_down(access).await
    }

    /// A process that was stopped still accepts connections, so only an answer counts. An error is
    /// an answer too. The answer of a restarted primary does not count: it takes no writes without
    /// its agent.
    async fn answers(&mut self, primary: &Endpoint) -> bool {
        let run = self.shell.memory().run_of(primary);
        self.connections.answers(primary, run).await
    }

    async fn changed(&mut self) {
        self.await_replicas().await;
    }
}
