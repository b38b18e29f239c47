//! Takes steps, and fences an instance.

mod clients;
pub(crate) mod copy;
mod depose;
mod fence;
pub(crate) mod pause;
mod primary;
pub(crate) mod probe;
mod rejoin;
mod replica;
mod stop;
mod swap;
mod tail;

use std::path::Path;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::KillOrder;
use tenure_agent::driver::shell::{self, DriverMemory as _, Tasks as _};
use tenure_agent::driver::{datadir, helper};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::failover::store::FenceKind;

use crate::Mysql;
use crate::facts::dialect::Dialect;
use crate::facts::gtid::{BinlogState, Gtids};
use crate::facts::status::Status;
use crate::facts::{Facts, LimitRaise, Setup};
use crate::layout::{self, Task};
use crate::plan::Step;
use crate::sql::{self, Change};
use replica::REPLICA_HELD_UP_AFTER;

/// To turn semi-synchronous replication off, MySQL waits this long for a thread that polls.
const ACK_THREAD_ENDS_WITHIN: Duration = Duration::from_secs(1);
/// How long a killed process may take to exit.
const KILLED_WITHIN: Duration = Duration::from_secs(2);

impl Mysql {
    /// Takes a step at an instance that has not answered.
    pub(crate) async fn take_at_stopped(
        &mut self,
        step: &Step,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if *step == Step::Start {
            self.shell.supervisor().start(access);
        } else if *step == Step::KillLingering {
            self.kill_lingering(access).await;
        } else if let (Step::RestoreOldData, Some(copy)) =
            (step, &self.shell.memory().notes().unverified_copy)
        {
            match &self.settings.helper {
                Some(helper) => helper.undo_swap(copy.aside, access).await?,
                None => datadir::undo_half_a_swap(&copy.datadir, copy.aside, access)?,
            }
        }
        Ok(())
    }

    async fn forget_copy(
        &mut self,
        datadir: &Path,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        match &self.settings.helper {
            Some(helper) => {
                helper
                    .ask(Task::ForgetCopy, helper::ANSWER_WITHIN, access)
                    .await?
            }
            None => layout::forget_copy(datadir, access),
        }
        Ok(())
    }

