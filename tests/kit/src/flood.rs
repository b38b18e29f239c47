//! Anonymous clients that hold connections open: silent, slow, with garbage, or with unfinished
//! handshakes.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_proto::net::Security;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// The anonymous clients' first connections are spread over this time. An anonymous client also
/// waits this long before it reconnects.
const PACE: Duration = Duration::from_secs(2);
const KINDS: usize = 7;
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A running flood. Dropping it ends the flood.
#[derive(Debug)]
pub struct Flood {
    counts: Arc<Counts>,
    _stop: oneshot::Sender<()>,
}

/// Counts of anonymous clients. An anonymous client that reconnects is not counted again.
#[derive(Debug, Default)]
struct Counts {
    connected: AtomicUsize,
    thrown_out: AtomicUsize,
}

impl Flood {
    /// Spreads this many anonymous clients over the targets. They run on a thread of their own,
    /// with a low priority, because real anonymous clients use their own processors.
    ///
    /// # Errors
    /// The system's error.
    pub async fn start(targets: Vec<SocketAddr>, anonymous_clients: usize) -> io::Result<Self> {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: limit.maximum,
                ..limit
            },
        )?;
        let hello: Arc<[u8]> = client_hello().await?.into();
        let (counts, (_stop, stopped)) = (Arc::<Counts>::default(), oneshot::channel());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        for number in 0..anonymous_clients {
            let target = targets[number / KINDS % targets.len()];
            let (hello, counts) = (hello.clone(), counts.clone());
            runtime.spawn(async move {
                sleep(PACE.mul_f64(number as f64 / anonymous_clients as f64)).await;
                let mut first = Some(&*counts);
                loop {
                    if visit(target, number, &hello, first).await.is_ok() {
                        first = None;
                    }
                    sleep(PACE).await;
                }
            });
        }
        std::thread::spawn(move || {
            let _unchanged =
                rustix::process::setpriority_process(Some(rustix::thread::gettid()), 5);
            runtime.block_on(stopped)
        });
        Ok(Self { counts, _stop })
    }

    /// How many anonymous clients have connected.
    #[must_use]
    pub fn connected(&self) -> usize {
        self.counts.connected.load(Ordering::Relaxed)
    }

    /// How many anonymous clients have seen the other end close their connection.
    #[must_use]
    pub fn thrown_out(&self) -> usize {
        self.counts.thrown_out.load(Ordering::Relaxed)
    }
}

/// The first message of a real handshake. A replay costs nothing, but the answer costs the server a
/// signature.
async fn client_hello() -> io::Result<Vec<u8>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    tokio::spawn(Security::Pinned([0; 16]).open(&listener.local_addr()?.to_string()));
    let (mut stream, _) = listener.accept().await?;
    let mut hello = vec![0; 5];
    stream.read_exact(&mut hello).await?;
    hello.resize(5 + usize::from(u16::from_be_bytes([hello[3], hello[4]])), 0);
    stream.read_exact(&mut hello[5..]).await?;
    Ok(hello)
}

/// One connection, until the other end closes it.
async fn visit(
    target: SocketAddr,
    number: usize,
    hello: &[u8],
    counts: Option<&Counts>,
) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    // Closed connections would keep their ports for a minute.
    rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    if target.ip().is_loopback() {
        socket.bind(([127, 0, 66, [1, 2, 3, 4][number % 4]], 0).into())?;
    }
    let (mut from, mut to) = socket.connect(target).await?.into_split();
    counts.inspect(|counts| _ = counts.connected.fetch_add(1, Ordering::Relaxed));
    let garbage: Vec<u8> = hello.iter().rev().copied().collect();
    let (at_once, slowly): (&[u8], &[u8]) = match number % KINDS {
        0 => (b"", b""),
        1 => (&garbage, b""),
        2 => (&hello[..hello.len() / 2], b""),
        3 => (hello, b""),
        4 => (b"", hello),
        5 => (HTTP2, b""),
        _ => (b"GET /", &[b'a'; 600]),
    };
    let send = async {
        to.write_all(at_once).await?;
        for byte in slowly {
            to.write_u8(*byte).await?;
            sleep(Duration::from_secs(1)).await;
        }
        std::future::pending::<io::Result<()>>().await
    };
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = send => {}
        _ = tokio::io::copy(&mut from, &mut sink) => {}
    }
    counts.inspect(|counts| _ = counts.thrown_out.fetch_add(1, Ordering::Relaxed));
    Ok(())
}
