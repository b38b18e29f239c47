//! Snapshots on their way from one server's image to another's, in chunks of bounded size.
//!
//! ```text
//! chunk  u8 version, u8 kind, u32 number, u32 crc32c of what is before it and of the body; body
//! kinds  meta (always the first), rows, end (always the last, empty)
//! ```
//!
//! The meta has the number of parts and the sum of their checksums. So a snapshot with a lost,
//! repeated or misplaced chunk is refused.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt};
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::{JoinError, spawn_blocking};

use crate::format::{FormatError, Meta};
use crate::image::{Entries, Image, ImageError, ReadGuard, Stage, push};
use crate::types::SnapshotMeta;
use crate::work;

pub(crate) mod chunk;

use chunk::{Chunk, Kind};

/// Approximate size of the rows in one chunk, in bytes.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;
/// Chunks that are read ahead of the receiver.
const CHUNKS_AHEAD: usize = 2;

/// Why a snapshot was not sent or received. Each error says whether another transfer may succeed.
#[derive(Debug, Error)]
pub enum SnapshotError {
    /// The image failed. Another transfer helps only after [`ImageError::Superseded`].
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The chunk does not fit here. Another transfer may succeed.
    #[error("chunk {number} of the snapshot cannot be used: {what}")]
    Chunk {
        /// Which chunk, counted from 0.
        number: u32,
        /// What is wrong with it.
        what: String,
    },
    /// The meta in a snapshot cannot be read. Another transfer does not help.
    #[error("the metadata of the snapshot cannot be used: {0}")]
    Meta(#[from] FormatError),
    /// The snapshot ended too early. Another transfer may succeed.
    #[error("the snapshot is truncated before chunk {chunks}")]
    Incomplete {
        /// How many chunks there were.
        chunks: u32,
    },
    /// The snapshot is not the one that was announced. Another transfer may succeed.
    #[error("the snapshot covers {found}, but {announced} was announced")]
    OtherThanAnnounced {
        /// The description of the received snapshot.
        found: Box<SnapshotMeta>,
        /// The description that the sender announced.
        announced: Box<SnapshotMeta>,
    },
    /// The thread that did the work ended early.
    #[error("the snapshot transfer was aborted: {0}")]
    Ended(String),
}

impl From<JoinError> for SnapshotError {
    fn from(error: JoinError) -> Self {
        Self::Ended(error.to_string())
    }
}

impl From<SnapshotError> for std::io::Error {
    fn from(error: SnapshotError) -> Self {
        std::io::Error::other(error)
    }
}

/// A snapshot that can be sent or installed.
#[derive(Debug)]
pub enum SnapshotData {
    /// The image of this server at a checkpoint.
    Image(ImageSnapshot),
    /// A snapshot that was received completely and is not in use yet. Dropping it discards it.
    Received(Received),
}

impl SnapshotData {
    /// Lets checkpoints go on until [`Self::chunks`] is called, which fails if one has been made.
    pub fn unfreeze(&mut self) {
        if let Self::Image(snapshot) = self {
            snapshot.pin = None;
        }
    }

    /// The chunks to send, to be read once and in order. The image does not change while the stream
    /// exists: checkpoints wait, and later changes stay in memory. Drop the stream to give up.
    ///
    /// Must be called inside a tokio runtime.
    pub fn chunks(
        self,
    ) -> impl Stream<Item = Result<Bytes, SnapshotError>> + Send + Unpin + 'static {
        if work::is_simulated() {
            let mut all = Vec::new();
            self.send(|chunk| {
                all.push(chunk);
                true
            });
            return stream::iter(all).boxed();
        }
        let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
        spawn_blocking(move || self.send(|chunk| sender.blocking_send(chunk).is_ok()));
        let next = |mut receiver: mpsc::Receiver<_>| async move {
            receiver.recv().await.map(|chunk| (chunk, receiver))
        };
        stream::unfold(receiver, next).boxed()
    }

    /// Passes all chunks to `accept` until it returns false. If an error ends the chunks, passes
    /// that too.
    fn send(self, mut accept: impl FnMut(Result<Bytes, SnapshotError>) -> bool) {
        let sent = match self {
            Self::Image(snapshot) => snapshot.send(|chunk| accept(Ok(chunk))),
            Self::Received(_) => Err(SnapshotError::Ended(
                "a received snapshot must be installed before it is sent".to_owned(),
            )),
        };
        if let Err(error) = sent {
            // The receiver may have gone away.
            accept(Err(error));
        }
    }
}

/// The image of this server at a checkpoint.
#[derive(Debug)]
pub struct ImageSnapshot {
    image: Arc<Image>,
    meta: Meta,
    pin: Option<ReadGuard>,
}

impl ImageSnapshot {
    pub(crate) fn new(image: &Arc<Image>, meta: Meta) -> Self {
        Self {
            image: image.clone(),
            meta,
            pin: None,
        }
    }

    /// The image's current checkpoint. `None` before the first one.
    ///
    /// Freezes the rows, unless a newer checkpoint is being written at this moment. That one then
    /// supersedes this snapshot.
    pub(crate) fn current(image: &Arc<Image>) -> Option<Self> {
        let pin = image.lock.try_pin();
        let meta = image.meta()?;
        Some(Self {
            image: image.clone(),
            meta,
            pin,
        })
    }

