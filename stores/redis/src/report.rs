//! Observes an instance in one round trip, and says what the core must know of it.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_agent::driver::DriverError;
use tenure_agent::driver::pid::{LocalProcess, has_run_for};
use tenure_agent::driver::store::{Denial, StoreError, warn};
use tenure_core::agent::{Observation, Observed};
use tenure_core::{
    Attributes, Epoch, Health, InstanceFacts, MemoryLimit, Millis, Note, Presence, Unfit, Unmanaged,
};

use super::Redis;
use super::checks::Checks;
use super::connection::TOO_MANY;
use super::facts::{Facts, Role, Status};
use super::info::{Attached, Process};
use super::members::Members;
use super::pause::Pause;
use super::probe::KEY_PREFIX;

/// How often the agent checks the account of each connection while all members are attached. Redis walks
/// through all its clients for each check.
const ATTACHMENTS_EVERY: Duration = Duration::from_secs(1);
const SCRIPT_RUNS: &str = "Redis replies BUSY, because a script is running. If the script has written, only killing Redis stops it (see \
     kill_when_stuck)";
pub(crate) const MEMORY_FULL: &str = "Redis has reached maxmemory, so as a primary it refuses writes (OOM) or evicts keys. Raise maxmemory";

impl Redis {
    pub(crate) async fn look_at(&mut self) -> Result<Facts, Box<Observation>> {
        self.supervisor.probe();
        let mut pipe = Status::asking();
        // The leader needs the test write only in a failover, and no candidate takes writes then.
        if self.supervisor.managed && !self.supervisor.writable {
            pipe.cmd("GET")
                .arg(format!("{KEY_PREFIX}{}", self.instance.service));
        }
        let seen = match self
            .connections
            .ask(&pipe)
            .await
            .map(|it| Status::read(&it))
        {
            Ok(Ok(own)) => return Ok(self.answered(own).await),
            Ok(Err(error)) => self.unread(&error).await,
            Err(error) => self.unseen(error).await,
        };
        self.supervisor.saw(&seen, None);
        Err(Box::new(seen))
    }

    async fn answered(&mut self, own: Status) -> Facts {
        self.supervisor.note_running();
        let before = self.journal.notes().run.clone();
        let is_another = before.as_ref() != Some(&own.process.run);
        if is_another {
            self.supervisor.fence_due |= before.is_some() && self.supervisor.managed;
            // Replicas must not attach to a new process before its agent has checked it. So the agent makes
            // no accounts there yet.
            (self.members, self.paused, self.deposing) = (None, None, None);
            self.received.forget();
            self.saving.forget();
            self.journal.note(|notes| {
                (notes.run, notes.fork) = (Some(own.process.run.clone()), None);
                // The new process numbers its connections from the start.
                notes.adopted_up_to = notes.adopted_up_to.map(|_| 0);
            });
        }
        if is_another || self.checks.process.is_none() {
            // An earlier agent may have ended during a promotion. The new history of a primary is no loss.
            if own.replication.upstream.is_none() && !own.is_fenced() {
                self.received.forget();
            }
            if !is_another {
                self.take_pause_over(&own);
            }
            self.find_process(&own.process);
            self.checks
                .look_for_commands(&mut self.connections, &self.settings)
                .await;
        }
        self.journal.note(|notes| {
            if own.keys == 0 && !own.persistence.loading && !own.is_linked() {
                notes.rejected = 0;
            }
            if own.replication.upstream.is_some() {
                notes.rejected = notes.rejected.max(own.rejected);
            }
        });
        if own.is_linked() && self.supervisor.managed {
            self.journal.close();
            self.journal
                .note(|notes| (notes.role, notes.fork) = (Some(Role::Replica), None));
        }
        if !self.supervisor.managed {
            self.note_former().await;
        }
        let mut facts = self.facts(own);
        if self.are_attachments_due(&facts) {
            // The next observation retries.
            facts.attachments = self.read_attachments().await.ok().flatten();
        }
        facts
    }

    /// An earlier agent may have ended during an endless pause. The settings show which one.
    fn take_pause_over(&mut self, own: &Status) {
        let acks = self.journal.notes().as_primary().map(|(_, acks)| acks);
        if self.paused.is_some() || own.replication.upstream.is_some() || acks.is_none() {
            return;
        }
        self.supervisor.fence_due |= own.is_fenced() && own.get("min-replicas-max-lag") == "0";
        let is_early = acks > Some(0) && own.get("min-replicas-to-write") == "0";
        self.paused = is_early.then(|| (Pause::Early, tokio::time::Instant::now()));
    }

