//! What a store supplies so that a proxy can keep a client's connection while it replaces the one
//! to the instance.

use std::io;

use tokio::net::TcpStream;

use super::DriverFuture;

/// Follows the protocol on one client's connection. Durability never depends on it: the proxy holds
/// every reply.
pub trait Session: Send + Sync {
    /// Notes the first bytes of `requests` as forwarded, and returns their number.
    fn forward(&mut self, requests: &[u8], how: Forward) -> usize;

    /// Notes that the client gets these bytes.
    fn deliver(&mut self, replies: &[u8]);

    /// What the client is waiting for.
    fn activity(&self) -> SessionActivity;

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

    /// Gives a new connection the state of the session, such as its login. Returns what has arrived
    /// for the client.
    ///
    /// # Errors
    /// The connection broke, or the instance refused. The client's connection must end then.
    fn restore<'a>(
        &'a self,
        _instance: &'a mut TcpStream,
    ) -> DriverFuture<'a, io::Result<Vec<u8>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Whether a reply that begins with this byte says that the request of [`Self::undo`] has
    /// succeeded.
    fn is_undone(&self, _reply_type: u8) -> bool {
        false
    }

    /// The request that puts a job back into its queue, if `undelivered` has one for a client that
    /// has gone.
    fn undo(&self, _undelivered: &[u8]) -> Option<Vec<u8>> {
        None
    }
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
    fn forward(&mut self, requests: &[u8], how: Forward) -> usize {
        if how == Forward::Unfinished {
            return 0;
        }
        self.awaits_reply = true;
        requests.len()
    }

    fn deliver(&mut self, _: &[u8]) {
        self.awaits_reply = false;
    }

    fn activity(&self) -> SessionActivity {
        if self.awaits_reply {
            SessionActivity::Blocked
        } else {
            SessionActivity::Idle
        }
    }
}
