//! The four steps of a write: upload, stage, report and commit. And the removal of an item.

use super::{
    Condition, Gateway, Gathered, NEEDED_WITHIN, PendingReplies, Placement, Reply, SPARE_WITHIN,
    Written, no_such_item,
};
use crate::git::Push;
use crate::item::{StoredVersion, VersionId};
use crate::peer::{ItemRequest, Peer, PeerRequest, WriteAttempt};
use crate::stream::{self, IDLE_MAX, Pipe};
use crate::{Error, ErrorKind, random};
use axum::body::BodyDataStream;
use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use std::{collections::BTreeMap, time::Duration};
use tenure_client::copies::{ItemRefusal, Reported};
use tenure_core::copies::ItemName;
use tenure_core::values::grammar::counted;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a write goes on when other writes come first.
const RACE_FOR: Duration = Duration::from_secs(60);
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(640);
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(FIRST_BACKOFF)
    .with_max_delay(BACKOFF_MAX)
    .without_max_times();

/// Data that enough storage nodes have received.
struct Upload {
    write_id: u64,
    /// The storage nodes that have the data.
    peers: Vec<Peer>,
    /// The time that each later step may take.
    step_timeout: Duration,
}

/// A storage node to which an upload is under way.
struct Recipient<'a> {
    peer: &'a Peer,
    pipe: Pipe,
    began: Instant,
    /// How long the upload has waited for this node although enough others were ready.
    waited: Duration,
}

/// A write that the catalog has accepted.
struct AcceptedWrite {
    stored: StoredVersion,
    copies: usize,
}

impl Gateway {
    /// Writes a file, or with `push` a pack. Returns once the catalog has the write.
    pub(crate) async fn write(
        &self,
        name: &ItemName,
        data: &mut BodyDataStream,
        push: Option<&Push>,
        condition: Condition,
    ) -> Result<Written, Error> {
        let placement = self.place(name).await?;
        let write_id = random()?;
        let outcome = async {
            condition.check(name, Some(&placement))?;
            let upload = self.upload(name, write_id, &placement, data).await?;
            self.stage_and_report(name, &upload, push, condition).await
        }
        .await;

        // After a failure, the commit has no id, and only deletes the upload.
        let accepted = outcome.as_ref().ok();
        let commit = ItemRequest::Commit {
            write_id,
            id: accepted.map(|accepted| accepted.stored.id),
        };
        let request = PeerRequest::Item(name.clone(), commit);
        let commits = self.ask_all::<()>(&placement.writable, &request, &Bytes::new());
        let needed = accepted.map_or(1, |accepted| accepted.copies);
        self.stragglers
            .gather(commits, &placement.writable, needed, SPARE_WITHIN)
            .await;

        match outcome {
            Ok(AcceptedWrite { stored, copies }) => {
                Ok(Written::new(name, stored.id, stored.size, copies))
            }
            Err(error) => {
                self.unplace(name, &placement).await;
                Err(error)
            }
        }
    }

    /// Fails if a write needs more storage nodes than are `available`; `error` says why others are
    /// not. Returns how many it needs.
    fn ensure_enough_nodes(
        &self,
        name: &ItemName,
        available: usize,
        error: Option<Error>,
    ) -> Result<usize, Error> {
        let needed = self.node_list.lock().write_min.max(1);
        if available >= needed {
            return Ok(needed);
        }
        let too_few = format!(
            "a write of {name} needs {} (`write_min`), but {available} could store it",
            counted(needed, "storage node")
        );
        let Some(error) = error else {
            return Err(ErrorKind::Unavailable.error(format!(
                "{too_few}. `tenure copies status` shows the state of each storage node"
            )));
        };
        let kind = match error.kind {
            // More storage nodes would not have helped.
            ErrorKind::Raced | ErrorKind::Invalid | ErrorKind::Denied => return Err(error),
            ErrorKind::Unexpected | ErrorKind::Full => error.kind,
            ErrorKind::Unavailable | ErrorKind::Damaged | ErrorKind::Absent => {
                ErrorKind::Unavailable
            }
        };
        Err(error
            .with_kind(kind)
            .reword(|why| format!("{too_few}; {why}")))
    }