    fn are_attachments_due(&mut self, facts: &Facts) -> bool {
        let own = &facts.own.replication;
        let Some(members) = self.members.as_ref().filter(|_| own.upstream.is_none()) else {
            return false;
        };
        let attached: Members = own.attached.iter().map(Attached::address).collect();
        let others = members.iter().filter(|it| **it != facts.settings.announced);
        // Two replicas may announce the same address, so the number must match too.
        let is_as_wanted = others.eq(&attached) && attached.len() == own.attached.len();
        !is_as_wanted || self.checks.attachments.is_due(ATTACHMENTS_EVERY)
    }

    /// Finds the instance's process by its id. The id counts only if it is proven to be this instance on this
    /// machine.
    fn find_process(&mut self, process: &Process) {
        let found = process
            .id
            .and_then(|id| LocalProcess::find(id, self.connections.connector.port()));
        let is_local = |id: &i32| found.is_some() || has_run_for(*id, process.uptime_s);
        self.checks = Checks::of(process.id.filter(is_local));
        self.restart.forget();
        self.supervisor.watch(found);
    }

    /// Reports the instance after a failed observation.
    async fn unseen(&mut self, error: StoreError) -> Observation {
        let error = self.connections.connector.explained(error).await;
        if error != StoreError::Refused {
            return self.supervisor.unseen(self.run_number(), &error);
        }
        self.supervisor.note_exit();
        // The former primary may get its role back now.
        self.deposing = None;
        self.supervisor.start_if_due().await;
        self.supervisor.exited()
    }

    /// Reports the instance after an answer that lacks something, for example because the agent has no right
    /// to it.
    async fn unread(&mut self, error: &DriverError) -> Observation {
        let said = error.to_string();
        let has = |words: &[&str]| words.iter().any(|word| said.contains(word));
        let denial = if has(&[TOO_MANY]) {
            Denial::Full(said)
        } else if has(&["NOAUTH", "WRONGPASS"]) {
            Denial::Login(said)
        } else if has(&["NOPERM", "unknown command"]) {
            Denial::Rights(said)
        } else if has(&["BUSY"]) {
            // A script gets the timeout of any long command. Redis only answers during it.
            let silence = StoreError::Timeout(self.connections.within);
            let mut seen = self.supervisor.unseen(self.run_number(), &silence);
            warn(&mut seen, Some(SCRIPT_RUNS.to_owned()));
            return seen;
        } else {
            return self
                .supervisor
                .unanswered(self.run_number(), Presence::Running, &said);
        };
        self.connections.log_out();
        self.unseen(StoreError::Denied(denial)).await
    }

    pub(crate) async fn observation(&mut self, facts: &Facts, in_maintenance: bool) -> Observation {
        let (own, role) = (&facts.own, facts.role());
        let epoch = facts
            .notes
            .as_primary()
            .map_or(Epoch(0), |(epoch, _)| epoch);
        let takes_writes = role == Observed::Writable && !own.persistence.loading;
        self.supervisor.keep_probing(takes_writes.then_some(epoch));
        (self.supervisor.writable, self.supervisor.position) =
            (role == Observed::Writable, facts.position());
        if takes_writes && !in_maintenance {
            self.relink_members(facts);
        }
        let (mut reported, mut attributes) = (instance_facts(facts), BTreeMap::new());
        let mut remarks = Vec::new();
        if takes_writes && facts.is_managed {
            remarks.extend(self.checks.direct_clients(&mut self.connections).await);
        }
        if facts.is_managed {
            self.connections.warm_up().await;
            let restart = self
                .restart
                .keep(
                    &mut self.connections,
                    self.supervisor.process(),
                    &own.process.file,
                    own.get("min-replicas-max-lag") != "0",
                )
                .await;
            attributes.insert("restart".to_owned(), restart.name().to_owned());
            remarks.extend(self.restart.warning(restart, &own.process.file));
            reported.warning = remarks.last().map(|it| Note::truncated(it));
        }
        add_bars(facts, &mut reported, &mut remarks);
        let mut seen = self.health(facts, remarks);
        if let Some(run) = self.recovery.complete_run() {
            self.journal.note(|notes| notes.complete_run = run);
        }
        (seen.facts, seen.attributes) = (reported, Attributes::new(attributes).unwrap_or_default());
        if let Some(busy) = self.supervisor.saw(&seen, self.checks.process.flatten()) {
            // The probe's write has waited for the same command.
            self.supervisor.probe().reset();
            seen.stalled = Millis(0);
            self.checks
                .name_slow_command(&mut self.connections, busy)
                .await;
        }
        if let Some(old) = &mut self.old_clients {
            warn(
                &mut seen,
                old.end(&mut self.connections)
                    .await
                    .err()
                    .map(|why| why.to_string()),
            );
        }
        let may_change = facts.is_managed && !in_maintenance;
        self.checks
            .run(&mut self.connections, &self.settings, may_change, &mut seen)
            .await;
        super::checks::check_readiness(&mut self.connections, &mut self.supervisor).await;
        self.supervisor.readiness.report(&mut seen);
        seen
    }

