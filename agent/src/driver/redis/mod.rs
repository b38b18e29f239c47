//! The driver of Redis. It makes an instance follow a primary, take writes, refuse writes and pause.
//!
//! # How it works
//!
//! * **Fence.** The driver sets `min-replicas-to-write` to the largest number that Redis accepts. Redis then
//!   refuses every client's write with `NOREPLICAS`. A replica keeps this setting, so making it a primary by
//!   hand does not make it take writes. Only a promotion by the agent lifts the fence.
//! * **Nowhere.** Outside a switchover, a fence also makes the instance a replica of an address where nothing
//!   listens. No replica can attach to it then. Redis also disconnects clients that wait for an
//!   acknowledgement.
//! * **Position.** A position is a replication id and an offset. A detached replica keeps both, because it
//!   becomes a replica of nowhere. `REPLICAOF NO ONE` would give it a new replication id.
//! * **Addresses.** Each replica announces the address that the service has for it (`replica-announce-ip` and
//!   `replica-announce-port`). So the primary's `INFO` tells the agent which replicas are attached.
//! * **Accounts.** Each replica logs in at its primary with its own account. So the agent can lock out a
//!   single replica. An account works for one run of the primary's process. The replica keeps the login only
//!   until its link is up. So replicas attach to a restarted primary only after the agents at both ends have
//!   checked it (`account.rs`, `attach.rs`).
//! * **Configuration file.** The driver writes the fence into Redis's configuration file, unless
//!   `on_restart = "leave"`. An instance that is started without its agent then takes no writes.
//! * **Restart.** Each Redis process has a random run id. A new run id means that the instance was restarted
//!   and may have lost acknowledged writes. The driver fences it before it reports anything about it. The
//!   driver promotes or measures an instance only if its run id is the one that was seen last.
//! * **Loss.** A replica also counts as restarted if its position goes back or leaves its history (`received.rs`).
//!
//! # Rights
//!
//! `docs/redis.md` lists the rights that the agent's Redis user needs. If the driver sends a new command, add
//! the right there.

mod account;
mod action_connection;
mod answer;
mod attach;
mod config_file;
mod config_rewrite;
mod connection;
mod exit;
mod fence;
mod follow;
#[cfg(test)]
mod garbage;
mod history;
mod info;
mod last_seen;
mod observe;
mod old_clients;
mod permit;
mod probe;
mod readiness;
mod received;
mod resync_wait;
mod roles;
mod saved_role;
mod settings;
mod stream;
mod tail;
mod upkeep;

use std::sync::{Arc, atomic::AtomicU32};

use redis::Pipeline;
use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{Endpoint, Epoch, ServiceName};
use tokio::time::Instant;

use super::store::{
    ConnectionLimit, LastSeen, Recovery, StateFile, Supervisor, TailSaver, TlsCheck, Upkeep,
    Verdict,
};
use super::{ConfigError, Driver, DriverError, DriverFuture, InstanceAt, PresenceWatch};
use action_connection::ActionConnection;
use answer::Answers;
use attach::Followed;
use config_file::ConfigFile;
use config_rewrite::Rewritten;
use connection::{Connection, Connector, StoreError, ask};
use old_clients::OldClients;
use permit::Permits;
use probe::KeyWriter;
use received::{Received, SavedReceived};
use resync_wait::ResyncWait;
use saved_role::{AssignedRole, SavedRole};
use settings::{OnRestart, Settings};

/// `min-replicas-to-write` of a fenced instance: the largest number that Redis takes.
const FENCED: &str = "2147483647";

/// An address where nothing listens, on any machine. A replica of it follows no primary and keeps its data
/// and position.
const NOWHERE: (&str, u16) = ("127.0.0.1", 1);

/// The driver of one instance of Redis.
pub(super) struct Redis {
    service: ServiceName,
    /// The address at which clients and the other instances reach this instance.
    announced: Endpoint,
    settings: Arc<Settings>,
    connector: Connector,
    /// Observations and actions have separate connections, so that a slow observation never delays a fence.
    watching: Option<Connection>,
    acting: ActionConnection,
    /// The connection to the primary that this agent asked last.
    to_primary: Option<(Endpoint, Connection)>,
    supervisor: Supervisor,
    memory: StateFile<SavedRole>,
    room: ConnectionLimit,
    /// The id of the process that was seen last, if it runs on this machine.
    local: Option<i32>,
    /// Why the instance recently did not answer, and when it answered again.
    slow: Option<(String, Instant)>,
    saving: TailSaver<tail::TailSpec, tail::Tail>,
    disk: ConfigFile,
    /// The run id of the process that was seen last.
    run: Option<String>,
    /// The role that the agent gave the instance last.
    assigned: Option<AssignedRole>,
    /// Whether the driver has already searched this machine for the Redis process.
    sought: bool,
    epoch: Epoch,
    /// As primary: the replicas that may be attached. None until [`Action::Permit`] names them.
    permits: Option<Permits>,
    /// When the agent last checked the accounts of the attached replicas.
    connections_at: Option<Instant>,
    /// As primary: how many replicas a write needs.
    acks: Option<u32>,
    /// The same number for the probe, which runs in its own task.
    probe_acks: Arc<AtomicU32>,
    followed: Option<Followed>,
    /// The primary of an attach that has not returned. Redis may have carried it out.
    attaching: Option<Followed>,
    verdict: Verdict,
    received: Received,
    received_file: StateFile<SavedReceived>,
    /// The goal is an offset.
    recovery: Recovery<u64>,
    /// At a former primary: the state for ending the clients' connections. None elsewhere.
    old_clients: Option<OldClients>,
    waiting: ResyncWait,
    upkeep: Upkeep,
    tls_check: TlsCheck,
    /// The result of the latest `CONFIG REWRITE`.
    rewritten: Option<Rewritten>,
}