    /// Streams the data to all storage nodes.
    async fn upload(
        &self,
        name: &ItemName,
        write_id: u64,
        placement: &Placement,
        data: &mut BodyDataStream,
    ) -> Result<Upload, Error> {
        let needed = self.ensure_enough_nodes(name, placement.writable.len(), None)?;
        let request = PeerRequest::Item(
            name.clone(),
            ItemRequest::Upload(placement.attempt(write_id)),
        );
        let mut pipes = Vec::new();
        let mut pending = PendingReplies::<()>::new();
        for peer in &placement.writable {
            let (pipe, body) = stream::pipe();
            pending.spawn(self.ask_one(peer, &request, body));
            pipes.push(Recipient {
                peer,
                pipe,
                began: Instant::now(),
                waited: Duration::ZERO,
            });
        }
        let bytes = self.send_to_all(data, pipes, needed).await?;
        // A disk syncs, and git indexes, at least a megabyte a second.
        let step_timeout = NEEDED_WITHIN + Duration::from_micros(bytes);
        let Gathered { replies, error, .. } = self
            .stragglers
            .gather(pending, &placement.writable, needed, step_timeout)
            .await;
        self.ensure_enough_nodes(name, replies.len(), error)?;
        Ok(Upload {
            write_id,
            peers: replies.into_iter().map(|reply| reply.peer).collect(),
            step_timeout,
        })
    }

    /// Sends the data to each recipient, and leaves out those that fail or fall behind. Gives up
    /// when fewer than `needed` remain. Returns the number of bytes that it has read.
    async fn send_to_all(
        &self,
        data: &mut BodyDataStream,
        mut recipients: Vec<Recipient<'_>>,
        needed: usize,
    ) -> Result<u64, Error> {
        let mut bytes = 0;
        while recipients.len() >= needed {
            let chunk = stream::next(data, IDLE_MAX).await?;
            bytes += chunk.as_ref().map_or(0, Bytes::len) as u64;
            recipients = self.send_chunk(&chunk, recipients, needed, bytes).await;
            if chunk.is_none() {
                break;
            }
        }
        // Pipes that are dropped before the end of the data give their storage nodes an error.
        Ok(bytes)
    }

