//! What a store supplies so that a proxy can keep a client's connection while it replaces the one
//! to the instance.

use std::io;

use tokio::net::TcpStream;

use super::DriverFuture;

/// Follows the protocol on one client's connection. Durability never depends on it: the proxy holds
/// every reply.
pub trait Session: Send + Sync {
    /// Notes that the following requests go to this primary.
    fn attach(&mut self, _primary: PrimaryId) {}

    /// Notes the first bytes of `requests` as forwarded, and returns their number. It may spoil a
    /// request to which this primary would give a wrong reply, so that the client gets an error.
    fn forward(&mut self, requests: &mut [u8], how: Forward) -> usize;

    /// Notes that the client gets these bytes. Returns the ones that it is to get in their place,
    /// if they differ.
    fn deliver(&mut self, replies: &[u8]) -> Option<Vec<u8>>;

    /// What the client is waiting for.
    fn activity(&self) -> SessionActivity;

    /// Whether the session matches each reply to its request. If not, [`Self::activity`] is a
    /// guess.
    fn is_followed(&self) -> bool {
        false
    }

    /// Whether the client waits for messages. It learns only from a reset that it may have missed
    /// some.
    fn is_subscribed(&self) -> bool {
        false
    }

    /// Whether the client keeps values until the instance tells it that they have changed.
    fn caching(&self) -> Caching {
        Caching::Unknown
    }

    /// Whether these replies, which were not delivered, may say that the instance took no writes
    /// just then.
    fn is_refusal(&self, _replies: &[u8]) -> bool {
        false
    }

    /// Whether the client is blocked in a request that could be repeated at another primary, once
    /// [`Barrier::recall`](super::Barrier::recall) has ended it.
    fn can_be_recalled(&self) -> bool {
        false
    }

    /// Takes back all unanswered requests, and returns them for another connection. `undelivered`
    /// are their replies, which the proxy discards. Changes nothing and returns None unless each
    /// request has a reply which shows that it had no effect, or if the session has a state that
    /// [`Self::restore`] cannot bring back.
    fn rewind(&mut self, _undelivered: &[u8], _cause: Interruption) -> Option<Vec<u8>> {
        None
    }

    /// Gives a new connection the state of the session, such as its login.
    ///
    /// # Errors
    /// The connection broke, or the instance refused. The client's connection must end then.
    fn restore<'a>(&'a self, _instance: &'a mut TcpStream) -> DriverFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// What these replies contain, which a client that has gone will never get.
    fn leftover(&self, _undelivered: &[u8]) -> Leftover {
        Leftover::Nothing
    }

    /// Puts a [`Leftover::Job`] back into its queue, on a new connection and with the client's
    /// login. It has no time limit.
    ///
    /// # Errors
    /// [`PutBackError`] says whether a retry is safe.
    fn put_back<'a>(
        &'a self,
        _undelivered: &'a [u8],
        _instance: &'a mut TcpStream,
    ) -> DriverFuture<'a, Result<(), PutBackError>> {
        Box::pin(async { Err(PutBackError::Unanswered(io::ErrorKind::Unsupported.into())) })
    }
}

/// Makes the [`Session`] of each client of one proxy.
pub type Sessions = Box<dyn Fn() -> Box<dyn Session> + Send + Sync>;

/// Tells the processes of a store apart, in the same way at every proxy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PrimaryId(pub u64);

/// Whether a client relies on the instance to invalidate the values that it has cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caching {
    /// It has not asked for invalidations.
    No,
    /// The session cannot read all requests.
    Unknown,
    /// It has asked for invalidations, or receives those of another connection.
    Yes,
}

/// What a client that has gone leaves behind in the proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leftover {
    /// Nothing that a blocked request has taken out of the store.
    Nothing,
    /// Only the rest of the reply can tell.
    Incomplete,
    /// A job for [`Session::put_back`].
    Job,
    /// Perhaps a job, which the session cannot put back.
    Irreversible,
}

/// Why a job was not put back.
#[derive(Debug, thiserror::Error)]
pub enum PutBackError {
    /// The job is certainly not in its queue, so a retry is safe.
    #[error("{0}")]
    Refused(#[source] io::Error),
    /// The job may be in its queue, so a retry could make it run twice.
    #[error("the primary did not reply when the proxy put it back ({0})")]
    Unanswered(#[source] io::Error),
}

/// How much of a client's requests the proxy forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forward {
    /// Everything.
    All,
    /// Only the rest of a request or of a transaction that has begun.
    Unfinished,
}

/// What a client is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionActivity {
    /// Nothing.
    Idle,
    /// A reply that may take any time, such as the next job of a queue.
    Blocked,
    /// A reply that comes at once, or the end of its own transaction.
    Busy,
}

/// Why the proxy needs another connection to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// The primary has announced a pause, so the next connection may lead to another process.
    Switchover,
    /// The primary has refused writes for a moment, and has kept its role and its data.
    Refusal,
}

/// The session of an unknown or encrypted protocol. It knows only who spoke last.
#[derive(Debug, Default)]
pub struct Opaque {
    awaits_reply: bool,
}

impl Session for Opaque {
    fn forward(&mut self, requests: &mut [u8], how: Forward) -> usize {
        if how == Forward::Unfinished {
            return 0;
        }
        self.awaits_reply = true;
        requests.len()
    }

    fn deliver(&mut self, _: &[u8]) -> Option<Vec<u8>> {
        self.awaits_reply = false;
        None
    }

    fn activity(&self) -> SessionActivity {
        if self.awaits_reply {
            SessionActivity::Blocked
        } else {
            SessionActivity::Idle
        }
    }
}
