//! Moves the bytes of one connection. It holds at most one request and one reply.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_proto::net::Wire;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

use super::Port;
use super::resp::{self, Reply, Unparsed};
use super::session::Session;
use crate::permit::Permit;
use crate::ports::credentials::PortLogin;

/// The time that a client has to finish a request, or to take a reply.
const TIME_LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn serve(
    port: Arc<Port>,
    credentials: Arc<PortLogin>,
    id: usize,
    stream: TcpStream,
    permit: Permit,
) -> io::Result<()> {
    let from = stream.peer_addr()?.ip();
    let mut wire: Box<dyn Wire> = match &credentials.tls {
        // Without the box, each plain connection would carry the memory of a handshake.
        Some(tls) => Box::new(Box::pin(tls.accept(stream)).await?),
        None => Box::new(stream),
    };
    let mut session = Session::new(port.clone(), credentials, id, permit, from);
    let (mut input, mut chunk) = (Vec::new(), [0; 512]);
    let mut began = Instant::now();
    while !session.is_over {
        let reply = match resp::parse(&input) {
            Ok((words, size)) => {
                input.drain(..size);
                let reply = Box::pin(session.answer(&words)).await;
                began = Instant::now();
                reply
            }
            Err(Unparsed::Invalid(why)) => {
                session.is_over = true;
                Reply::Error(format!("ERR Protocol error: {why}"))
            }
            Err(Unparsed::Incomplete) => tokio::select! {
                biased;
                events = session.subscriptions.next() => {
                    // A change wakes all subscribers. Without turns, a question would wait behind
                    // thousands of writes.
                    let _turn = port.turns.acquire().await;
                    tokio::task::yield_now().await;
                    session.subscriptions.messages(&events.ok_or(io::ErrorKind::TimedOut)?)
                }
                read = wire.read(&mut chunk) => {
                    let read = &chunk[..read?];
                    if input.is_empty() {
                        began = Instant::now();
                    }
                    session.is_over = read.is_empty();
                    input.extend_from_slice(read);
                    continue;
                }
                () = sleep_until(began + TIME_LIMIT), if !input.is_empty() => break,
            },
        };
        send(&mut wire, reply, session.resp3).await?;
        // Otherwise a long pipeline would keep the thread from other clients.
        tokio::task::yield_now().await;
    }
    timeout(TIME_LIMIT, wire.shutdown()).await?
}

async fn send(wire: &mut Box<dyn Wire>, reply: Reply, resp3: bool) -> io::Result<()> {
    let mut bytes = Vec::new();
    reply.encode(resp3, &mut bytes);
    drop(reply);
    timeout(TIME_LIMIT, wire.write_all(&bytes)).await??;
    timeout(TIME_LIMIT, wire.flush()).await?
}
