//! The helper's own process. It runs as root, and trusts neither the agent nor the database's user.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::file_lock::FileLock;
use tenure_host::pinned;
use tokio::io::BufReader;
use tokio::net::UnixStream;

use super::frames::{Task, line, read_line, receive, send_chunks, send_outcome};
use crate::driver::datadir::{self, DataLayout, StreamEnd, beside};
use crate::driver::process::program::{self, CommandSpec};
use crate::driver::process::{Owner, RunningProgram, failed};
use crate::driver::{DriverFuture, DriverKind};

/// The file that `tenure adopt` writes for the helper.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HelperConfig {
    /// The name of the driver. The agent cannot choose it, and so gets no other driver's tasks.
    pub driver: String,
    /// The server's systemd unit.
    pub unit: String,
    /// The id of the user as which the server runs.
    pub user: u32,
    /// The server's Unix socket.
    pub socket: PathBuf,
    /// The driver's [`HelperTasks`].
    pub layout: toml::Table,
}

impl HelperConfig {
    const SHOWN_WITHIN: Duration = Duration::from_secs(5);

    /// The driver's part of this file.
    ///
    /// # Errors
    /// It is that of another driver, or damaged.
    pub fn layout<L: HelperTasks>(&self) -> Result<L, StoreError> {
        Ok(self.layout.clone().try_into().map_err(io::Error::other)?)
    }

    /// What systemd has loaded for the server's unit, as lines of the form `PROPERTY=VALUE`.
    ///
    /// # Errors
    /// What `systemctl` has said. A retry is safe.
    pub async fn show_unit(&self, properties: &[&str]) -> Result<String, StoreError> {
        let properties = format!("--property={}", properties.join(","));
        let argv = ["systemctl", "show", &properties, "--", &self.unit].map(str::to_owned);
        let shown = program::run(CommandSpec {
            argv: &argv,
            verb: None,
            environment: &[],
            within: Self::SHOWN_WITHIN,
            output_max: 1 << 20,
        });
        let shown = shown.await?;
        match shown.status.success() {
            true => Ok(shown.output),
            false => Err(failed(&argv, &shown.complaint)),
        }
    }
}

/// What the helper does for one driver.
///
/// `self` comes from root's record, but the server has named the paths in it. A task comes from the
/// agent, so root must take no path and no program from it.
pub trait HelperTasks: DeserializeOwned + Send + Sync + 'static {
    /// The driver's own tasks.
    type Task: DeserializeOwned + Send;
    /// What the agent gets when a task has succeeded.
    type Answer: Serialize + Send;

    /// Carries out a task as root. It must ask [`HelperCall::owner_of`] before it touches a
    /// directory, unless it does that as the database's user.
    ///
    /// # Errors
    /// Why the task has failed. The agent gets the text.
    fn carry_out(
        &self,
        task: Self::Task,
        call: &HelperCall,
        access: &WriteAccess,
    ) -> impl Future<Output = Result<Self::Answer, StoreError>> + Send;
}

/// What the helper must know to read files and to pass backups on, for a database that cannot copy
/// itself over the network.
pub trait BackupTasks: HelperTasks + DataLayout {
    /// The variable of the environment in which [`Self::backup_program`] gets the password.
    const PASSWORD_VARIABLE: &str;

    /// Whether the agent may read this file. The helper also checks that the file belongs to the
    /// database's user.
    fn may_read(&self, path: &Path) -> bool;

    /// The program that prints a backup of the running server, which it reaches at `socket`.
    fn backup_program(socket: &Path, user: &str) -> Vec<String>;
}

type Stream = BufReader<UnixStream>;

/// A driver's [`HelperTasks`], as a value for its [`DriverKind`].
#[derive(Debug, Clone, Copy)]
pub struct HelperOperations(
    for<'a> fn(Task, &'a HelperCall, &'a mut Stream) -> DriverFuture<'a, Result<(), StoreError>>,
);

