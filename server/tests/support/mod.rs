//! Servers within the test. They run in virtual time if the test does.
#![allow(dead_code, missing_docs)]

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_core::state::{Command, Envelope, Outcome};
use tenure_core::values::{NodeName, Note, ServerId, Timestamp};
use tenure_free_ports::free_port;
use tenure_proto::net::{self, Channel};
use tenure_server::{Consensus, Peer, Running, Server, ServerConfig, StartError};
use tenure_storage::format::encode_command;
use tenure_storage::types::Payload;
use tenure_virtual_time::Process;

pub mod deployment;
pub mod member;

/// How long a condition may take on a busy machine.
pub const BOUND: Duration = Duration::from_secs(30);

/// Waits until `condition` returns a value.
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut condition: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + BOUND;
    loop {
        if let Some(found) = condition().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {BOUND:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A running server. Dropping it is a crash.
pub struct Started {
    running: Running,
    /// In virtual time a server has no threads of its own, so this owns its tasks.
    process: Option<Process>,
}

impl Started {
    pub async fn new(config: ServerConfig) -> Result<Self, StartError> {
        let process = tenure_virtual_time::is_running().then(|| Process::start(None));
        let running = match &process {
            Some(process) => process.call(Server::start(config)).await?,
            None => Server::start(config).await?,
        };
        Ok(Self { running, process })
    }

    pub async fn shutdown(self) {
        self.running.shutdown().await;
        drop(self.process);
    }
}

impl Deref for Started {
    type Target = Running;

    fn deref(&self) -> &Running {
        &self.running
    }
}

/// Connects to the API of a server.
pub async fn channel(api: impl std::fmt::Display) -> Channel {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{api}"));
    let connected = net::connect(&endpoint.expect("an address")).await;
    connected.expect("an API")
}

pub struct Cluster {
    dir: TempDir,
    pub peers: Vec<Peer>,
    pub running: BTreeMap<u64, Started>,
    pub extra: String,
}

impl Cluster {
    /// Addresses for `count` servers, none of which is started.
    pub fn new(count: u64) -> Cluster {
        let _traced = tracing_subscriber::fmt()
            .with_max_level(level())
            .with_test_writer()
            .try_init();
        Cluster {
            dir: tempfile::tempdir().expect("temp"),
            peers: (1..=count).map(peer).collect(),
            running: BTreeMap::new(),
            extra: String::new(),
        }
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub fn config_text(&self, id: u64, me: &Peer, cluster: &str) -> String {
        let mut text = format!(
            "cluster = {cluster:?}\nserver = {id}\ndata_dir = {:?}\njoin = {}\n\
             [raft]\nlisten = {:?}\n[api]\nlisten = {:?}\n{}\n",
            self.data_dir(id),
            !self.peers.iter().any(|peer| peer.id.0 == id),
            me.raft,
            me.api,
            self.extra,
        );
        if self.peers.iter().any(|peer| peer.id.0 == id) {
            for peer in &self.peers {
                text += &format!(
                    "[[servers]]\nid = {}\nraft = {:?}\napi = {:?}\n",
                    peer.id, peer.raft, peer.api
                );
            }
        }
        text
    }

    pub fn config(&self, id: u64, me: &Peer) -> ServerConfig {
        let text = self.config_text(id, me, "test");
        ServerConfig::parse(Path::new("test.toml"), &text).expect("valid")
    }

    /// Starts a server of the list.
    pub async fn start(&mut self, id: u64) {
        let me = self.peers[usize::try_from(id - 1).expect("small")].clone();
        let running = Started::new(self.config(id, &me)).await.expect("starts");
        self.running.insert(id, running);
    }

    /// Starts a server that waits to be added.
    pub async fn start_joining(&mut self, id: u64) -> Peer {
        let me = peer(id);
        let running = Started::new(self.config(id, &me)).await.expect("starts");
        self.running.insert(id, running);
        me
    }

    /// Forms a cluster with the testkit's relaxed timing, so that a busy machine causes no
    /// election.
    pub async fn formed(count: u64) -> Cluster {
        let mut cluster = Cluster::new(count);
        cluster.extra =
            "[timing]\nheartbeat = '250ms'\nelection_min = '1000ms'\nelection_max = '1300ms'\n"
                .into();
        cluster.started().await
    }

    async fn started(mut self) -> Cluster {
        for id in self.peers.iter().map(|peer| peer.id.0).collect::<Vec<_>>() {
            self.start(id).await;
        }
        self.leader().await;
        self
    }

    pub fn consensus(&self, id: u64) -> &Consensus {
        self.running[&id].consensus()
    }

    /// Waits until one of the running servers leads, and can commit.
    pub async fn leader(&self) -> u64 {
        eventually("a server leads", || async {
            let (id, running) = self
                .running
                .iter()
                .find(|(_, running)| running.consensus().leads())?;
            running.consensus().read_index().await.ok().map(|_| *id)
        })
        .await
    }

    /// Commits through the current leader.
    pub async fn write(&self, name: &str) {
        eventually("a write is committed", || async {
            let leader = self.leader().await;
            let proposed = self.consensus(leader).propose(add_node(name)).await;
            match proposed {
                Ok(Outcome::Done(_) | Outcome::Answered { .. }) => Some(()),
                // The node exists already, because an earlier attempt was committed.
                Ok(Outcome::Rejected(reject)) => {
                    assert!(reject.to_string().contains(name), "{reject}");
                    Some(())
                }
                Err(_) => None,
            }
        })
        .await;
    }

    /// Waits until a server has a node.
    pub async fn sees(&self, id: u64, name: &str) {
        let reader = self.consensus(id).reader();
        eventually(&format!("server {id} has {name}"), || async {
            reader.read(|state| {
                state
                    .nodes()
                    .values()
                    .any(|node| node.name.as_str() == name)
                    .then_some(())
            })
        })
        .await;
    }

    pub async fn stop(&mut self, id: u64) {
        self.running.remove(&id).expect("runs").shutdown().await;
    }

    pub async fn stop_all(mut self) {
        while let Some((_, running)) = self.running.pop_first() {
            running.shutdown().await;
        }
    }
}

fn level() -> tracing::Level {
    match std::env::var("TENURE_TEST_LOG").as_deref() {
        Ok("debug") => tracing::Level::DEBUG,
        Ok("info") => tracing::Level::INFO,
        _ => tracing::Level::ERROR,
    }
}

pub fn peer(id: u64) -> Peer {
    Peer {
        id: ServerId(id),
        raft: format!("127.0.0.1:{}", free_port()),
        api: format!("127.0.0.1:{}", free_port()),
    }
}

pub fn add_node(name: &str) -> Payload {
    payload(Command::AddNode {
        name: NodeName::new(name).expect("a name"),
        zone: None,
        labels: Default::default(),
        weight: 100,
    })
}

pub fn payload(command: Command) -> Payload {
    Payload(encode_command(&Envelope {
        by: None,
        request: None,
        actor: Note::default(),
        stamp: Timestamp(0),
        command,
    }))
}