    /// Sends one chunk, or with None the end of the data. Returns the recipients that have taken
    /// it.
    async fn send_chunk<'a>(
        &self,
        chunk: &Option<Bytes>,
        recipients: Vec<Recipient<'a>>,
        needed: usize,
        bytes: u64,
    ) -> Vec<Recipient<'a>> {
        // When enough recipients had the chunk. Each other one holds the write up from then on.
        let enough_at = &watch::Sender::new(None::<Instant>);
        let send = |mut recipient: Recipient<'a>| async move {
            let allowance =
                self.stragglers
                    .allowance(recipient.peer, bytes, recipient.began.elapsed());
            let left = allowance.saturating_sub(recipient.waited);
            let out_of_time = async {
                drop(enough_at.subscribe().wait_for(Option::is_some).await);
                sleep(left).await;
            };
            let is_taken = tokio::select! {
                biased;
                is_taken = recipient.pipe.send_or_finish(chunk.clone(), NEEDED_WITHIN) => is_taken,
                () = out_of_time => {
                    self.stragglers.leave_behind(recipient.peer);
                    false
                }
            };
            recipient.waited += enough_at.borrow().map_or(Duration::ZERO, |at| at.elapsed());
            is_taken.then_some(recipient)
        };
        let mut sending = FuturesUnordered::from_iter(recipients.into_iter().map(send));
        let mut served = Vec::new();
        while let Some(recipient) = sending.next().await {
            served.extend(recipient);
            if served.len() >= needed && enough_at.borrow().is_none() {
                enough_at.send_replace(Some(Instant::now()));
            }
        }
        served
    }

    /// Stages the upload and reports it, until no other write comes first.
    async fn stage_and_report(
        &self,
        name: &ItemName,
        upload: &Upload,
        push: Option<&Push>,
        condition: Condition,
    ) -> Result<AcceptedWrite, Error> {
        let push = Bytes::from(serde_json::to_vec(&push)?);
        let began = Instant::now();
        let mut pauses = PAUSES.build();
        loop {
            let placement = self.place(name).await?;
            condition.check(name, Some(&placement))?;
            let mut peers = upload.peers.clone();
            peers.retain(|peer| placement.writable.contains(peer));
            let needed = self.ensure_enough_nodes(name, peers.len(), None)?;
            let request = PeerRequest::Item(
                name.clone(),
                ItemRequest::Stage(placement.attempt(upload.write_id)),
            );
            let staging = self.ask_all(&peers, &request, &push);
            let staged = self
                .stragglers
                .gather(staging, &peers, needed, upload.step_timeout)
                .await;
            match self.report(name, &placement, staged).await {
                // Only a report that certainly had no effect is refused so. One whose answer was
                // lost is `Unavailable`.
                Err(error) if error.kind == ErrorKind::Raced && began.elapsed() < RACE_FOR => {}
                outcome => return outcome,
            }
            let percent = (random()? % 100) as u32;
            let pause = pauses.next().unwrap_or(BACKOFF_MAX);
            sleep(pause * percent / 100).await;
        }
    }

    /// Reports the version that most storage nodes have staged to the catalog, which decides.
    async fn report(
        &self,
        name: &ItemName,
        placement: &Placement,
        staged: Gathered<StoredVersion>,
    ) -> Result<AcceptedWrite, Error> {
        let Gathered {
            mut replies, error, ..
        } = staged;
        let winner = most_common_id(&replies);
        replies.retain(|reply| Some(reply.value.id) == winner);
        self.ensure_enough_nodes(name, replies.len(), error)?;
        // A write needs at least one storage node.
        let stored = replies[0].value;
        let reported = Reported {
            item: name.clone(),
            replaces: placement.located.version,
            version: stored.id.version,
            checksum: stored.id.checksum(),
            size: stored.size,
            storage_nodes: replies.iter().map(|reply| reply.peer.node).collect(),
            directories: replies.iter().map(|reply| reply.value.directory).collect(),
        };
        match self.copies.report(&[reported]).await?.pop() {
            Some(Ok(accepted)) => Ok(AcceptedWrite {
                stored,
                copies: accepted.usable.into(),
            }),
            Some(Err(refusal @ ItemRefusal::TooFewCopies { .. })) => {
                Err(ErrorKind::Unavailable.caused_by(refusal))
            }
            Some(Err(refusal @ ItemRefusal::ChecksumLength { .. })) => {
                Err(ErrorKind::Invalid.caused_by(refusal))
            }
            Some(Err(refusal)) => Err(ErrorKind::Raced.caused_by(refusal)),
            None => Err(no_result()),
        }
    }

    /// Removes an item. Its storage nodes move their copies to the trash soon afterwards.
    pub(crate) async fn remove_from_catalog(
        &self,
        name: &ItemName,
        condition: Condition,
    ) -> Result<(), Error> {
        let placement = self.locate(name).await?;
        condition.check(name, placement.as_ref())?;
        let placement = placement.ok_or_else(|| no_such_item(ErrorKind::Absent, name))?;
        let mut results = self
            .copies
            .remove(&[(name.clone(), placement.located.version)])
            .await?;
        match results.pop() {
            Some(Ok(()) | Err(ItemRefusal::NoSuchItem(_))) => Ok(()),
            Some(Err(refusal)) => Err(ErrorKind::Raced.caused_by(refusal)),
            None => Err(no_result()),
        }
    }
}

fn no_result() -> Error {
    ErrorKind::Unavailable.error(
        "Tenure's leader did not say whether the change was made. Check the item before you \
        try again",
    )
}

fn most_common_id(staged: &[Reply<StoredVersion>]) -> Option<VersionId> {
    let mut counts = BTreeMap::<VersionId, usize>::new();
    for reply in staged {
        *counts.entry(reply.value.id).or_default() += 1;
    }
    let (id, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    Some(id)
}

impl Placement {
    fn attempt(&self, write_id: u64) -> WriteAttempt {
        WriteAttempt {
            write_id,
            base: self.id,
            fresh: self.fresh.iter().map(|peer| peer.node).collect(),
            version: self.next_version,
        }
    }
}

impl Condition {
    pub(crate) fn check(self, name: &ItemName, placement: Option<&Placement>) -> Result<(), Error> {
        let current = placement
            .filter(|placement| placement.has_data())
            .map(|placement| placement.located.version);
        match (self, current) {
            (Self::Any, _) | (Self::Absent, None) | (Self::Present, Some(_)) => Ok(()),
            (Self::Version(wanted), Some(current)) if wanted == current => Ok(()),
            (Self::Absent, Some(current)) => Err(ErrorKind::Unexpected.error(format!(
                "{name} already exists, at version {current}, so nothing was changed"
            ))),
            (Self::Version(wanted), Some(current)) => Err(ErrorKind::Unexpected.error(format!(
                "{name} \
             exists, at version {current} instead of the expected version {wanted}, \
             so nothing was changed. Read the item again before you retry"
            ))),
            (Self::Present | Self::Version(_), None) => {
                Err(no_such_item(ErrorKind::Unexpected, name))
            }
        }
    }
}
