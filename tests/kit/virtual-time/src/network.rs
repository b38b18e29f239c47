//! A network in memory, in place of TCP. It loses nothing, and has the addresses of loopback.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::channel::mpsc::{self, UnboundedSender};
use futures::future::{BoxFuture, ready};
use tenure_proto::net::{Accepted, Network, Wire};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// How many unread bytes a connection holds before its writer has to wait, as with a socket.
const BUFFER_BYTES: usize = 256 << 10;
/// Listeners that ask for any port get one from here on. Tests reserve theirs below it.
const FIRST_FREE_PORT: u16 = 61_000;

thread_local! {
    static HAS_TRAFFIC: Cell<bool> = const { Cell::new(false) };
}

/// Whether anything was sent since the last call.
pub(crate) fn take_traffic() -> bool {
    HAS_TRAFFIC.replace(false)
}

type Backlog = UnboundedSender<io::Result<Box<dyn Wire>>>;

/// The listeners of one simulation.
#[derive(Default)]
pub(crate) struct InMemory(RefCell<BTreeMap<SocketAddr, Backlog>>);

impl InMemory {
    fn bind(&self, mut at: SocketAddr) -> io::Result<(SocketAddr, Accepted)> {
        let mut listeners = self.0.borrow_mut();
        listeners.retain(|_, backlog| !backlog.is_closed());
        if at.port() == 0 {
            let is_free = |port: &u16| listeners.keys().all(|taken| taken.port() != *port);
            let free = (FIRST_FREE_PORT..=u16::MAX).find(is_free);
            at.set_port(free.ok_or(io::ErrorKind::AddrNotAvailable)?);
        }
        if listeners.contains_key(&at) {
            return Err(io::Error::from_raw_os_error(libc::EADDRINUSE));
        }
        let (backlog, accepted) = mpsc::unbounded();
        listeners.insert(at, backlog);
        Ok((at, Box::pin(accepted)))
    }

    fn connect(&self, to: &str) -> io::Result<Box<dyn Wire>> {
        let to: SocketAddr = to
            .replace("localhost", "127.0.0.1")
            .parse()
            .map_err(|_| io::Error::other(format!("the simulated network cannot resolve {to}")))?;
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, to.port()));
        let refused = || io::Error::from_raw_os_error(libc::ECONNREFUSED);
        let listeners = self.0.borrow();
        let backlog = listeners.get(&to).or_else(|| listeners.get(&any));
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let backlog = backlog.ok_or_else(refused)?;
        let queued = backlog.unbounded_send(Ok(Box::new(End(far))));
        queued.map_err(|_| refused())?;
        HAS_TRAFFIC.set(true);
        Ok(Box::new(End(near)))
    }
}

impl Network for InMemory {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'static, io::Result<(SocketAddr, Accepted)>> {
        Box::pin(ready(self.bind(at)))
    }

    fn open(&self, to: &str) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> {
        Box::pin(ready(self.connect(to)))
    }
}

/// One end of a connection.
struct End(DuplexStream);

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, into)
    }
}

impl AsyncWrite for End {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write(cx, bytes);
        if written.is_ready() {
            HAS_TRAFFIC.set(true);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
