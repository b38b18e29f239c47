//! The entrance of a secure port. It runs the TLS handshakes, and limits the resources that
//! anonymous clients can use.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_stream::{Stream, StreamExt};

use super::connections::{Entry, network};
use super::tls::HttpVersion;
use super::{Connection, Connections, Remote, TlsIdentity, Wire};

/// Time limit for the first byte and the handshake.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(2);
/// The most concurrent handshakes from one address. Further handshakes wait.
const TURNS: usize = 32;
/// An anonymous client's handshake keeps its turn for this long. So one address gets only [`TURNS`]
/// handshakes in this time.
const PENALTY: Duration = Duration::from_secs(1);
/// Pause when the system has run out of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS: u8 = 0x16;

/// The outcome on a connection after its handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The connection has no limit of time or bytes.
    Known,
    /// The port serves the connection for a short time and a few bytes.
    AnonymousClient,
    /// The port closes the connection.
    Refused,
}

/// The settings of a secure port.
pub struct Acceptor {
    /// The identity of this end.
    pub tls_identity: TlsIdentity,
    /// The version for a client that offers both.
    pub preferred: HttpVersion,
    /// The port's connections, and their limits.
    pub connections: Arc<Connections>,
    /// Judges each connection, also one without TLS.
    pub admit: Box<dyn Fn(&Remote) -> Admission + Send + Sync>,
}

type Admitted = mpsc::Sender<io::Result<Connection>>;

impl Acceptor {
    /// Passes connections on until `admitted` is closed.
    pub(super) async fn keep(
        self,
        mut arrivals: impl Stream<Item = io::Result<Connection>> + Unpin,
        admitted: Admitted,
    ) {
        let acceptor = Arc::new(self);
        let mut turns: BTreeMap<IpAddr, Arc<Semaphore>> = BTreeMap::new();
        let mut tidy_at = 0;
        loop {
            let arrival = tokio::select! {
                arrival = arrivals.next() => arrival,
                () = admitted.closed() => None,
            };
            let Some(arrival) = arrival else { return };
            let Ok(connection) = arrival else {
                sleep(PAUSE).await;
                continue;
            };
            let Some(address) = connection.address() else {
                continue;
            };
            if turns.len() > tidy_at {
                turns.retain(|_, turns| Arc::strong_count(turns) > 1);
                tidy_at = 2 * turns.len() + 64;
            }
            let turns = turns
                .entry(network(address))
                .or_insert_with(|| Arc::new(Semaphore::new(TURNS)));
            let entry = acceptor.connections.arrive(address);
            tokio::spawn(acceptor.clone().receive(
                connection,
                entry,
                turns.clone(),
                admitted.clone(),
            ));
            // In a flood this loop always has work. Heartbeats on the same thread must not wait for
            // it.
            tokio::task::yield_now().await;
        }
    }

    async fn receive(
        self: Arc<Self>,
        connection: Connection,
        mut entry: Entry,
        turns: Arc<Semaphore>,
        admitted: Admitted,
    ) {
        let mut turn = None;
        let greeting = self.greet(connection, &entry.remote, turns, &mut turn);
        let wire = tokio::select! {
            wire = timeout(HANDSHAKE_WITHIN, greeting) => wire.ok().flatten(),
            _ = &mut entry.cut => None,
        };
        let admission = wire
            .as_ref()
            .map_or(Admission::Refused, |_| (self.admit)(&entry.remote));
        if admission == Admission::Known {
            entry.remote.welcome();
            turn = None;
        }
        match wire.filter(|_| admission != Admission::Refused) {
            // The port may have been closed meanwhile.
            Some(wire) => drop(admitted.send(Ok(Connection::admitted(wire, entry))).await),
            None => drop(entry),
        }
        if turn.is_some() {
            sleep(PENALTY).await;
        }
    }

    async fn greet(
        &self,
        mut connection: Connection,
        remote: &Remote,
        turns: Arc<Semaphore>,
        turn: &mut Option<OwnedSemaphorePermit>,
    ) -> Option<Box<dyn Wire>> {
        if connection.first_byte().await.ok()? != TLS {
            return Some(Box::new(connection));
        }
        // A caller that has given up must take no turn. Its handshake would fail, and the penalty
        // would make the next callers give up too. The port would then stay closed to their address
        // for good.
        *turn = tokio::select! {
            biased;
            () = connection.closed() => return None,
            turn = turns.acquire_owned() => Some(turn.ok()?),
        };
        // The box keeps the task of a silent connection small.
        let (wire, presented) = Box::pin(
            self.tls_identity
                .accept(Box::new(connection), self.preferred),
        )
        .await
        .ok()?;
        if let Some(presented) = presented {
            remote.presented.get_or_init(|| presented);
        }
        Some(wire)
    }
}
