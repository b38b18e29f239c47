//! Moves the bytes of one connection, and holds them back where it must. `connection.rs` decides
//! what each [`Stop`] means.

use std::cell::RefCell;
use std::io;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tenure_core::values::Endpoint;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep_until};

use super::dialer::Dialer;
use super::gate::{Gate, Pass};
use super::listener::{Socket, reset};
use super::output_commit::{OutputCommit, Participant, Ticket};
use crate::driver::{Forward, Interruption, Opaque, Session, SessionActivity};

const BUFFER_BYTES: usize = 128 * 1024;
/// A client that closes this soon after a request has not timed out. It relies on the request being
/// carried out, and may still want the reply.
const PROMPTLY: Duration = Duration::from_millis(20);
/// Any other client that has closed counts as gone this long after its request.
const GIVES_UP_AFTER: Duration = Duration::from_millis(250);
/// How often one request is repeated after a refusal.
const REPEATS_MAX: u8 = 6;
/// Each repetition waits this much longer than the one before. Redis may refuse for a second after
/// its replicas are back.
const REPEAT_STEP: Duration = Duration::from_millis(100);

thread_local! {
    /// All connections of a thread share one buffer. It stays in the processor's cache, and an idle
    /// connection needs none.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
}

/// Why no more bytes move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    ClientGone,
    /// The client has closed, and has the reply to each of its requests.
    Finished,
    InstanceClosed,
    InstanceBroke,
    /// The session was rewound, and needs another connection.
    Rewound,
}

/// The client's side of a connection. It may outlive several [`Upstream`]s.
pub(super) struct Downstream {
    pub(super) socket: Box<dyn Socket>,
    pub(super) session: Box<dyn Session>,
    /// Requests that were read and not forwarded.
    held: Vec<u8>,
    /// Replies that may go, but that the client has not taken yet.
    unsent: Vec<u8>,
    /// When the oldest held request arrived, or else the latest request.
    asked_at: Instant,
    /// Once the client has closed its side: the time from which it counts as gone.
    closed: Option<Pin<Box<Sleep>>>,
    /// The client takes no more replies. Its last requests must be carried out all the same.
    is_deaf: bool,
    /// How long the requests of a client that has closed promptly may wait.
    wait: Duration,
    repeats: u8,
}

/// The instance's side of a connection. Dropping it resets what is left of that connection.
pub(super) struct Upstream {
    pub(super) target: Endpoint,
    pub(super) stream: TcpStream,
    /// None if answers pass at once.
    pub(super) participant: Option<Participant>,
    /// Requests that were forwarded, but that the instance has not taken yet.
    unsent: Vec<u8>,
    /// At most one chunk of replies. The relay reads no more until it is gone.
    held: Option<(Vec<u8>, Hold)>,
    is_shut_down: bool,
    port: u16,
    pass: Pass,
    dialer: Arc<Dialer>,
}

/// What some replies wait for.
struct Hold {
    barrier: Option<Ticket>,
    delay: Option<Pin<Box<Sleep>>>,
}

impl Drop for Upstream {
    fn drop(&mut self) {
        // A reset leaves the port free, unless both sides have closed before it.
        reset(self.stream.as_fd());
        if self.is_shut_down {
            self.dialer.recycle(self.port);
        }
    }
}

impl Upstream {
    /// None if the gate has closed.
    pub(super) fn new(
        target: Endpoint,
        stream: TcpStream,
        commit: Option<Arc<OutputCommit>>,
        dialer: Arc<Dialer>,
        gate: &Arc<Gate>,
    ) -> Option<Self> {
        let own = stream.local_addr().unwrap_or(([0; 4], 0).into());
        Some(Self {
            pass: gate.enter(&target, own.port())?,
            target,
            stream,
            participant: commit.map(|commit| commit.enter(own)),
            unsent: Vec::new(),
            held: None,
            is_shut_down: false,
            port: own.port(),
            dialer,
        })
    }

