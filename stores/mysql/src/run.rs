//! Takes steps, and fences an instance. Notes come before the statements, because those may take effect without an
//! answer.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::DriverError;
use tenure_agent::driver::store::{RejoinResult, StoreError, host_and_port};
use tenure_core::{Endpoint, Epoch, Position};
use tokio::time::Instant;

use super::accounts::{self, quoted_secret};
use super::comparison::Comparison;
use super::connection::{Statement, quoted, rows, unlogged};
use super::connections::{NO_TABLE, On};
use super::copy::{self, Job};
use super::dialect::Dialect;
use super::facts::{Facts, PrimaryRole, Role, Suspicion};
use super::fence::{BACKUP_LOCK, HELD_UP_AFTER};
use super::gtid::{BinlogState, Gtids};
use super::pause::Pause;
use super::plan::Step;
use super::process::Process;
use super::status::{Replica, Status};
use super::tables::{Method, Tables};
use super::tail::{self, TailSpec};
use super::{Mysql, depose, lineage, probe, swap, tls};

/// A statement at a replica counts as blocked after this time. Clients of a replica have no writes to lose.
const REPLICA_HELD_UP_AFTER: Duration = Duration::from_millis(400);
/// How long one step waits until transactions or logs are saved.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Mysql {
    pub(crate) async fn take(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        let done = self.take_once(step, facts).await;
        // A client's lock must not keep a replica from its primary. The clients of a replica have no writes to lose. Nor
        // have those of a primary that no replica acknowledges.
        let (own, primary_role) = (&facts.own, facts.notes.primary_role());
        let is_alone = own.semi.enabled
            && own.semi.clients == 0
            && primary_role.is_some_and(|it| !it.is_adopting);
        let is_in_the_way = facts.primary.is_some() || is_alone;
        let needs_locks = matches!(
            step,
            Step::RunUnlogged(_)
                | Step::Rewind(..)
                | Step::SetPosition(_)
                | Step::Reset
                | Step::TurnEventsOff(_)
        );
        if needs_locks && is_in_the_way && matches!(done, Err(DriverError::TimedOut { .. })) {
            let _at_the_next_timeout = self.connections.end_clients().await;
        }
        done
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each step")]
    async fn take_once(&mut self, step: &Step, facts: &Facts) -> Result<(), DriverError> {
        let (own, dialect) = (&facts.own, facts.own.dialect);
        let (what, done) = match step {
            Step::Run(statements) => return self.run_all(statements).await,
            Step::RunUnlogged(statements) => {
                return self.connections.send_unlogged(own, statements).await;
            }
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
                self.run(&listing.what, &listing.text).await?;
                self.checks.listed_events_in = facts.notes.primary_role().map(|it| it.epoch);
                return Ok(());
            }
            Step::TurnEventsOff(statements) => {
                let done = self.connections.send_unlogged(own, statements).await;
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
                let stopping = self.connections.send_despite_locks(
                    dialect.stop_replication(),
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
                        dialect.start_replication(),
                    )
                    .await;
            }
            Step::AwaitApplied(within, _) => {
                let text = dialect.awaiting(
                    &own.replication.unapplied().unwrap_or(Gtids::none(dialect)),
                    *within,
                );
                (
                    "applying the relay log",
                    self.connections
                        .act(&text, self.connections.within + *within)
                        .await
                        .map(drop),
                )
            }
            Step::RemoveChannel(name) => {
                let text = dialect.forget_channel(&quoted(name));
                (
                    "removing a replication channel",
                    self.connections
                        .send_despite_locks(&text, REPLICA_HELD_UP_AFTER, false)
                        .await,
                )
            }
            Step::CreateAccountAt(primary) => {
                let Statement { what, text } =
                    accounts::creating(&self.settings, &facts.settings.account);
                let done = self
                    .connections
                    .ask(On::Other(primary), &unlogged(&text))
                    .await;
                return done.map(drop).map_err(|error| error.about(primary, &what));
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

    async fn run(&mut self, what: &str, text: &str) -> Result<(), DriverError> {
        self.connections.send(what, text).await.map(drop)
    }

    async fn run_all(&mut self, statements: &[Statement]) -> Result<(), DriverError> {
        for Statement { what, text } in statements {
            self.run(what, text).await?;
        }
        Ok(())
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
            (self.members, self.successor, self.earlier.source) = (None, None, None);
            self.checks.promoted_at = Some(Instant::now());
        }
        self.recovery.end();
        self.journal.note(|notes| {
            (notes.role, notes.rejoin) = (Some(Role::Primary(primary_role)), Default::default());
            // Its data are the reference from now on.
            (notes.lacks_for_good, notes.is_copy_unverified) = (None, false);
        });
    }

    /// Writes the epoch into the data, and opens a read-only instance.
    ///
    /// In this order no client's write is acknowledged by fewer replicas than asked for. The agent's own
    /// write comes before the wait, because no replica can acknowledge it yet.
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
        let mut all = Vec::new();
        if own.read_only {
            all.extend(own.replica().map(|_| dialect.stop_replication().to_owned()));
            all.extend([
                dialect.half_open().to_owned(),
                own.semi.waiting_for(dialect, 0),
            ]);
        }
        all.extend(
            (!own.lineage.has(primary_role.epoch.0))
                .then(|| lineage::written_by(primary_role.epoch, &own.replication.done)),
        );
        if own.read_only {
            all.extend([
                own.semi.waiting_for(dialect, primary_role.acks),
                dialect.open().to_owned(),
            ]);
        }
        let text = all.join("; ");
        let done = match own.read_only || !primary_role.is_adopting {
            // MariaDB's applier may still run the first phase of an `ALTER` that the old primary never committed.
            true => {
                let ends_appliers = own.read_only && dialect == Dialect::MariaDb;
                self.connections
                    .send_despite_locks(&text, HELD_UP_AFTER, ends_appliers)
                    .await
            }
            // An adoption must fail no commit.
            false => self
                .connections
                .act(&text, self.connections.within)
                .await
                .map(drop),
        };
        match done {
            // The applier has nothing left to do. So the backup may go on, and a repair stops the applier afterwards.
            Err(StoreError::Server {
                code: BACKUP_LOCK, ..
            }) => {
                let rest = all[1..].join("; ");
                self.connections
                    .send_despite_locks(&rest, HELD_UP_AFTER, false)
                    .await
            }
            // The data are new, or an operator has dropped a table at the old primary.
            Err(StoreError::Server { code, .. }) if NO_TABLE[..2].contains(&code) => self
                .connections
                .act(lineage::TABLES, self.settings.apply_within)
                .await
                .map(drop),
            done => done,
        }
    }

    async fn wait_for_replicas(
        &mut self,
        primary_role: PrimaryRole,
        own: &Status,
    ) -> Result<(), DriverError> {
        self.assume(primary_role);
        let text = own.semi.waiting_for(own.dialect, primary_role.acks);
        self.run("turning on semi-synchronous replication", &text)
            .await
    }

    /// On the connection for steps, a commit that waits would hold up a fence. The probe's own row may be locked.
    async fn commit_once_more(&self, epoch: Epoch) -> Result<(), StoreError> {
        let connector = self
            .connections
            .connector
            .by(accounts::probe_login(&self.settings));
        let text = probe::writing(2, epoch);
        connector
            .open()
            .await?
            .ask(&text, self.connections.within)
            .await
            .map(drop)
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
        let is_ended = self.end_pause_with("DO 0").await;
        let abandoned = own.pause().filter(|_| !is_ended);
        self.connections.end(abandoned.as_slice()).await
    }

    /// Ends the agent's own pause, as [`Pause::end_with`] does. False if there is none.
    async fn end_pause_with(&mut self, last: &str) -> bool {
        self.supervisor.quiesced_until = None;
        match self.pause.take() {
            Some(pause) => pause.end_with(last, self.settings.fence_within).await,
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
            self.connections
                .send_unlogged(own, &[accounts::creating(&self.settings, user)])
                .await?;
        }
        self.run(
            "restarting the replication SQL thread",
            own.dialect.start_applying(),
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
        let (own, dialect) = (&facts.own, facts.own.dialect);
        let applies = own.replica().is_some_and(|it| it.applies);
        self.journal
            .note(|notes| notes.rejoin.note(compared.clone(), facts.was_primary()));
        self.become_replica(own, !applies);
        self.forget_other_source(epoch, primary);
        (
            self.pause,
            self.supervisor.quiesced_until,
            self.checks.has_wrong_heartbeat,
        ) = (None, None, false);
        let (host, port) = host_and_port(primary);
        let (host, user) = (quoted(&host), &facts.settings.account);
        let secret = quoted_secret(&self.settings.replication_password.of_account(user).text());
        let secure = self
            .settings
            .tls
            .as_ref()
            .map(|it| tls::replication_options(it, dialect))
            .unwrap_or_default();
        let change = match dialect {
            // MariaDB keeps the position from which it follows apart from its log.
            Dialect::MariaDb => format!(
                "SET GLOBAL gtid_strict_mode = 1, slave_net_timeout = 5; SET GLOBAL gtid_slave_pos = '{}'; \
                 CHANGE MASTER TO MASTER_HOST = {host}, MASTER_PORT = {port}, MASTER_USER = '{user}', \
                 MASTER_PASSWORD = {secret}, MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, \
                 MASTER_HEARTBEAT_PERIOD = 1{secure}",
                own.replication.done
            ),
            // MySQL refuses `SOURCE_AUTO_POSITION` while the applier runs.
            Dialect::MySql => format!(
                "SET GLOBAL replica_net_timeout = 5; \
                 CHANGE REPLICATION SOURCE TO SOURCE_HOST = {host}, SOURCE_PORT = {port}, SOURCE_USER = '{user}', \
                 SOURCE_PASSWORD = {secret}, SOURCE_CONNECT_RETRY = 1, SOURCE_HEARTBEAT_PERIOD = 1, \
                 GET_SOURCE_PUBLIC_KEY = 1{secure}{}",
                if applies {
                    ""
                } else {
                    ", SOURCE_AUTO_POSITION = 1"
                }
            ),
        };
        let text = format!(
            "{change}; {}; {}",
            own.semi.acknowledging(dialect),
            dialect.start_replication()
        );
        self.connections
            .send_despite_locks(&text, REPLICA_HELD_UP_AFTER, false)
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
        let (own, dialect) = (&facts.own, facts.own.dialect);
        let fork = found.map_or(Gtids::none(dialect), |it| it.fork.clone());
        let alone = found.map_or(&own.replication.done, |it| &it.own).clone();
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
        // A MySQL replica goes on applying, so its fork moves. A save that began again each time might never end.
        let key = match dialect {
            Dialect::MariaDb => (fork.clone(), alone.clone()),
            Dialect::MySql => (Gtids::none(dialect), alone.clone()),
        };
        let wanted = TailSpec {
            dialect,
            logs: self.logs().await?,
            strays: found.and_then(|it| it.strays.clone()),
            named: (dialect == Dialect::MySql).then(|| alone.clone()),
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
        let text = "SHOW BINARY LOGS; SELECT @@log_bin_basename AS base";
        let answers = self
            .connections
            .send("listing the binary logs", text)
            .await?;
        let base = Path::new(rows(&answers, 1).first().map_or("", |row| row.text("base")));
        Ok(rows(&answers, 0)
            .iter()
            .map(|row| base.with_file_name(row.text("log_name")))
            .collect())
    }

    async fn keep_logs(&mut self, own: &Status) -> Result<PathBuf, DriverError> {
        let (logs, directory) = (self.logs().await?, self.settings.save_dir.clone());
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
        let text: Vec<String> = gtids
            .iter()
            .map(|it| format!("SET GTID_NEXT = '{it}'; BEGIN; COMMIT"))
            .collect();
        tracing::info!(gtids = %gtids.join(","), %primary, "committing errant GTIDs as empty transactions on the primary, because they changed no data");
        conn.ask(&text.join("; "), self.connections.within)
            .await
            .map(drop)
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
        let (stop, forget) = (
            own.dialect.forget_primary(),
            own.dialect.forget_log(own.values.text("version")),
        );
        let set = match own.dialect {
            Dialect::MariaDb => format!(
                "SET GLOBAL gtid_binlog_state = '{state}'; SET GLOBAL gtid_slave_pos = '{gtids}'"
            ),
            Dialect::MySql if gtids.is_empty() => "DO 0".to_owned(),
            Dialect::MySql => format!(
                "SET GLOBAL super_read_only = 0; SET GLOBAL gtid_purged = '{gtids}'; SET GLOBAL super_read_only = 1"
            ),
        };
        let within = self.settings.apply_within.max(self.connections.within);
        self.connections
            .act(&format!("{stop}; {forget}; {set}"), within)
            .await
            .map(drop)
    }

    async fn copy(
        &mut self,
        facts: &Facts,
        primary: &Endpoint,
        result: Option<RejoinResult>,
    ) -> Result<(), DriverError> {
        let (own, port) = (&facts.own, host_and_port(primary).1);
        let places = match own.dialect {
            Dialect::MariaDb => {
                self.connections
                    .send("reading the paths of the data and log files", copy::PLACES)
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
            (notes.role, notes.is_copy_unverified) = (Some(Role::Replica), true);
            notes.copy_began_at = theirs.status.replication.done.to_string();
            notes.next_run();
        });
        self.journal.flush().await
    }

    /// Fences the instance, and checks its state afterwards. An orderly fence, during a switchover, keeps the
    /// replicas attached. Any other fence detaches them. No commit waits for their acknowledgement by then.
    pub(crate) async fn fence_or_kill(&mut self, orderly: bool) -> Result<Position, DriverError> {
        (self.members, self.deposing) = (None, None);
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
        if !self.end_pause_with(dialect.close()).await {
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
