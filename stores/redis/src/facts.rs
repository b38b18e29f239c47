//! What the agent knows when it chooses a step: what it has just read, and its notes.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::{Pipeline, Value};
use serde::{Deserialize, Serialize};
use tenure_agent::driver::DriverError;
use tenure_agent::driver::reconcile::StoreGoal;
use tenure_agent::driver::store::{OnDiverged, PendingRejoin, host_and_port};
use tenure_core::agent::Observed;
use tenure_core::{Endpoint, Epoch, Position, TestWrite};

use super::account::{PREFIX, account_of};
use super::answer::{Answers, another_run, commands, text};
use super::info::{
    HistoryPosition, Memory, Persistence, Process, Replication, is_failing_over, keys, rejected,
};
use super::members::{Attachments, Members, clients};
use super::old_clients::OldClients;
use super::pause::Pause;
use super::probe::KEY_PREFIX;
use super::received::Received;
use super::tail::Tail;
use super::{CLOSED, FENCED, Redis};

/// The sections of `INFO` that each reading has, in this order.
const SECTIONS: [&str; 6] = [
    "server",
    "replication",
    "persistence",
    "memory",
    "keyspace",
    "stats",
];
/// The parameters that each reading has. Every version knows the first six.
const PARAMETERS: [&str; 10] = [
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "replica-read-only",
    "replica-announce-ip",
    "replica-announce-port",
    "masteruser",
    "replica-priority",
    "replica-ignore-maxmemory",
    "repl-rdb-channel",
    "dual-channel-replication-enabled",
];

/// The role that the agent gave the instance last. A former primary keeps its role until its link is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// A write needs `acks` replicas.
    Primary {
        epoch: Epoch,
        acks: u32,
    },
    Replica,
}

/// The primary that an instance was last attached to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Followed {
    pub(crate) epoch: Epoch,
    pub(crate) primary: Endpoint,
    /// The run id of the primary's process.
    pub(crate) run: String,
}

/// Where the instance's writes part from those of a primary. Reading them replaces the replication id that shows this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The epoch of that primary.
    pub(crate) epoch: Epoch,
    /// The instance's replication id at the comparison.
    pub(crate) history: String,
    /// The last offset that both have. None if they have nothing in common.
    pub(crate) offset: Option<u64>,
}

/// What a restarted agent must still know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// The run id of the process that was observed last.
    pub(crate) run: Option<String>,
    pub(crate) role: Option<Role>,
    pub(crate) followed: Option<Followed>,
    /// Without its offset, which changes with every write.
    pub(crate) received: Received,
    pub(crate) fork: Option<Fork>,
    pub(crate) rejoin: PendingRejoin,
    /// [`Status::rejected`] for the present data. `CONFIG RESETSTAT` and a restart reset Redis's own count.
    pub(crate) rejected: u64,
    pub(crate) former: super::release::Former,
    /// The highest id among the replicas' connections when the agent first listed them. An operator has set those up.
    pub(crate) adopted_up_to: Option<u64>,
    /// The latest run that has had every write which the instance had acknowledged.
    pub(crate) complete_run: u64,
}

impl Notes {
    pub(crate) fn as_primary(&self) -> Option<(Epoch, u32)> {
        match self.role? {
            Role::Primary { epoch, acks } => Some((epoch, acks)),
            Role::Replica => None,
        }
    }

    pub(crate) fn follows(&self, epoch: Epoch, primary: &Endpoint) -> bool {
        self.followed
            .as_ref()
            .is_some_and(|it| it.epoch == epoch && it.primary == *primary)
    }
}

