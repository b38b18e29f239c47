//! Observes an instance in one round trip, and fences it if it was restarted without its agent.

use std::collections::BTreeMap;

use redis::Pipeline;
use tenure_core::agent::{Observation, Observed};
use tenure_core::{Attributes, Health, Note, Presence};
use tokio::time::Instant;

use super::super::pid::{LocalProcess, has_run_for};
use super::answer::Answers;
use super::config_file::Restart;
use super::fence::FENCE_WORDS;
use super::info::{Persistence, Process, Replication, is_memory_full, keys};
use super::roles::replication;
use super::saved_role::AssignedRole;
use super::settings::OnRestart;
use super::upkeep::LiveSettings;
use super::{DriverError, FENCED, Redis, StoreError, ask};

const WORDS: &[&str] = &[
    "INFO server",
    "INFO replication",
    "INFO persistence",
    "INFO memory",
    "INFO keyspace",
    "CONFIG GET",
];

/// The attribute that `tenure status` shows as a finding.
const WARNING: &str = "warning";
const MEMORY_FULL: &str =
    "its memory is full, and a primary then refuses writes (OOM): raise maxmemory";

/// The answers of one round trip.
struct Status {
    process: Process,
    replication: Replication,
    persistence: Persistence,
    memory_full: bool,
    keys: u64,
    kept: LiveSettings,
    fenced: bool,
}

impl Status {
    fn read(answers: &Answers) -> Result<Self, DriverError> {
        let kept = LiveSettings::read(answers, 5)?;
        Ok(Self {
            process: Process::read(&answers.text(0)?),
            replication: replication(answers, 1)?,
            persistence: Persistence::read(&answers.text(2)?),
            memory_full: is_memory_full(&answers.text(3)?),
            keys: keys(&answers.text(4)?),
            fenced: kept.acks() == FENCED,
            kept,
        })
    }

    /// The role that the instance shows. A former primary that is a replica of nowhere counts as fenced.
    fn role(&self, assigned: Option<AssignedRole>) -> Observed {
        match &self.replication.upstream {
            Some(upstream) if upstream.is_nowhere() && assigned == Some(AssignedRole::Primary) => {
                Observed::Fenced
            }
            Some(upstream) => Observed::Following {
                linked: upstream.linked,
            },
            None if self.fenced => Observed::Fenced,
            None => Observed::Writable,
        }
    }
}

impl Redis {
    pub(super) async fn look(&mut self) -> Observation {
        self.supervisor.tasks();
        let mut pipe = Pipeline::new();
        for section in ["server", "replication", "persistence", "memory", "keyspace"] {
            pipe.cmd("INFO").arg(section);
        }
        LiveSettings::add_asking(&mut pipe);
        let within = self.settings.answer_within;
        match ask(&mut self.watching, &self.connector, &pipe, within).await {
            Ok(values) => match Status::read(&Answers::new(WORDS, values)) {
                Ok(seen) => self.answered(seen).await,
                Err(error) => self.unread(error).await,
            },
            Err(StoreError::Refused) => self.gone().await,
            Err(trouble) => self.unseen(trouble).await,
        }
    }

    /// Reports that the instance's process is gone, because nothing listens on its port.
    pub(super) async fn gone(&mut self) -> Observation {
        self.supervisor.note_exit();
        self.supervisor.start_if_due().await;
        self.supervisor.exited()
    }

    async fn answered(&mut self, mut seen: Status) -> Observation {
        self.supervisor.note_running();
        let before = self.run.replace(seen.process.run.clone());
        let another = before.as_ref() != Some(&seen.process.run);
        if another && before.is_some() && self.supervisor.managed {
            self.supervisor.fence_due = true;
        }
        if another {
            // Replicas must not attach to a new process before its agent has checked it. So the agent makes
            // no accounts there yet.
            (self.permits, self.acks) = (None, None);
            self.received.forget();
        }
        if !self.sought && seen.role(self.assigned) == Observed::Writable {
            // An earlier agent may have ended during a promotion. The new history of a primary is no loss.
            self.received.forget();
        }
        self.check_received(&seen.replication);
        if another || !self.sought {
            self.find_process(&seen.process);
            self.forget_process();
            self.look_for_commands().await;
        }
        let kept = (!self.supervisor.fence_due).then(|| seen.kept.clone());
        if self.supervisor.fence_due {
            seen = self.fenced_first(seen).await;
        }
        self.acting.warm_up(&self.connector).await;
        if seen.replication.upstream.is_none() {
            self.keep_permits(&seen.replication).await;
        }
        // A fence changes the settings, so the ones that were read before it are out of date.
        if let Some(kept) = kept {
            self.keep_settings(&seen.replication, &kept).await;
        }
        let writes = seen.role(self.assigned) == Observed::Writable && !seen.persistence.loading;
        self.supervisor.keep_probing(writes.then_some(self.epoch));
        let linked = seen.role(self.assigned) == Observed::Following { linked: true };
        let assigned = if linked {
            Some(AssignedRole::Replica)
        } else {
            self.assigned
        };
        if let Some(assigned) = assigned.filter(|_| self.supervisor.managed) {
            self.remember(assigned);
            self.save_received();
        }
        self.supervisor.writable = seen.role(self.assigned) == Observed::Writable;
        self.supervisor.position = seen.replication.position(self.was_primary());
        let restart = if self.supervisor.managed {
            let process = self.supervisor.tasks().exit.process();
            let file = &seen.process.file;
            let known = self.disk.look(process.as_ref(), file).await;
            Some(self.fence_restart(known, file).await)
        } else {
            None
        };
        self.observation(&seen, restart)
    }