impl Redis {
    /// Checks the settings and makes the driver. The driver connects at the first call that needs it.
    pub(super) fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, ConfigError> {
        let settings = Settings::parse(&instance, table)?;
        let memory = StateFile::<SavedRole>::new(&instance.folder, &instance.service, "redis");
        let run = memory.latest().map(|memory| memory.run.clone());
        let acks = memory.latest().and_then(|memory| memory.acks);
        let received_file =
            StateFile::<SavedReceived>::new(&instance.folder, &instance.service, "received");
        let SavedReceived { followed, received } =
            received_file.latest().cloned().unwrap_or_default();
        let connector = Connector::new(&settings);
        let probe_acks = Arc::new(AtomicU32::new(acks.unwrap_or(0)));
        let mut supervisor = Supervisor::new(
            settings.endpoint.clone(),
            settings.connect_within,
            settings.process.clone(),
            LastSeen::new(&instance.folder, &instance.service, last_seen::PATIENCE),
            connector.clone(),
            KeyWriter::new(connector.clone(), &instance.service, probe_acks.clone()),
        );
        supervisor.managed = run.is_some();
        Ok(Self {
            connector,
            supervisor,
            service: instance.service.clone(),
            announced: instance.endpoint,
            watching: None,
            acting: ActionConnection::default(),
            to_primary: None,
            recovery: Recovery::after(run_number(run.as_deref(), &received)),
            run,
            assigned: memory.latest().map(|memory| memory.assigned),
            sought: false,
            memory,
            room: ConnectionLimit::default(),
            local: None,
            slow: None,
            saving: TailSaver::new("writes"),
            disk: ConfigFile::new(settings.on_restart == OnRestart::Fence),
            epoch: Epoch(0),
            permits: None,
            connections_at: None,
            acks,
            probe_acks,
            followed,
            attaching: None,
            verdict: Verdict::default(),
            received,
            received_file,
            old_clients: None,
            waiting: ResyncWait::default(),
            upkeep: Upkeep::default(),
            tls_check: TlsCheck::default(),
            rewritten: None,
            settings: Arc::new(settings),
        })
    }

    /// The core's number for the data that were seen last; 0 if there were none.
    fn run_number(&self) -> u64 {
        run_number(self.run.as_deref(), &self.received)
    }

    /// Sends commands on the connection for actions. `words` names each command, for error messages.
    async fn send(
        &mut self,
        words: &'static [&'static str],
        pipe: &Pipeline,
    ) -> Result<Answers, DriverError> {
        let what = words.last().copied().unwrap_or("?");
        let within = self.settings.answer_within;
        match self.acting.ask(&self.connector, pipe, within).await {
            Ok(values) => Ok(Answers::new(words, values)),
            Err(trouble) => Err(trouble.about(&self.connector.endpoint, what)),
        }
    }

    /// Sends commands to the process that answered last. Fails if that connection is closed, because a new
    /// connection could reach a restarted process.
    async fn send_to_same_process(
        &mut self,
        words: &'static [&'static str],
        pipe: &Pipeline,
    ) -> Result<Answers, DriverError> {
        let what = words.last().copied().unwrap_or("?");
        let within = self.settings.answer_within;
        match self.acting.ask_same_process(pipe, within).await {
            Ok(values) => Ok(Answers::new(words, values)),
            Err(trouble) => Err(trouble.about(&self.connector.endpoint, what)),
        }
    }

    /// Notes the role that the agent gave the present run. Saves it to disk once the run id is known.
    fn remember(&mut self, assigned: AssignedRole) {
        self.assigned = Some(assigned);
        if let Some(run) = self.run.clone() {
            let acks = self.acks;
            self.memory.keep(SavedRole {
                assigned,
                run,
                acks,
            });
        }
    }

    fn was_primary(&self) -> bool {
        self.assigned == Some(AssignedRole::Primary)
    }

    async fn carry_out(&mut self, action: Action) -> Result<ActionResult, DriverError> {
        self.supervisor.action_begins(&action);
        match action {
            Action::Promote {
                epoch,
                write_acks,
                strict,
            } => {
                self.promote(epoch, if strict { write_acks } else { 0 })
                    .await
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

/// A number that changes with the process, and with each loss of writes. 0 without a process.
fn run_number(run: Option<&str>, received: &Received) -> u64 {
    let number = |run| {
        info::Process::number(run)
            .wrapping_add(received.losses)
            .max(1)
    };
    run.map_or(0, number)
}

impl Driver for Redis {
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
