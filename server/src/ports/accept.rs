//! Accepts TCP connections. Each starts in a temporary slot, and is closed soon unless its protocol
//! lets it stay.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::permit::{Permit, TEMPORARY_LASTS, TemporarySlots};

/// The pause when the system has no free file descriptor for a connection.
const PAUSE: Duration = Duration::from_millis(100);
/// A client whose machine is lost would keep its slot for ever. The kernel probes a connection
/// after this silence.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// The size of a socket's buffer. By default the kernel keeps megabytes for each client that never
/// reads.
const BUFFER_BYTES: u32 = 32 << 10;

/// Listens at an address. Connections inherit the options of this socket.
pub(super) fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = if at.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    rustix::net::sockopt::set_tcp_keepidle(&socket, PROBE_AFTER)?;
    socket.set_send_buffer_size(BUFFER_BYTES)?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    socket.bind(at)?;
    socket.listen(4_096)
}

/// Serves each connection in its own task, with this many temporary and permanent slots.
pub(super) async fn accept(
    listener: TcpListener,
    (temporary, permanent): (usize, usize),
    mut serve: impl FnMut(TcpStream, Permit) -> BoxFuture<'static, io::Result<()>>,
) {
    let mut temporary = TemporarySlots::new(temporary);
    let permanent = Arc::new(Semaphore::new(permanent));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        let permit = Permit::new(permanent.clone());
        let (replaced, _) = temporary.take(&permit);
        let mut served = serve(stream, permit.clone());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ended = &mut served => {}
                _over = timeout(TEMPORARY_LASTS, replaced) => if permit.is_kept() {
                    // The server need not act on a broken connection.
                    let _ended = served.await;
                },
            }
        });
        // Otherwise a burst could replace connections before their first request is read.
        tokio::task::yield_now().await;
    }
}
