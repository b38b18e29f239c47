//! Three servers and three nodes with their agents, in one process.

use std::time::Duration;

use tempfile::TempDir;
use tenure_agent::{Handle, Launch};
use tenure_client::{Client, Options, Primary, PrimaryWatcher};
use tenure_core::{Endpoint, Policy, PrimaryPolicy, ServiceName};
use testkit::failover::network::Host;
pub use testkit::site::config::CLUSTER;
use testkit::site::config::{self, AgentConfig};
use testkit::site::in_process::Servers;
use testkit::site::{NODES, SERVERS, operator};
use testkit::wait::Wait;
pub use testkit::wait::eventually;

use super::world::World;

pub const BOUND: Duration = Wait::DEFAULT.bound;

pub fn service() -> ServiceName {
    ServiceName::new("store").expect("a name")
}

/// A cluster, its nodes, and a client.
pub struct Site {
    place: TempDir,
    pub servers: Servers,
    pub agents: Vec<Option<Handle>>,
    pub stores: Vec<Endpoint>,
    pub world: World,
    pub client: Client,
}

impl Site {
    /// Starts the servers and the agents of three nodes, and adds the service.
    pub async fn start() -> Self {
        let place = tempfile::tempdir().expect("a folder");
        let servers = Servers::new(SERVERS, place.path()).await;
        let apis = servers.apis.iter().map(ToString::to_string);
        let client = Client::new(apis, Options::default()).expect("a client");
        let stores = (0..NODES).map(|_| {
            let address = Host::LOOPBACK.free_address().expect("a port");
            Endpoint::new(&address.to_string()).expect("an endpoint")
        });
        let mut site = Self {
            stores: stores.collect(),
            place,
            servers,
            agents: (0..NODES).map(|_| None).collect(),
            world: World::default(),
            client,
        };
        for at in 0..NODES {
            site.start_agent(at).await;
        }
        let policy = Policy::Primary(PrimaryPolicy {
            replicas: 2,
            ..PrimaryPolicy::default()
        });
        let wait = Wait::DEFAULT.every_ms(5);
        let added = operator::add_service(&site.client, &service(), policy, wait).await;
        added.expect("the service is added");
        let chosen = operator::choose_first_primary(&site.client, &service(), wait).await;
        chosen.expect("a first primary");
        site
    }

    pub async fn start_agent(&mut self, at: usize) {
        let folder = format!("agent-{at}");
        let store = self.stores[at].clone();
        let agent = self.agent(CLUSTER, at, &folder, &store).await;
        self.agents[at] = Some(agent);
    }

    /// Starts a node's agent, with the given folder and store.
    pub async fn agent(&self, cluster: &str, at: usize, folder: &str, store: &Endpoint) -> Handle {
        let agent = AgentConfig {
            cluster: cluster.to_owned(),
            state_dir: self.place.path().join(folder),
            ..AgentConfig::new(at + 1, &self.servers.apis, self.place.path())
        };
        let config = agent.parse(&config::service("store", "embedded", store));
        let driver = self.world.start(store);
        let launch = Launch::new(config).with_driver(service(), driver);
        launch.start().await.expect("it starts")
    }

    pub async fn stop_agent(&mut self, at: usize) {
        let agent = self.agents[at].take().expect("it runs");
        agent.stop().await.expect("the agent stops");
    }

    /// Follows the primary, once it serves and has enough replicas.
    pub async fn settled(&self) -> (PrimaryWatcher, Primary) {
        let follow = eventually("a server names the primary", async || {
            self.client.follow(service()).await.ok()
        });
        let mut follow = follow.await;
        let primary = match tokio::time::timeout(BOUND, follow.serving()).await {
            Ok(primary) => primary.expect("it is watched"),
            Err(_) => panic!("nobody serves: {}", self.story().await),
        };
        self.replicated(&primary).await;
        (follow, primary)
    }

    /// Waits until all running stores follow the primary, and the log has them in sync.
    pub async fn replicated(&self, primary: &Primary) {
        let all = self.world.lock().len();
        let discovery = self.client.discovery();
        eventually("all instances are in sync", async || {
            let found = discovery.resolve(&service(), Default::default()).await;
            let found = found.ok()?.assignment?;
            (found.epoch == primary.epoch && found.in_sync.len() == all).then_some(())
        })
        .await;
    }

    /// The views of the leader and the agents, for a failure message.
    pub async fn story(&self) -> String {
        let explained = self.client.admin().explain(&service()).await;
        let mut story = format!("{explained:#?}\n");
        for agent in self.agents.iter().flatten() {
            if let Some(checks) = agent.checks() {
                story += &ask(checks, "/status").await;
            }
        }
        story
    }

    pub fn at(&self, endpoint: &Endpoint) -> usize {
        let place = self.stores.iter().position(|store| store == endpoint);
        place.expect("a node of this site")
    }

    /// Which server leads.
    pub async fn leader(&self) -> usize {
        eventually("a leader", async || self.servers.leader()).await
    }

    /// Stops all agents and servers.
    pub async fn stop(mut self) {
        for agent in self.agents.iter_mut().filter_map(Option::take) {
            agent.stop().await.expect("the agent stops");
        }
        self.servers.stop_all().await;
    }
}

/// Sends an HTTP GET to an agent, and returns the whole response.
pub async fn ask(at: std::net::SocketAddr, path: &str) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let asked = async {
        let mut stream = tokio::net::TcpStream::connect(at).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    asked.await.expect("the checks answer")
}
