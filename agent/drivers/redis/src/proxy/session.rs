//! Follows a client's conversation with Redis, so that it can go on at the next primary.
//!
//! A request is repeated only if Redis's own reply shows that it had no effect. A missing reply
//! shows nothing, because it may be on its way with a job. Once the session meets anything that it
//! does not understand, such as TLS, it stops following, and its connection is reset at the next
//! change of primary.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use tenure_agent::driver::{
    Caching, DriverFuture, Forward, Interruption, Leftover, Opaque, PrimaryId, PutBackError,
    Session, SessionActivity,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::cursors::{self, Marker};
use super::request::{self, Kind};
use super::scripts::Scripts;
use crate::connection::resp::{Scanner, encode, strings, take_frame};

/// This much of a request or a reply shows what kind it is.
const HEAD_BYTES: usize = 48;
/// Beyond this many bytes of unanswered requests, the session keeps only the head of each.
const LOG_BYTES_MAX: usize = 256 << 10;
/// The room that an idle session keeps for its next requests.
const IDLE_BYTES: usize = 1 << 10;
const UNANSWERED_MAX: usize = 16_384;
const SETTINGS_MAX: usize = 16;
/// The most bytes of settings and channels.
const KEPT_BYTES_MAX: usize = 512 << 10;
/// The reply to a blocked request when Redis becomes a replica.
const UNBLOCKED: &[u8] = b"-UNBLOCKED force unblock";
const UNCOMPILED: &[u8] = b"-ERR Error compiling";
/// The reply to a blocked request whose time is over.
const TIMED_OUT: &[u8] = b"*-1\r\n";
/// How Redis says that it has not run a command, because it takes no writes.
const REFUSALS: [&[u8]; 5] = [
    b"-READONLY You can't write",
    b"-NOREPLICAS Not enough",
    UNBLOCKED,
    b"-EXECABORT Transaction discarded because of: READONLY",
    b"-EXECABORT Transaction discarded because of: NOREPLICAS",
];

/// `scripts` are those of all clients of the proxy.
pub(super) fn new(scripts: Arc<Scripts>) -> Box<dyn Session> {
    let mut conversation = Conversation::default();
    conversation.state.scripts = scripts;
    Box::new(RedisSession {
        followed: Some(conversation),
        opaque: Opaque::default(),
        is_caching: false,
    })
}

struct RedisSession {
    followed: Option<Conversation>,
    /// Stands in once `followed` is None.
    opaque: Opaque,
    is_caching: bool,
}

/// Each method that returns None has met something that the session cannot follow.
#[derive(Default)]
struct Conversation {
    requests: Scanner,
    /// The unanswered requests, followed by the part of the next one.
    log: Vec<u8>,
    unanswered: VecDeque<Unanswered>,
    partial: Logged,
    /// After the latest request.
    transaction: Transaction,
    replies: Scanner,
    /// The head of the reply that has not ended.
    head: Vec<u8>,
    /// For that reply, if it is a scan's.
    marker: Marker,
    has_asked_for_invalidations: bool,
    state: ConnectionState,
}

/// How much of a request is in the log.
#[derive(Default, Clone, Copy)]
struct Logged {
    length: usize,
    is_cut_short: bool,
}

struct Unanswered {
    kind: Kind,
    logged: Logged,
    /// Before this request.
    transaction: Transaction,
    blocked_since: Option<Instant>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Transaction {
    #[default]
    None,
    Watching,
    Queueing,
}

/// What the answered requests have left behind in Redis.
#[derive(Default)]
struct ConnectionState {
    settings: Vec<Vec<u8>>,
    scripts: Arc<Scripts>,
    /// Whether it may have a state that the proxy cannot bring back.
    is_bound: bool,
    /// A subscriber would miss messages while it moves, and looks for those only after a reset.
    subscriptions: BTreeSet<(&'static str, Vec<u8>)>,
    /// Roughly the size of `settings` and `subscriptions`.
    bytes: usize,
    /// How many more replies the latest change of subscriptions gets.
    confirmations_due: usize,
    /// The type byte of messages. In RESP 3, an array that looks like one is an ordinary reply.
    message_type: u8,
    primary: PrimaryId,
}

impl Session for RedisSession {
    fn attach(&mut self, primary: PrimaryId) {
        if let Some(followed) = &mut self.followed {
            followed.state.primary = primary;
        }
    }

