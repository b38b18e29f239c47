//! What the agent does on the server's machine, past the server: it ends its processes, and changes
//! its files.
//!
//! Each [`Task`] runs as the database's user, either in the agent or in the helper. Root only
//! calls `systemctl` for the server's unit. So the paths that the server has named, the links on
//! the way to them, and the values that come from the agent give nobody more than that user has.

mod archive;
mod disks;
mod exit;
mod limits;
mod places;
mod processes;
mod recovery;
mod replace;
mod reserved;
mod segment;
mod signal;
mod trial;

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::FenceStage;
use tenure_agent::driver::datadir::Aside;
use tenure_agent::driver::disk::on_disk;
use tenure_agent::driver::helper::{ANSWER_WITHIN, HelperCall, HelperTasks};
use tenure_agent::driver::process::UserRights;
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::file_lock::FileLock;

use crate::facts::snapshot::{Server, Values};
use crate::facts::wal::{Lsn, SegmentRange, SegmentSize};
use crate::facts::{Layout, Notes, Postmaster};
use crate::memory::Stopped;
use crate::plan::Lowering;
use crate::settings::Settings;
pub(crate) use exit::{ExitProof, find_postmaster};
pub(crate) use places::prepare as prepare_files;
pub(crate) use processes::GONE_WITHIN;
pub(crate) use replace::Tablespace;
use signal::make_standby;

/// The names of a server's processes.
pub(crate) const PROGRAMS: &[&str] = &["postgres", "postmaster"];
/// How long a rewind or a copy may take.
const REPLACED_WITHIN: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How long a standby may take to shut down before its files are changed.
const SHUTS_DOWN_WITHIN: Duration = Duration::from_secs(300);

/// It has no `Debug`, because it may hold a password.
#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    /// Checks that the next two would work for the server with this postmaster. It changes nothing.
    Try {
        postmaster: i32,
        stage: FenceStage,
    },
    /// Ends all processes, and makes the next start that of a standby. With a time, it first tries
    /// a fast shutdown for that long.
    Stop(Option<Duration>),
    /// Checks that the server may start, and makes it start as a standby. The helper also starts
    /// it.
    Start(StartAfter),
    /// Raises the limits with which a stopped server would refuse to start.
    HoldLimits,
    /// Stops the server in order, and lets it have its configured limits as far as it can.
    Restart(Lowering),
    /// Makes the socket that takes the place of `standby.signal`.
    MakeSocket,
    /// Asks whether the server waits for more WAL before it opens, and has none beyond this
    /// timeline.
    WatchStart(u32),
    /// Stops such a server, and writes the WAL that it waits for.
    EndRecovery,
    WritePassfile(String),
    /// Repairs the first segment of the latest timeline, as every start does.
    CompleteSegment,
    /// Stops the server, runs `pg_rewind`, and adds these settings.
    Rewind {
        source: String,
        settings: Values,
    },
    /// Runs `pg_basebackup` into a directory beside the data.
    Fetch {
        source: String,
        mib_per_second: u16,
        tablespaces: Vec<Tablespace>,
    },
    /// Stops the server, and puts that copy in the place of its data, with these settings.
    Swap {
        aside: Aside,
        settings: Values,
    },
    Rearchive {
        size: SegmentSize,
        segments: Vec<SegmentRange>,
        histories: Vec<u32>,
    },
}

/// After which kind of stop the server is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StartAfter {
    Any,
    /// Not after an orderly shutdown, such as by `systemctl stop` or by an upgrade of its package.
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    Stopped(Stopped),
    LeftStopped,
    /// The server would never open by itself.
    Stuck,
}

/// The part of `global/pg_control` that has had the same layout since version 11.
#[derive(Debug, Clone, Copy)]
struct Control {
    state: u32,
    checkpoint: Lsn,
}

impl Control {
    const SHUT_DOWN: u32 = 1;
    const SHUT_DOWN_IN_RECOVERY: u32 = 2;

    fn read(datadir: &Path) -> Option<Self> {
        let mut bytes = [0; 40];
        let mut file = File::open(datadir.join("global/pg_control")).ok()?;
        file.read_exact(&mut bytes).ok()?;
        Some(Self {
            state: u32::from_ne_bytes(bytes[16..20].try_into().ok()?),
            checkpoint: Lsn(u64::from_ne_bytes(bytes[32..40].try_into().ok()?)),
        })
    }
}

/// Checks that a server has run in this directory. Any other one is the operator's, whose `initdb`
/// or restore may still be at work in it, and would fail at a `standby.signal`.
fn check_has_run(datadir: &Path) -> Result<(), StoreError> {
    match datadir.join("postmaster.opts").exists() {
        true => Ok(()),
        false => Err(StoreError::file(
            "no server has run yet in",
            datadir,
            "start it yourself once its files are complete",
        )),
    }
}

