//! Accepts and opens connections, over TCP or over the network of a whole-system simulation. The
//! code above the connection is the same for both.
//!
//! All TLS is here too: [`Security`] for the end that opens a connection, [`Acceptor`] for the end
//! that accepts it.

// Without TLS, no port limits its connections.
#![cfg_attr(not(feature = "tls"), expect(dead_code))]

use std::cell::OnceCell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_stream::Stream;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Uri, response};
use tonic::transport::{Endpoint, Error};

#[cfg(feature = "tls")]
mod acceptor;
mod channel;
mod connection;
mod connections;
pub mod names;
#[cfg(feature = "tls")]
mod tls;

#[cfg(feature = "tls")]
pub use acceptor::{Acceptor, Admission};
pub use channel::{Channel, RELAY_HEADER};
pub use connection::Connection;
pub use connections::{Connections, Remote};
#[cfg(feature = "tls")]
pub use tls::{Expect, HttpVersion, Security, TlsIdentity, crypto_provider};

/// How a connection is secured. This build has no TLS.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Default)]
pub enum Security {
    /// For open clusters.
    #[default]
    Plain,
}

#[cfg(not(feature = "tls"))]
impl Security {
    async fn secure(&self, _to: String, wire: Box<dyn Wire>) -> io::Result<Box<dyn Wire>> {
        Ok(wire)
    }
}

/// The wait before the next address of a name is tried.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(20);
/// Callers allow 300 ms for a whole connection, so a slow name server gets only a part of that.
const NAME_SERVER_TIMEOUTS: names::Timeouts = names::Timeouts {
    unknown: Duration::MAX,
    known: Duration::from_millis(50),
};
/// After a network cut, TCP resends at growing intervals. So the kernel closes a connection whose
/// data stay unacknowledged this long.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX_MS: u32 = 5_000;

/// A connection of a simulated network.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Lets hyper-util's HTTP client keep such connections in its pool.
impl connect::Connection for Box<dyn Wire> {
    fn connected(&self) -> connect::Connected {
        connect::Connected::new()
    }
}

type Later<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// The incoming connections of one address.
#[doc(hidden)]
pub type Accepted = Pin<Box<dyn Stream<Item = io::Result<Box<dyn Wire>>> + Send>>;

/// A network that takes the place of TCP on the thread of a simulation.
#[doc(hidden)]
pub trait Network {
    /// Listens at an address; port 0 takes a free one. Returns the bound address.
    fn listen(&self, at: SocketAddr) -> Later<(SocketAddr, Accepted)>;
    /// Opens a connection to `HOST:PORT`.
    fn open(&self, to: &str) -> Later<Box<dyn Wire>>;
}

thread_local! {
    static SIMULATED: OnceCell<Box<dyn Network>> = const { OnceCell::new() };
}

/// Replaces TCP with a simulated network for the rest of this thread's life. Call it before the
/// first listen or connect.
///
/// # Panics
/// If this thread has a simulated network already.
#[cfg(feature = "simulation")]
pub fn simulate(network: Box<dyn Network>) {
    let is_first = SIMULATED.with(|simulated| simulated.set(network).is_ok());
    assert!(is_first, "a thread has only one simulated network");
}

/// Uses this thread's simulated network, if it has one.
fn simulated<T>(call: impl FnOnce(&dyn Network) -> T) -> Option<T> {
    let result = SIMULATED.try_with(|network| network.get().map(|network| call(&**network)));
    result.ok().flatten()
}

/// Whether this thread runs a simulation. If so, every task must stay on the runtime that started
/// it. Simulated time advances only there, so a task must not wait for anything outside that
/// runtime.
#[must_use]
#[doc(hidden)]
pub fn is_simulated() -> bool {
    simulated(|_| ()).is_some()
}

/// Opens a connection without TLS.
///
/// # Errors
/// The errors of [`Endpoint::connect`]. A retry is safe.
pub async fn connect(to: &Endpoint) -> Result<Channel, Error> {
    Security::Plain.connect(to).await
}

/// [`Security::connect_lazy`] without TLS.
#[must_use]
pub fn connect_lazy(to: &Endpoint) -> Channel {
    Security::Plain.connect_lazy(to)
}

impl Security {
    /// Opens a connection for gRPC.
    ///
    /// # Errors
    /// The errors of [`Endpoint::connect`]. A retry is safe.
    pub fn connect(
        &self,
        to: &Endpoint,
    ) -> Pin<Box<dyn Future<Output = Result<Channel, Error>> + Send>> {
        let (to, open) = (to.clone(), Open(self.clone()));
        Box::pin(async move { to.connect_with_connector(open).await.map(Channel::from) })
    }

    /// Returns a channel that connects on first use, and reconnects after a failure. Must be called
    /// within a runtime.
    #[must_use]
    pub fn connect_lazy(&self, to: &Endpoint) -> Channel {
        to.connect_with_connector_lazy(Open(self.clone())).into()
    }

    /// Opens a connection to `HOST:PORT` for any protocol. It has no time limit.
    ///
    /// # Errors
    /// The system's error, or `PermissionDenied` if the wrong party answers. No data were sent; a
    /// retry is safe.
    pub fn open(&self, to: &str) -> Later<Box<dyn Wire>> {
        let security = self.clone();
        let opening = match simulated(|network| network.open(to)) {
            Some(opening) => opening,
            None => Box::pin(open_tcp(to.to_owned())),
        };
        let to = to.to_owned();
        Box::pin(async move { security.secure(to, opening.await?).await })
    }
}

