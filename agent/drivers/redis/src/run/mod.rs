//! Takes steps. With the fence, the test writes and the barrier, these are all that the agent
//! changes in Redis.

mod backlog;
mod compare;
pub(crate) mod config_file;
mod depose;
mod fence;
mod login;
mod pause;
pub(crate) mod probe;
pub(crate) mod relink;
pub(crate) mod stream;
pub(crate) mod tail;

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::former_primary::Deposal;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::KillOrder;
use tenure_agent::driver::rejoin::{prune_saved, saved_name};
use tenure_agent::driver::settings::OnDiverged;
use tenure_agent::driver::shell::{DriverMemory as _, Tasks as _};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::failover::store::FenceKind;
use tenure_core::values::{Endpoint, Epoch};

use crate::Redis;
use crate::commands::{self, Change};
use crate::connection::answer::AnswerError;
use crate::connection::connections::Connections;
use crate::facts::account::account_of;
use crate::facts::info::{Replication, refused_writes};
use crate::facts::notes::Fork;
use crate::facts::tail::{DataPair, SaveOutcome, Tail};
use crate::facts::{CLOSED, Facts, MoreClients};
use crate::memory::report::COMPARING;
use crate::plan::Step;
use config_file::IncludeLine;
use depose::FormerRedis;
use tail::TailSpec;

