//! Follows the primary of one service.

mod primacy;

use crate::{
    Client, Error,
    watch::{Freshness, Pair, watch_service},
};
use primacy::primacy_of;
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tenure_core::records::ServiceKind;
use tenure_core::state::RecordKind;
use tenure_core::values::{Endpoint, Epoch, Member, ServiceName};
use tokio::{sync::watch, task::JoinHandle};
use tokio_stream::{Stream, wrappers::WatchStream};

/// An assigned primary and its address.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Primary {
    /// The address of the instance.
    pub endpoint: Endpoint,
    /// The fencing token. Send it with every request that only the primary may carry out.
    pub epoch: Epoch,
    /// The node, with the incarnation in which it became primary.
    pub member: Member,
}

/// The state of a service's primary.
///
/// A change of primary has two steps: first the cluster decides it, then the new primary confirms
/// that it serves. During the few milliseconds between them, no instance takes writes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Primacy {
    /// The service has no primary, or was removed.
    Nobody,
    /// This instance is assigned as primary. It has not confirmed that it takes writes, or reports
    /// that it takes none.
    Moved(Primary),
    /// This instance has confirmed that it takes writes in this epoch.
    Serves(Primary),
}

impl Primacy {
    /// The primary that has confirmed that it takes writes.
    #[must_use]
    pub fn serves(&self) -> Option<&Primary> {
        match self {
            Self::Serves(primary) => Some(primary),
            Self::Moved(_) | Self::Nobody => None,
        }
    }

    /// The assigned primary, even if it has not confirmed.
    #[must_use]
    pub fn assigned(&self) -> Option<&Primary> {
        match self {
            Self::Serves(primary) | Self::Moved(primary) => Some(primary),
            Self::Nobody => None,
        }
    }
}

/// Follows the primary of one service. [`Client::follow`](crate::Client::follow) returns it.
///
/// It watches in the background until it is dropped, and moves to another server when the watched
/// one fails. It never returns an older state than before.
///
/// As a [`Stream`], it yields the present state and then each change, independently of
/// [`changed`](Self::changed). Quick changes may be merged into one. The stream ends only after it
/// has yielded an error.
#[derive(Debug)]
pub struct PrimaryWatcher {
    primacy: watch::Receiver<Primacy>,
    ended: watch::Receiver<Option<Error>>,
    /// None once the stream has yielded its error.
    stream: Option<WatchStream<Primacy>>,
    freshness: Freshness,
    task: JoinHandle<()>,
}

impl Drop for PrimaryWatcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PrimaryWatcher {
    pub(crate) async fn begin(client: &Client, service: ServiceName) -> Result<Self, Error> {
        let kinds = [RecordKind::Assignment, RecordKind::Instance];
        let (pair, first) = watch_service(client, service, ServiceKind::Primary, &kinds).await?;
        let (tell, primacy) = watch::channel(primacy_of(&first));
        let freshness = pair.freshness();
        let (tell_end, ended) = watch::channel(None);
        let task = tokio::spawn(async move {
            let error = follow(pair, &tell).await;
            tell_end.send_replace(Some(error));
        });
        Ok(Self {
            stream: Some(WatchStream::new(primacy.clone())),
            freshness,
            primacy,
            ended,
            task,
        })
    }

    /// The primary that has confirmed that it takes writes in the current epoch. None while the
    /// role moves, when there is no primary, and when the service was removed. Hold writes back
    /// then, and wait with [`PrimaryWatcher::changed`] or [`PrimaryWatcher::serving`].
    ///
    /// Without agents, the instances of a service never confirm. Use [`PrimaryWatcher::assigned`]
    /// there.
    #[must_use]
    pub fn current(&self) -> Option<Primary> {
        self.primacy.borrow().serves().cloned()
    }

    /// The assigned primary, even if it has not confirmed.
    #[must_use]
    pub fn assigned(&self) -> Option<Primary> {
        self.primacy.borrow().assigned().cloned()
    }

    /// The last known state of the primary.
    #[must_use]
    pub fn primacy(&self) -> Primacy {
        self.primacy.borrow().clone()
    }

    /// How old the watcher's knowledge may be: it has every change that was committed longer ago
    /// than this.
    ///
    /// Servers confirm an unchanged state about once a second. The age keeps growing while no
    /// server answers, and while those that answer are cut off from the leader. It does not include
    /// the time that the latest update spent in queues on its way here, so it cannot replace the
    /// epoch as a fencing token.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.freshness.age()
    }

    /// Waits until the state has changed since the last call: the role has moved, or the new
    /// primary serves. Quick changes may be merged into one. You may drop the future and call
    /// again; no change is lost.
    ///
    /// # Errors
    /// As for [`Watch::next`](crate::Watch::next). A retry does not help.
    pub async fn changed(&mut self) -> Result<(), Error> {
        if self.primacy.changed().await.is_ok() {
            return Ok(());
        }
        Err(self.why_it_ended())
    }

    /// Waits for a primary that takes writes, and returns it. You may drop the future and call
    /// again.
    ///
    /// # Errors
    /// As for [`PrimaryWatcher::changed`].
    pub async fn serving(&mut self) -> Result<Primary, Error> {
        let serves = self.primacy.wait_for(|now| now.serves().is_some()).await;
        let serves = serves.ok().and_then(|now| now.serves().cloned());
        match serves {
            Some(primary) => Ok(primary),
            None => Err(self.why_it_ended()),
        }
    }

    /// The task stores its error before it closes the channel of the states.
    fn why_it_ended(&self) -> Error {
        let error = self.ended.borrow().clone();
        error.unwrap_or_else(|| Error::Invalid("the runtime was shut down".to_owned()))
    }
}

impl Stream for PrimaryWatcher {
    type Item = Result<Primacy, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(stream) = &mut self.stream else {
            return Poll::Ready(None);
        };
        let next = ready!(Pin::new(stream).poll_next(context));
        if next.is_none() {
            self.stream = None;
        }
        Poll::Ready(Some(next.ok_or_else(|| self.why_it_ended())))
    }
}

/// Reports every change until the watch ends.
async fn follow(mut pair: Pair, tell: &watch::Sender<Primacy>) -> Error {
    loop {
        let primacy = match pair.next().await {
            Ok(records) => primacy_of(records),
            Err(error) => return error,
        };
        tell.send_if_modified(|current| {
            let differs = *current != primacy;
            *current = primacy;
            differs
        });
    }
}
