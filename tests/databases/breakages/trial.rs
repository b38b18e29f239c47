//! One deployment with one breakage, and the oracle. Each machine has a network namespace of its
//! own.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tenure_client::Consistency;
use tenure_core::records::{Automation, NodeRef};
use tenure_core::values::{Epoch, ServiceName};
use testkit::cluster::{Cluster, Options};
use testkit::deployment::config::{self, AgentFile, node_name};
use testkit::deployment::{NODES, operator};
use testkit::failover::network::{Host, Network};
use testkit::failover::writer::Protocol as _;
use testkit::failover::{follower::Follower, writers::Writers};
use testkit::mariadb::dialect::Dialect;
use testkit::process::Process;
use testkit::small_disk::SmallDisk;
use testkit::wait::Wait;

use super::kinds::{At, Breakable, Breakage, Disk, Machine, Port};

const SETUP: Wait = Wait::seconds(90).every_ms(200);
const NAMED: Wait = Wait::seconds(10).every_ms(500);
/// What a busy machine may add to the forecast of an outage.
const SPARE: Duration = Duration::from_secs(10);
const PACE: Duration = Duration::from_millis(100);
/// More writes than can be under way at once.
const SOME_WRITES: u64 = 3;

#[derive(Debug, Clone, Copy)]
pub enum Outcome {
    Named,
    /// It was named, and the printed statements have repaired it.
    Repaired,
    /// It was not named, and the deployment has survived.
    Harmless,
}

/// The order of the fields lets the disk and the namespaces outlive the processes.
pub struct Trial<S> {
    writers: Option<Writers>,
    /// Those of the nodes, and then that of the application's machine.
    agents: Vec<(Process, AgentFile)>,
    stores: Vec<S>,
    cluster: Cluster,
    disk: Option<SmallDisk>,
    network: Network,
    service: ServiceName,
}

impl<S: Breakable> Trial<S> {
    pub async fn start(dialect: Dialect, directory: &Path, breakage: &Breakage) -> Self {
        let servers = match breakage {
            Breakage::ClosedPort {
                port: Port::Api(_) | Port::Raft(_),
                ..
            }
            | Breakage::FullDisk(Disk::Server) => 3,
            Breakage::ClosedPort { .. } | Breakage::Statement { .. } | Breakage::FullDisk(_) => 1,
        };
        let network = Network::namespaces(NODES + 1 + servers, None, directory).expect("a network");
        let mut cluster =
            Cluster::prepare(Options::on(&network.hosts[NODES + 1..])).expect("a cluster");
        let mut disk = None;
        if let Breakage::FullDisk(which) = breakage {
            let path = match which {
                Disk::Store(node) => cluster.dir().join(format!("store-{node}")),
                Disk::Agent(node) => cluster.dir().join(format!("agent-{}", node + 1)),
                Disk::Server => cluster.servers()[1].data().to_owned(),
            };
            disk = Some(SmallDisk::mount(&path, 400));
        }
        let mut stores = Vec::new();
        for (node, host) in network.hosts[..NODES].iter().enumerate() {
            let data = cluster.dir().join(format!("store-{node}"));
            let mut store = S::on(host, cluster.launcher(), dialect, &data);
            store.start().expect("the store starts");
            stores.push(store);
        }
        cluster.form().await.expect("a leader");
        let mut trial = Self {
            writers: None,
            agents: Vec::new(),
            stores,
            cluster,
            disk,
            network,
            service: ServiceName::new(S::SERVICE).expect("a name"),
        };
        trial.start_service().await;
        trial
    }