    /// Makes the replies from now on wait for these barriers.
    pub(super) fn join(&mut self, commit: Arc<OutputCommit>) {
        let own = self.stream.local_addr().unwrap_or(([0; 4], 0).into());
        self.participant = Some(commit.enter(own));
    }

    /// Nobody chooses the end of a borrowed barrier, so such replies must go on waiting after it.
    /// One of them may confirm a commit that no replica has.
    pub(super) fn awaits_borrowed_barrier(&self) -> bool {
        let is_borrowed = |participant: &Participant| participant.commit.is_borrowed;
        self.held.is_some() && self.participant.as_ref().is_some_and(is_borrowed)
    }

    pub(super) fn undelivered(&self) -> &[u8] {
        self.held.as_ref().map_or(&[], |(replies, _)| replies)
    }

    /// Takes replies that somebody else has read from the stream.
    pub(super) fn hold(&mut self, replies: Vec<u8>) {
        let hold = Hold {
            barrier: self.participant.as_ref().map(Participant::ticket),
            delay: None,
        };
        self.held = Some((replies, hold));
    }

    /// Tells the instance that no request will follow.
    pub(super) fn shut_down(&mut self) {
        if !std::mem::replace(&mut self.is_shut_down, true) {
            let _a_read_shows_it =
                rustix::net::shutdown(&self.stream, rustix::net::Shutdown::Write);
        }
    }

    /// Ready once the held replies may go.
    pub(super) fn poll_released(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some((_, hold)) = &mut self.held else {
            return Poll::Ready(());
        };
        if let Some(delay) = &mut hold.delay {
            ready!(delay.as_mut().poll(context));
        }
        // Without a participant, the proxy is no longer durable.
        match hold.barrier.zip(self.participant.as_ref()) {
            Some((ticket, participant)) => participant.poll_confirmed(ticket, context),
            None => Poll::Ready(()),
        }
    }
}

impl Downstream {
    pub(super) fn new(socket: Box<dyn Socket>, wait: Duration) -> Self {
        Self {
            socket,
            session: Box::new(Opaque::default()),
            held: Vec::new(),
            unsent: Vec::new(),
            asked_at: Instant::now(),
            closed: None,
            is_deaf: false,
            wait,
            repeats: 0,
        }
    }

