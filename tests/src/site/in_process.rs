//! A site whose servers and agents run inside the test's process. Every failure panics.
//!
//! A node's number is also its id in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_agent::{Handle, Launch};
use tenure_client::{Client, Consistency, PrimaryWatcher, Resolved};
use tenure_core::controller::{Explanation, Hold};
use tenure_core::decision::Fact;
use tenure_core::{Attributes, Automation, Command, Epoch, NodeId, NodeRef, Receipt, ServiceName};
use tenure_server::{Config, Running, Server};
use tokio::time::timeout;
use tracing_subscriber::filter::LevelFilter;

use super::config::{self, AgentConfig, node_name};
use super::operator;
use crate::failover::network::Host;
use crate::store::Store;
use crate::wait::Wait;

/// The numbers of all nodes.
pub const ALL: [u64; 3] = [1, 2, 3];

/// The time limit for stopping one agent or one server at the end of a test.
const STOP_BOUND: Duration = Duration::from_secs(10);

/// Refers to the node with this number by name.
#[must_use]
pub fn node(number: u64) -> NodeRef {
    NodeRef::Name(node_name(number))
}

/// The servers of a cluster, indexed from 0.
pub struct Servers {
    /// The running servers.
    pub running: BTreeMap<usize, Running>,
    /// The API addresses of all servers.
    pub apis: Vec<SocketAddr>,
    configs: Vec<String>,
}

impl Servers {
    /// Starts `count` servers with their data below `dir`.
    pub async fn new(count: usize, dir: &Path) -> Self {
        let (configs, apis) = config::servers(&vec![Host::LOOPBACK; count], dir).expect("ports");
        let running = BTreeMap::new();
        let mut servers = Self {
            running,
            apis,
            configs,
        };
        servers.start_all().await;
        servers
    }

    /// Starts a stopped server.
    pub async fn start(&mut self, at: usize) {
        let config = Config::parse(Path::new("server.toml"), &self.configs[at]);
        let server = Server::start(config.expect("a valid configuration")).await;
        self.running.insert(at, server.expect("the server starts"));
    }

    /// Starts all servers. None may be running.
    pub async fn start_all(&mut self) {
        for at in 0..self.configs.len() {
            self.start(at).await;
        }
    }

    /// Shuts a running server down.
    pub async fn stop(&mut self, at: usize) {
        let server = self.running.remove(&at).expect("the server runs");
        server.shutdown().await;
    }

    /// Shuts the running servers down, one after the other.
    pub async fn stop_all(&mut self) {
        while let Some((_, server)) = self.running.pop_first() {
            server.shutdown().await;
        }
    }

    /// The index of a server that believes it is the leader.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let mut running = self.running.iter();
        running.find_map(|(at, server)| server.consensus().leads().then_some(*at))
    }
}

/// A server, three agents and the stores of one service.
///
/// The tests of such a site are about the stores. Three servers would only double their processor time.
pub struct Site<S> {
    agents: BTreeMap<u64, Handle>,
    /// The site's servers, which run in this process.
    pub servers: Servers,
    /// The store of each node.
    pub stores: BTreeMap<u64, S>,
    /// A client of all servers.
    pub client: Client,
    service: ServiceName,
    follow: PrimaryWatcher,
    wait: Wait,
    /// Holds all files. It is the last field, so it outlives the processes.
    pub folder: TempDir,
}

impl<S: Store> Site<S> {
    /// Starts the stores and the server, and adds the service and the nodes. Starts no agent.
    ///
    /// `store` prepares a node's store, given the site's folder. `TENURE_LOG=debug` shows more of the log.
    pub async fn new(wait: Wait, store: impl Fn(&Path, u64) -> S) -> Self {
        let level = std::env::var("TENURE_LOG").ok();
        let level = level.and_then(|text| text.parse().ok());
        let _set_before = tracing_subscriber::fmt()
            .with_max_level(level.unwrap_or(LevelFilter::WARN))
            .with_test_writer()
            .try_init();
        let folder = tempfile::tempdir().expect("a folder");
        // The stores come first, so that they boot while the server starts.
        let mut stores = BTreeMap::new();
        for node in ALL {
            let store = stores.entry(node).or_insert(store(folder.path(), node));
            store.start().expect("the store starts");
        }
        let servers = Servers::new(1, folder.path()).await;
        for store in stores.values_mut() {
            store.wait_until_up(wait).await.expect("the store answers");
        }
        let client = operator::connect(&servers.apis, wait)
            .await
            .expect("a client");
        let service = ServiceName::new(S::SERVICE).expect("a valid name");
        let follow = client.follow(service.clone()).await.expect("a watch");
        let site = Self {
            agents: BTreeMap::new(),
            servers,
            stores,
            client,
            service,
            follow,
            wait,
            folder,
        };
        site.declare().await;
        site
    }