/// What an instance says of itself in one round trip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) process: Process,
    pub(crate) replication: Replication,
    pub(crate) persistence: Persistence,
    pub(crate) memory: Memory,
    pub(crate) keys: u64,
    /// How many commands of a primary it has answered with an error. It has acknowledged them all the same.
    pub(crate) rejected: u64,
    /// Whether somebody has begun a `FAILOVER`. Until it ends, Redis holds writes back and refuses `REPLICAOF`.
    pub(crate) is_failing_over: bool,
    /// Whether the probe's key is among them. A replica without a link may refuse reads; then the key counts as data.
    pub(crate) is_probed: bool,
    /// The value of the probe's key. None if there is none, or if the reading did not ask for it.
    pub(crate) test_write: Option<TestWrite>,
    /// As `ROLE` shows it: `connect` while Redis waits to try again, `connected` when the link is up.
    pub(crate) link: String,
    pub(crate) config: BTreeMap<&'static str, String>,
}

impl Status {
    pub(crate) fn asking() -> Pipeline {
        let mut pipe = Pipeline::new();
        for section in SECTIONS {
            pipe.cmd("INFO").arg(section);
        }
        for name in PARAMETERS {
            pipe.cmd("CONFIG").arg("GET").arg(name);
        }
        pipe.cmd("ROLE");
        pipe
    }

    /// Reads the answers to [`Self::asking`], and that to an `EXISTS` or a `GET` of the probe's key if it follows.
    pub(crate) fn read(answers: &Answers) -> Result<Self, DriverError> {
        let (process, replication) = (Process::read(&answers.text(0)?), answers.replication(1)?);
        let mut config = BTreeMap::new();
        for (at, name) in PARAMETERS.into_iter().enumerate() {
            match answers.parameter(SECTIONS.len() + at) {
                Ok(value) => drop(config.insert(name, value)),
                Err(error) if at < 6 => return Err(error),
                Err(_) => {}
            }
        }
        let role = SECTIONS.len() + PARAMETERS.len();
        let link = answers
            .get(role)
            .ok()
            .and_then(|it| it.as_sequence()?.get(3));
        Ok(Self {
            process,
            replication,
            persistence: Persistence::read(&answers.text(2)?),
            memory: Memory::read(&answers.text(3)?),
            keys: keys(&answers.text(4)?),
            rejected: rejected(&answers.text(5)?),
            is_failing_over: is_failing_over(&answers.text(1)?),
            is_probed: answers.get(role + 1).is_ok_and(|it| *it == Value::Int(1)),
            test_write: answers
                .get(role + 1)
                .ok()
                .and_then(text)
                .and_then(|it| super::probe::test_write(&it)),
            link: link.and_then(text).unwrap_or_default(),
            config,
        })
    }

    pub(crate) fn get(&self, parameter: &str) -> &str {
        self.config.get(parameter).map_or("", String::as_str)
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.get("min-replicas-to-write") == FENCED
    }

    /// Whether this many replicas are attached.
    pub(crate) fn has_replicas(&self, count: u32) -> bool {
        let attached = self.replication.attached.iter().filter(|it| !it.waits);
        attached.count() >= count as usize
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys <= u64::from(self.is_probed)
    }

    pub(crate) fn is_linked(&self) -> bool {
        self.replication
            .upstream
            .as_ref()
            .is_some_and(|it| it.linked)
    }

    /// Whether the instance has a primary, with or without a link.
    pub(crate) fn follows(&self) -> bool {
        self.replication
            .upstream
            .as_ref()
            .is_some_and(|it| !it.is_nowhere())
    }

    /// Whether Redis could reconnect a broken link by itself, and no connection that is being made needs the login.
    pub(crate) fn has_spare_login(&self) -> bool {
        // Some versions send a full resync over a second connection, which has to log in too.
        let has_second = PARAMETERS[8..].iter().any(|it| self.get(it) == "yes");
        let is_needed = match self.link.as_str() {
            "connected" | "connect" => false,
            "sync" => has_second,
            _ => true,
        };
        self.follows() && self.get("masteruser") != CLOSED && !is_needed
    }
}

/// What a primary says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) run: String,
    pub(crate) replication: Replication,
    /// The user with which this instance logs in there. None until the primary's agent has made an account.
    pub(crate) user: Option<String>,
}