    /// Moves all bytes that may move. `delay` says until when to hold a chunk of replies
    /// that no session follows.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        upstream: &mut Upstream,
        how: Forward,
        delay: impl Fn(&[u8]) -> Option<Instant>,
    ) -> Poll<Stop> {
        // Requests come first, so that no job goes to a client whose close has already arrived.
        if let Poll::Ready(stop) = self.poll_requests(context, upstream, how) {
            return Poll::Ready(stop);
        }
        let was_blocked = self.session.activity() == SessionActivity::Blocked;
        let stop = self.poll_replies(context, upstream, delay);
        if upstream.held.is_none() && self.unsent.is_empty() {
            upstream.pass.delivered();
        }
        // Requests may have waited behind the one that was just answered.
        if was_blocked && self.has_requests() && self.session.activity() != SessionActivity::Blocked
        {
            context.waker().wake_by_ref();
        }
        if let Some(participant) = &mut upstream.participant {
            participant.set_busy(self.session.activity() == SessionActivity::Busy);
        }
        stop
    }

    /// Has a blocked request answered before the pause of a switchover, if it can be repeated then.
    pub(super) fn recall(&self, upstream: &mut Upstream) {
        if let Some(participant) = &mut upstream.participant
            && self.session.can_be_recalled()
        {
            participant.set_recalled(true);
        }
    }

    /// How long to wait before a refused request is repeated. None for the first repetition.
    pub(super) fn backoff(&self) -> Option<Duration> {
        (self.repeats > 1).then(|| REPEAT_STEP * u32::from(self.repeats - 1))
    }

    /// Whether requests wait in the proxy.
    pub(super) fn has_requests(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether the proxy itself keeps the client waiting.
    pub(super) fn is_held_up(&self, upstream: &Upstream) -> bool {
        self.has_requests() || upstream.held.is_some()
    }

    /// Whether the client has the reply to all that was forwarded.
    pub(super) fn is_answered(&self, upstream: &Upstream) -> bool {
        self.session.activity() == SessionActivity::Idle
            && upstream.held.is_none()
            && self.unsent.is_empty()
    }

    /// Puts the unanswered requests in front of the held ones. False if the session cannot go on
    /// elsewhere.
    pub(super) fn rewind(&mut self, upstream: &Upstream, cause: Interruption) -> bool {
        let Some(requests) = self.session.rewind(upstream.undelivered(), cause) else {
            return false;
        };
        self.held.splice(..0, requests);
        true
    }

    /// Keeps the client's requests while there is no instance. Ready if the client has gone.
    pub(super) fn poll_gone(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let _goes_on_later = self.poll_flush(context);
        while !self.has_given_up(context) {
            ready!(self.poll_read(context));
        }
        Poll::Ready(())
    }

    /// Ready once the client has taken the replies, or cannot take them.
    pub(super) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if ready!(flush(context, &mut *self.socket, &mut self.unsent)).is_err() {
            (self.is_deaf, self.unsent) = (true, Vec::new());
        }
        Poll::Ready(())
    }

    fn has_given_up(&mut self, context: &mut Context<'_>) -> bool {
        self.closed.as_mut().is_some_and(|timer| {
            timer.deadline() <= Instant::now() || timer.as_mut().poll(context).is_ready()
        })
    }

    /// A job must not go to a closed connection, and a request that its client has given up must
    /// not run much later. Nor must the instance go on with a large reply that nobody reads.
    fn is_gone(&mut self, context: &mut Context<'_>, upstream: &Upstream, how: Forward) -> bool {
        if self.closed.is_none() {
            return false;
        }
        if self.session.is_followed() && self.session.activity() == SessionActivity::Blocked {
            return self.is_held_up(upstream);
        }
        let is_stalled = how == Forward::Unfinished && self.is_held_up(upstream);
        (is_stalled || self.is_deaf) && self.has_given_up(context)
    }

    /// Reads one chunk of requests, or the client's close. A client that closes without reading its
    /// replies sends a reset, so an error is a close too.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.closed.is_some() || self.held.len() >= BUFFER_BYTES {
            return Poll::Pending;
        }
        let was_waiting = self.has_requests();
        let count = ready!(read(context, &mut *self.socket, |_, bytes| {
            self.held.extend_from_slice(bytes);
            bytes.len()
        }));
        if let Ok(1..) = count {
            // A `QUIT` after a timeout must not make the requests before it look fresh.
            if !was_waiting {
                self.asked_at = Instant::now();
            }
            return Poll::Ready(());
        }
        let grace = if self.asked_at.elapsed() < PROMPTLY {
            self.wait
        } else {
            GIVES_UP_AFTER
        };
        self.closed = Some(Box::pin(sleep_until(self.asked_at + grace)));
        self.is_deaf |= count.is_err();
        Poll::Ready(())
    }

    fn poll_requests(
        &mut self,
        context: &mut Context<'_>,
        upstream: &mut Upstream,
        how: Forward,
    ) -> Poll<Stop> {
        loop {
            if self.is_gone(context, upstream, how) {
                return Poll::Ready(Stop::ClientGone);
            }
            if ready!(flush(context, &mut upstream.stream, &mut upstream.unsent)).is_err() {
                // The instance's last replies may still be there to read.
                return Poll::Pending;
            }
            let forwarded = if self.held.is_empty() || !upstream.pass.admits(context) {
                0
            } else {
                self.session.forward(&mut self.held, how)
            };
            if forwarded > 0 {
                let rest = self.held.split_off(forwarded);
                upstream.unsent = std::mem::replace(&mut self.held, rest);
                continue;
            }
            if self.closed.is_some() && self.held.is_empty() {
                // Only then can a reset discard nothing. It is cheaper than a close.
                if self.session.is_followed() && self.is_answered(upstream) {
                    return Poll::Ready(Stop::Finished);
                }
                upstream.shut_down();
            }
            ready!(self.poll_read(context));
        }
    }

    fn poll_replies(
        &mut self,
        context: &mut Context<'_>,
        upstream: &mut Upstream,
        delay: impl Fn(&[u8]) -> Option<Instant>,
    ) -> Poll<Stop> {
        loop {
            ready!(self.poll_flush(context));
            // The client has not asked for a timeout now, and may have asked for none at all.
            if upstream
                .participant
                .as_ref()
                .is_some_and(Participant::is_recalled)
                && self.rewind(upstream, Interruption::Switchover)
            {
                return Poll::Ready(Stop::Rewound);
            }
            ready!(upstream.poll_released(context));
            if self.repeats < REPEATS_MAX
                && self.session.is_refusal(upstream.undelivered())
                && self.rewind(upstream, Interruption::Refusal)
            {
                self.repeats += 1;
                return Poll::Ready(Stop::Rewound);
            }
            if let Some((replies, _)) = upstream.held.take() {
                let replies = self.session.deliver(&replies).unwrap_or(replies);
                (self.unsent, self.repeats) = (replies, 0);
                if let Some(participant) = &mut upstream.participant {
                    participant.set_recalled(false);
                }
                continue;
            }
            let count = read(context, &mut upstream.stream, |context, bytes| {
                if bytes.is_empty() {
                    return 0;
                }
                upstream.pass.replied();
                let delay = (!self.session.is_followed()).then(|| delay(bytes));
                let hold = Hold {
                    barrier: upstream.participant.as_ref().map(Participant::ticket),
                    delay: delay.flatten().map(|until| Box::pin(sleep_until(until))),
                };
                match hold.barrier.is_some() || hold.delay.is_some() {
                    true => upstream.held = Some((bytes.to_vec(), hold)),
                    false => self.deliver_at_once(context, bytes),
                }
                bytes.len()
            });
            match ready!(count) {
                Ok(0) => return Poll::Ready(Stop::InstanceClosed),
                Ok(_) => {}
                Err(_) => return Poll::Ready(Stop::InstanceBroke),
            }
        }
    }

    /// Copies only what the client does not take. The next flush meets any error again.
    fn deliver_at_once(&mut self, context: &mut Context<'_>, replies: &[u8]) {
        let changed = self.session.deliver(replies);
        let replies = changed.as_deref().unwrap_or(replies);
        let sent = match Pin::new(&mut self.socket).poll_write(context, replies) {
            Poll::Ready(Ok(sent)) => sent,
            Poll::Ready(Err(_)) | Poll::Pending => 0,
        };
        self.unsent.extend_from_slice(&replies[sent..]);
    }
}

/// Reads one chunk, which is empty at the end of the stream.
fn read<T>(
    context: &mut Context<'_>,
    mut from: &mut dyn Socket,
    take: impl FnOnce(&mut Context<'_>, &[u8]) -> T,
) -> Poll<io::Result<T>> {
    BUFFER.with_borrow_mut(|buffer| {
        let mut buffer = ReadBuf::new(buffer);
        ready!(Pin::new(&mut from).poll_read(context, &mut buffer))?;
        Poll::Ready(Ok(take(context, buffer.filled())))
    })
}

fn flush(
    context: &mut Context<'_>,
    mut to: &mut dyn Socket,
    unsent: &mut Vec<u8>,
) -> Poll<io::Result<()>> {
    while !unsent.is_empty() {
        let sent = ready!(Pin::new(&mut to).poll_write(context, unsent))?;
        *unsent = unsent.split_off(sent);
    }
    Poll::Ready(Ok(()))
}