/// How long one step waits for a comparison, or until the tail is saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Redis {
    /// Does what a step needs elsewhere, before anything is noted of it. Returns the commands with
    /// which the step must begin.
    pub(crate) async fn prepare_elsewhere(
        &mut self,
        step: &Step,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<Change, StoreError> {
        if let Step::Attach { primary, .. } = step {
            return self.renew_login(primary, facts, access).await;
        }
        if matches!(step, Step::Pause(_)) {
            pause::announce(&self.connections.connector, access).await;
        }
        if *step == Step::DropLink {
            self.close_link_at_primary(facts, access).await?;
        }
        Ok(Change::default())
    }

    /// Begins a restart. The setting `start`, or the unit's `Restart=`, does the rest.
    pub(crate) async fn shut_down(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let has_systemd = std::path::Path::new("/run/systemd/system").exists();
        if self.settings.process.start.is_none() && !has_systemd {
            let why = "nothing would start Redis again. Set `start` in the agent's settings";
            return Err(StoreError::Blocked(why.to_owned()));
        }
        let failed = |why: ConnectionError| why.about(&self.settings.endpoint, "SHUTDOWN");
        let mut connection = self.connections.connector.open().await.map_err(failed)?;
        let command = commands::shut_down();
        // Only a refusal has a reply.
        let Ok(replies) = connection.execute(&command, SAVE_TIMEOUT, access).await else {
            return Ok(());
        };
        replies.all_done().map_err(|why| {
            StoreError::Blocked(format!(
                "Redis refuses SHUTDOWN ({why}). Check its log, and that the agent's account has +shutdown"
            ))
        })
    }

    /// Sends the step's commands, or begins its task.
    pub(crate) async fn perform(
        &mut self,
        step: &Step,
        change: &Change,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let run = &facts.own.process.run;
        match step {
            Step::Promote { epoch, acks } => {
                self.promote(*epoch, *acks, change, facts, access).await?;
            }
            Step::Admit(_) if !change.commands().is_empty() => {
                let replies = self.connections.execute_in_run(run, change, access).await?;
                replies.all_done().map_err(AnswerError::about_accounts)?;
            }
            Step::Fence => {
                fence::proven(&self.connections.execute(change, access).await?)?;
            }
            Step::CompareData { pair, primary } => self.compare_data(pair, primary, access).await?,
            Step::SaveTail(fork) if change.commands().is_empty() => {
                self.save_tail(fork, facts, access).await?;
            }
            Step::SaveTail(_) => {
                // The change replaces the replication id that shows the fork.
                self.shell.flush().await?;
                self.apply(change, facts, access).await?;
            }
            Step::CreateBacklog => backlog::create(&mut self.connections, run, access).await?,
            Step::EditFile => self.edit_file(facts, access),
            Step::DisconnectClients => self.disconnect_clients(access).await?,
            Step::RaiseMaxClients(more) => self.raise_max_clients(*more, access).await,
            Step::Relink(away) => {
                let login = &self.settings.replication;
                self.relinking.begin((), access, |_, access| {
                    relink::help(away, &self.connections, run, login, access)
                });
            }
            Step::Depose(_) => self.shell.supervisor().deposer.retry(access),
            Step::Admit(_)
            | Step::Pause(_)
            | Step::Unpause
            | Step::Detach
            | Step::RefuseWrites
            | Step::Attach { .. }
            | Step::CloseLogin
            | Step::DropLink
            | Step::ResizeBacklog(_)
            | Step::SkipSyncDelay
            | Step::RestoreSyncDelay(_)
            | Step::AbortFailover
            | Step::Set(..)
            | Step::Start => self.apply(change, facts, access).await?,
        }
        Ok(())
    }

    /// Sends a change to the process from which the facts were read.
    async fn apply(
        &mut self,
        change: &Change,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if change.commands().is_empty() {
            return Ok(());
        }
        let answers = self
            .connections
            .execute_in_run(&facts.own.process.run, change, access)
            .await?;
        Ok(answers.all_done()?)
    }

    async fn promote(
        &mut self,
        epoch: Epoch,
        acks: u32,
        change: &Change,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if let Some(former) = facts.former_primary() {
            self.depose(former, facts, access);
        }
        self.apply(change, facts, access).await?;
        // After a restart, only the test write shows the epoch of an append-only file. If a client
        // came first, an instance without its write could look just as recent.
        if facts.would_await_replicas(acks) && facts.own.persistence.is_appending {
            let value = format!("{epoch}:{}", probe::wall_clock_ms());
            let record = commands::record_epoch(&self.instance.service, &value);
            let _refused_if_memory_is_full = self
                .connections
                .execute_in_run(&facts.own.process.run, &record, access)
                .await?;
        }
        Ok(())
    }

    fn edit_file(&mut self, facts: &Facts, access: &WriteAccess) {
        let line = if facts.notes.was_included {
            IncludeLine::Leave
        } else {
            IncludeLine::Add
        };
        let port = self.connections.connector.port();
        let place = self.checks.config_place(&facts.own.process, port);
        let edit = config_file::begin_edit(place, line, access);
        self.checks.file.await_edit(edit);
    }

    /// Begins to fence the former primary. The promotion does not wait for that.
    fn depose(&mut self, former: &Endpoint, facts: &Facts, access: &WriteAccess) {
        let connector = self.connections.connector.to(former);
        let history = facts.own.replication.track.history.clone();
        let (within, max_lag_s) = (self.connections.within, self.settings.min_replicas_max_lag);
        let connect = move || FormerRedis {
            connections: Connections::new(connector.clone(), within),
            history: history.clone(),
            max_lag_s,
            open: None,
        };
        let deposal = Deposal::new(former.clone(), self.shell.memory().run_number());
        self.shell
            .supervisor()
            .deposer
            .begin(deposal, connect, access);
    }

    /// Gives the replica's account at the primary a new password. Returns the commands that give
    /// the login to the replica.
    async fn renew_login(
        &mut self,
        primary: &Endpoint,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<Change, StoreError> {
        let Some(theirs) = &facts.primary else {
            return Ok(Change::default());
        };
        let user = theirs.user.as_deref().unwrap_or(CLOSED);
        let shared = &self.settings.replication;
        // The agent would never notice an outdated password, because only Redis logs in with it.
        let _read_again = shared.has_changed();
        let secret = login::password(shared)?;
        if shared.username.is_none() {
            let renew = commands::set_account_password(user, &secret);
            self.connections
                .execute_at_primary(primary, &renew, access)
                .await?
                .all_done()?;
        }
        Ok(commands::set_replication_login(user, &secret))
    }

    /// The primary may never hear that the replica has closed the link, and would then count the
    /// replica twice.
    async fn close_link_at_primary(
        &mut self,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if let (Some(followed), None) = (&facts.notes.followed, &facts.settings.shared_user) {
            let (host, port) = &facts.settings.announced;
            let close = commands::disconnect_account(&account_of(host, *port, &followed.run));
            // The account may be gone, and its connections with it.
            let _answers = self
                .connections
                .execute_at_primary(&followed.primary, &close, access)
                .await?;
        }
        Ok(())
    }

    async fn compare_data(
        &mut self,
        pair: &DataPair,
        primary: &Endpoint,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let own = self.connections.connector.clone();
        let primary = own.to(primary);
        let run = pair.primary_run.clone();
        let work = |_, _| async move { Ok(compare::compare(own, primary, &run).await) };
        self.comparing.begin(pair.clone(), access, work);
        if matches!(
            self.comparing.wait(SAVE_TIMEOUT).await,
            LongStepState::Running { .. }
        ) {
            let what = COMPARING.to_owned();
            return Err(StoreError::UnderWay { what });
        }
        Ok(())
    }

    /// Saves the writes after the fork to a file. With `on_diverged = "block"` it only counts them.
    async fn save_tail(
        &mut self,
        fork: &Fork,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let own = &facts.own.replication;
        let has_nothing = facts.own.is_empty()
            && !fork
                .offset
                .is_some_and(|offset| own.has_backlog_after(offset));
        let stem = saved_name(&self.instance.service, fork.epoch, &own.track.history);
        let saves = self.settings.on_diverged == OnDiverged::SaveAndResync;
        let (host, port) = &facts.settings.announced;
        let part = format!("{}.{host}-{port}.part", self.instance.service);
        let wanted = TailSpec {
            part: self.settings.save_dir.join(part),
            fork: fork.offset,
            to: own.track.offset,
            backlog_from: own.backlog_from,
            stem: saves.then(|| self.settings.save_dir.join(stem)),
            history: own.track.history.clone(),
        };
        let connector = self.connections.connector.clone();
        let (service, bytes_max) = (self.instance.service.clone(), self.settings.saved_bytes_max);
        let work = |progress, access: WriteAccess| async move {
            if has_nothing {
                return Ok(SaveOutcome::Saved(Tail::nothing()));
            }
            let outcome = tail::read(connector, wanted, progress, access.clone()).await?;
            if let SaveOutcome::Saved(Tail {
                path: Some(path), ..
            }) = outcome.clone()
            {
                tokio::task::spawn_blocking(move || {
                    prune_saved(&path, &service, bytes_max, &access)
                });
            }
            Ok(outcome)
        };
        // The step's precondition says that there is room now.
        if matches!(
            facts.saving,
            LongStepState::Done {
                output: SaveOutcome::NoRoom { .. },
                ..
            }
        ) {
            self.saving.forget();
        }
        let activity = "saving the writes that exist only on this instance";
        self.saving
            .run(fork.clone(), activity, SAVE_TIMEOUT, access, work)
            .await
            .map(drop)
    }

    async fn disconnect_clients(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        // Redis walks all clients for each `CLIENT KILL`. One command for each client would stall
        // it. Replicas and the connection for steps stay. The agent opens its other connections
        // again.
        let change = commands::disconnect_clients()
            .and(commands::disconnect_subscribers())
            .and(commands::info("errorstats"));
        let answers = self.connections.execute(&change, access).await?;
        answers.all_done()?;
        let refused = refused_writes(&answers.text(2)?);
        self.remember(|memory, now| memory.note_disconnected(refused, now));
        tracing::info!(
            "disconnected the former primary's clients, so that they reconnect to the new primary"
        );
        Ok(())
    }

    /// A failure needs no report of its own, because the agent warns anyway while few connections
    /// are free.
    async fn raise_max_clients(&mut self, more: MoreClients, access: &WriteAccess) {
        self.checks.note_raising();
        let raise = commands::set_parameter("maxclients", &more.to.to_string());
        // There may be no room for the connection for steps.
        let answers = self
            .connections
            .execute_unclaimed(&raise, self.connections.within, access)
            .await;
        if answers.is_ok_and(|answers| answers.all_done().is_ok()) {
            self.checks.note_raised(more);
        }
    }

    /// Returns the instance's answer to the fence. None if no process runs.
    pub(crate) async fn fence_or_kill(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<Option<Replication>, StoreError> {
        let fenced = match kind {
            FenceKind::Switchover => {
                fence::orderly(&mut self.connections, &self.settings, access).await
            }
            FenceKind::Full => fence::whole(&mut self.connections, &self.settings, access).await,
        };
        match fenced {
            Ok(own) => Ok(own),
            Err(failed) => {
                let stopping = self
                    .shell
                    .supervisor()
                    .stop(failed, KillOrder::Last, access);
                stopping.await.map(|()| None)
            }
        }
    }
}
