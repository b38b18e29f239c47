//! Limits the connections to a port, so that files stay free for the log, the image and the other
//! servers.
//!
//! Without a limit, some thousand silent connections use up all files that the process may open.
//! Then the log cannot go on, and no operator can connect.
//!
//! - A connection that sends nothing for [`SILENT_MAX`] is closed.
//! - Beyond the limit a new connection gets a temporary slot.
//! - Agents and other servers have reserved slots. Otherwise a crowd of clients could keep them
//!   out. A connection gets such a slot through its [`Permit`], once its caller is known.
//! - At the port for servers every connection begins in a temporary slot. Otherwise anonymous
//!   clients could take all slots.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt};
use rustix::process::{Resource, getrlimit};
use tenure_proto::net::{Connection, Incoming};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, Sleep, sleep};
use tonic::transport::server::Connected;

use crate::caller::Caller;
use crate::permit::{Permit, TEMPORARY_LASTS, TemporarySlots};

/// How long a new connection may send nothing.
const SILENT_MAX: Duration = Duration::from_secs(10);
/// The server logs a warning at most once in this time.
const LOGGED_EVERY: Duration = Duration::from_secs(60);
/// Pause when the system has no more files for connections.
const PAUSE: Duration = Duration::from_millis(100);

/// The limits of one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limit {
    /// The port's key in the configuration.
    port: &'static str,
    /// Maximum number of permanent connections from any caller.
    most: usize,
    /// Maximum number of extra permanent connections from known callers: agents, or other servers.
    known: usize,
    /// The number of temporary slots, on top of `most` and `known`.
    temporary: usize,
}

impl Limit {
    /// The limits of the API: all files that the process may open, except a reserve.
    pub(super) fn api() -> Limit {
        let files = getrlimit(Resource::Nofile).current;
        let files = files.map_or(usize::MAX, |files| {
            usize::try_from(files).unwrap_or(usize::MAX)
        });
        let free = files - reserve(files);
        let known = free / 4;
        Limit {
            port: "api",
            most: free - known,
            known,
            temporary: 32,
        }
    }

    /// How many connections of anonymous clients a secure port keeps. They leave most of the
    /// reserve free.
    pub(super) fn anonymous_clients() -> usize {
        let api = Limit::api();
        (api.known / 3).clamp(16, 1_024)
    }

    /// The limits of the port for other servers, which need a few connections each.
    pub(super) fn raft() -> Limit {
        let api = Limit::api();
        let servers = (reserve(api.most + api.known) / 4).max(16);
        Limit {
            port: "raft",
            most: 0,
            known: servers,
            // With few temporary slots, anonymous clients could evict a server's connection before
            // that server is identified.
            temporary: servers,
        }
    }
}

/// Files kept free for the log, the image, the other servers, temporary slots, and anonymous
/// clients at the servers' port.
fn reserve(files: usize) -> usize {
    (files / 4).clamp(128, 1_024).min(files / 2)
}

/// Accepts the connections of a port within its limits.
pub(super) fn limited(
    incoming: Incoming,
    limiter: ConnectionLimiter,
) -> impl Stream<Item = io::Result<LimitedConnection<Connection>>> {
    futures::stream::unfold(
        (incoming, limiter),
        |(mut incoming, mut limiter)| async move {
            loop {
                match incoming.next().await? {
                    Ok(connection) => {
                        return Some((Ok(limiter.admit(connection)), (incoming, limiter)));
                    }
                    // One connection failed, or no files are left. Keep the port open.
                    Err(error) => {
                        limiter.log(&format!("cannot accept a connection: {error}"));
                        sleep(PAUSE).await;
                    }
                }
            }
        },
    )
}

pub(super) struct ConnectionLimiter {
    limit: Limit,
    /// The free slots for anybody. The optional ports take their share from these.
    pub(super) open: Arc<Semaphore>,
    /// The free slots for known callers.
    known: Arc<Semaphore>,
    temporary: TemporarySlots,
    logged: Option<Instant>,
}

impl ConnectionLimiter {
    pub(super) fn new(limit: Limit) -> ConnectionLimiter {
        let places = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        ConnectionLimiter {
            limit,
            open: places(limit.most),
            known: places(limit.known),
            temporary: TemporarySlots::new(limit.temporary),
            logged: None,
        }
    }

    fn admit<C>(&mut self, connection: C) -> LimitedConnection<C> {
        let permit = Permit::new(self.known.clone());
        if let Ok(place) = self.open.clone().try_acquire_owned() {
            return LimitedConnection::new(connection, permit, SILENT_MAX, Some(place), None);
        }
        let (replaced, is_crowded) = self.temporary.take(&permit);
        self.warn(is_crowded);
        LimitedConnection::new(connection, permit, TEMPORARY_LASTS, None, Some(replaced))
    }

    /// Logs why connections are closed. `is_crowded` says that a connection was closed for a newer
    /// one.
    fn warn(&mut self, is_crowded: bool) {
        let Limit {
            port,
            most,
            temporary,
            ..
        } = self.limit;
        if most > 0 {
            self.log(&format!(
                "{port}.listen has reached its limit of at most {most} connections, so new ones are closed after {}. \
                 Close idle clients, or raise `LimitNOFILE` in the server's systemd unit",
                tenure_core::values::Millis::from(TEMPORARY_LASTS)
            ));
        } else if is_crowded {
            self.log(&format!(
                "{temporary} connections to {port}.listen did not say which server they come from, so the \
                 oldest was closed. Allow only Tenure's servers to reach this port"
            ));
        }
    }

