//! The stream of a watch. It moves to another server when the current one is silent.

use super::{
    connect::{Choice, Lost, Opened, open},
    event::{Cursor, StreamError, WatchEvent},
    freshness::ReportedAge,
    slot::PairSlot,
};
use crate::{
    Error,
    servers::{Connections, Server},
    shared::Shared,
};
use futures_util::future::BoxFuture;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tenure_core::state::Filter;
use tenure_core::values::Millis;
use tenure_proto::{filter_to_wire, v1};
use tokio::time::{Instant, Sleep};
use tokio_stream::Stream;

/// A watch: it delivers a snapshot and then every change. There are no gaps, and the state never
/// goes back, even when the server changes. [`Client::watch`](crate::Client::watch) returns it.
///
/// A watch only ends when the servers refuse its request for good. It reads only as fast as you
/// poll it, so a slow consumer costs no memory. If it falls too far behind, it delivers
/// [`WatchEvent::Compacted`] and a new snapshot. Each watch has its own connection, which closes
/// when the watch is dropped.
pub struct Watch {
    shared: Arc<Shared>,
    kinds: Vec<i32>,
    services: Vec<String>,
    cursor: Cursor,
    stage: Stage,
    /// The watched server, until the first attempt to replace it.
    last: Option<Arc<Server>>,
    /// The place in the list of servers at which the latest attempt began its search.
    turn: usize,
    /// The watch's slot, if it is one of a pair.
    slot: Option<PairSlot>,
    /// Open connections that the watch uses instead of a new one.
    over: Option<Connections>,
    heard: Instant,
    /// The age of the state that the watch has delivered.
    pub(super) age: Option<ReportedAge>,
    silence_max: Duration,
    silence: Pin<Box<Sleep>>,
    /// Attempts since the last message.
    attempts: u32,
    /// Whether the loss of the connection was already reported.
    interrupted: bool,
}

enum Stage {
    Closed,
    Opening(BoxFuture<'static, Result<Opened, Lost>>),
    Open(Box<Opened>),
    Ended,
}

impl Watch {
    pub(crate) fn new(shared: Arc<Shared>, filter: &Filter) -> Self {
        Self::seated(shared, filter, None)
    }

    pub(super) fn seated(shared: Arc<Shared>, filter: &Filter, slot: Option<PairSlot>) -> Self {
        let (kinds, services) = filter_to_wire(filter);
        let now = Instant::now();
        Self {
            silence_max: shared.options.watch_silence,
            shared,
            kinds,
            services,
            cursor: Cursor::default(),
            stage: Stage::Closed,
            last: None,
            turn: 0,
            slot,
            over: None,
            heard: now,
            age: None,
            silence: Box::pin(tokio::time::sleep_until(now)),
            attempts: 0,
            interrupted: false,
        }
    }

    /// Reuses one of these connections, if it goes to the chosen server. This suits only a watch
    /// with few events.
    pub(crate) fn over(self, connections: Option<Connections>) -> Self {
        Self {
            over: connections,
            ..self
        }
    }

    /// Asks for progress messages no more often than the client pings.
    pub(crate) fn unhurried(mut self) -> Self {
        self.silence_max = self
            .silence_max
            .max(self.shared.options.keepalive.saturating_mul(3));
        self
    }

    /// Waits for the next event, without a timeout. You may drop the future and call again; no
    /// event is lost.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the servers refuse the filter. [`Error::Refused`] when this build
    /// cannot read an answer. Both end the watch: every further call fails, and a retry needs a new
    /// watch. All other problems are handled by a reconnect.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        std::future::poll_fn(|context| self.poll_event(context)).await
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<WatchEvent, Error>> {
        loop {
            let lost = match &mut self.stage {
                Stage::Ended => {
                    let why = "the watch has ended. Open a new one".to_owned();
                    return Poll::Ready(Err(Error::Invalid(why)));
                }
                Stage::Closed => {
                    self.stage = Stage::Opening(Box::pin(self.opening()));
                    continue;
                }
                Stage::Opening(opening) => match ready!(opening.as_mut().poll(context)) {
                    Ok(opened) => {
                        self.cursor.reconnected();
                        self.heard = Instant::now();
                        self.last = Some(opened.server.clone());
                        self.stage = Stage::Open(Box::new(opened));
                        continue;
                    }
                    Err(lost) => lost,
                },
                Stage::Open(opened) => match Pin::new(&mut opened.stream).poll_next(context) {
                    Poll::Ready(Some(Ok(message))) => match self.take(message) {
                        Ok(None) => continue,
                        Ok(Some(event)) => return Poll::Ready(Ok(event)),
                        Err(lost) => lost,
                    },
                    Poll::Ready(Some(Err(status))) => Lost::from_status(&status),
                    Poll::Ready(None) => Lost::Elsewhere("the server ended the watch".to_owned()),
                    Poll::Pending => ready!(self.poll_silence(context)),
                },
            };
            match lost {
                Lost::End(error) => {
                    self.stage = Stage::Ended;
                    return Poll::Ready(Err(error));
                }
                Lost::Elsewhere(why) => {
                    self.stage = Stage::Closed;
                    tracing::debug!(%why, "a watch moves to another server");
                    if !std::mem::replace(&mut self.interrupted, true) {
                        return Poll::Ready(Ok(WatchEvent::Interrupted { why }));
                    }
                }
            }
        }
    }

