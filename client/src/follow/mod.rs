//! Follows the primary of one service.

mod primacy;

use crate::{Error, shared::Shared, watch::Pair};
use primacy::primacy_of;
use std::sync::Arc;
use tenure_core::{Endpoint, Epoch, Filter, Member, RecordKind, ServiceName};
use tokio::{sync::watch, task::JoinHandle};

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
/// A change of primary has two steps: first the cluster decides it, then the new primary confirms that it
/// serves. During the few milliseconds between them, no instance takes writes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Primacy {
    /// The service has no primary, or does not exist.
    Nobody,
    /// This instance is assigned as primary. It has not confirmed that it takes writes, or reports that it
    /// takes none.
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
/// It watches in the background until it is dropped, and moves to another server when the watched one fails.
/// It never returns an older state than before.
#[derive(Debug)]
pub struct PrimaryWatcher {
    primacy: watch::Receiver<Primacy>,
    ended: watch::Receiver<Option<Error>>,
    task: JoinHandle<()>,
}

impl Drop for PrimaryWatcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PrimaryWatcher {
    pub(crate) async fn begin(shared: Arc<Shared>, service: ServiceName) -> Result<Self, Error> {
        let filter = Filter {
            kinds: [RecordKind::Assignment, RecordKind::Instance].into(),
            services: [service].into(),
        };
        let mut pair = Pair::new(shared, &filter);
        let (tell, primacy) = watch::channel(primacy_of(pair.first().await?));
        let (tell_end, ended) = watch::channel(None);
        let task = tokio::spawn(async move {
            let error = follow(pair, &tell).await;
            tell_end.send_replace(Some(error));
        });
        Ok(Self {
            primacy,
            ended,
            task,
        })
    }

    /// The primary that has confirmed that it takes writes in the current epoch. None while the role moves,
    /// when there is no primary, and when the service does not exist. Hold writes back then, and wait with
    /// [`PrimaryWatcher::changed`] or [`PrimaryWatcher::serving`].
    ///
    /// Without agents, the instances of a service never confirm. Use [`PrimaryWatcher::assigned`] there.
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

    /// Waits until the state has changed since the last call: the role has moved, or the new primary serves.
    /// Quick changes may be merged into one. You may drop the future and call again; no change is lost.
    ///
    /// # Errors
    /// As for [`Watch::next`](crate::Watch::next). A retry does not help.
    pub async fn changed(&mut self) -> Result<(), Error> {
        if self.primacy.changed().await.is_ok() {
            return Ok(());
        }
        Err(self.why_it_ended().await)
    }

    /// Waits for a primary that takes writes, and returns it. You may drop the future and call again.
    ///
    /// # Errors
    /// As for [`PrimaryWatcher::changed`].
    pub async fn serving(&mut self) -> Result<Primary, Error> {
        let serves = self.primacy.wait_for(|now| now.serves().is_some()).await;
        let serves = serves.ok().and_then(|now| now.serves().cloned());
        match serves {
            Some(primary) => Ok(primary),
            None => Err(self.why_it_ended().await),
        }
    }

    async fn why_it_ended(&mut self) -> Error {
        let ended = self.ended.wait_for(Option::is_some).await;
        let error = ended.ok().and_then(|error| error.clone());
        error.unwrap_or_else(|| Error::Invalid("the runtime was shut down".to_owned()))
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
