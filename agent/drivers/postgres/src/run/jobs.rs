//! The work that goes on in the background, while the instance is observed and its requests end.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::process::program::run_to_success;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_agent::driver::{DriverFuture, LongStep};
use tenure_client::store::{StoreError, WriteAccess};

use super::{restore, tail};
use crate::Postgres;
use crate::connection::{Connection, Connector, Error, Session};
use crate::data_files::open_patient;
use crate::facts::files::why_not_copied;
use crate::facts::jobs::{Job, JobOutput};
use crate::facts::snapshot::{Setting, Values};
use crate::facts::{Facts, Link};
use crate::host::{Answer, Host, StartAfter, Tablespace, Task};
use crate::plan::{self, Lowering, Step};
use crate::settings::Settings;
use crate::sql::{self, Statement};

/// A server that hangs must not keep a job running for ever.
const CHECKPOINT_WITHIN: Duration = Duration::from_secs(1_800);

type Work = DriverFuture<'static, Result<JobOutput, StoreError>>;

fn done(work: impl Future<Output = Result<(), StoreError>> + Send + 'static) -> Work {
    Box::pin(async { work.await.map(|()| JobOutput::Done) })
}

/// Sends one statement on a connection of its own.
async fn send_alone(
    connector: Connector,
    statement: Statement,
    access: WriteAccess,
) -> Result<(), StoreError> {
    let sending = async {
        let connection = connector.open(Session::Other).await?;
        connection.change_patiently(&statement, &access).await
    };
    let sent = tokio::time::timeout(CHECKPOINT_WITHIN, sending).await;
    let sent = sent.map_err(|_| StoreError::timed_out(statement.text(), CHECKPOINT_WITHIN))?;
    sent.map_err(|why| why.about(&connector.endpoint, statement.text()))
}

async fn start(
    settings: Arc<Settings>,
    host: Host,
    after: StartAfter,
    is_retry: bool,
    access: WriteAccess,
) -> Result<JobOutput, StoreError> {
    // That takes too long for every start, and a failover may be waiting for this one.
    if is_retry {
        host.ask(Task::HoldLimits, &access).await?;
    }
    if host.ask(Task::Start(after), &access).await? == Answer::LeftStopped {
        return Ok(JobOutput::LeftStopped);
    }
    let process = &settings.common.process;
    if let Some(argv) = process.start.as_ref().filter(|_| settings.helper.is_none()) {
        run_to_success(argv, &[], process.start_within).await?;
    }
    Ok(JobOutput::Done)
}

/// `noted` ends once a later agent would know that it must start the server.
async fn end_recovery(
    host: Host,
    timeline: u32,
    noted: impl Future<Output = Result<(), StoreError>>,
    access: WriteAccess,
) -> Result<(), StoreError> {
    if host.ask(Task::WatchStart(timeline), &access).await? == Answer::Stuck {
        tracing::info!(
            "the server cannot open as a standby, so the agent stops it, and ends its recovery in single-user mode if needed"
        );
        noted.await?;
        host.ask(Task::EndRecovery, &access).await?;
    }
    Ok(())
}

/// `noted` is as for [`end_recovery`]. The usual repair starts the server.
async fn restart(
    (host, own): (Host, Connector),
    lowering: Lowering,
    noted: impl Future<Output = Result<(), StoreError>>,
    access: WriteAccess,
) -> Result<(), StoreError> {
    noted.await?;
    send_alone(own, sql::end_logical_senders(), access.clone()).await?;
    host.ask(Task::Restart(lowering), &access).await.map(drop)
}

/// Fails before the primary makes a checkpoint or sends anything, if a copy cannot work.
async fn tablespaces_of(primary: Connector) -> Result<Vec<Tablespace>, StoreError> {
    let asking = async {
        let connection = open_patient(&primary).await?;
        let unreadable: Option<String> = connection.ask(&sql::files::unreadable_file()).await?;
        Ok((
            unreadable,
            connection.ask(&sql::files::tablespaces()).await?,
        ))
    };
    let failed = |why: Error| why.about(&primary.endpoint, "listing its files");
    match asking.await.map_err(failed)? {
        (None, tablespaces) => Ok(tablespaces),
        (Some(file), _) => Err(StoreError::Stalled {
            what: format!("at the primary, {}", why_not_copied(&file)),
        }),
    }
}

/// `pg_rewind` fails at a socket in its source (`host/signal.rs`). There is none while the returned
/// session lasts.
async fn show_signal(primary: &Connector, access: &WriteAccess) -> Result<Connection, StoreError> {
    let showing = async {
        let connection = open_patient(primary).await?;
        connection
            .change(&sql::files::show_signal(), access)
            .await?;
        Ok(connection)
    };
    showing
        .await
        .map_err(|why: Error| why.about(&primary.endpoint, "preparing the rewind"))
}

