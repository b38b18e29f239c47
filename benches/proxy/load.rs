//! The clients. `redis-benchmark` cannot send `WAIT` after each reply, and cannot stop at a time.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// What each client does again and again.
#[derive(Clone)]
pub struct Load {
    pub clients: usize,
    /// One request, or a pipeline.
    pub requests: Vec<u8>,
    pub replies: Vec<u8>,
    pub connection: Connection,
    pub confirmation: Confirmation,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Connection {
    Kept,
    /// The client connects, asks, and closes first, as PHP does.
    ForEachRequest,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    None,
    /// After the replies, the client sends `WAIT` for one replica.
    Wait,
}

/// What all clients of a turn have done.
pub struct Exchanges {
    /// One for each exchange, shortest first. There is at least one.
    pub latencies: Vec<Duration>,
    pub took: Duration,
    /// The processor time that the proxy has used meanwhile.
    pub used_us: f64,
}

impl Load {
    /// Runs all clients on this thread, as `redis-benchmark` does. A wrong reply is an error.
    pub fn run(
        &self,
        address: SocketAddr,
        lasting: Duration,
        proxy_time_us: impl Fn() -> f64,
    ) -> io::Result<Exchanges> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_io().build()?.block_on(async {
            let mut streams = Vec::new();
            for _ in 0..self.clients {
                let mut stream = connect(address).await?;
                self.exchange(&mut stream, &mut vec![0; self.replies.len()])
                    .await?;
                streams.push(stream);
            }
            let (before_us, began) = (proxy_time_us(), Instant::now());
            let client = |stream| tokio::spawn(self.clone().client(stream, began + lasting));
            let of_each = try_join_all(streams.into_iter().map(client)).await?;
            let (took, used_us) = (began.elapsed(), proxy_time_us() - before_us);
            let mut latencies = of_each
                .into_iter()
                .collect::<io::Result<Vec<_>>>()?
                .concat();
            latencies.sort_unstable();
            Ok(Exchanges {
                latencies,
                took,
                used_us,
            })
        })
    }

    async fn client(self, mut stream: TcpStream, until: Instant) -> io::Result<Vec<Duration>> {
        let (address, mut received) = (stream.peer_addr()?, vec![0; self.replies.len()]);
        let mut latencies = Vec::new();
        loop {
            let began = Instant::now();
            if self.connection == Connection::ForEachRequest {
                drop(stream);
                stream = connect(address).await?;
            }
            self.exchange(&mut stream, &mut received).await?;
            latencies.push(began.elapsed());
            if Instant::now() >= until {
                return Ok(latencies);
            }
        }
    }

    async fn exchange(&self, stream: &mut TcpStream, received: &mut [u8]) -> io::Result<()> {
        stream.write_all(&self.requests).await?;
        stream.read_exact(received).await?;
        if received != self.replies {
            return Err(unexpected(received));
        }
        if self.confirmation == Confirmation::Wait {
            let mut count = [0; 4];
            stream
                .write_all(b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n")
                .await?;
            stream.read_exact(&mut count).await?;
            if !matches!(count, [b':', b'1'..=b'9', ..]) {
                return Err(unexpected(&count));
            }
        }
        Ok(())
    }
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn unexpected(reply: &[u8]) -> io::Error {
    let head = reply[..reply.len().min(80)].escape_ascii();
    io::Error::other(format!("the reply begins with {head}"))
}
