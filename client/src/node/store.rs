//! What a service with data of its own implements.

use super::Validity;
use futures::future::BoxFuture;
use std::io;
use tenure_core::{Endpoint, Epoch, HistoryId, Position, Rejoin};

/// One instance of a service with data. The node reads its facts, gives it a goal, and reads again. Only the facts
/// prove that a goal is reached.
///
/// The store does its own replication. Tenure decides who is primary, and picks a successor that has every
/// acknowledged write. `client/examples/store.rs` is a whole store.
///
/// The node calls these methods on its own thread, one at a time. They must not block that thread, or the lease
/// runs out. The node may drop any of their futures, such as for a fence.
pub trait Store: Send + 'static {
    /// Tells what the instance is now. The node calls this twice per heartbeat, and after each goal.
    ///
    /// # Errors
    /// The instance counts as failing, as it does after 1 s without an answer. Operators see the error. The leader
    /// replaces a primary that fails for 2 s.
    fn read(&mut self) -> impl Future<Output = io::Result<Facts>> + Send;

    /// Makes the instance what the goal says. No earlier goal may take effect after this has succeeded. The same goal
    /// may come again. The first goal is [`Goal::Idle`].
    ///
    /// # Errors
    /// The node assumes that any part may have taken effect, and tries again. So it does after 5 s without an answer.
    fn run(&mut self, goal: &Goal) -> impl Future<Output = io::Result<()>> + Send;

    /// Waits until the facts should be read at once. A store in another process uses this to tell of its exit.
    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Whether the instance at this endpoint answers. None means that the store cannot tell. The leader waits longer
    /// for a silent primary whose instance answers. That helps only a store in another process.
    fn answers(&mut self, _primary: &Endpoint) -> impl Future<Output = Option<bool>> + Send {
        async { None }
    }
}

/// What an instance must be.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Goal {
    /// Take writes while the lease is valid.
    #[non_exhaustive]
    Primary {
        /// Check this before each write. Its epoch names the history that the instance writes from now on.
        lease: Validity,
        /// Acknowledge a write only after this many of `replicas` have it.
        write_acks: usize,
        /// Only these instances may receive writes and confirm them. The list is empty for a moment at first.
        replicas: Vec<Endpoint>,
        /// Hold new writes back, or refuse them. A switchover is about to move the role.
        paused: bool,
    },
    /// Take no writes from clients. Copy the data of this primary, and of no other. Its history replaces the own one.
    #[non_exhaustive]
    Replica {
        /// Where the primary is reached.
        primary: Endpoint,
        /// The primary's epoch.
        epoch: Epoch,
    },
    /// Take no writes, and receive nothing. Keep the data.
    #[non_exhaustive]
    Idle {
        /// These instances may still receive and confirm the last writes. The list is empty except in a switchover.
        replicas: Vec<Endpoint>,
    },
}

/// What an instance is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// It is primary, paused or not.
    Primary {
        /// Whether enough replicas confirm writes now. `tenure status` says that the service serves only then.
        confirms: bool,
    },
    /// It follows a primary.
    Replica {
        /// Whether it is connected, and has caught up since it connected. Only then can it be trusted with a failover.
        linked: bool,
    },
    /// It takes no writes, and receives nothing.
    Idle,
    /// Its process has exited. The leader takes this as proof that it takes no writes.
    Gone,
}

/// What [`Store::read`] has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub(super) mode: Mode,
    pub(super) position: Position,
    pub(super) run: u64,
    pub(super) error: Option<String>,
    pub(super) rejoin: Option<Rejoin>,
    pub(super) has_resigned: bool,
}

impl Facts {
    /// The facts of a healthy instance that cannot tell its position. It counts in no proof that a failover loses nothing
    /// until [`Self::at`] or [`Self::empty`] says more.
    #[must_use]
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            position: Position::Unknown,
            run: 1,
            error: None,
            rejoin: None,
            has_resigned: false,
        }
    }

    /// Sets the position: the instance has the history of the primary of `epoch`, up to `offset`. The offset grows
    /// with each write. A new primary says its own epoch from its promotion on, and a replica once it has its data.
    #[must_use]
    pub fn at(mut self, epoch: Epoch, offset: u64) -> Self {
        self.position = Position::at(HistoryId::of_epoch(epoch), offset);
        self
    }

    /// Says that the instance has no data yet.
    #[must_use]
    pub fn empty(mut self) -> Self {
        self.position = Position::Empty;
        self
    }

    /// Sets the number of the store's run, for a store in another process. It must change whenever the instance may
    /// have lost acknowledged writes. 0 means unknown.
    #[must_use]
    pub fn in_run(mut self, run: u64) -> Self {
        self.run = run;
        self
    }

    /// Says why the instance cannot serve, such as a full disk. It counts as failing then.
    #[must_use]
    pub fn failing(mut self, why: impl ToString) -> Self {
        self.error = Some(why.to_string());
        self
    }

    /// Tells how the history of a former primary compared with its successor's. The receipt of the failover shows it,
    /// if the store says so right after [`Goal::Replica`].
    #[must_use]
    pub fn rejoined(mut self, rejoin: Rejoin) -> Self {
        self.rejoin = Some(rejoin);
        self
    }
}

/// A [`Store`] of any type.
pub(super) trait AnyStore: Send {
    fn read(&mut self) -> BoxFuture<'_, io::Result<Facts>>;
    fn run<'a>(&'a mut self, goal: &'a Goal) -> BoxFuture<'a, io::Result<()>>;
    fn changed(&mut self) -> BoxFuture<'_, ()>;
    fn answers<'a>(&'a mut self, primary: &'a Endpoint) -> BoxFuture<'a, Option<bool>>;
}

impl<S: Store> AnyStore for S {
    fn read(&mut self) -> BoxFuture<'_, io::Result<Facts>> {
        Box::pin(Store::read(self))
    }

    fn run<'a>(&'a mut self, goal: &'a Goal) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(Store::run(self, goal))
    }

    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(Store::changed(self))
    }

    fn answers<'a>(&'a mut self, primary: &'a Endpoint) -> BoxFuture<'a, Option<bool>> {
        Box::pin(Store::answers(self, primary))
    }
}