/// Opens a connection to a program outside the cluster, such as the receiver of a hook. It has no
/// time limit. Unlike [`Security::open`], it looks the name up each time, and waits for a slow
/// network as long as the system does.
///
/// # Errors
/// The system's error. No data were sent; a retry is safe.
pub async fn open_outside(host: &str, port: u16) -> io::Result<Box<dyn Wire>> {
    if let Some(opening) = simulated(|network| network.open(&format!("{host}:{port}"))) {
        return opening.await;
    }
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// The addresses of `HOST:PORT`.
async fn addresses_of(to: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = to.parse() {
        return Ok(vec![address]);
    }
    let parts = to.rsplit_once(':');
    let Some((host, Ok(port))) = parts.map(|(host, port)| (host, port.parse::<u16>())) else {
        let why = format!("{to} is not of the form HOST:PORT");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    };
    let found = names::resolve(host, NAME_SERVER_TIMEOUTS).await;
    let all = found.map_err(io::Error::other)?.all;
    Ok(all
        .into_iter()
        .map(|ip| SocketAddr::new(ip, port))
        .collect())
}

/// A name may have an address that does not answer. So each further address is tried after a short
/// wait.
async fn open_tcp(to: String) -> io::Result<Box<dyn Wire>> {
    let mut attempts = JoinSet::new();
    for (turn, address) in (0..).zip(addresses_of(&to).await?) {
        attempts.spawn(async move {
            if turn > 0 {
                sleep(NEXT_ADDRESS_AFTER * turn).await;
            }
            TcpStream::connect(address).await
        });
    }
    let mut last = io::Error::other("the host name does not resolve to any address");
    while let Some(attempt) = attempts.join_next().await {
        match attempt? {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                #[cfg(target_os = "linux")]
                rustix::net::sockopt::set_tcp_user_timeout(&stream, UNACKNOWLEDGED_MAX_MS)?;
                return Ok(Box::new(stream));
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Sends one HTTP/1 request over an open connection, and returns the head of the answer. It has no
/// time limit.
///
/// # Errors
/// The connection broke, or the answer is not HTTP. The request may have had its effect.
pub async fn request(over: impl Wire, request: Request<String>) -> hyper::Result<response::Parts> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(over)).await?;
    let mut answer = std::pin::pin!(sender.send_request(request));
    let answer = tokio::select! {
        answer = &mut answer => answer,
        // The answer may have arrived together with the end of the connection.
        _ = connection => answer.await,
    };
    Ok(answer?.into_parts().0)
}

/// The connector for tonic.
struct Open(Security);

impl Service<Uri> for Open {
    type Response = TokioIo<Box<dyn Wire>>;
    type Error = io::Error;
    type Future = Later<Self::Response>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let opening = self.0.open(to.authority().map_or("", |to| to.as_str()));
        Box::pin(async move { Ok(TokioIo::new(opening.await?)) })
    }
}

/// Listens with a large backlog. With the usual 128, a burst of anonymous clients makes the kernel
/// drop other connections.
fn listen_tcp(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = if at.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.bind(at)?;
    socket.listen(4_096)
}

/// Listens at an address.
pub struct Listener(Kind);

enum Kind {
    Tcp(TcpListener),
    Simulated(SocketAddr, Accepted),
}

impl Listener {
    /// Listens at an address; port 0 takes a free one. Must be called within a runtime.
    ///
    /// # Errors
    /// The system's error. If another process holds the address, a retry succeeds after that
    /// process exits.
    pub async fn bind(at: SocketAddr) -> io::Result<Self> {
        match simulated(|network| network.listen(at)) {
            None => Ok(Self(Kind::Tcp(listen_tcp(at)?))),
            Some(binding) => {
                let (at, accepted) = binding.await?;
                Ok(Self(Kind::Simulated(at, accepted)))
            }
        }
    }

    /// The bound address.
    ///
    /// # Errors
    /// The system's error. None has been seen in practice.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Kind::Tcp(listener) => listener.local_addr(),
            Kind::Simulated(at, _) => Ok(*at),
        }
    }

    /// Moves the listener to the current runtime.
    ///
    /// # Errors
    /// The system's error, if the socket cannot move.
    pub fn adopt(self) -> io::Result<Self> {
        match self.0 {
            Kind::Tcp(listener) => {
                let listener = TcpListener::from_std(listener.into_std()?)?;
                Ok(Self(Kind::Tcp(listener)))
            }
            Kind::Simulated(..) => Ok(self),
        }
    }

    /// The stream of incoming connections.
    #[must_use]
    pub fn incoming(self) -> Incoming {
        Incoming(match self.0 {
            Kind::Tcp(listener) => Source::Tcp(TcpListenerStream::new(listener)),
            Kind::Simulated(_, accepted) => Source::Simulated(accepted),
        })
    }
}

/// A stream of incoming connections.
pub struct Incoming(Source);

enum Source {
    Tcp(TcpListenerStream),
    Simulated(Accepted),
    Admitted(mpsc::Receiver<io::Result<Connection>>),
}

#[cfg(feature = "tls")]
impl Incoming {
    /// The connections that an acceptor admits; all of them without an acceptor. Must be called
    /// within a runtime.
    #[must_use]
    pub fn through(self, acceptor: Option<Acceptor>) -> Self {
        let Some(acceptor) = acceptor else {
            return self;
        };
        let (admit, admitted) = mpsc::channel(64);
        tokio::spawn(acceptor.keep(self, admit));
        Self(Source::Admitted(admitted))
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match &mut self.get_mut().0 {
            Source::Admitted(admitted) => admitted.poll_recv(cx),
            Source::Tcp(accepted) => Pin::new(accepted)
                .poll_next(cx)
                .map(|next| next.map(|accepted| accepted.map(Connection::from_tcp))),
            Source::Simulated(accepted) => accepted
                .as_mut()
                .poll_next(cx)
                .map(|next| next.map(|accepted| accepted.map(Connection::from_simulated))),
        }
    }
}
