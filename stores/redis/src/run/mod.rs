//! Takes steps. With the fence, the test writes and the barrier, these are all that the agent changes in Redis.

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

use tenure_agent::driver::DriverError;
use tenure_agent::driver::store::{OnDiverged, RejoinResult, host_and_port};
use tenure_core::{Endpoint, Epoch, Position};
use tokio::time::Instant;

use crate::Redis;
use crate::commands::{self, Change, ENDLESS};
use crate::connection::answer::AnswerError;
use crate::facts::members::Admission;
use crate::facts::notes::{Fork, Notes, Role};
use crate::facts::tail::Tail;
use crate::facts::{CLOSED, Facts, MoreClients, Pause};
use crate::plan::Step;
use tail::TailSpec;

/// How long one step waits until the tail is saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Redis {
    /// Notes come before the commands, because those may take effect without an answer.
    pub(crate) async fn take(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        match step {
            Step::Promote { epoch, acks } => self.promote(*epoch, *acks, facts).await,
            Step::Admit(admission) => self.admit(admission, facts).await,
            Step::Pause(lasting) => {
                pause::announce(&self.connections.connector).await;
                let pause = self.pause(Duration::from_millis(lasting.0));
                self.replace_pause(pause, facts).await
            }
            Step::Unpause => {
                self.supervisor.quiesced_until = None;
                self.supervisor.probe().reset();
                self.replace_pause(commands::unpause(), facts).await
            }
            Step::AbortFailover => self.apply(&commands::abort_failover(), facts).await,
            Step::Detach => self.apply(&commands::detach(), facts).await,
            Step::Fence => {
                self.paused = None;
                self.deposing = None;
                let fence = commands::fence(self.settings.min_replicas_max_lag);
                fence::proven(&self.connections.execute(&fence).await?)?;
                self.note_fenced();
                Ok(())
            }
            Step::RefuseWrites => {
                // Clients may have written since the tail was saved.
                self.saving.forget();
                let refuse = commands::refuse_writes(self.settings.min_replicas_max_lag);
                self.apply(&refuse, facts).await
            }
            Step::SaveTail(fork) => self.save_tail(fork, facts).await,
            Step::Attach {
                epoch,
                primary,
                compared,
            } => self.attach(*epoch, primary, compared, facts).await,
            Step::CloseLogin => {
                self.apply(&commands::close_replication_login(), facts)
                    .await
            }
            Step::Set(name, value) => {
                self.apply(&commands::set_parameter(name, value), facts)
                    .await
            }
            Step::EditFile => {
                let process = self.supervisor.process();
                let edit = config_file::begin_edit(process.as_ref(), &facts.own.process.file);
                self.restart.disk.await_edit(edit);
                Ok(())
            }
            Step::RewriteFile => {
                // The report has a failure, together with the reason why the agent cannot edit the file.
                let result = config_file::rewrite(&mut self.connections).await;
                self.restart
                    .note_rewrite(&mut self.connections, result)
                    .await;
                Ok(())
            }
            Step::DisconnectClients => self.disconnect_clients().await,
            Step::RaiseMaxClients(more) => self.raise_max_clients(*more).await,
            Step::Relink(away) => {
                let run = &facts.own.process.run;
                self.relinking
                    .begin(away, &self.connections, run, &self.settings.replication);
                Ok(())
            }
        }
    }

    /// Sends a change to the process from which the facts were read.
    async fn apply(&mut self, change: &Change, facts: &Facts) -> Result<(), DriverError> {
        let answers = self
            .connections
            .execute_in_run(&facts.own.process.run, change)
            .await?;
        Ok(answers.all_done()?)
    }

    /// Sends a change that ends the agent's pause, or begins another. Redis must count replicas again before that.
    async fn replace_pause(&mut self, change: Change, facts: &Facts) -> Result<(), DriverError> {
        let max_lag = self.settings.min_replicas_max_lag;
        let counting = match (self.paused, facts.notes.as_primary()) {
            (Some((Pause::WaitingForReplicas, _)), Some((_, acks))) => {
                commands::require_replicas(&acks.to_string(), max_lag)
            }
            (Some(_), _) => commands::refuse_writes(max_lag),
            (None, _) => Change::default(),
        };
        self.apply(&counting.and(change), facts).await?;
        self.paused = None;
        Ok(())
    }

    async fn promote(&mut self, epoch: Epoch, acks: u32, facts: &Facts) -> Result<(), DriverError> {
        // After each promotion, the agent gets a new list of members.
        self.members = None;
        self.old_clients = None;
        self.supervisor.quiesced_until = None;
        self.depose_former(facts);
        self.saving.forget();
        self.received.forget();
        self.recovery.end();
        self.probe_acks.store(acks, Ordering::Relaxed);
        let received = self.received.without_offset();
        self.journal.note(|notes| {
            *notes = Notes {
                run: facts.notes.run.clone(),
                role: Some(Role::Primary { epoch, acks }),
                received,
                former: notes.former.clone(),
                adopted_up_to: notes.adopted_up_to,
                ..Notes::default()
            }
        });
        self.paused = None;
        let mut change =
            commands::require_replicas(&acks.to_string(), self.settings.min_replicas_max_lag)
                .and(commands::become_primary())
                .and(commands::unpause());
        if acks > 0 && facts.own.replication.upstream.is_some() {
            change.push(self.await_replicas());
        }
        self.apply(&change, facts).await
    }

    async fn admit(&mut self, admission: &Admission, facts: &Facts) -> Result<(), DriverError> {
        let mut change = Change::default();
        let is_paused =
            self.paused.is_some() || self.supervisor.quiesced_until > Some(Instant::now());
        if !is_paused && facts.would_lose_adopted_links(admission) {
            change.push(self.await_replicas());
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
            .execute_in_run(&facts.own.process.run, &change)
            .await?;
        answers.all_done().map_err(AnswerError::about_accounts)
    }

    /// Lets writers wait for the replicas that are about to attach. Redis would refuse them.
    fn await_replicas(&mut self) -> Change {
        let now = Instant::now();
        self.paused = Some((Pause::WaitingForReplicas, now));
        self.supervisor.quiesced_until = Some(now + Pause::WaitingForReplicas.time_limit() * 2);
        commands::pause(ENDLESS).and(commands::set_parameter("min-replicas-to-write", "0"))
    }

    fn pause(&mut self, lasting: Duration) -> Change {
        // From now on Redis may hold the probe's write, which must not count as a stall.
        self.supervisor.quiesced_until = Some(Instant::now() + lasting);
        commands::pause(lasting)
    }

    fn depose_former(&mut self, facts: &Facts) {
        let is_replica = facts.own.replication.upstream.is_some();
        if let Some(followed) = facts.notes.followed.as_ref().filter(|_| is_replica) {
            self.deposing = Some(depose::start(
                self.connections.connector.to(&followed.primary),
                self.connections.within,
                facts.own.replication.track.history.clone(),
                self.settings.min_replicas_max_lag,
            ));
        }
    }

    /// Attaches the instance to a primary. An account gets a new password each time.
    async fn attach(
        &mut self,
        epoch: Epoch,
        primary: &Endpoint,
        compared: &RejoinResult,
        facts: &Facts,
    ) -> Result<(), DriverError> {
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
                .execute_at_primary(primary, &renew)
                .await?
                .all_done()?;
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
        let (host, port) = host_and_port(primary);
        change.push(commands::replicate_from(&host, port));
        // A paused replica would apply nothing.
        change.push(commands::unpause());
        self.recovery.aim_at(theirs.replication.track.offset);
        self.resync.begin();
        self.deposing = None;
        self.supervisor.quiesced_until = None;
        self.journal.note(|notes| {
            notes.followed = Some(theirs.followed(epoch, primary));
            notes.rejoin.note(compared.clone(), facts.was_primary());
        });
        self.replace_pause(change, facts).await
    }

    /// Saves the writes after the fork to a file. With `on_diverged = "block"` it only counts them.
    async fn save_tail(&mut self, fork: &Fork, facts: &Facts) -> Result<(), DriverError> {
        self.journal.note(|notes| notes.fork = Some(fork.clone()));
        let own = &facts.own.replication;
        if own.upstream.is_some() {
            // A replica without a link refuses to send its replication stream. As a primary it stays fenced.
            self.journal.flush().await?;
            return self.apply(&commands::become_primary(), facts).await;
        }
        let reaches = |fork: u64| {
            own.backlog_from
                .is_some_and(|from| from <= fork.saturating_add(1))
        };
        let has_nothing = facts.own.is_empty() && !fork.offset.is_some_and(reaches);
        let stem = format!(
            "{}.epoch-{}.{}",
            self.instance.service, fork.epoch, own.track.history
        );
        let saves = self.settings.on_diverged == OnDiverged::SaveAndResync;
        let wanted = TailSpec {
            fork: fork.offset,
            to: own.track.offset,
            backlog_from: own.backlog_from,
            stem: saves.then(|| self.settings.save_dir.join(stem)),
            history: own.track.history.clone(),
        };
        let connector = self.connections.connector.clone();
        let spawn = |_, bytes| {
            if has_nothing {
                tokio::spawn(async { Ok(Tail::nothing()) })
            } else {
                tokio::spawn(tail::read(connector, wanted, bytes))
            }
        };
        self.saving
            .tail(fork.clone(), SAVE_TIMEOUT, spawn)
            .await
            .map(drop)
    }

    async fn disconnect_clients(&mut self) -> Result<(), DriverError> {
        // Redis walks all clients for each `CLIENT KILL`. One command for each client would stall it.
        // Replicas and the connection for steps stay. The agent opens its other connections again.
        let change = commands::disconnect_clients()
            .and(commands::disconnect_subscribers())
            .and(commands::info("errorstats"));
        let answers = self.connections.execute(&change).await?;
        answers.all_done()?;
        if let Some(old) = &mut self.old_clients {
            old.note_ended(&answers.text(2)?);
        }
        tracing::info!(
            "disconnected the former primary's clients, so that they reconnect to the new primary"
        );
        Ok(())
    }

    async fn raise_max_clients(&mut self, more: MoreClients) -> Result<(), DriverError> {
        self.checks.note_raising();
        let raise = commands::set_parameter("maxclients", &more.to.to_string());
        // There may be no room for the connection for steps.
        let answers = self
            .connections
            .execute_unclaimed(&raise, self.connections.within)
            .await;
        let answers =
            answers.map_err(|error| error.about(&self.settings.endpoint, "raising maxclients"))?;
        answers.all_done()?;
        self.checks.note_raised(more);
        Ok(())
    }

    pub(crate) async fn fence_or_kill(&mut self, orderly: bool) -> Result<Position, DriverError> {
        self.supervisor.probe().turn(None);
        // After this, the former primary may get its role back.
        self.members = None;
        self.deposing = None;
        self.paused = None;
        let fenced = if orderly {
            fence::orderly(&mut self.connections, &self.settings).await
        } else {
            fence::whole(&mut self.connections, &self.settings).await
        };
        match fenced {
            Ok(own) => {
                self.paused = orderly.then(|| (Pause::SwitchoverFence, Instant::now()));
                let Some(own) = own else {
                    return Ok(Position::Unknown);
                };
                self.note_fenced();
                Ok(own.position(self.journal.notes().as_primary().is_some()))
            }
            Err(failed) => {
                self.supervisor.last_resort(failed, false).await?;
                Ok(Position::Unknown)
            }
        }
    }

    fn note_fenced(&mut self) {
        self.supervisor.fence_due = false;
        // Clients may have written since the tail was saved. The fence also cuts a running save off.
        self.saving.forget();
    }
}