    async fn start_service(&mut self) {
        let (admin, client) = (self.cluster.admin(), self.cluster.client());
        let usual = admin.change_automation(|automation| *automation = Automation::default());
        usual.await.expect("the usual timeouts");
        let added =
            operator::add_service(client, &self.service, operator::lossless_policy(), SETUP);
        added.await.expect("a service");
        let proxy = self
            .host(Machine::Application)
            .free_address()
            .expect("a port");
        for (at, host) in self.network.hosts[..=NODES].iter().enumerate() {
            let tables = match self.stores.get_mut(at) {
                Some(store) => {
                    store.wait_until_up(SETUP).await.expect("an answer");
                    store.agent_config(S::SERVICE) + S::DRIVER_SETTINGS
                }
                None => config::proxy(proxy, S::SERVICE, "primary"),
            };
            let file = self.cluster.agent_config(host, at + 1).expect("ports");
            let agent = self.cluster.start_agent(host, &file, &tables).await;
            self.agents.push((agent.expect("an agent"), file));
        }
        let chosen = operator::choose_first_primary(client, &self.service, SETUP).await;
        chosen.expect("a first primary");
        self.becomes_ok(SETUP).await.expect("a healthy start");
        self.stores[0].admit_writers().await;
        let names = ["w".to_owned()];
        self.writers = Some(Writers::start(
            S::THROUGH_PROXY,
            Follower::fixed(proxy),
            names,
            PACE,
        ));
        self.writes_within(SETUP.bound).await.expect("writes");
    }

    pub async fn judge(mut self, breakage: &Breakage) -> Result<Outcome, String> {
        let thing = self.inflict(breakage).await?.to_lowercase();
        let is_named = async || {
            self.findings()
                .await
                .to_lowercase()
                .contains(&thing)
                .then_some(())
        };
        let outcome = match NAMED.find(is_named).await {
            Some(()) => self.follow_advice().await,
            None => {
                let before = self.findings().await;
                let survived = self.survives(breakage).await;
                survived.map_err(|why| format!("{why}\n  before: {before}"))
            }
        };
        match outcome {
            Ok(outcome) => Ok(outcome),
            Err(why) => Err(format!("{why}\n  after: {}", self.findings().await)),
        }
    }

    /// Returns the text by which a finding would name the fault.
    async fn inflict(&self, breakage: &Breakage) -> Result<String, String> {
        match breakage {
            Breakage::Statement { at, text, thing } => {
                let nodes = match at {
                    At::Primary => 0..1,
                    At::Replicas => 1..NODES,
                };
                for node in nodes {
                    // The agent may undo the first statements before the last one has run.
                    let ran = NAMED.until(text, async || self.stores[node].run(text).await);
                    ran.await.map_err(|why| why.to_string())?;
                }
                Ok(thing.clone())
            }
            Breakage::ClosedPort { port, to } => {
                let (machine, address) = self.address_of(*port);
                let closed = self
                    .host(machine)
                    .close_port(address.port(), self.host(*to));
                closed.map_err(|why| why.to_string())?;
                Ok(address.to_string())
            }
            Breakage::FullDisk(_) => {
                let filler = self.disk.as_ref().expect("a small disk").fill(0);
                // That leaves less than a block of 64 KiB, which would last for the whole trial.
                std::fs::write(filler.with_extension("rest"), [1; 128 << 10])
                    .expect_err("a full disk");
                Ok("disk".to_owned())
            }
        }
    }

    /// Runs each "On NODE, run `STATEMENTS`" that the findings print, until none is left.
    async fn follow_advice(&mut self) -> Result<Outcome, String> {
        let advice = |findings: &str, node: usize| {
            let (_, rest) = findings.split_once(&format!("On {}, run `", node_name(node + 1)))?;
            Some(rest.split_once('`')?.0.to_owned())
        };
        let findings = self.findings().await;
        if (0..NODES).all(|node| advice(&findings, node).is_none()) {
            return Ok(Outcome::Named);
        }
        let repaired = Wait::seconds(30)
            .every_ms(500)
            .until("the repair", async || {
                let findings = self.findings().await;
                for (node, store) in self.stores.iter().enumerate() {
                    if let Some(statements) = advice(&findings, node) {
                        store.run(&statements).await?;
                    }
                }
                findings.is_empty().then_some(()).ok_or(findings)
            });
        repaired.await.map_err(|why| why.to_string())?;
        self.writes_within(SPARE).await?;
        self.has_lost_nothing().await.map(|()| Outcome::Repaired)
    }