    /// Changes the automation settings, such as a grace that the test would wait for.
    pub async fn decide_by(&self, change: impl Fn(&mut Automation)) {
        let admin = self.client.admin();
        let now = admin.automation(Consistency::Linearizable).await;
        let mut automation = now.expect("the settings");
        change(&mut automation);
        let set = admin.set_automation(automation.modified, automation).await;
        set.expect("the settings are changed");
    }

    async fn declare(&self) {
        let (name, policy) = (self.service.clone(), operator::lossless_policy());
        self.execute(Command::AddService { name, policy }).await;
        for node in ALL {
            self.execute(Command::AddNode {
                name: node_name(node),
                zone: None,
                labels: Attributes::default(),
                weight: 100,
            })
            .await;
        }
    }

    /// Commits a command.
    pub async fn execute(&self, command: Command) {
        let done = self.client.admin().execute(command).await;
        done.expect("the command is committed");
    }

    /// The default configuration of a node's agent.
    #[must_use]
    pub fn agent_config(&self, node: u64) -> AgentConfig {
        AgentConfig::new(node, &self.servers.apis, self.folder.path())
    }

    /// Starts a node's agent.
    pub async fn launch_agent(&mut self, node: u64, config: tenure_agent::Config) {
        // A dropped agent may still hold the lock on its state folder.
        let agent = self.wait.until("the start of an agent", async || {
            let started = Launch::new(config.clone()).start().await;
            started.map_err(|error| error.to_string())
        });
        self.agents.insert(node, agent.await.expect("an agent"));
    }

    /// Ends an agent abruptly, like a kill.
    pub fn drop_agent(&mut self, node: u64) {
        drop(self.agents.remove(&node));
    }

    /// Stops an agent gracefully. Its store keeps its role.
    pub async fn stop_agent(&mut self, node: u64) {
        let agent = self.agents.remove(&node).expect("the agent runs");
        agent.stop().await.expect("the agent stops");
    }

    /// Makes node 1 the first primary.
    pub async fn choose_first(&self) {
        let wait = self.wait.every_ms(100);
        let chosen = operator::choose_first_primary(&self.client, &self.service, wait).await;
        chosen.expect("a first primary");
    }

    /// Waits until `check` returns a value. A timeout prints the leader's explanation.
    pub async fn until<T>(&self, what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
        match self.wait.find(check).await {
            Some(found) => found,
            None => self.timed_out(what).await,
        }
    }

    async fn timed_out(&self, what: &str) -> ! {
        let diagnosis = operator::diagnosis(&self.client, &self.service).await;
        panic!("not within {:?}: {what}; {diagnosis}", self.wait.bound);
    }

    /// Waits for a serving primary. Returns its node and epoch.
    pub async fn primary(&mut self) -> (u64, Epoch) {
        let Ok(primary) = timeout(self.wait.bound, self.follow.serving()).await else {
            self.timed_out("a serving primary").await
        };
        let primary = primary.expect("the watch goes on");
        (primary.member.node.0, primary.epoch)
    }

    /// Waits for a serving primary of a later epoch. Returns its node and epoch.
    pub async fn serves_after(&mut self, epoch: Epoch) -> (u64, Epoch) {
        let deadline = Instant::now() + self.wait.bound;
        loop {
            if let Some(now) = self.follow.current()
                && now.epoch > epoch
            {
                return (now.member.node.0, now.epoch);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                self.timed_out(&format!("a primary after epoch {epoch}"))
                    .await;
            }
            let left = left.min(Duration::from_millis(500));
            let _changed = timeout(left, self.follow.changed()).await;
        }
    }

