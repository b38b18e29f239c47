//! Takes the plan's steps, and fences the server.

mod clients;
mod depose;
mod jobs;
pub(crate) mod probe;
mod restore;
mod stop;
mod tail;
mod timelines;

use std::time::Duration;

use tenure_agent::driver::former_primary::Deposal;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::{Connection, Connector, Error, Session};
use crate::facts::Facts;
use crate::facts::names::{StandbyList, slot_of};
use crate::facts::snapshot::{Setting, Values};
use crate::facts::wal::Lsn;
use crate::host::{Host, Task};
use crate::memory::{FenceOrder, Stopped};
use crate::plan::{SlotOrder, Step};
use crate::sql::{self, Statement};
use crate::{Postgres, plan};

const LOOK_EVERY: Duration = Duration::from_millis(1);
/// How long a busy postmaster may take to pass a reload on.
const RELOADED_WITHIN: Duration = Duration::from_secs(5);
/// How long one step waits for the end of a promotion, before the plan looks for what holds it up.
const PROMOTION_WAIT: Duration = Duration::from_millis(50);
/// How long the senders get to show that they have loaded a higher number, before they are ended.
const SENDERS_WAIT: Duration = Duration::from_millis(500);
/// How long the fence of a switchover waits for the statement that precedes it.
const BEFORE_SHUTDOWN: Duration = Duration::from_millis(100);

/// Sends the statements one after the other, without waiting for each answer.
pub(crate) async fn send(
    connection: &Connection,
    statements: &[Statement],
    access: &WriteAccess,
) -> Result<(), Error> {
    let sent = statements
        .iter()
        .map(|statement| connection.change(statement, access));
    futures::future::join_all(sent).await.into_iter().collect()
}