impl Postgres {
    /// Begins the job of a step. The memory counts it as running already, so nothing here may wait.
    pub(super) fn begin_job(&mut self, step: &Step, facts: Option<&Facts>, access: &WriteAccess) {
        let Some(job) = step.job() else {
            return;
        };
        let work = self
            .work_of(step, facts, access.clone())
            .unwrap_or_else(|| {
                let what = "the agent has never reached the server, and so does not know its files"
                    .to_owned();
                done(async { Err(StoreError::Stalled { what }) })
            });
        let ended = Arc::clone(&self.job_ended);
        let mut task = LongStep::new(Duration::ZERO, Duration::ZERO);
        task.begin((), access, |_, _| async move {
            let result = work.await;
            ended.notify_one();
            result
        });
        self.jobs.insert(job, task);
    }

    fn work_of(&mut self, step: &Step, facts: Option<&Facts>, access: WriteAccess) -> Option<Work> {
        let (settings, own, host) = (
            Arc::clone(&self.settings),
            self.connector.clone(),
            self.host(),
        );
        let size = facts.map(|facts| facts.own.server.segment_size);
        Some(match step {
            Step::Start => {
                let known = self.shell.memory().known();
                let after = match known.notes.is_start_due || settings.helper.is_none() {
                    true => StartAfter::Any,
                    false => StartAfter::Crash,
                };
                let is_retry = known.jobs.tries(Job::Start) > 0;
                Box::pin(start(settings, host, after, is_retry, access))
            }
            Step::Restart(lowering) => {
                done(restart((host, own), *lowering, self.shell.flush(), access))
            }
            Step::Restore(command, segments) => done(restore::restore(
                own,
                command.clone(),
                (segments.clone(), size?),
                access,
            )),
            Step::EndRecovery(timeline) => {
                done(end_recovery(host, *timeline, self.shell.flush(), access))
            }
            Step::Checkpoint => done(send_alone(own, sql::checkpoint(), access)),
            Step::CheckpointPrimary(primary) => {
                done(send_alone(own.to(primary), sql::checkpoint(), access))
            }
            Step::SaveTail(tail) => {
                Box::pin(tail::save(settings, own, tail.clone(), size?, access))
            }
            Step::Rearchive(segments, histories) => {
                let task = Task::Rearchive {
                    size: size?,
                    segments: segments.clone(),
                    histories: histories.clone(),
                };
                // The old primary's last commits are in the present segment.
                done(async move {
                    host.ask(task, &access).await?;
                    send_alone(own, sql::switch_wal(), access).await
                })
            }
            Step::Rewind(..) | Step::Fetch(..) | Step::Swap(..) => self.replacing(step, access)?,
            Step::Stop
            | Step::Configure(_)
            | Step::StartFenced
            | Step::WritePassfile
            | Step::CompleteSegment
            | Step::EndReceiver(_)
            | Step::Promote(_)
            | Step::AwaitPromotion
            | Step::EndReaders
            | Step::ResumeReplay
            | Step::EndSenders(_)
            | Step::HoldClients(_)
            | Step::Depose(_)
            | Step::ReserveSlot(_)
            | Step::Attach(..)
            | Step::WakeReceiver
            | Step::AskForCopy(_)
            | Step::AskArchive
            | Step::Slots(_) => return None,
        })
    }

    fn replacing(&mut self, step: &Step, access: WriteAccess) -> Option<Work> {
        let (settings, host) = (Arc::clone(&self.settings), self.host());
        let (task, noted) = (self.replacing_task(step)?, self.shell.flush());
        let source = if let Step::Rewind(_, link, _) = step {
            Some(self.connector.to(&link.primary))
        } else {
            None
        };
        Some(done(async move {
            // An agent that starts after a crash must know that the files may be damaged.
            noted.await?;
            let passfile = Task::WritePassfile(settings.passfile_text());
            host.ask(passfile, &access).await?;
            let _until_rewound = match source {
                Some(source) => Some(show_signal(&source, &access).await?),
                None => None,
            };
            host.ask(task.await?, &access)
                .await
                .map(drop)
                .inspect_err(|why| tracing::warn!(%why, "a rewind or a copy has failed"))
        }))
    }

    fn replacing_task(
        &self,
        step: &Step,
    ) -> Option<DriverFuture<'static, Result<Task, StoreError>>> {
        let passfile = self.shell.memory().notes().layout.as_ref()?.passfile();
        let former = self.shell.memory().notes().former_link();
        let source = |primary| self.settings.conninfo(primary, &passfile, former);
        if let Step::Fetch(_, primary, _) = step {
            let (source, mib_per_second) = (source(primary), self.settings.copy_mib_per_second);
            let listing = tablespaces_of(self.connector.to(primary));
            return Some(Box::pin(async move {
                Ok(Task::Fetch {
                    source,
                    mib_per_second,
                    tablespaces: listing.await?,
                })
            }));
        }
        let task = if let Step::Rewind(_, link, _) = step {
            Task::Rewind {
                source: source(&link.primary),
                settings: self.settings_after(link),
            }
        } else if let Step::Swap(_, link, aside, _) = step {
            Task::Swap {
                aside: *aside,
                settings: self.settings_after(link),
            }
        } else {
            return None;
        };
        Some(Box::pin(async { Ok(task) }))
    }

    /// The instance keeps its configuration, where `restore_command` is empty already. One more
    /// line for it would reach the backups.
    fn settings_after(&self, link: &Link) -> Values {
        let mut settings = plan::settings_of(&self.settings, link);
        settings.remove(&Setting::RestoreCommand);
        settings
    }
}
