//! The address of a proxy: TCP or a Unix socket.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, UnixListener};

/// The length of the accept queue. After a failover all clients connect at once, and a full queue
/// delays a client by a second.
const BACKLOG: u32 = 65_535;
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(60);
/// Linux would probe for eleven minutes. Meanwhile a lost client's `BRPOP` would take a job.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(10);
const KEEP_ALIVE_PROBES: u32 = 3;

/// One end of a proxied connection.
pub(super) trait Socket: AsyncRead + AsyncWrite + AsFd + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + AsFd + Unpin + Send> Socket for T {}

/// Makes the socket end with a reset when it is dropped. A pool notices a reset at its next write.
pub(super) fn reset(socket: BorrowedFd<'_>) {
    let _ends_anyway = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
}

/// Turns on TCP keepalive. Otherwise a connection to a lost machine would stay open for ever.
pub(super) fn keep_alive(socket: BorrowedFd<'_>) -> io::Result<()> {
    sockopt::set_tcp_keepidle(socket, KEEP_ALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(socket, KEEP_ALIVE_EVERY)?;
    sockopt::set_tcp_keepcnt(socket, KEEP_ALIVE_PROBES)?;
    Ok(sockopt::set_socket_keepalive(socket, true)?)
}

pub(super) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// Listens at `IP:PORT`, or else at a path.
    pub(super) fn bind(listen: &str) -> io::Result<Self> {
        let (socket, address) = match listen.parse() {
            Ok(address @ SocketAddr::V4(_)) => (TcpSocket::new_v4()?, address),
            Ok(address @ SocketAddr::V6(_)) => (TcpSocket::new_v6()?, address),
            Err(_) => return Self::bind_path(listen),
        };
        socket.set_reuseaddr(true)?;
        // Accepted connections inherit these two settings.
        socket.set_nodelay(true)?;
        keep_alive(socket.as_fd())?;
        socket.bind(address)?;
        socket.listen(BACKLOG).map(Self::Tcp)
    }

    fn bind_path(path: &str) -> io::Result<Self> {
        // An earlier process leaves its socket behind. A socket that is in use, or any other file,
        // must stay.
        let is_socket =
            fs::symlink_metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket());
        let answer = std::os::unix::net::UnixStream::connect(path);
        if is_socket && answer.is_err_and(|why| why.kind() == ErrorKind::ConnectionRefused) {
            fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        // The directory decides which users may connect.
        fs::set_permissions(path, fs::Permissions::from_mode(0o666))?;
        Ok(Self::Unix(listener))
    }

    pub(super) async fn accept(&self) -> io::Result<Box<dyn Socket>> {
        Ok(match self {
            Self::Tcp(listener) => Box::new(listener.accept().await?.0),
            Self::Unix(listener) => Box::new(listener.accept().await?.0),
        })
    }
}