/// Changes settings, and waits until this session has them.
pub(crate) async fn configure(
    connection: &Connection,
    values: &Values,
    access: &WriteAccess,
) -> Result<(), Error> {
    let mut statements = Vec::from_iter(
        values
            .iter()
            .map(|(setting, value)| sql::set(*setting, value)),
    );
    statements.push(sql::reload());
    send(connection, &statements, access).await?;
    let until = Instant::now() + RELOADED_WITHIN;
    loop {
        let shown: Values = connection.ask(&sql::settings()).await?;
        let Some((setting, _)) = values
            .iter()
            .find(|(setting, value)| shown.get(setting) != Some(value))
        else {
            return Ok(());
        };
        if Instant::now() >= until {
            let message = format!(
                "{} has not changed. Check that the server's configuration has no error, and that its command line \
                 does not have this setting",
                setting.name()
            );
            return Err(ConnectionError::Server { code: 0, message }.into());
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Waits a moment for the senders to load the present list. Returns a place in the WAL that only
/// such a sender can have reported, because a sender looks for a reload before it reads an answer.
async fn await_senders(connector: &Connector, access: &WriteAccess) -> Result<Lsn, Error> {
    // The postmaster starts this session only after it has passed the reload on to all processes.
    let connection = connector.open(Session::Other).await?;
    let writing = sql::write_without_waiting();
    connection.change(&writing, access).await?;
    let mark = connection.ask(&sql::flushed()).await?;
    let (behind, until) = (sql::senders_before(mark), Instant::now() + SENDERS_WAIT);
    while connection.ask::<u64>(&behind).await? > 0 && Instant::now() < until {
        sleep(LOOK_EVERY).await;
    }
    Ok(mark)
}

/// What a primary needs after its list has changed.
async fn after_new_list(
    connector: &Connector,
    facts: &Facts,
    values: &Values,
    access: &WriteAccess,
) -> Vec<Statement> {
    let status = &facts.own.status;
    let Some(list) = values
        .get(&Setting::SynchronousStandbyNames)
        .filter(|_| !status.in_recovery)
    else {
        return Vec::new();
    };
    let before = status.list().count();
    if before == 0 || StandbyList::new(list).count() <= before {
        return vec![sql::write_without_waiting()];
    }
    // No view shows by which number a sender goes. To end all of them would make the leader take
    // the higher number back.
    let mark = await_senders(connector, access).await;
    vec![sql::end_senders_before(mark.unwrap_or(Lsn(u64::MAX)))]
}

async fn await_promotion(connection: &Connection) -> Result<(), Error> {
    let until = Instant::now() + PROMOTION_WAIT;
    while connection.ask(&sql::is_in_recovery()).await? && Instant::now() < until {
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

fn slot_statement(order: &SlotOrder) -> Statement {
    match order {
        SlotOrder::Create(name) => sql::create_slot(name),
        SlotOrder::Advance(name, to) => sql::advance_slot(name, *to),
        SlotOrder::Drop(name) => sql::drop_slot(name),
    }
}

/// The timelines from which a promotion may branch off. Nothing shows whether the standby has
/// turned to one that it has only heard of.
fn parents(facts: &Facts) -> Vec<u32> {
    let wal = &facts.own.wal;
    let histories = [&wal.history].into_iter().chain(&wal.announced);
    histories.map(|history| history.timeline()).collect()
}

/// The numbers that a standby passes over when it follows its primary.
fn skipped_timelines(facts: &Facts) -> Vec<u32> {
    let primary = facts.primary.as_ref().and_then(|read| read.as_ref().ok());
    let own = facts.own.wal.history.timeline();
    primary.map_or_default(|primary| primary.wal.history.skipped_after(own))
}

impl Postgres {
    pub(crate) async fn run_step(
        &mut self,
        step: &Step,
        facts: Option<&Facts>,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        match step {
            Step::Stop => drop(self.stop(None, access).await?),
            Step::WritePassfile => {
                let task = Task::WritePassfile(self.settings.passfile_text());
                self.host().ask(task, access).await?;
            }
            Step::CompleteSegment => drop(self.host().ask(Task::CompleteSegment, access).await?),
            Step::HoldClients(lasting) => self.hold_clients(*lasting).await?,
            Step::Depose(former) => self.depose(former, access),
            Step::ReserveSlot(primary) => self.reserve_slot(primary, access).await?,
            Step::AskForCopy(_) => {}
            Step::AskArchive => {
                if let Some(facts) = facts {
                    self.ask_archive(facts, access).await;
                }
            }
            Step::Start
            | Step::Restart(_)
            | Step::Restore(..)
            | Step::EndRecovery(_)
            | Step::Checkpoint
            | Step::SaveTail(_)
            | Step::CheckpointPrimary(_)
            | Step::Rewind(..)
            | Step::Fetch(..)
            | Step::Swap(..)
            | Step::Rearchive(..) => self.begin_job(step, facts, access),
            Step::Configure(_)
            | Step::StartFenced
            | Step::EndReceiver(_)
            | Step::Promote(_)
            | Step::AwaitPromotion
            | Step::EndReaders
            | Step::ResumeReplay
            | Step::EndSenders(_)
            | Step::Attach(..)
            | Step::WakeReceiver
            | Step::Slots(_) => {
                let sent = self.send_step(step, facts, access).await;
                sent.map_err(|why| why.about(&self.connector.endpoint, &step.to_string()))?;
            }
        }
        Ok(())
    }

    pub(crate) fn host(&self) -> Host {
        Host::new(&self.settings, self.shell.memory().notes())
    }

    /// A step goes to the process from which its facts were read, or to none.
    async fn send_step(
        &mut self,
        step: &Step,
        facts: Option<&Facts>,
        access: &WriteAccess,
    ) -> Result<(), Error> {
        let (own, facts) = self
            .own
            .take()
            .zip(facts)
            .ok_or(ConnectionError::claim_lost())?;
        let connection = &own.connection;
        let statements = match step {
            Step::Configure(values) => {
                configure(connection, values, access).await?;
                after_new_list(&self.connector, facts, values, access).await
            }
            Step::Attach(link, _) => {
                let skipped = skipped_timelines(facts);
                if !skipped.is_empty() {
                    connection
                        .change(&sql::files::reserve(&skipped), access)
                        .await?;
                }
                configure(
                    connection,
                    &plan::changes_for(facts, &self.settings, link),
                    access,
                )
                .await?;
                Vec::new()
            }
            Step::AwaitPromotion => {
                await_promotion(connection).await?;
                Vec::new()
            }
            Step::StartFenced => vec![sql::start_fenced()],
            Step::EndReceiver(pid) => vec![sql::end_receiver(*pid)],
            Step::Promote(epoch) => vec![sql::promote(
                *epoch,
                &parents(facts),
                &facts.taken_timelines,
            )],
            Step::EndReaders => vec![sql::end_readers()],
            Step::ResumeReplay => vec![sql::resume_replay()],
            Step::EndSenders(pids) => vec![sql::end_senders(pids)],
            Step::WakeReceiver => vec![sql::reload()],
            Step::Slots(orders) => orders.iter().map(slot_statement).collect(),
            Step::Stop
            | Step::Start
            | Step::Restart(_)
            | Step::Restore(..)
            | Step::EndRecovery(_)
            | Step::WritePassfile
            | Step::CompleteSegment
            | Step::Checkpoint
            | Step::HoldClients(_)
            | Step::Depose(_)
            | Step::ReserveSlot(_)
            | Step::SaveTail(_)
            | Step::AskForCopy(_)
            | Step::AskArchive
            | Step::CheckpointPrimary(_)
            | Step::Rewind(..)
            | Step::Fetch(..)
            | Step::Swap(..)
            | Step::Rearchive(..) => Vec::new(),
        };
        let sent = send(connection, &statements, access).await;
        if matches!(sent, Ok(()) | Err(Error::Statement { .. })) {
            self.own = Some(own);
        }
        sent
    }

    async fn reserve_slot(
        &mut self,
        primary: &Endpoint,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let failed = |why: Error| why.about(primary, "creating a slot");
        let connection = match self.upstream.take().filter(|(to, _)| to == primary) {
            Some((_, kept)) => kept,
            None => {
                let connector = self.connector.to(primary);
                connector.open(Session::Other).await.map_err(failed)?
            }
        };
        let slot = slot_of(&self.settings.instance.endpoint);
        let statements = [sql::drop_slot(&slot), sql::create_slot(&slot)];
        send(&connection, &statements, access)
            .await
            .map_err(failed)?;
        self.upstream = Some((primary.clone(), connection));
        Ok(())
    }

    fn depose(&mut self, former: &Endpoint, access: &WriteAccess) {
        let memory = self.shell.memory();
        let deposal = Deposal::new(former.clone(), memory.run_number());
        let (connector, own) = (self.connector.to(former), memory.history().cloned());
        let deposer = &mut self.shell.supervisor().deposer;
        if deposer.due().as_ref() == Some(former) {
            return deposer.retry(access);
        }
        deposer.begin(
            deposal,
            move || depose::Former::new(connector.clone(), own.clone()),
            access,
        );
    }

    async fn stop(
        &mut self,
        orderly: Option<Duration>,
        access: &WriteAccess,
    ) -> Result<Stopped, StoreError> {
        self.own = None;
        stop::stop(&self.host(), &self.connector, &self.exit, orderly, access).await
    }

    pub(crate) async fn fence_server(
        &mut self,
        order: FenceOrder,
        access: &WriteAccess,
    ) -> Result<Stopped, StoreError> {
        let orderly = match order {
            FenceOrder::Stop => None,
            FenceOrder::ShutDown(within) => Some(within),
        };
        if let Some(own) = self.own.take().filter(|_| orderly.is_some()) {
            let ending = sql::end_logical_senders();
            let _has_its_own_limit =
                timeout(BEFORE_SHUTDOWN, own.connection.change(&ending, access)).await;
        }
        self.stop(orderly, access).await
    }
}
