//! What travels between an agent and a helper.
//!
//! A task is one line of JSON. The answer is a stream of chunks, each with its length in front,
//! that ends with an empty chunk and the outcome. A stream that breaks off therefore never looks
//! complete.

use std::io::{self, Read};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite,
    AsyncWriteExt as _,
};

use crate::driver::datadir::Aside;

const LINE_BYTES_MAX: u64 = 16 << 10;
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// It has no `Debug`, because it may hold a password.
#[derive(Serialize, Deserialize)]
pub(super) enum Task {
    /// Sends a file that the driver allows, such as a log.
    Read(PathBuf),
    /// Sends a backup of the running server.
    Backup { user: String, password: String },
    /// Unpacks the answer to another helper's [`Task::Backup`], which follows this line, beside the
    /// data directory.
    Receive(Aside),
    /// Stops the server, puts that backup in the place of its data, and starts the server.
    Swap {
        aside: Aside,
        /// Where the server has its files now. The helper only compares this with its own record.
        layout: serde_json::Value,
    },
    /// Puts the old data back after half a swap, and starts the server.
    UndoSwap(Aside),
    /// Stops the server's unit, and starts it again.
    Restart,
    /// One of the tasks that the driver defines.
    OfDriver(serde_json::Value),
}

/// The end of an answer. Only the text of an error can cross from one process to another.
type Outcome = Result<(), String>;

/// Reads an answer without a runtime.
pub(super) struct Chunks<S> {
    /// None after the outcome.
    stream: Option<S>,
    left: usize,
}

impl<S> Chunks<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream: Some(stream),
            left: 0,
        }
    }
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

/// A reader of logs would take `UnexpectedEof` for the end of the log.
fn broken_off(why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "the helper's answer broke off ({why}). See the log of tenure-helper@"
    ))
}

pub(super) fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok((serde_json::to_string(message)? + "\n").into_bytes())
}

pub(super) async fn read_line<T: DeserializeOwned>(
    from: impl AsyncBufRead + Unpin,
) -> io::Result<T> {
    let mut text = String::new();
    from.take(LINE_BYTES_MAX).read_line(&mut text).await?;
    Ok(serde_json::from_str(&text)?)
}

pub(super) async fn send_chunks(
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

pub(super) async fn send_outcome(
    outcome: &Outcome,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    to.write_u32(0).await?;
    to.write_all(&line(outcome)?).await?;
    to.shutdown().await
}

/// Passes the chunks of an answer on, and returns its outcome.
pub(super) async fn receive(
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
            let read = io::read_to_string(Chunks::new(part)).map_err(|error| error.kind());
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