    fn log(&mut self, what: &str) {
        if self.logged.is_none_or(|at| at.elapsed() >= LOGGED_EVERY) {
            self.logged = Some(Instant::now());
            tracing::warn!("{what}");
        }
    }
}

/// A connection that is closed when it stays silent, or when its temporary slot ends.
pub(super) struct LimitedConnection<C> {
    connection: C,
    permit: Permit,
    /// When the connection is closed. None once it may stay.
    until: Option<Pin<Box<Sleep>>>,
    /// The permanent slot that any caller may get.
    place: Option<OwnedSemaphorePermit>,
    /// Signals that a newer connection takes the temporary slot. None without such a slot.
    replaced: Option<oneshot::Receiver<()>>,
}

impl<C> LimitedConnection<C> {
    fn new(
        connection: C,
        permit: Permit,
        lasts: Duration,
        place: Option<OwnedSemaphorePermit>,
        replaced: Option<oneshot::Receiver<()>>,
    ) -> Self {
        Self {
            connection,
            permit,
            until: Some(Box::pin(sleep(lasts))),
            place,
            replaced,
        }
    }

    fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        if self.permit.is_kept() {
            // The permit holds a reserved slot now. So free the general slot for another
            // connection.
            drop(self.place.take());
            (self.until, self.replaced) = (None, None);
            return false;
        }
        let late = self.until.as_mut();
        let late = late.is_some_and(|until| until.as_mut().poll(cx).is_ready());
        let replaced = self.replaced.as_mut();
        late || replaced.is_some_and(|replaced| Pin::new(replaced).poll(cx).is_ready())
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for LimitedConnection<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_over(cx) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let before = into.filled().len();
        let read = Pin::new(&mut self.connection).poll_read(cx, into);
        if into.filled().len() > before && self.replaced.is_none() {
            self.until = None;
        }
        read
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for LimitedConnection<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }
}

impl Connected for LimitedConnection<Connection> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        Caller {
            permit: Some(self.permit.clone()),
            remote: self.connection.remote(),
            ..Caller::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    fn limiter(most: usize) -> ConnectionLimiter {
        ConnectionLimiter::new(Limit {
            port: "api",
            most,
            known: 1,
            temporary: 8,
        })
    }

    fn connect(limiter: &mut ConnectionLimiter) -> (DuplexStream, LimitedConnection<DuplexStream>) {
        let (client, server) = duplex(64);
        (client, limiter.admit(server))
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_is_closed_and_one_that_spoke_stays() {
        let mut limiter = limiter(2);
        let (_silent, mut closed) = connect(&mut limiter);
        let error = closed.read_u8().await.expect_err("closed");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let (mut client, mut stays) = connect(&mut limiter);
        client.write_all(b"xy").await.expect("written");
        assert_eq!(stays.read_u8().await.expect("read"), b'x');
        assert_eq!(stays.read_u8().await.expect("read"), b'y');
        let waits = tokio::time::timeout(Duration::from_secs(3_600), stays.read_u8());
        waits.await.expect_err("it is idle, and stays");
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_the_limit_newcomers_get_in_for_a_while() {
        let mut limiter = limiter(1);
        let (_first, first) = connect(&mut limiter);
        let mut temporary: Vec<_> = (0..=8).map(|_| connect(&mut limiter)).collect();
        for (client, _) in &mut temporary {
            client.write_all(b"x").await.expect("written");
        }
        let mut oldest = temporary.remove(0);
        oldest
            .1
            .read_u8()
            .await
            .expect_err("a newer connection has its place");
        for (_, server) in &mut temporary {
            assert_eq!(server.read_u8().await.expect("served"), b'x');
        }
        temporary[5].1.read_u8().await.expect_err("over");
        drop((first, temporary, oldest));
        assert_eq!(limiter.open.available_permits(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_caller_stays_and_anonymous_clients_that_spoke_do_not() {
        let mut limiter = limiter(0);
        let (mut server, mut known) = connect(&mut limiter);
        assert!(known.permit.keep());
        let mut anonymous_clients: Vec<_> = (0..=8).map(|_| connect(&mut limiter)).collect();
        for (client, _) in &mut anonymous_clients {
            client.write_all(b"x").await.expect("written");
        }
        let (_, anonymous_client) = &mut anonymous_clients[8];
        assert_eq!(anonymous_client.read_u8().await.expect("served"), b'x');
        anonymous_client.read_u8().await.expect_err("over");
        let waits = tokio::time::timeout(Duration::from_secs(3_600), known.read_u8());
        waits.await.expect_err("it is idle, and stays");
        server.write_all(b"y").await.expect("written");
        assert_eq!(known.read_u8().await.expect("read"), b'y');
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_caller_leaves_its_first_place_to_others() {
        let mut limiter = limiter(1);
        let (mut client, mut agent) = connect(&mut limiter);
        assert_eq!(limiter.open.available_permits(), 0);
        assert!(agent.permit.keep());
        client.write_all(b"x").await.expect("written");
        agent.read_u8().await.expect("read");
        assert_eq!(limiter.open.available_permits(), 1);
        let (_client, second) = connect(&mut limiter);
        assert!(!second.permit.keep(), "one place for known callers");
        drop(agent);
        assert!(second.permit.keep());
    }

    #[test]
    fn every_file_limit_keeps_a_reserve() {
        for (files, kept) in [
            (256, 128),
            (1_024, 256),
            (65_536, 1_024),
            (usize::MAX, 1_024),
        ] {
            assert_eq!(reserve(files), kept, "{files}");
        }
    }
}
