//! Takes steps, and fences an instance. Notes come before the statements, because those may take effect without an
//! answer.

mod copy;
mod depose;
mod fence;
pub(crate) mod pause;
pub(crate) mod probe;
mod swap;
mod tail;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::history::RejoinResult;
use tenure_agent::driver::net::{ConnectionError, host_and_port};
use tenure_agent::driver::process::KillOrder;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::{Endpoint, Epoch, Position};
use tokio::time::Instant;

use crate::Mysql;
use crate::connection::NO_TABLE;
use crate::connection::process::Process;
use crate::facts::comparison::Comparison;
use crate::facts::dialect::Dialect;
use crate::facts::events::Event;
use crate::facts::gtid::{BinlogState, Gtids};
use crate::facts::row::rows;
use crate::facts::status::{Replica, Status};
use crate::facts::{
    Aside, CopyNote, Facts, LimitRaise, Predecessor, PrimaryRole, Reading, Role, Setup, TailKey,
};
use crate::plan::Step;
use crate::read::copy_progress::{CopyStage, Copying};
use crate::read::copy_record::next_aside;
use crate::read::room::binary_logs;
use crate::read::tables::Tables;
use crate::sql::{self, Change};
use copy::Job;
use fence::{BACKUP_LOCK, HELD_UP_AFTER};
use pause::Pause;
use tail::TailSpec;