impl Primary {
    pub(crate) fn followed(&self, epoch: Epoch, primary: &Endpoint) -> Followed {
        Followed {
            epoch,
            primary: primary.clone(),
            run: self.run.clone(),
        }
    }
}

/// The operator's settings that steps depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlanSettings {
    /// Where the agent reaches the instance, and where everybody else does.
    pub(crate) endpoint: Endpoint,
    pub(crate) announced: (String, u16),
    /// The one user of all replicas. None if each has its own account.
    pub(crate) shared_user: Option<String>,
    pub(crate) max_lag: String,
    pub(crate) link_within: Duration,
    pub(crate) on_diverged: OnDiverged,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) own: Status,
    /// Read after `own`. None if the goal does not need it.
    pub(crate) primary: Option<Primary>,
    /// Read before `own`, so that its position covers all that a replica outside this list has acknowledged.
    pub(crate) attachments: Option<Attachments>,
    /// The writes beyond a fork, once they are saved.
    pub(crate) tail: Option<(Fork, Tail)>,
    pub(crate) notes: Notes,
    pub(crate) settings: PlanSettings,
    pub(crate) is_managed: bool,
    /// Whether the process was restarted, and is not fenced yet.
    pub(crate) is_fence_due: bool,
    /// The pause that the agent has not ended, and whether it may go on.
    pub(crate) paused: Option<(Pause, bool)>,
}

impl Facts {
    pub(crate) fn position(&self) -> Position {
        let (own, replication) = (&self.own, &self.own.replication);
        if own.persistence.loading {
            return Position::Unknown;
        }
        let has_history = replication.track.offset > 1 || replication.backlog_from.is_some();
        if own.keys == 0 && !has_history && self.role() != Observed::Writable {
            return Position::Empty;
        }
        match self.replicated_position() {
            // An append-only file has no replication id. After a restart its data begin a history of their own.
            Position::Unknown if replication.is_at_start && own.keys > 0 => {
                let track = HistoryPosition {
                    offset: 0,
                    ..replication.track.clone()
                };
                track.position()
            }
            position @ (Position::Unknown | Position::Empty | Position::Known { .. }) => position,
        }
    }

    /// The position by the state of replication alone.
    pub(crate) fn replicated_position(&self) -> Position {
        self.own
            .replication
            .position(self.notes.as_primary().is_some())
    }

    /// The role that the instance shows. A former primary that is a replica of nowhere counts as fenced.
    pub(crate) fn role(&self) -> Observed {
        match &self.own.replication.upstream {
            Some(it) if it.is_nowhere() && self.notes.as_primary().is_some() => Observed::Fenced,
            Some(it) => Observed::Following { linked: it.linked },
            None if self.own.is_fenced() => Observed::Fenced,
            None => Observed::Writable,
        }
    }

    /// After a restart, a replica looks like a primary, because it follows nothing. Its last role tells the difference.
    pub(crate) fn was_primary(&self) -> bool {
        match self.notes.role {
            Some(role) => role != Role::Replica,
            None => self.own.replication.upstream.is_none(),
        }
    }

    pub(crate) fn is_early(&self) -> bool {
        matches!(self.paused, Some((Pause::Early, _)))
    }

    /// Whether an admission cuts all links that an operator has set up, at an adopted primary whose writes need them.
    /// That happens if a replica connects from another address than its endpoint's.
    pub(crate) fn would_lose_adopted_links(&self, admission: &super::members::Admission) -> bool {
        let (Some((Epoch(1), acks @ 1..)), Some(now)) =
            (self.notes.as_primary(), &self.attachments)
        else {
            return false;
        };
        let is_open = self.is_early() || self.own.get("min-replicas-to-write") == acks.to_string();
        is_open
            && !admission.accounts.is_empty()
            && !now.connections.is_empty()
            && now
                .connections
                .iter()
                .all(|it| it.is_by_hand() && admission.kill.contains(&it.id))
    }

