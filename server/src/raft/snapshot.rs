//! Snapshots travel in chunks, in a separate call on a link's connection. So they delay neither
//! appends nor heartbeats. Each side holds at most a few chunks in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use openraft::raft::SnapshotResponse;
use tenure_proto::raft as pb;
use tenure_proto::raft::snapshot_chunk::{Body, Start};
use tenure_storage::types::{TypeConfig, Vote};
use tenure_storage::{SnapshotData, SnapshotInbox};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::error::LinkError;
use super::link::Link;
use super::{Raft, wire};

pub(super) type Data = SnapshotData;
pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, Data>;

/// Sends a snapshot. Fails when the other server neither takes a chunk nor answers for
/// `time_limit`.
pub(super) async fn send(
    link: &Arc<Link>,
    vote: Vote,
    snapshot: Snapshot,
    time_limit: Duration,
) -> Result<SnapshotResponse<TypeConfig>, LinkError> {
    let connection = link.connection().await?;
    let _hold = link.hold_log(snapshot.meta.last_log_id.map_or(0, |last| last.index));
    let (last_log, membership_log, membership) = wire::snapshot_meta_to_wire(&snapshot.meta);
    let start = Start {
        identity: Some(link.identity()),
        vote: Some(wire::vote_to_wire(&vote)),
        last_log,
        membership_log,
        membership: Some(membership),
    };
    let (taken, mut progress) = watch::channel(0_u64);
    let failed = Arc::new(AtomicBool::new(false));
    let chunks = messages(start, snapshot.snapshot.chunks(), taken, failed.clone());
    let mut client = connection.client();
    let mut answer = std::pin::pin!(client.install_snapshot(chunks));
    let response = loop {
        tokio::select! {
            answer = &mut answer => break answer,
            moved = timeout(time_limit, progress.changed()) => match moved {
                Ok(Ok(())) => {}
                // All chunks are sent, so wait for the answer.
                Ok(Err(_)) => match timeout(time_limit, &mut answer).await {
                    Ok(answer) => break answer,
                    Err(_) => return Err(LinkError::TimedOut(time_limit)),
                },
                Err(_) => return Err(LinkError::TimedOut(time_limit)),
            },
        }
    };
    if failed.load(Ordering::Relaxed) {
        return Err(LinkError::Failed("the snapshot could not be read".into()));
    }
    let response = response.map_err(|status| LinkError::Failed(status.message().to_owned()))?;
    let vote = wire::vote(response.into_inner().vote)
        .map_err(|error| LinkError::Failed(error.to_string()))?;
    Ok(SnapshotResponse::new(vote))
}

/// The messages of a transfer. When a chunk cannot be read, the stream ends early and `failed` is
/// set.
fn messages(
    start: Start,
    chunks: impl Stream<Item = Result<Bytes, tenure_storage::SnapshotError>> + Send + 'static,
    taken: watch::Sender<u64>,
    failed: Arc<AtomicBool>,
) -> impl Stream<Item = pb::SnapshotChunk> + Send + 'static {
    let first = stream::once(async move { Body::Start(start) });
    let rest = tokio_stream::StreamExt::map_while(chunks, move |chunk| match chunk {
        Ok(bytes) => {
            taken.send_modify(|count| *count += 1);
            Some(Body::Data(bytes))
        }
        Err(error) => {
            tracing::warn!(%error, "cannot send a snapshot to another server. Raft will try again; if this recurs, \
                check this server's disk");
            failed.store(true, Ordering::Relaxed);
            None
        }
    });
    first
        .chain(rest)
        .map(|body| pb::SnapshotChunk { body: Some(body) })
}

/// Reads the first message, which describes the snapshot.
pub(super) async fn start(chunks: &mut Streaming<pb::SnapshotChunk>) -> Result<Start, Status> {
    match chunks.message().await?.and_then(|first| first.body) {
        Some(Body::Start(start)) => Ok(start),
        Some(Body::Data(_)) | None => Err(Status::invalid_argument(
            "the first message of a snapshot must be its description",
        )),
    }
}

/// Receives the chunks and installs the snapshot.
pub(super) async fn receive(
    raft: &Raft,
    inbox: &SnapshotInbox,
    start: Start,
    mut chunks: Streaming<pb::SnapshotChunk>,
) -> Result<pb::SnapshotResponse, Status> {
    let malformed = |error: wire::Malformed| Status::invalid_argument(error.to_string());
    let meta = wire::snapshot_meta(&start).map_err(malformed)?;
    let vote = wire::vote(start.vote).map_err(malformed)?;
    let mut receiver = inbox.begin();
    while let Some(message) = timeout(CHUNK_TIMEOUT, chunks.message())
        .await
        .map_err(|_| Status::deadline_exceeded("timed out waiting for the next chunk"))??
    {
        match message.body {
            Some(Body::Data(bytes)) => receiver.write(bytes).await.map_err(unusable)?,
            Some(Body::Start(_)) | None => {
                return Err(Status::invalid_argument("a chunk without data"));
            }
        }
    }
    let snapshot = receiver.finish().await.map_err(unusable)?;
    let response = raft
        .install_full_snapshot(vote, Snapshot { meta, snapshot })
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(pb::SnapshotResponse {
        vote: Some(wire::vote_to_wire(&response.vote)),
    })
}

/// Time limit for the next chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

fn unusable(error: tenure_storage::SnapshotError) -> Status {
    tracing::warn!(%error, "cannot use the snapshot that the leader sent. The leader will send one again; if this \
        recurs, check the disks of both servers");
    Status::data_loss(error.to_string())
}
