//! DNS over UDP and TCP. The server answers for one domain from its own state, and never recurses.

mod wire;
mod zone;

use std::io;
use std::sync::Arc;
use std::time::Instant;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::accept;
use crate::api::listings::ListingCache;
use crate::config::ports::Dns;
use zone::Zone;

const QUERY_BYTES_MAX: usize = 1_500;

struct Port {
    config: Dns,
    listings: ListingCache,
}

/// Opens the port and serves it on the current runtime, with at most `files` TCP connections.
pub(crate) async fn start(config: Dns, listings: ListingCache, files: usize) -> io::Result<()> {
    let udp = UdpSocket::bind(config.listen).await?;
    let tcp = accept::listen(udp.local_addr()?)?;
    let port = Arc::new(Port { config, listings });
    tokio::spawn(port.clone().serve_udp(udp));
    tokio::spawn(accept::accept(tcp, (files, 0), move |stream, _| {
        Box::pin(port.clone().serve_tcp(stream))
    }));
    Ok(())
}

impl Port {
    async fn serve_udp(self: Arc<Self>, socket: UdpSocket) {
        let mut buffer = [0; QUERY_BYTES_MAX];
        loop {
            if let Ok((length, from)) = socket.recv_from(&mut buffer).await
                && let Some(answer) = self.answer(&buffer[..length], false)
            {
                // The client repeats a query that gets no answer.
                let _lost = socket.send_to(&answer, from).await;
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        let mut buffer = [0; QUERY_BYTES_MAX];
        loop {
            let length = usize::from(stream.read_u16().await?);
            let query = buffer.get_mut(..length).ok_or(io::ErrorKind::InvalidData)?;
            stream.read_exact(query).await?;
            let answer = self.answer(query, true).ok_or(io::ErrorKind::InvalidData)?;
            let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
            stream
                .write_all(&[&length.to_be_bytes()[..], &answer[..]].concat())
                .await?;
        }
    }

    /// Returns the reply to a query. None if the bytes are not a query.
    fn answer(&self, bytes: &[u8], over_tcp: bool) -> Option<Vec<u8>> {
        let began = Instant::now();
        let listings = self.listings.listings();
        let zone = Zone {
            config: &self.config,
            listings: &listings.borrow(),
            is_stale: self.listings.is_stale(),
        };
        let (reply, code) = wire::reply(bytes, over_tcp, |question, most, reply| {
            zone.answer(question, most, reply)
        })?;
        let (meters, method) = (
            self.listings.consensus.meters(),
            if over_tcp { "tcp" } else { "udp" },
        );
        meters.request("dns", method, &format!("{code:?}"), began.elapsed());
        Some(reply)
    }
}
