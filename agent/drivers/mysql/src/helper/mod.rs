//! Works on the server's files for an agent that has no right to them.
//!
//! systemd starts `tenure helper` as root for each connection to a socket that only the agent can
//! open. The helper takes one [`Task`]. Its own configuration, which only root can write, says
//! which directory and which unit that concerns. So an attacker who controls the agent gets what
//! the database's user has, and not root.
//!
//! A task is one line of JSON. The answer is a stream of chunks, each with its length in front,
//! that ends with an empty chunk and the outcome. A stream that breaks off therefore never looks
//! complete.

pub(crate) mod serve;
pub(crate) mod transfer;

use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_client::store::{StoreError, WriteAccess};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite,
    AsyncWriteExt as _,
};
use tokio::net::UnixStream;

use crate::facts::Aside;
use crate::settings::Helper;

const LINE_BYTES_MAX: u64 = 16 << 10;
const CHUNK_BYTES: usize = 256 << 10;
/// How long the helper may take to start, or to read the next part of a file.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// It has no `Debug`, because it may hold a password.
#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    /// Sends a binary log, or the record of a copy's position.
    Read(PathBuf),
    /// Sends a backup of the running server.
    Backup { user: String, password: String },
    /// Unpacks the answer to another helper's [`Task::Backup`], which follows this line, beside the
    /// data directory.
    Receive(Aside),
    /// Stops the server, puts that backup in the place of its data, and starts the server.
    Swap {
        aside: Aside,
        layout: crate::layout::Layout,
    },
    /// Puts the old data back after half a swap, and starts the server.
    UndoSwap(Aside),
    /// Deletes the record of a copy's position.
    ForgetCopy,
}

/// The end of an answer. Only the text of an error can cross from one process to another.
type Outcome = Result<(), String>;

impl Helper {
    pub(crate) async fn begin(&self, task: &Task) -> io::Result<UnixStream> {
        let mut stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|why| self.absent(&why))?;
        stream.write_all(&line(task)?).await?;
        Ok(stream)
    }

    /// Carries out a task that has no output. The helper finishes it even if this future is
    /// dropped.
    pub(crate) async fn run(
        &self,
        task: Task,
        within: Duration,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        let running = async { receive(self.begin(&task).await?, tokio::io::sink()).await };
        let ended = tokio::time::timeout(within, running).await;
        Ok(ended.map_err(|_| StoreError::timed_out("the helper", within))??)
    }

    fn absent(&self, why: &io::Error) -> io::Error {
        let socket = self.socket.display();
        io::Error::other(format!(
            "the helper at {socket} does not respond ({why}). Run `tenure adopt` as root"
        ))
    }
}

/// Opens a file of the server, through the helper if there is one. It blocks.
pub(crate) fn open(helper: Option<&Helper>, path: &Path) -> io::Result<Box<dyn Read>> {
    let Some(helper) = helper else {
        return Ok(Box::new(tenure_host::pinned::open(path)?));
    };
    let mut stream = std::os::unix::net::UnixStream::connect(&helper.socket)
        .map_err(|why| helper.absent(&why))?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.write_all(&line(&Task::Read(path.to_owned()))?)?;
    Ok(Box::new(Chunks {
        stream: Some(stream),
        left: 0,
    }))
}

/// Reads an answer without a runtime.
struct Chunks<S> {
    /// None after the outcome.
    stream: Option<S>,
    left: usize,
}

impl<S: Read> Read for Chunks<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(stream) = &mut self.stream else {
            return Ok(0);
        };
        if self.left == 0 {
            let mut length = [0; 4];
            stream.read_exact(&mut length).map_err(broken_off)?;
            self.left = u32::from_be_bytes(length) as usize;
        }
        if self.left == 0 {
            let mut end = serde_json::Deserializer::from_reader(stream.take(LINE_BYTES_MAX));
            Outcome::deserialize(&mut end)
                .map_err(broken_off)?
                .map_err(io::Error::other)?;
            self.stream = None;
            return Ok(0);
        }
        let count = self.left.min(buffer.len());
        stream
            .read_exact(&mut buffer[..count])
            .map_err(broken_off)?;
        self.left -= count;
        Ok(count)
    }
}

/// A reader of binary logs would take `UnexpectedEof` for the end of the log.
fn broken_off(why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "the helper's answer broke off ({why}). See the log of tenure-helper@"
    ))
}

fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok((serde_json::to_string(message)? + "\n").into_bytes())
}

async fn read_line<T: DeserializeOwned>(from: impl AsyncBufRead + Unpin) -> io::Result<T> {
    let mut text = String::new();
    from.take(LINE_BYTES_MAX).read_line(&mut text).await?;
    Ok(serde_json::from_str(&text)?)
}

async fn send_chunks(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = from.read(&mut chunk).await?;
        if count == 0 {
            return Ok(());
        }
        to.write_u32(count as u32).await?;
        to.write_all(&chunk[..count]).await?;
    }
}

async fn send_outcome(outcome: &Outcome, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    to.write_u32(0).await?;
    to.write_all(&line(outcome)?).await?;
    to.shutdown().await
}

/// Passes the chunks of an answer on, and returns its outcome.
pub(crate) async fn receive(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut from = tokio::io::BufReader::with_capacity(CHUNK_BYTES, from);
    loop {
        let length = from.read_u32().await.map_err(broken_off)?;
        if length == 0 {
            return read_line::<Outcome>(from)
                .await
                .map_err(broken_off)?
                .map_err(io::Error::other);
        }
        tokio::io::copy_buf(&mut (&mut from).take(length.into()), &mut to).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_that_breaks_off_never_looks_complete() {
        let mut answer = Vec::new();
        send_chunks(&b"data"[..], &mut answer).await.unwrap();
        send_outcome(&Ok(()), &mut answer).await.unwrap();
        // The line break at the end is not needed.
        for length in 0..answer.len() {
            let (part, is_whole) = (&answer[..length], length == answer.len() - 1);
            assert_eq!(receive(part, tokio::io::sink()).await.is_ok(), is_whole);
            let read = io::read_to_string(Chunks {
                stream: Some(part),
                left: 0,
            })
            .map_err(|error| error.kind());
            assert_eq!(
                read,
                if is_whole {
                    Ok("data".to_owned())
                } else {
                    Err(io::ErrorKind::Other)
                }
            );
        }
    }
}