    /// Forgets what the agent knew about the previous process, because the instance has restarted.
    fn forget_process(&mut self) {
        self.disk.forget();
        self.rewritten = None;
        self.upkeep.forget();
        self.connections_at = None;
    }

    /// Finds the instance's process by its id. The id counts only if it is proven to be this instance on this
    /// machine.
    fn find_process(&mut self, process: &Process) {
        let port = self.connector.port();
        let found = process.id.and_then(|id| LocalProcess::find(id, port));
        let old = |id: &i32| found.is_some() || has_run_for(*id, process.uptime_s);
        self.local = process.id.filter(old);
        self.supervisor.tasks().exit.is(found);
        self.sought = true;
    }

    /// Fences a restarted instance before the agent reports anything about it.
    async fn fenced_first(&mut self, mut seen: Status) -> Status {
        let pipe = self.fencing(false);
        if let Ok(answers) = self.send(FENCE_WORDS, &pipe).await
            && let Ok(now) = self.proven(&answers)
        {
            seen.fenced = true;
            seen.replication = now;
        }
        seen
    }

    /// The reasons why the instance is not healthy.
    fn troubles(&mut self, seen: &Status, stuck: Option<String>) -> Vec<String> {
        let upstream = seen.replication.upstream.as_ref();
        let found = [
            stuck,
            seen.persistence
                .failing
                .then(|| "its latest save to disk failed".to_owned()),
            seen.memory_full.then(|| MEMORY_FULL.to_owned()),
            upstream
                .filter(|it| it.syncing)
                .map(|_| "a full resync is running".to_owned()),
            upstream
                .filter(|it| self.waits_for(it))
                .map(|_| "it waits until its primary begins a full resync".to_owned()),
            upstream
                .filter(|it| !it.linked && !it.is_nowhere())
                .map(|it| format!("its link to {}:{} is down", it.host, it.port)),
        ];
        let found = found.into_iter().flatten();
        found.chain(self.upkeep.troubles()).collect()
    }

    fn observation(&mut self, seen: &Status, restart: Option<Restart>) -> Observation {
        let verdict = self.supervisor.probe().verdict();
        let troubles = self.troubles(seen, verdict.why);
        let upstream = seen.replication.upstream.as_ref();
        // The leader leaves out a replica that does not link in time. A full resync takes longer, so the
        // replica reports that it is starting.
        let is_sent_all = upstream.is_some_and(|it| it.syncing || self.waits_for(it));
        self.recovery.report(self.run_number());
        let has = |goal: &u64| seen.replication.track.offset >= *goal;
        let is_behind = upstream.is_some_and(|it| it.linked) && self.recovery.is_behind(has);
        let health = if seen.persistence.loading || is_sent_all || is_behind {
            Health::Starting
        } else if troubles.is_empty() {
            Health::Healthy
        } else {
            Health::Degraded
        };
        let mut attributes = BTreeMap::from([("version", seen.process.version.clone())]);
        attributes.extend(restart.as_ref().map(|it| ("restart", it.name().to_owned())));
        // A Redis that never had a replica stays at offset 0, whatever it holds. So the leader needs this to refuse an
        // empty first primary.
        attributes
            .extend((!self.supervisor.managed).then(|| ("empty", (seen.keys == 0).to_string())));
        // Report a high load if Redis would refuse writes, so that the leader promotes another replica. Among equally
        // complete and preferred replicas, the leader chooses the lowest load.
        let refuses = seen.persistence.failing || seen.memory_full;
        attributes.extend(refuses.then(|| ("load", "100".to_owned())));
        attributes.extend(refuses.then(|| ("unfit", "writes".to_owned())));
        let warning = restart.and_then(|restart| self.warning(restart, &seen.process.file));
        attributes.extend(warning.clone().map(|warning| (WARNING, warning)));
        let remarks = self.upkeep.repairs(Instant::now()).into_iter();
        let said: Vec<String> = troubles.into_iter().chain(remarks).chain(warning).collect();
        let attributes = attributes.into_iter();
        let attributes = attributes.map(|(key, value)| (key.to_owned(), value));
        Observation {
            presence: Presence::Running,
            run: self.run_number(),
            health,
            role: seen.role(self.assigned),
            position: seen.replication.position(self.was_primary()),
            stalled: verdict.stalled,
            writes: verdict.writes,
            note: Note::truncated(&said.join("; ")),
            attributes: Attributes::new(attributes.collect()).unwrap_or_default(),
        }
    }

    /// The warning about an instance that takes writes as soon as it is started without its agent.
    fn warning(&self, restart: Restart, file: &str) -> Option<String> {
        let Restart::Unfenced(why) = restart else {
            return None;
        };
        let file = match file {
            "" => "its configuration file",
            file => file,
        };
        let asked = self.settings.on_restart == OnRestart::Fence;
        asked.then(|| {
            format!(
                "if restarted without its agent, it takes writes at once: {file} {why}; let the agent or \
                 Redis write it, or add \"min-replicas-to-write {FENCED}\" there"
            )
        })
    }
}
