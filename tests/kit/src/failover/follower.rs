//! A client's view of the primary.

use std::net::SocketAddr;
use std::sync::Arc;

use tenure_client::{Client, Error, PrimaryWatcher};
use tenure_core::values::ServiceName;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::moment::Moment;

/// The latest announcement of a primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Named {
    /// `None` while no primary serves.
    pub address: Option<SocketAddr>,
    /// When the announcement arrived.
    pub at: Moment,
}

/// Tracks the primary until dropped.
#[derive(Debug)]
pub struct Follower {
    /// The latest announcement.
    pub named: watch::Receiver<Named>,
    /// A writer signals this to make the follower ask for the primary again. Only Sentinel needs
    /// this.
    pub suspect: Arc<Notify>,
    /// Dropping these tasks ends the subscription.
    _tasks: JoinSet<()>,
}

impl Follower {
    /// Wraps `tasks` that update `named`.
    #[must_use]
    pub fn new(named: watch::Receiver<Named>, suspect: Arc<Notify>, tasks: JoinSet<()>) -> Self {
        Self {
            named,
            suspect,
            _tasks: tasks,
        }
    }

    /// Names the same address for ever.
    #[must_use]
    pub fn fixed(address: SocketAddr) -> Self {
        let (_, named) = watch::channel(Named {
            address: Some(address),
            at: Moment::now(),
        });
        Self::new(named, Arc::new(Notify::new()), JoinSet::new())
    }

    /// Follows a service through Tenure's watch.
    ///
    /// # Errors
    /// No server answers. A retry is safe.
    pub async fn of(client: &Client, service: &ServiceName) -> Result<Self, Error> {
        let follow = client.follow(service).await?;
        let (teller, named) = watch::channel(Named {
            address: address_of(&follow),
            at: Moment::now(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(pass_on(follow, teller));
        Ok(Self::new(named, Arc::new(Notify::new()), tasks))
    }
}

fn address_of(follow: &PrimaryWatcher) -> Option<SocketAddr> {
    follow.current()?.endpoint.as_str().parse().ok()
}

/// Publishes each change until the watch ends.
async fn pass_on(mut follow: PrimaryWatcher, teller: watch::Sender<Named>) {
    while follow.changed().await.is_ok() {
        tell(&teller, address_of(&follow));
    }
}

/// Publishes the primary, if it has changed.
pub fn tell(teller: &watch::Sender<Named>, address: Option<SocketAddr>) {
    teller.send_if_modified(|named| {
        let news = named.address != address;
        if news {
            *named = Named {
                address,
                at: Moment::now(),
            };
        }
        news
    });
}
