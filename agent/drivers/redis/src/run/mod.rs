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

use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::former_primary::Deposal;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::process::KillOrder;
use tenure_agent::driver::rejoin::{RejoinPermit, prune_saved, saved_name};
use tenure_agent::driver::settings::OnDiverged;
use tenure_client::clock;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::store::FenceKind;
use tenure_core::{Endpoint, Epoch, Position};
use tokio::time::Instant;

use crate::Redis;
use crate::commands::{self, Change, ENDLESS};
use crate::connection::answer::AnswerError;
use crate::connection::connections::Connections;
use crate::facts::account::account_of;
use crate::facts::info::Process;
use crate::facts::members::Admission;
use crate::facts::notes::{Fork, Rebuild};
use crate::facts::tail::{DataPair, SaveOutcome, Tail};
use crate::facts::{CLOSED, Facts, Found, MoreClients, Pause};
use crate::plan::Step;
use crate::read::old_clients::refused_writes;
use crate::read::report::COMPARING;
use config_file::IncludeLine;
use depose::FormerRedis;
use tail::TailSpec;

/// How long one step waits for a comparison, or until the tail is saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);
const SYNC_DELAY: &str = "repl-diskless-sync-delay";

impl Redis {
    /// Notes come before the commands, because those may take effect without an answer.
    #[expect(clippy::too_many_lines, reason = "a table with one row for each step")]
    pub(crate) async fn take(
        &mut self,
        step: &Step,
        found: &Found,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if *step == Step::Start {
            self.supervisor.start(access);
            self.has_just_started = true;
        }
        // Every other step is planned from an answer of Redis.
        let Found::Running(facts) = found else {
            return Ok(());
        };
        let max_lag = self.settings.min_replicas_max_lag;
        match step {
            Step::Start => {}
            Step::Promote { epoch, acks } => self.promote(*epoch, *acks, facts, access).await?,
            Step::Admit(admission) => self.admit(admission, facts, access).await?,
            Step::Pause(lasting) => {
                pause::announce(&self.connections.connector, access).await;
                let pause = self.pause(Duration::from_millis(lasting.0));
                self.replace_pause(pause, facts, access).await?;
            }
            Step::Unpause => {
                self.supervisor.quiesced_until = None;
                self.supervisor.probe().reset();
                self.replace_pause(commands::unpause(), facts, access)
                    .await?;
            }
            Step::AbortFailover => {
                self.apply(&commands::abort_failover(), facts, access)
                    .await?
            }
            Step::Detach => self.apply(&commands::detach(), facts, access).await?,
            Step::Fence => {
                self.paused = None;
                fence::proven(
                    &self
                        .connections
                        .execute(&commands::fence(max_lag), access)
                        .await?,
                )?;
                self.note_fenced();
            }
            Step::RefuseWrites => {
                // Clients may have written since the tail was saved.
                self.forget_tail();
                self.apply(&commands::refuse_writes(max_lag), facts, access)
                    .await?;
            }
            Step::CompareData { pair, primary } => self.compare_data(pair, primary, access).await?,
            Step::SaveTail(fork) => self.save_tail(fork, facts, access).await?,
            Step::Attach {
                epoch,
                primary,
                permit,
            } => self.attach(*epoch, primary, permit, facts, access).await?,
            Step::CloseLogin => {
                self.apply(&commands::close_replication_login(), facts, access)
                    .await?
            }
            Step::Set(name, value) => {
                self.apply(&commands::set_parameter(name, value), facts, access)
                    .await?
            }
            Step::DropLink => self.drop_link(facts, access).await?,
            Step::CreateBacklog => {
                backlog::create(&mut self.connections, &facts.own.process.run, access).await?;
            }
            Step::ResizeBacklog(bytes) => {
                let grow = commands::set_parameter("repl-backlog-size", &bytes.to_string());
                self.apply(&grow, facts, access).await?;
                self.journal.note(|notes| notes.backlog_size = Some(*bytes));
            }
            Step::SkipSyncDelay => {
                let delay = facts.own.get(SYNC_DELAY).to_owned();
                self.journal.note(|notes| notes.sync_delay = Some(delay));
                self.apply(&commands::set_parameter(SYNC_DELAY, "0"), facts, access)
                    .await?;
            }
            Step::RestoreSyncDelay(delay) => {
                // Any other value is one that an operator has set since.
                if facts.own.get(SYNC_DELAY) == "0" {
                    self.apply(&commands::set_parameter(SYNC_DELAY, delay), facts, access)
                        .await?;
                }
                self.journal.note(|notes| notes.sync_delay = None);
            }
            Step::EditFile => {
                let line = if facts.notes.was_included {
                    IncludeLine::Leave
                } else {
                    IncludeLine::Add
                };
                let edit = config_file::begin_edit(self.config_place(facts), line, access);
                self.config_file.await_edit(edit);
            }
            Step::DisconnectClients => self.disconnect_clients(access).await?,
            Step::RaiseMaxClients(more) => self.raise_max_clients(*more, access).await,
            Step::Relink(away) => {
                let run = &facts.own.process.run;
                self.relinking.begin((), access, |_, access| {
                    relink::help(
                        away,
                        &self.connections,
                        run,
                        &self.settings.replication,
                        access,
                    )
                });
            }
            Step::Depose(_) => self.supervisor.deposer.retry(access),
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
        let answers = self
            .connections
            .execute_in_run(&facts.own.process.run, change, access)
            .await?;
        Ok(answers.all_done()?)
    }

    /// Sends a change that ends the agent's pause, or begins another. Redis must count replicas
    /// again before that.
    async fn replace_pause(
        &mut self,
        change: Change,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let max_lag = self.settings.min_replicas_max_lag;
        let counting = match self.paused.map(|(pause, _)| facts.replicas_after(pause)) {
            Some(Some(acks)) => commands::require_replicas(&acks.to_string(), max_lag),
            Some(None) => commands::refuse_writes(max_lag),
            None => Change::default(),
        };
        self.apply(&counting.and(change), facts, access).await?;
        self.paused = None;
        Ok(())
    }

    async fn promote(
        &mut self,
        epoch: Epoch,
        acks: u32,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        // After each promotion, the agent gets a new list of members.
        self.members = None;
        self.old_clients.promoted();
        self.supervisor.quiesced_until = None;
        let is_replica = facts.own.replication.upstream.is_some();
        if let Some(former) = facts.former_primary() {
            self.depose(former, facts, access);
        }
        self.forget_tail();
        self.received.forget();
        self.received.have_served = true;
        self.probe_acks.store(acks, Ordering::Relaxed);
        let process = Process::number(&facts.own.process.run);
        self.probed_process.store(process, Ordering::Relaxed);
        self.journal.note(|notes| notes.note_promotion(epoch, acks));
        self.paused = None;
        let max_lag = self.settings.min_replicas_max_lag;
        let mut change = commands::show_acks(acks)
            .and(commands::require_replicas(&acks.to_string(), max_lag))
            .and(commands::become_primary())
            .and(commands::unpause());
        let awaits_replicas = acks > 0 && is_replica;
        if awaits_replicas {
            change.push(self.await_replicas(Pause::WaitingForReplicas));
        }
        self.apply(&change, facts, access).await?;
        // After a restart, only the test write shows the epoch of an append-only file. If a client
        // came first, an instance without its write could look just as recent.
        if awaits_replicas && facts.own.persistence.is_appending {
            let value = format!("{epoch}:{}", probe::wall_clock_ms());
            let record = commands::record_epoch(&self.instance.service, &value);
            let _refused_if_memory_is_full = self
                .connections
                .execute_in_run(&facts.own.process.run, &record, access)
                .await?;
        }
        Ok(())
    }

    async fn admit(
        &mut self,
        admission: &Admission,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let mut change = Change::default();
        let is_paused =
            self.paused.is_some() || self.supervisor.quiesced_until > Some(Instant::now());
        if !is_paused && facts.would_lose_adopted_links(admission) {
            change.push(self.await_replicas(Pause::Adoption));
        }
        for account in &admission.accounts {
            change.push(commands::make_account(account));
        }
        for account in &admission.stale {
            change.push(commands::delete_account(account));
        }
        for id in &admission.kill {
            change.push(commands::disconnect(*id));
        }
        if change.commands().is_empty() {
            return Ok(());
        }
        let answers = self
            .connections
            .execute_in_run(&facts.own.process.run, &change, access)
            .await?;
        answers.all_done().map_err(AnswerError::about_accounts)
    }

    /// Lets writers wait for the replicas that are about to attach. Redis would refuse them.
    fn await_replicas(&mut self, pause: Pause) -> Change {
        let now = Instant::now();
        self.paused = Some((pause, now));
        self.supervisor.quiesced_until = Some(now + pause.time_limit() * 2);
        commands::pause(ENDLESS).and(commands::set_parameter("min-replicas-to-write", "0"))
    }

    fn pause(&mut self, lasting: Duration) -> Change {
        // From now on Redis may hold the probe's write, which must not count as a stall.
        self.supervisor.quiesced_until = Some(Instant::now() + lasting);
        commands::pause(lasting)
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
        let deposal = Deposal::new(former.clone(), self.latest_run());
        self.supervisor.deposer.begin(deposal, connect, access);
    }

    /// Attaches the instance to a primary. An account gets a new password each time.
    async fn attach(
        &mut self,
        epoch: Epoch,
        primary: &Endpoint,
        permit: &RejoinPermit,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let Some(theirs) = &facts.primary else {
            return Ok(());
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
        self.continued = None;
        if facts.needs_full_resync(theirs) {
            self.received.give_up();
        }
        let (own_host, own_port) = host_and_port(&self.instance.endpoint);
        let mut change = commands::set_replication_login(user, &secret)
            .and(commands::set_parameter("replica-announce-ip", &own_host))
            .and(commands::set_parameter(
                "replica-announce-port",
                &own_port.to_string(),
            ));
        if facts.was_primary() && facts.own.replication.upstream.is_none() {
            // Its paused writers would get `READONLY`.
            change.push(commands::disconnect_clients());
        }
        // Redis ignores `REPLICAOF` for the primary that it follows already.
        change.push(commands::detach());
        let is_given_up = facts.notes.is_given_up(epoch);
        if is_given_up {
            // The instance stays fenced, and takes a replication id that the primary does not know.
            change.push(commands::become_primary());
        }
        let (host, port) = host_and_port(primary);
        change.push(commands::replicate_from(&host, port));
        // A paused replica would apply nothing.
        change.push(commands::unpause());
        self.resync.begin();
        self.save_avoided_since = None;
        self.supervisor.quiesced_until = None;
        self.journal.note(|notes| {
            notes.followed = Some(theirs.followed(epoch, primary));
            notes.rejoin.note(permit);
            notes.rebuild = is_given_up.then_some(Rebuild::Begun(epoch));
            if is_given_up {
                notes.rejected_before = facts.own.rejected;
            }
        });
        self.replace_pause(change, facts, access).await
    }

    /// The primary may never hear that the replica has closed the link, and would then count the
    /// replica twice.
    async fn drop_link(&mut self, facts: &Facts, access: &WriteAccess) -> Result<(), StoreError> {
        if let (Some(followed), None) = (&facts.notes.followed, &facts.settings.shared_user) {
            let (host, port) = &facts.settings.announced;
            let close = commands::disconnect_account(&account_of(host, *port, &followed.run));
            // The account may be gone, and its connections with it.
            let _answers = self
                .connections
                .execute_at_primary(&followed.primary, &close, access)
                .await?;
        }
        self.apply(&commands::disconnect_primary(), facts, access)
            .await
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
        self.journal.note(|notes| notes.fork = Some(fork.clone()));
        let own = &facts.own.replication;
        if own.upstream.is_some() {
            // A replica without a link refuses to send its replication stream. As a primary it
            // stays fenced.
            self.journal.flush().await?;
            return self.apply(&commands::become_primary(), facts, access).await;
        }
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
        self.save_avoided_since = None;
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
        let refusals = refused_writes(&answers.text(2)?);
        self.old_clients.disconnected(Some(refusals), clock::now());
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

    pub(crate) async fn fence_or_kill(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<Position, StoreError> {
        self.supervisor.probe().turn(None);
        self.members = None;
        self.paused = None;
        let fenced = match kind {
            FenceKind::Switchover => {
                fence::orderly(&mut self.connections, &self.settings, access).await
            }
            FenceKind::Full => fence::whole(&mut self.connections, &self.settings, access).await,
        };
        match fenced {
            Ok(own) => {
                self.paused = (kind == FenceKind::Switchover)
                    .then(|| (Pause::SwitchoverFence, Instant::now()));
                let Some(own) = own else {
                    return Ok(Position::Unknown);
                };
                self.note_fenced();
                Ok(own.position(self.journal.notes().as_primary().is_some()))
            }
            Err(failed) => {
                self.supervisor
                    .stop(failed, KillOrder::Last, access)
                    .await?;
                Ok(Position::Unknown)
            }
        }
    }

    fn note_fenced(&mut self) {
        self.supervisor.fence_due = false;
        // Clients may have written since the tail was saved. The fence also cuts a running save
        // off.
        self.forget_tail();
    }
}
