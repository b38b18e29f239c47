//! Reads an instance, its primary and its configuration file, and makes the facts and the report.
//! Nothing here writes.

pub(crate) mod acknowledgers;
pub(crate) mod bypass;
pub(crate) mod capabilities;
pub(crate) mod checks;
pub(crate) mod config_file;
mod exit;
pub(crate) mod old_clients;
pub(crate) mod report;
pub(crate) mod resync;
pub(crate) mod status;
pub(crate) mod stream;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_agent::driver::disk;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::process::pid::{LocalProcess, is_local};
use tenure_client::clock;
use tenure_client::store::StoreError;
use tenure_core::store::{Aspect, Goal};
use tenure_core::{Endpoint, Epoch};
use tokio::time::Instant;

use crate::Redis;
use crate::commands::{self, Query};
use crate::connection::answer::{AnswerError, another_run};
use crate::facts::account::account_of;
use crate::facts::info::{Attached, Persistence, Process, keys};
use crate::facts::members::{Attachments, Members, replicas};
use crate::facts::notes::{CHANGED, Notes, found_settings};
use crate::facts::status::Status;
use crate::facts::synced::SyncedRun;
use crate::facts::{Chores, Facts, Found, Pause, Paused, PlanSettings, Primary, Restart};
use crate::settings::OnRestart;
use checks::Checks;

/// How often the agent checks the account of each connection while all members are attached. Redis
/// walks through all its clients for each check.
const ATTACHMENTS_EVERY: Duration = Duration::from_secs(1);

impl Redis {
    /// The core's number for the data that were seen last; 0 if there were none.
    pub(crate) fn latest_run(&self) -> u64 {
        self.received
            .run_number(self.journal.notes().run.as_deref())
    }