    /// Reads the service from the leader, once.
    pub async fn resolved(&self) -> Option<Resolved> {
        operator::resolve(&self.client, &self.service).await.ok()
    }

    /// Waits until exactly these nodes are in sync, and no other node is syncing.
    pub async fn in_sync(&self, nodes: &[u64]) {
        let wanted: BTreeSet<NodeId> = nodes.iter().copied().map(NodeId).collect();
        self.until(&format!("exactly {nodes:?} in sync"), async || {
            let assignment = self.resolved().await?.assignment?;
            let alone = assignment.syncing.is_subset(&assignment.in_sync);
            (alone && assignment.in_sync == wanted).then_some(())
        })
        .await;
    }

    /// Waits until at least these nodes are in sync.
    pub async fn in_sync_at_least(&self, nodes: &[u64]) {
        self.until(&format!("{nodes:?} in sync"), async || {
            let assignment = self.resolved().await?.assignment?;
            let is_in = |node: &u64| assignment.in_sync.contains(&NodeId(*node));
            nodes.iter().all(is_in).then_some(())
        })
        .await;
    }

    /// The leader's explanation of the service.
    pub async fn explained(&self) -> Explanation {
        let explain = async || self.client.admin().explain(&self.service).await.ok();
        self.wait.eventually("an explanation", explain).await.1
    }

    /// Waits until the leader holds the service for a matching reason.
    pub async fn held(&self, wanted: impl Fn(&Hold) -> bool) -> Hold {
        let hold = async || self.explained().await.decision.err().filter(&wanted);
        self.until("a hold", hold).await
    }

    /// Waits until a replica could take over. The in-sync set does not show that: a new or restarted member counts
    /// only after the leader has seen it catch up.
    pub async fn guarded(&self) {
        self.held(|hold| matches!(hold, Hold::Serving)).await;
    }

    /// Waits until reports from after this call show both replicas linked, and one of them could take over.
    ///
    /// The leader's view is older than what a test has just done. So this waits until all positions have moved twice:
    /// the first report may have been under way already.
    pub async fn settled(&self) {
        let mut latest = 0;
        for _ in 0..3 {
            let moved = async || {
                let explained = self.explained().await;
                let offsets = offsets_of_whole(&explained)?;
                let have_moved = offsets.iter().all(|offset| *offset > latest);
                offsets.into_iter().max().filter(|_| have_moved)
            };
            latest = self.until("all instances move on", moved).await;
        }
    }

    /// Waits for the receipt of the change that began `epoch`.
    pub async fn receipt(&self, epoch: Epoch) -> Receipt {
        let receipt = operator::receipt(&self.client, &self.service, epoch, self.wait).await;
        receipt.expect("every change of primary leaves a receipt")
    }

    /// Waits until the receipt of `epoch` says how the old primary returned.
    pub async fn returned(&self, epoch: Epoch) -> String {
        self.until("the return of the old primary", async || {
            Some(self.receipt(epoch).await.returned.as_ref()?.to_string())
        })
        .await
    }

    /// The matching files below an agent's state folder, sorted.
    pub fn agent_files(&self, node: u64, wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
        let mut folders = vec![self.agent_config(node).state_dir];
        let mut found = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).expect("a folder") {
                let path = entry.expect("an entry").path();
                if path.is_dir() {
                    folders.push(path);
                } else if wanted(&path) {
                    found.push(path);
                }
            }
        }
        found.sort();
        found
    }

    /// Stops the agents, then the servers, and kills the stores.
    pub async fn stop(self) {
        for agent in self.agents.into_values() {
            let _ended = timeout(STOP_BOUND, agent.stop()).await;
        }
        for server in self.servers.running.into_values() {
            let _ended = timeout(STOP_BOUND, server.shutdown()).await;
        }
    }
}

/// The offset of each instance. None unless both replicas are linked and one of them could take over.
fn offsets_of_whole(explained: &Explanation) -> Option<Vec<u64>> {
    let (mut offsets, mut links) = (Vec::new(), 0);
    for fact in &explained.facts {
        if let Fact::Instance { offset, linked, .. } = fact {
            offsets.push((*offset)?);
            links += usize::from(*linked);
        }
    }
    let is_guarded = matches!(explained.decision, Err(Hold::Serving));
    (is_guarded && links == ALL.len() - 1).then_some(offsets)
}