    fn forward(&mut self, requests: &mut [u8], how: Forward) -> usize {
        if let Some(followed) = &mut self.followed {
            let count = followed.forward(requests, how);
            self.is_caching |= followed.has_asked_for_invalidations;
            if let Some(count) = count {
                return count;
            }
        }
        self.followed = None;
        // A cache sends `CLIENT ID` first, which ends the following. The next request usually
        // arrives by itself.
        self.is_caching |= request::asks_for_invalidations(requests);
        self.opaque.forward(requests, how)
    }

    fn deliver(&mut self, replies: &[u8]) -> Option<Vec<u8>> {
        self.opaque.deliver(replies);
        let (mut rest, mut changed) = (replies, None);
        self.followed.take_if(|conversation| {
            conversation
                .deliver(replies, &mut rest, &mut changed)
                .is_none()
        });
        changed.map(|changed: Vec<u8>| [&changed, rest].concat())
    }

    fn is_subscribed(&self) -> bool {
        let followed = self.followed.as_ref();
        followed.is_some_and(|followed| !followed.state.subscriptions.is_empty())
    }

    fn activity(&self) -> SessionActivity {
        self.followed
            .as_ref()
            .map_or(self.opaque.activity(), Conversation::activity)
    }

    fn is_followed(&self) -> bool {
        self.followed.is_some()
    }

    fn caching(&self) -> Caching {
        match self.followed {
            _ if self.is_caching => Caching::Yes,
            Some(_) => Caching::No,
            None => Caching::Unknown,
        }
    }

    fn is_refusal(&self, replies: &[u8]) -> bool {
        let first = self
            .followed
            .as_ref()
            .and_then(|conversation| conversation.unanswered.front());
        is_refusal(replies)
            || (first.is_some_and(|request| request.kind == Kind::Multi) && replies.contains(&b'-'))
    }

    fn can_be_recalled(&self) -> bool {
        self.followed.as_ref().is_some_and(|followed| {
            followed.activity() == SessionActivity::Blocked
                && followed
                    .to_repeat(TIMED_OUT, Interruption::Switchover)
                    .is_some()
        })
    }

    fn rewind(&mut self, undelivered: &[u8], cause: Interruption) -> Option<Vec<u8>> {
        let followed = self.followed.as_mut()?;
        let requests = followed.to_repeat(undelivered, cause)?;
        *followed = Conversation {
            state: std::mem::take(&mut followed.state),
            ..Conversation::default()
        };
        Some(requests)
    }

    fn restore<'a>(&'a self, instance: &'a mut TcpStream) -> DriverFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let followed = self.followed.as_ref().ok_or(io::ErrorKind::Unsupported)?;
            followed.state.restore(instance).await
        })
    }

    fn leftover(&self, mut undelivered: &[u8]) -> Leftover {
        let Some(followed) = &self.followed else {
            return Leftover::Nothing;
        };
        if undelivered.is_empty() || followed.activity() != SessionActivity::Blocked {
            return Leftover::Nothing;
        }
        // A subscriber's message would pass for the job, or for a refusal to take the job back.
        if !followed.state.subscriptions.is_empty() {
            return Leftover::Irreversible;
        }
        take_frame(&mut undelivered).map_or(Leftover::Incomplete, |reply| {
            request::taken_by(&followed.log, reply)
        })
    }

    fn put_back<'a>(
        &'a self,
        undelivered: &'a [u8],
        instance: &'a mut TcpStream,
    ) -> DriverFuture<'a, Result<(), PutBackError>> {
        Box::pin(async move {
            let followed = self.followed.as_ref();
            let [push, script] = followed
                .and_then(|followed| request::inverses(&followed.log, undelivered))
                .ok_or_else(|| PutBackError::Unanswered(io::ErrorKind::Unsupported.into()))?;
            let restored = self.restore(instance).await;
            restored.map_err(PutBackError::Refused)?;
            let unanswered = PutBackError::Unanswered;
            let reply = exchange(instance, &push).await.map_err(unanswered)?;
            let is_back = !is_error(&reply)
                || (reply.starts_with(b"-OOM ")
                    && !is_error(&exchange(instance, &script).await.map_err(unanswered)?));
            is_back
                .then_some(())
                .ok_or_else(|| PutBackError::Refused(error_of(&reply)))
        })
    }
}

