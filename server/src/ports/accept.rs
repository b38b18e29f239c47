//! Accepts TCP connections. Each starts as a guest, and is closed soon unless its protocol lets it stay.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{sleep, timeout};

/// How long a guest's connection lasts.
const GUEST_MAX: Duration = Duration::from_secs(10);
/// The pause when the system has no free file descriptor for a connection.
const PAUSE: Duration = Duration::from_millis(100);
/// A client whose machine is lost would keep its slot for ever. The kernel probes a connection after this silence.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// The size of a socket's buffer. By default the kernel keeps megabytes for each client that never reads.
const BUFFER_BYTES: u32 = 32 << 10;

/// A connection is a guest until its protocol puts a permit here.
pub(super) type Place = Arc<std::sync::OnceLock<OwnedSemaphorePermit>>;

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

/// Serves each connection in its own task. Beyond `guests_max`, a new guest replaces the oldest one.
/// So silent strangers cannot keep a client out.
pub(super) async fn accept(
    listener: TcpListener,
    guests_max: usize,
    mut serve: impl FnMut(TcpStream, Place) -> BoxFuture<'static, io::Result<()>>,
) {
    let mut guests = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        let (place, (guest, replaced)) = (Place::default(), oneshot::channel::<()>());
        guests.push_back((Arc::downgrade(&place), guest));
        if guests.len() > guests_max {
            guests.retain(|(place, _)| place.upgrade().is_some_and(|it| it.get().is_none()));
        }
        if guests.len() > guests_max {
            guests.pop_front();
        }
        let mut served = serve(stream, place.clone());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ended = &mut served => {}
                _over = timeout(GUEST_MAX, replaced) => if place.get().is_some() {
                    // The server need not act on a broken connection.
                    let _ended = served.await;
                },
            }
        });
        // Otherwise a burst could replace guests before their first request is read.
        tokio::task::yield_now().await;
    }
}