    fn opening(&mut self) -> impl Future<Output = Result<Opened, Lost>> + Send + 'static {
        let request = v1::WatchRequest {
            services: self.services.clone(),
            kinds: self.kinds.clone(),
            after_revision: self.cursor.resume_after(),
            progress_ms: u64::try_from(self.silence_max.as_millis() / 3).unwrap_or(u64::MAX),
        };
        let every_server_at_once = u32::try_from(self.shared.servers.count()).unwrap_or(u32::MAX);
        let pause = match self.attempts.checked_sub(every_server_at_once) {
            None => Duration::ZERO,
            Some(pauses) => self.shared.backoff.pause(pauses),
        };
        // If retries used the client's shared turns, another request could take the one healthy
        // server's turn each time.
        self.turn = match self.attempts {
            0 => self.shared.servers.take_turn(),
            _ => self.turn.wrapping_add(1),
        };
        self.attempts = self.attempts.saturating_add(1);
        let choice = Choice {
            turn: self.turn,
            // Only one attempt skips that server, because it may be the only one that comes back.
            last: self.last.take(),
            slot: self.slot.clone(),
            over: self.over.clone(),
        };
        open(self.shared.clone(), request, choice, pause)
    }

    fn take(&mut self, message: v1::WatchResponse) -> Result<Option<WatchEvent>, Lost> {
        self.heard = Instant::now();
        let age = message.header.map(|header| ReportedAge::new(header.age_ms));
        let event = self.cursor.take(message).map_err(|error| match error {
            StreamError::Elsewhere(why) => Lost::Elsewhere(why),
            StreamError::End(error) => Lost::End(error),
        })?;
        if let Some(
            WatchEvent::Snapshot { .. } | WatchEvent::Changes { .. } | WatchEvent::Progress { .. },
        ) = &event
        {
            self.age = age;
        }
        if let Some(WatchEvent::Progress { age, .. }) = &event {
            self.refuse_outdated(*age)?;
            self.spread();
        }
        self.attempts = 0;
        self.interrupted = false;
        Ok(event)
    }

    /// If both watches of a pair use the same server, moves this one to another server when there
    /// is one.
    fn spread(&mut self) {
        let Some(slot) = &self.slot else {
            return;
        };
        if slot.is_crowded() && self.shared.servers.has_another(self.last.as_ref()) {
            self.stage = Stage::Closed;
        }
    }

    /// Leaves a server with an outdated state. A server that is cut off from the others reports the
    /// age itself.
    fn refuse_outdated(&self, age: Millis) -> Result<(), Lost> {
        let most = self.shared.options.watch_silence;
        if Duration::from_millis(age.0) <= most || self.shared.servers.count() < 2 {
            return Ok(());
        }
        let why = format!(
            "the watched Tenure server may be cut off from the others, because its state is {age} old and this client \
             accepts at most {}; the watch reconnects by itself",
            tenure_core::values::Millis::from(most)
        );
        Err(Lost::Elsewhere(why))
    }

    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<Lost> {
        let silence = self.silence_max;
        let until = self.heard + silence;
        if self.silence.deadline() != until {
            self.silence.as_mut().reset(until);
        }
        ready!(self.silence.as_mut().poll(context));
        if let Some(server) = &self.last {
            server.avoid(true);
        }
        let why = format!(
            "the server sent nothing for {}",
            tenure_core::values::Millis::from(silence)
        );
        Poll::Ready(Lost::Elsewhere(why))
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let watch = self.get_mut();
        if matches!(watch.stage, Stage::Ended) {
            return Poll::Ready(None);
        }
        watch.poll_event(context).map(Some)
    }
}