    pub(crate) fn is_still(&self) -> bool {
        self.paused == Some((Pause::Still, true))
    }

    /// Whether the instance refuses or pauses every write, also as a primary.
    pub(crate) fn refuses_writes(&self) -> bool {
        let own = &self.own;
        own.is_fenced()
            && (own.get("min-replicas-max-lag") != "0" || self.is_still())
            && own.get("replica-read-only") == "yes"
    }

    /// Whether the instance follows this primary with a login from its agent, and its link is up or coming up.
    pub(crate) fn is_attached_to(&self, primary: &Endpoint) -> bool {
        let upstream = self.own.replication.upstream.as_ref();
        // A replica that an operator attached has another login. It has to attach again with its own account.
        let user = self.own.get("masteruser");
        let is_open =
            user.starts_with(PREFIX) || self.settings.shared_user.as_deref() == Some(user);
        upstream.is_some_and(|it| (it.host.clone(), it.port) == host_and_port(primary))
            && match self.own.link.as_str() {
                "connect" => false,
                "connected" | "sync" => is_open || user == CLOSED,
                // With the closed login, the primary will refuse this attempt.
                _ => is_open,
            }
    }
}

impl Redis {
    /// The core's number for the data that were seen last; 0 if there were none.
    pub(crate) fn run_number(&self) -> u64 {
        self.received
            .run_number(self.journal.notes().run.as_deref())
    }

    /// Puts the notes beside a reading. Counts a loss if the replica lacks writes that it had received.
    pub(crate) fn facts(&mut self, own: Status) -> Facts {
        let notes = self.journal.notes();
        if let Some(followed) = notes
            .followed
            .as_ref()
            .filter(|_| notes.as_primary().is_none())
        {
            let upstream = own
                .replication
                .upstream
                .as_ref()
                .filter(|it| !it.is_nowhere());
            if upstream
                .is_some_and(|it| (it.host.clone(), it.port) != host_and_port(&followed.primary))
            {
                self.received.note_other_upstream();
            }
            self.received.note(&own.replication);
        }
        let received = self.received.without_offset();
        self.journal.note(|notes| notes.received = received);
        Facts {
            own,
            primary: None,
            attachments: None,
            tail: self.saving.saved(),
            notes: self.journal.notes().clone(),
            settings: PlanSettings {
                endpoint: self.settings.endpoint.clone(),
                announced: host_and_port(&self.instance.endpoint),
                shared_user: self.settings.replication.username.clone(),
                max_lag: self.settings.min_replicas_max_lag.to_string(),
                link_within: self.settings.link_within,
                on_diverged: self.settings.on_diverged,
            },
            is_managed: self.supervisor.managed,
            is_fence_due: self.supervisor.fence_due,
            paused: self
                .paused
                .map(|(pause, since)| (pause, since.elapsed() < pause.time_limit())),
        }
    }

    pub(crate) async fn read_for(&mut self, goal: &StoreGoal) -> Result<Facts, DriverError> {
        let (mut pipe, mut attachments) = (Status::asking(), None);
        match goal {
            StoreGoal::Members(members) => {
                self.members = Some(members.values().map(host_and_port).collect());
                attachments = self.read_attachments().await?;
            }
            StoreGoal::Replica { epoch, .. } => {
                self.supervisor.probe().turn(None);
                self.members = None;
                let followed = self.journal.notes().followed.as_ref();
                if followed.is_none_or(|it| it.epoch != *epoch) {
                    self.received.forget();
                }
                pipe.cmd("EXISTS")
                    .arg(format!("{KEY_PREFIX}{}", self.instance.service));
            }
            StoreGoal::Primary { .. }
            | StoreGoal::Paused(_)
            | StoreGoal::Resumed
            | StoreGoal::Detached
            | StoreGoal::Measured => {}
        }
        let own = Status::read(&self.connections.send(&pipe).await?)?;
        match &self.journal.notes().run {
            Some(seen) if *seen != own.process.run => {
                return Err(another_run(seen, &own.process.run));
            }
            Some(_) => {}
            None => self
                .journal
                .note(|notes| notes.run = Some(own.process.run.clone())),
        }
        let mut facts = Facts {
            attachments,
            ..self.facts(own)
        };
        match goal {
            StoreGoal::Primary { .. } | StoreGoal::Detached | StoreGoal::Measured => {
                self.recovery.check_reported(self.run_number())?
            }
            StoreGoal::Replica { epoch, primary } => {
                facts.primary = self.read_primary_for(&facts, *epoch, primary).await?
            }
            StoreGoal::Members(_) | StoreGoal::Paused(_) | StoreGoal::Resumed => {}
        }
        Ok(facts)
    }