    async fn survives(&mut self, breakage: &Breakage) -> Result<Outcome, String> {
        self.writes_within(SPARE).await?;
        if let Breakage::ClosedPort {
            port: Port::Pledges(_),
            ..
        } = breakage
        {
            self.cluster.freeze(0).expect("frozen");
            let writers = self.writers.as_ref().expect("writers");
            let lasted = writers.outlast(Duration::from_secs(3), SPARE).await;
            self.cluster.thaw(0).expect("thawed");
            lasted.map_err(|why| format!("without the servers: {why}"))?;
            self.becomes_ok(NAMED).await?;
        }
        // Otherwise the breakage itself has caused the failover.
        if self.primary().await?.1 == Epoch(1) {
            let (admin, primary) = (self.cluster.client().admin(), NodeRef::Name(node_name(1)));
            let (_, forecasts) = admin
                .what_if_lost(&primary)
                .await
                .map_err(|why| why.to_string())?;
            let outage = forecasts.first().and_then(|forecast| forecast.outage_ms);
            let (_, longest) =
                outage.ok_or("the forecast says that no instance would take over")?;
            self.agents[0].0.kill().expect("killed");
            self.stores[0].kill().expect("killed");
            let resumed = self
                .writes_within(Duration::from_millis(longest) + SPARE)
                .await;
            resumed.map_err(|why| format!("after the loss of the primary: {why}"))?;
        }
        self.has_lost_nothing().await.map(|()| Outcome::Harmless)
    }

    async fn has_lost_nothing(&mut self) -> Result<(), String> {
        let (primary, _) = self.primary().await?;
        for (name, trace) in self.writers.as_mut().expect("writers").stop().await {
            let missing = S::Protocol::missing(primary, &name, &trace.numbers()).await;
            let missing = missing.map_err(|why| why.to_string())?;
            if !missing.is_empty() {
                return Err(format!("{} acknowledged writes are lost", missing.len()));
            }
        }
        Ok(())
    }

    async fn writes_within(&self, bound: Duration) -> Result<(), String> {
        let writers = self.writers.as_ref().expect("writers");
        let written = writers.acknowledged(SOME_WRITES, bound).await;
        written.map_err(|why| why.to_string())
    }

    async fn primary(&self) -> Result<(SocketAddr, Epoch), String> {
        let resolved = operator::resolve(self.cluster.client(), &self.service).await?;
        let address = resolved
            .primary()
            .and_then(|primary| primary.endpoint.as_str().parse().ok());
        let epoch = resolved
            .assignment
            .as_ref()
            .map(|assignment| assignment.epoch);
        address.zip(epoch).ok_or_else(|| "no primary".to_owned())
    }

    /// The messages of `tenure status`, except those that the test's own machine causes.
    async fn findings(&self) -> String {
        let admin = self.cluster.client().admin();
        let status = match admin.status(Consistency::Linearizable).await {
            Ok(status) => status,
            Err(why) => return why.to_string(),
        };
        let mut messages = String::new();
        for finding in status.findings {
            if !["too-few-servers", "disk-slow"].contains(&finding.what.runbook().as_str()) {
                messages += &format!("{finding} ");
            }
        }
        messages
    }

    async fn becomes_ok(&self, wait: Wait) -> Result<(), String> {
        let is_ok = wait.until("the health OK", async || {
            let findings = self.findings().await;
            findings.is_empty().then_some(()).ok_or(findings)
        });
        is_ok.await.map_err(|why| why.to_string())
    }

    fn host(&self, machine: Machine) -> &Host {
        &self.network.hosts[match machine {
            Machine::Node(node) => node,
            Machine::Application => NODES,
            Machine::Server(server) => NODES + 1 + server,
        }]
    }

    fn address_of(&self, port: Port) -> (Machine, SocketAddr) {
        match port {
            Port::Store(node) => (Machine::Node(node), self.stores[node].address()),
            Port::Pledges(node) => (Machine::Node(node), self.agents[node].1.pledges),
            Port::Api(server) => (Machine::Server(server), self.cluster.apis()[server]),
            Port::Raft(server) => {
                let address = self.cluster.servers()[server].listed.raft.parse();
                (Machine::Server(server), address.expect("an address"))
            }
        }
    }
}
