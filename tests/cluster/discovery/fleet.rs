//! A cluster with the peers of the service `web`. Peers are numbered from 0.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tenure_client::Node;
use tenure_core::records::{PeersPolicy, Policy};
use testkit::cluster::{Cluster, Options};
use testkit::deployment::config::{self, AgentFile};
use testkit::failover::network::Host;
use testkit::process::Process;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::nodes::programs::Programs as _;
use crate::ports::rig::free;

/// A web server that answers with its own port.
pub struct Backend {
    pub address: SocketAddr,
    /// Whether `/ready` succeeds.
    is_ready: Arc<AtomicBool>,
}

impl Backend {
    async fn start() -> Self {
        let listener = TcpListener::bind(free()).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let is_ready = Arc::new(AtomicBool::new(true));
        let shared = is_ready.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, address.port(), shared.load(Relaxed)));
            }
        });
        Self { address, is_ready }
    }

    pub fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Relaxed);
    }
}

async fn answer(mut stream: TcpStream, port: u16, is_ready: bool) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await? > 0 {}
    let fails = request.starts_with(b"GET /ready") && !is_ready;
    let status = if fails { "503 No" } else { "200 OK" };
    let body = port.to_string();
    let head = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}",
        body.len()
    );
    stream
        .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
        .await
}

pub struct Fleet {
    pub backends: Vec<Backend>,
    /// The agents of the first peers, on the nodes `db-0` and so on.
    pub agents: Vec<(AgentFile, Process)>,
    /// The agent of a node without an instance, and the address of its proxy.
    pub front: (Process, SocketAddr),
    /// The other peers, which have joined through the library.
    _programs: Vec<Node>,
    pub dns: Vec<SocketAddr>,
    pub consul: Vec<SocketAddr>,
    pub cluster: Cluster,
}

impl Fleet {
    /// The cluster is open, so that plain HTTP can read it.
    pub async fn start(agents: usize, programs: usize) -> Self {
        let (dns, consul): (Vec<_>, Vec<_>) = (0..3).map(|_| (free(), free())).unzip();
        let table = |(dns, consul)| {
            format!("[dns]\nlisten = \"{dns}\"\n[consul]\nlisten = \"{consul}\"\npublic = true\n")
        };
        let tables = dns.iter().zip(&consul).map(table).collect();
        let cluster = Cluster::start(Options {
            tables,
            ..Options::default().open()
        })
        .await;
        let cluster = cluster.expect("a cluster");
        cluster
            .add_service("web", Policy::Peers(PeersPolicy::default()))
            .await;
        let start = async |number: usize, tables: &str| {
            let file = cluster
                .agent_config(&Host::LOOPBACK, number)
                .expect("ports");
            let agent = cluster.start_agent(&Host::LOOPBACK, &file, tables).await;
            (file, agent.expect("an agent"))
        };
        let (mut backends, mut of_agents, mut of_programs) = (Vec::new(), Vec::new(), Vec::new());
        for number in 0..agents + programs {
            let backend = Backend::start().await;
            if number < agents {
                of_agents.push(start(number, &table_of(&backend)).await);
            } else {
                let node = cluster.client().node(&format!("db-{number}"));
                of_programs.push(node.instance_at("web", &backend.address.to_string()).join());
            }
            backends.push(backend);
        }
        let of_programs = futures::future::try_join_all(of_programs).await;
        let proxy = free();
        let (_, front) = start(999, &config::proxy(proxy, "web", "peer")).await;
        Self {
            backends,
            agents: of_agents,
            front: (front, proxy),
            _programs: of_programs.expect("nodes"),
            dns,
            consul,
            cluster,
        }
    }

    /// Starts the agent of a peer anew, with or without the service in its file.
    pub fn restart_agent(&mut self, peer: usize, has_service: bool) {
        let (file, agent) = &mut self.agents[peer];
        let tables = if has_service {
            table_of(&self.backends[peer])
        } else {
            String::new()
        };
        let path = self.cluster.dir().join(format!("agent-{peer}.toml"));
        std::fs::write(path, file.text(&tables)).expect("a file");
        if agent.is_started() {
            let _may_have_ended = agent.kill();
        }
        agent.start().expect("it starts");
    }

    pub fn ports(&self, peers: impl IntoIterator<Item = usize>) -> BTreeSet<u16> {
        let port = |peer: usize| self.backends[peer].address.port();
        peers.into_iter().map(port).collect()
    }
}

fn table_of(backend: &Backend) -> String {
    let settings =
        "settings = { check = 'http', path = '/ready', every = '200ms', within = '10s' }\n";
    config::service("web", "peer", backend.address) + settings
}
