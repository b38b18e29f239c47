//! Reads, writes and deletes items for users, on whichever nodes hold them.

mod read;
mod write;

pub use read::ReadItem;
pub use write::Written;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_client::copies::ItemName;
use tenure_client::copies::{ItemRefusal, Located, Locations};
use tenure_client::{Consistency, Error};
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::remote;

/// Time limit for a request with all retries. It leaves time for the election of a new leader.
const WITHIN: Duration = Duration::from_secs(15);
/// Pause after the first failed attempt. Each further failure doubles it.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
/// The longest pause.
const PAUSE_LONGEST: Duration = Duration::from_millis(500);

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GatewayError {
    /// The item does not exist.
    #[error("item {0} does not exist")]
    NotFound(ItemName),
    /// The cluster refused the request. A retry cannot help.
    #[error("{0}")]
    Refused(String),
    /// The time limit has passed. The change may have been made. A retry is safe.
    #[error("not done within {within:?}: {last}", within = WITHIN)]
    TooLate {
        /// Why the last attempt failed.
        last: String,
    },
}

/// A failed attempt.
enum Attempt {
    /// Another attempt may succeed.
    Again(String),
    /// No other attempt can succeed.
    Final(GatewayError),
}

impl Attempt {
    fn again(why: impl ToString) -> Self {
        Self::Again(why.to_string())
    }
}

impl From<Error> for Attempt {
    fn from(error: Error) -> Self {
        if let Error::Invalid(_) = error {
            return Self::Final(GatewayError::Refused(error.to_string()));
        }
        // Every request names the version that it replaces. So repeating it is harmless.
        Self::Again(error.to_string())
    }
}

/// Serves requests for items.
#[derive(Debug, Clone)]
pub struct Gateway {
    node: Arc<Node>,
}

impl Gateway {
    /// A gateway on this node.
    #[must_use]
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    fn node(&self) -> &Node {
        &self.node
    }

    /// Deletes an item.
    ///
    /// # Errors
    /// [`GatewayError`] when the item does not exist, the cluster refuses the request, or the time limit passes.
    pub async fn delete(&self, item: &ItemName) -> Result<(), GatewayError> {
        let mut patience = Patience::new();
        loop {
            match self.delete_once(item).await {
                Ok(()) => return Ok(()),
                Err(failed) => patience.after(failed).await?,
            }
        }
    }

    async fn delete_once(&self, item: &ItemName) -> Result<(), Attempt> {
        let locations = self.locate(item).await?;
        let located = found(item, &locations)?;
        let wanted = [(item.clone(), located.version)];
        let removed = self.node.copies.remove(&wanted).await?;
        match only(removed)? {
            Ok(()) => {}
            Err(ItemRefusal::NoSuchItem(_)) => {}
            Err(refusal) => return Err(Attempt::again(refusal)),
        }
        // The cluster orders the holders to delete their copies. Telling them now frees the space sooner.
        // Another writer may already use the name again, with a later version.
        let later = located.version.saturating_add(1);
        self.settle(item, later, &locations, located).await;
        Ok(())
    }

    async fn locate(&self, item: &ItemName) -> Result<Locations, Attempt> {
        let (copies, zone) = (&self.node.copies, self.node.zone.as_ref());
        let items = std::slice::from_ref(item);
        Ok(copies
            .locate(items, zone, Consistency::Linearizable)
            .await?)
    }

    /// Tells the holders of an item which version the item has now, so that they delete earlier ones. A node
    /// that misses this does so in its next sweep.
    async fn settle(&self, item: &ItemName, version: u64, at: &Locations, located: &Located) {
        let nodes = located.writable.iter();
        let told = nodes.filter_map(|node| {
            let at = at.endpoint(*node)?;
            Some(remote::settle(at, item.as_str(), version))
        });
        for told in join_all(told).await {
            if let Err(why) = told {
                tracing::debug!(%item, %why, "cannot send the new version to a node");
            }
        }
    }
}

/// The holders of the only item in an answer.
fn found<'a>(item: &ItemName, locations: &'a Locations) -> Result<&'a Located, Attempt> {
    match locations.items.first() {
        Some(Ok(located)) => Ok(located),
        Some(Err(ItemRefusal::NoSuchItem(_))) => {
            Err(Attempt::Final(GatewayError::NotFound(item.clone())))
        }
        Some(Err(refusal)) => Err(refused(refusal)),
        None => Err(Attempt::again("the answer is empty")),
    }
}

/// The only element of an answer.
fn only<T>(answers: Vec<T>) -> Result<T, Attempt> {
    let mut answers = answers.into_iter();
    answers
        .next()
        .ok_or_else(|| Attempt::again("the answer is empty"))
}

/// Whether another attempt can help after a refusal.
fn refused(refusal: &ItemRefusal) -> Attempt {
    match refusal {
        ItemRefusal::BadName(_)
        | ItemRefusal::TooMany { .. }
        | ItemRefusal::BadWanted(_)
        | ItemRefusal::ChecksumLength { .. }
        | ItemRefusal::Unknown(_) => Attempt::Final(GatewayError::Refused(refusal.to_string())),
        ItemRefusal::NoSuchItem(_)
        | ItemRefusal::NoSuchNode(_)
        | ItemRefusal::NodeKnown(_)
        | ItemRefusal::NodeTakesNone(_)
        | ItemRefusal::NotACopy { .. }
        | ItemRefusal::AlreadyACopy { .. }
        | ItemRefusal::Changed { .. }
        | ItemRefusal::OldVersion { .. }
        | ItemRefusal::ChecksumDiffers { .. }
        | ItemRefusal::NothingToCompare(_)
        | ItemRefusal::TooFewCopies { .. }
        | ItemRefusal::CopyNeeded { .. }
        | ItemRefusal::WouldLeaveTooFew { .. } => Attempt::again(refusal),
    }
}

/// The retries of one request.
struct Patience {
    until: Instant,
    pause: Duration,
}

impl Patience {
    fn new() -> Self {
        Self {
            until: Instant::now() + WITHIN,
            pause: PAUSE_FIRST,
        }
    }

    /// Waits until the next attempt.
    ///
    /// # Errors
    /// [`GatewayError`] when there is no next attempt.
    async fn after(&mut self, failed: Attempt) -> Result<(), GatewayError> {
        let last = match failed {
            Attempt::Final(error) => return Err(error),
            Attempt::Again(why) => why,
        };
        if Instant::now() + self.pause >= self.until {
            return Err(GatewayError::TooLate { last });
        }
        tracing::debug!(why = last, "a request is retried");
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_LONGEST);
        Ok(())
    }
}
