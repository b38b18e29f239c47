//! Takes steps, and fences an instance. Notes come before the statements, because those may take effect without an
//! answer.

mod connection_limit;
mod copy;
mod depose;
mod exit;
mod fence;
pub(crate) mod pause;
pub(crate) mod probe;
pub(crate) mod reclone;
mod swap;
mod tail;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::DriverError;
use tenure_agent::driver::store::{RejoinResult, StoreError, host_and_port};
use tenure_core::agent::Observation;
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
use crate::facts::{Facts, PrimaryRole, Role, Setup, Suspicion, TailKey};
use crate::plan::{COPY, Step};
use crate::read::tables::{Method, Tables};
use crate::sql::{self, Change};
use copy::Job;
use fence::{BACKUP_LOCK, HELD_UP_AFTER};
use pause::Pause;
use tail::TailSpec;

/// A statement at a replica counts as blocked after this time. Clients of a replica have no writes to lose.
const REPLICA_HELD_UP_AFTER: Duration = Duration::from_millis(400);
/// How long one step waits until transactions or logs are saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Mysql {
    pub(crate) async fn take(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        let done = self.take_once(step, facts).await;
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
        if needs_locks && is_in_the_way && matches!(done, Err(DriverError::TimedOut { .. })) {
            let _at_the_next_timeout = self.connections.end_clients().await;
        }
        done
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each step")]
    async fn take_once(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        let own = &facts.own;
        let dialect = facts.own.dialect;
        let (what, done) = match step {
            Step::SetUp(changes) => return self.set_up(own, changes).await,
            Step::SetVariable { name, value } => {
                return self.run(step, &sql::set_variable(name, value)).await;
            }
            Step::StopAdministrators => return self.run(step, &sql::read_only(dialect)).await,
            Step::LetClientsIn => return self.run(step, &sql::let_clients_in()).await,
            Step::SetAckCount(count) => {
                return self
                    .run(step, &sql::set_ack_count(own.semi.plugins, *count))
                    .await;
            }
            Step::ForgetPrimary => return self.run(step, &sql::forget_primary(dialect)).await,
            Step::RecreateTables(broken, epoch) => {
                return self
                    .run(
                        step,
                        &sql::recreate_tables(broken, *epoch, &own.replication.done),
                    )
                    .await;
            }
            Step::DeleteEpoch(epoch) => {
                return self
                    .run_unlogged(own, vec![(step.to_string(), sql::delete_epoch(*epoch))])
                    .await;
            }
            Step::EnableEvents(events) => return self.enable_events(events).await,
            Step::DisableEvents(events) => return self.disable_events(own, events).await,
            Step::EndConnections(ids) => return self.connections.end(ids).await,
            Step::EndClients => ("ending connections", self.connections.end_clients().await),
            Step::Fence => return self.fence_or_kill(false).await.map(drop),
            Step::Close { gently } => (
                "the switch to read-only",
                self.connections
                    .close(dialect, *gently, self.settings.fence_within)
                    .await,
            ),
            Step::Assume(primary_role) => {
                self.assume(*primary_role);
                return Ok(());
            }
            Step::Open(primary_role) | Step::WriteEpoch(primary_role) => {
                ("the promotion", self.promote(*primary_role, own).await)
            }
            Step::WaitForReplicas(primary_role) => {
                return self.wait_for_replicas(*primary_role, own).await;
            }
            Step::CommitOnceMore(epoch) => (
                "a commit to release waiting commits",
                self.commit_once_more(*epoch).await,
            ),
            Step::ListEvents(listing) => {
                self.run("writing tenure.events", &sql::list_events(listing))
                    .await?;
                self.checks.listed_events_in = facts.notes.primary_role().map(|it| it.epoch);
                return Ok(());
            }
            Step::TryDisableEvents(events) => {
                let done = self.disable_events(own, events).await;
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
                self.begin_pause(*lasting).await,
            ),
            Step::PauseAndWait(lasting, primary_role) => {
                let _without_a_pause = self.begin_pause(*lasting).await;
                return self.wait_for_replicas(*primary_role, own).await;
            }
            Step::Resume => return self.resume(own).await,
            Step::StopReceiver => (
                "stopping the replication I/O thread",
                self.connections.stop_receiver(dialect).await,
            ),
            Step::StopApplier => {
                let stop = sql::stop_replication(dialect);
                let stopping = self.connections.send_despite_locks(
                    &stop,
                    REPLICA_HELD_UP_AFTER,
                    dialect == Dialect::MariaDb,
                );
                ("stopping replication", stopping.await)
            }
            Step::StartApplier(account) => {
                return self.start_applier(own, account.as_deref()).await;
            }
            Step::RestartReceiver => {
                let stopped = self.connections.stop_receiver(dialect).await;
                stopped.map_err(|error| {
                    self.connections
                        .about("stopping the replication I/O thread", error)
                })?;
                return self
                    .run(
                        "restarting the replication I/O thread",
                        &sql::start_replication(dialect),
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
                        .send_despite_locks(&change, REPLICA_HELD_UP_AFTER, false)
                        .await,
                )
            }
            Step::CreateAccountAt(primary) => {
                let (what, change) = self.account_creation(&facts.settings.account);
                let done = self
                    .connections
                    .execute_at(primary, &sql::unlogged(change))
                    .await;
                return done.map_err(|error| error.about(primary, &what));
            }
            Step::Attach {
                epoch,
                primary,
                compared,
            } => (
                "setting up replication",
                self.attach(facts, *epoch, primary, compared).await,
            ),
            Step::SaveTail(epoch, found) => {
                return self.save_tail(facts, *epoch, found.as_ref()).await;
            }
            Step::CommitEmpty(primary, gtids) => return self.commit_empty(primary, gtids).await,
            Step::Rewind(fork, result) => {
                let kept = self.keep_logs(own).await?;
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
                (
                    "removing the agent's own transactions",
                    self.set_gtids(own, &state, fork).await,
                )
            }
            Step::SetPosition(gtids) => {
                let done = self.set_gtids(own, &gtids.to_string(), gtids).await;
                (
                    "setting the GTID position",
                    done.map(|()| swap::forget_copy(Path::new(own.values.text("datadir")))),
                )
            }
            Step::Reset => {
                self.keep_logs_if_readable(own).await?;
                (
                    "resetting the binary log of an empty instance",
                    self.set_gtids(own, "", &Gtids::none(dialect)).await,
                )
            }
            Step::Copy(primary, result) => return self.copy(facts, primary, result.clone()).await,
        };
        done.map_err(|error| self.connections.about(what, error))
    }

    /// Makes a change that is safe to repeat. `what` names its purpose in errors.
    async fn run(&mut self, what: impl ToString, change: &Change) -> Result<(), DriverError> {
        let done = self.connections.execute(change).await;
        done.map_err(|error| self.connections.about(&what.to_string(), error))
    }

    /// Makes changes outside the binary log, also on a fenced instance. Each comes with its purpose.
    async fn run_unlogged(
        &mut self,
        own: &Status,
        changes: Vec<(String, Change)>,
    ) -> Result<(), DriverError> {
        let is_super_read_only = own.dialect == Dialect::MySql && own.read_only;
        let mut done = Ok(());
        for (what, change) in changes {
            let change = if is_super_read_only {
                sql::unlogged_despite_fence(change)
            } else {
                sql::unlogged(change)
            };
            done = self.run(what, &change).await;
            if done.is_err() {
                break;
            }
        }
        if is_super_read_only {
            self.run("the switch to read-only", &sql::read_only(own.dialect))
                .await?;
        }
        done
    }

    async fn set_up(&mut self, own: &Status, changes: &[Setup]) -> Result<(), DriverError> {
        let secret = &self.settings.replication_password;
        let tls = self.settings.tls.as_ref();
        let described = |setup: &Setup| (setup.to_string(), sql::set_up(setup, secret, tls));
        let changes = changes.iter().map(described).collect();
        self.run_unlogged(own, changes).await
    }

    /// Creates a replica's account if it is missing.
    fn account_creation(&self, user: &str) -> (String, Change) {
        let secret = &self.settings.replication_password;
        let change = sql::create_replica_account(user, secret, self.settings.tls.as_ref());
        (format!("creating the account {user}"), change)
    }

    async fn enable_events(&mut self, events: &[Event]) -> Result<(), DriverError> {
        for event in events {
            self.run("enabling a scheduled event", &sql::enable_event(event))
                .await?;
        }
        Ok(())
    }

    async fn disable_events(&mut self, own: &Status, events: &[Event]) -> Result<(), DriverError> {
        let described = |event| {
            (
                "disabling a scheduled event".to_owned(),
                sql::disable_event(event),
            )
        };
        self.run_unlogged(own, events.iter().map(described).collect())
            .await
    }

    /// Reports that the process is gone, because its port refuses connections.
    pub(crate) async fn gone(&mut self, in_maintenance: bool) -> Observation {
        self.supervisor.note_exit();
        self.waits.end_lingering().await;
        // The instance must not run while its data is replaced.
        if self.copier.progress_note().is_none() && !in_maintenance {
            if let Some(copy) = self.journal.open().filter(|it| it.what == COPY) {
                swap::undo_half_a_swap(Path::new(&copy.detail));
            }
            self.supervisor.start_if_due().await;
        }
        self.supervisor.exited()
    }

    /// Ends the clients' connections at a former primary, twice for each successor. A pool would otherwise keep its
    /// idle connections, and get error 1290 for ever. The next observation retries a failure.
    pub(crate) async fn end_old_clients(&mut self) -> Result<(), DriverError> {
        let now = Instant::now();
        if let Some((_, times)) = self
            .successor
            .as_mut()
            .filter(|it| it.1.iter().any(|due| now >= *due))
        {
            let ended = self.connections.end_applications().await;
            ended.map_err(|error| self.connections.about("ending old connections", error))?;
            times.retain(|due| now < *due);
            tracing::info!(
                "disconnected the former primary's clients, so that they reconnect to the new primary"
            );
        }
        Ok(())
    }

    pub(crate) async fn keep_room(&mut self) {
        let connections = &mut self.connections;
        let is_due = connections.connector.limit.lock().is_due();
        // If this is cancelled, the connection is dropped. So no later query gets a late answer.
        if let Some(mut conn) = connections.watching.take_if(|_| is_due)
            && connections
                .connector
                .make_room(&mut conn, connections.within)
                .await
                .is_some()
        {
            connections.watching = Some(conn);
        }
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
            self.successor = None;
            self.earlier.source = None;
            self.checks.promoted_at = Some(Instant::now());
        }
        self.recovery.end();
        self.journal.note(|notes| {
            notes.role = Some(Role::Primary(primary_role));
            notes.rejoin = Default::default();
            // Its data are the reference from now on.
            notes.lacks_for_good = None;
            notes.is_copy_unverified = false;
        });
    }

    /// Writes the epoch into the data, and opens a read-only instance.
    async fn promote(&mut self, primary_role: PrimaryRole, own: &Status) -> Result<(), StoreError> {
        let dialect = own.dialect;
        // A primary may still have the settings of an older replication.
        let was_replica = self.journal.notes().role == Some(Role::Replica);
        if let Some(former) = own
            .replica()
            .filter(|_| was_replica)
            .and_then(Replica::primary)
        {
            self.deposing = Some(depose::start(
                self.settings.clone(),
                former,
                dialect,
                primary_role.epoch,
            ));
        }
        self.assume(primary_role);
        let change = sql::promote(own, primary_role);
        let done = if own.read_only || !primary_role.is_adopting {
            // MariaDB's applier may still run the first phase of an `ALTER` that the old primary never committed.
            let ends_appliers = own.read_only && dialect == Dialect::MariaDb;
            self.connections
                .send_despite_locks(&change, HELD_UP_AFTER, ends_appliers)
                .await
        } else {
            // An adoption must fail no commit.
            self.connections
                .execute_once(&change, self.connections.within)
                .await
        };
        match done {
            // The applier has nothing left to do. So the backup may go on, and a repair stops the applier afterwards.
            Err(StoreError::Server {
                code: BACKUP_LOCK, ..
            }) => {
                let rest = sql::promote_without_stop(own, primary_role);
                self.connections
                    .send_despite_locks(&rest, HELD_UP_AFTER, false)
                    .await
            }
            // The data are new, or an operator has dropped a table at the old primary.
            Err(StoreError::Server { code, .. }) if NO_TABLE[..2].contains(&code) => {
                self.connections
                    .execute_once(&sql::create_tables(), self.settings.apply_within)
                    .await
            }
            done => done,
        }
    }

    async fn wait_for_replicas(
        &mut self,
        primary_role: PrimaryRole,
        own: &Status,
    ) -> Result<(), DriverError> {
        self.assume(primary_role);
        let change = sql::wait_for_replicas(own.dialect, own.semi.plugins, primary_role.acks);
        self.run("turning on semi-synchronous replication", &change)
            .await
    }

    /// On the connection for steps, a commit that waits would hold up a fence.
    async fn commit_once_more(&self, epoch: Epoch) -> Result<(), StoreError> {
        let connector = self.connections.connector.by(self.settings.probe_login());
        let mut conn = connector.open().await?;
        conn.execute(&sql::commit_once_more(epoch), self.connections.within)
            .await
    }

    async fn begin_pause(&mut self, lasting: Duration) -> Result<(), StoreError> {
        let until = Instant::now() + lasting;
        self.pause = Some(Pause::begin(&mut self.connections, lasting).await?);
        self.supervisor.quiesced_until = Some(until);
        Ok(())
    }

    async fn resume(&mut self, own: &Status) -> Result<(), DriverError> {
        // After a pause that never began, a stall must go on counting. Otherwise no failover would follow.
        if self.pause.is_some() {
            self.supervisor.probe().reset();
        }
        let is_ended = self.end_pause_with(&sql::end_pause()).await;
        let abandoned = own.pause().filter(|_| !is_ended);
        self.connections.end(abandoned.as_slice()).await
    }

    /// Ends the agent's own pause, as [`Pause::end_with`] does. False if there is none.
    async fn end_pause_with(&mut self, ending: &Change) -> bool {
        self.supervisor.quiesced_until = None;
        match self.pause.take() {
            Some(pause) => pause.end_with(ending, self.settings.fence_within).await,
            None => false,
        }
    }

    /// Notes that the instance is a replica. If it is about to discard what it has acknowledged, it counts as a new store.
    fn become_replica(&mut self, own: &Status, discards_relay_log: bool) {
        self.deposing = None;
        self.journal.note(|notes| {
            notes.role = Some(Role::Replica);
            if discards_relay_log && own.replication.unapplied().is_some() {
                notes.next_run();
            }
        });
    }

    async fn start_applier(
        &mut self,
        own: &Status,
        account: Option<&str>,
    ) -> Result<(), DriverError> {
        if own
            .replica()
            .is_some_and(|it| it.discards_at_start(own.dialect))
        {
            self.become_replica(own, true);
        }
        if let Some(user) = account {
            self.run_unlogged(own, vec![self.account_creation(user)])
                .await?;
        }
        self.run(
            "restarting the replication SQL thread",
            &sql::start_applier(own.dialect),
        )
        .await
    }

    async fn attach(
        &mut self,
        facts: &Facts,
        epoch: Epoch,
        primary: &Endpoint,
        compared: &RejoinResult,
    ) -> Result<(), StoreError> {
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
            .send_despite_locks(&change, REPLICA_HELD_UP_AFTER, false)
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
    ) -> Result<(), DriverError> {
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
            logs: self.logs().await?,
            strays: found.and_then(|it| it.strays.clone()),
            named: (dialect == Dialect::MySql).then(|| key.own.clone()),
            to: facts
                .settings
                .may_resync
                .then(|| unused(self.settings.save_dir.join(name))),
            fork,
        };
        let spawn =
            |_, bytes: Arc<_>| tokio::task::spawn_blocking(move || tail::read(&wanted, &bytes));
        self.saving.tail(key, SAVE_TIMEOUT, spawn).await.map(drop)
    }

    /// The paths of the binary logs. Only an agent on the same machine can read them.
    async fn logs(&mut self) -> Result<Vec<PathBuf>, DriverError> {
        let answers = self
            .connections
            .read("listing the binary logs", &sql::binary_logs())
            .await?;
        let base = Path::new(rows(&answers, 1).first().map_or("", |row| row.text("base")));
        Ok(rows(&answers, 0)
            .iter()
            .map(|row| base.with_file_name(row.text("log_name")))
            .collect())
    }

    async fn keep_logs(&mut self, own: &Status) -> Result<PathBuf, DriverError> {
        let logs = self.logs().await?;
        let directory = self.settings.save_dir.clone();
        let prefix = format!("{}.binlogs", self.instance.service);
        let keep = move || {
            let kept = swap::keep_logs(&logs, &directory, &prefix);
            kept.map_err(|error| {
                DriverError::file("cannot keep the binary logs in", &directory, error)
            })
        };
        self.keeping
            .tail(own.replication.done.clone(), SAVE_TIMEOUT, |_, _| {
                tokio::task::spawn_blocking(keep)
            })
            .await
    }

    /// For logs that have nothing of their own. An agent on another machine cannot keep them.
    async fn keep_logs_if_readable(&mut self, own: &Status) -> Result<(), DriverError> {
        match self.keep_logs(own).await {
            Err(error @ DriverError::Local { .. }) => {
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
    ) -> Result<(), DriverError> {
        let about = |error: StoreError| error.about(primary, "an empty commit");
        // After an error a connection keeps its `GTID_NEXT`. So this one is not used again.
        let mut conn = self
            .connections
            .connector
            .to(primary)
            .open()
            .await
            .map_err(about)?;
        tracing::info!(gtids = %gtids.join(","), %primary, "committing errant GTIDs as empty transactions on the primary, because they changed no data");
        conn.execute(&sql::commit_empty(gtids), self.connections.within)
            .await
            .map_err(about)
    }

    /// Deletes the binary logs and the relay logs, and sets the GTIDs. `state` is MariaDB's `gtid_binlog_state`.
    async fn set_gtids(
        &mut self,
        own: &Status,
        state: &str,
        gtids: &Gtids,
    ) -> Result<(), StoreError> {
        if own.replication.unapplied().is_some() {
            self.become_replica(own, true);
        }
        self.saving.forget();
        self.earlier = Default::default();
        self.journal.note(|notes| notes.had.clear());
        let within = self.settings.apply_within.max(self.connections.within);
        self.connections
            .execute_once(&sql::reset_gtids(own, state, gtids), within)
            .await
    }

    async fn copy(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
        result: Option<RejoinResult>,
    ) -> Result<(), DriverError> {
        let own = &facts.own;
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
        let job = Job {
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
            progress: Arc::default(),
        };
        let Some(Ok(theirs)) = &facts.primary else {
            return Ok(());
        };
        let original = Tables::of(&self.connections.connector.to(primary)).await?;
        let method = Method::of(&self.settings, own.dialect);
        let left_behind = || original.left_behind_by(method, &job.datadir);
        if let Some(why) = job.impossible().or_else(left_behind) {
            let saved: String = result.iter().map(|it| format!("{}; ", it.1)).collect();
            return Err(DriverError::Blocked(format!("{saved}{why}")));
        }
        if own
            .replica()
            .is_some_and(|it| it.applies || it.has_receiver())
        {
            return Box::pin(self.take(&Step::StopApplier, facts)).await;
        }
        // No tail was saved, so these logs are the only record of the commits after the reset.
        let needs_logs = facts.was_primary() && facts.notes.suspicion == Some(Suspicion::Shrunk);
        match (facts.settings.keeps_old_data, needs_logs) {
            (true, _) => {}
            (false, true) => drop(self.keep_logs(own).await?),
            (false, false) => self.keep_logs_if_readable(own).await?,
        }
        self.copier.start(job, original)?;
        // The agent reports the result when the instance follows again, with its new data.
        self.journal.note(|notes| {
            result
                .into_iter()
                .for_each(|it| notes.rejoin.note(it, true));
            notes.role = Some(Role::Replica);
            notes.is_copy_unverified = true;
            notes.copy_began_at = theirs.status.replication.done.to_string();
            notes.next_run();
        });
        self.journal.flush().await
    }

    /// Fences the instance, and checks its state afterwards. An orderly fence, during a switchover, keeps the
    /// replicas attached. Any other fence detaches them. No commit waits for their acknowledgement by then.
    pub(crate) async fn fence_or_kill(&mut self, orderly: bool) -> Result<Position, DriverError> {
        self.members = None;
        self.deposing = None;
        let own = match self.fence_by_statement(orderly).await {
            Ok(own) => own,
            // An orderly stop may report success for commits that no replica has. A killed process reports
            // nothing, so the agent kills it first. `stop` then keeps a service manager from restarting it.
            Err(failed) => self
                .supervisor
                .last_resort(failed, true)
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
    async fn fence_by_statement(&mut self, orderly: bool) -> Result<Option<Status>, DriverError> {
        let time_limit = self.settings.fence_within;
        let reached = self.connections.reach(time_limit * 2).await;
        let Some(dialect) = reached.map_err(|error| self.connections.about("the fence", error))?
        else {
            return Ok(None);
        };
        if !self
            .end_pause_with(&sql::end_pause_read_only(dialect))
            .await
        {
            match self.connections.close(dialect, orderly, time_limit).await {
                Err(StoreError::Refused) => return Ok(None),
                closed => closed.map_err(|error| self.connections.about("the fence", error))?,
            }
        }
        self.connections
            .prove_fence(dialect, orderly)
            .await
            .map(Some)
    }
}

/// A path that no file has yet. Promise 11: a later tail must not replace an earlier one.
fn unused(path: PathBuf) -> PathBuf {
    let numbered = (2..1_000).map(|number| path.with_extension(format!("{number}.binlog")));
    std::iter::once(path.clone())
        .chain(numbered)
        .find(|it| !it.exists())
        .unwrap_or(path.clone())
}