impl HelperOperations {
    /// Only the driver's own tasks, for servers whose files an `L` describes.
    #[must_use]
    pub const fn of<L: HelperTasks>() -> Self {
        Self(|task, call, stream| Box::pin(carry_out_own::<L>(task, call, stream)))
    }

    /// Also the tasks that read files and pass backups on.
    #[must_use]
    pub const fn with_backups<L: BackupTasks>() -> Self {
        Self(|task, call, stream| Box::pin(carry_out::<L>(task, call, stream)))
    }
}

/// Carries out one task of the agent at the other end of `stream`. `config` is the file that
/// `tenure adopt` has written, and names one of `kinds`.
///
/// # Errors
/// The agent has gone. It is told of every other failure.
pub async fn serve_helper(
    kinds: &[DriverKind],
    config: &Path,
    stream: UnixStream,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let serving = async {
        let task = read_line(&mut stream).await?;
        let file = open_config(config)?;
        let config: HelperConfig =
            toml::from_str(&io::read_to_string(&file)?).map_err(io::Error::other)?;
        let operations = operations_of(&config, kinds)?;
        let call = HelperCall { config, file };
        operations.0(task, &call, &mut stream).await
    };
    let outcome: Result<(), StoreError> = serving.await;
    send_outcome(&outcome.map_err(|why| why.to_string()), stream).await
}

async fn carry_out_own<L: HelperTasks>(
    task: Task,
    call: &HelperCall,
    stream: &mut Stream,
) -> Result<(), StoreError> {
    let Task::OfDriver(task) = task else {
        let why = "the helper has no such task for this driver";
        return Err(StoreError::Blocked(why.to_owned()));
    };
    let layout: L = call.config.layout()?;
    let task = serde_json::from_value(task).map_err(io::Error::from)?;
    let access = WriteAccess::for_operator();
    let answer = layout.carry_out(task, call, &access).await?;
    Ok(send_chunks(line(&answer)?.as_slice(), stream).await?)
}

async fn carry_out<L: BackupTasks>(
    task: Task,
    call: &HelperCall,
    stream: &mut Stream,
) -> Result<(), StoreError> {
    let layout: L = call.config.layout()?;
    let (datadir, access) = (layout.datadir(), &WriteAccess::for_operator());
    match task {
        Task::Read(path) => {
            let file = tokio::fs::File::from_std(call.open(&layout, &path)?);
            Ok(send_chunks(file, stream).await?)
        }
        Task::Backup { user, password } => {
            let argv = L::backup_program(&call.config.socket, &user);
            let environment = [(L::PASSWORD_VARIABLE, password.as_str())];
            let owner = Some(call.owner_of(datadir)?);
            let mut backup = RunningProgram::spawn(&argv, Stdio::null(), &environment, owner)?;
            send_chunks(backup.output()?, stream).await?;
            backup.finish().await
        }
        Task::Receive(aside) => {
            let (_locked, owner) = (call.lock()?, call.owner_of(datadir)?);
            let feed = |to| async move {
                match receive(stream, to).await {
                    Err(why) if why.kind() == io::ErrorKind::BrokenPipe => Ok(StreamEnd::Refused),
                    received => Ok(received.map(|()| StreamEnd::Complete)?),
                }
            };
            datadir::receive_backup(&layout, owner, aside, feed, access).await
        }
        Task::Swap { aside, layout: now } => {
            if !serde_json::from_value::<L>(now).is_ok_and(|now| now == layout) {
                return Err(StoreError::Blocked(
                    "the server's files have moved since its adoption. Run `tenure adopt` again"
                        .to_owned(),
                ));
            }
            let owner = call.owner_of(datadir)?;
            let swapping = async { datadir::swap_in(&layout, owner, aside, access) };
            call.while_stopped(swapping).await
        }
        Task::UndoSwap(aside) => {
            let _locked = call.lock()?;
            call.owner_of(&beside(datadir, aside.ending()))?;
            datadir::undo_half_a_swap(datadir, aside, access)?;
            call.systemctl("start").await
        }
        Task::Restart => call.while_stopped(async { Ok(()) }).await,
        Task::OfDriver(_) => carry_out_own::<L>(task, call, stream).await,
    }
}