    /// The observation without its facts and attributes. `remarks` do not make the instance degraded.
    fn health(&mut self, facts: &Facts, remarks: Vec<String>) -> Observation {
        let (own, probe_status) = (&facts.own, self.supervisor.probe().status());
        let upstream = own.replication.upstream.as_ref();
        let is_syncing = upstream.is_some_and(|it| it.syncing);
        let is_waiting = upstream.is_some_and(|it| self.resync.waits_for(it));
        let errors = [
            probe_status.why,
            own.persistence
                .failing
                .then(|| "the latest save to disk failed".to_owned()),
            own.memory.is_full().then(|| MEMORY_FULL.to_owned()),
            self.resync.see(is_syncing || is_waiting),
            is_syncing.then(|| "a full resynchronization is running".to_owned()),
            is_waiting.then(|| {
                "this replica is waiting for its primary to begin a full resynchronization"
                    .to_owned()
            }),
            upstream
                .filter(|it| !it.linked && !it.is_nowhere())
                .map(|it| format!("the replication link to {}:{} is down", it.host, it.port)),
        ];
        let errors: Vec<String> = errors.into_iter().flatten().collect();
        self.recovery.report(self.run_number());
        let is_behind = own.is_linked()
            && self
                .recovery
                .is_behind(|goal| own.replication.track.offset >= *goal);
        // The leader leaves out a replica that does not link in time. A full resync takes longer, so the
        // replica reports that it is starting.
        let health = if own.persistence.loading || is_syncing || is_waiting || is_behind {
            Health::Starting
        } else if errors.is_empty() {
            Health::Healthy
        } else {
            Health::Degraded
        };
        Observation {
            presence: Presence::Running,
            run: self.run_number(),
            health,
            role: facts.role(),
            position: facts.position(),
            stalled: probe_status.stalled,
            writes: probe_status.writes,
            note: Note::truncated(&[errors, remarks].concat().join("; ")),
            ..Observation::nothing()
        }
    }
}

/// Adds the reasons for which the instance is never promoted.
fn add_bars(facts: &Facts, reported: &mut InstanceFacts, remarks: &mut Vec<String>) {
    let own = &facts.own;
    let has_rejected = facts.notes.rejected > 0;
    if has_rejected {
        let said = format!(
            "this replica has rejected {} from its primary, so it lacks writes and is never promoted. Fix the cause \
             that the Redis log names, then restart the replica without its data",
            tenure_core::wording::counted(facts.notes.rejected, "command")
        );
        reported.warning = Some(Note::truncated(&said));
        remarks.push(said);
    }
    reported.never_primary = has_rejected || own.get("replica-priority") == "0";
    if own.get("replica-priority") == "0" {
        remarks.push("replica-priority is 0, so this instance is never promoted".to_owned());
    }
}

fn instance_facts(facts: &Facts) -> InstanceFacts {
    let own = &facts.own;
    let is_at_limit = own.memory.is_at_limit() && own.is_linked();
    let would_refuse_writes = own.persistence.failing || own.memory.is_full();
    InstanceFacts {
        version: Some(Note::truncated(&own.process.version)),
        // Among equally complete and preferred replicas, the leader chooses the lowest load.
        load: match (would_refuse_writes, is_at_limit) {
            (true, _) => Some(100),
            (false, true) => Some(50),
            (false, false) => None,
        },
        unfit: would_refuse_writes.then_some(Unfit::Writes),
        memory: (own.memory.limit > 0).then_some(MemoryLimit {
            bytes: own.memory.limit,
            is_reached: is_at_limit,
        }),
        test_write: own.test_write,
        unmanaged: (!facts.is_managed).then(|| Unmanaged {
            // A Redis that never had a replica stays at offset 0, whatever it holds.
            has_data: own.keys > 0 || own.persistence.loading,
            attached: u32::try_from(own.replication.attached.len()).unwrap_or(u32::MAX),
            follows: own.is_linked(),
        }),
        ..InstanceFacts::default()
    }
}