    pub(crate) fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Passes all chunks to `accept` until it returns false.
    fn send(self, mut accept: impl FnMut(Bytes) -> bool) -> Result<(), SnapshotError> {
        let _pin = self.pin.unwrap_or_else(|| self.image.lock.pin());
        let current = self.image.meta().map_or(0, |meta| meta.checkpoint);
        if current != self.meta.checkpoint {
            return Err(ImageError::Superseded {
                asked: self.meta.checkpoint,
                current,
            }
            .into());
        }
        let mut number = 0;
        let mut chunk = |kind, body: &[u8]| {
            let bytes = chunk::encode(kind, number, body);
            number += 1;
            accept(bytes)
        };
        if !chunk(Kind::Meta, &self.meta.encode()) {
            return Ok(());
        }
        let mut body = Vec::with_capacity(CHUNK_BYTES);
        let mut wanted = true;
        self.image.each_part(&self.meta, |key, value| {
            push(&mut body, key, Some(value));
            if body.len() >= CHUNK_BYTES {
                wanted = chunk(Kind::Rows, &body);
                body.clear();
            }
            wanted
        })?;
        if wanted && (body.is_empty() || chunk(Kind::Rows, &body)) {
            chunk(Kind::End, &[]);
        }
        Ok(())
    }
}

/// A snapshot that was received completely.
#[derive(Debug)]
pub struct Received {
    pub(crate) stage: Stage,
    pub(crate) meta: Meta,
}

impl Received {
    /// What the snapshot covers.
    #[must_use]
    pub fn meta(&self) -> SnapshotMeta {
        self.meta.snapshot()
    }
}

/// Receives snapshots from other servers.
#[derive(Debug, Clone)]
pub struct SnapshotInbox {
    image: Arc<Image>,
}

impl SnapshotInbox {
    pub(crate) fn new(image: &Arc<Image>) -> Self {
        Self {
            image: image.clone(),
        }
    }

    /// Begins to receive a snapshot. Several transfers may run at once, each into its own tree of
    /// the image.
    #[must_use]
    pub fn begin(&self) -> SnapshotReceiver {
        SnapshotReceiver {
            incoming: Some(Incoming::new(&self.image)),
        }
    }
}

/// Receives the chunks of one snapshot. Dropping it discards what was received.
#[derive(Debug)]
pub struct SnapshotReceiver {
    /// Absent while a chunk is being written, and after a failed write.
    incoming: Option<Incoming>,
}

impl SnapshotReceiver {
    /// Takes the next chunk. At most one chunk is in memory.
    ///
    /// # Errors
    /// After any error the receiver cannot be used any more. [`SnapshotError`] says whether another
    /// transfer may succeed.
    pub async fn write(&mut self, chunk: Bytes) -> Result<(), SnapshotError> {
        let mut incoming = self.take()?;
        let written = work::blocking(move || incoming.take(&chunk).map(|()| incoming));
        self.incoming = Some(written.await??);
        Ok(())
    }

    /// Ends the transfer. The snapshot is complete then, and can be installed.
    ///
    /// # Errors
    /// [`SnapshotError`] when a part is missing: start another transfer.
    pub async fn finish(mut self) -> Result<SnapshotData, SnapshotError> {
        let incoming = self.take()?;
        let received = work::blocking(move || incoming.finish()).await??;
        Ok(SnapshotData::Received(received))
    }

    fn take(&mut self) -> Result<Incoming, SnapshotError> {
        self.incoming
            .take()
            .ok_or_else(|| SnapshotError::Ended("an earlier chunk was refused".to_owned()))
    }
}

#[derive(Debug)]
struct Incoming {
    stage: Stage,
    meta: Option<Meta>,
    next: u32,
    ended: bool,
}

impl Incoming {
    fn new(image: &Arc<Image>) -> Self {
        Self {
            stage: image.stage(),
            meta: None,
            next: 0,
            ended: false,
        }
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let number = self.next;
        let refused = |what: String| SnapshotError::Chunk { number, what };
        let chunk = chunk::decode(bytes).map_err(refused)?;
        if chunk.number != number {
            return Err(refused(format!(
                "its header has the number {}",
                chunk.number
            )));
        }
        self.next += 1;
        match (chunk.kind, self.meta.is_some(), self.ended) {
            (Kind::Meta, false, false) => self.meta = Some(Meta::decode(chunk.body)?),
            (Kind::Rows, true, false) => self.take_rows(&chunk)?,
            (Kind::End, true, false) if chunk.body.is_empty() => self.ended = true,
            (Kind::Meta | Kind::Rows | Kind::End, _, _) => {
                return Err(refused(
                    "a chunk of its kind is not expected here".to_owned(),
                ));
            }
        }
        Ok(())
    }

    fn take_rows(&mut self, chunk: &Chunk<'_>) -> Result<(), SnapshotError> {
        let refused = |what: String| SnapshotError::Chunk {
            number: chunk.number,
            what,
        };
        for entry in Entries(chunk.body) {
            let (key, value) = entry.map_err(refused)?;
            let value = value.ok_or_else(|| refused("it deletes a row".to_owned()))?;
            self.stage.put(key, value)?;
        }
        Ok(())
    }

    fn finish(self) -> Result<Received, SnapshotError> {
        let chunks = self.next;
        let meta = self.meta.filter(|_| self.ended);
        let meta = meta.ok_or(SnapshotError::Incomplete { chunks })?;
        self.stage.check(&meta)?;
        Ok(Received {
            stage: self.stage,
            meta,
        })
    }
}

/// Turns any snapshot into a received one, which can be installed in `image`. Blocks the thread.
pub(crate) fn receive(
    image: &Arc<Image>,
    snapshot: SnapshotData,
) -> Result<Received, SnapshotError> {
    match snapshot {
        SnapshotData::Received(received) => Ok(received),
        SnapshotData::Image(snapshot) => {
            let mut incoming = Incoming::new(image);
            let mut taken = Ok(());
            snapshot.send(|chunk| {
                taken = incoming.take(&chunk);
                taken.is_ok()
            })?;
            taken?;
            incoming.finish()
        }
    }
}