fn operations_of(
    config: &HelperConfig,
    kinds: &[DriverKind],
) -> Result<HelperOperations, StoreError> {
    let driver = &config.driver;
    let kind = kinds.iter().find(|kind| kind.name == driver);
    let part = kind.and_then(|kind| kind.machine?.helper).ok_or_else(|| {
        StoreError::Blocked(format!(
            "the helper has no tasks for the driver {driver}. Run `tenure adopt` again"
        ))
    })?;
    Ok(part.operations)
}

/// Whoever can change this file chooses the unit that root stops, and the user as which it runs
/// programs.
fn open_config(path: &Path) -> Result<File, StoreError> {
    let file = pinned::open(path).map_err(|why| StoreError::file("cannot read", path, why))?;
    if !pinned::is_roots_alone(path) {
        return Err(StoreError::Blocked(format!(
            "the helper refuses {}, because users other than root can change it. Run `tenure check` as root",
            path.display()
        )));
    }
    Ok(file)
}

/// One call of the helper, whose configuration is known to be root's.
#[derive(Debug)]
pub struct HelperCall {
    config: HelperConfig,
    /// The configuration's file, which is also the lock.
    file: File,
}

impl HelperCall {
    /// What root has recorded of the server.
    #[must_use]
    pub fn config(&self) -> &HelperConfig {
        &self.config
    }

    /// The owner of a directory, as whom to run a program in it.
    ///
    /// # Errors
    /// That is not the database's user. The server itself has named its data directory, and must
    /// not be able to name that of another user.
    pub fn owner_of(&self, datadir: &Path) -> Result<Owner, StoreError> {
        let owner = Owner::of(datadir)?;
        if owner.user != self.config.user {
            let datadir = datadir.display();
            return Err(StoreError::Blocked(format!(
                "{datadir} does not belong to the database's user"
            )));
        }
        Ok(owner)
    }

    /// Stops the server's unit, does `work`, and starts the unit even if the work has failed.
    ///
    /// # Errors
    /// The first failure. Nothing is stopped while another call changes the server's files.
    pub async fn while_stopped(
        &self,
        work: impl Future<Output = Result<(), StoreError>>,
    ) -> Result<(), StoreError> {
        let _locked = self.lock()?;
        self.systemctl("stop").await?;
        let done = work.await;
        done.and(self.systemctl("start").await)
    }

    /// The helper of an agent that was restarted may still be at work.
    fn lock(&self) -> Result<FileLock, StoreError> {
        FileLock::acquire(self.file.try_clone()?).map_err(|_| {
            StoreError::Blocked("the helper has not finished its previous task".to_owned())
        })
    }

    fn open(&self, layout: &impl BackupTasks, path: &Path) -> io::Result<File> {
        if !layout.may_read(path) {
            return Err(io::Error::other(
                "the helper does not know this file. If you have moved the logs, run `tenure adopt` again",
            ));
        }
        let file = pinned::open(path)?;
        if file.metadata()?.uid() != self.config.user {
            return Err(io::Error::other(
                "it does not belong to the database's user",
            ));
        }
        Ok(file)
    }

    /// Runs `systemctl` with this verb for the server's unit, and waits for it.
    ///
    /// # Errors
    /// What `systemctl` has said. A retry is safe.
    pub async fn systemctl(&self, verb: &'static str) -> Result<(), StoreError> {
        let argv = ["systemctl", verb, "--", &self.config.unit].map(str::to_owned);
        RunningProgram::spawn(&argv, Stdio::null(), &[], None)?
            .finish()
            .await
    }
}

#[cfg(test)]
mod tests;