    /// Takes a step at a running instance.
    pub(crate) async fn take_at_running(
        &mut self,
        step: &Step,
        facts: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let done = self.take_once(step, facts, access).await;
        // A client's lock must not keep a replica from its primary. The clients of a replica have
        // no writes to lose. Nor have those of a primary that no replica acknowledges.
        let own = &facts.own;
        let primary_role = facts.notes.primary_role();
        let is_alone = own.semi.enabled
            && own.semi.clients == 0
            && primary_role.is_some_and(|role| !role.is_adopting);
        let is_in_the_way = facts.primary.is_some() || is_alone;
        let needs_locks = matches!(
            step,
            Step::SetUp(_)
                | Step::DeleteEpoch(_)
                | Step::DisableEvents(_)
                | Step::Rewind(..)
                | Step::SetPosition(_)
                | Step::Reset(_)
                | Step::ResetToLead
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
            // These change only the memory.
            Step::ConfirmReset | Step::AcceptRestore | Step::Assume(_) | Step::AskForCopy(_) => {
                return Ok(());
            }
            Step::EndOldClients => return self.end_old_clients(access).await,
            Step::Depose(_) => {
                self.shell.supervisor().deposer.retry(access);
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
            Step::Fence => return shell::fence(self, FenceKind::Full, access).await.map(drop),
            Step::Close { gently } => (
                "the switch to read-only",
                self.connections
                    .close(dialect, *gently, self.settings.fence_within, access)
                    .await,
            ),
            Step::Open(primary_role) | Step::WriteEpoch(primary_role) => (
                "the promotion",
                self.promote(*primary_role, facts, access).await,
            ),
            Step::WaitForReplicas(acks) => {
                let change = sql::wait_for_replicas(dialect, own.semi.plugins, *acks);
                let within = self.connections.within + ACK_THREAD_ENDS_WITHIN;
                let done = self.connections.execute_once(&change, within, access).await;
                return done.map_err(|error| self.connections.about(&step.to_string(), error));
            }
            Step::CommitOnceMore(epoch) => (
                "a commit to release waiting commits",
                self.commit_once_more(*epoch, access).await,
            ),
            Step::ListEvents(listing) => {
                let change = sql::list_events(listing);
                return self.change("writing tenure.events", &change, access).await;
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
            Step::HoldClients(lasting) => return self.hold_clients(*lasting).await,
            Step::Pause(lasting) => (
                "FLUSH TABLES WITH READ LOCK",
                self.begin_pause(*lasting, access).await,
            ),
            Step::Resume => return self.resume(own, access).await,
            Step::StopReceiver => (
                "stopping the replication I/O thread",
                self.connections.stop_receiver(dialect, access).await,
            ),
            Step::StopApplier | Step::HoldApplier => {
                let stop = match matches!(step, Step::HoldApplier) {
                    true => sql::stop_applier(dialect),
                    false => sql::stop_replication(dialect),
                };
                let stopping = self.connections.send_despite_locks(
                    &stop,
                    REPLICA_HELD_UP_AFTER,
                    dialect == Dialect::MariaDb,
                    access,
                );
                ("stopping replication", stopping.await)
            }
            Step::KeepRelayLog(file, offset) => {
                return self.keep_relay_log(own, file, *offset, access).await;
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
            Step::Attach { primary, .. } => (
                "setting up replication",
                self.attach(facts, primary, access).await,
            ),
            Step::SaveTail(epoch, found) => {
                return self.save_tail(facts, *epoch, found.as_ref(), access).await;
            }
            Step::CommitEmpty(primary, gtids) => {
                return self.commit_empty(primary, gtids, access).await;
            }
            Step::Rewind(fork, permit) => {
                let kept = self.keep_logs(own, access).await?;
                let permit =
                    permit.adding(&format!("its binary logs are kept in {}", kept.display()));
                self.remember(|memory, _| memory.note_rejoin(&permit));
                let state = BinlogState::read(own.values.text("written"))
                    .unwrap_or_default()
                    .up_to(fork);
                return self
                    .set_gtids(&step.to_string(), own, &state, fork, access)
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
                return self
                    .forget_copy(Path::new(own.values.text("datadir")), access)
                    .await;
            }
            Step::Reset(_) | Step::ResetToLead => {
                self.keep_logs_if_readable(own, access).await?;
                let what = "resetting the binary log of an empty instance";
                return self
                    .set_gtids(what, own, "", &Gtids::none(dialect), access)
                    .await;
            }
            Step::SwapData(_) => return self.begin_swap(facts, access).await,
            Step::Copy(primary, permit) => {
                return self.begin_copy(facts, primary, permit, access).await;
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

    /// Makes changes outside the binary log, also on a fenced instance. Each comes with its
    /// purpose.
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

    /// Kills MySQL if it was told to stop but still waits for replicas.
    async fn kill_lingering(&mut self, _: &WriteAccess) {
        let Some(process) = self.held_process.take() else {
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
    }

    /// A failure is no news: the report warns of the few connections anyway, and the next check
    /// asks again.
    async fn raise_connection_limit(&mut self, raise: LimitRaise, access: &WriteAccess) {
        let change = sql::set_max_connections(raise.to);
        if self
            .connections
            .execute_watching(&change, access)
            .await
            .is_ok()
        {
            self.remember(|memory, _| memory.limit_raised(raise));
        }
    }

    /// Fences the instance, and checks its state afterwards. An orderly fence, during a switchover,
    /// keeps the replicas attached. Any other fence detaches them. No commit waits for their
    /// acknowledgement by then. None if no process runs.
    pub(crate) async fn fence_or_kill(
        &mut self,
        orderly: bool,
        access: &WriteAccess,
    ) -> Result<Option<Status>, StoreError> {
        match self.fence_by_statement(orderly, access).await {
            Ok(own) => Ok(own),
            // An orderly stop may report success for commits that no replica has. A killed process
            // reports nothing, so the agent kills it first. `stop` then keeps a service manager
            // from restarting it.
            Err(failed) => self
                .shell
                .supervisor()
                .stop(failed, KillOrder::First, access)
                .await
                .map(|()| None),
        }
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
