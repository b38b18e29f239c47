//! The testkit's deployment of processes, with Redis. Each server and each node has its own network
//! namespace.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use tenure_core::records::{Automation, Receipt};
use tenure_core::values::{Epoch, Millis, ServiceName};
use testkit::Error;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::operator;
use testkit::deployment::processes::Deployment;
pub use testkit::deployment::{NODES, SERVERS};
use testkit::failover::network::{Network, Place, enter_new};
use testkit::redis::{PROGRAM, Redis};
use testkit::wait::Wait;

/// The time limit of waits: long enough for a machine with two busy cores.
pub const WAIT: Wait = Wait::seconds(60);

/// The settings of a trial.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// How many services, each with an instance on each node; the first node has all primaries.
    pub services: usize,
    /// The automation settings.
    pub automation: Automation,
}

impl Wanted {
    /// The agent's grace of [`Wanted::short_grace`].
    pub const GRACE: Millis = Millis(3_000);

    /// A deployment that waits only briefly for a silent agent whose primary still serves its
    /// replicas.
    pub fn short_grace() -> Self {
        let automation = Automation {
            agent_grace: Self::GRACE,
            ..Automation::default()
        };
        Self {
            automation,
            ..Self::default()
        }
    }
}

impl Default for Wanted {
    fn default() -> Self {
        Self {
            services: 1,
            automation: Automation::default(),
        }
    }
}

/// A deployment and its network. The order of the fields lets the namespaces outlive the processes.
#[derive(Debug)]
pub struct Trial {
    deployment: Deployment<Redis>,
    pub network: Network,
}

/// Starts a settled deployment and runs `body`, on a thread in a new network namespace.
pub fn run(wanted: Wanted, body: impl AsyncFnOnce(Trial) + Send + 'static) {
    let thread = std::thread::spawn(move || {
        let dir = tempfile::tempdir().expect("a directory");
        enter_new(dir.path()).expect("a namespace for the test");
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let trial = Trial::start(dir.path(), wanted).await;
            body(trial.unwrap_or_else(|error| panic!("{error}"))).await;
        });
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

/// The places of these servers.
pub fn servers(at: impl IntoIterator<Item = usize>) -> Vec<Place> {
    at.into_iter().map(Place::Host).collect()
}

/// The places of these nodes.
pub fn nodes(at: impl IntoIterator<Item = usize>) -> Vec<Place> {
    at.into_iter().map(|at| Place::Host(SERVERS + at)).collect()
}

impl Trial {
    async fn start(dir: &Path, wanted: Wanted) -> Result<Self, Error> {
        let network = Network::namespaces(SERVERS + NODES, None, dir).expect("a network");
        let (server_hosts, hosts) = network.hosts.split_at(SERVERS);
        let cluster = Cluster::start(Options::on(server_hosts).production_timing()).await?;
        // Before the agents start, or a trial could begin while they still have the default lease.
        if wanted.automation != Automation::default() {
            let admin = cluster.admin();
            admin
                .change_automation(|settings| *settings = wanted.automation)
                .await?;
        }
        let mut stores = Vec::new();
        for at in 0..wanted.services {
            let name = format!("redis-{at}");
            stores.push(
                Redis::start_on(cluster.launcher(), PROGRAM.as_ref(), hosts, &name, "").await?,
            );
        }
        let deployment = Deployment::start(cluster, hosts, stores, WAIT).await?;
        let trial = Self {
            deployment,
            network,
        };
        for service in &trial.services {
            trial.settled(service).await;
        }
        Ok(trial)
    }

    /// Waits for a confirmed primary with all instances in sync. Returns its node and epoch.
    pub async fn settled(&self, service: &ServiceName) -> (usize, Epoch) {
        let in_sync = async || self.in_sync(service).await;
        match WAIT.until("all instances in sync", in_sync).await {
            Ok(found) => found,
            Err(error) => panic!("{error}; {}", self.explained(service).await),
        }
    }

    /// The leader's index among the servers.
    pub async fn leader(&self) -> usize {
        self.deployment.leader().await.expect("a leader")
    }

    /// The receipt of the change that began `epoch`.
    pub async fn receipt(&self, service: &ServiceName, epoch: Epoch) -> Receipt {
        let receipt = operator::receipt(&self.client, service, epoch, WAIT).await;
        receipt.expect("every change of primary leaves a receipt")
    }

    /// The leader's explanation of a service.
    pub async fn explained(&self, service: &ServiceName) -> String {
        operator::diagnosis(&self.client, service).await
    }

    /// Kills a node's agent, and starts it with more tables in its file.
    pub fn restart_agent_with(&mut self, node: usize, tables: &str) {
        let file = self.cluster.dir().join(format!("agent-{}.toml", node + 1));
        let text = std::fs::read_to_string(&file).expect("the agent's file");
        std::fs::write(file, text + tables).expect("written");
        let agent = &mut self.nodes[node].agent;
        agent
            .kill()
            .and_then(|()| agent.start())
            .expect("restarted");
    }

    /// Kills all servers.
    pub fn kill_servers(&mut self) {
        for server in self.cluster.processes() {
            server.kill().expect("killed");
        }
    }

    /// Starts the servers that do not run.
    pub fn start_servers(&mut self) {
        for server in self.cluster.processes() {
            server.start().expect("started");
        }
    }

    /// Checks that all processes still run, and kills them. Agents go first, so that no failover
    /// starts.
    pub fn stop(mut self) {
        for server in self.cluster.processes() {
            server.check().expect("a server runs");
        }
        self.check().expect("agents and stores run");
        for node in &mut self.nodes {
            node.agent.kill().expect("killed");
        }
    }
}

impl Deref for Trial {
    type Target = Deployment<Redis>;

    fn deref(&self) -> &Self::Target {
        &self.deployment
    }
}

impl DerefMut for Trial {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.deployment
    }
}
