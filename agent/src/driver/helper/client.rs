//! The agent's end of the helper's socket.

use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_client::store::{StoreError, WriteAccess};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::frames::{Chunks, Task, line, receive};
use crate::driver::datadir::{Aside, DataLayout};

/// How long the helper may take to start, or to read the next part of a file.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// How long the trial of a fence may take.
const TRIED_WITHIN: Duration = Duration::from_secs(10);
/// How long systemd may take to forget a task that has answered.
const FORGOTTEN_WITHIN: Duration = Duration::from_millis(200);

/// systemd names a task after the caller and the socket's count of connections, and refuses a name
/// that is in use. The trials of two databases count alike, so they must take turns.
static TURN: Mutex<Option<Instant>> = Mutex::const_new(None);

/// A driver's setting `helper`, which `tenure adopt` writes.
///
/// The helper finishes a task that changes files even if the caller's future is dropped. So after
/// an error, read the files again before you repeat a task.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Helper {
    pub(super) socket: PathBuf,
    /// The port at which the agents send each other backups. It is the same on all nodes.
    pub(super) copy_port: Option<u16>,
    /// The node's credentials file, for that port.
    pub(super) credentials: PathBuf,
}

impl Helper {
    /// Stops the server, puts the prepared backup in the place of its data, and starts the server.
    ///
    /// # Errors
    /// The helper refuses if `layout` is not that of the adoption.
    pub async fn swap(
        &self,
        layout: &impl DataLayout,
        aside: Aside,
        within: Duration,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let layout = serde_json::to_value(layout).map_err(io::Error::from)?;
        self.run(Task::Swap { aside, layout }, within, access).await
    }

    /// Puts the old data back after half a swap, and starts the server.
    ///
    /// # Errors
    /// The helper's failure, or the lack of an answer.
    pub async fn undo_swap(&self, aside: Aside, access: &WriteAccess) -> Result<(), StoreError> {
        self.run(Task::UndoSwap(aside), ANSWER_WITHIN, access).await
    }

    /// Stops the server's unit, and starts it again.
    ///
    /// # Errors
    /// The helper's failure, or the lack of an answer.
    pub async fn restart(&self, within: Duration, access: &WriteAccess) -> Result<(), StoreError> {
        self.run(Task::Restart, within, access).await
    }

    /// Carries out a [`HelperTasks::Task`](super::HelperTasks::Task) of the driver.
    ///
    /// # Errors
    /// The helper's failure, or the lack of an answer.
    pub async fn ask<Answer: DeserializeOwned>(
        &self,
        task: impl Serialize,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<Answer, StoreError> {
        self.answer(task, within).await
    }

    /// Carries out a task of the driver that tries or arms the fence, and so changes neither the
    /// running server nor its data.
    ///
    /// # Errors
    /// The helper's failure, or the lack of an answer. A retry is safe.
    pub async fn ask_about_fence<Answer: DeserializeOwned>(
        &self,
        task: impl Serialize,
    ) -> Result<Answer, StoreError> {
        let mut turn = TURN.lock().await;
        if let Some(previous) = *turn {
            tokio::time::sleep_until(previous + FORGOTTEN_WITHIN).await;
        }
        let answer = self.answer(task, TRIED_WITHIN).await;
        *turn = Some(Instant::now());
        answer
    }

    async fn answer<Answer: DeserializeOwned>(
        &self,
        task: impl Serialize,
        within: Duration,
    ) -> Result<Answer, StoreError> {
        let task = Task::OfDriver(serde_json::to_value(task).map_err(io::Error::from)?);
        let mut answer = Vec::new();
        let running = async { receive(self.begin(&task).await?, &mut answer).await };
        let ended = tokio::time::timeout(within, running).await;
        ended.map_err(|_| StoreError::timed_out("the helper", within))??;
        Ok(serde_json::from_slice(&answer).map_err(io::Error::from)?)
    }

    pub(super) async fn begin(&self, task: &Task) -> io::Result<UnixStream> {
        let mut stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|why| self.absent(&why))?;
        stream.write_all(&line(task)?).await?;
        Ok(stream)
    }

    /// Carries out a task that changes the server's data.
    async fn run(&self, task: Task, within: Duration, _: &WriteAccess) -> Result<(), StoreError> {
        let running = async { receive(self.begin(&task).await?, tokio::io::sink()).await };
        let ended = tokio::time::timeout(within, running).await;
        Ok(ended.map_err(|_| StoreError::timed_out("the helper", within))??)
    }

    pub(super) fn absent(&self, why: &io::Error) -> io::Error {
        let socket = self.socket.display();
        io::Error::other(format!(
            "the helper at {socket} does not respond ({why}). Run `tenure adopt` as root"
        ))
    }
}

/// Opens a file of the server, through the helper if there is one. It blocks.
///
/// # Errors
/// The system's error. The helper's refusal is the error of the first read. A retry is safe.
pub fn open(helper: Option<&Helper>, path: &Path) -> io::Result<Box<dyn Read>> {
    let Some(helper) = helper else {
        return Ok(Box::new(tenure_host::pinned::open(path)?));
    };
    let mut stream = std::os::unix::net::UnixStream::connect(&helper.socket)
        .map_err(|why| helper.absent(&why))?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.write_all(&line(&Task::Read(path.to_owned()))?)?;
    Ok(Box::new(Chunks::new(stream)))
}