    /// Puts the notes beside a reading. Counts a loss if the replica lacks writes that it had
    /// received.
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
                .filter(|upstream| !upstream.is_nowhere());
            if upstream.is_some_and(|upstream| {
                (upstream.host.clone(), upstream.port) != host_and_port(&followed.primary)
            }) {
                self.received.note_other_upstream();
            }
            self.received.note(&own.replication);
        }
        let upstream = own.replication.upstream.as_ref();
        if upstream.is_some_and(|upstream| upstream.syncing) {
            self.received.give_up();
        }
        self.received.have_served |= own.is_linked();
        let received = self.received.without_offset();
        self.journal.note(|notes| notes.received = received);
        Facts {
            own,
            primary: None,
            attachments: None,
            saving: self.saving.state(),
            comparing: self.comparing.state(),
            free_space: None,
            save_avoided_for: Duration::ZERO,
            is_resync_paused: self.resync.is_paused(Instant::now()),
            notes: self.journal.notes().clone(),
            settings: PlanSettings {
                endpoint: self.settings.endpoint.clone(),
                announced: host_and_port(&self.instance.endpoint),
                shared_user: self.settings.replication.username.clone(),
                max_lag: self.settings.min_replicas_max_lag.to_string(),
                link_within: self.settings.link_within,
                on_diverged: self.settings.on_diverged,
                save_dir: self.settings.save_dir.display().to_string(),
            },
            is_managed: self.supervisor.managed,
            is_fence_due: self.supervisor.fence_due,
            paused: self.paused.map(|(pause, since)| Paused {
                pause,
                lasted: since.elapsed(),
            }),
            chores: Chores::default(),
        }
    }

    pub(crate) async fn read_for(
        &mut self,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Facts, StoreError> {
        let mut query = status::query();
        let mut attachments = None;
        match (goal, aspect) {
            (Goal::Primary(goal), Aspect::Members) => {
                self.members = Some(goal.members.values().map(host_and_port).collect());
                attachments = self.read_attachments().await?;
            }
            (Goal::Replica { epoch, .. }, Aspect::Role) => {
                self.supervisor.probe().turn(None);
                self.members = None;
                let followed = self.journal.notes().followed.as_ref();
                if followed.is_none_or(|followed| followed.epoch != *epoch) {
                    self.received.forget();
                }
                query.push(commands::has_probe_key(&self.instance.service));
            }
            (Goal::Primary(_) | Goal::Replica { .. } | Goal::Idle, _) => {}
        }
        let own = status::parse(&self.connections.query_after_steps(&query).await?)?;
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
        if let (Goal::Replica { epoch, primary, .. }, Aspect::Role) = (goal, aspect) {
            facts.primary = self.read_primary_for(&facts, *epoch, primary).await?;
            self.read_costs(&mut facts).await;
        }
        Ok(facts)
    }

    /// Adds what the preconditions of a save and of a full resync need. A replica that can continue
    /// costs no time here.
    async fn read_costs(&mut self, facts: &mut Facts) {
        let Some(theirs) = &facts.primary else {
            return;
        };
        if theirs.lacks_working_save || facts.own.persistence.has_save_failed {
            facts.save_avoided_for = self
                .save_avoided_since
                .get_or_insert_with(Instant::now)
                .elapsed();
        } else {
            self.save_avoided_since = None;
        }
        let offset = facts.own.replication.track.offset;
        let may_have_more = facts
            .compared_with(theirs)
            .is_none_or(|comparison| offset > comparison.fork);
        if may_have_more || facts.notes.fork.is_some() {
            facts.free_space = disk::free_space(&self.settings.save_dir).await;
        }
    }

    /// Reads the primary if the next step can depend on it.
    async fn read_primary_for(
        &mut self,
        facts: &Facts,
        epoch: Epoch,
        primary: &Endpoint,
    ) -> Result<Option<Primary>, StoreError> {
        if !facts.refuses_writes() {
            return Ok(None);
        }
        if !facts.is_attached_to(primary) {
            if facts.was_primary() {
                self.old_clients.replaced_in(epoch, clock::now());
            }
            return self.read_primary(primary).await.map(Some);
        }
        if !facts.notes.follows(epoch, primary) {
            return self.read_primary(primary).await.map(Some);
        }
        let is_down = facts
            .own
            .replication
            .upstream
            .as_ref()
            .is_some_and(|upstream| upstream.is_down());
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

    async fn read_primary(&mut self, primary: &Endpoint) -> Result<Primary, StoreError> {
        let mut query = commands::info("server")
            .and(commands::info("replication"))
            .and(commands::info("keyspace"))
            .and(commands::info("persistence"))
            .and(commands::get_parameter("repl-diskless-sync"));
        let shared = self.settings.replication.username.clone();
        if shared.is_none() {
            query.push(commands::list_users());
        }
        let answers = self.connections.query_primary(primary, &query).await?;
        let Process { run, version, .. } = Process::read(&answers.text(0)?);
        let (host, port) = host_and_port(&self.instance.endpoint);
        let account = account_of(&host, port, &run);
        let user = match shared {
            Some(user) => Some(user),
            None => answers
                .texts::<Vec<_>>(5)?
                .contains(&account)
                .then_some(account),
        };
        let needs_disk = answers.parameter(4).is_ok_and(|value| value == "no");
        Ok(Primary {
            run,
            version,
            keys: keys(&answers.text(2)?),
            lacks_working_save: needs_disk && Persistence::read(&answers.text(3)?).has_save_failed,
            replication: answers.replication(1)?,
            user,
        })
    }

    /// Reads the connections and accounts of replicas. None while the members are unknown.
    pub(crate) async fn read_attachments(&mut self) -> Result<Option<Attachments>, StoreError> {
        let Some(members): Option<Members> = self.members.clone() else {
            return Ok(None);
        };
        let mut query = commands::info("replication").and(commands::list_replicas());
        let has_accounts = self.settings.replication.username.is_none();
        if has_accounts {
            query.push(commands::list_users());
        }
        let answers = self.connections.query_after_steps(&query).await?;
        let users = has_accounts.then(|| answers.texts(2).map_err(AnswerError::about_accounts));
        let connections = replicas(&answers.text(1)?);
        let newest = connections.last().map_or(0, |client| client.id);
        self.journal
            .note(|notes| notes.adopted_up_to = notes.adopted_up_to.or(Some(newest)));
        Ok(Some(Attachments {
            members,
            attached: answers.replication(0)?.attached,
            connections,
            users: users.transpose()?,
        }))
    }

    pub(crate) async fn observe(&mut self) -> Found {
        self.supervisor.probe();
        // The loop reads again right after the step. If it found the new process, it would report
        // it without a fence.
        if std::mem::take(&mut self.has_just_started) {
            return Found::Stopped(StartFacts::default());
        }
        let mut query = status::query();
        // The leader needs the test write only in a failover, and no candidate takes writes then.
        // Only the note of a synced run needs it earlier.
        let needs_test_write =
            !self.supervisor.is_writable() || self.needs_test_write != Some(false);
        if self.supervisor.managed && needs_test_write {
            query.push(commands::get_probe_key(&self.instance.service));
        }
        let answers = match self.connections.query(&query).await {
            Ok(answers) => answers,
            Err(error) => return self.unseen(error).await,
        };
        let mut own = match status::parse(&answers) {
            Ok(own) => own,
            Err(error) => return self.unread(&error).await,
        };
        // An append-only file has no position, so only the test write shows how recent its data
        // are. Under `replica-serve-stale-data no`, Redis refuses to read it.
        if answers.has("MASTERDOWN") && own.persistence.is_appending {
            let query = commands::get_probe_key_despite_staleness(&self.instance.service);
            match self.connections.query(&query).await {
                Ok(answers) => own.test_write = status::test_write(&answers, 1),
                Err(error) => return self.unseen(error).await,
            }
        }
        Found::Running(Box::new(self.answered(own).await))
    }

    async fn answered(&mut self, own: Status) -> Facts {
        self.supervisor.note_running();
        let before = self.journal.notes().run.clone();
        let is_another = before.as_ref() != Some(&own.process.run);
        if is_another {
            self.supervisor.fence_due |= before.is_some() && self.supervisor.managed;
            // Replicas must not attach to a new process before its agent has checked it. So the
            // agent makes no accounts there yet.
            self.members = None;
            self.paused = None;
            self.received.forget();
            self.forget_tail();
            self.received.have_served = false;
            self.continued = None;
            if self.needs_test_write.take().is_none() {
                self.journal.note(Notes::note_unwatched_restart);
            }
            self.journal
                .note(|notes| notes.note_new_run(&own.process.run));
        }
        if is_another || self.checks.process.is_none() {
            // An earlier agent may have ended during a promotion. The new history of a primary is
            // no loss.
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
                notes.forget_rejections();
            }
            if own.replication.upstream.is_some() {
                notes.rejected_before = notes.rejected_before.min(own.rejected);
                notes.rejected = notes.rejected.max(own.rejected - notes.rejected_before);
            }
        });
        if own.is_linked() && self.supervisor.managed {
            self.journal.note(|notes| notes.note_link(&own));
            self.resync.note_link();
        }
        if !self.supervisor.managed {
            self.note_former().await;
        }
        let mut facts = self.facts(own);
        if facts.is_managed && !facts.own.persistence.loading {
            self.needs_test_write =
                Some(!facts.takes_writes() || facts.is_fence_due || facts.own.syncs_each_write());
            self.note_synced_run(&facts.own);
        }
        if self.are_attachments_due(&facts) {
            // The next observation retries.
            facts.attachments = self.read_attachments().await.ok().flatten();
        }
        // Nothing may delay the fence of a restarted process. The reading after that step has
        // these.
        if !facts.is_fence_due {
            facts.chores = self.read_chores(&facts).await;
            self.check(&facts).await;
        }
        facts
    }

    /// Finds out whether this process continues the one before, and notes whether the next may.
    fn note_synced_run(&mut self, own: &Status) {
        let (run, notes) = (self.latest_run(), self.journal.notes());
        let mut noted = notes.synced.clone();
        if let Some(earlier) = noted.take_if(|noted| noted.run_id != own.process.run)
            && earlier.is_loaded_by(own)
        {
            self.continued = Some(earlier.run);
            self.received.have_served = true;
        }
        let synced = notes
            .as_primary()
            .and_then(|_| SyncedRun::after(noted, own, run));
        self.journal.note(|notes| notes.synced = synced);
    }

    /// Makes the checks that are due. They keep their results for the report.
    async fn check(&mut self, facts: &Facts) {
        let promises_no_loss = facts.notes.as_primary().is_some_and(|(_, acks)| acks > 0);
        if facts.takes_writes() && promises_no_loss {
            let test_writes = self.test_writes.load(Ordering::Relaxed);
            self.checks
                .bypass
                .look(&mut self.connections, test_writes)
                .await;
        } else {
            self.checks.bypass = bypass::Bypass::default();
        }
        if let Some(followed) = facts
            .notes
            .followed
            .as_ref()
            .filter(|_| facts.own.is_linked())
        {
            let (check, own) = (&mut self.checks.capabilities, &self.connections.connector);
            if let Some(lacks) = check.poll(own, &followed.primary) {
                let is_intended = |name| {
                    self.settings
                        .may_differ
                        .iter()
                        .any(|allowed| allowed == name)
                };
                let may_reject = !lacks.into_iter().all(is_intended);
                self.journal.note(|notes| notes.may_reject = may_reject);
            }
        }
        self.checks.name_slow_command(&mut self.connections).await;
        self.checks
            .check_tls(&mut self.connections, &self.settings)
            .await;
        checks::check_readiness(
            &mut self.checks,
            &mut self.connections,
            &mut self.supervisor,
            &self.instance.service,
        )
        .await;
    }

    async fn read_chores(&mut self, facts: &Facts) -> Chores {
        let mut chores = Chores {
            has_old_clients: old_clients::must_leave(&mut self.old_clients, &mut self.connections)
                .await,
            to_depose: self.supervisor.deposer.due(),
            ..Chores::default()
        };
        if self.relinking.is_due(&()) {
            chores.members_to_help = self.members.clone().unwrap_or_default();
        }
        if facts.is_managed {
            self.connections.warm_up().await;
            if self.settings.on_restart == OnRestart::Fence {
                chores.file = self.config_file.look(self.config_place(facts)).await;
                let is_included = chores.file.restart == Restart::Fenced;
                self.journal.note(|notes| notes.was_included |= is_included);
            }
            chores.more_clients = self.checks.look_at_clients(&mut self.connections).await;
            chores.bytes_per_second = self.stream.measure(&facts.own);
            chores.is_link_dead = self.stream.is_link_dead(facts, &mut self.connections).await;
        }
        chores
    }

    pub(crate) fn config_place(&self, facts: &Facts) -> config_file::Place {
        config_file::Place {
            file: facts.own.process.file.clone().into(),
            process: self.checks.process.flatten(),
            port: self.connections.connector.port(),
        }
    }

    /// An earlier agent may have ended during an endless pause. The settings show which one.
    fn take_pause_over(&mut self, own: &Status) {
        if self.paused.is_some() {
            return;
        }
        match own.inherited_pause(self.journal.notes()) {
            Some(Pause::SwitchoverFence) => self.supervisor.fence_due = true,
            Some(pause @ (Pause::WaitingForReplicas | Pause::Adoption)) => {
                self.paused = Some((pause, Instant::now()))
            }
            None => {}
        }
    }

    fn are_attachments_due(&mut self, facts: &Facts) -> bool {
        let own = &facts.own.replication;
        let Some(members) = self.members.as_ref().filter(|_| own.upstream.is_none()) else {
            return false;
        };
        let attached: Members = own.attached.iter().map(Attached::address).collect();
        let others = members
            .iter()
            .filter(|member| **member != facts.settings.announced);
        // Two replicas may announce the same address, so the number must match too.
        let is_as_wanted = others.eq(&attached) && attached.len() == own.attached.len();
        !is_as_wanted || self.checks.attachments.is_due(ATTACHMENTS_EVERY)
    }

    /// Finds the instance's process by its id. The id counts only if it is proven to be this
    /// instance on this machine.
    fn find_process(&mut self, process: &Process) {
        let port = self.connections.connector.port();
        let found = process.id.and_then(|id| LocalProcess::find(id, port));
        // The agent may run as another user, and then cannot see the sockets of the process.
        let local = process
            .id
            .filter(|id| found.is_some() || is_local(*id, port, process.uptime_s));
        self.checks = Checks::of(local);
        self.config_file = config_file::FileWatch::default();

        self.supervisor.watch(found);
    }

    /// Notes the settings of an instance that the agent has not changed yet.
    async fn note_former(&mut self) -> Option<()> {
        let mut query = Query::default();
        for (name, _) in CHANGED {
            query.push(commands::get_parameter(name));
        }
        let answers = self.connections.query(&query).await.ok()?;
        let found = found_settings(|at| answers.parameter(at).ok());
        let is_managed = self.supervisor.managed;
        self.journal
            .note(|notes| notes.former.see(found, is_managed));
        Some(())
    }
}