/// Sends one request, and returns its reply.
async fn exchange(instance: &mut TcpStream, request: &[u8]) -> io::Result<Vec<u8>> {
    instance.write_all(request).await?;
    let mut reply = Vec::new();
    while take_frame(&mut reply.as_slice()).is_none() {
        if instance.read_buf(&mut reply).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(reply)
}

/// Keeps only the code of an error reply. The rest may repeat a password or a job.
fn error_of(reply: &[u8]) -> io::Error {
    let code = reply.split(|byte| *byte == b' ').next().unwrap_or_default();
    io::Error::other(format!("Redis replied with {}", code.escape_ascii()))
}

fn is_refusal(reply: &[u8]) -> bool {
    reply.starts_with(b"-") && REFUSALS.iter().any(|refusal| reply.starts_with(refusal))
}

fn is_error(reply: &[u8]) -> bool {
    matches!(reply, [b'-' | b'!', ..])
}

impl Unanswered {
    /// Whether this reply shows that the request has changed nothing.
    fn had_no_effect(&self, reply: &[u8]) -> bool {
        let is_queued = self.transaction == Transaction::Queueing;
        match reply {
            // A module's command may have done part of its work before it blocked.
            _ if reply.starts_with(UNBLOCKED) => self.kind == Kind::Blocking,
            // Redis refuses a script only at its first write, so it may have published a message.
            _ if is_refusal(reply) => {
                is_queued
                    || !matches!(
                        self.kind,
                        Kind::Script(_) | Kind::ScriptByHash | Kind::Function
                    )
            }
            b"+OK\r\n" => self.kind == Kind::Multi,
            b"+QUEUED\r\n" => is_queued,
            TIMED_OUT | b"$-1\r\n" | b"_\r\n" => self.kind == Kind::Blocking,
            _ => self.kind == Kind::EndOfTransaction && reply.starts_with(b"-EXECABORT "),
        }
    }
}

impl Conversation {
    fn is_unfinished(&self) -> bool {
        !self.requests.is_between_frames() || self.transaction != Transaction::None
    }

    fn is_within_reply(&self) -> bool {
        !self.replies.is_between_frames() || self.state.confirmations_due > 0
    }

    fn activity(&self) -> SessionActivity {
        match self.unanswered.front() {
            _ if self.is_unfinished() || self.is_within_reply() => SessionActivity::Busy,
            None => SessionActivity::Idle,
            Some(only) if only.kind == Kind::Blocking && self.unanswered.len() == 1 => {
                SessionActivity::Blocked
            }
            Some(_) => SessionActivity::Busy,
        }
    }

    fn forward(&mut self, requests: &mut [u8], how: Forward) -> Option<usize> {
        // Redis would not read on before it has answered. A `QUIT` that was forwarded now would
        // hide the job that its worker leaves behind.
        if self.activity() == SessionActivity::Blocked {
            return Some(0);
        }
        let (length, mut rest) = (requests.len(), requests);
        while !rest.is_empty() && (how == Forward::All || self.is_unfinished()) {
            let end = self.requests.advance(rest).ok()?;
            let part = rest.split_off_mut(..end)?;
            let mut kept = part.len();
            if self.log.len() + kept > LOG_BYTES_MAX || self.partial.is_cut_short {
                kept = kept.min(HEAD_BYTES.saturating_sub(self.partial.length));
            }
            self.log.extend_from_slice(&part[..kept]);
            self.partial.length += kept;
            self.partial.is_cut_short |= kept < part.len();
            let so_far = &self.log[self.log.len() - self.partial.length..];
            cursors::spoil_if_stale(self.state.primary, so_far, &mut part[..kept]);
            if self.requests.is_between_frames() {
                self.note_request()?;
            }
        }
        Some(length - rest.len())
    }

    fn note_request(&mut self) -> Option<()> {
        let (logged, before) = (std::mem::take(&mut self.partial), self.transaction);
        let request = &self.log[self.log.len() - logged.length..];
        let mut kind = request::classify(request);
        self.has_asked_for_invalidations |= matches!(kind, Kind::Binding | Kind::Subscribe(_))
            && request::asks_for_invalidations(request);
        let is_queued = before == Transaction::Queueing;
        match kind {
            Kind::Irregular => return None,
            Kind::Setting | Kind::Select | Kind::Subscribe(_) | Kind::Unsubscribe(_) => {
                (!is_queued && !logged.is_cut_short).then_some(())?;
            }
            Kind::Blocking | Kind::Watch | Kind::Unwatch if is_queued => kind = Kind::Plain,
            Kind::Multi => self.transaction = Transaction::Queueing,
            Kind::Watch => self.transaction = Transaction::Watching,
            // Without `MULTI`, Redis refuses `EXEC` and goes on watching.
            Kind::EndOfTransaction if !is_queued => {}
            Kind::EndOfTransaction | Kind::Unwatch => self.transaction = Transaction::None,
            Kind::Plain
            | Kind::Blocking
            | Kind::Script(_)
            | Kind::ScriptByHash
            | Kind::Function
            | Kind::FlushScripts
            | Kind::Scan
            | Kind::Unknown
            | Kind::Binding => {}
        }
        self.unanswered.push_back(Unanswered {
            kind,
            logged,
            transaction: before,
            blocked_since: (kind == Kind::Blocking).then(Instant::now),
        });
        (self.unanswered.len() <= UNANSWERED_MAX).then_some(())
    }

    /// Reads `rest`, which is the end of `replies`. From the first reply to a scan on, `changed` is
    /// what the client gets in place of all that was read.
    fn deliver(
        &mut self,
        replies: &[u8],
        rest: &mut &[u8],
        changed: &mut Option<Vec<u8>>,
    ) -> Option<()> {
        let mut answered = 0;
        while !rest.is_empty() {
            let read = &replies[..replies.len() - rest.len()];
            let part = rest.split_off(..self.replies.advance(rest).ok()?)?;
            let next = self.unanswered.front();
            if next.is_some_and(|request| request.kind == Kind::Scan) {
                let output = changed.get_or_insert_with(|| read.to_vec());
                self.marker.pass(self.state.primary, part, output);
            } else if let Some(output) = changed {
                output.extend_from_slice(part);
            }
            self.head
                .extend_from_slice(&part[..part.len().min(HEAD_BYTES - self.head.len())]);
            if !self.replies.is_between_frames() {
                break;
            }
            if self.state.is_message(&self.head) {
                // It answers no request.
            } else if self.state.confirmations_due > 0 {
                self.state.confirmations_due -= 1;
            } else {
                let Unanswered { kind, logged, .. } = self.unanswered.pop_front()?;
                self.state
                    .note(kind, &self.log[answered..][..logged.length], &self.head)?;
                answered += logged.length;
            }
            self.head.clear();
            self.marker = Marker::default();
        }
        self.log.drain(..answered);
        if self.log.is_empty() {
            self.log.shrink_to(IDLE_BYTES);
            self.unanswered
                .shrink_to(IDLE_BYTES / size_of::<Unanswered>());
        }
        Some(())
    }

    /// The unanswered requests, if none of them has had an effect and the connection's state can be
    /// restored.
    fn to_repeat(&self, mut replies: &[u8], cause: Interruption) -> Option<Vec<u8>> {
        let transaction = self
            .unanswered
            .front()
            .map_or(self.transaction, |request| request.transaction);
        if self.state.is_bound
            || !self.state.subscriptions.is_empty()
            || transaction != Transaction::None
            || self.is_within_reply()
            || self.partial.is_cut_short
        {
            return None;
        }
        let (mut log, mut repeated, mut is_refused) = (self.log.as_slice(), Vec::new(), false);
        for sent in &self.unanswered {
            let request = log
                .split_off(..sent.logged.length)
                .filter(|_| !sent.logged.is_cut_short)?;
            let reply = take_frame(&mut replies)?;
            sent.had_no_effect(reply).then_some(())?;
            is_refused |= is_refusal(reply);
            match sent.blocked_since {
                Some(since) => repeated.extend(request::after_waiting(request, since.elapsed())?),
                None => repeated.extend_from_slice(request),
            }
        }
        repeated.extend_from_slice(log);
        (replies.is_empty() && (is_refused || cause == Interruption::Switchover))
            .then_some(repeated)
    }
}

impl ConnectionState {
    fn is_message(&self, reply: &[u8]) -> bool {
        (!self.subscriptions.is_empty() || self.confirmations_due > 0)
            && reply.first() == Some(&self.message_type)
            && matches!(
                strings(reply).next(),
                Some(b"message" | b"pmessage" | b"smessage")
            )
    }

    /// Notes the effect of a request, by the head of its first reply.
    fn note(&mut self, kind: Kind, request: &[u8], reply: &[u8]) -> Option<()> {
        let channels = || strings(request).skip(1).map(<[u8]>::to_vec);
        match kind {
            // Redis keeps a script that fails, unless it has refused the client or the text.
            Kind::Script(at) if !reply.starts_with(b"-NO") && !reply.starts_with(UNCOMPILED) => {
                strings(request)
                    .nth(at)
                    .inspect(|text| self.scripts.note(text));
            }
            Kind::ScriptByHash if !reply.starts_with(b"-NO") => {
                let hash = strings(request).nth(1);
                self.is_bound |= !hash.is_some_and(|hash| self.scripts.name(hash));
            }
            _ if is_error(reply) => {}
            Kind::Binding | Kind::Irregular => return None,
            Kind::Unknown => self.is_bound = true,
            Kind::FlushScripts => self.scripts.forget_all(),
            Kind::Select => {
                self.settings
                    .retain(|setting| request::classify(setting) != Kind::Select);
                self.settings.push(request.to_vec());
            }
            Kind::Setting => {
                self.bytes += request.len();
                self.settings.push(request.to_vec());
            }
            // The cursor in the reply to a transaction gets no mark.
            Kind::Scan => self.is_bound |= reply.starts_with(b"+QUEUED"),
            Kind::Subscribe(family) => {
                self.message_type = *reply.first()?;
                self.confirmations_due = channels().count().checked_sub(1)?;
                for channel in channels() {
                    // A cache must hear of the change, because the next primary does not track its
                    // keys.
                    (channel != b"__redis__:invalidate").then_some(())?;
                    let bytes = channel.len() + HEAD_BYTES;
                    self.bytes += if self.subscriptions.insert((family, channel)) {
                        bytes
                    } else {
                        0
                    };
                }
            }
            Kind::Unsubscribe(family) => {
                let mut ended = Vec::from_iter(channels().map(|channel| (family, channel)));
                if ended.is_empty() {
                    ended.extend(
                        self.subscriptions
                            .iter()
                            .filter(|subscription| subscription.0 == family)
                            .cloned(),
                    );
                }
                self.confirmations_due = ended.len().saturating_sub(1);
                for (_, channel) in ended
                    .iter()
                    .filter(|subscription| self.subscriptions.remove(subscription))
                {
                    self.bytes -= channel.len() + HEAD_BYTES;
                }
            }
            Kind::Plain
            | Kind::Blocking
            | Kind::Script(_)
            | Kind::ScriptByHash
            | Kind::Function
            | Kind::Multi
            | Kind::Watch
            | Kind::Unwatch
            | Kind::EndOfTransaction => {}
        }
        (self.settings.len() <= SETTINGS_MAX && self.bytes <= KEPT_BYTES_MAX).then_some(())
    }

    async fn restore(&self, instance: &mut TcpStream) -> io::Result<()> {
        if let Some(refusal) = first_refusal(instance, &self.settings).await? {
            return Err(refusal);
        }
        let mut loaded_at = self.scripts.loaded_at.lock().await;
        if *loaded_at != Some(self.primary) {
            let load = |text: Arc<[u8]>| encode(&[b"SCRIPT", b"LOAD", &text]);
            let requests = Vec::from_iter(self.scripts.texts().into_iter().map(load));
            // A user may have the right to `EVAL` alone. The next connection then tries.
            let refusal = first_refusal(instance, &requests).await?;
            if refusal.is_none() && !requests.is_empty() {
                *loaded_at = Some(self.primary);
            }
        }
        Ok(())
    }
}

/// Sends the requests, and reads all their replies.
async fn first_refusal(
    instance: &mut TcpStream,
    requests: &[Vec<u8>],
) -> io::Result<Option<io::Error>> {
    instance.write_all(&requests.concat()).await?;
    let (mut received, mut refusal, mut answered) = (Vec::new(), None, 0);
    while answered < requests.len() {
        received.reserve(4_096);
        if instance.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut rest = received.as_slice();
        while let Some(reply) = take_frame(&mut rest) {
            refusal = refusal.or_else(|| is_error(reply).then(|| error_of(reply)));
            answered += 1;
        }
        received.drain(..received.len() - rest.len());
    }
    Ok(refusal)
}