/// A lock that a program inherits as its input. So it outlasts an agent that is killed while the
/// program goes on.
struct Lock {
    file: File,
    _held: FileLock,
}

impl Lock {
    fn take(datadir: &Path, ending: &str) -> Result<Self, StoreError> {
        let path = places::near(datadir, ending);
        let mut options = File::options();
        let opened = options
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&path);
        let file = opened.map_err(|why| StoreError::file("cannot open", &path, why))?;
        let held = FileLock::acquire(file.try_clone()?).map_err(|_| StoreError::Stalled {
            what: "an earlier rewind or copy is still running".to_owned(),
        })?;
        Ok(Self { file, _held: held })
    }

    /// For the files in the data directory.
    fn of_data(datadir: &Path) -> Result<Self, StoreError> {
        Self::take(datadir, "tenure-lock")
    }

    /// For the copy beside it.
    fn of_copy(datadir: &Path) -> Result<Self, StoreError> {
        Self::take(datadir, "tenure-copy-lock")
    }
}

fn prepare_start(
    datadir: &Path,
    after: StartAfter,
    access: &WriteAccess,
) -> Result<Answer, StoreError> {
    let _locked = Lock::of_data(datadir)?;
    let state = Control::read(datadir).map(|control| control.state);
    let is_shut_down = matches!(
        state,
        Some(Control::SHUT_DOWN | Control::SHUT_DOWN_IN_RECOVERY)
    );
    if is_shut_down && after == StartAfter::Crash {
        return Ok(Answer::LeftStopped);
    }
    check_has_run(datadir)?;
    make_standby(datadir)?;
    reserved::remove_last(datadir, access)?;
    segment::complete(datadir, access)?;
    replace::set_starts(datadir, replace::Starts::Allowed)?;
    Ok(Answer::Done)
}

impl Layout {
    /// Blocks until the task is done.
    fn work(&self, task: Task, access: &WriteAccess) -> Result<Answer, StoreError> {
        // Through a link, a copy would land on another disk, and then replace the link.
        let real = &Self {
            datadir: places::real(&self.datadir)?,
            bindir: self.bindir.clone(),
        };
        let datadir = &real.datadir;
        match task {
            Task::Try { postmaster, stage } => trial::of_files(self, postmaster, stage)?,
            Task::Stop(orderly) => {
                let stopped = processes::stop(datadir, orderly, access)?;
                // The fence holds on a full disk too, because the next start needs this file.
                let _checked_at_the_start =
                    check_has_run(datadir).and_then(|()| make_standby(datadir));
                return Ok(Answer::Stopped(stopped));
            }
            Task::Start(after) => return prepare_start(datadir, after, access),
            Task::HoldLimits => limits::hold(real, &Lock::of_data(datadir)?, access)?,
            Task::Restart(lowering) => limits::restart(real, lowering, access)?,
            Task::MakeSocket => signal::make_socket(datadir, access)?,
            Task::WatchStart(timeline) if recovery::is_stuck(datadir, timeline) => {
                return Ok(Answer::Stuck);
            }
            Task::WatchStart(_) => {}
            Task::EndRecovery => recovery::end(real, access)?,
            Task::WritePassfile(text) => {
                let file = places::near(&self.datadir, Self::PASSFILE);
                tenure_host::durable::write(&file, text.as_bytes())
                    .map_err(|why| StoreError::file("cannot write", &file, why))?;
            }
            Task::CompleteSegment => segment::complete(datadir, access)?,
            Task::Rewind { source, settings } => replace::rewind(real, &source, &settings, access)?,
            Task::Fetch {
                source,
                mib_per_second,
                tablespaces,
            } => replace::fetch(real, &source, mib_per_second, &tablespaces, access)?,
            Task::Swap { aside, settings } => replace::swap(real, aside, &settings, access)?,
            Task::Rearchive {
                size,
                segments,
                histories,
            } => {
                archive::hand_over(datadir, size, &segments, &histories, access)?;
            }
        }
        Ok(Answer::Done)
    }

    /// Ends the server's processes, unless they belong to an earlier rewind that is still running.
    async fn shut_down_as(
        &self,
        owner: &UserRights,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let (datadir, access) = (self.datadir.clone(), access.clone());
        let shut_down = move || {
            let datadir = places::real(&datadir)?;
            let _locked = Lock::of_data(&datadir)?;
            processes::stop(&datadir, Some(SHUTS_DOWN_WITHIN), &access).map(drop)
        };
        owner.act(shut_down).await
    }

