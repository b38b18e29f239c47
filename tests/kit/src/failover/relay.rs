//! A TCP relay in front of a store. It delays or cuts what the store sends to its replicas, and
//! needs no privileges.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Error;

const CHUNK_BYTES: usize = 64 * 1024;
/// How many chunks a lagging link holds. The store's socket blocks beyond that.
const CHUNKS_IN_TRANSIT: usize = 512;

/// The link from any primary to one store.
#[derive(Debug, Clone, Default)]
pub struct Link {
    /// The file with the store's process id. A relay recognizes the store's connections by it.
    pub pid_file: PathBuf,
    /// How long data take to arrive. Data in transit are lost when the primary dies.
    pub lag: Duration,
    /// How many bytes of each connection arrive without lag. So the store attaches long before it
    /// has caught up.
    pub handshake_bytes: usize,
    /// How long a new connection takes.
    pub connect_delay: Duration,
    /// What befalls the connection at its next chunk. The relay resets this.
    pub next_fault: Option<LinkFault>,
    /// The relay at which the store has connected last.
    pub connected_to: Option<SocketAddr>,
}

/// How a connection breaks.
#[derive(Debug, Clone, Copy)]
pub enum LinkFault {
    /// It delivers half of a chunk, and closes.
    Cut,
    /// It stays open and delivers nothing more, as when a firewall has forgotten it.
    Silence,
}

/// The links of all stores of a service, in the order of their nodes.
#[derive(Debug, Clone, Default)]
pub struct Links(Arc<Mutex<Vec<Link>>>);

impl Links {
    /// Reads or changes the links. A change applies to open connections too.
    pub fn lock(&self) -> MutexGuard<'_, Vec<Link>> {
        self.0.lock()
    }

    /// The index of the store that has opened a connection from this port. None for agents and
    /// applications.
    fn owner_of(&self, port: u16) -> Option<usize> {
        let pid_files: Vec<PathBuf> = self
            .lock()
            .iter()
            .map(|link| link.pid_file.clone())
            .collect();
        pid_files
            .iter()
            .position(|file| processes_of(file).any(|pid| has_socket_at(pid, port) == Some(true)))
    }
}

/// A store's process and its children, one of which replicates in PostgreSQL.
fn processes_of(pid_file: &Path) -> impl Iterator<Item = i32> {
    let first = std::fs::read_to_string(pid_file).unwrap_or_default();
    let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", first.trim()));
    let all = format!("{first} {}", children.unwrap_or_default());
    Vec::from_iter(all.split_whitespace().filter_map(|pid| pid.parse().ok())).into_iter()
}

/// Whether a process has a socket with this local port. None if it does not run.
///
/// `/proc/net/tcp` would tell as well, but it takes the kernel 20 ms to list.
fn has_socket_at(pid: i32, port: u16) -> Option<bool> {
    let process = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    let local_port = |entry: std::fs::DirEntry| {
        let number = entry.file_name().to_str()?.parse().ok()?;
        let socket = pidfd_getfd(&process, number, PidfdGetfdFlags::empty()).ok()?;
        Some(std::net::TcpStream::from(socket).local_addr().ok()?.port())
    };
    let open = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
    Some(
        open.flatten()
            .filter_map(local_port)
            .any(|other| other == port),
    )
}

/// A running relay. Dropping it closes all its connections.
#[derive(Debug)]
pub struct Relay {
    /// The address for clients and replicas.
    pub address: SocketAddr,
    _tasks: JoinSet<()>,
}

impl Relay {
    /// Listens on a free loopback port, and passes each connection on to `store`.
    ///
    /// # Errors
    /// No port is free. A retry is safe.
    pub async fn start(store: SocketAddr, links: Links) -> Result<Self, Error> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(Error::failed("opening a relay"))?;
        let address = listener
            .local_addr()
            .map_err(Error::failed("opening a relay"))?;
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(relay(client, store, links.clone()));
            }
        });
        Ok(Self {
            address,
            _tasks: tasks,
        })
    }
}

async fn relay(mut client: TcpStream, store: SocketAddr, links: Links) -> std::io::Result<()> {
    let mut server = TcpStream::connect(store).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let Some(replica) = links.owner_of(client.peer_addr()?.port()) else {
        return tokio::io::copy_bidirectional(&mut client, &mut server)
            .await
            .map(drop);
    };
    let delay = links.lock()[replica].connect_delay;
    sleep(delay).await;
    links.lock()[replica].connected_to = Some(client.local_addr()?);
    let ((mut from_client, to_client), (from_server, mut to_server)) =
        (client.into_split(), server.into_split());
    let (sender, receiver) = mpsc::channel(CHUNKS_IN_TRANSIT);
    // After the primary has closed, `deliver` must still pass on its last words, such as the
    // refusal of a replica.
    let receive = async {
        let _closed = receive(from_server, sender).await;
        std::future::pending().await
    };
    // Whichever ends first closes both connections.
    tokio::select! {
        ended = tokio::io::copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = receive => ended,
        ended = deliver(receiver, to_client, &links, replica) => ended,
    }
}

/// Data from the primary, and when they were sent.
type Chunk = (Instant, Vec<u8>);

async fn receive(mut from: OwnedReadHalf, chunks: mpsc::Sender<Chunk>) -> std::io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0
            || chunks
                .send((Instant::now(), buffer[..length].to_vec()))
                .await
                .is_err()
        {
            return Ok(());
        }
    }
}

async fn deliver(
    mut chunks: mpsc::Receiver<Chunk>,
    mut to: OwnedWriteHalf,
    links: &Links,
    replica: usize,
) -> std::io::Result<()> {
    let mut handshake_left = links.lock()[replica].handshake_bytes;
    while let Some((sent, chunk)) = chunks.recv().await {
        let (at_once, delayed) = chunk.split_at(handshake_left.min(chunk.len()));
        handshake_left -= at_once.len();
        to.write_all(at_once).await?;
        if delayed.is_empty() {
            continue;
        }
        let lag = links.lock()[replica].lag;
        if !lag.is_zero() {
            sleep_until(sent + lag).await;
            // What is still in transit on a slow link dies with the primary's connection.
            if chunks.is_closed() {
                return Ok(());
            }
        }
        let fault = links.lock()[replica].next_fault.take();
        match fault {
            Some(LinkFault::Cut) => return to.write_all(&delayed[..delayed.len() / 2]).await,
            Some(LinkFault::Silence) => return std::future::pending().await,
            None => to.write_all(delayed).await?,
        }
    }
    Ok(())
}