    /// Reads the primary if the next step can depend on it.
    async fn read_primary_for(
        &mut self,
        facts: &Facts,
        epoch: Epoch,
        primary: &Endpoint,
    ) -> Result<Option<Primary>, DriverError> {
        if !facts.refuses_writes() {
            return Ok(None);
        }
        if !facts.is_attached_to(primary) {
            if facts.was_primary() {
                OldClients::note_successor(&mut self.old_clients, epoch);
            }
            return self.read_primary(primary).await.map(Some);
        }
        if !facts.notes.follows(epoch, primary) {
            return self.read_primary(primary).await.map(Some);
        }
        if self.recovery.lacks_goal() {
            let theirs = self.read_primary(primary).await?;
            self.recovery.aim_at(theirs.replication.track.offset);
        }
        let is_down = facts
            .own
            .replication
            .upstream
            .as_ref()
            .is_some_and(|it| it.is_down());
        // Without an answer the instance does not count as waiting. The next call asks again.
        if is_down
            && self.resync.is_question_due()
            && let Ok(theirs) = self.read_primary(primary).await
        {
            self.resync
                .hear(&theirs.replication, &facts.settings.announced);
        }
        Ok(None)
    }

    async fn read_primary(&mut self, primary: &Endpoint) -> Result<Primary, DriverError> {
        let mut pipe = commands(&["INFO server", "INFO replication"]);
        let shared = self.settings.replication.username.clone();
        if shared.is_none() {
            pipe.cmd("ACL").arg("USERS");
        }
        let answers = self.connections.ask_primary(primary, &pipe).await?;
        let run = Process::read(&answers.text(0)?).run;
        let (host, port) = host_and_port(&self.instance.endpoint);
        let account = account_of(&host, port, &run);
        let user = match shared {
            Some(user) => Some(user),
            None => answers
                .texts::<Vec<_>>(2)?
                .contains(&account)
                .then_some(account),
        };
        Ok(Primary {
            run,
            replication: answers.replication(1)?,
            user,
        })
    }

    /// Reads the connections and accounts of replicas. None while the members are unknown.
    pub(crate) async fn read_attachments(&mut self) -> Result<Option<Attachments>, DriverError> {
        let Some(members): Option<Members> = self.members.clone() else {
            return Ok(None);
        };
        let mut pipe = commands(&["INFO replication", "CLIENT LIST TYPE replica"]);
        let has_accounts = self.settings.replication.username.is_none();
        if has_accounts {
            pipe.cmd("ACL").arg("USERS");
        }
        let answers = self.connections.send(&pipe).await?;
        let users = has_accounts.then(|| answers.texts(2).map_err(super::account::without_right));
        let connections = clients(&answers.text(1)?);
        let newest = connections.last().map_or(0, |it| it.id);
        self.journal
            .note(|notes| notes.adopted_up_to = notes.adopted_up_to.or(Some(newest)));
        Ok(Some(Attachments {
            members,
            attached: answers.replication(0)?.attached,
            connections,
            users: users.transpose()?,
        }))
    }
}
