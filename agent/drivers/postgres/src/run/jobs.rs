//! The work that goes on in the background, while the instance is observed and its requests end.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::process::program::{CommandSpec, run};
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_agent::driver::{DriverFuture, LongStep};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_core::values::Endpoint;

use super::tail;
use crate::Postgres;
use crate::connection::{Connector, Session};
use crate::facts::Facts;
use crate::facts::jobs::JobOutput;
use crate::host::{Answer, Host, StartAfter, Task};
use crate::plan::{self, Step};
use crate::settings::Settings;
use crate::sql::{self, Statement};

const OUTPUT_MAX: usize = 64 * 1024;
/// A server that hangs must not keep a job running for ever.
const CHECKPOINT_WITHIN: Duration = Duration::from_secs(1_800);

type Work = DriverFuture<'static, Result<JobOutput, StoreError>>;

fn done(work: impl Future<Output = Result<(), StoreError>> + Send + 'static) -> Work {
    Box::pin(async { work.await.map(|()| JobOutput::Done) })
}

async fn run_program(
    argv: &[String],
    environment: &[(&str, String)],
    within: Duration,
) -> Result<(), StoreError> {
    let ran = run(CommandSpec {
        argv,
        verb: None,
        environment,
        within,
        output_max: OUTPUT_MAX,
    });
    let ran = ran.await?;
    match ran.status.success() {
        true => Ok(()),
        false => Err(StoreError::Local {
            what: ran.ending(),
            why: ran.complaint,
        }),
    }
}

/// A pooler that does not pause costs its clients an error, which is no reason to keep the primary
/// where it is. One client that is idle in a transaction is enough for that.
pub(super) async fn pause_pooler(settings: &Settings) {
    let Some(pooler) = &settings.pooler else {
        return;
    };
    let environment = [("TENURE_SERVICE", settings.instance.service.to_string())];
    if let Err(why) = run_program(&pooler.pause, &environment, pooler.within).await {
        tracing::info!(%why, "the pooler has not paused, so its clients may get errors in this switchover");
    }
}

async fn resume_pooler(
    settings: Arc<Settings>,
    primary: Option<Endpoint>,
) -> Result<(), StoreError> {
    let Some(pooler) = &settings.pooler else {
        return Ok(());
    };
    let mut environment = vec![("TENURE_SERVICE", settings.instance.service.to_string())];
    environment.extend(primary.map(|primary| ("TENURE_PRIMARY", primary.to_string())));
    run_program(&pooler.resume, &environment, pooler.within).await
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
    access: WriteAccess,
) -> Result<JobOutput, StoreError> {
    if host.ask(Task::Start(after), &access).await? == Answer::LeftStopped {
        return Ok(JobOutput::LeftStopped);
    }
    let process = &settings.common.process;
    if let Some(argv) = process.start.as_ref().filter(|_| settings.helper.is_none()) {
        run_program(argv, &[], process.start_within).await?;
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
            "the server cannot open as a standby, so the agent ends its recovery in single-user mode"
        );
        noted.await?;
        host.ask(Task::EndRecovery, &access).await?;
    }
    Ok(())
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
                let is_ours = self.shell.memory().notes().is_start_due || settings.helper.is_none();
                let after = if is_ours {
                    StartAfter::Any
                } else {
                    StartAfter::Crash
                };
                Box::pin(start(settings, host, after, access))
            }
            Step::EndRecovery(timeline) => {
                done(end_recovery(host, *timeline, self.shell.flush(), access))
            }
            Step::Checkpoint => done(send_alone(own, sql::checkpoint(), access)),
            Step::CheckpointPrimary(primary) => {
                done(send_alone(own.to(primary), sql::checkpoint(), access))
            }
            Step::ResumePooler(primary) => done(resume_pooler(settings, primary.clone())),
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
            Step::Rewind(..) | Step::Fetch(..) | Step::Swap(..) => {
                let (task, noted) = (self.replacing_task(step)?, self.shell.flush());
                done(async move {
                    // An agent that starts after a crash must know that the files may be damaged.
                    noted.await?;
                    host.ask(Task::WritePassfile(settings.passfile_text()), &access)
                        .await?;
                    host.ask(task, &access).await.map(drop)
                })
            }
            Step::Stop
            | Step::Configure(_)
            | Step::StartFenced
            | Step::WritePassfile
            | Step::CompleteSegment
            | Step::EndReceiver(_)
            | Step::Promote(_)
            | Step::AwaitPromotion
            | Step::EndReaders
            | Step::EndSenders(_)
            | Step::PausePooler(_)
            | Step::Depose(_)
            | Step::ReserveSlot(_)
            | Step::Attach(..)
            | Step::WakeReceiver
            | Step::AskForCopy(_)
            | Step::Slots(_) => return None,
        })
    }

    fn replacing_task(&self, step: &Step) -> Option<Task> {
        let passfile = self.shell.memory().notes().layout.as_ref()?.passfile();
        let former = self.shell.memory().notes().former_link();
        let source = |primary| self.settings.conninfo(primary, &passfile, former);
        if let Step::Rewind(_, link, _) = step {
            let (source, settings) = (
                source(&link.primary),
                plan::settings_of(&self.settings, link),
            );
            return Some(Task::Rewind { source, settings });
        }
        if let Step::Fetch(_, primary, _) = step {
            let (source, mib_per_second) = (source(primary), self.settings.copy_mib_per_second);
            return Some(Task::Fetch {
                source,
                mib_per_second,
            });
        }
        let Step::Swap(_, link, aside, _) = step else {
            return None;
        };
        Some(Task::Swap {
            aside: *aside,
            settings: plan::settings_of(&self.settings, link),
        })
    }
}