/// A statement at a replica counts as blocked after this time. Clients of a replica have no writes to lose.
const REPLICA_HELD_UP_AFTER: Duration = Duration::from_millis(400);
/// How long a killed process may take to exit.
const KILLED_WITHIN: Duration = Duration::from_secs(2);
/// How long one step waits until transactions or logs are saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Mysql {
    pub(crate) async fn run_step(
        &mut self,
        step: &Step,
        reading: &Reading,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if let Reading::Running(facts) = reading {
            return self.take(step, facts, access).await;
        }
        if *step == Step::Start {
            self.supervisor.start(access);
        } else if *step == Step::KillLingering {
            self.kill_lingering(access).await;
        } else if let (Step::RestoreOldData, Some(copy)) =
            (step, &self.journal.notes().unverified_copy)
        {
            swap::undo_half_a_swap(&copy.datadir, copy.aside, access)?;
        }
        Ok(())
    }

    /// Takes a step at a running instance.
    async fn take(
        &mut self,
        step: &Step,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let done = self.take_once(step, facts, access).await;
        // A client's lock must not keep a replica from its primary. The clients of a replica have no writes to lose. Nor
        // have those of a primary that no replica acknowledges.
        let own = &facts.own;
        let primary_role = facts.notes.primary_role();
        let is_alone = own.semi.enabled
            && own.semi.clients == 0
            && primary_role.is_some_and(|it| !it.is_adopting);
        let is_in_the_way = facts.primary.is_some() || is_alone;
        let needs_locks = matches!(
            step,
            Step::SetUp(_)
                | Step::DeleteEpoch(_)
                | Step::DisableEvents(_)
                | Step::Rewind(..)
                | Step::SetPosition(_)
                | Step::Reset
                | Step::TryDisableEvents(_)
        );
        if needs_locks && is_in_the_way && matches!(done, Err(StoreError::TimedOut { .. })) {
            let _at_the_next_timeout = self.connections.end_clients(access).await;
        }
        done
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each step")]
    async fn take_once(
        &mut self,
        step: &Step,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let own = &facts.own;
        let dialect = facts.own.dialect;
        let (what, done) = match step {
            // Only a stopped instance gets these steps.
            Step::Start | Step::KillLingering | Step::RestoreOldData => return Ok(()),
            Step::RaiseConnectionLimit(raise) => {
                self.raise_connection_limit(*raise, access).await;
                return Ok(());
            }
            Step::ConfirmReset => {
                self.supervisor.fence_due |= self.earlier.maybe_restored.take().is_some();
                return Ok(());
            }
            Step::AcceptRestore => {
                if let Some(restored) = self.earlier.maybe_restored.take() {
                    self.journal
                        .note(|notes| notes.suspicion = restored.suspicion_before);
                }
                return Ok(());
            }
            Step::EndOldClients => return self.end_old_clients(access).await,
            Step::Depose(former) => {
                self.begin_deposing(former, dialect, access);
                return Ok(());
            }
            Step::SetUp(changes) => return self.set_up(own, changes, access).await,
            Step::SetVariable { name, value } => {
                return self
                    .change(step, &sql::set_variable(name, value), access)
                    .await;
            }
            Step::StopAdministrators => {
                return self.change(step, &sql::read_only(dialect), access).await;
            }
            Step::LetClientsIn => return self.change(step, &sql::let_clients_in(), access).await,
            Step::SetAckCount(count) => {
                return self
                    .change(step, &sql::set_ack_count(own.semi.plugins, *count), access)
                    .await;
            }
            Step::ForgetPrimary => {
                return self
                    .change(step, &sql::forget_primary(dialect), access)
                    .await;
            }
            Step::RecreateTables(broken, epoch) => {
                return self
                    .change(
                        step,
                        &sql::recreate_tables(broken, *epoch, &own.replication.done),
                        access,
                    )
                    .await;
            }
            Step::DeleteEpoch(epoch) => {
                return self
                    .run_unlogged(
                        own,
                        vec![(step.to_string(), sql::delete_epoch(*epoch))],
                        access,
                    )
                    .await;
            }
            Step::EnableEvents(events) => return self.enable_events(events, access).await,
            Step::DisableEvents(events) => return self.disable_events(own, events, access).await,
            Step::EndConnections(ids) => return self.connections.end(ids, access).await,
            Step::EndClients => (
                "ending connections",
                self.connections.end_clients(access).await,
            ),
            Step::Fence => return self.fence_or_kill(false, access).await.map(drop),
            Step::Close { gently } => (
                "the switch to read-only",
                self.connections
                    .close(dialect, *gently, self.settings.fence_within, access)
                    .await,
            ),
            Step::Assume(primary_role) => {
                self.assume(*primary_role);
                return Ok(());
            }
            Step::Open(primary_role) | Step::WriteEpoch(primary_role) => (
                "the promotion",
                self.promote(*primary_role, own, access).await,
            ),
            Step::WaitForReplicas(primary_role) => {
                return self.wait_for_replicas(*primary_role, own, access).await;
            }
            Step::CommitOnceMore(epoch) => (
                "a commit to release waiting commits",
                self.commit_once_more(*epoch, access).await,
            ),
            Step::ListEvents(listing) => {
                self.change("writing tenure.events", &sql::list_events(listing), access)
                    .await?;
                self.checks.listed_events_in = facts.notes.primary_role().map(|it| it.epoch);
                return Ok(());
            }
            Step::TryDisableEvents(events) => {
                let done = self.disable_events(own, events, access).await;
                return done.or_else(|error| {
                    if error.is_unknown() {
                        Err(error)
                    } else {
                        Ok(())
                    }
                });
            }
            Step::Pause(lasting) => (
                "FLUSH TABLES WITH READ LOCK",
                self.begin_pause(*lasting, access).await,
            ),
            Step::PauseAndWait(lasting, primary_role) => {
                let _without_a_pause = self.begin_pause(*lasting, access).await;
                return self.wait_for_replicas(*primary_role, own, access).await;
            }
            Step::Resume => return self.resume(own, access).await,
            Step::StopReceiver => (
                "stopping the replication I/O thread",
                self.connections.stop_receiver(dialect, access).await,
            ),
            Step::StopApplier => {
                let stop = sql::stop_replication(dialect);
                let stopping = self.connections.send_despite_locks(
                    &stop,
                    REPLICA_HELD_UP_AFTER,
                    dialect == Dialect::MariaDb,
                    access,
                );
                ("stopping replication", stopping.await)
            }
            Step::StartApplier(account) => {
                return self.start_applier(own, account.as_deref(), access).await;
            }
            Step::RestartReceiver => {
                let stopped = self.connections.stop_receiver(dialect, access).await;
                stopped.map_err(|error| {
                    self.connections
                        .about("stopping the replication I/O thread", error)
                })?;
                return self
                    .change(
                        "restarting the replication I/O thread",
                        &sql::start_replication(dialect),
                        access,
                    )
                    .await;
            }
            Step::AwaitApplied(within, _) => {
                let query = sql::await_applied(
                    dialect,
                    &own.replication.unapplied().unwrap_or(Gtids::none(dialect)),
                    *within,
                );
                (
                    "applying the relay log",
                    self.connections
                        .query_once(&query, self.connections.within + *within)
                        .await
                        .map(drop),
                )
            }
            Step::RemoveChannel(name) => {
                let change = sql::remove_channel(dialect, name);
                (
                    "removing a replication channel",
                    self.connections
                        .send_despite_locks(&change, REPLICA_HELD_UP_AFTER, false, access)
                        .await,
                )
            }
            Step::CreateAccountAt(primary) => {
                let (what, change) = self.account_creation(&facts.settings.account);
                let done = self
                    .connections
                    .execute_at(primary, &sql::unlogged(change), access)
                    .await;
                return done.map_err(|error| error.about(primary, &what));
            }
            Step::Attach {
                epoch,
                primary,
                compared,
            } => (
                "setting up replication",
                self.attach(facts, *epoch, primary, compared, access).await,
            ),
            Step::SaveTail(epoch, found) => {
                return self.save_tail(facts, *epoch, found.as_ref(), access).await;
            }
            Step::CommitEmpty(primary, gtids) => {
                return self.commit_empty(primary, gtids, access).await;
            }
            Step::Rewind(fork, result) => {
                let kept = self.keep_logs(own, access).await?;
                let result = (
                    result.0,
                    format!(
                        "{}; its binary logs are kept in {}",
                        result.1,
                        kept.display()
                    ),
                );
                self.journal
                    .note(|notes| notes.rejoin.note(result, facts.was_primary()));
                let state = BinlogState::read(own.values.text("written"))
                    .unwrap_or_default()
                    .up_to(fork);
                return self
                    .set_gtids(
                        "removing the agent's own transactions",
                        own,
                        &state,
                        fork,
                        access,
                    )
                    .await;
            }
            Step::SetPosition(gtids) => {
                self.set_gtids(
                    "setting the GTID position",
                    own,
                    &gtids.to_string(),
                    gtids,
                    access,
                )
                .await?;
                swap::forget_copy(Path::new(own.values.text("datadir")), access);
                return Ok(());
            }
            Step::Reset => {
                self.keep_logs_if_readable(own, access).await?;
                let what = "resetting the binary log of an empty instance";
                return self
                    .set_gtids(what, own, "", &Gtids::none(dialect), access)
                    .await;
            }
            Step::SwapData => return self.begin_swap(facts, access).await,
            Step::Copy(primary, result) => {
                return self
                    .begin_copy(facts, primary, result.clone(), access)
                    .await;
            }
        };
        done.map_err(|error| self.connections.about(what, error))
    }

    /// Makes a change that is safe to repeat. `what` names its purpose in errors.
    async fn change(
        &mut self,
        what: impl ToString,
        change: &Change,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let done = self.connections.execute(change, access).await;
        done.map_err(|error| self.connections.about(&what.to_string(), error))
    }

    /// Makes changes outside the binary log, also on a fenced instance. Each comes with its purpose.
    async fn run_unlogged(
        &mut self,
        own: &Status,
        changes: Vec<(String, Change)>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let is_super_read_only = own.dialect == Dialect::MySql && own.read_only;
        let mut done = Ok(());
        for (what, change) in changes {
            let change = if is_super_read_only {
                sql::unlogged_despite_fence(change)
            } else {
                sql::unlogged(change)
            };
            done = self.change(what, &change, access).await;
            if done.is_err() {
                break;
            }
        }
        if is_super_read_only {
            self.change(
                "the switch to read-only",
                &sql::read_only(own.dialect),
                access,
            )
            .await?;
        }
        done
    }

    async fn set_up(
        &mut self,
        own: &Status,
        changes: &[Setup],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let secret = &self.settings.replication_password;
        let tls = self.settings.tls.as_ref();
        let described = |setup: &Setup| (setup.to_string(), sql::set_up(setup, secret, tls));
        let changes = changes.iter().map(described).collect();
        self.run_unlogged(own, changes, access).await
    }

    /// Creates a replica's account if it is missing.
    fn account_creation(&self, user: &str) -> (String, Change) {
        let secret = &self.settings.replication_password;
        let change = sql::create_replica_account(user, secret, self.settings.tls.as_ref());
        (format!("creating the account {user}"), change)
    }

    async fn enable_events(
        &mut self,
        events: &[Event],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        for event in events {
            self.change(
                "enabling a scheduled event",
                &sql::enable_event(event),
                access,
            )
            .await?;
        }
        Ok(())
    }

    async fn disable_events(
        &mut self,
        own: &Status,
        events: &[Event],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let described = |event| {
            (
                "disabling a scheduled event".to_owned(),
                sql::disable_event(event),
            )
        };
        self.run_unlogged(own, events.iter().map(described).collect(), access)
            .await
    }

    /// Kills MySQL if it was told to stop but still waits for replicas.
    async fn kill_lingering(&mut self, _: &WriteAccess) {
        let Some(process) = &self.waits.process else {
            return;
        };
        match process.kill(KILLED_WITHIN).await {
            Ok(()) => tracing::info!(
                "killed MySQL, because its shutdown hung on commits that waited for replicas"
            ),
            Err(why) => {
                tracing::info!(%why, "could not kill MySQL, whose shutdown hangs on commits that wait for replicas. \
                    Kill mysqld by hand")
            }
        }
        self.waits.process = None;
    }

    /// The next observation retries a failure.
    async fn end_old_clients(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let now = Instant::now();
        let ended = self.connections.end_applications(access).await;
        ended.map_err(|error| self.connections.about("ending old connections", error))?;
        if let Some(old) = &mut self.old_clients {
            old.due.retain(|due| now < *due);
        }
        tracing::info!(
            "disconnected the former primary's clients, so that they reconnect to the new primary"
        );
        Ok(())
    }

    /// A failure is no news: the report warns of the few connections anyway, and the next check asks again.
    async fn raise_connection_limit(&mut self, raise: LimitRaise, access: &WriteAccess) {
        self.limit.raise = None;
        let change = sql::set_max_connections(raise.to);
        if self
            .connections
            .execute_watching(&change, access)
            .await
            .is_ok()
        {
            self.limit.limit.raised(raise.from, raise.to);
        }
    }

    /// Begins to fence the former primary in the background.
    fn begin_deposing(&mut self, former: &Predecessor, dialect: Dialect, access: &WriteAccess) {
        let settings = Arc::clone(&self.settings);
        let work = |_, access| depose::depose(settings, former.clone(), dialect, access);
        self.deposing.begin(former.clone(), access, work);
    }

    /// Notes that the instance is primary.
    fn assume(&mut self, primary_role: PrimaryRole) {
        // The leader names the members again for each epoch.
        if self
            .journal
            .notes()
            .primary_role()
            .is_none_or(|it| it.epoch != primary_role.epoch)
        {
            self.members = None;
            self.old_clients = None;
            self.earlier.source = None;
            self.checks.promoted_at = Some(Instant::now());
        }
        self.recovery.end();
        self.journal
            .note(|notes| notes.become_primary(primary_role));
    }

    /// Writes the epoch into the data, and opens a read-only instance.
    async fn promote(
        &mut self,
        primary_role: PrimaryRole,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let dialect = own.dialect;
        // A primary may still have the settings of an older replication.
        let was_replica = self.journal.notes().role == Some(Role::Replica);
        if let Some(former) = own
            .replica()
            .filter(|_| was_replica)
            .and_then(Replica::primary)
        {
            let former = Predecessor {
                endpoint: former,
                replaced_in: primary_role.epoch,
            };
            self.begin_deposing(&former, dialect, access);
        }
        self.assume(primary_role);
        let change = sql::promote(own, primary_role);
        let done = if own.read_only || !primary_role.is_adopting {
            // MariaDB's applier may still run the first phase of an `ALTER` that the old primary never committed.
            let ends_appliers = own.read_only && dialect == Dialect::MariaDb;
            self.connections
                .send_despite_locks(&change, HELD_UP_AFTER, ends_appliers, access)
                .await
        } else {
            // An adoption must fail no commit.
            self.connections
                .execute_once(&change, self.connections.within, access)
                .await
        };
        match done {
            // The applier has nothing left to do. So the backup may go on, and a repair stops the applier afterwards.
            Err(ConnectionError::Server {
                code: BACKUP_LOCK, ..
            }) => {
                let rest = sql::promote_without_stop(own, primary_role);
                self.connections
                    .send_despite_locks(&rest, HELD_UP_AFTER, false, access)
                    .await
            }
            // The data are new, or an operator has dropped a table at the old primary.
            Err(ConnectionError::Server { code, .. }) if NO_TABLE[..2].contains(&code) => {
                self.connections
                    .execute_once(&sql::create_tables(), self.settings.apply_within, access)
                    .await
            }
            done => done,
        }
    }

    async fn wait_for_replicas(
        &mut self,
        primary_role: PrimaryRole,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.assume(primary_role);
        let change = sql::wait_for_replicas(own.dialect, own.semi.plugins, primary_role.acks);
        self.change("turning on semi-synchronous replication", &change, access)
            .await
    }

    /// On the connection for steps, a commit that waits would hold up a fence.
    async fn commit_once_more(
        &self,
        epoch: Epoch,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let connector = self.connections.connector.by(self.settings.probe_login());
        let mut conn = connector.open().await?;
        conn.execute(
            &sql::commit_once_more(epoch),
            self.connections.within,
            access,
        )
        .await
    }

    async fn begin_pause(
        &mut self,
        lasting: Duration,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let until = Instant::now() + lasting;
        self.pause = Some(Pause::begin(&mut self.connections, lasting, access).await?);
        self.supervisor.quiesced_until = Some(until);
        Ok(())
    }

    async fn resume(&mut self, own: &Status, access: &WriteAccess) -> Result<(), StoreError> {
        // After a pause that never began, a stall must go on counting. Otherwise no failover would follow.
        if self.pause.is_some() {
            self.supervisor.probe().reset();
        }
        let is_ended = self.end_pause_with(&sql::end_pause(), access).await;
        let abandoned = own.pause().filter(|_| !is_ended);
        self.connections.end(abandoned.as_slice(), access).await
    }

    /// Ends the agent's own pause, as [`Pause::end_with`] does. False if there is none.
    async fn end_pause_with(&mut self, ending: &Change, access: &WriteAccess) -> bool {
        self.supervisor.quiesced_until = None;
        match self.pause.take() {
            Some(pause) => {
                pause
                    .end_with(ending, self.settings.fence_within, access)
                    .await
            }
            None => false,
        }
    }

    /// Notes that the instance is a replica, which fences no predecessor.
    fn become_replica(&mut self, own: &Status, discards_relay_log: bool) {
        self.deposing.forget();
        self.journal
            .note(|notes| notes.become_replica(own, discards_relay_log));
    }

    async fn start_applier(
        &mut self,
        own: &Status,
        account: Option<&str>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if own
            .replica()
            .is_some_and(|it| it.discards_at_start(own.dialect))
        {
            self.become_replica(own, true);
        }
        if let Some(user) = account {
            self.run_unlogged(own, vec![self.account_creation(user)], access)
                .await?;
        }
        self.change(
            "restarting the replication SQL thread",
            &sql::start_applier(own.dialect),
            access,
        )
        .await
    }

    async fn attach(
        &mut self,
        facts: &Facts,
        epoch: Epoch,
        primary: &Endpoint,
        compared: &RejoinResult,
        access: &WriteAccess,
    ) -> Result<(), ConnectionError> {
        let own = &facts.own;
        let applies = own.replica().is_some_and(|it| it.applies);
        self.journal
            .note(|notes| notes.rejoin.note(compared.clone(), facts.was_primary()));
        self.become_replica(own, !applies);
        self.forget_other_source(epoch, primary);
        self.pause = None;
        self.supervisor.quiesced_until = None;
        self.checks.has_wrong_heartbeat = false;
        let change = sql::attach(
            own,
            primary,
            &facts.settings.account,
            &self.settings.replication_password,
            self.settings.tls.as_ref(),
        );
        self.connections
            .send_despite_locks(&change, REPLICA_HELD_UP_AFTER, false, access)
            .await?;
        if let Some(Ok(theirs)) = &facts.primary {
            self.note_source(own, primary, &theirs.status);
            self.earlier.attached_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Saves the transactions beyond the fork. With `on_diverged = "block"` it only counts them.
    async fn save_tail(
        &mut self,
        facts: &Facts,
        epoch: Epoch,
        found: Option<&Comparison>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let own = &facts.own;
        let dialect = facts.own.dialect;
        let fork = found.map_or(Gtids::none(dialect), |it| it.fork.clone());
        let key = TailKey::of(own, found);
        let beyond: String = fork
            .to_string()
            .replace([':', ','], "_")
            .chars()
            .take(100)
            .collect();
        let beyond = if beyond.is_empty() {
            "the-beginning"
        } else {
            &beyond
        };
        let name = format!(
            "{}.epoch-{epoch}.beyond-{beyond}.binlog",
            self.instance.service
        );
        let wanted = TailSpec {
            dialect,
            logs: binary_logs(&mut self.connections).await?.paths,
            strays: found.and_then(|it| it.strays.clone()),
            named: (dialect == Dialect::MySql).then(|| key.own.clone()),
            to: facts
                .settings
                .may_resync
                .then(|| unused(self.settings.save_dir.join(name))),
            fork,
        };
        let work = |progress, access| on_disk(move || tail::read(&wanted, &progress, &access));
        let activity = "saving the transactions that exist only on this instance";
        let saving = self.saving.run(key, activity, SAVE_TIMEOUT, access, work);
        saving.await.map(drop)
    }

    async fn keep_logs(
        &mut self,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<PathBuf, StoreError> {
        let logs = binary_logs(&mut self.connections).await?.paths;
        let directory = self.settings.save_dir.clone();
        let prefix = format!("{}.binlogs", self.instance.service);
        let work = |_, access| {
            on_disk(move || {
                let kept = swap::keep_logs(&logs, &directory, &prefix, &access);
                kept.map_err(|error| {
                    StoreError::file("cannot keep the binary logs in", &directory, error)
                })
            })
        };
        let key = own.replication.done.clone();
        let activity = "saving the logs that exist only on this instance";
        let keeping = self.keeping.run(key, activity, SAVE_TIMEOUT, access, work);
        keeping.await
    }

    /// For logs that have nothing of their own. An agent on another machine cannot keep them.
    async fn keep_logs_if_readable(
        &mut self,
        own: &Status,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        match self.keep_logs(own, access).await {
            Err(error @ StoreError::Local { .. }) => {
                tracing::warn!("{error}");
                Ok(())
            }
            kept => kept.map(drop),
        }
    }

    async fn commit_empty(
        &mut self,
        primary: &Endpoint,
        gtids: &[String],
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let about = |error: ConnectionError| error.about(primary, "an empty commit");
        // After an error a connection keeps its `GTID_NEXT`. So this one is not used again.
        let mut conn = self
            .connections
            .connector
            .to(primary)
            .open()
            .await
            .map_err(about)?;
        tracing::info!(gtids = %gtids.join(","), %primary, "committing errant GTIDs as empty transactions on the primary, because they changed no data");
        conn.execute(&sql::commit_empty(gtids), self.connections.within, access)
            .await
            .map_err(about)
    }

    /// Deletes the binary logs and the relay logs, and sets the GTIDs. `state` is MariaDB's `gtid_binlog_state`.
    async fn set_gtids(
        &mut self,
        what: &str,
        own: &Status,
        state: &str,
        gtids: &Gtids,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if own.replication.unapplied().is_some() {
            self.become_replica(own, true);
        }
        self.saving.forget();
        self.earlier = Default::default();
        // A restarted agent must not take this reset for somebody else's.
        self.journal.note(|notes| {
            notes.had.clear();
            notes.is_replacing = true;
        });
        self.journal.flush().await?;
        let within = self.settings.apply_within.max(self.connections.within);
        let change = sql::reset_gtids(own, state, gtids);
        let done = self.connections.execute_once(&change, within, access).await;
        done.map_err(|error| self.connections.about(what, error))
    }

    async fn copy_job(
        &mut self,
        own: &Status,
        primary: &Endpoint,
        aside: Aside,
    ) -> Result<Job, StoreError> {
        let port = host_and_port(primary).1;
        let places = match own.dialect {
            Dialect::MariaDb => {
                self.connections
                    .read(
                        "reading the paths of the data and log files",
                        &sql::file_places(),
                    )
                    .await?
            }
            Dialect::MySql => Vec::new(),
        };
        Ok(Job {
            aside,
            places: rows(&places, 0).first().cloned().unwrap_or_default(),
            settings: Arc::clone(&self.settings),
            dialect: own.dialect,
            connector: self.connections.connector.clone(),
            primary: primary.clone(),
            beside: self
                .connections
                .other_pid_file()
                .is_some_and(|it| Process::find(it, port).is_some()),
            datadir: PathBuf::from(own.values.text("datadir")),
            service: self.instance.service.to_string(),
        })
    }

    async fn begin_copy(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
        result: Option<RejoinResult>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.has_copy_ended = false;
        let own = &facts.own;
        let job = self.copy_job(own, primary, next_aside(facts)).await?;
        let Some(Ok(theirs)) = &facts.primary else {
            return Ok(());
        };
        let original = Tables::of(&self.connections.connector.to(primary)).await?;
        let method = facts.settings.copy_method;
        let left_behind = || original.left_behind_by(method, &job.datadir);
        if let Some(why) = job.impossible().or_else(left_behind) {
            let saved: String = result.iter().map(|it| format!("{}; ", it.1)).collect();
            return Err(StoreError::Blocked(format!("{saved}{why}")));
        }
        if own
            .replica()
            .is_some_and(|it| it.applies || it.has_receiver())
        {
            return Box::pin(self.take(&Step::StopApplier, facts, access)).await;
        }
        if facts.must_keep_logs() {
            self.keep_logs(own, access).await?;
        } else if !method.keeps_old_data() {
            self.keep_logs_if_readable(own, access).await?;
        }
        let copy = facts.copy_note(&theirs.status, job.aside);
        self.note_copy(copy, result).await?;
        if self
            .copier
            .begin(primary.clone(), access, |progress, access| {
                job.run(progress, access)
            })
        {
            self.copied_tables = Some(original);
            self.copying = Some(Copying {
                from: primary.clone(),
                stage: if method.keeps_old_data() {
                    CopyStage::Fetching
                } else {
                    CopyStage::Replacing
                },
                process: facts.notes.process.clone(),
                since: Instant::now(),
                about: facts.room.copy_bytes,
            });
        }
        Ok(())
    }

    async fn begin_swap(&mut self, facts: &Facts, access: &WriteAccess) -> Result<(), StoreError> {
        let (Some(copying), Some(copy)) = (&self.copying, &facts.notes.unverified_copy) else {
            return Ok(());
        };
        let primary = copying.from.clone();
        let job = self.copy_job(&facts.own, &primary, copy.aside).await?;
        self.journal.note(|notes| notes.is_on_trial = true);
        self.journal.flush().await?;
        self.copier.forget();
        self.copier
            .begin(primary, access, |_, access| job.swap(access));
        if let Some(copying) = &mut self.copying {
            copying.stage = CopyStage::Replacing;
        }
        Ok(())
    }

    /// A clone drops the data at once, so these notes must be on disk before it begins.
    async fn note_copy(
        &mut self,
        copy: CopyNote,
        result: Option<RejoinResult>,
    ) -> Result<(), StoreError> {
        self.journal.note(|notes| notes.begin_copy(copy, result));
        self.journal.flush().await
    }

    /// Fences the instance, and checks its state afterwards. An orderly fence, during a switchover, keeps the
    /// replicas attached. Any other fence detaches them. No commit waits for their acknowledgement by then.
    pub(crate) async fn fence_or_kill(
        &mut self,
        orderly: bool,
        access: &WriteAccess,
    ) -> Result<Position, StoreError> {
        self.members = None;
        self.deposing.forget();
        let own = match self.fence_by_statement(orderly, access).await {
            Ok(own) => own,
            // An orderly stop may report success for commits that no replica has. A killed process reports
            // nothing, so the agent kills it first. `stop` then keeps a service manager from restarting it.
            Err(failed) => self
                .supervisor
                .stop(failed, KillOrder::First, access)
                .await
                .map(|()| None)?,
        };
        // Keep the probe running until here: it shows whether the instance is stuck.
        self.supervisor.probe().turn(None);
        let Some(own) = own else {
            return Ok(Position::Unknown);
        };
        let position = self.facts(own).position();
        self.supervisor.fence_due = false;
        Ok(position)
    }

    /// None if no process runs, so that nothing can take writes.
    async fn fence_by_statement(
        &mut self,
        orderly: bool,
        access: &WriteAccess,
    ) -> Result<Option<Status>, StoreError> {
        let time_limit = self.settings.fence_within;
        let reached = self.connections.reach(time_limit * 2).await;
        let Some(dialect) = reached.map_err(|error| self.connections.about("the fence", error))?
        else {
            return Ok(None);
        };
        if !self
            .end_pause_with(&sql::end_pause_read_only(dialect), access)
            .await
        {
            match self
                .connections
                .close(dialect, orderly, time_limit, access)
                .await
            {
                Err(ConnectionError::Refused) => return Ok(None),
                closed => closed.map_err(|error| self.connections.about("the fence", error))?,
            }
        }
        self.connections
            .prove_fence(dialect, orderly, access)
            .await
            .map(Some)
    }
}

/// Runs work on files beside the thread that fences.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(std::io::Error::other)?
}

/// A path that no file has yet. Promise 11: a later tail must not replace an earlier one.
fn unused(path: PathBuf) -> PathBuf {
    let numbered = (2..1_000).map(|number| path.with_extension(format!("{number}.binlog")));
    std::iter::once(path.clone())
        .chain(numbered)
        .find(|it| !it.exists())
        .unwrap_or(path.clone())
}