    async fn work_as(
        &self,
        owner: &UserRights,
        task: Task,
        access: &WriteAccess,
    ) -> Result<Answer, StoreError> {
        let (layout, access) = (self.clone(), access.clone());
        owner.act(move || layout.work(task, &access)).await
    }

    /// Tries the fence of the server with these files, through the helper if there is one.
    pub(crate) async fn try_fence(
        self,
        settings: &Settings,
        postmaster: &Postmaster,
        stage: FenceStage,
    ) -> Result<(), StoreError> {
        let pid = postmaster.pid;
        if let Some(helper) = &settings.helper {
            let task = Task::Try {
                postmaster: pid,
                stage,
            };
            return helper.ask_about_fence::<Answer>(task).await.map(drop);
        }
        let trying = async {
            let owner = self.owner(postmaster.user).await?;
            owner.act(move || trial::of_files(&self, pid, stage)).await
        };
        let tried = tokio::time::timeout(ANSWER_WITHIN, trying).await;
        tried.map_err(|_| StoreError::timed_out("the trial of the fence", ANSWER_WITHIN))?
    }

    async fn owner(&self, user: u32) -> Result<UserRights, StoreError> {
        let datadir = self.datadir.clone();
        on_disk(move || UserRights::of_data(&datadir, user)).await
    }
}

impl HelperTasks for Layout {
    type Task = Task;
    type Answer = Answer;

    async fn carry_out(
        &self,
        task: Task,
        call: &HelperCall,
        access: &WriteAccess,
    ) -> Result<Answer, StoreError> {
        let owner = &UserRights::of_data(&self.datadir, call.config().user)?;
        if matches!(task, Task::Try { .. }) {
            trial::of_unit(call.config()).await?;
        }
        if matches!(
            task,
            Task::Restart(_) | Task::EndRecovery | Task::Rewind { .. } | Task::Swap { .. }
        ) {
            // If the unit is still starting, systemd skips its stop command and sends SIGTERM to
            // every process. The postmaster then replaces some of them, and waits for ever.
            self.shut_down_as(owner, access).await?;
            // A unit with `Restart=` would otherwise start the server while its files are changed.
            call.systemctl("stop").await?;
        }
        let is_start = matches!(task, Task::Start(_));
        let answer = self.work_as(owner, task, access).await?;
        if is_start && answer == Answer::Done {
            let _has_not_failed = call.systemctl("reset-failed").await;
            call.systemctl("start").await?;
        }
        Ok(answer)
    }
}

/// The agent's way to its server's machine.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    settings: Arc<Settings>,
    /// Where the server has its files, and as whom it runs. None before it has answered once.
    server: Option<(Layout, u32)>,
}

impl Host {
    pub(crate) fn new(settings: &Arc<Settings>, notes: &Notes) -> Self {
        let user = notes.postmaster.as_ref().map(|postmaster| postmaster.user);
        Self {
            settings: Arc::clone(settings),
            server: notes.layout.clone().zip(user),
        }
    }

    /// For a server that runs now.
    pub(crate) fn of(settings: &Arc<Settings>, server: &Server) -> Self {
        let user = find_postmaster(server).map(|postmaster| postmaster.user);
        Self {
            settings: Arc::clone(settings),
            server: user.map(|user| (Layout::of(server), user)),
        }
    }

    /// Carries out a task. It goes on if the future is dropped.
    pub(crate) async fn ask(&self, task: Task, access: &WriteAccess) -> Result<Answer, StoreError> {
        let within = match task {
            Task::Stop(orderly) => orderly.unwrap_or_default() + GONE_WITHIN * 2,
            Task::Start(_) => self.settings.common.process.start_within,
            Task::Try { .. }
            | Task::HoldLimits
            | Task::MakeSocket
            | Task::WatchStart(_)
            | Task::WritePassfile(_)
            | Task::CompleteSegment
            | Task::Rearchive { .. } => ANSWER_WITHIN,
            Task::Restart(_)
            | Task::EndRecovery
            | Task::Rewind { .. }
            | Task::Fetch { .. }
            | Task::Swap { .. } => REPLACED_WITHIN,
        };
        if let Some(helper) = &self.settings.helper {
            return helper.ask(task, within, access).await;
        }
        let Some((layout, user)) = self.server.clone() else {
            let what =
                "the agent has never reached the server, and so does not know its files".to_owned();
            return Err(StoreError::Stalled { what });
        };
        let working = async {
            layout
                .work_as(&layout.owner(user).await?, task, access)
                .await
        };
        let ended = tokio::time::timeout(within, working).await;
        ended.map_err(|_| StoreError::timed_out("the work on the server's files", within))?
    }
}
