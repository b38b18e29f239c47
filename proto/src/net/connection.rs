//! An accepted connection.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};
use tonic::transport::server::Connected;

use super::connections::Entry;
use super::{Remote, Wire};

/// How long an anonymous client's connection lasts. This limit stops slow attacks such as
/// Slowloris.
const ANONYMOUS_CLIENT_LASTS: Duration = Duration::from_secs(10);
/// The most bytes that a port reads from an anonymous client. A join needs a few hundred.
const ANONYMOUS_CLIENT_BYTES: usize = 32 << 10;
/// The first message of a TLS client fits into this many bytes.
const AHEAD_BYTES: usize = 4 << 10;

/// An accepted connection.
pub struct Connection {
    wire: Box<dyn Wire>,
    address: Option<IpAddr>,
    /// Bytes that were read ahead.
    ahead: Vec<u8>,
    /// None at a port without identities.
    guard: Option<Guard>,
}

/// Ends a connection that was cut, or that is beyond the limits for anonymous clients.
struct Guard {
    entry: Entry,
    until: Pin<Box<Sleep>>,
    received: usize,
    is_over: bool,
}

impl Connection {
    pub(super) fn from_tcp(stream: TcpStream) -> Self {
        // Without this, small messages wait for more data. An error only means that the connection
        // is closed.
        let _gone = stream.set_nodelay(true);
        let address = stream
            .peer_addr()
            .ok()
            .map(|address| address.ip().to_canonical());
        Self::new(Box::new(stream), address, None)
    }

    pub(super) fn from_simulated(wire: Box<dyn Wire>) -> Self {
        Self::new(wire, Some(Ipv4Addr::LOCALHOST.into()), None)
    }

    pub(super) fn admitted(wire: Box<dyn Wire>, entry: Entry) -> Self {
        let address = entry.remote.address();
        let until = Box::pin(sleep(ANONYMOUS_CLIENT_LASTS));
        let guard = Guard {
            entry,
            until,
            received: 0,
            is_over: false,
        };
        Self::new(wire, Some(address), Some(guard))
    }

    fn new(wire: Box<dyn Wire>, address: Option<IpAddr>, guard: Option<Guard>) -> Self {
        Self {
            wire,
            address,
            ahead: Vec::new(),
            guard,
        }
    }

    /// The remote address. None if the connection was closed before it was accepted.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// The other end. None at a port without identities.
    #[must_use]
    pub fn remote(&self) -> Option<Arc<Remote>> {
        Some(self.guard.as_ref()?.entry.remote.clone())
    }

    /// Waits for the first byte. The next read gets it again.
    pub(super) async fn first_byte(&mut self) -> io::Result<u8> {
        let byte = self.wire.read_u8().await?;
        self.ahead.push(byte);
        Ok(byte)
    }

    /// Waits until the other end has closed the connection. The next reads get what it has sent.
    /// May be cancelled.
    pub(super) async fn closed(&mut self) {
        while self.ahead.len() < AHEAD_BYTES {
            if !matches!(self.wire.read_buf(&mut self.ahead).await, Ok(1..)) {
                return;
            }
        }
        std::future::pending().await
    }

    /// The underlying stream, or an error once the connection is cut or an anonymous client's time
    /// is up. Writes check this too. Otherwise a caller that never reads could stay connected.
    fn wire(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Box<dyn Wire>>> {
        if let Some(guard) = &mut self.guard {
            let is_beyond = !guard.entry.remote.stays() && guard.until.as_mut().poll(cx).is_ready();
            if guard.is_over || is_beyond || Pin::new(&mut guard.entry.cut).poll(cx).is_ready() {
                guard.is_over = true;
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        }
        Ok(Pin::new(&mut self.wire))
    }
}

impl Connected for Connection {
    type ConnectInfo = Option<Arc<Remote>>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.remote()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            let count = self.ahead.len().min(into.remaining());
            into.put_slice(&self.ahead[..count]);
            self.ahead = self.ahead.split_off(count);
            return Poll::Ready(Ok(()));
        }
        let before = into.filled().len();
        self.wire(cx)?;
        // A valid large request may arrive before the authorizer lifts the limits. So pause the
        // read instead of failing.
        if let Some(guard) = self
            .guard
            .as_ref()
            .filter(|guard| guard.received > ANONYMOUS_CLIENT_BYTES)
        {
            ready!(guard.entry.remote.poll_stays(cx));
        }
        ready!(Pin::new(&mut self.wire).poll_read(cx, into))?;
        if let Some(guard) = &mut self.guard {
            guard.received = guard.received.saturating_add(into.filled().len() - before);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.wire(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.wire(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.wire(cx)?.poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.wire(cx)?.poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.wire.is_write_vectored()
    }
}
