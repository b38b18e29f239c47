//! A TCP proxy that corrupts the k-th request. A request is what a client sends at once, on any
//! connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

/// How long the proxy waits for the answer that it is to drop. A statement may wait for a lock
/// instead.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);

/// What happens to a request. In each case the client loses its connection, and the server does not
/// notice that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The server never gets it.
    DropRequest,
    /// The server carries it out, and the client never gets the answer.
    DropAnswer,
    /// The server gets it at [`FaultyProxy::release`].
    Delay,
}

#[derive(Debug, Default)]
struct State {
    /// The fault, and how many requests pass before it.
    armed: Option<(Fault, usize)>,
    /// The server's ends of the corrupted connections, each with its delayed request.
    held: Vec<(TcpStream, Vec<u8>)>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    struck: Notify,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Counts a request. Returns its fault, if it has one.
    fn count(&self) -> Option<Fault> {
        let armed = &mut self.state().armed;
        let struck = armed.take_if(|(_, left)| *left == 0);
        armed.iter_mut().for_each(|(_, left)| *left -= 1);
        struck.map(|(fault, _)| fault)
    }
}

/// The proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct FaultyProxy {
    /// Where clients connect.
    pub address: SocketAddr,
    shared: Arc<Shared>,
    accepting: JoinHandle<()>,
}

impl Drop for FaultyProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl FaultyProxy {
    /// Starts a proxy without faults.
    ///
    /// # Errors
    /// No port is free.
    pub async fn to(server: SocketAddr) -> std::io::Result<Self> {
        let listener = TcpListener::bind((server.ip(), 0)).await?;
        let (address, shared) = (listener.local_addr()?, Arc::<Shared>::default());
        let own = shared.clone();
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(client, server, own.clone()));
            }
        });
        Ok(Self {
            address,
            shared,
            accepting,
        })
    }

    /// Corrupts the request after the next `passing` ones.
    pub fn arm(&self, fault: Fault, passing: usize) {
        self.shared.state().armed = Some((fault, passing));
    }

    /// Ends [`Self::arm`]. True if the fault has struck.
    pub fn disarm(&self) -> bool {
        self.shared.state().armed.take().is_none()
    }

    /// Waits until a fault strikes.
    pub async fn struck(&self) {
        self.shared.struck.notified().await;
    }

    /// Delivers the delayed requests, waits until the server has dealt with them, and closes their
    /// connections.
    pub async fn release(&self) {
        let held = std::mem::take(&mut self.shared.state().held);
        for (mut server, request) in held {
            if !request.is_empty() && server.write_all(&request).await.is_ok() {
                let _closed_or_answered = timeout(ANSWER_WITHIN, server.read(&mut [0; 1024])).await;
            }
        }
    }
}

async fn forward(
    mut client: TcpStream,
    server: SocketAddr,
    shared: Arc<Shared>,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut answer) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let request = tokio::select! {
            count = client.read(&mut request) => &request[..count?],
            count = server.read(&mut answer) => match count? {
                0 => return Ok(()),
                count => {
                    client.write_all(&answer[..count]).await?;
                    continue;
                }
            },
        };
        if request.is_empty() {
            return Ok(());
        }
        let Some(fault) = shared.count() else {
            server.write_all(request).await?;
            continue;
        };
        if fault == Fault::DropAnswer {
            server.write_all(request).await?;
            let _dropped = timeout(ANSWER_WITHIN, server.read(&mut answer)).await;
        }
        let delayed = if fault == Fault::Delay {
            request.to_vec()
        } else {
            Vec::new()
        };
        shared.state().held.push((server, delayed));
        shared.struck.notify_waiters();
        return Ok(());
    }
}
